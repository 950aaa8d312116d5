//! The worker's REST API, for both standalone and cluster-managed pipelines.
//!
//! ```text
//!   /api/v1/pipelines ──┬──> Standalone ──> Executor     deployed here directly
//!                       └──> Placed                     placed by the cluster; read-only
//! ```

pub(crate) mod alarms;
mod comparisons;
mod connector_test;
mod flow;
pub(crate) mod graph;
mod http;
mod inject;
mod inspection;
pub mod letters;
pub(crate) mod logs;
pub mod metrics;
mod observation;
mod operators;
mod queues;
mod routes;
mod run;
pub mod standalone;
mod standalone_checkpoints;
mod standalone_files;
mod states;
pub(crate) mod tables;
mod transfers;

pub use comparisons::{ComparisonRunner, Comparisons};
pub use flow::{CheckpointPauses, EndpointFlow, ExplanationTask, FlowObserver, PendingAnswer, PipelineFlow};
pub use inspection::LocalPipelines;
pub use letters::DeadLetterAccess;
pub use logs::{CURSOR_HEADER, LogItem, OutputLogs, OutputWatch, ResultCursor, ResultFeed};
pub use observation::status as phase_status;
pub use queues::Queues;
pub use rarog_api::exposition::CallDurations;
pub use rarog_api::types::{
    LatestResults, Letter, OperatorFlow, RecordFilter, RestoreOptions, RestoredOperators, StreamClock, StreamResults,
};
pub use rarog_lang::explanation::operator_place;
pub use run::{RUN_REFUSAL, RunPrograms, run_routes};
pub use states::{PipelineStates, RestoreOutcome, UploadedSegments};
pub use tables::{FoundRows, RowRequest};
pub use transfers::Transfers;

use crate::agent::executor::Executor;
use rarog_api::RouteTable;
use rarog_api::auth::ApiKeys;
use rarog_api::cors::PageOrigins;
use rarog_api::limits::RateLimit;
use rarog_api::seams::Clock;
use rarog_copies::RestoreSources;
use rarog_lang::plan::Plan;
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use rarog_model::state::Phase;
use serde_json::Value;
use standalone::Standalone;
use std::sync::Arc;

/// The title of the OpenAPI document.
const TITLE: &str = "rarog worker";

/// A pipeline that the cluster has placed here.
#[derive(Clone, Debug)]
pub struct PlacedPipeline {
    pub pipeline: PipelineKey,
    /// The pipeline's external id.
    pub id: Uuid,
    pub epoch: EpochNumber,
    /// The total number of replicas.
    pub replicas: u16,
    pub group_name: String,
    /// VPL.
    pub source: Arc<str>,
    pub plan: Arc<Plan>,
    pub phase: Phase,
    /// Unix time at which it was placed here.
    pub since_ms: u64,
    /// Whether its state is kept only in memory.
    pub is_in_memory: bool,
}

/// The worker's connection to its cluster.
pub trait ClusterLink: Send + Sync {
    /// Returns the pipelines that the cluster has placed here.
    fn placed(&self) -> Vec<PlacedPipeline>;
    /// Returns whether a coordinator is connected.
    fn is_connected(&self) -> bool;
    /// Returns where checkpoints are restored from.
    fn sources(&self) -> Option<RestoreSources> {
        None
    }
}

/// A worker without a cluster.
pub struct NoCluster;

impl ClusterLink for NoCluster {
    fn placed(&self) -> Vec<PlacedPipeline> {
        Vec::new()
    }

    fn is_connected(&self) -> bool {
        true
    }
}

/// The state shared by the API's handlers.
pub struct WorkerApi {
    pub name: String,
    pub executor: Arc<dyn Executor>,
    pub outputs: Arc<dyn OutputLogs>,
    /// Access to operator statistics.
    pub observer: Arc<dyn FlowObserver>,
    pub dead_letters: Arc<dyn DeadLetterAccess>,
    /// Access to operator state.
    pub states: Arc<dyn PipelineStates>,
    /// Backups that are being downloaded or uploaded.
    pub transfers: Transfers,
    /// Pipelines that were deployed here directly.
    pub standalone: Standalone,
    /// Access to the cluster-managed pipelines.
    pub cluster_link: Arc<dyn ClusterLink>,
    pub keys: ApiKeys,
    /// The per-address rate limit for mutating requests.
    pub rate: Arc<RateLimit>,
    /// The allowed browser origins.
    pub origins: PageOrigins,
    /// How many injected events may wait for a pipeline.
    pub queues: Queues,
    pub clock: Arc<dyn Clock>,
    /// When it started, Unix time.
    pub started_ms: u64,
}

impl WorkerApi {
    /// Builds the router. `others` holds the overview and worker-to-worker routes.
    pub fn routes(self: Arc<Self>, others: RouteTable) -> axum::Router {
        let own =
            RouteTable::new(routes::routes(), self.clone()).and(RouteTable::new(inspection::routes(), self.clone()));
        routes::guarded(own.and(others).described(TITLE), self.keys.clone(), self.origins.clone(), self.rate.clone())
    }

    /// Builds a router with only `/metrics`, for a separate port.
    pub fn metrics_routes(self: Arc<Self>) -> axum::Router {
        routes::metrics_routes(self)
    }
}

/// Builds a router with only the inspection routes and `others`, for a process that is not a worker.
pub fn inspection_routes(pipelines: Arc<dyn LocalPipelines>, others: RouteTable, keys: ApiKeys) -> axum::Router {
    let served = RouteTable::new(inspection::routes(), pipelines).and(others).described("rarog run");
    routes::guarded(served, keys, PageOrigins::default(), Arc::new(RateLimit::new(0)))
}

/// Returns the OpenAPI document of the worker API.
pub fn openapi() -> Value {
    let own = routes::routes().into_iter().map(|route| route.call);
    let inspection = inspection::routes().into_iter().map(|route| route.call);
    let others = crate::overview::calls().chain(crate::editor::calls()).chain(comparisons::calls());
    rarog_api::openapi(TITLE, own.chain(inspection).chain(others))
}

#[cfg(test)]
mod tests;
