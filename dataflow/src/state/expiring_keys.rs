//! A value per key, which expires after a period of inactivity.
//!
//! Invariant: whether a key has expired depends only on its access times, not on when expired keys are removed,
//! provided that no access is earlier than the watermark.

use super::key::{KeyColumns, KeyTable, SavedKey};
use crate::state::EntryId;
use crate::state::gaps::Gaps;
use crate::state::heap_size::HeapSize;
use crate::state::key::KeySet;
use crate::state::snapshot::SnapshotWriter;
use crate::state::time::{ClockStep, FOREVER};
use rarog_columns::cpu::prefetch_all;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Distinguishes these snapshot entries from others with the same keys.
pub const PART: i128 = 1;

/// A key, when it was last active, and its value.
pub type SavedExpiringKey<T> = (SavedKey, i64, T);

pub struct ExpiringKeys<T> {
    pub table: KeyTable,
    /// By slot, when the key was last active, and its value.
    entries: Vec<(i64, T)>,
    /// In ns. Without it, keys never expire.
    ttl: Option<i64>,
    gaps: Gaps,
    /// For each key, a lower bound on its expiry time, and its slot.
    ends: BinaryHeap<Reverse<(i64, usize)>>,
}

impl<T: HeapSize> ExpiringKeys<T> {
    /// Estimates the memory of a key, apart from its entry in the table.
    pub fn bytes_of(&self, slot: usize) -> usize {
        size_of::<(i64, T)>() + self.entries[slot].heap_bytes() + self.ttl.map_or(0, |_| size_of::<(i64, usize)>())
    }

    pub fn key_bytes(&self, hash: u64) -> usize {
        self.table.key_bytes(hash, |slot| self.bytes_of(slot))
    }
}

impl<T: HeapSize> HeapSize for ExpiringKeys<T> {
    fn heap_bytes(&self) -> usize {
        self.table.heap_bytes() + self.entries.heap_bytes() + self.ends.heap_bytes()
    }
}

impl<T: Default> ExpiringKeys<T> {
    pub fn new(ttl: Option<i64>) -> ExpiringKeys<T> {
        ExpiringKeys {
            table: KeyTable::default(),
            entries: Vec::new(),
            ttl,
            gaps: Gaps::default(),
            ends: BinaryHeap::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns the value of a row's key, which may have expired.
    pub fn get(&self, keys: &KeyColumns, row: usize) -> Option<&T> {
        self.table.find(keys, row).map(|slot| &self.entries[slot].1)
    }

    /// Returns the latest time at which a row's key was active.
    pub fn active(&self, keys: &KeyColumns, row: usize) -> Option<i64> {
        self.table.find(keys, row).map(|slot| self.entries[slot].0)
    }

    /// Prefetches the keys with these hashes, and returns their probable values.
    #[inline]
    pub fn prefetch(&self, hashes: &[u64]) -> Vec<&T> {
        let slots: Vec<usize> = hashes.iter().filter_map(|hash| self.table.slot_to_prefetch(*hash)).collect();
        for slot in &slots {
            self.table.prefetch(*slot);
            prefetch_all(&self.entries[*slot]);
        }
        self.table.prefetch_long_keys(&slots);
        slots.into_iter().map(|slot| &self.entries[slot].1).collect()
    }

    /// Marks a row's key as active at `time` and returns its value, which is the default for a new or expired key.
    #[inline(always)]
    pub fn touch(&mut self, keys: &KeyColumns, row: usize, time: i64) -> &mut T {
        let (slot, is_new) = self.table.slot(keys, row);
        if is_new {
            self.insert(slot, time, T::default());
        }
        self.table.touch(slot);
        let (active, value) = &mut self.entries[slot];
        if let Some(ttl) = self.ttl
            && time.saturating_sub(*active) >= ttl
            && i128::from(*active) <= self.gaps.latest_start(time, ttl)
        {
            *value = T::default();
        }
        *active = time.max(*active);
        value
    }

    fn insert(&mut self, slot: usize, active: i64, value: T) {
        self.entries.resize_with(self.table.slots(), Default::default);
        self.entries[slot] = (active, value);
        self.ends.extend(self.ttl.map(|ttl| Reverse((active.saturating_add(ttl), slot))));
    }

    /// Inactivity that overlaps one of these gaps counts from its end.
    pub fn set_gaps(&mut self, gaps: &Gaps) {
        self.gaps.clone_from(gaps);
    }

    /// Returns the last activity up to which keys have expired at the watermark `w`.
    pub fn expired_until(&self, w: i64) -> Option<i128> {
        Some(self.gaps.latest_start(w, self.ttl?))
    }

    /// Moves all keys to a corrected clock, and returns their values.
    pub fn correct_clock(&mut self, step: ClockStep) -> impl Iterator<Item = &mut T> {
        self.ends.clear();
        for slot in self.table.used() {
            let active = step.corrected(self.entries[slot].0);
            self.entries[slot].0 = active;
            self.ends.extend(self.ttl.map(|ttl| Reverse((active.saturating_add(ttl), slot))));
        }
        self.entries.iter_mut().map(|(_, value)| value)
    }

    /// Removes the keys that have expired at the watermark `w`. `records` is the size of the last chunk.
    pub fn expire(&mut self, mut w: i64, records: usize) {
        if let Some(ttl) = self.ttl
            && w != FOREVER
        {
            w = (self.gaps.latest_start(w, ttl) + i128::from(ttl)) as i64;
        }
        while let Some((ttl, &Reverse((end, slot)))) = self.ttl.zip(self.ends.peek())
            && end <= w
        {
            self.ends.pop();
            match self.entries[slot].0.saturating_add(ttl) {
                end if end > w => self.ends.push(Reverse((end, slot))),
                _ => {
                    self.table.remove(slot);
                    self.entries[slot] = Default::default();
                }
            }
        }
        if let Some(moved) = self.table.compact(records) {
            moved.keep(&mut self.entries);
            let end = |Reverse((end, slot)): Reverse<(i64, usize)>| Some(Reverse((end, moved.to(slot)?)));
            self.ends = std::mem::take(&mut self.ends).into_iter().filter_map(end).collect();
        }
    }

    /// Returns the watermark at which the next key expires, or `i128::MAX` if keys never expire.
    pub fn due(&mut self) -> Option<i128> {
        while let Some((ttl, mut first)) = self.ttl.zip(self.ends.peek_mut()) {
            let Reverse((bound, slot)) = *first;
            let end = self.entries[slot].0.saturating_add(ttl);
            if end == bound {
                break;
            }
            *first = Reverse((end, slot));
        }
        let first = self.ends.peek().zip(self.ttl);
        let end = first.and_then(|(Reverse((_, slot)), ttl)| self.gaps.deadline(self.entries[*slot].0, ttl));
        if self.len() == 0 { None } else { Some(end.map_or(i128::MAX, i128::from)) }
    }

    /// Writes the tombstones of a snapshot, and returns the entries that it needs.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> Vec<(EntryId, SavedExpiringKey<&T>)> {
        let slots = self.table.take_changed(into, Some(PART)).into_iter();
        slots.map(|slot| (self.table.id(slot).within(PART), self.saved(slot))).collect()
    }

    pub fn saved(&self, slot: usize) -> SavedExpiringKey<&T> {
        (self.table.saved(slot), self.entries[slot].0, &self.entries[slot].1)
    }

    /// Returns the hashes, earliest expiry times and entries of some keys.
    pub fn saved_keys(&self, keys: &KeySet) -> impl Iterator<Item = (u64, Option<i128>, SavedExpiringKey<T>)>
    where
        T: Clone,
    {
        self.table.slots_in(keys).into_iter().map(|slot| {
            let (key, active, value) = self.saved(slot);
            let expiry = self.ttl.map(|ttl| active.saturating_add(ttl).into());
            (self.table.hash(slot), expiry, (key, active, value.clone()))
        })
    }

    pub fn remove_keys(&mut self, keys: &KeySet) {
        for slot in self.table.remove_keys(keys) {
            self.release(slot);
        }
        self.released();
    }

    /// Returns when the key in a slot was last active, and its value.
    pub fn entry(&self, slot: usize) -> &(i64, T) {
        &self.entries[slot]
    }

    /// Returns the slot.
    pub fn restore(&mut self, (key, active, value): SavedExpiringKey<T>) -> usize {
        let slot = self.table.restore(key);
        self.insert(slot, active, value);
        slot
    }

    /// Frees the value of a key that has left the table. Call [`ExpiringKeys::released`] before the slot is reused.
    pub fn release(&mut self, slot: usize) {
        self.entries[slot] = Default::default();
    }

    pub fn released(&mut self) {
        self.ends.retain(|Reverse((_, slot))| self.table.is_used(*slot));
    }

    /// See [`KeyTable::resume_from`].
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.table.resume_from(snapshot);
    }
}
