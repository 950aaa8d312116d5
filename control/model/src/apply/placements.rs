//! Applies changes to placements and migrations.
//!
//! ```text
//!   place ─────────────────────────────> InProgress ──Running──> Completed
//!   release ──> Pending ──Released──────────┘  └──────────────> Failed
//!                  └────────────────────────────────────────────┘   (overruled, given up, target gone)
//! ```
//! Invariants: every new placement has a higher epoch than all earlier ones. A pipeline has at most one active
//! migration, and a newer decision aborts it.

use crate::apply::applied_if;
use crate::command::{CommandOutcome, CommandRefusal, Relocation};
use crate::ids::{EpochNumber, PipelineKey, Uuid, WorkerId};
use crate::state::{
    ClusterState, Migration, MigrationReason, MigrationStatus, Phase, PipelineState, Placement, WorkerStatus,
};

/// The maximum number of stored migrations. Beyond it, those that finished first are evicted.
pub const MIGRATION_LIMIT_COUNT: usize = 4096;

/// An upper bound on the number of placements that a pipeline can have had in lost changes.
const LOST_EPOCHS: u64 = 1_000;

const OVERRULED: &str = "a newer decision about the pipeline was made";

/// Applies each move independently. Fails only if all of them are rejected.
pub(super) fn place(
    state: &mut ClusterState,
    now_ms: u64,
    moves: &[Relocation],
) -> Result<CommandOutcome, CommandRefusal> {
    let results: Vec<_> = moves.iter().map(|it| apply_move(state, now_ms, it)).collect();
    let refusal = results.iter().find_map(|result| result.as_ref().err());
    match refusal {
        Some(refusal) if results.iter().all(Result::is_err) => Err(refusal.clone()),
        _ => Ok(applied_if(!moves.is_empty())),
    }
}

fn apply_move(state: &mut ClusterState, now_ms: u64, it: &Relocation) -> Result<(), CommandRefusal> {
    check_epoch(state, &it.pipeline, it.seen)?;
    if let Some(worker) = &it.to {
        can_take(state, worker, &it.pipeline)?;
    }
    let source =
        state.pipeline(&it.pipeline).and_then(|pipeline| pipeline.placement.as_ref()).map(|p| p.worker.clone());
    let migration = match (&it.to, it.migration) {
        (Some(target), Some((id, reason))) => {
            let epoch = it.seen + 1;
            let migration = Migration {
                pipeline: it.pipeline.clone(),
                source,
                target: target.clone(),
                epoch,
                with_state: false,
                reason,
                status: MigrationStatus::InProgress,
                started_ms: now_ms,
                ended_ms: None,
            };
            record(state, now_ms, id, migration)?;
            Some(id)
        }
        _ => {
            overrule(state, now_ms, &it.pipeline);
            None
        }
    };
    put(state, now_ms, &it.pipeline, it.to.as_ref(), migration);
    Ok(())
}

pub(super) fn release(
    state: &mut ClusterState,
    now_ms: u64,
    key: &PipelineKey,
    seen: EpochNumber,
    target: &WorkerId,
    id: Uuid,
    reason: MigrationReason,
) -> Result<CommandOutcome, CommandRefusal> {
    check_epoch(state, key, seen)?;
    can_take(state, target, key)?;
    let source = state.pipeline(key).and_then(|pipeline| pipeline.placement.as_ref());
    let source = source.filter(|it| it.phase != Phase::Released).map(|it| it.worker.clone());
    let Some(source) = source else {
        return Err(CommandRefusal::Invalid(format!("{key} is not running on any worker: place it first")));
    };
    if source == *target {
        return Err(CommandRefusal::Invalid(format!("{key} already runs on {target}")));
    }
    let migration = Migration {
        pipeline: key.clone(),
        source: Some(source),
        target: target.clone(),
        epoch: seen + 1,
        with_state: true,
        reason,
        status: MigrationStatus::Pending,
        started_ms: now_ms,
        ended_ms: None,
    };
    record(state, now_ms, id, migration)?;
    Ok(CommandOutcome::Applied)
}

/// Places a pipeline on the target of its pending migration, after the source has handed over the state. If the target
/// is no longer eligible, the migration fails and the pipeline returns to the source.
pub(super) fn finish_handover(state: &mut ClusterState, now_ms: u64, id: Uuid) {
    let Some(migration) = state.migrations.get(&id) else { return };
    let key = migration.pipeline.clone();
    let target = migration.target.clone();
    match can_take(state, &target, &key) {
        Ok(()) => {
            if let Some(migration) = state.migrations.get_mut(&id) {
                migration.status = MigrationStatus::InProgress;
            }
            put(state, now_ms, &key, Some(&target), Some(id));
        }
        Err(refusal) => {
            end(state, now_ms, id, MigrationStatus::Failed { reason: refusal.to_string() });
            if let Some(placement) = state.pipeline_mut(&key).and_then(|it| it.placement.as_mut()) {
                (placement.phase, placement.since_ms) = (Phase::Released, now_ms);
            }
        }
    }
}

pub(super) fn fail(
    state: &mut ClusterState,
    now_ms: u64,
    id: Uuid,
    reason: &str,
) -> Result<CommandOutcome, CommandRefusal> {
    if !state.migrations.get(&id).is_some_and(|it| it.status.is_active()) {
        return Err(CommandRefusal::UnknownMigration(id));
    }
    end(state, now_ms, id, MigrationStatus::Failed { reason: reason.into() });
    Ok(CommandOutcome::Applied)
}

pub(super) fn forget(state: &mut ClusterState, before_ms: u64) -> CommandOutcome {
    let before = state.migrations.len();
    state.migrations.retain(|_, it| it.ended_ms.is_none_or(|ended| ended >= before_ms));
    applied_if(state.migrations.len() < before)
}

/// Ends a migration if it is still active.
pub(super) fn end(state: &mut ClusterState, now_ms: u64, id: Uuid, status: MigrationStatus) {
    if let Some(migration) = state.migrations.get_mut(&id).filter(|it| it.status.is_active()) {
        (migration.status, migration.ended_ms) = (status, Some(now_ms));
    }
}

/// Fails the active migration of a pipeline.
pub(super) fn end_all_of(state: &mut ClusterState, now_ms: u64, key: &PipelineKey, reason: &str) {
    let ids: Vec<_> = state.active_migrations().filter(|(_, it)| it.pipeline == *key).map(|(id, _)| id).collect();
    for id in ids {
        end(state, now_ms, id, MigrationStatus::Failed { reason: reason.into() });
    }
}

/// Restarts a pipeline on the same worker under a new epoch, because its definition has changed.
pub(super) fn renew(state: &mut ClusterState, now_ms: u64, key: &PipelineKey) {
    let worker = state.pipeline(key).and_then(|it| it.placement.as_ref()).map(|it| it.worker.clone());
    if worker.is_some() {
        overrule(state, now_ms, key);
        put(state, now_ms, key, worker.as_ref(), None);
    }
}

/// Restarts every pipeline under a previously unused epoch, after changes that workers have seen may have been lost.
pub(super) fn renew_all(state: &mut ClusterState, now_ms: u64) {
    let keys: Vec<PipelineKey> = state.pipelines_in_order().into_iter().map(|(key, _)| key.clone()).collect();
    for key in keys {
        skip_lost_epochs(state, now_ms, &key, 0);
    }
}

/// Renews the placement of a pipeline with an epoch far above its own and the one that a worker has `seen`.
pub(super) fn skip_lost_epochs(state: &mut ClusterState, now_ms: u64, key: &PipelineKey, seen: EpochNumber) {
    if let Some(pipeline) = state.pipeline_mut(key) {
        pipeline.epoch = pipeline.epoch.max(seen.min(EpochNumber::MAX / 2)) + LOST_EPOCHS;
    }
    renew(state, now_ms, key);
}

/// Removes a pipeline's placement.
pub(super) fn unplace(state: &mut ClusterState, now_ms: u64, key: &PipelineKey) {
    overrule(state, now_ms, key);
    put(state, now_ms, key, None, None);
}

fn overrule(state: &mut ClusterState, now_ms: u64, key: &PipelineKey) {
    end_all_of(state, now_ms, key, OVERRULED);
}

/// Creates the next placement of a pipeline. The caller must update migrations.
pub(super) fn put(
    state: &mut ClusterState,
    now_ms: u64,
    key: &PipelineKey,
    worker: Option<&WorkerId>,
    migration: Option<Uuid>,
) {
    let record = worker.filter(|id| state.is_recent_enough(id, key)).and_then(|id| state.workers.get(id));
    let protocol = record.map_or(0, |record| record.protocol);
    let target = worker.cloned().zip(record.map(|record| record.instance));
    let Some(pipeline) = state.pipeline_mut(key) else { return };
    let ran = pipeline.placement.take().and_then(ran_on);
    pipeline.epoch += 1;
    pipeline.protocol = pipeline.protocol.max(protocol);
    pipeline.placement = target.map(|(worker, instance)| Placement {
        from: ran.filter(|from| *from != worker),
        worker,
        instance,
        epoch: pipeline.epoch,
        phase: Phase::Deploying,
        since_ms: now_ms,
        migration,
        note: None,
    });
}

/// Returns the worker that last processed records, under this placement or an earlier one.
fn ran_on(placement: Placement) -> Option<WorkerId> {
    let before = placement.from.filter(|_| placement.phase == Phase::Deploying);
    Some(before.unwrap_or(placement.worker))
}

/// Rejects a command that is not based on the newest epoch.
pub(super) fn check_epoch<'s>(
    state: &'s ClusterState,
    key: &PipelineKey,
    given: EpochNumber,
) -> Result<&'s PipelineState, CommandRefusal> {
    let pipeline = state.pipeline(key).ok_or_else(|| CommandRefusal::UnknownPipeline(key.clone()))?;
    if pipeline.epoch == given { Ok(pipeline) } else { Err(CommandRefusal::OldEpoch { given, newest: pipeline.epoch }) }
}

/// Rejects a worker that is not eligible for a pipeline. One that runs it or holds its state stays eligible while
/// draining or full.
fn can_take(state: &ClusterState, id: &WorkerId, key: &PipelineKey) -> Result<(), CommandRefusal> {
    let worker = state.workers.get(id).ok_or_else(|| CommandRefusal::UnknownWorker(id.clone()))?;
    let pipelines = || state.groups.values().flat_map(|group| &group.pipelines);
    let runs = |pipeline: &PipelineState| pipeline.placement.as_ref().is_some_and(|it| it.worker == *id);
    let has_it = state.pipeline(key).is_some_and(runs) || state.state_keeper(key) == Some(id);
    let keeps = has_it && worker.status == WorkerStatus::Draining && worker.has_agent();
    let others = pipelines().filter(|(other, pipeline)| *other != key && runs(pipeline)).count() as u64;
    let room = others < u64::from(worker.capacity.max_pipelines);
    if !state.is_recent_enough(id, key) {
        return Err(CommandRefusal::EarlierRelease(id.clone()));
    }
    if (worker.accepts_pipelines() || keeps) && (has_it || room) {
        Ok(())
    } else {
        Err(CommandRefusal::NoTarget(id.clone()))
    }
}

/// Records a migration, and aborts the pipeline's active one.
fn record(state: &mut ClusterState, now_ms: u64, id: Uuid, migration: Migration) -> Result<(), CommandRefusal> {
    if state.migrations.contains_key(&id) {
        return Err(CommandRefusal::Invalid(format!("migration {id} already exists")));
    }
    overrule(state, now_ms, &migration.pipeline);
    state.migrations.insert(id, migration);
    while state.migrations.len() > MIGRATION_LIMIT_COUNT {
        let ended = state.migrations.iter().filter_map(|(id, it)| it.ended_ms.map(|ended| (ended, *id)));
        let Some((_, oldest)) = ended.min() else { break };
        state.migrations.remove(&oldest);
    }
    Ok(())
}
