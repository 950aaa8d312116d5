//! Connects to a broker at any reachable address of its host name.
//!
//! Connecting to an unresponsive address can take minutes to time out, so a slow attempt probes all addresses:
//!
//! ```text
//!   CONNECT to the first ── CONNACK: done
//!          └── no response yet: which address accepts TCP? ─── none: fail
//!                                                          ├── the first: keep waiting for its CONNACK
//!                                                          └── another: CONNECT to that one
//! ```

use super::client::{Connection, Requests, open};
use super::events::Accepted;
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::takeover::EndKind;
use crate::name_lookup;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The DNS timeout per attempt.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for CONNACK before probing whether the broker is reachable.
const PROBE_DELAY: Duration = Duration::from_secs(3);
/// The probe delay if the host name has several addresses.
const MULTI_ADDRESS_PROBE_DELAY: Duration = Duration::from_secs(1);
/// The TCP connect timeout of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The CONNACK timeout for a reachable broker, which may be waiting for an external authentication service.
const CONNACK_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection that the broker has accepted.
type Connected = (Requests, Connection, Accepted);

/// Connects and waits for CONNACK. Nothing is queued before then, because the broker's limits apply to all later
/// packets.
pub(crate) async fn connect(options: ClientOptions, queue: usize) -> Result<Connected, ConnectionLoss> {
    let host = options.address.host.as_str();
    match timeout(LOOKUP_TIMEOUT, name_lookup::addresses(host, options.address.port)).await {
        Ok(Ok(addresses)) => {
            let addresses = options
                .address
                .limit
                .filter(host, addresses)
                .map_err(|error| ConnectionLoss::other(error.to_string()))?;
            // Boxed, so that a connection's task does not keep the memory of its handshakes.
            Box::pin(connect_to_any(&options, &addresses, queue)).await
        }
        Ok(Err(error)) => Err(ConnectionLoss::other(format!("I/O: {error}"))),
        Err(_) => Err(ConnectionLoss::other(format!("cannot resolve {host}"))),
    }
}

async fn connect_to_any(
    options: &ClientOptions,
    addresses: &[SocketAddr],
    queue: usize,
) -> Result<Connected, ConnectionLoss> {
    let Some(first) = addresses.first() else {
        return Err(ConnectionLoss::other(format!("{} has no address", options.address.host)));
    };
    let others = addresses.len() > 1;
    let mut attempt = Box::pin(open(options, *first, queue));
    let (waiting, loss) =
        match timeout(if others { MULTI_ADDRESS_PROBE_DELAY } else { PROBE_DELAY }, &mut attempt).await {
            Ok(Err(loss)) if others && loss.kind == EndKind::Other => (false, loss),
            Ok(ended) => return ended,
            Err(_) => (true, ConnectionLoss::other("no answer")),
        };
    let answering = tokio::select! {
        ended = &mut attempt, if waiting => return ended,
        answering = first_reachable(addresses) => answering,
    };
    let ended = match answering {
        None => return Err(loss),
        Some(address) if waiting && address == *first => timeout(CONNACK_TIMEOUT, attempt).await,
        Some(address) => {
            drop(attempt);
            timeout(CONNACK_TIMEOUT, open(options, address, queue)).await
        }
    };
    let silent =
        || format!("it accepts connections, but did not complete the handshake within {} s", CONNACK_TIMEOUT.as_secs());
    ended.unwrap_or_else(|_| Err(ConnectionLoss::other(silent())))
}

/// Probes all addresses concurrently, and returns the first in list order that accepts a TCP connection. Probe
/// connections are closed immediately.
async fn first_reachable(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let ask = |address: &SocketAddr| tokio::spawn(timeout(PROBE_TIMEOUT, TcpStream::connect(*address)));
    let asked: Vec<_> = addresses.iter().map(ask).collect();
    for (address, answer) in addresses.iter().zip(asked) {
        if matches!(answer.await, Ok(Ok(Ok(_)))) {
            return Some(*address);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::config::{Address, MqttConfig};
    use crate::mqtt::link::SessionTerms;
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener as Listener};
    use std::thread;
    use tokio::net::TcpSocket;

    const TERMS: SessionTerms =
        SessionTerms { clean_start: true, expiry: Duration::ZERO, receive_maximum: 1, in_flight: 1 };

    /// Accepts every client on 127.0.0.1.
    fn broker() -> u16 {
        let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has free ports");
        let port = listener.local_addr().expect("it is bound").port();
        thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                // A reachability probe sends nothing.
                if client.read(&mut [0; 1000]).is_ok_and(|read| read > 0) {
                    client.write_all(&[0x20, 3, 0, 0, 0]).expect("the client waits for it");
                }
            }
        });
        port
    }

    #[test]
    fn future_excludes_handshake_state() {
        let config = MqttConfig::new(Address::new("a name", 1883), "client");
        let options = ClientOptions::new(&config, &config.addresses[0], TERMS).expect("there are no certificates");
        let handshake = size_of_val(&connect_to_any(&options, &[], 1));
        assert!(size_of_val(&connect(options, 1)) < handshake);
    }

    #[test]
    fn skips_unreachable_addresses() {
        let port = broker();
        let [silent, refusing, living] =
            [[127, 0, 0, 2], [127, 0, 0, 3], [127, 0, 0, 1]].map(|ip| SocketAddr::from((ip, port)));
        let config = MqttConfig::new(Address::new("a name", port), "client");
        let options = ClientOptions::new(&config, &config.addresses[0], TERMS).expect("there are no certificates");
        let connected = crate::io_threads::block_on(async {
            let socket = TcpSocket::new_v4().expect("there are sockets");
            socket.bind(silent).expect("the port is free there");
            let _full = socket.listen(1).expect("it is bound");
            let mut waiting = Vec::new();
            while let Ok(Ok(client)) = timeout(Duration::from_millis(300), TcpStream::connect(silent)).await {
                waiting.push(client);
            }
            for addresses in [[silent, living], [refusing, living], [living, silent]] {
                connect_to_any(&options, &addresses, 1).await.map_err(|loss| (addresses, loss))?;
            }
            Ok::<_, ([SocketAddr; 2], ConnectionLoss)>(())
        });
        connected.expect("threads can be started").expect("connects to the live address");
    }
}
