//! Serializes per-key operators and clocks.
//!
//! Every peer tracks all clocks. A full snapshot stores them in its common part. In an incremental one, the peer
//! that owns a key writes its clock to the first bin, which all peers read.

use super::{KeyOperator, KeyPast, PerKey, parked};
use crate::clock::keys::saved::{SavedKeyClock, SavedKeyTimes};
use crate::interface::OperatorContext;
use crate::operators::keyed::spilling::read_part;
use crate::state::EntryId;
use crate::state::snapshot::{self, OperatorState, SnapshotError, SnapshotReader, SnapshotWriter, StateParts};
use crate::state::spill::{BinSet, KeyFacts};
use serde::{Deserialize, Serialize};

/// The budget is enforced after this many keys have been restored.
const RESTORED_KEYS: usize = if cfg!(debug_assertions) { 64 } else { 8192 };

/// Where a snapshot has the clocks of keys. Its common part is this and the [`SavedKeyTimes`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum ClockStorage {
    Common,
    Entries,
}

/// A saved per-key operator: the key hash, its last watermark, and its state if it has any.
pub type SavedKeyOperator = (u64, i64, Option<StateParts>);

/// An entry of a snapshot. `Past` owns or borrows a [`KeyPast`].
#[derive(Serialize, Deserialize)]
pub enum PerKeyEntry<Past> {
    Operator(SavedKeyOperator, Option<Past>),
    Clock(SavedKeyClock),
    /// The hash and watermark of a key whose operator is on disk.
    Spilled(u64, i64, KeyFacts, Option<Past>),
    /// The hash and serialized operator of a spilled key.
    State(u64, StateParts),
}

/// Returns the snapshot entry id of a key's operator.
pub fn id(key: u64) -> EntryId {
    EntryId { hash: key, check: key }
}

impl KeyOperator {
    /// Serializes its operator, unless that is on disk. `state` is a writer that is reused for all keys.
    pub(super) fn parts(&mut self, state: &mut SnapshotWriter, context: &OperatorContext) -> Option<StateParts> {
        match &mut self.operator {
            Some(operator) => Some(parked::parts(&mut **operator, self.watermark, state, context)),
            None => Some(self.parked.as_ref()?.parts.clone()),
        }
    }
}

impl PerKey {
    pub(super) fn save(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        let clocks = if into.changes().is_some() {
            into.common(&(ClockStorage::Entries, self.times.saved_presents()));
            self.times.take_changed(into)
        } else {
            into.common(&(ClockStorage::Common, self.times.saved()));
            Vec::new()
        };
        let places = self.changed.take(self.held.len(), |place| place < self.held.len(), None, into);
        for (id, clock) in clocks {
            into.entry(id, &PerKeyEntry::<&KeyPast>::Clock(clock));
        }
        let mut state = SnapshotWriter::default();
        for place in places {
            let Some((&hash, key)) = self.held.get_index_mut(place) else { continue };
            let spilled = if self.cache.is_some() { key.facts() } else { None };
            let entry = if let Some(facts) = spilled {
                PerKeyEntry::Spilled(hash, key.watermark, facts, key.past.as_deref())
            } else {
                let saved = (hash, key.watermark, key.parts(&mut state, context));
                PerKeyEntry::Operator(saved, key.past.as_deref())
            };
            into.entry(id(hash), &entry);
        }
    }

    pub(super) fn restore_state(
        &mut self,
        from: &SnapshotReader<'_>,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let (storage, mut times): (ClockStorage, SavedKeyTimes) = from.common()?;
        let template = OperatorState { edit: from.edit().cloned(), ..Default::default() };
        let mut restore = KeyRestore { template, times: &mut times, operators: 0, context };
        let (index, peers) = from.peer();
        let own = BinSet::of_peer(index, peers);
        let mut edited = Vec::new();
        for part in from.spilled().parts.iter().filter(|part| (part.bins & own).count() > 0) {
            if self.cache.is_none() {
                self.start_spilling(context);
            }
            match &mut self.cache {
                Some(cache) if cache.can_adopt(part, from) => cache.adopt(part, own, context),
                _ => edited.push(part),
            }
        }
        match storage {
            ClockStorage::Common => from.each(|entry| self.restore_entry(entry, true, &mut restore))?,
            ClockStorage::Entries => {
                from.each_of_all(|entry, is_own| self.restore_entry(entry, is_own, &mut restore))?
            }
        }
        for part in edited {
            read_part(part, from, context, |entries| {
                let mut rest = &entries[..];
                while !rest.is_empty() {
                    self.restore_entry(snapshot::take(&mut rest)?, true, &mut restore)?;
                }
                Ok(())
            })?;
        }
        // The entries of these operators would not say that they are on disk now.
        let has_moved = self.cache.is_some() && restore.operators > 0;
        let saved_sources = context.shared.start.sources.as_ref().map(|saved_sources| saved_sources.as_slice());
        let is_same = |(source, was): (u32, &Option<u32>)| *was == Some(source);
        // The ids of clocks include their fleet, so increments can resume only if that is unchanged.
        let can_resume = !has_moved
            && self.times.has_clocks_of(&times)
            && saved_sources.is_none_or(|saved_sources| (0..).zip(saved_sources).all(is_same));
        let since = if can_resume { from.resume_point() } else { None };
        self.times.restore(times, saved_sources, since);
        self.changed.resume_from(since);
        Ok(())
    }

    fn restore_entry(
        &mut self,
        entry: PerKeyEntry<Box<KeyPast>>,
        is_own: bool,
        restore: &mut KeyRestore,
    ) -> Result<(), SnapshotError> {
        match entry {
            PerKeyEntry::Clock(clock) => restore.times.add(clock).ok_or(SnapshotError::Damaged),
            _ if !is_own => Ok(()),
            PerKeyEntry::Operator(saved, past) => self.restore_key(saved, past, restore),
            PerKeyEntry::Spilled(hash, watermark, facts, past) => {
                self.held.insert(hash, KeyOperator { cold: Some(facts), watermark, past, ..KeyOperator::default() });
                Ok(())
            }
            PerKeyEntry::State(hash, parts) => {
                let key = self.held.get_mut(&hash).ok_or(SnapshotError::Damaged)?;
                let watermark = key.watermark;
                let past = key.past.take();
                self.restore_key((hash, watermark, Some(parts)), past, restore)
            }
        }
    }

    fn restore_key(
        &mut self,
        (key, watermark, parts): SavedKeyOperator,
        past: Option<Box<KeyPast>>,
        restore: &mut KeyRestore,
    ) -> Result<(), SnapshotError> {
        let context = restore.context;
        let bytes = parts.iter().flatten().map(|(_, bytes)| bytes.len()).sum();
        let operator = parts.map(|parts| parked::restored(restore.template.clone(), parts, context)).transpose()?;
        let has_state = operator.is_some();
        let (place, _) =
            self.held.insert_full(key, KeyOperator { operator, watermark, past, ..KeyOperator::default() });
        self.limit_instances(place, context);
        if has_state {
            if let Some(cache) = &mut self.cache {
                cache.touch(key);
            }
            self.watch.note_bytes(bytes);
            restore.operators += 1;
            if restore.operators.is_multiple_of(RESTORED_KEYS) {
                self.limit_memory(RESTORED_KEYS, context);
            }
        }
        Ok(())
    }
}

struct KeyRestore<'r> {
    /// Has the edit, and no parts.
    template: OperatorState,
    times: &'r mut SavedKeyTimes,
    /// The number of operators so far.
    operators: usize,
    context: &'r OperatorContext,
}
