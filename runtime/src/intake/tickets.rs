//! The intake of one member among several: it cuts each chunk only when the primary has granted a ticket for it.

use super::cut::ends_untimed;
use super::positions::settle;
use super::{IntakeState, LiveIntake, partitions};
use crate::delivery::progress::ChunkOrigin;
use crate::distributed::Member;
use crate::distributed::sequencer::{
    ChunkOrder, ChunkRequest, ChunkTicket, InputProgress, MemberStatus, SequencerInput, TicketContent,
};
use crate::distributed::shares::SourceReport;
use crate::order::{InputWait, OrderNeed, UnitState};
use crate::source::{ChunkBody, MessageBatch, OpenSource};
use rarog_dataflow::batch::{Chunk, ChunkSender};
use rarog_dataflow::clock::NEVER;
use rarog_dataflow::rt::{DecodedChunk, PullResult};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The minimum interval between requests for small chunks. Each chunk costs several messages between the members.
const LINGER: Duration = Duration::from_millis(10);
/// A chunk with this many records is worth that cost.
const MANY_RECORDS: usize = 512;
/// The maximum number of pending requests per thread.
const REQUESTS_PER_THREAD: usize = 2;

#[derive(Default)]
pub(super) struct Tickets {
    /// The input that waits for its ticket, with its inlet.
    requested: VecDeque<(u32, ChunkBody)>,
    is_time_requested: bool,
    is_barrier_requested: bool,
    /// The ticket of the chunk that is being cut.
    pub current: Option<ChunkTicket>,
    /// The end of the linger period after a small chunk.
    lingers_until: Option<Instant>,
    /// The status last sent to the primary.
    status: MemberStatus,
    progress: Option<Vec<Option<ReportedProgress>>>,
    /// The sources that are too far ahead of another one.
    pub paused: BTreeMap<u32, InputWait>,
    /// Whether the state of any member is at its limit.
    pub is_state_full: bool,
    /// Whether the last chunk has ended event time.
    has_ended: bool,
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

impl ChunkTicket {
    pub(super) fn frame(&self, member: &Member, unit: u32) -> Chunk {
        Chunk {
            seq: self.seq,
            source: self.source,
            now: Some(self.now),
            idle: self.idle.clone().map(Arc::new),
            loading: self.loading,
            backlog_ends: self.backlog_ends.clone().map(Arc::new),
            connected_since: self.connected_since.clone().map(Arc::new),
            follows: self.follows.clone().map(Arc::new),
            sender: ChunkSender { process: member.layout.process as u16, unit, ..Default::default() },
            ..Chunk::default()
        }
    }
}

impl LiveIntake {
    pub(super) fn next_of_member(&self, member: &Arc<Member>) -> PullResult {
        let mut state = self.state.lock();
        let now = self.parts.clock.now();
        let mut later = None;
        if !state.ended {
            later = self.request(&mut state, member, now);
        }
        while !state.ended {
            let Some(order) = member.next_order() else { return later.map_or(PullResult::Pending, PullResult::Later) };
            match order {
                ChunkOrder::Cut(ticket) => return self.cut_ticket(&mut state, member, *ticket, now),
                ChunkOrder::Barrier(chunk) => {
                    state.dirty = !state.tickets.requested.is_empty() || !state.ready.is_empty();
                    partitions::save(&mut state);
                    let positions = self.positions(&state, state.tickets.has_ended);
                    self.send_status(&mut state, member);
                    // Unlock, because `settle` waits for earlier chunks, which other threads may still be decoding.
                    parking_lot::MutexGuard::unlocked(&mut state, || settle(Some(positions), chunk));
                }
                ChunkOrder::Rest(rests) => {
                    state.tickets.is_state_full = rests;
                    state.owes_chunk |= rests;
                    self.update_hold(&mut state);
                }
                ChunkOrder::Pause { source, holder: None } => _ = state.tickets.paused.remove(&source),
                ChunkOrder::Pause { source, holder: Some(holder) } => {
                    let name = self.parts.graph.names[holder.source as usize].clone();
                    state.tickets.paused.insert(source, InputWait { since: now, holder: name, state: holder.state });
                }
                ChunkOrder::Stop => {
                    state.stopping = true;
                    for source in &state.sources {
                        source.stop();
                    }
                }
                ChunkOrder::End => state.ended = true,
            }
            if !state.ended {
                later = self.request(&mut state, member, now);
            }
        }
        // Wake the other threads so that they see the end too.
        self.parts.wakers.wake();
        PullResult::End
    }

    /// Requests tickets for the input that has arrived and the time that has passed. Returns when to take more input.
    fn request(&self, state: &mut IntakeState, member: &Member, now: Instant) -> Option<Duration> {
        let is_full = !self.parts.wakers.check_room(&self.parts.gate);
        if std::mem::replace(&mut state.is_full, is_full) != is_full {
            self.update_hold(state);
        }
        let is_waited_for = LiveIntake::is_waited_for(state);
        state.tickets.lingers_until.take_if(|until| *until <= now || is_waited_for);
        let takes_input = !is_full && !state.stopping && !state.is_state_full && !state.tickets.is_state_full;
        loop {
            while let Some(place) = state.next_ready().filter(|_| !self.awaits_source_end(state))
                && let Some((inlet, body)) = state.ready.remove(place)
            {
                let request = self.chunk_request(state, body.sources(), body.records(), now);
                let is_behind = |source: &u32| request.reports[*source as usize].is_some_and(|of| of.state.is_behind());
                let is_little = request.records < MANY_RECORDS
                    && !matches!(body, ChunkBody::Clock { .. })
                    && !(state.merged.is_some() && request.sources.iter().any(is_behind))
                    && self.parts.clock.is_real();
                state.tickets.lingers_until = is_little.then(|| now + LINGER).or(state.tickets.lingers_until);
                state.tickets.requested.push_back((inlet, body));
                member.send_to_sequencer(SequencerInput::Request(request));
            }
            let has_room = state.tickets.requested.len() < REQUESTS_PER_THREAD * member.layout.threads;
            if !takes_input || !has_room || state.tickets.lingers_until.is_some() || state.next_ready().is_some() {
                break;
            }
            self.fill(state, now);
            if state.next_ready().is_none() {
                break;
            }
        }
        if state.next_ready().is_none() {
            self.request_time(state, member, now);
        }
        self.send_status(state, member);
        if !state.tickets.is_barrier_requested && self.checkpoint_due(state).is_some_and(|due| due.is_zero()) {
            state.tickets.is_barrier_requested = true;
            member.send_to_sequencer(SequencerInput::Barrier);
        }
        state.tickets.lingers_until.map(|until| until - now)
    }

    /// Returns whether only the decoding of a source's last chunks is pending. Until then it is reported as active, and
    /// would hold back the per-key clocks in the chunks that follow it.
    fn awaits_source_end(&self, state: &IntakeState) -> bool {
        let is_requested = |source| !state.ready.iter().any(|(_, body)| body.sources().contains(&source));
        !self.plan.key_clocks.is_empty() && self.clocks.lock().ending().any(is_requested)
    }

    fn request_time(&self, state: &mut IntakeState, member: &Member, now: Instant) {
        let is_first = state.tickets.progress.is_none();
        let has_commands = !state.commands.is_empty() && !state.tickets.is_time_requested;
        if !is_first && !has_commands && (state.tickets.are_awaited() || state.is_full || state.stopping) {
            return;
        }
        let clocks = self.clocks.lock();
        let is_due = clocks.next_tick(self.parts.clock.wall(), now).is_some_and(|due| due.is_zero());
        let progress = clocks.reports(now).map(ReportedProgress::of);
        let has_changed = state.tickets.progress.as_ref().is_none_or(|reported| !progress.eq(reported.iter().copied()));
        drop(clocks);
        if std::mem::take(&mut state.owes_chunk) || is_due || has_changed || has_commands {
            state.tickets.is_time_requested = true;
            member.send_to_sequencer(SequencerInput::Request(self.chunk_request(state, Vec::new(), 0, now)));
        }
    }

    fn chunk_request(&self, state: &mut IntakeState, sources: Vec<u32>, records: usize, now: Instant) -> ChunkRequest {
        let backlog_end = |source: usize| state.backlogs.ends.as_ref().map(|ends| ends[source]);
        let with_end = |(source, report): (usize, Option<SourceReport>)| {
            Some(SourceReport { backlog_end: backlog_end(source), ..report? })
        };
        let reports: Vec<_> = self.clocks.lock().reports(now).enumerate().map(with_end).collect();
        state.tickets.progress = Some(reports.iter().copied().map(ReportedProgress::of).collect());
        ChunkRequest { sources, records, reports, is_loading: state.load.is_in_progress() }
    }

    /// Returns whether a source sends no more until its messages are acknowledged.
    pub(super) fn is_waited_for(state: &IntakeState) -> bool {
        state.sources.iter().filter_map(OpenSource::messages).any(|source| source.is_waited_for())
    }

    fn send_status(&self, state: &mut IntakeState, member: &Member) {
        let is_drained = state.tickets.requested.is_empty() && state.ready.is_empty() && state.clock_chunks.is_empty();
        let has_ended = || {
            let clocks = self.clocks.lock();
            state.is_attached
                && !state.tickets.is_time_requested
                && (clocks.all_ended(&LiveIntake::passive_sources(state, clocks.has_timers()))
                    || state.position.sources.is_empty() && !member.is_primary())
        };
        let input = match (state.stopping, is_drained) {
            (true, true) => InputProgress::Stopped,
            (true, false) => InputProgress::Stopping,
            (false, true) if has_ended() => InputProgress::Ended,
            (false, _) => InputProgress::Open,
        };
        let is_dirty = state.dirty && member.units.has_checkpoints;
        let is_urgent = is_dirty
            && (LiveIntake::is_waited_for(state) || (0..state.sources.len()).any(|inlet| ends_backlog(state, inlet)));
        let status = MemberStatus { is_full: state.is_full, rests: state.is_state_full, is_dirty, is_urgent, input };
        if std::mem::replace(&mut state.tickets.status, status) != status {
            member.send_to_sequencer(SequencerInput::Status(status));
        }
    }

    fn cut_ticket(
        &self,
        state: &mut IntakeState,
        member: &Arc<Member>,
        ticket: ChunkTicket,
        now: Instant,
    ) -> PullResult {
        let ChunkTicket { content, source, clocks: range, overtaken, .. } = ticket;
        state.tickets.current = Some(ticket);
        if content != TicketContent::Input {
            return self.cut_without_input(state, member, content, now);
        }
        let mut is_injected = false;
        let mut sources = vec![source];
        let pulled = if let Some((source, shared)) = state.clock_chunks.pop_front() {
            self.cut_clock_chunk(state, source, shared, now)
        } else {
            let (inlet, body) = state.tickets.requested.pop_front().expect("each ticket was requested");
            is_injected = matches!(body, ChunkBody::Injected { .. });
            if let ChunkBody::Messages(MessageBatch { mixed: Some(mixed), .. }) = &body {
                sources.clone_from(&mixed.sources);
            }
            self.cut(state, inlet, body, now)
        };
        let PullResult::Chunk(decode) = pulled else { return pulled };
        let member = member.clone();
        let clocks = self.clocks.clone();
        let graph = self.parts.graph.clone();
        let needs_times = graph.relations.need(source) == OrderNeed::Ties
            && graph.relations.group_of(source).is_none()
            && self.parts.routes.len() > 1
            && !is_injected;
        let has_warned = state.tickets.has_warned.clone();
        PullResult::Chunk(Box::new(move || {
            let before = sources.iter().filter_map(|source| clocks.lock().clock(*source)).max().unwrap_or(NEVER);
            let mut decoded = decode();
            if needs_times && ends_untimed(&decoded) == Some(true) && !has_warned.swap(true, Ordering::Relaxed) {
                decoded.advice.push(format!(
                    "{} has events without a timestamp, and out_of_order lets workers read it in parallel with other \
                     topics, so the order between them is lost; add timestamps, or remove out_of_order",
                    graph.names[source as usize]
                ));
            }
            let chunk = &mut decoded.chunk;
            (chunk.sender.is_injected, chunk.sender.clock_bound) =
                (is_injected, Some(range.apply(before).max(overtaken)));
            if member.units.is_merged(source) {
                let clock = chunk.clocks.last().copied().unwrap_or(NEVER);
                member.send_to_sequencer(SequencerInput::Reached { source, clock });
                for clock in &mut chunk.clocks {
                    *clock = range.apply(*clock);
                }
            }
            decoded
        }))
    }

    fn cut_without_input(
        &self,
        state: &mut IntakeState,
        member: &Member,
        content: TicketContent,
        now: Instant,
    ) -> PullResult {
        let mut chunk = self.frame(state, 0, now);
        let checkpoints = match content {
            TicketContent::Input => None,
            TicketContent::Time => {
                state.tickets.is_time_requested = false;
                self.take_commands(state, &mut chunk);
                None
            }
            TicketContent::Clock(clock) => {
                chunk.clocks.push(clock);
                None
            }
            TicketContent::Barrier => {
                state.tickets.is_barrier_requested = false;
                self.parts.checkpoints.as_ref()
            }
            TicketContent::Last { end } => {
                (chunk.end, state.tickets.has_ended) = (end, end);
                self.parts.checkpoints.as_ref().filter(|checkpoints| checkpoints.is_wanted_at_end())
            }
        };
        if let Some((checkpoints, primary)) = checkpoints.zip(member.primary()) {
            chunk.barrier = checkpoints.begin(chunk.seq, content != TicketContent::Barrier);
            primary.begin_checkpoint(chunk.seq);
        }
        if state.position.sources.is_empty() && !chunk.end {
            // A program with only timers has the wall clock as its only source.
            chunk.clocks.extend(chunk.now);
        }
        self.parts.progress.open(chunk.seq, 0, ChunkOrigin::Time);
        let inputs = self.inputs;
        PullResult::Chunk(Box::new(move || DecodedChunk::empty(chunk, inputs)))
    }
}

/// Returns whether the end of an endpoint's backlog is awaited, and is detected only after its messages are acknowledged.
pub(super) fn ends_backlog(state: &IntakeState, inlet: usize) -> bool {
    let source = state.sources.get(inlet).and_then(OpenSource::messages);
    state.backlogs.is_awaited && state.backlogs.is_unread(inlet) && source.is_some_and(|of| of.partitioned().is_none())
}
