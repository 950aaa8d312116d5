//! Applies one record to the runs of its key: tests guards, tries candidates last to first, captures, and opens new
//! runs.

use super::assignments::AndCapture;
use super::automaton::{Automaton, AutomatonState, Candidate, StepMatcher};
use super::bound::number;
use super::buffer::NONE;
use super::detector::{IncomingRecord, MatchEnd, SequenceDetector, arrival_of};
use super::forecast::AdvancedRun;
use super::index::{SCANNED_RUNS, index_hash};
use super::predicate::{FloatTest, has_value, is_monotone};
use super::runs::{NewRun, Run};
use crate::interface::OperatorContext;
use crate::observe::trace::{RunChange, RunEnd};
use rarog_plan::plan::{Expr, Note, StepSwitch};
use rarog_plan::value::text::to_text;
use std::sync::Arc;

impl SequenceDetector {
    /// Finds the runs of a partition that a record may advance or end, in order of creation.
    pub(super) fn find_affected_runs(&mut self, partition: u32, incoming: &IncomingRecord) {
        self.touched.clear();
        let port = incoming.batch.port;
        let mask = incoming.mask();
        let automaton = incoming.automaton;
        let is_small = automaton.by_small_partition[port] & mask != 0 && !self.is_large(partition, automaton);
        let runs = &self.store.runs;
        let strict = automaton.is_strict;
        let wanted = |run: u32| strict || automaton.states[runs.get(run).state as usize].wants[port] & mask != 0;
        if strict || is_small || automaton.by_partition[port] & mask != 0 || !incoming.batch.lacking.is_empty() {
            for run in runs.of_partition(partition).filter(|&run| wanted(run)) {
                self.touched.push(run);
            }
            return;
        }
        for (bit, lookup) in &automaton.by_lookup[port] {
            if bit & mask != 0 {
                let values = incoming.batch.probes[lookup.probe].hashes[incoming.row];
                let hash = index_hash(values, lookup.signature, partition);
                match &automaton.signatures[lookup.signature].bound {
                    None => self.store.index.find(hash, &mut self.touched),
                    Some(bound) => {
                        let own = bound.value.eval(&mut self.interpreter, &self.store.view(None, incoming));
                        self.store.index.find_reached(hash, number(&own), &mut self.touched);
                    }
                }
            }
        }
        // A run is indexed only by the values of its own assignment.
        if let Some(ambiguous) = runs.assignments(partition)
            && automaton.ambiguous.iter().any(|and| and.is_read())
        {
            self.touched.extend(ambiguous.keys());
        }
        self.touched.retain(|&run| runs.get(run).partition == partition && wanted(run));
        if self.touched.len() > 1 {
            self.touched.sort_unstable_by_key(|&run| runs.get(run).creation);
            self.touched.dedup();
        }
    }

    /// Returns whether a partition has had too many runs to scan them, and indexes them when that first happens.
    fn is_large(&mut self, partition: u32, automaton: &Automaton) -> bool {
        let of = self.store.runs.partition_mut(partition);
        if of.is_large || of.runs <= SCANNED_RUNS {
            return of.is_large;
        }
        of.is_large = true;
        for run in self.store.runs.of_partition(partition).collect::<Vec<u32>>() {
            self.store.reindex(run, usize::MAX, automaton, &mut self.interpreter);
        }
        true
    }

    /// Returns whether a matcher accepts the record, given a run's captures.
    #[inline]
    pub(super) fn accepts(&mut self, matcher: usize, run: Option<u32>, incoming: &IncomingRecord) -> bool {
        let matcher = &incoming.automaton.matchers[matcher];
        if !incoming.passes(matcher) {
            return false;
        }
        if let (Some(within), Some(run)) = (matcher.within, run)
            && incoming.time().saturating_sub(self.store.runs.get(run).last) > within
        {
            return false;
        }
        if matcher.conditions.is_empty() && matcher.monotone.is_empty() && matcher.recheck.is_none() {
            return true;
        }
        if !incoming.batch.lacking.is_empty() {
            return self.meets_known_conditions(matcher, run, incoming);
        }
        let of_floats = matcher.float_tests.as_ref().zip(run).and_then(|(tests, run)| {
            let chains = self.store.runs.chains(run);
            let holds = |test: &FloatTest| test.holds(&incoming.batch.rows, incoming.row, chains, &self.store.buffer);
            tests.iter().try_fold(true, |all, test| Some(all & holds(test)?))
        });
        of_floats.unwrap_or_else(|| self.meets_conditions(matcher, run, incoming))
    }

    #[inline(never)]
    fn meets_conditions(&mut self, matcher: &StepMatcher, run: Option<u32>, incoming: &IncomingRecord) -> bool {
        let view = self.store.view(run, incoming);
        let beyond = |&(rises, column, last): &(bool, Option<u32>, u32)| {
            if matcher.starts_afresh || view.slots[matcher.into.slot].last == NONE {
                return has_value(column, &view);
            }
            is_monotone(rises, column, view.last(matcher.into.slot, last as usize), &view)
        };
        matcher.monotone.iter().all(beyond)
            && matcher.recheck.as_ref().is_none_or(|filter| self.interpreter.holds(filter, &view))
            && matcher.predicate.holds(&view, &mut self.interpreter)
    }

    /// Step 2 of the matching algorithm for one run.
    pub(super) fn advance(&mut self, run: u32, incoming: &IncomingRecord, context: &OperatorContext) {
        let is_in_and = !incoming.automaton.ambiguous.is_empty() && self.store.runs.get(run).filled != 0;
        if is_in_and {
            self.cancel_assignments(run, incoming);
        }
        let Some(state) = self.apply_guards(run, incoming, context) else { return };
        if let Some(tests) = &state.prefix_tests {
            self.test_guards(run, tests, incoming);
        }
        let and_capture = if is_in_and { self.continue_assignments(run, state, incoming, context) } else { None };
        if let Some(AndCapture::ByOthers { fills_more }) = and_capture {
            if fills_more && state.candidates[0].leads {
                self.add_holder(run);
            }
            return self.trace_change(run, RunChange::Captured(state.element_of_and()));
        }
        let fills_more = !matches!(and_capture, Some(AndCapture::ByOwn { fills_more: false }));
        // Only one member of an OR captures the record, even across forks.
        let mut taken = None;
        let mut chosen = None;
        for candidate in &state.candidates {
            let step = &candidate.step;
            if taken == Some(step.element)
                || chosen.is_some() && !step.forks
                || !self.fits(candidate, run, incoming)
                || self.ends_loop(candidate, Some(run), incoming)
            {
                continue;
            }
            taken = Some(step.element);
            if candidate.leads && step.forks {
                self.captured_by_lead = true;
            } else if candidate.leads && fills_more {
                self.add_holder(run);
            }
            if candidate.retry.is_some() {
                self.retry(run, candidate, incoming, context);
            } else if !step.forks {
                chosen = Some(candidate);
            } else if !self.fork(run, candidate, incoming, context) {
                return;
            }
            if !incoming.automaton.forks || step.is_greedy {
                break;
            }
        }
        if let Some(candidate) = chosen {
            self.transition(run, candidate, incoming, context);
        } else if state.on_skip.is_none_or(|next| self.switch(run, next, incoming, context)) && incoming.automaton.forks
        {
            self.end_if_exhausted(run, incoming.automaton, context);
        }
    }

    /// Returns whether the record matches the `.until` of a loop that the candidate would begin.
    #[inline]
    fn ends_loop(&mut self, candidate: &Candidate, run: Option<u32>, incoming: &IncomingRecord) -> bool {
        let untils = &incoming.automaton.untils;
        candidate.step.unless.iter().any(|until| self.accepts(untils[*until as usize], run, incoming))
    }

    /// Ends a run whose forks have taken all its candidates.
    fn end_if_exhausted(&mut self, run: u32, automaton: &Automaton, context: &OperatorContext) {
        let at = self.store.runs.get(run);
        let state = &automaton.states[at.state as usize];
        let has_forked = |candidate: &Candidate| candidate.member.is_none() && at.filled & candidate.taken != 0;
        let can_match = state.reports || state.wait.is_some();
        if !can_match && !state.candidates.is_empty() && state.candidates.iter().all(has_forked) {
            self.end_with_followers(run, RunEnd::Interrupted, context);
        }
    }

    /// Applies guards and switches. Returns the run's state after that, unless it has ended.
    #[inline]
    fn apply_guards<'a>(
        &mut self,
        run: u32,
        incoming: &IncomingRecord<'a>,
        context: &OperatorContext,
    ) -> Option<&'a AutomatonState> {
        loop {
            let state = &incoming.automaton.states[self.store.runs.get(run).state as usize];
            if self.is_void(run, incoming.time(), context)
                || state.guards.iter().any(|&guard| self.accepts(guard, Some(run), incoming))
            {
                self.end_with_followers(run, RunEnd::Cancelled, context);
                return None;
            }
            let Some(&(_, StepSwitch { next, drops, .. })) = state.switches.iter().find(|(matcher, switch)| {
                let mut earlier = state.candidates.iter().filter(|of| of.step.element < switch.yields_before);
                self.accepts(*matcher, Some(run), incoming) && !earlier.any(|of| self.fits(of, run, incoming))
            }) else {
                return Some(state);
            };
            if let Some(group) = drops {
                self.drop_iteration(run, group);
            }
            if !self.switch(run, next, incoming, context) {
                return None;
            }
            let awaited = incoming.automaton.states[next as usize].awaited_absence();
            if awaited.is_some() && (drops.is_some() || awaited != state.awaited_absence()) {
                self.store.runs.get_mut(run).last = incoming.time();
                self.schedule_wait(run);
            }
        }
    }

    #[inline]
    fn fits(&mut self, candidate: &Candidate, run: u32, incoming: &IncomingRecord) -> bool {
        match candidate.step.drops {
            Some(group) => self.accepts_without(candidate.matcher, group, run, incoming),
            None if candidate.taken != 0 && candidate.taken & self.store.runs.get(run).filled != 0 => false,
            None => self.accepts(candidate.matcher, Some(run), incoming),
        }
    }

    /// A copy of the run captures the record. Returns whether the run itself is still open.
    fn fork(&mut self, run: u32, candidate: &Candidate, incoming: &IncomingRecord, context: &OperatorContext) -> bool {
        let generation = self.store.runs.get(run).generation;
        let copy = self.copy(run);
        if candidate.step.forks_once {
            self.store.runs.get_mut(run).filled |= candidate.taken;
        }
        self.transition(copy, candidate, incoming, context);
        self.store.runs.is(run, generation)
    }

    pub(super) fn copy(&mut self, run: u32) -> u32 {
        self.moment += 1;
        let copy = self.store.runs.copy(run, self.moment, &mut self.store.buffer);
        self.store.runs.share_reserves(run, copy);
        copy
    }

    /// Moves a run to another state without a capture. Returns whether it is still open.
    fn switch(&mut self, run: u32, next: u32, incoming: &IncomingRecord, context: &OperatorContext) -> bool {
        let state = &incoming.automaton.states[next as usize];
        if !state.is_final {
            self.store.runs.get_mut(run).state = next;
            self.store.reindex(run, usize::MAX, incoming.automaton, &mut self.interpreter);
            self.trace_change(run, RunChange::Switched);
        } else if state.reports {
            if let Some(group) = state.drops {
                self.drop_iteration(run, group);
            }
            self.end_all(run, |_| MatchEnd::at(incoming), context);
        } else {
            self.end_with_followers(run, RunEnd::Interrupted, context);
        }
        !state.is_final
    }

    /// Captures the record in a run and moves the run to its next state.
    #[inline]
    pub(super) fn transition(
        &mut self,
        run: u32,
        candidate: &Candidate,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) {
        if incoming.automaton.only_captures {
            self.transition_with::<false>(run, candidate, incoming, context);
        } else {
            self.transition_with::<true>(run, candidate, incoming, context);
        }
    }

    /// Without `EFFECTS`, the checks that [`Automaton::only_captures`] rules out are not compiled.
    fn transition_with<const EFFECTS: bool>(
        &mut self,
        run: u32,
        candidate: &Candidate,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) {
        let automaton = incoming.automaton;
        let matcher = &automaton.matchers[candidate.matcher];
        let step = &candidate.step;
        if EFFECTS {
            self.before_capture(run, candidate, incoming, context);
        }
        self.store.capture(run, matcher, incoming, self.event);
        if EFFECTS {
            for group in &step.opens {
                self.begin_iteration(run, *group, incoming);
            }
            if let Some(slot) = automaton.absence_slot {
                self.mark_if_too_soon(run, slot, incoming);
            }
        }
        let at = self.store.runs.get_mut(run);
        let before = at.state;
        let (next, emits) = match candidate.member {
            Some(member) if EFFECTS && at.filled | member.bit != member.all => {
                at.filled |= member.bit;
                (Some(member.unfinished), false)
            }
            _ => {
                at.filled = 0;
                (step.next, step.emits)
            }
        };
        at.state = next.unwrap_or(at.state);
        if EFFECTS && candidate.leads && at.filled == 0 {
            self.add_holder(run);
        }
        self.trace_change(run, RunChange::Captured(step.element));
        let Some(next) = next else { return self.end_all(run, |_| MatchEnd::at(incoming), context) };
        // An `.until` may have closed a step that the run needs next.
        if automaton.states[next as usize].is_final {
            self.switch(run, next, incoming, context);
            return;
        }
        if let Some(forecaster) = &mut self.forecaster {
            let generation = self.store.runs.get(run).generation;
            forecaster.advanced.push(AdvancedRun { run, generation, slot: matcher.into.slot, element: step.element });
        }
        if self.store.follow(run, matcher.into.slot, before, automaton) {
            return self.trace_change(run, RunChange::Follows);
        }
        // The queue already has the run if it was waiting for the same absence.
        if EFFECTS
            && let Some(wait) = &automaton.states[next as usize].wait
            && (step.forks || automaton.states[before as usize].awaited_absence() != Some(wait.element))
        {
            self.schedule_wait(run);
        }
        if !automaton.signatures.is_empty() {
            self.store.reindex(run, matcher.into.slot, automaton, &mut self.interpreter);
        }
        if emits {
            let partition = self.store.runs.get(run).partition;
            self.report(run, &MatchEnd::at(incoming));
            self.end_consumed(partition, context);
        }
    }

    #[inline]
    fn before_capture(
        &mut self,
        run: u32,
        candidate: &Candidate,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) {
        let automaton = incoming.automaton;
        if let Some(group) = candidate.step.drops {
            self.drop_iteration(run, group);
        }
        if let Some(and) = candidate.member.and_then(|member| member.ambiguous)
            && self.store.runs.get(run).filled == 0
        {
            self.extend_assignments(run, &automaton.ambiguous[and], candidate, incoming, context);
        }
        self.test_capture(run, candidate, incoming);
        for note in &automaton.matchers[candidate.matcher].notes {
            self.log_note(note, run, incoming, context);
        }
    }

    /// Completes a run and its followers, oldest first.
    pub(super) fn end_all(&mut self, run: u32, end: impl Fn(&Run) -> MatchEnd, context: &OperatorContext) {
        let partition = self.store.runs.get(run).partition;
        self.complete(run, &end(self.store.runs.get(run)), context);
        let mut last = run;
        while let Some((next, since)) = self.store.promote_follower(last, &self.automaton) {
            last = next;
            if self.is_consumed(next) {
                self.count_end(next, RunEnd::Consumed, context)
            } else if self.is_part_of_last(next, &self.automaton.states[since as usize].ahead) {
                self.count_end(next, RunEnd::Suppressed, context)
            } else {
                self.complete(next, &end(self.store.runs.get(next)), context)
            }
        }
        self.store.end(last);
        self.end_consumed(partition, context);
    }

    /// Step 3: opens a run for each initial step that accepts the record. Returns the partition, if it now exists.
    pub(super) fn begin(
        &mut self,
        mut partition: Option<u32>,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) -> Option<u32> {
        let automaton = incoming.automaton;
        for alternative in &automaton.alternatives {
            let mut taken = None;
            for candidate in &automaton.states[alternative.first as usize].candidates {
                let step = &candidate.step;
                if self.consumed >= self.event
                    || taken == Some(step.element)
                    || candidate.leads && self.captured_by_lead
                    || !self.accepts(candidate.matcher, None, incoming)
                    || self.ends_loop(candidate, None, incoming)
                {
                    continue;
                }
                taken = Some(step.element);
                let run = self.open_run(&mut partition, alternative.first, incoming);
                if candidate.leads {
                    self.hold_in_reserve(run);
                }
                self.transition(run, candidate, incoming, context);
                if step.is_greedy {
                    break;
                }
            }
        }
        partition
    }

    #[inline]
    fn open_run(&mut self, partition: &mut Option<u32>, state: u32, incoming: &IncomingRecord) -> u32 {
        let keys = &incoming.batch.keys;
        let row = incoming.row;
        let runs = &mut self.store.runs;
        let partition = *partition.get_or_insert_with(|| runs.add_partition(keys.hashes[row], keys.values(row)));
        let shared = &runs.partition(partition).key;
        let key = keys.varies().then(|| keys.like(row, shared)).filter(|key| !Arc::ptr_eq(key, shared)).map(Box::new);
        self.moment += 1;
        let run = runs.add(NewRun {
            creation: self.moment,
            began: arrival_of(incoming),
            cause: incoming.stored_cause(),
            time: incoming.time(),
            state,
            partition,
            key,
        });
        runs.touch(partition);
        self.set_deadline(run);
        run
    }

    fn log_note(&mut self, note: &Note, run: u32, incoming: &IncomingRecord, context: &OperatorContext) {
        let view = self.store.view(Some(run), incoming);
        let interpreter = &mut self.interpreter;
        let mut line = |parts: Vec<&Expr>| {
            if parts.is_empty() {
                return view.event.map_or_else(String::new, |event| to_text(&event.record()).to_string());
            }
            let texts: Vec<_> = parts.into_iter().map(|part| to_text(&interpreter.eval(part, &view))).collect();
            texts.join(" ")
        };
        match note {
            Note::Print(items) => context.shared.host.print(line(items.iter().collect())),
            Note::Log { level, message, data } => {
                context.shared.host.program_log(level, line(message.iter().chain(data).collect()));
            }
        }
    }
}
