//! The runs of one operator on one peer, and their size-tiered merges.
//!
//! A merge proceeds one block at a time on the operator's thread. Its output is a run like any other, and its inputs
//! shrink to the keys that are left, so the runs are a consistent snapshot after every step.

use super::block::{BlockBuilder, Entry, RunOrder};
use super::filter::FilterProbe;
use super::pool::RunSpill;
use super::run::{BinSet, SortedRun, for_each_entry};
use super::segment::{ReadError, SegmentFile};
use std::ops::Range;
use std::sync::Arc;

const MIN_MERGED_RUNS: usize = 4;
/// A run is merged with the newer ones once they are this many times as large.
const SIZE_RATIO: f64 = 2.5;
/// Smaller runs count as this large, which bounds their number.
const MIN_RUN_BYTES: u64 = 64 << 10;
/// Beyond this many runs, a write also merges `MERGE_STEPS` blocks for each of its own.
const MAX_RUNS: usize = 24;
const MERGE_STEPS: usize = 4;
/// Expired blocks are dropped once in a number of calls that makes each call visit this many on average.
const EXPIRED_BLOCKS: usize = 16;
/// Everything is merged once the values on disk exceed this multiple of the live ones, plus `MIN_WASTED_BYTES`.
const MAX_SPACE_FACTOR: u64 = 3;
const MIN_WASTED_BYTES: u64 = 64 << 20;

const MANY_ENTRIES: usize = 1 << 16;

/// Unsorted entries for a new run. Of several with the same key, the last one counts.
#[derive(Default)]
pub struct EntryBatch {
    values: Vec<u8>,
    entries: Vec<BatchedEntry>,
}

struct BatchedEntry {
    key: u128,
    time: i64,
    /// The index of the entry, which orders those of one key.
    number: u32,
    is_tombstone: bool,
    value: Range<usize>,
}

impl EntryBatch {
    /// Reserves room, so that growing does not need the memory twice.
    pub fn with_capacity(entries: usize, bytes: usize) -> EntryBatch {
        let entries = entries.min(bytes / size_of::<BatchedEntry>() + 1);
        let values = if entries > MANY_ENTRIES { bytes } else { 0 };
        EntryBatch { values: Vec::with_capacity(values), entries: Vec::with_capacity(entries) }
    }

    /// Adds the value that `write` appends.
    pub fn push(&mut self, key: u128, time: i64, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        let start = self.values.len();
        write(&mut self.values);
        let number = self.entries.len() as u32;
        self.entries.push(BatchedEntry { key, time, number, is_tombstone: false, value: start..self.values.len() });
        self.values.len() - start
    }

    pub fn push_tombstone(&mut self, key: u128) {
        let number = self.entries.len() as u32;
        self.entries.push(BatchedEntry { key, time: i64::MAX, number, is_tombstone: true, value: 0..0 });
    }

    /// Returns its memory.
    pub fn bytes(&self) -> usize {
        self.values.len() + size_of_val(&self.entries[..])
    }
}

/// Merges the runs `inputs` into the one that follows them.
struct RunMerge {
    inputs: Range<usize>,
    next_key: u128,
    file: SegmentFile,
}

#[derive(Default)]
pub struct KeyStore {
    order: RunOrder,
    /// Oldest first.
    runs: Vec<SortedRun>,
    /// Each involves newer runs than the one before.
    merges: Vec<RunMerge>,
    sizes: StoreSizes,
    /// Whether the sizes of the runs are known to need no further merge.
    is_settled: bool,
    expiry_calls: usize,
}

/// Sums over all blocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreSizes {
    pub disk_bytes: u64,
    /// The memory of the indexes, once all are loaded.
    pub index_bytes: u64,
    pub value_bytes: u64,
    blocks: usize,
}

impl KeyStore {
    pub(super) fn new(order: RunOrder) -> KeyStore {
        KeyStore { order, ..KeyStore::default() }
    }

    fn new_run(&self, bins: BinSet) -> SortedRun {
        SortedRun { order: self.order, ..SortedRun::new(bins) }
    }

    /// Continues with the entries that the runs of a snapshot have in these bins.
    pub fn restore(&mut self, runs: &[SortedRun], bins: BinSet, spill: &RunSpill) {
        let own = |run: &SortedRun| {
            let blocks = run.blocks.iter().map(|block| spill.adopt(block)).collect();
            SortedRun { blocks, bins: run.bins & bins, order: self.order, ..*run }
        };
        let restored: Vec<SortedRun> = runs.iter().filter(|run| (run.bins & bins).count() > 0).map(own).collect();
        self.runs.extend(restored);
        self.measure();
    }

    /// Starts to copy the restored segments to the local disk.
    pub fn prefetch(&self, spill: &Arc<RunSpill>) {
        let segments = self.runs.iter().rev().flat_map(|run| &run.blocks).flat_map(|block| &block.segments);
        spill.prefetch(segments.filter(|segment| segment.is_absent()).map(Arc::downgrade).collect());
    }

    pub fn runs(&self) -> &[SortedRun] {
        &self.runs
    }

    pub fn sizes(&self) -> StoreSizes {
        self.sizes
    }

    fn measure(&mut self) {
        self.is_settled = false;
        self.sizes = StoreSizes::default();
        for block in self.runs.iter().flat_map(|run| &run.blocks) {
            self.sizes.blocks += 1;
            self.sizes.disk_bytes += block.bytes();
            self.sizes.index_bytes += block.index_bytes();
            self.sizes.value_bytes += block.value_bytes;
        }
    }

    /// Passes the values of these keys to `found`. Keys without a value are skipped.
    pub fn get(
        &self,
        mut keys: Vec<u128>,
        spill: &RunSpill,
        mut found: impl FnMut(&[u8]) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        keys.sort_unstable();
        keys.dedup();
        let mut probes = keys.into_iter().map(FilterProbe::new).collect();
        self.runs.iter().rev().try_for_each(|run| run.search(&mut probes, spill, &mut found))
    }

    /// Adds a run.
    pub fn write(&mut self, batch: EntryBatch, spill: &RunSpill) -> Result<(), ReadError> {
        let EntryBatch { values, mut entries } = batch;
        entries.sort_unstable_by_key(|entry| (entry.key, !entry.number));
        entries.dedup_by_key(|entry| entry.key);
        let mut run = self.new_run(BinSet::default());
        let mut file = SegmentFile::default();
        let mut block = BlockBuilder::new(self.order);
        for entry in entries.into_iter().filter(|entry| !entry.is_tombstone || !self.runs.is_empty()) {
            let value = (!entry.is_tombstone).then(|| &values[entry.value]);
            let entry = Entry { key: entry.key, time: entry.time, value };
            if !block.has_room_for(&entry) {
                run.blocks
                    .extend(std::mem::replace(&mut block, BlockBuilder::new(self.order)).finish(spill, &mut file));
            }
            run.bins.insert(self.order.bin_of(entry.key));
            block.push(&entry);
        }
        run.blocks.extend(block.finish(spill, &mut file));
        if run.blocks.is_empty() {
            return Ok(());
        }
        let mut steps = 0..MERGE_STEPS * run.blocks.len();
        self.runs.push(run);
        self.measure();
        while self.runs.len() > MAX_RUNS && steps.next().is_some() && self.merge_step(u64::MAX, spill)? {}
        Ok(())
    }

    /// Drops the entries below this key. Later writes are not affected.
    pub(super) fn drop_below(&mut self, key: u128) {
        for run in &mut self.runs {
            run.from = run.from.max(key);
            run.trim();
        }
        if self.merges.is_empty() {
            self.runs.retain(|run| !run.blocks.is_empty());
        }
        self.measure();
    }

    /// Hides the entries up to this time, and now and then returns estimates of the number and size of the other values.
    pub fn expire(&mut self, horizon: i128) -> Option<(u64, u64)> {
        for run in &mut self.runs {
            run.horizon = run.horizon.max(horizon);
        }
        self.expiry_calls += 1;
        if self.expiry_calls < self.sizes.blocks / EXPIRED_BLOCKS {
            return None;
        }
        self.expiry_calls = 0;
        let mut values = 0.0;
        let mut bytes = 0.0;
        let mut has_shrunk = false;
        for run in &mut self.runs {
            let blocks = run.blocks.len();
            run.trim();
            has_shrunk |= run.blocks.len() < blocks;
            for block in &run.blocks {
                let share = run.unexpired_share(block);
                values += share * f64::from(block.values);
                bytes += share * block.value_bytes as f64;
            }
        }
        if self.merges.is_empty() {
            self.runs.retain(|run| !run.blocks.is_empty());
        }
        if has_shrunk {
            self.measure();
        }
        Some((values.ceil() as u64, bytes as u64))
    }

    /// Returns the first of the runs that should be merged with all newer ones.
    fn next_merge(&mut self, live_bytes: u64) -> Option<usize> {
        let first_free = self.merges.last().map_or(0, |merge| merge.inputs.end + 1);
        let limit = live_bytes.saturating_mul(MAX_SPACE_FACTOR).saturating_add(MIN_WASTED_BYTES);
        if first_free == 0 && self.runs.len() > 1 && self.sizes.value_bytes > limit {
            return Some(0);
        }
        if std::mem::replace(&mut self.is_settled, true) {
            return None;
        }
        let mut newer = 0;
        let mut first = None;
        for index in (first_free..self.runs.len()).rev().filter(|_| self.runs.len() - first_free >= MIN_MERGED_RUNS) {
            let bytes = self.runs[index].bytes().max(MIN_RUN_BYTES);
            if self.runs.len() - index >= MIN_MERGED_RUNS && bytes as f64 * SIZE_RATIO <= newer as f64 {
                first = Some(index);
            }
            newer += bytes;
        }
        first
    }

    /// Merges up to one block. `live_bytes` is the size of the values that are not obsolete. Returns whether there was
    /// anything to do.
    pub fn merge_step(&mut self, live_bytes: u64, spill: &RunSpill) -> Result<bool, ReadError> {
        if spill.is_blocked() {
            return Ok(false);
        }
        if let Some(first) = self.next_merge(live_bytes) {
            self.merges.push(RunMerge { inputs: first..self.runs.len(), next_key: 0, file: SegmentFile::default() });
            let bins = self.runs[first..].iter().fold(BinSet::default(), |all, run| all | run.bins);
            self.runs.push(self.new_run(bins));
        }
        let Some(RunMerge { inputs, next_key, file }) = self.merges.last_mut() else { return Ok(false) };
        let is_oldest = inputs.start == 0;
        let mut block = BlockBuilder::new(self.order);
        let stopped = for_each_entry(&self.runs[inputs.clone()], *next_key, spill, |entry| {
            let has_room = block.has_room_for(entry);
            if has_room && (entry.value.is_some() || !is_oldest) {
                block.push(entry);
            }
            Ok(has_room)
        })?;
        self.runs[inputs.end].blocks.extend(block.finish(spill, file));
        if let Some(key) = stopped {
            *next_key = key;
            for run in &mut self.runs[inputs.clone()] {
                run.from = run.from.max(key);
                run.trim();
            }
        } else {
            let is_empty = self.runs[inputs.end].blocks.is_empty();
            self.runs.drain(inputs.start..inputs.end + usize::from(is_empty));
            self.merges.pop();
        }
        self.measure();
        Ok(true)
    }
}
