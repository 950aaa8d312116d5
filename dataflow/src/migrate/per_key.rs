//! Operators with a clock for each key. Up to 0.5.0, the upper half of the version is one of seven layouts, and the lower half is the
//! version of the keys' operators.

use super::{StateMigration, bytes, is_known, key_clocks, operator, unknown};
use crate::clock::SavedWatermark;
use crate::clock::history::KeyStart;
use crate::interface::OperatorContext;
use crate::state::gaps::RecordedGaps;
use crate::state::snapshot::{self, SnapshotError, StateParts, convert_entries};
use crate::state::spill::KeyFacts;
use serde::Deserialize;

const LAYOUT_SHIFT: u32 = 16;
/// Has bare operators.
const FULL_OF_0_4_0: u32 = 1;
const INCREMENTAL_OF_0_4_0: u32 = 2;
/// Has bare operators, each with its start.
const FULL_WITH_STARTS_OF_0_4_0: u32 = 3;
/// Has bare operators, each with its past.
const FULL_WITH_PASTS: u32 = 4;
const INCREMENTAL_WITH_PASTS: u32 = 5;
const FULL: u32 = 6;
const INCREMENTAL: u32 = 7;

/// The hash of a key, its watermark, and the state of its operator.
type KeyOperatorOfV6 = (u64, i64, Option<StateParts>);
/// Its start, its epoch and its gaps.
pub type KeyPastOfV6 = (Option<KeyStart>, u32, RecordedGaps);
/// The clock, source and hash of a key, its position, its two offsets, its dating and its change of offset.
type KeyClockOfV6 = (u32, u32, u64, ([i64; 3], u32), [i64; 2], u32, Option<OffsetChangeOfV6>);

#[derive(Deserialize)]
#[expect(dead_code, reason = "it is only skipped")]
pub enum OffsetChangeOfV6 {
    Leap([i64; 3], u8, u32),
    Lag([i64; 4], u8, [i64; 2]),
    Back([i64; 4], u8, [i64; 2]),
}

#[derive(Deserialize)]
pub enum PerKeyEntryOfV6 {
    Operator(KeyOperatorOfV6, Option<KeyPastOfV6>),
    Clock(#[expect(dead_code, reason = "it is only skipped")] KeyClockOfV6),
    Spilled(u64, i64, KeyFacts, Option<KeyPastOfV6>),
    State(u64, StateParts),
}

#[derive(Deserialize)]
enum KeyEntryOf050 {
    Operator(KeyOperatorOfV6),
    /// Its source, its hash, three times, and whether it was heard.
    ClockOf040(u32, u64, [i64; 3], #[expect(dead_code, reason = "it is only skipped")] bool),
    StartedOperator(KeyOperatorOfV6, KeyStart),
    Clock(KeyClockOfV6),
    OperatorWithPast(KeyOperatorOfV6, KeyPastOfV6),
    Spilled(u64, i64, KeyFacts, Option<KeyPastOfV6>),
    State(u64, StateParts),
}

pub fn migration(version: u32, context: &OperatorContext) -> Result<StateMigration<'_>, SnapshotError> {
    let keys = KeyConverter { version: version % (1 << LAYOUT_SHIFT), context };
    Ok(match version >> LAYOUT_SHIFT {
        _ if !is_known(keys.version, &context.node().op) => return Err(unknown(version)),
        FULL_OF_0_4_0 => key_clocks::migration(context, move |saved| keys.operator(saved, None)),
        FULL_WITH_STARTS_OF_0_4_0 => {
            key_clocks::migration(context, move |(saved, start): (_, Option<_>)| keys.operator(saved, start.map(past)))
        }
        FULL_WITH_PASTS => key_clocks::migration(context, move |(saved, past)| keys.operator(saved, past)),
        INCREMENTAL_OF_0_4_0 | INCREMENTAL_WITH_PASTS | FULL | INCREMENTAL => {
            key_clocks::migration(context, move |entry| keys.entry(entry))
        }
        _ => return Err(unknown(version)),
    })
}

/// Version 4 has the layout of version 6, around the operators of that version.
pub fn without_causes(context: &OperatorContext) -> StateMigration<'_> {
    let keys = KeyConverter { version: super::WITHOUT_CAUSES, context };
    key_clocks::migration(context, move |entry| match entry {
        PerKeyEntryOfV6::Operator(saved, past) => keys.operator(saved, past),
        PerKeyEntryOfV6::State(hash, parts) => Ok(PerKeyEntryOfV6::State(hash, keys.parts(parts)?)),
        PerKeyEntryOfV6::Clock(_) | PerKeyEntryOfV6::Spilled(..) => Ok(entry),
    })
}

struct KeyConverter<'c> {
    /// That of the keys' operators.
    version: u32,
    context: &'c OperatorContext,
}

impl KeyConverter<'_> {
    fn entry(&self, entry: KeyEntryOf050) -> Result<PerKeyEntryOfV6, SnapshotError> {
        match entry {
            KeyEntryOf050::Operator(saved) => self.operator(saved, None),
            KeyEntryOf050::StartedOperator(saved, start) => self.operator(saved, Some(past(start))),
            KeyEntryOf050::OperatorWithPast(saved, past) => self.operator(saved, Some(past)),
            KeyEntryOf050::ClockOf040(source, key, times, _) => {
                Ok(PerKeyEntryOfV6::Clock((0, source, key, (times, 0), [0; 2], 0, None)))
            }
            KeyEntryOf050::Clock(clock) => Ok(PerKeyEntryOfV6::Clock(clock)),
            KeyEntryOf050::Spilled(hash, watermark, facts, past) => {
                Ok(PerKeyEntryOfV6::Spilled(hash, watermark, facts, past))
            }
            KeyEntryOf050::State(hash, parts) => Ok(PerKeyEntryOfV6::State(hash, self.parts(parts)?)),
        }
    }

    fn operator(&self, saved: KeyOperatorOfV6, past: Option<KeyPastOfV6>) -> Result<PerKeyEntryOfV6, SnapshotError> {
        let (hash, watermark, parts) = saved;
        let parts = parts.map(|parts| self.parts(parts)).transpose()?;
        Ok(PerKeyEntryOfV6::Operator((hash, watermark, parts), past))
    }

    /// Converts the state of one key's operator. Its common part comes first, and begins with the key's watermark.
    fn parts(&self, mut parts: StateParts) -> Result<StateParts, SnapshotError> {
        let [(None, common), bins @ ..] = &mut parts[..] else { return Err(SnapshotError::Damaged) };
        let mut rest = &common[..];
        let watermark: SavedWatermark = snapshot::take(&mut rest)?;
        let migration = operator(self.version, rest, self.context)?;
        *common = [bytes(&watermark), migration.common].concat();
        if let Some(conversion) = migration.entries {
            for (_, entries) in bins {
                *entries = convert_entries(entries, &conversion)?;
            }
        }
        Ok(parts)
    }
}

fn past(start: KeyStart) -> KeyPastOfV6 {
    (Some(start), 0, RecordedGaps::default())
}
