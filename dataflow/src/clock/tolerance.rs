//! Holds a watermark back by the disorder that its sources have shown, which is known as K-slack (ADR 56).
//!
//! Invariants: the tolerance after a record does not depend on chunks. An operator that reads more sources, or whose
//! watermark is lower, has at least the same, so a reader does not overtake its producers.

use super::Progress;
use super::progress::sub;
use crate::batch::disorder::{MAX_DISORDER, Straggler};
use crate::state::time::{FOREVER, NEVER};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// For how much event time a straggler counts, in ns.
const MEMORY: i64 = 600_000_000_000;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Peak {
    source: u32,
    /// The watermark at which it is forgotten.
    until: i64,
    disorder: i64,
}

impl Peak {
    fn covers(&self, other: &Peak) -> bool {
        self.source == other.source && self.until >= other.until && self.disorder >= other.disorder
    }
}

/// The stragglers that determine the tolerance, now or later: at most one for each source and second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ShownDisorder(Vec<Peak>);

impl ShownDisorder {
    fn tolerance(&self) -> i64 {
        self.0.iter().map(|peak| (2 * peak.disorder).min(MAX_DISORDER)).max().unwrap_or(0)
    }

    fn add(&mut self, new: Peak) {
        if !self.0.iter().any(|peak| peak.covers(&new)) {
            self.0.retain(|peak| !new.covers(peak));
            self.0.push(new);
        }
    }

    /// Adds the disorder of the sources for which `renamed` returns an index.
    pub fn extend(&mut self, other: &ShownDisorder, renamed: impl Fn(u32) -> Option<u32>) {
        for peak in &other.0 {
            if let Some(source) = renamed(peak.source) {
                self.add(Peak { source, ..*peak });
            }
        }
    }

    fn forget(&mut self, watermark: i64) {
        self.0.retain(|peak| peak.until > watermark);
    }

    /// Follows a chunk. Returns each change of the tolerance, with the record from which it holds.
    fn follow(&mut self, strict: &Progress, stragglers: &[Straggler]) -> Vec<(usize, i64)> {
        let mut steps = Vec::new();
        let mut tolerance = self.tolerance();
        let mut note = |record: usize, shown: &ShownDisorder| {
            if std::mem::replace(&mut tolerance, shown.tolerance()) != tolerance {
                steps.push((record, tolerance));
            }
        };
        for straggler in stragglers.iter().map(Some).chain([None]) {
            let record = straggler.map(|straggler| straggler.record as usize);
            let reached = record.map_or_else(|| strict.before_end(), |record| strict.before(record + 1));
            while let Some(until) = self.0.iter().map(|peak| peak.until).filter(|until| *until <= reached).min() {
                self.forget(until);
                note(strict.reaches(until), self);
            }
            if let Some((straggler, record)) = straggler.zip(record)
                && let until = straggler.second().saturating_add(MEMORY)
                && until > reached
            {
                self.add(Peak { source: straggler.source, until, disorder: straggler.disorder() });
                note(record, self);
            }
        }
        steps
    }
}

/// A watermark that trails a strict one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Tolerance {
    pub shown: ShownDisorder,
    pub watermark: i64,
}

impl Tolerance {
    pub fn new() -> Tolerance {
        Tolerance { shown: ShownDisorder::default(), watermark: NEVER }
    }

    /// Returns it in ns.
    pub fn now(&self) -> i64 {
        self.shown.tolerance()
    }

    /// Continues from `watermark`, when the strict one is at `strict`.
    pub fn resume(&mut self, watermark: i64, strict: i64) {
        self.watermark = watermark;
        self.shown.forget(strict);
    }

    /// Advances past a chunk, and returns the progress over it. `None` if that is the strict one.
    pub fn follow<'c>(&mut self, strict: &Progress<'c>, stragglers: &[Straggler]) -> Option<Progress<'c>> {
        if self.shown.0.is_empty() && stragglers.is_empty() && self.watermark == strict.start() {
            self.watermark = strict.after_chunk();
            return None;
        }
        let tolerance = self.shown.tolerance();
        let steps = self.shown.follow(strict, stragglers);
        let progress = if steps.is_empty() && self.watermark >= sub(strict.start(), tolerance) {
            let delay = strict.delay.map(|delay| delay.saturating_add(tolerance));
            Progress { delay, bound: sub(strict.bound, tolerance), floor: self.watermark, ..strict.clone() }
        } else {
            self.stepwise(strict, tolerance, &steps)
        };
        self.watermark = progress.after_chunk();
        Some(progress)
    }

    fn stepwise<'c>(&self, strict: &Progress<'c>, mut tolerance: i64, steps: &[(usize, i64)]) -> Progress<'c> {
        let mut steps = steps.iter().peekable();
        let mut watermark = self.watermark;
        let mut watermarks = Vec::with_capacity(strict.clocks.len());
        for (index, clock) in strict.clocks.iter().enumerate() {
            let record = strict.records.get(index).map_or(index, |record| *record as usize);
            while let Some((_, next)) = steps.next_if(|(from, _)| *from <= record) {
                tolerance = *next;
            }
            watermark = watermark.max(sub(strict.at_clock(*clock), tolerance));
            watermarks.push(watermark);
        }
        Progress {
            clocks: Cow::Owned(watermarks),
            records: strict.records,
            idle_clock: sub(strict.before_end(), self.shown.tolerance()),
            bound: FOREVER,
            floor: self.watermark,
            end: strict.end,
            ..Progress::TIMELESS
        }
    }
}
