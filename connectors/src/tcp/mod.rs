//! JSON lines over plain TCP. The source listens for clients, and the sink connects to a server.
//!
//! Lines are not acknowledged, so unlike with MQTT or HTTP they can be lost when a connection breaks. Invariants: all
//! queues are bounded, and TCP applies backpressure to fast senders.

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
