//! Row expiry for `.ttl`. It tracks one time per page of slots, because pipelines could not share per-row times.

use super::TIMELESS;
use super::pages::PAGE;
use crate::state::gaps::Gaps;
use crate::state::time::{FOREVER, NEVER};
use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Default)]
pub struct Expiry {
    ttl: Option<i64>,
    gaps: Gaps,
    /// Rows with an expiry time up to this have expired.
    reached: i64,
    /// A lower bound on the expiry times in each page.
    earliest: Vec<i64>,
    /// The same bounds, ordered by time.
    due: BTreeSet<(i64, usize)>,
}

impl Expiry {
    /// `ttl` is in ns.
    pub fn new(ttl: Option<i64>) -> Expiry {
        Expiry { ttl, reached: NEVER, ..Expiry::default() }
    }

    pub fn has_ttl(&self) -> bool {
        self.ttl.is_some()
    }

    pub fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Replaces the gaps, which must agree with the old ones on the rows that have expired.
    pub fn set_gaps(&mut self, gaps: &Gaps, slots: usize) {
        self.gaps.clone_from(gaps);
        // The next advance looks at all rows again.
        self.earliest = vec![self.reached.saturating_add(1); slots.div_ceil(PAGE)];
        self.due = self.earliest.iter().copied().zip(0..).collect();
    }

    /// Returns the expiry time of a row with this event time, if it has one.
    #[inline]
    pub fn end(&self, time: i64) -> Option<i64> {
        self.gaps.deadline(time, self.ttl?).filter(|end| time != TIMELESS && *end != FOREVER)
    }

    /// Returns the expiry time of a row that has already expired.
    pub fn expired_at(&self, time: i64) -> Option<i64> {
        self.end(time).filter(|end| *end <= self.reached)
    }

    /// Returns the time up to which rows have expired.
    pub fn reached(&self) -> i64 {
        self.reached
    }

    /// Returns a lower bound on the next expiry time.
    pub fn next(&self) -> Option<i64> {
        self.due.first().map(|(end, _)| *end)
    }

    /// Registers a slot's row with this event time.
    pub fn note(&mut self, slot: u32, time: i64) {
        let (Some(end), page) = (self.end(time), slot as usize / PAGE) else { return };
        if self.earliest.len() <= page {
            self.earliest.resize(page + 1, FOREVER);
        }
        if end < self.earliest[page] {
            self.due.remove(&(std::mem::replace(&mut self.earliest[page], end), page));
            self.due.insert((end, page));
        }
    }

    /// Returns slot ranges that include every row expiring by `time`. The caller must register the surviving rows
    /// again.
    pub fn take_due(&mut self, time: i64) -> Vec<Range<u32>> {
        let mut slots = Vec::new();
        while let Some((_, page)) = self.due.first().copied().filter(|(end, _)| *end <= time) {
            self.due.pop_first();
            self.earliest[page] = FOREVER;
            slots.push((page * PAGE) as u32..((page + 1) * PAGE) as u32);
        }
        slots
    }

    /// Advances the expiry clock to `time`.
    pub fn advance(&mut self, time: i64) {
        self.reached = self.reached.max(time);
    }
}
