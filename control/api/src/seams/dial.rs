//! Connects to the first address of `host:port` that responds.
//!
//! Attempts start in order and overlap (Happy Eyeballs, RFC 8305), because connecting to a host that is down can hang
//! for minutes.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::sleep;

/// Delay before the next address is tried. Callers may time out after only a second.
const HEAD_START_MS: u64 = 250;

pub(super) async fn dial(address: &str) -> io::Result<TcpStream> {
    connect_any(lookup_host(address).await?.collect()).await
}

async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut left = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut refusal = None;
    loop {
        attempts.extend(left.next().map(TcpStream::connect));
        tokio::select! {
            attempt = attempts.next() => match attempt {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => _ = refusal.get_or_insert(error),
                None => return Err(refusal.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into())),
            },
            () = sleep(Duration::from_millis(HEAD_START_MS)), if left.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::ports::free_port;
    use rarog_testkit::silent_port::SilentPort;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn tries_every_address() {
        let living = TcpListener::bind(("127.0.0.1", free_port())).await.expect("a free port");
        let living_address = living.local_addr().expect("it is bound");
        let silent = SilentPort::new();
        let connected = connect_any(vec![silent.address(), silent.address(), living_address]).await;
        assert_eq!(connected.and_then(|stream| stream.peer_addr()).ok(), Some(living_address));
        drop(living);
        let refused = connect_any(vec![living_address, living_address]).await.expect_err("nobody listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
