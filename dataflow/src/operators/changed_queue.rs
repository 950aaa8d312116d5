//! Which entries of a queue a snapshot has to write that was asked for changes. They come at the end, go at the front and do not
//! change meanwhile; who has some that do writes these beside.

use super::rewrite_round::RewriteRound;
use crate::snapshot::{EntrySample, SnapshotWriter};
use std::ops::Range;

#[derive(Debug, Default)]
pub struct ChangedQueue {
    /// So many from the front on were written before.
    written: usize,
    /// Since the first snapshot that was asked for changes.
    round: Option<RewriteRound>,
    /// Did it come with a state that was restored?
    is_restored: bool,
}

impl ChangedQueue {
    /// So many entries have gone at the front.
    #[inline]
    pub fn trim(&mut self, count: usize) {
        if let Some(round) = &mut self.round {
            self.written = self.written.saturating_sub(count);
            round.trim(count);
        }
    }

    /// Was this entry written before?
    #[inline]
    pub fn has_written(&self, entry: usize) -> bool {
        self.round.is_some() && entry < self.written
    }

    /// Those of these entries that a snapshot has to write; `changed`: how many others it writes.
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

    /// So many entries were restored that this snapshot or later ones have written; `None`: no changes go on from them.
    pub fn go_on_since(&mut self, snapshot: Option<u64>, entries: usize) {
        (self.round, self.written, self.is_restored) = (snapshot.map(RewriteRound::since), entries, true);
    }
}
