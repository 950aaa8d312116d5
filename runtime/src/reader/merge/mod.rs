//! Merges the records of several files by event time, or sorts them.
//!
//! ```text
//! file a ─► records with their times ─┐
//!                                     ├─► the oldest first ─► (sort) ─► mixed chunk ─► decoder
//! file b ─► records with their times ─┘
//! ```
//! Invariant: the records of one file keep their order unless they are sorted. Ties go to the earlier file.

mod order_check;
mod sort;

pub use order_check::{CHECKED_BYTES, is_in_order};
pub use sort::{SortedRecords, TieOrder};

use crate::order::{RecordTime, UnitClass, UnitMerge, UnitRank, UnitState};
use crate::reader::dataset::Dataset;
use crate::reader::{FileProgress, SortedRange};
use crate::support::error::InputError;
use crate::support::stop::Stop;
use rarog_connectors::period::Period;
use rarog_connectors::text::NextBlock;
use rarog_dataflow::decode::{RecordTimer, SourceFile, TextSyntax, TimedRecords};
use rarog_dataflow::state::snapshot::hash_bytes;
use rarog_dataflow::state::time::{FOREVER, NEVER};
use rarog_dataflow::text::{FileReader, Supply, TextFormat};
use rarog_plan::plan::Plan;
use std::collections::{HashSet, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

/// The size of a mixed chunk.
pub const CHUNK_RECORDS: usize = 8192;
const CHUNK_BYTES: usize = 1 << 20;
/// The rows with which a columnar file waits for its turn. Its reader is closed meanwhile.
const FIRST_ROWS: usize = 16;
const SHARED_SYNTAXES: usize = 16;

/// Returns how many times as large chunks may be on this many workers. Each chunk costs messages to all of them.
pub(crate) fn chunk_scale(workers: usize) -> usize {
    if workers >= 4 { 4 } else { 1 }
}

/// The bytes of a file.
pub trait ByteSource {
    /// Returns [`NextBlock::Idle`] if the file may still grow. Other files then do not wait for it.
    fn next_block(&mut self) -> io::Result<NextBlock>;

    fn supply(&mut self, reader: &mut FileReader) -> io::Result<Supply> {
        Ok(match self.next_block()? {
            NextBlock::Block(block) => {
                reader.push(&block.bytes);
                Supply::Bytes
            }
            NextBlock::Idle => Supply::Idle,
            NextBlock::End => Supply::End,
        })
    }
}

/// A file with the records that have been read and not yet merged.
pub struct MergedFile<S> {
    pub source: S,
    name: Arc<str>,
    /// See [`FileProgress::id`].
    id: Option<u64>,
    /// The event type that it was given.
    event: Option<Arc<str>>,
    reader: FileReader,
    /// Set when the first records are read.
    pub file: Option<Arc<SourceFile>>,
    records: TimedRecords,
    /// The times of `records`, unless they are lent to a merge.
    times: VecDeque<RecordTime>,
    /// The time of the last record that was merged.
    time: i64,
    /// `.evt`: the offset of the last BATCH that was read.
    batch: i64,
    /// The average size of the strings in a row of `records`, if they are columnar.
    row_bytes: usize,
    /// Those of the position that it was opened at.
    sorted: Vec<SortedRange>,
}

impl<S> MergedFile<S> {
    /// Returns whether it has ended and all its records are merged.
    pub fn is_exhausted(&self) -> bool {
        self.records.is_empty() && self.reader.is_empty()
    }

    /// Returns whether any line break in it is the end of a record.
    pub fn has_plain_lines(&self) -> bool {
        self.reader.has_plain_lines()
    }

    /// Returns the position of the next record. The caller fills in the file's identity.
    pub fn progress(&self) -> FileProgress {
        let next = self.records.first().map(|record| (record.source.position, record.source.batch));
        let (offset, batch) = next.unwrap_or((self.reader.position(), self.batch));
        let form = self.reader.form().cloned();
        FileProgress {
            id: self.id,
            offset,
            time: self.time,
            batch,
            form,
            sorted: self.sorted.clone(),
            ..FileProgress::default()
        }
    }
}

pub struct FileMerge<S> {
    pub files: Vec<MergedFile<S>>,
    /// Knows the partitions of the files.
    pub dataset: Arc<Dataset>,
    timer: RecordTimer,
    /// The distinct syntaxes of the files. Files share them, so that they are quick to compare.
    syntaxes: Vec<TextSyntax>,
    /// The records and bytes to allocate for the next result.
    last_size: (usize, usize),
    /// Whether the files replace all sources of the program.
    replaces_sources: bool,
    /// If `false`, the files are consecutive parts of one input, and are read in sequence.
    pub by_time: bool,
    /// Records with other event times are skipped.
    pub period: Option<Period>,
    /// Returns the Unix time in ns. Unless the run is live, no time is in the future.
    pub wall_clock: fn() -> i64,
    /// The size at which a result is complete.
    pub chunk_bytes: usize,
    /// Receives the notes on detected formats.
    log: Box<dyn Fn(&str) + Send + Sync>,
    /// The notes that most files would repeat, such as those on the columns of columnar files.
    logged: HashSet<String>,
}

impl<S: ByteSource> FileMerge<S> {
    /// `subscriptions` is `None` for files that replace all sources.
    pub fn new(plan: &Plan, subscriptions: Option<&[u32]>, log: Box<dyn Fn(&str) + Send + Sync>) -> FileMerge<S> {
        let timer = RecordTimer::new(plan, subscriptions);
        FileMerge {
            files: Vec::new(),
            dataset: Arc::default(),
            timer,
            syntaxes: Vec::new(),
            last_size: (0, 0),
            replaces_sources: subscriptions.is_none(),
            by_time: true,
            period: None,
            wall_clock: || FOREVER,
            chunk_bytes: CHUNK_BYTES,
            log,
            logged: HashSet::new(),
        }
    }

    pub fn log(&self, line: &str) {
        (self.log)(line);
    }

    /// Adds a file whose `source` starts at the position `from`.
    pub fn add(&mut self, name: &str, source: S, format: Option<TextFormat>, from: FileProgress) {
        let (_, reading) = self.timer.decoder();
        let format = format.or((reading.has_plain_lines() && !self.replaces_sources).then_some(TextFormat::Lines));
        let reader = self.reader(name, format, &from);
        self.add_with_reader(name, None, source, reader, &from);
    }

    pub(crate) fn reader(&self, name: &str, format: Option<TextFormat>, from: &FileProgress) -> FileReader {
        FileReader::new(format, None, from.offset, from.form.clone())
            .with_columns(self.dataset.columns(Path::new(name)).map(|file| file.rows_from(from.offset)))
    }

    /// A file with an `event` is read as the `.from` of that type reads it.
    pub(crate) fn add_with_reader(
        &mut self,
        name: &str,
        event: Option<Arc<str>>,
        source: S,
        reader: FileReader,
        from: &FileProgress,
    ) {
        self.timer.select(event.as_ref());
        let (decoder, reading) = self.timer.decoder();
        let reader = reader.for_reading(decoder, reading).lazy();
        let name = name.into();
        self.files.push(MergedFile {
            source,
            name,
            id: from.id,
            event,
            reader,
            file: None,
            records: TimedRecords::default(),
            times: VecDeque::new(),
            time: from.time,
            batch: from.batch,
            row_bytes: 0,
            sorted: from.sorted.clone(),
        });
    }

    /// Returns up to `most` records, or none if no file has any now.
    pub fn next_records(&mut self, most: usize) -> Result<TimedRecords, InputError> {
        let mut merge = UnitMerge::default();
        let class = merge.class(UnitClass::default(), |_, _| true);
        for file in &mut self.files {
            let unit = merge.add(class, UnitRank::default(), NEVER);
            merge.units[unit].times = std::mem::take(&mut file.times);
        }
        let mut records = TimedRecords::default();
        // The rows of columnar files take no room in `records`.
        let mut row_bytes = 0;
        while records.len() < most && records.text_bytes() + row_bytes < self.chunk_bytes && self.offer(&mut merge)? {
            if records.is_empty() {
                records = TimedRecords::with_capacity(most.min(self.last_size.0), self.last_size.1);
            }
            let mut picks = merge.pick(most, most - records.len()).into_iter();
            while records.text_bytes() + row_bytes < self.chunk_bytes
                && let Some(pick) = picks.next()
            {
                let file = &mut self.files[pick.unit];
                file.time = file.records.move_first(&mut records).expect("it was offered");
                row_bytes += file.row_bytes;
            }
            for unused in picks.rev() {
                merge.units[unused.unit].times.push_front(unused.time);
            }
        }
        for (file, unit) in self.files.iter_mut().zip(merge.units) {
            file.times = unit.times;
        }
        self.last_size = (records.len() + records.len() / 8, records.text_bytes() + records.text_bytes() / 8);
        Ok(records)
    }

    /// Refills the files that have no buffered records, and returns whether any file has a record.
    fn offer(&mut self, merge: &mut UnitMerge) -> Result<bool, InputError> {
        let units = merge.units.iter_mut().enumerate();
        for (index, unit) in units.filter(|(_, unit)| unit.times.is_empty() && unit.state.is_behind()) {
            self.fill(index).map_err(|error| InputError::Text { name: self.files[index].name.to_string(), error })?;
            let wall = (self.wall_clock)();
            let records = self.files[index].records.iter();
            unit.times.extend(records.map(|record| RecordTime::unless_future(record.time, wall)));
            if unit.times.is_empty() {
                unit.state = UnitState::CaughtUp;
            }
        }
        Ok(merge.units.iter().any(|unit| !unit.times.is_empty()))
    }

    fn fill(&mut self, index: usize) -> io::Result<()> {
        let has_others = self.files.len() > 1;
        let file = &mut self.files[index];
        let is_columnar = file.reader.is_columnar();
        self.timer.select(file.event.as_ref());
        while file.records.is_empty() {
            let waits = is_columnar && has_others && file.file.is_none();
            file.reader.limit(waits.then_some(FIRST_ROWS));
            let Some(part) = file.reader.next(|reader| file.source.supply(reader))? else { break };
            let (decoder, reading) = self.timer.decoder();
            file.reader.require_columns(decoder, Some(reading))?;
            let notes = file.reader.notes(&file.name, decoder, Some(reading));
            for note in notes.iter().filter(|note| !is_columnar || self.logged.insert(note.replace(&*file.name, ""))) {
                (self.log)(note);
            }
            if waits {
                file.reader.close();
            }
            if let TextSyntax::Columns(batch) = &part.syntax {
                file.row_bytes = batch.text_bytes() / batch.len();
            }
            let id = file.id.unwrap_or_else(|| hash_bytes(file.name.as_bytes()));
            let of_syntax =
                |syntax| Arc::new(SourceFile { name: file.name.clone(), id, syntax, event: file.event.clone() });
            if is_columnar {
                file.file = Some(of_syntax(part.syntax.clone()));
            }
            let source = file.file.get_or_insert_with(|| {
                let known = self.syntaxes.iter().find(|known| **known == part.syntax).cloned();
                if known.is_none() && self.syntaxes.len() < SHARED_SYNTAXES {
                    self.syntaxes.push(part.syntax.clone());
                }
                of_syntax(known.unwrap_or_else(|| part.syntax.clone()))
            });
            file.records = TimedRecords::split(part, source, file.time, &mut file.batch);
            if self.by_time {
                self.timer.set_times(&mut file.records);
            }
            if let Some(period) = &self.period {
                // Records without a time have that of the one before, which is 0 at the start.
                let is_untimed = !file.records.is_empty() && file.records.iter().all(|record| record.time == 0);
                let warning = "records without a timestamp are in no period";
                if is_untimed && self.logged.insert(warning.into()) {
                    (self.log)(&format!("warning: {}: {warning}", file.name));
                }
                file.records = within(std::mem::take(&mut file.records), &period.times());
            }
        }
        Ok(())
    }
}

/// Returns the records with these times, in a queue of their own.
pub(crate) fn within(mut records: TimedRecords, times: &RangeInclusive<i64>) -> TimedRecords {
    if records.is_whole() && records.iter().all(|record| times.contains(&record.time)) {
        return records;
    }
    let mut kept = TimedRecords::default();
    while let Some(first) = records.first() {
        if times.contains(&first.time) { _ = records.move_first(&mut kept) } else { records.drop_first() }
    }
    kept
}

/// The merged or sorted records of finite files.
pub enum OrderedRecords<S> {
    Merged(Box<FileMerge<S>>),
    Sorted(SortedRecords),
}

impl<S: ByteSource> OrderedRecords<S> {
    /// Sorting reads all files before it returns.
    pub fn new(mut merge: FileMerge<S>, sorts: bool, cancel: &Stop) -> Result<OrderedRecords<S>, InputError> {
        Ok(if sorts {
            let next =
                || if cancel.is_requested() { Err(InputError::Cancelled) } else { merge.next_records(CHUNK_RECORDS) };
            OrderedRecords::Sorted(SortedRecords::of(TieOrder::Input, next)?)
        } else {
            OrderedRecords::Merged(Box::new(merge))
        })
    }

    /// Returns up to `most` records, or none at the end.
    pub fn next_records(&mut self, most: usize) -> Result<TimedRecords, InputError> {
        match self {
            OrderedRecords::Merged(merge) => merge.next_records(most),
            OrderedRecords::Sorted(sorted) => sorted.next_records(most),
        }
    }
}
