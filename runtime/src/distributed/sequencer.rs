//! Numbers the chunks of all members. Pure: time is an argument, and the orders for members are collected.
//!
//! A member that has input requests a *ticket*. The ticket has the chunk's number and all else that depends on other
//! members: the wall clock, which sources are idle, and how far the chunk may move its source's clock. Operators thus get
//! the same kind of chunks as from a single intake.
//!
//! Invariants: numbers have no gaps. A member gets its tickets in the order of its requests, and the order to note its
//! position between those before a barrier and those after it. What a request reports takes effect with its ticket.

use super::shares::{ClockRange, Holder, SourceReport, SourceShares};
use crate::intake::clocks::connected_since;
use crate::order::{SourceGraph, UnitState};
use rarog_dataflow::batch::IdleClock;
use rarog_dataflow::clock::NEVER;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;

/// Pauses are decided after this many records, and at every tick.
const PAUSE_INTERVAL: usize = 4096;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SequencerInput {
    Request(ChunkRequest),
    /// A chunk of a merged source has been decoded.
    Reached {
        source: u32,
        clock: i64,
    },
    Status(MemberStatus),
    /// The member has processed all chunks up to this one.
    Completed(u64),
    /// The primary wants a checkpoint.
    Barrier,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChunkRequest {
    /// The sources that see the input, each of which gets a chunk. Empty if only time has passed.
    pub sources: Vec<u32>,
    /// The approximate number of records.
    pub records: usize,
    /// The report of each source, or `None` if the member does not read it.
    pub reports: Vec<Option<SourceReport>>,
    /// Whether the member's tables are loading.
    pub is_loading: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Whether a sink has no room.
    pub is_full: bool,
    /// Whether the state is at its limit.
    pub rests: bool,
    /// Whether there are changes that no checkpoint covers.
    pub is_dirty: bool,
    /// Whether a source is waiting for those changes to be acknowledged.
    pub is_urgent: bool,
    pub input: InputProgress,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputProgress {
    #[default]
    Open,
    /// All sources have ended.
    Ended,
    /// A stop was requested, but input remains.
    Stopping,
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ChunkOrder {
    Cut(Box<ChunkTicket>),
    /// Record the source positions for the barrier on this chunk.
    Barrier(u64),
    /// Whether the state of any member is at its limit.
    Rest(bool),
    /// Stop reading a source because of `holder`, or resume.
    Pause {
        source: u32,
        holder: Option<Holder>,
    },
    Stop,
    End,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChunkTicket {
    pub content: TicketContent,
    pub seq: u64,
    pub source: u32,
    /// The wall-clock time, in ns.
    pub now: i64,
    pub idle: Option<Vec<IdleClock>>,
    pub follows: Option<Vec<i64>>,
    pub backlog_ends: Option<Vec<i64>>,
    pub connected_since: Option<Vec<i64>>,
    pub loading: bool,
    pub clocks: ClockRange,
    /// See [`SourceShares::overtaken`].
    pub overtaken: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TicketContent {
    /// The input of the member's oldest request.
    Input,
    /// An empty chunk that only advances time.
    Time,
    /// The clock of a merged source.
    Clock(i64),
    Barrier,
    /// The last chunk. `end`: all sources have ended.
    Last {
        end: bool,
    },
}

#[derive(Clone, Debug, Default)]
struct MemberQueue {
    requests: VecDeque<ChunkRequest>,
    status: MemberStatus,
    /// `None` before its first request.
    is_loading: Option<bool>,
    /// The first chunk that it has not reported as processed.
    incomplete: u64,
}

#[derive(Debug)]
pub struct Sequencer {
    members: Vec<MemberQueue>,
    sources: Vec<SourceShares>,
    graph: Arc<SourceGraph>,
    /// The records since pauses were last decided.
    unchecked: usize,
    next: u64,
    /// How many chunks may be in flight.
    window: u64,
    wall: i64,
    /// The round-robin cursor over members.
    turn: usize,
    wants_barrier: bool,
    has_ended: bool,
    /// Whether the spilled state of some member cannot be written or read. No input is granted meanwhile.
    pub awaits_disk: bool,
    /// The orders to send, with their members.
    pub orders: Vec<(usize, ChunkOrder)>,
    /// The records that were granted, until the caller resets it.
    pub records: usize,
}

impl Sequencer {
    /// Creates a sequencer that starts at chunk `first`. `merged` yields, for each source, whether its clock is the
    /// minimum over several members.
    pub fn new(
        members: usize,
        graph: Arc<SourceGraph>,
        merged: impl Iterator<Item = bool>,
        first: u64,
        window: u64,
    ) -> Sequencer {
        Sequencer {
            members: vec![MemberQueue { incomplete: first, ..MemberQueue::default() }; members],
            sources: merged.map(|is_merged| SourceShares::new(members, is_merged)).collect(),
            graph,
            unchecked: 0,
            next: first,
            window,
            wall: NEVER,
            turn: 0,
            wants_barrier: false,
            has_ended: false,
            awaits_disk: false,
            orders: Vec::new(),
            records: 0,
        }
    }

    /// The number of the next chunk.
    pub fn next_chunk(&self) -> u64 {
        self.next
    }

    /// Returns whether the status of some member satisfies a condition.
    pub fn any(&self, condition: impl Fn(&MemberStatus) -> bool) -> bool {
        self.members.iter().any(|member| condition(&member.status))
    }

    pub fn step(&mut self, member: usize, input: SequencerInput, wall: i64) {
        self.advance_wall_clock(wall);
        match input {
            SequencerInput::Request(request) => {
                if self.members[member].is_loading.is_none() {
                    self.adopt(member, &request);
                }
                for source in &request.sources {
                    self.sources[*source as usize].requested(member);
                }
                self.members[member].requests.push_back(request);
            }
            SequencerInput::Reached { source, clock } => {
                self.sources[source as usize].reached(member, clock);
            }
            SequencerInput::Status(status) => self.set_status(member, status),
            SequencerInput::Completed(chunk) => self.members[member].incomplete = chunk + 1,
            SequencerInput::Barrier => self.wants_barrier = true,
        }
        self.grant();
    }

    /// Announces the clocks that have advanced without a chunk.
    pub fn tick(&mut self, wall: i64) {
        self.advance_wall_clock(wall);
        self.grant();
        self.update_pauses();
        for source in 0..self.sources.len() {
            if self.is_open()
                && self.has_room()
                && let Some(clock) = self.sources[source].advanced()
            {
                self.cut(0, TicketContent::Clock(clock), source as u32);
            }
        }
    }

    fn update_pauses(&mut self) {
        self.unchecked = 0;
        let holders: Vec<Holder> = (0..).zip(&self.sources).flat_map(|(source, of)| of.holders(source)).collect();
        for (source, shares) in (0..).zip(&mut self.sources) {
            let holds = |holder: &Holder| {
                // An ordered group is aligned by its reader's merge.
                let group = |source| self.graph.relations.group_of(source);
                self.graph.relations.share_operator(source, holder.source)
                    && (group(source).is_none() || group(source) != group(holder.source))
                    && holder.state.holds_back(self.graph.is_same_connector(source as usize, holder.source as usize))
            };
            // Nothing is paused during a table's initial load.
            let is_loading = self.members.iter().any(|member| member.is_loading == Some(true));
            let slowest = holders.iter().copied().filter(holds).min().filter(|_| !is_loading);
            for member in 0..self.members.len() {
                if let Some(is_paused) = shares.update_pause(member, slowest) {
                    self.orders.push((member, ChunkOrder::Pause { source, holder: slowest.filter(|_| is_paused) }));
                }
            }
        }
    }

    fn states_and_marks(&self) -> (Vec<UnitState>, Vec<IdleClock>) {
        let (states, mut marks): (Vec<_>, Vec<_>) = self.sources.iter().map(|of| (of.state(), of.mark())).unzip();
        self.graph.release_overdue(&states, &mut marks);
        self.graph.await_tables(&states, |source| self.sources[source].clock(), &mut marks);
        (states, marks)
    }

    fn set_status(&mut self, member: usize, status: MemberStatus) {
        let is_stopping = |of: &MemberStatus| matches!(of.input, InputProgress::Stopping | InputProgress::Stopped);
        let rested = self.any(|of| of.rests);
        let was_stopping = self.any(is_stopping);
        self.members[member].status = status;
        if self.any(|of| of.rests) != rested {
            self.broadcast(&ChunkOrder::Rest(!rested));
        }
        if is_stopping(&status) && !was_stopping {
            self.broadcast(&ChunkOrder::Stop);
        }
    }

    fn advance_wall_clock(&mut self, wall: i64) {
        self.wall = self.wall.max(wall);
        for source in &mut self.sources {
            source.grace_until.take_if(|until| *until <= wall);
        }
    }

    fn adopt(&mut self, member: usize, request: &ChunkRequest) {
        self.members[member].is_loading = Some(request.is_loading);
        for (source, report) in request.reports.iter().enumerate() {
            let was_overdue = self.sources[source].state() == UnitState::Disconnected { is_overdue: true };
            self.sources[source].report(member, *report, self.wall);
            if was_overdue && !self.sources[source].state().is_disconnected() {
                self.await_partners(source as u32);
            }
        }
    }

    /// After a common outage, the first source to return waits for the others for their idle timeouts.
    fn await_partners(&mut self, source: u32) {
        for ((other, shares), idle) in (0..).zip(&mut self.sources).zip(&self.graph.idle) {
            if shares.state().is_disconnected() && self.graph.relations.share_operator(source, other) {
                shares.grace_until = Some(self.wall.saturating_add_unsigned(idle.as_nanos() as u64));
            }
        }
    }

    fn broadcast(&mut self, order: &ChunkOrder) {
        self.orders.extend((0..self.members.len()).map(|member| (member, order.clone())));
    }

    /// Chunks need the reports of all members.
    fn is_open(&self) -> bool {
        !self.has_ended && self.members.iter().all(|member| member.is_loading.is_some())
    }

    fn has_room(&self) -> bool {
        let has_room = |member: &MemberQueue| !member.status.is_full && self.next - member.incomplete < self.window;
        !self.awaits_disk && self.members.iter().all(has_room)
    }

    fn is_loading(&self) -> bool {
        self.members.iter().any(|member| member.is_loading == Some(true))
    }

    fn can_grant(&self, member: usize) -> bool {
        let queue = &self.members[member];
        let Some(request) = queue.requests.front() else { return false };
        // While tables load, the events that would wait for them stay at their sources.
        let waits_for_tables = !request.sources.is_empty() && self.is_loading() && queue.is_loading == Some(false);
        queue.status.input == InputProgress::Stopping || !waits_for_tables
    }

    fn grant(&mut self) {
        if !self.is_open() {
            return;
        }
        // A sink may be full until the next checkpoint.
        if std::mem::take(&mut self.wants_barrier) {
            self.cut_barrier(TicketContent::Barrier);
        }
        let count = self.members.len();
        while self.has_room()
            && let Some(member) = (self.turn..self.turn + count).map(|of| of % count).find(|of| self.can_grant(*of))
            && let Some(request) = self.members[member].requests.pop_front()
        {
            self.turn = (member + 1) % count;
            self.records += request.records;
            self.adopt(member, &request);
            if request.sources.is_empty() {
                self.cut(member, TicketContent::Time, self.time_source());
            }
            for source in request.sources {
                self.cut(member, TicketContent::Input, source);
                self.sources[source as usize].granted(member, request.records);
            }
            self.unchecked += request.records;
            if self.unchecked >= PAUSE_INTERVAL {
                self.update_pauses();
            }
        }
        self.finish_if_drained();
    }

    fn finish_if_drained(&mut self) {
        let all_are = |input| self.members.iter().all(|member| member.status.input == input);
        let end = all_are(InputProgress::Ended);
        let is_drained = (end || all_are(InputProgress::Stopped))
            && self.members.iter().all(|member| member.requests.is_empty())
            && self.sources.iter().all(|source| source.undecoded == 0);
        if !is_drained {
            return;
        }
        // Empty windows extend to the latest event, whose clock another share may have held back.
        for source in 0..self.sources.len() {
            if let Some(clock) = self.sources[source].final_clock().filter(|_| end) {
                self.cut(0, TicketContent::Clock(clock), source as u32);
            }
        }
        self.cut_barrier(TicketContent::Last { end });
        self.broadcast(&ChunkOrder::End);
        self.has_ended = true;
    }

    fn cut_barrier(&mut self, content: TicketContent) {
        let chunk = self.next;
        self.cut(0, content, self.time_source());
        self.broadcast(&ChunkOrder::Barrier(chunk));
    }

    /// The source of a chunk without input, which must not hold back the watermark; see [`IdleClock::rank`].
    fn time_source(&self) -> u32 {
        let (states, marks) = self.states_and_marks();
        SourceGraph::time_source(&states, &marks)
    }

    fn cut(&mut self, member: usize, content: TicketContent, source: u32) {
        let (states, mut marks) = self.states_and_marks();
        let follows = self.graph.follow_ended(source, &states, &mut marks);
        let furthest = self.sources.iter().zip(&marks).map(|(of, mark)| match mark {
            IdleClock::RunsOn(time) | IdleClock::AtWallClock(time) => *time,
            IdleClock::Active | IdleClock::Idle => of.clock(),
        });
        let furthest = furthest.max().unwrap_or(NEVER);
        let idle = self.sources.iter_mut().zip(&marks).filter(|(_, mark)| **mark != IdleClock::Active);
        for (of, _) in idle {
            of.overtaken = of.overtaken.max(furthest);
        }
        let ends: Vec<Option<i64>> = self.sources.iter().map(SourceShares::backlog_end).collect();
        let has_ends = ends.iter().any(Option::is_some) && !self.any(|of| of.rests);
        let loading = self.is_loading();
        let connected_since = connected_since(self.sources.iter().map(SourceShares::connected_since));
        let own = self.sources.get_mut(source as usize);
        let ticket = ChunkTicket {
            content,
            seq: self.next,
            source,
            now: self.wall,
            backlog_ends: has_ends.then(|| ends.into_iter().map(|end| end.unwrap_or(NEVER)).collect()),
            connected_since,
            idle: marks.iter().any(|mark| *mark != IdleClock::Active).then_some(marks),
            loading,
            follows,
            overtaken: own.as_ref().map_or(NEVER, |of| of.overtaken),
            clocks: own.filter(|_| content == TicketContent::Input).map_or(ClockRange::ANY, |of| of.next_range(member)),
        };
        self.next += 1;
        self.orders.push((member, ChunkOrder::Cut(Box::new(ticket))));
    }
}
