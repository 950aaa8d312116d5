//! An HTTP server for `rarog run`, on its own thread.

use axum::Router;
use rarog_api::seams::real::TcpNet;
use rarog_api::seams::{Listener, Net};
use rarog_api::server::serve;
use rarog_api::server_error::ServerError;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// A bound port that is not serving yet.
pub struct RunListener {
    runtime: Runtime,
    listener: Box<dyn Listener>,
    /// `host:port`.
    pub address: String,
}

/// A running server, which stops when dropped.
pub struct RunServer {
    _running: watch::Sender<bool>,
}

impl RunListener {
    /// Binds a loopback port or `HOST:PORT`. `option` names the command-line option in errors.
    pub fn listen(option: &str, address: &str) -> Result<RunListener, ServerError> {
        let whole = if address.contains(':') { address.to_owned() } else { format!("127.0.0.1:{address}") };
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| ServerError::failed(format!("cannot start: {error}")))?;
        let listener = runtime.block_on(TcpNet.listen(&whole)).map_err(|error| {
            ServerError::invalid(format!(
                "cannot listen on {whole}: {error}; pass another port or HOST:PORT to {option}"
            ))
        })?;
        let address = listener.address().map_err(|error| ServerError::failed(error.to_string()))?;
        Ok(RunListener { runtime, listener, address })
    }

    /// Spawns a task that runs as long as the server does.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(work);
    }

    /// Starts serving `router`.
    pub fn serve(self, router: Router) -> Result<RunServer, ServerError> {
        let RunListener { runtime, listener, .. } = self;
        let (running, ended) = watch::channel(false);
        let serving = move || runtime.block_on(serve(listener, router, ended, Duration::ZERO));
        let started = thread::Builder::new().name("http".into()).spawn(serving);
        started.map_err(|error| ServerError::failed(format!("cannot start a thread: {error}")))?;
        Ok(RunServer { _running: running })
    }
}
