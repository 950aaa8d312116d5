//! Everything that can happen to the state of a cluster.
//!
//! Commands carry the time at which they were made and every id that was drawn for them, so that applying them needs neither
//! a clock nor randomness. Those that depend on what their maker saw name it (an instance, an epoch, a revision), and are
//! refused when that is no longer so.

use super::ids::{CoordinatorId, EpochNumber, PipelineKey, Uuid, WorkerId};
use super::scaling::ScalingPolicy;
use super::secret::Secret;
use super::settings::GroupSettings;
use super::spec::{ConnectorSpec, GroupSpec};
use super::state::{Capacity, CheckpointId, ClientSession, MigrationReason, Phase, ProgramFacts, WorkerStatus};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A change that is asked for, and when.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ModelCommand {
    /// Unix time at which it was made.
    pub at_ms: u64,
    pub change: Change,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// The cluster gets its identity. Refused if it has one.
    Form {
        /// The identity.
        cluster: Uuid,
    },
    /// A coordinator is reached at this address.
    Coordinator {
        /// Its number.
        node: CoordinatorId,
        /// `http://host:port`; `None`: it is not a member any more.
        address: Option<String>,
    },
    /// A worker has called. An instance other than the known one supersedes it: its placements are to be confirmed or moved.
    Register {
        /// Its name.
        worker: WorkerId,
        /// Where its REST interface is reached.
        address: String,
        /// The key that it asks for.
        api_key: Option<Secret>,
        /// Its process.
        instance: Uuid,
        /// Version of our protocol that it speaks; 0: none, so it gets no pipelines.
        protocol: u16,
        /// What it can carry.
        capacity: Capacity,
    },
    /// A worker's status has changed.
    WorkerStatus {
        /// Its name.
        worker: WorkerId,
        /// The process that is meant; refused for another.
        instance: Uuid,
        /// The new status.
        status: WorkerStatus,
        reason: Option<String>,
        /// What is decided together with it, so that losing a worker costs one round.
        moves: Vec<Relocation>,
    },
    /// The process of a worker is about to end: what runs there is moved away while it lives.
    Leave {
        /// Its name.
        worker: WorkerId,
        /// The process that is meant; refused for another.
        instance: Uuid,
    },
    /// A worker is forgotten; what is placed there loses its placement.
    Deregister {
        /// Its name.
        worker: WorkerId,
    },
    /// A connector is stored: new, or changed if `replace`.
    PutConnector {
        /// What to store.
        spec: ConnectorSpec,
        /// Change one that is there.
        replace: bool,
    },
    /// A connector is removed. Refused while a group names it.
    RemoveConnector { name: String },
    /// A group is deployed, or changed to this spec if `replace`. Its first placements are decided when it is applied, so that
    /// groups that are deployed at the same time through several coordinators are spread.
    Deploy {
        /// Id for it, if it is new.
        id: Uuid,
        spec: GroupSpec,
        /// Change the group of that name.
        replace: bool,
        /// By pipeline name, what compiling has found.
        facts: BTreeMap<Arc<str>, ProgramFacts>,
    },
    /// Pipelines of old incarnations end, because the new ones take records. Refused for others.
    Retire {
        /// Those that end.
        pipelines: Vec<PipelineKey>,
    },
    /// A group and everything of it is to go.
    Delete { group: Uuid },
    /// Pipelines get placements.
    Place {
        /// Each by itself: one that was overruled does not hold the others back.
        moves: Vec<Relocation>,
    },
    /// A planned move of a pipeline whose state is to go with it begins; the placement changes when the state has arrived.
    Release {
        pipeline: PipelineKey,
        /// The newest epoch that its maker saw; refused if there is a newer one.
        seen: EpochNumber,
        /// Where it is to run.
        to: WorkerId,
        /// Its number as a migration.
        migration: Uuid,
        /// What the move is for.
        reason: MigrationReason,
    },
    /// A migration has ended without its move.
    FailMigration { migration: Uuid, reason: String },
    /// A worker says what became of a placement.
    Report {
        pipeline: PipelineKey,
        /// The placement; refused for another.
        epoch: EpochNumber,
        /// The worker that says it.
        worker: WorkerId,
        phase: Phase,
        /// What became of the state that was there before; `None`: all of it goes on.
        note: Option<String>,
    },
    /// A pipeline is about to make these sessions at brokers. Those that it made before and no longer names are to be removed.
    Clients {
        pipeline: PipelineKey,
        /// The placement; refused for another.
        epoch: EpochNumber,
        /// By client id.
        clients: BTreeMap<String, ClientSession>,
    },
    /// Sessions of tombstones are removed at their brokers.
    Buried {
        /// Their names.
        sessions: Vec<String>,
    },
    /// Moves that ended long ago are forgotten.
    ForgetMigrations {
        /// Those that ended before this Unix time.
        before_ms: u64,
    },
    /// Pipelines were spread over newcomers, or need not be.
    Rebalanced,
    /// A worker has stored checkpoints. Each counts if its placement is the newest one of its pipeline that took records, and
    /// nobody else can have begun without it.
    Checkpoints {
        worker: WorkerId,
        /// Its process.
        instance: Uuid,
        checkpoints: Vec<NewCheckpoint>,
    },
    /// A group is changed, and some of its pipelines, which get other replicas, go on with the state of those before them.
    Rescale {
        /// Id for the group, if it is gone.
        id: Uuid,
        spec: GroupSpec,
        /// By pipeline name, what compiling has found.
        facts: BTreeMap<Arc<str>, ProgramFacts>,
        /// The names of these pipelines.
        pipelines: BTreeSet<Arc<str>>,
    },
    /// As [`Change::Deploy`], of a group that has settings, or had some.
    DeployWithSettings {
        /// Id for it, if it is new.
        id: Uuid,
        spec: GroupSpec,
        /// Change the group of that name.
        replace: bool,
        /// By pipeline name, what compiling has found.
        facts: BTreeMap<Arc<str>, ProgramFacts>,
        /// By pipeline name, those that have settings.
        settings: GroupSettings,
        /// See [`Change::Rescale`].
        rescaled: BTreeSet<Arc<str>>,
        /// The revision of the group that its maker saw, and compared with this one; 0: there was none. Refused for another.
        seen: u64,
    },
    /// Like [`Change::DeployWithSettings`], and the keyed replicas that it creates route each record after decoding.
    DeployWithRecordRouting {
        id: Uuid,
        spec: GroupSpec,
        replace: bool,
        facts: BTreeMap<Arc<str>, ProgramFacts>,
        settings: GroupSettings,
        rescaled: BTreeSet<Arc<str>>,
        seen: u64,
    },
    /// A worker has seen placements that the state lacks. Issued only after coordinators were restored from a backup.
    CatchUp { worker: WorkerId, seen: Vec<SeenPlacement> },
    /// See [`super::history::AuditRecord`]. Coordinators before 0.3.0 cannot read it.
    Audit { key: String, address: String, action: String },
    /// Sets or removes the scaling policy. Coordinators before 0.3.0 cannot read it.
    Scaling { policy: Option<Arc<ScalingPolicy>> },
}

/// The newest placement of a pipeline that a worker knows of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenPlacement {
    pub pipeline: PipelineKey,
    pub epoch: EpochNumber,
    /// Whether the worker's current process was ordered to run it.
    pub is_running: bool,
    /// The pipeline's newest checkpoint on the worker's disk.
    pub checkpoint: Option<CheckpointId>,
}

/// A checkpoint that is stored and is to count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCheckpoint {
    pub pipeline: PipelineKey,
    pub id: CheckpointId,
    /// See [`super::state::CommittedCheckpoint::copies`].
    pub copies: Vec<WorkerId>,
    /// Its size.
    pub bytes: u64,
}

/// A pipeline gets a new placement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Relocation {
    pub pipeline: PipelineKey,
    /// The newest epoch that its maker saw; refused if there is a newer one.
    pub seen: EpochNumber,
    /// Where it is to run; `None`: nowhere.
    pub to: Option<WorkerId>,
    /// Its number as a migration and why, if it is one.
    pub migration: Option<(Uuid, MigrationReason)>,
}

/// What became of a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CommandOutcome {
    /// It has changed the state.
    Applied,
    /// A group was stored, or was there already with the same content.
    Group {
        id: Uuid,
        /// Was it there already?
        existed: bool,
    },
    /// The state has it already.
    Unchanged,
    /// It did not fit the state and has changed nothing.
    Refused(CommandRefusal),
    /// Checkpoints count, but for those of these pipelines, which others have taken over.
    Checkpoints { overruled: Vec<PipelineKey> },
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CommandRefusal {
    /// There is no such worker.
    #[error("there is no worker {0}")]
    UnknownWorker(WorkerId),
    /// There is no such group.
    #[error("there is no pipeline group {0}")]
    UnknownGroup(Uuid),
    /// There is no such pipeline.
    #[error("there is no pipeline {0}")]
    UnknownPipeline(PipelineKey),
    /// There is no such connector.
    #[error("there is no connector {0}")]
    UnknownConnector(String),
    /// Another process of that worker is known.
    #[error("another process of that worker is registered: {known}")]
    OtherInstance {
        /// The one that is known.
        known: Uuid,
    },
    /// A newer placement is known.
    #[error("epoch {given} is stale: the newest is {newest}")]
    OldEpoch {
        /// The one that was named.
        given: EpochNumber,
        newest: EpochNumber,
    },
    /// This process was drained; a new one of the same name is welcome.
    #[error("this process of worker {0} was drained: start a new one")]
    Drained(WorkerId),
    /// There is no such migration that has not ended.
    #[error("there is no migration {0} in progress")]
    UnknownMigration(Uuid),
    /// The worker cannot be given pipelines: it is not ready, is full, or does not speak the protocol.
    #[error("worker {0} cannot accept pipelines: it is not ready, is full, or does not support the protocol")]
    NoTarget(WorkerId),
    /// The name is taken by something with other content.
    #[error("{0} already exists with different content: replace it, or choose another name")]
    NameTaken(String),
    /// Groups name the connector.
    #[error("connector {connector} is used by {}: change them first", by.join(", "))]
    InUse {
        connector: String,
        /// Their names.
        by: Vec<String>,
    },
    /// The cluster has an identity.
    #[error("the cluster has already formed, with id {0}")]
    Formed(Uuid),
    /// Anything else, in words.
    #[error("{0}")]
    Invalid(String),
    /// The group is not the one that its maker saw.
    #[error("group {0} was changed concurrently: deploy it again")]
    ChangedMeanwhile(String),
}
