//! Converts the operator states of earlier releases while they are read. Operators know only [`STATE_VERSION`].
//!
//! Up to 0.5.0, each operator numbered its own versions from 1 to 3. Version 4 lacks the causes of held records. Up to
//! version 5 a clock has no tolerance, and up to version 6 per-key clocks have a fleet time. The common part of a state is converted at once, and
//! its entries a bin or a batch at a time, so a state that exceeds the memory stays on disk. Each file has copies of the
//! types that have changed; the data in `tests/stored` pins the others.
//!
//! Invariant: entries of two versions are never mixed. An operator whose entries are converted rewrites its spilled keys
//! and begins a new chain. Any other continues with both.

mod alarm;
mod join;
mod key_clocks;
mod per_key;
mod remember;
mod sequence;
mod waiting_records;
mod window;
mod without_causes;

use crate::batch::{Origin, RowTag};
use crate::clock::{Outages, SavedClock, SavedWatermark};
use crate::interface::OperatorContext;
use crate::operators::keyed::spilling::{dependencies, fingerprint};
use crate::state::snapshot::{self, EntryConversion, OperatorState, STATE_VERSION, SnapshotError, SnapshotReader};
use crate::state::spill::{BinSet, SortedRun, SpilledPart, SpilledState};
use rarog_columns::key_hash::hash_bytes;
use rarog_plan::plan::{Op, Window};
use serde::Serialize;
use serde::de::DeserializeOwned;

const WITHOUT_CAUSES: u32 = 4;
const WITHOUT_TOLERANCE: u32 = 5;
const WITH_FLEET_TIME: u32 = 6;

/// Ends a common part that has [`Outages`] and their length at its end. Neither a varint nor a text has these bytes.
const TRAILER_MARK: [u8; 12] = [0xff; 12];

/// What differs between a stored state and its current version.
struct StateMigration<'c> {
    common: Vec<u8>,
    /// `None` if the entries are unchanged.
    entries: Option<Box<EntryConversion<'c>>>,
}

impl<'c> StateMigration<'c> {
    fn of_common(common: Vec<u8>) -> StateMigration<'c> {
        StateMigration { common, entries: None }
    }

    fn new<Old: DeserializeOwned, New: Serialize>(
        common: Vec<u8>,
        convert: impl Fn(Old) -> Result<New, SnapshotError> + 'c,
    ) -> StateMigration<'c> {
        let conversion = move |entry: &mut &[u8], into: &mut Vec<u8>| {
            snapshot::write(into, &convert(snapshot::take(entry)?)?);
            Ok(())
        };
        StateMigration { common, entries: Some(Box::new(conversion)) }
    }
}

/// Calls `restore` with a reader of the current version.
pub(crate) fn read(
    from: &SnapshotReader<'_>,
    context: &OperatorContext,
    restore: impl FnOnce(&SnapshotReader<'_>) -> Result<(), SnapshotError>,
) -> Result<(), SnapshotError> {
    let version = from.version();
    if version == STATE_VERSION {
        return restore(from);
    }
    let has_key_clocks = context.plan().declared_key_clock(context.node).is_some();
    if let WITHOUT_CAUSES..=WITH_FLEET_TIME = version {
        let mut common = from.common_bytes();
        let clock = match version {
            WITH_FLEET_TIME => snapshot::take(&mut common)?,
            _ => take_clock_without_tolerance(&mut common)?,
        };
        let migration = match version {
            WITHOUT_CAUSES if has_key_clocks => per_key::without_causes(context),
            _ if has_key_clocks => key_clocks::migration(context, Ok),
            WITHOUT_TOLERANCE | WITH_FLEET_TIME => StateMigration::of_common(common.to_vec()),
            _ => operator(version, common, context)?,
        };
        return restore_migrated(from, clock, migration, context, restore);
    }
    if !has_key_clocks && !is_known(version, &context.node().op) {
        return Err(unknown(version));
    }
    let mut common = from.common_bytes();
    let (clock, migration) = if has_key_clocks {
        (None, per_key::migration(version, context)?)
    } else {
        (take_clock(&mut common, &context.node().op)?, operator(version, common, context)?)
    };
    restore_migrated(from, clock, migration, context, restore)
}

fn restore_migrated(
    from: &SnapshotReader<'_>,
    clock: Option<SavedClock>,
    migration: StateMigration<'_>,
    context: &OperatorContext,
    restore: impl FnOnce(&SnapshotReader<'_>) -> Result<(), SnapshotError>,
) -> Result<(), SnapshotError> {
    let common = [bytes(&clock), migration.common].concat();
    let spilled = with_current_fingerprints(from.spilled(), from.version(), context);
    restore(&from.migrated(&common, &spilled, migration.entries.as_deref()))
}

/// Returns the strict watermark in the state of an operator that depends on time, unless it has a clock for each key.
pub(crate) fn watermark(state: &OperatorState) -> Option<SavedWatermark> {
    match state.version {
        1..=3 => snapshot::take(&mut &state.common[..]).ok(),
        _ => clock(state).map(|clock| clock.watermark),
    }
}

/// Returns the clock of a state of version 4 or later.
pub(crate) fn clock(state: &OperatorState) -> Option<SavedClock> {
    let mut common = &state.common[..];
    match state.version {
        WITH_FLEET_TIME | STATE_VERSION => snapshot::take(&mut common).ok()?,
        WITHOUT_CAUSES | WITHOUT_TOLERANCE => take_clock_without_tolerance(&mut common).ok()?,
        _ => None,
    }
}

fn take_clock_without_tolerance(common: &mut &[u8]) -> Result<Option<SavedClock>, SnapshotError> {
    let clock: Option<(_, _, _)> = snapshot::take(common)?;
    Ok(clock.map(|(watermark, lookups, outages)| SavedClock::without_tolerance(watermark, lookups, outages)))
}

/// Deserializes the spilled states of a checkpoint in format 4, which knows no keys that are stored by their hashes.
pub fn spilled_states_of_0_4_0(bytes: &[u8]) -> Option<Vec<SpilledState>> {
    type PartOf040 = (BinSet, u64, u64, Vec<SortedRun>);
    let list: Vec<Vec<PartOf040>> = postcard::from_bytes(bytes).ok()?;
    let part = |(bins, keys, bytes, runs)| SpilledPart { bins, keys, bytes, runs, hashed: None };
    Some(list.into_iter().map(|parts| SpilledState { parts: parts.into_iter().map(part).collect() }).collect())
}

/// Converts the state of an operator without its clock.
fn operator<'c>(
    version: u32,
    common: &[u8],
    context: &'c OperatorContext,
) -> Result<StateMigration<'c>, SnapshotError> {
    Ok(match (&context.node().op, version) {
        (Op::Window { window: Window::LimitedSession { .. } | Window::WhileSame { .. }, .. }, _) => {
            window::segments_with_causes(common)
        }
        (Op::Join(_), _) => join::migration(version, common, context),
        (op, WITHOUT_CAUSES) => without_causes::migration(op, common),
        (Op::Alarm(_), _) => alarm::migration(version, common)?,
        (Op::Lookup(_), _) => waiting_records::of_lookup(common, context)?,
        (Op::Remember(_), 1) => remember::with_trails(common),
        (Op::Reorder { .. }, _) => waiting_records::of_reorder(common, context),
        (Op::Sequence(_), _) => sequence::migration(common, context)?,
        (Op::Window { window: Window::Count { .. }, aggregate: None, .. }, _) => window::with_record_times(common),
        (Op::Window { window: Window::Session { .. }, .. }, 1) => window::with_session_ends(common),
        _ => StateMigration::of_common(common.to_vec()),
    })
}

/// Returns whether 0.5.0 read this version.
fn is_known(version: u32, op: &Op) -> bool {
    let last = match op {
        Op::Alarm(_) | Op::Sequence(_) => 3,
        Op::Join(_) | Op::Remember(_) => 2,
        Op::Window { window: Window::Time { .. } | Window::Calendar(_) | Window::Session { .. }, .. } => 2,
        _ => 1,
    };
    (1..=last).contains(&version)
}

fn unknown(version: u32) -> SnapshotError {
    SnapshotError::Version { found: version, wanted: STATE_VERSION }
}

/// Returns whether the common part begins with a watermark.
fn has_clock(op: &Op) -> bool {
    match op {
        Op::Window { window, .. } => !matches!(window, Window::Count { .. }),
        Op::Sequence(_) | Op::Join(_) | Op::Reorder { .. } | Op::Alarm(_) | Op::Remember(_) => true,
        Op::Distinct { .. } | Op::Table(_) | Op::Lookup(_) | Op::Changes(_) => true,
        _ => false,
    }
}

/// Removes the watermarks from the start of a common part, and the outages from its end.
fn take_clock(common: &mut &[u8], op: &Op) -> Result<Option<SavedClock>, SnapshotError> {
    if !has_clock(op) {
        return Ok(None);
    }
    let watermark = snapshot::take(common)?;
    let lookups = if let Op::Table(_) = op { Some(snapshot::take(common)?) } else { None };
    let Some(rest) = common.strip_suffix(&TRAILER_MARK) else {
        return Ok(Some(SavedClock::without_tolerance(watermark, lookups, Outages::default())));
    };
    let (rest, length) = rest.split_last_chunk().ok_or(SnapshotError::Damaged)?;
    let start = rest.len().checked_sub(u32::from_le_bytes(*length) as usize).ok_or(SnapshotError::Damaged)?;
    *common = &rest[..start];
    Ok(Some(SavedClock::without_tolerance(watermark, lookups, whole(&rest[start..])?)))
}

/// Lets an unedited operator recognize its spilled keys.
fn with_current_fingerprints(spilled: &SpilledState, version: u32, context: &OperatorContext) -> SpilledState {
    let mut spilled = spilled.clone();
    for hashed in spilled.parts.iter_mut().flat_map(|part| &mut part.hashed) {
        let prefix = if version >= WITHOUT_CAUSES { version.to_string() } else { format!("Some({version})") };
        if hashed.fingerprint == hash_bytes(format!("{prefix} {}", dependencies(context)).as_bytes()) {
            hashed.fingerprint = fingerprint(context);
        }
    }
    spilled
}

/// Returns the origin of a held record. Version 0.4.0 had it in the lowest bit of the record's number. Later ones omit it only
/// after the end of the history, where it has no effect.
fn origin(RowTag { number, origin }: RowTag, context: &OperatorContext) -> Origin {
    if origin == Origin::Implied && context.plan().has_history() { Origin::of_record(number & 1 == 1) } else { origin }
}

fn bytes(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot::write(&mut bytes, value);
    bytes
}

/// Deserializes a value that has all these bytes.
fn whole<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, SnapshotError> {
    let value = snapshot::take(&mut bytes)?;
    if bytes.is_empty() { Ok(value) } else { Err(SnapshotError::Damaged) }
}

/// Deserializes the end of a common part, which may be missing.
fn tail<T: DeserializeOwned>(bytes: &[u8]) -> Result<Option<T>, SnapshotError> {
    if bytes.is_empty() { Ok(None) } else { whole(bytes).map(Some) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ClockMode;
    use crate::rt::{PreparedOperators, StartPoint};
    use rarog_testkit::assert_fails;
    use std::sync::Arc;

    #[test]
    fn unknown_versions_are_rejected() {
        let per_key = "stream S = A.watermark(per: k).partition_by(k).window(1m).aggregate(n: count())";
        let plain = "stream S = A.limit(4).emit(v)";
        for (program, version) in
            [(plain, 0), (plain, 2), (plain, STATE_VERSION + 1), (per_key, 1), (per_key, 8 << 16 | 1)]
        {
            let plan = rarog_lang::compile::compile(program, &Default::default()).plan.expect("it compiles");
            let stateful = (0..).zip(&plan.nodes).filter(|(_, node)| node.op.has_state());
            let states = stateful.map(|(id, _)| (id, OperatorState { version, ..OperatorState::default() }));
            let start = StartPoint { states: Arc::new(states.collect()), ..StartPoint::default() };
            let restored = PreparedOperators::new(&Arc::new(plan), ClockMode::REPLAY, &start);
            assert_fails(restored, &format!("it has version {version}, and this build reads version {STATE_VERSION}"));
        }
    }
}
