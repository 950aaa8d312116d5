//! Applies group deployments, updates and deletions.
//!
//! ```text
//!   replace: same number of replicas ──> same incarnation, another program: a new epoch on the same worker
//!            another number, or key ───> a new incarnation beside the old one, which retires when the new one is running;
//!                                        in logs of 0.5.0, with the state of the old one if requested
//!            no longer in the spec ────> removed, its sessions become tombstones
//! ```
//! Invariants: deployment is idempotent, so a pipeline never runs twice. Incarnation numbers are never reused within a
//! group. The broker sessions of a removed pipeline become tombstones.

use crate::apply::{placements, reports};
use crate::command::{CommandOutcome, CommandRefusal, Deployment};
use crate::ids::{PipelineKey, Uuid, WorkerId};
use crate::lookup::first;
use crate::names;
use crate::placement::Occupancy;
use crate::protocol::PREVIOUS_PROTOCOL;
use crate::spec::{GroupSpec, PipelineSpec};
use crate::state::{ClusterState, PipelineGroup, PipelineState, ProgramFacts, Rescaling};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of pipelines per group.
pub const PIPELINE_LIMIT_COUNT: usize = 256;

/// The maximum number of replicas per pipeline.
pub const REPLICA_LIMIT_COUNT: u16 = 64;

pub(super) fn deploy(
    state: &mut ClusterState,
    now_ms: u64,
    deployment: &Deployment,
) -> Result<CommandOutcome, CommandRefusal> {
    let Deployment { id, ref spec, ref facts, ref rescaled, replace, routes_records, .. } = *deployment;
    check_revision(state, deployment)?;
    let Some(cluster) = state.cluster else {
        return Err(CommandRefusal::Invalid("the cluster has not formed: wait until it has".into()));
    };
    check(state, spec, facts)?;
    let known = state.group_named(&spec.name).map(|(id, group)| (id, group.spec == *spec));
    match known {
        Some((id, true)) => return Ok(CommandOutcome::Group { id, existed: true }),
        Some((_, false)) if !replace => return Err(CommandRefusal::NameTaken(spec.name.clone())),
        None if state.groups.contains_key(&id) => {
            return Err(CommandRefusal::Invalid(format!("group {id} already exists")));
        }
        _ => {}
    }
    let id = known.map_or(id, |(id, _)| id);
    let newest = |name: &Arc<str>| {
        let group = state.groups.get(&id)?;
        let spec = group.spec.pipelines.iter().find(|spec| spec.name == *name)?;
        Some((name.clone(), (group.incarnation_of(name)?, spec.partition_key.clone())))
    };
    let newest: Vec<_> = rescaled.iter().filter_map(newest).collect();
    // The secondaries of the pipelines that it removes still count as load.
    let secondaries = Occupancy::of(state).secondaries;
    state.keep_revision(id, spec, now_ms);
    let fresh = match known {
        Some(_) => change(state, now_ms, id, deployment),
        None => create(state, now_ms, id, spec, facts),
    };
    for (key, replicas) in fresh {
        let pipeline = PipelineState {
            id: names::pipeline_id(cluster, &key),
            replicas,
            revision: state.groups.get(&id).map_or(1, |group| group.revision),
            protocol: state.groups.get(&id).map_or(PREVIOUS_PROTOCOL, |group| needed_protocol(group, &key.name)),
            routes_records: routes_records && spec.pipeline(&key.name).is_some_and(|it| it.effective_key().is_some()),
            ..PipelineState::default()
        };
        if let Some(group) = state.groups.get_mut(&id).map(Arc::make_mut) {
            group.pipelines.insert(key, pipeline);
        }
    }
    for (name, newest) in newest {
        let incarnation = state.groups.get(&id).and_then(|group| group.incarnation_of(&name));
        if let Some(incarnation) = incarnation.filter(|incarnation| *incarnation > newest.0) {
            take_over(state, now_ms, PipelineKey { group: id, name, incarnation, replica: 0, member: None }, newest);
        }
    }
    place_first(state, now_ms, id, secondaries);
    Ok(CommandOutcome::Group { id, existed: false })
}

/// New replicas can inherit the state or the sessions of earlier ones, so they need a release as recent.
fn needed_protocol(group: &PipelineGroup, name: &str) -> u16 {
    let earlier = group.pipelines.iter().filter(|(key, _)| *key.name == *name);
    earlier.map(|(_, pipeline)| pipeline.protocol).fold(PREVIOUS_PROTOCOL, u16::max)
}

/// Rejects a deployment that is based on an outdated revision of the group, unless it changes nothing.
fn check_revision(state: &ClusterState, deployment: &Deployment) -> Result<(), CommandRefusal> {
    let known = state.group_named(&deployment.spec.name).map(|(_, group)| group);
    let revision = known.map_or(0, |group| group.revision);
    if deployment.seen.is_none_or(|seen| seen == revision) || known.is_some_and(|group| group.spec == deployment.spec) {
        return Ok(());
    }
    Err(CommandRefusal::ChangedMeanwhile(deployment.spec.name.clone()))
}

fn check(
    state: &ClusterState,
    spec: &GroupSpec,
    facts: &BTreeMap<Arc<str>, ProgramFacts>,
) -> Result<(), CommandRefusal> {
    let invalid = |text: String| Err(CommandRefusal::Invalid(text));
    if spec.pipelines.len() > PIPELINE_LIMIT_COUNT {
        return invalid(format!("a group can have at most {PIPELINE_LIMIT_COUNT} pipelines"));
    }
    let mut names = BTreeSet::new();
    for pipeline in &spec.pipelines {
        let name = &pipeline.name;
        let replicas = pipeline.replicas;
        if !names.insert(name) {
            return invalid(format!("two pipelines are named {name}: give each a unique name"));
        }
        if !(1..=REPLICA_LIMIT_COUNT).contains(&replicas) {
            return invalid(format!(
                "{name} has {replicas} replicas: the number must be between 1 and {REPLICA_LIMIT_COUNT}"
            ));
        }
        let facts = facts.get(name).cloned().unwrap_or_default();
        if facts.stateful && replicas > 1 && pipeline.partition_key.is_none() {
            return invalid(format!(
                "{name} is stateful: set a partition_key to partition its state across {replicas} replicas"
            ));
        }
        if let Some(unknown) = facts.connectors.iter().find(|it| !state.connectors.contains_key(*it)) {
            return Err(CommandRefusal::UnknownConnector(unknown.clone()));
        }
    }
    Ok(())
}

/// The keys of the replicas to create, each with its pipeline's replica count.
type NewReplicas = Vec<(PipelineKey, u16)>;

fn create(
    state: &mut ClusterState,
    now_ms: u64,
    id: Uuid,
    spec: &GroupSpec,
    facts: &BTreeMap<Arc<str>, ProgramFacts>,
) -> NewReplicas {
    let group = PipelineGroup {
        spec: spec.clone(),
        number: state.next_group,
        created_ms: now_ms,
        revision: 1,
        incarnation: 1,
        facts: facts.clone(),
        pipelines: BTreeMap::new(),
        resource: None,
    };
    state.next_group += 1;
    state.groups.insert(id, Arc::new(group));
    spec.pipelines.iter().flat_map(|pipeline| replicas(id, pipeline, 1)).collect()
}

fn change(state: &mut ClusterState, now_ms: u64, id: Uuid, deployment: &Deployment) -> NewReplicas {
    let Deployment { spec, facts, rescaled, .. } = deployment;
    let reverts_rescale = |new: &PipelineSpec| {
        let incarnation = state.groups.get(&id)?.incarnation_of(&new.name)?;
        let newest = PipelineKey { group: id, name: new.name.clone(), incarnation, replica: 0, member: None };
        let Rescaling { before, partition_key } = pending_rescaling(state, &newest)?;
        let is_alike = state.replicas(&first(&newest, *before)).len() == usize::from(new.replicas)
            && (new.replicas == 1 || *partition_key == new.partition_key);
        is_alike.then_some((new.name.clone(), (newest, *before)))
    };
    let back: BTreeMap<Arc<str>, (PipelineKey, u64)> = spec.pipelines.iter().filter_map(reverts_rescale).collect();
    let needs_other_sessions = |old: &PipelineSpec, new: &PipelineSpec| {
        let is_distributed = |spec: &PipelineSpec| spec.settings.parallelism.is_distributed();
        rescaled.contains(&new.name) && is_distributed(old) != is_distributed(new)
    };
    let Some(group) = state.groups.get_mut(&id).map(Arc::make_mut) else { return NewReplicas::new() };
    let before = std::mem::replace(&mut group.spec, spec.clone());
    group.facts = facts.clone();
    group.revision += 1;
    let mut fresh = NewReplicas::new();
    let mut renewed = Vec::new();
    for new in &spec.pipelines {
        let incarnation = group.incarnation_of(&new.name);
        if let Some((_, before)) = back.get(&new.name) {
            renewed.extend(replicas(id, new, *before).into_iter().map(|(key, _)| key));
            continue;
        }
        match (before.pipelines.iter().find(|old| old.name == new.name), incarnation) {
            (Some(old), Some(incarnation)) if old.divides_like(new) && !needs_other_sessions(old, new) => {
                if old.source != new.source || !old.settings.runs_like(&new.settings) {
                    renewed.extend(replicas(id, new, incarnation).into_iter().map(|(key, _)| key));
                }
            }
            _ => fresh.extend(replicas(id, new, group.incarnation + 1)),
        }
    }
    if !fresh.is_empty() {
        group.incarnation += 1;
    }
    let revision = group.revision;
    let named: BTreeSet<&str> = spec.pipelines.iter().map(|it| &*it.name).collect();
    let removed: Vec<_> = group.pipelines.keys().filter(|key| !named.contains(&*key.name)).cloned().collect();
    // Revert the pending rescale: remove the unstarted replicas, and let their predecessors continue.
    for (newest, _) in back.values() {
        for key in &replicas_of(state, newest) {
            remove(state, now_ms, key);
        }
    }
    for key in renewed {
        if let Some(pipeline) = state.pipeline_mut(&key) {
            pipeline.revision = revision;
        }
        placements::renew(state, now_ms, &key);
    }
    for key in removed {
        remove(state, now_ms, &key);
    }
    fresh
}

fn replicas(group: Uuid, spec: &PipelineSpec, incarnation: u64) -> NewReplicas {
    let key = |replica| PipelineKey { group, name: spec.name.clone(), incarnation, replica, member: None };
    (0..spec.replicas).map(|replica| (key(replica), spec.replicas)).collect()
}

/// Returns all replicas of an incarnation, given its first one.
fn replicas_of(state: &ClusterState, first: &PipelineKey) -> Vec<PipelineKey> {
    state.replicas(first).into_iter().map(|(key, _)| key.clone()).collect()
}

/// Returns an incarnation's rescale if none of its replicas has started, so that the predecessors still hold the state.
fn pending_rescaling<'s>(state: &'s ClusterState, first: &PipelineKey) -> Option<&'s Rescaling> {
    let has_begun = |(key, pipeline): (&PipelineKey, &PipelineState)| {
        state.checkpoints.contains_key(key) || pipeline.last_run.is_some()
    };
    let waits = !state.predecessors(first).is_empty() && !state.replicas(first).into_iter().any(has_begun);
    if waits { state.rescaling_of(first) } else { None }
}

/// Starts a state handover to a pipeline's new replicas, for which their predecessors must stop.
fn take_over(state: &mut ClusterState, now_ms: u64, successor: PipelineKey, newest: (u64, Option<String>)) {
    let partition_key = newest.1;
    let newest = first(&successor, newest.0);
    let before = pending_rescaling(state, &newest).cloned();
    if before.is_some() {
        for key in &replicas_of(state, &newest) {
            remove(state, now_ms, key);
        }
    }
    let rescaling = before.unwrap_or(Rescaling { before: newest.incarnation, partition_key });
    let predecessor = first(&newest, rescaling.before);
    if let Some(pipeline) = state.pipeline_mut(&successor) {
        pipeline.rescaling = Some(rescaling);
    }
    for key in &replicas_of(state, &predecessor) {
        placements::renew(state, now_ms, key);
    }
}

/// Places a group's unplaced pipelines, as far as workers are available.
fn place_first(
    state: &mut ClusterState,
    now_ms: u64,
    id: Uuid,
    secondaries: BTreeMap<WorkerId, BTreeSet<PipelineKey>>,
) {
    let Some(group) = state.groups.get(&id) else { return };
    let mut occupancy = Occupancy::of(state);
    occupancy.secondaries = secondaries;
    let mut targets = Vec::new();
    let is_due =
        |(key, pipeline): &(&PipelineKey, &PipelineState)| pipeline.placement.is_none() && !state.is_held_back(key);
    for (key, _) in group.in_order().into_iter().filter(is_due) {
        if let Some(worker) = occupancy.target(key, &|_| true) {
            occupancy.put(key, &worker);
            targets.push((key.clone(), worker));
        }
    }
    for (key, worker) in targets {
        placements::put(state, now_ms, &key, Some(&worker), None);
    }
}

pub(super) fn retire(
    state: &mut ClusterState,
    now_ms: u64,
    keys: &[PipelineKey],
) -> Result<CommandOutcome, CommandRefusal> {
    for key in keys {
        let group = state.groups.get(&key.group).filter(|group| group.pipelines.contains_key(key));
        let group = group.ok_or_else(|| CommandRefusal::UnknownPipeline(key.clone()))?;
        if !group.is_retiring(key) {
            return Err(CommandRefusal::Invalid(format!("{key} is the newest incarnation and cannot be retired")));
        }
    }
    for key in keys {
        remove(state, now_ms, key);
    }
    Ok(crate::apply::applied_if(!keys.is_empty()))
}

pub(super) fn delete(state: &mut ClusterState, now_ms: u64, id: Uuid) -> Result<CommandOutcome, CommandRefusal> {
    let group = state.groups.get(&id).ok_or(CommandRefusal::UnknownGroup(id))?;
    let keys: Vec<_> = group.pipelines.keys().cloned().collect();
    for key in keys {
        remove(state, now_ms, &key);
    }
    state.groups.remove(&id);
    Arc::make_mut(&mut state.revisions).retain(|past| past.group != id);
    Ok(CommandOutcome::Applied)
}

/// Removes a pipeline, and turns its sessions into tombstones.
pub(super) fn remove(state: &mut ClusterState, now_ms: u64, key: &PipelineKey) {
    placements::end_all_of(state, now_ms, key, "the pipeline was removed");
    let owner = reports::owner(state, key);
    state.checkpoints.remove(key);
    let pipeline = state.groups.get_mut(&key.group).and_then(|group| Arc::make_mut(group).pipelines.remove(key));
    let clients = pipeline.map(|it| it.clients).unwrap_or_default();
    reports::add_tombstones(state, now_ms, &owner, clients, &BTreeMap::new());
}
