//! Shares work between runs that no condition can distinguish, and that will therefore capture the same records. Only
//! the *leader* is tested and captures. The others are its *followers*.
//!
//! ```text
//! R+ as a -> S as b          run 1:  r1 ─► r2 ─► r3 ─► r4        it alone is in the list of its partition
//!                            run 2:         └─ from here          first: r2
//!                            run 3:                └─ from here   first: r3
//! ```
//! Invariant: a leader and its followers are consecutive in creation order among the open runs of their partition.
//! Creation order is therefore list order, with each leader's followers directly after it.
//!
//! A follower keeps its own captures in the slots that it had completed when it began to follow. In the other slots it
//! has at most a first record, which is one of the leader's, and [`CaptureChain::last`] is [`NONE`]. The leader cannot drop
//! that record with an unfinished iteration, and only the leader marks where its iterations begin.

use super::automaton::{Automaton, AutomatonState, Candidate, slots_captured_by};
use super::buffer::{CaptureChain, NONE};
use super::store::RunStore;
use rarog_plan::plan::{Capture, Element, Expr, Sequence, SequenceEvent};
use rarog_plan::value::Value;
use std::cell::{Cell, RefCell};

/// The properties of a run that conditions read.
#[derive(Debug, Default)]
pub struct RunTraits {
    /// Columns of the last record of a slot.
    pub columns: Vec<(usize, usize)>,
    /// Slots of which the last record itself is read, or its time.
    pub records: Vec<usize>,
    /// Whether the time of the last capture is read.
    pub last_time: bool,
}

impl RunTraits {
    /// Analyzes the conditions of a sequence. Returns `None` if its runs should not share work.
    pub fn of(sequence: &Sequence) -> Option<RunTraits> {
        let forks = sequence.forks();
        // Other runs are found by the index, or end at the first record that is tried on them.
        let is_tried_often = sequence.has_loops() || sequence.events().any(|event| event.condition.is_some());
        if !is_tried_often || sequence.each || forks || sequence.starts_with_absence() {
            return None;
        }
        let traits = RefCell::new(RunTraits::default());
        let is_own = Cell::new(false);
        let elements = sequence.alternatives.iter().flatten().flat_map(Element::events);
        for event in elements.chain(&sequence.nots).chain(&sequence.untils) {
            // `print` and `log` must execute once per run.
            is_own.set(is_own.get() || !event.notes.is_empty());
            traits.borrow_mut().read(event);
            let equal = event.equalities.iter().flat_map(|(value, captured)| [value, captured]);
            for expr in equal.chain(&event.condition).chain(&event.filter) {
                // The copy that `map` makes is not needed; this runs once per sequence.
                _ = expr.map(&|part| {
                    is_own.set(is_own.get() || !traits.borrow_mut().read_expr(part));
                    None
                });
            }
        }
        let mut traits = traits.into_inner();
        // Runs differ mostly in what they captured first.
        traits.columns.sort_unstable();
        traits.columns.dedup();
        (!is_own.get()).then_some(traits)
    }

    fn read(&mut self, event: &SequenceEvent) {
        self.last_time |= event.within.or(event.during).is_some();
        let beyond = event.monotone.iter().map(|(_, column)| (event.slot as usize, *column as usize));
        self.columns.extend(beyond);
    }

    /// Records the properties that an expression reads. Returns false if it reads more than last records.
    fn read_expr(&mut self, expr: &Expr) -> bool {
        match expr {
            Expr::Of(slot, column) | Expr::Captured(slot, Capture::Last(column) | Capture::Previous(column)) => {
                self.columns.push((*slot as usize, *column as usize));
            }
            Expr::Captured(slot, Capture::Time | Capture::Record) => self.records.push(*slot as usize),
            Expr::Captured(..) | Expr::MatchStart => return false,
            _ => {}
        }
        true
    }
}

/// Returns whether two scalars are equal and have the same representation.
pub(super) fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => a.to_bits() == b.to_bits(),
        (Value::Array(_) | Value::Map(_), _) => false,
        (a, b) => std::mem::discriminant(a) == std::mem::discriminant(b) && a == b,
    }
}

impl Automaton {
    /// Completes the states of a sequence with groups, whose runs can return to earlier steps.
    pub(super) fn analyze_iterations(&mut self, sequence: &Sequence) {
        // A leader would drop an iteration at its deadline, which its followers still have time to finish.
        if self.states.iter().any(|state| state.reports && state.drops.is_some()) {
            self.traits = None;
            return;
        }
        for state in &mut self.states {
            let elements = &sequence.alternatives[state.alternative];
            for (_, group) in sequence.groups_of(state.alternative) {
                let slots: Vec<usize> = elements[group.elements.clone()].iter().flat_map(slots_captured_by).collect();
                let captures = |candidate: &Candidate| group.elements.contains(&candidate.step.element);
                if slots.iter().any(|slot| state.ahead.contains(slot)) || state.candidates.iter().any(captures) {
                    state.ahead.extend(slots);
                }
            }
            state.ahead.sort_unstable();
            state.ahead.dedup();
        }
        for group in 0..sequence.groups.len() {
            self.mark_states_that_drop(group);
        }
    }

    /// Marks the states from which a run can drop an iteration of a group before it begins another.
    fn mark_states_that_drop(&mut self, group: usize) {
        let mut predecessors = vec![Vec::new(); self.states.len()];
        let mut open = Vec::new();
        for (index, state) in self.states.iter().enumerate() {
            let steps = state.candidates.iter().map(|candidate| &candidate.step);
            let switches = state.switches.iter().map(|(_, switch)| switch);
            let drops = steps.clone().map(|step| step.drops).chain(switches.clone().map(|switch| switch.drops));
            let mut drops = drops.chain([state.drops, state.wait.and_then(|wait| wait.drops)]);
            if drops.any(|dropped| dropped == Some(group)) {
                open.push(index);
            }
            let within = steps.filter(|step| !step.opens.contains(&group));
            let next = within.flat_map(|step| [step.next, step.unfinished]).flatten();
            let waited = state.wait.and_then(|wait| wait.next);
            for next in next.chain(switches.map(|switch| switch.next)).chain(state.on_skip).chain(waited) {
                predecessors[next as usize].push(index);
            }
        }
        while let Some(state) = open.pop() {
            self.states[state].may_drop_captures = true;
            open.append(&mut predecessors[state]);
        }
    }
}

impl RunStore {
    /// After a capture in the state `before`, makes a run follow its predecessor if both will capture the same records.
    /// Returns whether it did.
    #[inline]
    pub fn follow(&mut self, run: u32, slot: usize, before: u32, automaton: &Automaton) -> bool {
        let Some(traits) = &automaton.traits else { return false };
        let captured = self.runs.chains(run)[slot];
        let at = self.runs.get(run);
        // Most captures extend a run that has already failed to find a leader.
        if captured.first != captured.last && (at.state == before || !self.buffer.overlaps(slot)) {
            return false;
        }
        // A run in an unfinished AND may have other assignments, or be a reserve.
        at.previous != NONE && at.filled == 0 && self.follow_if_alike(run, traits, automaton)
    }

    #[inline(never)]
    fn follow_if_alike(&mut self, run: u32, traits: &RunTraits, automaton: &Automaton) -> bool {
        let leader = self.runs.get(run).previous;
        let state = self.runs.get(run).state;
        let AutomatonState { ahead, may_drop_captures: false, .. } = &automaton.states[state as usize] else {
            return false;
        };
        if !self.is_alike(leader, run, traits, ahead) {
            return false;
        }
        let members: Vec<u32> = std::iter::once(run).chain(self.runs.followers(run)).collect();
        self.index.remove_all(run);
        self.runs.unlink(run);
        for &member in &members[1..] {
            for &slot in &automaton.states[self.runs.get(member).state as usize].ahead {
                let chain = self.complete_chain(member, run, slot);
                self.buffer.share(slot, chain);
            }
            self.copy_progress(member, run);
        }
        for member in members {
            self.add_follower(member, leader, ahead);
        }
        for marks in automaton.slots..self.buffer.slots() {
            self.cut(run, marks, CaptureChain::EMPTY);
        }
        true
    }

    fn is_alike(&self, leader: u32, run: u32, traits: &RunTraits, ahead: &[usize]) -> bool {
        let a = self.runs.get(leader);
        let b = self.runs.get(run);
        if a.state != b.state || a.filled != b.filled || a.key.is_some() || b.key.is_some() {
            return false;
        }
        // The runs of a leader expire in their order.
        let youngest = if a.followers.1 == NONE { a } else { self.runs.get(a.followers.1) };
        if youngest.start > b.start {
            return false;
        }
        let of_a = self.runs.chains(leader);
        let of_b = self.runs.chains(run);
        let buffer = &self.buffer;
        let same_record = |slot: usize| buffer.event(slot, of_a[slot].last) == buffer.event(slot, of_b[slot].last);
        let value =
            |chains: &[CaptureChain], (slot, column): (usize, usize)| buffer.value(slot, chains[slot].last, column);
        let same_value = |&(slot, column): &(usize, usize)| {
            is_same(value(of_a, (slot, column)), value(of_b, (slot, column))) || same_record(slot)
        };
        // Their common captures must form one chain from the later run's first record on.
        let joins = |&slot: &usize| {
            let is_section = buffer.overlaps(slot)
                && of_a[slot].last == of_b[slot].last
                && buffer.count(slot, of_b[slot]) <= buffer.count(slot, of_a[slot]);
            is_section || same_record(slot) && of_b[slot].first == of_b[slot].last
        };
        // Values are the most likely to differ, so compare them first.
        traits.columns.iter().all(same_value)
            && (!traits.last_time || a.last == b.last)
            && ahead.iter().all(joins)
            && traits.records.iter().all(|slot| same_record(*slot))
    }

    /// Makes an unlinked run follow a leader in the same state.
    pub fn add_follower(&mut self, run: u32, leader: u32, ahead: &[usize]) {
        for &slot in ahead {
            let chain = std::mem::replace(self.runs.chain_mut(run, slot), CaptureChain::EMPTY);
            let is_single = chain.last != NONE && chain.first == chain.last;
            let first = if is_single { self.runs.chains(leader)[slot].last } else { chain.first };
            let freed = self.buffer.release(slot, chain);
            *self.runs.chain_mut(run, slot) = CaptureChain { first, last: NONE };
            let partition = self.runs.get(run).partition;
            self.runs.partition_mut(partition).captured -= freed as u32;
        }
        self.link_follower(run, leader);
    }

    /// Appends a run to a leader's followers.
    pub fn link_follower(&mut self, run: u32, leader: u32) {
        let (first, last) = self.runs.get(leader).followers;
        match last {
            NONE => self.runs.get_mut(leader).followers = (run, run),
            last => {
                self.runs.get_mut(last).next = run;
                self.runs.get_mut(leader).followers = (first, run);
            }
        }
        let at = self.runs.get_mut(run);
        (at.previous, at.next, at.followers) = (NONE, NONE, (NONE, NONE));
    }

    /// Extends a follower's chain to its leader's last record, without taking a reference.
    fn complete_chain(&mut self, run: u32, leader: u32, slot: usize) -> CaptureChain {
        let shared = self.runs.chains(leader)[slot];
        let chain = self.runs.chain_mut(run, slot);
        let first = if chain.first == NONE { shared.first } else { chain.first };
        *chain = CaptureChain { first, last: shared.last };
        *chain
    }

    fn copy_progress(&mut self, run: u32, leader: u32) {
        let (state, last, filled) = {
            let leader = self.runs.get(leader);
            (leader.state, leader.last, leader.filled)
        };
        let at = self.runs.get_mut(run);
        (at.state, at.last, at.filled) = (state, last, filled);
    }

    /// Ends a leader and promotes its first follower. Returns that run and the state in which it began to follow.
    /// Without followers, returns `None` and leaves the leader open.
    pub fn promote_follower(&mut self, leader: u32, automaton: &Automaton) -> Option<(u32, u32)> {
        let (run, last) = self.runs.get(leader).followers;
        if run == NONE {
            return None;
        }
        let since = self.runs.get(run).state;
        let next = self.runs.get(run).next;
        self.copy_progress(run, leader);
        let assignments = self.runs.take_assignments(leader);
        self.runs.set_assignments(run, assignments);
        let reserves = self.runs.take_reserves(leader);
        self.runs.add_reserves(run, reserves);
        self.index.remove_all(leader);
        self.runs.replace(leader, run);
        self.runs.get_mut(run).followers = if next == NONE { (NONE, NONE) } else { (next, last) };
        self.runs.get_mut(leader).followers = (NONE, NONE);
        let partition = self.runs.get(run).partition;
        for &slot in &automaton.states[since as usize].ahead {
            let CaptureChain { first, .. } = self.complete_chain(run, leader, slot);
            // The follower takes over the leader's references.
            let whole = std::mem::replace(self.runs.chain_mut(leader, slot), CaptureChain::EMPTY);
            let freed = self.buffer.trim(slot, whole.first, first);
            self.runs.partition_mut(partition).captured -= freed as u32;
        }
        for marks in automaton.slots..self.buffer.slots() {
            *self.runs.chain_mut(run, marks) =
                std::mem::replace(self.runs.chain_mut(leader, marks), CaptureChain::EMPTY);
        }
        self.runs.free(leader, &mut self.buffer);
        Some((run, since))
    }

    /// Frees all followers of a run.
    pub fn end_followers(&mut self, run: u32) {
        let mut next = self.runs.get(run).followers.0;
        while next != NONE {
            let follower = next;
            next = self.runs.get(follower).next;
            self.runs.free(follower, &mut self.buffer);
        }
        self.runs.get_mut(run).followers = (NONE, NONE);
    }
}
