//! Records without a timestamp that waited at a broker (ADR 17).
//!
//! They carry their arrival time, but were sent at an unknown earlier time. A run that reaches its deadline therefore
//! emits no match if such a record, still queued with a later time, fits one of its guards.

use super::automaton::Automaton;
use super::detector::{IncomingRecord, SequenceDetector, arrival_of};
use super::record_queue::EventBatch;
use crate::clock::Progress;
use crate::state::heap_size::heap_size;
use foldhash::fast::FixedState;
use rarog_columns::key_hash::hash_values;
use std::collections::{BTreeSet, HashMap};

/// A guard, the hash of a key, and the hash of the values that the guard's equalities compare (0 if it has none).
type GuardedValues = (usize, u64, u64);

#[derive(Default)]
pub struct WaitedRecords {
    /// The arrival times of the chunks that waited. They identify the records, even after an upstream buffer.
    arrivals: BTreeSet<i64>,
    /// Copies of the records that a guard may match.
    batches: Vec<EventBatch>,
    /// The batch and row of each.
    index: HashMap<GuardedValues, Vec<(usize, usize)>, FixedState>,
}

heap_size!(WaitedRecords { arrivals, batches, index });

impl WaitedRecords {
    /// Marks the records with this time as having waited.
    pub fn mark(&mut self, arrival: i64) {
        self.arrivals.insert(arrival);
    }

    pub fn is_marked(&self, time: i64) -> bool {
        self.arrivals.contains(&time)
    }

    /// Keeps the marked records of a batch.
    pub fn add(&mut self, batch: &EventBatch, automaton: &Automaton) {
        if self.arrivals.is_empty() || !automaton.ends_at_deadline {
            return;
        }
        let ends_by_time = automaton.states.iter().filter(|state| state.reports || state.wait.is_some());
        let guards = ends_by_time.flat_map(|state| &state.guards);
        let guards: BTreeSet<usize> = guards.copied().filter(|of| automaton.matchers[*of].port == batch.port).collect();
        let mut rows = Vec::new();
        for row in (0..batch.rows.len()).filter(|row| self.arrivals.contains(&batch.rows.time[*row])) {
            let mut passed = guards.iter().filter(|of| automaton.matchers[**of].bit & batch.masks[row] != 0).peekable();
            let place = (self.batches.len(), rows.len());
            rows.extend(passed.peek().map(|_| row as u32));
            for &guard in passed {
                let values =
                    automaton.matchers[guard].lookups.first().map_or(0, |of| batch.probes[of.probe].hashes[row]);
                self.index.entry((guard, batch.keys.hashes[row], values)).or_default().push(place);
            }
        }
        self.batches.extend((!rows.is_empty()).then(|| batch.take(&rows)));
    }

    /// Frees everything once the watermark `w` has reached the last record.
    pub fn pass(&mut self, w: i64) {
        if self.arrivals.last().is_some_and(|last| *last <= w) {
            *self = WaitedRecords::default();
        }
    }
}

impl SequenceDetector {
    /// Returns whether a record that waited cancels a run at its deadline.
    #[inline]
    pub(super) fn is_cancelled(&mut self, run: u32, deadline: i64, progress: &Progress) -> bool {
        if self.waited.batches.is_empty() {
            return false;
        }
        let automaton = self.automaton.clone();
        let guards = &automaton.states[self.store.runs.get(run).state as usize].guards;
        guards.iter().any(|guard| self.has_waited(*guard, run, deadline, progress))
    }

    /// Returns whether a record that waited, and arrived after the run began, fits a guard.
    #[cold]
    fn has_waited(&mut self, guard: usize, run: u32, deadline: i64, progress: &Progress) -> bool {
        let SequenceDetector { automaton, store, interpreter, waited, .. } = self;
        let automaton = &**automaton;
        let at = store.runs.get(run);
        let matcher = &automaton.matchers[guard];
        let values = matcher
            .lookups
            .first()
            .map_or(Some(0), |of| store.values(run, &automaton.signatures[of.signature], interpreter));
        let key = hash_values(&store.runs.partition(at.partition).key);
        let Some(places) = values.and_then(|values| waited.index.get(&(guard, key, values))) else { return false };
        places.iter().rev().any(|&(batch, row)| {
            let incoming = IncomingRecord { automaton, batch: &waited.batches[batch], row, progress, own: 0 };
            let view = store.view(Some(run), &incoming);
            incoming.time() > deadline
                && arrival_of(&incoming) > at.began
                && store.runs.find(&incoming.batch.keys, row) == Some(at.partition)
                && matcher.recheck.as_ref().is_none_or(|filter| interpreter.holds(filter, &view))
                && matcher.predicate.holds(&view, interpreter)
        })
    }
}
