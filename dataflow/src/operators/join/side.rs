//! One side of a join: its records in the order of their entry, and hash indexes over those that can match.

use super::capacity::{retain, trim};
use super::chains::Chains;
use super::layout::JoinInput;
use super::records::{NewRecords, StoredRecords};
use crate::state::changed_queue::ChangedQueue;
use crate::state::heap_size::heap_size;
use crate::state::key::KeySet;
use crate::state::snapshot::SnapshotWriter;
use rarog_columns::cpu::prefetch;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Expired records are dropped once they reach this count and outnumber the live ones.
const TRIM_ROWS: usize = if cfg!(test) { 8 } else { 1024 };

/// Finding a key in an index costs as much as scanning this many rows.
const SCANNED_ROWS_PER_KEY: usize = if cfg!(debug_assertions) { 2 } else { 16 };

/// The records of one input. Row numbers are valid until [`JoinSide::trim_expired`].
#[derive(Default)]
pub struct JoinSide {
    /// Records past the length of [`JoinSide::entered`] have not entered yet.
    pub records: StoredRecords,
    /// The join-wide sequence number of each record that has entered.
    pub entered: Vec<u64>,
    /// For an outer side, whether each record has matched.
    pub matched: Vec<bool>,
    /// Rows before this one have expired.
    pub front: usize,
    indexes: Vec<Chains>,
    changed: ChangedQueue,
    /// Rows that have matched since a snapshot has written them.
    matched_since: Vec<u32>,
    /// Whether the records are out of time order. See [`JoinSide::sort_by_time`].
    is_unsorted: bool,
    /// Whether any record has been left out of the indexes.
    has_null_keys: bool,
    /// The highest time of the records that have entered.
    latest: Option<i64>,
    /// The times and rows of the unmatched records of an outer side that follow later records, so that `front` would reach
    /// them too late. They are stragglers, or have returned from the disk.
    unordered: BinaryHeap<Reverse<(i64, u32)>>,
    /// Set while a record is behind one of its own key.
    pub key_disorder: Option<KeyDisorder>,
}

#[derive(Clone, Copy, Default)]
pub struct KeyDisorder {
    /// By how many ns at most.
    pub behind: i64,
    /// The highest time that such a record is behind.
    pub until: i64,
}

heap_size!(JoinSide { records, entered, matched, indexes, unordered });

impl JoinSide {
    pub fn new(join_input: &JoinInput) -> JoinSide {
        JoinSide {
            records: StoredRecords::new(join_input.sources.len(), join_input.classes.len()),
            indexes: vec![Chains::default(); join_input.indexes.len()],
            ..JoinSide::default()
        }
    }

    /// Appends records in the order in which they will enter.
    pub fn append(&mut self, new_records: &NewRecords, rows: &[u32], kept: bool) {
        let first = rows.first().map(|row| new_records.time[*row as usize]);
        self.is_unsorted |=
            first.is_some_and(|first| self.records.time[self.front..].last().is_some_and(|last| first < *last));
        self.records.append(new_records, rows);
        if kept {
            self.matched.resize(self.records.len(), false);
        }
    }

    /// Appends saved records of keys that it lacks, in time order. Only an outer side has `matched`.
    pub fn append_saved(&mut self, records: &NewRecords, matched: Option<Vec<bool>>) {
        self.records.append(records, &(0..records.time.len() as u32).collect::<Vec<_>>());
        self.matched.extend(matched.into_iter().flatten());
    }

    /// Returns the next record that has expired, has not matched, and is not at the front.
    pub fn pop_unordered(&mut self, is_expired: impl Fn(i64) -> bool) -> Option<usize> {
        while self.unordered.peek().is_some_and(|Reverse((time, _))| is_expired(*time)) {
            let Reverse((_, row)) = self.unordered.pop()?;
            if !std::mem::replace(&mut self.matched[row as usize], true) {
                return Some(row as usize);
            }
        }
        None
    }

    /// Returns the rows of some keys from the front on, each with its hash. Those of one key are in order.
    pub fn rows_of(&self, keys: &KeySet, join_input: &JoinInput) -> Vec<(u64, u32)> {
        let key_of = |row: u32| (join_input.key_hash(&self.records, row as usize), row);
        let held = self.front as u32..self.records.len() as u32;
        let index = join_input.indexes.iter().position(|index| *index == join_input.key);
        let mut rows: Vec<(u64, u32)> = match index {
            Some(index) if keys.len() < held.len() / SCANNED_ROWS_PER_KEY && !self.has_null_keys => {
                let of_key = |hash: u64| self.walk(index, hash).map(key_of).filter(move |(own, _)| *own == hash);
                keys.hashes().flat_map(of_key).collect()
            }
            _ => held.map(key_of).filter(|(hash, _)| keys.contains(*hash)).collect(),
        };
        rows.sort_unstable();
        rows
    }

    /// Drops the records of some keys, and those that have expired.
    pub fn remove_keys(&mut self, keys: &KeySet, join_input: &JoinInput, is_expired: impl Fn(i64) -> bool) {
        let is_kept = |row: &u32| {
            let row = *row as usize;
            !keys.contains(join_input.key_hash(&self.records, row)) && !is_expired(self.records.time[row])
        };
        let kept: Vec<u32> = (self.front as u32..self.records.len() as u32).filter(is_kept).collect();
        self.records.retain(&kept);
        retain(&mut self.entered, &kept);
        if !self.matched.is_empty() {
            retain(&mut self.matched, &kept);
        }
        let moved = |Reverse((time, row))| Some(Reverse((time, kept.binary_search(&row).ok()? as u32)));
        self.unordered = std::mem::take(&mut self.unordered).into_iter().filter_map(moved).collect();
        self.front = 0;
        for index in 0..self.indexes.len() {
            self.build(join_input, index, self.entered.len());
        }
    }

    /// Marks a record of an outer side as matched.
    pub fn match_row(&mut self, row: u32) {
        if !std::mem::replace(&mut self.matched[row as usize], true) && self.changed.has_written(row as usize) {
            self.matched_since.push(row);
        }
    }

    /// Returns the live rows that a snapshot must write, in order.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> Vec<u32> {
        let held = self.front..self.records.len();
        let mut rows = match into.changes() {
            Some(_) => std::mem::take(&mut self.matched_since),
            None => Vec::new(),
        };
        rows.retain(|row| held.contains(&(*row as usize)));
        rows.extend(self.changed.take(held, rows.len(), into).map(|row| row as u32));
        rows.sort_unstable();
        rows.dedup();
        rows
    }

    /// Resumes change tracking after restoring state written by `snapshot` or later. With `None`, the next snapshots
    /// rewrite everything.
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.changed.resume_from(snapshot, self.records.len());
    }

    /// Adds the next record to the indexes.
    #[inline]
    pub fn enter(&mut self, join_input: &JoinInput, number: u64) {
        let row = self.entered.len();
        self.entered.push(number);
        let time = self.records.time[row];
        if self.latest > Some(time) {
            self.note_straggler(join_input, row);
        } else {
            self.latest = Some(time);
        }
        for index in 0..self.indexes.len() {
            if self.indexes[index].is_full() {
                self.build(join_input, index, row);
            }
            let hash = join_input.index_hash(&self.records, index, row);
            if hash.is_none() {
                self.has_null_keys = true;
            }
            self.indexes[index].push(hash);
        }
    }

    #[inline(never)]
    fn note_straggler(&mut self, join_input: &JoinInput, row: usize) {
        let time = self.records.time[row];
        if self.matched.get(row) == Some(&false) {
            self.unordered.push(Reverse((time, row as u32)));
        }
        for index in 0..self.indexes.len() {
            let Some(hash) = join_input.index_hash(&self.records, index, row) else { continue };
            let known = self.key_disorder.unwrap_or(KeyDisorder { behind: 0, until: time });
            let earlier = self.walk(index, hash).map(|row| self.records.time[row as usize]);
            let newest = earlier.take_while(|other| other.saturating_add(known.behind) > time).max();
            if let Some(newest) = newest.filter(|newest| *newest > time) {
                let behind = known.behind.max(newest.saturating_sub(time));
                self.key_disorder = Some(KeyDisorder { behind, until: known.until.max(newest) });
            }
        }
    }

    /// Restores time order once all records have entered. After replicas are merged, records that one had buffered can
    /// be older than those that others had already joined.
    pub fn sort_by_time(&mut self, join_input: &JoinInput) {
        if !self.is_unsorted {
            return;
        }
        let mut order: Vec<u32> = (self.front as u32..self.records.len() as u32).collect();
        order.sort_by_key(|row| self.records.time[*row as usize]);
        let rows = (0..order.len() as u32).collect::<Vec<u32>>();
        let kept = !self.matched.is_empty();
        let mut side = JoinSide::new(join_input);
        side.append(&self.records.gather(&order), &rows, kept);
        if kept {
            side.matched = order.iter().map(|row| self.matched[*row as usize]).collect();
        }
        for row in &order {
            side.enter(join_input, self.entered[*row as usize]);
        }
        side.resume_from(None);
        *self = side;
    }

    /// Builds an index over the first rows.
    fn build(&mut self, join_input: &JoinInput, index: usize, rows: usize) {
        self.indexes[index].reset(rows.max(self.records.len()) * 2);
        for row in 0..rows {
            let hash = (row >= self.front).then(|| join_input.index_hash(&self.records, index, row)).flatten();
            self.indexes[index].push(hash);
        }
    }

    /// Rows that have entered and may have this hash in an index, the newest first.
    pub fn walk(&self, index: usize, hash: u64) -> impl Iterator<Item = u32> {
        self.indexes[index].walk(hash, self.front as u32)
    }

    #[inline]
    pub fn prefetch_buckets(&self, hash: u64) {
        for index in &self.indexes {
            index.prefetch_bucket(hash);
        }
    }

    /// Prefetches the first row that [`JoinSide::walk`] visits.
    #[inline]
    pub fn prefetch_newest(&self, index: usize, hash: u64) {
        if let Some(row) = self.indexes[index].prefetch_newest(hash).filter(|row| *row >= self.front) {
            prefetch(&self.records.time[row]);
            prefetch(&self.entered[row]);
            for cells in &self.records.cells {
                cells.prefetch(row);
            }
        }
    }

    /// Returns the first row at or after `time`.
    pub fn since(&self, time: i64) -> usize {
        self.front + self.records.time[self.front..].partition_point(|other| *other < time)
    }

    /// Drops expired records once enough have accumulated.
    pub fn trim_expired(&mut self, join_input: &JoinInput) {
        if self.front < TRIM_ROWS.max(self.records.len() - self.front) {
            return;
        }
        let left = std::mem::take(&mut self.front);
        self.records.trim(left);
        trim(&mut self.entered, left);
        let matched = left.min(self.matched.len());
        trim(&mut self.matched, matched);
        self.changed.trim(left);
        let moved = |Reverse((time, row)): Reverse<(i64, u32)>| Some(Reverse((time, row.checked_sub(left as u32)?)));
        self.unordered = std::mem::take(&mut self.unordered).into_iter().filter_map(moved).collect();
        self.matched_since.retain_mut(|row| {
            let is_left = (*row as usize) < left;
            *row = row.saturating_sub(left as u32);
            !is_left
        });
        for index in 0..self.indexes.len() {
            self.build(join_input, index, self.entered.len());
        }
    }
}
