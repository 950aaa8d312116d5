//! The task that makes all decisions about the pipelines of a worker.
//!
//! It handles queued messages in batches, and persists the resulting changes before it replies.

use super::assignment_store::{AssignmentChanges, AssignmentStore, StoredAssignments};
use super::assignments::Assignments;
use super::executor::{Executor, ExecutorEvent, StopMode};
use super::handover::Handover;
use super::preparations::{PlannedMove, PreparedPlacements};
use super::restores::{RestoreProgress, WaitingPlacement, restore};
use super::{AgentEnd, AgentStatus, handover, preparations, uptime};
use parking_lot::Mutex;
use rarog_api::coordinator_rpc::CoordinatorRpc;
use rarog_api::http_client::HttpClient;
use rarog_api::seams::Clock;
use rarog_api::wire::{HeldPlacement, ToAgent, ToCoordinator};
use rarog_copies::{CheckpointReplicator, RestoreSources};
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, interval};

/// The capacity of the agent loop's inbox. Senders wait while it is full.
pub const INBOX: usize = 1024;
/// The maximum number of messages handled before changes are persisted.
const BATCH: usize = 256;
/// The interval at which deadlines are checked.
const TICK: Duration = Duration::from_millis(50);

/// The maximum time that a stopping worker waits for other workers to take over all its pipelines.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(4);
/// The maximum wait for the next pipeline to be taken over.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(1_500);

/// Reports to the sender of a state whether it was accepted.
type DeliveryReply = oneshot::Sender<Result<(), String>>;

/// A message to the agent loop.
pub enum AgentMessage {
    /// A coordinator connection is up. `frames` is its send queue, and `reported` holds the placements listed in its
    /// first frame.
    Up { cluster: Uuid, frames: mpsc::Sender<ToCoordinator>, reported: Vec<HeldPlacement> },
    /// A frame from the coordinator.
    Frame(ToAgent),
    /// The coordinator connection has closed and has no replacement.
    Down,
    /// A state has arrived from another worker.
    State {
        pipeline: PipelineKey,
        epoch: EpochNumber,
        state: Arc<[u8]>,
        /// Receives whether the state was accepted, or the reason for rejecting it.
        kept: DeliveryReply,
    },
    /// Starts a placement that is waiting for its state from a backup instead.
    Backup { pipeline: PipelineKey, epoch: EpochNumber, state: rarog_copies::CheckpointContent, started: DeliveryReply },
}

/// The dependencies of the agent loop.
pub struct AgentParts {
    pub rpc: CoordinatorRpc,
    pub replicator: CheckpointReplicator,
    pub copies: RestoreSources,
    pub prepared: Arc<PreparedPlacements>,
    pub store: AssignmentStore,
    pub status: Arc<Mutex<AgentStatus>>,
    pub clock: Arc<dyn Clock>,
    pub http: HttpClient,
    pub inbox: mpsc::Receiver<AgentMessage>,
    pub events: mpsc::UnboundedReceiver<ExecutorEvent>,
    pub stop: watch::Receiver<bool>,
    pub end: watch::Receiver<Option<AgentEnd>>,
}

pub struct AgentLoop {
    parts: AgentParts,
    assignments: Assignments,
    /// Changes not yet persisted. After a disk error, they are retried with the next change.
    unsaved: AssignmentChanges,
    /// Pending replies to state deliveries.
    replies: Vec<(DeliveryReply, Result<(), String>)>,
    /// The send queue of the coordinator connection, if there is one.
    frames: Option<mpsc::Sender<ToCoordinator>>,
    /// Set while this worker hands over its pipelines before shutting down.
    leaving: Option<Departure>,
    began: Instant,
    delivered: (mpsc::Sender<HandoverResult>, mpsc::Receiver<HandoverResult>),
    restored: (mpsc::Sender<RestoreProgress>, mpsc::Receiver<RestoreProgress>),
    prepared: (mpsc::Sender<PreparationResult>, mpsc::Receiver<PreparationResult>),
}

/// The progress of a shutdown that waits for pipelines to be handed over.
struct Departure {
    began: Duration,
    /// The number of remaining pipelines, and when it last decreased.
    left: (usize, Duration),
}

type HandoverResult = (Handover, Result<(), String>);

type PreparationResult = (PlannedMove, Result<(), String>);

/// What the agent loop does next.
enum AgentStep {
    Leave(StopMode),
    HandOver,
    Event(ExecutorEvent),
    Message(AgentMessage),
    Delivered(HandoverResult),
    Restored(RestoreProgress),
    Prepared(PreparationResult),
    Tick,
}

impl AgentLoop {
    pub fn new(parts: AgentParts, executor: Arc<dyn Executor>, stored: StoredAssignments) -> AgentLoop {
        let assignments = Assignments::new(executor, Arc::new(parts.rpc.clone()), stored, parts.clock.now_ms());
        let mut agent = AgentLoop {
            parts,
            assignments,
            unsaved: AssignmentChanges::default(),
            replies: Vec::new(),
            frames: None,
            leaving: None,
            began: Instant::now(),
            delivered: mpsc::channel(16),
            restored: mpsc::channel(16),
            prepared: mpsc::channel(16),
        };
        agent.publish_status();
        agent
    }

    pub async fn run(mut self) {
        let mut tick = interval(TICK);
        loop {
            let next = tokio::select! {
                biased;
                () = is_true(&mut self.parts.stop), if self.leaving.is_none() => AgentStep::HandOver,
                () = is_some(&mut self.parts.end) => AgentStep::Leave(StopMode::Now),
                Some(event) = self.parts.events.recv() => AgentStep::Event(event),
                Some(message) = self.parts.inbox.recv() => AgentStep::Message(message),
                Some(delivered) = self.delivered.1.recv() => AgentStep::Delivered(delivered),
                Some(restored) = self.restored.1.recv() => AgentStep::Restored(restored),
                Some(prepared) = self.prepared.1.recv() => AgentStep::Prepared(prepared),
                _ = tick.tick() => AgentStep::Tick,
            };
            if let AgentStep::Leave(ending) = next {
                return self.leave(ending).await;
            }
            self.handle(next).await;
            for _ in 1..BATCH {
                let Some(next) = self.next_waiting() else { break };
                self.handle(next).await;
            }
            self.flush().await;
            if self.has_left() {
                return self.leave(StopMode::Graceful).await;
            }
        }
    }

    /// Returns the next ready step without waiting, with the same priorities as `run`.
    fn next_waiting(&mut self) -> Option<AgentStep> {
        let event = self.parts.events.try_recv().map(AgentStep::Event);
        let message = event.or_else(|_| self.parts.inbox.try_recv().map(AgentStep::Message));
        message.or_else(|_| self.delivered.1.try_recv().map(AgentStep::Delivered)).ok()
    }

    async fn handle(&mut self, next: AgentStep) {
        // Yield, so that a burst of messages cannot starve the worker's other tasks.
        consume_budget().await;
        let (now, now_ms) = self.now();
        match next {
            AgentStep::Leave(_) => {}
            AgentStep::HandOver => self.hand_over(now),
            // No other worker can take over these pipelines.
            AgentStep::Message(AgentMessage::Frame(ToAgent::Alone)) => {
                self.leaving = Some(Departure { began: now, left: (0, now) })
            }
            AgentStep::Event(event) => self.assignments.event(event, now, now_ms),
            AgentStep::Message(AgentMessage::Frame(frame)) => self.assignments.frame(frame, now, now_ms),
            AgentStep::Message(AgentMessage::State { pipeline, epoch, state, kept }) => {
                let answer = self.assignments.state_arrived(pipeline, epoch, state, now);
                self.replies.push((kept, answer));
            }
            AgentStep::Message(AgentMessage::Backup { pipeline, epoch, state, started }) => {
                let answer = self.assignments.start_from_backup(&pipeline, epoch, state, now_ms);
                self.replies.push((started, answer));
            }
            AgentStep::Message(AgentMessage::Up { cluster, frames, reported }) => {
                self.connect(Some(frames)).await;
                self.assignments.join(cluster);
                self.parts.copies.objects.join(cluster);
                self.assignments.keep_checkpoints(Arc::new(self.parts.replicator.clone()));
                self.assignments.connected(&reported, now, now_ms);
            }
            AgentStep::Message(AgentMessage::Down) => self.connect(None).await,
            AgentStep::Delivered((handover, result)) => {
                self.assignments.handed_over(&handover.pipeline, handover.epoch, result, now_ms);
            }
            AgentStep::Restored(progress) => self.assignments.restored(progress, now_ms),
            AgentStep::Prepared((planned, result)) => self.assignments.prepared(planned, result, now),
            AgentStep::Tick => self.assignments.tick(now, now_ms),
        }
    }

    /// Requests that other workers take over this worker's pipelines.
    fn hand_over(&mut self, now: Duration) {
        // If the request cannot be sent, there is nothing to wait for.
        let sent = self.frames.as_ref().is_some_and(|frames| frames.try_send(ToCoordinator::Leaving).is_ok());
        let count = if sent { self.assignments.count() } else { 0 };
        self.leaving = Some(Departure { began: now, left: (count, now) });
    }

    /// Returns whether the shutdown can proceed, because no pipeline remains or the handover has stalled.
    fn has_left(&mut self) -> bool {
        let (now, _) = self.now();
        let count = self.assignments.count();
        let Some(leaving) = &mut self.leaving else { return false };
        if count < leaving.left.0 {
            leaving.left = (count, now);
        }
        let is_stuck = now >= leaving.left.1 + HAND_OVER_PAUSE || now >= leaving.began + HAND_OVER_LIMIT;
        leaving.left.0 == 0 || is_stuck || self.frames.is_none()
    }

    fn now(&self) -> (Duration, u64) {
        (uptime(self.began), self.parts.clock.now_ms())
    }

    /// Replaces the send queue, after flushing pending frames to the previous connection.
    async fn connect(&mut self, frames: Option<mpsc::Sender<ToCoordinator>>) {
        self.flush().await;
        self.frames = frames;
    }

    /// Persists changes, publishes the status and sends replies, in this order.
    async fn flush(&mut self) {
        self.store_changes().await;
        self.publish_status();
        for (reply, answer) in self.replies.drain(..) {
            // The sender may have stopped waiting.
            _ = reply.send(answer);
        }
        for frame in self.assignments.take_outbox() {
            // Frames can be dropped if the connection is down or full, because the next Hello resynchronizes.
            let Some(frames) = &self.frames else { continue };
            match frames.try_send(frame) {
                Ok(()) => {}
                Err(TrySendError::Closed(_)) => self.frames = None,
                Err(TrySendError::Full(_)) => {
                    tracing::warn!("the send queue to the coordinator is full: dropping the connection");
                    // The connection closes when its last sender is dropped.
                    self.parts.rpc.disconnect(frames);
                    self.frames = None;
                }
            }
        }
        for request in self.assignments.take_restores() {
            self.restore(request);
        }
        for planned in self.assignments.take_moves() {
            self.prepare(planned);
        }
        for handover in self.assignments.take_handovers() {
            let http = self.parts.http.clone();
            let delivered = self.delivered.0.clone();
            tokio::spawn(async move {
                let result = handover::deliver(&http, &handover).await;
                // Fails only if the process is shutting down.
                _ = delivered.send((handover, result)).await;
            });
        }
    }

    /// Fetches the checkpoint of a pipeline that is starting on this worker.
    fn restore(&self, request: WaitingPlacement) {
        let executor = self.assignments.executor.clone();
        let sources = self.parts.copies.clone();
        let replicator = self.parts.replicator.clone();
        let progress = self.restored.0.clone();
        let prepared = self.parts.prepared.clone();
        tokio::spawn(async move { restore(request, &sources, &prepared, &*executor, &replicator, &progress).await });
    }

    /// Prepares the target worker of a migration.
    fn prepare(&self, planned: PlannedMove) {
        let sources = self.parts.copies.clone();
        let replicator = self.parts.replicator.clone();
        let http = self.parts.http.clone();
        let prepared = self.prepared.0.clone();
        tokio::spawn(async move {
            let result = preparations::prepare(&planned, &http, &sources, &replicator).await;
            // Fails only if the process is shutting down.
            _ = prepared.send((planned, result)).await;
        });
    }

    async fn store_changes(&mut self) {
        let changes = self.assignments.take_changes();
        if changes.is_empty() {
            return;
        }
        self.unsaved.add(changes);
        match self.parts.store.save_async(self.unsaved.clone()).await {
            Ok(()) => self.unsaved = AssignmentChanges::default(),
            // Keep running: a coordinator resends assignments that were not persisted.
            Err(error) => tracing::error!(%error, "cannot persist the worker's placements"),
        }
    }

    fn publish_status(&mut self) {
        let mut status = self.parts.status.lock();
        status.cluster = self.assignments.cluster();
        for (pipeline, placed) in self.assignments.take_status_changes() {
            match placed {
                Some(placed) => _ = status.placed.insert(pipeline, placed),
                None => _ = status.placed.remove(&pipeline),
            }
        }
    }

    /// Ends all pipelines.
    async fn leave(&mut self, ending: StopMode) {
        let (now, now_ms) = self.now();
        self.assignments.stop_all(ending, now);
        self.assignments.tick(now, now_ms);
        let mut tick = interval(TICK);
        while !self.assignments.is_quiescent() {
            let event = tokio::select! {
                event = self.parts.events.recv() => event,
                _ = tick.tick() => None,
            };
            let (now, now_ms) = self.now();
            match event {
                Some(event) => self.assignments.event(event, now, now_ms),
                None => self.assignments.tick(now, now_ms),
            }
        }
        self.frames = None;
        self.parts.rpc.connect(None);
    }
}

/// Waits until the value is `true`. Never returns if the sender is dropped first.
pub async fn is_true(watched: &mut watch::Receiver<bool>) {
    if watched.wait_for(|is| *is).await.is_err() {
        std::future::pending().await
    }
}

/// Waits until the value is `Some`. Never returns if the sender is dropped first.
pub async fn is_some<T>(watched: &mut watch::Receiver<Option<T>>) {
    if watched.wait_for(Option::is_some).await.is_err() {
        std::future::pending().await
    }
}
