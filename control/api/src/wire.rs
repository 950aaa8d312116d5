//! The WebSocket protocol between a coordinator and a worker's agent.
//!
//! ```text
//!  agent ── Hello ──────────────────> coordinator      (its home: any member)
//!        <───────────────── Welcome ──                 or Refused, and the socket is closed
//!        <── Ping ── Pong ─────────────>               both ways, every ping interval
//!        <── Install, Remove, Release ──               when this worker's placements change
//!        ── Clients ── <── Recorded ────               before a pipeline creates broker sessions
//!        ── Owner ──── <── Owned ───────               before it connects and before it publishes
//!        ── Report ────────────────────>
//!        ── Leaving ── <── Alone ──────                before its process ends; Release and Remove follow, or Alone
//!        <── Peers ───────────────────                 when the coordinators or the holders of checkpoints change
//!        ── Checkpoints <── Committed ─                commits stored checkpoints
//!        <── Bury ──── Buried ─────────>
//! ```
//! Each text frame holds one JSON object, tagged by `type`. Orders are derived from the cluster state and are
//! idempotent, and a lost one is resent on reconnect. Invariant: an agent ignores an order whose epoch is older than
//! one it has seen for that pipeline.

use crate::state_changes::HeldResults;
use crate::types::{AlarmCounts, ConnectorHealth, PipelineSpread, ReportedWarning};
use rarog_lang::plan::Plan;
use rarog_model::command::NewCheckpoint;
use rarog_model::ids::{CoordinatorId, EpochNumber, PipelineKey, Uuid, WorkerId};
use rarog_model::secret::Secret;
use rarog_model::settings::Parallelism;
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::{Capacity, CheckpointId, ClientSession, Phase, Tombstone};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The path that agents connect to.
pub const AGENT_PATH: &str = "/api/v1/cluster/agent";

/// Maximum frame size in either direction.
pub const FRAME_LIMIT_BYTES: usize = 64 << 20;

/// A message from an agent to its coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ToCoordinator {
    /// The first frame.
    Hello(Hello),
    /// The response to a ping, with the worker's metrics.
    Pong {
        /// The ping's number.
        number: u64,
        metrics: WorkerMetrics,
    },
    /// A liveness check.
    Ping {
        /// Echoed in the pong.
        number: u64,
    },
    /// Reports a placement's phase.
    Report(HeldPlacement),
    /// Registers broker sessions before they are created.
    Clients {
        /// Echoed in the response.
        request: u64,
        pipeline: PipelineKey,
        epoch: EpochNumber,
        /// By client id.
        clients: BTreeMap<String, ClientSession>,
    },
    /// Checks whether this is the pipeline's latest placement, using a linearizable read.
    Owner {
        /// Echoed in the response.
        request: u64,
        pipeline: PipelineKey,
        epoch: EpochNumber,
    },
    /// Reports that these tombstoned sessions were removed.
    Buried { sessions: Vec<String> },
    /// The worker is shutting down and waits briefly for other workers to take over its pipelines.
    Leaving,
    /// Requests a commit of these stored checkpoints.
    Checkpoints {
        /// Echoed in the response.
        request: u64,
        checkpoints: Vec<NewCheckpoint>,
    },
    /// Lists the pipelines with checkpoint copies on this worker, to find out which were deleted. Uses a linearizable
    /// read.
    Copies {
        /// Echoed in the response.
        request: u64,
        pipelines: Vec<PipelineKey>,
    },
    /// The worker has a new key. Ignored until the coordinator accepts it, so the worker repeats it.
    Key { api_key: Secret },
    /// The worker is about to close this socket on purpose.
    Farewell {
        /// Logged by the coordinator.
        reason: String,
    },
}

/// A worker's registration request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// See [`rarog_model::protocol::PROTOCOL`].
    pub protocol: u16,
    pub worker: WorkerId,
    /// Identifies the worker's process.
    pub instance: Uuid,
    /// The cluster whose placements it holds, if it holds some.
    pub cluster: Option<Uuid>,
    /// Authenticates the registration if the cluster requires it. Also the key of the worker's REST API.
    pub api_key: Option<Secret>,
    /// The address of the worker's REST API.
    pub address: String,
    pub capacity: Capacity,
    /// The worker's placements, including unconfirmed ones from before a restart.
    pub held: Vec<HeldPlacement>,
    /// Whether this process has registered before. If so, any other known process with the same name is newer.
    pub welcomed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The newest checkpoint of each pipeline on its disk, so that coordinators notice if their state is older.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<(PipelineKey, CheckpointId)>,
}

/// A placement that a worker holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeldPlacement {
    pub pipeline: PipelineKey,
    pub epoch: EpochNumber,
    pub phase: Phase,
    /// See [`rarog_model::state::Placement::note`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A worker's live metrics, which are not replicated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkerMetrics {
    /// Records received by all pipelines since the process started.
    pub events_processed: u64,
    pub pipelines_running: u32,
    pub pipelines: Arc<[PipelineMetrics]>,
    /// Whether `pipelines` was omitted on request, in which case the previous values still apply.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_brief: bool,
    /// Whether it acknowledges input without commits, because those fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_alone: bool,
    /// Why the worker cannot write to its disk, if it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_problem: Option<String>,
    /// Why it cannot reload its API keys, if it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_problem: Option<String>,
    /// See [`crate::seams::Net::certificate_seconds_left`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_seconds_left: Option<i64>,
    /// Its wall clock, as Unix time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ms: Option<u64>,
    /// The holders that have not confirmed a checkpoint or part that this worker has written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_copies: Vec<(PipelineKey, WorkerId)>,
    /// The latest [`PeerWorker::since_ms`] that they account for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers_as_of_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<crate::types::WorkerMemory>,
    /// The parts of checkpoints that it has stored as a member of pipelines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoint_parts: Vec<(PipelineKey, CheckpointId)>,
    /// The pipelines whose dead letters on this worker include recent undeliverable outputs, wherever they run now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undeliverable: Vec<rarog_model::ids::Uuid>,
    /// Those with other recent dead letters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dead_letters: Vec<rarog_model::ids::Uuid>,
}

/// With more than [`FEW_PIPELINES`], per-pipeline metrics are sent at this interval instead of with every heartbeat,
/// because encoding and decoding them dominates a coordinator's load.
pub const DETAILS_INTERVAL: Duration = Duration::from_secs(1);

/// See [`DETAILS_INTERVAL`].
pub const FEW_PIPELINES: usize = 32;

impl WorkerMetrics {
    /// Omits the per-pipeline metrics.
    pub fn abridge(&mut self) {
        (self.pipelines, self.is_brief) = (Arc::default(), true);
    }

    /// Fills in omitted per-pipeline metrics from the previous report.
    pub fn complete(&mut self, before: Option<&WorkerMetrics>) {
        if std::mem::take(&mut self.is_brief) {
            self.pipelines = before.map(|before| before.pipelines.clone()).unwrap_or_default();
        }
    }
}

/// A pipeline's live metrics.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PipelineMetrics {
    pub pipeline: PipelineKey,
    /// Records received by this placement.
    pub events_in: u64,
    /// Records emitted by this placement.
    pub events_out: u64,
    /// Number of unreadable, late or rejected records.
    pub dead_letters: u64,
    /// The error of the first dead letter with the most frequent reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_example: Option<String>,
    pub connectors: Vec<ConnectorHealth>,
    /// The servers that `.enrich` queries. Each counts as connected unless its latest requests failed, which does not
    /// degrade the pipeline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<ConnectorHealth>,
    /// Size of the last checkpoint, including data shared with earlier ones. The next placement must read this much.
    pub checkpoint_bytes: u64,
    /// The checkpoint that this placement restored, unless it was preloaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredState>,
    pub load: PipelineLoad,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Box<PipelineSpread>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ReportedWarning>,
    /// Unknown until the pipeline is open and has restored its alarms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<HeldResults>,
}

impl PipelineMetrics {
    /// Returns the metrics of a pipeline that has done nothing yet.
    pub fn new(pipeline: PipelineKey) -> PipelineMetrics {
        PipelineMetrics {
            pipeline,
            events_in: 0,
            events_out: 0,
            dead_letters: 0,
            dead_letter_example: None,
            connectors: Vec::new(),
            requests: Vec::new(),
            checkpoint_bytes: 0,
            restored: None,
            load: PipelineLoad::default(),
            spread: None,
            warnings: Vec::new(),
            held: None,
        }
    }

    /// Returns the connectors, followed by the `.enrich` servers.
    pub fn all_connectors(&self) -> impl Iterator<Item = &ConnectorHealth> {
        self.connectors.iter().chain(&self.requests)
    }
}

/// A pipeline's resource usage and progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PipelineLoad {
    /// The sample time, on a monotonic per-process clock that starts above 0.
    pub at_ms: u64,
    /// The placement that the metrics belong to.
    pub epoch: EpochNumber,
    /// Total processing time of the operators.
    pub busy_us: u64,
    /// The lag of event time behind the wall clock, or `None` if no operator uses event time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// Set if event time lags only because no input has arrived for this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quiet_ms: Option<u64>,
    /// For how long watermarks wait at most, because their sources have been out of order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerance_ms: Option<u64>,
    /// The most recently measured size of the operator state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<u64>,
    /// Its memory and its disk space, as of the same measurement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spilled_bytes: Option<u64>,
    /// Unix time and size of the last checkpoint that this placement has stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<(u64, u64)>,
    /// `None` if the program has no `.alarm`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarms: Option<AlarmCounts>,
}

/// Statistics of the checkpoint restore at the start of a placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredState {
    pub bytes: u64,
    /// Time until the pipeline accepted records.
    pub took_ms: u64,
}

/// A message from a coordinator to an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ToAgent {
    /// The worker is registered, and its liveness is tracked through this socket.
    Welcome {
        cluster: Uuid,
        /// The responding coordinator.
        node: CoordinatorId,
        /// The URLs of all coordinators: `http://host:port`.
        coordinators: Vec<String>,
        /// Time between pings, ms.
        ping_interval_ms: u64,
    },
    /// The worker may not join; the socket is closed.
    Refused {
        /// `unauthorized`, `foreign_cluster`, `superseded`, `protocol`, `invalid`.
        code: String,
        message: String,
    },
    /// A liveness check.
    Ping {
        /// Echoed in the pong.
        number: u64,
        /// Whether the pong may omit per-pipeline metrics.
        is_brief: bool,
    },
    /// The response to a ping.
    Pong {
        /// The ping's number.
        number: u64,
        /// Whether the coordinator has reached a quorum recently. If not, the worker disconnects.
        has_quorum: bool,
        /// See [`ClusterHealth::in_touch_ms`](crate::coordinator::ClusterHealth::in_touch_ms).
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        in_touch_ms: BTreeMap<WorkerId, u64>,
    },
    /// Starts a placement.
    Install(Box<InstallOrder>),
    /// Stops a placement, unless its epoch is newer.
    Remove {
        pipeline: PipelineKey,
        /// The newest epoch to remove.
        epoch: EpochNumber,
    },
    /// Stops intake, drains the pipeline and transfers its state to another worker.
    Release {
        pipeline: PipelineKey,
        epoch: EpochNumber,
        /// The address of the successor's REST API.
        successor: String,
        /// The successor's API key.
        api_key: Option<Secret>,
    },
    /// The response to `Leaving` if no other worker can take over the pipelines.
    Alone,
    /// The response to `Clients`, with a reason if they were not recorded.
    Recorded { request: u64, refused: Option<String> },
    /// The response to an ownership check.
    Owned { request: u64, verdict: OwnershipVerdict },
    /// The other servers, whenever they change.
    Peers {
        /// The live workers that store checkpoints.
        peers: Vec<PeerWorker>,
        /// As in the welcome.
        coordinators: Vec<String>,
    },
    /// The result of a checkpoint commit.
    Committed {
        request: u64,
        /// The pipelines whose checkpoints were rejected because their placements are superseded. `None` means that the
        /// commit failed and should be retried.
        overruled: Option<Vec<PipelineKey>>,
    },
    /// The response to `Copies`.
    Gone {
        request: u64,
        /// The deleted pipelines. Empty if the read failed.
        pipelines: Vec<PipelineKey>,
        /// For the remaining pipelines, the last committed checkpoint if it is assigned to other workers. This worker
        /// can delete its copies up to that checkpoint.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        outdated: Vec<(PipelineKey, CheckpointId)>,
        /// For the remaining pipelines, the last committed checkpoint.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        committed: BTreeMap<PipelineKey, CheckpointId>,
    },
    /// Remove these sessions at their brokers: clean start, no expiry.
    Bury {
        /// By name.
        sessions: BTreeMap<String, Tombstone>,
    },
}

/// Whether a placement is the newest one of its pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnershipVerdict {
    /// The placement is current.
    Owner,
    /// The placement was replaced or the pipeline deleted, so it must stop.
    Superseded,
    /// There is no leader or no quorum. Retry.
    Unknown,
}

/// Connection details of another worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerWorker {
    pub worker: WorkerId,
    /// The URL of its REST API.
    pub url: String,
    pub api_key: Option<Secret>,
    /// False while the worker is draining: it still serves checkpoint copies but receives no new ones.
    pub stays: bool,
    /// When it registered or changed its status. Its disk may have been replaced before.
    pub since_ms: u64,
    pub zone: PeerZone,
}

/// The zone of a worker, as seen from another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerZone {
    #[default]
    Unnamed,
    Same,
    Other(Arc<str>),
}

/// The checkpoint that a pipeline resumes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointSource {
    /// The latest checkpoint known to be committed. Newer valid ones may exist if the coordinators were unavailable.
    pub id: CheckpointId,
    /// The workers assigned to store it, beginning with the one that has committed it. A majority of them has a copy.
    pub copies: Vec<WorkerId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InstallOrder {
    pub pipeline: PipelineKey,
    pub epoch: EpochNumber,
    /// The pipeline's id as seen by brokers and in outputs.
    pub id: Uuid,
    /// See [`rarog_model::state::PipelineState::incarnation`].
    pub incarnation: u64,
    /// The number of replicas among which the broker divides the messages.
    pub replicas: u16,
    /// The key of the replicas whose backups do not record theirs.
    pub partition_key: Option<String>,
    /// The group's display name.
    pub group_name: String,
    /// The revision of the group that has deployed this program, which marks its results.
    #[serde(default)]
    pub revision: u64,
    /// The VPL source, for display.
    pub source: Arc<str>,
    /// The plan, without the secrets of cluster connectors.
    pub plan: Arc<Plan>,
    /// By name, the connectors of the cluster that the plan uses, with all their parameters.
    pub connectors: BTreeMap<String, ConnectorSpec>,
    /// The broker sessions created by earlier placements of this incarnation.
    pub clients: BTreeMap<String, ClientSession>,
    /// The last placement that processed records. This placement resumes from its state.
    pub last_run: Option<Predecessor>,
    /// The checkpoint to resume from, unless the previous placement left a newer state on this worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointSource>,
    /// Set until it has the state of the keyed replicas that it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merge: Option<ReplicaMerge>,
    /// Whether the state is kept only in the worker's memory.
    #[serde(default)]
    pub is_in_memory: bool,
    /// The interval between checkpoints unless one is requested earlier. `None` uses the worker's default.
    #[serde(default)]
    pub checkpoint_interval: Option<Duration>,
    /// The limit on the serialized state size in bytes. `None` uses the worker's default.
    #[serde(default)]
    pub max_state: Option<u64>,
    #[serde(default)]
    pub parallelism: Parallelism,
    /// Whether its sources stay closed.
    #[serde(default)]
    pub is_paused: bool,
    /// The workers to prefer as secondaries, the best first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secondaries: Vec<WorkerId>,
}

/// The keyed replicas of 0.5.0 or earlier that a pipeline replaces. It has the key and the checkpoints of the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMerge {
    pub replicas: u16,
    pub partition_key: String,
    /// The pipeline's checkpoints from this epoch on have the keys of all replicas.
    pub epoch: EpochNumber,
    /// The checkpoints of the other replicas.
    pub others: Vec<ReplicaCheckpoint>,
}

/// The last committed checkpoint of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCheckpoint {
    /// The replica.
    pub pipeline: PipelineKey,
    /// An epoch above those of its placements.
    pub epoch: EpochNumber,
    pub checkpoint: CheckpointSource,
}

impl InstallOrder {
    /// Creates an order for a single replica with default settings and no earlier state.
    pub fn new(pipeline: PipelineKey, epoch: EpochNumber, id: Uuid, plan: Arc<Plan>) -> InstallOrder {
        InstallOrder {
            pipeline,
            epoch,
            id,
            incarnation: 1,
            replicas: 1,
            partition_key: None,
            group_name: String::new(),
            revision: 0,
            source: "".into(),
            plan,
            connectors: BTreeMap::new(),
            clients: BTreeMap::new(),
            last_run: None,
            checkpoint: None,
            merge: None,
            is_in_memory: false,
            checkpoint_interval: None,
            max_state: None,
            is_paused: false,
            secondaries: Vec::new(),
            parallelism: Parallelism::default(),
        }
    }

    /// Returns whether it was deployed on a worker directly, so that no coordinator records its clients.
    pub fn is_standalone(&self) -> bool {
        self.id == self.pipeline.group
    }

    /// Returns whether a coordinator of 0.5.0 expects it to take only a part of the records that it receives.
    pub fn is_for_keyed_replica(&self) -> bool {
        self.replicas > 1 && self.partition_key.is_some()
    }
}

/// An earlier placement that processed records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub epoch: EpochNumber,
    pub worker: WorkerId,
    /// Whether that worker still has the state and can resume from it. If so, no successor starts without the state.
    pub keeps_state: bool,
    /// Whether it acknowledged only checkpointed input. If so, and there is no checkpoint, all its input is
    /// redelivered.
    #[serde(default)]
    pub acknowledges_late: bool,
}
