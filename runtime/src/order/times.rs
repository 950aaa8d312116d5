//! Computes what a chunk says about time, from the reports on all sources. Pure: the wall clock is an argument.

use super::shares::{ClockRange, Holder, SourceShares};
use super::{SourceGraph, SourceReport, UnitState};
use rarog_dataflow::batch::outage::Outage;
use rarog_dataflow::batch::{IdleClock, Listened};
use rarog_dataflow::state::time::NEVER;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The time in the header of a [`Chunk`](rarog_dataflow::batch::Chunk), whose fields have the same names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChunkTime {
    pub source: u32,
    pub now: i64,
    pub idle: Option<Vec<IdleClock>>,
    pub follows: Option<Vec<i64>>,
    pub backlog_ends: Option<Vec<i64>>,
    pub outages: Vec<Outage>,
    pub listening: Option<Vec<Listened>>,
    pub clocks: ClockRange,
    /// The highest watermark reached while its source was idle.
    pub overtaken: i64,
}

#[derive(Debug)]
pub struct SourceTimes {
    sources: Vec<SourceShares>,
    graph: Arc<SourceGraph>,
    members: usize,
    wall: i64,
}

impl SourceTimes {
    /// `merged` yields, for each source, whether its clock is the minimum over several members.
    pub fn new(members: usize, graph: Arc<SourceGraph>, merged: impl Iterator<Item = bool>) -> SourceTimes {
        let sources = merged.map(|is_merged| SourceShares::new(members, is_merged)).collect();
        SourceTimes { sources, graph, members, wall: NEVER }
    }

    pub fn members(&self) -> usize {
        self.members
    }

    /// Announces these clocks before the end of the input, because empty windows extend to the latest event.
    pub fn withhold(&mut self, clocks: Vec<(u32, i64)>) {
        for (source, clock) in clocks {
            self.sources[source as usize].withheld = Some(clock);
        }
    }

    pub fn advance_wall_clock(&mut self, wall: i64) {
        self.wall = self.wall.max(wall);
        for source in &mut self.sources {
            source.grace_until.take_if(|until| *until <= wall);
        }
    }

    /// Applies a member's report on each source, which is `None` if it does not read it.
    pub fn adopt(&mut self, member: usize, reports: &[Option<SourceReport>]) {
        for (source, report) in reports.iter().enumerate() {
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

    /// Notes that a member has input, and so is not idle, whatever its last report has said.
    pub fn requested(&mut self, member: usize, source: u32) {
        self.sources[source as usize].requested(member);
    }

    /// Returns the time of a chunk with the input that a member has requested.
    pub fn of_input(&mut self, member: usize, source: u32, records: usize) -> ChunkTime {
        let time = self.of_source(source);
        let shares = &mut self.sources[source as usize];
        let clocks = shares.next_range(member);
        shares.granted(member, records);
        ChunkTime { clocks, ..time }
    }

    /// Notes the clock of a merged source's decoded chunk.
    pub fn reached(&mut self, member: usize, source: u32, clock: i64) {
        self.sources[source as usize].reached(member, clock);
    }

    /// Returns whether the clocks of all chunks are known.
    pub fn are_decoded(&self) -> bool {
        self.sources.iter().all(|source| source.undecoded == 0)
    }

    /// Returns the time of a chunk without input. Its source must not hold back the watermark; see [`IdleClock::rank`].
    pub fn of_tick(&mut self) -> ChunkTime {
        let (states, marks) = self.states_and_marks();
        let source = SourceGraph::time_source(&states, &marks, |source| self.sources[source].clock());
        self.of_marks(source, &states, marks)
    }

    pub fn of_source(&mut self, source: u32) -> ChunkTime {
        let (states, marks) = self.states_and_marks();
        self.of_marks(source, &states, marks)
    }

    pub fn marks(&self) -> Vec<IdleClock> {
        self.states_and_marks().1
    }

    fn states_and_marks(&self) -> (Vec<UnitState>, Vec<IdleClock>) {
        let (states, mut marks): (Vec<_>, Vec<_>) =
            self.sources.iter().map(|source| (source.state(), source.mark())).unzip();
        self.graph.release_overdue(&states, &mut marks);
        self.graph.await_tables(&states, |source| self.sources[source].clock(), &mut marks);
        (states, marks)
    }

    fn of_marks(&mut self, source: u32, states: &[UnitState], mut marks: Vec<IdleClock>) -> ChunkTime {
        let follows = self.graph.follow_ended(source, states, &mut marks);
        let times = self.sources.iter().zip(&marks).map(|(shares, mark)| match mark {
            IdleClock::RunsOn(time) | IdleClock::AtWallClock(time) => *time,
            IdleClock::Active | IdleClock::Idle => shares.clock(),
        });
        let furthest = times.max().unwrap_or(NEVER);
        for (shares, _) in self.sources.iter_mut().zip(&marks).filter(|(_, mark)| **mark != IdleClock::Active) {
            shares.overtaken = shares.overtaken.max(furthest);
        }
        let mut time = ChunkTime {
            source,
            now: self.wall,
            idle: if marks.iter().all(|mark| *mark == IdleClock::Active) { None } else { Some(marks) },
            follows,
            backlog_ends: None,
            outages: self.sources.iter().filter_map(SourceShares::outage).collect(),
            listening: None,
            clocks: ClockRange::ANY,
            overtaken: self.sources.get(source as usize).map_or(NEVER, |shares| shares.overtaken),
        };
        if self.sources.iter().any(|shares| shares.backlog_end().is_some()) {
            time.backlog_ends = Some(self.sources.iter().map(|shares| shares.backlog_end().unwrap_or(NEVER)).collect());
        }
        if self.sources.iter().any(|shares| shares.listened().is_some()) {
            time.listening = Some(self.sources.iter().map(|shares| shares.listened().unwrap_or_default()).collect());
        }
        time
    }

    /// Returns a merged source whose clock has advanced without a chunk, and marks that clock as announced.
    pub fn next_advance(&mut self) -> Option<(u32, i64)> {
        (0..).zip(&mut self.sources).find_map(|(source, shares)| Some((source, shares.advanced()?)))
    }

    /// Returns the clocks that the operators do not know when all sources have ended.
    pub fn final_clocks(&self) -> Vec<(u32, i64)> {
        (0..).zip(&self.sources).filter_map(|(source, shares)| Some((source, shares.final_clock()?))).collect()
    }

    /// Pauses the shares that are far ahead, if `may_pause`, and resumes the others. Calls `on_change` with the member,
    /// the source, and what it now waits for.
    pub fn update_pauses(&mut self, may_pause: bool, mut on_change: impl FnMut(usize, u32, Option<Holder>)) {
        let holders: Vec<Holder> =
            (0..).zip(&self.sources).flat_map(|(source, shares)| shares.holders(source)).collect();
        for (source, shares) in (0..).zip(&mut self.sources) {
            let holds = |holder: &Holder| {
                // An ordered group is aligned by its reader's merge.
                let group = |source| self.graph.relations.group_of(source);
                self.graph.relations.share_operator(source, holder.source)
                    && (group(source).is_none() || group(source) != group(holder.source))
                    && holder.state.holds_back(self.graph.is_same_connector(source as usize, holder.source as usize))
            };
            let slowest = if may_pause { holders.iter().copied().filter(holds).min() } else { None };
            for member in 0..self.members {
                if let Some(is_paused) = shares.update_pause(member, slowest) {
                    on_change(member, source, if is_paused { slowest } else { None });
                }
            }
        }
    }
}
