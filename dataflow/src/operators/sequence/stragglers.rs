//! Records that arrive behind the time of other keys. They are taken at once, unless their own key has moved on.
//!
//! Invariant: a run captures records in the order of their times, and none after its deadline.

use super::detector::{IncomingRecord, SequenceDetector};
use super::runs::Run;
use crate::interface::OperatorContext;
use rarog_plan::plan::{OrderKey, StepWait};

impl SequenceDetector {
    /// Returns whether a straggler is late, when the runs before `watermark` have expired.
    pub(super) fn is_late(&mut self, incoming: &IncomingRecord, watermark: i64) -> bool {
        if let Some(trends) = &self.trends {
            return trends.is_late(incoming, watermark);
        }
        let time = incoming.time();
        let has_passed = |duration: i64| time.saturating_add(duration) < watermark;
        if incoming.automaton.within.is_some_and(has_passed)
            || time < watermark && !incoming.automaton.only_captures && started_waits(incoming).any(has_passed)
        {
            return true;
        }
        let absences = self.absences.as_ref().and_then(|absences| absences.get(&incoming.batch.keys, incoming.row));
        if absences.is_some_and(|latest| latest.iter().any(|latest| *latest > Some(time))) {
            return true;
        }
        let Some(partition) = self.store.runs.find(&incoming.batch.keys, incoming.row) else { return false };
        if self.order_key == Some(OrderKey::Equalities) {
            self.find_own_runs(partition, incoming, |run| run.last > time);
            return !self.touched.is_empty();
        }
        self.store.runs.has_record_after(partition, time)
    }

    /// Ends the runs of a record's key whose deadline it has passed, although the watermark has not.
    pub(super) fn expire_own_runs(&mut self, incoming: &IncomingRecord, context: &OperatorContext) {
        let Some(within) = incoming.automaton.within else { return };
        let has_expired = |run: &Run| run.start.saturating_add(within) < incoming.time();
        while let Some(partition) = self.store.runs.find(&incoming.batch.keys, incoming.row) {
            if self.order_key == Some(OrderKey::Equalities) {
                self.find_own_runs(partition, incoming, has_expired);
            } else {
                let runs = &self.store.runs;
                // A fork is younger than the runs that began after its original.
                let candidates = runs
                    .of_partition(partition)
                    .take(if incoming.automaton.forks || incoming.automaton.retries { usize::MAX } else { 1 });
                self.touched.clear();
                self.touched.extend(candidates.filter(|run| has_expired(runs.get(*run))));
            }
            if self.touched.is_empty() {
                return;
            }
            let runs = &self.store.runs;
            for (run, generation) in Vec::from_iter(self.touched.iter().map(|run| (*run, runs.get(*run).generation))) {
                // A match can end other runs.
                if self.store.runs.is(run, generation) {
                    let deadline = self.store.runs.get(run).start.saturating_add(within);
                    self.end_at_deadline(run, deadline, incoming.progress, context);
                }
            }
        }
    }

    /// Finds the runs that satisfy a condition, and have a step that accepts the record.
    fn find_own_runs(&mut self, partition: u32, incoming: &IncomingRecord, condition: impl Fn(&Run) -> bool) {
        self.find_affected_runs(partition, incoming);
        let mut touched = std::mem::take(&mut self.touched);
        touched.retain(|&run| {
            let state = &incoming.automaton.states[self.store.runs.get(run).state as usize];
            let watched = state.guards.iter().copied().chain(state.switches.iter().map(|(matcher, _)| *matcher));
            let mut matchers = watched.chain(state.candidates.iter().map(|candidate| candidate.matcher));
            condition(self.store.runs.get(run)) && matchers.any(|matcher| self.accepts(matcher, Some(run), incoming))
        });
        self.touched = touched;
    }
}

/// Returns the durations of the absences that a record may start.
fn started_waits<'a>(incoming: &'a IncomingRecord) -> impl Iterator<Item = i64> + 'a {
    let automaton = incoming.automaton;
    let moves = automaton.states.iter().flat_map(|state| {
        let captures = state.candidates.iter().filter_map(|candidate| Some((candidate.matcher, candidate.step.next?)));
        captures.chain(state.switches.iter().map(|(matcher, switch)| (*matcher, switch.next)))
    });
    moves
        .filter(|(matcher, _)| incoming.passes(&automaton.matchers[*matcher]))
        .filter_map(|(_, next)| automaton.states[next as usize].wait)
        .map(|StepWait { duration, .. }| duration)
}
