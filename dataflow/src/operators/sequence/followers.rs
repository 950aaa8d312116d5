//! Runs that no condition can tell apart: from here on they take the same records. One of them is tried and captures for all;
//! the others follow it.
//!
//! ```text
//! R+ as a -> S as b          run 1:  r1 ─► r2 ─► r3 ─► r4        it alone is in the list of its partition
//!                            run 2:         └─ from here          first: r2
//!                            run 3:                └─ from here   first: r3
//! ```
//! Invariant: a run and its followers were created one directly after the other, as far as runs of their partition are open. So
//! the order of creation is that of the list, with the followers of each run behind it.
//!
//! A follower keeps its own captures in the slots that its state had behind it when it began to follow. In the others it has
//! at most the first record, which is one of the leader's: [`CaptureChain::last`] is [`NONE`] there.

use super::automaton::{Automaton, AutomatonState};
use super::buffer::{CaptureChain, NONE};
use super::store::RunStore;
use rarog_lang::plan::{Capture, Element, Expr, SelectionStrategy, Sequence, SequenceEvent};
use rarog_lang::value::Value;
use std::cell::{Cell, RefCell};

/// What conditions read of runs.
#[derive(Debug, Default)]
pub struct RunTraits {
    /// Columns of the last record of a slot.
    columns: Vec<(usize, usize)>,
    /// Slots of which the last record itself is read, or its time.
    records: Vec<usize>,
    /// Is the time of the last capture asked for?
    last_time: bool,
}

impl RunTraits {
    /// What the conditions of a sequence read; `None`: every run goes its own way.
    pub fn of(sequence: &Sequence) -> Option<RunTraits> {
        let has_hidden_slots = Automaton::hidden_slots(sequence) > 0;
        let forks = sequence.uses(SelectionStrategy::Any);
        // Other runs are found by the index, or end at the first record that is tried on them.
        let is_tried_often = sequence.has_loops() || sequence.events().any(|event| event.condition.is_some());
        if !is_tried_often || sequence.each || forks || has_hidden_slots {
            return None;
        }
        let traits = RefCell::new(RunTraits::default());
        let is_own = Cell::new(false);
        let elements = sequence.alternatives.iter().flatten().flat_map(Element::events);
        for event in elements.chain(&sequence.nots).chain(&sequence.untils) {
            // What is printed of a captured record is printed for each run.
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
        self.last_time |= event.within.is_some();
        let beyond = event.monotone.iter().map(|(_, column)| (event.slot as usize, *column as usize));
        self.columns.extend(beyond);
    }

    /// Takes up what an expression reads of a run; false: more than last records.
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

/// Is it the same value in the same form?
fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => a.to_bits() == b.to_bits(),
        (Value::Array(_) | Value::Map(_), _) => false,
        (a, b) => std::mem::discriminant(a) == std::mem::discriminant(b) && a == b,
    }
}

impl RunStore {
    /// A run that has captured a record in a slot follows the one before it, if the two take the same records from here on.
    pub fn follow(&mut self, run: u32, slot: usize, automaton: &Automaton) -> bool {
        let Some(traits) = &automaton.traits else { return false };
        let leader = self.runs.get(run).previous;
        let captured = self.runs.chains(run)[slot];
        // Most captures are further ones of a run that has found none to follow.
        if captured.first != captured.last {
            return false;
        }
        let ahead = &automaton.states[self.runs.get(run).state as usize].ahead;
        if leader == NONE || !self.is_alike(leader, run, traits, ahead) {
            return false;
        }
        let members: Vec<u32> = std::iter::once(run).chain(self.runs.followers(run)).collect();
        self.index.remove_all(run);
        self.runs.unlink(run);
        for &member in &members[1..] {
            self.settle(member, run, automaton);
        }
        for member in members {
            self.add_follower(member, leader, ahead);
        }
        true
    }

    fn is_alike(&self, leader: u32, run: u32, traits: &RunTraits, ahead: &[usize]) -> bool {
        let a = self.runs.get(leader);
        let b = self.runs.get(run);
        if a.state != b.state || a.filled != b.filled || a.key.is_some() || b.key.is_some() {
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
        // What the two have captured alike must be one chain from the later one's first record on.
        let joins = |&slot: &usize| same_record(slot) && of_b[slot].first == of_b[slot].last;
        // Where they differ, it is mostly in a value.
        traits.columns.iter().all(same_value)
            && (!traits.last_time || a.last == b.last)
            && ahead.iter().all(joins)
            && traits.records.iter().all(|slot| same_record(*slot))
    }

    /// A run that is in no list follows another one in the same state.
    pub fn add_follower(&mut self, run: u32, leader: u32, ahead: &[usize]) {
        for &slot in ahead {
            let chain = std::mem::replace(self.runs.chain_mut(run, slot), CaptureChain::EMPTY);
            let first = if chain.last == NONE { NONE } else { self.runs.chains(leader)[slot].last };
            let gone = self.buffer.release(slot, chain.last);
            *self.runs.chain_mut(run, slot) = CaptureChain { first, last: NONE };
            let partition = self.runs.get(run).partition;
            self.runs.partition_mut(partition).captured -= gone as u32;
        }
        self.link_follower(run, leader);
    }

    /// Puts a run behind the followers of another one.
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

    /// A follower gets all that the run that it follows has captured for it.
    fn settle(&mut self, run: u32, leader: u32, automaton: &Automaton) {
        let AutomatonState { ahead, .. } = &automaton.states[self.runs.get(run).state as usize];
        for &slot in ahead {
            let shared = self.runs.chains(leader)[slot];
            self.buffer.share(slot, shared.last);
            let chain = self.runs.chain_mut(run, slot);
            let first = if chain.first == NONE { shared.first } else { chain.first };
            *chain = CaptureChain { first, last: shared.last };
        }
        let (state, last, filled) = {
            let leader = self.runs.get(leader);
            (leader.state, leader.last, leader.filled)
        };
        let at = self.runs.get_mut(run);
        (at.state, at.last, at.filled) = (state, last, filled);
    }

    /// Ends a run that has followers: the first of them goes on in its place. Gives that, and the state in which it began to
    /// follow; `None`: it has no followers, and has not ended.
    pub fn hand_over(&mut self, leader: u32, automaton: &Automaton) -> Option<(u32, u32)> {
        let (run, last) = self.runs.get(leader).followers;
        if run == NONE {
            return None;
        }
        let since = self.runs.get(run).state;
        let next = self.runs.get(run).next;
        self.settle(run, leader, automaton);
        self.index.remove_all(leader);
        self.runs.replace(leader, run);
        self.runs.get_mut(run).followers = if next == NONE { (NONE, NONE) } else { (next, last) };
        self.runs.get_mut(leader).followers = (NONE, NONE);
        let partition = self.runs.get(run).partition;
        for &slot in &automaton.states[since as usize].ahead {
            // Nobody else has what the leader captured before.
            let from = self.runs.chains(leader)[slot].first;
            let to = self.runs.chains(run)[slot].first;
            let gone = self.buffer.trim(slot, from, to);
            self.runs.partition_mut(partition).captured -= gone as u32;
        }
        self.runs.free(leader, &mut self.buffer);
        Some((run, since))
    }

    /// Lets all followers of a run go.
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
