//! Frozen copies of the state and the commands of 0.5.0. They are encoded with postcard, which has no field names, so
//! neither fields nor variants may be reordered.

use crate::ids::{PipelineKey, Uuid, WorkerId};
use crate::secret::Secret;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Serialize, Deserialize)]
pub struct ModelCommand {
    pub(super) at_ms: u64,
    pub(super) change: Change,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Change {
    Form {
        cluster: Uuid,
    },
    Coordinator {
        node: u64,
        address: Option<String>,
    },
    Register {
        worker: WorkerId,
        address: String,
        api_key: Option<Secret>,
        instance: Uuid,
        protocol: u16,
        capacity: Capacity,
    },
    WorkerStatus {
        worker: WorkerId,
        instance: Uuid,
        status: WorkerStatus,
        reason: Option<String>,
        moves: Vec<Relocation>,
    },
    Leave {
        worker: WorkerId,
        instance: Uuid,
    },
    Deregister {
        worker: WorkerId,
    },
    PutConnector {
        spec: ConnectorSpec,
        replace: bool,
    },
    RemoveConnector {
        name: String,
    },
    Deploy {
        id: Uuid,
        spec: GroupSpec,
        replace: bool,
        facts: Facts,
    },
    Retire {
        pipelines: Vec<PipelineKey>,
    },
    Delete {
        group: Uuid,
    },
    Place {
        moves: Vec<Relocation>,
    },
    Release {
        pipeline: PipelineKey,
        seen: u64,
        to: WorkerId,
        migration: Uuid,
        reason: MigrationReason,
    },
    FailMigration {
        migration: Uuid,
        reason: String,
    },
    Report {
        pipeline: PipelineKey,
        epoch: u64,
        worker: WorkerId,
        phase: Phase,
        note: Option<String>,
    },
    Clients {
        pipeline: PipelineKey,
        epoch: u64,
        clients: BTreeMap<String, ClientSession>,
    },
    Buried {
        sessions: Vec<String>,
    },
    ForgetMigrations {
        before_ms: u64,
    },
    Rebalanced,
    Checkpoints {
        worker: WorkerId,
        instance: Uuid,
        checkpoints: Vec<NewCheckpoint>,
    },
    Rescale {
        id: Uuid,
        spec: GroupSpec,
        facts: Facts,
        pipelines: BTreeSet<String>,
    },
    DeployWithSettings(Deployment),
    DeployWithRecordRouting(Deployment),
    CatchUp {
        worker: WorkerId,
        seen: Vec<SeenPlacement>,
    },
    Audit {
        key: String,
        address: String,
        action: String,
    },
    Scaling {
        policy: Option<ScalingPolicy>,
    },
    Level {
        level: u8,
    },
    Deployment {
        deploy: Box<Change>,
        extras: DeploymentExtras,
    },
    Secondaries {
        pipeline: PipelineKey,
        seen: u64,
        workers: Vec<WorkerId>,
        restarts: bool,
    },
    WorkerZone {
        worker: WorkerId,
        zone: Option<ServerZone>,
    },
    CoordinatorZone {
        node: u64,
        zone: Option<ServerZone>,
    },
    Admission {
        node: u64,
        admission: Admission,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) struct Deployment {
    pub id: Uuid,
    pub spec: GroupSpec,
    pub replace: bool,
    pub facts: Facts,
    pub settings: GroupSettings,
    pub rescaled: BTreeSet<String>,
    pub seen: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DeploymentExtras {
    connectors: Vec<ConnectorSpec>,
    obsolete: Vec<String>,
    resource: Option<String>,
    is_automatic: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SeenPlacement {
    pipeline: PipelineKey,
    epoch: u64,
    is_running: bool,
    checkpoint: Option<CheckpointId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct NewCheckpoint {
    pipeline: PipelineKey,
    id: CheckpointId,
    copies: Vec<WorkerId>,
    bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Relocation {
    pipeline: PipelineKey,
    seen: u64,
    to: Option<WorkerId>,
    migration: Option<(Uuid, MigrationReason)>,
}

/// The fields that the first release had.
#[derive(Serialize, Deserialize)]
pub(super) struct FirstFields {
    pub cluster: Option<Uuid>,
    pub version: u64,
    pub coordinators: BTreeMap<u64, String>,
    pub workers: BTreeMap<WorkerId, WorkerRecord>,
    pub connectors: BTreeMap<String, StoredConnector>,
    pub groups: BTreeMap<Uuid, PipelineGroup>,
    pub migrations: BTreeMap<Uuid, Migration>,
    pub tombstones: BTreeMap<String, Tombstone>,
    pub next_group: u64,
    pub rebalance_since_ms: Option<u64>,
    pub drained: BTreeMap<WorkerId, Uuid>,
}

/// Releases have appended the fields after `first`, so a state can end before any of them.
#[derive(Serialize)]
pub(super) struct ClusterState {
    pub first: FirstFields,
    pub checkpoints: BTreeMap<PipelineKey, CommittedCheckpoint>,
    pub rescalings: BTreeMap<PipelineKey, Rescaling>,
    pub settings: BTreeMap<Uuid, GroupSettings>,
    pub record_routing: BTreeSet<PipelineKey>,
    pub revisions: Vec<PastRevision>,
    pub audit: Vec<AuditRecord>,
    pub scaling: Option<ScalingPolicy>,
    pub level: u8,
    pub secondaries: BTreeMap<PipelineKey, Secondaries>,
    pub resources: BTreeMap<Uuid, String>,
    pub worker_zones: BTreeMap<WorkerId, ServerZone>,
    pub coordinator_zones: BTreeMap<u64, ServerZone>,
    pub admissions: BTreeMap<u64, Admission>,
}

impl ClusterState {
    pub fn decode(mut bytes: &[u8]) -> Result<ClusterState, String> {
        let rest = &mut bytes;
        Ok(ClusterState {
            first: field(rest)?,
            checkpoints: later_field(rest)?,
            rescalings: later_field(rest)?,
            settings: later_field(rest)?,
            record_routing: later_field(rest)?,
            revisions: later_field(rest)?,
            audit: later_field(rest)?,
            scaling: later_field(rest)?,
            level: later_field(rest)?,
            secondaries: later_field(rest)?,
            resources: later_field(rest)?,
            worker_zones: later_field(rest)?,
            coordinator_zones: later_field(rest)?,
            admissions: later_field(rest)?,
        })
    }
}

fn field<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, String> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|error| format!("{error:?}"))?;
    *bytes = rest;
    Ok(value)
}

fn later_field<T: DeserializeOwned + Default>(bytes: &mut &[u8]) -> Result<T, String> {
    if bytes.is_empty() { Ok(T::default()) } else { field(bytes) }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Admission {
    Added,
    Removed,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Secondaries {
    epoch: u64,
    workers: Vec<WorkerId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Rescaling {
    before: u64,
    partition_key: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct CheckpointId {
    epoch: u64,
    chunk: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct CommittedCheckpoint {
    id: CheckpointId,
    copies: Vec<WorkerId>,
    bytes: u64,
    at_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct WorkerRecord {
    address: String,
    api_key: Option<Secret>,
    instance: Uuid,
    protocol: u16,
    capacity: Capacity,
    status: WorkerStatus,
    reason: Option<String>,
    since_ms: u64,
    leaves: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Capacity {
    cpu_cores: u32,
    pipelines_running: u32,
    max_pipelines: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum WorkerStatus {
    Registering,
    Ready,
    Unhealthy,
    Draining,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredConnector {
    spec: ConnectorSpec,
    revision: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ConnectorSpec {
    name: String,
    connector_type: String,
    params: BTreeMap<String, String>,
    description: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PipelineGroup {
    spec: GroupSpec,
    number: u64,
    created_ms: u64,
    revision: u64,
    incarnation: u64,
    facts: Facts,
    pipelines: BTreeMap<PipelineKey, PipelineState>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct GroupSpec {
    name: String,
    pipelines: Vec<PipelineSpec>,
    routes: Vec<RouteSpec>,
}

#[derive(Serialize, Deserialize)]
struct PipelineSpec {
    name: String,
    source: String,
    worker_affinity: Option<String>,
    replicas: u16,
    partition_key: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct RouteSpec {
    from_pipeline: String,
    to_pipeline: String,
    event_types: Vec<String>,
    mqtt_topic: Option<String>,
}

/// The settings that are not the defaults, by pipeline name and in the order of their variants.
pub(super) type GroupSettings = BTreeMap<String, Vec<Setting>>;

#[derive(Serialize, Deserialize)]
pub(super) enum Setting {
    State(StateSetting),
    CheckpointInterval(Duration),
    MaxState(u64),
    Parallelism { workers: u16, threads: u16 },
    Paused,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StateSetting {
    Checkpointed,
    Memory,
    Required,
}

pub(super) type Facts = BTreeMap<String, ProgramFacts>;

#[derive(Serialize, Deserialize)]
pub(super) struct ProgramFacts {
    stateful: bool,
    connectors: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
struct PipelineState {
    id: Uuid,
    replicas: u16,
    revision: u64,
    epoch: u64,
    placement: Option<Placement>,
    last_run: Option<LastRun>,
    clients: BTreeMap<String, ClientSession>,
}

#[derive(Serialize, Deserialize)]
struct LastRun {
    worker: WorkerId,
    instance: Uuid,
    epoch: u64,
    has_let_go: bool,
}

#[derive(Serialize, Deserialize)]
struct Placement {
    worker: WorkerId,
    instance: Uuid,
    epoch: u64,
    phase: Phase,
    since_ms: u64,
    from: Option<WorkerId>,
    migration: Option<Uuid>,
    note: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Phase {
    Deploying,
    Running,
    Degraded { reason: String },
    Released,
    Stranded { reason: String },
    Failed { reason: String },
    Standby,
    Restarting { reason: String },
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClientSession {
    connector: ConnectorSpec,
    filters: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Tombstone {
    connector: ConnectorSpec,
    moved: Vec<String>,
    pipeline: String,
    since_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Migration {
    pipeline: PipelineKey,
    source: Option<WorkerId>,
    target: WorkerId,
    epoch: u64,
    with_state: bool,
    reason: MigrationReason,
    status: MigrationStatus,
    started_ms: u64,
    ended_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MigrationReason {
    Failover,
    Rebalance,
    Drain,
    Manual,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MigrationStatus {
    Pending,
    InProgress,
    Completed,
    Failed { reason: String },
}

#[derive(Serialize, Deserialize)]
pub(super) struct PastRevision {
    pub group: Uuid,
    pub revision: u64,
    pub until_ms: u64,
    pub spec: GroupSpec,
    pub settings: GroupSettings,
}

#[derive(Serialize, Deserialize)]
pub(super) struct AuditRecord {
    at_ms: u64,
    key: String,
    address: String,
    action: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ScalingPolicy {
    pub min_workers: usize,
    pub max_workers: usize,
    pub up_threshold: f64,
    pub down_threshold: f64,
    pub cooldown: Duration,
    pub webhook_url: Option<Secret>,
    pub stateful_set: Option<String>,
    pub pipelines: BTreeMap<(String, String), (u16, u16)>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ServerZone {
    name: String,
    origin: ZoneOrigin,
}

#[derive(Serialize, Deserialize)]
enum ZoneOrigin {
    Argument,
    Node,
}
