//! Connectors against real sockets and servers.

mod documentation;
mod http;
#[path = "../../tests/support/ports.rs"]
mod ports;
mod reference_data;
mod tcp;
mod wire;
