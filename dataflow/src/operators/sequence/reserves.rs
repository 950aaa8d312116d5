//! A leading AND. A record that one run captures also starts a run in reserve, which ends if the first one matches.
//!
//! ```text
//! (A AND B AND C) .within(10s)      A@0 B@9 C@11 A@12:   the run of A@0 expires, and that of B@9 matches
//!                                   A@0 B@1 C@2 A@3:     the run of A@0 matches, which ends that of B@1
//! (A AND B) -> C .within(10s)       A@0 B@8 A@9 C@11:    the run of A@0 expires, and that of B@8 matches
//! ```

use super::detector::SequenceDetector;
use crate::interface::OperatorContext;
use crate::observe::trace::RunEnd;

impl SequenceDetector {
    /// Notes that the record has filled one more member of a leading AND in this run.
    pub(super) fn add_holder(&mut self, run: u32) {
        let holder = (run, self.store.runs.get(run).generation);
        if self.holders.last() != Some(&holder) {
            self.holders.push(holder);
        }
    }

    /// Makes a new run a reserve of those that have captured its record.
    pub(super) fn hold_in_reserve(&mut self, run: u32) {
        let creation = self.store.runs.get(run).creation;
        for &(holder, generation) in &self.holders {
            if self.store.runs.is(holder, generation) {
                self.store.runs.add_reserves(holder, [creation]);
            }
        }
    }

    /// Notes that a run has matched, so that its reserves are not needed.
    #[inline]
    pub(super) fn spend_reserves(&mut self, run: u32) {
        if self.automaton.ends_other_runs {
            self.captured_by_lead |= self.holders.contains(&(run, self.store.runs.get(run).generation));
            self.spent.extend(self.store.runs.take_reserves(run));
        }
    }

    /// Ends the reserves of the runs that have matched.
    pub(super) fn end_reserves(&mut self, partition: u32, context: &OperatorContext) {
        let spent = std::mem::take(&mut self.spent);
        let Some(&newest) = spent.iter().max() else { return };
        let runs = &self.store.runs;
        let older = runs.of_partition(partition).take_while(|run| runs.get(*run).creation <= newest);
        for reserve in Vec::from_iter(older.filter(|run| spent.contains(&runs.get(*run).creation))) {
            self.end_with_followers(reserve, RunEnd::Consumed, context);
        }
    }
}
