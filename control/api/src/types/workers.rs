//! Cluster membership of workers: listing, registration, heartbeats and draining.

use crate::limits::DRAIN_TIMEOUT_MAX_S;
use crate::types::{Moment, Pagination};
use rarog_model::ids::{CoordinatorId, Uuid};
use rarog_model::secret::Secret;
use rarog_model::spec::NAME_PATTERN;
use rarog_model::state::{Capacity, WorkerStatus};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A page of workers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Workers")]
pub struct WorkerList {
    pub workers: Vec<WorkerView>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
}

/// A worker of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Worker")]
pub struct WorkerView {
    pub id: String,
    /// Base URL of its REST API.
    pub address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    pub status: WorkerStatus,
    /// Why it has this status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When it entered this status.
    pub since: Moment,
    /// Includes the pipelines that it is a secondary of.
    pub pipelines_running: usize,
    pub max_pipelines: u32,
    pub cpu_cores: u32,
    pub assigned_pipelines: Vec<String>,
    /// The pipelines of other workers that it takes part in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secondary_of: Vec<String>,
    pub events_processed: u64,
    /// Identifies its process; changes on restart.
    pub instance: Uuid,
    /// Whether its REST API requires a key.
    pub has_key: bool,
    /// Why it cannot write to its disk. Absent if it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_problem: Option<String>,
    /// Why it cannot reload its API keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_problem: Option<String>,
    /// The time until the first of its certificates expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_seconds_left: Option<i64>,
    /// How far its wall clock is ahead of those of the other servers, if they differ by more than 10 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_offset_seconds: Option<i64>,
    /// Whether this coordinator has replaced the key that it is registered with.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_outdated_key: bool,
    /// Whether it runs an earlier release than this coordinator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_upgrade: bool,
    /// The coordinator that holds its WebSocket.
    pub home: Option<CoordinatorId>,
    pub seconds_since_heartbeat: Option<f64>,
}

/// Registers a worker for monitoring only. It is not assigned pipelines.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Registration")]
pub struct RegisterRequest {
    #[schemars(pattern(NAME_PATTERN))]
    pub worker_id: String,
    /// Base URL of its REST API.
    pub address: String,
    /// The key that its REST API requires.
    #[schemars(with = "Option<String>")]
    pub api_key: Option<Secret>,
    pub capacity: Capacity,
    /// Identifies its process. A registration with another id supersedes this one.
    pub instance: Option<Uuid>,
}

/// Confirms a registration.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Registered")]
pub struct WorkerRegistered {
    pub worker_id: String,
    /// Always `registered`.
    pub status: String,
    /// How often the worker should send heartbeats.
    pub heartbeat_interval_secs: u64,
    /// URLs of all coordinators.
    pub coordinators: Vec<String>,
}

/// A heartbeat from a worker that registered over REST.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Heartbeat")]
pub struct HeartbeatRequest {
    #[serde(default)]
    pub events_processed: u64,
    #[serde(default)]
    pub pipelines_running: u32,
    /// Accepted and ignored.
    #[serde(default)]
    #[schemars(with = "Vec<Value>")]
    pub pipeline_metrics: Value,
}

/// Confirms a heartbeat.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Acknowledged")]
pub struct HeartbeatAcknowledged {
    pub acknowledged: bool,
}

/// Options for draining a worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Drain")]
pub struct DrainRequest {
    /// How long to wait for the drain to finish; 60 by default. It continues after the timeout.
    #[schemars(range(max = DRAIN_TIMEOUT_MAX_S))]
    pub timeout_secs: Option<u64>,
}

/// The progress of a drain.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Drained")]
pub struct DrainReport {
    pub worker_id: String,
    pub pipelines_migrated: usize,
    pub status: DrainStatus,
}

/// Whether a drain has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainStatus {
    Drained,
    Draining,
}
