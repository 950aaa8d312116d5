//! Moves the bins of a large full snapshot to the disk while it is written, so that the state is not in memory twice.
//!
//! Each flush is a run with one entry per bin, whose value is the next piece of that bin. Their [`SpilledPart`] covers
//! no bins, which distinguishes it from spilled keys.

use super::block::{BlockBuilder, Entry};
use super::pool::RunSpill;
use super::run::{BinSet, SortedRun};
use super::segment::SegmentFile;
use super::state::SpilledPart;
use std::fmt;
use std::sync::Arc;

/// The buffer is an eighth of the budget, within these bounds.
const MIN_BUFFER_BYTES: u64 = 4 << 10;
const MAX_BUFFER_BYTES: u64 = 16 << 20;
/// It also grows with the snapshot, which bounds the number of runs.
const BUFFERED_SHARE: u64 = 16;

/// The keys of a run end with the number of its snapshot, so that no damaged segment is part of two checkpoints.
pub(super) fn key_of(bin: u8, run: &SortedRun) -> u128 {
    u128::from(bin) << 120 | run.from
}

pub(crate) struct BinOverflow {
    /// Not that of the run, because a segment that cannot be written stays in memory without pausing the input.
    spill: Arc<RunSpill>,
    chunk: u64,
    file: SegmentFile,
    runs: Vec<SortedRun>,
    limit: u64,
    buffered: u64,
    flushed: u64,
}

impl fmt::Debug for BinOverflow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.runs.fmt(f)
    }
}

impl BinOverflow {
    /// Returns `None` if the run may not use the disk.
    pub fn new(spill: &RunSpill, chunk: u64) -> Option<BinOverflow> {
        let pool = spill.pool()?;
        let limit = (pool.budget() / 8).clamp(MIN_BUFFER_BYTES, MAX_BUFFER_BYTES);
        let file = SegmentFile::default();
        let spill = RunSpill::new(Some(pool.clone()));
        Some(BinOverflow { spill, chunk, file, runs: Vec::new(), limit, buffered: 0, flushed: 0 })
    }

    /// Called after an entry of this length was appended to one of the bins.
    pub fn add(&mut self, length: usize, bins: &mut [Vec<u8>]) {
        self.buffered += length as u64;
        if self.buffered > self.limit.max(self.flushed / BUFFERED_SHARE) {
            self.flush(bins);
        }
    }

    fn flush(&mut self, bins: &mut [Vec<u8>]) {
        let mut run = SortedRun { from: self.chunk.into(), ..SortedRun::new(BinSet::default()) };
        let mut block = BlockBuilder::default();
        for (bin, bytes) in (0..=u8::MAX).zip(bins).filter(|(_, bytes)| !bytes.is_empty()) {
            let entry = Entry { key: key_of(bin, &run), time: i64::MAX, value: Some(bytes) };
            if !block.has_room_for(&entry) {
                run.blocks.extend(std::mem::take(&mut block).finish(&self.spill, &mut self.file));
            }
            block.push(&entry);
            run.bins.insert(bin);
            bytes.clear();
        }
        run.blocks.extend(block.finish(&self.spill, &mut self.file));
        self.runs.push(run);
        self.flushed += std::mem::take(&mut self.buffered);
    }

    /// If anything was flushed, flushes the rest too.
    pub fn finish(mut self, bins: &mut [Vec<u8>]) -> Option<SpilledPart> {
        if self.runs.is_empty() {
            return None;
        }
        self.flush(bins);
        Some(SpilledPart { bins: BinSet::default(), keys: 0, bytes: self.flushed, runs: self.runs, hashed: None })
    }
}
