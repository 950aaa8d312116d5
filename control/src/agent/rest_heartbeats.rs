//! Registration and heartbeats over REST, for when WebSockets are unavailable, for example behind a proxy.
//!
//! A worker that is registered only this way is listed but gets no pipelines. Invariant: this is a temporary fallback;
//! a WebSocket is tried again after [`CYCLES`] heartbeats.

use super::AgentConfig;
use super::executor::Executor;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use rarog_api::http_client::{HttpClient, HttpResponse};
use rarog_api::types::{HeartbeatRequest, RegisterRequest, WorkerRegistered};
use rarog_api::wire::WorkerMetrics;
use rarog_model::state::Capacity;
use serde::Serialize;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

/// Heartbeats between two attempts to open a WebSocket.
const CYCLES: u32 = 6;
/// The default heartbeat interval.
const PERIOD: Duration = Duration::from_secs(5);
/// The maximum interval that a coordinator can set.
const PERIOD_MAX: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Heartbeats to one coordinator.
pub struct RestHeartbeats<'a> {
    pub config: &'a AgentConfig,
    pub http: &'a HttpClient,
    pub url: &'a str,
}

impl RestHeartbeats<'_> {
    /// Registers and sends heartbeats, until the next WebSocket attempt is due or a request fails.
    pub async fn run(&self, executor: &dyn Executor) -> Result<(), String> {
        let mut period = self.register(&executor.metrics()).await?;
        for _ in 0..CYCLES {
            sleep(period).await;
            let metrics = executor.metrics();
            let path = format!("/api/v1/cluster/workers/{}/heartbeat", self.config.worker);
            let response = self.post(&path, &heartbeat(&metrics)).await?;
            if response.status == StatusCode::NOT_FOUND {
                period = self.register(&metrics).await?;
            } else {
                accepted(&response)?;
            }
        }
        Ok(())
    }

    /// Registers the worker, and returns the heartbeat interval.
    async fn register(&self, metrics: &WorkerMetrics) -> Result<Duration, String> {
        let AgentConfig { worker, instance, keys, address, capacity, .. } = self.config;
        let body = RegisterRequest {
            worker_id: worker.to_string(),
            address: address.clone(),
            api_key: keys.own().into_iter().next(),
            capacity: Capacity { pipelines_running: metrics.pipelines_running, ..*capacity },
            instance: Some(*instance),
        };
        let response = self.post("/api/v1/cluster/workers/register", &body).await?;
        accepted(&response)?;
        tracing::warn!(url = self.url, "registered over REST: without a WebSocket this worker gets no pipelines");
        let announced: Option<WorkerRegistered> = serde_json::from_slice(&response.body).ok();
        let announced = announced.map(|announced| announced.heartbeat_interval_secs).filter(|seconds| *seconds > 0);
        Ok(announced.map_or(PERIOD, Duration::from_secs).min(PERIOD_MAX))
    }

    async fn post(&self, path: &str, body: &impl Serialize) -> Result<HttpResponse, String> {
        let mut headers = vec![("content-type", "application/json")];
        let keys = self.config.keys.own();
        headers.extend(keys.first().map(|key| ("x-api-key", key.expose())));
        let body = Bytes::from(serde_json::to_vec(body).map_err(|error| error.to_string())?);
        let response = self.http.request(self.url, Method::POST, path, &headers, body, REQUEST_TIMEOUT).await;
        response.map_err(|error| error.to_string())
    }
}

fn heartbeat(metrics: &WorkerMetrics) -> HeartbeatRequest {
    let pipelines = metrics.pipelines.iter().map(|it| {
        json!({
            "pipeline_name": &*it.pipeline.name,
            "events_in": it.events_in,
            "events_out": it.events_out,
            "connector_health": it.connectors,
        })
    });
    HeartbeatRequest {
        events_processed: metrics.events_processed,
        pipelines_running: metrics.pipelines_running,
        pipeline_metrics: pipelines.collect(),
    }
}

fn accepted(response: &HttpResponse) -> Result<(), String> {
    if response.status.is_success() {
        return Ok(());
    }
    Err(format!("it responded with {}: {}", response.status, String::from_utf8_lossy(&response.body)))
}
