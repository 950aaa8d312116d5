//! Keeps the operators of most keys serialized, because an instance takes kilobytes even for a tiny state.
//!
//! Invariant: parking is a snapshot and a restore, so it does not affect results.

use super::PerKey;
use super::key::KeyOperator;
use crate::clock::SavedWatermark;
use crate::interface::{Operator, OperatorContext};
use crate::operators::alarm::Alarms;
use crate::operators::build::build_operator;
use crate::state::gaps::Gaps;
use crate::state::heap_size::heap_size;
use crate::state::snapshot::{OperatorState, SnapshotError, SnapshotReader, SnapshotWriter, StateParts};
use crate::state::spill::KeyFacts;
use crate::state::time::RestoredClock;
use rarog_plan::plan::Op;

/// Beyond this many instances, the oldest is parked.
const MAX_INSTANCES: usize = 8192;
/// A larger state keeps its instance, because restoring it would cost more than a record should.
const MAX_PARKED_BYTES: usize = 4096;

/// Returns the typical memory of an instance without state.
pub fn instance_bytes(op: &Op) -> usize {
    if let Op::Alarm(_) = op { size_of::<Alarms>() } else { 4096 }
}

pub struct ParkedOperator {
    pub parts: StateParts,
    pub facts: KeyFacts,
}

heap_size!(ParkedOperator { parts });

/// Serializes the operator of one key, after its watermark.
pub fn parts(
    operator: &mut dyn Operator,
    watermark: i64,
    into: &mut SnapshotWriter,
    context: &OperatorContext,
) -> StateParts {
    into.common(&SavedWatermark::at(watermark));
    operator.snapshot(into, context);
    into.take_parts()
}

/// Builds an operator with the state of one key. `state` has no parts.
pub fn restored(
    mut state: OperatorState,
    parts: StateParts,
    context: &OperatorContext,
) -> Result<Box<dyn Operator + Send>, SnapshotError> {
    for (bin, bytes) in parts {
        state.add_part(bin, bytes)?;
    }
    let mut from = SnapshotReader::new(&state, 0, 1);
    let watermark = from.take_front::<SavedWatermark>()?.now();
    let clock = RestoredClock { watermark, records: watermark, gaps: Gaps::EMPTY };
    let mut operator = build_operator(context).map_err(SnapshotError::Incompatible)?;
    operator.restore(&from.with_clock(&clock), context)?;
    Ok(operator)
}

/// Returns the instance of a parked operator, or fails the pipeline.
pub fn unparked(parts: StateParts, context: &OperatorContext) -> Option<Box<dyn Operator + Send>> {
    let fail = |error| context.shared.fail(format!("stream {}: a key cannot be restored: {error}", context.stream()));
    restored(OperatorState::default(), parts, context).map_err(fail).ok()
}

impl KeyOperator {
    pub(super) fn unpark(&mut self, context: &OperatorContext) {
        if let Some(parked) = self.parked.take() {
            self.operator = unparked(parked.parts, context);
        }
    }
}

impl PerKey {
    /// Estimates the memory of the instances that are not parked.
    pub(super) fn bytes_of_instances(&mut self) -> usize {
        let keys = self.held.len();
        let samples = keys.min(MAX_INSTANCES / 8);
        let mut bytes = 0;
        for sample in 0..samples {
            let key = &mut self.held[sample * keys / samples];
            for operator in key.operator.iter_mut().chain(key.preview.as_mut().map(|preview| &mut preview.operator)) {
                bytes += self.instance_bytes + operator.footprint().resident as usize;
            }
        }
        bytes * keys / samples.max(1)
    }

    /// Registers the instance of the key at `place`, and parks another if there are too many.
    pub(super) fn limit_instances(&mut self, place: usize, context: &OperatorContext) {
        let Some((key, key_operator)) = self.held.get_index_mut(place) else { return };
        // A trace refers to the runs of an instance, and that of an alarm is small.
        let may_park = context.tracer().is_none() && !matches!(context.node().op, Op::Alarm(_));
        if !may_park || key_operator.operator.is_none() || std::mem::replace(&mut key_operator.is_queued, true) {
            return;
        }
        self.instances.push_back(*key);
        if self.instances.len() <= MAX_INSTANCES {
            return;
        }
        let Some(oldest) = self.instances.pop_front().and_then(|key| self.held.get_mut(&key)) else { return };
        oldest.is_queued = false;
        let Some((facts, operator)) = oldest.facts().zip(oldest.operator.as_mut()) else { return };
        let writer = self.writer.get_or_insert_default();
        let mut parts = parts(&mut **operator, oldest.state.watermark, writer, context);
        if parts.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > MAX_PARKED_BYTES {
            // It is not tried again.
            oldest.is_queued = true;
            return;
        }
        parts.shrink_to_fit();
        oldest.parked = Some(Box::new(ParkedOperator { parts, facts }));
        oldest.preview = None;
        oldest.operator = None;
    }
}
