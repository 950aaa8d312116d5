//! DNS resolution that coalesces concurrent lookups of the same name.
//!
//! A lookup blocks a thread and cannot be cancelled. Client libraries start one per connection attempt, so thousands of
//! connections could block thousands of threads. Invariant: at most one lookup per name is in flight.

use crate::error::LookupError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use tokio::sync::watch::{Receiver, channel};
use tokio::task::spawn_blocking;

/// The result of a lookup, or `None` while it is pending.
type LookupResult = Option<Result<Vec<SocketAddr>, LookupError>>;

/// The pending lookups by host name.
static IN_FLIGHT: Mutex<BTreeMap<String, Receiver<LookupResult>>> = Mutex::new(BTreeMap::new());

/// Resolves a host to its addresses, in the order in which to try them.
pub(crate) async fn addresses(host: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![(address, port).into()]);
    }
    let mut result = begin(host);
    let mut found = match result.wait_for(Option::is_some).await.as_deref() {
        Ok(Some(result)) => result.clone()?,
        Ok(None) | Err(_) => return Err(LookupError::Aborted { host: host.to_owned() }),
    };
    for address in &mut found {
        address.set_port(port);
    }
    Ok(found)
}

/// Joins the pending lookup of `host`, or starts one.
fn begin(host: &str) -> Receiver<LookupResult> {
    let mut all = IN_FLIGHT.lock();
    if let Some(result) = all.get(host) {
        return result.clone();
    }
    let (sender, result) = channel(None);
    all.insert(host.to_owned(), result.clone());
    let host = host.to_owned();
    spawn_blocking(move || {
        // The port is a placeholder.
        let found =
            (&*host, 0).to_socket_addrs().map(Vec::from_iter).map_err(|error| LookupError::Resolver(error.into()));
        IN_FLIGHT.lock().remove(&host);
        // All receivers may have been dropped.
        _ = sender.send(Some(found));
    });
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_names_and_ip_literals() {
        let look_up =
            |host: &'static str| crate::io_threads::block_on(addresses(host, 0)).expect("threads can be started");
        assert!(look_up("localhost").is_ok_and(|found| !found.is_empty()));
        assert!(look_up("::1").is_ok_and(|found| !found.is_empty()));
        assert!(
            matches!(look_up("a\0b"), Err(LookupError::Resolver(error)) if error.kind() == std::io::ErrorKind::InvalidInput)
        );
        let found = crate::io_threads::block_on(addresses("localhost", 80)).expect("threads can be started");
        assert!(found.is_ok_and(|found| !found.is_empty() && found.iter().all(|address| address.port() == 80)));
        assert!(IN_FLIGHT.lock().is_empty());
    }
}
