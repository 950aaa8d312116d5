//! A hash table from keys to dense slots, which tracks their changes for snapshots.

use super::{KeyColumns, SharedEntry, ShortKey};
use crate::batch::result_rank::ResultRank;
use crate::state::EntryId;
use crate::state::arrival::Arrival;
use crate::state::changed_keys::ChangedKeys;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::KeySet;
use crate::state::snapshot::SnapshotWriter;
use crate::state::sparse::{CompactionTrigger, SlotMapping};
use hashbrown::HashTable;
use rarog_columns::cpu::{prefetch, prefetch_all};
use rarog_plan::eval::order::same_key;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// Tables with at least this many keys prefetch entries `AHEAD` rows in advance.
const MANY_KEYS: usize = 512;
const AHEAD: usize = 8;
/// The average memory of a key in the hash table and in the list of changes.
const INDEX_BYTES: usize = 14;

/// How a [`KeyTable`] stores a key.
pub trait TableEntry: HeapSize {
    fn hash(&self) -> u64;

    fn id(&self) -> EntryId;

    /// Returns the id that the key of a row has.
    #[inline]
    fn id_of(columns: &KeyColumns, row: usize) -> EntryId {
        columns.id(row)
    }

    /// Returns whether a row has this key. `short` is the row's.
    fn matches(&self, columns: &KeyColumns, row: usize, short: ShortKey) -> bool;

    fn is_used(&self) -> bool;

    /// Frees the key.
    fn vacate(&mut self);
}

/// A key with the time and arrival of its earliest records.
pub struct KeyEntry {
    /// The representation in the earliest record.
    key: SharedEntry,
    /// The event time of the earliest record, if tracked.
    time: i64,
    /// The arrival position of the first record.
    began: Arrival,
}

heap_size!(KeyEntry { key });

impl TableEntry for KeyEntry {
    #[inline]
    fn hash(&self) -> u64 {
        self.key.hash
    }

    fn id(&self) -> EntryId {
        self.key.id()
    }

    #[inline(always)]
    fn matches(&self, columns: &KeyColumns, row: usize, short: ShortKey) -> bool {
        self.key.matches(columns, row, short)
    }

    #[inline]
    fn is_used(&self) -> bool {
        self.key.is_used()
    }

    fn vacate(&mut self) {
        self.key.vacate();
    }
}

/// The serialized form of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedKey {
    /// The representation in the earliest record.
    pub key: Arc<[Value]>,
    time: i64,
    began: Arrival,
}

impl SavedKey {
    /// Returns what serializes like a key without time or arrival.
    pub fn like(key: Cow<'_, [Value]>) -> impl Serialize {
        (key, 0_i64, Arrival::default())
    }
}

/// Maps keys to dense slots in order of appearance, reusing the slots of removed keys.
pub struct KeyTable<E = KeyEntry> {
    table: HashTable<u32>,
    entries: Vec<E>,
    free: Vec<u32>,
    sparse: CompactionTrigger,
    changed: ChangedKeys,
}

impl<E: TableEntry> KeyTable<E> {
    /// Number of slots, free ones included.
    pub fn slots(&self) -> usize {
        self.entries.len()
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    #[inline(always)]
    pub fn find(&self, columns: &KeyColumns, row: usize) -> Option<usize> {
        let hash = columns.hashes[row];
        let short = columns.short(row);
        let same = |slot: &u32| self.entries[*slot as usize].matches(columns, row, short);
        self.table.find(hash, same).map(|slot| *slot as usize)
    }

    /// Returns the slot of any key with this hash.
    pub fn find_hash(&self, hash: u64) -> Option<usize> {
        self.table.find(hash, |slot| self.entries[*slot as usize].hash() == hash).map(|slot| *slot as usize)
    }

    /// Returns the slots of all keys with this hash.
    pub fn slots_with(&self, hash: u64) -> impl Iterator<Item = usize> {
        self.table.iter_hash(hash).map(|slot| *slot as usize).filter(move |slot| self.entries[*slot].hash() == hash)
    }

    /// Returns the slots of the keys with these hashes.
    pub fn slots_in(&self, keys: &KeySet) -> Vec<usize> {
        if self.len() < keys.len() {
            let is_wanted = |slot: &usize| self.is_used(*slot) && keys.contains(self.entries[*slot].hash());
            return (0..self.slots()).filter(is_wanted).collect();
        }
        keys.hashes().flat_map(|hash| self.slots_with(hash)).collect()
    }

    /// Removes the keys with these hashes, which have moved to the disk. Returns their slots.
    pub fn remove_keys(&mut self, keys: &KeySet) -> Vec<usize> {
        let slots = self.slots_in(keys);
        for slot in &slots {
            self.vacate(*slot);
        }
        self.sparse.force(self.len(), self.entries.len());
        slots
    }

    /// Estimates the memory of the keys with a hash. `state_bytes` has that of a slot's state.
    pub fn key_bytes(&self, hash: u64, state_bytes: impl Fn(usize) -> usize) -> usize {
        self.slots_with(hash).map(|slot| self.entry_bytes(slot) + state_bytes(slot)).sum()
    }

    pub fn hashes(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().filter(|entry| entry.is_used()).map(TableEntry::hash)
    }

    /// Looks up the keys of some rows. `resolve` gets each row with the slot that was found, and returns its slot.
    #[inline(always)]
    pub(super) fn probe_rows(
        &mut self,
        columns: &KeyColumns,
        rows: Range<usize>,
        slots: &mut Vec<u32>,
        resolve: impl Fn(&mut Self, usize, Option<usize>) -> usize,
    ) {
        slots.clear();
        // Without keys all rows have the same one.
        let looked_up = if columns.columns.is_empty() { rows.len().min(1) } else { rows.len() };
        slots.reserve(rows.len());
        let is_large = self.entries.len() >= MANY_KEYS;
        for row in rows.clone().take(looked_up) {
            if let Some(hash) = columns.hashes.get(row + AHEAD).filter(|_| is_large)
                && let Some(slot) = self.table.find(*hash, |_| true)
            {
                self.prefetch(*slot as usize);
            }
            // The compiler inlines the probe only for a closure that has no other caller.
            let short = columns.short(row);
            let same = |slot: &u32| self.entries[*slot as usize].matches(columns, row, short);
            let found = self.table.find(columns.hashes[row], same).map(|slot| *slot as usize);
            slots.push(resolve(self, row, found) as u32);
        }
        slots.resize(rows.len(), slots.first().copied().unwrap_or_default());
    }

    /// Returns the slot that a hash probably has, unless the table is small enough to stay in the cache.
    #[inline]
    pub fn slot_to_prefetch(&self, hash: u64) -> Option<usize> {
        (self.entries.len() >= MANY_KEYS).then(|| self.table.find(hash, |_| true))?.map(|slot| *slot as usize)
    }

    /// Inserts a key that must not be present, and returns its slot.
    pub fn insert(&mut self, entry: E) -> usize {
        let hash = entry.hash();
        let slot = match self.free.pop() {
            Some(slot) => {
                self.entries[slot as usize] = entry;
                slot
            }
            None => {
                // Most tables of keys with their own clocks never get a second one.
                self.entries.reserve_exact(usize::from(self.entries.is_empty()));
                self.entries.push(entry);
                (self.entries.len() - 1) as u32
            }
        };
        let entries = &self.entries;
        self.table.insert_unique(hash, slot, |&slot| entries[slot as usize].hash());
        self.touch(slot as usize);
        slot as usize
    }

    /// Marks a key's state as changed.
    #[inline]
    pub fn touch(&mut self, slot: usize) {
        self.changed.touch(slot);
    }

    /// Marks several keys as changed. This is free unless changes are tracked.
    pub fn touch_all(&mut self, slots: &[u32]) {
        self.changed.touch_all(slots);
    }

    /// Removes a key and frees its slot.
    pub fn remove(&mut self, slot: usize) {
        let entry = &self.entries[slot];
        if entry.is_used() {
            self.changed.remove(|| entry.id());
            self.vacate(slot);
        }
    }

    /// Frees the slot of a key without recording its removal.
    pub fn vacate(&mut self, slot: usize) {
        if let Ok(entry) = self.table.find_entry(self.entries[slot].hash(), |&other| other as usize == slot) {
            entry.remove();
            self.entries[slot].vacate();
            self.free.push(slot as u32);
        }
    }

    /// Removes a key that an incremental snapshot deletes or replaces, and returns its slot. For `part`, see
    /// [`EntryId::within`].
    pub fn remove_by_id(&mut self, id: EntryId, part: Option<i128>) -> Option<usize> {
        let is_it = |slot: &u32| {
            let known = self.entries[*slot as usize].id();
            part.map_or(known, |part| known.within(part)) == id
        };
        let slot = self.table.find(id.hash, is_it).map(|slot| *slot as usize)?;
        self.remove(slot);
        Some(slot)
    }

    /// Compacts the slots after a chunk of `records` records, if occupancy has stayed low. Returns the slot mapping.
    pub fn compact(&mut self, records: usize) -> Option<SlotMapping> {
        if !self.sparse.is_due(self.len(), self.entries.len(), records) {
            return None;
        }
        let moved = SlotMapping::without(self.entries.len(), self.free.iter().map(|slot| *slot as usize));
        moved.keep(&mut self.entries);
        self.changed.moved(|slot| moved.to(slot));
        self.free = Vec::new();
        self.table = HashTable::with_capacity(self.entries.len());
        let entries = &self.entries;
        for (entry, slot) in entries.iter().zip(0..) {
            self.table.insert_unique(entry.hash(), slot, |&slot| entries[slot as usize].hash());
        }
        Some(moved)
    }

    /// Slots that have a key.
    pub fn used(&self) -> Vec<usize> {
        let mut used = vec![true; self.entries.len()];
        for &slot in &self.free {
            used[slot as usize] = false;
        }
        (0..used.len()).filter(|&slot| used[slot]).collect()
    }

    /// Returns the slots that a snapshot must write, and writes tombstones if it is incremental. For `part`, see
    /// [`EntryId::within`].
    pub fn take_changed(&mut self, into: &mut SnapshotWriter, part: Option<i128>) -> Vec<usize> {
        let entries = &self.entries;
        self.changed.take(entries.len(), |slot| entries[slot].is_used(), part, into)
    }

    /// Resumes change tracking after restoring state written by `snapshot` or later. With `None`, the next snapshots
    /// rewrite everything.
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.changed.resume_from(snapshot);
    }

    /// Returns the id of a key's snapshot entry.
    pub fn id(&self, slot: usize) -> EntryId {
        self.entries[slot].id()
    }

    #[inline]
    pub fn prefetch(&self, slot: usize) {
        prefetch_all(&self.entries[slot]);
    }

    /// Prefetches the entry of a later row's key.
    #[inline]
    pub fn prefetch_ahead(&self, columns: &KeyColumns, row: usize) {
        if let Some(slot) = columns.hashes.get(row + AHEAD).and_then(|hash| self.slot_to_prefetch(*hash)) {
            self.prefetch(slot);
        }
    }

    #[inline]
    pub fn entry(&self, slot: usize) -> &E {
        &self.entries[slot]
    }

    #[inline]
    pub fn entry_mut(&mut self, slot: usize) -> &mut E {
        &mut self.entries[slot]
    }

    #[inline]
    pub fn is_used(&self, slot: usize) -> bool {
        self.entries[slot].is_used()
    }

    /// Estimates the memory of a key in this table.
    pub fn entry_bytes(&self, slot: usize) -> usize {
        size_of::<E>() + INDEX_BYTES + self.entries[slot].heap_bytes()
    }
}

/// For a table that caches the keys of a store.
impl<E: TableEntry> KeyTable<E> {
    /// From now on, tracks the changes since each key was last written to the store, which has none yet.
    pub fn start_write_back(&mut self) {
        self.changed.start_write_back((0..self.entries.len()).filter(|slot| self.entries[*slot].is_used()));
    }

    pub fn is_changed(&self, slot: usize) -> bool {
        self.changed.is_changed(slot)
    }

    /// Marks the key that was just inserted as unchanged.
    pub fn mark_loaded(&mut self, slot: usize) {
        self.changed.untouch_last(slot);
    }

    /// Takes up to `limit` changed keys, oldest first. Also returns whether these are all.
    pub fn take_unwritten(&mut self, limit: usize) -> (Vec<u32>, bool) {
        let (mut slots, is_complete) = self.changed.take_oldest(limit);
        slots.retain(|slot| self.is_used(*slot as usize));
        (slots, is_complete)
    }

    pub fn take_removed(&mut self) -> Vec<EntryId> {
        self.changed.take_removed()
    }

    /// Frees the slots of keys that the store has.
    pub fn evict(&mut self, slots: &[u32]) {
        for slot in slots {
            self.vacate(*slot as usize);
        }
        self.changed.untouch(slots);
        self.sparse.force(self.len(), self.entries.len());
    }
}

impl<E: HeapSize> HeapSize for KeyTable<E> {
    fn heap_bytes(&self) -> usize {
        self.table.heap_bytes() + self.entries.heap_bytes() + self.free.heap_bytes()
    }
}

impl<E> KeyTable<E> {
    pub fn empty() -> KeyTable<E> {
        let (table, entries, free, sparse, changed) = Default::default();
        KeyTable { table, entries, free, sparse, changed }
    }
}

impl Default for KeyTable {
    fn default() -> KeyTable {
        KeyTable::empty()
    }
}

impl KeyTable {
    /// A table that will hold about as many keys as another one does.
    pub fn like(other: &KeyTable) -> KeyTable {
        let keys = other.len();
        KeyTable { table: HashTable::with_capacity(keys), entries: Vec::with_capacity(keys), ..KeyTable::default() }
    }

    /// Prefetches what a comparison with these keys reads beyond their entries, one level of pointers at a time.
    pub fn prefetch_long_keys(&self, slots: &[usize]) {
        let keys = || slots.iter().filter_map(|slot| self.entries[*slot].key.long_values());
        for value in keys().filter_map(<[Value]>::first) {
            prefetch_all(value);
        }
        for value in keys().flatten() {
            if let Value::Str(text) = value {
                prefetch(text.as_bytes());
                prefetch(&text.as_bytes()[text.len().saturating_sub(1)..]);
            }
        }
    }

    /// Slot of the key of a row; true if it is new.
    #[inline(always)]
    pub fn slot(&mut self, columns: &KeyColumns, row: usize) -> (usize, bool) {
        match self.find(columns, row) {
            Some(slot) => (slot, false),
            None => (self.insert_row(columns, row, 0, Arrival::default(), None), true),
        }
    }

    /// Adds the key of a row, which is shared with `known` if that has it.
    #[inline(never)]
    fn insert_row(
        &mut self,
        columns: &KeyColumns,
        row: usize,
        time: i64,
        began: Arrival,
        known: Option<&KeyTable>,
    ) -> usize {
        let shared = known.and_then(|known| known.find(columns, row).map(|slot| known.key(slot)));
        let key = shared.map_or_else(|| columns.values(row), |key| columns.like(row, key));
        self.insert(KeyEntry { key: SharedEntry::with_hash(columns.hashes[row], key), time, began })
    }

    /// Finds or inserts the keys of some rows. `at` returns a row's event time and arrival position. Keys that are in
    /// `known` share its allocations.
    pub fn slots_of(
        &mut self,
        columns: &KeyColumns,
        rows: Range<usize>,
        at: impl Fn(usize) -> (i64, Arrival),
        known: Option<&KeyTable>,
        slots: &mut Vec<u32>,
    ) {
        let varies = columns.varies();
        self.probe_rows(columns, rows, slots, |table, row, found| {
            if let Some(slot) = found.filter(|_| varies) {
                table.update_representation(slot, columns, row, at(row).0);
            }
            found.unwrap_or_else(|| {
                let (time, began) = at(row);
                table.insert_row(columns, row, time, began, known)
            })
        });
    }

    /// Keeps the representation from the earliest record.
    fn update_representation(&mut self, slot: usize, columns: &KeyColumns, row: usize, time: i64) {
        let entry = &mut self.entries[slot];
        if time < entry.time {
            entry.time = time;
            entry.key.values = columns.like(row, &entry.key.values);
        }
    }

    /// Finds or inserts a key from another table, which holds later records.
    pub fn slot_of(&mut self, other: &KeyTable, slot: usize) -> usize {
        let KeyEntry { key, time, began } = &other.entries[slot];
        self.slot_of_key(key, *time, *began)
    }

    pub fn slot_of_key(&mut self, key: &SharedEntry, time: i64, began: Arrival) -> usize {
        let same = |slot: &u32| {
            let known = &self.entries[*slot as usize].key;
            known.hash == key.hash && known.values.iter().zip(key.values.iter()).all(|(a, b)| same_key(a, b))
        };
        match self.table.find(key.hash, same) {
            Some(&slot) => {
                let entry = &mut self.entries[slot as usize];
                entry.began = entry.began.min(began);
                slot as usize
            }
            None => self.insert(KeyEntry { key: key.clone(), time, began }),
        }
    }

    /// Order of a key among those that are reported together.
    pub fn rank(&self, slot: usize) -> ResultRank {
        let entry = &self.entries[slot];
        entry.began.rank(entry.key.hash)
    }

    /// Returns the key in a slot for serialization.
    pub fn saved(&self, slot: usize) -> SavedKey {
        let entry = &self.entries[slot];
        SavedKey { key: entry.key.values.clone(), time: entry.time, began: entry.began }
    }

    /// Inserts a saved key, which must not be present, and returns its slot.
    pub fn restore(&mut self, saved: SavedKey) -> usize {
        self.insert(KeyEntry { key: SharedEntry::of(saved.key), time: saved.time, began: saved.began })
    }

    /// All keys in the order of their ranks.
    pub fn in_order(&self) -> Vec<u32> {
        let mut slots: Vec<u32> = (0..self.entries.len() as u32).collect();
        if !self.free.is_empty() {
            slots.retain(|slot| self.is_used(*slot as usize));
        }
        let rank = |slot: &u32| self.rank(*slot as usize);
        if !slots.is_sorted_by_key(rank) {
            slots.sort_by_key(rank);
        }
        slots
    }

    /// The hash of a slot's key.
    pub fn hash(&self, slot: usize) -> u64 {
        self.entries[slot].key.hash
    }

    #[inline]
    pub fn key(&self, slot: usize) -> &Arc<[Value]> {
        &self.entries[slot].key.values
    }
}
