//! Cluster-wide totals and scaling advice.

use crate::types::{ConnectorHealth, Moment};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Totals for the whole cluster.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Summary")]
pub struct ClusterSummary {
    pub total_workers: usize,
    pub healthy_workers: usize,
    pub unhealthy_workers: usize,
    pub draining_workers: usize,
    pub total_pipeline_groups: usize,
    /// Groups with at least one placed replica.
    pub active_pipeline_groups: usize,
    pub total_events_processed: u64,
    /// Always 0. `/api/v1/overview` reports rates.
    #[schemars(with = "f64")]
    pub events_per_second: u64,
}

/// The counters of all replicas, from the last heartbeats.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterMetrics {
    pub pipelines: Vec<ReplicaMetrics>,
}

/// The counters of a replica on its current worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaMetrics {
    pub pipeline_name: String,
    pub group_name: String,
    pub worker_id: String,
    pub events_in: u64,
    pub events_out: u64,
    pub connector_health: Vec<ConnectorHealth>,
}

/// The recommended number of workers.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Scaling")]
pub struct ScalingAdvice {
    pub action: ScalingAction,
    /// Workers that accept pipelines.
    pub current_workers: usize,
    pub target_workers: usize,
    pub reason: String,
    /// Counts a pipeline once for each of its `workers`.
    pub avg_pipelines_per_worker: f64,
    /// Number of pipelines, counting each replica.
    pub total_pipelines: usize,
    pub timestamp: Moment,
}

/// Whether to add or remove workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScalingAction {
    ScaleUp,
    ScaleDown,
    Stable,
}
