//! The pipelines of one worker.

use crate::state_changes::HeldResults;
use crate::types::{ConnectorHealth, Findings, Pagination, PipelineStatus};
use rarog_lang::compile::constants::Constants;
use rarog_model::ids::Uuid;
use rarog_model::spec::NAME_PATTERN;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A page of the pipelines on a worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OwnPipelines")]
pub struct LocalPipelineList {
    pub pipelines: Vec<LocalPipeline>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
}

/// A pipeline on a worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OwnPipeline")]
pub struct LocalPipeline {
    pub id: Uuid,
    pub name: String,
    pub status: PipelineStatus,
    /// Why it is not running.
    pub reason: Option<String>,
    /// Its VPL program. Secrets are redacted unless the caller may deploy.
    pub source: String,
    pub uptime_secs: u64,
    pub scope_level: PipelineScope,
    /// Whether it can be changed only through a coordinator.
    pub read_only: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<HeldResults>,
    #[serde(flatten)]
    pub findings: Findings,
}

/// Whether a pipeline was deployed directly to the worker or placed by the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PipelineScope {
    Worker,
    Cluster,
}

/// Deploys a program directly to one worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Deploy")]
pub struct DeployRequest {
    #[schemars(pattern(NAME_PATTERN))]
    pub name: String,
    /// The VPL program.
    pub source: String,
    /// Other values for its constants. They are written into the stored source.
    #[serde(default, skip_serializing_if = "Constants::is_empty")]
    pub constants: Constants,
}

/// Confirms a deployment.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Deployed")]
pub struct PipelineDeployed {
    pub id: Uuid,
    pub name: String,
    pub status: PipelineStatus,
}

/// Confirms that a program was replaced.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Reloaded")]
pub struct PipelineReloaded {
    pub reloaded: bool,
}

/// The counters of a pipeline on a worker.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "PipelineMetrics")]
pub struct LocalPipelineMetrics {
    #[schemars(with = "Uuid")]
    pub pipeline_id: String,
    pub events_processed: u64,
    pub output_events_emitted: u64,
    pub connector_health: Vec<ConnectorHealth>,
}

/// The totals and limits of a worker.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Usage")]
pub struct WorkerUsage {
    /// Always `default`.
    pub tenant_id: &'static str,
    pub events_processed: u64,
    pub output_events_emitted: u64,
    pub active_pipelines: usize,
    pub quota: WorkerQuota,
}

/// The limits of a worker. Null means unlimited.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WorkerQuota {
    /// Maximum number of directly deployed pipelines.
    pub max_pipelines: u32,
    pub max_events_per_second: Option<u64>,
    pub max_streams_per_pipeline: Option<u64>,
}
