//! Rewrites unchanged entries round-robin, so that old incremental snapshots soon become obsolete.
//!
//! ```text
//! snapshot 7   a b . . . .    each writes the next entries of the round, and all that have changed
//! snapshot 8   . . c d . .
//! snapshot 9   . . . . e f    the round is complete: every entry was written since 7
//! ```
//! Initial state that no snapshot contains is written the same way, in a first round.
//!
//! Invariant: a snapshot rewrites at most half as many entries as have changed, or 1/200 of all entries.

use crate::state::snapshot::SnapshotWriter;
use std::ops::Range;

/// A moderately sized state is fully rewritten within this many snapshots, however few entries change.
const ROUND: usize = 200;
/// The cap on entries per snapshot for that target. Larger states take up to [`LONGEST_ROUND`] snapshots, to keep
/// pauses short and frequent snapshots small.
const ROUND_ENTRIES: usize = 256;
const LONGEST_ROUND: usize = 1000;
/// The minimum per snapshot. It is small in debug builds, so that tests exercise partial rounds.
const MIN_ENTRIES: usize = if cfg!(debug_assertions) { 1 } else { 256 };
/// In the first round, a snapshot writes this many entries, or a hundredth of all if that is more.
const FIRST_MIN_ENTRIES: usize = if cfg!(debug_assertions) { 4 } else { 10_000 };
const FIRST_ROUND: usize = 100;

/// Returns the number of entries to rewrite in addition to the changed ones.
pub fn share(all: usize, changed: usize) -> usize {
    (changed / 2).max(all.div_ceil(ROUND).min(ROUND_ENTRIES)).max(all.div_ceil(LONGEST_ROUND)).max(MIN_ENTRIES)
}

/// The round in which all entries are written again.
#[derive(Debug)]
pub struct RewriteRound {
    /// The next entry to rewrite.
    next: usize,
    /// The snapshot with which it began.
    began: u64,
    /// Every entry was written by this snapshot or later. `None` if some were never written.
    since: Option<u64>,
}

impl RewriteRound {
    /// Starts a round over entries that were all written by this snapshot or later.
    pub fn since(snapshot: u64) -> RewriteRound {
        RewriteRound { next: 0, began: snapshot, since: Some(snapshot) }
    }

    /// Starts a round over entries that were never written.
    pub fn first() -> RewriteRound {
        RewriteRound { next: 0, began: 0, since: None }
    }

    /// Restarts the round, because entries may have moved across the cursor.
    pub fn restart(&mut self) {
        self.next = 0;
    }

    /// Adjusts the cursor after `count` entries were removed from the front.
    pub fn trim(&mut self, count: usize) {
        self.next = self.next.saturating_sub(count);
    }

    /// Returns the next range to rewrite, for a snapshot with `changed` modified entries.
    pub fn advance(&mut self, all: Range<usize>, changed: usize, into: &mut SnapshotWriter) -> Range<usize> {
        if self.next <= all.start {
            // Everything written in this round has been removed.
            (self.next, self.began) = (all.start, into.changes().unwrap_or_default());
        }
        let count = match self.since {
            Some(_) => share(all.len(), changed),
            None if into.must_be_complete() => all.len(),
            None => all.len().div_ceil(FIRST_ROUND).max(FIRST_MIN_ENTRIES),
        };
        let next = self.next.min(all.end);
        let round = next..(next + count).min(all.end);
        self.next = round.end;
        if round.end == all.end {
            (self.since, self.next) = (Some(self.began), 0);
        }
        into.since(self.since.unwrap_or(self.began));
        if self.since.is_none() {
            into.mark_partial();
        }
        round
    }
}
