//! API views of workers and pipelines. They are derived from the state and never stored.
//!
//! Invariant: every pipeline of a group has exactly one entry per replica, and the entry always names a worker, if there ever was
//! one. While a pipeline moves the entry names the worker that had it.

use super::reported_problems::{confirm_copies, metrics, problems, spread, storage_findings};
use super::restore_times::RestoreTimes;
use crate::compile::AWAITS_MERGE;
use crate::coordinator::liveness_report::ClusterHealth;
use crate::overview::pipeline_findings;
use rarog_api::auth::ApiKeys;
use rarog_api::types::{
    CheckpointView, Findings, GroupView, Moment, PipelineSpecView, PipelineStatus, PlacementView, WorkerView,
};
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::protocol::PREVIOUS_PROTOCOL;
use rarog_model::redaction;
use rarog_model::settings::{ByteSize, CheckpointInterval};
use rarog_model::spec::PipelineSpec;
use rarog_model::state::{
    ClusterState, MigrationStatus, Phase, PipelineGroup, PipelineState, WorkerRecord, WorkerStatus,
};

/// How long a pipeline may take to start on a new worker before it counts as degraded.
const START_GRACE_MS: u64 = 5_000;

/// Builds the view at the Unix time `now_ms`.
pub(super) fn group_view(id: Uuid, group: &PipelineGroup, state: &ClusterState, now_ms: u64) -> GroupView {
    let placements = placements(group, state, now_ms);
    let sources = group.spec.pipelines.iter().map(|it| (it.name.to_string(), it.source.to_string())).collect();
    GroupView {
        id,
        name: group.spec.name.clone(),
        status: group_status(&placements),
        pipeline_count: group.spec.pipelines.len(),
        placements,
        pipelines: group.spec.pipelines.iter().map(|spec| spec_view(spec, group)).collect(),
        routes: group.spec.routes.clone(),
        sources,
        revision: group.revision,
        findings: Findings::default(),
        deployment_warnings: Vec::new(),
    }
}

/// Adds the restore times, spread and problems that workers report.
pub(super) fn with_reports(
    mut view: GroupView,
    group: &PipelineGroup,
    health: &ClusterHealth,
    times: &RestoreTimes,
    state: &ClusterState,
    now_ms: u64,
) -> GroupView {
    times.add(group, &mut view.placements);
    confirm_copies(group, state, health, &mut view.placements);
    for ((key, pipeline), placement) in newest(group).zip(&mut view.placements) {
        placement.spread = spread(key, pipeline, health).cloned();
        placement.held = metrics(key, pipeline, health).and_then(|metrics| metrics.held.clone());
        let name = format!("{}/{}", view.name, placement.pipeline_name);
        view.findings.add(pipeline_findings(&name, metrics(key, pipeline, health)));
    }
    view.findings.problems.extend(problems(group, health));
    view.findings.add(storage_findings(group, state, health, now_ms));
    view
}

/// Redacts the programs, for clients that may not deploy.
pub(super) fn without_secrets(mut view: GroupView) -> GroupView {
    for source in view.sources.values_mut() {
        *source = redaction::program(source);
    }
    view
}

fn spec_view(spec: &PipelineSpec, group: &PipelineGroup) -> PipelineSpecView {
    let settings = spec.settings;
    let facts = group.facts.get(&spec.name).cloned().unwrap_or_default();
    PipelineSpecView {
        name: spec.name.to_string(),
        replicas: spec.replicas,
        partition_key: spec.partition_key.clone(),
        worker_affinity: spec.worker_affinity.clone(),
        stateful: facts.stateful,
        connectors: facts.connectors,
        state: settings.state,
        checkpoint_interval: settings.checkpoint_interval.map(CheckpointInterval),
        max_state: settings.max_state.map(ByteSize),
        parallelism: settings.parallelism,
    }
}

pub(super) fn worker_view(
    id: &WorkerId,
    worker: &WorkerRecord,
    state: &ClusterState,
    health: &ClusterHealth,
    keys: &ApiKeys,
) -> WorkerView {
    let seen = health.workers.get(id).filter(|seen| seen.instance.is_none_or(|it| it == worker.instance));
    let assigned_pipelines = assigned(state, id);
    let shared = state
        .pipelines_where(|_, pipeline| pipeline.secondaries.as_ref().is_some_and(|it| it.workers.contains(id)))
        .into_iter();
    let secondary_of: Vec<String> = shared.map(|(key, _)| key.name.to_string()).collect();
    let reported = seen.map_or(0, |seen| seen.metrics.pipelines_running as usize);
    WorkerView {
        id: id.to_string(),
        address: worker.address.clone(),
        zone: state.zone_of(id).map(ToString::to_string),
        status: worker.status,
        reason: worker.reason.clone(),
        since: Moment(worker.since_ms),
        pipelines_running: if worker.has_agent() { assigned_pipelines.len() + secondary_of.len() } else { reported },
        max_pipelines: worker.capacity.max_pipelines,
        cpu_cores: worker.capacity.cpu_cores,
        assigned_pipelines,
        secondary_of,
        awaits_upgrade: worker.protocol == PREVIOUS_PROTOCOL,
        has_outdated_key: worker.has_agent() && keys.is_outdated(worker.api_key.as_ref()),
        events_processed: seen.map_or(0, |seen| seen.metrics.events_processed),
        instance: worker.instance,
        has_key: worker.api_key.is_some(),
        disk_problem: health.live_metrics(id, worker).and_then(|metrics| metrics.disk_problem.clone()),
        keys_problem: health.live_metrics(id, worker).and_then(|metrics| metrics.keys_problem.clone()),
        certificate_seconds_left: health.live_metrics(id, worker).and_then(|metrics| metrics.certificate_seconds_left),
        clock_offset_seconds: health.wrong_clocks.workers.get(id).copied(),
        home: seen.map(|seen| seen.home),
        seconds_since_heartbeat: seen.map(|seen| seen.age_ms as f64 / 1000.0),
    }
}

/// The names of the pipelines that a worker has.
fn assigned(state: &ClusterState, worker: &WorkerId) -> Vec<String> {
    let all = state.groups.values().flat_map(|group| group.pipelines.iter());
    all.filter(|(_, pipeline)| pipeline.placement.as_ref().is_some_and(|it| it.worker == *worker))
        .map(|(key, pipeline)| label(key, pipeline))
        .collect()
}

/// A pipeline's name, with the replica's number if there are several.
pub fn label(key: &PipelineKey, pipeline: &PipelineState) -> String {
    if pipeline.replicas > 1 { format!("{}#{}", key.name, key.replica) } else { key.name.to_string() }
}

/// The newest incarnation of each pipeline, in the order of the spec.
pub fn newest(group: &PipelineGroup) -> impl Iterator<Item = (&PipelineKey, &PipelineState)> {
    let id = group.pipelines.keys().next().map(|key| key.group).unwrap_or_default();
    group.spec.pipelines.iter().flat_map(move |spec| {
        let key = |incarnation, replica| PipelineKey {
            group: id,
            name: spec.name.clone(),
            incarnation,
            replica,
            member: None,
        };
        let last = group.pipelines.range(key(0, 0)..=key(u64::MAX, u16::MAX)).next_back();
        let incarnation = last.map_or(0, |(key, _)| key.incarnation);
        group.pipelines.range(key(incarnation, 0)..=key(incarnation, u16::MAX))
    })
}

/// All pipelines of a group, in the order of the spec, at a Unix time.
pub fn placements(group: &PipelineGroup, state: &ClusterState, now_ms: u64) -> Vec<PlacementView> {
    newest(group).map(|(key, pipeline)| placement(key, pipeline, state, now_ms)).collect()
}

pub fn placement(key: &PipelineKey, pipeline: &PipelineState, state: &ClusterState, now_ms: u64) -> PlacementView {
    let (worker, status, reason) = pipeline_status(key, pipeline, state, now_ms);
    PlacementView {
        pipeline_name: label(key, pipeline),
        worker_id: worker.map_or_else(String::new, ToString::to_string),
        worker_address: worker.and_then(|id| state.workers.get(id)).map_or_else(String::new, |it| it.address.clone()),
        secondaries: state.secondaries_of(key).iter().map(ToString::to_string).collect(),
        pipeline_id: pipeline.id,
        status,
        reason,
        since: since_ms(pipeline, status, state).map(Moment),
        note: pipeline.placement.as_ref().and_then(|placement| placement.note.clone()),
        epoch: pipeline.epoch,
        checkpoint: state.checkpoints.get(key).map(|checkpoint| CheckpointView {
            at: Moment(checkpoint.at_ms),
            age_ms: now_ms.saturating_sub(checkpoint.at_ms),
            bytes: checkpoint.bytes,
            copies: checkpoint.copies.iter().map(ToString::to_string).collect(),
            restore: None,
        }),
        spread: None,
        held: None,
    }
}

/// Lists the workers of a pipeline with a partition key as Varpulis lists replicas. If there are too few, some have several
/// entries. Other pipelines have one entry.
pub(super) fn as_replicas(placement: PlacementView, group: &PipelineGroup, state: &ClusterState) -> Vec<PlacementView> {
    let keyed = group.spec.pipeline(&placement.pipeline_name).filter(|spec| spec.partition_key.is_some());
    let Some(count @ 2..) = keyed.map(|spec| spec.settings.parallelism.workers) else { return vec![placement] };
    let workers = [&placement.worker_id].into_iter().chain(&placement.secondaries).cycle();
    let replica = |(number, worker): (u16, &String)| PlacementView {
        pipeline_name: format!("{}#{number}", placement.pipeline_name),
        worker_id: worker.clone(),
        worker_address: state.workers.get(&WorkerId::new(worker)).map_or_else(String::new, |it| it.address.clone()),
        secondaries: Vec::new(),
        ..placement.clone()
    };
    (0..count).zip(workers).map(replica).collect()
}

/// Returns the Unix time at which a pipeline entered this status, or `None` if it never ran.
pub fn since_ms(pipeline: &PipelineState, status: PipelineStatus, state: &ClusterState) -> Option<u64> {
    let placement = pipeline.placement.as_ref()?;
    let of_worker = state.workers.get(&placement.worker).filter(|_| status == PipelineStatus::Degraded);
    Some(of_worker.map_or(0, |worker| worker.since_ms).max(placement.since_ms))
}

/// Returns a pipeline's current or previous worker, its status, and the reason if it is not running.
pub fn pipeline_status<'s>(
    key: &PipelineKey,
    pipeline: &'s PipelineState,
    state: &ClusterState,
    now_ms: u64,
) -> (Option<&'s WorkerId>, PipelineStatus, Option<String>) {
    let Some(placement) = &pipeline.placement else {
        return (None, PipelineStatus::Degraded, Some("no worker can run it".into()));
    };
    let here = Some(&placement.worker);
    if let Some(why) = state.fatal_failure(key) {
        let message = format!(
            "it has killed worker {}, so it is not started elsewhere: {why}; to retry it unchanged, run `rarog migrate {} \
             --to WORKER`",
            placement.worker,
            label(key, pipeline)
        );
        return (here, PipelineStatus::Failed, Some(message));
    }
    let is_late = now_ms.saturating_sub(placement.since_ms) > START_GRACE_MS;
    // A monitoring-only worker runs no cluster pipelines, even if it reuses the name of one that did.
    let worker = state.workers.get(&placement.worker).filter(|worker| worker.has_agent());
    let status = worker.map(|worker| worker.status);
    let lost = || {
        let is_too_old =
            |(id, other): (_, &WorkerRecord)| other.accepts_pipelines() && !state.is_recent_enough(id, key);
        let cause = if state.workers.iter().any(is_too_old) { " until one is upgraded" } else { "" };
        Some(format!("worker {} is unavailable, and no other worker can run it{cause}", placement.worker))
    };
    match (&placement.phase, &placement.from) {
        (Phase::Failed { reason }, _) => (here, PipelineStatus::Failed, Some(reason.clone())),
        _ if !matches!(status, Some(WorkerStatus::Ready | WorkerStatus::Draining)) => {
            (here, PipelineStatus::Degraded, lost())
        }
        (Phase::Degraded { reason }, _) => (here, PipelineStatus::Degraded, Some(reason.clone())),
        (Phase::Released | Phase::Stranded { .. } | Phase::Restarting { .. }, _) => {
            (here, PipelineStatus::Moving, None)
        }
        (Phase::Running, _) if has_pending_migration(key, state) => (here, PipelineStatus::Moving, None),
        (Phase::Running, _) if state.settings_of(key.group, &key.name).is_paused => {
            (here, PipelineStatus::Paused, None)
        }
        (Phase::Running, _) => (here, PipelineStatus::Running, None),
        (Phase::Deploying, _) if is_late => {
            let message = format!(
                "worker {} has not reported within 5 s that the pipeline is processing records",
                placement.worker
            );
            (here, PipelineStatus::Degraded, Some(message))
        }
        (Phase::Deploying, Some(old)) => (Some(old), PipelineStatus::Moving, None),
        (Phase::Deploying, None) => (here, PipelineStatus::Deploying, None),
        (Phase::Standby, _) => (here, PipelineStatus::Degraded, Some(AWAITS_MERGE.into())),
    }
}

fn has_pending_migration(key: &PipelineKey, state: &ClusterState) -> bool {
    state.migrations.values().any(|it| it.status == MigrationStatus::Pending && it.pipeline == *key)
}

/// Derives a group's status from those of its placements.
pub fn group_status(placements: &[PlacementView]) -> PipelineStatus {
    let any = |status| placements.iter().any(|placement| placement.status == status);
    let failed = placements.iter().filter(|placement| placement.status == PipelineStatus::Failed).count();
    match failed {
        0 => [PipelineStatus::Degraded, PipelineStatus::Moving, PipelineStatus::Deploying, PipelineStatus::Paused]
            .into_iter()
            .find(|it| any(*it))
            .unwrap_or(PipelineStatus::Running),
        failed if failed == placements.len() => PipelineStatus::Failed,
        _ => PipelineStatus::PartiallyRunning,
    }
}

/// Returns whether every pipeline of a group is placed and no longer starting.
pub fn is_settled(group: &PipelineGroup) -> bool {
    let open = |pipeline: &PipelineState| {
        pipeline.placement.as_ref().is_some_and(|it| matches!(it.phase, Phase::Deploying | Phase::Standby))
    };
    newest(group).all(|(_, pipeline)| pipeline.placement.is_some() && !open(pipeline))
}
