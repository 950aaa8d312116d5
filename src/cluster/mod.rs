//! `rarog coordinator` and `rarog server`: sets up the process, and passes the options to [`rarog_server`].

mod address_space;
mod coordinator;
mod logging;
mod server;
mod signals;
pub mod state;
pub mod tls;

pub use rarog_server::engine;

use crate::args::{CoordinatorArgs, ServerArgs};
use crate::failure::exit_code;
use std::process::ExitCode;

/// `rarog coordinator`
pub fn coordinator(args: &CoordinatorArgs) -> ExitCode {
    exit_code("coordinator", coordinator::run(args))
}

/// `rarog server`
pub fn server(args: &ServerArgs) -> ExitCode {
    exit_code("server", server::run(args))
}
