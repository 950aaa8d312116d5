//! The REST interface of a coordinator: one file per resource, one router.
//!
//! ```text
//!   request ──> key, rate, no-forward ──> resource ──┬──> ConsensusMonitor (changes, linearizable reads)
//!                                                   ├──> WorkerMonitor (what is seen of workers)
//!                                                   └──> a worker's REST interface (injected events, graphs)
//! ```
//! Every coordinator does everything. Invariant: `/health` and `/metrics` wait for nobody.

mod audit;
pub mod autoscaler;
mod connectors;
mod flows;
mod groups;
mod health;
mod history;
mod inject;
mod inject_batch;
mod letter_routing;
mod letters;
mod logs;
mod metrics;
mod migrations;
mod observation;
pub(crate) mod programs;
mod raft;
mod reported_problems;
mod request_guard;
mod rescale;
mod restore_times;
mod routes;
mod settings;
mod states;
mod summary;
mod tables;
mod topology;
mod views;
mod worker_call;
mod workers;

pub use metrics::OperationCounters;

use super::limits::{READ_TIMEOUT, WRITE_TIMEOUT};
use super::monitors::{ConsensusMonitor, WorkerMonitor};
use crate::api::auth::ApiKeys;
use crate::api::cors::PageOrigins;
use crate::api::error::ApiError;
use crate::api::limits::RateLimit;
use crate::api::types::ScalingAdvice;
use crate::api::{self, RouteTable, no_such_method, no_such_path};
use crate::compile::ProgramCompiler;
use crate::http_client::HttpClient;
use crate::model::command::{Change, CommandOutcome};
use crate::model::ids::Uuid;
use crate::model::state::ClusterState;
use crate::seams::{Clock, Entropy};
use axum::Router;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Json, middleware};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

/// What the document is called.
const TITLE: &str = "rarog coordinator";

/// Says how old the state is from which a read was answered, ms, when no leader could be asked.
pub const STALE_HEADER: &str = "x-rarog-stale";

/// All that handlers need.
pub struct RestContext {
    /// What all coordinators agree on.
    pub consensus: Arc<dyn ConsensusMonitor>,
    /// What is seen of workers.
    pub monitor: Arc<dyn WorkerMonitor>,
    /// Compiles programs, and keeps their plans.
    pub compiler: Arc<ProgramCompiler>,
    /// Who may do what.
    pub keys: ApiKeys,
    pub rate: RateLimit,
    /// Whose pages may call.
    pub origins: PageOrigins,
    /// What workers without our pings are told, s.
    pub heartbeat_interval_s: u64,
    /// The URLs of the configured peers.
    pub other_coordinators: Vec<String>,
    /// To workers.
    pub http: HttpClient,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// For ids.
    pub entropy: Arc<dyn Entropy>,
    /// What was done.
    pub counters: Arc<OperationCounters>,
    /// When a read was last answered by way of the leader.
    pub last_read: Mutex<Instant>,
    /// For replicas without a key: whose turn it is.
    pub turn: AtomicU64,
    /// The advice of the scaling policy, if there is one.
    pub scaling: Mutex<Option<ScalingAdvice>>,
}

/// The handlers' state.
pub type RestState = axum::extract::State<Arc<RestContext>>;

/// A state to answer from.
pub struct StateRead {
    pub state: Arc<ClusterState>,
    /// Its age if no leader could be asked, ms.
    stale_ms: Option<u64>,
}

impl StateRead {
    /// An answer made from it.
    pub fn answer(&self, body: impl Serialize) -> Response {
        self.mark(Json(body).into_response())
    }

    /// Marks an answer that was made from it.
    pub fn mark(&self, mut response: Response) -> Response {
        if let Some(age) = self.stale_ms {
            response.headers_mut().insert(STALE_HEADER, HeaderValue::from(age));
        }
        response
    }
}

impl RestContext {
    /// The state as this coordinator knows it.
    pub fn state(&self) -> Arc<ClusterState> {
        self.consensus.watch().borrow().clone()
    }

    /// The newest state, or within [`READ_TIMEOUT`] the one that this coordinator has.
    pub async fn read(&self) -> StateRead {
        let asked = Instant::now();
        let answer = self.consensus.read(READ_TIMEOUT).await;
        let mut last = self.last_read.lock();
        match answer {
            Some(state) => {
                *last = (*last).max(asked);
                StateRead { state, stale_ms: None }
            }
            None => {
                let age = u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
                StateRead { state: self.state(), stale_ms: Some(age) }
            }
        }
    }

    /// Has a change made, within [`WRITE_TIMEOUT`].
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

    /// A number that grows by one with every call.
    pub fn next_turn(&self) -> u64 {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }
}

/// The whole interface; `others` are sockets, consensus and the overview.
pub fn router(rest: Arc<RestContext>, others: RouteTable) -> Router {
    let routes = RouteTable::new(routes::routes(), rest.clone()).and(others).described(TITLE);
    let guard = request_guard::RequestGuard { rest, rules: routes.rules() };
    let router = routes.into_router().fallback(no_such_path).method_not_allowed_fallback(no_such_method);
    router.layer(middleware::from_fn_with_state(Arc::new(guard), request_guard::guard))
}

/// What coordinators offer, as an OpenAPI document.
pub fn openapi() -> Value {
    let own = routes::routes().into_iter().map(|route| route.call);
    api::openapi(
        TITLE,
        own.chain(crate::raft::calls_of_people()).chain(crate::overview::calls()).chain(crate::editor::calls()),
    )
}

/// An answer with a status.
fn answer(status: StatusCode, body: impl Serialize) -> Response {
    (status, Json(body)).into_response()
}

#[cfg(test)]
mod tests;
