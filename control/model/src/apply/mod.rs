//! Applies commands to the cluster state. Nothing else mutates it.
//!
//! ```text
//!   Command ──┬── workers      register, status, leave, deregister
//!             ├── groups       deploy, retire, delete        ┐
//!             ├── connectors   put, remove                   ├──> placements: epochs, migrations
//!             ├── placements   place, release, fail, forget  ┘
//!             ├── reports      report, clients, buried
//!             ├── secondaries  plan, record, move
//!             ├── catch_up     overtake the epochs of workers
//!             └── checkpoints  commit
//! ```
//! Invariants: applying is deterministic. A rejected command changes only [`ClusterState::version`], because every
//! function validates before it mutates.

mod catch_up;
mod checkpoints;
mod connectors;
mod groups;
mod merge;
mod placements;
mod reports;
mod secondaries;
#[cfg(test)]
mod tests;
mod workers;

pub(super) use groups::REPLICA_LIMIT_COUNT;

use crate::command::{Change, CommandOutcome, CommandRefusal, Deployment, ModelCommand};
use crate::ids::{CoordinatorId, Uuid};
use crate::state::{AuditRecord, ClusterState, CoordinatorRecord};
use std::sync::Arc;

/// Applies a command, or rejects it.
pub fn apply(state: &mut ClusterState, command: &ModelCommand) -> CommandOutcome {
    state.version += 1;
    let outcome = change(state, command.at_ms, &command.change).unwrap_or_else(CommandOutcome::Refused);
    // A cluster gets its protocol before it forms. Only logs from before there were secondaries have none.
    if state.protocol > 0 && matches!(outcome, CommandOutcome::Applied | CommandOutcome::Group { .. }) {
        secondaries::plan(state);
    }
    outcome
}

/// Gives every pipeline a placement that is newer than any in recently lost changes.
pub fn renew_placements(state: &mut ClusterState, now_ms: u64) {
    placements::renew_all(state, now_ms);
}

fn change(state: &mut ClusterState, now_ms: u64, change: &Change) -> Result<CommandOutcome, CommandRefusal> {
    match change {
        Change::Form { cluster } => form(state, *cluster),
        Change::Coordinator { node, address } => Ok(coordinator(state, *node, |coordinator| {
            if address.is_none() && coordinator.url.is_some() {
                coordinator.zone = None;
            }
            coordinator.url = address.clone();
        })),
        Change::Register { worker, address, api_key, instance, protocol, capacity, zone } => {
            let call = workers::WorkerDetails {
                address,
                api_key,
                instance: *instance,
                protocol: *protocol,
                capacity: *capacity,
                zone,
            };
            workers::register(state, now_ms, worker, call)
        }
        Change::WorkerStatus { worker, instance, status, reason, moves } => {
            workers::status(state, now_ms, worker, *instance, *status, reason, moves)
        }
        Change::Leave { worker, instance } => workers::leave(state, now_ms, worker, *instance),
        Change::Deregister { worker } => workers::deregister(state, now_ms, worker),
        Change::PutConnector { spec, replace } => connectors::put(state, now_ms, spec, *replace),
        Change::RemoveConnector { name } => connectors::remove(state, name),
        Change::Deploy(deployment) => deploy(state, now_ms, deployment),
        Change::Retire { pipelines } => groups::retire(state, now_ms, pipelines),
        Change::MergeReplicas { group, pipeline } => merge::merge_replicas(state, now_ms, *group, pipeline),
        Change::Delete { group } => groups::delete(state, now_ms, *group),
        Change::Place { moves } => placements::place(state, now_ms, moves),
        Change::Release { pipeline, seen, to, migration, reason } => {
            placements::release(state, now_ms, pipeline, *seen, to, *migration, *reason)
        }
        Change::FailMigration { migration, reason } => placements::fail(state, now_ms, *migration, reason),
        Change::Report { pipeline, epoch, worker, phase, note } => {
            reports::report(state, now_ms, pipeline, *epoch, worker, phase, note)
        }
        Change::Clients { pipeline, epoch, clients } => reports::clients(state, now_ms, pipeline, *epoch, clients),
        Change::Buried { sessions } => Ok(reports::remove_tombstones(state, sessions)),
        Change::ForgetMigrations { before_ms } => Ok(placements::forget(state, *before_ms)),
        Change::CatchUp { worker, seen } => Ok(catch_up::catch_up(state, now_ms, worker, seen)),
        Change::Audit { key, address, action } => {
            let key = key.clone();
            let address = address.clone();
            let action = action.clone();
            state.add_audit_record(AuditRecord { at_ms: now_ms, key, address, action });
            Ok(CommandOutcome::Applied)
        }
        Change::Scaling { policy } => Ok(set(&mut state.scaling, policy.clone())),
        Change::Protocol { protocol } => {
            let newest = state.protocol.max(*protocol);
            Ok(set(&mut state.protocol, newest))
        }
        Change::Secondaries { pipeline, seen, workers, restarts } => {
            secondaries::set(state, now_ms, pipeline, *seen, workers, *restarts)
        }
        Change::WorkerZone { worker, zone } => Ok(state
            .workers
            .get_mut(worker)
            .map_or(CommandOutcome::Unchanged, |known| set(&mut known.zone, zone.clone()))),
        Change::CoordinatorZone { node, zone } => {
            Ok(coordinator(state, *node, |coordinator| coordinator.zone = zone.clone()))
        }
        Change::Admission { node, admission } => {
            Ok(coordinator(state, *node, |coordinator| coordinator.admission = Some(*admission)))
        }
        Change::Rebalanced => Ok(applied_if(state.rebalance_since_ms.take().is_some())),
        Change::Checkpoints { worker, instance, checkpoints } => {
            Ok(checkpoints::commit(state, now_ms, worker, *instance, checkpoints))
        }
    }
}

fn deploy(state: &mut ClusterState, now_ms: u64, deployment: &Deployment) -> Result<CommandOutcome, CommandRefusal> {
    let extras = &deployment.extras;
    let mut next = state.clone();
    for spec in &extras.connectors {
        connectors::put(&mut next, now_ms, spec, true)?;
    }
    let outcome = groups::deploy(&mut next, now_ms, deployment)?;
    for name in &extras.obsolete {
        _ = connectors::remove(&mut next, name);
    }
    if let (CommandOutcome::Group { id, .. }, Some(resource)) = (&outcome, &extras.resource)
        && let Some(group) = next.groups.get_mut(id)
    {
        Arc::make_mut(group).resource = Some(resource.clone());
    }
    if extras.is_automatic {
        next.revisions = state.revisions.clone();
    }
    *state = next;
    Ok(outcome)
}

fn form(state: &mut ClusterState, cluster: Uuid) -> Result<CommandOutcome, CommandRefusal> {
    match state.cluster {
        Some(known) if known != cluster => Err(CommandRefusal::Formed(known)),
        known => {
            state.cluster = Some(cluster);
            Ok(applied_if(known.is_none()))
        }
    }
}

/// Changes the record of a coordinator, and keeps it only if it says anything.
fn coordinator(
    state: &mut ClusterState,
    node: CoordinatorId,
    change: impl FnOnce(&mut CoordinatorRecord),
) -> CommandOutcome {
    let before = state.coordinators.remove(&node).unwrap_or_default();
    let mut record = before.clone();
    change(&mut record);
    let outcome = applied_if(record != before);
    if record != CoordinatorRecord::default() {
        state.coordinators.insert(node, record);
    }
    outcome
}

fn set<T: PartialEq>(place: &mut T, value: T) -> CommandOutcome {
    let before = std::mem::replace(place, value);
    applied_if(before != *place)
}

fn applied_if(changed: bool) -> CommandOutcome {
    if changed { CommandOutcome::Applied } else { CommandOutcome::Unchanged }
}
