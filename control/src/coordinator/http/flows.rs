//! Live data fetched from workers: the operators and latest results of one pipeline, and the counters of all.

use super::views::{label, newest, placement, placements};
use super::worker_call::{WorkerCall, parse_response};
use super::{RestContext, RestState, groups, ok};
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, QueryParams};
use rarog_api::limits::STATE_TIMEOUT;
use rarog_api::types::{
    FlowCounters, FlowList, MAX_RECENT_RESULTS, PlacementView, ResultQuery, SilentWorker, WhyQuery,
};
use rarog_model::state::{ClusterState, PipelineGroup};
use std::collections::BTreeMap;

/// Returns the placement of a pipeline or replica.
pub(super) fn find_placement(
    rest: &RestContext,
    state: &ClusterState,
    group: &str,
    name: &str,
) -> Result<PlacementView, ApiError> {
    let (_, group) = groups::find(state, group)?;
    let found = newest(group).find(|(key, pipeline)| name.starts_with(&*key.name) && label(key, pipeline) == name);
    let (key, pipeline) = found.ok_or_else(|| no_replica(group, name))?;
    Ok(placement(key, pipeline, state, rest.clock.now_ms()))
}

/// Names the replicas that exist, as they are written in a path.
fn no_replica(group: &PipelineGroup, name: &str) -> ApiError {
    let replicas = newest(group).filter(|(key, _)| name.split('#').next() == Some(&*key.name));
    let names: Vec<String> = replicas.map(|(key, pipeline)| label(key, pipeline).replace('#', "%23")).collect();
    if names.is_empty() {
        return ApiError::no_pipeline(name);
    }
    ApiError::no_pipeline(&format!("{name}; it runs as {}", names.join(", ")))
}

pub(super) async fn operators(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    forward(&rest, group, name, "topology", &headers).await
}

pub(super) async fn results(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<ResultQuery>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let limit = query.limit.map(|limit| ApiError::check_limit(limit, MAX_RECENT_RESULTS)).transpose()?;
    let query = limit.map(|limit| format!("?limit={limit}")).unwrap_or_default();
    forward(&rest, group, name, &format!("results{query}"), &headers).await
}

pub(super) async fn why(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    QueryParams(_): QueryParams<WhyQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let placement = place_on_worker(&rest, &state, &group, &name)?;
    let path = format!("/api/v1/pipelines/{}/why?{}", placement.pipeline_id, uri.query().unwrap_or_default());
    let answer = WorkerCall::get(&path, &headers).relay(&rest, &state, &placement.worker_id, STATE_TIMEOUT).await?;
    Ok(([(CONTENT_TYPE, "application/json")], answer).into_response())
}

pub(super) fn place_on_worker(
    rest: &RestContext,
    state: &ClusterState,
    group: &str,
    name: &str,
) -> Result<PlacementView, ApiError> {
    let placement = Some(find_placement(rest, state, group, name)?).filter(|placement| !placement.worker_id.is_empty());
    placement.ok_or_else(|| ApiError::routing(format!("no worker runs pipeline {name}")))
}

/// Forwards a request to the worker that runs the pipeline.
async fn forward(
    rest: &RestContext,
    group: String,
    name: String,
    what: &str,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let placement = place_on_worker(rest, &state, &group, &name)?;
    let path = format!("/api/v1/pipelines/{}/{what}", placement.pipeline_id);
    let answer: serde_json::Value =
        WorkerCall::get(&path, headers).fetch_json(rest, &state, &placement.worker_id).await?;
    Ok(ok(answer))
}

/// Queries each worker once, and lists the errors of those that do not respond.
pub(super) async fn flows(State(rest): RestState, headers: HeaderMap) -> Response {
    let state = rest.read().await;
    let mut by_worker: BTreeMap<String, Vec<(String, PlacementView)>> = BTreeMap::new();
    for group in state.groups.values() {
        for placement in placements(group, &state, rest.clock.now_ms()) {
            if !placement.worker_id.is_empty() {
                let of_worker = by_worker.entry(placement.worker_id.clone()).or_default();
                of_worker.push((group.spec.name.clone(), placement));
            }
        }
    }
    let answers =
        by_worker.keys().map(|worker| WorkerCall::get("/api/v1/flows", &headers).fetch_json(&rest, &state, worker));
    let answers = join_all(answers).await;
    let mut pipelines = Vec::new();
    let mut silent = Vec::new();
    for ((worker, placed), answer) in by_worker.iter().zip(answers) {
        match answer.and_then(|answer| parse_response::<FlowList>(worker, answer)) {
            Ok(answer) => pipelines.extend(placed.iter().filter_map(|(group, it)| named(worker, group, it, &answer))),
            Err(error) => silent.push(SilentWorker { worker_id: worker.clone(), reason: error.to_string() }),
        }
    }
    ok(FlowList { pipelines, silent_workers: Some(silent) })
}

/// Returns a placement's counters from a worker's response, labelled with the cluster's names.
fn named(worker: &str, group: &str, placement: &PlacementView, answer: &FlowList) -> Option<FlowCounters> {
    let flow = answer.pipelines.iter().find(|flow| flow.pipeline_id == placement.pipeline_id)?;
    Some(FlowCounters {
        pipeline_name: placement.pipeline_name.clone(),
        group_name: Some(group.into()),
        worker_id: Some(worker.into()),
        ..flow.clone()
    })
}
