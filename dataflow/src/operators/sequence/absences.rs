//! Leading `not` steps: a match counts only if no such event of its key came within the time limit before its last event.
//!
//! A match can be emitted long after its last event, so each capture that comes too soon is marked in the run.

use super::detector::{IncomingRecord, SequenceDetector};
use super::saved::SavedSequence;
use crate::clock::{Outages, SavedClock, SavedWatermark};
use crate::interface::OperatorContext;
use crate::state::snapshot::{OperatorState, SnapshotWriter};
use crate::state::time::NEVER;

/// Returns the state with which a sequence replaces one whose state an edit drops at this watermark. Any event up to then
/// counts as one of a leading `not`.
pub fn without_history(dropped: &SavedWatermark) -> OperatorState {
    let mut state = SnapshotWriter::of_common();
    state.common(&Some(SavedClock::without_tolerance(SavedWatermark::at(NEVER), None, Outages::default())));
    state.common(&SavedSequence { history_lost: Some(dropped.highest_clock()), ..SavedSequence::default() });
    OperatorState::of(vec![state])
}

/// By alternative, the time of the latest event that matched one of its leading `not` steps.
pub type LatestAbsences = Vec<Option<i64>>;

impl SequenceDetector {
    /// Remembers the record for the alternatives whose leading `not` it matches.
    pub(super) fn note_absences(&mut self, incoming: &IncomingRecord) {
        let alternatives = &incoming.automaton.alternatives;
        for (index, alternative) in alternatives.iter().enumerate() {
            if alternative.absences.iter().any(|matcher| self.accepts(*matcher, None, incoming))
                && let Some(absences) = &mut self.absences
            {
                let latest = absences.touch(&incoming.batch.keys, incoming.row, incoming.time());
                latest.resize(alternatives.len(), None);
                latest[index] = Some(incoming.time());
            }
        }
    }

    /// Called after an edit of the time limit, which was `before`. Older events are forgotten, and may have occurred.
    pub(super) fn extend_absences(&mut self, before: i64, watermark: i64) {
        if self.absences.is_some() && self.automaton.within > Some(before) && watermark != NEVER {
            self.history_lost = self.history_lost.max(Some(watermark.saturating_sub(before).saturating_sub(1)));
        }
    }

    /// Marks the record that a run has just captured, if a match must not end with it.
    pub(super) fn mark_if_too_soon(&mut self, run: u32, slot: usize, incoming: &IncomingRecord) {
        let alternative = incoming.automaton.states[self.store.runs.get(run).state as usize].alternative;
        let latest =
            self.absences.as_ref().and_then(|of| *of.get(&incoming.batch.keys, incoming.row)?.get(alternative)?);
        let has_absences = !incoming.automaton.alternatives[alternative].absences.is_empty();
        let earliest = incoming.time().saturating_sub(incoming.automaton.within.unwrap_or(0));
        if latest
            .max(self.history_lost.filter(|_| has_absences))
            .zip(incoming.automaton.within)
            .is_some_and(|(at, within)| incoming.time().saturating_sub(at) <= within)
            || has_absences && self.gaps.overlap(earliest, incoming.time())
        {
            self.store.mark(run, slot, incoming, self.event);
        }
    }

    /// Returns whether an event that would cancel a run may be missing up to `time`, and counts such a run.
    #[inline]
    pub(super) fn is_void(&self, run: u32, time: i64, context: &OperatorContext) -> bool {
        if self.gaps.is_empty() {
            return false;
        }
        let run = self.store.runs.get(run);
        let is_void = !self.automaton.states[run.state as usize].guards.is_empty() && self.gaps.overlap(run.last, time);
        if is_void {
            context.voided();
        }
        is_void
    }

    pub(super) fn ends_too_soon(&self, run: u32) -> bool {
        let Some(slot) = self.automaton.absence_slot else { return false };
        let buffer = &self.store.buffer;
        let chains = self.store.runs.chains(run);
        let last = (0..self.automaton.slots).filter_map(|slot| buffer.event(slot, chains[slot].last)).max();
        self.store.events(run, slot).find(|event| Some(*event) <= last).is_some_and(|event| Some(event) == last)
    }
}
