//! The interface between the agent and the engine, which runs pipelines.
//!
//! No call waits: an order starts something, and an [`EngineEvent`] reports the outcome.
//!
//! Invariants that an engine keeps:
//! - It runs a pipeline at most once.
//! - It refuses an order with an epoch older than one already seen for the pipeline.
//! - It connects to a broker, and uses the connection after CONNACK, only when the [`OwnershipCheck`] has said that
//!   this placement is the owner.

use super::copies::{CopyStore, Segment, SegmentId};
use super::peer_links::PeerLinks;
use crate::api::types::ConnectorTest;
use crate::model::ids::{EpochNumber, PipelineKey, WorkerId};
use crate::model::spec::ConnectorSpec;
use crate::model::state::{CheckpointId, ClientSession, Phase, Tombstone};
use crate::seams::{BoxStream, Pending};
use crate::wire::{InstallOrder, OwnershipVerdict, WorkerMetrics};
use bytes::Bytes;
use serde_json::{Map, Value};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// What to run, and the check that this worker still owns it.
#[derive(Clone)]
pub struct Assignment {
    pub order: Arc<InstallOrder>,
    /// The state to begin with, as [`EngineEvent::Released`] gave it, or as it was stored.
    pub state: Option<CheckpointContent>,
    /// What was taken over of it before. Then segments that it has may be missing in the state.
    pub prepared: Option<PreparedPlacement>,
    /// Whom to ask before connections are made and used.
    pub ownership: Arc<dyn OwnershipCheck>,
    /// Where its checkpoints go; `None`: its state is in memory alone.
    pub checkpoints: Option<Arc<dyn CheckpointKeeper>>,
}

/// Stores checkpoints so that a pipeline goes on elsewhere when this worker dies.
pub trait CheckpointKeeper: Send + Sync {
    /// Stores one. All outputs up to it are confirmed; input up to it is acknowledged only when it is committed.
    fn keep(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        content: CheckpointContent,
    ) -> Pending<'static, CheckpointOutcome>;

    /// The object store that takes them; `None`: the disks of workers do.
    fn object_store(&self) -> Option<&WorkerId> {
        None
    }

    /// The minimum time between two checkpoints of a pipeline.
    fn min_interval(&self) -> Duration {
        Duration::ZERO
    }
}

/// What is in a checkpoint. Put together it is a [`Assignment::state`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointContent {
    /// What it begins with, by the hashes of its parts, and those parts that no checkpoint had before.
    pub segments: Vec<(SegmentId, Option<Bytes>)>,
    pub rest: Bytes,
}

impl From<Arc<[u8]>> for CheckpointContent {
    fn from(state: Arc<[u8]>) -> CheckpointContent {
        CheckpointContent { segments: Vec::new(), rest: Bytes::from_owner(state) }
    }
}

impl CheckpointContent {
    /// Its size, as far as it is there.
    pub fn size(&self) -> u64 {
        let segments = self.segments.iter().filter_map(|(_, bytes)| bytes.as_ref());
        segments.chain([&self.rest]).map(|bytes| bytes.len() as u64).sum()
    }

    /// Its bytes, as far as they are there.
    pub fn whole(&self) -> Vec<u8> {
        let parts = self.segments.iter().filter_map(|(_, bytes)| bytes.as_deref()).chain([&self.rest[..]]);
        parts.collect::<Vec<_>>().concat()
    }

    /// Puts its segments on a disk. What cannot be written is said; checkpoints that name it say that they lack it.
    pub async fn store_segments(&self, store: &CopyStore) {
        for (id, bytes) in self.segments.iter().filter_map(|(id, bytes)| Some((*id, bytes.clone()?))) {
            if let Err(error) = store.store_segment(Segment { id, bytes }).await {
                tracing::error!(%error, "cannot store a checkpoint segment on this worker");
            }
        }
    }
}

/// A state that an engine has taken over for a placement that is to come.
#[derive(Clone, Debug)]
pub struct PreparedPlacement {
    /// What it is for.
    pub order: Arc<InstallOrder>,
    /// What is not needed again of the checkpoint that it was, in order.
    pub segments: Arc<Vec<SegmentId>>,
    /// For the engine.
    pub state: Arc<dyn Any + Send + Sync>,
}

/// What one of several replicas begins with of the states that others have left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedistributedContent {
    /// The chunk that it stands behind.
    pub chunk: u64,
    pub content: CheckpointContent,
    /// What was lost of it, for people, if something was.
    pub note: Option<String>,
}

/// What became of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointOutcome {
    /// The next placement begins with it, or with a newer one.
    Committed,
    /// Another placement has taken the pipeline over: this one is to end.
    Overruled,
    /// It could not be stored: why.
    Failed(String),
}

/// Says whether a placement is the newest one of its pipeline.
pub trait OwnershipCheck: Send + Sync {
    /// Asks a coordinator, which answers after a linearizable read. [`OwnershipVerdict::Unknown`] when none can tell within about a
    /// second: ask again.
    fn owner(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Pending<'static, OwnershipVerdict>;
}

/// How a pipeline is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// Its intake stops, what is in flight is finished and acknowledged, then its connections close; sessions stay at brokers.
    Graceful,
    /// Its connections are cut; what was not acknowledged comes again to its successor.
    Now,
}

/// What an engine reports to the agent.
#[derive(Clone, Debug, PartialEq)]
pub enum EngineEvent {
    /// A placement is in another phase.
    Phase {
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
        phase: Phase,
    },
    /// A pipeline is gone, with its connections; by an order, or because the ownership check said that it was superseded.
    Stopped {
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
    },
    /// The outcome of [`Engine::release`]. Either the pipeline has stopped and this is its state
    /// ([`EngineEvent::Stopped`] follows), or there is none for this reason, and the pipeline keeps running.
    Released {
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
        state: Result<ReleasedState, String>,
    },
    /// All that follows in the sessions of a pipeline is for other replicas, which wait for its state.
    AtMarker {
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
    },
    /// The brokers have confirmed the subscriptions of a placement. These are all the sessions and filters that it needs.
    Subscribed {
        pipeline: PipelineKey,
        epoch: EpochNumber,
        clients: BTreeMap<String, ClientSession>,
        /// Whether it has drained other sessions, and has to restart once they are no longer recorded.
        restarts: bool,
    },
    /// What a placement has taken over of the state that it began with, if that is not all of it.
    Noted {
        pipeline: PipelineKey,
        /// The placement.
        epoch: EpochNumber,
        /// It, for people.
        note: String,
    },
    /// A session is gone at its broker, or could not be removed so far.
    SessionRemoved {
        /// Its name.
        session: String,
        result: Result<(), String>,
    },
}

/// The state of a pipeline that has ended to go on elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleasedState {
    /// Nobody else has it.
    Carried(Arc<[u8]>),
    /// It is in this checkpoint, which is committed.
    Committed(CheckpointId),
}

/// An event from outside, or one that a pipeline put out.
#[derive(Clone, Debug, PartialEq)]
pub struct InjectedRecord {
    pub event_type: String,
    pub fields: Map<String, Value>,
}

/// Why an order was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refused {
    /// A newer placement is known.
    OldEpoch {
        /// The one of the order.
        given: EpochNumber,
        /// The newest one seen.
        newest: EpochNumber,
    },
    /// There is no such pipeline.
    Unknown(PipelineKey),
    /// It cannot be started, or does not take this: why, for people.
    Cannot(String),
    /// It wants more than programs may use on this worker: what, for people.
    NotAllowed(String),
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refused::OldEpoch { given, newest } => {
                write!(f, "epoch {given} is stale: epoch {newest} has already been seen")
            }
            Refused::Unknown(pipeline) => write!(f, "there is no pipeline {pipeline}"),
            Refused::Cannot(reason) | Refused::NotAllowed(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Refused {}

/// Runs pipelines.
pub trait Engine: Send + Sync {
    /// Where events go from now on. Called once, before anything else.
    fn listen(&self, hook: Box<dyn Fn(EngineEvent) + Send + Sync>);

    /// Tells it how to reach other workers. Called once, before any order.
    fn join_cluster(&self, _peers: PeerLinks) {}

    /// Takes a connection that another worker has opened with [`PeerLinks::connect`].
    fn accept_link(&self, _stream: BoxStream) {}

    /// Returns the number of pipelines that are placed on other workers and computed here as well.
    fn secondaries(&self) -> usize {
        0
    }

    /// The sessions that a pipeline makes at brokers, by client id. Fails on what could not be started either.
    fn clients(&self, order: &InstallOrder) -> Result<BTreeMap<String, ClientSession>, Refused>;

    /// Takes over the state of a pipeline that is to come here, where an engine gains something by that.
    fn prepare(
        &self,
        _order: Arc<InstallOrder>,
        _state: CheckpointContent,
    ) -> Pending<'static, Result<Option<PreparedPlacement>, Refused>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Takes the part that is for the pipeline of an order out of the states that other replicas have left, by their numbers. `None`:
    /// there is nothing.
    fn redistribute(
        &self,
        _order: Arc<InstallOrder>,
        _states: BTreeMap<u16, CheckpointContent>,
    ) -> Pending<'static, Result<Option<RedistributedContent>, Refused>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Starts a pipeline. One with an older epoch is cut first; with the same epoch nothing changes.
    fn install(&self, assignment: Assignment) -> Result<(), Refused>;

    /// Ends a pipeline whose epoch is not newer.
    fn stop(&self, pipeline: &PipelineKey, epoch: EpochNumber, ending: StopMode) -> Result<(), Refused>;

    /// Ends a pipeline gracefully and keeps its state for its successor.
    fn release(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Result<(), Refused>;

    /// Removes the session of this name ([`crate::model::names::session`]) at its broker. One that has
    /// [moved](Tombstone::moved) is left alone if somebody comes for it.
    fn remove_session(&self, session: &str, tombstone: &Tombstone);

    /// Connects to the server of a connector, without reading or writing data. Fails if the test cannot be run.
    fn test_connector(&self, _connector: ConnectorSpec) -> Pending<'static, Result<ConnectorTest, Refused>> {
        Box::pin(std::future::ready(Err(Refused::Cannot("this worker cannot test connectors".into()))))
    }

    /// What all pipelines do.
    fn metrics(&self) -> WorkerMetrics;

    /// Returns why the worker cannot write to its disk, if it cannot.
    fn disk_problem(&self) -> Option<String> {
        None
    }

    /// What became of a pipeline; `None`: it is gone.
    fn phase(&self, pipeline: &PipelineKey) -> Option<Phase>;

    /// Lets events in as if they had come from a source; gives what the pipeline put out for them.
    fn inject(
        &self,
        pipeline: &PipelineKey,
        events: Vec<InjectedRecord>,
    ) -> Pending<'static, Result<Vec<InjectedRecord>, Refused>>;
}
