//! Connects to the first reachable address of a host name.
//!
//! Addresses are tried in resolver order (RFC 6724). Attempts overlap (RFC 8305), because connecting to a host that is
//! down takes minutes to time out.

use crate::access::AddressLimit;
use crate::error::TransportError;
use crate::name_lookup::addresses;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The delay before the next address is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(250);

/// Resolves a host and connects to one of its allowed addresses.
pub(crate) async fn dial(host: &str, port: u16, limit: &AddressLimit) -> Result<TcpStream, TransportError> {
    let addresses = limit.filter(host, addresses(host, port).await?)?;
    let stream = connect_any(addresses).await.map_err(TransportError::Io)?;
    // Disable Nagle's algorithm, which delays small writes. Failure is harmless.
    _ = stream.set_nodelay(true);
    Ok(stream)
}

/// Returns the first connection to succeed, or the first error if all fail.
async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut left = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut refusal = None;
    loop {
        if let Some(address) = left.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        tokio::select! {
            attempt = attempts.join_next() => match attempt {
                Some(Ok(Ok(stream))) => return Ok(stream),
                Some(Ok(Err(error))) => _ = refusal.get_or_insert(error),
                Some(Err(error)) => _ = refusal.get_or_insert(error.into()),
                None => return Err(refusal.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into())),
            },
            () = sleep(HEAD_START), if left.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io_threads::block_on;
    use rarog_testkit::ports::free_port;
    use rarog_testkit::silent_port::SilentPort;
    use std::net::TcpListener;

    #[test]
    fn tries_all_addresses() {
        let living = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
        let living = living.local_addr().map(|address| (living, address)).expect("it is bound");
        let refusing = ([127, 0, 0, 1], free_port()).into();
        let silent = SilentPort::new();
        for before in
            [vec![], vec![refusing], vec![silent.address()], vec![silent.address(), refusing, silent.address()]]
        {
            let all = [before.clone(), vec![living.1]].concat();
            let connected = block_on(connect_any(all)).expect("threads can be started");
            assert_eq!(connected.and_then(|stream| stream.peer_addr()).ok(), Some(living.1), "after {before:?}");
        }
        let refused = block_on(connect_any(vec![refusing, refusing])).expect("threads can be started");
        assert_eq!(refused.expect_err("no listener").kind(), io::ErrorKind::ConnectionRefused);
        let unresolved = block_on(connect_any(Vec::new())).expect("threads can be started");
        assert_eq!(unresolved.expect_err("no address").kind(), io::ErrorKind::AddrNotAvailable);
    }
}
