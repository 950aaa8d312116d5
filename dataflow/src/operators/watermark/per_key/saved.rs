//! Serializes per-key operators and clocks.
//!
//! Every peer tracks all clocks. A full snapshot stores them in its common part. An incremental one stores them in the
//! bins of their keys, which the owning peer writes and all peers read.

use super::{KeyOperator, KeyPast, PerKey, parked};
use crate::clock::history::KeyStart;
use crate::clock::keys::saved::{FleetOf040, KeyClockOf040, SavedKeyClock, SavedKeyTimes};
use crate::operators::OperatorContext;
use crate::snapshot::{EntryId, OperatorState, SnapshotError, SnapshotReader, SnapshotWriter, StateParts};
use serde::{Deserialize, Serialize};

/// The layout of a snapshot is added to the version of the keys' operators.
pub const FULL: u32 = 4 << 16;
pub const INCREMENTAL: u32 = 5 << 16;
const FULL_OF_0_4_0: u32 = 1 << 16;
const INCREMENTAL_OF_0_4_0: u32 = 2 << 16;
/// Has the [`KeyStart`] after each operator.
const FULL_WITH_STARTS_OF_0_4_0: u32 = 3 << 16;
const OPERATOR_VERSION: u32 = 0xffff;

/// A saved per-key operator: the key hash, its last watermark, and its state if it has any.
type SavedKeyOperator = (u64, i64, Option<StateParts>);

/// An entry of an incremental snapshot. `Past` owns or borrows a [`KeyPast`].
#[derive(Serialize, Deserialize)]
enum ChangedEntry<Past> {
    Operator(SavedKeyOperator),
    /// Source and hash of the key.
    ClockOf040(u32, u64, KeyClockOf040),
    StartedOperatorOf040(SavedKeyOperator, KeyStart),
    Clock(SavedKeyClock),
    OperatorWithPast(SavedKeyOperator, Past),
}

/// Extracts the inner operators' version from a state version.
pub fn version_of_operators(version: u32) -> Option<u32> {
    let is_known = (FULL_OF_0_4_0..=INCREMENTAL).contains(&(version & !OPERATOR_VERSION));
    if is_known { Some(version & OPERATOR_VERSION) } else { None }
}

fn past_of(start: KeyStart) -> Box<KeyPast> {
    Box::new(KeyPast { start: Some(start), ..KeyPast::default() })
}

/// Returns the snapshot entry id of a key's operator.
pub fn id(key: u64) -> EntryId {
    EntryId { hash: key, check: key }
}

impl KeyOperator {
    /// `state` is a writer that is reused for all keys.
    fn saved(&mut self, key: u64, state: &mut SnapshotWriter, context: &OperatorContext) -> SavedKeyOperator {
        let parts =
            self.operator.as_mut().map(|operator| parked::parts(&mut **operator, self.watermark, state, context));
        (key, self.watermark, parts.or_else(|| Some(self.parked.as_ref()?.parts.clone())))
    }
}

impl PerKey {
    pub(super) fn save(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&self.times.saved());
        let mut state = SnapshotWriter::new(self.version.unwrap_or_default());
        for (hash, key) in &mut self.held {
            into.keyed(*hash, &(key.saved(*hash, &mut state, context), key.past.as_deref()));
        }
    }

    pub(super) fn save_changes(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&self.times.saved_presents());
        let clocks = self.times.take_changed(into);
        let places = self.changed.take(self.held.len(), |place| place < self.held.len(), None, into);
        for (id, clock) in clocks {
            into.entry(id, &ChangedEntry::<&KeyPast>::Clock(clock));
        }
        let mut state = SnapshotWriter::new(self.version.unwrap_or_default());
        for place in places {
            let Some((hash, key)) = self.held.get_index_mut(place) else { continue };
            let saved = key.saved(*hash, &mut state, context);
            let entry = match key.past.as_deref() {
                Some(past) => ChangedEntry::OperatorWithPast(saved, past),
                None => ChangedEntry::Operator(saved),
            };
            into.entry(id(*hash), &entry);
        }
    }

    pub(super) fn restore_state(
        &mut self,
        from: &SnapshotReader<'_>,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let layout = from.version() & !OPERATOR_VERSION;
        let is_current = matches!(layout, FULL | INCREMENTAL);
        let mut times: SavedKeyTimes =
            if is_current { from.common()? } else { from.common::<Vec<FleetOf040>>()?.into() };
        let version = from.version() & OPERATOR_VERSION;
        let template =
            OperatorState { version, accumulators: from.accumulators().map(Vec::from), ..Default::default() };
        let mut restore = |saved, past| self.restore_key(saved, past, &template, context);
        match layout {
            FULL => from.each(|(saved, past)| restore(saved, past)),
            FULL_OF_0_4_0 => from.each(|saved| restore(saved, None)),
            FULL_WITH_STARTS_OF_0_4_0 => from.each(|(saved, start): (_, Option<_>)| restore(saved, start.map(past_of))),
            INCREMENTAL | INCREMENTAL_OF_0_4_0 => from.each_of_all(|entry, is_own| match entry {
                ChangedEntry::Clock(clock) => times.add(clock).ok_or(SnapshotError::Damaged),
                ChangedEntry::ClockOf040(source, key, clock) => {
                    times.add(SavedKeyClock::of_0_4_0(source, key, clock)).ok_or(SnapshotError::Damaged)
                }
                _ if !is_own => Ok(()),
                ChangedEntry::Operator(saved) => restore(saved, None),
                ChangedEntry::StartedOperatorOf040(saved, start) => restore(saved, Some(past_of(start))),
                ChangedEntry::OperatorWithPast(saved, past) => restore(saved, Some(past)),
            }),
            _ => Err(SnapshotError::Damaged),
        }?;
        let saved_sources = context.shared.start.sources.as_ref().map(|saved_sources| saved_sources.as_slice());
        let is_same = |(source, was): (u32, &Option<u32>)| *was == Some(source);
        // The ids of clocks include their fleet, so increments can resume only if that is unchanged.
        let can_resume = is_current
            && self.times.has_clocks_of(&times)
            && saved_sources.is_none_or(|saved_sources| (0..).zip(saved_sources).all(is_same));
        let since = if can_resume { from.resume_point() } else { None };
        self.times.restore(times, saved_sources, since);
        self.changed.resume_from(since);
        Ok(())
    }

    fn restore_key(
        &mut self,
        (key, watermark, parts): SavedKeyOperator,
        past: Option<Box<KeyPast>>,
        template: &OperatorState,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let operator = parts.map(|parts| parked::restored(template.clone(), parts, context)).transpose()?;
        let (place, _) =
            self.held.insert_full(key, KeyOperator { operator, watermark, past, ..KeyOperator::default() });
        self.limit_instances(place, context);
        Ok(())
    }
}
