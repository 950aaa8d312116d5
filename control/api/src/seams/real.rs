//! The production seams: TCP, a directory, the system clock and OS randomness.

use crate::seams::dial::dial;
pub use crate::seams::folder_disk::{FolderDisk, FolderError};
use crate::seams::{BoxStream, Clock, Entropy, Listener, Net, Pending, Seams};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::net::{TcpListener, TcpStream};

/// Idle time before TCP keep-alive probes start.
const KEEPALIVE_S: u64 = 5;

/// `TCP_USER_TIMEOUT` for outbound connections. The kernel treats a peer that does not read like one that does not
/// acknowledge, so it is not set on inbound connections: clients may read slowly, and servers enforce their own limit.
#[cfg(any(target_os = "linux", target_os = "android"))]
const USER_TIMEOUT_MS: u64 = 5_000;

/// The seams of a process that keeps its state in this folder.
pub fn seams(folder: &Path) -> Result<Seams, FolderError> {
    Ok(Seams {
        net: Arc::new(TcpNet),
        disk: Arc::new(FolderDisk::open(folder)?),
        clock: Arc::new(SystemClock),
        entropy: Arc::new(SystemEntropy),
    })
}

pub struct TcpNet;

impl Net for TcpNet {
    fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        Box::pin(async move { Ok(Box::new(connect(address).await?) as BoxStream) })
    }

    fn listen<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            Ok(Box::new(TcpAcceptor(listener)) as Box<dyn Listener>)
        })
    }
}

/// A listening socket.
struct TcpAcceptor(TcpListener);

impl Listener for TcpAcceptor {
    fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>> {
        Box::pin(async move {
            let (stream, peer) = accept(&self.0).await?;
            Ok((Box::new(stream) as BoxStream, peer.to_string()))
        })
    }

    fn address(&self) -> io::Result<String> {
        Ok(self.0.local_addr()?.to_string())
    }
}

/// Opens a connection that fails quickly if the peer stops acknowledging data.
pub(super) async fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = dial(address).await?;
    prepare(&stream)?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    SockRef::from(&stream).set_tcp_user_timeout(Some(Duration::from_millis(USER_TIMEOUT_MS)))?;
    Ok(stream)
}

/// Accepts a connection and returns it with its peer address.
pub(super) async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, peer) = listener.accept().await?;
    prepare(&stream)?;
    Ok((stream, peer))
}

/// Sets the options that all connections have.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(KEEPALIVE_S));
    socket.set_tcp_keepalive(&keepalive)
}

/// The system's clock.
pub struct SystemClock;

impl Clock for SystemClock {
    fn now_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

/// The system's randomness.
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn next_u64(&self) -> u64 {
        getrandom::u64().expect("the system has a source of randomness")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn user_timeout_applies_only_to_outbound_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let (outbound, inbound) = tokio::join!(connect(&address), accept(&listener));
        let limit = |stream: &TcpStream| SockRef::from(stream).tcp_user_timeout().expect("it is a socket");
        assert_eq!(limit(&outbound.expect("it listens")), Some(Duration::from_millis(USER_TIMEOUT_MS)));
        assert_eq!(limit(&inbound.expect("it listens").0).unwrap_or_default(), Duration::ZERO);
    }
}
