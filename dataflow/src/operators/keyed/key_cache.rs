//! Makes the memory of a [`KeyedState`] a cache of keys on disk, which are also ordered by deadline (ADR 46).
//!
//! Invariants: the table has every key that the operator has. Each key on disk with a deadline, resident or not, is in the
//! deadline order until that deadline is popped, which marks it as changed. Listed alarms are there with the time `FOREVER`.

use super::cold_keys::{ColdKeys, LARGE_STATE_BYTES, SpillingMethods, SpillingOperator, fail};
use super::contract::{KeyLoad, KeyedState, SavedKeys};
use crate::batch::Rows;
use crate::interface::OperatorContext;
use crate::observe::gauge::StateFootprint;
use crate::state::EntryId;
use crate::state::heap_size::{HeapSize, without_heap};
use crate::state::key::{KeyColumns, KeySet, KeyTable, ShortKey, TableEntry};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::{
    BinContent, BinSet, BudgetShare, DeadlineOrder, HashedKeys, KeyFacts, ReadError, SpilledPart, StoredKey,
    for_each_entry,
};
use crate::state::time::{FOREVER, NEVER, RestoredClock};
use serde::Serialize;
use std::ops::Range;

/// The memory that a record is assumed to add, apart from its values.
const RECORD_BYTES: usize = 256;
/// Before it has a cache, an operator is measured after it may have grown by this share of its budget, or by `MAX_GROWTH`.
const GROWTH_SHARE: u64 = 16;
const MAX_GROWTH: u64 = 16 << 20;
/// Evicting all keys takes this many steps, so that their entries are not in memory together.
const EVICTION_STEPS: usize = 16;

/// Tells when an operator that has all its keys in memory needs a [`KeyCache`].
#[derive(Default)]
pub struct MemoryWatch {
    share: Option<BudgetShare>,
    growth: u64,
}

impl MemoryWatch {
    #[inline]
    pub fn note_input(&mut self, ports: &[Option<Rows>], context: &OperatorContext) {
        if context.shared.env.spill.pool().is_some() {
            let bytes = ports.iter().flatten().map(|rows| rows.len() * (RECORD_BYTES + rows.width()));
            self.growth += bytes.sum::<usize>() as u64;
        }
    }

    /// Notes the serialized size of a restored key.
    pub fn note_bytes(&mut self, bytes: usize) {
        self.growth += (RECORD_BYTES + bytes) as u64;
    }

    /// Returns whether the operator would exceed the budget with a cache, which adds up to half to its memory.
    #[inline]
    pub fn is_exceeded(&mut self, footprint: impl FnOnce() -> StateFootprint, context: &OperatorContext) -> bool {
        let Some(pool) = context.shared.env.spill.pool() else { return false };
        if self.growth <= MAX_GROWTH.min(pool.equal_share() / GROWTH_SHARE) {
            return false;
        }
        self.growth = 0;
        let resident = footprint().resident;
        let share = self.share.get_or_insert_with(|| BudgetShare::new(pool.clone()));
        let excess = share.update(resident + resident / 2);
        share.update(resident);
        excess > 0
    }

    /// Returns whether a snapshot should share runs instead of writing all keys.
    pub fn is_large(&mut self, footprint: StateFootprint, into: &SnapshotWriter, context: &OperatorContext) -> bool {
        if context.shared.env.spill.pool().is_none() {
            return false;
        }
        if let Some(share) = &mut self.share {
            share.update(footprint.resident);
        }
        into.is_for_checkpoint() && footprint.resident > LARGE_STATE_BYTES
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyPlace {
    Vacant,
    Memory,
    MemoryAndDisk,
}

pub struct CachedKey {
    hash: u64,
    /// As on disk. `due` is its time in the deadline order, or `FOREVER`.
    facts: KeyFacts,
    /// The size of its entries on disk.
    bytes: u32,
    place: KeyPlace,
}

without_heap!(CachedKey);

impl TableEntry for CachedKey {
    fn hash(&self) -> u64 {
        self.hash
    }

    fn id(&self) -> EntryId {
        EntryId { hash: self.hash, check: self.hash }
    }

    fn id_of(columns: &KeyColumns, row: usize) -> EntryId {
        EntryId { hash: columns.hashes[row], check: columns.hashes[row] }
    }

    #[inline(always)]
    fn matches(&self, columns: &KeyColumns, row: usize, _: ShortKey) -> bool {
        self.hash == columns.hashes[row]
    }

    fn is_used(&self) -> bool {
        self.place != KeyPlace::Vacant
    }

    fn vacate(&mut self) {
        self.place = KeyPlace::Vacant;
    }
}

pub struct KeyCache {
    table: KeyTable<CachedKey>,
    cold: ColdKeys,
    deadlines: DeadlineOrder,
    /// The sums of [`KeyFacts::open`] over all keys on disk, and over those that are not resident.
    stored_open: u64,
    cold_open: u64,
    fingerprint: u64,
    /// The share of each key in [`KeyedState::shared_bytes`].
    shared_bytes: usize,
    /// The time of the operator.
    pub clock: RestoredClock,
    /// Whether no batch has been applied since keys were restored.
    pub is_restored: bool,
}

/// A cache with the operator that has the keys that it is about to use.
pub struct CacheAccess<'a> {
    cache: &'a mut KeyCache,
    state: &'a mut dyn KeyedState,
    context: &'a OperatorContext,
    /// The entries that have been read but not added yet.
    admitted: Vec<u8>,
    /// The entries of the keys that are being written, and where each slot has its own.
    written: (Vec<u8>, foldhash::HashMap<u32, Range<usize>>),
    /// No deadline is written before this time.
    earliest_due: i64,
}

impl KeyCache {
    /// `fingerprint` identifies the operator.
    pub fn new(fingerprint: u64, clock: RestoredClock) -> KeyCache {
        let mut table = KeyTable::empty();
        let cold = ColdKeys::stored(&mut table);
        let deadlines = DeadlineOrder::default();
        KeyCache {
            table,
            cold,
            deadlines,
            stored_open: 0,
            cold_open: 0,
            fingerprint,
            shared_bytes: 0,
            clock,
            is_restored: false,
        }
    }

    pub fn with<'a>(&'a mut self, state: &'a mut dyn KeyedState, context: &'a OperatorContext) -> CacheAccess<'a> {
        let (admitted, written) = Default::default();
        CacheAccess { cache: self, state, context, admitted, written, earliest_due: NEVER }
    }

    /// Returns the number of keys that are not resident.
    pub fn cold_keys(&self) -> usize {
        self.cold.len()
    }

    pub fn resident_keys(&self) -> usize {
        self.table.len()
    }

    /// Returns the average serialized size of the keys that are not resident.
    pub fn mean_bytes(&self) -> usize {
        self.cold.mean_bytes()
    }

    pub fn cold_open(&self) -> u64 {
        self.cold_open
    }

    /// Returns the memory of the cache itself, and the disk space of the keys.
    pub fn footprint(&self) -> StateFootprint {
        let keys = self.cold.sizes();
        let deadlines = self.deadlines.store().sizes();
        StateFootprint {
            resident: self.table.heap_bytes() as u64 + keys.index_bytes + deadlines.index_bytes,
            spilled: keys.disk_bytes + deadlines.disk_bytes,
        }
    }

    pub fn is_resident(&self, hash: u64) -> bool {
        self.table.find_hash(hash).is_some()
    }

    pub fn note_large_rows(&mut self, rows: &Rows, keys: &KeyColumns) {
        self.cold.note_large_rows(rows, keys);
    }

    /// Marks a key as changed, and returns its slot. If it is on disk, it must have been loaded.
    #[inline]
    pub fn touch(&mut self, hash: u64) -> usize {
        let Some(slot) = self.table.find_hash(hash) else {
            return self.table.insert(CachedKey { hash, facts: KeyFacts::NONE, bytes: 0, place: KeyPlace::Memory });
        };
        self.table.touch(slot);
        slot
    }

    pub fn touch_all(&mut self) {
        for slot in self.table.used() {
            self.table.touch(slot);
        }
    }

    /// Removes up to `count` deadlines that are not after `time`, and returns their keys. Once they are loaded, they must be
    /// passed to [`KeyCache::touch_due`].
    pub fn pop_due(&mut self, time: i64, count: usize, context: &OperatorContext) -> Result<Vec<u64>, ReadError> {
        self.deadlines.pop(time, count, &context.shared.env.spill)
    }

    pub fn touch_due(&mut self, hash: u64) {
        let slot = self.touch(hash);
        self.table.entry_mut(slot).facts.due = FOREVER;
    }

    /// Returns up to `count` listed alarms from a position on, and the position of the next ones.
    pub fn listed(&self, from: u128, count: usize, context: &OperatorContext) -> Result<KeyScan, ReadError> {
        self.deadlines.endless(from, count, &context.shared.env.spill)
    }

    /// Like [`KeyCache::listed`], for all keys on disk. It may include some that have been removed.
    pub fn stored(&self, from: u128, count: usize, context: &OperatorContext) -> Result<KeyScan, ReadError> {
        let mut hashes = Vec::new();
        let next = for_each_entry(self.cold.runs(), from, &context.shared.env.spill, |entry| {
            let has_room = hashes.len() < count;
            if has_room && entry.value.is_some() {
                hashes.push(entry.key as u64);
            }
            Ok(has_room)
        })?;
        Ok((hashes, next))
    }

    /// Returns whether the entries and deadlines of a part are those that this operator would write.
    pub fn can_adopt(&self, part: &SpilledPart, from: &SnapshotReader<'_>) -> bool {
        let is_same = |of: &HashedKeys| of.fingerprint == self.fingerprint && of.bins == BinContent::Obsolete;
        !from.changes_entries() && part.hashed.as_ref().is_some_and(is_same)
    }

    /// Continues with the keys that a part of a snapshot has in these bins, without reading them.
    pub fn adopt(&mut self, part: &SpilledPart, own: BinSet, context: &OperatorContext) {
        let spill = &context.shared.env.spill;
        self.cold.adopt(part, own, spill);
        if let Some(hashed) = &part.hashed {
            self.deadlines.restore(&hashed.deadlines, own, spill);
            self.stored_open += part.share(hashed.open, own);
            self.cold_open += part.share(hashed.open, own);
        }
        self.is_restored = true;
    }

    /// Updates the deadline order for a key's new facts.
    fn set_facts(&mut self, slot: usize, mut facts: KeyFacts) {
        let key = self.table.entry_mut(slot);
        let known = key.facts;
        // An earlier deadline is kept, so that a key that is postponed often has few entries.
        if facts.due != FOREVER {
            facts.due = facts.due.min(known.due);
        }
        if facts.due != known.due && known.due != FOREVER {
            self.deadlines.remove(known.due, key.hash);
        }
        if facts.due != known.due && facts.due != FOREVER {
            self.deadlines.insert(facts.due, key.hash);
        }
        match (known.is_listed, facts.is_listed) {
            (false, true) => self.deadlines.insert(FOREVER, key.hash),
            (true, false) => self.deadlines.remove(FOREVER, key.hash),
            _ => {}
        }
        self.stored_open = (self.stored_open + u64::from(facts.open)).saturating_sub(known.open.into());
        key.facts = facts;
    }
}

/// Some keys, and the position of the next ones if there are any.
pub type KeyScan = (Vec<u64>, Option<u128>);

impl CacheAccess<'_> {
    /// Makes these keys resident, if they exist.
    pub fn load_hashes(&mut self, hashes: Vec<u64>) -> Vec<u64> {
        let keys = KeyColumns::of_hashes(hashes);
        self.load(&keys, self.context);
        keys.hashes
    }

    /// Moves all keys of a temporary operator to the disk. None of them is due before `earliest_due`.
    pub fn store(&mut self, hashes: &[u64], earliest_due: i64) -> Result<(), ReadError> {
        self.earliest_due = earliest_due;
        let slots = hashes.iter().filter_map(|hash| Some(self.cache.table.find_hash(*hash)? as u32)).collect();
        self.evict(slots, &self.context.shared.env.spill)?;
        self.cache.deadlines.flush(&self.context.shared.env.spill)
    }

    /// Moves all keys but these to the disk.
    pub fn evict_all_but(&mut self, kept: &KeySet) -> Result<(), ReadError> {
        let spill = &self.context.shared.env.spill;
        let table = &self.cache.table;
        let others = table.used().into_iter().filter(|slot| !kept.contains(table.entry(*slot).hash));
        let others: Vec<u32> = others.map(|slot| slot as u32).collect();
        for slots in others.chunks(others.len() / EVICTION_STEPS + 1) {
            self.evict(slots.to_vec(), spill)?;
            self.cache.deadlines.flush(spill)?;
        }
        Ok(())
    }

    /// Evicts keys until the budget is met. `rows` is the size of the last batch.
    pub fn limit(&mut self, rows: usize) {
        self.cache.shared_bytes = self.state.shared_bytes() / self.cache.table.len().max(1);
        self.limit_memory(rows, None, self.context);
        if std::mem::take(&mut self.cache.is_restored) {
            self.cache.deadlines.store().prefetch(&self.context.shared.env.spill);
        }
        self.cache.table.compact(rows);
        self.flush_deadlines();
    }

    fn flush_deadlines(&mut self) {
        if let Err(error) = self.cache.deadlines.flush(&self.context.shared.env.spill) {
            fail(&error, self.context);
        }
    }

    /// Writes the changed keys, and adds all runs to a snapshot.
    pub fn snapshot(&mut self, into: &mut SnapshotWriter) {
        debug_assert!(self.state.key_hashes().into_iter().all(|hash| self.cache.is_resident(hash)));
        self.snapshot_keys(into, self.context);
        if into.is_measuring() {
            return;
        }
        self.flush_deadlines();
        let KeyCache { deadlines, stored_open, fingerprint, .. } = &*self.cache;
        let deadlines = deadlines.store().runs().to_vec();
        into.spilled_by_hash(HashedKeys {
            deadlines,
            fingerprint: *fingerprint,
            open: *stored_open,
            bins: BinContent::Obsolete,
        });
    }

    fn key_set(&self, slots: &[u32]) -> KeySet {
        slots.iter().map(|slot| self.cache.table.entry(*slot as usize).hash).collect()
    }
}

impl SpillingOperator for CacheAccess<'_> {
    type Entry = CachedKey;

    fn cold(&mut self) -> &mut ColdKeys {
        &mut self.cache.cold
    }

    fn table(&mut self) -> &mut KeyTable<CachedKey> {
        &mut self.cache.table
    }

    fn state_bytes(&self, slot: usize) -> usize {
        self.state.key_bytes(self.cache.table.entry(slot).hash) + self.cache.shared_bytes
    }

    fn before_write(&mut self, slots: &[u32]) {
        let keys = self.key_set(slots);
        let mut saved = SavedKeys::new(self.cache.clock.watermark);
        self.state.save_keys(&keys, &mut saved, self.context);
        let (bytes, saved) = saved.by_key(&keys);
        self.written.0 = bytes;
        self.written.1.clear();
        for (&slot, (facts, range)) in slots.iter().zip(saved) {
            self.cache.set_facts(slot as usize, KeyFacts { due: facts.due.max(self.earliest_due), ..facts });
            let key = self.cache.table.entry_mut(slot as usize);
            if !range.is_empty() {
                key.place = KeyPlace::MemoryAndDisk;
                key.bytes = u32::try_from(range.len()).unwrap_or(u32::MAX);
                self.written.1.insert(slot, range);
            } else if key.place == KeyPlace::MemoryAndDisk {
                self.cache.table.remove(slot as usize);
            } else {
                self.cache.table.vacate(slot as usize);
            }
        }
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        let CachedKey { hash, facts, .. } = *self.cache.table.entry(slot);
        let (bytes, ranges) = &self.written;
        StoredKey { hash: hash.to_le_bytes(), facts, entries: &bytes[ranges[&(slot as u32)].clone()] }
    }

    fn saved_bytes(&self, slot: usize) -> usize {
        size_of::<CachedKey>() + self.cache.table.entry(slot).bytes as usize
    }

    fn before_eviction(&mut self, slots: &[u32]) {
        let keys = slots.iter().map(|slot| self.cache.table.entry(*slot as usize));
        self.cache.cold_open += keys.map(|key| u64::from(key.facts.open)).sum::<u64>();
        self.state.remove_keys(&self.key_set(slots));
    }

    fn admit(&mut self, bytes: &mut &[u8], _: &SnapshotReader<'_>) -> Result<Option<usize>, SnapshotError> {
        let StoredKey { hash, facts, entries } = StoredKey::read(bytes).map_err(|_| SnapshotError::Damaged)?;
        self.admitted.extend_from_slice(entries);
        self.cache.cold_open = self.cache.cold_open.saturating_sub(facts.open.into());
        let bytes = u32::try_from(entries.len()).unwrap_or(u32::MAX);
        let key = CachedKey { hash: u64::from_le_bytes(hash), facts, bytes, place: KeyPlace::MemoryAndDisk };
        Ok(Some(self.cache.table.insert(key)))
    }

    fn admitted(&mut self) -> Result<(), SnapshotError> {
        if self.admitted.is_empty() {
            return Ok(());
        }
        let load = KeyLoad { clock: &self.cache.clock, is_first: self.cache.is_restored };
        self.state.add_keys(std::mem::take(&mut self.admitted), load, self.context)
    }

    fn release(&mut self, _: usize) {}
}
