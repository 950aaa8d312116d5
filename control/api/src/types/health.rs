//! Health checks and probes.

use crate::types::ServerKind;
use rarog_model::ids::{CoordinatorId, Uuid};
use rarog_model::state::WorkerStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of server that responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServerRole {
    Coordinator,
    Worker,
}

/// The result of a successful liveness, startup or readiness probe.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Probe {
    /// `live`, `started` or `ready`.
    pub status: &'static str,
    pub role: ServerRole,
    /// Set in a coordinator's liveness probe if it cannot reload its API keys.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(default)]
    pub has_stale_keys: bool,
    /// In a coordinator's liveness probe, the time until the first of its certificates expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_seconds_left: Option<i64>,
}

impl Probe {
    pub fn new(status: &'static str, role: ServerRole) -> Probe {
        Probe { status, role, has_stale_keys: false, certificate_seconds_left: None }
    }
}

/// Cluster health as one coordinator sees it. Served from memory, even without a quorum.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Health")]
pub struct CoordinatorHealth {
    pub status: HealthStatus,
    pub role: ServerRole,
    /// The rarog version.
    pub version: String,
    pub workers: WorkerTotals,
    /// Open worker WebSockets at this coordinator.
    pub ws_connections: usize,
    pub pipeline_groups: usize,
    /// Migrations that are pending or in progress.
    pub active_migrations: usize,
    pub total_events_processed: u64,
    /// The leader's last liveness check; null without a leader.
    pub last_health_sweep: Option<SweepReport>,
    pub worker_list: Vec<WorkerHeartbeatAge>,
    pub worker_count: usize,
    /// Number of pipelines, counting each replica.
    pub pipeline_count: usize,
    pub node_id: CoordinatorId,
    pub leader_id: Option<CoordinatorId>,
    /// The cluster id; null until the cluster has formed.
    pub cluster: Option<Uuid>,
    /// What prevents this coordinator from participating in Raft.
    pub raft_problem: Option<String>,
    pub registration: RegistrationPolicy,
}

/// Summarizes the health of the workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    /// At least one worker is ready and none is unhealthy.
    Healthy,
    /// Some workers are ready and some are unhealthy.
    Degraded,
    /// No worker is ready.
    Critical,
    /// No worker is registered.
    NoWorkers,
}

/// Whether workers need an API key to register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RegistrationPolicy {
    Open,
    #[serde(rename = "key required")]
    KeyRequired,
}

/// Number of workers by status.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerTotals {
    pub total: usize,
    pub healthy: usize,
    pub unhealthy: usize,
    pub draining: usize,
}

/// The result of one liveness check of all workers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Sweep")]
pub struct SweepReport {
    pub workers_checked: usize,
    pub workers_marked_unhealthy: usize,
}

/// A worker and the age of its last heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerHeartbeatAge {
    pub id: String,
    pub status: WorkerStatus,
    pub address: String,
    pub seconds_since_heartbeat: Option<f64>,
}

/// The health of a worker. Served from memory.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WorkerHealth")]
pub struct WorkerHealthReport {
    /// Always `healthy`.
    pub status: String,
    pub role: ServerRole,
    pub worker_id: String,
    /// The rarog version.
    pub version: String,
    pub uptime_seconds: u64,
    pub relay: RelayStatus,
    /// Why it cannot write to its disk. Absent if it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_problem: Option<String>,
    /// Whether the worker requires an API key.
    pub has_key: bool,
}

/// A worker's connection to its cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelayStatus {
    /// Whether a WebSocket to a coordinator is open. Always true for a standalone worker.
    pub connected: bool,
}

/// The health of `rarog run --ui`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RunHealth {
    /// Always `healthy`.
    pub status: String,
    pub role: ServerKind,
    /// The rarog version.
    pub version: String,
    /// Whether the run requires a key.
    pub has_key: bool,
}
