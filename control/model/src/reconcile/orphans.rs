//! Places pipelines that have no live worker. Until a worker is available they keep their old placement, which becomes
//! valid again if its instance returns. A pipeline that has [killed its worker](crate::fatal_failure) is not
//! placed.

use crate::command::{Change, Relocation};
use crate::ids::{PipelineKey, WorkerId};
use crate::placement::Occupancy;
use crate::reconcile::ReconcilePass;
use crate::state::{ClusterState, MigrationReason, Phase, PipelineState, Placement, WorkerStatus};

pub(super) fn place(pass: &mut ReconcilePass<'_>) {
    let is_due = |key: &PipelineKey, pipeline: &PipelineState| {
        is_orphan(&pass.state, pipeline) && !pass.state.is_held_back(key) && !pass.state.has_handed_over(key)
    };
    let orphans = pass.state.pipelines_where(is_due);
    let keys: Vec<PipelineKey> = orphans.into_iter().map(|(key, _)| key.clone()).collect();
    let moves = moves(pass, &keys);
    if !moves.is_empty() {
        pass.issue(Change::Place { moves });
    }
}

fn is_orphan(state: &ClusterState, pipeline: &PipelineState) -> bool {
    let Some(placement) = &pipeline.placement else { return true };
    state.workers.get(&placement.worker).is_none_or(|worker| {
        let is_same = worker.instance == placement.instance && worker.has_agent();
        !is_same || worker.status == WorkerStatus::Unhealthy
    })
}

/// Returns new placements for orphaned pipelines, as far as workers have capacity.
pub(super) fn moves(pass: &mut ReconcilePass<'_>, keys: &[PipelineKey]) -> Vec<Relocation> {
    if keys.is_empty() {
        return vec![];
    }
    let mut targets = Vec::new();
    let mut occupancy = Occupancy::of(&pass.state);
    let fit = |id: &WorkerId| pass.is_eligible(id);
    for key in keys {
        let Some(pipeline) = pass.state.pipeline(key) else { continue };
        let placement = pipeline.placement.as_ref();
        if placement.is_some_and(|it| it.phase.danger().is_some()) {
            continue;
        }
        let old = placement.map(|it| &it.worker);
        for worker in old.into_iter().chain(pass.state.pending(key).map(|(_, it)| &it.target)) {
            occupancy.take(key, worker);
        }
        let with_state = pass.state.state_keeper(key).filter(|id| pass.observed.is_alive(id));
        let kept = placement.and_then(|it| preferred_worker(&pass.state, it)).filter(|id| occupancy.has_room(id));
        let waits = with_state.is_none() && kept.is_some_and(|id| kept == old && awaits_verdict(pass, id));
        let kept = with_state.or(kept.filter(|id| fit(id))).filter(|id| pass.state.is_recent_enough(id, key));
        match kept.cloned().or_else(|| occupancy.target(key, &fit)) {
            Some(target) if !waits => {
                occupancy.put(key, &target);
                let is_migration = old.is_some_and(|old| *old != target);
                targets.push((key.clone(), target, is_migration));
            }
            _ => {
                if let Some(old) = old {
                    occupancy.put(key, old);
                }
            }
        }
    }
    let reason = |is_migration: bool| is_migration.then_some(MigrationReason::Failover);
    targets.into_iter().map(|(key, to, is_migration)| pass.step(&key, &to, reason(is_migration))).collect()
}

/// Returns whether a worker's new instance has registered but has no liveness verdict yet. It gets one within a
/// deadline.
fn awaits_verdict(pass: &ReconcilePass<'_>, id: &WorkerId) -> bool {
    let is_ready = pass.state.workers.get(id).is_some_and(|it| it.accepts_pipelines());
    is_ready && !pass.observed.is_alive(id) && pass.observed.why_gone(id).is_none()
}

/// Returns the preferred worker if none holds the pipeline's state: a new instance of the same worker, or the source of
/// an unfinished planned migration.
fn preferred_worker<'s>(state: &'s ClusterState, placement: &'s Placement) -> Option<&'s WorkerId> {
    let worker = state.workers.get(&placement.worker)?;
    if worker.instance != placement.instance {
        return Some(&placement.worker);
    }
    let migration = placement.migration.and_then(|id| state.migrations.get(&id))?;
    let is_planned = migration.reason != MigrationReason::Failover;
    placement.from.as_ref().filter(|_| is_planned && placement.phase == Phase::Deploying)
}
