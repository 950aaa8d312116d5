//! The primary role: runs the sequencer, assembles checkpoints and aggregates the secondaries' reports.

use super::assembly::{CheckpointAssembly, CheckpointPart};
use super::messages::{Json, MemberReport, ToPrimary, ToSecondary};
use super::{Member, MemberError, serve_link};
use crate::checkpoint::spilled::set_source;
use crate::checkpoint::{CompletedState, InputPosition, SinkOutputs};
use crate::intake::clocks::ClockStatus;
use crate::intake::peers::CheckpointNeed;
use crate::intake::sequencer::Sequencer;
use crate::intake::units::InputUnits;
use crate::order::{SourceGraph, SourceTimes};
use crate::pipeline::host::OutputObserver;
use crate::pipeline::{LivePipeline, deferral};
use crate::recording::observers::Observation;
use crate::run::status::EndpointStatus;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rarog_connectors::connector::{ConnectionState, Incident};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::observe::gauge::OperatorCounts;
use rarog_dataflow::order::packed::PackedBatch;
use rarog_dataflow::run::route::is_broadcast;
use rarog_dataflow::run::{CompletedChunk, OutputRows};
use rarog_plan::plan::NodeId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

/// Chunks that may be in flight for each peer, including those whose completion is not yet reported.
const WINDOW_PER_PEER: usize = 5;
/// The interval for announcing the clocks of merged sources and checking for observers.
const TICK: Duration = Duration::from_millis(25);
/// How long secondaries get to report why they ended, or to acknowledge their input and close.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// One worker's share of a pipeline's load and state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerShare {
    pub worker: String,
    /// The records that it has read.
    pub records: u64,
    pub busy_ns: u64,
    /// The serialized size of its operators' states, apart from the copies of tables on secondaries.
    pub state_bytes: Option<u64>,
    /// The memory of those states.
    pub resident_bytes: u64,
}

impl WorkerShare {
    pub fn of(worker: &str, records: u64, operators: &[OperatorCounts]) -> WorkerShare {
        WorkerShare {
            worker: worker.into(),
            records,
            busy_ns: operators.iter().map(|counts| counts.busy_ns).sum(),
            state_bytes: operators.iter().filter_map(|counts| counts.state_bytes).reduce(|sum, bytes| sum + bytes),
            resident_bytes: operators.iter().map(|counts| counts.footprint.resident).sum(),
        }
    }
}

pub struct Primary {
    state: Mutex<PrimaryState>,
    /// Signalled when parts arrive or secondaries end.
    changed: Condvar,
    /// The send queue of each secondary.
    outboxes: OnceLock<Vec<Sender<ToSecondary>>>,
    pub(super) messages_sent: AtomicU64,
}

struct PrimaryState {
    sequencer: Sequencer,
    /// The secondaries that have yet to join a recording. Orders wait meanwhile, because a chunk could overtake the
    /// request on another link.
    joining: usize,
    assembly: CheckpointAssembly,
    /// The checkpoints that have left the assembly and not yet reached the storage.
    handed_on: usize,
    /// By member, the first chunk whose outputs are not confirmed. Unused with periodic checkpoints.
    unconfirmed_from: Vec<u64>,
    /// The outputs of injected chunks so far, and the number of members that they are from.
    injected: BTreeMap<u64, (CompletedChunk, usize)>,
    /// The outputs of secondaries in the newest stored checkpoint, followed by those in later ones, with their chunks.
    pending_outputs: VecDeque<(u64, Vec<SinkOutputs>)>,
    /// The connectors whose deferral has ended on all members.
    undeferred: BTreeSet<String>,
    secondaries: Vec<SecondaryView>,
    /// The first failure of a secondary or of the link to one.
    cause: Option<MemberError>,
    /// The first error reported. Later ones are usually its consequences.
    first_end: Option<MemberError>,
    /// Whether `Close` was sent to the secondaries.
    is_closed: bool,
}

#[derive(Default)]
struct SecondaryView {
    report: Option<Box<MemberReport>>,
    has_ended: bool,
    is_gone: bool,
}

fn unpack(chunk: u64, outputs: Vec<(NodeId, PackedBatch)>) -> CompletedChunk {
    let outputs = outputs.into_iter().map(|(node, rows)| OutputRows { node, rows: rows.unpack() }).collect();
    let chunk = Arc::new(Chunk { seq: chunk, ..Chunk::default() });
    CompletedChunk { chunk, outputs, states: None, pause: Default::default() }
}

impl Primary {
    /// `inherited`: the outputs that secondaries take over from an earlier run.
    pub(super) fn new(
        units: &InputUnits,
        graph: SourceGraph,
        threads: usize,
        first: u64,
        inherited: Vec<SinkOutputs>,
    ) -> Primary {
        let merged = (0..units.sources.len() as u32).map(|source| units.is_merged(source));
        let state = PrimaryState {
            sequencer: Sequencer::new(
                SourceTimes::new(units.members, Arc::new(graph), merged),
                first,
                (WINDOW_PER_PEER * units.members * threads) as u64,
            ),
            assembly: CheckpointAssembly::default(),
            joining: 0,
            handed_on: 0,
            unconfirmed_from: vec![first; units.members],
            injected: BTreeMap::new(),
            pending_outputs: [(0, inherited)].into(),
            undeferred: BTreeSet::new(),
            secondaries: (1..units.members).map(|_| SecondaryView::default()).collect(),
            cause: None,
            first_end: None,
            is_closed: false,
        };
        Primary {
            state: Mutex::new(state),
            changed: Condvar::new(),
            outboxes: OnceLock::new(),
            messages_sent: AtomicU64::new(0),
        }
    }

    pub(super) fn start(&self, member: &Arc<Member>) -> io::Result<()> {
        let (outboxes, queues): (Vec<_>, Vec<_>) = member.control.iter().map(|_| channel()).unzip();
        self.outboxes.get_or_init(|| outboxes);
        for ((from, link), queue) in (1..).zip(&member.control).zip(queues) {
            serve_link(member, link, queue, move |member, message| match (member.primary(), message) {
                (Some(primary), Ok(message)) => primary.receive(member, from, message),
                (Some(primary), Err(error)) => primary.end(member, from, member.lost(from, &error), true),
                (None, _) => {}
            })?;
        }
        let member = Arc::downgrade(member);
        thread::Builder::new().name("member-tick".into()).spawn(move || tick(&member)).map(drop)
    }

    pub(super) fn send(&self, member: &Member, to: usize, message: ToSecondary) {
        match to.checked_sub(1) {
            None => member.handle(message),
            // Sending fails only if the link is down, which is reported separately.
            Some(secondary) => {
                self.messages_sent.fetch_add(1, Ordering::SeqCst);
                if let Some(outboxes) = self.outboxes.get() {
                    _ = outboxes[secondary].send(message.clone());
                }
            }
        }
    }

    fn broadcast(&self, member: &Member, message: &ToSecondary) {
        for to in (0..member.layout.processes).rev() {
            self.send(member, to, message.clone());
        }
    }

    /// Lets all members acknowledge their messages up to a chunk.
    pub(super) fn release(&self, member: &Member, chunk: u64) {
        let mut state = self.state.lock();
        let stored = state.pending_outputs.partition_point(|(of, _)| *of <= chunk);
        state.pending_outputs.drain(..stored.saturating_sub(1));
        drop(state);
        self.broadcast(member, &ToSecondary::Release(chunk));
    }

    /// Ends the deferrals that the newest stored checkpoint allows: first its own, and then those of the secondaries.
    pub(super) fn end_deferrals(&self, member: &Member) {
        let Some(pipeline) = member.pipeline() else { return };
        for connector in &member.deferred {
            let is_due = self.state.lock().may_end_deferral(connector);
            if is_due && deferral::end(&pipeline.sinks, connector) {
                self.state.lock().undeferred.insert(connector.clone());
                self.broadcast(member, &ToSecondary::EndDeferral(connector.clone()));
            }
        }
    }

    /// Returns the outputs of secondaries in the newest stored checkpoint.
    pub fn left_outputs(&self) -> Vec<SinkOutputs> {
        self.state.lock().pending_outputs.front().map(|(_, sinks)| sinks.clone()).unwrap_or_default()
    }

    /// Runs the sequencer. Its orders are sent under the lock, which keeps them in order.
    pub(super) fn sequence(&self, member: &Member, pipeline: &LivePipeline, step: impl FnOnce(&mut Sequencer)) {
        let mut state = self.state.lock();
        let demand = |sequencer: &Sequencer| (sequencer.any(|of| of.is_dirty), sequencer.any(|of| of.is_urgent));
        let before = demand(&state.sequencer);
        step(&mut state.sequencer);
        if state.joining == 0 {
            for (to, order) in state.sequencer.orders.drain(..) {
                self.send(member, to, ToSecondary::Order(order));
            }
        }
        let records = std::mem::take(&mut state.sequencer.records);
        let after = demand(&state.sequencer);
        drop(state);
        for checkpoints in pipeline.checkpoints.iter().filter(|_| records > 0) {
            checkpoints.count(records);
        }
        if after.0 && after != before {
            pipeline.wake();
        }
    }

    /// Calls `begin` with the number of the next chunk, and makes the secondaries join before that chunk is cut.
    pub fn begin_recording(&self, member: &Member, begin: impl FnOnce(u64) -> Observation) {
        let mut state = self.state.lock();
        let observation = begin(state.sequencer.next_chunk());
        for secondary in 1..member.layout.processes {
            state.joining += 1;
            self.send(member, secondary, ToSecondary::Record(observation));
        }
    }

    pub(super) fn receive(&self, member: &Member, from: usize, message: ToPrimary) {
        let Some(pipeline) = member.pipeline() else { return };
        match message {
            ToPrimary::Sequencer(input) => {
                self.sequence(member, &pipeline, |sequencer| sequencer.step(from, input, pipeline.clock.wall()));
            }
            ToPrimary::Confirmed(chunk) => self.confirm(member, &pipeline, from, chunk),
            ToPrimary::Position { chunk, position, seen } => {
                let Json(position) = *position;
                self.add_part(member, chunk, from, CheckpointPart::Position(Box::new(position), seen));
            }
            ToPrimary::State { chunk, states, pause, sinks, part } => {
                let states = states.into_states();
                if states.values().any(|state| state.spilled.segments().next().is_some()) {
                    set_source(states.values(), &member.segments.source(from, Some(chunk)));
                }
                let state = CompletedState { states, pause, sinks, parts: part, ..CompletedState::default() };
                self.add_part(member, chunk, from, CheckpointPart::State(Box::new(state)));
            }
            ToPrimary::Segments(message) => member.segments.receive(from, message),
            ToPrimary::OutputsChanged { is_awaited } => {
                if let Some(checkpoints) = &pipeline.checkpoints {
                    checkpoints.outputs_changed(is_awaited);
                }
                pipeline.wake();
            }
            ToPrimary::Dead(letter) => {
                let (record, origin) = letter.into_parts();
                pipeline.host.add_dead_letter(&record, &origin);
            }
            ToPrimary::Outputs { injected: Some(chunk), outputs } => {
                self.collect_injected(unpack(chunk, outputs), pipeline.host.observer());
            }
            ToPrimary::Outputs { injected: None, outputs } => {
                self.show(unpack(u64::MAX, outputs), pipeline.host.observer())
            }
            ToPrimary::Observed { node, rows, missed } => {
                pipeline.gauges().show(node, rows.map(|rows| rows.unpack()).as_ref());
                pipeline.gauges().miss(node, missed);
            }
            ToPrimary::Recording => {
                self.state.lock().joining -= 1;
                self.sequence(member, &pipeline, |_| {});
            }
            ToPrimary::Recorded(id, part) => {
                if !pipeline.recorders.add_part(id, from, part.into_chunk()) {
                    self.send(member, from, ToSecondary::EndRecording(id));
                }
            }
            ToPrimary::Alarms(updates) => {
                if let Some(board) = &pipeline.alarms {
                    board.apply(from, updates);
                }
            }
            ToPrimary::Report(report) => self.add_report(&pipeline, from, report),
            ToPrimary::Ended(MemberError::Failed(reason)) => {
                self.end(
                    member,
                    from,
                    MemberError::Failed(format!("worker {}: {reason}", member.workers[from])),
                    false,
                );
            }
            ToPrimary::Ended(error) => self.end(member, from, error, false),
            ToPrimary::Closed => member.control[from - 1].close(),
        }
    }

    fn confirm(&self, member: &Member, pipeline: &LivePipeline, from: usize, chunk: u64) {
        let mut state = self.state.lock();
        let released = |state: &PrimaryState| state.unconfirmed_from.iter().copied().min();
        let before = released(&state);
        state.unconfirmed_from[from] = state.unconfirmed_from[from].max(chunk + 1);
        let Some(next) = released(&state).filter(|next| Some(*next) > before) else { return };
        state.handed_on += 1;
        drop(state);
        if pipeline.host.flush_dead_letters() {
            self.release(member, next - 1);
        }
        self.state.lock().handed_on -= 1;
        self.changed.notify_all();
    }

    /// Notes that a chunk has a barrier, before any member can complete it.
    pub fn begin_checkpoint(&self, chunk: u64) {
        self.state.lock().assembly.begin(chunk);
    }

    pub(super) fn add_own_state(&self, member: &Member, chunk: u64, state: CompletedState) {
        self.add_part(member, chunk, 0, CheckpointPart::State(Box::new(state)));
    }

    fn add_part(&self, member: &Member, chunk: u64, from: usize, part: CheckpointPart) {
        let mut state = self.state.lock();
        let Some((position, completed)) = state.assembly.add(chunk, from, part, &member.units) else { return };
        if member.units.has_checkpoints {
            let members = 1..member.layout.processes as u32;
            let of_secondaries = completed.sinks.iter().filter(|of| members.contains(&of.sink.member));
            state.pending_outputs.push_back((chunk, of_secondaries.cloned().collect()));
        }
        state.handed_on += 1;
        drop(state);
        let pipeline = member.pipeline().filter(|pipeline| pipeline.host.flush_dead_letters());
        if let Some(checkpoints) = pipeline.as_ref().and_then(|pipeline| pipeline.checkpoints.as_ref()) {
            checkpoints.set_input_position(chunk, InputPosition::Live(position));
            checkpoints.store(chunk, completed);
        }
        self.state.lock().handed_on -= 1;
        self.changed.notify_all();
    }

    /// Passes outputs to the observer. Those of an injected chunk wait for the other members'.
    pub(super) fn show(&self, completed: CompletedChunk, observer: Option<&Arc<dyn OutputObserver>>) {
        if completed.chunk.sender.is_injected {
            self.collect_injected(completed, observer)
        } else {
            if let Some(observer) = &observer {
                observer.completed(&completed);
            }
        }
    }

    fn collect_injected(&self, part: CompletedChunk, observer: Option<&Arc<dyn OutputObserver>>) {
        let mut state = self.state.lock();
        let seq = part.chunk.seq;
        let (mut all, count) = state.injected.remove(&seq).unwrap_or_else(|| (unpack(seq, Vec::new()), 0));
        all.add_outputs(part.outputs);
        if count < state.secondaries.len() {
            state.injected.insert(seq, (all, count + 1));
        } else {
            drop(state);
            if let Some(observer) = &observer {
                observer.completed(&all);
            }
        }
    }

    fn add_report(&self, pipeline: &LivePipeline, from: usize, mut report: Box<MemberReport>) {
        pipeline.gauges().hot_keys.add(std::mem::take(&mut report.keys));
        let mut state = self.state.lock();
        let known = &mut state.secondaries[from - 1].report;
        let before = known.take().unwrap_or_default();
        pipeline.env.add(&before.counters, &report.counters);
        let is_same = before.ends.iter().map(|end| &end.state).eq(report.ends.iter().map(|end| &end.state));
        let has_changed = !is_same || before.trouble != report.trouble || before.clocks.is_empty();
        *known = Some(report);
        drop(state);
        pipeline.host.flush_dead_letters();
        if has_changed {
            pipeline.notice();
        }
    }

    /// Handles the end of a secondary or of its link.
    fn end(&self, member: &Member, from: usize, error: MemberError, is_gone: bool) {
        let mut state = self.state.lock();
        let is_expected = state.is_closed && is_gone;
        let secondary = &mut state.secondaries[from - 1];
        secondary.is_gone |= is_gone;
        if is_expected {
            self.changed.notify_all();
            return;
        }
        // A member that only lost its link to a third member is not the cause, even if it then closes this link.
        let is_cause =
            !std::mem::replace(&mut secondary.has_ended, true) && (is_gone || matches!(error, MemberError::Failed(_)));
        state.first_end.get_or_insert_with(|| error.clone());
        if is_cause {
            state.cause.get_or_insert(error);
        }
        drop(state);
        self.changed.notify_all();
        member.close_data_links();
        if let Some(pipeline) = member.pipeline() {
            pipeline.notice();
        }
    }

    pub(super) fn cause(&self) -> Option<MemberError> {
        let state = self.state.lock();
        state.cause.clone().or_else(|| state.first_end.clone())
    }

    /// Waits for a condition, until the deadline if there is one.
    fn wait(&self, deadline: Option<Instant>, is_done: impl Fn(&PrimaryState) -> bool) -> MutexGuard<'_, PrimaryState> {
        let mut state = self.state.lock();
        match deadline {
            Some(deadline) => _ = self.changed.wait_while_until(&mut state, |state| !is_done(state), deadline),
            None => self.changed.wait_while(&mut state, |state| !is_done(state)),
        }
        state
    }

    pub(super) fn wait_for_cause(&self) -> Option<MemberError> {
        let is_known = |state: &PrimaryState| state.cause.is_some() || state.secondaries.iter().all(|of| of.has_ended);
        drop(self.wait(Some(Instant::now() + SHUTDOWN_GRACE), is_known));
        self.cause()
    }

    pub(super) fn wait_for_parts(&self, member: &Member, deadline: Option<Instant>) {
        let is_done = |state: &PrimaryState| {
            let next = state.sequencer.next_chunk();
            let is_confirmed = member.units.has_checkpoints || state.unconfirmed_from.iter().all(|from| *from == next);
            state.secondaries.iter().any(|of| of.has_ended) || is_confirmed && !state.is_assembling()
        };
        drop(self.wait(deadline, is_done));
    }

    /// Sends `Close` to the secondaries, and waits until they have sent their outputs and acknowledgements.
    pub fn close(&self, member: &Member, deadline: Option<Instant>) {
        self.state.lock().is_closed = true;
        self.broadcast(member, &ToSecondary::Close);
        let deadline = deadline.max(Some(Instant::now() + SHUTDOWN_GRACE));
        drop(self.wait(deadline, |state| state.secondaries.iter().all(|of| of.is_gone)));
    }
}

impl PrimaryState {
    fn may_end_deferral(&self, connector: &str) -> bool {
        let mut stored = self.pending_outputs.front().into_iter().flat_map(|(_, sinks)| sinks);
        !self.undeferred.contains(connector) && !stored.any(|of| of.sink.connector == connector && of.undeferred() > 0)
    }

    fn is_assembling(&self) -> bool {
        !self.assembly.is_empty() || self.handed_on > 0
    }

    fn reports(&self) -> impl Iterator<Item = &MemberReport> {
        self.secondaries.iter().filter_map(|secondary| secondary.report.as_deref())
    }
}

impl Primary {
    pub(super) fn checkpoint_need(&self) -> CheckpointNeed {
        let state = self.state.lock();
        // Until its barrier has reached them, the members still report what a checkpoint in progress covers.
        if !state.is_assembling() && state.sequencer.any(|member| member.is_urgent) {
            CheckpointNeed::Urgent
        } else if state.sequencer.any(|member| member.is_dirty) {
            CheckpointNeed::Changes
        } else {
            CheckpointNeed::None
        }
    }

    pub(super) fn is_any_full(&self) -> bool {
        self.state.lock().sequencer.any(|member| member.is_full)
    }

    /// Returns whether a checkpoint waits for the part of a member.
    pub fn is_assembling(&self) -> bool {
        self.state.lock().is_assembling()
    }

    /// Returns whether a member is still storing its keys, and none has ended.
    pub fn awaits_states(&self, member: &Member) -> bool {
        let state = self.state.lock();
        state.assembly.lacks_states(&member.units) && !state.secondaries.iter().any(|of| of.has_ended)
    }

    /// Returns the secondaries' total and unconfirmed output counts.
    pub fn outputs(&self) -> (u64, u64) {
        self.state.lock().reports().fold((0, 0), |sum, report| (sum.0 + report.outputs, sum.1 + report.unconfirmed))
    }

    /// Returns why a secondary is stalled, if one is.
    pub fn trouble(&self, member: &Member) -> Option<String> {
        let state = self.state.lock();
        let mut troubles = state.secondaries.iter().zip(&member.workers[1..]);
        troubles.find_map(|(of, worker)| Some(format!("on {worker}: {}", of.report.as_ref()?.trouble.as_ref()?)))
    }

    pub fn incidents(&self) -> Vec<(String, Incident)> {
        self.state.lock().reports().flat_map(|report| report.incidents.clone()).collect()
    }

    /// Adds the secondaries' connections to the primary's.
    pub fn add_ends(&self, member: &Member, ends: &mut [EndpointStatus]) {
        for (secondary, worker) in self.state.lock().secondaries.iter().zip(&member.workers[1..]) {
            match &secondary.report {
                Some(report) => {
                    for (end, of) in ends.iter_mut().zip(&report.ends) {
                        of.add_to(end, worker);
                    }
                }
                None => {
                    let connected = ends.iter_mut().filter(|end| end.state == ConnectionState::Connected);
                    for end in connected {
                        end.state = ConnectionState::Connecting;
                    }
                }
            }
        }
    }

    /// Replaces the clock of each source with that of the member that holds it back.
    pub fn add_clocks(&self, member: &Member, clocks: &mut [ClockStatus]) {
        let state = self.state.lock();
        for (source, (clock, reader)) in clocks.iter_mut().zip(&member.units.sources).enumerate() {
            let of_others = state.reports().filter_map(|report| *report.clocks.get(source)?);
            let all = of_others.chain(reader.includes(0).then_some(*clock));
            *clock = all.max_by_key(|of| (of.mark.rank(), of.clock.map(std::cmp::Reverse))).unwrap_or(*clock);
        }
    }

    /// Returns the load and state of each member.
    pub fn shares(&self, member: &Member, pipeline: &LivePipeline) -> Vec<WorkerShare> {
        // Reports are added to the totals under this lock.
        let state = self.state.lock();
        let mut shares = vec![WorkerShare::of(&member.workers[0], pipeline.records(), &pipeline.gauges().counts())];
        for (secondary, worker) in state.secondaries.iter().zip(&member.workers[1..]) {
            let counters = secondary.report.as_ref().map(|report| report.counters.clone()).unwrap_or_default();
            let other = WorkerShare::of(worker, counters.records(), &counters.operators);
            let own = &mut shares[0];
            (own.records, own.busy_ns) = (own.records - other.records, own.busy_ns - other.busy_ns);
            own.state_bytes = own.state_bytes.map(|bytes| bytes.saturating_sub(other.state_bytes.unwrap_or(0)));
            own.resident_bytes = own.resident_bytes.saturating_sub(other.resident_bytes);
            shares.push(other);
        }
        shares
    }
}

/// Runs until the member is gone or has failed.
fn tick(member: &Weak<Member>) {
    let mut watched = (BTreeSet::new(), false);
    loop {
        thread::sleep(TICK);
        let Some(member) = member.upgrade() else { return };
        let Some((primary, pipeline)) = member.primary().zip(member.pipeline()) else { return };
        if primary.cause().is_some() || primary.state.lock().is_closed {
            return;
        }
        let is_own_blocked = pipeline.env.spill.problem().is_some();
        let mut state = primary.state.lock();
        state.sequencer.awaits_disk = is_own_blocked || state.reports().any(|report| report.awaits_disk);
        drop(state);
        member.tick();
        let mut nodes = pipeline.gauges().watched_nodes();
        nodes.retain(|node| !is_broadcast(&pipeline.plan().nodes[*node as usize].op));
        let outputs = pipeline.host.observer().is_some_and(|observer| observer.is_followed());
        if (&nodes, outputs) != (&watched.0, watched.1) {
            watched = (nodes.clone(), outputs);
            primary.broadcast(&member, &ToSecondary::Watch { nodes, outputs });
        }
    }
}
