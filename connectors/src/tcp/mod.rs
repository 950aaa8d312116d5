//! JSON lines over plain TCP: rarog listens for those who send, and connects to those who take.
//!
//! Nothing on such a connection confirms a line, so it can be lost with the connection; MQTT and HTTP lose none. Invariants: no
//! queue without a bound, who sends faster than the pipeline reads is held back by TCP.

mod kind;
mod sink;
mod source;

pub use kind::TcpKind;

use socket2::{SockRef, TcpKeepalive};
use std::time::Duration;
use tokio::net::TcpStream;

/// Makes the operating system close a connection whose peer has vanished, after about two minutes of silence.
fn keep_alive(stream: &TcpStream) {
    let probes = TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10));
    // This fails only if the connection is already broken, which its next use reports.
    _ = SockRef::from(stream).set_tcp_keepalive(&probes);
}
