//! Moves the keys of an operator between memory and disk (ADR 46).
//!
//! An operator starts with all keys in memory and in its snapshots. Once it exceeds the budget, or a snapshot finds it
//! large, it gets a [`KeyStore`] for good. Its table is then a write-back cache: a chunk first loads the keys that it
//! lacks, and evictions and snapshots write the keys that have changed.
//!
//! Invariants: a resident key overrides its entry on disk. Keys are evicted only between batches.

use crate::batch::Rows;
use crate::interface::OperatorContext;
use crate::observe::gauge::StateFootprint;
use crate::state::key::{KeyColumns, KeyTable, TableEntry};
use crate::state::large_rows::{LARGE_ROW_BYTES, LargeRow, large_rows};
use crate::state::snapshot::{self, OperatorState, SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::{
    BinSet, BudgetShare, EntryBatch, KeyStore, ReadError, RunSpill, SortedRun, SpillPool, SpilledPart, StoreSizes,
    for_each_entry, sort_key,
};
use serde::Serialize;
use std::collections::HashSet;
use std::sync::Arc;

/// From this much memory on, snapshots share runs instead of rewriting all keys.
pub const LARGE_STATE_BYTES: u64 = 64 << 20;
/// The memory of the entries that become one run.
const BATCH_BYTES: usize = 24 << 20;
/// An eviction frees at least this share of the keys, so that runs are not small.
const EVICTED_SHARE: usize = 8;
const MAX_EVICTED_KEYS: usize = 1 << 19;
/// A snapshot that may be partial writes this many keys beyond those that recent records can have changed.
const BACKLOG_KEYS: usize = if cfg!(debug_assertions) { 16 } else { 50_000 };
/// [`SpillingOperator::before_write`] gets this share of the keys at a time, but at least `MIN_WRITTEN_KEYS`.
const WRITTEN_SHARE: usize = 64;
const MIN_WRITTEN_KEYS: usize = 1 << 13;
const MAX_TOMBSTONES: usize = 1 << 16;
/// The size of a key is estimated from `SAMPLED_KEYS` keys for every `SAMPLE_ROWS` records.
const SAMPLED_KEYS: usize = 16;
const SAMPLE_ROWS: usize = 2048;
/// Samples miss large keys among many small ones. All keys are measured once the estimate may lack this share.
const UNMEASURED_SHARE: u64 = 8;
const MIN_UNMEASURED_BYTES: usize = 256 << 10;
/// Reloading a larger key delays the next eviction by one record for every `RELOADED_BYTES_PER_ROW`, for as long as the
/// budget is not exceeded twofold. Otherwise a few large keys could be written and read again for every batch.
const LARGE_KEY_BYTES: usize = 64 << 10;
const RELOADED_BYTES_PER_ROW: usize = 256;
/// The budget is checked after restoring this many keys or bytes.
const RESTORED_KEYS: usize = 8192;
const RESTORED_BYTES: usize = 4 << 20;

/// A table of keys whose states are independent. Deadlines other than expiry need a [`KeyCache`](super::key_cache::KeyCache).
pub trait SpillingOperator: Sized {
    type Entry: TableEntry;
    /// See [`snapshot::EntryId::within`].
    const PART: Option<i128> = None;

    fn cold(&mut self) -> &mut ColdKeys;

    fn table(&mut self) -> &mut KeyTable<Self::Entry>;

    /// Estimates the memory of a key's state, apart from its entry in the table.
    fn state_bytes(&self, slot: usize) -> usize;

    /// Returns the snapshot entry of a key.
    fn saved(&self, slot: usize) -> impl Serialize;

    /// Returns the time from which a key expires, or `None` if keys never do.
    fn last_active(&self, _slot: usize) -> Option<i64> {
        None
    }

    /// Takes a snapshot entry from the front of `bytes`, and inserts its key. Returns the slot, unless the key belongs
    /// to another peer.
    fn admit(&mut self, bytes: &mut &[u8], from: &SnapshotReader<'_>) -> Result<Option<usize>, SnapshotError>;

    /// Frees the state of a slot whose key has been removed from the table.
    fn release(&mut self, slot: usize);

    /// Called after many keys have been released.
    fn released(&mut self) {}

    /// Called after some keys have been admitted.
    fn admitted(&mut self) -> Result<(), SnapshotError> {
        Ok(())
    }

    /// Called before these keys are [saved](SpillingOperator::saved). It may remove some of them.
    fn before_write(&mut self, _slots: &[u32]) {}

    /// Called before these keys leave the table for the disk.
    fn before_eviction(&mut self, _slots: &[u32]) {}

    /// Returns the size of the snapshot entry of an unchanged key.
    fn saved_bytes(&self, slot: usize) -> usize {
        snapshot::size(&self.saved(slot))
    }
}

#[derive(Default)]
pub struct ColdKeys {
    can_spill: bool,
    share: Option<BudgetShare>,
    /// The average memory of a key.
    key_bytes: f64,
    rows_since_sample: usize,
    /// Selects the next sampled slot.
    samples: u32,
    /// Those of the current batch.
    large_rows: Vec<LargeRow>,
    /// What large rows and loaded keys have added beyond the average, since all keys were last measured.
    unmeasured_bytes: usize,
    stored: Option<Box<StoredKeys>>,
}

#[derive(Default)]
struct StoredKeys {
    store: KeyStore,
    /// Whether any key has been only on disk. Until then, nothing is looked up.
    has_evicted: bool,
    /// The number and serialized size of the keys that are only on disk.
    cold_keys: u64,
    cold_bytes: u64,
    /// The serialized size and the memory of some written keys.
    written: (u64, u64),
    /// The removed keys that the store still has.
    tombstones: HashSet<u128, foldhash::fast::RandomState>,
    /// Whether keys expire. Their entries then need no tombstones.
    expires: bool,
    /// By slot, whether the key was used since the clock hand passed it.
    is_referenced: Vec<bool>,
    hand: usize,
    rows_since_snapshot: usize,
    /// See [`LARGE_KEY_BYTES`].
    rows_until_eviction: usize,
    needs_prefetch: bool,
    has_written: bool,
}

pub fn damaged(error: SnapshotError) -> ReadError {
    ReadError::Damaged(format!("an entry cannot be restored: {error}"))
}

/// Ends the run, and unwinds so that the operator emits nothing that lacks state.
pub fn fail(error: &ReadError, context: &OperatorContext) {
    context.shared.fail(format!(
        "stream {}: its state on disk cannot be read: {error}; check the disk and restart the pipeline; if the \
         error remains, restore a backup, or start without state (`rarog run --forget`)",
        context.stream()
    ));
    context.shared.abandon_if_failed();
}

impl ColdKeys {
    pub fn new(context: &OperatorContext) -> ColdKeys {
        // An instance for each key with its own clock should be quick to build.
        let can_spill = context.plan().key_clock(context.node).is_none() && context.plan().can_spill(context.node());
        ColdKeys { can_spill, ..ColdKeys::default() }
    }

    /// For keys that have a store from the start.
    pub(super) fn stored<E: TableEntry>(table: &mut KeyTable<E>) -> ColdKeys {
        table.start_write_back();
        ColdKeys { can_spill: true, stored: Some(Box::default()), ..ColdKeys::default() }
    }

    pub(super) fn runs(&self) -> &[SortedRun] {
        self.stored.as_ref().map_or(&[], |stored| stored.store.runs())
    }

    /// Notes the rows of a batch that may make their keys large.
    pub(super) fn note_large_rows(&mut self, rows: &Rows, keys: &KeyColumns) {
        self.large_rows.extend(large_rows(rows, keys));
    }

    /// Continues with the keys that a part of a snapshot has in these bins.
    pub(super) fn adopt(&mut self, part: &SpilledPart, own: BinSet, spill: &RunSpill) {
        let Some(stored) = &mut self.stored else { return };
        stored.store.restore(&part.runs, own, spill);
        stored.cold_keys += part.share(part.keys, own);
        stored.cold_bytes += part.share(part.bytes, own);
        stored.has_evicted = true;
        stored.needs_prefetch = true;
    }

    pub fn is_stored(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns the number of keys that are only on disk.
    pub fn len(&self) -> usize {
        self.stored.as_ref().map_or(0, |stored| stored.cold_keys as usize)
    }

    pub(super) fn mean_bytes(&self) -> usize {
        self.stored.as_ref().map_or(0, |stored| stored.cold_bytes / stored.cold_keys.max(1)) as usize
    }

    pub(super) fn sizes(&self) -> StoreSizes {
        self.stored.as_ref().map(|stored| stored.store.sizes()).unwrap_or_default()
    }

    fn may_start_store(&self) -> bool {
        self.share.is_some()
    }

    fn resident_bytes(&self, keys: usize) -> u64 {
        (keys as f64 * self.key_bytes) as u64 + self.sizes().index_bytes
    }

    /// Estimates the serialized size of all keys, of which `keys` are resident.
    fn serialized_bytes(&self, keys: usize) -> u64 {
        let Some(stored) = &self.stored else { return 0 };
        let (serialized, resident) = stored.written;
        let ratio = if resident == 0 { 0.25 } else { serialized as f64 / resident as f64 };
        stored.cold_bytes + (keys as f64 * self.key_bytes * ratio) as u64
    }

    fn sample<O: SpillingOperator>(&mut self, operator: &mut O) {
        let slots = operator.table().slots();
        let mut count = 0;
        let mut bytes = 0;
        for _ in 0..SAMPLED_KEYS.min(slots) {
            // Multiples of the golden ratio are spread evenly.
            self.samples = self.samples.wrapping_add(0x9e37_79b9);
            let slot = ((u64::from(self.samples) * slots as u64) >> 32) as usize;
            if operator.table().is_used(slot) {
                count += 1;
                bytes += key_bytes(operator, slot);
            }
        }
        if count > 0 {
            let mean = bytes as f64 / f64::from(count);
            self.key_bytes = if self.key_bytes == 0.0 { mean } else { self.key_bytes + (mean - self.key_bytes) / 16.0 };
        }
    }

    /// Notes that a key may have grown by up to `bytes`.
    fn note_growth<O: SpillingOperator>(&mut self, operator: &mut O, slot: usize, bytes: usize) {
        self.unmeasured_bytes += key_bytes(operator, slot).saturating_sub(self.key_bytes as usize).min(bytes);
    }

    fn must_measure(&self, keys: usize, spill: &RunSpill) -> bool {
        let allowed = |pool: &Arc<SpillPool>| self.resident_bytes(keys).max(pool.equal_share()) / UNMEASURED_SHARE;
        self.unmeasured_bytes > MIN_UNMEASURED_BYTES
            && spill.pool().is_some_and(|pool| self.unmeasured_bytes as u64 > allowed(pool))
    }

    fn measure<O: SpillingOperator>(&mut self, operator: &mut O) {
        let mut bytes = 0;
        for slot in 0..operator.table().slots() {
            if operator.table().is_used(slot) {
                bytes += key_bytes(operator, slot);
            }
        }
        self.key_bytes = bytes as f64 / operator.table().len().max(1) as f64;
        self.unmeasured_bytes = 0;
    }

    /// Updates the operator's share of the budget after `rows` records. Returns the number of keys to evict.
    fn excess_keys<O: SpillingOperator>(&mut self, operator: &mut O, rows: usize, spill: &RunSpill) -> usize {
        let keys = operator.table().len();
        let Some(pool) = spill.pool().filter(|_| keys > 0 || self.share.is_some()) else { return 0 };
        self.rows_since_sample += rows;
        if self.key_bytes == 0.0 {
            self.sample(operator);
        }
        // Few keys are sampled more often, because each record can change more of the average. Large ones cost more.
        let interval = SAMPLE_ROWS.min(keys.max(rows / 4).max(SAMPLED_KEYS * 16));
        let interval = interval.max(4 * (self.key_bytes as usize).isqrt());
        while self.rows_since_sample >= interval {
            self.rows_since_sample -= interval;
            self.sample(operator);
        }
        let bytes = self.resident_bytes(keys);
        let excess = self.share.get_or_insert_with(|| BudgetShare::new(pool.clone())).update(bytes);
        let waits = || self.stored.as_ref().is_some_and(|of| of.rows_until_eviction > 0) && !pool.is_far_exceeded();
        if excess == 0 || spill.is_blocked() || waits() || !(self.is_stored() || self.may_start_store()) {
            return 0;
        }
        let least = (keys / EVICTED_SHARE).min(MAX_EVICTED_KEYS);
        ((excess as f64 / self.key_bytes.max(1.0)) as usize + 1).max(least).min(keys)
    }

    fn start_store<O: SpillingOperator>(&mut self, operator: &mut O) -> &mut StoredKeys {
        self.stored.get_or_insert_with(|| {
            operator.table().start_write_back();
            Box::default()
        })
    }

    /// Measures and evicts in turns, because the evicted keys may be smaller than the average.
    fn limit_exactly<O: SpillingOperator>(&mut self, operator: &mut O, spill: &RunSpill) -> Result<(), ReadError> {
        let mut evicted = 0;
        loop {
            self.measure(operator);
            let excess = self.excess_keys(operator, 0, spill);
            if excess == 0 {
                return Ok(());
            }
            // Doubling bounds the number of turns.
            let count = excess.max(evicted.min(operator.table().len() / 2));
            self.start_store(operator).evict(operator, count, spill)?;
            evicted += count;
        }
    }

    /// Evicts keys until the budget is met, and advances merges.
    fn limit<O: SpillingOperator>(&mut self, operator: &mut O, rows: usize, spill: &RunSpill) -> Result<(), ReadError> {
        for row in std::mem::take(&mut self.large_rows) {
            if let Some(slot) = operator.table().find_hash(row.key_hash) {
                self.note_growth(operator, slot, row.bytes);
            }
        }
        let excess = self.excess_keys(operator, rows, spill);
        if self.must_measure(operator.table().len(), spill) {
            self.limit_exactly(operator, spill)?;
        } else if excess > 0 {
            self.start_store(operator).evict(operator, excess, spill)?;
            self.excess_keys(operator, 0, spill);
        }
        let live_bytes = self.serialized_bytes(operator.table().len());
        let Some(stored) = &mut self.stored else { return Ok(()) };
        stored.rows_since_snapshot += rows;
        stored.rows_until_eviction = stored.rows_until_eviction.saturating_sub(rows);
        stored.note_removals(operator);
        if stored.tombstones.len() > MAX_TOMBSTONES {
            stored.write(operator, &[], spill)?;
        }
        // Without a disk, as in a replay, a merge would read the runs into memory.
        if spill.pool().is_some() || stored.has_written {
            stored.store.merge_step(live_bytes, spill)?;
        }
        Ok(())
    }
}

fn key_bytes<O: SpillingOperator>(operator: &mut O, slot: usize) -> usize {
    operator.table().entry_bytes(slot) + operator.state_bytes(slot)
}

impl StoredKeys {
    fn note_removals<O: SpillingOperator>(&mut self, operator: &mut O) {
        let removed = operator.table().take_removed();
        if !self.expires && !self.store.runs().is_empty() {
            self.tombstones.extend(removed.into_iter().map(sort_key));
        }
    }

    fn add_tombstones<O: SpillingOperator>(&mut self, operator: &mut O, batch: &mut EntryBatch) {
        self.note_removals(operator);
        for key in self.tombstones.drain() {
            batch.push_tombstone(key);
        }
    }

    /// Returns the slots of the large keys that it has loaded.
    fn load<O: SpillingOperator>(
        &mut self,
        operator: &mut O,
        keys: &KeyColumns,
        from: &SnapshotReader<'_>,
        spill: &RunSpill,
    ) -> Result<Vec<usize>, ReadError> {
        self.note_removals(operator);
        let table = operator.table();
        self.is_referenced.resize(table.slots(), false);
        let mut missing = Vec::new();
        for row in 0..keys.hashes.len() {
            table.prefetch_ahead(keys, row);
            match table.find(keys, row) {
                Some(slot) => self.is_referenced[slot] = true,
                None => missing.push(sort_key(O::Entry::id_of(keys, row))),
            }
        }
        if !self.tombstones.is_empty() {
            missing.retain(|key| !self.tombstones.contains(key));
        }
        let mut large = Vec::new();
        self.store.get(missing, spill, |mut value| {
            let is_large = value.len() >= LARGE_ROW_BYTES;
            self.cold_keys = self.cold_keys.saturating_sub(1);
            self.cold_bytes = self.cold_bytes.saturating_sub(value.len() as u64);
            if value.len() > LARGE_KEY_BYTES {
                self.rows_until_eviction += value.len() / RELOADED_BYTES_PER_ROW;
            }
            if let Some(slot) = operator.admit(&mut value, from).map_err(damaged)? {
                operator.table().mark_loaded(slot);
                large.extend(is_large.then_some(slot));
            }
            Ok(())
        })?;
        operator.admitted().map_err(damaged)?;
        Ok(large)
    }

    /// Writes the pending tombstones and these keys. Returns the serialized size of the keys.
    fn write<O: SpillingOperator>(
        &mut self,
        operator: &mut O,
        slots: &[u32],
        spill: &RunSpill,
    ) -> Result<u64, ReadError> {
        self.has_written = true;
        let new_batch = || EntryBatch::with_capacity(slots.len(), BATCH_BYTES);
        let mut batch = new_batch();
        self.add_tombstones(operator, &mut batch);
        let mut bytes = 0;
        for slots in slots.chunks(MIN_WRITTEN_KEYS.max(operator.table().len() / WRITTEN_SHARE)) {
            operator.before_write(slots);
            self.add_tombstones(operator, &mut batch);
            for (index, slot) in slots.iter().map(|slot| *slot as usize).enumerate() {
                if !operator.table().is_used(slot) {
                    continue;
                }
                if batch.bytes() > BATCH_BYTES {
                    self.store.write(batch, spill)?;
                    batch = new_batch();
                }
                let key = sort_key(operator.table().id(slot));
                let time = operator.last_active(slot).unwrap_or(i64::MAX);
                let length = batch.push(key, time, |into| snapshot::write(into, &operator.saved(slot))) as u64;
                bytes += length;
                if index.is_multiple_of(64) {
                    self.written = (self.written.0 + length, self.written.1 + key_bytes(operator, slot) as u64);
                }
            }
        }
        self.store.write(batch, spill)?;
        Ok(bytes)
    }

    /// Selects keys that have not been used recently, with the CLOCK algorithm.
    fn select<E: TableEntry>(&mut self, table: &KeyTable<E>, count: usize) -> Vec<u32> {
        let slots = table.slots();
        self.is_referenced.resize(slots, false);
        let mut selected = Vec::with_capacity(count);
        let mut spared = Vec::new();
        for _ in 0..slots {
            if selected.len() == count {
                break;
            }
            self.hand = if self.hand + 1 < slots { self.hand + 1 } else { 0 };
            if table.is_used(self.hand) {
                let is_referenced = std::mem::take(&mut self.is_referenced[self.hand]);
                if is_referenced { &mut spared } else { &mut selected }.push(self.hand as u32);
            }
        }
        selected.extend(spared.into_iter().take(count - selected.len()));
        selected
    }

    fn evict<O: SpillingOperator>(
        &mut self,
        operator: &mut O,
        count: usize,
        spill: &RunSpill,
    ) -> Result<(), ReadError> {
        let slots = self.select(operator.table(), count);
        self.evict_slots(operator, slots, spill)
    }

    fn evict_slots<O: SpillingOperator>(
        &mut self,
        operator: &mut O,
        mut slots: Vec<u32>,
        spill: &RunSpill,
    ) -> Result<(), ReadError> {
        let table = operator.table();
        let (changed, unchanged): (Vec<u32>, Vec<u32>) =
            slots.iter().partition(|slot| table.is_changed(**slot as usize));
        self.cold_bytes += self.write(operator, &changed, spill)?;
        for slot in unchanged {
            self.cold_bytes += operator.saved_bytes(slot as usize) as u64;
        }
        operator.before_eviction(&slots);
        let table = operator.table();
        let written = slots.clone();
        slots.retain(|slot| table.is_used(*slot as usize));
        table.evict(&written);
        for &slot in &slots {
            operator.release(slot as usize);
        }
        operator.released();
        self.cold_keys += slots.len() as u64;
        self.has_evicted = true;
        Ok(())
    }
}

/// What an operator calls. Its [`ColdKeys`] are moved out meanwhile, so that both can be borrowed.
pub trait SpillingMethods: SpillingOperator {
    fn with_cold<R>(&mut self, work: impl FnOnce(&mut ColdKeys, &mut Self) -> R) -> R {
        let mut cold = std::mem::take(self.cold());
        let result = work(&mut cold, self);
        *self.cold() = cold;
        result
    }

    /// Makes the keys of a batch resident, if they exist.
    #[inline]
    fn load_keys(&mut self, rows: &Rows, keys: &KeyColumns, context: &OperatorContext) {
        let spill = &context.shared.env.spill;
        if self.cold().can_spill && spill.pool().is_some() {
            self.cold().large_rows = large_rows(rows, keys);
        }
        self.load(keys, context);
    }

    #[inline]
    fn load(&mut self, keys: &KeyColumns, context: &OperatorContext) {
        let spill = &context.shared.env.spill;
        if self.cold().stored.as_ref().is_none_or(|stored| !stored.has_evicted) {
            return;
        }
        let wanted = context.shared.env.wanted_keys.get(&context.node).map(|hashes| {
            let rows = (0..).zip(&keys.hashes).filter(|(_, hash)| hashes.contains(hash));
            keys.take(&rows.map(|(row, _)| row).collect::<Vec<u32>>())
        });
        let keys = wanted.as_ref().unwrap_or(keys);
        let loaded = self.with_cold(|cold, operator| {
            let unedited = OperatorState::default();
            let from = SnapshotReader::new(&unedited, 0, 1);
            for slot in cold.start_store(operator).load(operator, keys, &from, spill)? {
                cold.note_growth(operator, slot, usize::MAX);
            }
            Ok(())
        });
        loaded.unwrap_or_else(|error| fail(&error, context));
    }

    /// Moves these keys to the disk.
    fn evict(&mut self, slots: Vec<u32>, spill: &RunSpill) -> Result<(), ReadError> {
        self.with_cold(|cold, operator| cold.start_store(operator).evict_slots(operator, slots, spill))
    }

    /// Called after a batch of `rows` records. If keys expire, those up to the time `horizon` have.
    fn limit_memory(&mut self, rows: usize, horizon: Option<i128>, context: &OperatorContext) {
        if !self.cold().can_spill {
            return;
        }
        let spill = &context.shared.env.spill;
        let limited = self.with_cold(|cold, operator| {
            cold.limit(operator, rows, spill)?;
            let Some(stored) = &mut cold.stored else { return Ok(()) };
            if std::mem::take(&mut stored.needs_prefetch) {
                stored.store.prefetch(spill);
            }
            if let Some(horizon) = horizon {
                let (keys, bytes) = stored.store.expire(horizon).unwrap_or((u64::MAX, u64::MAX));
                stored.expires = true;
                stored.tombstones.clear();
                stored.cold_keys = stored.cold_keys.min(keys);
                stored.cold_bytes = stored.cold_bytes.min(bytes);
            }
            Ok(())
        });
        limited.unwrap_or_else(|error| fail(&error, context));
    }

    /// Returns the number of keys in memory and on disk.
    fn key_count(&mut self) -> usize {
        self.table().len() + self.cold().len()
    }

    fn key_footprint(&mut self) -> StateFootprint {
        let slots = self.table().slots();
        let samples = slots.min(256);
        let mut bytes = 0;
        for slot in (0..samples).map(|sample| sample * slots / samples) {
            bytes += if self.table().is_used(slot) { key_bytes(self, slot) } else { size_of::<Self::Entry>() };
        }
        let cold = self.cold();
        StateFootprint {
            resident: (bytes * slots / samples.max(1)) as u64 + cold.sizes().index_bytes,
            spilled: cold.sizes().disk_bytes,
        }
    }

    fn snapshot_keys(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        let keys = self.table().len();
        let cold = self.cold();
        let is_large = into.is_for_checkpoint() && cold.resident_bytes(keys) > LARGE_STATE_BYTES;
        if !(cold.is_stored() || is_large && cold.may_start_store()) {
            for slot in self.table().take_changed(into, Self::PART) {
                let id = self.table().id(slot);
                into.entry(Self::PART.map_or(id, |part| id.within(part)), &self.saved(slot));
            }
            return;
        }
        let written = self.with_cold(|cold, operator| {
            let stored = cold.start_store(operator);
            if !into.is_measuring() {
                let recent = std::mem::take(&mut stored.rows_since_snapshot);
                let may_be_partial = into.changes().is_some() && !into.must_be_complete();
                let limit = if may_be_partial { BACKLOG_KEYS + 2 * recent } else { usize::MAX };
                let (slots, is_complete) = operator.table().take_unwritten(limit);
                stored.write(operator, &slots, &context.shared.env.spill)?;
                if !is_complete {
                    into.mark_partial();
                }
            }
            let runs = if into.is_measuring() { Vec::new() } else { stored.store.runs().to_vec() };
            let keys = operator.table().len();
            let all = (keys + cold.len()) as u64;
            let bytes = cold.serialized_bytes(keys);
            let (index, peers) = context.peer;
            into.spilled(SpilledPart { bins: BinSet::of_peer(index, peers), keys: all, bytes, runs, hashed: None });
            Ok(())
        });
        written.unwrap_or_else(|error| fail(&error, context));
    }

    /// Restores the keys of a snapshot. `is_edited`: its entries differ from those that the operator writes. Spilled
    /// ones are then converted now, and otherwise stay on disk.
    fn restore_keys(
        &mut self,
        from: &SnapshotReader<'_>,
        is_edited: bool,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let spill = &context.shared.env.spill;
        from.replaced(|id| {
            if let Some(slot) = self.table().remove_by_id(id, Self::PART) {
                self.release(slot);
            }
        })?;
        let unreadable = |error: ReadError| SnapshotError::Unreadable(error.to_string());
        self.with_cold(|cold, operator| {
            let is_edited = is_edited || from.changes_entries() || !cold.can_spill;
            let mut count = 0;
            let mut restored_bytes = 0;
            let mut admit = |cold: &mut ColdKeys, operator: &mut Self, bytes: &mut &[u8]| {
                let before = bytes.len();
                let slot = operator.admit(bytes, from)?;
                let length = before - bytes.len();
                if let Some(slot) = slot.filter(|_| length >= LARGE_ROW_BYTES) {
                    cold.note_growth(operator, slot, usize::MAX);
                }
                count += 1;
                restored_bytes += length;
                if (count >= RESTORED_KEYS || restored_bytes >= RESTORED_BYTES) && cold.can_spill {
                    restored_bytes = 0;
                    cold.limit(operator, std::mem::take(&mut count), spill).map_err(unreadable)?;
                    if spill.is_blocked() && !spill.retry_writes() {
                        return Err(SnapshotError::Unreadable(spill.write_error()));
                    }
                }
                Ok(())
            };
            let (index, peers) = from.peer();
            let own = BinSet::of_peer(index, peers);
            for part in from.spilled().parts.iter().filter(|part| (part.bins & own).count() > 0) {
                cold.start_store(operator);
                if is_edited {
                    let mut old = KeyStore::default();
                    old.restore(&part.runs, own, spill);
                    let converted = for_each_entry(old.runs(), 0, spill, |entry| {
                        if let Some(value) = entry.value {
                            let value = from.converted(value.into()).map_err(damaged)?;
                            admit(cold, operator, &mut &value[..]).map_err(damaged)?;
                        }
                        Ok(true)
                    });
                    converted.map_err(unreadable)?;
                } else {
                    cold.adopt(part, own, spill);
                }
            }
            from.each_entry(|bytes| admit(cold, operator, bytes))?;
            if !cold.is_stored() {
                operator.table().resume_from(from.resume_point());
            }
            Ok(())
        })
    }
}

impl<O: SpillingOperator> SpillingMethods for O {}
