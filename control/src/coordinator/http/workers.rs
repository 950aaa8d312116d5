//! The worker endpoints, including registration and heartbeats over REST.
//!
//! Workers that use the agent protocol register over their socket. One that registers here is only monitored and gets
//! no pipelines.

use super::views::worker_view;
use super::{RestState, json_response, ok};
use crate::coordinator::limits::{DRAIN_TIMEOUT, check_address, check_text};
use crate::coordinator::liveness_report::ClusterHealth;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, OptionalJsonBody, PathParams, QueryParams};
use rarog_api::limits::{DRAIN_TIMEOUT_MAX_S, check_name};
use rarog_api::page::Page;
use rarog_api::types::{
    Deleted, DrainReport, DrainRequest, DrainStatus, HeartbeatAcknowledged, HeartbeatRequest, RegisterRequest,
    WorkerList, WorkerRegistered,
};
use rarog_api::wire::WorkerMetrics;
use rarog_model::command::Change;
use rarog_model::ids::WorkerId;
use rarog_model::protocol::MONITORED;
use rarog_model::state::{ClusterState, WorkerStatus};
use std::time::Duration;

pub(super) async fn list(State(rest): RestState, QueryParams(page): QueryParams<Page>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let health = rest.monitor.health();
    let workers = state.workers.iter();
    let view = |(id, worker)| worker_view(id, worker, &state, &health, &rest.keys);
    let (workers, pagination) = page.of(workers, view)?;
    Ok(ok(WorkerList { workers, total: pagination.total, pagination }))
}

pub(super) async fn show(State(rest): RestState, PathParams(name): PathParams<String>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let id = WorkerId::new(&name);
    let worker = state.workers.get(&id).ok_or_else(|| ApiError::no_worker(&name))?;
    Ok(ok(worker_view(&id, worker, &state, &rest.monitor.health(), &rest.keys)))
}

pub(super) async fn register(
    State(rest): RestState,
    JsonBody(it): JsonBody<RegisterRequest>,
) -> Result<Response, ApiError> {
    check_name("the worker", &it.worker_id).map_err(ApiError::bad_request)?;
    check_address(&it.address).map_err(ApiError::bad_request)?;
    let key_text = it.api_key.as_ref().map_or("", |key| key.expose());
    check_text("the api_key", key_text).map_err(ApiError::bad_request)?;
    if it.capacity.cpu_cores == 0 || it.capacity.max_pipelines == 0 {
        return Err(ApiError::bad_request("capacity.cpu_cores and capacity.max_pipelines must be at least 1"));
    }
    let worker = WorkerId::new(&it.worker_id);
    check_free(&*rest.read().await, &rest.monitor.health(), &worker)?;
    let instance = it.instance.unwrap_or_else(|| rest.new_id());
    let address = it.address;
    let api_key = it.api_key;
    let capacity = it.capacity;
    let change = Change::Register {
        worker: worker.clone(),
        address,
        api_key,
        instance,
        protocol: MONITORED,
        capacity,
        zone: None,
    };
    rest.submit(change).await?;
    rest.monitor.heartbeat(&worker, WorkerMetrics::default());
    let coordinators: Vec<String> = rest.state().coordinator_urls().map(|(_, url)| url.into()).collect();
    let body = WorkerRegistered {
        worker_id: it.worker_id,
        status: "registered".into(),
        heartbeat_interval_secs: rest.heartbeat_interval_s,
        coordinators,
    };
    Ok(json_response(StatusCode::CREATED, body))
}

/// A REST registration runs no pipelines, so it must not replace an agent worker. An unhealthy worker may only be
/// paused, so its name is free only once its socket has also closed.
fn check_free(state: &ClusterState, health: &ClusterHealth, worker: &WorkerId) -> Result<(), ApiError> {
    let Some(known) = state.workers.get(worker).filter(|known| known.has_agent()) else { return Ok(()) };
    let is_connected = health.connected.contains(&(worker.clone(), known.instance));
    if known.status == WorkerStatus::Unhealthy && !is_connected {
        return Ok(());
    }
    let message =
        format!("worker {worker} is already connected at {}: register under another name, or remove it", known.address);
    Err(ApiError::new(StatusCode::CONFLICT, "worker_connected", message))
}

pub(super) async fn heartbeat(
    State(rest): RestState,
    PathParams(name): PathParams<String>,
    JsonBody(it): JsonBody<HeartbeatRequest>,
) -> Result<Response, ApiError> {
    let worker = WorkerId::new(&name);
    if !rest.state().workers.contains_key(&worker) && !rest.read().await.workers.contains_key(&worker) {
        return Err(ApiError::no_worker(&name));
    }
    let HeartbeatRequest { events_processed, pipelines_running, .. } = it;
    rest.monitor.heartbeat(&worker, WorkerMetrics { events_processed, pipelines_running, ..WorkerMetrics::default() });
    Ok(json_response(StatusCode::OK, HeartbeatAcknowledged { acknowledged: true }))
}

pub(super) async fn remove(State(rest): RestState, PathParams(name): PathParams<String>) -> Result<Response, ApiError> {
    rest.submit(Change::Deregister { worker: WorkerId::new(&name) }).await?;
    Ok(json_response(StatusCode::OK, Deleted { deleted: true }))
}

/// Migrates all pipelines off a worker and deregisters it. After the timeout, the drain continues and the response
/// reports its progress.
pub(super) async fn drain(
    State(rest): RestState,
    PathParams(name): PathParams<String>,
    OptionalJsonBody(request): OptionalJsonBody<DrainRequest>,
) -> Result<Response, ApiError> {
    let wait = match request.and_then(|it| it.timeout_secs) {
        Some(seconds) if seconds > DRAIN_TIMEOUT_MAX_S => {
            return Err(ApiError::bad_request(format!(
                "timeout_secs is {seconds}; the limit is {DRAIN_TIMEOUT_MAX_S}"
            )));
        }
        Some(seconds) => Duration::from_secs(seconds),
        None => DRAIN_TIMEOUT,
    };
    let id = WorkerId::new(&name);
    let state = rest.read().await;
    let worker = state.workers.get(&id).ok_or_else(|| ApiError::no_worker(&name))?;
    let answer_with = |status: DrainStatus, moved: usize| {
        json_response(StatusCode::OK, DrainReport { worker_id: name.clone(), pipelines_migrated: moved, status })
    };
    if worker.status == WorkerStatus::Draining {
        return Ok(answer_with(DrainStatus::Draining, 0));
    }
    let before = placed_on(&state, &id);
    let change = Change::WorkerStatus {
        worker: id.clone(),
        instance: worker.instance,
        status: WorkerStatus::Draining,
        reason: Some("drained by request".into()),
        moves: vec![],
    };
    rest.submit(change).await?;
    let mut states = rest.consensus.watch();
    // The leader migrates the pipelines, and deregisters the worker when none is left.
    let gone = states.wait_for(|state| !state.workers.contains_key(&id));
    if tokio::time::timeout(wait, gone).await.is_err() {
        let left = placed_on(&rest.state(), &id);
        return Ok(answer_with(DrainStatus::Draining, before.saturating_sub(left)));
    }
    Ok(answer_with(DrainStatus::Drained, before))
}

/// Returns the number of pipelines that a worker runs or has yet to hand over.
fn placed_on(state: &ClusterState, worker: &WorkerId) -> usize {
    let placements =
        state.groups.values().flat_map(|group| group.pipelines.values()).filter_map(|it| it.placement.as_ref());
    placements.filter(|placement| placement.worker == *worker || placement.from.as_ref() == Some(worker)).count()
}
