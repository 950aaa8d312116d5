//! The interface between the agent and the executor, which runs pipelines.
//!
//! No call waits: an order starts something, and an [`ExecutorEvent`] reports the outcome.
//!
//! Invariants that an executor keeps:
//! - It runs a pipeline at most once.
//! - It refuses an order with an epoch older than one already seen for the pipeline.
//! - It connects to a broker, and uses the connection after CONNACK, only when the [`OwnershipCheck`] has confirmed that
//!   this placement is the owner.

use super::peer_links::PeerLinks;
use rarog_api::coordinator_rpc::OwnershipCheck;
use rarog_api::seams::{BoxStream, Pending};
use rarog_api::types::{ConnectorTest, RefusedEvent};
use rarog_api::wire::{InstallOrder, WorkerMetrics};
use rarog_copies::{CheckpointContent, CheckpointKeeper, PreparedPlacement};
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::{CheckpointId, ClientSession, Phase, Tombstone};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a release is refused while the last checkpoint is being read. That can take long, and needs no intervention.
pub const STILL_VERIFYING: &str = "its checkpoint is still being verified";

/// What to run, and the check that this worker still owns it.
#[derive(Clone)]
pub struct Assignment {
    pub order: Arc<InstallOrder>,
    /// The initial state, from [`ExecutorEvent::Released`] or from storage.
    pub state: Option<CheckpointContent>,
    /// The part of the state that was preloaded. Its segments may be omitted from `state`.
    pub prepared: Option<PreparedPlacement>,
    /// Checked before connections are opened and used.
    pub ownership: Arc<dyn OwnershipCheck>,
    /// The checkpoint storage. With `None`, the state is only in memory.
    pub checkpoints: Option<Arc<dyn CheckpointKeeper>>,
}

/// The merged states of keyed replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergedState {
    /// The last chunk that the state covers.
    pub chunk: u64,
    pub content: CheckpointContent,
    /// How the positions of the replicas differ, unless they had read up to the same message.
    pub gap: Option<String>,
    /// The state that could not be merged.
    pub warnings: Vec<String>,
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

/// An event that the executor reports to the agent.
#[derive(Clone, Debug, PartialEq)]
pub enum ExecutorEvent {
    /// A placement has changed phase.
    Phase { pipeline: PipelineKey, epoch: EpochNumber, phase: Phase },
    /// A pipeline has stopped and closed its connections, on request or because the ownership check found it
    /// superseded.
    Stopped { pipeline: PipelineKey, epoch: EpochNumber },
    /// The outcome of [`Executor::release`]. Either the pipeline has stopped and this is its state
    /// ([`ExecutorEvent::Stopped`] follows), or there is none for this reason, and the pipeline keeps running.
    Released { pipeline: PipelineKey, epoch: EpochNumber, state: Result<ReleasedState, String> },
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
pub trait Executor: Send + Sync {
    /// Sets the event callback. Called once, before any other method.
    fn listen(&self, hook: Box<dyn Fn(ExecutorEvent) + Send + Sync>);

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

    /// Preloads the state of a pipeline that is migrating here, if the executor benefits from that.
    fn prepare(
        &self,
        _order: Arc<InstallOrder>,
        _state: CheckpointContent,
    ) -> Pending<'static, Result<Option<PreparedPlacement>, Refused>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Merges the states of the replicas in [`InstallOrder::merge`], by replica number. Returns `None` if there are none.
    fn merge(
        &self,
        _order: Arc<InstallOrder>,
        _states: BTreeMap<u16, CheckpointContent>,
    ) -> Pending<'static, Result<Option<MergedState>, Refused>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Starts a pipeline, first aborting a placement with an older epoch. Does nothing if the epoch is the same.
    fn install(&self, assignment: Assignment) -> Result<(), Refused>;

    /// Stops a pipeline, unless its epoch is newer than `epoch`.
    fn stop(&self, pipeline: &PipelineKey, epoch: EpochNumber, ending: StopMode) -> Result<(), Refused>;

    /// Ends a pipeline gracefully and keeps its state for its successor.
    fn release(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Result<(), Refused>;

    /// Removes the named session ([`rarog_model::names::session`]) from its broker. A [moved](Tombstone::moved)
    /// session is kept if another client claims it.
    fn remove_session(&self, session: &str, tombstone: &Tombstone);

    /// Connects to the server of a connector, without reading or writing data. Fails if the test cannot be run.
    fn test_connector(&self, _connector: ConnectorSpec) -> Pending<'static, Result<ConnectorTest, Refused>> {
        Box::pin(std::future::ready(Err(Refused::Cannot("this worker cannot test connectors".into()))))
    }

    /// Returns the metrics of all pipelines.
    fn metrics(&self) -> WorkerMetrics;

    /// See [`rarog_api::seams::Net::certificate_seconds_left`].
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
