//! Requests a ticket for each chunk, and cuts the chunk once the sequencer has granted it.

use super::peers::Peers;
use super::positions::{BarrierPositions, settle};
use super::sequencer::{
    ChunkOrder, ChunkRequest, ChunkTicket, InputProgress, MemberStatus, RequestContent, Sequencer, SequencerInput,
    TicketContent,
};
use super::{IntakeState, LiveIntake, Phase, ticker};
use crate::order::{ClockRange, InputWait, OrderNeed, SourceReport, UnitState};
use crate::output::delivery::progress::ChunkOrigin;
use crate::source::{ChunkBody, OpenSource};
use crossbeam_utils::sync::WaitGroup;
use rarog_dataflow::batch::{Chunk, ChunkSender, Timing};
use rarog_dataflow::decode::DecodedChunk;
use rarog_dataflow::rt::PullResult;
use rarog_dataflow::state::time::NEVER;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The minimum interval between requests for small chunks, if each costs several messages between members.
const LINGER: Duration = Duration::from_millis(10);
/// A chunk with this many records is worth that cost.
const MANY_RECORDS: usize = 512;
/// The maximum number of pending requests per thread.
const REQUESTS_PER_THREAD: usize = 2;

#[derive(Default)]
pub(super) struct Tickets {
    /// That of a single worker. It grants a request at once, unless a sink is full.
    pub sequencer: Option<Box<Sequencer>>,
    /// The input that waits for its ticket, with its inlet.
    requested: VecDeque<(u32, ChunkBody)>,
    /// The chunks since the last barrier that are not decoded yet.
    pub decoding: WaitGroup,
    is_time_requested: bool,
    is_barrier_requested: bool,
    /// The end of the linger period after a small chunk.
    lingers_until: Option<Instant>,
    /// The status last sent to the sequencer.
    status: MemberStatus,
    progress: Option<Vec<Option<ReportedProgress>>>,
    /// The sources that are too far ahead of another one.
    pub paused: BTreeMap<u32, InputWait>,
    /// Whether the state of any member is at its limit.
    pub is_state_full: bool,
    /// Whether a record without a timestamp has been reported in a unit that `out_of_order` has split off.
    has_warned: Arc<AtomicBool>,
}

/// The part of a report whose changes must reach the sequencer immediately.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ReportedProgress {
    state: UnitState,
    front: Option<i64>,
}

impl ReportedProgress {
    fn of(report: Option<SourceReport>) -> Option<ReportedProgress> {
        report.map(|report| ReportedProgress {
            state: report.state,
            front: report.state.is_behind().then_some(report.front),
        })
    }
}

impl Tickets {
    pub fn has_input(&self) -> bool {
        !self.requested.is_empty()
    }

    /// Returns whether a ticket is pending. Its arrival wakes the intake.
    pub fn are_awaited(&self) -> bool {
        self.is_time_requested || !self.requested.is_empty()
    }
}

impl LiveIntake {
    fn send(&self, state: &mut IntakeState, input: SequencerInput) {
        if let Some(sequencer) = &mut state.tickets.sequencer {
            sequencer.step(0, input, self.parts.clock.wall());
        } else if let Some(member) = self.member() {
            member.send_to_sequencer(input);
        }
    }

    fn next_order(&self, state: &mut IntakeState) -> Option<ChunkOrder> {
        match &mut state.tickets.sequencer {
            Some(sequencer) => sequencer.orders.pop_front().map(|(_, order)| order),
            None => self.member()?.next_order(),
        }
    }

    pub(super) fn next(&self) -> PullResult {
        let mut state = self.state.lock();
        let now = self.parts.clock.now();
        while state.phase != Phase::Ended {
            let linger = self.request(&mut state, now);
            let Some(order) = self.next_order(&mut state) else {
                // The orders of another worker must still wake it.
                self.parts.wakers.set_timer(linger.is_some() && self.member().is_none());
                let delay = linger.into_iter().chain(self.until_barrier(&state)).min();
                return delay.map_or(PullResult::Pending, PullResult::Later);
            };
            match order {
                ChunkOrder::Cut(ticket) => return self.cut_ticket(&mut state, *ticket, now),
                ChunkOrder::Barrier(chunk) => {
                    let positions = self.positions(&mut state, false);
                    self.send_status(&mut state);
                    // Unlock, because `settle` waits for earlier chunks, which other threads may still be decoding.
                    parking_lot::MutexGuard::unlocked(&mut state, || settle(positions, chunk));
                }
                ChunkOrder::Rest(rests) => {
                    state.tickets.is_state_full = rests;
                    state.owes_chunk |= rests;
                    self.update_hold(&state);
                }
                ChunkOrder::Pause { source, holder: None } => _ = state.tickets.paused.remove(&source),
                ChunkOrder::Pause { source, holder: Some(holder) } => {
                    let name = self.parts.graph.names[holder.source as usize].clone();
                    state.tickets.paused.insert(source, InputWait { since: now, holder: name, state: holder.state });
                }
                ChunkOrder::Stop => state.stop(),
                ChunkOrder::End => state.phase = Phase::Ended,
            }
        }
        // Wake the other threads so that they see the end too.
        self.parts.wakers.wake();
        PullResult::End
    }

    /// Requests the tickets that are due. Returns when to take more input, if it lingers.
    fn request(&self, state: &mut IntakeState, now: Instant) -> Option<Duration> {
        let is_full = !self.parts.wakers.check_room(&self.parts.gate);
        if std::mem::replace(&mut state.is_full, is_full) != is_full {
            self.update_hold(state);
        }
        if state.tickets.progress.is_none() {
            self.request_chunk(state, RequestContent::Report, now);
        }
        if !state.tickets.is_barrier_requested && self.checkpoint_due(state).is_some_and(|due| due.is_zero()) {
            state.tickets.is_barrier_requested = true;
            self.send(state, SequencerInput::Barrier);
        }
        if !is_full {
            self.request_input(state, now);
        }
        self.clocks.lock().note_listening(now);
        self.request_time(state, now);
        self.send_status(state);
        self.linger(state, now)
    }

    /// Returns when to request the next barrier, unless the ticker comes first.
    fn until_barrier(&self, state: &IntakeState) -> Option<Duration> {
        if state.tickets.is_barrier_requested || !self.parts.clock.is_real() {
            return None;
        }
        self.checkpoint_due(state).filter(|due| *due < ticker::MAX_INTERVAL)
    }

    fn linger(&self, state: &mut IntakeState, now: Instant) -> Option<Duration> {
        if !self.parts.clock.is_real() {
            return None;
        }
        if self.member().is_none() {
            return state.linger.remaining(now);
        }
        let is_waited_for = LiveIntake::is_waited_for(state);
        state.tickets.lingers_until.take_if(|until| *until <= now || is_waited_for);
        state.tickets.lingers_until.map(|until| until - now)
    }

    fn request_input(&self, state: &mut IntakeState, now: Instant) {
        // A request to another worker takes a round trip, so several are kept in flight.
        let max_requests = self.member().map(|member| REQUESTS_PER_THREAD * member.layout().threads);
        while max_requests.is_some() || !state.tickets.has_input() {
            let takes_input = state.phase == Phase::Running && !state.is_state_full && !state.tickets.is_state_full;
            if takes_input
                && state.next_ready().is_none()
                && max_requests.is_none_or(|max| state.tickets.requested.len() < max)
                && self.linger(state, now).is_none()
            {
                self.fill(state, now);
            }
            let Some(place) = state.next_ready() else { return };
            if self.awaits_source_end(state) {
                return;
            }
            let Some((inlet, body)) = state.ready.remove(place) else { return };
            let records = body.records();
            let request = self.chunk_request(state, RequestContent::Input { sources: body.sources(), records }, now);
            let is_behind = |source: &u32| request.reports[*source as usize].is_some_and(|of| of.state.is_behind());
            if max_requests.is_some()
                && records < MANY_RECORDS
                && !matches!(body, ChunkBody::Clock { .. })
                && !(state.merged.is_some() && body.sources().iter().any(is_behind))
            {
                state.tickets.lingers_until = Some(now + LINGER);
            }
            state.tickets.requested.push_back((inlet, body));
            self.send(state, SequencerInput::Request(request));
        }
    }

    /// Returns whether only the decoding of a source's last chunks is pending. Its end must be in the next report, or the
    /// chunks that follow would depend on the speed of threads.
    fn awaits_source_end(&self, state: &IntakeState) -> bool {
        let is_requested = |source| !state.ready.iter().any(|(_, body)| body.sources().contains(&source));
        self.clocks.lock().ending().any(is_requested)
    }

    fn request_time(&self, state: &mut IntakeState, now: Instant) {
        if !state.commands.is_empty() && !state.tickets.is_time_requested {
            return self.request_chunk(state, RequestContent::Commands, now);
        }
        let has_input = state.next_ready().is_some() || self.awaits_source_end(state);
        let is_running = state.phase == Phase::Running;
        if has_input || state.tickets.are_awaited() || state.is_full || !is_running {
            return;
        }
        let clocks = self.clocks.lock();
        let is_due = clocks.next_tick(self.parts.clock.wall(), now).is_some_and(|due| due.is_zero());
        let progress = clocks.reports(now).map(ReportedProgress::of);
        let has_changed = state.tickets.progress.as_ref().is_none_or(|reported| !progress.eq(reported.iter().copied()));
        drop(clocks);
        if std::mem::take(&mut state.owes_chunk) || is_due || has_changed {
            self.request_chunk(state, RequestContent::Time, now);
        }
    }

    fn request_chunk(&self, state: &mut IntakeState, content: RequestContent, now: Instant) {
        state.tickets.is_time_requested = content != RequestContent::Report;
        let request = self.chunk_request(state, content, now);
        self.send(state, SequencerInput::Request(request));
    }

    fn chunk_request(&self, state: &mut IntakeState, content: RequestContent, now: Instant) -> ChunkRequest {
        let backlog_end = |source: usize| state.backlogs.ends.as_ref().map(|ends| ends[source]);
        let with_end = |(source, report): (usize, Option<SourceReport>)| {
            Some(SourceReport { backlog_end: backlog_end(source), ..report? })
        };
        let reports: Vec<_> = self.clocks.lock().reports(now).enumerate().map(with_end).collect();
        let progress = state.tickets.progress.get_or_insert_default();
        progress.clear();
        progress.extend(reports.iter().copied().map(ReportedProgress::of));
        ChunkRequest { content, reports, is_loading: state.load.is_in_progress() }
    }

    /// Returns whether a source sends no more until its messages are acknowledged.
    pub(super) fn is_waited_for(state: &IntakeState) -> bool {
        state.sources.iter().filter_map(OpenSource::messages).any(|source| source.is_waited_for())
    }

    fn send_status(&self, state: &mut IntakeState) {
        let is_drained = state.tickets.requested.is_empty() && state.ready.is_empty() && state.clock_chunks.is_empty();
        let has_ended = || {
            let is_secondary = self.member().is_some_and(|member| member.layout().process > 0);
            let clocks = self.clocks.lock();
            state.is_attached
                && !state.tickets.is_time_requested
                && clocks.ending().next().is_none()
                && (clocks.all_ended(&LiveIntake::passive_sources(state, clocks.has_timers()))
                    || state.position.sources.is_empty() && is_secondary)
        };
        let input = match state.phase {
            Phase::Running if self.parts.keeps_time && is_drained && has_ended() => {
                state.stop();
                InputProgress::Stopped
            }
            Phase::Running if is_drained && has_ended() && (self.parts.end_gate)() => InputProgress::Ended,
            Phase::Running => InputProgress::Open,
            Phase::Stopping if !is_drained => InputProgress::Stopping,
            Phase::Stopping | Phase::Ended => InputProgress::Stopped,
        };
        let is_dirty = state.dirty && self.member().is_some_and(|member| member.units().has_checkpoints);
        let is_urgent = is_dirty
            && (LiveIntake::is_waited_for(state) || (0..state.sources.len()).any(|inlet| ends_backlog(state, inlet)));
        let status = MemberStatus { is_full: state.is_full, rests: state.is_state_full, is_dirty, is_urgent, input };
        if std::mem::replace(&mut state.tickets.status, status) != status {
            self.send(state, SequencerInput::Status(status));
        }
    }

    /// Builds the header of a chunk.
    fn frame(
        &self,
        state: &mut IntakeState,
        ChunkTicket { seq, loading, time, .. }: ChunkTicket,
        now: Instant,
    ) -> Chunk {
        state.seq = seq + 1;
        state.wall = time.now;
        let mut clocks = self.clocks.lock();
        clocks.cut(time.now, now);
        state.dirty |= clocks.has_timers();
        drop(clocks);
        let process = self.member().map_or(0, |member| member.layout().process as u16);
        let mut chunk = Chunk {
            seq,
            source: time.source,
            now: Some(time.now),
            idle: time.idle.map(Arc::new),
            loading,
            backlog_ends: time.backlog_ends.map(Arc::new),
            outages: (!time.outages.is_empty()).then(|| Arc::new(time.outages)),
            listening: time.listening.map(Arc::new),
            follows: time.follows.map(Arc::new),
            sender: ChunkSender { process, unit: state.position.ranking.lowest_rank(), ..Default::default() },
            ..Chunk::default()
        };
        self.mark_history(state, &mut chunk);
        if self.parts.reads_past {
            chunk.history = None;
        }
        chunk
    }

    fn cut_ticket(&self, state: &mut IntakeState, ticket: ChunkTicket, now: Instant) -> PullResult {
        let content = ticket.content;
        let mut share = SharedInput {
            sources: Vec::new(),
            range: ticket.time.clocks,
            overtaken: ticket.time.overtaken,
            is_injected: false,
        };
        if content == (TicketContent::Last { end: false }) && self.member().is_none() && !self.has_last_barrier() {
            state.phase = Phase::Ended;
            self.parts.wakers.wake();
            return PullResult::End;
        }
        let chunk = self.frame(state, ticket, now);
        if content != TicketContent::Input {
            return self.cut_without_input(state, chunk, content);
        }
        let source = chunk.source;
        let pulled = if let Some(shared) = state.clock_chunks.pop_front() {
            self.cut_clock_chunk(chunk, shared)
        } else {
            let (inlet, body) = state.tickets.requested.pop_front().expect("each ticket was requested");
            share.is_injected = matches!(body, ChunkBody::Injected { .. });
            if self.member().is_some()
                && let Some(sources) = body.mixed_sources()
            {
                share.sources = sources;
            }
            self.cut(state, chunk, inlet, body, now)
        };
        let PullResult::Chunk(decode) = pulled else { return pulled };
        let ongoing = state.tickets.decoding.clone();
        let decode = Box::new(move || {
            let _ongoing = ongoing;
            decode()
        });
        match self.member() {
            Some(member) => self.for_peers(state, member.clone(), source, share, decode),
            None => PullResult::Chunk(decode),
        }
    }

    /// Bounds the clocks of a chunk that other members get too.
    fn for_peers(
        &self,
        state: &IntakeState,
        member: Arc<dyn Peers>,
        source: u32,
        SharedInput { sources, range, overtaken, is_injected }: SharedInput,
        decode: Box<dyn FnOnce() -> DecodedChunk + Send>,
    ) -> PullResult {
        let clocks = self.clocks.clone();
        let graph = self.parts.graph.clone();
        let needs_times = graph.relations.need(source) == OrderNeed::Ties
            && graph.relations.group_of(source).is_none()
            && self.plan.subscriptions.iter().all(|subscription| subscription.partitioned_by.is_none())
            && self.parts.routes.len() > 1
            && !is_injected;
        let has_warned = state.tickets.has_warned.clone();
        PullResult::Chunk(Box::new(move || {
            let before = sources.iter().chain([&source]).filter_map(|source| clocks.lock().clock(*source)).max();
            let mut decoded = decode();
            if needs_times
                && decoded.last_timing() == Some(Timing::Arrival)
                && !has_warned.swap(true, Ordering::Relaxed)
            {
                decoded.advice.push(format!(
                    "{} has events without a timestamp, and out_of_order lets workers read it in parallel with other \
                     topics, so the order between them is lost; add timestamps, or remove out_of_order",
                    graph.names[source as usize]
                ));
            }
            let chunk = &mut decoded.chunk;
            chunk.sender.is_injected = is_injected;
            chunk.sender.clock_bound = Some(range.apply(before.unwrap_or(NEVER)).max(overtaken));
            if member.units().is_merged(source) {
                let clock = chunk.clocks.last().copied().unwrap_or(NEVER);
                member.send_to_sequencer(SequencerInput::Reached { source, clock });
                chunk.disorder.measured = chunk.stragglers(|_| range.reached);
                chunk.move_clocks(|clock| range.apply(clock));
            }
            decoded
        }))
    }

    fn has_last_barrier(&self) -> bool {
        self.parts.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.is_wanted_at_end())
    }

    fn cut_without_input(&self, state: &mut IntakeState, mut chunk: Chunk, content: TicketContent) -> PullResult {
        let mut positions = None;
        match content {
            TicketContent::Input => {}
            TicketContent::Time => {
                state.tickets.is_time_requested = false;
                self.take_commands(state, &mut chunk);
            }
            TicketContent::Clock(clock) => chunk.clocks.to_mut().push(clock),
            TicketContent::Barrier => {
                state.tickets.is_barrier_requested = false;
                positions = Some(self.begin_checkpoint(state, &mut chunk, false));
                self.send_status(state);
            }
            TicketContent::Last { end } => {
                chunk.end = end;
                state.phase = Phase::Ended;
                if self.has_last_barrier() {
                    positions = Some(self.begin_checkpoint(state, &mut chunk, true));
                }
            }
        }
        if state.position.sources.is_empty() && !chunk.end {
            // A program with only timers has the wall clock as its only source.
            chunk.clocks.to_mut().extend(chunk.now);
        }
        self.parts.progress.open(chunk.seq, 0, ChunkOrigin::Time);
        let inputs = self.inputs;
        PullResult::Chunk(Box::new(move || {
            if let Some(positions) = positions {
                settle(positions, chunk.seq);
            }
            DecodedChunk::empty(chunk, inputs)
        }))
    }

    fn begin_checkpoint(&self, state: &mut IntakeState, chunk: &mut Chunk, is_last: bool) -> BarrierPositions {
        if let Some(checkpoints) = &self.parts.checkpoints {
            chunk.barrier = checkpoints.begin(chunk.seq, is_last);
        }
        if let Some(member) = self.member() {
            member.begin_checkpoint(chunk.seq);
        }
        self.positions(state, chunk.end)
    }
}

/// What the other members need to know about a chunk with input.
struct SharedInput {
    /// The sources of a mixed chunk.
    sources: Vec<u32>,
    range: ClockRange,
    overtaken: i64,
    is_injected: bool,
}

/// Returns whether the end of an endpoint's backlog is awaited, and is detected only after its messages are acknowledged.
pub(super) fn ends_backlog(state: &IntakeState, inlet: usize) -> bool {
    let source = state.sources.get(inlet).and_then(OpenSource::messages);
    state.backlogs.is_awaited && state.backlogs.is_unread(inlet) && source.is_some_and(|of| of.partitioned().is_none())
}
