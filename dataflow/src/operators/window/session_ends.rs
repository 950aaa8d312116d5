//! When the sessions of each key are checked next.
//!
//! Most sessions are extended before they end. They wait in unordered buckets, and only those that still end in a bucket
//! when the watermark gets there are ordered.

use crate::state::heap_size::heap_size;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// A gap spans about this many buckets.
const BUCKETS: i64 = 16;

/// A lower bound of a session's end, and the slot of its key. A key's sessions end in order, so it always refers to the
/// first one.
pub type SessionEnd = (i64, usize);

pub struct SessionEnds {
    /// The entries before `horizon`.
    pub near: BinaryHeap<Reverse<SessionEnd>>,
    horizon: i64,
    /// The others, by the start of their bucket.
    far: BTreeMap<i64, Vec<SessionEnd>>,
    /// A power of two.
    width: i64,
    /// A lower bound of all entries.
    next: i64,
    /// Whether sessions have been merged, which leaves two entries for one.
    pub has_duplicates: bool,
}

heap_size!(SessionEnds { near, far });

impl SessionEnds {
    pub fn new(gap: i64) -> SessionEnds {
        SessionEnds {
            near: BinaryHeap::new(),
            horizon: i64::MIN,
            far: BTreeMap::new(),
            width: 1 << (gap / BUCKETS).max(1).ilog2(),
            next: i64::MAX,
            has_duplicates: false,
        }
    }

    #[inline]
    pub fn may_precede(&self, w: i128) -> bool {
        i128::from(self.next) < w
    }

    pub fn push(&mut self, entry @ (end, _): SessionEnd) {
        self.next = self.next.min(end);
        if end < self.horizon {
            self.near.push(Reverse(entry));
        } else {
            self.far.entry(end & -self.width).or_default().push(entry);
        }
    }

    /// Returns the earliest bound if it is before `w`; its entries are then [near](SessionEnds::near). `refresh` may
    /// raise the bounds of a bucket.
    pub fn first_before(&mut self, w: i128, refresh: impl Fn(&mut [SessionEnd])) -> Option<i64> {
        while self.near.is_empty()
            && let Some(bucket) = self.far.first_entry().filter(|bucket| i128::from(*bucket.key()) < w)
        {
            let (start, mut entries) = bucket.remove_entry();
            refresh(&mut entries);
            if self.has_duplicates {
                entries.sort_unstable();
                entries.dedup();
            }
            self.horizon = start.saturating_add(self.width);
            for entry in entries {
                if entry.0 & -self.width == start { self.near.push(Reverse(entry)) } else { self.push(entry) }
            }
        }
        let near = self.near.peek().map(|Reverse((end, _))| *end);
        self.next = near.or_else(|| self.far.keys().next().copied()).unwrap_or(i64::MAX);
        near.filter(|end| i128::from(*end) < w)
    }

    /// Renumbers the slots, and drops the entries of those that are gone.
    pub fn move_slots(&mut self, to: impl Fn(usize) -> Option<usize>) {
        let near = std::mem::take(&mut self.near).into_iter().map(|Reverse(entry)| entry);
        for (end, slot) in near.chain(std::mem::take(&mut self.far).into_values().flatten()) {
            if let Some(slot) = to(slot) {
                self.push((end, slot));
            }
        }
    }
}
