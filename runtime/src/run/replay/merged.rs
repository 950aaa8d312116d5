//! The input of a replay with several files, or with `--sort`.
//!
//! Its position is a number of records. A resumed run merges or sorts again, and skips that many.

use super::{MemoryInput, ReplayStart};
use crate::checkpoint::{CheckpointError, merged_checksum};
use crate::reader::FileProgress;
use crate::reader::dataset::Dataset;
use crate::reader::merge::{CHUNK_RECORDS, FileMerge, OrderedRecords};
use crate::reader::unpack::WholeFile;
use crate::support::error::InputError;
use crate::support::reporter::Reporter;
use rarog_dataflow::decode::{TextChunk, TimedRecords};
use rarog_dataflow::text::TextFormat;
use rarog_plan::plan::{Plan, Subscription};
use rarog_plan::value::text::to_text;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone)]
pub struct InputFile {
    pub path: PathBuf,
    /// Its declared format.
    pub format: Option<TextFormat>,
    /// The type of its events, whose `.from` then says how it is read.
    pub event: Option<Arc<str>>,
}

impl InputFile {
    pub fn untyped(path: PathBuf, format: Option<TextFormat>) -> InputFile {
        InputFile { path, format, event: None }
    }

    /// Returns its declared format, or else the one that the `.from` of its event type names.
    pub(super) fn format_in(&self, plan: &Plan) -> Option<TextFormat> {
        let of_source = |from: &Subscription| {
            let mut params = from.params.iter().chain(&plan.connectors[from.connector as usize].params);
            match &*to_text(&params.find(|(name, _)| &**name == "format")?.1) {
                "csv" => Some(TextFormat::Csv),
                "evt" => Some(TextFormat::Evt),
                _ => None,
            }
        };
        let mut sources = plan.subscriptions.iter().filter(|from| Some(&from.event) == self.event.as_ref());
        self.format.or_else(|| sources.find_map(of_source))
    }

    /// Of several programs, some may lack its event type.
    pub(super) fn is_for(&self, plan: &Plan) -> bool {
        self.event.as_ref().is_none_or(|event| plan.inputs.iter().any(|input| input.event == *event))
    }
}

/// The `--input` files of a run.
#[derive(Clone, Default)]
pub struct MergedInputs {
    pub files: Vec<InputFile>,
    /// Inputs in addition to the files.
    pub memory: Vec<MemoryInput>,
    pub sorts: bool,
    /// The result of [`MergedInputs::compute_checksum`], if the run has checkpoints.
    pub checksum: Option<u32>,
}

impl MergedInputs {
    /// Returns the only file, if neither merging nor sorting is needed.
    pub fn single(&self) -> Option<&InputFile> {
        self.files.first().filter(|_| self.files.len() == 1 && self.memory.is_empty() && !self.sorts)
    }

    /// Returns a checksum of everything that determines the merged order.
    pub fn compute_checksum(&self) -> Result<u32, CheckpointError> {
        let of_files = merged_checksum(self.files.iter().map(|file| &*file.path), self.sorts)?;
        let events =
            self.files.iter().enumerate().filter_map(|(index, file)| Some(format!("{index}{}", file.event.as_ref()?)));
        Ok(of_files ^ crc32fast::hash(events.collect::<String>().as_bytes()))
    }

    pub fn name(&self) -> String {
        match &self.files[..] {
            [first, others @ ..] if others.len() > 8 => format!("{} and {} more", first.path.display(), others.len()),
            files => files.iter().map(|file| file.path.display().to_string()).collect::<Vec<_>>().join(", "),
        }
    }

    /// Opens the merge of its files. `start` applies to each, so only a single one can have an offset.
    pub(super) fn merge(
        &self,
        plan: &Plan,
        dataset: &Arc<Dataset>,
        reporter: Option<Reporter>,
        start: &FileProgress,
    ) -> Result<FileMerge<WholeFile>, InputError> {
        let log = move |line: &str| {
            if let Some(to) = &reporter {
                to.report(line);
            }
        };
        let mut merge = FileMerge::new(plan, None, Box::new(log));
        merge.dataset = dataset.clone();
        for file @ InputFile { path, event, .. } in self.files.iter().filter(|file| file.is_for(plan)) {
            let bytes = WholeFile::at(path, start.offset).map_err(|error| InputError::file(path, error))?;
            let name = path.to_string_lossy();
            let reader = merge.reader(&name, file.format_in(plan), start);
            merge.add_with_reader(&name, event.clone(), bytes, reader, start);
        }
        for input in &self.memory {
            let text = WholeFile::Packed(input.text_from(start.offset));
            merge.add_with_reader(&input.name, None, text, input.reader_from(start), start);
        }
        Ok(merge)
    }

    pub(super) fn bytes(&self) -> Option<u64> {
        let is_plain = |path: &PathBuf| rarog_connectors::file_input::Packing::of_file(path).is_none();
        let size = |InputFile { path, .. }: &InputFile| {
            path.metadata().ok().filter(|of| of.is_file() && is_plain(path)).map(|of| of.len())
        };
        self.files.iter().map(size).sum()
    }
}

/// Drops up to `count` records. Returns their number, and the time of the last.
pub(super) fn skip(
    count: u64,
    mut next: impl FnMut(usize) -> Result<TimedRecords, InputError>,
) -> Result<(u64, Option<i64>), InputError> {
    let mut skipped = 0;
    let mut time = None;
    while let left @ 1.. = count - skipped
        && let records = next(left.min(CHUNK_RECORDS as u64) as usize)?
        && let Some(last) = records.iter().next_back()
    {
        skipped += records.len() as u64;
        time = Some(last.time);
    }
    Ok((skipped, time))
}

pub(super) struct MergedReplay {
    records: OrderedRecords<WholeFile>,
    batch_rows: usize,
    /// The number of records consumed.
    pub position: u64,
    pub checksum: Option<u32>,
}

impl MergedReplay {
    pub fn open(
        inputs: &MergedInputs,
        plan: &Plan,
        batch_rows: Option<usize>,
        from: &ReplayStart,
    ) -> Result<MergedReplay, InputError> {
        if plan.subscriptions.iter().any(Subscription::needs_file_order) {
            return Err(InputError::NeedsFileOrder);
        }
        let merge = inputs.merge(plan, &from.dataset, from.reporter.clone(), &FileProgress::default())?;
        let files = inputs.files.iter().filter(|file| file.is_for(plan));
        if let Some((file, _)) = files.zip(&merge.files).find(|(_, open)| open.source.is_pipe())
            && from.checkpoints.is_some()
        {
            return Err(InputError::NotSeekable(file.path.clone()));
        }
        let mut records = OrderedRecords::new(merge, inputs.sorts, &from.cancel)?;
        let (position, _) = skip(from.position.offset, |most| records.next_records(most))?;
        Ok(MergedReplay {
            records,
            batch_rows: batch_rows.unwrap_or(CHUNK_RECORDS),
            position,
            checksum: inputs.checksum,
        })
    }

    /// Returns the next records and whether they are the last. Adds their size to `read`.
    pub fn next(&mut self, limit: Option<usize>, read: &AtomicU64) -> Result<(TextChunk, bool), InputError> {
        let records = self.records.next_records(self.batch_rows.min(limit.unwrap_or(usize::MAX)).max(1))?;
        let part = records.into_chunk(self.position);
        self.position = part.end_offset;
        read.fetch_add(part.text.len() as u64, Ordering::Relaxed);
        let is_last = part.ends.is_empty();
        Ok((part, is_last))
    }
}
