//! Tracks the entries of a FIFO queue that an incremental snapshot must write. Entries are assumed to be immutable, so
//! the caller writes modified ones separately.

use super::rewrite_round::RewriteRound;
use crate::state::snapshot::{EntrySample, SnapshotWriter};
use std::ops::Range;

#[derive(Debug, Default)]
pub struct ChangedQueue {
    /// The number of leading entries that have been written.
    written: usize,
    /// `None` until the first incremental snapshot.
    round: Option<RewriteRound>,
    /// Whether the queue was restored from a snapshot.
    is_restored: bool,
}

impl ChangedQueue {
    /// Records the removal of `count` entries from the front.
    #[inline]
    pub fn trim(&mut self, count: usize) {
        if let Some(round) = &mut self.round {
            self.written = self.written.saturating_sub(count);
            round.trim(count);
        }
    }

    /// Returns whether an earlier snapshot wrote this entry.
    #[inline]
    pub fn has_written(&self, entry: usize) -> bool {
        self.round.is_some() && entry < self.written
    }

    /// Returns the entries in `all` that a snapshot must write. `changed` is the number that the caller writes
    /// separately.
    pub fn take(
        &mut self,
        all: Range<usize>,
        changed: usize,
        into: &mut SnapshotWriter,
    ) -> impl Iterator<Item = usize> + use<> {
        let Some(snapshot) = into.changes() else { return (0..0).chain(all) };
        let written = std::mem::replace(&mut self.written, all.end).clamp(all.start, all.end);
        let (before, round) = match &mut self.round {
            Some(round) => (written, round),
            None if self.is_restored => (all.end, self.round.insert(RewriteRound::first())),
            None => {
                self.round = Some(RewriteRound::since(snapshot));
                into.since(snapshot);
                into.samples(EntrySample::of_all(all.len(), all.len()));
                return (0..0).chain(all);
            }
        };
        let new = before..all.end;
        let again = round.advance(all.start..before, new.len() + changed, into);
        into.samples(EntrySample::of_all(again.len() + new.len() + changed, all.len()));
        again.chain(new)
    }

    /// Resumes tracking after restoring entries written by `snapshot` or later. With `None`, incremental snapshots
    /// cannot build on them.
    pub fn resume_from(&mut self, snapshot: Option<u64>, entries: usize) {
        (self.round, self.written, self.is_restored) = (snapshot.map(RewriteRound::since), entries, true);
    }
}
