//! Sorts the files of a source that are not in time order, so that a restart can resume among their records (ADR 56).
//!
//! While that lasts, the position of a file stays where its sorting began, and counts the records that were taken.

use super::file_tracker::FileTracker;
use crate::reader::merge::{CHUNK_RECORDS, SortedRecords, TieOrder};
use crate::reader::{FileProgress, SortedRange};
use crate::support::error::InputError;
use rarog_dataflow::decode::{TimedRecord, TimedRecords};
use std::collections::HashMap;

/// The positions in files whose records are taken in time order.
#[derive(Clone)]
pub(super) struct SortedPositions {
    positions: Vec<FileProgress>,
    /// They replace `positions` once all records are taken.
    pub ends: Vec<FileProgress>,
    /// The index of each file's position, by its id.
    indices: HashMap<u64, usize>,
    left: u64,
}

impl SortedPositions {
    fn range_of(&mut self, record: &TimedRecord) -> &mut SortedRange {
        let ranges = &mut self.positions[self.indices[&record.source.file.id]].sorted;
        ranges.iter_mut().find(|range| record.source.position < range.end).expect("the last range ends with the file")
    }

    /// Returns the positions after the next records.
    pub fn pass(&mut self, records: &TimedRecords) -> Vec<FileProgress> {
        for record in records.iter() {
            self.range_of(record).taken += 1;
        }
        self.left = self.left.saturating_sub(records.len() as u64);
        if self.left == 0 { self.ends.clone() } else { self.positions.clone() }
    }
}

pub(super) struct SortedFiles {
    records: SortedRecords,
    /// Counts the records that an earlier run has taken, and that are still to be skipped.
    skipped: SortedPositions,
}

impl SortedFiles {
    /// Reads all that the files have now, unless it `is_cancelled`.
    pub fn read(
        mut tracker: FileTracker<'_>,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<(SortedFiles, SortedPositions), InputError> {
        let mut positions = tracker.positions();
        let mut ends = positions.clone();
        let mut indices = HashMap::new();
        let mut left = 0;
        let records = SortedRecords::of(TieOrder::Input, || {
            if is_cancelled() {
                return Err(InputError::Cancelled);
            }
            let Some(batch) = tracker.next_batch(CHUNK_RECORDS)? else { return Ok(TimedRecords::default()) };
            indices.extend(batch.files.iter().enumerate().filter_map(|(index, file)| Some((file.as_ref()?.id, index))));
            ends = batch.positions;
            left += batch.records.len() as u64;
            Ok(batch.records)
        })?;
        for &index in indices.values() {
            let position = &mut positions[index];
            let end = &mut ends[index];
            end.sorted.clear();
            position.marks = end.marks;
            left = left.saturating_sub(position.sorted.iter().map(|range| range.taken).sum());
            if position.sorted.last().is_none_or(|range| range.end < end.offset) {
                position.sorted.push(SortedRange { end: end.offset, taken: 0 });
            }
        }
        let positions = SortedPositions { positions, ends, indices, left };
        Ok((SortedFiles { records, skipped: positions.clone() }, positions))
    }

    /// Returns up to `most` records, or none at the end.
    pub fn next_records(&mut self, most: usize) -> Result<TimedRecords, InputError> {
        let mut kept = TimedRecords::default();
        while kept.is_empty()
            && let mut records = self.records.next_records(most)?
            && !records.is_empty()
        {
            while let Some(record) = records.first() {
                let range = self.skipped.range_of(record);
                if range.taken == 0 {
                    records.move_first(&mut kept);
                } else {
                    range.taken -= 1;
                    records.drop_first();
                }
            }
        }
        Ok(kept)
    }
}
