//! Cluster servers with in-memory sockets, disks and clocks, so no input can reach a real resource.

use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::{BoxStream, Clock, Entropy, Listener, Net, Pending, Seams};
use rarog_control::coordinator::{Coordinator, CoordinatorConfig, StartError};
use rarog_control::raft::Flush;
use std::collections::BTreeMap;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Where the coordinator listens.
pub const COORDINATOR: &str = "coordinator:9100";

/// Socket buffer size.
const SOCKET_BYTES: usize = 64 * 1024;

/// Response timeout in virtual time, which elapses immediately when all tasks are idle.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(2);

const READY_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs a future in virtual time, which only advances when all tasks are idle.
pub fn simulate<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("it needs nothing of the system").block_on(future)
}

/// An in-memory network.
#[derive(Clone, Default)]
pub struct MemoryNet(Arc<parking_lot::Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>>);

struct MemoryListener {
    address: String,
    incoming: mpsc::UnboundedReceiver<DuplexStream>,
}

impl MemoryNet {
    /// Connects to `address`.
    pub fn dial(&self, address: &str) -> io::Result<DuplexStream> {
        let (near, far) = duplex(SOCKET_BYTES);
        let listener = self.0.lock().get(address).cloned();
        let is_taken = listener.is_some_and(|listener| listener.send(far).is_ok());
        if is_taken { Ok(near) } else { Err(ErrorKind::ConnectionRefused.into()) }
    }

    /// Listens on `address` and returns the incoming connections.
    pub fn bind(&self, address: &str) -> mpsc::UnboundedReceiver<DuplexStream> {
        let (listener, calls) = mpsc::unbounded_channel();
        self.0.lock().insert(address.into(), listener);
        calls
    }
}

impl Net for MemoryNet {
    fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        Box::pin(async move { Ok(Box::new(self.dial(address)?) as BoxStream) })
    }

    fn listen<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        let listener = MemoryListener { address: address.into(), incoming: self.bind(address) };
        Box::pin(async move { Ok(Box::new(listener) as Box<dyn Listener>) })
    }
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>> {
        Box::pin(async move {
            match self.incoming.recv().await {
                Some(stream) => Ok((Box::new(stream) as BoxStream, "caller:1".into())),
                None => std::future::pending().await,
            }
        })
    }

    fn address(&self) -> io::Result<String> {
        Ok(self.address.clone())
    }
}

/// A clock that never advances.
pub struct FrozenClock;

impl Clock for FrozenClock {
    fn now_ms(&self) -> u64 {
        1_767_254_400_000
    }
}

/// Yields 1, 2, 3, ... so that inputs can refer to generated ids.
#[derive(Default)]
pub struct SequentialEntropy(AtomicU64);

impl Entropy for SequentialEntropy {
    fn next_u64(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// Returns in-memory seams that use `disk`.
pub fn seams(net: &MemoryNet, disk: MemoryDisk) -> Seams {
    Seams {
        net: Arc::new(net.clone()),
        disk: Arc::new(disk),
        clock: Arc::new(FrozenClock),
        entropy: Arc::new(SequentialEntropy::default()),
    }
}

/// Starts a single-node cluster from the state on `disk`.
pub async fn coordinator(net: &MemoryNet, disk: MemoryDisk) -> Result<Coordinator, StartError> {
    let rules = rarog::connector_kinds::rules();
    let config =
        CoordinatorConfig { flush: Flush::Inline, connector_rules: rules, ..CoordinatorConfig::alone(COORDINATOR) };
    Coordinator::start(config, seams(net, disk)).await
}

/// Starts a single-node cluster with an empty disk and waits until it is ready.
pub async fn new_cluster(net: &MemoryNet) -> Coordinator {
    let coordinator = coordinator(net, MemoryDisk::new()).await.expect("starts on an empty disk");
    while status(&request(net, COORDINATOR, b"GET /ready", b"").await) != Some(200) {
        sleep(READY_POLL_INTERVAL).await;
    }
    coordinator
}

/// Sends a request (`METHOD PATH` and a body) and returns the response bytes received before the timeout.
pub async fn request(net: &MemoryNet, address: &str, call: &[u8], body: &[u8]) -> Vec<u8> {
    let mut stream = net.dial(address).expect("it listens");
    let head = format!("content-type: application/json\r\ncontent-length: {}\r\nconnection: close", body.len());
    let request = [call, b" HTTP/1.1\r\nhost: here\r\n", head.as_bytes(), b"\r\n\r\n", body].concat();
    let mut response = Vec::new();
    let exchange = async {
        // A server may reject a request without reading all of it.
        _ = stream.write_all(&request).await;
        _ = stream.read_to_end(&mut response).await;
    };
    // Streaming responses never end.
    _ = timeout(RESPONSE_TIMEOUT, exchange).await;
    response
}

/// Parses the status code of a response.
pub fn status(response: &[u8]) -> Option<u16> {
    std::str::from_utf8(response.strip_prefix(b"HTTP/1.1 ")?.get(..3)?).ok()?.parse().ok()
}
