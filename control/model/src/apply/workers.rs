//! Applies worker registrations, status changes and removals.
//!
//! Invariant: after a worker restarts, its placements keep the old instance ID, which marks them as not running.

use crate::apply::{applied_if, placements};
use crate::command::{CommandOutcome, CommandRefusal, Relocation};
use crate::ids::{PipelineKey, Uuid, WorkerId};
use crate::protocol::MONITORED;
use crate::secret::Secret;
use crate::state::{Capacity, ClusterState, MigrationStatus, ServerZone, WorkerRecord, WorkerStatus};

/// The maximum number of drained instances to track. Beyond it, the first by name is evicted.
pub const DRAINED_LIMIT_COUNT: usize = 1024;

/// The details that a worker sends when it registers.
pub(super) struct WorkerDetails<'a> {
    pub address: &'a str,
    pub api_key: &'a Option<Secret>,
    pub instance: Uuid,
    pub protocol: u16,
    pub capacity: Capacity,
    pub zone: &'a Option<ServerZone>,
}

pub(super) fn register(
    state: &mut ClusterState,
    now_ms: u64,
    id: &WorkerId,
    details: WorkerDetails<'_>,
) -> Result<CommandOutcome, CommandRefusal> {
    if state.drained.get(id) == Some(&details.instance) {
        return Err(CommandRefusal::Drained(id.clone()));
    }
    let known = state.workers.get(id).filter(|known| known.instance == details.instance);
    let is_new = known.is_none();
    let zone = details.zone.clone().or_else(|| state.workers.get(id)?.zone.clone());
    let worker = WorkerRecord { zone, ..registered_record(known, now_ms, details) };
    if known == Some(&worker) {
        return Ok(CommandOutcome::Unchanged);
    }
    let takes_pipelines = worker.accepts_pipelines();
    state.workers.insert(id.clone(), worker);
    if is_new {
        state.drained.remove(id);
    }
    if is_new && takes_pipelines && !state.groups.is_empty() {
        state.rebalance_since_ms.get_or_insert(now_ms);
    }
    Ok(CommandOutcome::Applied)
}

/// Builds the record for a registration. An agent registers over its live socket, so it is ready immediately.
fn registered_record(known: Option<&WorkerRecord>, now_ms: u64, details: WorkerDetails<'_>) -> WorkerRecord {
    let status = match known.map(|known| known.status) {
        Some(WorkerStatus::Draining) => WorkerStatus::Draining,
        Some(status) if details.protocol == MONITORED => status,
        None if details.protocol == MONITORED => WorkerStatus::Registering,
        _ => WorkerStatus::Ready,
    };
    let same = known.filter(|known| known.status == status);
    WorkerRecord {
        address: details.address.into(),
        api_key: details.api_key.clone(),
        instance: details.instance,
        protocol: details.protocol,
        capacity: details.capacity,
        status,
        reason: same.and_then(|known| known.reason.clone()),
        since_ms: same.map_or(now_ms, |known| known.since_ms),
        leaves: same.is_some_and(|known| known.leaves),
        zone: None,
    }
}

pub(super) fn status(
    state: &mut ClusterState,
    now_ms: u64,
    id: &WorkerId,
    instance: Uuid,
    status: WorkerStatus,
    reason: &Option<String>,
    moves: &[Relocation],
) -> Result<CommandOutcome, CommandRefusal> {
    let worker = state.workers.get_mut(id).ok_or_else(|| CommandRefusal::UnknownWorker(id.clone()))?;
    if worker.instance != instance {
        return Err(CommandRefusal::OtherInstance { known: worker.instance });
    }
    let changed = (worker.status, &worker.reason) != (status, reason);
    if worker.status != status {
        worker.since_ms = now_ms;
    }
    (worker.status, worker.reason) = (status, reason.clone());
    let moved = placements::place(state, now_ms, moves) == Ok(CommandOutcome::Applied);
    Ok(applied_if(changed || moved))
}

pub(super) fn leave(
    state: &mut ClusterState,
    now_ms: u64,
    id: &WorkerId,
    instance: Uuid,
) -> Result<CommandOutcome, CommandRefusal> {
    let reason = Some("it is about to end".to_string());
    let left = status(state, now_ms, id, instance, WorkerStatus::Draining, &reason, &[])?;
    if let Some(worker) = state.workers.get_mut(id) {
        worker.leaves = true;
    }
    Ok(left)
}

pub(super) fn deregister(
    state: &mut ClusterState,
    now_ms: u64,
    id: &WorkerId,
) -> Result<CommandOutcome, CommandRefusal> {
    let keys: Vec<PipelineKey> = state.placed_on(id).into_iter().map(|(key, _)| key.clone()).collect();
    let worker = state.workers.remove(id).ok_or_else(|| CommandRefusal::UnknownWorker(id.clone()))?;
    for key in keys {
        placements::unplace(state, now_ms, &key);
    }
    let to_it: Vec<Uuid> = state.active_migrations().filter(|(_, it)| it.target == *id).map(|(id, _)| id).collect();
    for migration in to_it {
        let reason = "its target was removed".into();
        placements::end(state, now_ms, migration, MigrationStatus::Failed { reason });
    }
    if worker.status == WorkerStatus::Draining {
        state.drained.insert(id.clone(), worker.instance);
        if state.drained.len() > DRAINED_LIMIT_COUNT {
            state.drained.pop_first();
        }
    }
    Ok(CommandOutcome::Applied)
}
