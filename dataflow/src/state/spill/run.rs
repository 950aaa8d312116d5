//! Runs: sequences of blocks with ascending keys, searched and merged newest first.

use super::block::{Block, Entry, PageRange, RunOrder, load_indexes, read_pages};
use super::filter::{FilterBucket, FilterProbe};
use super::pool::RunSpill;
use super::segment::ReadError;
use bytes::Bytes;
use rarog_columns::key_hash::peer;
use serde::{Deserialize, Serialize};
use std::ops::{BitAnd, BitOr, Range};
use std::sync::Arc;

/// The number of pages that a search reads together.
const PAGE_BATCH: usize = 1024;
/// Each probe would miss the cache, so the buckets of this many are prefetched together.
const PROBE_BATCH: usize = 64;
const SCAN_BYTES: u64 = 128 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinSet([u64; 4]);

impl BinSet {
    pub fn of_peer(index: usize, peers: usize) -> BinSet {
        let mut bins = BinSet::default();
        for bin in (0..=u8::MAX).filter(|bin| peer(*bin, peers) == index) {
            bins.insert(bin);
        }
        bins
    }

    #[inline]
    pub fn insert(&mut self, bin: u8) {
        self.0[usize::from(bin / 64)] |= 1 << (bin % 64);
    }

    #[inline]
    pub fn contains(&self, bin: u8) -> bool {
        self.0[usize::from(bin / 64)] >> (bin % 64) & 1 == 1
    }

    pub fn count(self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }
}

impl BitAnd for BinSet {
    type Output = BinSet;

    fn bitand(self, other: BinSet) -> BinSet {
        BinSet(std::array::from_fn(|at| self.0[at] & other.0[at]))
    }
}

impl BitOr for BinSet {
    type Output = BinSet;

    fn bitor(self, other: BinSet) -> BinSet {
        BinSet(std::array::from_fn(|at| self.0[at] | other.0[at]))
    }
}

/// Only the entries within `bins`, `from` and `horizon` are visible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortedRun {
    pub blocks: Vec<Arc<Block>>,
    /// After a rescale, the other bins belong to other peers.
    pub bins: BinSet,
    /// Lower keys have been merged into a newer run.
    pub from: u128,
    /// Entries up to this time have expired.
    pub horizon: i128,
    #[serde(skip)]
    pub order: RunOrder,
}

impl SortedRun {
    pub fn new(bins: BinSet) -> SortedRun {
        SortedRun { blocks: Vec::new(), bins, from: 0, horizon: i128::MIN, order: RunOrder::Key }
    }

    pub fn bytes(&self) -> u64 {
        self.blocks.iter().map(|block| block.bytes()).sum()
    }

    #[inline]
    fn covers(&self, key: u128) -> bool {
        key >= self.from && self.bins.contains(self.order.bin_of(key))
    }

    #[inline]
    fn has_expired(&self, time: i64) -> bool {
        i128::from(time) <= self.horizon
    }

    /// Estimates the fraction of a block's entries that have not expired.
    pub fn unexpired_share(&self, block: &Block) -> f64 {
        if !self.has_expired(block.earliest) {
            return 1.0;
        }
        let latest = i128::from(block.latest);
        (latest - self.horizon.min(latest)) as f64 / (latest - i128::from(block.earliest)).max(1) as f64
    }

    /// Drops the blocks without visible entries.
    pub fn trim(&mut self) {
        self.blocks.retain(|block| block.last >= self.from && i128::from(block.latest) > self.horizon);
    }

    /// Returns the blocks whose ranges include some of these sorted keys, with the indices of those.
    fn blocks_of(&self, keys: &[FilterProbe]) -> Vec<(&Block, Range<usize>)> {
        let mut found = Vec::new();
        let mut start = 0;
        let mut blocks = &self.blocks[..];
        while let Some(FilterProbe { key, .. }) = keys.get(start) {
            blocks = &blocks[blocks.partition_point(|block| block.last < *key)..];
            let Some(block) = blocks.split_off_first() else { break };
            let end = start + keys[start..].partition_point(|of| of.key <= block.last);
            if keys[start..end].iter().any(|of| of.key >= block.first && self.covers(of.key)) {
                found.push((&**block, start..end));
            }
            start = end;
        }
        found
    }

    /// Removes the sorted keys for which this run has an entry, and passes their values to `found`.
    pub fn search(
        &self,
        keys: &mut Vec<FilterProbe>,
        spill: &RunSpill,
        found: &mut impl FnMut(&[u8]) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let blocks = self.blocks_of(keys);
        load_indexes(blocks.iter().map(|(block, _)| *block), spill)?;
        let mut pages: Vec<PageRange<'_>> = Vec::new();
        // The index of each key that passes a filter, and that of its page.
        let mut candidates: Vec<(usize, usize)> = Vec::new();
        let mut buckets: Vec<&FilterBucket> = Vec::with_capacity(PROBE_BATCH);
        for (block, range) in &blocks {
            let index = block.index();
            for (probes, start) in keys[range.clone()].chunks(PROBE_BATCH).zip(range.clone().step_by(PROBE_BATCH)) {
                buckets.extend(probes.iter().map(|probe| index.filter.prefetch(probe)));
                for ((bucket, probe), at) in buckets.drain(..).zip(probes).zip(start..) {
                    if !bucket.may_contain(probe) || !self.covers(probe.key) {
                        continue;
                    }
                    let page = index.page_of(probe.key);
                    if pages.last().is_none_or(|last| !std::ptr::eq(last.block, *block) || last.pages.start != page) {
                        pages.push(PageRange { block, pages: page..page + 1 });
                    }
                    candidates.push((at, pages.len() - 1));
                }
            }
        }
        let mut settled = Vec::new();
        let mut of_pages = candidates.chunk_by(|one, other| one.1 == other.1);
        for pages in pages.chunks(PAGE_BATCH) {
            for ((page, bytes), of_page) in pages.iter().zip(read_pages(pages, spill)?).zip(&mut of_pages) {
                let mut rest = &bytes[..];
                for &(at, _) in of_page {
                    let Some(entry) = seek(&mut rest, keys[at].key).ok_or_else(|| page.block.damaged())? else {
                        continue;
                    };
                    settled.push(at);
                    entry.value.filter(|_| !self.has_expired(entry.time)).map_or(Ok(()), &mut *found)?;
                }
            }
        }
        if !settled.is_empty() {
            let mut settled = settled.into_iter().peekable();
            let mut indices = 0..;
            keys.retain(|_| settled.next_if_eq(&indices.next().unwrap_or_default()).is_none());
        }
        Ok(())
    }
}

/// Skips the entries before `key`, and returns the one that has it. The outer `None` means that they are malformed.
#[inline]
fn seek<'b>(rest: &mut &'b [u8], key: u128) -> Option<Option<Entry<'b>>> {
    while rest.first_chunk().is_some_and(|next| u128::from_le_bytes(*next) <= key) {
        let entry = Entry::read(rest)?;
        if entry.key == key {
            return Some(Some(entry));
        }
    }
    Some(None)
}

/// Iterates over the visible entries of a run.
struct RunCursor<'r> {
    run: &'r SortedRun,
    from: u128,
    block: usize,
    /// The next page to read, unless the block has not been started.
    page: Option<usize>,
    pages: Bytes,
    /// The end of the current entry in `pages`.
    end: usize,
    /// The key, time and value length of the current entry.
    current: Option<(u128, i64, Option<usize>)>,
}

impl<'r> RunCursor<'r> {
    fn new(run: &'r SortedRun, from: u128, spill: &RunSpill) -> Result<RunCursor<'r>, ReadError> {
        let from = from.max(run.from);
        let block = run.blocks.partition_point(|block| block.last < from);
        let mut cursor = RunCursor { run, from, block, page: None, pages: Bytes::new(), end: 0, current: None };
        cursor.advance(spill)?;
        Ok(cursor)
    }

    #[inline]
    fn key(&self) -> Option<u128> {
        self.current.map(|(key, ..)| key)
    }

    #[inline]
    fn entry(&self) -> Option<Entry<'_>> {
        let (key, time, length) = self.current?;
        Some(Entry { key, time, value: length.map(|length| &self.pages[self.end - length..self.end]) })
    }

    #[inline]
    fn advance(&mut self, spill: &RunSpill) -> Result<(), ReadError> {
        self.current = None;
        while self.current.is_none() && (self.end < self.pages.len() || self.refill(spill)?) {
            let mut rest = &self.pages[self.end..];
            let entry = Entry::read(&mut rest).ok_or_else(|| self.run.blocks[self.block].damaged())?;
            self.end = self.pages.len() - rest.len();
            if entry.key >= self.from && self.run.covers(entry.key) && !self.run.has_expired(entry.time) {
                self.current = Some((entry.key, entry.time, entry.value.map(<[u8]>::len)));
            }
        }
        Ok(())
    }

    /// Reads the next pages. Returns false at the end of the run.
    #[inline(never)]
    fn refill(&mut self, spill: &RunSpill) -> Result<bool, ReadError> {
        while let Some(block) = self.run.blocks.get(self.block) {
            load_indexes(std::iter::once(&**block), spill)?;
            let index = block.index();
            let first = self.page.unwrap_or_else(|| index.page_of(self.from));
            if first < index.pages() {
                let pages = index.pages_from(first, SCAN_BYTES);
                self.page = Some(pages.end);
                self.pages = read_pages(&[PageRange { block, pages }], spill)?.remove(0);
                self.end = 0;
                return Ok(true);
            }
            self.block += 1;
            self.page = None;
        }
        Ok(false)
    }
}

/// Visits the newest entry of each key from `from` on, in order, until `visit` returns false. Returns that entry's key.
pub fn for_each_entry(
    runs: &[SortedRun],
    from: u128,
    spill: &RunSpill,
    mut visit: impl FnMut(&Entry<'_>) -> Result<bool, ReadError>,
) -> Result<Option<u128>, ReadError> {
    let cursors = runs.iter().rev().map(|run| RunCursor::new(run, from, spill));
    let mut cursors = cursors.collect::<Result<Vec<_>, _>>()?;
    loop {
        let heads = cursors.iter().enumerate().filter_map(|(index, cursor)| Some((cursor.key()?, index)));
        let Some((key, newest)) = heads.min() else { return Ok(None) };
        if let Some(entry) = cursors[newest].entry()
            && !visit(&entry)?
        {
            return Ok(Some(key));
        }
        for cursor in cursors[newest..].iter_mut().filter(|cursor| cursor.key() == Some(key)) {
            cursor.advance(spill)?;
        }
    }
}
