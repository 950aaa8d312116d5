//! Chooses the further workers of pipelines that have `workers`.
//!
//! The choice is a preference: the primary leaves out workers that cannot take part, and the leader records the result.

use crate::apply::{applied_if, placements};
use crate::command::{CommandOutcome, CommandRefusal};
use crate::ids::{EpochNumber, PipelineKey, WorkerId};
use crate::placement::Occupancy;
use crate::state::{ClusterState, Secondaries};

/// Gives every new placement its secondaries: those of the previous one, and then the least loaded workers.
pub(super) fn plan(state: &mut ClusterState) {
    let groups = state.settings.keys().filter_map(|id| state.groups.get(id));
    let mut before = std::mem::take(&mut state.secondaries);
    let mut due = Vec::new();
    for (key, pipeline) in groups.flat_map(|group| &group.pipelines) {
        let wanted = usize::from(state.settings_of(key.group, &key.name).parallelism.workers).saturating_sub(1);
        let Some(placement) = pipeline.placement.as_ref().filter(|_| wanted > 0) else { continue };
        let mut known = before.remove(key).unwrap_or(Secondaries { epoch: 0, workers: Vec::new() });
        if std::mem::replace(&mut known.epoch, placement.epoch) != placement.epoch {
            known.workers.retain(|worker| *worker != placement.worker && state.may_be_secondary(worker));
            known.workers.truncate(wanted);
            due.push((key.clone(), wanted));
        }
        state.secondaries.insert(key.clone(), known);
    }
    for (key, wanted) in due {
        let mut workers = Occupancy::of(state).rank_secondaries(&key);
        workers.truncate(wanted);
        state.secondaries.entry(key).and_modify(|known| known.workers = workers);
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
    placements::check_epoch(state, key, seen)?;
    let Some(known) = state.secondaries.get_mut(key).filter(|known| known.workers != workers) else {
        return Ok(applied_if(false));
    };
    known.workers = workers.to_vec();
    if restarts {
        placements::renew(state, now_ms, key);
    }
    Ok(CommandOutcome::Applied)
}
