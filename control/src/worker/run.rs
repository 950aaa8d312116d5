//! The routes with which client commands find the pipelines of `rarog run --ui`. Requests to change them are refused.

use super::{LocalPipelines, flow, routes};
use crate::overview::{ObservedPipeline, OverviewSource, pipeline_findings};
use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use rarog_api::auth::Access::Open;
use rarog_api::auth::Role::Viewer;
use rarog_api::error::ApiError;
use rarog_api::extract::QueryParams;
use rarog_api::page::Page;
use rarog_api::seams::Clock;
use rarog_api::seams::real::SystemClock;
use rarog_api::types::{FlowList, LocalPipeline, LocalPipelineList, PipelineScope, RunHealth};
use rarog_api::{CLUSTER_BASE, RouteTable, delete, get, post, put};
use rarog_model::ids::Uuid;
use rarog_model::redaction;
use std::sync::Arc;

/// The programs of a run.
pub trait RunPrograms: LocalPipelines + OverviewSource {
    /// Returns a program with its imports inlined, if that is available.
    fn flat_source(&self, id: Uuid) -> Option<&str>;
}

type RunState = State<Arc<dyn RunPrograms>>;

pub fn run_routes(run: Arc<dyn RunPrograms>) -> RouteTable {
    let mut served = vec![
        get("/health", Open, health).summary("Get the health of this run").json_response::<RunHealth>(200),
        get("/api/v1/pipelines", Viewer, list)
            .summary("List the pipelines of this run")
            .query::<Page>()
            .json_response::<LocalPipelineList>(200),
        get("/api/v1/flows", Viewer, flows)
            .summary("Get the live counters of all pipelines")
            .json_response::<FlowList>(200),
    ];
    served.extend(routes::routes().into_iter().filter_map(|route| match route.call.method? {
        Method::POST => Some(post(&route.call.path, Viewer, refuse)),
        Method::PUT => Some(put(&route.call.path, Viewer, refuse)),
        Method::DELETE => Some(delete(&route.call.path, Viewer, refuse)),
        _ => None,
    }));
    served.extend([get, post, put, delete].map(|method| method(&format!("{CLUSTER_BASE}/{{*rest}}"), Viewer, refuse)));
    RouteTable::new(served, run)
}

/// The error message by which clients recognize a run.
pub const RUN_REFUSAL: &str = "this is `rarog run`, not a cluster or a worker: restart it to change its pipelines";

async fn refuse() -> ApiError {
    ApiError::new(StatusCode::NOT_IMPLEMENTED, "not_implemented", RUN_REFUSAL)
}

async fn health(State(run): RunState) -> Json<RunHealth> {
    let observed = run.observe();
    let version = env!("CARGO_PKG_VERSION").into();
    Json(RunHealth { status: "healthy".into(), role: observed.kind, version, has_key: observed.has_key })
}

async fn list(State(run): RunState, QueryParams(page): QueryParams<Page>) -> Result<Json<LocalPipelineList>, ApiError> {
    let describe = |pipeline: &ObservedPipeline| LocalPipeline {
        id: pipeline.id,
        name: pipeline.name.clone(),
        status: pipeline.status,
        reason: pipeline.reason.clone(),
        // Only callers who may deploy see secrets, and a run has none.
        source: redaction::program(run.flat_source(pipeline.id).unwrap_or(&pipeline.source)),
        uptime_secs: SystemClock.now_ms().saturating_sub(pipeline.deployed.0) / 1000,
        scope_level: PipelineScope::Worker,
        read_only: true,
        held: pipeline.metrics.as_ref().and_then(|metrics| metrics.held.clone()),
        findings: pipeline_findings(&pipeline.name, pipeline.metrics.as_ref()),
    };
    let (pipelines, pagination) = page.of(run.observe().pipelines.iter(), describe)?;
    Ok(Json(LocalPipelineList { pipelines, total: pagination.total, pagination }))
}

async fn flows(State(run): RunState) -> Json<FlowList> {
    let ids = run.observe().pipelines.into_iter().map(|pipeline| pipeline.id);
    flow::counters(run.observer(), ids.filter_map(|id| Some((id, run.key(&id.to_string()).ok()?))))
}
