//! The input of a replay with several files, or with `--sort`.
//!
//! Its position is a number of records. A resumed run merges or sorts again, and skips that many.

use super::{MemoryInput, ReplayStart};
use crate::checkpoint::{CheckpointError, merged_checksum};
use crate::reader::FileProgress;
use crate::reader::merge::{CHUNK_RECORDS, FileMerge, OrderedRecords};
use crate::reader::unpack::WholeFile;
use crate::support::error::InputError;
use rarog_dataflow::decode::TextChunk;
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
    fn is_for(&self, plan: &Plan) -> bool {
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

    pub(super) fn bytes(&self) -> Option<u64> {
        let is_plain = |path: &PathBuf| rarog_connectors::file_input::Packing::of_file(path).is_none();
        let size = |InputFile { path, .. }: &InputFile| {
            path.metadata().ok().filter(|of| of.is_file() && is_plain(path)).map(|of| of.len())
        };
        self.files.iter().map(size).sum()
    }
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
        let reporter = from.reporter.clone();
        let mut merge = FileMerge::new(
            plan,
            None,
            Box::new(move |line| {
                if let Some(to) = &reporter {
                    to.report(line);
                }
            }),
        );
        merge.dataset = from.dataset.clone();
        let start = FileProgress::default();
        for file @ InputFile { path, event, .. } in inputs.files.iter().filter(|file| file.is_for(plan)) {
            let bytes = WholeFile::open(path).map_err(|error| InputError::file(path, error))?;
            if bytes.is_pipe() && from.checkpoints.is_some() {
                return Err(InputError::NotSeekable(path.clone()));
            }
            let name = path.to_string_lossy();
            let reader = merge.reader(&name, file.format_in(plan), &start);
            merge.add_with_reader(&name, event.clone(), bytes, reader, &start);
        }
        for input in &inputs.memory {
            let text = WholeFile::Packed(input.text());
            merge.add_with_reader(&input.name, None, text, input.reader(), &start);
        }
        let mut records = OrderedRecords::new(merge, inputs.sorts, &from.cancel)?;
        let mut position = 0;
        while let left @ 1.. = from.position.offset - position
            && let skipped @ 1.. = records.next_records(left.min(CHUNK_RECORDS as u64) as usize)?.len()
        {
            position += skipped as u64;
        }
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
