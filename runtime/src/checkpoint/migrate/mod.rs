//! Converts the checkpoints, backups and recordings of earlier releases.

pub(crate) mod answers;
pub(crate) mod formats;
pub mod replicas;
