//! The error of a session.

/// An error of a [`Session`](crate::Session). Invalid events are not errors, but [dead letters](crate::DeadLetter).
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is invalid or missing, such as the name of a table. The call had no effect.
    InvalidArgument,
    /// A result or a row does not fit the requested type.
    Deserialize,
    /// The bytes are not a snapshot, are damaged, or come from a newer version.
    InvalidSnapshot,
    /// The snapshot has state that the program cannot use.
    StateLoss,
    /// An operator has failed or a limit was exceeded. All later calls fail too; restore a snapshot to continue.
    Failed,
    /// The session has finished.
    Finished,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl ToString) -> Error {
        Error { kind, message: message.to_string() }
    }

    pub(crate) fn argument(message: impl ToString) -> Error {
        Error::new(ErrorKind::InvalidArgument, message)
    }

    pub(crate) fn failed(message: impl ToString) -> Error {
        Error::new(ErrorKind::Failed, message)
    }

    /// Returns the category. Unlike the message, it is stable.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}
