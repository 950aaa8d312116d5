//! How an executor hands over its checkpoints.

use crate::audit::CopyWatch;
use crate::checkpoint_copy::CheckpointContent;
use crate::segment::SegmentSource;
use rarog_api::seams::Pending;
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::sync::Arc;
use std::time::Duration;

/// Stores checkpoints so that a pipeline can resume elsewhere when this worker dies.
pub trait CheckpointKeeper: Send + Sync {
    /// Stores a checkpoint. All outputs up to it are confirmed; input up to it is acknowledged only after the commit.
    fn keep(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        content: CheckpointContent,
    ) -> Pending<'static, CheckpointOutcome>;

    /// Returns where the spilled segments of a pipeline's stored checkpoints can be read.
    fn segments(&self, _pipeline: &PipelineKey) -> Option<Arc<dyn SegmentSource>> {
        None
    }

    /// Returns the object store for checkpoints, or `None` if they go to the workers' disks.
    fn object_store(&self) -> Option<&WorkerId> {
        None
    }

    /// The minimum time between two checkpoints of a pipeline.
    fn min_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn watch(&self, _pipeline: &PipelineKey) -> Arc<CopyWatch> {
        Arc::default()
    }

    /// Returns why a holder cannot store checkpoints.
    fn error(&self, _holder: &WorkerId) -> Option<String> {
        None
    }
}

/// The result of storing a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointOutcome {
    /// The next placement starts from this checkpoint or a newer one.
    Committed,
    /// Another placement has taken over the pipeline, so this one must stop.
    Overruled,
    /// The checkpoint could not be stored, for the given reason.
    Failed(String),
}
