//! Applies commands to the cluster state. Nothing else mutates it.
//!
//! ```text
//!   Command ──┬── workers      register, status, leave, deregister
//!             ├── groups       deploy, rescale, retire…      ┐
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
mod placements;
mod reports;
mod secondaries;
#[cfg(test)]
mod tests;
mod workers;

pub(super) use groups::REPLICA_LIMIT_COUNT;

use crate::command::{Change, CommandOutcome, CommandRefusal, DeploymentExtras, ModelCommand};
use crate::ids::{CoordinatorId, Uuid};
use crate::state::{AuditRecord, ClusterState};
use std::collections::{BTreeMap, BTreeSet};

/// Applies a command, or rejects it.
pub fn apply(state: &mut ClusterState, command: &ModelCommand) -> CommandOutcome {
    state.version += 1;
    let outcome = change(state, command.at_ms, &command.change).unwrap_or_else(CommandOutcome::Refused);
    if state.level > 0 && matches!(outcome, CommandOutcome::Applied | CommandOutcome::Group { .. }) {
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
        Change::Coordinator { node, address } => Ok(coordinator(state, *node, address.as_deref())),
        Change::Register { worker, address, api_key, instance, protocol, capacity } => {
            let call = workers::WorkerDetails {
                address,
                api_key,
                instance: *instance,
                protocol: *protocol,
                capacity: *capacity,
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
        Change::Deploy { id, spec, replace, facts } => {
            let deployment =
                groups::GroupDeployment { spec, facts, rescaled: &BTreeSet::new(), settings: &BTreeMap::new() };
            groups::deploy(state, now_ms, *id, deployment, *replace, false)
        }
        Change::Rescale { id, spec, facts, pipelines } => {
            let deployment = groups::GroupDeployment { spec, facts, rescaled: pipelines, settings: &BTreeMap::new() };
            groups::deploy(state, now_ms, *id, deployment, true, false)
        }
        Change::Retire { pipelines } => groups::retire(state, now_ms, pipelines),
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
        Change::Scaling { policy } => Ok(applied_if(std::mem::replace(&mut state.scaling, policy.clone()) != *policy)),
        Change::Level { level } => {
            let before = state.level;
            state.level = before.max(*level);
            Ok(applied_if(state.level > before))
        }
        Change::Deployment { deploy, extras } => deployment(state, now_ms, deploy, extras),
        Change::Secondaries { pipeline, seen, workers, restarts } => {
            secondaries::set(state, now_ms, pipeline, *seen, workers, *restarts)
        }
        Change::WorkerZone { worker, zone } => Ok(set(&mut state.worker_zones, worker.clone(), zone.clone())),
        Change::CoordinatorZone { node, zone } => Ok(set(&mut state.coordinator_zones, *node, zone.clone())),
        Change::Admission { node, admission } => Ok(set(&mut state.admissions, *node, Some(*admission))),
        Change::Rebalanced => Ok(applied_if(state.rebalance_since_ms.take().is_some())),
        Change::Checkpoints { worker, instance, checkpoints } => {
            Ok(checkpoints::commit(state, now_ms, worker, *instance, checkpoints))
        }
        Change::DeployWithSettings { id, spec, replace, facts, settings, rescaled, seen }
        | Change::DeployWithRecordRouting { id, spec, replace, facts, settings, rescaled, seen } => {
            groups::check_revision(state, spec, settings, *seen)?;
            let routes_records = matches!(change, Change::DeployWithRecordRouting { .. });
            let deployment = groups::GroupDeployment { spec, facts, rescaled, settings };
            groups::deploy(state, now_ms, *id, deployment, *replace, routes_records)
        }
    }
}

fn deployment(
    state: &mut ClusterState,
    now_ms: u64,
    deploy: &Change,
    extras: &DeploymentExtras,
) -> Result<CommandOutcome, CommandRefusal> {
    let mut next = state.clone();
    for spec in &extras.connectors {
        connectors::put(&mut next, now_ms, spec, true)?;
    }
    let outcome = change(&mut next, now_ms, deploy)?;
    for name in &extras.obsolete {
        _ = connectors::remove(&mut next, name);
    }
    if let (CommandOutcome::Group { id, .. }, Some(resource)) = (&outcome, &extras.resource) {
        next.resources.insert(*id, resource.clone());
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

fn coordinator(state: &mut ClusterState, node: CoordinatorId, address: Option<&str>) -> CommandOutcome {
    if address.is_none() && state.coordinators.contains_key(&node) {
        state.coordinator_zones.remove(&node);
    }
    set(&mut state.coordinators, node, address.map(String::from))
}

fn set<K: Ord, V: PartialEq>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> CommandOutcome {
    if map.get(&key) == value.as_ref() {
        return CommandOutcome::Unchanged;
    }
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    CommandOutcome::Applied
}

fn applied_if(changed: bool) -> CommandOutcome {
    if changed { CommandOutcome::Applied } else { CommandOutcome::Unchanged }
}
