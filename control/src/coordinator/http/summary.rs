//! Cluster totals and per-pipeline counters.

use super::views::{newest, placements};
use super::{RestContext, RestState, ok};
use axum::extract::State;
use axum::response::Response;
use rarog_api::types::{ClusterMetrics, ClusterSummary, ReplicaMetrics};
use rarog_model::ids::WorkerId;
use rarog_model::state::{ClusterState, WorkerStatus};

/// The number of workers by status.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WorkerCount {
    pub total: usize,
    pub registering: usize,
    pub ready: usize,
    pub unhealthy: usize,
    pub draining: usize,
}

impl WorkerCount {
    pub fn of(state: &ClusterState) -> WorkerCount {
        let mut count = WorkerCount { total: state.workers.len(), ..WorkerCount::default() };
        for worker in state.workers.values() {
            match worker.status {
                WorkerStatus::Registering => count.registering += 1,
                WorkerStatus::Ready => count.ready += 1,
                WorkerStatus::Unhealthy => count.unhealthy += 1,
                WorkerStatus::Draining => count.draining += 1,
            }
        }
        count
    }
}

/// Returns the total records received by all reporting workers.
pub(super) fn events_processed(rest: &RestContext) -> u64 {
    rest.monitor.health().workers.values().map(|seen| seen.metrics.events_processed).sum()
}

/// Returns the number of deployed pipelines, counting each replica.
pub(super) fn pipeline_count(state: &ClusterState) -> usize {
    state.groups.values().map(|group| newest(group).count()).sum()
}

pub(super) async fn summary(State(rest): RestState) -> Response {
    let state = rest.read().await;
    let workers = WorkerCount::of(&state);
    let active = state.groups.values().filter(|group| newest(group).any(|(_, it)| it.placement.is_some()));
    ok(ClusterSummary {
        total_workers: workers.total,
        healthy_workers: workers.ready,
        unhealthy_workers: workers.unhealthy,
        draining_workers: workers.draining,
        total_pipeline_groups: state.groups.len(),
        active_pipeline_groups: active.count(),
        total_events_processed: events_processed(&rest),
        events_per_second: 0,
    })
}

/// Returns each pipeline's counters on its current worker.
pub(super) async fn metrics(State(rest): RestState) -> Response {
    let state = rest.read().await;
    let health = rest.monitor.health();
    let mut pipelines = Vec::new();
    for group in state.groups.values() {
        let views = placements(group, &state, rest.clock.now_ms());
        for ((key, _), view) in newest(group).zip(views) {
            let seen = health.workers.get(&WorkerId::new(&view.worker_id));
            let Some(reported) = seen.and_then(|it| it.metrics.pipelines.iter().find(|it| it.pipeline == *key)) else {
                continue;
            };
            pipelines.push(ReplicaMetrics {
                pipeline_name: view.pipeline_name,
                group_name: group.spec.name.clone(),
                worker_id: view.worker_id,
                events_in: reported.events_in,
                events_out: reported.events_out,
                connector_health: reported.connectors.clone(),
            });
        }
    }
    ok(ClusterMetrics { pipelines })
}
