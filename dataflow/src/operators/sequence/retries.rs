//! A step before a `.during` tries each of its events until the absence holds after one of them.
//!
//! ```text
//! Start -> Zero -> not Busy.during(5s)      Start@0 Zero@1 Busy@4 Zero@9:   the copy with Zero@1 is cancelled,
//!                                                                           and that with Zero@9 matches at 14 s
//! ```
//! A copy of the run captures the event. The first copy to pass the absence ends the run and its other copies.

use super::automaton::{Candidate, slots_captured_by};
use super::detector::{IncomingRecord, SequenceDetector};
use super::predicate::slots_of;
use crate::interface::OperatorContext;
use crate::observe::trace::RunEnd;
use rarog_plan::plan::{Element, Sequence};

#[derive(Clone, Copy)]
pub struct StepRetry {
    pub alternative: usize,
    pub element: usize,
    /// The element of the last `.during` that directly follows.
    pub last_absence: usize,
    /// Whether whatever cancels a copy also cancels the later ones, so that one at a time is enough.
    needs_one_copy: bool,
}

impl StepRetry {
    pub fn all(sequence: &Sequence) -> Vec<StepRetry> {
        let mut all = Vec::new();
        if !sequence.has_timed_absence() {
            return all;
        }
        for (alternative, elements) in sequence.alternatives.iter().enumerate() {
            for (element, step) in elements.iter().enumerate() {
                let Some(last_absence) = sequence.retried_until(alternative, element) else { continue };
                let mut guards = elements[last_absence].events().iter().chain(&sequence.nots);
                let is_independent = guards.all(|guard| {
                    let read = slots_of(&guard.conditions());
                    guard.within.is_none()
                        && guard.rules.is_default()
                        && slots_captured_by(step).all(|slot| !read.contains(&slot))
                });
                let is_alone =
                    last_absence == element + 1 && !matches!(elements.get(element + 2), Some(Element::Absence(_)));
                let needs_one_copy = is_independent && is_alone && sequence.max_runs.is_none();
                all.push(StepRetry { alternative, element, last_absence, needs_one_copy });
            }
        }
        all
    }
}

impl SequenceDetector {
    /// Lets a copy of the run capture the record.
    pub(super) fn retry(
        &mut self,
        run: u32,
        candidate: &Candidate,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) {
        if candidate.retry.is_some_and(|retry| retry.needs_one_copy) && self.gaps.is_empty() {
            for copy in self.relatives(run) {
                let state = &incoming.automaton.states[self.store.runs.get(copy).state as usize];
                if state.ends_retries && !state.guards.iter().any(|guard| self.accepts(*guard, Some(copy), incoming)) {
                    return;
                }
            }
        }
        let copy = self.copy(run);
        self.set_deadline(copy);
        self.transition(copy, candidate, incoming, context);
    }

    /// Ends the other attempts of a run that has passed its absences.
    pub(super) fn end_retries(&mut self, run: u32, context: &OperatorContext) {
        for other in self.relatives(run) {
            self.end_with_followers(other, RunEnd::Consumed, context);
        }
    }

    /// Returns the other runs that were opened as this one. A record can also open runs at other steps.
    fn relatives(&self, run: u32) -> Vec<u32> {
        let origin = |run: u32| {
            let first = Some(self.first_event(run));
            let chains = self.store.runs.chains(run).iter().enumerate();
            let slot = chains.into_iter().position(|(slot, chain)| self.store.buffer.event(slot, chain.first) == first);
            (self.automaton.states[self.store.runs.get(run).state as usize].alternative, first, slot)
        };
        let others = self.store.runs.family(run).iter().copied().filter(|other| *other != run);
        others.filter(|other| self.store.runs.is_leader(*other) && origin(*other) == origin(run)).collect()
    }
}
