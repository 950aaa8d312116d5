//! Converts the state of an alarm that gets or loses its default per-key clocks, in another kind of run or by an edit.
//!
//! Both forms have the same entries in the same bins. With clocks, each is wrapped with the clock of its key.

use super::AlarmSlot;
use super::checks::SavedChecks;
use crate::clock::keys::{FileTime, Listening};
use crate::clock::{SavedClock, SavedWatermark};
use crate::interface::{OperatorContext, Postponement};
use crate::operators::watermark::per_key::key::{ClockedState, KeyPast};
use crate::operators::watermark::per_key::saved::{PerKeyEntry, SavedOperatorTime};
use crate::operators::window::rows::WindowColumns;
use crate::state::gaps::Gaps;
use crate::state::key::SavedKey;
use crate::state::snapshot::{self, SnapshotError, SnapshotReader, bin, hash_values};
use crate::state::time::{FOREVER, NEVER};
use rarog_plan::plan::Op;
use serde::Serialize;

/// Its columns, its last event and the end of its history.
type CommonPart = (WindowColumns, i64, Option<i64>);

fn bytes(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot::write(&mut bytes, value);
    bytes
}

/// Reads a state with a single watermark. The clock of each key continues from that, so its timers keep what they have left.
pub fn with_key_clocks(
    from: &SnapshotReader<'_>,
    clock: &SavedClock,
    context: &OperatorContext,
    restore: impl FnOnce(&SnapshotReader<'_>) -> Result<(), SnapshotError>,
) -> Result<(), SnapshotError> {
    let op = &context.node().op;
    let silent = if let Op::Alarm(alarm) = op { alarm.silent } else { None };
    let (columns, last_event, history_end): CommonPart = from.common()?;
    let watermark = if clock.watermark.now() == FOREVER { last_event } else { clock.watermark.now() };
    let (gaps, outages) = clock.past();
    let interruptions = gaps.with(None).with_outages(outages.clone());
    let horizon = Gaps::horizon(op).unwrap_or(0);
    let start = watermark.saturating_sub(horizon);
    let is_interrupted = interruptions.silence_deadline(start, horizon) != start.checked_add(horizon);
    let convert = |entry: &mut &[u8], into: &mut Vec<u8>| {
        let (key, mut slot, checks): (SavedKey, AlarmSlot, SavedChecks) = snapshot::take(entry)?;
        let time = watermark.max(slot.alarm.now);
        // Listening does not count outages, so those of the past have to be in the deadline.
        if let Some((last, silent)) = slot.alarm.last_record.zip(silent)
            && let Some(deadline) = interruptions.silence_deadline(last, silent)
            && let Some(listened) = interruptions.listened_deadline(last, silent)
        {
            slot.alarm.postpone_silence(Postponement::By(deadline.saturating_sub(listened)));
        }
        let mut state = ClockedState::at_time(time, time);
        if is_interrupted {
            state.past = Some(Box::new(KeyPast { gaps: gaps.clone(), outages: outages.clone(), ..KeyPast::default() }));
        }
        let hash = hash_values(&key.key);
        let common = bytes(&(SavedWatermark::at(time), &columns, time, history_end));
        let parts = vec![(None, common), (Some(bin(hash)), bytes(&(key, slot, checks)))];
        snapshot::write(into, &PerKeyEntry::Resident(hash, state, Some(parts)));
        Ok(())
    };
    let common = SavedOperatorTime { listening: Listening::new(0), file: FileTime::default(), columns: Vec::new() };
    from.converting(&bytes(&common), &convert, restore)
}

/// Reads a state with per-key clocks. The watermark begins with the next record.
pub fn with_single_watermark(
    from: &SnapshotReader<'_>,
    restore: impl FnOnce(&SnapshotReader<'_>) -> Result<(), SnapshotError>,
) -> Result<(), SnapshotError> {
    let SavedOperatorTime { columns, .. } = from.common()?;
    let common: CommonPart = (columns.into_iter().next().ok_or(SnapshotError::Damaged)?, NEVER, Some(NEVER));
    let convert = |entry: &mut &[u8], into: &mut Vec<u8>| {
        let entry: PerKeyEntry<ClockedState> = snapshot::take(entry)?;
        for (bin, entries) in entry.into_operator().into_iter().flatten() {
            if bin.is_some() {
                into.extend(entries);
            }
        }
        Ok(())
    };
    from.converting(&bytes(&common), &convert, restore)
}
