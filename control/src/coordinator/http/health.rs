//! Liveness, readiness and cluster health probes.
//!
//! Invariant: `/health`, `/health/live` and `/health/started` are served from memory, even without a quorum.

use super::summary::{WorkerCount, events_processed, pipeline_count};
use super::views::worker_view;
use super::{RestState, json_response};
use crate::coordinator::limits::READ_TIMEOUT;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::types::{
    CoordinatorHealth, HealthStatus, Probe, RegistrationPolicy, ServerRole, SweepReport, WorkerHeartbeatAge,
    WorkerTotals, WorkerView,
};
use rarog_model::state::MigrationStatus;

pub(super) async fn health(State(rest): RestState) -> Result<Response, ApiError> {
    if let Some(why) = rest.consensus.given_up() {
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "given_up", why));
    }
    let state = rest.state();
    let health = rest.monitor.health();
    let raft = rest.consensus.raft_metrics();
    let workers = WorkerCount::of(&state);
    let active = [MigrationStatus::Pending, MigrationStatus::InProgress];
    let active = state.migrations.values().filter(|migration| active.contains(&migration.status)).count();
    let sweep = health
        .leader
        .map(|_| SweepReport { workers_checked: health.sweep.checked, workers_marked_unhealthy: health.sweep.lost });
    let entry = |(id, worker)| {
        let WorkerView { id, status, address, seconds_since_heartbeat, .. } =
            worker_view(id, worker, &state, &health, &rest.keys);
        WorkerHeartbeatAge { id, status, address, seconds_since_heartbeat }
    };
    let body = CoordinatorHealth {
        status: status(workers),
        role: ServerRole::Coordinator,
        version: env!("CARGO_PKG_VERSION").into(),
        workers: WorkerTotals {
            total: workers.total,
            healthy: workers.ready,
            unhealthy: workers.unhealthy,
            draining: workers.draining,
        },
        ws_connections: rest.monitor.live_sockets(),
        pipeline_groups: state.groups.len(),
        active_migrations: active,
        total_events_processed: events_processed(&rest),
        last_health_sweep: sweep,
        worker_list: state.workers.iter().map(entry).collect(),
        worker_count: workers.total,
        pipeline_count: pipeline_count(&state),
        node_id: raft.id,
        leader_id: raft.current_leader,
        cluster: state.cluster,
        raft_problem: raft.problem,
        registration: if rest.keys.is_open() { RegistrationPolicy::Open } else { RegistrationPolicy::KeyRequired },
    };
    Ok(json_response(StatusCode::OK, body))
}

fn status(workers: WorkerCount) -> HealthStatus {
    match workers {
        WorkerCount { total: 0, .. } => HealthStatus::NoWorkers,
        WorkerCount { ready: 0, .. } => HealthStatus::Critical,
        WorkerCount { unhealthy: 0, .. } => HealthStatus::Healthy,
        _ => HealthStatus::Degraded,
    }
}

/// Succeeds if this coordinator can serve writes: the cluster has formed, and a leader with a quorum is reachable.
pub(super) async fn ready(State(rest): RestState) -> Result<Response, ApiError> {
    let message = match rest.consensus.read(READ_TIMEOUT).await {
        Some(state) if state.cluster.is_some() => {
            return Ok(json_response(StatusCode::OK, Probe::new("ready", ServerRole::Coordinator)));
        }
        Some(_) => "not ready: the cluster is forming",
        None => "not ready: cannot reach a leader with a quorum",
    };
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", message))
}

pub(super) async fn live(State(rest): RestState) -> Response {
    let has_stale_keys = rest.keys.reload_problem().is_some();
    let certificate_seconds_left = rest.http.certificate_seconds_left();
    json_response(
        StatusCode::OK,
        Probe { has_stale_keys, certificate_seconds_left, ..Probe::new("live", ServerRole::Coordinator) },
    )
}

pub(super) async fn started(State(rest): RestState) -> Result<Response, ApiError> {
    if rest.state().cluster.is_some() {
        return Ok(json_response(StatusCode::OK, Probe::new("started", ServerRole::Coordinator)));
    }
    let message = "not started: the cluster has not formed, or this coordinator has not joined it";
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_started", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_reflects_worker_counts() {
        for (total, ready, unhealthy, expected) in [
            (0, 0, 0, HealthStatus::NoWorkers),
            (2, 0, 2, HealthStatus::Critical),
            (2, 1, 1, HealthStatus::Degraded),
            (2, 2, 0, HealthStatus::Healthy),
            (2, 1, 0, HealthStatus::Healthy),
        ] {
            let count = WorkerCount { total, ready, unhealthy, ..WorkerCount::default() };
            assert_eq!(status(count), expected, "{count:?}");
        }
    }
}
