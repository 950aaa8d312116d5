//! Group iterations. A run that leaves a group mid-iteration discards the records of that iteration.
//!
//! Each group has a slot of its own with the first record of its latest iteration. Everything from that record on belongs
//! to the iteration.

use super::buffer::{CaptureChain, NONE};
use super::detector::{IncomingRecord, SequenceDetector};

impl SequenceDetector {
    /// Marks the record as the start of a group iteration.
    pub(super) fn begin_iteration(&mut self, run: u32, group: usize, incoming: &IncomingRecord) {
        let slot = self.automaton.slots + group;
        self.store.cut(run, slot, CaptureChain::EMPTY);
        self.store.mark(run, slot, incoming, self.event);
    }

    /// Returns the run's chains and the time of its last record without the group's latest iteration.
    fn before_iteration(&self, run: u32, group: usize) -> (Vec<CaptureChain>, i64) {
        let buffer = &self.store.buffer;
        let chains = self.store.runs.chains(run);
        let slots = self.automaton.slots;
        let first = buffer.event(slots + group, chains[slots + group].last);
        let before = |slot: usize| {
            let mut last = chains[slot].last;
            while last != NONE && buffer.event(slot, last) >= first {
                last = if last == chains[slot].first { NONE } else { buffer.previous(slot, last) };
            }
            if last == NONE { CaptureChain::EMPTY } else { CaptureChain { last, ..chains[slot] } }
        };
        let kept: Vec<CaptureChain> = (0..slots).map(before).collect();
        let latest = kept.iter().enumerate().filter_map(|(slot, chain)| buffer.time(slot, chain.last)).max();
        (kept, latest.unwrap_or(self.store.runs.get(run).start))
    }

    pub(super) fn drop_iteration(&mut self, run: u32, group: usize) {
        self.store.runs.leave_and(run, &mut self.store.buffer);
        let (kept, latest) = self.before_iteration(run, group);
        for (slot, chain) in kept.into_iter().enumerate() {
            self.store.cut(run, slot, chain);
        }
        self.store.index.remove_all(run);
        let at = self.store.runs.get_mut(run);
        (at.last, at.filled) = (latest, 0);
    }

    /// Returns whether a matcher would accept the record if the run dropped the group's latest iteration.
    #[cold]
    pub(super) fn accepts_without(
        &mut self,
        matcher: usize,
        group: usize,
        run: u32,
        incoming: &IncomingRecord,
    ) -> bool {
        if !incoming.passes(&incoming.automaton.matchers[matcher]) {
            return false;
        }
        let (mut chains, mut last) = self.before_iteration(run, group);
        let mut swap = |detector: &mut SequenceDetector| {
            let runs = &mut detector.store.runs;
            for (slot, chain) in chains.iter_mut().enumerate() {
                std::mem::swap(runs.chain_mut(run, slot), chain);
            }
            std::mem::swap(&mut runs.get_mut(run).last, &mut last);
        };
        swap(self);
        let takes = self.accepts(matcher, Some(run), incoming);
        swap(self);
        takes
    }
}
