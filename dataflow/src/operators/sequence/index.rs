//! Indexes the runs of a partition by their captures. For each *signature* (a list of captured values that conditions
//! compare for equality), a run is listed under the hash of its values while its state needs that signature.
//!
//! Runs with colliding hashes share a list, so callers must still test the condition. Lists are in insertion order, so
//! callers must sort to get creation order. If the signature has a [bound](super::bound), long lists are also ordered by
//! its thresholds.

use super::buffer::NONE;
use crate::heap_size::{heap_size, without_heap};
use hashbrown::HashTable;
use std::collections::BTreeSet;

/// Up to this many runs, scanning them is faster than an ordered search.
pub const SCANNED_RUNS: u32 = 32;

#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    bucket: u32,
    previous: u32,
    next: u32,
}

const UNLISTED: IndexEntry = IndexEntry { bucket: NONE, previous: NONE, next: NONE };

#[derive(Clone, Copy, Debug)]
struct IndexBucket {
    hash: u64,
    first: u32,
    last: u32,
    length: u32,
    /// Whether its entries are in [`RunIndex::ordered`].
    is_ordered: bool,
}

/// Maps floats to integers in the same order.
fn sort_key(float: f64) -> i64 {
    let bits = float.to_bits() as i64;
    bits ^ ((bits >> 63) as u64 >> 1) as i64
}

/// The index. An entry's number is `run * signatures + signature`.
#[derive(Debug)]
pub struct RunIndex {
    signatures: usize,
    entries: Vec<IndexEntry>,
    buckets: Vec<IndexBucket>,
    free: Vec<u32>,
    table: HashTable<u32>,
    /// The threshold of each entry, if any signature has a bound.
    thresholds: Vec<i64>,
    /// Bucket, threshold and entry.
    ordered: BTreeSet<(u32, i64, u32)>,
}

without_heap!(IndexEntry, IndexBucket);
heap_size!(RunIndex { entries, buckets, free, table, thresholds, ordered });

/// The hash under which values of a signature are listed in a partition.
#[inline]
pub fn index_hash(values: u64, signature: usize, partition: u32) -> u64 {
    let which = (u64::from(partition) << 16) ^ signature as u64;
    let mixed = u128::from(values ^ which.wrapping_mul(0x9E37_79B9_7F4A_7C15)) * 0xD6E8_FEB8_6659_FD93_u128;
    (mixed as u64) ^ (mixed >> 64) as u64
}

impl RunIndex {
    pub fn new(signatures: usize) -> RunIndex {
        let (entries, buckets, free, table, thresholds, ordered) = Default::default();
        RunIndex { signatures, entries, buckets, free, table, thresholds, ordered }
    }

    fn entry(&self, run: u32, signature: usize) -> u32 {
        run * self.signatures as u32 + signature as u32
    }

    /// Returns whether a run is listed under a signature.
    pub fn lists(&self, run: u32, signature: usize) -> bool {
        let entry = self.entry(run, signature);
        self.entries.get(entry as usize).is_some_and(|entry| entry.bucket != NONE)
    }

    /// Lists a run that is not listed under this signature.
    pub fn insert(&mut self, run: u32, signature: usize, hash: u64, threshold: Option<f64>) {
        let entry = self.entry(run, signature);
        let needed = (run as usize + 1) * self.signatures;
        if self.entries.len() < needed {
            self.entries.resize(needed, UNLISTED);
        }
        let buckets = &mut self.buckets;
        let bucket = match self.table.find(hash, |&bucket| buckets[bucket as usize].hash == hash) {
            Some(&bucket) => bucket,
            None => {
                let new = IndexBucket { hash, first: NONE, last: NONE, length: 0, is_ordered: false };
                let bucket = match self.free.pop() {
                    Some(bucket) => {
                        buckets[bucket as usize] = new;
                        bucket
                    }
                    None => {
                        buckets.push(new);
                        buckets.len() as u32 - 1
                    }
                };
                self.table.insert_unique(hash, bucket, |&bucket| buckets[bucket as usize].hash);
                bucket
            }
        };
        let previous = self.buckets[bucket as usize].last;
        self.entries[entry as usize] = IndexEntry { bucket, previous, next: NONE };
        match previous {
            NONE => self.buckets[bucket as usize].first = entry,
            previous => self.entries[previous as usize].next = entry,
        }
        let list = &mut self.buckets[bucket as usize];
        list.last = entry;
        list.length += 1;
        if threshold.is_some() || list.is_ordered {
            self.thresholds.resize(self.entries.len(), i64::MIN);
            self.thresholds[entry as usize] = threshold.map_or(i64::MIN, sort_key);
        }
        if list.is_ordered {
            self.ordered.insert((bucket, self.thresholds[entry as usize], entry));
        }
    }

    /// Removes a run from a signature's list, if present.
    pub fn remove(&mut self, run: u32, signature: usize) {
        let number = self.entry(run, signature);
        let Some(entry) = self.entries.get_mut(number as usize).filter(|entry| entry.bucket != NONE) else { return };
        let IndexEntry { bucket, previous, next } = std::mem::replace(entry, UNLISTED);
        match previous {
            NONE => self.buckets[bucket as usize].first = next,
            previous => self.entries[previous as usize].next = next,
        }
        match next {
            NONE => self.buckets[bucket as usize].last = previous,
            next => self.entries[next as usize].previous = previous,
        }
        self.buckets[bucket as usize].length -= 1;
        let IndexBucket { hash, first, is_ordered, .. } = self.buckets[bucket as usize];
        if is_ordered {
            self.ordered.remove(&(bucket, self.thresholds[number as usize], number));
        }
        if first == NONE
            && let Ok(listed) = self.table.find_entry(hash, |&other| other == bucket)
        {
            listed.remove();
            self.free.push(bucket);
        }
    }

    /// Removes a run from all lists.
    pub fn remove_all(&mut self, run: u32) {
        for signature in 0..self.signatures {
            self.remove(run, signature);
        }
    }

    /// Adds the runs that are listed under a hash.
    pub fn find(&self, hash: u64, runs: &mut Vec<u32>) {
        let found = self.table.find(hash, |&bucket| self.buckets[bucket as usize].hash == hash);
        let mut entry = found.map_or(NONE, |&bucket| self.buckets[bucket as usize].first);
        while entry != NONE {
            runs.push(entry / self.signatures as u32);
            entry = self.entries[entry as usize].next;
        }
    }

    /// Adds the runs that are listed under a hash with a threshold up to `reach`.
    pub fn find_reached(&mut self, hash: u64, reach: f64, runs: &mut Vec<u32>) {
        let Some(&bucket) = self.table.find(hash, |&bucket| self.buckets[bucket as usize].hash == hash) else { return };
        let reach = sort_key(reach);
        let signatures = self.signatures as u32;
        self.thresholds.resize(self.entries.len(), i64::MIN);
        let list = &mut self.buckets[bucket as usize];
        let next = |entry: &u32| Some(self.entries[*entry as usize].next).filter(|next| *next != NONE);
        let listed = std::iter::successors(Some(list.first), next);
        let listed = listed.map(|entry| (bucket, self.thresholds[entry as usize], entry));
        if !list.is_ordered {
            if list.length <= SCANNED_RUNS {
                let reached = listed.filter(|(_, threshold, _)| *threshold <= reach);
                return runs.extend(reached.map(|(.., entry)| entry / signatures));
            }
            list.is_ordered = true;
            self.ordered.extend(listed);
        }
        let reached = self.ordered.range((bucket, i64::MIN, 0)..=(bucket, reach, u32::MAX));
        runs.extend(reached.map(|(.., entry)| entry / signatures));
    }
}
