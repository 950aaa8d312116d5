//! Chooses the further workers of pipelines that have `workers`.
//!
//! The choice is a preference: the primary leaves out workers that cannot take part, and the leader records the result.

use crate::apply::placements;
use crate::command::{CommandOutcome, CommandRefusal};
use crate::ids::{EpochNumber, PipelineKey, WorkerId};
use crate::placement::Occupancy;
use crate::state::{ClusterState, Secondaries};

/// Gives every new placement its secondaries: those of the previous one, and then the least loaded workers.
pub(super) fn plan(state: &mut ClusterState) {
    let mut changed = Vec::new();
    let mut due = Vec::new();
    for group in state.groups.values() {
        let has_workers = group.spec.pipelines.iter().any(|spec| spec.settings.parallelism.is_distributed());
        for (key, pipeline) in group.pipelines.iter().filter(|(_, it)| has_workers || it.secondaries.is_some()) {
            let wanted = usize::from(state.settings_of(key.group, &key.name).parallelism.workers).saturating_sub(1);
            let known = pipeline.secondaries.as_ref();
            match &pipeline.placement {
                Some(placement) if wanted > 0 => {
                    if known.is_some_and(|known| known.epoch == placement.epoch) {
                        continue;
                    }
                    let stays =
                        |worker: &&WorkerId| **worker != placement.worker && state.may_be_secondary(worker, key);
                    let workers = state.secondaries_of(key).iter().filter(stays).take(wanted).cloned().collect();
                    changed.push((key.clone(), Some(Secondaries { epoch: placement.epoch, workers })));
                    due.push((key.clone(), wanted));
                }
                _ if known.is_some() => changed.push((key.clone(), None)),
                _ => {}
            }
        }
    }
    for (key, secondaries) in changed {
        if let Some(pipeline) = state.pipeline_mut(&key) {
            pipeline.secondaries = secondaries;
        }
    }
    for (key, wanted) in due {
        let mut workers = Occupancy::of(state).rank_secondaries(&key);
        workers.truncate(wanted);
        replace(state, &key, workers);
    }
}

fn replace(state: &mut ClusterState, key: &PipelineKey, workers: Vec<WorkerId>) {
    if let Some(known) = state.pipeline_mut(key).and_then(|pipeline| pipeline.secondaries.as_mut()) {
        known.workers = workers;
    }
}

pub(super) fn set(
    state: &mut ClusterState,
    now_ms: u64,
    key: &PipelineKey,
    seen: EpochNumber,
    workers: &[WorkerId],
    restarts: bool,
) -> Result<CommandOutcome, CommandRefusal> {
    let pipeline = placements::check_epoch(state, key, seen)?;
    if pipeline.secondaries.as_ref().is_none_or(|known| known.workers == workers) {
        return Ok(CommandOutcome::Unchanged);
    }
    replace(state, key, workers.to_vec());
    if restarts {
        placements::renew(state, now_ms, key);
    }
    Ok(CommandOutcome::Applied)
}
