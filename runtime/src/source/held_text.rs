//! A buffered batch of file records, which the unit merge releases incrementally.

use crate::reader::FileProgress;
use rarog_dataflow::decode::{SourceFile, TimedRecords};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// Consecutive records of a source.
pub(super) struct FileBatch {
    pub records: TimedRecords,
    /// The position in each file after the records.
    pub positions: Vec<FileProgress>,
    /// For each position, the file that its records refer to.
    pub files: Vec<Option<Arc<SourceFile>>>,
}

/// The part of a [`FileProgress`] that changes with each record.
struct FilePlace {
    file: usize,
    offset: u64,
    time: i64,
    batch: i64,
}

#[derive(Default)]
pub(super) struct HeldText {
    records: TimedRecords,
    /// The file position after each record.
    places: VecDeque<Option<FilePlace>>,
    /// The position in each file before the records.
    pub positions: Vec<FileProgress>,
}

impl HeldText {
    pub fn new(FileBatch { records, positions, files }: FileBatch) -> HeldText {
        // The batches of a columnar file share only its name.
        let identity = |file: &SourceFile| file.name.as_ptr();
        let indices: HashMap<*const u8, usize> =
            files.iter().enumerate().filter_map(|(index, file)| Some((identity(file.as_ref()?), index))).collect();
        let mut held = HeldText { places: VecDeque::with_capacity(records.len()), positions, ..HeldText::default() };
        for record in records.iter().rev() {
            let after = indices.get(&identity(&record.source.file)).map(|&file| {
                held.move_to(FilePlace {
                    file,
                    offset: record.source.position,
                    time: record.time,
                    batch: record.source.batch,
                })
            });
            held.places.push_front(after);
        }
        HeldText { records, ..held }
    }

    /// Sets a file's position and returns the previous one.
    fn move_to(&mut self, mut place: FilePlace) -> FilePlace {
        let position = &mut self.positions[place.file];
        std::mem::swap(&mut position.offset, &mut place.offset);
        std::mem::swap(&mut position.time, &mut place.time);
        std::mem::swap(&mut position.batch, &mut place.batch);
        place
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// See [`TimedRecords::are_regular`].
    pub fn are_regular(&self) -> bool {
        self.records.are_regular()
    }

    pub fn release(&mut self, count: usize) -> TimedRecords {
        let mut records = TimedRecords::default();
        while records.len() < count && self.records.move_first(&mut records).is_some() {
            if let Some(after) = self.places.pop_front().flatten() {
                self.move_to(after);
            }
        }
        records
    }
}
