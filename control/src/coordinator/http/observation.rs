//! The cluster as this coordinator knows it, for the overview.

use super::views::{label, newest, pipeline_status, since_ms, worker_view};
use super::{RestContext, reported_problems};
use crate::coordinator::liveness_report::ClusterHealth;
use crate::overview::{Observation, ObservedMove, ObservedPipeline, OverviewSource, server_findings};
use rarog_api::types::{
    Activity, CheckpointSummary, ClusterMember, CoordinatorSummary, Findings, Moment, ServerKind, WorkerSummary,
};
use rarog_api::wire::PipelineMetrics;
use rarog_lang::plan::Plan;
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::redaction::without_passwords;
use rarog_model::state::{ClusterState, Migration, MigrationReason, MigrationStatus, WorkerRecord};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// A leader without quorum contact for this long is no longer shown as leader.
const QUORUM: Duration = Duration::from_secs(2);

/// A coordinator counts as down if the leader has had no report from it for this long.
const SILENCE_MS: u64 = 2_000;

impl OverviewSource for RestContext {
    fn observe(&self) -> Observation {
        let state = self.state();
        let health = self.monitor.health();
        let mut raft = self.consensus.raft_metrics();
        raft.current_leader = raft.current_leader.filter(|_| self.consensus.has_quorum_within(QUORUM));
        // Health data is not refreshed without a leader.
        let health = if raft.current_leader.is_some() { health } else { Arc::default() };
        let coordinator = |member: &ClusterMember| CoordinatorSummary {
            id: member.node,
            address: member.url.clone(),
            is_leader: raft.current_leader == Some(member.node),
            is_current: member.node == raft.id,
            is_heard: raft
                .current_leader
                .map(|_| health.coordinators.get(&member.node).is_some_and(|age_ms| *age_ms < SILENCE_MS)),
        };
        let coordinators: Vec<CoordinatorSummary> = raft.membership.iter().map(coordinator).collect();
        let name = format!("coordinator {}", raft.id);
        let mut view = super::raft::of(self, raft, &BTreeMap::new());
        for (node, summary) in view.nodes.iter_mut().zip(&coordinators) {
            node.answers = summary.is_heard.filter(|_| !summary.is_current);
            if node.replication_problem.as_ref().is_some_and(|reason| reason.contains("API key")) {
                // Its reports are refused too.
                node.answers = None;
            }
        }
        let workers = state.workers.iter().map(|(id, of)| worker_view(id, of, &state, &health, &self.keys));
        let Findings { mut problems, mut warnings } = server_findings(&view, &workers.collect::<Vec<_>>());
        problems.extend(state.groups.values().flat_map(|group| reported_problems::problems(group, &health)));
        for group in state.groups.values() {
            let findings = reported_problems::storage_findings(group, &state, &health, self.clock.now_ms());
            problems.extend(findings.problems);
            warnings.extend(findings.warnings);
            warnings.extend(reported_problems::refused_programs(group, &state, &self.compiler));
        }
        Observation {
            kind: ServerKind::Coordinator,
            name,
            warnings,
            has_key: !self.keys.is_open(),
            problems,
            coordinators,
            workers: state.workers.iter().map(|(id, record)| worker(id, record, &health)).collect(),
            pipelines: pipelines(&state, &health, self.clock.now_ms()),
            moves: state.migrations.iter().filter_map(|(id, of)| moved(*id, of, &state)).collect(),
            registered: state.connectors.values().map(|connector| connector.spec.redacted()).collect(),
        }
    }

    fn plan(&self, pipeline: &ObservedPipeline) -> Option<Arc<Plan>> {
        Some(self.compiler.compile(&pipeline.source, &self.state().connectors).ok()?.plan.clone())
    }
}

fn worker(id: &WorkerId, worker: &WorkerRecord, health: &ClusterHealth) -> WorkerSummary {
    WorkerSummary {
        id: id.to_string(),
        address: without_passwords(&worker.address),
        status: worker.status,
        since: Moment(worker.since_ms),
        pipeline_count: 0,
        pipelines: Vec::new(),
        activity: Activity::default(),
        memory: health.workers.get(id).filter(|seen| !seen.silent).and_then(|seen| seen.metrics.memory),
    }
}

fn pipelines(state: &ClusterState, health: &ClusterHealth, now_ms: u64) -> Vec<ObservedPipeline> {
    let responsive = health.workers.iter().filter(|(_, worker)| !worker.silent);
    let counted =
        responsive.flat_map(|(id, worker)| worker.metrics.pipelines.iter().map(move |of| ((id, &of.pipeline), of)));
    let counted: HashMap<(&WorkerId, &PipelineKey), &PipelineMetrics> = counted.collect();
    let mut pipelines = Vec::new();
    for group in state.groups.values() {
        let sources: HashMap<&str, &Arc<str>> =
            group.spec.pipelines.iter().map(|spec| (&*spec.name, &spec.source)).collect();
        pipelines.extend(newest(group).map(|(key, pipeline)| {
            let (worker, status, reason) = pipeline_status(key, pipeline, state, now_ms);
            ObservedPipeline {
                id: pipeline.id,
                group: group.spec.name.clone(),
                name: label(key, pipeline),
                source: sources.get(&*key.name).map(|source| Arc::clone(source)).unwrap_or_default(),
                deployed: Moment(group.created_ms),
                epoch: pipeline.epoch,
                worker: worker.map(ToString::to_string),
                secondaries: state.secondaries_of(key).iter().map(ToString::to_string).collect(),
                status,
                reason,
                since: since_ms(pipeline, status, state).map(Moment),
                note: pipeline.placement.as_ref().and_then(|placement| placement.note.clone()),
                checkpoint: state.checkpoints.get(key).map(|checkpoint| CheckpointSummary {
                    at: Moment(checkpoint.at_ms),
                    bytes: checkpoint.bytes,
                    copies: reported_problems::confirmed_copies(key, state, health),
                }),
                metrics: worker.and_then(|worker| counted.get(&(worker, key))).map(|metrics| (*metrics).clone()),
            }
        }));
    }
    pipelines
}

fn moved(id: Uuid, migration: &Migration, state: &ClusterState) -> Option<ObservedMove> {
    let at = Moment(migration.ended_ms?);
    let pipeline = state.pipeline(&migration.pipeline)?.id;
    let from = migration.source.as_ref().map(|source| format!(" from {source}")).unwrap_or_default();
    let why = match migration.reason {
        MigrationReason::Failover => "failover",
        MigrationReason::Rebalance => "rebalancing",
        MigrationReason::Drain => "draining the worker",
        MigrationReason::Manual => "on request",
    };
    let what = match &migration.status {
        MigrationStatus::Failed { reason } => format!("could not move{from} to {}: {reason}", migration.target),
        _ => format!("moved{from} to {} ({why})", migration.target),
    };
    Some(ObservedMove { id, pipeline, at, description: what })
}
