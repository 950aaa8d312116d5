//! What a snapshot writes again though it has not changed, so that snapshots that are old are soon not needed.
//!
//! ```text
//! snapshot 7   a b . . . .    each writes the next entries of the round, and all that have changed
//! snapshot 8   . . c d . .
//! snapshot 9   . . . . e f    the round is over: all that is there was written since 7
//! ```
//! What a run has begun with, and no snapshot has, is written in a first round in the same way.
//!
//! Invariant: what a snapshot writes again is no more than half of what it has to write anyway, or a two-hundredth of all there is.

use crate::snapshot::SnapshotWriter;
use std::ops::Range;

/// A state of moderate size is written again within so many snapshots, however few entries change.
const ROUND: usize = 200;
/// Up to this many entries are written again for that. Larger states take up to [`LONGEST_ROUND`] snapshots, to keep pauses short.
const ROUND_ENTRIES: usize = 1000;
const LONGEST_ROUND: usize = 1000;
/// So many are written in any case. Where things are tested that has to be fewer than there are.
const LEAST: usize = if cfg!(debug_assertions) { 1 } else { 256 };
/// So many entries of what a run began with are written by one snapshot, or a hundredth of them.
const FIRST_LEAST: usize = if cfg!(debug_assertions) { 4 } else { 10_000 };
const FIRST_ROUND: usize = 100;

/// How many of so many entries are written again beside those that have changed.
pub fn share(all: usize, changed: usize) -> usize {
    (changed / 2).max(all.div_ceil(ROUND).min(ROUND_ENTRIES)).max(all.div_ceil(LONGEST_ROUND)).max(LEAST)
}

/// The round in which all entries are written again.
#[derive(Debug)]
pub struct RewriteRound {
    /// Where it stands.
    next: usize,
    /// The snapshot with which it began.
    began: u64,
    /// All that is there was written by that snapshot or later; `None`: something was not.
    since: Option<u64>,
}

impl RewriteRound {
    /// All that is there was written by this snapshot or later.
    pub fn since(snapshot: u64) -> RewriteRound {
        RewriteRound { next: 0, began: snapshot, since: Some(snapshot) }
    }

    /// Nothing of what is there was written.
    pub fn first() -> RewriteRound {
        RewriteRound { next: 0, began: 0, since: None }
    }

    /// What was written in this round may be behind its place now.
    pub fn restart(&mut self) {
        self.next = 0;
    }

    /// Entries have gone in front of all others.
    pub fn trim(&mut self, count: usize) {
        self.next = self.next.saturating_sub(count);
    }

    /// The next of these entries, for a snapshot that writes so many that have changed.
    pub fn advance(&mut self, all: Range<usize>, changed: usize, into: &mut SnapshotWriter) -> Range<usize> {
        if self.next <= all.start {
            // All that this round has written is gone.
            (self.next, self.began) = (all.start, into.changes().unwrap_or_default());
        }
        let count = match self.since {
            Some(_) => share(all.len(), changed),
            None if into.is_to_be_complete() => all.len(),
            None => all.len().div_ceil(FIRST_ROUND).max(FIRST_LEAST),
        };
        let next = self.next.min(all.end);
        let round = next..(next + count).min(all.end);
        self.next = round.end;
        if round.end == all.end {
            (self.since, self.next) = (Some(self.began), 0);
        }
        into.since(self.since.unwrap_or(self.began));
        if self.since.is_none() {
            into.leave_out();
        }
        round
    }
}
