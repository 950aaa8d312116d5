//! `rarog coordinator` and `rarog worker`: sets up the process, and passes the options to [`rarog_server`].

mod address_space;
mod coordinator;
mod logging;
mod signals;
pub mod state;
pub mod tls;
mod worker;

pub use rarog_server::executor;

use crate::args::{CoordinatorArgs, WorkerArgs};
use crate::failure::exit_code;
use std::process::ExitCode;

/// `rarog coordinator`
pub fn coordinator(args: &CoordinatorArgs) -> ExitCode {
    exit_code("coordinator", coordinator::run(args))
}

/// `rarog worker`
pub fn worker(args: &WorkerArgs) -> ExitCode {
    exit_code("worker", worker::run(args))
}
