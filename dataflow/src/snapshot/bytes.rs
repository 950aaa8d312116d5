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
}

/// Appends a value.
pub(super) fn write(bytes: &mut Vec<u8>, value: &impl Serialize) {
    let taken = std::mem::take(bytes);
    *bytes = postcard::to_extend(value, taken).expect("all lengths are known, and writing to a Vec cannot fail");
}

/// Deserializes the leading value, and returns it with the remaining bytes.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), SnapshotError> {
    postcard::take_from_bytes(bytes).map_err(|_| SnapshotError::Damaged)
}
