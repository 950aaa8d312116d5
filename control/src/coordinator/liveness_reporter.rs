//! Sends this coordinator's liveness report to the leader, and receives the leader's view of all workers.
//!
//! Reports are sent one at a time, periodically and whenever a socket opens, closes, falls silent or recovers.
//! Invariant: a report goes to the currently known leader, and is abandoned if leadership changes.

use super::details_pace::DetailsPace;
use super::failure_detector::FailureDetector;
use super::gateway::WorkerGateway;
use super::liveness_report::{ClusterHealth, LivenessReport};
use super::replicated_state::ReplicatedState;
use crate::raft::Leadership;
use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use rarog_api::auth::{Access, ApiKeys, key_headers};
use rarog_api::error::ApiError;
use rarog_api::extract::{ClusterKeyHolder, RawBody, ServerProof};
use rarog_api::http_client::HttpClient;
use rarog_api::{RouteTable, post};
use rarog_model::ids::CoordinatorId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Where reports are posted.
pub const REPORT_PATH: &str = "/internal/digest";

/// Time between reports, ms.
pub const REPORT_MS: u64 = 250;

/// The request timeout.
const POST_MS: u64 = 500;

const RETRY_DELAY_MS: u64 = 50;

/// The maximum size of a report.
const BODY_LIMIT_BYTES: usize = 16 << 20;

/// Sends and receives liveness reports.
#[derive(Clone)]
pub struct LivenessReporter {
    /// This coordinator.
    pub node: CoordinatorId,
    pub gateway: Arc<WorkerGateway>,
    /// Receives the reports while this node leads.
    pub detector: Arc<FailureDetector>,
    /// Provides the leader and its URL.
    pub consensus: Arc<dyn ReplicatedState>,
    pub http: HttpClient,
    pub keys: ApiKeys,
}

impl LivenessReporter {
    /// The endpoint for other coordinators.
    pub fn routes(&self) -> RouteTable {
        RouteTable::new(vec![post(REPORT_PATH, Access::Servers, receive_report)], self.clone())
    }

    /// Posts until the gateway is closed.
    pub async fn post_all(&self) {
        let mut sockets = self.gateway.watch_sockets();
        let mut leading = self.consensus.watch_leader();
        let mut beats = self.gateway.ticks(Duration::from_millis(REPORT_MS));
        let mut details = DetailsPace::default();
        loop {
            sockets.mark_unchanged();
            let now = leading.borrow_and_update().clone();
            let is_delivered = tokio::select! {
                biased;
                () = self.gateway.closed() => return,
                is_delivered = self.post(&now, &mut details) => is_delivered,
                changed = leading.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
            };
            let pause = async {
                if is_delivered {
                    beats.tick().await
                } else {
                    sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
                    Instant::now()
                }
            };
            tokio::select! {
                biased;
                () = self.gateway.closed() => return,
                changed = leading.changed() => if changed.is_err() { return },
                _ = sockets.changed(), if is_delivered => {}
                _ = pause => {}
            }
        }
    }

    /// Sends a report to the leader. Returns whether it was delivered.
    async fn post(&self, leading: &Leadership, details: &mut DetailsPace) -> bool {
        let Some(leader) = leading.leader else { return false };
        let now = Instant::now();
        let known = self.gateway.health();
        let has_details = known.leader == Some(leader);
        details.pipelines = known.workers.values().map(|worker| worker.metrics.pipelines.len()).sum();
        let (report, revision) = self.gateway.report(now, has_details && details.may_be_brief(now));
        let health = if leader == self.node {
            Some(self.record(report, leading.term))
        } else {
            self.send(leading, &report).await
        };
        let is_delivered = health.is_some();
        if let Some(health) = health {
            self.gateway.report_acknowledged(health, revision);
        }
        is_delivered
    }

    fn record(&self, report: LivenessReport, term: u64) -> ClusterHealth {
        let replication = self.consensus.replication_problems();
        ClusterHealth { replication, ..self.detector.record_report(report, term, Instant::now()) }
    }

    async fn send(&self, leading: &Leadership, report: &LivenessReport) -> Option<ClusterHealth> {
        let leader = leading.leader?;
        let url = leading.url.as_ref()?;
        let body = serde_json::to_vec(report).expect("reports hold nothing that cannot be written as JSON");
        let keys = self.keys.own();
        let mut headers = key_headers(&keys);
        headers.push(("content-type", "application/json"));
        let timeout = Duration::from_millis(POST_MS);
        let response = self.http.request(url, Method::POST, REPORT_PATH, &headers, body.into(), timeout).await;
        match response {
            Ok(response) if response.status == StatusCode::OK => serde_json::from_slice(&response.body).ok(),
            Ok(response) => {
                tracing::debug!(leader, status = %response.status, "a liveness report was rejected");
                None
            }
            Err(error) => {
                tracing::debug!(leader, %error, "cannot deliver a liveness report");
                None
            }
        }
    }
}

impl ClusterKeyHolder for LivenessReporter {
    fn accepts_key(&self, given: Option<&str>) -> bool {
        self.keys.is_admin(given)
    }
}

async fn receive_report(
    _: ServerProof,
    State(reporter): State<LivenessReporter>,
    RawBody(body): RawBody<BODY_LIMIT_BYTES>,
) -> Response {
    let report: LivenessReport = match serde_json::from_slice(&body) {
        Ok(report) => report,
        Err(error) => return refusal(StatusCode::BAD_REQUEST, "invalid_digest", &error.to_string()),
    };
    let leading = reporter.consensus.watch_leader().borrow().clone();
    if leading.leader != Some(reporter.node) {
        return refusal(StatusCode::MISDIRECTED_REQUEST, "not_leader", "this coordinator is not the leader");
    }
    Json(reporter.record(report, leading.term)).into_response()
}

fn refusal(status: StatusCode, code: &'static str, message: &str) -> Response {
    ApiError::new(status, code, message).into_response()
}
