//! `.ttl`: when rows expire. It keeps a time for each page of slots and none for each row, which pipelines could not share.

use super::TIMELESS;
use super::pages::PAGE;
use crate::clock::{FOREVER, NEVER};
use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Default)]
pub struct Expiry {
    ttl: Option<i64>,
    /// What lasts until here has expired.
    reached: i64,
    /// By page: nothing in it expires earlier.
    earliest: Vec<i64>,
    /// The same by time.
    due: BTreeSet<(i64, usize)>,
}

impl Expiry {
    /// For rows that last so long, ns.
    pub fn new(ttl: Option<i64>) -> Expiry {
        Expiry { ttl, reached: NEVER, ..Expiry::default() }
    }

    /// Do rows expire?
    pub fn has_ttl(&self) -> bool {
        self.ttl.is_some()
    }

    /// When a row of this time expires, if it does.
    #[inline]
    pub fn end(&self, time: i64) -> Option<i64> {
        time.checked_add(self.ttl?).filter(|end| time != TIMELESS && *end != FOREVER)
    }

    /// The same if it has.
    pub fn expired_at(&self, time: i64) -> Option<i64> {
        self.end(time).filter(|end| *end <= self.reached)
    }

    /// What lasts until here has expired.
    pub fn reached(&self) -> i64 {
        self.reached
    }

    /// Nothing expires earlier.
    pub fn next(&self) -> Option<i64> {
        self.due.first().map(|(end, _)| *end)
    }

    /// A slot has a row of this time.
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

    /// Slots among which are all that expire until a time. Those that do not have to be noted again.
    pub fn take_due(&mut self, time: i64) -> Vec<Range<u32>> {
        let mut slots = Vec::new();
        while let Some((_, page)) = self.due.first().copied().filter(|(end, _)| *end <= time) {
            self.due.pop_first();
            self.earliest[page] = FOREVER;
            slots.push((page * PAGE) as u32..((page + 1) * PAGE) as u32);
        }
        slots
    }

    /// What lasts until this time has expired.
    pub fn advance(&mut self, time: i64) {
        self.reached = self.reached.max(time);
    }
}
