//! The server processes: the coordinator, and the worker with its engine.

mod address_space;
mod checkpoint_stores;
mod coordinator;
pub mod engine;
mod keys;
mod kubernetes;
mod logging;
mod server;
mod signals;
pub mod state;
pub mod tls;

use crate::args::{CoordinatorArgs, ServerArgs};
use crate::failure::{Failure, exit_code};
use std::error::Error;
use std::io::{self, ErrorKind};
use std::process::ExitCode;

/// `rarog coordinator`
pub fn coordinator(args: &CoordinatorArgs) -> ExitCode {
    exit_code("coordinator", coordinator::run(args))
}

/// `rarog server`
pub fn server(args: &ServerArgs) -> ExitCode {
    exit_code("server", server::run(args))
}

/// Maps a startup error to an exit code. A full disk may be transient, so the supervisor should restart the process.
/// Any other error needs manual intervention.
fn cannot_start(error: &(dyn Error + 'static)) -> Failure {
    let is_full = |cause: &io::Error| matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    let mut cause = Some(error);
    while let Some(of) = cause {
        if of.downcast_ref().is_some_and(is_full) {
            return Failure::failed(error.to_string());
        }
        cause = of.source();
    }
    Failure::usage(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit;
    use rarog_control::coordinator::StartError;
    use rarog_control::seams::real::FolderError;

    #[test]
    fn full_disk_has_retryable_exit_code() {
        for (kind, code) in [
            (ErrorKind::StorageFull, exit::FAILED),
            (ErrorKind::QuotaExceeded, exit::FAILED),
            (ErrorKind::PermissionDenied, exit::USAGE),
            (ErrorKind::AddrInUse, exit::USAGE),
        ] {
            let folder = FolderError::Io { folder: "f".into(), source: kind.into() };
            assert_eq!(cannot_start(&folder).code, code, "{kind}");
            let start = StartError::Listen { address: "a".into(), source: kind.into() };
            assert_eq!(cannot_start(&start).code, code, "{kind}");
        }
    }
}
