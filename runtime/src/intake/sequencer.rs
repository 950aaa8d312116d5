//! Numbers the chunks of all members. A single worker is the only member of its own sequencer. Pure: time is an argument,
//! and the orders for members are collected.
//!
//! A member that has input requests a *ticket*, which has the chunk's number and its [time](ChunkTime).
//!
//! Invariants: numbers have no gaps. A member gets its tickets in the order of its requests, and the order to note its
//! position between those before a barrier and those after it. What a request reports takes effect with its ticket.

use crate::order::{ChunkTime, Holder, SourceReport, SourceTimes};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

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
    pub content: RequestContent,
    /// The report of each source, or `None` if the member does not read it.
    pub reports: Vec<Option<SourceReport>>,
    /// Whether the member's tables are loading.
    pub is_loading: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestContent {
    /// A member's first request, which gets no ticket.
    Report,
    Input {
        /// The sources that see the input, each of which gets a chunk.
        sources: Vec<u32>,
        /// The approximate number of records.
        records: usize,
    },
    Time,
    /// Like `Time`, but people wait for it, so it is granted even while a sink is full.
    Commands,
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
    /// For a secondary: record the source positions for the barrier on this chunk.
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
    pub loading: bool,
    pub time: ChunkTime,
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
    times: SourceTimes,
    /// The records since pauses were last decided.
    unchecked: usize,
    next: u64,
    /// How many chunks may be in flight.
    window: u64,
    /// The round-robin cursor over members.
    turn: usize,
    wants_barrier: bool,
    has_ended: bool,
    /// Whether the spilled state of some member cannot be written or read. No input is granted meanwhile.
    pub awaits_disk: bool,
    /// The orders to send, with their members.
    pub orders: VecDeque<(usize, ChunkOrder)>,
    /// The records that were granted, until the caller resets it.
    pub records: usize,
}

impl Sequencer {
    /// Creates a sequencer that starts at chunk `first`.
    pub fn new(times: SourceTimes, first: u64, window: u64) -> Sequencer {
        Sequencer {
            members: vec![MemberQueue { incomplete: first, ..MemberQueue::default() }; times.members()],
            times,
            unchecked: 0,
            next: first,
            window,
            turn: 0,
            wants_barrier: false,
            has_ended: false,
            awaits_disk: false,
            orders: VecDeque::new(),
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
        self.times.advance_wall_clock(wall);
        match input {
            SequencerInput::Request(request) if request.content == RequestContent::Report => {
                self.adopt(member, &request)
            }
            SequencerInput::Request(request) => {
                if let RequestContent::Input { sources, .. } = &request.content {
                    for source in sources {
                        self.times.requested(member, *source);
                    }
                }
                self.members[member].requests.push_back(request);
            }
            SequencerInput::Reached { source, clock } => self.times.reached(member, source, clock),
            SequencerInput::Status(status) => self.set_status(member, status),
            SequencerInput::Completed(chunk) => self.members[member].incomplete = chunk + 1,
            SequencerInput::Barrier => self.wants_barrier = true,
        }
        self.grant();
    }

    /// Announces the clocks that have advanced without a chunk.
    pub fn tick(&mut self, wall: i64) {
        self.times.advance_wall_clock(wall);
        self.grant();
        self.update_pauses();
        while self.is_open()
            && self.has_room()
            && let Some((source, clock)) = self.times.next_advance()
        {
            self.cut_clock(source, clock);
        }
    }

    fn update_pauses(&mut self) {
        self.unchecked = 0;
        // The merge of a single member aligns its sources, and nothing is paused during a table's initial load.
        let may_pause = self.members.len() > 1 && !self.is_loading();
        self.times.update_pauses(may_pause, |member, source, holder| {
            self.orders.push_back((member, ChunkOrder::Pause { source, holder }));
        });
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

    fn adopt(&mut self, member: usize, request: &ChunkRequest) {
        self.members[member].is_loading = Some(request.is_loading);
        self.times.adopt(member, &request.reports);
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
        match queue.requests.front().map(|request| &request.content) {
            None => false,
            Some(RequestContent::Commands) => !self.awaits_disk,
            Some(RequestContent::Report | RequestContent::Time) => self.has_room(),
            Some(RequestContent::Input { .. }) => {
                // While tables load, the events that would wait for them stay at their sources.
                let waits_for_tables = self.is_loading() && queue.is_loading == Some(false);
                self.has_room() && (queue.status.input == InputProgress::Stopping || !waits_for_tables)
            }
        }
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
        while let Some(member) =
            (self.turn..self.turn + count).map(|turn| turn % count).find(|member| self.can_grant(*member))
            && let Some(request) = self.members[member].requests.pop_front()
        {
            self.turn = (member + 1) % count;
            self.adopt(member, &request);
            let RequestContent::Input { sources, records } = request.content else {
                let time = self.times.of_tick();
                self.cut(member, TicketContent::Time, time);
                continue;
            };
            for source in sources {
                let time = self.times.of_input(member, source, records);
                self.cut(member, TicketContent::Input, time);
            }
            self.records += records;
            self.unchecked += records;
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
            && self.times.are_decoded();
        if !is_drained {
            return;
        }
        // Empty windows extend to the latest event, whose clock another share may have held back.
        if end {
            for (source, clock) in self.times.final_clocks() {
                self.cut_clock(source, clock);
            }
        }
        self.cut_barrier(TicketContent::Last { end });
        self.broadcast(&ChunkOrder::End);
        self.has_ended = true;
    }

    fn cut_clock(&mut self, source: u32, clock: i64) {
        let time = self.times.of_source(source);
        self.cut(0, TicketContent::Clock(clock), time);
    }

    fn cut_barrier(&mut self, content: TicketContent) {
        let chunk = self.next;
        let time = self.times.of_tick();
        self.cut(0, content, time);
        self.orders.extend((1..self.members.len()).map(|member| (member, ChunkOrder::Barrier(chunk))));
    }

    fn cut(&mut self, member: usize, content: TicketContent, mut time: ChunkTime) {
        if self.any(|status| status.rests) {
            // A pipeline at its state limit reads no further, and only advancing watermarks free its state.
            time.backlog_ends = None;
        }
        let ticket = ChunkTicket { content, seq: self.next, loading: self.is_loading(), time };
        self.next += 1;
        self.orders.push_back((member, ChunkOrder::Cut(Box::new(ticket))));
    }
}
