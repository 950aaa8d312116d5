//! One record and the runs of its key: guards, candidates last to first, captures, and the alternatives that it opens.

use super::automaton::{Candidate, Transition};
use super::buffer::NONE;
use super::engine::{IncomingRecord, MatchEnd, SequenceEngine, began};
use super::index::place;
use super::predicate::{has_value, is_beyond};
use super::runs::NewRun;
use crate::operators::OperatorContext;
use rarog_lang::eval::text::to_text;
use rarog_lang::plan::{Expr, Note, SelectionStrategy};
use std::sync::Arc;

impl SequenceEngine {
    /// Finds the runs of a partition that a record may advance or end, in order of creation.
    pub(super) fn touch(&mut self, partition: u32, incoming: &IncomingRecord) {
        self.touched.clear();
        let (port, mask) = (incoming.batch.port, incoming.mask());
        let (automaton, runs) = (incoming.automaton, &self.store.runs);
        let strict = automaton.mode == SelectionStrategy::Strict;
        let wanted = |run: u32| strict || automaton.states[runs.get(run).state as usize].wants[port] & mask != 0;
        if strict || automaton.by_partition[port] & mask != 0 {
            self.touched.extend(runs.of_partition(partition).filter(|&run| wanted(run)));
            return;
        }
        for (bit, lookup) in &automaton.by_lookup[port] {
            if bit & mask != 0 {
                let values = incoming.batch.probes[lookup.probe].hashes[incoming.row];
                self.store.index.find(place(values, lookup.signature, partition), &mut self.touched);
            }
        }
        self.touched.retain(|&run| runs.get(run).partition == partition && wanted(run));
        if self.touched.len() > 1 {
            self.touched.sort_unstable_by_key(|&run| runs.get(run).creation);
            self.touched.dedup();
        }
    }

    /// Does a taker take the record beside what a run has captured?
    pub(super) fn takes(&mut self, taker: usize, run: Option<u32>, incoming: &IncomingRecord) -> bool {
        let taker = &incoming.automaton.takers[taker];
        if !incoming.passes(taker) {
            return false;
        }
        if let (Some(within), Some(run)) = (taker.within, run)
            && incoming.time().saturating_sub(self.store.runs.get(run).last) > within
        {
            return false;
        }
        let tried = self.store.tried(run, incoming);
        let beyond = |&(rises, column, last): &(bool, Option<u32>, u32)| match tried.slots[taker.into.slot].last {
            NONE => has_value(column, &tried),
            _ => is_beyond(rises, column, tried.last(taker.into.slot, last as usize), &tried),
        };
        taker.monotone.iter().all(beyond)
            && taker.unsure.as_ref().is_none_or(|filter| self.interpreter.holds(filter, &tried))
            && taker.predicate.holds(&tried, &mut self.interpreter)
    }

    /// Steps 2a to 2d for one run.
    pub(super) fn advance(&mut self, run: u32, incoming: &IncomingRecord, context: &OperatorContext) {
        let automaton = incoming.automaton;
        let at = self.store.runs.get(run);
        let (state, filled) = (&automaton.states[at.state as usize], at.filled);
        if state.guards.iter().any(|&guard| self.takes(guard, Some(run), incoming)) {
            self.store.end(run);
            return;
        }
        if let Some(tests) = &state.prefix_tests {
            self.test_guards(run, tests, incoming);
        }
        // Of an OR one member takes the record, in copies, too.
        let mut taken = None;
        for candidate in &state.candidates {
            if taken == Some(candidate.element)
                || candidate.member.is_some_and(|member| member.bit & filled != 0)
                || !self.takes(candidate.taker, Some(run), incoming)
            {
                continue;
            }
            taken = Some(candidate.element);
            self.captured_by_lead |= candidate.leads;
            if automaton.mode != SelectionStrategy::Any {
                if let Some(tests) = &state.prefix_tests {
                    self.test_capture(run, tests, candidate.taker, incoming);
                }
                return self.go_on(run, candidate, incoming, context);
            }
            self.moment += 1;
            let generation = self.store.runs.get(run).generation;
            let copy = self.store.runs.copy(run, self.moment, &mut self.store.buffer);
            self.go_on(copy, candidate, incoming, context);
            if !self.store.runs.is(run, generation) {
                return;
            }
        }
        if automaton.mode == SelectionStrategy::Strict {
            match state.may_end {
                true => self.end_all(run, incoming, SequenceEngine::report_end),
                false => self.store.end(run),
            }
        }
    }

    /// A run captures the record.
    fn go_on(&mut self, run: u32, candidate: &Candidate, incoming: &IncomingRecord, context: &OperatorContext) {
        let automaton = incoming.automaton;
        let taker = &automaton.takers[candidate.taker];
        for note in &taker.notes {
            self.say(note, run, incoming, context);
        }
        self.store.capture(run, taker, incoming, self.event);
        let at = self.store.runs.get_mut(run);
        let next = match candidate.member {
            Some(member) if at.filled | member.bit != member.all => {
                at.filled |= member.bit;
                Transition::State(member.unfinished)
            }
            _ => {
                at.filled = 0;
                candidate.next
            }
        };
        match next {
            Transition::Past => self.end_all(run, incoming, SequenceEngine::complete),
            Transition::State(state) => {
                at.state = state;
                if self.store.follow(run, taker.into.slot, automaton) {
                    return;
                }
                if !automaton.signatures.is_empty() {
                    self.store.list(run, taker.into.slot, automaton, &mut self.interpreter);
                }
                let alternative = automaton.states[state as usize].alternative;
                let at_once =
                    automaton.mode == SelectionStrategy::Any || automaton.alternatives[alternative].each.is_some();
                if candidate.trailing && at_once {
                    let end = MatchEnd { time: incoming.time(), pos: incoming.pos(), began: began(incoming) };
                    let partition = self.store.runs.get(run).partition;
                    self.report(run, &end);
                    self.end_used_up(partition);
                }
            }
        }
    }

    /// A run and those that follow it end with a match, the oldest first.
    fn end_all(&mut self, run: u32, incoming: &IncomingRecord, report: fn(&mut SequenceEngine, u32, &MatchEnd)) {
        let end = MatchEnd { time: incoming.time(), pos: incoming.pos(), began: began(incoming) };
        let partition = self.store.runs.get(run).partition;
        report(self, run, &end);
        let mut last = run;
        while let Some((next, since)) = self.store.hand_over(last, incoming.automaton) {
            last = next;
            if !self.is_part_of_last(next, &incoming.automaton.states[since as usize].ahead) {
                report(self, next, &end);
            }
        }
        self.store.end(last);
        self.end_used_up(partition);
    }

    /// Step 3: each alternative whose first element takes the record opens a run. Gives the partition, if there is one now.
    pub(super) fn begin(
        &mut self,
        known: Option<u32>,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) -> Option<u32> {
        let automaton = incoming.automaton;
        let mut partition = known;
        for alternative in &automaton.alternatives {
            if self.used_up >= self.event {
                break;
            }
            if alternative.leads_with_and && self.captured_by_lead {
                continue;
            }
            let opens = alternative.opens.iter().find(|candidate| self.takes(candidate.taker, None, incoming));
            let Some(candidate) = opens else { continue };
            let (keys, row, runs) = (&incoming.batch.keys, incoming.row, &mut self.store.runs);
            let partition = *partition.get_or_insert_with(|| runs.add_partition(keys.hashes[row], keys.values(row)));
            let shared = &runs.partition(partition).key;
            let own = keys.varies().then(|| keys.like(row, shared)).filter(|key| !Arc::ptr_eq(key, shared));
            self.moment += 1;
            let new = NewRun {
                creation: self.moment,
                began: began(incoming),
                time: incoming.time(),
                state: alternative.first,
                partition,
                key: own.map(Box::new),
            };
            let run = runs.add(new);
            runs.touch(partition);
            self.set_deadline(run);
            self.go_on(run, candidate, incoming, context);
        }
        partition
    }

    fn say(&mut self, note: &Note, run: u32, incoming: &IncomingRecord, context: &OperatorContext) {
        let tried = self.store.tried(Some(run), incoming);
        let interpreter = &mut self.interpreter;
        let mut line = |parts: Vec<&Expr>| {
            if parts.is_empty() {
                return tried.event.map_or_else(String::new, |event| to_text(&event.record()).to_string());
            }
            let texts: Vec<_> = parts.into_iter().map(|part| to_text(&interpreter.eval(part, &tried))).collect();
            texts.join(" ")
        };
        match note {
            Note::Print(items) => context.shared.host.print(line(items.iter().collect())),
            Note::Log { level, message, data } => {
                context.shared.host.log(level, line(message.iter().chain(data).collect()));
            }
        }
    }
}
