//! Preloads state for planned migrations. The target worker loads a checkpoint while the pipeline still runs, so that
//! the pause only has to cover later changes.
//!
//! ```text
//!   Release ──> its checkpoint is large ── PUT /internal/preparations ──> successor: reads the checkpoint, Executor::prepare
//!                                     <───────────── ready ──────────────┘
//!           ──> executor.release ──> last checkpoint ──> the successor adds what has changed, and runs
//! ```
//! Invariant: this is only an optimization. A successor without a matching preparation loads the full final checkpoint.

use super::endings::Successor;
use super::executor::Executor;
use axum::extract::State;
use axum::http::StatusCode;
use hyper::Method;
use parking_lot::Mutex;
use rarog_api::auth::{Access, ApiKeys, KEY_HEADER};
use rarog_api::error::ApiError;
use rarog_api::extract::{ClusterKeyHolder, RawBody, ServerProof};
use rarog_api::http_client::HttpClient;
use rarog_api::wire::{CheckpointSource, InstallOrder};
use rarog_api::{RouteTable, put};
use rarog_copies::{CheckpointReplicator, PreparedPlacement, RestoreSources, newest_checkpoint};
use rarog_model::ids::PipelineKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a migrating pipeline waits for its successor to be ready.
pub const PREPARATION_LIMIT: Duration = Duration::from_secs(15);

/// How long a preloaded state is kept.
const PREPARED_TTL: Duration = Duration::from_secs(30);

/// The maximum size of a request body.
const REQUEST_BYTES: usize = 16 << 20;

/// A planned migration.
#[derive(Clone, Debug)]
pub struct PlannedMove {
    /// The order of the current placement.
    pub order: Arc<InstallOrder>,
    /// The target worker.
    pub successor: Successor,
}

/// A request to preload a checkpoint.
#[derive(Serialize, Deserialize)]
struct PreparationRequest {
    order: InstallOrder,
    source: CheckpointSource,
}

/// Preloaded states of pipelines that are migrating to this worker.
pub struct PreparedPlacements {
    executor: Arc<dyn Executor>,
    sources: RestoreSources,
    keys: ApiKeys,
    prepared: Mutex<BTreeMap<PipelineKey, (Instant, PreparedPlacement)>>,
}

impl PreparedPlacements {
    pub fn new(executor: Arc<dyn Executor>, sources: RestoreSources, keys: ApiKeys) -> PreparedPlacements {
        PreparedPlacements { executor, sources, keys, prepared: Mutex::default() }
    }

    /// Takes the preloaded state of a pipeline, if it matches this order.
    pub fn take(&self, order: &InstallOrder) -> Option<PreparedPlacement> {
        let (_, prepared) = self.prepared.lock().remove(&order.pipeline)?;
        let of = &prepared.order;
        let is_alike = of.plan == order.plan && of.connectors == order.connectors && of.replicas == order.replicas;
        is_alike.then_some(prepared)
    }

    async fn prepare(&self, PreparationRequest { order, source }: PreparationRequest) -> Result<(), ApiError> {
        let order = Arc::new(order);
        let began = Instant::now();
        let is_wanted = || began.elapsed() < PREPARATION_LIMIT;
        let pipeline = &order.pipeline;
        let epoch = order.epoch;
        let gone = |reason: String| ApiError::new(StatusCode::CONFLICT, "conflict", reason);
        let query = rarog_copies::CheckpointQuery { pipeline, epoch, known: &source, resumed_by: None };
        let found = newest_checkpoint(&self.sources, query, None, &is_wanted, &|_| ()).await;
        let found = found.ok_or_else(|| gone("its checkpoint was not found in time".into()))?;
        self.sources.keep_segments(&found.content).await;
        let prepared = self.executor.prepare(order.clone(), found.content).await;
        let prepared = prepared.map_err(|refused| gone(refused.to_string()))?;
        self.prepared.lock().extend(prepared.map(|prepared| (pipeline.clone(), (Instant::now(), prepared))));
        Ok(())
    }

    /// Frees preloaded states that were not claimed in time.
    fn evict_expired(&self) {
        self.prepared.lock().retain(|_, (since, _)| since.elapsed() < PREPARED_TTL);
    }
}

impl ClusterKeyHolder for PreparedPlacements {
    fn accepts_key(&self, given: Option<&str>) -> bool {
        self.keys.is_admin(given)
    }
}

/// `PUT /internal/preparations`
pub fn routes(placements: Arc<PreparedPlacements>) -> RouteTable {
    RouteTable::new(vec![put("/internal/preparations", Access::Servers, prepare_here)], placements)
}

async fn prepare_here(
    _: ServerProof,
    State(placements): State<Arc<PreparedPlacements>>,
    RawBody(body): RawBody<REQUEST_BYTES>,
) -> Result<StatusCode, ApiError> {
    let request = serde_json::from_slice(&body);
    placements.prepare(request.map_err(|error| ApiError::bad_request(format!("invalid request: {error}")))?).await?;
    // The state may be large, and the migration may never happen.
    tokio::spawn(async move {
        sleep(PREPARED_TTL).await;
        placements.evict_expired();
    });
    Ok(StatusCode::NO_CONTENT)
}

/// Requests that the successor preloads the pipeline's state, if it is large enough to be worthwhile. Fails if the
/// successor is unreachable.
pub async fn prepare(
    planned: &PlannedMove,
    http: &HttpClient,
    sources: &RestoreSources,
    replicator: &CheckpointReplicator,
) -> Result<(), String> {
    let PlannedMove { order, successor } = planned;
    let Some(source) = replicator.committed(&order.pipeline).await else { return Ok(()) };
    if !sources.has_segments(&order.pipeline, source.id) {
        return Ok(());
    }
    let request = PreparationRequest { order: (**order).clone(), source };
    let body = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
    let headers: Vec<(&str, &str)> = successor.api_key.iter().map(|key| (KEY_HEADER, key.expose())).collect();
    let path = "/internal/preparations";
    let response = http.request(&successor.url, Method::PUT, path, &headers, body.into(), PREPARATION_LIMIT).await;
    let response = response.map_err(|error| error.to_string())?;
    if !response.status.is_success() {
        // The target then loads the state when it takes over.
        let why = String::from_utf8_lossy(&response.body);
        tracing::debug!(pipeline = %order.pipeline, status = %response.status, %why, "cannot prepare the migration target");
    }
    Ok(())
}
