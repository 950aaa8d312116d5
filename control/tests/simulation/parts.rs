//! The part that a model pipeline on several workers stores before each checkpoint. It repeats the pipeline's state.

use crate::simulation::defects::Defect;
use crate::simulation::executor::ExecutorShared;
use crate::simulation::pipeline_state::PipelineState;
use parking_lot::Mutex;
use rarog_copies::{CheckpointContent, CheckpointKeeper, CheckpointOutcome, CheckpointRole};
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub struct ModelParts {
    executor: Arc<ExecutorShared>,
    part: PipelineKey,
    /// The last two checkpoints of the placement, the older one first.
    committed: Arc<Mutex<[CheckpointId; 2]>>,
}

impl ModelParts {
    pub fn new(executor: &Arc<ExecutorShared>, pipeline: &PipelineKey, epoch: EpochNumber) -> ModelParts {
        let part = pipeline.part(0);
        executor.peers().checkpoints.begin_parts(&part, epoch);
        ModelParts { executor: executor.clone(), part, committed: Arc::new(Mutex::new([CheckpointId::UNKNOWN; 2])) }
    }

    /// Waits for the part of the checkpoint that a placement resumes from, and compares their states.
    pub async fn restore(&self, manifest: &CheckpointContent, state: &PipelineState) {
        let CheckpointRole::Manifest { epoch, .. } = manifest.role else { return };
        let id = CheckpointId { epoch, chunk: state.chunk };
        let part = loop {
            match self.executor.peers().checkpoints.read_part(self.part.clone(), id).await {
                Ok(part) => break part,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        };
        if part.whole() != manifest.whole() {
            self.executor.world.record_violation(format!("{} {id:?} differs from its manifest", self.part));
        }
    }

    /// Stores the part, and then the manifest.
    pub async fn keep(
        &self,
        id: CheckpointId,
        part: CheckpointContent,
        manifest: CheckpointContent,
    ) -> CheckpointOutcome {
        let keeper = &self.executor.peers().checkpoints;
        let oldest_needed = if Defect::DeletesPartsEarly.is_planted() { id } else { self.committed.lock()[0] };
        let role = CheckpointRole::Part { oldest_needed, workers: vec![self.executor.peers().worker.clone()] };
        let mut outcome = keeper.keep(&self.part, id, CheckpointContent { role, ..part }).await;
        if outcome == CheckpointOutcome::Committed {
            let role = CheckpointRole::Manifest { epoch: id.epoch, members: 1 };
            outcome = keeper.keep(&self.part.whole(), id, CheckpointContent { role, ..manifest }).await;
        }
        if outcome == CheckpointOutcome::Committed {
            let committed = &mut *self.committed.lock();
            *committed = [committed[1], id];
        }
        outcome
    }
}
