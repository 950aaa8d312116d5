//! The replicated state of a cluster.
//!
//! Invariants: of every pipeline there is at most one placement; its epoch only grows, also over placements that are gone;
//! whatever can be computed from the rest is not stored. It is stored in a format whose fields have no names: none may be left
//! out, and enums carry their variant outside.

use super::history::{AuditRecord, PastRevision};
use super::ids::{CoordinatorId, EpochNumber, PipelineKey, Uuid, WorkerId};
use super::scaling::ScalingPolicy;
use super::secret::Secret;
use super::settings::GroupSettings;
use super::spec::{ConnectorSpec, GroupSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

/// Everything that all coordinators agree on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterState {
    /// Made when the cluster formed.
    pub cluster: Option<Uuid>,
    /// Number of commands applied so far.
    pub version: u64,
    /// By node, where coordinators are reached (`http://host:port`).
    pub coordinators: BTreeMap<CoordinatorId, String>,
    /// Workers that have registered and were not removed.
    pub workers: BTreeMap<WorkerId, WorkerRecord>,
    /// Connectors, by name.
    pub connectors: BTreeMap<String, StoredConnector>,
    /// Groups, by id. Shared with earlier states: most commands change none or one.
    pub groups: BTreeMap<Uuid, Arc<PipelineGroup>>,
    /// Moves that are under way or ended less than an hour ago.
    pub migrations: BTreeMap<Uuid, Migration>,
    /// By the name of the session ([`super::names::session`]), those that have to be removed at their brokers.
    pub tombstones: BTreeMap<String, Tombstone>,
    /// Number of the next group: groups are placed in the order of their numbers.
    pub next_group: u64,
    /// Since when pipelines are to be moved to newcomers, Unix time: set by registrations, cleared when it is done.
    pub rebalance_since_ms: Option<u64>,
    /// The processes that were drained to the end: they are not let in again, others of the same name are.
    pub drained: BTreeMap<WorkerId, Uuid>,
    /// The newest checkpoint of each pipeline that has one. States of 0.1.0 end before it.
    /// Every commit clones this map, so its entries are shared.
    pub checkpoints: BTreeMap<PipelineKey, Arc<CommittedCheckpoint>>,
    /// By its first replica, each incarnation that goes on with the state of an earlier one: see [`super::rescaling`]. Its replicas
    /// divide records as operators divide their state.
    pub rescalings: BTreeMap<PipelineKey, Rescaling>,
    /// The settings of groups that have some. States of earlier versions end before it.
    pub settings: BTreeMap<Uuid, GroupSettings>,
    /// The replicas that route each record after decoding: see [`super::routing`]. States of 0.2.0 end before it.
    pub record_routing: BTreeSet<PipelineKey>,
    /// Oldest first.
    pub revisions: Arc<VecDeque<PastRevision>>,
    /// Oldest first.
    pub audit: Arc<VecDeque<AuditRecord>>,
    pub scaling: Option<Arc<ScalingPolicy>>,
}

/// What the replicas of an incarnation go on with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescaling {
    /// The incarnation before it.
    pub before: u64,
    /// The field by which that one divides records.
    pub partition_key: Option<String>,
}

/// Which checkpoint of a pipeline. The newest one is the largest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CheckpointId {
    /// The placement that has made it.
    pub epoch: EpochNumber,
    /// The chunk of input that it stands behind.
    pub chunk: u64,
}

impl CheckpointId {
    /// Stands for a state that exists but cannot be located. No placement has epoch 0.
    pub const UNKNOWN: CheckpointId = CheckpointId { epoch: 0, chunk: 0 };
}

/// A checkpoint that counts: what its pipeline goes on from, wherever that is placed next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedCheckpoint {
    pub id: CheckpointId,
    /// The workers that were to store it. A majority of them has.
    pub copies: Vec<WorkerId>,
    /// Its size.
    pub bytes: u64,
    /// When it was committed, Unix time.
    pub at_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkerRecord {
    /// Where its REST interface is reached.
    pub address: String,
    /// The key that it asks for.
    pub api_key: Option<Secret>,
    /// Its present process.
    pub instance: Uuid,
    /// The version of our protocol that it speaks; 0: none, so it can be watched and gets no pipelines.
    pub protocol: u16,
    /// What it says it can carry.
    pub capacity: Capacity,
    /// Whether it is fit for pipelines.
    pub status: WorkerStatus,
    /// Why, if it is not ready.
    pub reason: Option<String>,
    /// When the status last changed, Unix time.
    pub since_ms: u64,
    /// Its process is about to end: it is drained like others, and stays in the lists.
    pub leaves: bool,
}

impl WorkerRecord {
    /// Can it be given pipelines, as far as everybody knows?
    pub fn takes_pipelines(&self) -> bool {
        self.status == WorkerStatus::Ready && self.protocol > 0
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

/// A connector, and how often it was changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredConnector {
    /// As it was given.
    pub spec: ConnectorSpec,
    /// From 1, one more with every change.
    pub revision: u64,
}

/// A group of pipelines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PipelineGroup {
    /// As it was given.
    pub spec: GroupSpec,
    /// Its place in the order of deployment.
    pub number: u64,
    /// When it was deployed, Unix time.
    pub created_ms: u64,
    /// From 1, one more with every change of its spec.
    pub revision: u64,
    /// The newest incarnation that a pipeline of it got.
    pub incarnation: u64,
    /// By the name of the pipeline, what its program asks for.
    pub facts: BTreeMap<Arc<str>, ProgramFacts>,
    /// Its pipelines; each replica is one. While the number of replicas changes those of the old incarnation are here as well.
    pub pipelines: BTreeMap<PipelineKey, PipelineState>,
}

/// What compiling a pipeline's program has found and decisions depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramFacts {
    /// Does it keep state between records? Then its replicas need a key, and planned moves take the state along.
    pub stateful: bool,
    /// Connectors of the cluster that it names.
    pub connectors: BTreeSet<String>,
}

/// One replica of a pipeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PipelineState {
    /// What brokers and outputs know it by, see [`super::names::pipeline_id`]; does not change while the group lives.
    pub id: Uuid,
    /// The replicas among which records are divided, this one included.
    pub replicas: u16,
    /// The group's revision whose source it is to run.
    pub revision: u64,
    /// The newest epoch, whether or not a placement with it exists.
    pub epoch: EpochNumber,
    /// Where it runs or is to run; `None`: no worker can take it.
    pub placement: Option<Placement>,
    /// The last placement that took records; `None`: none has.
    pub last_run: Option<LastRun>,
    /// By client id, what its present incarnation has made at brokers.
    pub clients: BTreeMap<String, ClientSession>,
}

/// A placement that took records. The newest state of its pipeline is what it has gathered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    pub worker: WorkerId,
    /// The process.
    pub instance: Uuid,
    /// The placement.
    pub epoch: EpochNumber,
    /// It has stopped, and its worker keeps the state until another placement takes records.
    pub has_let_go: bool,
}

/// The right and the duty of a worker to run a pipeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Placement {
    pub worker: WorkerId,
    /// Its process.
    pub instance: Uuid,
    /// The generation of this placement.
    pub epoch: EpochNumber,
    /// What the worker has reported.
    pub phase: Phase,
    /// When the phase last changed, Unix time.
    pub since_ms: u64,
    /// The worker that ran it before, until this one is subscribed.
    pub from: Option<WorkerId>,
    /// The move that made it.
    pub migration: Option<Uuid>,
    /// What became of the state that was there before it, for people; `None`: all of it goes on.
    pub note: Option<String>,
}

/// Where a placement is in its life.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Ordered; the worker has not reported that it takes records.
    Deploying,
    /// It takes records.
    Running,
    /// It lives and does not take records, or cannot put them out.
    Degraded { reason: String },
    /// It has stopped taking records and handed its state to the target of its migration.
    Released,
    /// It has stopped taking records, and nobody took its state. A worker that reports this is to run it again, under a
    /// higher epoch: no placement stays in this phase.
    Stranded { reason: String },
    /// An error of its own ended it.
    Failed { reason: String },
    /// It has its sessions at brokers, and takes no records before the replicas have ended whose state it goes on with.
    Standby,
    /// The set of its workers or sessions has to change. A worker that reports this is to run it again, under a higher epoch: no
    /// placement stays in this phase.
    Restarting { reason: String },
}

/// What a pipeline has made at a broker under one client id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSession {
    /// The connector, with all that is needed to reach its broker.
    pub connector: ConnectorSpec,
    /// What it may be subscribed to; empty for a sink. An empty filter says that the session may not exist yet.
    pub filters: Vec<String>,
}

/// A session that has to be removed at its broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The connector, with all that is needed to reach its broker.
    pub connector: ConnectorSpec,
    /// What it has subscribed to, if its client id lives on at another broker; empty: nobody uses the id. Two names may be of
    /// one broker, so such a session is removed only when it is seen that nobody comes for it.
    pub moved: Vec<String>,
    /// Whose it was, for people.
    pub pipeline: String,
    /// Since when, Unix time.
    pub since_ms: u64,
}

/// A move of a pipeline from one worker to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Migration {
    /// What moves.
    pub pipeline: PipelineKey,
    /// From where; `None`: it ran nowhere.
    pub source: Option<WorkerId>,
    /// To where.
    pub target: WorkerId,
    /// The epoch of the placement that it makes: the next one while it is pending.
    pub epoch: EpochNumber,
    /// Does the state of the pipeline go with it, from worker to worker?
    pub with_state: bool,
    /// What the move is for.
    pub reason: MigrationReason,
    /// How far it is.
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

/// How far a move is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationStatus {
    /// Decided; the worker that runs it is asked to stop and to hand its state over. Its placement is the old one still.
    Pending,
    /// The target has the order.
    InProgress,
    /// The target takes records.
    Completed,
    /// It did not come about.
    Failed { reason: String },
}
