//! Serializes per-key operators. The clock of a key is in the entry of that key.

use super::awaited::AwaitedKeys;
use super::key::{ClockedState, KeyDeadlines, KeyOperator};
use super::spilled::BLOCK_KEYS;
use super::{PerKey, parked};
use crate::clock::keys::{FileTime, Listening};
use crate::interface::OperatorContext;
use crate::operators::keyed::spilling::read_part;
use crate::operators::window::rows::{ColumnAlignment, WindowColumns, held_columns};
use crate::state::EntryId;
use crate::state::snapshot::{self, OperatorState, SnapshotError, SnapshotReader, SnapshotWriter, StateParts};
use crate::state::spill::{BinSet, KeyFacts};
use foldhash::HashMap;
use serde::{Deserialize, Serialize};

/// The common part of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct SavedOperatorTime {
    pub listening: Listening,
    pub file: FileTime,
    /// Those of pending rows, by port.
    pub columns: Vec<WindowColumns>,
}

/// An entry of a snapshot, with the hash of its key. `State` owns or borrows a [`ClockedState`].
#[derive(Serialize, Deserialize)]
pub enum PerKeyEntry<State> {
    /// With its operator, if that has state.
    Resident(u64, State, Option<StateParts>),
    /// In a state from before clocks could spill, a key whose operator follows in another entry.
    Spilled(u64, State, KeyFacts, KeyDeadlines),
    /// The operator of a [`PerKeyEntry::Spilled`] key.
    Operator(u64, StateParts),
    /// A key on disk.
    Stored(u64, State, KeyDeadlines, Option<(KeyFacts, StateParts)>),
    /// Another entry, with the name of a key that totals wait for.
    Named(u64, Box<str>, Box<PerKeyEntry<State>>),
}

impl<State> PerKeyEntry<State> {
    pub(super) fn named(self, awaited: Option<&AwaitedKeys>, hash: u64) -> PerKeyEntry<State> {
        match awaited.and_then(|awaited| awaited.names.get(&hash)) {
            Some(name) => PerKeyEntry::Named(hash, name.clone(), Box::new(self)),
            None => self,
        }
    }

    pub(super) fn unnamed(self, awaited: Option<&mut AwaitedKeys>) -> PerKeyEntry<State> {
        let PerKeyEntry::Named(hash, name, entry) = self else { return self };
        if let Some(awaited) = awaited {
            awaited.names.insert(hash, name);
        }
        *entry
    }

    pub fn into_operator(self) -> Option<StateParts> {
        match self {
            PerKeyEntry::Resident(_, _, parts) => parts,
            PerKeyEntry::Spilled(..) => None,
            PerKeyEntry::Operator(_, parts) => Some(parts),
            PerKeyEntry::Stored(.., operator) => operator.map(|(_, parts)| parts),
            PerKeyEntry::Named(.., entry) => entry.into_operator(),
        }
    }
}

/// Returns the snapshot entry id of a key's operator.
pub fn id(key: u64) -> EntryId {
    EntryId { hash: key, check: key }
}

impl KeyOperator {
    /// Serializes its operator. `writer` is reused for all keys.
    pub(super) fn parts(&mut self, writer: &mut SnapshotWriter, context: &OperatorContext) -> Option<StateParts> {
        match &mut self.operator {
            Some(operator) => Some(parked::parts(&mut **operator, self.state.watermark, writer, context)),
            None => Some(self.parked.as_ref()?.parts.clone()),
        }
    }
}

fn input_columns(context: &OperatorContext) -> Vec<WindowColumns> {
    (0..context.node().inputs.len()).map(|port| held_columns(context.input_layout(port))).collect()
}

impl PerKey {
    pub(super) fn save_time(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        let listening = self.time.clocks.listening.clone();
        into.common(&SavedOperatorTime { listening, file: self.time.file.clone(), columns: input_columns(context) });
    }

    pub(super) fn save(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_time(into, context);
        if self.cache.is_some() {
            return self.with_cache(|cache, keys| cache.with(keys, context).snapshot(into));
        }
        let mut writer = SnapshotWriter::default();
        for place in self.changed.take(self.held.len(), |place| place < self.held.len(), None, into) {
            let Some((&hash, key)) = self.held.get_index_mut(place) else { continue };
            let parts = key.parts(&mut writer, context);
            into.entry(id(hash), &PerKeyEntry::Resident(hash, &key.state, parts).named(self.awaited.as_ref(), hash));
        }
    }

    pub(super) fn restore_state(
        &mut self,
        from: &SnapshotReader<'_>,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let SavedOperatorTime { listening, file, columns } = from.common()?;
        let align = |(port, saved)| ColumnAlignment::new(saved, context.input_layout(port), from);
        let mut restore = KeyRestore {
            template: OperatorState { edit: from.edit().cloned(), ..Default::default() },
            columns: (0..context.node().inputs.len()).zip(&columns).map(align).collect(),
            keys: 0,
            without_operators: HashMap::default(),
            context,
        };
        self.time.clocks.listening.restore(listening, |source| restore.renamed(source));
        self.time.file = file;
        let (index, peers) = from.peer();
        let own = BinSet::of_peer(index, peers);
        let has_same_sources = (0..self.wakeups.len() as u32).all(|source| restore.renamed(source) == Some(source));
        let mut edited = Vec::new();
        for part in from.spilled().parts.iter().filter(|part| (part.bins & own).count() > 0) {
            if self.cache.is_none() {
                self.start_spilling(context);
            }
            match &mut self.cache {
                Some(cache) if has_same_sources && cache.can_adopt(part, from) => cache.adopt(part, own, context),
                _ => edited.push(part),
            }
        }
        from.each(|entry| self.restore_entry(entry, &mut restore))?;
        for part in edited {
            read_part(part, from, context, |entries| {
                let mut rest = &entries[..];
                while !rest.is_empty() {
                    self.restore_entry(snapshot::take(&mut rest)?, &mut restore)?;
                }
                Ok(())
            })?;
        }
        if !restore.without_operators.is_empty() {
            return Err(SnapshotError::Damaged);
        }
        if self.cache.is_none() {
            let can_resume = has_same_sources && columns == input_columns(context);
            self.changed.resume_from(if can_resume { from.resume_point() } else { None });
        }
        self.restored = Some(if restore.keys > 0 { RestoredKeys::Read } else { RestoredKeys::Adopted });
        Ok(())
    }

    fn restore_entry(
        &mut self,
        entry: PerKeyEntry<ClockedState>,
        restore: &mut KeyRestore,
    ) -> Result<(), SnapshotError> {
        let (hash, state, parts) = match entry.unnamed(self.awaited.as_mut()) {
            PerKeyEntry::Named(..) => return Err(SnapshotError::Damaged),
            PerKeyEntry::Resident(hash, state, parts) => (hash, state, parts),
            PerKeyEntry::Stored(hash, state, _, operator) => (hash, state, operator.map(|(_, parts)| parts)),
            PerKeyEntry::Spilled(hash, state, ..) => {
                restore.without_operators.insert(hash, state);
                return Ok(());
            }
            PerKeyEntry::Operator(hash, parts) => {
                (hash, restore.without_operators.remove(&hash).ok_or(SnapshotError::Damaged)?, Some(parts))
            }
        };
        let context = restore.context;
        self.watch.note_bytes(parts.iter().flatten().map(|(_, bytes)| bytes.len()).sum());
        let mut key = restore.key(state);
        key.operator = parts.map(|parts| parked::restored(restore.template.clone(), parts, context)).transpose()?;
        key.update_deadlines();
        let (place, _) = self.held.insert_full(hash, key);
        self.limit_instances(place, context);
        if let Some(cache) = &mut self.cache {
            cache.touch(hash);
        }
        restore.keys += 1;
        if restore.keys.is_multiple_of(BLOCK_KEYS) {
            self.limit_memory(BLOCK_KEYS, context);
        }
        Ok(())
    }
}

/// Where the keys of a snapshot have come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RestoredKeys {
    /// They have stayed on disk, and their clocks have their sources.
    Adopted,
    Read,
}

struct KeyRestore<'r> {
    /// Has the edit, and no parts.
    template: OperatorState,
    /// Maps the stored columns of each input port to the current ones.
    columns: Vec<ColumnAlignment>,
    /// The number of keys so far.
    keys: usize,
    /// See [`PerKeyEntry::Spilled`].
    without_operators: HashMap<u64, ClockedState>,
    context: &'r OperatorContext,
}

impl KeyRestore<'_> {
    /// Returns the current index of a source of the snapshot.
    fn renamed(&self, stored: u32) -> Option<u32> {
        match &self.context.shared.start.sources {
            Some(sources) => sources.iter().position(|old| *old == Some(stored)).map(|index| index as u32),
            None => ((stored as usize) < self.context.clock_mode.sources.max(1)).then_some(stored),
        }
    }

    fn key(&self, mut state: ClockedState) -> KeyOperator {
        for lane in state.time.lanes_mut() {
            lane.rename_sources(|source| self.renamed(source));
        }
        if let Some(past) = &mut state.past {
            for mut row in std::mem::take(&mut past.pending) {
                let Some(columns) = self.columns.get(row.port as usize) else { continue };
                row.record = columns.align(row.record);
                past.pending.push(row);
            }
        }
        if let (Some(provisional), Some(_)) = (&mut state.provisional, &self.template.edit) {
            provisional.due = None;
        }
        KeyOperator::new(state)
    }
}
