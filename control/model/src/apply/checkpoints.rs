//! Commits checkpoints.
//!
//! Invariants: a pipeline's committed checkpoint never regresses. A placement cannot commit once another one may have
//! started from an earlier checkpoint. A removed pipeline has no checkpoint.

use crate::command::{CommandOutcome, NewCheckpoint};
use crate::ids::{EpochNumber, Uuid, WorkerId};
use crate::state::{CheckpointId, ClusterState, CommittedCheckpoint, LastRun, Phase, PipelineState};

pub(super) fn commit(
    state: &mut ClusterState,
    now_ms: u64,
    worker: &WorkerId,
    instance: Uuid,
    checkpoints: &[NewCheckpoint],
) -> CommandOutcome {
    let mut overruled = Vec::new();
    for NewCheckpoint { pipeline, id, copies, bytes } in checkpoints {
        let is_owner = |known: &PipelineState| known.epoch == id.epoch || is_last_of(known, id.epoch, worker, instance);
        if !state.pipeline(pipeline).is_some_and(is_owner) {
            overruled.push(pipeline.clone());
        } else if state.checkpoints.get(pipeline).is_none_or(|known| is_update(known, *id, copies)) {
            let committed = CommittedCheckpoint { id: *id, copies: copies.clone(), bytes: *bytes, at_ms: now_ms };
            state.checkpoints.insert(pipeline.clone(), committed.into());
        }
    }
    CommandOutcome::Checkpoints { overruled }
}

/// Returns whether the checkpoint is newer, or the same one with different holders.
fn is_update(known: &CommittedCheckpoint, id: CheckpointId, copies: &[WorkerId]) -> bool {
    known.id < id || (known.id == id && known.copies != copies)
}

/// Returns whether this is the final checkpoint of a placement whose direct successor waits for it on the same worker.
/// Any placement in between might have started without it.
fn is_last_of(pipeline: &PipelineState, epoch: EpochNumber, worker: &WorkerId, instance: Uuid) -> bool {
    let waits = pipeline.placement.as_ref().is_some_and(|successor| {
        let is_next = successor.epoch == epoch + 1 && successor.phase == Phase::Deploying;
        is_next && (&successor.worker, successor.instance) == (worker, instance)
    });
    let is_before =
        |run: &LastRun| (&run.worker, run.instance, run.epoch) == (worker, instance, epoch) && !run.has_let_go;
    waits && pipeline.last_run.as_ref().is_some_and(is_before)
}
