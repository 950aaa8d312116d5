//! The REST interface of a coordinator: one file per resource, one router.
//!
//! ```text
//!   request ──> key, rate, no-forward ──> resource ──┬──> ConsensusMonitor (changes, linearizable reads)
//!                                                   ├──> WorkerMonitor (worker health)
//!                                                   └──> a worker's REST interface (injected events, graphs)
//! ```
//! Any coordinator serves any request. Invariant: `/health` and `/metrics` never wait for another server.

mod alarms;
mod audit;
pub mod autoscaler;
mod comparisons;
mod connectors;
mod event_router;
mod flows;
mod groups;
mod health;
mod history;
mod inject;
mod letters;
mod logs;
mod losses;
mod members;
mod metrics;
mod migrations;
mod observation;
pub(crate) mod programs;
mod raft;
mod reported_problems;
mod request_guard;
mod rescale;
pub mod rescue;
mod restore_times;
mod routes;
mod settings;
mod staleness;
mod states;
mod summary;
mod tables;
mod topology;
mod views;
mod warnings;
mod worker_call;
mod workers;

pub use metrics::OperationCounters;
pub use staleness::STALE_HEADER;

use super::limits::{READ_TIMEOUT, WRITE_TIMEOUT};
use super::monitors::{ConsensusMonitor, WorkerMonitor};
use crate::compile::ProgramCompiler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, middleware};
use parking_lot::Mutex;
use rarog_api::auth::ApiKeys;
use rarog_api::cors::PageOrigins;
use rarog_api::error::ApiError;
use rarog_api::http_client::HttpClient;
use rarog_api::limits::RateLimit;
use rarog_api::seams::{Clock, Entropy};
use rarog_api::types::ScalingAdvice;
use rarog_api::{RouteTable, no_such_method, no_such_path};
use rarog_model::command::{Change, CommandOutcome};
use rarog_model::ids::Uuid;
use rarog_model::state::ClusterState;
use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

/// The title of the OpenAPI document.
const TITLE: &str = "rarog coordinator";

/// The response header with the URLs of all coordinators, separated by commas.
pub const COORDINATORS_HEADER: &str = "x-rarog-coordinators";

/// The shared context of the handlers.
pub struct RestContext {
    /// The replicated state.
    pub consensus: Arc<dyn ConsensusMonitor>,
    /// The observed worker health.
    pub monitor: Arc<dyn WorkerMonitor>,
    pub compiler: Arc<ProgramCompiler>,
    pub keys: ApiKeys,
    pub rate: RateLimit,
    /// The allowed CORS origins.
    pub origins: PageOrigins,
    /// The interval for workers that send heartbeats instead of responding to pings.
    pub heartbeat_interval_s: u64,
    /// The client for requests to workers.
    pub http: HttpClient,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Generates IDs.
    pub entropy: Arc<dyn Entropy>,
    pub counters: Arc<OperationCounters>,
    /// The time of the last linearizable read.
    pub last_read: Mutex<Instant>,
    /// The round-robin counter for replicas without a partition key.
    pub turn: AtomicU64,
    /// The advice of the scaling policy, if there is one.
    pub scaling: Mutex<Option<ScalingAdvice>>,
}

/// The handlers' state.
pub type RestState = axum::extract::State<Arc<RestContext>>;

impl RestContext {
    /// Returns the local, possibly stale, state.
    pub fn state(&self) -> Arc<ClusterState> {
        self.consensus.watch().borrow().clone()
    }

    /// Performs a linearizable read, falling back to the local state after [`READ_TIMEOUT`].
    /// The response is then marked as stale.
    pub async fn read(&self) -> Arc<ClusterState> {
        let started = Instant::now();
        let answer = self.consensus.read(READ_TIMEOUT).await;
        let mut last = self.last_read.lock();
        match answer {
            Some(state) => {
                *last = (*last).max(started);
                state
            }
            None => {
                staleness::record(last.elapsed());
                self.state()
            }
        }
    }

    /// Commits a change, waiting up to [`WRITE_TIMEOUT`].
    pub async fn submit(&self, change: Change) -> Result<CommandOutcome, ApiError> {
        match self.consensus.submit(change, WRITE_TIMEOUT).await? {
            CommandOutcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    /// A new random id.
    pub fn new_id(&self) -> Uuid {
        let bits = u128::from(self.entropy.next_u64()) << 64 | u128::from(self.entropy.next_u64());
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
    }

    /// Returns and increments the round-robin counter.
    pub fn next_turn(&self) -> u64 {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }
}

/// Builds the full router. `others` holds the WebSocket, consensus and overview routes.
pub fn router(rest: Arc<RestContext>, others: RouteTable) -> Router {
    let routes = RouteTable::new(routes::routes(), rest.clone()).and(others).described(TITLE);
    let guard = request_guard::RequestGuard { rest, rules: routes.rules() };
    let router = routes.into_router().fallback(no_such_path).method_not_allowed_fallback(no_such_method);
    router.layer(middleware::from_fn_with_state(Arc::new(guard), request_guard::guard))
}

/// Returns the OpenAPI document of the coordinator API.
pub fn openapi() -> Value {
    let own = routes::routes().into_iter().map(|route| route.call);
    rarog_api::openapi(
        TITLE,
        own.chain(crate::raft::admin_operations()).chain(crate::overview::calls()).chain(crate::editor::calls()),
    )
}

fn ok(body: impl Serialize) -> Response {
    Json(body).into_response()
}

fn json_response(status: StatusCode, body: impl Serialize) -> Response {
    (status, Json(body)).into_response()
}

#[cfg(test)]
mod tests;
