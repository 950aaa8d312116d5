//! The records of a chunk that are older than an earlier record of their unit.

use super::Chunk;
use serde::{Deserialize, Serialize};
use std::ops::Range;

const SECOND: i64 = 1_000_000_000;

/// A record that is further behind than this many ns says nothing about the disorder of its source.
pub const MAX_DISORDER: i64 = 60 * SECOND;

/// A record that is out of order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Straggler {
    /// Its index in the chunk.
    pub record: u32,
    pub source: u32,
    pub time: i64,
    /// The highest time of its unit before it.
    pub clock: i64,
}

impl Straggler {
    /// Returns how far it is behind.
    #[inline]
    pub fn disorder(&self) -> i64 {
        self.clock.saturating_sub(self.time)
    }

    /// Returns the end of the second that its unit has reached.
    pub fn second(&self) -> i64 {
        self.clock.saturating_add(SECOND - self.clock.rem_euclid(SECOND))
    }
}

/// Returns the stragglers that are not too far behind, and further than their predecessors in the same second.
pub fn peaks(stragglers: impl Iterator<Item = Straggler>) -> Vec<Straggler> {
    let mut peaks: Vec<Straggler> = Vec::new();
    let mut second = i64::MIN;
    for straggler in stragglers.filter(|straggler| straggler.disorder() <= MAX_DISORDER) {
        let is_covered = |peak: &Straggler| {
            peak.source == straggler.source
                && peak.disorder() >= straggler.disorder()
                && (peak.clock..second).contains(&straggler.clock)
        };
        if !peaks.last().is_some_and(is_covered) {
            second = straggler.second();
            peaks.push(straggler);
        }
    }
    peaks
}

/// What is known about the order of a chunk's records. Chunks are decoded in parallel, so only a reader of all of them
/// knows which records are behind an earlier chunk.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Disorder {
    /// Those that are behind a record of the chunk.
    within: Vec<Straggler>,
    /// The [`peaks`] of `within`.
    peaks: Vec<Straggler>,
    /// Those that the intake has found, which knows the units. See also [`Chunk::move_clocks`].
    pub measured: Vec<Straggler>,
    /// Whether the chunk's clocks are times of its records. The intake may have moved them.
    pub has_record_clocks: bool,
}

impl Disorder {
    /// Returns that of the same records, as another source sees them.
    pub fn for_source(mut self, source: u32) -> Disorder {
        for straggler in self.within.iter_mut().chain(&mut self.peaks).chain(&mut self.measured) {
            straggler.source = source;
        }
        self
    }

    /// Lets it teach no tolerance.
    pub fn ignore(&mut self) {
        self.peaks.clear();
        self.measured.clear();
        self.has_record_clocks = false;
    }

    pub fn heap_size(&self) -> usize {
        (self.within.capacity() + self.peaks.capacity() + self.measured.capacity()) * size_of::<Straggler>()
    }
}

impl Chunk {
    /// Sets the clocks from the time of each record, which is `i64::MIN` if it advances none. A mixed chunk must already
    /// have the source of each record.
    pub fn set_record_times(&mut self, mut times: Vec<i64>) {
        let mut within = Vec::new();
        if !times.is_sorted() {
            let mut clocks = vec![i64::MIN; self.sources().last().map_or(0, |last| *last as usize + 1)];
            let mut highest = i64::MIN;
            for (record, time) in (0..).zip(&mut times) {
                let source = self.mixed.as_ref().map_or(self.source, |mixed| mixed.records[record as usize].0);
                let clock = &mut clocks[source as usize];
                if *time >= *clock {
                    *clock = *time;
                } else if *time != i64::MIN {
                    within.push(Straggler { record, source, time: *time, clock: *clock });
                }
                highest = highest.max(*time);
                *time = highest;
            }
        }
        self.clocks = times.into();
        self.disorder.peaks = peaks(within.iter().copied());
        self.disorder.within = within;
        self.disorder.has_record_clocks = true;
    }

    /// The inverse of [`Chunk::set_record_times`], for some records of a chunk with one source. One that advances no clock
    /// gets the highest time before it.
    pub fn record_times(&self, records: Range<usize>) -> Vec<i64> {
        let mut times = self.clocks.times()[records.clone()].to_vec();
        let within = &self.disorder.within;
        let first = |record: usize| within.partition_point(|straggler| (straggler.record as usize) < record);
        for straggler in &within[first(records.start)..first(records.end)] {
            times[straggler.record as usize - records.start] = straggler.time;
        }
        times
    }

    /// Returns whether its records are in time order, and none is before `earliest`.
    pub fn is_in_order_from(&self, earliest: i64) -> bool {
        let first = self.clocks.times().iter().find(|time| **time != i64::MIN);
        self.disorder.within.is_empty() && first.is_none_or(|first| *first >= earliest)
    }

    /// Returns the time of a record that is too far behind for any tolerance, with the time that it is behind.
    pub fn far_straggler(&self, previous: i64) -> Option<(i64, i64)> {
        let first = self.clocks.times().iter().find(|time| **time != i64::MIN).map(|time| (*time, previous));
        let within = self.disorder.within.iter().map(|straggler| (straggler.time, straggler.clock));
        first.into_iter().chain(within).find(|(time, clock)| clock.saturating_sub(*time) > MAX_DISORDER)
    }

    /// Returns the source and the time of each record that can be the first of its source.
    pub fn first_times(&self) -> impl Iterator<Item = (u32, i64)> {
        let kept = self.disorder.measured.iter().filter(|of| of.disorder() == 0).map(|of| (of.source, of.time));
        let mixed = self.mixed.iter().flat_map(|mixed| mixed.records.iter().copied());
        let own = if self.mixed.is_some() { &[] } else { self.clocks.times() };
        kept.chain(mixed).chain(own.iter().map(|time| (self.source, *time))).filter(|(_, time)| *time != i64::MIN)
    }

    /// Lets its records advance no clock.
    pub fn stop_clocks(&mut self) {
        self.clocks.to_mut().fill(i64::MIN);
        self.disorder = Disorder::default();
    }

    /// Replaces each clock by a function of it that keeps their order, and that changes the first or the last if it changes any.
    /// If the first record loses its clock, its time is kept as that of a straggler which is not behind.
    pub fn move_clocks(&mut self, moved: impl Fn(i64) -> i64) {
        if let Some((record, &time)) = (0..).zip(self.clocks.times()).find(|(_, time)| **time != i64::MIN)
            && moved(time) == i64::MIN
        {
            self.disorder.measured.insert(0, Straggler { record, source: self.source, time, clock: time });
        }
        let clocks = self.clocks.to_mut();
        if clocks.first().into_iter().chain(clocks.last()).any(|clock| moved(*clock) != *clock) {
            self.disorder.has_record_clocks = false;
            for clock in clocks {
                *clock = moved(*clock);
            }
        }
    }

    /// Returns enough of its stragglers to know the largest disorder after each record, in their order. `before` returns the
    /// clock of a source before the chunk.
    pub fn stragglers(&self, before: impl Fn(u32) -> i64) -> Vec<Straggler> {
        let Disorder { within, peaks, measured, has_record_clocks } = &self.disorder;
        let mut all = measured.clone();
        if *has_record_clocks {
            let completed = |straggler: &Straggler| Straggler {
                clock: straggler.clock.max(before(straggler.source)),
                ..*straggler
            };
            // A peak that turns out to be too far behind no longer stands for the records after it.
            let are_peaks = peaks.iter().all(|peak| completed(peak).disorder() <= MAX_DISORDER);
            all.extend(if are_peaks { peaks } else { within }.iter().map(completed));
            self.add_leading_stragglers(&before, &mut all);
        } else {
            all.extend(peaks);
        }
        all.retain(|straggler| straggler.disorder() <= MAX_DISORDER);
        all.sort_by_key(|straggler| straggler.record);
        all
    }

    /// Adds the records that are only behind an earlier chunk.
    fn add_leading_stragglers(&self, before: impl Fn(u32) -> i64, all: &mut Vec<Straggler>) {
        let mut add = |index: usize, source: u32, time: i64| {
            let clock = before(source);
            if time < clock {
                all.push(Straggler { record: self.clocks.record_of(index) as u32, source, time, clock });
            }
        };
        let Some(mixed) = &self.mixed else {
            let earliest = before(self.source).saturating_sub(MAX_DISORDER);
            let index = self.clocks.times().partition_point(|time| *time < earliest);
            if let Some(time) = self.clocks.times().get(index) {
                add(index, self.source, *time);
            }
            return;
        };
        let mut clocks = vec![i64::MIN; mixed.sources.last().map_or(0, |last| *last as usize + 1)];
        for (index, &(source, time)) in mixed.records.iter().enumerate() {
            if time > clocks[source as usize] {
                clocks[source as usize] = time;
                add(index, source, time);
            }
        }
    }
}
