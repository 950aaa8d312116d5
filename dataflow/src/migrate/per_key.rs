//! Operators with a clock for each key. The upper half of the version is one of seven layouts, and the lower half is the
//! version of the keys' operators.

use super::{StateMigration, bytes, is_known, operator, unknown, whole};
use crate::clock::SavedWatermark;
use crate::clock::history::KeyStart;
use crate::clock::keys::dating::Dating;
use crate::clock::keys::key_clock::{KeyClock, KeyPosition, Standing};
use crate::clock::keys::present::Present;
use crate::clock::keys::saved::{SavedFleet, SavedKeyClock, SavedKeyTimes};
use crate::interface::OperatorContext;
use crate::operators::watermark::per_key::KeyPast;
use crate::operators::watermark::per_key::saved::{ClockStorage, PerKeyEntry, SavedKeyOperator};
use crate::state::snapshot::{self, SnapshotError, StateParts, convert_entries};
use crate::state::spill::KeyFacts;
use crate::state::time::NEVER;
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

#[derive(Deserialize)]
enum KeyEntryOf050 {
    Operator(SavedKeyOperator),
    /// Source and hash of the key.
    ClockOf040(u32, u64, KeyClockOf040),
    StartedOperator(SavedKeyOperator, KeyStart),
    Clock(SavedKeyClock),
    OperatorWithPast(SavedKeyOperator, KeyPast),
    Spilled(u64, i64, KeyFacts, Option<KeyPast>),
    State(u64, StateParts),
}

#[derive(Deserialize)]
struct KeyClockOf040 {
    time: i64,
    silent_since: i64,
    offset: i64,
    is_heard: bool,
}

#[derive(Deserialize)]
struct FleetOf040 {
    present: i64,
    idle_elapsed: i64,
    source_clock: i64,
    keys: Vec<(u64, KeyClockOf040)>,
}

pub fn migration<'c>(
    version: u32,
    common: &[u8],
    context: &'c OperatorContext,
) -> Result<StateMigration<'c>, SnapshotError> {
    let layout = version >> LAYOUT_SHIFT;
    let keys = KeyConverter { version: version % (1 << LAYOUT_SHIFT), context };
    let storage = match layout {
        _ if !is_known(keys.version, &context.node().op) => return Err(unknown(version)),
        FULL_OF_0_4_0 | FULL_WITH_STARTS_OF_0_4_0 | FULL_WITH_PASTS | FULL => ClockStorage::Common,
        INCREMENTAL_OF_0_4_0 | INCREMENTAL_WITH_PASTS | INCREMENTAL => ClockStorage::Entries,
        _ => return Err(unknown(version)),
    };
    let times = if layout >= FULL_WITH_PASTS { whole(common)? } else { times_of_0_4_0(whole(common)?) };
    let common = bytes(&(storage, times));
    Ok(match layout {
        FULL_OF_0_4_0 => StateMigration::new(common, move |saved| keys.operator(saved, None)),
        FULL_WITH_STARTS_OF_0_4_0 => {
            StateMigration::new(common, move |(saved, start): (_, Option<_>)| keys.operator(saved, start.map(past)))
        }
        FULL_WITH_PASTS => StateMigration::new(common, move |(saved, past)| keys.operator(saved, past)),
        _ => StateMigration::new(common, move |entry| keys.entry(entry)),
    })
}

/// Version 4 has today's layout, around the operators of that version.
pub fn without_causes<'c>(common: &[u8], context: &'c OperatorContext) -> StateMigration<'c> {
    let keys = KeyConverter { version: super::WITHOUT_CAUSES, context };
    StateMigration::new(common.to_vec(), move |entry: PerKeyEntry<KeyPast>| match entry {
        PerKeyEntry::Operator(saved, past) => keys.operator(saved, past),
        PerKeyEntry::State(hash, parts) => Ok(PerKeyEntry::State(hash, keys.parts(parts)?)),
        PerKeyEntry::Clock(_) | PerKeyEntry::Spilled(..) => Ok(entry),
    })
}

struct KeyConverter<'c> {
    /// That of the keys' operators.
    version: u32,
    context: &'c OperatorContext,
}

impl KeyConverter<'_> {
    fn entry(&self, entry: KeyEntryOf050) -> Result<PerKeyEntry<KeyPast>, SnapshotError> {
        match entry {
            KeyEntryOf050::Operator(saved) => self.operator(saved, None),
            KeyEntryOf050::StartedOperator(saved, start) => self.operator(saved, Some(past(start))),
            KeyEntryOf050::OperatorWithPast(saved, past) => self.operator(saved, Some(past)),
            KeyEntryOf050::ClockOf040(source, key, clock) => {
                Ok(PerKeyEntry::Clock(SavedKeyClock { clock: 0, source, key, state: key_clock(clock) }))
            }
            KeyEntryOf050::Clock(clock) => Ok(PerKeyEntry::Clock(clock)),
            KeyEntryOf050::Spilled(hash, watermark, facts, past) => {
                Ok(PerKeyEntry::Spilled(hash, watermark, facts, past))
            }
            KeyEntryOf050::State(hash, parts) => Ok(PerKeyEntry::State(hash, self.parts(parts)?)),
        }
    }

    fn operator(&self, saved: SavedKeyOperator, past: Option<KeyPast>) -> Result<PerKeyEntry<KeyPast>, SnapshotError> {
        let (hash, watermark, parts) = saved;
        let parts = parts.map(|parts| self.parts(parts)).transpose()?;
        Ok(PerKeyEntry::Operator((hash, watermark, parts), past))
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

fn past(start: KeyStart) -> KeyPast {
    KeyPast { start: Some(start), ..KeyPast::default() }
}

fn key_clock(clock: KeyClockOf040) -> KeyClock {
    let KeyClockOf040 { time, silent_since, offset, is_heard } = clock;
    let standing = if is_heard { Standing::Heard } else { Standing::Unheard };
    let position = KeyPosition { time, silent_since, arrived: NEVER, standing };
    KeyClock { position, offset, least_offset: offset, dating: Dating::Final, change: None }
}

fn times_of_0_4_0(sources: Vec<FleetOf040>) -> SavedKeyTimes {
    let fleet = |FleetOf040 { present, idle_elapsed, source_clock, keys }| SavedFleet {
        present: if present < NEVER / 2 {
            Present::default()
        } else {
            Present::resumed(present.saturating_add(idle_elapsed), idle_elapsed, source_clock)
        },
        keys: keys.into_iter().map(|(key, clock)| (key, key_clock(clock))).collect(),
    };
    SavedKeyTimes { fleets: vec![sources.into_iter().map(fleet).collect()], connected_since: None }
}
