//! The keys of a store in the order of their deadlines, so that due keys are found without reading the others.

use super::block::RunOrder;
use super::pool::RunSpill;
use super::run::{BinSet, SortedRun, for_each_entry};
use super::segment::ReadError;
use super::store::{EntryBatch, KeyStore};
use std::collections::BTreeSet;

/// The number of deadlines that are read at once.
const READ_AHEAD: usize = if cfg!(debug_assertions) { 3 } else { 8192 };

/// A time and the hash of a key, which sort like the entries of [`RunOrder::Deadline`].
fn entry_key(time: i64, hash: u64) -> u128 {
    u128::from((time ^ i64::MIN) as u64) << 64 | u128::from(hash.rotate_left(24))
}

fn hash_of(key: u128) -> u64 {
    (key as u64).rotate_right(24)
}

pub struct DeadlineOrder {
    store: KeyStore,
    unwritten: EntryBatch,
    /// All entries below `unread`.
    earliest: BTreeSet<u128>,
    unread: u128,
}

impl Default for DeadlineOrder {
    fn default() -> DeadlineOrder {
        let (unwritten, earliest, unread) = Default::default();
        DeadlineOrder { store: KeyStore::new(RunOrder::Deadline), unwritten, earliest, unread }
    }
}

impl DeadlineOrder {
    pub fn store(&self) -> &KeyStore {
        &self.store
    }

    /// See [`KeyStore::restore`].
    pub fn restore(&mut self, runs: &[SortedRun], bins: BinSet, spill: &RunSpill) {
        self.store.restore(runs, bins, spill);
        self.earliest.clear();
        self.unread = 0;
    }

    pub fn insert(&mut self, time: i64, hash: u64) {
        let key = entry_key(time, hash);
        self.unwritten.push(key, i64::MAX, |_| {});
        if key >= self.unread {
            return;
        }
        self.earliest.insert(key);
        if self.earliest.len() > 4 * READ_AHEAD
            && let Some(last) = self.earliest.pop_last()
        {
            self.unread = last;
        }
    }

    pub fn remove(&mut self, time: i64, hash: u64) {
        let key = entry_key(time, hash);
        self.unwritten.push_tombstone(key);
        self.earliest.remove(&key);
    }

    /// Writes the changes as a run, and advances merges.
    pub fn flush(&mut self, spill: &RunSpill) -> Result<(), ReadError> {
        if self.unwritten.bytes() > 0 {
            self.store.write(std::mem::take(&mut self.unwritten), spill)?;
        }
        if spill.pool().is_some() {
            self.store.merge_step(u64::MAX, spill)?;
        }
        Ok(())
    }

    /// Removes up to `count` deadlines that are not after `time`, and returns their keys. Changes must have been flushed.
    pub fn pop(&mut self, time: i64, count: usize, spill: &RunSpill) -> Result<Vec<u64>, ReadError> {
        debug_assert_eq!(self.unwritten.bytes(), 0);
        let latest = entry_key(time, u64::MAX);
        let mut hashes = Vec::new();
        let mut last = None;
        while hashes.len() < count {
            if self.earliest.is_empty() && self.unread <= latest {
                let (keys, next) = self.read(self.unread, READ_AHEAD.max(count), spill)?;
                self.earliest = keys.into_iter().collect();
                self.unread = next.unwrap_or(u128::MAX);
            }
            if self.earliest.first().is_none_or(|first| *first > latest) {
                break;
            }
            last = self.earliest.pop_first();
            hashes.extend(last.map(hash_of));
        }
        if let Some(last) = last {
            self.store.drop_below(last + 1);
        }
        Ok(hashes)
    }

    /// Returns up to `count` keys with the deadline `i64::MAX`, starting at `from`, and the start of the next ones.
    pub fn endless(&self, from: u128, count: usize, spill: &RunSpill) -> Result<(Vec<u64>, Option<u128>), ReadError> {
        let (keys, next) = self.read(from.max(entry_key(i64::MAX, 0)), count, spill)?;
        Ok((keys.into_iter().map(hash_of).collect(), next))
    }

    fn read(&self, from: u128, count: usize, spill: &RunSpill) -> Result<(Vec<u128>, Option<u128>), ReadError> {
        let mut keys = Vec::new();
        let next = for_each_entry(self.store.runs(), from, spill, |entry| {
            let has_room = keys.len() < count;
            if has_room && entry.value.is_some() {
                keys.push(entry.key);
            }
            Ok(has_room)
        })?;
        Ok((keys, next))
    }
}
