//! What a coordinator and the agent of a worker say to each other over their WebSocket.
//!
//! ```text
//!  agent ── Hello ──────────────────> coordinator      (its home: any member)
//!        <───────────────── Welcome ──                 or Refused, and the socket is closed
//!        <── Ping ── Pong ─────────────>               both ways, every ping interval
//!        <── Install, Remove, Release ──               what the replicated state says of this worker, when it changes
//!        ── Clients ── <── Recorded ────               before a pipeline makes new sessions at brokers
//!        ── Owner ──── <── Owned ───────               before it connects and before it publishes
//!        ── Report ────────────────────>
//!        ── Leaving ── <── Alone ──────                before its process ends; Release and Remove follow, or Alone
//!        <── Peers ───────────────────                 where copies of checkpoints go, when that changes
//!        ── Checkpoints <── Committed ─                stored checkpoints are to count
//!        <── Bury ──── Buried ─────────>
//! ```
//! One JSON object per text frame, tagged by `type`. Orders repeat what is in the state: one that is lost comes again with the
//! next socket, one that comes twice changes nothing. Invariant: an agent acts on an order only if its epoch is not older
//! than one that it has seen for that pipeline.

use crate::api::types::PipelineSpread;
use crate::model::command::NewCheckpoint;
use crate::model::ids::{CoordinatorId, EpochNumber, PipelineKey, Uuid, WorkerId};
use crate::model::secret::Secret;
use crate::model::settings::Parallelism;
use crate::model::spec::ConnectorSpec;
use crate::model::state::{Capacity, CheckpointId, ClientSession, Phase, Tombstone};
use rarog_lang::plan::Plan;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Version of this protocol; a coordinator refuses others and names both.
pub const PROTOCOL: u16 = 2;

/// A worker that says in its hello that it stores checkpoints is registered with at least this version. The frames for that are sent
/// only to those who know them.
pub const CHECKPOINT_PROTOCOL: u16 = 3;

/// The same of one that goes on with the states of other replicas.
pub const RESCALING_PROTOCOL: u16 = 4;

/// The same for a worker that supports [`InstallOrder::routes_records`].
pub const RECORD_ROUTING_PROTOCOL: u16 = 5;

/// The same for a worker that supports [`InstallOrder::parallelism`] and [`InstallOrder::is_paused`].
pub const PARALLELISM_PROTOCOL: u16 = 6;

/// Where agents call.
pub const AGENT_PATH: &str = "/api/v1/cluster/agent";

/// Bytes of one frame at the most, either way.
pub const FRAME_LIMIT_BYTES: usize = 64 << 20;

/// From an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ToCoordinator {
    /// The first frame.
    Hello(Hello),
    /// The answer to a ping, and what the worker does.
    Pong {
        /// The ping's number.
        number: u64,
        metrics: WorkerMetrics,
    },
    /// Is the coordinator there?
    Ping {
        /// A number for the pong.
        number: u64,
    },
    /// What became of a placement.
    Report(HeldPlacement),
    /// These sessions are about to be made.
    Clients {
        /// A number for the answer.
        request: u64,
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
        /// By client id.
        clients: BTreeMap<String, ClientSession>,
    },
    /// Is this placement the newest one of its pipeline? Answered after a linearizable read.
    Owner {
        /// A number for the answer.
        request: u64,
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
    },
    /// These sessions of tombstones are gone.
    Buried {
        /// Their names.
        sessions: Vec<String>,
    },
    /// The worker's process is about to end, and waits a moment for others to take what it runs.
    Leaving,
    /// These checkpoints are stored, and are to count.
    Checkpoints {
        /// A number for the answer.
        request: u64,
        checkpoints: Vec<NewCheckpoint>,
    },
    /// Copies of checkpoints of these pipelines are here. Which of them are gone? Answered after a linearizable read.
    Copies {
        /// A number for the answer.
        request: u64,
        pipelines: Vec<PipelineKey>,
    },
    /// The worker is about to close this socket on purpose.
    Farewell {
        /// Why, for the log.
        reason: String,
    },
}

/// Who calls.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// [`PROTOCOL`].
    pub protocol: u16,
    /// Its name.
    pub worker: WorkerId,
    /// Its process.
    pub instance: Uuid,
    /// The cluster whose placements it holds, if it holds some.
    pub cluster: Option<Uuid>,
    /// Proof that it may register, if the cluster asks for one; also the key that its REST interface asks for.
    pub api_key: Option<Secret>,
    /// Where its REST interface is reached.
    pub address: String,
    /// What it can carry.
    pub capacity: Capacity,
    /// The placements that it holds, those included that it knows from before a restart and that nobody has confirmed.
    pub held: Vec<HeldPlacement>,
    /// Was this process welcomed before? Then another process of that name that is known is the newer one.
    #[serde(default)]
    pub welcomed: bool,
    /// Does it store checkpoints, its own and those of others?
    #[serde(default)]
    pub stores_checkpoints: bool,
    /// Does it go on with the states of other replicas?
    #[serde(default)]
    pub rescales: bool,
    /// Whether it supports [`InstallOrder::routes_records`].
    #[serde(default)]
    pub routes_records: bool,
    /// Whether it supports [`InstallOrder::parallelism`].
    #[serde(default)]
    pub runs_in_parallel: bool,
    /// The newest checkpoint of each pipeline on its disk, so that coordinators notice if their state is older.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<(PipelineKey, CheckpointId)>,
}

/// A placement that a worker holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeldPlacement {
    pub pipeline: PipelineKey,
    /// The placement.
    pub epoch: EpochNumber,
    pub phase: Phase,
    /// See [`crate::model::state::Placement::note`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// What a worker does; not replicated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkerMetrics {
    /// Records taken in since the process started, over all pipelines.
    pub events_processed: u64,
    /// Pipelines that run.
    pub pipelines_running: u32,
    /// By pipeline.
    pub pipelines: Arc<[PipelineMetrics]>,
    /// Are those left out, because it was asked to? What was said of them before holds on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_brief: bool,
    /// Why the worker cannot write to its disk, if it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_problem: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<crate::api::types::WorkerMemory>,
}

/// What each pipeline does is told so often, not with every sign of life, where there are more than [`FEW_PIPELINES`]: writing and
/// reading that is most of what a coordinator does.
pub const DETAILS_INTERVAL: Duration = Duration::from_secs(1);

/// See [`DETAILS_INTERVAL`].
pub const FEW_PIPELINES: usize = 32;

impl WorkerMetrics {
    /// Leaves out what each pipeline does.
    pub fn abridge(&mut self) {
        (self.pipelines, self.is_brief) = (Arc::default(), true);
    }

    /// Takes what was left out from what was said before.
    pub fn complete(&mut self, before: Option<&WorkerMetrics>) {
        if std::mem::take(&mut self.is_brief) {
            self.pipelines = before.map(|before| before.pipelines.clone()).unwrap_or_default();
        }
    }
}

/// What a pipeline does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PipelineMetrics {
    pub pipeline: PipelineKey,
    /// Records taken in by this placement.
    pub events_in: u64,
    /// Records put out by it.
    pub events_out: u64,
    /// Dead letters of it: what could not be read, was too late or was refused.
    #[serde(default)]
    pub dead_letters: u64,
    /// What was wrong with the first of those that have the most frequent reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_example: Option<String>,
    /// Its connections.
    pub connectors: Vec<ConnectorHealth>,
    /// The servers that `.enrich` asks. One is connected unless its last requests have failed; that degrades nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<ConnectorHealth>,
    /// Bytes of its last checkpoint, with all that this shares with earlier ones: what its next placement has to read.
    #[serde(default)]
    pub checkpoint_bytes: u64,
    /// What this placement had to read, if nobody had prepared it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredState>,
    /// Earlier versions do not say.
    #[serde(default)]
    pub load: PipelineLoad,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Box<PipelineSpread>>,
}

impl PipelineMetrics {
    /// Its connections, and then the servers that it asks.
    pub fn all_connectors(&self) -> impl Iterator<Item = &ConnectorHealth> {
        self.connectors.iter().chain(&self.requests)
    }
}

/// What a pipeline costs, and how far it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PipelineLoad {
    /// When all its metrics were read, by a clock of its process that never goes back and begins above 0.
    pub at_ms: u64,
    /// The placement that has counted them.
    pub epoch: EpochNumber,
    /// Time that its operators have worked.
    pub busy_us: u64,
    /// How far its event time is behind the time of day; `None`: nothing waits for event time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// What its operators held when that was last measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<u64>,
    /// Unix time and size of the last checkpoint that this placement has stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<(u64, u64)>,
    /// The number of records that this placement has routed, as long as none of them has had the partition key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_without_key: Option<u64>,
}

/// A checkpoint that a placement has begun with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredState {
    /// Its size.
    pub bytes: u64,
    /// Until the pipeline took records, ms.
    pub took_ms: u64,
}

/// The state of one connector of a pipeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorHealth {
    pub connector_name: String,
    pub connector_type: String,
    pub connected: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    pub messages_received: u64,
    /// Counts confirmed messages only.
    #[serde(default)]
    pub messages_sent: u64,
    /// Exactly-once messages that may have been delivered twice.
    #[serde(default)]
    pub messages_maybe_repeated: u64,
    /// How often the broker has lost the input session, and with it the messages that waited there.
    #[serde(default)]
    pub sessions_lost: u64,
    pub seconds_since_last_message: u64,
}

/// From a coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ToAgent {
    /// The worker is registered, and this socket is its life line.
    Welcome {
        cluster: Uuid,
        /// The coordinator that answers.
        node: CoordinatorId,
        /// All coordinators, where a worker may call: `http://host:port`.
        coordinators: Vec<String>,
        /// Time between pings, ms.
        ping_interval_ms: u64,
        /// Can checkpoints be committed here?
        #[serde(default)]
        commits_checkpoints: bool,
    },
    /// The worker may not join; the socket is closed.
    Refused {
        /// `unauthorized`, `foreign_cluster`, `superseded`, `protocol`, `invalid`.
        code: String,
        message: String,
    },
    /// Is the worker there?
    Ping {
        /// A number for the pong.
        number: u64,
        /// May the pong leave out what each pipeline does? Earlier versions do not say, and do not heed it.
        #[serde(default)]
        is_brief: bool,
    },
    /// The coordinator is there.
    Pong {
        /// The ping's number.
        number: u64,
        /// Has it been able to reach a majority within its limit? A worker leaves one that has not.
        has_quorum: bool,
    },
    /// Run this.
    Install(Box<InstallOrder>),
    /// Stop this, if its epoch is not newer.
    Remove {
        pipeline: PipelineKey,
        /// The epoch up to which it is to be gone.
        epoch: EpochNumber,
    },
    /// Stop taking in, finish, and hand the state to another worker.
    Release {
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
        /// Where the REST interface of the successor is reached.
        successor: String,
        /// The key that it asks for.
        api_key: Option<Secret>,
        /// Does the successor begin with the newest checkpoint? Then nothing has to be brought to it.
        #[serde(default)]
        restores: bool,
    },
    /// The worker is about to end, and there is no other one that could take what it runs.
    Alone,
    /// The clients of a request are recorded, or why not.
    Recorded { request: u64, refused: Option<String> },
    /// The answer to a question for the owner.
    Owned { request: u64, verdict: OwnershipVerdict },
    /// The other workers that live and store checkpoints.
    Peers { peers: Vec<PeerWorker> },
    /// What became of stored checkpoints.
    Committed {
        request: u64,
        /// The pipelines whose checkpoints do not count, because others have taken them over; `None`: nobody could decide. Ask again.
        overruled: Option<Vec<PipelineKey>>,
    },
    /// The answer to a question for pipelines that are gone.
    Gone {
        request: u64,
        /// Those that are; none if nobody could tell.
        pipelines: Vec<PipelineKey>,
        /// Of others the last committed checkpoint, if other workers are to have it: this one needs nothing up to it any more.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        outdated: Vec<(PipelineKey, CheckpointId)>,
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
    /// It is.
    Owner,
    /// It was overruled, or the pipeline is gone: stop.
    Superseded,
    /// Nobody could tell: no leader, no majority. Ask again.
    Unknown,
}

/// A worker as another one sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerWorker {
    pub worker: WorkerId,
    /// Where its REST interface is reached.
    pub url: String,
    /// The key that it asks for.
    pub api_key: Option<Secret>,
    /// Is it to stay? One that is being drained gives copies and gets none.
    pub stays: bool,
}

/// The checkpoint that a pipeline goes on from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointSource {
    /// The newest one that is known to count. There may be newer ones that do, if coordinators were away.
    pub id: CheckpointId,
    /// The workers that were to store it. A majority of them has.
    pub copies: Vec<WorkerId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InstallOrder {
    pub pipeline: PipelineKey,
    /// The placement.
    pub epoch: EpochNumber,
    /// What brokers and outputs know the pipeline by.
    pub id: Uuid,
    /// See [`crate::model::state::PipelineState::incarnation`].
    pub incarnation: u64,
    /// Replicas among which records are divided.
    pub replicas: u16,
    /// The field by which they are divided.
    pub partition_key: Option<String>,
    /// Name of the group, for people.
    pub group_name: String,
    /// VPL, for people.
    pub source: Arc<str>,
    /// The plan; connectors of the cluster are in it without their secrets.
    pub plan: Arc<Plan>,
    /// By name, the connectors of the cluster that the plan uses, with all their parameters.
    pub connectors: BTreeMap<String, ConnectorSpec>,
    /// What earlier placements of this incarnation have made at brokers.
    pub clients: BTreeMap<String, ClientSession>,
    /// The last placement that took records, whose state this one goes on with.
    pub last_run: Option<Predecessor>,
    /// The checkpoint that this one goes on from, unless that placement has left a newer state here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointSource>,
    /// Are records divided among the replicas as operators divide their state? Otherwise by a hash of the field as JSON.
    #[serde(default)]
    pub divides_by_bins: bool,
    /// Whether each record is routed after decoding, which implies `divides_by_bins`. Otherwise whole messages are routed.
    #[serde(default)]
    pub routes_records: bool,
    /// The replicas whose state this one goes on with, if there is no checkpoint of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_over: Option<Takeover>,
    /// The topic of the marker at which it ends, for others to go on with its state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_at: Option<String>,
    /// Its state is to be in the memory of the worker alone.
    #[serde(default)]
    pub is_in_memory: bool,
    /// Time between two checkpoints, unless somebody waits for one; `None`: as the worker has it.
    #[serde(default)]
    pub checkpoint_interval: Option<Duration>,
    /// What its state may take as it is stored, in bytes; `None`: what the worker has.
    #[serde(default)]
    pub max_state: Option<u64>,
    #[serde(default)]
    pub parallelism: Parallelism,
    /// Whether its sources stay closed.
    #[serde(default)]
    pub is_paused: bool,
}

/// How a replica goes on with the state of those before it; see [`crate::model::rescaling`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// The topic of the marker behind which it begins.
    pub marker: String,
    /// Their last checkpoints; `None`: they have not ended, and it stands by.
    pub states: Option<Vec<ReplicaCheckpoint>>,
    /// Does it publish the marker when it stands by?
    pub marks: bool,
    /// The field by which they divided records.
    pub partition_key: Option<String>,
}

/// The last checkpoint of a replica that has ended for others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCheckpoint {
    /// The replica.
    pub pipeline: PipelineKey,
    /// Its last placement.
    pub epoch: EpochNumber,
    pub checkpoint: CheckpointSource,
}

impl InstallOrder {
    /// Returns whether it was deployed on a worker directly, so that no coordinator records its clients.
    pub fn is_standalone(&self) -> bool {
        self.id == self.pipeline.group
    }

    /// Does it only make its sessions, and wait for the replicas before it?
    pub fn stands_by(&self) -> bool {
        self.checkpoint.is_none() && self.takes_over.as_ref().is_some_and(|takeover| takeover.states.is_none())
    }
}

/// A placement that took records before another one does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub epoch: EpochNumber,
    pub worker: WorkerId,
    /// That worker keeps the state and can go on with it: who has not got it does not begin without it.
    pub keeps_state: bool,
    /// It has acknowledged only what a checkpoint covers: if there is none, all of its input comes again.
    #[serde(default)]
    pub acknowledges_late: bool,
}
