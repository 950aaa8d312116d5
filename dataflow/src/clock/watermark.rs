//! The watermark of a stream, at record granularity.
//!
//! The watermark is the minimum of `clock - delay` over the stream's active sources, and never decreases. An operator
//! that processes chunks in order can query it before and after each record, and find the record at which it reached a
//! given time. That is the *strict* watermark; one with a [`Tolerance`] trails it.

use super::history::HistoryStage;
use super::progress::sub;
use super::tolerance::Tolerance;
use super::{Progress, ShownDisorder};
use crate::batch::disorder::Straggler;
use crate::batch::{Chunk, IdleClock, MixedSources};
use crate::state::time::{FOREVER, NEVER};
use rarog_plan::plan::{ClockTerm, Plan};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// A watermark term: a set of sources and their delay.
#[derive(Clone, Debug)]
struct Term {
    /// The source indices, or none for all.
    sources: Vec<u32>,
    delay: i64,
}

impl Term {
    fn reads(&self, source: u32) -> bool {
        self.sources.is_empty() || self.sources.contains(&source)
    }
}

/// The watermark of one stream after the chunks processed so far.
#[derive(Clone, Debug)]
pub struct Watermark {
    terms: Vec<Term>,
    /// The terms of each upstream operator that reads only some of the sources; see [`Watermark::following`].
    producers: Vec<Vec<Term>>,
    /// The clock of each source after the last chunk.
    clocks: Vec<i64>,
    floor: i64,
    /// Maps each source to its index in restored state. `None` means that the indices are unchanged.
    source_map: Option<Arc<Vec<Option<u32>>>>,
    /// See [`Plan::backlog_delay`].
    backlog_delay: Option<i64>,
    tolerance: Option<Tolerance>,
    /// The time up to which the keys of producers with their own clocks have fired.
    pub(super) front: i64,
}

/// The range of an operator's watermarks, in ns.
#[derive(Clone, Copy, Debug)]
pub struct WatermarkSpan {
    pub lowest: i64,
    pub highest: i64,
}

/// The serializable state of a watermark: its value and the clock of each source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedWatermark {
    clocks: Vec<i64>,
    floor: i64,
}

impl SavedWatermark {
    /// Returns the watermark of one key.
    pub fn at(watermark: i64) -> SavedWatermark {
        SavedWatermark { clocks: Vec::new(), floor: watermark }
    }

    /// See [`Watermark::now`].
    pub fn now(&self) -> i64 {
        self.floor
    }

    pub fn highest_clock(&self) -> i64 {
        self.clocks.iter().copied().fold(self.floor, i64::max)
    }
}

impl Watermark {
    /// Creates the watermark of a stream from its clock terms. A replay has one source, regardless of `.from`.
    pub fn new(plan: &Plan, terms: &[ClockTerm], sources: usize, replay: bool) -> Watermark {
        let terms = terms
            .iter()
            .map(|term| {
                let named = if replay { Vec::new() } else { plan.sources_of(term.input, sources) };
                Term { sources: named, delay: term.delay }
            })
            .collect();
        Watermark {
            terms,
            producers: Vec::new(),
            clocks: vec![NEVER; sources.max(1)],
            floor: NEVER,
            source_map: None,
            backlog_delay: None,
            tolerance: None,
            front: FOREVER,
        }
    }

    /// Keeps this watermark from overtaking `producer` while all the producer's sources are idle and it advances with
    /// the wall clock. An active source already bounds both watermarks.
    pub fn following(mut self, producer: Watermark) -> Watermark {
        self.producers.push(producer.terms);
        self
    }

    /// Returns the watermark of these terms if all their sources are idle and some advance with the wall clock.
    fn while_idle(terms: &[Term], chunk: &Chunk) -> Option<i64> {
        let mut idle_watermark = None;
        for (source, mark) in (0..).zip(chunk.idle.as_deref()?) {
            for term in terms.iter().filter(|term| term.reads(source)) {
                match mark {
                    _ if source == chunk.source || chunk.follow_limit(source).is_some() => return None,
                    IdleClock::Idle => {}
                    IdleClock::RunsOn(time) => {
                        idle_watermark = Some(idle_watermark.unwrap_or(FOREVER).min(time.saturating_sub(term.delay)));
                    }
                    IdleClock::Active | IdleClock::AtWallClock(_) => return None,
                }
            }
        }
        idle_watermark
    }

    /// Returns the state to serialize.
    pub fn saved(&self) -> SavedWatermark {
        SavedWatermark { clocks: self.clocks.clone(), floor: self.floor }
    }

    /// Sets the mapping from current source indices to those in restored state.
    pub fn restored_from(self, source_map: Option<Arc<Vec<Option<u32>>>>) -> Watermark {
        Watermark { source_map, ..self }
    }

    /// Holds the watermark while a source has a backlog; see [`Plan::backlog_delay`].
    pub fn held_by_backlogs(self, backlog_delay: Option<i64>) -> Watermark {
        Watermark { backlog_delay, ..self }
    }

    /// Holds the watermark back by the disorder of its sources, starting with that of restored state.
    pub(super) fn tolerating(mut self, restored: &ShownDisorder) -> Watermark {
        self.tolerance = Some(Tolerance::new());
        self.learn(restored);
        self
    }

    /// Adds the disorder of restored state.
    fn learn(&mut self, restored: &ShownDisorder) {
        let Some(mut tolerance) = self.tolerance.take() else { return };
        tolerance.shown.extend(restored, |stored| {
            let source = match &self.source_map {
                Some(source_map) => source_map.iter().position(|old_index| *old_index == Some(stored))? as u32,
                None => stored,
            };
            Some(source).filter(|source| self.reads(*source))
        });
        self.tolerance = Some(tolerance);
    }

    pub(super) fn tolerance(&self) -> Option<&Tolerance> {
        self.tolerance.as_ref()
    }

    /// Resumes from the tolerance that was saved with the watermark that [`Watermark::restore`] has just set.
    pub(super) fn restore_tolerance(&mut self, saved: Option<&Tolerance>) {
        let watermark = saved.map_or(self.floor, |saved| saved.watermark);
        if let Some(saved) = saved {
            self.learn(&saved.shown);
        }
        match &mut self.tolerance {
            Some(tolerance) => tolerance.resume(watermark, self.floor),
            None => self.floor = watermark,
        }
    }

    pub fn reads(&self, source: u32) -> bool {
        self.terms.iter().any(|term| term.reads(source))
    }

    /// Returns the highest event time of its sources so far.
    pub fn highest_record(&self) -> i64 {
        let clocks = (0..).zip(&self.clocks).filter(|(source, _)| self.reads(*source));
        clocks.map(|(_, clock)| *clock).max().unwrap_or(NEVER)
    }

    /// Returns the highest clock among its sources other than `source`, if one has a clock.
    pub fn highest_clock_except(&self, source: u32) -> Option<i64> {
        let others = (0..).zip(&self.clocks).filter(|(other, _)| *other != source && self.reads(*other));
        others.map(|(_, clock)| *clock).max().filter(|clock| *clock != NEVER)
    }

    /// Returns the highest event time of its sources, up to and including a chunk.
    pub fn highest_clock(&self, chunk: &Chunk) -> i64 {
        let clocks = (0..).zip(&self.clocks).filter(|(source, _)| self.reads(*source)).map(|(_, clock)| clock);
        let chunk_max = match &chunk.mixed {
            Some(mixed) => mixed.records.iter().filter(|(source, _)| self.reads(*source)).map(|(_, time)| time).max(),
            None => chunk.clocks.last().filter(|_| self.reads(chunk.source)),
        };
        clocks.chain(chunk_max).fold(self.floor, |a, b| a.max(*b))
    }

    /// See [`Progress::first`]. Without any record, idle sources can begin the time of a new operator.
    pub(super) fn first(&self, chunk: &Chunk, progress: &Progress) -> Option<i64> {
        // Before a history is read, the clocks of its live sources are set to its end.
        let is_historical = chunk.history.as_ref().is_some_and(|history| history.stage == HistoryStage::Records);
        let before = if is_historical { self.clocks.get(chunk.source as usize).copied() } else { None };
        if before.unwrap_or_else(|| self.highest_record()) != NEVER || progress.start() != NEVER {
            return None;
        }
        let delayed = |(source, time): (u32, i64)| {
            let delay = self.terms.iter().filter(|term| term.reads(source)).map(|term| term.delay).max()?;
            Some(sub(time, delay))
        };
        let first = chunk.first_times().find_map(delayed);
        first.or(Some(progress.after_chunk())).filter(|time| ![NEVER, FOREVER].contains(time))
    }

    /// Resumes from a saved watermark. Sources that it does not contain start without a clock.
    pub fn restore(&mut self, saved: SavedWatermark) {
        for (source, clock) in self.clocks.iter_mut().enumerate() {
            let old_index = match &self.source_map {
                Some(source_map) => source_map.get(source).copied().flatten().map(|old_index| old_index as usize),
                None => Some(source),
            };
            *clock = old_index.and_then(|old_index| saved.clocks.get(old_index).copied()).unwrap_or(NEVER);
        }
        self.floor = saved.floor;
    }

    /// Resumes from the source clocks of another watermark, as if no source were idle.
    pub fn adopt_clocks(&mut self, other: &Watermark) {
        self.clocks.clone_from(&other.clocks);
        let bounds = (0..).zip(&self.clocks).flat_map(|(source, clock)| {
            self.terms.iter().filter(move |term| term.reads(source)).map(|term| sub(*clock, term.delay))
        });
        self.floor = bounds.min().unwrap_or(NEVER);
        if let Some((mut own, other)) = self.tolerance.take().zip(other.tolerance.as_ref()) {
            own.shown.extend(&other.shown, |source| Some(source).filter(|source| self.reads(*source)));
            own.resume(sub(self.floor, own.now()), self.floor);
            self.tolerance = Some(own);
        }
    }

    /// Moves back to the lowest time of `span`, and advances to the highest with the next chunk.
    pub fn step_back(&mut self, span: WatermarkSpan) {
        for (source, clock) in (0..).zip(&mut self.clocks) {
            let delays = self.terms.iter().filter(|term| term.reads(source)).map(|term| term.delay);
            *clock = (*clock).max(span.highest.saturating_add(delays.max().unwrap_or_default()));
        }
        self.floor = span.lowest;
        self.restore_tolerance(None);
    }

    /// Returns the watermark after the chunks processed so far.
    pub fn now(&self) -> i64 {
        self.tolerance.as_ref().map_or(self.floor, |tolerance| tolerance.watermark)
    }

    /// Like [`Watermark::now`], without the tolerance.
    pub(super) fn strict(&self) -> i64 {
        self.floor
    }

    /// Returns the watermark's progress over the records of the next chunk.
    pub fn over<'c>(&self, chunk: &'c Chunk) -> Progress<'c> {
        Progress { strict: None, ..self.with_strict(chunk) }
    }

    /// Like [`Watermark::over`], for an operator that takes records at the strict watermark.
    pub(super) fn with_strict<'c>(&self, chunk: &'c Chunk) -> Progress<'c> {
        let strict = self.strict_over(chunk);
        let delayed =
            self.tolerance.clone().and_then(|mut tolerance| tolerance.follow(&strict, &self.stragglers(chunk)));
        let Some(delayed) = delayed else { return strict };
        Progress { at_cut: chunk.cut().map(|cut| delayed.up_to(cut)), strict: Some(Box::new(strict)), ..delayed }
    }

    fn stragglers(&self, chunk: &Chunk) -> Vec<Straggler> {
        let mut stragglers = chunk.stragglers(|source| self.clocks.get(source as usize).copied().unwrap_or(NEVER));
        stragglers.retain(|straggler| self.reads(straggler.source));
        stragglers
    }

    /// Returns the clock of a source without timestamps. Absences follow the wall clock only as far as it has listened.
    fn wall_clock(&self, chunk: &Chunk, source: u32, wall: i64) -> i64 {
        match (self.backlog_delay, &chunk.backlog_ends, &chunk.listening) {
            (Some(_), Some(_), Some(_)) => wall.min(chunk.listened(source).until),
            _ => wall,
        }
    }

    fn strict_over<'c>(&self, chunk: &'c Chunk) -> Progress<'c> {
        let own = chunk.source;
        let mut bound = FOREVER;
        let mut delay = None::<i64>;
        let mut idle_watermark = None;
        let mut mixed_terms = Vec::new();
        for term in &self.terms {
            for source in 0..self.clocks.len() as u32 {
                if !term.reads(source) {
                    continue;
                }
                let mut clock = self.clocks[source as usize];
                if let Some(limit) = chunk.follow_limit(source) {
                    bound = bound.min(sub(clock.max(limit), term.delay));
                    if clock < limit {
                        delay = Some(delay.unwrap_or(0).max(term.delay));
                    }
                    continue;
                }
                if chunk.mixed.as_ref().is_some_and(|mixed| mixed.sources.binary_search(&source).is_ok()) {
                    mixed_terms.push((source as usize, term.delay));
                    continue;
                }
                match chunk.idle.as_deref().and_then(|idle| idle.get(source as usize)) {
                    Some(IdleClock::AtWallClock(time)) => clock = clock.max(self.wall_clock(chunk, source, *time)),
                    Some(IdleClock::Idle) if source != own => continue,
                    Some(IdleClock::RunsOn(time)) if source != own => {
                        idle_watermark = Some(idle_watermark.unwrap_or(FOREVER).min(time.saturating_sub(term.delay)));
                        continue;
                    }
                    _ => {}
                }
                if source == own {
                    delay = Some(delay.unwrap_or(0).max(term.delay));
                } else {
                    bound = bound.min(sub(clock, term.delay));
                }
            }
        }
        if delay.is_none() && bound == FOREVER && mixed_terms.is_empty() {
            bound = idle_watermark.unwrap_or(NEVER);
        }
        let bound = self.producers.iter().filter_map(|terms| Watermark::while_idle(terms, chunk)).fold(bound, i64::min);
        let bound = self.terms.iter().map(|term| sub(self.front, term.delay)).fold(bound, i64::min);
        let idle_clock = match chunk.idle.as_deref().and_then(|idle| idle.get(own as usize)) {
            Some(IdleClock::RunsOn(time)) => *time,
            Some(IdleClock::AtWallClock(time)) => self.wall_clock(chunk, own, *time),
            _ => NEVER,
        };
        let reads = |source| self.reads(source);
        let is_held = chunk.loading || chunk.awaits_backlog(self.backlog_delay, reads) || chunk.awaits_senders(reads);
        let progress = Progress {
            clocks: Cow::Borrowed(chunk.clocks.times()),
            records: chunk.clocks.records(),
            base: if chunk.has_own_clock() { self.clocks[own as usize] } else { NEVER },
            idle_clock,
            delay,
            bound: if is_held { NEVER } else { bound },
            floor: self.floor,
            end: chunk.end,
            ..Progress::TIMELESS
        };
        let mut progress = match chunk.mixed.as_deref() {
            Some(mixed) if !mixed_terms.is_empty() => self.over_mixed(progress, mixed, &mixed_terms),
            _ => progress,
        };
        progress.at_cut = chunk.cut().map(|cut| progress.up_to(cut));
        progress
    }

    /// Adds the sources within a chunk, given with their delays, to the progress of all others.
    fn over_mixed<'c>(&self, others: Progress<'c>, mixed: &MixedSources, terms: &[(usize, i64)]) -> Progress<'c> {
        let mut clocks = self.clocks.clone();
        let slowest = |clocks: &[i64]| {
            terms.iter().map(|(source, delay)| (sub(clocks[*source], *delay), *source)).fold((FOREVER, 0), Ord::min)
        };
        let (mut watermark, mut holder) = slowest(&clocks);
        let mut watermarks = Vec::with_capacity(mixed.records.len());
        for (&(source, time), highest) in mixed.records.iter().zip(others.clocks.iter()) {
            clocks[source as usize] = clocks[source as usize].max(time);
            if source as usize == holder {
                (watermark, holder) = slowest(&clocks);
            }
            watermarks
                .push(others.delay.map_or(watermark, |follower_delay| watermark.min(sub(*highest, follower_delay))));
        }
        Progress { clocks: Cow::Owned(watermarks), base: NEVER, idle_clock: NEVER, delay: Some(0), ..others }
    }

    /// Advances past a chunk. A slice has no effect, so all batches of a chunk see the same progress.
    pub fn pass(&mut self, chunk: &Chunk) {
        if chunk.slice.is_some() {
            return;
        }
        let strict = self.strict_over(chunk);
        if let Some(mut tolerance) = self.tolerance.take() {
            tolerance.follow(&strict, &self.stragglers(chunk));
            self.tolerance = Some(tolerance);
        }
        self.floor = strict.last();
        if let Some(mixed) = &chunk.mixed {
            for &(source, time) in mixed.records.iter().filter(|(source, _)| chunk.follow_limit(*source).is_none()) {
                self.clocks[source as usize] = self.clocks[source as usize].max(time);
            }
        } else if chunk.has_own_clock()
            && let (Some(clock), Some(slot)) = (chunk.clocks.last(), self.clocks.get_mut(chunk.source as usize))
        {
            *slot = (*slot).max(*clock);
        }
        if let (Some(clock), Some(limits)) = (chunk.clocks.last(), &chunk.follows) {
            for (slot, limit) in self.clocks.iter_mut().zip(limits.iter()) {
                *slot = (*slot).max(*clock.min(limit));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(seq: u64, source: u32, clocks: Vec<i64>) -> Chunk {
        Chunk { seq, source, clocks: clocks.into(), ..Chunk::default() }
    }

    fn watermark(delay: i64) -> Watermark {
        Watermark::new(&Plan::default(), &[ClockTerm { delay, ..ClockTerm::of(None) }], 1, true)
    }

    #[test]
    fn advances_monotonically_after_each_record() {
        let mut w = watermark(2);
        let first = chunk(0, 0, vec![5, 5, 9]);
        let over = w.over(&first);
        assert_eq!([over.before(0), over.before(1), over.before(2), over.last()], [NEVER, 3, 3, 7]);
        assert_eq!([over.reaches(3), over.reaches(4), over.reaches(8)], [0, 2, 3]);
        w.pass(&first);
        assert_eq!(w.over(&chunk(1, 0, vec![1])).last(), 7);
    }

    #[test]
    fn results_fired_by_idleness_are_not_late() {
        let mut w = Watermark::new(&Plan::default(), &[ClockTerm::of(None)], 2, true);
        w.pass(&chunk(0, 0, vec![5]));
        w.pass(&chunk(1, 1, vec![13]));
        let idle = Some(Arc::new(vec![IdleClock::Idle, IdleClock::Active]));
        for clocks in [vec![], vec![14]] {
            let last = clocks.last().copied().unwrap_or(13);
            let silent = Chunk { idle: idle.clone(), ..chunk(2, 1, clocks) };
            let over = w.over(&silent);
            assert_eq!((over.before(0), over.reaches(10), over.last()), (5, 0, last));
        }
    }

    #[test]
    fn reader_waits_for_idle_producer() {
        let of_sources = |sources: Vec<u32>| Watermark {
            terms: vec![Term { sources, delay: 0 }],
            clocks: vec![50, 55],
            ..watermark(0)
        };
        let reader = of_sources(vec![0, 1]).following(of_sources(vec![0]));
        for (mark, expected) in [(IdleClock::Active, 50), (IdleClock::RunsOn(52), 52), (IdleClock::Idle, 70)] {
            let chunk = Chunk { idle: Some(Arc::new(vec![mark, IdleClock::Active])), ..chunk(0, 1, vec![70]) };
            assert_eq!(reader.over(&chunk).last(), expected, "{mark:?}");
        }
    }

    #[test]
    fn end_of_input_advances_to_forever() {
        let w = watermark(2);
        let over = Chunk { end: true, ..chunk(0, 0, vec![]) };
        assert_eq!(w.over(&over).last(), FOREVER);
    }

    #[test]
    fn empty_chunk_does_not_advance() {
        let mut w = watermark(0);
        w.pass(&chunk(0, 0, vec![4]));
        w.pass(&chunk(1, 0, vec![]));
        assert_eq!(w.now(), 4);
    }
}
