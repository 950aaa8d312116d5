//! The task that makes all decisions about the pipelines of a worker.
//!
//! It handles waiting messages in batches, stores what they have changed, and only then answers.

use super::assignment_store::{AssignmentChanges, AssignmentStore, StoredAssignments};
use super::assignments::Assignments;
use super::coordinator_questions::CoordinatorQuestions;
use super::copies::{CheckpointReplicator, RestoreSources};
use super::engine::{Engine, EngineEvent, StopMode};
use super::handover::Handover;
use super::preparations::{PlannedMove, PreparedPlacements};
use super::restores::{RestoreProgress, WaitingPlacement, restore};
use super::{AgentEnd, AgentStatus, handover, preparations, uptime};
use crate::http_client::HttpClient;
use crate::model::ids::{EpochNumber, PipelineKey, Uuid};
use crate::seams::Clock;
use crate::wire::{HeldPlacement, ToAgent, ToCoordinator};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, interval};

/// Messages that may wait for the agent loop; who brings more waits.
pub const INBOX: usize = 1024;
/// Messages that are taken, while there are some, before what they have changed is stored.
const BATCH: usize = 256;
/// How often it is looked what is due.
const TICK: Duration = Duration::from_millis(50);

/// How long a worker that is stopped waits at most until others have taken over all its pipelines.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(4);
/// How long it waits at most for the next pipeline to be taken over.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(1_500);

/// Who has brought a state and waits to hear whether it is kept.
type DeliveryReply = oneshot::Sender<Result<(), String>>;

/// A message to the agent loop.
pub enum AgentMessage {
    /// A socket to a coordinator is up. `frames` takes what is to be sent over it; `said` has the placements that the
    /// coordinator was told of in the first frame.
    Up {
        cluster: Uuid,
        frames: mpsc::Sender<ToCoordinator>,
        said: Vec<HeldPlacement>,
        /// Can checkpoints be committed there?
        commits_checkpoints: bool,
    },
    /// A frame from the coordinator.
    Frame(ToAgent),
    /// The socket has ended, and there is no other.
    Down,
    /// A state has come from another worker.
    State {
        pipeline: PipelineKey,
        epoch: EpochNumber,
        state: Arc<[u8]>,
        /// Says whether it is kept, or why not.
        kept: DeliveryReply,
    },
    /// A placement that waits for its state is to start from a backup.
    Backup { pipeline: PipelineKey, epoch: EpochNumber, state: Arc<[u8]>, started: DeliveryReply },
}

/// What the agent loop works with.
pub struct AgentParts {
    pub questions: CoordinatorQuestions,
    pub replicator: CheckpointReplicator,
    pub copies: RestoreSources,
    pub prepared: Arc<PreparedPlacements>,
    pub store: AssignmentStore,
    pub status: Arc<Mutex<AgentStatus>>,
    pub clock: Arc<dyn Clock>,
    pub http: HttpClient,
    pub inbox: mpsc::Receiver<AgentMessage>,
    pub events: mpsc::UnboundedReceiver<EngineEvent>,
    pub stop: watch::Receiver<bool>,
    pub end: watch::Receiver<Option<AgentEnd>>,
}

pub struct AgentLoop {
    parts: AgentParts,
    assignments: Assignments,
    /// What is to be stored; after an error of the disk it waits for the next change.
    unsaved: AssignmentChanges,
    /// Answers to those who have brought states.
    answers: Vec<(DeliveryReply, Result<(), String>)>,
    /// Where frames go, while there is a socket.
    frames: Option<mpsc::Sender<ToCoordinator>>,
    /// While others take over what runs here, because this worker is to end.
    leaving: Option<Departure>,
    began: Instant,
    delivered: (mpsc::Sender<HandoverResult>, mpsc::Receiver<HandoverResult>),
    restored: (mpsc::Sender<RestoreProgress>, mpsc::Receiver<RestoreProgress>),
    prepared: (mpsc::Sender<PreparationResult>, mpsc::Receiver<PreparationResult>),
}

/// A worker that ends when others run what it has run.
struct Departure {
    began: Duration,
    /// Pipelines that were left when the last one went, and when.
    left: (usize, Duration),
}

type HandoverResult = (Handover, Result<(), String>);

type PreparationResult = (PlannedMove, Result<(), String>);

/// What the agent loop does next.
enum AgentStep {
    Leave(StopMode),
    HandOver,
    Event(EngineEvent),
    Message(AgentMessage),
    Delivered(HandoverResult),
    Restored(RestoreProgress),
    Prepared(PreparationResult),
    Tick,
}

impl AgentLoop {
    pub fn new(parts: AgentParts, engine: Arc<dyn Engine>, stored: StoredAssignments) -> AgentLoop {
        let assignments = Assignments::new(engine, Arc::new(parts.questions.clone()), stored, parts.clock.now_ms());
        let mut agent = AgentLoop {
            parts,
            assignments,
            unsaved: AssignmentChanges::default(),
            answers: Vec::new(),
            frames: None,
            leaving: None,
            began: Instant::now(),
            delivered: mpsc::channel(16),
            restored: mpsc::channel(16),
            prepared: mpsc::channel(16),
        };
        agent.post();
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
            self.take(next).await;
            for _ in 1..BATCH {
                let Some(next) = self.next_waiting() else { break };
                self.take(next).await;
            }
            self.settle().await;
            if self.has_left() {
                return self.leave(StopMode::Graceful).await;
            }
        }
    }

    /// What can be taken without waiting, by the same precedence.
    fn next_waiting(&mut self) -> Option<AgentStep> {
        let event = self.parts.events.try_recv().map(AgentStep::Event);
        let message = event.or_else(|_| self.parts.inbox.try_recv().map(AgentStep::Message));
        message.or_else(|_| self.delivered.1.try_recv().map(AgentStep::Delivered)).ok()
    }

    async fn take(&mut self, next: AgentStep) {
        // Many messages must not keep a thread from what else goes on in the worker.
        consume_budget().await;
        let (now, now_ms) = self.now();
        match next {
            AgentStep::Leave(_) => {}
            AgentStep::HandOver => self.hand_over(now),
            // Nobody could take over what runs here.
            AgentStep::Message(AgentMessage::Frame(ToAgent::Alone)) => {
                self.leaving = Some(Departure { began: now, left: (0, now) })
            }
            AgentStep::Event(event) => self.assignments.event(event, now, now_ms),
            AgentStep::Message(AgentMessage::Frame(frame)) => self.assignments.frame(frame, now, now_ms),
            AgentStep::Message(AgentMessage::State { pipeline, epoch, state, kept }) => {
                let answer = self.assignments.state_arrived(pipeline, epoch, state, now);
                self.answers.push((kept, answer));
            }
            AgentStep::Message(AgentMessage::Backup { pipeline, epoch, state, started }) => {
                let answer = self.assignments.start_from_backup(&pipeline, epoch, state, now_ms);
                self.answers.push((started, answer));
            }
            AgentStep::Message(AgentMessage::Up { cluster, frames, said, commits_checkpoints }) => {
                self.connect(Some(frames)).await;
                self.assignments.join(cluster);
                self.parts.copies.objects.join(cluster);
                let keeper = commits_checkpoints.then(|| Arc::new(self.parts.replicator.clone()) as Arc<_>);
                self.assignments.keep_checkpoints(keeper);
                self.assignments.connected(&said, now, now_ms);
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

    /// Asks for others to take over what runs here.
    fn hand_over(&mut self, now: Duration) {
        // Without a socket nobody hears it, and the pause ends at once.
        let heard = self.frames.as_ref().is_some_and(|frames| frames.try_send(ToCoordinator::Leaving).is_ok());
        let count = if heard { self.assignments.count() } else { 0 };
        self.leaving = Some(Departure { began: now, left: (count, now) });
    }

    /// Is it time to end, because nothing runs here any more or nobody takes it?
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

    /// Frames go there from now on. What was decided before is for whoever was there before.
    async fn connect(&mut self, frames: Option<mpsc::Sender<ToCoordinator>>) {
        self.settle().await;
        self.frames = frames;
    }

    /// What has changed is stored, shown and answered, in this order.
    async fn settle(&mut self) {
        self.store_changes().await;
        self.post();
        for (asker, answer) in self.answers.drain(..) {
            // Who brought a state may have given up.
            _ = asker.send(answer);
        }
        for frame in self.assignments.take_outbox() {
            // Without a socket, or when it takes no more, the next Hello says all that matters.
            let Some(frames) = &self.frames else { continue };
            match frames.try_send(frame) {
                Ok(()) => {}
                Err(TrySendError::Closed(_)) => self.frames = None,
                Err(TrySendError::Full(_)) => {
                    tracing::warn!("the send queue to the coordinator is full: dropping the connection");
                    // It ends when nobody can send over it any more.
                    self.parts.questions.give_up(frames);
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
                // The agent loop has gone with the process.
                _ = delivered.send((handover, result)).await;
            });
        }
    }

    /// Looks for the checkpoint of a pipeline that is to begin here.
    fn restore(&self, request: WaitingPlacement) {
        let engine = self.assignments.engine.clone();
        let sources = self.parts.copies.clone();
        let replicator = self.parts.replicator.clone();
        let told = self.restored.0.clone();
        let prepared = self.parts.prepared.clone();
        tokio::spawn(async move { restore(request, &sources, &prepared, &*engine, &replicator, &told).await });
    }

    /// Has the successor of a pipeline get ready.
    fn prepare(&self, planned: PlannedMove) {
        let sources = self.parts.copies.clone();
        let replicator = self.parts.replicator.clone();
        let http = self.parts.http.clone();
        let prepared = self.prepared.0.clone();
        tokio::spawn(async move {
            let result = preparations::prepare(&planned, &http, &sources, &replicator).await;
            // The agent loop has gone with the process.
            _ = prepared.send((planned, result)).await;
        });
    }

    async fn store_changes(&mut self) {
        let changes = self.assignments.take_changes();
        if changes.is_empty() {
            return;
        }
        self.unsaved.add(changes);
        match self.parts.store.save_aside(self.unsaved.clone()).await {
            Ok(()) => self.unsaved = AssignmentChanges::default(),
            // What is not kept comes again from a coordinator; refusing to run it would be worse.
            Err(error) => tracing::error!(%error, "cannot persist the worker's placements"),
        }
    }

    fn post(&mut self) {
        let mut status = self.parts.status.lock();
        status.cluster = self.assignments.cluster();
        for (pipeline, placed) in self.assignments.take_shown() {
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
        while !self.assignments.is_still() {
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
        self.parts.questions.connect(None, false);
    }
}

/// Waits for true; for ever if nobody can say so any more.
pub async fn is_true(watched: &mut watch::Receiver<bool>) {
    if watched.wait_for(|is| *is).await.is_err() {
        std::future::pending().await
    }
}

/// Waits for something; for ever if nobody can say so any more.
pub async fn is_some<T>(watched: &mut watch::Receiver<Option<T>>) {
    if watched.wait_for(Option::is_some).await.is_err() {
        std::future::pending().await
    }
}
