//! The input of a replay with several files, or with `--sort`.
//!
//! Its position is a number of records. A resumed run merges or sorts again, and skips that many.

use super::{MemoryInput, ReplayStart};
use crate::reader::FileProgress;
use crate::reader::merge::{CHUNK_RECORDS, FileMerge, OrderedRecords};
use crate::reader::unpack::WholeFile;
use crate::support::error::InputError;
use rarog_dataflow::text::{TextChunk, TextFormat};
use rarog_plan::plan::{Plan, Subscription};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

/// The `--input` files of a run.
#[derive(Clone, Default)]
pub struct MergedInputs {
    /// The files and their declared formats.
    pub files: Vec<(PathBuf, Option<TextFormat>)>,
    /// Inputs in addition to the files.
    pub memory: Vec<MemoryInput>,
    pub sorts: bool,
    /// Their [`merged_checksum`](crate::checkpoint::merged_checksum), if the run has checkpoints.
    pub checksum: Option<u32>,
}

impl MergedInputs {
    /// Returns the only file, if neither merging nor sorting is needed.
    pub fn single(&self) -> Option<&(PathBuf, Option<TextFormat>)> {
        self.files.first().filter(|_| self.files.len() == 1 && self.memory.is_empty() && !self.sorts)
    }

    pub fn name(&self) -> String {
        match &self.files[..] {
            [(first, _), others @ ..] if others.len() > 8 => format!("{} and {} more", first.display(), others.len()),
            files => files.iter().map(|(path, _)| path.display().to_string()).collect::<Vec<_>>().join(", "),
        }
    }

    pub(super) fn bytes(&self) -> Option<u64> {
        let is_plain = |path: &PathBuf| rarog_connectors::file::Packing::of_file(path).is_none();
        let size = |(path, _): &(PathBuf, _)| {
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
        for (path, format) in &inputs.files {
            let reader = WholeFile::open(path).map_err(|error| InputError::file(path, error))?;
            if reader.is_pipe() && from.checkpoints.is_some() {
                return Err(InputError::NotSeekable(path.clone()));
            }
            merge.add(&path.to_string_lossy(), reader, *format, FileProgress::default());
        }
        for input in &inputs.memory {
            let text = WholeFile::Packed(input.text());
            merge.add_with_cutter(&input.name, text, input.cutter(), &FileProgress::default());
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
