//! Which worker runs which pipeline.

use crate::types::{CheckpointView, PipelineStatus};
use rarog_model::ids::Uuid;
use rarog_model::state::WorkerStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The workers, groups and routes of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Topology")]
pub struct ClusterTopology {
    pub workers: Vec<TopologyWorker>,
    pub routes: Vec<ReplicaRoute>,
    pub groups: Vec<TopologyGroup>,
}

/// A worker and the groups that have replicas on it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopologyWorker {
    pub id: String,
    pub address: String,
    pub status: WorkerStatus,
    pub pipeline_groups: BTreeSet<String>,
}

/// A route between one pair of replicas.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaRoute {
    pub source_worker: String,
    pub source_pipeline: String,
    pub target_worker: String,
    pub target_pipeline: String,
    /// Always `inter-pipeline`.
    pub route_type: String,
}

/// A group with its replicas and routes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopologyGroup {
    pub group_id: Uuid,
    pub group_name: String,
    pub pipelines: Vec<TopologyPipeline>,
    pub routes: Vec<TopologyRoute>,
}

/// A replica and the worker it runs on.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopologyPipeline {
    pub name: String,
    /// Empty if it has never run.
    pub worker_id: String,
    pub worker_address: String,
    /// Its further workers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secondaries: Vec<String>,
    pub status: PipelineStatus,
    /// Why it is not running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointView>,
}

/// A route as the group declares it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopologyRoute {
    pub from_pipeline: String,
    pub to_pipeline: String,
    pub event_types: Vec<String>,
}
