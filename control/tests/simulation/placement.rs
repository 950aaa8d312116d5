//! A simulated placement's lifecycle: everything that a worker does for a pipeline, except the dataflow.
//!
//! ```text
//!   predecessor gone ──> owner? ──> connect ──> owner? ──> messages ──> state, outputs
//!                          ^──────── cut ─────────────────────┤            │ outputs confirmed
//!                                                             └── acknowledged <── checkpoint committed
//! ```
//! Invariants, as in the real executor: only the owner opens or uses a connection; a checkpoint is stored once all
//! outputs that it covers are confirmed; input is acknowledged once a checkpoint that covers it is committed. A
//! stateless pipeline acknowledges a message when its output is confirmed.

use crate::simulation::broker::{BrokerLink, Delivery};
use crate::simulation::defects::Defect;
use crate::simulation::executor::ExecutorShared;
use crate::simulation::members;
use crate::simulation::parts::ModelParts;
use crate::simulation::pipeline_state::{Output, PipelineState, WINDOW};
use crate::simulation::spilled::{self, RestoredRuns};
use rarog_api::seams::Pending;
use rarog_api::wire::OwnershipVerdict;
use rarog_control::agent::executor::{Assignment, ExecutorEvent, ReleasedState, StopMode};
use rarog_copies::{CheckpointContent, CheckpointCopy, CheckpointKeeper, CheckpointOutcome, CopyStore, Segment};
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::{CheckpointId, Phase};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum startup delay of a pipeline.
const START_MS: u64 = 30;

/// Delay before retrying an inconclusive ownership check.
const OWNERSHIP_RETRY: Duration = Duration::from_millis(50);

/// Time from the loss of a secondary to the request for a restart.
const RESTART: Duration = Duration::from_millis(500);

/// Time from one checkpoint to the next.
const INTERVAL: Duration = Duration::from_millis(200);

/// The name suffix of pipelines with segmented and spilled state.
const WITH_SEGMENTS: &str = "large";

/// A command to a placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementOrder {
    Stop(StopMode),
    /// Stop and hand over the state.
    Release,
}

pub struct Placement {
    owner: Owner,
    orders: mpsc::UnboundedReceiver<PlacementOrder>,
    /// The stop or release order, once one has been received.
    ending: Option<PlacementOrder>,
    progress: Progress,
}

/// The placement's identity at the broker and the coordinators.
struct Owner {
    executor: Arc<ExecutorShared>,
    assignment: Assignment,
    pipeline: PipelineKey,
    epoch: EpochNumber,
    /// The checkpoint storage, or `None` for a stateless pipeline.
    keeper: Option<Arc<dyn CheckpointKeeper>>,
    /// `None` if the pipeline does not spill.
    restored: Option<RestoredRuns>,
    /// `None` on one worker.
    parts: Option<ModelParts>,
    /// Whether the placement has been connected before.
    has_begun: bool,
}

/// The placement's input and output progress.
struct Progress {
    keeps_state: bool,
    remembers: bool,
    state: PipelineState,
    /// The last message covered by a committed checkpoint.
    stored: u64,
    /// Unacknowledged messages received on the current connection.
    unacknowledged: BTreeSet<u64>,
    /// Outputs by their ids.
    unconfirmed: BTreeMap<u64, Output>,
    checkpoint: CheckpointStage,
    /// The committed checkpoint that covers the latest message, if any.
    last: Option<CheckpointId>,
}

enum CheckpointStage {
    /// The next checkpoint starts at this time.
    Waits(Instant),
    /// This state will be stored once its outputs are confirmed.
    Begun(PipelineState),
    /// The checkpoint is being stored.
    Storing(PipelineState, Pending<'static, CheckpointOutcome>),
}

/// Why a placement stopped using its connection.
enum WorkEnd {
    /// The connection was lost.
    Disconnected,
    /// The placement has drained.
    Done,
    /// The placement must stop immediately.
    Aborted,
}

impl Placement {
    pub fn new(
        executor: Arc<ExecutorShared>,
        assignment: Assignment,
        orders: mpsc::UnboundedReceiver<PlacementOrder>,
    ) -> Placement {
        let pipeline = assignment.order.pipeline.clone();
        let epoch = assignment.order.epoch;
        let keeps_state = assignment.order.plan.remembers_records();
        let keeper = assignment.checkpoints.clone().filter(|_| keeps_state);
        assert_eq!(keeper.is_some(), keeps_state, "coordinators commit checkpoints");
        let old = executor.left(&pipeline).filter(|_| Defect::KeepsOldState.is_planted());
        let given = old.or(assignment.state.as_ref().map(CheckpointContent::whole)).filter(|_| keeps_state);
        let decode = |state: Vec<u8>| PipelineState::decode(&state).expect("it is a state");
        let state = given.map(decode).unwrap_or_default();
        let progress = Progress {
            keeps_state,
            remembers: pipeline.name.ends_with(WITH_SEGMENTS),
            stored: state.last,
            state,
            unacknowledged: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            checkpoint: CheckpointStage::Waits(Instant::now()),
            last: None,
        };
        let spilled = assignment.state.as_ref().and_then(|state| state.spilled.clone());
        let restored = progress.remembers.then(|| RestoredRuns::new(spilled));
        let has_parts = keeps_state && assignment.order.parallelism.is_distributed();
        let parts = has_parts.then(|| ModelParts::new(&executor, &pipeline, epoch));
        let owner = Owner { executor, assignment, pipeline, epoch, keeper, restored, parts, has_begun: false };
        Placement { owner, orders, ending: None, progress }
    }

    /// Runs the placement until it stops.
    pub async fn run_to_completion(mut self) {
        let Owner { executor, pipeline, epoch, .. } = &self.owner;
        let executor = executor.clone();
        let pipeline = pipeline.clone();
        let epoch = *epoch;
        sleep(Duration::from_millis(1 + executor.rng.below(START_MS))).await;
        let has_secondary = self.owner.assignment.order.parallelism.is_distributed();
        loop {
            tokio::select! {
                biased;
                () = self.run() => break,
                () = members::until_lost(&executor, &pipeline, epoch), if has_secondary => {}
            }
            executor.note("loses a worker of", &pipeline, epoch);
            sleep(RESTART).await;
            if !Defect::ResumesInPlace.is_planted() {
                executor.set_phase(&pipeline, epoch, Phase::Restarting { reason: "it has lost a worker".into() });
                if self.ending.is_none() {
                    self.orders.recv().await;
                }
                break;
            }
            self = Placement::new(executor.clone(), self.owner.assignment, self.orders);
        }
        executor.note("stops", &pipeline, epoch);
        executor.forget(&pipeline, epoch, self.progress.state.encode());
        executor.emit(ExecutorEvent::Stopped { pipeline, epoch });
    }

    async fn run(&mut self) {
        let executor = self.owner.executor.clone();
        let pipeline = self.owner.pipeline.clone();
        let epoch = self.owner.epoch;
        if let Some((parts, manifest)) = self.owner.parts.as_ref().zip(self.owner.assignment.state.as_ref()) {
            parts.restore(manifest, &self.progress.state).await;
            // The new members take over the parts.
            self.progress.cut();
        }
        while let Some(link) = self.connect().await {
            executor.note("runs", &pipeline, epoch);
            link.begin(&self.progress.state);
            self.owner.has_begun = true;
            executor.set_phase(&pipeline, epoch, Phase::Running);
            match self.work(&link).await {
                WorkEnd::Disconnected if !matches!(self.ending, Some(PlacementOrder::Stop(_))) => {
                    executor.note("is cut from", &pipeline, epoch);
                    executor.set_phase(&pipeline, epoch, Phase::Degraded { reason: "it is cut off".into() });
                }
                WorkEnd::Done => {
                    self.report_released();
                    break;
                }
                WorkEnd::Disconnected | WorkEnd::Aborted => break,
            }
        }
    }

    /// Connects as the owner. Returns `None` if the placement must stop.
    async fn connect(&mut self) -> Option<BrokerLink> {
        loop {
            tokio::select! {
                biased;
                order = self.orders.recv() => match order {
                    Some(PlacementOrder::Release) if self.ending.is_none() => {
                        let state = Err("it has no connection".into());
                        let Owner { executor, pipeline, epoch, .. } = &self.owner;
                        executor.emit(ExecutorEvent::Released { pipeline: pipeline.clone(), epoch: *epoch, state });
                    }
                    Some(PlacementOrder::Release) => {}
                    Some(PlacementOrder::Stop(_)) | None => return None,
                },
                link = self.owner.connect() => return link,
            }
        }
    }

    async fn work(&mut self, link: &BrokerLink) -> WorkEnd {
        let Placement { owner, orders, ending, progress } = self;
        progress.on_reconnect(link);
        loop {
            progress.store(owner, ending.is_some());
            if ending.is_some() && progress.is_done() {
                return WorkEnd::Done;
            }
            tokio::select! {
                biased;
                order = orders.recv() => match order {
                    Some(PlacementOrder::Stop(StopMode::Now)) | None => return WorkEnd::Aborted,
                    Some(PlacementOrder::Release) if ending.is_some() => {}
                    Some(order) => *ending = Some(order),
                },
                outcome = progress.checkpoint.next() => match outcome {
                    None => progress.begin_checkpoint(),
                    Some(outcome) => if !progress.settle(&outcome, owner.epoch, link) {
                        return WorkEnd::Aborted;
                    },
                },
                delivery = link.next() => match delivery {
                    Delivery::Cut => return WorkEnd::Disconnected,
                    Delivery::Message(number) if ending.is_none() => progress.process(number, link),
                    // The broker redelivers it to the next placement.
                    Delivery::Message(_) => {}
                    Delivery::Confirmed(output) => progress.confirm(output, link),
                },
            }
        }
    }

    /// Reports the released state, if a release was ordered.
    fn report_released(&self) {
        if self.ending != Some(PlacementOrder::Release) {
            return;
        }
        let state = match self.progress.last {
            Some(id) => ReleasedState::Committed(id),
            None => ReleasedState::Carried(Arc::from([])),
        };
        let Owner { executor, pipeline, epoch, .. } = &self.owner;
        executor.note("releases", pipeline, *epoch);
        executor.emit(ExecutorEvent::Released { pipeline: pipeline.clone(), epoch: *epoch, state: Ok(state) });
    }
}

impl Owner {
    async fn connect(&self) -> Option<BrokerLink> {
        let is_known = self.has_begun && Defect::ReconnectsUnasked.is_planted();
        if !is_known && !self.is_owner().await {
            return None;
        }
        let worker = self.executor.worker.as_str();
        let link = self.executor.broker.connect(&self.pipeline, worker, self.epoch, self.keeper.is_some()).await;
        (is_known || self.is_owner().await).then_some(link)
    }

    async fn is_owner(&self) -> bool {
        loop {
            let before = self.executor.world.granted(&self.pipeline);
            match self.assignment.ownership.owner(&self.pipeline, self.epoch).await {
                OwnershipVerdict::Owner => {
                    self.executor.world.grant(&self.pipeline, self.epoch, before);
                    return true;
                }
                OwnershipVerdict::Superseded => return false,
                OwnershipVerdict::Unknown => sleep(OWNERSHIP_RETRY).await,
            }
        }
    }

    fn keep(&self, state: &PipelineState, stored: u64) -> Pending<'static, CheckpointOutcome> {
        let keeper = self.keeper.as_ref().expect("only those who have one make checkpoints");
        let id = CheckpointId { epoch: self.epoch, chunk: state.chunk };
        let content = state.content(stored);
        let outcome = match (self.restored.clone(), self.parts.clone()) {
            (None, None) => keeper.keep(&self.pipeline, id, content),
            (restored, parts) => {
                let keeper = keeper.clone();
                let pipeline = self.pipeline.clone();
                let last = state.last;
                let part = state.content(0);
                Box::pin(async move {
                    let spilled = if let Some(restored) = restored { restored.checkpoint(last).await } else { None };
                    let content = CheckpointContent { spilled, ..content };
                    match parts {
                        Some(parts) => parts.keep(id, part, content).await,
                        None => keeper.keep(&pipeline, id, content).await,
                    }
                })
            }
        };
        if Defect::CountsOneCopy.is_planted() {
            tokio::spawn(outcome);
            return Box::pin(store_locally(self.executor.copies.clone(), self.pipeline.clone(), id, state.content(0)));
        }
        outcome
    }
}

/// Stores a checkpoint on this worker only.
async fn store_locally(
    copies: CopyStore,
    pipeline: PipelineKey,
    id: CheckpointId,
    CheckpointContent { segments, rest: content, .. }: CheckpointContent,
) -> CheckpointOutcome {
    let ids = segments.iter().map(|(id, _)| *id).collect();
    for bytes in segments.into_iter().filter_map(|(_, bytes)| bytes) {
        // Another disk may be full.
        _ = copies.store_segment(Segment::new(bytes)).await;
    }
    _ = copies
        .store(vec![
            CheckpointCopy { pipeline, id, segments: ids, content, spilled: 0, role: Default::default() }.encode(),
        ])
        .await;
    CheckpointOutcome::Committed
}

impl CheckpointStage {
    /// Waits for the outcome of the checkpoint being stored. Returns `None` when the next one is due.
    async fn next(&mut self) -> Option<CheckpointOutcome> {
        match self {
            CheckpointStage::Waits(until) => {
                sleep_until(*until).await;
                None
            }
            CheckpointStage::Begun(_) => pending().await,
            CheckpointStage::Storing(_, outcome) => Some(outcome.await),
        }
    }

    fn later() -> CheckpointStage {
        CheckpointStage::Waits(Instant::now() + INTERVAL)
    }
}

impl Progress {
    /// Handles a reconnect: resends unconfirmed outputs and expects unacknowledged messages to be redelivered.
    fn on_reconnect(&mut self, link: &BrokerLink) {
        self.unacknowledged.clear();
        if Defect::ForgetsUnconfirmed.is_planted() {
            self.unconfirmed.clear();
        }
        for output in self.unconfirmed.values() {
            link.publish(*output);
        }
    }

    fn process(&mut self, number: u64, link: &BrokerLink) {
        let is_known = self.keeps_state && number <= self.state.last && !Defect::TakesTwice.is_planted();
        let output = if is_known {
            None
        } else if self.keeps_state {
            if self.remembers {
                spilled::merge(number);
            }
            self.state.process(number, self.remembers)
        } else {
            Some(Output::of_message(number))
        };
        if let Some(output) = output {
            self.unconfirmed.insert(output.id, output);
            link.publish(output);
        }
        self.unacknowledged.insert(number);
        self.last = None;
        if self.keeps_state && Defect::AcknowledgesBeforeCommit.is_planted() {
            self.acknowledge(number, link);
        } else if is_known {
            self.acknowledge(self.stored, link);
        }
    }

    fn confirm(&mut self, output: u64, link: &BrokerLink) {
        self.unconfirmed.remove(&output);
        if !self.keeps_state && self.unacknowledged.remove(&output) {
            link.acknowledge(output);
        }
    }

    /// Acknowledges all received messages up to and including `until`.
    fn acknowledge(&mut self, until: u64, link: &BrokerLink) {
        let later = self.unacknowledged.split_off(&(until + 1));
        for message in std::mem::replace(&mut self.unacknowledged, later) {
            link.acknowledge(message);
        }
    }

    fn begin_checkpoint(&mut self) {
        if !self.keeps_state || self.state.last == self.stored {
            self.checkpoint = CheckpointStage::later();
            return;
        }
        self.cut();
    }

    fn cut(&mut self) {
        self.state.chunk += 1;
        self.checkpoint = CheckpointStage::Begun(self.state.clone());
    }

    /// Stores the pending checkpoint once its outputs are confirmed. If `ends` is set, also starts a final checkpoint.
    fn store(&mut self, owner: &Owner, ends: bool) {
        if ends && self.keeps_state && self.last.is_none() && matches!(self.checkpoint, CheckpointStage::Waits(_)) {
            self.cut();
        }
        let CheckpointStage::Begun(state) = &self.checkpoint else { return };
        let is_out = self.unconfirmed.range(..=state.last / WINDOW).next().is_none();
        if is_out || Defect::StoresBeforeOutputs.is_planted() {
            let outcome = owner.keep(state, self.stored);
            self.checkpoint = CheckpointStage::Storing(state.clone(), outcome);
        }
    }

    /// Returns whether the placement has drained after intake stopped.
    fn is_done(&self) -> bool {
        self.unconfirmed.is_empty() && (!self.keeps_state || self.last.is_some())
    }

    /// Handles a checkpoint's outcome. Returns `false` if the placement must stop.
    fn settle(&mut self, outcome: &CheckpointOutcome, epoch: EpochNumber, link: &BrokerLink) -> bool {
        let stage = std::mem::replace(&mut self.checkpoint, CheckpointStage::later());
        let CheckpointStage::Storing(state, _) = stage else { return true };
        match outcome {
            CheckpointOutcome::Failed(_) => return true,
            CheckpointOutcome::Overruled if !Defect::IgnoresOverruling.is_planted() => return false,
            CheckpointOutcome::Overruled | CheckpointOutcome::Committed => {}
        }
        self.stored = state.last;
        self.last = (state == self.state).then_some(CheckpointId { epoch, chunk: state.chunk });
        let is_beyond = Defect::AcknowledgesBeyondCheckpoint.is_planted();
        self.acknowledge(if is_beyond { self.state.last } else { self.stored }, link);
        true
    }
}
