//! Reads the rest of a finite input again, sorted, once it has turned out not to be in time order.

use super::merged::skip;
use super::{InputFile, MemoryInput, MergedInputs};
use crate::checkpoint::{FilePosition, SortedPart};
use crate::reader::FileProgress;
use crate::reader::dataset::Dataset;
use crate::reader::merge::{CHUNK_RECORDS, FileMerge, SortedRecords, TieOrder, is_in_order};
use crate::reader::unpack::WholeFile;
use crate::support::error::InputError;
use crate::support::reporter::Reporter;
use crate::support::stop::Stop;
use rarog_dataflow::decode::{RecordTimer, TextChunk, TimedRecords};
use rarog_dataflow::state::files::is_stdin;
use rarog_dataflow::state::time::NEVER;
use rarog_dataflow::text::TextFormat;
use rarog_plan::plan::Plan;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Inputs that can be read again.
pub struct SortableInputs {
    inputs: MergedInputs,
    pub(super) plan: Arc<Plan>,
    dataset: Arc<Dataset>,
    batch_rows: usize,
    /// Standard input and where it began, if it is one of them.
    stdin: Option<(File, u64)>,
}

/// How the order of an input is found out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OrderCheck {
    InOrder,
    OutOfOrder,
    /// It has a text, whose times only its decoding shows.
    WhileDecoding,
}

impl SortableInputs {
    /// Returns `None` for a pipe, and for `.evt` scripts, which are taken as given.
    pub(super) fn new(
        inputs: &MergedInputs,
        plan: &Arc<Plan>,
        dataset: &Arc<Dataset>,
        batch_rows: Option<usize>,
    ) -> Option<SortableInputs> {
        let mut stdin = None;
        for file in &inputs.files {
            if file.format_in(plan) == Some(TextFormat::Evt) {
                return None;
            } else if is_stdin(&file.path) {
                let mut open = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
                let start = open.stream_position().ok()?;
                stdin = Some((open.metadata().ok()?.is_file().then_some(open)?, start));
            } else if !file.path.is_file() {
                return None;
            }
        }
        let batch_rows = batch_rows.unwrap_or(CHUNK_RECORDS);
        Some(SortableInputs { inputs: inputs.clone(), plan: plan.clone(), dataset: dataset.clone(), batch_rows, stdin })
    }

    /// Reads the times of the columnar inputs.
    pub(super) fn check_order(&self) -> OrderCheck {
        let files = self.inputs.files.iter().filter(|file| file.is_for(&self.plan));
        let files = files.map(|InputFile { path, event, .. }| (self.dataset.columns(path), event.as_ref()));
        let mut timer = None;
        let mut check = OrderCheck::InOrder;
        for (columns, event) in
            files.chain(self.inputs.memory.iter().map(MemoryInput::columns).zip([None].into_iter().cycle()))
        {
            let Some(columns) = columns else {
                check = OrderCheck::WhileDecoding;
                continue;
            };
            let timer = timer.get_or_insert_with(|| RecordTimer::new(&self.plan, None).only_times());
            timer.select(event);
            if !is_in_order(columns.rows_from(0), timer) {
                return OrderCheck::OutOfOrder;
            }
        }
        check
    }

    /// A single input has its own positions. Those of several count their merged records.
    fn is_single(&self) -> bool {
        self.inputs.files.len() + self.inputs.memory.len() == 1
    }

    fn merge_from(&self, from: &FilePosition, reporter: Option<Reporter>) -> Result<FileMerge<WholeFile>, InputError> {
        if let Some((stdin, start)) = &self.stdin {
            let name = self.inputs.name();
            (&*stdin).seek(SeekFrom::Start(*start)).map_err(|error| InputError::Text { name, error })?;
        }
        if self.is_single() {
            let FilePosition { offset, time, batch, form, .. } = from.clone();
            // A record has the same cause as in a file that is in order.
            let start = FileProgress { id: Some(0), offset, time, batch, form, ..FileProgress::default() };
            return self.inputs.merge(&self.plan, &self.dataset, reporter, &start);
        }
        let mut merge = self.inputs.merge(&self.plan, &self.dataset, reporter, &FileProgress::default())?;
        skip(from.offset, |most| merge.next_records(most))?;
        Ok(merge)
    }
}

/// Sorts up to the end of the input. If that has grown since a checkpoint, the new records form a second part.
pub(super) struct SortedRest {
    inputs: Arc<SortableInputs>,
    merge: FileMerge<WholeFile>,
    cancel: Arc<Stop>,
    /// The position before the current part.
    start: FilePosition,
    records: SortedRecords,
    part: SortedPart,
    /// The time of the last record that was taken.
    pub time: i64,
}

impl SortedRest {
    /// Fails if a record belongs before `start`.
    pub fn open(
        inputs: Arc<SortableInputs>,
        start: FilePosition,
        reporter: Option<Reporter>,
        cancel: Arc<Stop>,
    ) -> Result<SortedRest, InputError> {
        let merge = inputs.merge_from(&start, reporter)?;
        let records = SortedRecords::of(TieOrder::Input, || Ok(TimedRecords::default()))?;
        let stored = start.sorted;
        let mut rest =
            SortedRest { inputs, merge, cancel, time: start.time, start, records, part: SortedPart::default() };
        rest.sort(stored.map_or(u64::MAX, |part| part.records))?;
        if let Some(part) = stored {
            if rest.part.records != part.records {
                return Err(InputError::Shortened(rest.inputs.inputs.name()));
            }
            let (taken, time) = skip(part.taken, |most| rest.records.next_records(most))?;
            rest.part.taken = taken;
            rest.time = time.unwrap_or(rest.time);
        }
        Ok(rest)
    }

    /// Reads and sorts a part of up to `limit` records.
    fn sort(&mut self, limit: u64) -> Result<(), InputError> {
        let reached = self.start.reached.unwrap_or(NEVER);
        let mut count = 0;
        self.records = SortedRecords::of(TieOrder::Input, || {
            if self.cancel.is_requested() {
                return Err(InputError::Cancelled);
            }
            let records = self.merge.next_records((limit - count).min(CHUNK_RECORDS as u64) as usize)?;
            if let Some(record) = records.iter().find(|record| record.time < reached) {
                return Err(InputError::out_of_order(record.source.file.name.to_string(), record.time, reached));
            }
            count += records.len() as u64;
            Ok(records)
        })?;
        self.part = SortedPart { records: count, taken: 0 };
        Ok(())
    }

    pub fn position(&self) -> FilePosition {
        let start = self.start.clone();
        if self.part.taken < self.part.records {
            return FilePosition { sorted: Some(self.part), ..start };
        }
        let end = FilePosition { reached: Some(NEVER), sorted: None, ..start };
        if !self.inputs.is_single() {
            return FilePosition { offset: end.offset + self.part.records, time: self.time, ..end };
        }
        let Some(file) = self.merge.files.first() else { return end };
        let FileProgress { offset, time, batch, form, .. } = file.progress();
        FilePosition { offset, time, batch, form, ..end }
    }

    /// Returns the next records and whether they are the last. Adds their size to `read`.
    pub fn next(&mut self, limit: Option<usize>, read: &AtomicU64) -> Result<(TextChunk, bool), InputError> {
        if self.part.taken == self.part.records {
            self.start = self.position();
            self.sort(u64::MAX)?;
        }
        let records = self.records.next_records(self.inputs.batch_rows.min(limit.unwrap_or(usize::MAX)).max(1))?;
        self.time = records.iter().next_back().map_or(self.time, |last| last.time);
        let part = records.into_chunk(self.part.taken);
        self.part.taken = part.end_offset;
        read.fetch_add(part.text.len() as u64, Ordering::Relaxed);
        let is_last = part.ends.is_empty();
        Ok((part, is_last))
    }
}
