//! Output files: their length is recorded in a checkpoint, and a resumed run truncates them to it.

use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

/// The length of an output file at a checkpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OutputPosition {
    /// Empty for standard output.
    pub path: String,
    /// The length in bytes.
    pub length: u64,
    /// Device and inode number.
    pub file: (u64, u64),
}

/// Why an output file was not truncated to its length at the checkpoint. The run continues and may write duplicates.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TruncationError {
    #[error("results that were written after the checkpoint are written again")]
    NotAFile,
    #[error("cannot read the metadata of {what}: {error}")]
    Metadata { what: String, error: io::Error },
    #[error("{what} is a different file than at the checkpoint: output written after the checkpoint is written again")]
    Replaced { what: String },
    #[error("{what} was emptied: the {length} bytes up to the checkpoint are missing; append to it (>>)")]
    Emptied { what: String, length: u64 },
    #[error("cannot truncate {what} to the checkpoint: {error}")]
    Truncate { what: String, error: io::Error },
}

/// The current length and identity of a file, recorded under `path`.
pub fn position(file: &File, path: &str) -> Option<OutputPosition> {
    let metadata = file.metadata().ok()?;
    Some(OutputPosition { path: path.into(), length: metadata.len(), file: (metadata.dev(), metadata.ino()) })
}

/// Truncates a file to its length at a checkpoint. `what` names the file in errors.
pub fn truncate_to(file: &File, what: &str, to: &OutputPosition) -> Result<(), TruncationError> {
    let metadata = file.metadata().map_err(|error| TruncationError::Metadata { what: what.into(), error })?;
    if (metadata.dev(), metadata.ino()) != to.file {
        return Err(TruncationError::Replaced { what: what.into() });
    }
    if metadata.len() < to.length {
        return Err(TruncationError::Emptied { what: what.into(), length: to.length });
    }
    file.set_len(to.length).map_err(|error| TruncationError::Truncate { what: what.into(), error })
}
