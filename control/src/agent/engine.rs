//! The interface between the agent and the engine, which runs pipelines.
//!
//! No call waits: an order starts something, and an [`EngineEvent`] reports the outcome.
//!
//! Invariants that an engine keeps:
//! - It runs a pipeline at most once.
//! - It refuses an order with an epoch older than one already seen for the pipeline.
//! - It connects to a broker, and uses the connection after CONNACK, only when the [`OwnershipCheck`] has confirmed that
//!   this placement is the owner.

use super::copies::CopyWatch;
use super::copies::{CheckpointRole, CopyStore, Segment, SegmentId, SegmentSource, SpilledSegments};
use super::peer_links::PeerLinks;
use crate::api::types::{ConnectorTest, RefusedEvent};
use crate::model::ids::{EpochNumber, PipelineKey, WorkerId};
use crate::model::spec::ConnectorSpec;
use crate::model::state::{CheckpointId, ClientSession, Phase, Tombstone};
use crate::seams::{BoxStream, Pending};
use crate::wire::{InstallOrder, OwnershipVerdict, WorkerMetrics};
use bytes::Bytes;
use serde_json::{Map, Value};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Why a release is refused while the last checkpoint is being read. That can take long, and needs no intervention.
pub const STILL_VERIFYING: &str = "its checkpoint is still being verified";

/// What to run, and the check that this worker still owns it.
#[derive(Clone)]
pub struct Assignment {
    pub order: Arc<InstallOrder>,
    /// The initial state, from [`EngineEvent::Released`] or from storage.
    pub state: Option<CheckpointContent>,
    /// The part of the state that was preloaded. Its segments may be omitted from `state`.
    pub prepared: Option<PreparedPlacement>,
    /// Checked before connections are opened and used.
    pub ownership: Arc<dyn OwnershipCheck>,
    /// The checkpoint storage. With `None`, the state is only in memory.
    pub checkpoints: Option<Arc<dyn CheckpointKeeper>>,
}

/// Stores checkpoints so that a pipeline can resume elsewhere when this worker dies.
pub trait CheckpointKeeper: Send + Sync {
    /// Stores a checkpoint. All outputs up to it are confirmed; input up to it is acknowledged only after the commit.
    fn keep(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        content: CheckpointContent,
    ) -> Pending<'static, CheckpointOutcome>;

    /// Returns where the spilled segments of a pipeline's stored checkpoints can be read.
    fn segments(&self, _pipeline: &PipelineKey) -> Option<Arc<dyn SegmentSource>> {
        None
    }

    /// Returns the object store for checkpoints, or `None` if they go to the workers' disks.
    fn object_store(&self) -> Option<&WorkerId> {
        None
    }

    /// The minimum time between two checkpoints of a pipeline.
    fn min_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn watch(&self, _pipeline: &PipelineKey) -> Arc<CopyWatch> {
        Arc::default()
    }

    /// Returns why a holder cannot store checkpoints.
    fn error(&self, _holder: &WorkerId) -> Option<String> {
        None
    }
}

/// The content of a checkpoint. Its concatenated parts form an [`Assignment::state`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointContent {
    /// The leading segments by hash, with the bytes of those that no earlier checkpoint had.
    pub segments: Vec<(SegmentId, Option<Bytes>)>,
    pub rest: Bytes,
    /// Further segments that the content refers to.
    pub spilled: Option<SpilledSegments>,
    pub role: CheckpointRole,
}

impl From<Arc<[u8]>> for CheckpointContent {
    fn from(state: Arc<[u8]>) -> CheckpointContent {
        Bytes::from_owner(state).into()
    }
}

impl From<Bytes> for CheckpointContent {
    fn from(rest: Bytes) -> CheckpointContent {
        CheckpointContent { segments: Vec::new(), rest, spilled: None, role: CheckpointRole::Whole }
    }
}

impl CheckpointContent {
    /// Returns the size of the parts that are present.
    pub fn size(&self) -> u64 {
        let segments = self.segments.iter().filter_map(|(_, bytes)| bytes.as_ref());
        segments.chain([&self.rest]).map(|bytes| bytes.len() as u64).sum()
    }

    /// Concatenates the parts that are present.
    pub fn whole(&self) -> Vec<u8> {
        let parts = self.segments.iter().filter_map(|(_, bytes)| bytes.as_deref()).chain([&self.rest[..]]);
        parts.collect::<Vec<_>>().concat()
    }

    /// Writes the segments to disk. Errors are only logged; a later checkpoint finds the segment missing.
    pub async fn store_segments(&self, store: &CopyStore) {
        for (id, bytes) in self.segments.iter().filter_map(|(id, bytes)| Some((*id, bytes.clone()?))) {
            if let Err(error) = store.store_segment(Segment { id, bytes }).await {
                tracing::error!(%error, "cannot store a checkpoint segment on this worker");
            }
        }
    }
}

/// State that an engine has preloaded for an upcoming placement.
#[derive(Clone, Debug)]
pub struct PreparedPlacement {
    /// The order that it was prepared for.
    pub order: Arc<InstallOrder>,
    /// The segments that are already loaded, in order.
    pub segments: Arc<Vec<SegmentId>>,
    /// Opaque engine state.
    pub state: Arc<dyn Any + Send + Sync>,
}

/// One replica's share of the state that earlier replicas have left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedistributedContent {
    /// The last chunk that the state covers.
    pub chunk: u64,
    pub content: CheckpointContent,
    /// A human-readable note on any lost state.
    pub note: Option<String>,
}

/// The result of storing a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointOutcome {
    /// The next placement starts from this checkpoint or a newer one.
    Committed,
    /// Another placement has taken over the pipeline, so this one must stop.
    Overruled,
    /// The checkpoint could not be stored, for the given reason.
    Failed(String),
}

/// Checks whether a placement is the newest one of its pipeline.
pub trait OwnershipCheck: Send + Sync {
    /// Queries a coordinator, which performs a linearizable read. Returns [`OwnershipVerdict::Unknown`] if there is no
    /// result within about a second; the caller should then retry.
    fn owner(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Pending<'static, OwnershipVerdict>;
}

/// How to stop a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// Stops the intake, finishes and acknowledges in-flight input, and closes the connections. Broker sessions are
    /// kept.
    Graceful,
    /// Closes the connections immediately. Unacknowledged input is redelivered to the successor.
    Now,
}

/// An event that the engine reports to the agent.
#[derive(Clone, Debug, PartialEq)]
pub enum EngineEvent {
    /// A placement has changed phase.
    Phase { pipeline: PipelineKey, epoch: EpochNumber, phase: Phase },
    /// A pipeline has stopped and closed its connections, on request or because the ownership check found it
    /// superseded.
    Stopped { pipeline: PipelineKey, epoch: EpochNumber },
    /// The outcome of [`Engine::release`]. Either the pipeline has stopped and this is its state
    /// ([`EngineEvent::Stopped`] follows), or there is none for this reason, and the pipeline keeps running.
    Released { pipeline: PipelineKey, epoch: EpochNumber, state: Result<ReleasedState, String> },
    /// A pipeline has reached its end markers. Further input belongs to other replicas, which wait for its state.
    AtMarker { pipeline: PipelineKey, epoch: EpochNumber },
    /// The brokers have confirmed the subscriptions of a placement. These are all the sessions and filters that it needs.
    Subscribed {
        pipeline: PipelineKey,
        epoch: EpochNumber,
        clients: BTreeMap<String, ClientSession>,
        /// Whether it has drained other sessions, and has to restart once they are no longer recorded.
        restarts: bool,
    },
    /// A placement has restored only part of its initial state.
    Noted {
        pipeline: PipelineKey,
        epoch: EpochNumber,
        /// A human-readable description.
        note: String,
    },
    /// The result of an attempt to remove a session from its broker.
    SessionRemoved { session: String, result: Result<(), String> },
}

/// The state of a pipeline that has stopped in order to resume elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleasedState {
    /// The only copy of the state.
    Carried(Arc<[u8]>),
    /// The committed checkpoint that holds the state.
    Committed(CheckpointId),
}

/// An injected event, or an output of a pipeline.
#[derive(Clone, Debug, PartialEq)]
pub struct InjectedRecord {
    pub event_type: String,
    pub fields: Map<String, Value>,
}

/// What injected events have caused.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InjectionOutcome {
    pub outputs: Vec<InjectedRecord>,
    /// The events that have become dead letters.
    pub refused: Vec<RefusedEvent>,
}

/// Why an order was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// A newer placement is known.
    #[error("epoch {given} is stale: epoch {newest} has already been seen")]
    OldEpoch {
        /// The epoch of the order.
        given: EpochNumber,
        /// The newest known epoch.
        newest: EpochNumber,
    },
    /// There is no such pipeline.
    #[error("there is no pipeline {0}")]
    Unknown(PipelineKey),
    /// The pipeline cannot be started or does not support the request. Holds a human-readable reason.
    #[error("{0}")]
    Cannot(String),
    /// The program violates this worker's access policy. Holds a human-readable reason.
    #[error("{0}")]
    NotAllowed(String),
    /// Injected events may or may not have taken effect.
    #[error(
        "no checkpoint has confirmed the events, so a crash may lose them; check `rarog status` before you send them again"
    )]
    NotConfirmed,
}

/// Runs pipelines.
pub trait Engine: Send + Sync {
    /// Sets the event callback. Called once, before any other method.
    fn listen(&self, hook: Box<dyn Fn(EngineEvent) + Send + Sync>);

    /// Provides the links to other workers. Called once, before any order.
    fn join_cluster(&self, _peers: PeerLinks) {}

    /// Takes a connection that another worker has opened with [`PeerLinks::connect`].
    fn accept_link(&self, _stream: BoxStream) {}

    /// Returns the number of pipelines that are placed on other workers and computed here as well.
    fn secondaries(&self) -> usize {
        0
    }

    /// Returns the broker sessions that a pipeline creates, by client ID. Fails if the pipeline could not be started.
    fn clients(&self, order: &InstallOrder) -> Result<BTreeMap<String, ClientSession>, Refused>;

    /// Preloads the state of a pipeline that is migrating here, if the engine benefits from that.
    fn prepare(
        &self,
        _order: Arc<InstallOrder>,
        _state: CheckpointContent,
    ) -> Pending<'static, Result<Option<PreparedPlacement>, Refused>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Extracts the share of the order's pipeline from the states of earlier replicas, keyed by replica number. Returns
    /// `None` if there is no state.
    fn redistribute(
        &self,
        _order: Arc<InstallOrder>,
        _states: BTreeMap<u16, CheckpointContent>,
    ) -> Pending<'static, Result<Option<RedistributedContent>, Refused>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Starts a pipeline, first aborting a placement with an older epoch. Does nothing if the epoch is the same.
    fn install(&self, assignment: Assignment) -> Result<(), Refused>;

    /// Stops a pipeline, unless its epoch is newer than `epoch`.
    fn stop(&self, pipeline: &PipelineKey, epoch: EpochNumber, ending: StopMode) -> Result<(), Refused>;

    /// Ends a pipeline gracefully and keeps its state for its successor.
    fn release(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Result<(), Refused>;

    /// Removes the named session ([`crate::model::names::session`]) from its broker. A [moved](Tombstone::moved)
    /// session is kept if another client claims it.
    fn remove_session(&self, session: &str, tombstone: &Tombstone);

    /// Connects to the server of a connector, without reading or writing data. Fails if the test cannot be run.
    fn test_connector(&self, _connector: ConnectorSpec) -> Pending<'static, Result<ConnectorTest, Refused>> {
        Box::pin(std::future::ready(Err(Refused::Cannot("this worker cannot test connectors".into()))))
    }

    /// Returns the metrics of all pipelines.
    fn metrics(&self) -> WorkerMetrics;

    /// See [`crate::seams::Net::certificate_seconds_left`].
    fn certificate_seconds_left(&self) -> Option<i64> {
        None
    }

    /// Returns why the worker cannot write to its disk, if it cannot.
    fn disk_problem(&self) -> Option<String> {
        None
    }

    /// Returns the phase of a pipeline, or `None` if it is not installed.
    fn phase(&self, pipeline: &PipelineKey) -> Option<Phase>;

    /// Injects events as if they came from a source.
    fn inject(
        &self,
        pipeline: &PipelineKey,
        events: Vec<InjectedRecord>,
    ) -> Pending<'static, Result<InjectionOutcome, Refused>>;
}
