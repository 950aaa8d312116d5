//! Command failures: an exit code and a message.

use crate::exit;
use rarog_api::server_error::ServerError;
use rarog_model::redaction::without_passwords;
use rarog_runtime::support::error::PipelineError;
use std::process::ExitCode;

/// The error message that `main` prints, and its exit code.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub code: u8,
    pub message: String,
}

impl Failure {
    /// The command line or a file cannot be used.
    pub fn usage(message: impl Into<String>) -> Failure {
        Failure { code: exit::USAGE, message: message.into() }
    }

    /// A pipeline, or something that it needs, has failed.
    pub fn failed(message: impl Into<String>) -> Failure {
        Failure { code: exit::FAILED, message: message.into() }
    }
}

impl From<PipelineError> for Failure {
    fn from(error: PipelineError) -> Failure {
        let code = match error {
            PipelineError::Unusable(_) => exit::USAGE,
            PipelineError::Unreachable(_) => exit::UNREACHABLE,
            PipelineError::TakenOver(_) => exit::TAKEN_OVER,
            _ => exit::FAILED,
        };
        Failure { code, message: error.to_string() }
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Failure {
        match error {
            ServerError::Invalid(message) => Failure::usage(message),
            ServerError::Failed(message) => Failure::failed(message),
            ServerError::TakenOver(message) => Failure { code: exit::TAKEN_OVER, message },
        }
    }
}

/// Converts a command's result to an exit code, printing the message on failure.
pub fn exit_code(command: &str, result: Result<(), Failure>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { code, message }) => {
            // Messages may echo user input, such as a URL with a password.
            say_line!("rarog {command}: {}", without_passwords(&message));
            ExitCode::from(code)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_api::seams::real::FolderError;
    use rarog_control::coordinator::StartError;
    use std::io::ErrorKind;

    #[test]
    fn full_disk_has_retryable_exit_code() {
        for (kind, code) in [
            (ErrorKind::StorageFull, exit::FAILED),
            (ErrorKind::QuotaExceeded, exit::FAILED),
            (ErrorKind::PermissionDenied, exit::USAGE),
            (ErrorKind::AddrInUse, exit::USAGE),
        ] {
            let folder = FolderError::Io { folder: "f".into(), source: kind.into() };
            assert_eq!(Failure::from(ServerError::at_startup(&folder)).code, code, "{kind}");
            let start = StartError::Listen { address: "a".into(), source: kind.into() };
            assert_eq!(Failure::from(ServerError::at_startup(&start)).code, code, "{kind}");
        }
    }
}
