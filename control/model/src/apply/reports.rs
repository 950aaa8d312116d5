//! Applies workers' reports about their pipelines.
//!
//! Invariants: only reports from the worker of the newest placement are accepted. Until it is removed at its broker, a
//! recorded session either belongs to a pipeline or is a tombstone, never both.

use crate::apply::{applied_if, placements};
use crate::command::{CommandOutcome, CommandRefusal};
use crate::ids::{EpochNumber, PipelineKey, WorkerId};
use crate::names;
use crate::state::{ClientSession, ClusterState, LastRun, MERGE_NOTE, MigrationStatus, Phase, Tombstone};
use std::collections::BTreeMap;

/// The maximum number of sessions per pipeline.
pub const CLIENT_LIMIT_COUNT: usize = 1024;

pub(super) fn report(
    state: &mut ClusterState,
    now_ms: u64,
    key: &PipelineKey,
    epoch: EpochNumber,
    worker: &WorkerId,
    phase: &Phase,
    note: &Option<String>,
) -> Result<CommandOutcome, CommandRefusal> {
    let pipeline = placements::check_epoch(state, key, epoch)?;
    let Some(placement) = pipeline.placement.as_ref().filter(|it| it.worker == *worker) else {
        return Err(CommandRefusal::Invalid(format!("epoch {epoch} of {key} is not placed on {worker}")));
    };
    if (&placement.phase, &placement.note) == (phase, note) {
        return Ok(CommandOutcome::Unchanged);
    }
    let migration = placement.migration;
    let pending = state.pending(key).map(|(id, _)| id);
    if let Some(note) = note.as_ref().filter(|note| note.contains(MERGE_NOTE))
        && let Some(merge) = state.pipeline_mut(key).and_then(|pipeline| pipeline.merge.as_mut())
    {
        merge.note.get_or_insert_with(|| (note.clone(), now_ms));
    }
    if matches!(phase, Phase::Running | Phase::Released | Phase::Stranded { .. }) {
        record_run(state, key, *phase != Phase::Running);
    }
    match (phase, pending, migration) {
        (Phase::Released, Some(id), _) => {
            placements::finish_handover(state, now_ms, id);
            return Ok(CommandOutcome::Applied);
        }
        (Phase::Stranded { reason }, pending, _) => {
            if let Some(id) = pending {
                placements::end(state, now_ms, id, MigrationStatus::Failed { reason: reason.clone() });
            }
            placements::renew(state, now_ms, key);
            return Ok(CommandOutcome::Applied);
        }
        (Phase::Restarting { reason }, ..) => {
            placements::end_all_of(state, now_ms, key, &format!("it had to restart: {reason}"));
            placements::renew(state, now_ms, key);
            return Ok(CommandOutcome::Applied);
        }
        (Phase::Failed { reason }, pending, migration) => {
            give_up_state(state, key, worker);
            for id in pending.into_iter().chain(migration) {
                placements::end(state, now_ms, id, MigrationStatus::Failed { reason: reason.clone() });
            }
        }
        (Phase::Running, _, Some(id)) => placements::end(state, now_ms, id, MigrationStatus::Completed),
        _ => {}
    }
    if *phase == Phase::Running && state.settings_of(key.group, &key.name).is_in_memory() {
        // The pipeline now acknowledges input that no checkpoint covers, so resuming from one would leave a gap.
        state.checkpoints.remove(key);
    }
    if let Some(placement) = state.pipeline_mut(key).and_then(|it| it.placement.as_mut()) {
        if placement.phase != *phase {
            placement.since_ms = now_ms;
        }
        (placement.phase, placement.note) = (phase.clone(), note.clone());
        if *phase == Phase::Running {
            placement.from = None;
        }
    }
    Ok(CommandOutcome::Applied)
}

/// Records the current placement as the last run, and whether it has released its state.
fn record_run(state: &mut ClusterState, key: &PipelineKey, has_released: bool) {
    let Some(pipeline) = state.pipeline_mut(key) else { return };
    pipeline.last_run = pipeline.placement.as_ref().map(|it| LastRun {
        worker: it.worker.clone(),
        instance: it.instance,
        epoch: it.epoch,
        has_let_go: has_released,
    });
}

/// Stops waiting for a released state if the pipeline has failed on the worker that holds it.
fn give_up_state(state: &mut ClusterState, key: &PipelineKey, worker: &WorkerId) {
    let run = state.pipeline_mut(key).and_then(|pipeline| pipeline.last_run.as_mut());
    if let Some(run) = run.filter(|run| run.worker == *worker) {
        run.has_let_go = false;
    }
}

pub(super) fn clients(
    state: &mut ClusterState,
    now_ms: u64,
    key: &PipelineKey,
    epoch: EpochNumber,
    clients: &BTreeMap<String, ClientSession>,
) -> Result<CommandOutcome, CommandRefusal> {
    let pipeline = placements::check_epoch(state, key, epoch)?;
    if pipeline.placement.is_none() {
        return Err(CommandRefusal::Invalid(format!("{key} is not placed")));
    }
    if clients.len() > CLIENT_LIMIT_COUNT {
        return Err(CommandRefusal::Invalid(format!(
            "{key} opens {} broker sessions; the limit is {CLIENT_LIMIT_COUNT}",
            clients.len()
        )));
    }
    if pipeline.clients == *clients {
        return Ok(CommandOutcome::Unchanged);
    }
    let before = match state.pipeline_mut(key) {
        Some(pipeline) => std::mem::replace(&mut pipeline.clients, clients.clone()),
        None => BTreeMap::new(),
    };
    let owner = owner(state, key);
    add_tombstones(state, now_ms, &owner, before, clients);
    for (id, client) in clients {
        state.tombstones.remove(&names::session(id, &client.connector));
    }
    Ok(CommandOutcome::Applied)
}

pub(super) fn remove_tombstones(state: &mut ClusterState, sessions: &[String]) -> CommandOutcome {
    let gone = sessions.iter().filter(|name| state.tombstones.remove(*name).is_some()).count();
    applied_if(gone > 0)
}

/// Creates tombstones for the sessions of these clients. `still` holds the client IDs that remain in use. A sink that
/// has only moved to another broker needs none, because its session ends with its connection.
pub(super) fn add_tombstones(
    state: &mut ClusterState,
    now_ms: u64,
    owner: &str,
    clients: BTreeMap<String, ClientSession>,
    still: &BTreeMap<String, ClientSession>,
) {
    for (id, client) in clients {
        let ClientSession { connector, filters } = client;
        if still.contains_key(&id) && filters.is_empty() {
            continue;
        }
        let moved = if still.contains_key(&id) { filters } else { Vec::new() };
        let name = names::session(&id, &connector);
        state.tombstones.insert(name, Tombstone { connector, moved, pipeline: owner.into(), since_ms: now_ms });
    }
}

/// Returns a pipeline's display name.
pub(super) fn owner(state: &ClusterState, key: &PipelineKey) -> String {
    let group = state.groups.get(&key.group).map_or("", |group| &group.spec.name);
    format!("{group}/{}#{}", key.name, key.replica)
}
