//! Migrates pipelines off draining workers, and then deregisters the workers.
//!
//! A pipeline that no other worker can take stays, and so does its worker. A worker that is shutting down is not
//! deregistered; the failure detector notices its exit.

use crate::command::Change;
use crate::ids::{PipelineKey, WorkerId};
use crate::placement::Occupancy;
use crate::reconcile::ReconcilePass;
use crate::state::{MigrationReason, MigrationStatus, Phase, Placement, WorkerStatus};

/// How long a drained worker waits for its successors to run. If it holds a successor's state, it waits until that
/// successor is running or degraded.
const SUCCESSOR_TIMEOUT_MS: u64 = 5_000;

/// A worker's report of its checkpoint parts is at most this old.
const REPORT_AGE_MS: u64 = 3_000;

/// The delay before a failed drain migration is retried, because each attempt briefly stops the pipeline.
pub const DRAIN_RETRY_MS: u64 = 10_000;

pub(super) fn drain(pass: &mut ReconcilePass<'_>) {
    let workers = pass.state.workers.iter();
    let draining = workers.filter(|(_, worker)| worker.status == WorkerStatus::Draining);
    let ids: Vec<WorkerId> = draining.map(|(id, _)| id.clone()).collect();
    for id in ids {
        let plan = plan(pass, &id);
        pass.hand_over(&plan, MigrationReason::Drain);
        let leaves = pass.state.workers.get(&id).is_none_or(|worker| worker.leaves);
        let is_needed = || has_pending_successors(pass, &id) || has_needed_parts(pass, &id);
        if !leaves && pass.state.placed_on(&id).is_empty() && !is_needed() {
            pass.issue(Change::Deregister { worker: id });
        }
    }
}

fn plan(pass: &ReconcilePass<'_>, id: &WorkerId) -> Vec<(PipelineKey, WorkerId)> {
    let mut occupancy = Occupancy::of(&pass.state);
    let mut plan = Vec::new();
    for (key, pipeline) in pass.state.placed_on(id) {
        if !pipeline.placement.as_ref().is_some_and(|it| can_migrate(pass, key, it)) {
            continue;
        }
        if let Some(target) = occupancy.target(key, &|id| pass.is_eligible(id)) {
            occupancy.take(key, id);
            occupancy.put(key, &target);
            plan.push((key.clone(), target));
        }
    }
    plan
}

/// Returns whether a pipeline can migrate now. A stateful one must have started first.
fn can_migrate(pass: &ReconcilePass<'_>, key: &PipelineKey, placement: &Placement) -> bool {
    let is_stopping = pass.state.workers.get(&placement.worker).is_some_and(|worker| worker.leaves);
    if is_stopping && placement.phase.danger().is_some() {
        return false;
    }
    let has_started = !matches!(placement.phase, Phase::Deploying | Phase::Released);
    pass.state.pending(key).is_none() && (has_started || !pass.state.is_stateful(key)) && !has_just_failed(pass, key)
}

/// Returns whether a drain migration to a still eligible worker has recently failed.
fn has_just_failed(pass: &ReconcilePass<'_>, key: &PipelineKey) -> bool {
    pass.state.migrations.values().any(|it| {
        let is_new = it.ended_ms.is_some_and(|ended| pass.now_ms < ended + DRAIN_RETRY_MS);
        let has_failed = is_new && matches!(it.status, MigrationStatus::Failed { .. });
        it.pipeline == *key && it.reason == MigrationReason::Drain && has_failed && pass.is_eligible(&it.target)
    })
}

/// Returns whether a former pipeline of this worker is not yet running elsewhere.
fn has_pending_successors(pass: &ReconcilePass<'_>, id: &WorkerId) -> bool {
    let pipelines = pass.state.groups.values().flat_map(|group| &group.pipelines);
    let placed = pipelines.filter_map(|(key, pipeline)| Some((key, pipeline.placement.as_ref()?)));
    placed.filter(|(_, placement)| !matches!(placement.phase, Phase::Running | Phase::Degraded { .. })).any(
        |(key, it)| {
            let is_new = pass.now_ms < it.since_ms + SUCCESSOR_TIMEOUT_MS;
            let comes = it.from.as_ref() == Some(id) && it.phase == Phase::Deploying && is_new;
            comes || pass.state.state_keeper(key) == Some(id)
        },
    )
}

/// Returns whether a pipeline may resume from a part that this worker has stored. Its other holders may be leaving too.
fn has_needed_parts(pass: &ReconcilePass<'_>, id: &WorkerId) -> bool {
    let is_recent = |at_ms| pass.now_ms < at_ms + REPORT_AGE_MS;
    let is_unknown = !pass.observed.is_alive(id) && pass.observed.why_gone(id).is_none();
    let may_be_unreported = is_unknown || pass.state.workers.get(id).is_some_and(|worker| is_recent(worker.since_ms));
    let has_members = |key: &PipelineKey| pass.state.settings_of(key.group, &key.name).parallelism.workers > 1;
    if may_be_unreported && pass.state.checkpoints.keys().any(has_members) {
        return true;
    }
    pass.observed.checkpoint_parts.get(id).into_iter().flatten().any(|(key, part)| {
        // A new placement commits the checkpoint that it resumes from under its own epoch.
        let placement = pass.state.pipeline(key).and_then(|pipeline| pipeline.placement.as_ref());
        let has_restarted = placement.is_some_and(|it| is_recent(it.since_ms));
        pass.state.checkpoints.get(key).is_some_and(|committed| {
            let may_be_newer = part.chunk > committed.id.chunk || is_recent(committed.at_ms);
            part.chunk == committed.id.chunk || has_restarted || part.epoch >= committed.id.epoch && may_be_newer
        })
    })
}
