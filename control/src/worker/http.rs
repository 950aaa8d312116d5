//! Handlers of the worker's REST API.

use super::operators::{self, RunningPipeline};
use super::standalone::{DeployError, StandalonePipeline, key};
use super::{
    DeadLetterAccess, FlowObserver, LocalPipelines, OutputLogs, PlacedPipeline, WorkerApi, metrics, observation,
};
use crate::agent::executor::Refused;
use crate::overview::{OverviewSource, pipeline_findings};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use rarog_api::auth::ApiKeys;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::limits::{PROGRAM_BYTES, check_name};
use rarog_api::page::Page;
use rarog_api::types::{
    Deleted, DeployRequest, LocalPipeline, LocalPipelineList, LocalPipelineMetrics, PipelineDeployed, PipelineReloaded,
    PipelineScope, PipelineStatus, Probe, ProgramText, RelayStatus, ServerRole, WorkerHealthReport, WorkerQuota,
    WorkerUsage,
};
use rarog_api::wire::PipelineMetrics;
use rarog_lang::compile::constants::{self, Constants};
use rarog_lang::plan::Plan;
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use rarog_model::redaction;
use rarog_model::state::Phase;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::sync::Arc;

type WorkerState = State<Arc<WorkerApi>>;

/// A standalone or cluster-managed pipeline.
pub(super) enum FoundPipeline {
    Standalone(Uuid, StandalonePipeline),
    Cluster(PlacedPipeline),
}

impl WorkerApi {
    pub(super) fn find(&self, id: &str) -> Result<FoundPipeline, ApiError> {
        let missing = || ApiError::no_pipeline(id);
        let uuid = Uuid::parse_str(id).map_err(|_| missing())?;
        if let Some(deployed) = self.standalone.get(uuid) {
            return Ok(FoundPipeline::Standalone(uuid, deployed));
        }
        let placed = self.current().into_iter().find(|placed| placed.id == uuid);
        placed.map(FoundPipeline::Cluster).ok_or_else(missing)
    }

    /// The cluster's pipelines on this worker, one for each id. Around a rescale, several incarnations share an id: the one that
    /// processes records is chosen, or else the newest.
    pub(super) fn current(&self) -> Vec<PlacedPipeline> {
        let mut placed = self.cluster_link.placed();
        let rank = |it: &PlacedPipeline| {
            (matches!(it.phase, Phase::Running | Phase::Degraded { .. }), it.pipeline.incarnation)
        };
        let mut best = BTreeMap::new();
        for it in &placed {
            best.entry(it.id).and_modify(|best| *best = rank(it).max(*best)).or_insert(rank(it));
        }
        placed.retain(|it| best[&it.id] == rank(it));
        placed
    }

    /// Resolves a standalone pipeline. Cluster-managed pipelines cannot be changed here.
    fn find_standalone(&self, id: &str) -> Result<Uuid, ApiError> {
        match self.find(id)? {
            FoundPipeline::Standalone(id, _) => Ok(id),
            FoundPipeline::Cluster(placed) => Err(managed(&placed)),
        }
    }

    /// Resolves a pipeline that may be changed: a standalone one, or a cluster-managed one if a coordinator supplies
    /// its current epoch.
    pub(super) fn find_modifiable(&self, id: &str, epoch: Option<EpochNumber>) -> Result<PipelineKey, ApiError> {
        let found = self.find(id)?;
        match (&found, epoch) {
            (FoundPipeline::Cluster(placed), None) => Err(managed(placed)),
            (FoundPipeline::Cluster(placed), Some(epoch)) if epoch != placed.epoch => {
                let message = format!("pipeline {} is being redeployed: try again", placed.pipeline.name);
                Err(ApiError::new(StatusCode::CONFLICT, "not_accepted", message))
            }
            _ => Ok(found.key()),
        }
    }

    pub(super) fn metrics_by_pipeline(&self) -> BTreeMap<PipelineKey, PipelineMetrics> {
        let metrics = self.executor.metrics();
        metrics.pipelines.iter().map(|of| (of.pipeline.clone(), of.clone())).collect()
    }

    fn uptime_s(&self, since_ms: u64) -> u64 {
        self.clock.now_ms().saturating_sub(since_ms) / 1000
    }
}

impl LocalPipelines for WorkerApi {
    fn key(&self, id: &str) -> Result<PipelineKey, ApiError> {
        Ok(self.find(id)?.key())
    }

    fn plan(&self, id: &str) -> Result<Arc<Plan>, ApiError> {
        match self.find(id)? {
            FoundPipeline::Standalone(_, deployed) => {
                self.standalone.plan(&deployed).map_err(|error| refused(id, error))
            }
            FoundPipeline::Cluster(placed) => Ok(placed.plan),
        }
    }

    fn outputs(&self) -> &dyn OutputLogs {
        &*self.outputs
    }

    fn observer(&self) -> &dyn FlowObserver {
        &*self.observer
    }

    fn dead_letters(&self) -> &dyn DeadLetterAccess {
        &*self.dead_letters
    }

    fn keys(&self) -> &ApiKeys {
        &self.keys
    }

    fn audit(&self, key: &str, action: &str) {
        tracing::info!(key, "audit: {action}");
    }
}

fn managed(placed: &PlacedPipeline) -> ApiError {
    let name = &placed.pipeline.name;
    let group = &placed.group_name;
    let message = format!("pipeline {name} belongs to group {group}: change it at a coordinator");
    ApiError::new(StatusCode::CONFLICT, "managed_by_cluster", message)
}

impl FoundPipeline {
    pub(super) fn key(&self) -> PipelineKey {
        match self {
            FoundPipeline::Standalone(id, deployed) => key(*id, deployed),
            FoundPipeline::Cluster(placed) => placed.pipeline.clone(),
        }
    }

    /// Describes the pipeline. Secrets in its source are redacted unless the caller may deploy.
    fn describe(
        &self,
        worker: &WorkerApi,
        headers: &HeaderMap,
        measured: &BTreeMap<PipelineKey, PipelineMetrics>,
    ) -> LocalPipeline {
        let (id, name, source, since_ms, scope) = match self {
            FoundPipeline::Standalone(id, deployed) => {
                (*id, &deployed.name, &deployed.source, deployed.since_ms, PipelineScope::Worker)
            }
            FoundPipeline::Cluster(placed) => {
                (placed.id, &placed.pipeline.name, &placed.source, placed.since_ms, PipelineScope::Cluster)
            }
        };
        let source = if worker.keys.may_see_secrets(headers) { source.to_string() } else { redaction::program(source) };
        let (status, reason) = match self {
            FoundPipeline::Standalone(..) => observation::status(worker.executor.phase(&self.key()).as_ref()),
            FoundPipeline::Cluster(placed) => observation::status(Some(&placed.phase)),
        };
        let mut findings = pipeline_findings(name, measured.get(&self.key()));
        if let FoundPipeline::Standalone(_, deployed) = self {
            findings.warnings.extend(worker.standalone.refusal(deployed));
        }
        LocalPipeline {
            id,
            name: name.to_string(),
            status,
            reason,
            source,
            uptime_secs: worker.uptime_s(since_ms),
            scope_level: scope,
            read_only: scope == PipelineScope::Cluster,
            held: measured.get(&self.key()).and_then(|metrics| metrics.held.clone()),
            findings,
        }
    }
}

pub(super) async fn list(
    State(worker): WorkerState,
    headers: HeaderMap,
    QueryParams(page): QueryParams<Page>,
) -> Result<Json<LocalPipelineList>, ApiError> {
    let own = worker.standalone.all().into_iter().map(|(id, deployed)| FoundPipeline::Standalone(id, deployed));
    let all: Vec<FoundPipeline> = own.chain(worker.current().into_iter().map(FoundPipeline::Cluster)).collect();
    let measured = worker.metrics_by_pipeline();
    let (pipelines, pagination) = page.of(all.iter(), |found| found.describe(&worker, &headers, &measured))?;
    Ok(Json(LocalPipelineList { pipelines, total: pagination.total, pagination }))
}

pub(super) async fn deploy(
    State(worker): WorkerState,
    JsonBody(body): JsonBody<DeployRequest>,
) -> Result<impl IntoResponse, ApiError> {
    check_name("the pipeline's name", &body.name).map_err(ApiError::bad_request)?;
    let source = checked_source(body.source, &body.constants)?;
    let id = worker.standalone.deploy(&body.name, &source).map_err(|error| refused(&body.name, error))?;
    Ok((StatusCode::CREATED, Json(PipelineDeployed { id, name: body.name, status: PipelineStatus::Running })))
}

fn checked_source(source: String, given: &Constants) -> Result<Arc<str>, ApiError> {
    let mut source = Arc::from(source);
    if !given.is_empty() {
        let declared = constants::set(&mut source, given).map_err(ApiError::bad_request)?;
        constants::check_names(given, &declared).map_err(ApiError::bad_request)?;
    }
    if source.len() > PROGRAM_BYTES {
        return Err(ApiError::too_large("the program", PROGRAM_BYTES, "bytes"));
    }
    Ok(source)
}

fn refused(name: &str, error: DeployError) -> ApiError {
    let text = error.to_string();
    match error {
        DeployError::Problems(problems) => {
            let named: Vec<_> = problems.into_iter().map(|problem| (name.to_owned(), problem)).collect();
            ApiError::diagnostics(&named).with_code("parse_error")
        }
        DeployError::Full(_) => ApiError::new(StatusCode::TOO_MANY_REQUESTS, "quota_exceeded", text),
        DeployError::Unknown(id) => ApiError::no_pipeline(&id.to_string()),
        DeployError::Refused(Refused::NotAllowed(_)) => ApiError::new(StatusCode::BAD_REQUEST, "not_allowed", text),
        DeployError::Refused(_) => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "engine_error", text),
        DeployError::Disk(_) => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "storage_error", text),
    }
}

pub(super) async fn show(
    State(worker): WorkerState,
    headers: HeaderMap,
    PathParams(id): PathParams<String>,
) -> Result<Json<LocalPipeline>, ApiError> {
    let found = worker.find(&id)?;
    Ok(Json(found.describe(&worker, &headers, &worker.metrics_by_pipeline())))
}

pub(super) async fn remove(
    State(worker): WorkerState,
    PathParams(id): PathParams<String>,
) -> Result<Json<Deleted>, ApiError> {
    let uuid = worker.find_standalone(&id)?;
    worker.standalone.delete(uuid).map_err(|error| refused(&id, error))?;
    Ok(Json(Deleted { deleted: true }))
}

/// Here `vpl` is not an alias of `source`, so a body may have both.
#[derive(Deserialize)]
pub(super) struct ReloadBody {
    #[serde(rename = "vpl")]
    _vpl: Option<IgnoredAny>,
    #[serde(default)]
    constants: Constants,
    #[serde(flatten)]
    request: ProgramText,
}

pub(super) async fn reload(
    State(worker): WorkerState,
    PathParams(id): PathParams<String>,
    JsonBody(ReloadBody { request: body, constants, .. }): JsonBody<ReloadBody>,
) -> Result<Json<PipelineReloaded>, ApiError> {
    let uuid = worker.find_standalone(&id)?;
    let source = checked_source(body.source, &constants)?;
    worker.standalone.reload(uuid, &source).map_err(|error| refused(&id, error))?;
    Ok(Json(PipelineReloaded { reloaded: true }))
}

pub(super) async fn pipeline_metrics(
    State(worker): WorkerState,
    PathParams(id): PathParams<String>,
) -> Result<Json<LocalPipelineMetrics>, ApiError> {
    let key = worker.find(&id)?.key();
    let measured = worker.metrics_by_pipeline();
    let of = measured.get(&key);
    let connectors = of.map(|of| of.connectors.clone()).unwrap_or_default();
    Ok(Json(LocalPipelineMetrics {
        pipeline_id: id,
        events_processed: of.map_or(0, |of| of.events_in),
        output_events_emitted: of.map_or(0, |of| of.events_out),
        connector_health: connectors,
    }))
}

pub(super) async fn usage(State(worker): WorkerState) -> Json<WorkerUsage> {
    let metrics = worker.executor.metrics();
    let emitted: u64 = metrics.pipelines.iter().map(|of| of.events_out).sum();
    let quota = WorkerQuota {
        max_pipelines: worker.standalone.limit(),
        max_events_per_second: None,
        max_streams_per_pipeline: None,
    };
    Json(WorkerUsage {
        tenant_id: "default",
        events_processed: metrics.events_processed,
        output_events_emitted: emitted,
        active_pipelines: metrics.pipelines.len(),
        quota,
    })
}

pub(super) async fn health(State(worker): WorkerState) -> Json<WorkerHealthReport> {
    Json(WorkerHealthReport {
        status: "healthy".into(),
        role: ServerRole::Worker,
        worker_id: worker.name.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        uptime_seconds: worker.uptime_s(worker.started_ms),
        relay: RelayStatus { connected: worker.cluster_link.is_connected() },
        disk_problem: worker.executor.disk_problem(),
        has_key: !worker.keys.is_open(),
    })
}

pub(super) async fn ready(State(worker): WorkerState) -> Response {
    if worker.cluster_link.is_connected() {
        return Json(Probe::new("ready", ServerRole::Worker)).into_response();
    }
    let message = "no coordinator is connected; the pipelines on this worker keep running";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_coordinator", message).into_response()
}

pub(super) async fn prometheus(State(worker): WorkerState) -> impl IntoResponse {
    let metrics = worker.executor.metrics();
    let placed = worker.cluster_link.placed();
    let running = metrics.pipelines.iter().filter_map(|of| {
        let flow = worker.observer.counts(&of.pipeline)?;
        Some(RunningPipeline { group: metrics::group(&placed, &of.pipeline), name: &of.pipeline.name, flow })
    });
    let running: Vec<RunningPipeline> = running.collect();
    let text = metrics::text(&metrics, &placed, worker.cluster_link.is_connected(), worker.queues.pressure());
    (
        [("content-type", "text/plain; version=0.0.4")],
        text + &operators::text(&running) + &worker.observe().exposition(),
    )
}
