//! Computes the event time of one source from the reports of the members that read it. Pure.
//!
//! If several members read a source, each has a *share* of its units. The source's clock is then the minimum over the
//! shares that are neither idle nor ended. Records are forwarded immediately; only their clocks are held back.

use super::{Activity, SourceReport, UnitState};
use rarog_dataflow::batch::outage::Outage;
use rarog_dataflow::batch::{IdleClock, Listened};
use rarog_dataflow::state::time::{FOREVER, NEVER};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// A share is paused while more than this many of its records are ahead of a lagging unit.
const MAX_RECORDS_AHEAD: usize = 65_536;

/// A source that others wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holder {
    pub front: i64,
    pub source: u32,
    pub state: UnitState,
}

/// The bounds of the clocks of one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRange {
    /// All shares have reached this time.
    pub floor: i64,
    /// All other shares have reached this time.
    pub limit: i64,
    /// Whether a clock stays below the time of its record, so that records of that time in other shares are sorted with it.
    pub is_strict: bool,
    /// The chunk's own share has reached this time.
    pub reached: i64,
}

impl ClockRange {
    pub const ANY: ClockRange = ClockRange { floor: NEVER, limit: FOREVER, is_strict: false, reached: NEVER };

    pub fn apply(self, clock: i64) -> i64 {
        clock.min(self.limit).saturating_sub(self.is_strict.into()).max(self.floor)
    }
}

#[derive(Clone, Debug)]
struct Share {
    report: Option<SourceReport>,
    /// The wall-clock time at which the report took effect.
    reported_at: i64,
    /// The largest event time in its chunks of this run.
    clock: i64,
    /// The front and size of its chunks that may be ahead of a unit which is behind.
    ahead: VecDeque<(i64, usize)>,
    is_paused: bool,
    /// The number of its chunks that wait for a ticket.
    requested: usize,
}

impl Share {
    fn is_reading(&self) -> bool {
        self.requested > 0 || self.report.is_some_and(|report| report.state.is_active())
    }
}

#[derive(Clone, Debug)]
pub(super) struct SourceShares {
    /// Indexed by member.
    shares: Vec<Share>,
    /// Whether several members read it, and results depend on its clock.
    pub is_merged: bool,
    /// The clock last announced to the operators.
    announced: i64,
    /// The number of granted chunks whose clocks are not reported yet. Only a merged source reports them.
    pub undecoded: usize,
    /// The wall-clock time until which it does not count as overdue, after an outage that a partner shared.
    pub grace_until: Option<i64>,
    /// The highest watermark reached while the source was idle.
    pub overtaken: i64,
    /// A clock that the operators did not get from the members of an earlier run.
    pub withheld: Option<i64>,
}

impl SourceShares {
    pub fn new(members: usize, is_merged: bool) -> SourceShares {
        let share = Share {
            report: None,
            reported_at: NEVER,
            clock: NEVER,
            ahead: VecDeque::new(),
            is_paused: false,
            requested: 0,
        };
        SourceShares {
            shares: vec![share; members],
            is_merged,
            announced: NEVER,
            undecoded: 0,
            grace_until: None,
            overtaken: NEVER,
            withheld: None,
        }
    }

    /// Stores a report that takes effect at the wall-clock time `wall`.
    pub fn report(&mut self, member: usize, report: Option<SourceReport>, wall: i64) {
        let share = &mut self.shares[member];
        if report.is_some_and(|report| report.activity == Activity::Untimed) {
            share.clock = share.clock.max(wall);
        }
        share.report = report;
        share.reported_at = wall;
    }

    /// Records the clock of a share's decoded chunk.
    pub fn reached(&mut self, member: usize, clock: i64) {
        let share = &mut self.shares[member];
        share.clock = share.clock.max(clock);
        self.undecoded -= 1;
    }

    /// Records a ticket request. A share with input is not idle, regardless of its last report.
    pub fn requested(&mut self, member: usize) {
        self.shares[member].requested += 1;
    }

    pub fn granted(&mut self, member: usize, records: usize) {
        let may_pause = self.shares.len() > 1;
        let share = &mut self.shares[member];
        share.requested -= 1;
        self.undecoded += usize::from(self.is_merged);
        if may_pause {
            share.ahead.extend(share.report.map(|report| (report.front, records)));
        }
    }

    /// Returns the lagging shares. `source` is this source's index.
    pub fn holders(&self, source: u32) -> impl Iterator<Item = Holder> {
        let behind = self.reports().filter(|report| report.state.is_behind());
        behind.map(move |report| Holder { front: report.front, source, state: self.with_grace(report.state) })
    }

    /// Pauses a share if it is far ahead of the slowest unit that holds it back. Returns the new state if it has changed.
    pub fn update_pause(&mut self, member: usize, holder: Option<Holder>) -> Option<bool> {
        let share = &mut self.shares[member];
        let is_ahead = |front: i64| holder.is_some_and(|holder| front > holder.front);
        share.ahead.retain(|(front, _)| is_ahead(*front));
        let is_paused = share.report.is_some_and(|report| is_ahead(report.front) && report.state != UnitState::Ended)
            && share.ahead.iter().map(|(_, records)| records).sum::<usize>() > MAX_RECORDS_AHEAD;
        (std::mem::replace(&mut share.is_paused, is_paused) != is_paused).then_some(is_paused)
    }

    pub fn state(&self) -> UnitState {
        self.with_grace(self.reports().map(|report| report.state).min().unwrap_or(UnitState::Idle))
    }

    fn with_grace(&self, state: UnitState) -> UnitState {
        match state {
            UnitState::Disconnected { .. } if self.grace_until.is_some() => {
                UnitState::Disconnected { is_overdue: false }
            }
            _ => state,
        }
    }

    fn range(&self, member: Option<usize>) -> ClockRange {
        let reading = || self.shares.iter().enumerate().filter(|(_, share)| share.is_reading());
        let is_exhausted = |share: &&Share| share.report.is_some_and(|of| of.state == UnitState::Ended);
        let exhausted = self.shares.iter().filter(is_exhausted).filter(|share| share.clock != NEVER).count();
        let is_strict = reading().next().is_some() && reading().count() + exhausted > 1;
        let reached = || self.shares.iter().map(|share| share.clock).max().unwrap_or(NEVER);
        let floor = reading().map(|(_, share)| share.clock).min().unwrap_or_else(reached);
        let limit = reading().filter(|(other, _)| Some(*other) != member).map(|(_, share)| share.clock).min();
        ClockRange {
            floor: floor.saturating_sub(is_strict.into()),
            limit: limit.unwrap_or(FOREVER),
            is_strict,
            reached: member.map_or(NEVER, |member| self.shares[member].clock),
        }
    }

    /// Returns the bounds for the next chunk of a share.
    pub fn next_range(&mut self, member: usize) -> ClockRange {
        if !self.is_merged {
            return ClockRange::ANY;
        }
        let range = self.range(Some(member));
        self.announced = self.announced.max(range.floor);
        range
    }

    /// Returns the source's clock if it has advanced since the last announcement, and marks it as announced.
    pub fn advanced(&mut self) -> Option<i64> {
        let clock = Some(self.range(None).floor).filter(|clock| self.is_merged && *clock > self.announced)?;
        self.announced = clock;
        Some(clock)
    }

    /// Returns the clock of a source that has ended, unless operators already know it.
    pub fn final_clock(&self) -> Option<i64> {
        let clock = self.shares.iter().map(|share| share.clock).fold(self.clock(), i64::max);
        if self.is_merged && clock > self.announced { Some(clock) } else { self.withheld }
    }

    fn reports(&self) -> impl Iterator<Item = &SourceReport> + Clone {
        self.shares.iter().filter_map(|share| share.report.as_ref())
    }

    /// The largest event time so far.
    pub fn clock(&self) -> i64 {
        self.reports().filter_map(|report| report.clock).max().unwrap_or(NEVER)
    }

    /// The source is idle only if all its shares are. Its clock then advances from the latest record of any share.
    pub fn mark(&self) -> IdleClock {
        let has_ended = self.state() == UnitState::Ended;
        let mut wall = None;
        let mut shortest = Some(Duration::MAX);
        for share in &self.shares {
            if share.requested > 0 {
                return IdleClock::Active;
            }
            let Some(report) = share.report.filter(|report| has_ended || report.state != UnitState::Ended) else {
                continue;
            };
            match report.activity {
                Activity::Active => return IdleClock::Active,
                Activity::Absent if self.is_merged && report.state.is_active() => return IdleClock::Active,
                Activity::Untimed => wall = Some(share.reported_at.min(wall.unwrap_or(FOREVER))),
                _ if report.clock.is_none() => {}
                Activity::Silent(silence) => shortest = shortest.min(Some(silence)),
                Activity::Absent => shortest = None,
            }
        }
        match (wall, shortest) {
            (Some(wall), _) => IdleClock::AtWallClock(wall),
            (None, None | Some(Duration::MAX)) => IdleClock::Idle,
            (None, Some(silence)) => {
                IdleClock::RunsOn(self.clock().saturating_add(silence.as_nanos().try_into().unwrap_or(FOREVER)))
            }
        }
    }

    /// Returns the latest outage of any share, with those that overlap it.
    pub fn outage(&self) -> Option<Outage> {
        let outages = self.reports().filter_map(|report| report.outage);
        let latest = outages.clone().max_by_key(|outage| outage.end)?;
        outages.filter(|outage| outage.senders_back.max(Some(outage.end)) >= Some(latest.start)).reduce(Outage::union)
    }

    pub fn listened(&self) -> Option<Listened> {
        self.reports().filter_map(|report| report.listened).reduce(Listened::intersection)
    }

    pub fn backlog_end(&self) -> Option<i64> {
        self.reports().filter_map(|report| report.backlog_end).max()
    }
}
