//! Indexes the runs of a partition by their captures. For each *signature* (a list of captured values that conditions
//! compare for equality), a run is listed under the hash of its values while its state needs that signature.
//!
//! Runs with colliding hashes share a list, so callers must still test the condition. Lists are in insertion order, so
//! callers must sort to get creation order. If the signature has a [bound](super::bound), long lists are also ordered by
//! the starts of its intervals, separately for each order of magnitude of their widths.

use super::buffer::NONE;
use crate::state::heap_size::{heap_size, without_heap};
use hashbrown::HashTable;
use std::collections::{BTreeMap, BTreeSet};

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

/// The numbers from `low` to `high`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Interval {
    pub low: f64,
    pub high: f64,
}

/// Intervals that one range of an ordered list finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum IntervalClass {
    Empty,
    /// Without an upper end.
    Upwards,
    Downwards,
    /// Narrower than the float with this biased exponent.
    Bounded(u16),
}

impl Interval {
    pub const ALL: Interval = Interval { low: f64::NEG_INFINITY, high: f64::INFINITY };
    pub const EMPTY: Interval = Interval { low: f64::INFINITY, high: f64::NEG_INFINITY };

    pub fn within(self, other: Interval) -> Interval {
        Interval { low: self.low.max(other.low), high: self.high.min(other.high) }
    }

    pub fn has(self, value: f64) -> bool {
        self.low <= value && value <= self.high
    }

    /// A value that is no number is only in [`Interval::ALL`].
    fn admits(self, value: Option<f64>) -> bool {
        value.map_or(self == Interval::ALL, |value| self.has(value))
    }

    /// Returns its class, and its place in the order of that.
    fn place(self) -> (IntervalClass, i64) {
        if self.low > self.high {
            (IntervalClass::Empty, 0)
        } else if self.high == f64::INFINITY {
            (IntervalClass::Upwards, sort_key(self.low))
        } else if self.low == f64::NEG_INFINITY {
            (IntervalClass::Downwards, sort_key(-self.high))
        } else {
            // Rounding up to a power of 16 keeps the classes few.
            let exponent = ((self.high - self.low).abs().to_bits() >> 52) as u16;
            (IntervalClass::Bounded(((exponent + 1) | 3).min(0x7ff)), sort_key(self.low))
        }
    }
}

impl IntervalClass {
    /// Returns the first and the last place of the intervals that may have a value.
    fn places(self, value: Option<f64>) -> Option<(i64, i64)> {
        match (self, value) {
            (IntervalClass::Upwards, _) => Some((i64::MIN, sort_key(value.unwrap_or(f64::NEG_INFINITY)))),
            (IntervalClass::Empty, _) | (_, None) => None,
            (IntervalClass::Downwards, Some(value)) => Some((i64::MIN, sort_key(-value))),
            (IntervalClass::Bounded(exponent), Some(value)) => {
                let width = f64::from_bits(u64::from(exponent) << 52);
                Some((sort_key((value - width).next_down()), sort_key(value)))
            }
        }
    }
}

/// Maps floats to integers in the same order.
fn sort_key(float: f64) -> i64 {
    // Adding zero turns -0.0 into 0.0.
    let bits = (float + 0.0).to_bits() as i64;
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
    /// The interval of each entry, if any signature has a bound.
    intervals: Vec<Interval>,
    ordered: OrderedEntries,
}

#[derive(Debug, Default)]
struct OrderedEntries {
    /// Bucket, class, place and entry.
    entries: BTreeSet<(u32, IntervalClass, i64, u32)>,
    /// The number of entries in each class of each bucket.
    classes: BTreeMap<(u32, IntervalClass), u32>,
}

impl OrderedEntries {
    fn insert(&mut self, bucket: u32, interval: Interval, entry: u32) {
        let (class, place) = interval.place();
        self.entries.insert((bucket, class, place, entry));
        *self.classes.entry((bucket, class)).or_default() += 1;
    }

    fn remove(&mut self, bucket: u32, interval: Interval, entry: u32) {
        let (class, place) = interval.place();
        self.entries.remove(&(bucket, class, place, entry));
        match self.classes.get_mut(&(bucket, class)) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.classes.remove(&(bucket, class)),
        }
    }

    /// Returns at least the entries whose intervals admit a value.
    fn near(&self, bucket: u32, value: Option<f64>) -> impl Iterator<Item = u32> {
        let classes = self.classes.range((bucket, IntervalClass::Empty)..=(bucket, IntervalClass::Bounded(u16::MAX)));
        let ranges = classes.filter_map(move |((_, class), _)| {
            let (first, last) = class.places(value)?;
            Some(self.entries.range((bucket, *class, first, 0)..=(bucket, *class, last, u32::MAX)))
        });
        ranges.flatten().map(|(.., entry)| *entry)
    }
}

without_heap!(IndexEntry, IndexBucket, Interval, IntervalClass);
heap_size!(OrderedEntries { entries });
heap_size!(RunIndex { entries, buckets, free, table, intervals, ordered });

/// The hash under which values of a signature are listed in a partition.
#[inline]
pub fn index_hash(values: u64, signature: usize, partition: u32) -> u64 {
    let which = (u64::from(partition) << 16) ^ signature as u64;
    let mixed = u128::from(values ^ which.wrapping_mul(0x9E37_79B9_7F4A_7C15)) * 0xD6E8_FEB8_6659_FD93_u128;
    (mixed as u64) ^ (mixed >> 64) as u64
}

impl RunIndex {
    pub fn new(signatures: usize) -> RunIndex {
        let (entries, buckets, free, table, intervals, ordered) = Default::default();
        RunIndex { signatures, entries, buckets, free, table, intervals, ordered }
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
    pub fn insert(&mut self, run: u32, signature: usize, hash: u64, interval: Option<Interval>) {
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
        if interval.is_some() || list.is_ordered {
            self.intervals.resize(self.entries.len(), Interval::ALL);
            self.intervals[entry as usize] = interval.unwrap_or(Interval::ALL);
        }
        if list.is_ordered {
            self.ordered.insert(bucket, self.intervals[entry as usize], entry);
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
            self.ordered.remove(bucket, self.intervals[number as usize], number);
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

    /// Adds the runs that are listed under a hash with an interval that has `value`.
    pub fn find_reached(&mut self, hash: u64, value: Option<f64>, runs: &mut Vec<u32>) {
        let Some(&bucket) = self.table.find(hash, |&bucket| self.buckets[bucket as usize].hash == hash) else { return };
        let signatures = self.signatures as u32;
        self.intervals.resize(self.entries.len(), Interval::ALL);
        let list = &mut self.buckets[bucket as usize];
        let next = |entry: &u32| Some(self.entries[*entry as usize].next).filter(|next| *next != NONE);
        let listed = std::iter::successors(Some(list.first), next);
        let is_reached = |entry: &u32| self.intervals[*entry as usize].admits(value);
        if !list.is_ordered {
            if list.length <= SCANNED_RUNS {
                return runs.extend(listed.filter(is_reached).map(|entry| entry / signatures));
            }
            list.is_ordered = true;
            for entry in listed {
                self.ordered.insert(bucket, self.intervals[entry as usize], entry);
            }
        }
        runs.extend(self.ordered.near(bucket, value).filter(is_reached).map(|entry| entry / signatures));
    }
}
