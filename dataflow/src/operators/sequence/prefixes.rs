//! `.each()` with steps after the last Kleene step: a completed run emits one match per prefix of that step.
//!
//! ```text
//! A+ as a -> B where v < a.v        A 1, A 9, B 5:   [1, 9] captures B 5, which excludes the prefix [1]
//! ```
//! The run advances with all its elements. Each later step or guard that depends on them is also evaluated for the
//! shorter prefixes when its event arrives, because that event is not kept.
//!
//! Invariant: a prefix that is not excluded satisfies every step that the run has passed.

use super::automaton::{AutomatonState, Candidate, StepMatcher};
use super::detector::{IncomingRecord, MatchEnd, SequenceDetector};
use super::predicate::slots_of;
use rarog_plan::plan::{Element, Expr, Sequence, SequenceEvent, StepCandidate};

/// The Kleene step that `.each()` cuts into prefixes when a run completes.
#[derive(Clone, Copy)]
pub struct PrefixStep {
    /// Index of its element in the alternative.
    pub element: usize,
    pub slot: usize,
    /// The length of the shortest prefix.
    pub min: usize,
    is_bounded: bool,
}

/// The guards and candidates of a state that can have another outcome for a prefix than for the whole run.
pub struct PrefixTests {
    slot: usize,
    /// Whether the Kleene step holds the run's latest event, from which the time limit of a step is measured.
    is_latest: bool,
    guards: Vec<usize>,
    /// The elements of the candidates.
    candidates: Vec<usize>,
}

impl PrefixStep {
    /// Returns `None` without `.each()`, and for a trailing Kleene step, which emits each prefix immediately.
    pub fn of(sequence: &Sequence, alternative: usize) -> Option<PrefixStep> {
        let kleene = |(element, step): (usize, &Element)| match step {
            Element::Event(event) if event.many => {
                let slot = event.slot as usize;
                let min = event.min as usize;
                let is_bounded = event.rules.max.is_some();
                Some(PrefixStep { element, slot, min, is_bounded })
            }
            _ => None,
        };
        let last = sequence.alternatives[alternative].iter().enumerate().rev().find_map(kleene)?;
        (sequence.each && !sequence.branches() && sequence.trailing_loop(alternative).is_none()).then_some(last)
    }

    /// Returns the tests of a state at `position`, if it needs any.
    pub fn tests(self, state: &AutomatonState, position: usize, matchers: &[StepMatcher]) -> Option<PrefixTests> {
        let is_latest = position == self.element || self.is_bounded && position == self.element + 1;
        let depends = |matcher: &usize| {
            let StepMatcher { reads, within, .. } = &matchers[*matcher];
            reads.contains(&self.slot) || is_latest && within.is_some()
        };
        let later = state.candidates.iter().filter(|candidate| candidate.step.element > self.element);
        let tested = later.filter(|candidate| depends(&candidate.matcher) || is_latest && candidate.step.is_strict);
        let candidates: Vec<usize> = tested.map(|candidate| candidate.step.element).collect();
        let guards: Vec<usize> = state.guards.iter().copied().filter(depends).collect();
        let is_needed = position >= self.element && !(guards.is_empty() && candidates.is_empty());
        is_needed.then_some(PrefixTests { slot: self.slot, is_latest, guards, candidates })
    }
}

/// Returns whether a guard can equal a prefix without equalling its run, so that the run index would miss it.
pub fn probes_prefixes(sequence: &Sequence, guard: &SequenceEvent) -> bool {
    let captured: Vec<Expr> = guard.equalities.iter().map(|(_, captured)| captured.clone()).collect();
    let slots = slots_of(&captured);
    let mut steps = (0..sequence.alternatives.len()).filter_map(|alternative| PrefixStep::of(sequence, alternative));
    steps.any(|step| slots.contains(&step.slot))
}

impl SequenceDetector {
    /// Excludes the prefixes for which the record matches a guard.
    #[cold]
    pub(super) fn test_guards(&mut self, run: u32, tests: &PrefixTests, incoming: &IncomingRecord) {
        for &guard in tests.guards.iter().filter(|&&guard| incoming.passes(&incoming.automaton.matchers[guard])) {
            self.exclude_prefixes(run, tests, |detector| detector.accepts(guard, Some(run), incoming));
        }
    }

    /// Excludes the prefixes for which the record does not match the step that is about to capture it.
    #[inline]
    pub(super) fn test_capture(&mut self, run: u32, by: &Candidate, incoming: &IncomingRecord) {
        if let Some(tests) = &incoming.automaton.states[self.store.runs.get(run).state as usize].prefix_tests {
            self.test_step(run, tests, &by.step, by.matcher, incoming);
        }
    }

    #[cold]
    pub(super) fn test_step(
        &mut self,
        run: u32,
        tests: &PrefixTests,
        step: &StepCandidate,
        matcher: usize,
        incoming: &IncomingRecord,
    ) {
        if tests.candidates.contains(&step.element) {
            // The record is not the very next one after a shorter prefix.
            let is_too_far = tests.is_latest && step.is_strict;
            self.exclude_prefixes(run, tests, |detector| is_too_far || !detector.accepts(matcher, Some(run), incoming));
        }
    }

    /// Calls `fails` with the run temporarily cut to each of its proper prefixes.
    fn exclude_prefixes(&mut self, run: u32, tests: &PrefixTests, fails: impl Fn(&mut SequenceDetector) -> bool) {
        let slot = tests.slot;
        let whole = self.store.runs.chains(run)[slot];
        let latest = self.store.runs.get(run).last;
        for node in self.store.buffer.records(slot, whole) {
            if node == whole.last || self.store.buffer.is_excluded(slot, node) {
                continue;
            }
            self.store.runs.chain_mut(run, slot).last = node;
            if tests.is_latest {
                self.store.runs.get_mut(run).last = self.store.buffer.time(slot, node).unwrap_or(latest);
            }
            if fails(self) {
                self.store.buffer.exclude(slot, node);
            }
        }
        *self.store.runs.chain_mut(run, slot) = whole;
        self.store.runs.get_mut(run).last = latest;
    }

    /// Reports one match for each prefix that is not excluded, or one match if the step is empty.
    pub(super) fn report_prefixes(&mut self, run: u32, PrefixStep { slot, min, .. }: PrefixStep, end: &MatchEnd) {
        let whole = self.store.runs.chains(run)[slot];
        let records = self.store.buffer.records(slot, whole);
        if records.is_empty() {
            return self.report(run, end);
        }
        for node in records.into_iter().skip(min.saturating_sub(1)) {
            if self.store.buffer.is_excluded(slot, node) {
                continue;
            }
            self.store.runs.chain_mut(run, slot).last = node;
            self.report(run, end);
            if self.is_consumed(run) {
                break;
            }
        }
        // The run's records are released starting from its last one.
        *self.store.runs.chain_mut(run, slot) = whole;
    }
}
