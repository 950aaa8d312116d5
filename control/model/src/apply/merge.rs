//! Replaces the [keyed replicas](crate::migrate) of a pipeline by one pipeline on as many workers.
//!
//! The first replica becomes that pipeline, so it keeps its id, its sessions and its checkpoint. Its next placement merges the
//! checkpoints of the others into its own. Invariant: no worker of an earlier release gets that placement.

use crate::apply::{groups, placements};
use crate::command::{CommandOutcome, CommandRefusal};
use crate::ids::{PipelineKey, Uuid};
use crate::protocol::PROTOCOL;
use crate::settings::MAX_THREADS;
use crate::state::{ClusterState, MergedReplicas};
use std::sync::Arc;

pub(super) fn merge_replicas(
    state: &mut ClusterState,
    now_ms: u64,
    id: Uuid,
    name: &Arc<str>,
) -> Result<CommandOutcome, CommandRefusal> {
    let group = state.groups.get(&id).ok_or(CommandRefusal::UnknownGroup(id))?;
    let incarnation = group.incarnation_of(name).unwrap_or_default();
    let newest = PipelineKey { group: id, name: name.clone(), incarnation, replica: 0, member: None };
    if !state.awaits_merge(&newest) {
        return Ok(CommandOutcome::Unchanged);
    }
    let key = with_whole_state(state, newest);
    let merge = merged_replicas(state, &key);
    let others: Vec<_> =
        group.pipelines.keys().filter(|other| other.name == *name && **other != key).cloned().collect();
    for other in &others {
        groups::remove(state, now_ms, other);
    }
    placements::unplace(state, now_ms, &key);
    let revision = use_workers(state, now_ms, &key);
    if let Some(pipeline) = state.pipeline_mut(&key) {
        pipeline.replicas = 1;
        pipeline.revision = revision;
        pipeline.protocol = PROTOCOL;
        pipeline.rescaling = None;
        pipeline.routes_records = false;
        pipeline.merge = merge;
        if let Some(run) = &mut pipeline.last_run {
            run.has_let_go = false;
        }
    }
    Ok(CommandOutcome::Applied)
}

/// Returns the first replica of the newest incarnation that has all keys. Until each of its successors has a checkpoint, the
/// sessions of an incarnation still have the messages after its own.
fn with_whole_state(state: &ClusterState, mut first: PipelineKey) -> PipelineKey {
    while let Some((before, _)) = state.predecessors(&first).first()
        && state.replicas(&first).iter().any(|(key, _)| !state.checkpoints.contains_key(key))
    {
        first = (*before).clone();
    }
    first
}

/// Returns `None` if there is only one replica, or none has read anything.
fn merged_replicas(state: &ClusterState, first: &PipelineKey) -> Option<MergedReplicas> {
    let replicas = state.replicas(first);
    let has_run =
        replicas.iter().any(|(key, replica)| replica.last_run.is_some() || state.checkpoints.contains_key(key));
    let ((_, own), others) = replicas.split_first()?;
    if others.is_empty() || !has_run {
        return None;
    }
    let others = others
        .iter()
        .filter_map(|(key, replica)| Some(((*key).clone(), (replica.epoch, state.checkpoints.get(key)?.clone()))));
    Some(MergedReplicas {
        replicas: own.replicas,
        partition_key: state.partition_key(first).unwrap_or_default().into(),
        epoch: own.epoch + 1,
        others: others.collect(),
        note: None,
    })
}

/// Changes the spec of a pipeline from replicas to workers, and returns the new revision of its group.
fn use_workers(state: &mut ClusterState, now_ms: u64, key: &PipelineKey) -> u64 {
    let mut spec = state.groups[&key.group].spec.clone();
    for pipeline in spec.pipelines.iter_mut().filter(|pipeline| pipeline.name == key.name && pipeline.replicas > 1) {
        let parallelism = &mut pipeline.settings.parallelism;
        parallelism.workers = std::mem::replace(&mut pipeline.replicas, 1);
        parallelism.threads = parallelism.threads.min(MAX_THREADS / parallelism.workers);
    }
    state.keep_revision(key.group, &spec, now_ms);
    let group = Arc::make_mut(state.groups.get_mut(&key.group).expect("the group was just read"));
    group.spec = spec;
    group.revision += 1;
    group.revision
}
