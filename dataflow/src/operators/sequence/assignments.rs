//! An AND whose members can accept the same record. A run keeps each assignment of its records to the members open, until
//! one is complete.
//!
//! ```text
//! (L where failed as a AND L where abroad as b)      L1: failed and abroad     a = L1   or   b = L1
//!                                                    L2: failed                a = L1   or   b = L1, a = L2: complete
//! ```
//! Invariant: assignments are ordered by preference, which gives earlier records to earlier members. The first is in the
//! run's own slots, so the rest of the detector sees an ordinary run. The others are swapped in to be tested.

use super::automaton::{Automaton, AutomatonState, Candidate, StepMatcher};
use super::buffer::{CaptureChain, NONE};
use super::detector::{IncomingRecord, SequenceDetector};
use super::predicate::slots_of;
use super::saved::{SavedCapture, SavedSlot};
use super::store::RunStore;
use crate::interface::OperatorContext;
use crate::state::heap_size::heap_size;
use crate::state::snapshot::SnapshotError;
use foldhash::HashSet;
use rarog_plan::plan::{Expr, Sequence, SequenceEvent, StepCandidate};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;

/// The limit on the assignments of a run. Ten members whose conditions do not read each other stay within it.
const MAX_ASSIGNMENTS: usize = 1024;

/// An AND with several members of one type.
pub struct AmbiguousAnd {
    /// The index of the matcher of each member.
    pub matchers: Vec<usize>,
    /// By member, the bits of the earlier members that are interchangeable with it.
    twins: Vec<u64>,
    /// The slots of its members that are read before it is complete.
    read: Vec<usize>,
    has_time_limit: bool,
}

impl AmbiguousAnd {
    /// `members` are the indices in `matchers` of the `events`.
    pub fn of(
        sequence: &Sequence,
        events: &[SequenceEvent],
        members: &[usize],
        matchers: &[StepMatcher],
    ) -> Option<AmbiguousAnd> {
        let port = |member: usize| matchers[members[member]].port;
        if (0..members.len()).all(|member| (0..member).all(|earlier| port(earlier) != port(member))) {
            return None;
        }
        let conditions: Vec<Expr> = events.iter().chain(&sequence.nots).flat_map(SequenceEvent::conditions).collect();
        let mut read = slots_of(&conditions);
        read.retain(|slot| events.iter().any(|event| event.slot as usize == *slot));
        let are_twins = |a: usize, b: usize| {
            port(a) == port(b)
                && (events[a].within, events[a].conditions()) == (events[b].within, events[b].conditions())
                && [a, b].iter().all(|member| !read.contains(&(events[*member].slot as usize)))
        };
        let twins = |member| (0..member).filter(|earlier| are_twins(*earlier, member)).map(|twin| 1_u64 << twin).sum();
        Some(AmbiguousAnd {
            matchers: members.to_vec(),
            twins: (0..members.len()).map(twins).collect(),
            has_time_limit: events.iter().chain(&sequence.nots).any(|event| event.within.is_some()),
            read,
        })
    }

    /// Returns whether a condition depends on the assignment.
    pub fn is_read(&self) -> bool {
        !self.read.is_empty()
    }
}

/// The part of a run that differs between its assignments.
#[derive(Debug)]
pub struct Assignment {
    filled: u64,
    last: i64,
    /// By member, its slot and chain. It holds a reference to each.
    pub chains: Vec<(usize, CaptureChain)>,
    /// With `.each()`, the slot of the Kleene step, and which of its prefixes are excluded.
    prefixes: Option<(usize, Vec<bool>)>,
}

heap_size!(Assignment { chains });

/// Which assignments of a run capture a record. `fills_more` is whether that leads to more filled members than any had.
#[derive(Clone, Copy)]
pub enum AndCapture {
    /// The run's own assignment has yet to capture it.
    ByOwn {
        fills_more: bool,
    },
    ByOthers {
        fills_more: bool,
    },
}

impl RunStore {
    fn swap_assignment(&mut self, run: u32, other: &mut Assignment) {
        for (slot, chain) in &mut other.chains {
            std::mem::swap(self.runs.chain_mut(run, *slot), chain);
        }
        if let Some((slot, excluded)) = &mut other.prefixes {
            self.buffer.swap_exclusions(*slot, self.runs.chains(run)[*slot], excluded);
        }
        let at = self.runs.get_mut(run);
        std::mem::swap(&mut at.filled, &mut other.filled);
        std::mem::swap(&mut at.last, &mut other.last);
    }

    /// Returns a copy of the run's own assignment.
    fn copy_assignment(&mut self, run: u32, and: &AmbiguousAnd, automaton: &Automaton) -> Assignment {
        let slots = and.matchers.iter().map(|matcher| automaton.matchers[*matcher].into.slot);
        let chains: Vec<_> = slots.map(|slot| (slot, self.runs.chains(run)[slot])).collect();
        for &(slot, chain) in &chains {
            self.buffer.share(slot, chain);
        }
        let at = self.runs.get(run);
        let prefixes = automaton.prefix_slot(at.state).map(|slot| {
            let nodes = self.buffer.records(slot, self.runs.chains(run)[slot]);
            (slot, nodes.into_iter().map(|node| self.buffer.is_excluded(slot, node)).collect())
        });
        Assignment { filled: at.filled, last: at.last, chains, prefixes }
    }

    fn release_assignment(&mut self, run: u32, assignment: Assignment) {
        self.runs.release(run, assignment, &mut self.buffer);
    }
}

impl SequenceDetector {
    /// Evaluates `test` with another assignment in the run.
    fn with_assignment<T>(&mut self, run: u32, other: &mut Assignment, test: impl FnOnce(&mut Self) -> T) -> T {
        self.store.swap_assignment(run, other);
        let result = test(self);
        self.store.swap_assignment(run, other);
        result
    }

    /// Replaces the run's own assignment.
    fn adopt(&mut self, run: u32, mut other: Assignment) {
        self.store.swap_assignment(run, &mut other);
        self.store.release_assignment(run, other);
        self.store.index.remove_all(run);
        self.store.reindex(run, usize::MAX, &self.automaton, &mut self.interpreter);
    }

    /// Removes the assignments that a guard cancels. If it cancels all, the run's own remains.
    #[cold]
    pub(super) fn cancel_assignments(&mut self, run: u32, incoming: &IncomingRecord) {
        let AutomatonState { guards, prefix_tests, .. } =
            &incoming.automaton.states[self.store.runs.get(run).state as usize];
        if !guards.iter().any(|guard| incoming.passes(&incoming.automaton.matchers[*guard])) {
            return;
        }
        let is_cancelled =
            |detector: &mut Self| guards.iter().any(|guard| detector.accepts(*guard, Some(run), incoming));
        let mut kept = Vec::new();
        for mut other in self.store.runs.take_assignments(run) {
            if self.with_assignment(run, &mut other, is_cancelled) {
                self.store.release_assignment(run, other);
                continue;
            }
            if let Some(tests) = prefix_tests {
                self.with_assignment(run, &mut other, |of| of.test_guards(run, tests, incoming));
            }
            kept.push(other);
        }
        if !kept.is_empty() && is_cancelled(self) {
            self.adopt(run, kept.remove(0));
        }
        self.store.runs.set_assignments(run, kept);
    }

    /// Applies a record to the assignments of a run that is in an unfinished AND. Returns `None` if none accepts it.
    pub(super) fn continue_assignments(
        &mut self,
        run: u32,
        state: &AutomatonState,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) -> Option<AndCapture> {
        if self.store.runs.get(run).filled == 0 {
            return None;
        }
        let and = &incoming.automaton.ambiguous[state.ambiguous()?];
        self.extend_assignments(run, and, &state.candidates[0], incoming, context)
    }

    /// Returns the bits of the free members that accept the record, without those that have a free twin.
    fn accepting_members(&mut self, run: u32, and: &AmbiguousAnd, incoming: &IncomingRecord) -> u64 {
        let free = !self.store.runs.get(run).filled;
        let mut accepting = 0;
        for (member, (&matcher, twins)) in and.matchers.iter().zip(&and.twins).enumerate() {
            if free & 1 << member != 0 && free & twins == 0 && self.accepts(matcher, Some(run), incoming) {
                accepting |= 1 << member;
            }
        }
        accepting
    }

    /// Makes the preferred assignment the run's own, and captures the record in the others. The caller captures it for
    /// the first member that accepts it.
    pub(super) fn extend_assignments(
        &mut self,
        run: u32,
        and: &AmbiguousAnd,
        Candidate { step, .. }: &Candidate,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) -> Option<AndCapture> {
        let own = self.accepting_members(run, and, incoming);
        let others = self.store.runs.take_assignments(run);
        if others.is_empty() && own.count_ones() < 2 {
            return (own != 0).then_some(AndCapture::ByOwn { fills_more: true });
        }
        let mut all = vec![(self.store.copy_assignment(run, and, incoming.automaton), own)];
        for mut other in others {
            let accepting = self.with_assignment(run, &mut other, |of| of.accepting_members(run, and, incoming));
            all.push((other, accepting));
        }
        let filled = |(assignment, _): &(Assignment, u64)| assignment.filled.count_ones() as usize;
        let longest = all.iter().map(filled).max();
        let longest_accepting = all.iter().filter(|(_, accepting)| *accepting != 0).map(filled).max();
        let completes = |of: &(Assignment, u64)| of.1 != 0 && filled(of) + 1 == and.matchers.len();
        let winner = all.iter().position(completes);
        let mut kept = Vec::new();
        for (index, (assignment, accepting)) in all.into_iter().enumerate() {
            let is_interrupted = step.is_strict && accepting == 0 && longest_accepting.is_some();
            if is_interrupted || winner.is_some_and(|winner| winner != index) {
                self.store.release_assignment(run, assignment);
            } else {
                kept.push((assignment, accepting));
            }
        }
        let is_own = kept[0].1 != 0;
        let mut successors = self.successors(run, and, step, kept, incoming, context);
        self.adopt(run, successors.remove(0));
        self.store.runs.set_assignments(run, successors);
        let fills_more = longest_accepting == longest;
        longest_accepting?;
        Some(if is_own { AndCapture::ByOwn { fills_more } } else { AndCapture::ByOthers { fills_more } })
    }

    /// Continues each assignment with each member that accepts the record. Of those that no condition can distinguish,
    /// only the first is kept. The very first is returned without the record.
    fn successors(
        &mut self,
        run: u32,
        and: &AmbiguousAnd,
        step: &StepCandidate,
        assignments: Vec<(Assignment, u64)>,
        incoming: &IncomingRecord,
        context: &OperatorContext,
    ) -> Vec<Assignment> {
        let mut seen = HashSet::default();
        let mut successors = Vec::new();
        for (mut parent, accepting) in assignments {
            let members = (0..and.matchers.len()).filter(|member| accepting & 1 << member != 0).map(Some);
            for member in members.chain((accepting == 0).then_some(None)) {
                let matcher = member.map(|member| &incoming.automaton.matchers[and.matchers[member]]);
                let bit = member.map_or(0, |member| 1 << member);
                let record = |&(slot, chain): &(usize, CaptureChain)| match matcher {
                    Some(matcher) if matcher.into.slot == slot => Some(self.event),
                    _ => self.store.buffer.event(slot, chain.last),
                };
                let read: Vec<_> =
                    parent.chains.iter().filter(|(slot, _)| and.read.contains(slot)).map(record).collect();
                let last = and.has_time_limit.then_some(if member.is_some() { incoming.time() } else { parent.last });
                if !seen.insert((parent.filled | bit, last, read)) {
                    continue;
                }
                if successors.len() == MAX_ASSIGNMENTS {
                    context.shared.env.counters.run_dropped.fetch_add(1, Ordering::Relaxed);
                    break;
                }
                let mut child =
                    self.with_assignment(run, &mut parent, |of| of.store.copy_assignment(run, and, incoming.automaton));
                if let Some(member) = member
                    && !successors.is_empty()
                {
                    self.with_assignment(run, &mut child, |of| of.fill(run, step, and.matchers[member], incoming));
                    child.filled |= bit;
                }
                successors.push(child);
            }
            self.store.release_assignment(run, parent);
        }
        successors
    }

    fn fill(&mut self, run: u32, step: &StepCandidate, matcher: usize, incoming: &IncomingRecord) {
        if let Some(tests) = &incoming.automaton.states[self.store.runs.get(run).state as usize].prefix_tests {
            self.test_step(run, tests, step, matcher, incoming);
        }
        self.store.capture(run, &incoming.automaton.matchers[matcher], incoming, self.event);
    }
}

/// An assignment other than a run's own.
#[derive(Clone, Serialize, Deserialize)]
pub struct SavedAssignment {
    /// The index of the run among the leaders of its partition.
    pub run: u32,
    pub last: i64,
    /// By member, its record.
    pub records: Vec<Option<SavedCapture>>,
    pub excluded_prefixes: Vec<bool>,
}

pub fn saved(detector: &SequenceDetector, partition: u32) -> Vec<SavedAssignment> {
    let RunStore { runs, buffer, .. } = &detector.store;
    let Some(assignments) = runs.assignments(partition) else { return Vec::new() };
    let mut saved = Vec::new();
    for (index, run) in (0..).zip(runs.of_partition(partition)) {
        // An `.until` can close the AND, which then never completes.
        if detector.automaton.states[runs.get(run).state as usize].ambiguous().is_none() {
            continue;
        }
        for Assignment { filled, last, chains, prefixes } in assignments.get(&run).into_iter().flatten() {
            let record = |(member, &(slot, chain)): (usize, &(usize, CaptureChain))| {
                (filled & 1 << member != 0).then(|| SavedCapture::of(buffer, slot, chain.last))
            };
            let records = chains.iter().enumerate().map(record).collect();
            let excluded_prefixes = prefixes.clone().map(|(_, excluded)| excluded).unwrap_or_default();
            saved.push(SavedAssignment { run: index, last: *last, records, excluded_prefixes });
        }
    }
    saved
}

impl SavedAssignment {
    /// Adds it to a restored run. In a repeated group, it shares the records of the earlier iterations.
    pub fn restore(self, detector: &mut SequenceDetector, run: u32, slots: &[SavedSlot]) -> Result<(), SnapshotError> {
        let automaton = detector.automaton.clone();
        let own = detector.store.runs.get(run).clone();
        let and = automaton.states[own.state as usize].ambiguous().ok_or(SnapshotError::Damaged)?;
        let matchers = &automaton.ambiguous[and].matchers;
        if matchers.len() != self.records.len() || own.filled == 0 {
            return Err(SnapshotError::Damaged);
        }
        let prefixes = automaton.prefix_slot(own.state).map(|slot| (slot, self.excluded_prefixes));
        let mut assignment = Assignment { filled: 0, last: self.last, chains: Vec::new(), prefixes };
        for (member, (matcher, record)) in matchers.iter().zip(self.records).enumerate() {
            let slot = automaton.matchers[*matcher].into.slot;
            let mut chain = detector.store.runs.chains(run)[slot];
            if own.filled & 1 << member != 0 {
                let last =
                    if chain.first == chain.last { NONE } else { detector.store.buffer.previous(slot, chain.last) };
                chain = if last == NONE { CaptureChain::EMPTY } else { CaptureChain { last, ..chain } };
            }
            detector.store.buffer.share(slot, chain);
            if let Some(record) = record {
                chain = record.restore(detector, slot, chain, &slots[slot]);
                detector.store.runs.partition_mut(own.partition).captured += 1;
                assignment.filled |= 1 << member;
            }
            assignment.chains.push((slot, chain));
        }
        let mut others = detector.store.runs.take_assignments(run);
        others.push(assignment);
        detector.store.runs.set_assignments(run, others);
        Ok(())
    }
}
