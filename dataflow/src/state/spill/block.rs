//! Blocks: sorted entries in checksummed pages, followed by an index.
//!
//! ```text
//!   block  page … page │ first key, end and CRC-32 of each page │ Bloom filter
//!   entry  key, 16 │ varint: length << 2, has a time << 1, is a tombstone │ time, 8 │ value
//! ```
//! A block is one segment, unless a single entry is larger. Numbers are little-endian.

use super::filter::BloomFilter;
use super::pool::RunSpill;
use super::segment::{ReadError, SEGMENT_BYTES, Segment, SegmentFile, read_ranges};
use crate::state::EntryId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

const PAGE_BYTES: usize = 4096;
/// A larger block gets its full capacity at once, so that it is not copied while it grows.
const SMALL_BLOCK_PAGES: usize = 16;
/// The serialized size of a [`Page`].
const PAGE_INDEX_BYTES: usize = 28;
const MAX_HEADER_BYTES: usize = 16 + 10 + 8;
/// The number of indexes that are read together.
const INDEX_BATCH: usize = 128;

/// Orders entries by bin first.
#[inline]
pub fn sort_key(id: EntryId) -> u128 {
    u128::from(id.hash.rotate_left(24)) << 64 | u128::from(id.check)
}

#[inline]
pub fn bin_of(key: u128) -> u8 {
    (key >> 120) as u8
}

/// What the keys of a run consist of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunOrder {
    /// A [`sort_key`].
    #[default]
    Key,
    /// A time, followed by the upper half of a [`sort_key`]. Such runs are only scanned, and have no filters.
    Deadline,
}

impl RunOrder {
    #[inline]
    pub fn bin_of(self, key: u128) -> u8 {
        match self {
            RunOrder::Key => bin_of(key),
            RunOrder::Deadline => bin_of(key << 64),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'b> {
    pub key: u128,
    /// When the key was last active, or `i64::MAX` if it never expires.
    pub time: i64,
    /// `None` for a tombstone.
    pub value: Option<&'b [u8]>,
}

impl<'b> Entry<'b> {
    fn write(&self, into: &mut Vec<u8>) {
        let value = self.value.unwrap_or_default();
        let has_time = self.time != i64::MAX;
        into.extend_from_slice(&self.key.to_le_bytes());
        let mut header = (value.len() as u64) << 2 | u64::from(has_time) << 1 | u64::from(self.value.is_none());
        while header >= 0x80 {
            into.push(header as u8 | 0x80);
            header >>= 7;
        }
        into.push(header as u8);
        if has_time {
            into.extend_from_slice(&self.time.to_le_bytes());
        }
        into.extend_from_slice(value);
    }

    /// Takes the first entry of `bytes`.
    #[inline]
    pub(super) fn read(bytes: &mut &'b [u8]) -> Option<Entry<'b>> {
        let (key, mut rest) = bytes.split_first_chunk()?;
        let mut header = 0;
        for shift in (0..64).step_by(7) {
            let byte = *rest.split_off_first()?;
            header |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        let time = if header & 2 == 0 { i64::MAX } else { i64::from_le_bytes(*rest.split_off(..8)?.first_chunk()?) };
        let value = rest.split_off(..usize::try_from(header >> 2).ok()?)?;
        *bytes = rest;
        Some(Entry { key: u128::from_le_bytes(*key), time, value: (header & 1 == 0).then_some(value) })
    }
}

#[derive(Clone, Copy)]
struct Page {
    first: u128,
    end: u64,
    crc: u32,
}

pub struct BlockIndex {
    pages: Vec<Page>,
    pub filter: BloomFilter,
}

impl BlockIndex {
    pub fn pages(&self) -> usize {
        self.pages.len()
    }

    /// Returns the page that has a key, if the block has it.
    pub fn page_of(&self, key: u128) -> usize {
        self.pages.partition_point(|page| page.first <= key).saturating_sub(1)
    }

    fn start(&self, page: usize) -> u64 {
        page.checked_sub(1).map_or(0, |before| self.pages[before].end)
    }

    /// Returns the pages from `first` that make up about this many bytes.
    pub fn pages_from(&self, first: usize, bytes: u64) -> Range<usize> {
        let end = self.start(first) + bytes;
        first..self.pages.partition_point(|page| page.end <= end).max(first + 1)
    }

    fn read(bytes: &[u8], block: &Block) -> Option<BlockIndex> {
        let (pages, filter) = bytes.split_at_checked(block.pages as usize * PAGE_INDEX_BYTES)?;
        let page = |bytes: &[u8; PAGE_INDEX_BYTES]| {
            let (first, rest) = bytes.split_first_chunk()?;
            let (end, crc) = rest.split_first_chunk()?;
            let crc = u32::from_le_bytes(*crc.first_chunk()?);
            Some(Page { first: u128::from_le_bytes(*first), end: u64::from_le_bytes(*end), crc })
        };
        let pages: Vec<Page> = pages.as_chunks().0.iter().map(page).collect::<Option<_>>()?;
        let fits = pages.is_sorted_by_key(|page| page.end) && pages.last()?.end == block.index_at;
        fits.then_some(BlockIndex { pages, filter: BloomFilter::read(filter)? })
    }
}

/// Serialized as a reference. Its index is read on demand.
#[derive(Serialize, Deserialize)]
pub struct Block {
    pub segments: Vec<Arc<Segment>>,
    pub first: u128,
    pub last: u128,
    /// The number of entries other than tombstones, and the size of their values.
    pub values: u32,
    pub value_bytes: u64,
    pub earliest: i64,
    pub latest: i64,
    pages: u32,
    index_at: u64,
    index_crc: u32,
    #[serde(skip)]
    index: OnceLock<Arc<BlockIndex>>,
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.segments.fmt(f)
    }
}

impl PartialEq for Block {
    fn eq(&self, other: &Block) -> bool {
        self.segments == other.segments
    }
}

impl Eq for Block {}

/// Consecutive pages of a block whose index is loaded.
pub struct PageRange<'b> {
    pub block: &'b Block,
    pub pages: Range<usize>,
}

impl Block {
    pub(super) fn duplicate(&self) -> Block {
        let segments = self.segments.iter().map(|segment| Arc::new(segment.duplicate())).collect();
        Block { segments, index: self.index.clone(), ..*self }
    }

    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.length())).sum()
    }

    pub fn index_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.index_at)
    }

    /// Returns the index, which must be [loaded](load_indexes).
    #[inline]
    pub fn index(&self) -> &BlockIndex {
        self.index.get().expect("the index is loaded")
    }

    /// Returns the parts of segments that hold a range of the block.
    fn pieces(&self, range: Range<u64>) -> impl Iterator<Item = (&Segment, Range<u32>)> {
        let starts = (0..).step_by(SEGMENT_BYTES);
        self.segments.iter().zip(starts).filter_map(move |(segment, start): (_, u64)| {
            let within = |at: u64| at.saturating_sub(start).min(segment.length().into()) as u32;
            let piece = within(range.start)..within(range.end);
            (!piece.is_empty()).then_some((&**segment, piece))
        })
    }

    pub fn damaged(&self) -> ReadError {
        ReadError::Damaged(format!("block {self:?} is damaged"))
    }
}

fn read_unverified(ranges: &[(&Block, Range<u64>)], spill: &RunSpill) -> Result<Vec<Bytes>, ReadError> {
    let pieces: Vec<_> = ranges.iter().flat_map(|(block, range)| block.pieces(range.clone())).collect();
    let mut read = spill.retrying(|| read_ranges(&pieces))?.into_iter();
    let join = |(block, range): &(&Block, Range<u64>)| match block.pieces(range.clone()).count() {
        1 => read.next().unwrap_or_default(),
        count => read.by_ref().take(count).collect::<Vec<_>>().concat().into(),
    };
    Ok(ranges.iter().map(join).collect())
}

/// Reads ranges of blocks. A block with a range that is not intact is replaced with a copy.
fn read_verified(
    ranges: &[(&Block, Range<u64>)],
    is_intact: impl Fn(usize, &[u8]) -> bool,
    spill: &RunSpill,
) -> Result<Vec<Bytes>, ReadError> {
    let mut read = read_unverified(ranges, spill)?;
    for (index, bytes) in read.iter_mut().enumerate().filter(|(index, bytes)| !is_intact(*index, bytes)) {
        let (block, _) = ranges[index];
        let mut file = SegmentFile::default();
        for segment in &block.segments {
            spill.retrying(|| segment.fetch())?;
            spill.write(segment, &mut file);
        }
        *bytes = read_unverified(&ranges[index..=index], spill)?.remove(0);
        if !is_intact(index, bytes) {
            return Err(block.damaged());
        }
    }
    Ok(read)
}

pub fn load_indexes<'b>(blocks: impl Iterator<Item = &'b Block>, spill: &RunSpill) -> Result<(), ReadError> {
    let lacking = blocks.filter(|block| block.index.get().is_none());
    let ranges: Vec<_> = lacking.map(|block| (block, block.index_at..block.bytes())).collect();
    for ranges in ranges.chunks(INDEX_BATCH) {
        let is_intact = |at: usize, bytes: &[u8]| crc32fast::hash(bytes) == ranges[at].0.index_crc;
        for ((block, _), bytes) in ranges.iter().zip(read_verified(ranges, is_intact, spill)?) {
            let index = BlockIndex::read(&bytes, block).ok_or_else(|| block.damaged())?;
            block.index.get_or_init(|| Arc::new(index));
        }
    }
    Ok(())
}

/// Returns the verified entries of each range.
pub fn read_pages(ranges: &[PageRange<'_>], spill: &RunSpill) -> Result<Vec<Bytes>, ReadError> {
    let bytes = |range: &PageRange<'_>| {
        let index = range.block.index();
        index.start(range.pages.start)..index.start(range.pages.end)
    };
    let is_intact = |at: usize, mut rest: &[u8]| {
        let index = ranges[at].block.index();
        ranges[at].pages.clone().all(|page| {
            let Page { end, crc, .. } = index.pages[page];
            rest.split_off(..(end - index.start(page)) as usize).is_some_and(|bytes| crc32fast::hash(bytes) == crc)
        })
    };
    read_verified(&ranges.iter().map(|range| (range.block, bytes(range))).collect::<Vec<_>>(), is_intact, spill)
}

/// Builds one block from entries in ascending order.
#[derive(Default)]
pub struct BlockBuilder {
    order: RunOrder,
    bytes: Vec<u8>,
    /// The first key and the start of each page.
    pages: Vec<(u128, usize)>,
    hashes: Vec<u64>,
    last: u128,
    values: u32,
    value_bytes: u64,
    times: Option<(i64, i64)>,
}

impl BlockBuilder {
    pub fn new(order: RunOrder) -> BlockBuilder {
        BlockBuilder { order, ..BlockBuilder::default() }
    }

    /// Returns whether the block would still fit into one segment with this entry.
    #[inline]
    pub fn has_room_for(&self, entry: &Entry<'_>) -> bool {
        let index = (self.pages.len() + 1) * PAGE_INDEX_BYTES + BloomFilter::bytes_for(self.hashes.len() + 1);
        let added = MAX_HEADER_BYTES + entry.value.map_or(0, <[u8]>::len);
        self.bytes.is_empty() || self.bytes.len() + added + index <= SEGMENT_BYTES
    }

    #[inline]
    pub fn push(&mut self, entry: &Entry<'_>) {
        debug_assert!(self.bytes.is_empty() || self.last < entry.key, "keys ascend");
        let length = entry.value.map_or(0, <[u8]>::len);
        if self.pages.last().is_none_or(|(_, start)| self.bytes.len() - start + length > PAGE_BYTES) {
            self.pages.push((entry.key, self.bytes.len()));
            if self.pages.len() == SMALL_BLOCK_PAGES {
                self.bytes.reserve_exact(SEGMENT_BYTES.saturating_sub(self.bytes.len()));
            }
        }
        entry.write(&mut self.bytes);
        if self.order == RunOrder::Key {
            self.hashes.push(BloomFilter::hash(entry.key));
        }
        self.last = entry.key;
        self.values += u32::from(entry.value.is_some());
        self.value_bytes += length as u64;
        let (earliest, latest) = self.times.unwrap_or((entry.time, entry.time));
        self.times = Some((earliest.min(entry.time), latest.max(entry.time)));
    }

    /// Writes the block, unless it is empty.
    pub(super) fn finish(self, spill: &RunSpill, file: &mut SegmentFile) -> Option<Arc<Block>> {
        let BlockBuilder { mut bytes, pages, hashes, last, values, value_bytes, times, .. } = self;
        let (earliest, latest) = times?;
        let index_at = bytes.len();
        let ends = pages.iter().skip(1).map(|(_, start)| *start).chain([index_at]);
        let page = |(&(first, start), end): (&(u128, usize), usize)| Page {
            first,
            end: end as u64,
            crc: crc32fast::hash(&bytes[start..end]),
        };
        let index = BlockIndex { pages: pages.iter().zip(ends).map(page).collect(), filter: BloomFilter::new(&hashes) };
        for Page { first, end, crc } in &index.pages {
            bytes.extend_from_slice(&first.to_le_bytes());
            bytes.extend_from_slice(&end.to_le_bytes());
            bytes.extend_from_slice(&crc.to_le_bytes());
        }
        index.filter.write(&mut bytes);
        let index_crc = crc32fast::hash(&bytes[index_at..]);
        let mut rest = Bytes::from(bytes);
        let mut segments = Vec::new();
        while !rest.is_empty() {
            let segment = Arc::new(Segment::new(rest.split_to(rest.len().min(SEGMENT_BYTES))));
            spill.write(&segment, file);
            segments.push(segment);
        }
        Some(Arc::new(Block {
            segments,
            first: index.pages[0].first,
            last,
            values,
            value_bytes,
            earliest,
            latest,
            pages: index.pages.len() as u32,
            index_at: index_at as u64,
            index_crc,
            index: Arc::new(index).into(),
        }))
    }
}
