//! The replicated state of a cluster.
//!
//! Invariants: a pipeline has at most one placement. Its epoch only increases, even across removed placements. Derived
//! data is not stored. States and commands are stored as JSON, so a new field needs a default, and a renamed one a
//! migration.

use crate::ids::{CoordinatorId, EpochNumber, PipelineKey, Uuid, WorkerId};
use crate::protocol::MONITORED;
use crate::scaling::ScalingPolicy;
use crate::secret::Secret;
use crate::spec::{ConnectorSpec, GroupSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

/// The state that is replicated to all coordinators.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterState {
    /// Generated when the cluster formed.
    pub cluster: Option<Uuid>,
    /// Number of commands applied so far.
    pub version: u64,
    /// The [protocol](crate::protocol::PROTOCOL) of all coordinators. Those with an earlier one are refused.
    pub protocol: u16,
    pub coordinators: BTreeMap<CoordinatorId, CoordinatorRecord>,
    /// Workers that have registered and were not removed.
    pub workers: BTreeMap<WorkerId, WorkerRecord>,
    /// Connectors, by name.
    pub connectors: BTreeMap<String, StoredConnector>,
    /// Groups, by id. Shared with earlier states: most commands change none or one.
    pub groups: BTreeMap<Uuid, Arc<PipelineGroup>>,
    /// Migrations that are in progress or ended less than an hour ago.
    pub migrations: BTreeMap<Uuid, Migration>,
    /// Sessions that must be removed from their brokers, by session name ([`crate::names::session`]).
    pub tombstones: BTreeMap<String, Tombstone>,
    /// Number of the next group: groups are placed in the order of their numbers.
    pub next_group: u64,
    /// The Unix time since which a rebalance is pending. Set when a worker registers and cleared when the rebalance is
    /// done.
    pub rebalance_since_ms: Option<u64>,
    /// Fully drained instances. They cannot register again, but new instances of the same worker can.
    pub drained: BTreeMap<WorkerId, Uuid>,
    /// The latest checkpoint of each pipeline that has one. They are kept apart, so that a commit copies no group.
    pub checkpoints: BTreeMap<PipelineKey, Arc<CommittedCheckpoint>>,
    /// Oldest first.
    pub revisions: Arc<VecDeque<PastRevision>>,
    /// Oldest first.
    pub audit: Arc<VecDeque<AuditRecord>>,
    pub scaling: Option<Arc<ScalingPolicy>>,
}

/// A coordinator that is a member, or was added or removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoordinatorRecord {
    /// `http://host:port`, while it is a member.
    pub url: Option<String>,
    pub zone: Option<ServerZone>,
    /// Overrides the configured peers.
    pub admission: Option<Admission>,
}

/// Whether a coordinator may join and vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admission {
    Added,
    Removed,
}

/// The workers that were chosen for a placement besides its own, or that it reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secondaries {
    pub epoch: EpochNumber,
    pub workers: Vec<WorkerId>,
}

/// The origin of the state that an incarnation's replicas inherit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescaling {
    /// The previous incarnation.
    pub before: u64,
    /// The partition key of the previous incarnation.
    pub partition_key: Option<String>,
}

/// Identifies a checkpoint of a pipeline. Newer checkpoints compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CheckpointId {
    /// The epoch of the placement that took it.
    pub epoch: EpochNumber,
    /// The last input chunk that it covers.
    pub chunk: u64,
}

impl CheckpointId {
    /// Stands for a state that exists but cannot be located. No placement has epoch 0.
    pub const UNKNOWN: CheckpointId = CheckpointId { epoch: 0, chunk: 0 };
}

/// A committed checkpoint. The pipeline's next placement resumes from it, on any worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedCheckpoint {
    pub id: CheckpointId,
    /// The workers chosen to store it. A majority of them has done so.
    pub copies: Vec<WorkerId>,
    pub bytes: u64,
    /// When it was committed, Unix time.
    pub at_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkerRecord {
    /// The address of its REST API.
    pub address: String,
    /// The API key that it requires.
    pub api_key: Option<Secret>,
    pub instance: Uuid,
    /// The [protocol](crate::protocol::PROTOCOL) of its release, or [`MONITORED`].
    pub protocol: u16,
    /// The capacity that it reported.
    pub capacity: Capacity,
    pub status: WorkerStatus,
    /// The reason, if it is not ready.
    pub reason: Option<String>,
    /// When the status last changed, Unix time.
    pub since_ms: u64,
    /// Whether it is shutting down. It is drained as usual, but stays registered.
    pub leaves: bool,
    pub zone: Option<ServerZone>,
}

impl WorkerRecord {
    /// Returns whether it runs pipelines and stores checkpoints, rather than only sending heartbeats.
    pub fn has_agent(&self) -> bool {
        self.protocol != MONITORED
    }

    /// Returns whether it can be assigned pipelines, according to the replicated state.
    pub fn accepts_pipelines(&self) -> bool {
        self.status == WorkerStatus::Ready && self.has_agent()
    }
}

/// The capacity of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Capacity {
    #[schemars(range(min = 1))]
    pub cpu_cores: u32,
    /// As reported by the worker. Scheduling counts placements instead.
    #[serde(default)]
    pub pipelines_running: u32,
    #[schemars(range(min = 1))]
    pub max_pipelines: u32,
}

/// The status of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkerStatus {
    /// It has registered, but has not sent a heartbeat over a WebSocket yet.
    Registering,
    /// It is connected and accepts pipelines.
    Ready,
    /// It has stopped, hangs or is unreachable.
    Unhealthy,
    /// Its pipelines are being migrated away.
    Draining,
}

impl fmt::Display for WorkerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A connector with its revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredConnector {
    /// The spec as submitted.
    pub spec: ConnectorSpec,
    /// Starts at 1 and increases with every change.
    pub revision: u64,
}

/// A group of pipelines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PipelineGroup {
    /// The spec as submitted.
    pub spec: GroupSpec,
    /// Its position in deployment order.
    pub number: u64,
    /// When it was deployed, Unix time.
    pub created_ms: u64,
    /// Starts at 1 and increases with every change of the spec.
    pub revision: u64,
    /// The latest incarnation assigned to any of its pipelines.
    pub incarnation: u64,
    /// The properties of each pipeline's program, by pipeline name.
    pub facts: BTreeMap<Arc<str>, ProgramFacts>,
    /// One entry per replica. During a rescale, this includes the replicas of the old incarnation.
    pub pipelines: BTreeMap<PipelineKey, PipelineState>,
    /// The uid of the Kubernetes resource that it was last applied from.
    pub resource: Option<String>,
}

/// The properties of a compiled program that scheduling depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramFacts {
    /// Whether it keeps state between records. If so, it has one replica, and planned migrations transfer the state.
    pub stateful: bool,
    /// The cluster connectors that it references.
    pub connectors: BTreeSet<String>,
}

/// One replica of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PipelineState {
    /// Identifies it to brokers and in outputs. See [`crate::names::pipeline_id`]. Stable for the lifetime of the
    /// group.
    pub id: Uuid,
    /// The number of replicas that records are partitioned across, including this one.
    pub replicas: u16,
    /// The group revision whose source it should run.
    pub revision: u64,
    /// The newest epoch, whether or not a placement with it exists.
    pub epoch: EpochNumber,
    /// Where it runs or should run. `None` if no worker is eligible.
    pub placement: Option<Placement>,
    /// The last placement that processed records, if any.
    pub last_run: Option<LastRun>,
    /// The broker sessions of its current incarnation, by client id.
    pub clients: BTreeMap<String, ClientSession>,
    /// The protocol that a worker needs at least. Each placement raises it to that of its worker.
    pub protocol: u16,
    /// Its further workers, if it is placed and has `workers`.
    pub secondaries: Option<Secondaries>,
    /// Set for the first replica of an incarnation that inherits the state of an earlier one. Only 0.5.0 and earlier do that.
    pub rescaling: Option<Rescaling>,
    /// Whether it is a keyed replica that routes each record after decoding, rather than whole messages.
    pub routes_records: bool,
    /// Set if it has replaced keyed replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge: Option<MergedReplicas>,
}

/// Begins the note of a placement that has lost something when it merged the states of keyed replicas.
pub const MERGE_NOTE: &str = "its keyed replicas were merged";

/// The keyed replicas of 0.5.0 or earlier that a pipeline has replaced. It has the key and the checkpoint of the first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MergedReplicas {
    pub replicas: u16,
    pub partition_key: String,
    /// The placements from this epoch on have the keys of all replicas.
    pub epoch: EpochNumber,
    /// The last epoch and the checkpoint of each other replica that has one.
    pub others: BTreeMap<PipelineKey, (EpochNumber, Arc<CommittedCheckpoint>)>,
    /// The first note with [`MERGE_NOTE`], and its Unix time. It outlasts restarts of the pipeline.
    pub note: Option<(String, u64)>,
}

/// A placement that processed records, and so produced the pipeline's latest state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    pub worker: WorkerId,
    pub instance: Uuid,
    pub epoch: EpochNumber,
    /// Whether it has stopped. Its worker keeps the state until another placement processes records.
    pub has_let_go: bool,
}

/// The assignment of a pipeline to a worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Placement {
    pub worker: WorkerId,
    /// The worker's instance.
    pub instance: Uuid,
    /// The generation of this placement.
    pub epoch: EpochNumber,
    /// The phase that the worker last reported.
    pub phase: Phase,
    /// When the phase last changed, Unix time.
    pub since_ms: u64,
    /// The previous worker. Cleared once this placement has subscribed.
    pub from: Option<WorkerId>,
    /// The migration that created it.
    pub migration: Option<Uuid>,
    /// A human-readable note on what happened to the previous state. `None` if it was fully restored.
    pub note: Option<String>,
}

/// The lifecycle phase of a placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The order was issued, but the worker has not reported the pipeline as running yet.
    Deploying,
    /// It is processing records.
    Running,
    /// It is alive but cannot receive records or deliver outputs.
    Degraded { reason: String },
    /// It has stopped and handed its state over to the migration target.
    Released,
    /// It has stopped, but no worker took over its state. The reporting worker restarts it with a higher epoch, so no
    /// placement stays in this phase.
    Stranded { reason: String },
    /// It was terminated by an error in the pipeline itself.
    Failed { reason: String },
    /// A keyed replica of 0.5.0 or earlier waits for those whose state it inherits.
    Standby,
    /// Its set of workers or sessions must change. The reporting worker restarts it with a higher epoch, so no
    /// placement stays in this phase.
    Restarting { reason: String },
}

/// A pipeline's broker session for one client id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSession {
    /// The connector, including everything needed to connect to the broker.
    pub connector: ConnectorSpec,
    /// The filters that it may be subscribed to. Empty for a sink. An empty filter means that the session may not exist
    /// yet.
    pub filters: Vec<String>,
}

/// A session that must be removed from its broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The connector, including everything needed to connect to the broker.
    pub connector: ConnectorSpec,
    /// Its filters if the client id is still in use at another broker, otherwise empty. Two addresses may refer to the
    /// same broker, so such a session is removed only after confirming that no client reconnects to it.
    pub moved: Vec<String>,
    /// The display name of the pipeline that owned it.
    pub pipeline: String,
    /// When the tombstone was created, Unix time.
    pub since_ms: u64,
}

/// A move of a pipeline from one worker to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Migration {
    pub pipeline: PipelineKey,
    /// `None` if the pipeline was not running anywhere.
    pub source: Option<WorkerId>,
    pub target: WorkerId,
    /// The epoch of the resulting placement. While the migration is pending, this is the next epoch.
    pub epoch: EpochNumber,
    /// Whether the state is transferred directly between the workers.
    pub with_state: bool,
    pub reason: MigrationReason,
    pub status: MigrationStatus,
    /// When it began, Unix time.
    pub started_ms: u64,
    /// When it ended, Unix time.
    pub ended_ms: Option<u64>,
}

/// Why a pipeline migrates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationReason {
    /// Its worker has failed.
    Failover,
    /// To even out the load.
    Rebalance,
    /// Its worker is being drained.
    Drain,
    /// A user requested it.
    Manual,
}

/// The progress of a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationStatus {
    /// The source worker has been ordered to stop and hand over the state. The old placement is still in effect.
    Pending,
    /// The order has been issued to the target.
    InProgress,
    /// The target is processing records.
    Completed,
    Failed {
        reason: String,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PastRevision {
    pub group: Uuid,
    pub revision: u64,
    /// When the next revision replaced it, in Unix time.
    pub until_ms: u64,
    pub spec: GroupSpec,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuditRecord {
    pub at_ms: u64,
    /// The name of the API key.
    pub key: String,
    pub address: String,
    pub action: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerZone {
    pub name: Arc<str>,
    pub origin: ZoneOrigin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ZoneOrigin {
    /// `--zone`, which takes precedence.
    Argument,
    /// The label of its Kubernetes node.
    Node,
}
