//! Periods whose events may be missing, and the rule that follows from them: a lack of events in a gap proves nothing.

use crate::state::heap_size::{heap_size, without_heap};
use crate::state::outages::OutagePeriods;
use crate::state::time::FOREVER;
use rarog_plan::plan::{Op, Window};
use serde::{Deserialize, Serialize};

/// Beyond this many gaps, the oldest is merged or dropped.
const MAX_GAPS: usize = 8;

/// In ns. It ends at [`FOREVER`] while its end is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    pub start: i64,
    pub end: i64,
}

impl Gap {
    fn overlaps(self, start: i64, end: i64) -> bool {
        start < self.end && self.start < end
    }
}

/// In order of their starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps {
    gaps: Vec<Gap>,
    /// Their clock stores them.
    #[serde(skip)]
    outages: OutagePeriods,
}

without_heap!(Gap);
heap_size!(Gaps { gaps });

impl Gaps {
    pub const EMPTY: Gaps = Gaps { gaps: Vec::new(), outages: OutagePeriods::NONE };
    pub const NONE: &'static Gaps = &Gaps { gaps: Vec::new(), outages: OutagePeriods::NONE };

    /// Returns the longest period without events from which an operator concludes something.
    pub fn horizon(op: &Op) -> Option<i64> {
        match op {
            Op::Alarm(alarm) => [Some(alarm.delay), alarm.repeat, alarm.silent, alarm.ttl].into_iter().flatten().max(),
            Op::Sequence(sequence) => Some(sequence.within.unwrap_or(FOREVER)),
            Op::Join(join) => Some(join.window.saturating_mul(2)),
            Op::Window { window: Window::Time { size, .. }, empty: Some(_), .. } => Some(*size),
            Op::Window { empty, .. } => *empty,
            Op::Remember(remember) => remember.ttl,
            Op::Table(table) => table.ttl,
            _ => None,
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.gaps.is_empty() && self.outages.is_empty()
    }

    /// Returns whether an event between two times may be missing.
    #[inline]
    pub fn overlap(&self, start: i64, end: i64) -> bool {
        self.gaps.iter().any(|gap| gap.overlaps(start, end)) || self.outages.void(start, end)
    }

    /// Returns when a period without events is complete. One that overlaps a gap begins again after it.
    #[inline]
    pub fn deadline(&self, start: i64, length: i64) -> Option<i64> {
        self.outages.after_losses(self.last_start(start, length), length)
    }

    /// Like [`Gaps::deadline`], for the silence of a sender, which may have been cut off from its server.
    #[inline]
    pub fn silence_deadline(&self, start: i64, length: i64) -> Option<i64> {
        self.outages.after_all(self.last_start(start, length), length)
    }

    /// Like [`Gaps::deadline`], for a period that has no outages because it is measured in listening.
    #[inline]
    pub fn listened_deadline(&self, start: i64, length: i64) -> Option<i64> {
        self.last_start(start, length).checked_add(length)
    }

    #[inline]
    fn last_start(&self, mut start: i64, length: i64) -> i64 {
        for gap in &self.gaps {
            if length > 0 && gap.overlaps(start, start.saturating_add(length)) {
                start = gap.end;
            }
        }
        start
    }

    /// Returns the latest start of a period whose [`Gaps::deadline`] is at most `time`, if there are no outages.
    pub fn latest_start(&self, time: i64, length: i64) -> i128 {
        let mut end = i128::from(time);
        for gap in self.gaps.iter().rev() {
            if end - i128::from(length) < gap.end.into() {
                end = end.min(gap.start.into());
            }
        }
        end - i128::from(length)
    }

    /// Adds a gap. Older ones are summarized for periods of the length `horizon`.
    pub fn add(&mut self, gap: Gap, horizon: i64) {
        self.insert(gap);
        if self.gaps.len() > MAX_GAPS {
            let oldest = self.gaps.remove(0);
            let next = &mut self.gaps[0];
            if next.start.saturating_sub(oldest.end) < horizon {
                *next = Gap { start: oldest.start, end: next.end.max(oldest.end) };
            }
        }
    }

    /// Returns these gaps and some more.
    pub fn with(&self, more: impl IntoIterator<Item = Gap>) -> Gaps {
        let mut gaps = self.clone();
        for gap in more {
            gaps.insert(gap);
        }
        gaps
    }

    pub(crate) fn with_outages(self, outages: OutagePeriods) -> Gaps {
        Gaps { outages, ..self }
    }

    fn insert(&mut self, gap: Gap) {
        if gap.start < gap.end {
            self.gaps.insert(self.gaps.partition_point(|other| *other <= gap), gap);
        }
    }

    /// Returns whether a period can end earlier with `other`.
    pub fn shrink_in(&self, other: &Gaps) -> bool {
        self.gaps.iter().any(|gap| !other.gaps.contains(gap)) || self.outages.shrink_in(&other.outages)
    }
}

/// The gaps that a clock has noticed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct RecordedGaps {
    closed: Gaps,
    /// The start of one whose end is unknown.
    open: Option<i64>,
}

heap_size!(RecordedGaps { closed });

impl RecordedGaps {
    /// Adds a gap, or ends the open one. For `horizon`, see [`Gaps::add`].
    pub fn note(&mut self, start: i64, end: i64, horizon: i64) {
        let start = self.open.take().unwrap_or(start);
        if end == FOREVER {
            self.open = Some(start);
        } else {
            self.closed.add(Gap { start, end }, horizon);
        }
    }

    pub fn without_open(&self) -> RecordedGaps {
        RecordedGaps { closed: self.closed.clone(), open: None }
    }

    pub fn with(&self, other: Option<Gap>) -> Gaps {
        self.closed.with(self.open.map(|start| Gap { start, end: FOREVER }).into_iter().chain(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Random;

    /// Gaps that do not overlap, as those of one source.
    fn random_gaps(random: &mut Random, count: usize) -> Vec<Gap> {
        let mut end = 0;
        let gap = |_| {
            let start = end + random.within(0..=12);
            end = start + random.within(1..=6);
            Gap { start, end }
        };
        (0..count).map(gap).collect()
    }

    #[test]
    fn deadline_ends_the_first_period_outside_of_gaps() {
        for seed in 0..200 {
            let random = &mut Random(seed);
            let gaps = Gaps::default().with(random_gaps(random, 4));
            let length = random.within(1..=10);
            for start in -5..60 {
                let first = (start..).find(|start| !gaps.overlap(*start, start + length));
                assert_eq!(gaps.deadline(start, length), first.map(|first| first + length), "{gaps:?}");
                for time in 0..80 {
                    let has_passed = gaps.deadline(start, length) <= Some(time);
                    assert_eq!(i128::from(start) <= gaps.latest_start(time, length), has_passed, "{gaps:?}");
                }
            }
        }
    }

    #[test]
    fn summary_keeps_the_deadlines_that_are_ahead() {
        for seed in 0..200 {
            let random = &mut Random(seed);
            let all = random_gaps(random, 3 * MAX_GAPS);
            let length = random.within(1..=20);
            let mut summary = Gaps::default();
            for gap in &all {
                summary.add(*gap, length);
            }
            assert_eq!(summary.gaps.len(), MAX_GAPS);
            let now = all[all.len() - 1].start;
            let exact = Gaps::default().with(all);
            for start in 0..now {
                let [summarized, exact] = [&summary, &exact].map(|gaps| gaps.deadline(start, length).max(Some(now)));
                assert_eq!(summarized, exact, "seed {seed}");
            }
        }
    }

    #[test]
    fn open_gap_has_no_deadline() {
        let gaps = Gaps::default().with([Gap { start: 10, end: FOREVER }]);
        assert_eq!(
            [(0, 10), (5, 10), (20, 0)].map(|(start, length)| gaps.deadline(start, length)),
            [Some(10), None, Some(20)]
        );
    }
}
