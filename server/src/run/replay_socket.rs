//! Lets `rarog dlq replay` reach a run, through a Unix socket in each pipeline's private folder.
//!
//! A connection carries one [`ReplayRequest`] and its answer, both as JSON.

use super::api::RunApi;
use super::pipelines::LiveRun;
use rarog_api::auth::ApiKeys;
use rarog_api::types::{ReplayRequest, Replayed};
use rarog_control::worker::letters::replay_into;
use rarog_runtime::support::reporter::Reporter;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

const SOCKET: &str = "replay.socket";
/// The address of a socket holds no longer path on any system.
const MAX_PATH_BYTES: usize = 100;
const MAX_REQUEST_BYTES: u64 = 64 << 10;

/// Calls `act` with a path of a folder's socket that fits into an address.
fn with_address<T>(folder: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let path = folder.join(SOCKET);
    if path.as_os_str().len() <= MAX_PATH_BYTES || !cfg!(target_os = "linux") {
        return act(&path);
    }
    let open = File::open(folder)?;
    act(Path::new(&format!("/proc/self/fd/{}/{SOCKET}", open.as_raw_fd())))
}

pub(super) fn call(folder: &Path, request: &ReplayRequest) -> Result<Replayed, String> {
    let exchange = || -> io::Result<Result<Replayed, String>> {
        let mut stream = with_address(folder, |path| net::UnixStream::connect(path))?;
        stream.write_all(&serde_json::to_vec(request)?)?;
        stream.shutdown(Shutdown::Write)?;
        Ok(serde_json::from_reader(io::BufReader::new(stream))?)
    };
    exchange().map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            "the run is not running; start it, and replay again".into()
        }
        _ => format!("the run has not answered at {}: {error}", folder.join(SOCKET).display()),
    })?
}

/// A socket's file, which is removed on drop unless a later run with the same name has replaced it.
struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl SocketFile {
    fn bind(folder: &Path) -> io::Result<(SocketFile, UnixListener)> {
        let path = folder.join(SOCKET);
        // Binding reports why an old one could not be removed.
        _ = fs::remove_file(&path);
        let listener = with_address(folder, |path| UnixListener::bind(path))?;
        fs::set_permissions(&path, PermissionsExt::from_mode(0o600))?;
        Ok((SocketFile { inode: fs::metadata(&path)?.ino(), path }, listener))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if fs::metadata(&self.path).is_ok_and(|found| found.ino() == self.inode) {
            // The next run replaces a file that is left.
            _ = fs::remove_file(&self.path);
        }
    }
}

/// Serves the sockets of a run until it is dropped.
pub struct ReplayServer {
    _files: Vec<SocketFile>,
    /// Dropping the sender ends the thread.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl ReplayServer {
    /// The run works without it, so errors are warnings.
    pub fn start(run: &Arc<LiveRun>, reporter: &Reporter) -> Option<ReplayServer> {
        let warn =
            |error: &io::Error| reporter.report(&format!("warning: `rarog dlq replay` cannot reach this run: {error}"));
        ReplayServer::listen(run, reporter).inspect_err(warn).ok()
    }

    fn listen(run: &Arc<LiveRun>, reporter: &Reporter) -> io::Result<ReplayServer> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let api = RunApi { name: String::new(), keys: ApiKeys::none(), reporter: reporter.clone(), run: run.clone() };
        let api = Arc::new(api);
        let mut files = Vec::new();
        for pipeline in &run.pipelines {
            let Some(folder) = &pipeline.folder else { continue };
            let _context = runtime.enter();
            let (file, listener) = SocketFile::bind(&folder.path)?;
            files.push(file);
            runtime.spawn(serve(listener, api.clone(), pipeline.supervised.key().group.to_string()));
        }
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name("replays".into()).spawn(move || _ = runtime.block_on(stopped))?;
        Ok(ReplayServer { _files: files, running: Some((stop, thread)) })
    }
}

impl Drop for ReplayServer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A panic has been reported.
            _ = thread.join();
        }
    }
}

async fn serve(listener: UnixListener, api: Arc<RunApi>, id: String) {
    while let Ok((stream, _)) = listener.accept().await {
        // An error means that the caller has gone.
        tokio::spawn(answer(stream, api.clone(), id.clone()));
    }
}

async fn answer(mut stream: UnixStream, api: Arc<RunApi>, id: String) -> io::Result<()> {
    let mut request = Vec::new();
    (&mut stream).take(MAX_REQUEST_BYTES).read_to_end(&mut request).await?;
    let replayed = replay_into(api, &id, serde_json::from_slice(&request)?).await.map_err(|error| error.to_string());
    stream.write_all(&serde_json::to_vec(&replayed)?).await
}
