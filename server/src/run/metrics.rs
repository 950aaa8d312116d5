//! `--metrics`: Prometheus metrics and health checks for a live run, with the same names as in `rarog worker`.

use super::listener::{RunListener, RunServer};
use super::pipelines::LiveRun;
use crate::executor::SupervisedPipeline;
use crate::inspection::pipeline_metrics;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use rarog_api::error::ApiError;
use rarog_api::no_such_path;
use rarog_api::server_error::ServerError;
use rarog_api::wire::WorkerMetrics as Counted;
use rarog_control::worker::metrics::{lost_at_kill, of_pipelines};
use rarog_runtime::support::reporter::Reporter;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Instant;

struct ShownPipelines {
    run: Arc<LiveRun>,
    began: Instant,
}

/// Starts serving a run's metrics.
pub fn serve(listener: RunListener, run: Arc<LiveRun>, reporter: &Reporter) -> Result<RunServer, ServerError> {
    reporter.report(&format!("metrics at http://{}/metrics", listener.address));
    let router =
        Router::new().route("/metrics", get(metrics)).route("/health", get(health)).route("/ready", get(ready));
    listener.serve(router.fallback(no_such_path).with_state(Arc::new(ShownPipelines { run, began: Instant::now() })))
}

type MetricsState = State<Arc<ShownPipelines>>;

async fn metrics(State(shown): MetricsState) -> impl IntoResponse {
    let pipelines: Arc<[_]> = shown.run.pipelines().map(SupervisedPipeline::metrics).collect();
    let counted = Counted {
        events_processed: pipelines.iter().map(|of| of.events_in).sum(),
        pipelines_running: shown.run.pipelines().filter(|pipeline| !pipeline.live().stop.is_requested()).count() as u32,
        pipelines,
        ..Counted::default()
    };
    let at_risk = shown
        .run
        .pipelines()
        .filter(|pipeline| pipeline.live().is_at_risk())
        .map(|pipeline| ("", pipeline.live().name(), true));
    let text = of_pipelines(&counted, &|_| "") + &lost_at_kill(at_risk);
    ([("content-type", "text/plain; version=0.0.4")], text)
}

/// Returns each pipeline's status, and whether all are running.
fn pipelines(shown: &ShownPipelines) -> (Vec<Value>, bool) {
    let mut all_run = true;
    let pipeline = |pipeline: &SupervisedPipeline| {
        let connectors = pipeline.metrics().connectors;
        let disconnected = connectors.iter().find(|connector| !connector.connected);
        let status = match disconnected {
            _ if pipeline.live().stop.is_requested() => "ended",
            Some(_) => "degraded",
            None => "running",
        };
        all_run &= status == "running";
        json!({"name": pipeline.live().name(), "status": status, "reason": disconnected.map(pipeline_metrics::disconnect_reason)})
    };
    let pipelines = shown.run.pipelines().map(pipeline).collect();
    (pipelines, all_run)
}

/// The liveness probe. It ignores broker outages, which a restart would not fix.
async fn health(State(shown): MetricsState) -> Json<Value> {
    Json(json!({
        "status": "healthy", "role": "run", "version": env!("CARGO_PKG_VERSION"),
        "uptime_seconds": shown.began.elapsed().as_secs(), "pipelines": pipelines(&shown).0,
    }))
}

/// The readiness probe: succeeds if every pipeline is running with all connectors connected.
async fn ready(State(shown): MetricsState) -> Response {
    let (pipelines, all_run) = pipelines(&shown);
    if all_run {
        return Json(json!({"status": "ready", "role": "run"})).into_response();
    }
    let is_running = |it: &&Value| it["status"] == "running";
    let reasons = pipelines.iter().filter(|it| !is_running(it)).map(|it| {
        let text = |name: &str| it[name].as_str().unwrap_or_default().to_owned();
        format!("{} is {}: {}", text("name"), text("status"), text("reason"))
    });
    let message = reasons.collect::<Vec<_>>().join("; ");
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", message).into_response()
}
