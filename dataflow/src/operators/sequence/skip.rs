//! `.after_match`: a match consumes records, so that no other match of its key can start with them.
//!
//! Invariant: after each match, all runs of its key that started at or before the last consumed record end. The current
//! record opens no run if it is itself consumed.

use super::detector::SequenceDetector;
use crate::interface::OperatorContext;
use crate::observe::trace::RunEnd;
use rarog_plan::plan::MatchSkip;

impl SequenceDetector {
    /// Number of the first record of a run.
    pub(super) fn first_event(&self, run: u32) -> u64 {
        let chains = self.store.runs.chains(run)[..self.automaton.slots].iter().enumerate();
        let first = chains.filter_map(|(slot, chain)| self.store.buffer.event(slot, chain.first));
        first.min().unwrap_or(u64::MAX)
    }

    /// Marks the records that a matching run consumes.
    pub(super) fn consume(&mut self, run: u32) {
        self.spend_reserves(run);
        let Some(skip) = self.automaton.skip else { return };
        let chains = &self.store.runs.chains(run)[..self.automaton.slots];
        let buffer = &self.store.buffer;
        // A match may begin again at this record.
        let before = |slot: u32, node: u32| buffer.event(slot as usize, node).map_or(0, |event| event - 1);
        let until = match skip {
            MatchSkip::PastLast => {
                let last = chains.iter().enumerate().filter_map(|(slot, chain)| buffer.event(slot, chain.last));
                last.max().unwrap_or_default()
            }
            MatchSkip::ToNext => self.first_event(run),
            MatchSkip::ToFirst(slot) => before(slot, chains[slot as usize].first),
            MatchSkip::ToLast(slot) => before(slot, chains[slot as usize].last),
        };
        self.consumed = self.consumed.max(until);
    }

    /// Returns whether a run starts with a consumed record.
    pub(super) fn is_consumed(&self, run: u32) -> bool {
        self.consumed > 0 && self.first_event(run) <= self.consumed
    }

    /// Ends the runs of a partition that start with a consumed record.
    pub(super) fn end_consumed(&mut self, partition: u32, context: &OperatorContext) {
        if !self.spent.is_empty() {
            self.end_reserves(partition, context);
        }
        if self.consumed == 0 {
            return;
        }
        let over: Vec<u32> = self.store.runs.of_partition(partition).filter(|run| self.is_consumed(*run)).collect();
        for run in over {
            let leader = (run, self.store.runs.get(run).generation);
            let mut next = Some(run);
            while let Some(run) = next.filter(|run| self.is_consumed(*run)) {
                self.count_end(run, RunEnd::Consumed, context);
                next = self.end_one(run);
            }
            if let Some(next) = next
                && let Some(pending) = self.pending.iter_mut().rfind(|pending| **pending == leader)
            {
                *pending = (next, self.store.runs.get(next).generation);
            }
        }
    }
}
