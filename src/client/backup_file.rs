//! The backup of a pipeline in a file, of which only the checkpoint is held in memory.
//!
//! ```text
//!   file = checkpoint | "rarogbk2", segment …, 0 (u64), checkpoint
//!   segment = length (u64), content
//! ```
//! The checkpoint names its segments by hash, so the worker that restores it detects damage.

use bytes::Bytes;
use rarog_dataflow::state::files::temporary_file;
use rarog_dataflow::state::spill::SEGMENT_BYTES;
use rarog_runtime::checkpoint::CheckpointFormatError;
use rarog_runtime::checkpoint::migrate::replicas::{combine_copies, split_copies};
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"rarogbk2";

/// The rest of a range of a file.
#[derive(Clone)]
pub(super) struct FileSection {
    file: Arc<File>,
    range: Range<u64>,
}

impl FileSection {
    /// Opens a whole file. A pipe is copied to a temporary file.
    pub fn open(path: &Path) -> io::Result<FileSection> {
        let mut file = File::open(path)?;
        if !file.metadata()?.is_file() {
            let mut copy = temporary_file()?;
            io::copy(&mut file, &mut copy)?;
            file = copy;
        }
        Ok(FileSection { range: 0..file.metadata()?.len(), file: Arc::new(file) })
    }

    pub fn len(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// Splits off the first bytes. Fails with [`io::ErrorKind::UnexpectedEof`] if there are fewer.
    pub fn take(&mut self, length: u64) -> io::Result<FileSection> {
        if length > self.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.range.start += length;
        Ok(FileSection { file: self.file.clone(), range: self.range.start - length..self.range.start })
    }

    pub fn take_array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        let taken = self.take(N as u64)?;
        taken.file.read_exact_at(&mut bytes, taken.range.start).map(|()| bytes)
    }

    pub fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.len() as usize];
        self.file.read_exact_at(&mut bytes, self.range.start).map(|()| bytes.into())
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum BackupFileError {
    #[error(transparent)]
    Io(io::Error),
    #[error(transparent)]
    Format(#[from] CheckpointFormatError),
    #[error("it is corrupt")]
    Corrupt,
    #[error("it was not written by `rarog backup`")]
    NotOfCluster,
}

impl From<io::Error> for BackupFileError {
    fn from(error: io::Error) -> BackupFileError {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => CheckpointFormatError::Truncated.into(),
            _ => BackupFileError::Io(error),
        }
    }
}

pub(super) struct BackupFile {
    pub checkpoint: Bytes,
    pub segments: Vec<FileSection>,
}

impl BackupFile {
    pub fn read(mut file: FileSection) -> Result<BackupFile, BackupFileError> {
        let mut segments = Vec::new();
        if file.clone().take_array().is_ok_and(|magic| magic == *MAGIC) {
            file.take(MAGIC.len() as u64)?;
            while let length @ 1.. = u64::from_le_bytes(file.take_array()?) {
                if length > SEGMENT_BYTES as u64 {
                    return Err(BackupFileError::Corrupt);
                }
                segments.push(file.take(length)?);
            }
        }
        let checkpoint = file.read()?;
        split_copies(&checkpoint)?;
        Ok(BackupFile { checkpoint, segments })
    }

    /// Adds the spilled state of a checkpoint in the folder of `rarog run`.
    pub fn with_segments_beside(mut self, path: &Path) -> Result<BackupFile, BackupFileError> {
        let is_of_run = self.segments.is_empty()
            && path.file_stem().is_some_and(|stem| stem.as_encoded_bytes().iter().all(u8::is_ascii_digit));
        if is_of_run && let Ok(entries) = path.with_file_name("segments").read_dir() {
            for entry in entries {
                self.segments.push(FileSection::open(&entry?.path())?);
            }
        }
        Ok(self)
    }

    /// Combines files that each have the copy of one keyed replica.
    pub fn combine(mut files: Vec<BackupFile>) -> BackupFile {
        if files.len() == 1 {
            return files.swap_remove(0);
        }
        let copies: Vec<&[u8]> = files.iter().flat_map(|file| split_copies(&file.checkpoint)).flatten().collect();
        let checkpoint = combine_copies(&copies).into();
        BackupFile { checkpoint, segments: files.into_iter().flat_map(|file| file.segments).collect() }
    }
}

pub(super) struct BackupWriter<W> {
    out: W,
    has_segments: bool,
}

impl<W: Write> BackupWriter<W> {
    pub fn new(out: W) -> BackupWriter<W> {
        BackupWriter { out, has_segments: false }
    }

    pub fn add_segment(&mut self, segment: &[u8]) -> io::Result<()> {
        if !std::mem::replace(&mut self.has_segments, true) {
            self.out.write_all(MAGIC)?;
        }
        self.out.write_all(&(segment.len() as u64).to_le_bytes())?;
        self.out.write_all(segment)
    }

    pub fn finish(mut self, checkpoint: &[u8]) -> io::Result<()> {
        if self.has_segments {
            self.out.write_all(&0_u64.to_le_bytes())?;
        }
        self.out.write_all(checkpoint)
    }
}
