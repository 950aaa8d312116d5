//! What an operator is told about time, for one batch.

use crate::batch::{Rows, phase};
use crate::order::slice::Cut;
use crate::state::gaps::Gaps;
use crate::state::time::{FOREVER, NEVER};
use std::borrow::Cow;

/// The progress of an operator's watermark over the records of one chunk.
#[derive(Clone, Debug)]
pub struct Progress<'c> {
    pub(super) clocks: Cow<'c, [i64]>,
    /// If `clocks` covers only some records: their indices, followed by the number of all records.
    pub(super) records: &'c [u32],
    pub(super) base: i64,
    pub(super) idle_clock: i64,
    pub(super) delay: Option<i64>,
    pub(super) bound: i64,
    pub(super) floor: i64,
    /// Whether the input ends with this chunk.
    pub end: bool,
    /// The watermark at the end of a slice.
    pub(super) at_cut: Option<i64>,
    /// The highest event time, up to and including this chunk. The end of the input implies no silence beyond it.
    pub highest: i64,
    /// Set until time has begun: the watermark that the chunk's first record would give if nothing held it back.
    pub first: Option<i64>,
    /// The event time that corresponds to the wall clock. Set for an alarm in a live run.
    pub current: Option<i64>,
    /// The wall-clock time, if the clock of an alarm's key is known to be more than `idle` behind it.
    pub wall_ahead: Option<i64>,
    pub gaps: &'c Gaps,
    /// Set for a key with its own clock. Only the silences that end before this time have lasted long enough.
    pub silence_until: Option<i64>,
    /// Deadlines up to this time are results of history.
    pub muted_until: i64,
    /// Set once the operator has all records of its history.
    pub history_end: Option<EndOfHistory>,
    /// Set for a table.
    pub lookups: Option<Box<LookupProgress<'c>>>,
    /// See [`Progress::for_records`].
    pub(super) strict: Option<Box<Progress<'c>>>,
}

/// The end of the history of a stream, or of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndOfHistory {
    pub time: i64,
    /// The watermark from which no result with that time can arrive any more.
    pub complete_at: i64,
    /// The time of a key's first live record.
    pub first_live: Option<i64>,
}

/// The progress of the lookups that read a table.
#[derive(Clone, Debug)]
pub struct LookupProgress<'c> {
    /// The minimum of their watermarks and that of the table.
    pub slowest: Progress<'c>,
    /// Those that wait for rows.
    pub waiting: Vec<Progress<'c>>,
    /// The highest clock of their sources, apart from that of the chunk.
    pub highest_elsewhere: Option<i64>,
}

pub(super) fn sub(clock: i64, delay: i64) -> i64 {
    if clock == NEVER || clock == FOREVER { clock } else { clock.saturating_sub(delay) }
}

/// Two watermarks with equal keys advance alike over a chunk.
#[derive(PartialEq)]
pub struct ProgressKey {
    /// Those that are not the chunk's own.
    clocks: Vec<i64>,
    delay: Option<i64>,
    limits: [i64; 3],
}

impl<'c> Progress<'c> {
    /// For an operator that does not depend on time.
    pub const TIMELESS: Progress<'c> = Progress {
        clocks: Cow::Borrowed(&[]),
        records: &[],
        base: NEVER,
        idle_clock: NEVER,
        delay: Some(0),
        bound: FOREVER,
        floor: NEVER,
        end: false,
        at_cut: None,
        highest: NEVER,
        first: None,
        current: None,
        wall_ahead: None,
        gaps: Gaps::NONE,
        silence_until: None,
        muted_until: NEVER,
        history_end: None,
        lookups: None,
        strict: None,
    };

    /// Returns the progress of one key from `start`. Each watermark takes effect after its entry in `records`, which ends
    /// with the number of all records.
    #[inline]
    pub fn of_key(start: i64, watermarks: &'c [i64], records: &'c [u32]) -> Progress<'c> {
        let highest = watermarks.last().copied().unwrap_or(start);
        Progress { clocks: Cow::Borrowed(watermarks), records, floor: start, highest, ..Progress::TIMELESS }
    }

    /// Returns the progress at which a sequence or join takes its records. It is ahead of this one if they do not wait for
    /// the tolerance.
    #[inline]
    pub fn for_records(&self) -> &Progress<'c> {
        self.strict.as_deref().unwrap_or(self)
    }

    /// Returns the watermark before the chunk.
    #[inline]
    pub fn start(&self) -> i64 {
        self.floor
    }

    /// Returns the first event time in the chunk.
    pub fn first_time(&self) -> Option<i64> {
        self.clocks.iter().copied().find(|clock| *clock != NEVER)
    }

    /// Returns the watermark that no later batch starts below. A slice does not advance it.
    #[inline]
    pub fn settled(&self) -> i64 {
        if self.at_cut.is_some() { self.floor } else { self.after_chunk() }
    }

    pub fn key(&self) -> ProgressKey {
        let clocks = if let Cow::Owned(clocks) = &self.clocks { clocks.clone() } else { Vec::new() };
        ProgressKey { clocks, delay: self.delay, limits: [self.base, self.bound, self.floor] }
    }

    /// Returns the rows that are behind the watermark when they arrive.
    pub fn late_rows(&self, rows: &Rows) -> Vec<u32> {
        if self.are_in_order(rows) {
            return Vec::new();
        }
        let highest = self.before(usize::MAX);
        let is_late = |row: &usize| {
            rows.time[*row] < highest && rows.time[*row] < self.before((rows.pos[*row] >> phase::BITS) as usize)
        };
        (0..rows.len()).filter(is_late).map(|row| row as u32).collect()
    }

    /// Returns whether no row is older than its clock, which the watermark never exceeds.
    pub fn are_in_order(&self, rows: &Rows) -> bool {
        let least = self.base.max(self.floor);
        let is_newest = |(time, pos): (&i64, &u64)| {
            self.clocks.get((pos >> phase::BITS) as usize).is_some_and(|clock| *time >= least.max(*clock))
        };
        let is_plain = self.records.is_empty() && self.delay.is_some_and(|delay| delay >= 0);
        is_plain && rows.time.iter().zip(rows.pos.iter()).all(is_newest)
    }

    #[inline]
    pub(super) fn at_clock(&self, clock: i64) -> i64 {
        match self.delay {
            Some(delay) => self.floor.max(sub(clock.max(self.base), delay).min(self.bound)),
            None => self.floor.max(if self.bound == FOREVER { NEVER } else { self.bound }),
        }
    }

    /// Returns the watermark before record `index`. An advance caused by idle sources takes effect after the first
    /// record, so that the results it fires are not late downstream.
    #[inline(always)]
    pub fn before(&self, index: usize) -> i64 {
        let moved = if self.records.is_empty() { index } else { self.moved_before(index) };
        let Some(last) = moved.checked_sub(1) else { return self.floor };
        let clock = self.clocks.get(last).or(self.clocks.last());
        self.at_clock(clock.copied().unwrap_or(NEVER))
    }

    /// Returns the number of clocks before record `index`.
    #[inline(never)]
    fn moved_before(&self, index: usize) -> usize {
        let records = self.records.split_last().map_or(self.records, |(_, records)| records);
        records.partition_point(|record| (*record as usize) < index)
    }

    /// Returns the highest watermark that no row from `cut` on can be behind, unless it is late anyway.
    pub(super) fn up_to(&self, cut: Cut) -> i64 {
        let record = cut.record();
        let after = if record < self.records() { self.before(record + 1) } else { self.after_chunk() };
        cut.of_firings().fired_time().map_or(NEVER, |time| time.min(after)).max(self.before(record))
    }

    /// Returns the watermark after this batch.
    pub fn last(&self) -> i64 {
        self.at_cut.unwrap_or_else(|| self.after_chunk())
    }

    /// Returns the watermark after the chunk, which is [`FOREVER`] at the end of input.
    pub fn after_chunk(&self) -> i64 {
        if self.end { FOREVER } else { self.before_end() }
    }

    /// Like [`Progress::after_chunk`], as if the input went on.
    pub(super) fn before_end(&self) -> i64 {
        let clock = self.clocks.last().copied().unwrap_or(NEVER);
        self.at_clock(clock.max(self.idle_clock))
    }

    /// Like [`Progress::last`], but at the end of input it also exceeds all times that overflow i64.
    pub fn reached(&self) -> i128 {
        if self.end && self.at_cut.is_none() { i128::MAX } else { self.last().into() }
    }

    /// Returns the index of the record after which the watermark reaches `time`, or the number of records if it does so
    /// only at the end of the chunk.
    pub fn reaches(&self, time: impl Into<i128>) -> usize {
        let time = time.into();
        let moved = match i64::try_from(time) {
            Ok(time) => self.clocks.partition_point(|clock| self.at_clock(*clock) < time),
            Err(_) if time < 0 => 0,
            Err(_) => self.clocks.len(),
        };
        self.records.get(moved).map_or(moved, |record| if time <= self.floor.into() { 0 } else { *record as usize })
    }

    /// Like [`Progress::reaches`], with a fast path for the record just before `next`.
    #[inline]
    pub fn reaches_before(&self, time: i128, next: usize) -> usize {
        let is_reached = |index: usize| time <= self.at_clock(self.clocks[index]).into();
        let is_previous = self.records.is_empty() && (2..=self.clocks.len()).contains(&next);
        if is_previous && is_reached(next - 1) && !is_reached(next - 2) { next - 1 } else { self.reaches(time) }
    }

    /// Number of records.
    pub fn records(&self) -> usize {
        self.records.last().map_or(self.clocks.len(), |records| *records as usize)
    }
}
