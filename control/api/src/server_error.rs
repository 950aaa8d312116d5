//! Why a server cannot start or continue.

use std::error::Error;
use std::io::{self, ErrorKind};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// A setting or a file is unusable, so a restart would not help.
    #[error("{0}")]
    Invalid(String),
    /// The cause may be transient, so the process should be restarted.
    #[error("{0}")]
    Failed(String),
    /// Another process runs under the same name.
    #[error("{0}")]
    TakenOver(String),
}

impl ServerError {
    pub fn invalid(message: impl Into<String>) -> ServerError {
        ServerError::Invalid(message.into())
    }

    pub fn failed(message: impl Into<String>) -> ServerError {
        ServerError::Failed(message.into())
    }

    /// Classifies a startup error. Only a full disk counts as transient.
    pub fn at_startup(error: &(dyn Error + 'static)) -> ServerError {
        let is_full = |cause: &io::Error| matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        let mut causes = std::iter::successors(Some(error), |&cause| cause.source());
        if causes.any(|cause| cause.downcast_ref().is_some_and(is_full)) {
            ServerError::Failed(error.to_string())
        } else {
            ServerError::Invalid(error.to_string())
        }
    }

    /// Prefixes the message.
    pub fn labelled(mut self, label: &str) -> ServerError {
        let (ServerError::Invalid(message) | ServerError::Failed(message) | ServerError::TakenOver(message)) =
            &mut self;
        message.insert_str(0, label);
        self
    }
}
