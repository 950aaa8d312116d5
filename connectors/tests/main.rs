//! Connectors against real sockets and servers.

#[macro_use]
extern crate rarog_testkit_macros;

mod documentation;
mod http;
mod reference_data;
mod tcp;
mod wire;
