//! Loopback ports for servers that bind them themselves.
//!
//! The ports are below the ephemeral range, so no outgoing connection takes one before its server starts or while it is down.
//! A process reserves a TCP port by holding the UDP port of the same number until it exits, so no two calls return the same
//! port, not even in concurrent test processes.

use std::net::{TcpListener, UdpSocket};

const FIRST: u16 = 22_000;
const COUNT: u16 = 10_000;

/// Reserves an unused port for the lifetime of this process.
pub fn free_port() -> u16 {
    // The offset only shortens the search.
    let offset = (std::process::id().wrapping_mul(97) % u32::from(COUNT)) as u16;
    (0..COUNT).map(|step| FIRST + (offset + step) % COUNT).find(|port| reserve(*port)).expect("a port is free")
}

/// Reserves this port for the lifetime of this process. Returns false if it is reserved or in use.
pub fn reserve(port: u16) -> bool {
    let Ok(reservation) = UdpSocket::bind(("127.0.0.1", port)) else { return false };
    let is_free = TcpListener::bind(("127.0.0.1", port)).is_ok();
    if is_free {
        std::mem::forget(reservation);
    }
    is_free
}
