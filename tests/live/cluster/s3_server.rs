//! A loopback S3 server that stores objects in a directory, checks signatures and can simulate outages.

use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use rarog_testkit::ports::free_port;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use s3s_fs::FileSystem;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

const KEY: &str = "rarog-tests";
const SECRET: &str = "a-secret-of-the-tests";

/// The only bucket.
pub const BUCKET: &str = "checkpoints";

pub struct S3Server {
    port: u16,
    root: PathBuf,
    /// Shutting the runtime down closes all connections.
    running: Option<Runtime>,
}

impl S3Server {
    /// Starts the server with an empty bucket under `root`.
    pub fn start(root: &Path) -> S3Server {
        std::fs::create_dir_all(root.join(BUCKET)).expect("the folder is writable");
        let mut server = S3Server { port: free_port(), root: root.into(), running: None };
        server.launch();
        server
    }

    /// Returns the environment variables for clients. Explicit keys prevent any other credential lookup.
    pub fn environment(&self) -> Vec<(String, String)> {
        let endpoint = format!("http://127.0.0.1:{}", self.port);
        let variables = [
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ENDPOINT_URL", &endpoint),
            ("AWS_ALLOW_HTTP", "1"),
        ];
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Stops serving.
    pub fn stop(&mut self) {
        self.running.take().expect("it is there").shutdown_background();
    }

    /// Starts or resumes serving the stored objects.
    pub fn launch(&mut self) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a thread can be started");
        let mut builder = S3ServiceBuilder::new(FileSystem::new(&self.root).expect("the folder is there"));
        builder.set_auth(SimpleAuth::from_single(KEY, SECRET));
        let service = builder.build();
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)));
        let listener = listener.expect("the port is free");
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // Errors are ignored, because a client may disconnect at any time.
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        self.running = Some(runtime);
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        if let Some(runtime) = self.running.take() {
            runtime.shutdown_background();
        }
    }
}
