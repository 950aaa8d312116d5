//! State is serialized with postcard, which is compact and platform-independent.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// An error while restoring state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The state has an unsupported format version.
    #[error("it has version {found}, and this build reads version {wanted}")]
    Version { found: u32, wanted: u32 },
    /// The bytes are corrupt.
    #[error("it is corrupt")]
    Damaged,
    /// The state is intact but incompatible with the operator.
    #[error("{0}")]
    Incompatible(String),
    /// The part of the state that is on disk cannot be read.
    #[error("{0}")]
    Unreadable(String),
}

/// Appends a value.
pub(crate) fn write(bytes: &mut Vec<u8>, value: &impl Serialize) {
    postcard::to_extend(value, bytes).expect("all lengths are known, and writing to a Vec cannot fail");
}

/// Deserializes the leading value, and returns it with the remaining bytes.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), SnapshotError> {
    postcard::take_from_bytes(bytes).map_err(|_| SnapshotError::Damaged)
}

/// Like [`read`], and advances `bytes`.
pub(crate) fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, SnapshotError> {
    let (value, rest) = read(bytes)?;
    *bytes = rest;
    Ok(value)
}

/// Returns the serialized size of a value.
pub(crate) fn size(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).unwrap_or_default()
}
