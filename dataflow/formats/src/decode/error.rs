//! Rejected records and the reasons for rejection (docs/operate/dead-letters.md).

use crate::reason::Reason;

/// Why a record could not be decoded, on its way to becoming a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DecodeError {
    pub reason: Reason,
    /// Human-readable error message.
    pub detail: String,
}

impl DecodeError {
    #[cold]
    pub fn new(reason: Reason, detail: impl Into<String>) -> DecodeError {
        DecodeError { reason, detail: detail.into() }
    }
}
