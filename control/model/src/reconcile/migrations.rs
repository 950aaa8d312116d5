//! Aborts stuck migrations, and prunes old finished ones.
//!
//! ```text
//!   Pending      target or source gone, or no state in time ──> Failed; a live source keeps running
//!   InProgress   no report from the target in time ──────────> Failed; back to the source, under a higher epoch
//!   Released, but with no target  ───────────────────────────> the source runs it again, under a higher epoch
//! ```
//! If a target dies, the rule for lost workers returns its pipelines to their sources.

use crate::command::Change;
use crate::ids::{PipelineKey, Uuid, WorkerId};
use crate::reconcile::ReconcilePass;
use crate::state::{ClusterState, Migration, MigrationReason, MigrationStatus, Phase, Placement};

/// How long the source of a planned migration may take to stop and hand over its state.
pub const RELEASE_LIMIT_MS: u64 = 30_000;

/// It gets more time to verify its checkpoint first, at this rate.
const VERIFIED_BYTES_PER_MS: u64 = 10_000;

/// How long the target of a planned migration may take to report on it.
pub const ARRIVAL_LIMIT_MS: u64 = 30_000;

/// How long finished migrations are retained.
pub const RETENTION_MS: u64 = 60 * 60 * 1_000;

pub(super) fn settle(pass: &mut ReconcilePass<'_>) {
    let failed: Vec<(Uuid, String)> =
        pass.state.active_migrations().filter_map(|(id, it)| Some((id, failure(pass, id, it)?))).collect();
    for (migration, reason) in failed {
        pass.issue(Change::FailMigration { migration, reason });
    }
    let pipelines = pass.state.groups.values().flat_map(|group| &group.pipelines);
    let back: Vec<(PipelineKey, WorkerId)> = pipelines
        .filter_map(|(key, pipeline)| Some((key.clone(), rollback_target(pass, key, pipeline.placement.as_ref()?)?)))
        .collect();
    let moves: Vec<_> = back.iter().map(|(key, worker)| pass.step(key, worker, None)).collect();
    if !moves.is_empty() {
        pass.issue(Change::Place { moves });
    }
}

/// Returns the reason if a migration must be aborted.
fn failure(pass: &ReconcilePass<'_>, id: Uuid, migration: &Migration) -> Option<String> {
    let target = &migration.target;
    let age_ms = pass.now_ms.saturating_sub(migration.started_ms);
    if migration.status == MigrationStatus::Pending {
        let can_take = pass.state.workers.get(target).is_some_and(|it| it.accepts_pipelines());
        if !can_take {
            return Some(format!("worker {target} can no longer accept it"));
        }
        let source = migration.source.as_ref().filter(|id| pass.observed.why_gone(id).is_some());
        if let Some(source) = source {
            return Some(format!("worker {source} was lost before it handed over the state"));
        }
        let bytes = pass.observed.checkpoint_bytes.get(&migration.pipeline).copied().unwrap_or(0);
        let limit_ms = RELEASE_LIMIT_MS + bytes / VERIFIED_BYTES_PER_MS;
        return (age_ms > limit_ms).then(|| format!("its state was not handed over within {} s", limit_ms / 1_000));
    }
    let pipeline = pass.state.pipeline(&migration.pipeline)?;
    let placement = pipeline.placement.as_ref().filter(|it| it.migration == Some(id))?;
    let is_silent =
        placement.phase == Phase::Deploying && pass.now_ms.saturating_sub(placement.since_ms) > ARRIVAL_LIMIT_MS;
    (is_silent && migration.reason != MigrationReason::Failover)
        .then(|| format!("worker {target} did not report on it for {} s", ARRIVAL_LIMIT_MS / 1_000))
}

/// Returns the worker that a pipeline returns to after a failed migration.
fn rollback_target(pass: &ReconcilePass<'_>, key: &PipelineKey, placement: &Placement) -> Option<WorkerId> {
    if placement.phase == Phase::Released {
        let is_free = pass.state.pending(key).is_none() && !pass.state.has_handed_over(key);
        let is_free = is_free && pass.observed.is_alive(&placement.worker);
        return is_free.then(|| placement.worker.clone());
    }
    let was_given_up = placement.migration.is_some_and(|id| has_failed(&pass.state, id));
    let keeper = pass.state.state_keeper(key).filter(|id| pass.observed.is_alive(id));
    if let Some(keeper) = keeper.filter(|id| **id != placement.worker) {
        let has_ended = matches!(placement.phase, Phase::Failed { .. }) || was_given_up;
        return (has_ended && !has_started(placement)).then(|| keeper.clone());
    }
    let source = placement.from.as_ref().filter(|id| pass.is_eligible(id))?;
    (was_given_up && !has_started(placement)).then(|| source.clone())
}

/// Returns whether the placement has started successfully.
fn has_started(placement: &Placement) -> bool {
    !matches!(placement.phase, Phase::Deploying | Phase::Failed { .. })
}

/// Returns whether a migration was planned, rather than a failover, and has failed.
fn has_failed(state: &ClusterState, migration: Uuid) -> bool {
    state
        .migrations
        .get(&migration)
        .is_some_and(|it| it.reason != MigrationReason::Failover && matches!(it.status, MigrationStatus::Failed { .. }))
}

pub(super) fn forget(pass: &mut ReconcilePass<'_>) {
    let before_ms = pass.now_ms.saturating_sub(RETENTION_MS);
    if pass.state.migrations.values().any(|it| it.ended_ms.is_some_and(|ended| ended < before_ms)) {
        pass.issue(Change::ForgetMigrations { before_ms });
    }
}
