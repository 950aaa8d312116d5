//! Merges the records of input units by event time. It sees only their times.
//!
//! Invariants: each unit keeps its order. A record is not released while a related unit is behind and may have an
//! earlier one. So the order of a backlog does not depend on how its records were fetched.

use super::UnitState;
use super::runs::{ClockRule, Regrouping};
use crate::wiring::SourceRoute;
use rarog_dataflow::limits::max_ahead_ns;
use rarog_dataflow::state::time::NEVER;
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

/// The event times of a message or line, in ns. They differ if it holds several events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordTime {
    pub first: i64,
    pub highest: i64,
}

impl RecordTime {
    /// A record without a time, which is released with its predecessor.
    pub const NONE: RecordTime = RecordTime::at(NEVER);

    pub const fn at(time: i64) -> RecordTime {
        RecordTime { first: time, highest: time }
    }

    /// A live run rejects a record from the future, so those after it must not wait for its time.
    pub fn unless_future(time: i64, wall: i64) -> RecordTime {
        if time <= wall.saturating_add(max_ahead_ns()) { RecordTime::at(time) } else { RecordTime::NONE }
    }
}

/// Orders the records of different units that have equal times.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnitRank {
    /// A row applies to events with an equal timestamp, so tables come first.
    pub has_events: bool,
    /// Histories come before live input.
    pub is_live: bool,
    /// The first subscription that reads it.
    pub subscription: u32,
    pub source: u32,
    pub partition: u32,
    pub topic: Arc<str>,
}

impl UnitRank {
    pub fn of_routes<'r>(routes: impl IntoIterator<Item = &'r SourceRoute>) -> UnitRank {
        let mut rank = UnitRank { subscription: u32::MAX, ..UnitRank::default() };
        for route in routes {
            rank.has_events |= !route.is_for_tables();
            rank.is_live |= !route.is_history;
            rank.subscription = route.subscriptions.iter().copied().fold(rank.subscription, u32::min);
        }
        rank
    }
}

/// The common properties of units whose records can share a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitClass {
    pub sources: Vec<u32>,
    pub endpoint: usize,
    pub connector: Arc<str>,
    pub clock: ClockRule,
    pub regrouping: Regrouping,
}

#[derive(Debug)]
pub struct Unit {
    pub class: usize,
    pub rank: UnitRank,
    /// The state after the buffered records.
    pub state: UnitState,
    /// Whether its records are withheld.
    pub is_paused: bool,
    /// The times of the buffered records.
    pub times: VecDeque<RecordTime>,
    /// The unit that blocked its next record in the last round.
    pub held_by: Option<usize>,
    /// The highest time of its released records.
    pub clock: i64,
    /// The time of the last released record that had one.
    last: i64,
    /// Its index in rank order.
    pub(super) place: usize,
}

impl Unit {
    /// Returns the state, counting buffered records as a backlog.
    pub fn overall_state(&self) -> UnitState {
        if self.times.is_empty() { self.state } else { self.state.min(UnitState::Backlog) }
    }

    /// Returns the unit's merge key, or `None` if nothing has to wait for it.
    pub fn front(&self) -> Option<i64> {
        let unread = self.state.is_behind().then(|| self.last.max(NEVER + 1));
        self.times.front().map(|time| time.first).or(unread)
    }

    /// Returns its clock as of its next record, as far as that is known.
    pub(super) fn upcoming(&self) -> i64 {
        self.times.front().map_or(self.clock, |time| time.first.max(self.clock))
    }
}

/// A released record.
#[derive(Clone, Copy, Debug)]
pub struct Pick {
    pub unit: usize,
    pub time: RecordTime,
    /// The unit's clock before this record.
    pub(super) before: i64,
}

impl Pick {
    /// Returns the unit's clock after this record.
    pub fn clock(&self) -> i64 {
        self.before.max(self.time.highest)
    }
}

#[derive(Debug, Default)]
pub struct UnitMerge {
    pub units: Vec<Unit>,
    pub classes: Vec<UnitClass>,
    /// While set, only units of one endpoint are related. Tables load in this way.
    pub isolates_endpoints: bool,
    /// For each class, the classes with which it shares an operator.
    related: Vec<Vec<usize>>,
    /// The connected component of each class under that relation.
    pub(super) components: Vec<usize>,
    by_rank: Vec<usize>,
}

impl UnitMerge {
    /// Returns the index of a class, which is added unless it is known.
    pub fn class(&mut self, class: UnitClass, are_related: impl Fn(&UnitClass, &UnitClass) -> bool) -> usize {
        if let Some(known) = self.classes.iter().position(|known| *known == class) {
            return known;
        }
        let new = self.classes.len();
        self.classes.push(class);
        self.components.push(new);
        let related: Vec<usize> = (0..=new).filter(|of| are_related(&self.classes[new], &self.classes[*of])).collect();
        for &other in related.iter().filter(|other| **other != new) {
            self.related[other].push(new);
            let joined = self.components[other];
            for component in self.components.iter_mut().filter(|component| **component == joined) {
                *component = new;
            }
        }
        self.related.push(related);
        new
    }

    /// Adds a unit that has reached `clock`, and returns its index.
    pub fn add(&mut self, class: usize, rank: UnitRank, clock: i64) -> usize {
        self.units.push(Unit {
            class,
            rank,
            state: UnitState::Backlog,
            is_paused: false,
            times: VecDeque::new(),
            held_by: None,
            clock,
            last: clock,
            place: 0,
        });
        self.units.len() - 1
    }

    pub fn related(&self, class: usize) -> impl Iterator<Item = usize> {
        let is_near = move |other: usize| self.classes[other].endpoint == self.classes[class].endpoint;
        self.related[class].iter().copied().filter(move |other| !self.isolates_endpoints || is_near(*other))
    }

    /// Releases records in order, up to `quota` of each unit and `total` of all.
    pub fn pick(&mut self, quota: usize, total: usize) -> Vec<Pick> {
        self.rank_units();
        let entry = |unit: &Unit| Some(Reverse((unit.front()?, unit.place)));
        let mut fronts: BinaryHeap<_> = self.units.iter().filter_map(entry).collect();
        let mut holders: Vec<Option<usize>> = vec![None; self.classes.len()];
        let mut counts = vec![0; self.units.len()];
        let mut picks = Vec::new();
        while picks.len() < total {
            let Some(mut front) = fronts.peek_mut() else { break };
            let index = self.by_rank[front.0.1];
            let unit = &mut self.units[index];
            unit.held_by = holders[unit.class].filter(|_| !unit.times.is_empty());
            let may_go = unit.held_by.is_none() && !unit.is_paused && counts[index] < quota;
            let Some(time) = unit.times.front().copied().filter(|_| may_go) else {
                PeekMut::pop(front);
                self.hold_related(index, &mut holders);
                if holders.iter().all(Option::is_some) {
                    for Reverse((_, place)) in fronts.drain() {
                        let unit = &mut self.units[self.by_rank[place]];
                        unit.held_by = holders[unit.class].filter(|_| !unit.times.is_empty());
                    }
                }
                continue;
            };
            unit.times.pop_front();
            counts[index] += 1;
            picks.push(Pick { unit: index, time, before: unit.clock });
            unit.clock = unit.clock.max(time.highest);
            if time != RecordTime::NONE {
                unit.last = time.first;
            }
            match entry(unit) {
                Some(next) => *front = next,
                None => drop(PeekMut::pop(front)),
            }
        }
        picks
    }

    /// Holds back the classes that wait for a unit which releases no more in this round.
    fn hold_related(&self, index: usize, holders: &mut [Option<usize>]) {
        let unit = &self.units[index];
        for other in self.related(unit.class) {
            if unit.overall_state().holds_back(self.classes[other].connector == self.classes[unit.class].connector) {
                holders[other].get_or_insert(unit.held_by.unwrap_or(index));
            }
        }
    }

    fn rank_units(&mut self) {
        if self.by_rank.len() == self.units.len() {
            return;
        }
        self.by_rank = (0..self.units.len()).collect();
        self.by_rank.sort_by_key(|unit| &self.units[*unit].rank);
        for (place, unit) in self.by_rank.iter().enumerate() {
            self.units[*unit].place = place;
        }
    }
}
