//! A leading AND. A record that one run captures also starts a run in reserve, which matches if the first one expires.
//!
//! ```text
//! (A AND B AND C) .within(10s)      A@0 B@9 C@11 A@12:   the run of A@0 expires, and that of B@9 matches
//!                                   A@0 B@1 C@2 A@3:     the run of A@0 matches, which ends that of B@1
//! ```

use super::detector::SequenceDetector;
use crate::interface::OperatorContext;
use crate::observe::trace::RunEnd;

impl SequenceDetector {
    /// Notes that the record has filled one more member of a leading AND in this run.
    pub(super) fn add_holder(&mut self, run: u32) {
        self.holders.push((run, self.store.runs.get(run).generation));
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

    /// Ends the reserves of a run whose AND is complete, unless theirs is too.
    pub(super) fn end_reserves(&mut self, run: u32, context: &OperatorContext) {
        let reserves = self.store.runs.take_reserves(run);
        let Some(&newest) = reserves.iter().max() else { return };
        let runs = &self.store.runs;
        let later = std::iter::successors(runs.next(run), |run| runs.next(*run));
        let is_unfinished = |run: u32| {
            let at = runs.get(run);
            at.filled != 0 && self.automaton.states[at.state as usize].candidates.first().is_some_and(|of| of.leads)
        };
        let ended: Vec<u32> = later
            .take_while(|run| runs.get(*run).creation <= newest)
            .filter(|run| reserves.contains(&runs.get(*run).creation) && is_unfinished(*run))
            .collect();
        for reserve in ended {
            self.end_with_followers(reserve, RunEnd::Consumed, context);
        }
    }
}
