//! One pipeline on several workers (ADR 25).
//!
//! ```text
//!              requests, shared states, dead letters, reports
//!   secondary ──────────────────────────────────────────────────> primary: sequencer, checkpoints
//!             <──────────────────────────────────────────────────
//!       │                 tickets, barriers, releases                │
//!       └──────────────────── rows and clocks ───────────────────────┘
//! ```
//! Every *member* runs a [`LivePipeline`] with its own input units, bins of keys and sinks. The *primary* is the member
//! on which the pipeline is placed. It numbers the chunks of all members. Each member stores its own keys, and the primary
//! then stores the rest of the checkpoint.
//!
//! Invariants: a member acknowledges a message only after the primary has released its chunk, which it does when the
//! outputs of all members are confirmed and, with checkpoints, one that covers the chunk is stored. Exactly-once outputs
//! wait for the same release. A member that loses a link closes all others, so the computation ends everywhere.

mod assembly;
mod messages;
mod primary;
mod secondary;
mod segments;
#[cfg(test)]
mod simulation;
mod start;

pub(crate) use primary::Primary;
pub use primary::WorkerShare;
pub use start::{MemberLinks, follow, lead};

use crate::checkpoint::spilled::{segments_of, set_source};
use crate::checkpoint::{CompletedState, LivePosition, PartWriter, SeenMessages};
use crate::intake::clocks::ClockStatus;
use crate::intake::peers::{CheckpointNeed, Peers};
use crate::intake::sequencer::{ChunkOrder, SequencerInput};
use crate::intake::units::InputUnits;
use crate::pipeline::host::OutputObserver;
use crate::pipeline::{LivePipeline, deferral};
use crate::recording::observers::ObservedChunk;
use messages::{Json, SentChunk, SentStates, ToPrimary, ToSecondary};
use parking_lot::Mutex;
use rarog_dataflow::batch::{Barrier, Chunk};
use rarog_dataflow::observe::alarms::AlarmUpdate;
use rarog_dataflow::rt::{Link, ProcessLinks};
use rarog_dataflow::run::{CompletedChunk, PeerLayout, RunError};
use rarog_dataflow::state::spill::SegmentSource;
use secondary::Secondary;
use segments::SegmentExchange;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

/// Why a computation has ended early.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize, thiserror::Error)]
pub enum MemberError {
    /// The pipeline has failed, and would fail again.
    #[error("{0}")]
    Failed(String),
    /// A worker or a link has failed. The pipeline can restart from its checkpoint.
    #[error("{0}")]
    Interrupted(String),
}

/// One worker's part of a pipeline.
pub struct Member {
    pub layout: PeerLayout,
    /// The names of all members, the primary first.
    pub workers: Vec<String>,
    pub processes: ProcessLinks,
    /// The links to the primary or to the secondaries, outside of the dataflow.
    control: Vec<Arc<dyn Link>>,
    pub(crate) units: InputUnits,
    /// The connectors whose outputs are [deferred](deferral) at the start.
    pub(super) deferred: BTreeSet<String>,
    role: MemberRole,
    /// The pending orders for the intake.
    orders: Mutex<VecDeque<ChunkOrder>>,
    pipeline: OnceLock<Weak<LivePipeline>>,
    messages_handled: AtomicU64,
    segments: Arc<SegmentExchange>,
    /// `None` if all state passes through the primary.
    part_writer: Option<Arc<PartWriter>>,
    /// Where a secondary that writes no parts reads its absent or damaged segments.
    segment_copies: Option<Arc<dyn SegmentSource>>,
    /// Whether a control link has ended.
    is_disconnected: AtomicBool,
}

enum MemberRole {
    Primary(Box<Primary>),
    Secondary(Box<Secondary>),
}

impl Member {
    pub fn is_primary(&self) -> bool {
        self.layout.process == 0
    }

    pub(crate) fn primary(&self) -> Option<&Primary> {
        if let MemberRole::Primary(primary) = &self.role { Some(primary) } else { None }
    }

    fn pipeline(&self) -> Option<Arc<LivePipeline>> {
        self.pipeline.get()?.upgrade()
    }

    /// Starts to exchange messages on behalf of a pipeline, whose dataflow has not started yet.
    pub(crate) fn attach(self: &Arc<Member>, pipeline: &Arc<LivePipeline>) -> io::Result<()> {
        self.pipeline.get_or_init(|| Arc::downgrade(pipeline));
        self.segments.attach(self);
        match &self.role {
            MemberRole::Primary(primary) => primary.start(self),
            MemberRole::Secondary(secondary) => secondary.start(self, pipeline),
        }
    }

    fn send(&self, message: ToPrimary) {
        match &self.role {
            MemberRole::Primary(primary) => primary.receive(self, 0, message),
            MemberRole::Secondary(secondary) => secondary.send(message),
        }
    }

    /// Handles a message from the primary that concerns the intake or acknowledgements.
    fn handle(&self, message: ToSecondary) {
        let Some(pipeline) = self.pipeline() else { return };
        match message {
            ToSecondary::Order(order) => {
                self.orders.lock().push_back(order);
                pipeline.wake();
            }
            ToSecondary::Release(chunk) => {
                if let Some(writer) = &self.part_writer {
                    writer.committed(chunk);
                }
                pipeline.release(chunk);
            }
            ToSecondary::EndDeferral(connector) => _ = deferral::end(&pipeline.sinks, &connector),
            ToSecondary::Record(observation) => {
                pipeline.join_recording(observation, None);
                self.send(ToPrimary::Recording);
            }
            ToSecondary::EndRecording(id) => pipeline.recorders.remove(id),
            ToSecondary::Segments(message) => self.segments.receive(0, message),
            ToSecondary::Watch { .. } | ToSecondary::Close => {}
        }
    }

    /// Stores this member's part at a barrier, and then sends the other states to the primary.
    pub(crate) fn send_state(self: &Arc<Member>, chunk: &Chunk, mut state: CompletedState) {
        let seq = chunk.seq;
        let Some((writer, pipeline)) = self.part_writer.as_ref().zip(self.pipeline()) else {
            return self.send_shared_state(seq, state);
        };
        let is_incremental = chunk.barrier != Barrier::Whole;
        let keys = is_incremental.then(|| self.layout.take_own_keys(pipeline.plan(), chunk, &mut state.states));
        let member = Arc::downgrade(self);
        // After the end of the input, nothing reads the keys, and no member would replace lost copies of them.
        let stored = writer.store(seq, keys.filter(|_| !chunk.end), move |parts| {
            if let Some(member) = member.upgrade() {
                member.send_shared_state(seq, CompletedState { parts, ..state });
            }
        });
        stored.unwrap_or_else(|error| self.report_end(MemberError::Interrupted(error.to_string())));
    }

    /// Returns what the storage needs, if this member's part has been waiting for it for longer than `limit`.
    pub(crate) fn overdue_part(&self, limit: Duration) -> Option<String> {
        self.part_writer.as_ref()?.overdue(limit)
    }

    fn send_shared_state(&self, chunk: u64, state: CompletedState) {
        match &self.role {
            MemberRole::Primary(primary) => {
                let checkpoints = self.pipeline().and_then(|pipeline| pipeline.checkpoints.clone());
                if checkpoints.is_some_and(|checkpoints| checkpoints.is_shared() && checkpoints.has_stored()) {
                    self.segments.withdraw_all();
                }
                primary.add_own_state(self, chunk, state);
            }
            MemberRole::Secondary(secondary) => {
                let CompletedState { states, pause, sinks, parts: part, .. } = state;
                if let Some(copies) = &self.segment_copies {
                    // The storage can replace a damaged segment.
                    set_source(states.values(), copies);
                }
                self.segments.offer(chunk, segments_of(states.values()));
                secondary.send(ToPrimary::State { chunk, states: SentStates::of(states), pause, sinks, part });
            }
        }
    }

    pub(crate) fn send_recorded(&self, id: u64, part: ObservedChunk) {
        self.send(ToPrimary::Recorded(id, Box::new(SentChunk::of(part))));
    }

    pub(crate) fn send_alarms(&self, updates: Vec<AlarmUpdate>) {
        self.send(ToPrimary::Alarms(updates));
    }

    pub(crate) fn outputs_changed(&self, is_awaited: bool) {
        self.send(ToPrimary::OutputsChanged { is_awaited });
    }

    /// Called after the outputs of a chunk have gone to the sinks.
    pub(crate) fn completed(self: &Arc<Member>, completed: CompletedChunk, observer: Option<&Arc<dyn OutputObserver>>) {
        let seq = completed.chunk.seq;
        let is_slice = completed.chunk.slice.is_some();
        match &self.role {
            MemberRole::Primary(primary) => primary.show(completed, observer),
            MemberRole::Secondary(secondary) => secondary.forward_outputs(&completed),
        }
        if is_slice {
            return;
        }
        // The sequencer's window leaves room for the chunks that are not reported.
        if (seq + 1).is_multiple_of(self.layout.peers() as u64) {
            self.send_to_sequencer(SequencerInput::Completed(seq));
        }
        if let Some(pipeline) = self.pipeline().filter(|_| !self.units.has_checkpoints) {
            let member = Arc::downgrade(self);
            let confirm = move || {
                if let Some(member) = member.upgrade() {
                    member.send(ToPrimary::Confirmed(seq));
                }
            };
            pipeline.progress.when_done(seq, Box::new(confirm));
        }
    }

    /// Returns why the computation has ended, given its dataflow error. The primary waits briefly for the secondaries
    /// to report which of them failed.
    pub fn explain(&self, error: &RunError) -> MemberError {
        let own = match error {
            RunError::Disconnected(other, why) => self.lost(*other, why),
            other => return MemberError::Failed(other.to_string()),
        };
        self.primary().and_then(Primary::wait_for_cause).unwrap_or(own)
    }

    fn lost(&self, other: usize, why: &dyn std::fmt::Display) -> MemberError {
        let own = &self.workers[self.layout.process];
        let other = &self.workers[other];
        MemberError::Interrupted(format!("{own} lost its connection to {other}: {why}"))
    }

    /// Returns why the other members cannot continue, if they cannot.
    pub fn error(&self) -> Option<MemberError> {
        match &self.role {
            MemberRole::Primary(primary) => primary.cause(),
            MemberRole::Secondary(secondary) => secondary.error(),
        }
    }

    /// At the primary, lets all members acknowledge their messages up to a chunk.
    pub(crate) fn release(&self, chunk: u64) {
        if let Some(primary) = self.primary() {
            primary.release(self, chunk);
            primary.end_deferrals(self);
        }
    }

    /// At the primary, waits until the parts of all chunks have arrived.
    pub(crate) fn wait_for_parts(&self, deadline: Option<Instant>) {
        if let Some(primary) = self.primary() {
            primary.wait_for_parts(self, deadline);
        }
    }

    /// At the primary, advances the sequencer to the current time.
    pub fn tick(&self) {
        if let Some((primary, pipeline)) = self.primary().zip(self.pipeline()) {
            primary.sequence(self, &pipeline, |sequencer| sequencer.tick(pipeline.clock.wall()));
        }
    }

    /// Returns the number of messages that it has queued for other members, apart from watched rows. Simulations compare
    /// it with [`Member::messages_handled`] to know that none is in transit.
    pub fn messages_sent(&self) -> u64 {
        match &self.role {
            MemberRole::Primary(primary) => primary.messages_sent.load(Ordering::SeqCst),
            MemberRole::Secondary(secondary) => secondary.messages_sent.load(Ordering::SeqCst),
        }
    }

    pub fn messages_handled(&self) -> u64 {
        self.messages_handled.load(Ordering::SeqCst)
    }

    fn is_disconnected(&self) -> bool {
        self.is_disconnected.load(Ordering::Relaxed)
    }

    /// Ends the dataflow in all members.
    pub(crate) fn close_data_links(&self) {
        for link in self.processes.links.iter().flatten() {
            link.close();
        }
    }

    /// Ends the computation without notifying the other members.
    pub fn disconnect(&self) {
        self.close_data_links();
        for link in &self.control {
            link.close();
        }
    }
}

impl Peers for Member {
    fn layout(&self) -> PeerLayout {
        self.layout
    }

    fn units(&self) -> &InputUnits {
        &self.units
    }

    fn send_to_sequencer(&self, input: SequencerInput) {
        self.send(ToPrimary::Sequencer(input));
    }

    fn next_order(&self) -> Option<ChunkOrder> {
        self.orders.lock().pop_front()
    }

    fn begin_checkpoint(&self, chunk: u64) {
        if let Some(primary) = self.primary() {
            primary.begin_checkpoint(chunk);
        }
    }

    fn send_position(&self, chunk: u64, position: LivePosition, seen: Vec<SeenMessages>) {
        self.send(ToPrimary::Position { chunk, position: Box::new(Json(position)), seen });
    }

    fn checkpoint_need(&self) -> CheckpointNeed {
        self.primary().map_or(CheckpointNeed::None, Primary::checkpoint_need)
    }

    fn is_any_full(&self) -> bool {
        self.primary().is_some_and(Primary::is_any_full)
    }

    fn add_clocks(&self, clocks: &mut [ClockStatus]) {
        if let Some(primary) = self.primary() {
            primary.add_clocks(self, clocks);
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.disconnect();
    }
}

fn send_frame(link: &dyn Link, message: &impl Serialize) -> io::Result<()> {
    link.send(&postcard::to_vec(message).map_err(io::Error::other)?)
}

fn receive_frame<M: DeserializeOwned>(link: &dyn Link) -> io::Result<M> {
    postcard::from_bytes(&link.receive()?).map_err(|error| io::Error::other(format!("invalid message: {error:?}")))
}

/// Starts the threads that send the `queue` over a link, and pass what arrives to `receive`, followed by the error that
/// ends the link. They end with the link or the member.
fn serve_link<Out: Serialize + Send + 'static, In: DeserializeOwned>(
    member: &Arc<Member>,
    link: &Arc<dyn Link>,
    queue: Receiver<Out>,
    receive: impl Fn(&Member, io::Result<In>) + Send + 'static,
) -> io::Result<()> {
    let member = Arc::downgrade(member);
    let of_writer = link.clone();
    let of_reader = link.clone();
    let write = move || {
        while let Ok(first) = queue.recv() {
            let batch: Vec<Out> = std::iter::once(first).chain(queue.try_iter()).collect();
            if send_frame(&*of_writer, &batch).is_err() {
                // The reader reports it.
                return of_writer.close();
            }
        }
    };
    let read = move || {
        loop {
            let batch = receive_frame::<Vec<In>>(&*of_reader);
            let Some(member) = member.upgrade() else { return };
            match batch {
                Ok(batch) => {
                    for message in batch {
                        receive(&member, Ok(message));
                        member.messages_handled.fetch_add(1, Ordering::SeqCst);
                    }
                }
                Err(error) => {
                    member.is_disconnected.store(true, Ordering::Relaxed);
                    return receive(&member, Err(error));
                }
            }
        }
    };
    thread::Builder::new().name("member-send".into()).spawn(write)?;
    thread::Builder::new().name("member-recv".into()).spawn(read).map(drop)
}
