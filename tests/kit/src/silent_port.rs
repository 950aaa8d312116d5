//! A port that neither accepts nor refuses connections, like a host that is down. Its accept backlog is kept full.

use socket2::SockRef;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

/// On loopback, a connection succeeds immediately or not at all.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

pub struct SilentPort {
    listener: TcpListener,
    /// The connections that fill the backlog.
    _waiting: Vec<TcpStream>,
}

impl SilentPort {
    pub fn new() -> SilentPort {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
        SockRef::from(&listener).listen(0).expect("it listens");
        let address = listener.local_addr().expect("it is bound");
        let mut waiting = Vec::new();
        loop {
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
                Ok(stream) => waiting.push(stream),
                Err(error) if error.kind() == ErrorKind::TimedOut => break,
                Err(error) => panic!("the queue cannot be filled: {error}"),
            }
        }
        SilentPort { listener, _waiting: waiting }
    }

    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("it is bound")
    }

    /// Returns the listener, so the caller can start accepting connections.
    pub fn wake(self) -> TcpListener {
        self.listener
    }
}

impl Default for SilentPort {
    fn default() -> SilentPort {
        SilentPort::new()
    }
}
