//! The event time of one source, from what the members that read it report. Pure.
//!
//! If several members read a source, each has a *share* of its units. The source's clock is then the minimum over the
//! shares that are neither silent nor exhausted. Records pass at once; only their clocks are held back.

use rarog_dataflow::batch::IdleClock;
use rarog_dataflow::clock::{FOREVER, NEVER};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A share is paused while so many of its records wait for the watermark.
const MAX_RECORDS_AHEAD: u64 = 65_536;
/// It waits only for a share that has had input this recently.
const BUSY: Duration = Duration::from_secs(1);

/// What one member knows of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceReport {
    pub mark: IdleClock,
    /// The largest event time so far, including that of earlier runs.
    pub clock: Option<i64>,
    pub progress: ShareProgress,
    /// See [`rarog_dataflow::batch::Chunk::backlog_ends`].
    pub backlog_end: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareProgress {
    /// Records that are older than those of other shares may follow.
    Reading,
    Silent,
    Exhausted,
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
}

impl ClockRange {
    pub const ANY: ClockRange = ClockRange { floor: NEVER, limit: FOREVER, is_strict: false };

    pub fn apply(self, clock: i64) -> i64 {
        clock.min(self.limit).saturating_sub(self.is_strict.into()).max(self.floor)
    }
}

#[derive(Clone, Debug)]
struct Share {
    report: Option<SourceReport>,
    /// The largest event time in its chunks of this run.
    clock: i64,
    /// The clock and size of its chunks that the source's clock has not passed.
    ahead: VecDeque<(i64, u64)>,
    last_input: Option<Instant>,
}

impl Share {
    fn is_reading(&self) -> bool {
        self.report.is_some_and(|report| report.progress == ShareProgress::Reading)
    }
}

#[derive(Clone, Debug)]
pub struct SourceShares {
    /// By member.
    shares: Vec<Share>,
    /// Whether several members read it, and results depend on its clock.
    pub is_merged: bool,
    /// The clock that operators have been told.
    announced: i64,
    /// The furthest that watermarks have come while the source was idle.
    pub overtaken: i64,
}

impl SourceShares {
    pub fn new(members: usize, is_merged: bool) -> SourceShares {
        let share = Share { report: None, clock: NEVER, ahead: VecDeque::new(), last_input: None };
        SourceShares { shares: vec![share; members], is_merged, announced: NEVER, overtaken: NEVER }
    }

    /// Takes a report that is in force from the wall-clock time `wall`.
    pub fn report(&mut self, member: usize, mut report: Option<SourceReport>, wall: i64) {
        let share = &mut self.shares[member];
        if let Some(SourceReport { mark: IdleClock::AtWallClock(time), .. }) = &mut report {
            (*time, share.clock) = (wall, share.clock.max(wall));
        }
        share.report = report;
    }

    /// A chunk of a share has been decoded.
    pub fn reached(&mut self, member: usize, clock: i64, records: u64, now: Instant) {
        let share = &mut self.shares[member];
        (share.clock, share.last_input) = (share.clock.max(clock), Some(now));
        share.ahead.push_back((share.clock, records));
        let passed = self.shares.iter().filter(|share| share.is_reading()).map(|share| share.clock).min();
        for share in &mut self.shares {
            share.ahead.retain(|(clock, _)| passed.is_some_and(|passed| *clock > passed));
        }
    }

    /// Returns whether a share has to wait for another one that is far behind.
    pub fn is_paused(&self, member: usize, now: Instant) -> bool {
        let own = &self.shares[member];
        let slowest = self.shares.iter().filter(|share| share.is_reading()).min_by_key(|share| share.clock);
        let is_busy = |share: &Share| share.last_input.is_none_or(|last| now.saturating_duration_since(last) < BUSY);
        let has_just_begun = own.last_input.is_some_and(|last| now.saturating_duration_since(last) < BUSY);
        own.ahead.iter().map(|(_, records)| records).sum::<u64>() > MAX_RECORDS_AHEAD
            && slowest
                .is_some_and(|of| of.clock < own.clock && is_busy(of) && (of.last_input.is_some() || has_just_begun))
    }

    fn range(&self, member: Option<usize>) -> ClockRange {
        let reading = || self.shares.iter().enumerate().filter(|(_, share)| share.is_reading());
        let is_exhausted = |share: &&Share| share.report.is_some_and(|of| of.progress == ShareProgress::Exhausted);
        let exhausted = self.shares.iter().filter(is_exhausted).filter(|share| share.clock != NEVER).count();
        let is_strict = reading().next().is_some() && reading().count() + exhausted > 1;
        let reached = || self.shares.iter().map(|share| share.clock).max().unwrap_or(NEVER);
        let floor = reading().map(|(_, share)| share.clock).min().unwrap_or_else(reached);
        let limit = reading().filter(|(other, _)| Some(*other) != member).map(|(_, share)| share.clock).min();
        ClockRange { floor: floor.saturating_sub(is_strict.into()), limit: limit.unwrap_or(FOREVER), is_strict }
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

    /// Returns the source's clock if it has advanced and no chunk has said so. It then counts as announced.
    pub fn advanced(&mut self) -> Option<i64> {
        let clock = Some(self.range(None).floor).filter(|clock| self.is_merged && *clock > self.announced)?;
        self.announced = clock;
        Some(clock)
    }

    fn reports(&self) -> impl Iterator<Item = &SourceReport> + Clone {
        self.shares.iter().filter_map(|share| share.report.as_ref())
    }

    /// The largest event time so far.
    pub fn clock(&self) -> i64 {
        self.reports().filter_map(|report| report.clock).max().unwrap_or(NEVER)
    }

    /// The source is idle only if all its shares are. Its clock then runs on from the latest record of any.
    pub fn mark(&self) -> IdleClock {
        let open = self.reports().filter(|report| report.progress != ShareProgress::Exhausted);
        let at_wall_clock =
            |report: &SourceReport| if let IdleClock::AtWallClock(time) = report.mark { Some(time) } else { None };
        let is_active = |report: &SourceReport| match report.mark {
            IdleClock::Active => true,
            IdleClock::Idle => self.is_merged && report.progress == ShareProgress::Reading,
            IdleClock::RunsOn(_) | IdleClock::AtWallClock(_) => false,
        };
        if open.clone().any(is_active) {
            return IdleClock::Active;
        }
        if let Some(time) = open.clone().filter_map(at_wall_clock).min() {
            return IdleClock::AtWallClock(time);
        }
        let silence = |report: &SourceReport| match (report.mark, report.clock) {
            (IdleClock::RunsOn(time), Some(clock)) => Some(time.saturating_sub(clock)),
            _ => None,
        };
        let shortest = open.filter(|report| report.clock.is_some()).map(silence).min().flatten();
        shortest.map_or(IdleClock::Idle, |silence| IdleClock::RunsOn(self.clock().saturating_add(silence)))
    }

    pub fn backlog_end(&self) -> Option<i64> {
        self.reports().filter_map(|report| report.backlog_end).max()
    }
}
