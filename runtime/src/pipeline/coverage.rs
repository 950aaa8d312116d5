//! Waits until a checkpoint covers a chunk, for callers that confirm a change only once it survives a crash.

use super::LivePipeline;
use crate::intake::LiveIntake;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// Follows the checkpoints of a pipeline, without keeping it alive.
pub struct CheckpointCoverage {
    newest_stored: watch::Receiver<Option<u64>>,
    intake: Weak<LiveIntake>,
}

impl LivePipeline {
    /// Returns `None` if the pipeline has no periodic checkpoints.
    pub fn coverage(&self) -> Option<CheckpointCoverage> {
        Some(CheckpointCoverage { newest_stored: self.newest_stored.clone()?, intake: Arc::downgrade(&self.intake) })
    }
}

impl CheckpointCoverage {
    /// Brings the next checkpoint forward, and waits for one that covers `chunk`. Returns `None` if the pipeline is gone
    /// before.
    pub async fn until_covered(mut self, chunk: u64) -> Option<()> {
        let is_covered = *self.newest_stored.borrow() >= Some(chunk);
        if !is_covered && let Some(intake) = self.intake.upgrade() {
            intake.hurry();
        }
        self.newest_stored.wait_for(|stored| *stored >= Some(chunk)).await.ok().map(drop)
    }
}
