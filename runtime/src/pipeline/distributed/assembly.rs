//! Merges the positions and shared states of all members into one checkpoint. Pure.
//!
//! Invariant: a checkpoint is complete only with the position and the state of every member.

use crate::checkpoint::{CompletedState, LivePosition, SeenMessages, StoredParts};
use crate::intake::units::{InputUnits, UnitReader};
use rarog_dataflow::batch::outage::Outage;
use std::collections::BTreeMap;

/// The part of a checkpoint that one member contributes.
pub enum CheckpointPart {
    Position(Box<LivePosition>, Vec<SeenMessages>),
    State(Box<CompletedState>),
}

#[derive(Default)]
struct IncompleteCheckpoint {
    /// Keyed by member index.
    positions: BTreeMap<usize, (LivePosition, Vec<SeenMessages>)>,
    states: BTreeMap<usize, CompletedState>,
}

/// The checkpoints that have begun and are not complete, by chunk.
#[derive(Default)]
pub struct CheckpointAssembly(BTreeMap<u64, IncompleteCheckpoint>);

impl CheckpointAssembly {
    pub fn begin(&mut self, chunk: u64) {
        self.0.insert(chunk, IncompleteCheckpoint::default());
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the state of some member has yet to arrive.
    pub fn lacks_states(&self, units: &InputUnits) -> bool {
        self.0.values().any(|known| known.states.len() < units.members)
    }

    /// Adds a part, and returns the checkpoint if that completes it.
    pub fn add(
        &mut self,
        chunk: u64,
        member: usize,
        part: CheckpointPart,
        units: &InputUnits,
    ) -> Option<(LivePosition, CompletedState)> {
        let known = self.0.get_mut(&chunk)?;
        match part {
            CheckpointPart::Position(position, seen) => _ = known.positions.insert(member, (*position, seen)),
            CheckpointPart::State(state) => _ = known.states.insert(member, *state),
        }
        if known.positions.len() < units.members || known.states.len() < units.members {
            return None;
        }
        let IncompleteCheckpoint { mut positions, mut states } = self.0.remove(&chunk)?;
        let (mut position, seen) = positions.remove(&0)?;
        let mut state = states.remove(&0)?;
        state.seen = seen;
        for (member, (of_member, seen)) in positions {
            merge_position(&mut position, of_member, member, units);
            state.seen.resize(units.endpoints.len(), SeenMessages::default());
            let own = state.seen.iter_mut().zip(seen).zip(&units.endpoints);
            for ((known, seen), _) in own.filter(|(_, reader)| **reader == UnitReader::One(member)) {
                *known = seen;
            }
        }
        for CompletedState { states, pause, sinks, parts, .. } in states.into_values() {
            state.parts = state.parts.zip(parts).map(|(known, part)| {
                known.and_then(|known| Ok(StoredParts { bytes: known.bytes + part?.bytes, ..known }))
            });
            state.sinks.extend(sinks);
            state.pause = state.pause.with(pause);
            for (node, part) in states {
                state.states.entry(node).or_default().merge(part);
            }
        }
        Some((position, state))
    }
}

fn merge_position(all: &mut LivePosition, part: LivePosition, member: usize, units: &InputUnits) {
    for ((known, source), reader) in all.sources.iter_mut().zip(part.sources).zip(&units.sources) {
        match reader {
            UnitReader::One(reader) if *reader == member => *known = source,
            UnitReader::One(_) => {}
            UnitReader::All => {
                if source.clock > known.clock {
                    (known.clock, known.is_untimed) = (source.clock, source.is_untimed);
                    known.is_best_effort = source.is_best_effort;
                }
                (known.time, known.silent_since) =
                    (known.time.max(source.time), known.silent_since.max(source.silent_since));
                known.outage = known.outage.into_iter().chain(source.outage).reduce(Outage::union);
                known.files.extend(source.files);
            }
        }
    }
    for (name, positions) in part.partitions {
        all.partitions.entry(name).or_default().extend(positions);
    }
}
