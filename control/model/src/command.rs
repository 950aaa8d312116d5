//! The commands that change the cluster state.
//!
//! Commands carry their timestamp and all generated IDs, so applying them needs neither a clock nor randomness. A
//! command that depends on observed state (an instance, epoch or revision) includes it, and is rejected if it has
//! changed.

use crate::ids::{CoordinatorId, EpochNumber, PipelineKey, Uuid, WorkerId};
use crate::scaling::ScalingPolicy;
use crate::secret::Secret;
use crate::spec::{ConnectorSpec, GroupSpec};
use crate::state::{
    Admission, Capacity, CheckpointId, ClientSession, MigrationReason, Phase, ProgramFacts, ServerZone, WorkerStatus,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A timestamped change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ModelCommand {
    /// The Unix time at which the command was issued.
    pub at_ms: u64,
    pub change: Change,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Sets the cluster ID. Rejected if a different one is set.
    Form {
        cluster: Uuid,
    },
    /// Sets or removes a coordinator's address.
    Coordinator {
        node: CoordinatorId,
        /// `http://host:port`, or `None` if it has left the cluster.
        address: Option<String>,
    },
    /// Registers a worker. A new instance supersedes the known one, whose placements must then be renewed or moved.
    Register {
        worker: WorkerId,
        /// The base URL of its REST API.
        address: String,
        /// The key that its API requires.
        api_key: Option<Secret>,
        instance: Uuid,
        /// See [`crate::state::WorkerRecord::protocol`].
        protocol: u16,
        capacity: Capacity,
        /// With `None`, a known worker keeps its zone.
        zone: Option<ServerZone>,
    },
    /// A worker's status has changed.
    WorkerStatus {
        worker: WorkerId,
        /// The command is rejected if another instance is registered.
        instance: Uuid,
        status: WorkerStatus,
        reason: Option<String>,
        /// Moves that are applied with the status change, so that a failover takes one consensus round.
        moves: Vec<Relocation>,
    },
    /// A worker is shutting down, so its pipelines are migrated while it is still alive.
    Leave {
        worker: WorkerId,
        /// The command is rejected if another instance is registered.
        instance: Uuid,
    },
    /// Removes a worker and the placements on it.
    Deregister {
        worker: WorkerId,
    },
    /// Creates a connector, or updates it if `replace` is set.
    PutConnector {
        spec: ConnectorSpec,
        replace: bool,
    },
    /// Removes a connector. Rejected while a group uses it.
    RemoveConnector {
        name: String,
    },
    Deploy(Box<Deployment>),
    /// Removes old incarnations once the new ones are running. Rejected for a newest incarnation.
    Retire {
        pipelines: Vec<PipelineKey>,
    },
    /// Replaces the keyed replicas of a pipeline by one pipeline on as many workers. Coordinators of 0.5.0 cannot read it.
    MergeReplicas {
        group: Uuid,
        pipeline: Arc<str>,
    },
    /// Deletes a group with its pipelines.
    Delete {
        group: Uuid,
    },
    /// Places pipelines on workers.
    Place {
        /// Applied independently: a rejected move does not block the others.
        moves: Vec<Relocation>,
    },
    /// Starts a planned migration of a stateful pipeline. The placement changes once the state is handed over.
    Release {
        pipeline: PipelineKey,
        /// The epoch that the issuer observed. The command is rejected if a newer one exists.
        seen: EpochNumber,
        /// The target worker.
        to: WorkerId,
        /// The migration ID.
        migration: Uuid,
        reason: MigrationReason,
    },
    /// Marks a migration as failed.
    FailMigration {
        migration: Uuid,
        reason: String,
    },
    /// A worker reports the phase of a placement.
    Report {
        pipeline: PipelineKey,
        /// Must be the current epoch.
        epoch: EpochNumber,
        /// The reporting worker.
        worker: WorkerId,
        phase: Phase,
        /// A note on lost state, or `None` if the previous state was fully restored.
        note: Option<String>,
    },
    /// Records the broker sessions that a pipeline is about to create. Its earlier sessions that are not listed become
    /// tombstones.
    Clients {
        pipeline: PipelineKey,
        /// Must be the current epoch.
        epoch: EpochNumber,
        /// By client id.
        clients: BTreeMap<String, ClientSession>,
    },
    /// Deletes the tombstones of sessions that were removed from their brokers.
    Buried {
        sessions: Vec<String>,
    },
    /// Prunes old finished migrations.
    ForgetMigrations {
        /// Migrations that ended before this Unix time are pruned.
        before_ms: u64,
    },
    /// Marks the rebalance after a worker join as done or unnecessary.
    Rebalanced,
    /// Commits checkpoints that a worker has stored. Each is accepted if its placement is the pipeline's newest one to
    /// have run, and no other placement can have started without it.
    Checkpoints {
        worker: WorkerId,
        instance: Uuid,
        checkpoints: Vec<NewCheckpoint>,
    },
    /// A worker has seen placements that the state lacks. Issued only after coordinators were restored from a backup.
    CatchUp {
        worker: WorkerId,
        seen: Vec<SeenPlacement>,
    },
    /// See [`crate::state::AuditRecord`].
    Audit {
        key: String,
        address: String,
        action: String,
    },
    /// Sets or removes the scaling policy.
    Scaling {
        policy: Option<Arc<ScalingPolicy>>,
    },
    /// Raises [`crate::state::ClusterState::protocol`].
    Protocol {
        protocol: u16,
    },
    /// Records the secondaries that a placement runs on, or restarts it on others.
    Secondaries {
        pipeline: PipelineKey,
        seen: EpochNumber,
        workers: Vec<WorkerId>,
        restarts: bool,
    },
    /// Sets or removes the zone of a registered worker.
    WorkerZone {
        worker: WorkerId,
        zone: Option<ServerZone>,
    },
    CoordinatorZone {
        node: CoordinatorId,
        zone: Option<ServerZone>,
    },
    /// See [`crate::state::CoordinatorRecord::admission`].
    Admission {
        node: CoordinatorId,
        admission: Admission,
    },
}

/// Deploys or updates a group and changes its connectors, entirely or not at all. Initial placements are chosen when it
/// is applied, so that concurrent deployments through different coordinators are still spread over the workers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    /// The ID to use if the group is new.
    pub id: Uuid,
    pub spec: GroupSpec,
    /// The compiler's findings, by pipeline name.
    pub facts: BTreeMap<Arc<str>, ProgramFacts>,
    /// Whether to update an existing group of the same name.
    pub replace: bool,
    /// The group revision that the issuer validated against, or 0 for a new group. The command is rejected if it has
    /// changed.
    pub seen: Option<u64>,
    /// The pipelines whose new replicas inherit the state of the previous ones. Only 0.5.0 and earlier set it.
    pub rescaled: BTreeSet<Arc<str>>,
    /// See [`crate::state::PipelineState::routes_records`].
    pub routes_records: bool,
    pub extras: DeploymentExtras,
}

impl Deployment {
    /// Returns the deployment of a new group.
    pub fn new(id: Uuid, spec: GroupSpec, facts: BTreeMap<Arc<str>, ProgramFacts>) -> Deployment {
        Deployment {
            id,
            spec,
            facts,
            replace: false,
            seen: None,
            rescaled: BTreeSet::new(),
            routes_records: false,
            extras: DeploymentExtras::default(),
        }
    }
}

impl From<Deployment> for Change {
    fn from(deployment: Deployment) -> Change {
        Change::Deploy(Box::new(deployment))
    }
}

/// What a [`Deployment`] does besides deploying.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeploymentExtras {
    /// The connectors to create or replace first.
    pub connectors: Vec<ConnectorSpec>,
    /// The connectors to remove afterwards, unless they are in use.
    pub obsolete: Vec<String>,
    /// See [`crate::state::PipelineGroup::resource`].
    pub resource: Option<String>,
    /// Whether the scaling policy has issued it, so that it adds no revision to the history.
    pub is_automatic: bool,
    /// Whether the deployment is only checked, and never submitted.
    #[serde(skip)]
    pub is_dry_run: bool,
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

/// A stored checkpoint to commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCheckpoint {
    pub pipeline: PipelineKey,
    pub id: CheckpointId,
    /// See [`crate::state::CommittedCheckpoint::copies`].
    pub copies: Vec<WorkerId>,
    pub bytes: u64,
}

/// A new placement for a pipeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Relocation {
    pub pipeline: PipelineKey,
    /// The epoch that the issuer observed. The move is rejected if a newer one exists.
    pub seen: EpochNumber,
    /// The target worker, or `None` to leave the pipeline unplaced.
    pub to: Option<WorkerId>,
    /// The ID and reason, if the move is a migration.
    pub migration: Option<(Uuid, MigrationReason)>,
}

/// The result of applying a command. Coordinators send it without field names, so new variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CommandOutcome {
    /// It has changed the state.
    Applied,
    /// A group was stored, or was there already with the same content.
    Group {
        id: Uuid,
        /// Whether an identical group already existed.
        existed: bool,
    },
    /// The command was a no-op.
    Unchanged,
    /// The command was rejected and changed nothing.
    Refused(CommandRefusal),
    /// The checkpoints were committed, except for those of the listed pipelines, whose placements were superseded.
    Checkpoints { overruled: Vec<PipelineKey> },
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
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
        /// The registered instance.
        known: Uuid,
    },
    /// A newer placement is known.
    #[error("epoch {given} is stale: the newest is {newest}")]
    OldEpoch {
        /// The epoch in the command.
        given: EpochNumber,
        newest: EpochNumber,
    },
    /// This instance was drained. A new instance with the same name may register.
    #[error("this process of worker {0} was drained: start a new one")]
    Drained(WorkerId),
    /// There is no such active migration.
    #[error("there is no migration {0} in progress")]
    UnknownMigration(Uuid),
    #[error("worker {0} cannot accept pipelines: it is not ready, is full, or is only monitored")]
    NoTarget(WorkerId),
    /// The name is taken by something with other content.
    #[error("{0} already exists with different content: replace it, or choose another name")]
    NameTaken(String),
    /// Groups still use the connector.
    #[error("connector {connector} is used by {}: change them first", by.join(", "))]
    InUse {
        connector: String,
        /// The group names.
        by: Vec<String>,
    },
    /// The cluster already has an ID.
    #[error("the cluster has already formed, with id {0}")]
    Formed(Uuid),
    /// Any other error, with a message.
    #[error("{0}")]
    Invalid(String),
    /// The group has changed since the issuer read it.
    #[error("group {0} was changed concurrently: deploy it again")]
    ChangedMeanwhile(String),
    #[error("worker {0} runs an earlier release than the one that this pipeline has run on: upgrade it first")]
    EarlierRelease(WorkerId),
}
