//! The REST interface of a worker: the pipelines that run on it, whoever put them there.
//!
//! ```text
//!   /api/v1/pipelines ──┬──> Standalone ──> Engine     deployed here directly
//!                       └──> Placed                     what the cluster has placed here: to be read, not to be changed
//! ```

mod connector_test;
mod exposition;
mod flow;
pub(crate) mod graph;
mod http;
mod inspection;
pub mod letters;
mod logs;
pub mod metrics;
mod observation;
mod operators;
mod queues;
mod routes;
pub mod standalone;
mod standalone_checkpoints;
mod standalone_files;
mod states;
pub(crate) mod tables;
mod transfers;

pub use crate::api::types::{
    LatestResults, Letter, OperatorFlow, RecordFilter, RestoreOptions, RestoredOperators, StreamClock, StreamResults,
};
pub use exposition::CallDurations;
pub use flow::{CheckpointPauses, ExplanationTask, FlowObserver, PipelineFlow};
pub use graph::operator_place;
pub use inspection::LocalPipelines;
pub use letters::Letters;
pub use logs::{LogItem, OutputLogs, OutputWatch};
pub use queues::Queues;
pub use states::{PipelineStates, RestoreOutcome};
pub use tables::{FoundRows, RowRequest};
pub use transfers::Transfers;

use crate::agent::engine::Engine;
use crate::api::auth::ApiKeys;
use crate::api::cors::PageOrigins;
use crate::api::limits::RateLimit;
use crate::api::{self, RouteTable};
use crate::model::ids::{EpochNumber, PipelineKey, Uuid};
use crate::model::state::Phase;
use crate::seams::Clock;
use rarog_lang::plan::Plan;
use serde_json::Value;
use standalone::Standalone;
use std::sync::Arc;

/// What the document is called.
const TITLE: &str = "rarog worker";

/// A pipeline that the cluster has placed here.
#[derive(Clone, Debug)]
pub struct PlacedPipeline {
    pub pipeline: PipelineKey,
    /// What it is known by outside.
    pub id: Uuid,
    /// The placement.
    pub epoch: EpochNumber,
    /// Among how many replicas records are divided, this one included.
    pub replicas: u16,
    /// Its group, for people.
    pub group_name: String,
    /// VPL.
    pub source: Arc<str>,
    pub plan: Arc<Plan>,
    pub phase: Phase,
    /// Since when it is here, Unix time.
    pub since_ms: u64,
    /// Is its state in memory alone?
    pub is_in_memory: bool,
}

/// The half of the worker that the cluster talks to.
pub trait Membership: Send + Sync {
    /// What the cluster has placed here.
    fn placed(&self) -> Vec<PlacedPipeline>;
    /// Is there a socket to a coordinator?
    fn is_connected(&self) -> bool;
}

/// A worker without a cluster.
pub struct NoCluster;

impl Membership for NoCluster {
    fn placed(&self) -> Vec<PlacedPipeline> {
        Vec::new()
    }

    fn is_connected(&self) -> bool {
        true
    }
}

/// What the interface shows.
pub struct WorkerApi {
    pub name: String,
    /// What runs pipelines.
    pub engine: Arc<dyn Engine>,
    /// What they put out.
    pub outputs: Arc<dyn OutputLogs>,
    /// What their operators do.
    pub insight: Arc<dyn FlowObserver>,
    /// What they could not use.
    pub letters: Arc<dyn Letters>,
    /// What their operators hold.
    pub states: Arc<dyn PipelineStates>,
    /// Backups that are being downloaded or uploaded.
    pub transfers: Transfers,
    /// Pipelines that were deployed here directly.
    pub standalone: Standalone,
    /// Those of the cluster.
    pub membership: Arc<dyn Membership>,
    /// Who may call.
    pub keys: ApiKeys,
    /// How often one address may change something.
    pub rate: Arc<RateLimit>,
    /// Whose pages may call.
    pub origins: PageOrigins,
    /// How many injected events may wait for a pipeline.
    pub queues: Queues,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// When it started, Unix time.
    pub started_ms: u64,
}

impl WorkerApi {
    /// Its routes, with its overview and those by which other workers reach this one.
    pub fn routes(self: Arc<Self>, others: RouteTable) -> axum::Router {
        let own =
            RouteTable::new(routes::routes(), self.clone()).and(RouteTable::new(inspection::routes(), self.clone()));
        routes::guarded(own.and(others).described(TITLE), self.keys.clone(), self.origins.clone(), self.rate.clone())
    }

    /// `/metrics` alone, for a port of its own.
    pub fn metrics_routes(self: Arc<Self>) -> axum::Router {
        routes::metrics_routes(self)
    }
}

/// The part of the interface that only looks into pipelines, with `others`: for a process that is no worker.
pub fn inspection_routes(pipelines: Arc<dyn LocalPipelines>, others: RouteTable, keys: ApiKeys) -> axum::Router {
    let served = RouteTable::new(inspection::routes(), pipelines).and(others).described("rarog run");
    routes::guarded(served, keys, PageOrigins::default(), Arc::new(RateLimit::new(0)))
}

/// What workers offer, as an OpenAPI document.
pub fn openapi() -> Value {
    let own = routes::routes().into_iter().map(|route| route.call);
    let inspection = inspection::routes().into_iter().map(|route| route.call);
    api::openapi(TITLE, own.chain(inspection).chain(crate::overview::calls()).chain(crate::editor::calls()))
}

#[cfg(test)]
mod tests;
