//! The errors of reading, resuming and storing checkpoints. Each message is meant for the user.

use crate::checkpoint::manifest::FORMAT;
use crate::output::dead_letters::DeadLetterError;
use rarog_dataflow::state::files;
use rarog_dataflow::state::spill::ReadError;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why bytes are not a valid checkpoint. Retrying does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointFormatError {
    #[error("it is not a checkpoint")]
    NotACheckpoint,
    #[error("it has format {0}, this build reads formats 1 to {FORMAT}")]
    UnknownFormat(u32),
    #[error("it is truncated")]
    Truncated,
    #[error("it has trailing data")]
    TrailingBytes,
    #[error("its manifest is corrupt")]
    DamagedManifest,
    /// The manifest has the right checksum but cannot be parsed.
    #[error("its manifest: {0}")]
    InvalidManifest(String),
    #[error("the state of stream {stream} is corrupt")]
    DamagedState { stream: String },
    #[error("its list of spilled state is corrupt")]
    DamagedRuns,
    #[error("the spilled state of stream {stream} cannot be read: {error}")]
    UnreadableState { stream: String, error: ReadError },
    #[error("a segment of its spilled state is missing or damaged")]
    MissingSegment,
    #[error("an attachment is corrupt")]
    DamagedAttachment,
    #[error("its outputs are missing")]
    MissingOutputs,
    #[error("its outputs are corrupt")]
    DamagedOutputs,
    #[error("parts of it are missing")]
    MissingBlocks,
    #[error("it lacks the keys that the other workers of its pipeline have stored")]
    HasParts,
    #[error("its header is corrupt")]
    DamagedHead,
    #[error("its states after chunk {chunk} are corrupt")]
    DamagedLink { chunk: u64 },
    /// A link has the right checksum but cannot be parsed.
    #[error("a state in it is corrupt")]
    InvalidLink,
    #[error("it contains unreferenced data")]
    UnreferencedBytes,
}

const OTHER_INPUT: &str = "use the original file, or start over with --forget";

/// Why checkpoints cannot be opened, resumed or merged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    #[error("{}", files::cannot_read(path, error))]
    Read { path: PathBuf, error: io::Error },
    #[error("{}", files::cannot_write(path, error))]
    Write { path: PathBuf, error: io::Error },
    #[error("another run is using the checkpoints of {pipeline} in {}; stop it, or use a different --name or --checkpoint-dir", dir.display())]
    Locked { pipeline: String, dir: PathBuf },
    /// The folder has checkpoints, but all are damaged. Holds one line for each.
    #[error("{}\nno usable checkpoint is left; restore one from a backup, or start over with --forget", .0.join("\n"))]
    AllDamaged(Vec<String>),
    #[error(transparent)]
    Format(#[from] CheckpointFormatError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the checkpoint was written by rarog {build}, which hashes keys differently; start over with --forget")]
    OtherKeyHash { build: String },
    #[error("the checkpoint of {pipeline} has the impossible chunk number {chunk}")]
    ChunkOutOfRange { pipeline: String, chunk: u64 },
    /// Holds one line for each state that the program has no use for.
    #[error(
        "{pipeline} was not started, because state would be lost:\n  {}\nundo the edit, or accept the loss with \
         --no-keep-state",
        dropped.join("\n  ")
    )]
    WouldLoseState { pipeline: String, dropped: Vec<String> },
    #[error("part {member} of its checkpoint cannot be read: {reason}")]
    Part { member: u16, reason: String },
    /// The operators have rejected their states.
    #[error("{0}")]
    Operators(String),
    #[error("replicas have written {operator} in different versions")]
    MixedVersions { operator: String },
    #[error("it belongs to a run with --input")]
    NotLive,
    #[error("{} is shorter than the {offset} bytes of {original} that were read; {OTHER_INPUT}", input.display())]
    InputTruncated { input: PathBuf, offset: u64, original: String },
    #[error("{} has changed, and its BATCH offsets decrease, so the event order differs; {OTHER_INPUT}", input.display())]
    InputReordered { input: PathBuf },
    #[error(
        "the checkpoint belongs to other inputs ({original}), or to another --sort setting, or a merged file has changed; \
         use --forget to start over"
    )]
    InputsChanged { original: String },
    #[error("{} is not the input file of the checkpoint ({original}); {OTHER_INPUT}", input.display())]
    InputReplaced { input: PathBuf, original: String },
    /// Another error, prefixed with context.
    #[error("{subject}: {error}")]
    Concerning { subject: String, error: Box<CheckpointError> },
}

impl CheckpointError {
    pub(super) fn read(path: &Path, error: io::Error) -> CheckpointError {
        CheckpointError::Read { path: path.into(), error }
    }

    pub(super) fn write(path: &Path, error: io::Error) -> CheckpointError {
        CheckpointError::Write { path: path.into(), error }
    }

    pub(super) fn concerning(subject: &str, error: impl Into<CheckpointError>) -> CheckpointError {
        CheckpointError::Concerning { subject: subject.into(), error: Box::new(error.into()) }
    }
}

/// Why one checkpoint was not stored. Nothing is lost: its messages stay unacknowledged, and another checkpoint is tried.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    #[error(transparent)]
    Io(io::Error),
    #[error("cannot start a thread: {0}")]
    Spawn(io::Error),
    #[error("there is no thread")]
    NoThread,
    #[error("the thread that writes checkpoints has failed")]
    Panicked,
    /// A remote storage has refused the checkpoint or was unreachable.
    #[error("{0}")]
    Unavailable(String),
    #[error("earlier changes that it needs are lost or damaged, so the next one has the whole state")]
    BrokenChain,
    #[error("another worker has taken the pipeline over")]
    Fenced,
}

/// Why outputs may not have reached the disk. This is fatal: the kernel reports a failed `fsync` only once, so no later
/// checkpoint may cover these outputs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OutputLoss {
    #[error("cannot write outputs: {0}")]
    Write(String),
    #[error("cannot sync outputs to disk: {0}")]
    File(io::Error),
    #[error(
        "cannot sync standard output to disk: {0}; output written after the last checkpoint may be missing. Fix the \
         disk and restart the run to resume from that checkpoint"
    )]
    StandardOutput(Arc<io::Error>),
    #[error(transparent)]
    DeadLetters(#[from] DeadLetterError),
}

impl From<CheckpointError> for String {
    fn from(error: CheckpointError) -> String {
        error.to_string()
    }
}

impl From<CheckpointFormatError> for String {
    fn from(error: CheckpointFormatError) -> String {
        error.to_string()
    }
}
