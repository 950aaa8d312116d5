//! Reads what the keyed replicas of 0.5.0 and earlier have stored: checkpoints, backups and recordings.
//!
//! Each of these replicas received all messages, and kept the records whose partition key it owned. Their checkpoints become
//! the one of a single pipeline.

mod backup;
mod merge;
mod positions;
mod recording;
#[cfg(test)]
mod tests;

pub use backup::{Backup, BackupError, combine_copies, split_copies};
pub use merge::{MergedContent, merge_contents};
pub(crate) use positions::unfinished_rescale;
pub use recording::RecordedReplica;
pub(crate) use recording::{FOREIGN, ReplicaReplay};
