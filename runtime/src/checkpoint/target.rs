//! Where checkpoints are put.

use crate::checkpoint::chain::SharedContent;
use crate::checkpoint::store::CheckpointStore;
use std::sync::Arc;

/// Told once what became of a checkpoint.
pub type StoredHook = Box<dyn FnOnce(Result<(), String>) + Send>;

/// Takes checkpoints to where another process finds them when this one is gone.
pub trait SharedCheckpoints: Send + Sync {
    /// Stores the one behind a chunk. Does not wait.
    fn put(&self, chunk: u64, checkpoint: SharedContent, stored: StoredHook);

    /// Does something that takes a while, on a thread that nobody else needs.
    fn run(&self, work: Box<dyn FnOnce() + Send>);

    /// What has to be so that they can be stored, for people.
    fn needs(&self) -> String;
}

#[derive(Clone)]
pub enum CheckpointTarget {
    /// Files of a folder.
    Folder(Arc<CheckpointStore>),
    /// Nowhere but in memory: whoever asked for it gets it.
    Memory,
    /// Other processes.
    Shared(Arc<dyn SharedCheckpoints>),
}
