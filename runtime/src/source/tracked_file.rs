//! Reads a file that may grow, be renamed or be truncated meanwhile, and recognizes it again after a restart.

use crate::reader::FileProgress;
use crate::reader::merge::ByteSource;
use crate::reader::unpack::UnpackedFile;
use rarog_connectors::file::{ByteBlock, NextBlock, Packing};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const READ_BYTES: usize = 64 * 1024;
/// The bytes at the start of a file, and before the read position, that identify its content.
const MARK_BYTES: u64 = 1024;
/// A rotated file is read until it has not grown for this long, because its writer may not have reopened yet.
pub(super) const ROTATION_GRACE: Duration = Duration::from_secs(5);

/// Device and inode number.
pub(super) type FileId = (u64, u64);

pub(super) fn id_of(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

pub(super) struct TrackedFile {
    /// The last known path.
    pub path: PathBuf,
    pub id: FileId,
    /// Kept open only if the file is followed.
    file: Option<File>,
    /// Set if the file is packed and not followed. Positions are then those in its text.
    unpacked: Option<UnpackedFile>,
    offset: u64,
    head: Vec<u8>,
    tail: Vec<u8>,
    /// The time since which the file has neither matched the path nor grown.
    pub rotated: Option<Instant>,
    /// Whether previously read bytes are no longer in the file.
    pub is_truncated: bool,
}

/// Reads up to `length` bytes.
fn read(file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    let count = file.read_at(&mut bytes, offset)?;
    bytes.truncate(count);
    Ok(bytes)
}

impl TrackedFile {
    pub fn open(path: &Path, offset: u64, follows: bool) -> io::Result<TrackedFile> {
        let file = File::open(path)?;
        let found = file.metadata()?;
        let marked = offset.min(MARK_BYTES);
        let unpacked = if follows { None } else { UnpackedFile::open(path, offset)? };
        let head = read(&file, 0, if unpacked.is_some() { MARK_BYTES } else { marked })?;
        let tail = read(&file, offset - marked, marked)?;
        let path = path.into();
        let id = (found.dev(), found.ino());
        let file = follows.then_some(file);
        Ok(TrackedFile { path, id, file, unpacked, offset, head, tail, rotated: None, is_truncated: false })
    }

    /// Adds the identity of the file to a position in it.
    pub fn identify(&self, progress: FileProgress) -> FileProgress {
        let head = &self.head[..self.head.len().min(progress.offset as usize)];
        let head = (head.len() as u32, crc32fast::hash(head));
        FileProgress { path: self.path.display().to_string(), inode: self.id.1, head, ..progress }
    }

    /// Returns whether the file at `path` has the content that `progress` refers to.
    pub fn has(path: &Path, progress: &FileProgress) -> bool {
        let has = || {
            let file = File::open(path)?;
            let head = crc32fast::hash(&read(&file, 0, progress.head.0.into())?);
            let is_long_enough = file.metadata()?.len() >= progress.offset || Packing::of_file(path).is_some();
            io::Result::Ok(is_long_enough && head == progress.head.1)
        };
        path.is_file() && has().unwrap_or(false)
    }

    /// Returns the offset after the last line break of a followed file.
    pub fn last_line_end(&self) -> io::Result<u64> {
        let Some(file) = &self.file else { return Ok(0) };
        let mut end = file.metadata()?.len();
        while end > 0 {
            let start = end.saturating_sub(READ_BYTES as u64);
            if let Some(at) = memchr::memrchr(b'\n', &read(file, start, end - start)?) {
                return Ok(start + at as u64 + 1);
            }
            end = start;
        }
        Ok(0)
    }

    /// Updates `is_truncated`.
    fn check_content(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.as_ref().filter(|_| !self.is_truncated) {
            let marked = self.tail.len() as u64;
            self.is_truncated =
                read(file, self.offset - marked, marked)? != self.tail || read(file, 0, marked)? != self.head;
        }
        Ok(())
    }

    /// Opens another file at this one's position, if it has the bytes that were read.
    fn open_copy(&self, path: &Path) -> Option<TrackedFile> {
        let copy = TrackedFile::open(path, self.offset, true).ok()?;
        (copy.id != self.id && copy.head == self.head && copy.tail == self.tail).then_some(copy)
    }

    /// Continues in the copy that `copytruncate` has made, if it is among `candidates`.
    pub fn continue_in_copy(&mut self, candidates: Vec<PathBuf>) {
        match candidates.iter().find_map(|path| self.open_copy(path)) {
            Some(copy) => *self = TrackedFile { rotated: Some(Instant::now()), ..copy },
            None => self.file = None,
        }
    }

    /// Continues in a longer copy that has replaced the file, as `rsync` writes one.
    pub fn continue_in_replacement(&mut self) {
        let is_deleted = self.file.as_ref().is_some_and(|file| file.metadata().is_ok_and(|found| found.nlink() == 0));
        let is_longer = || fs::metadata(&self.path).is_ok_and(|found| found.len() > self.offset);
        if is_deleted
            && is_longer()
            && let Some(copy) = self.open_copy(&self.path)
        {
            *self = copy;
        }
    }

    /// Returns whether `path` may be a copy of this file that is waiting for the truncation, or still being written.
    pub fn may_have_copy(&mut self, path: &Path) -> io::Result<bool> {
        let Some(file) = &self.file else { return Ok(false) };
        let copy = File::open(path)?;
        let length = copy.metadata()?.len();
        let marked = length.min(MARK_BYTES);
        let is_same = |offset| io::Result::Ok(read(&copy, offset, marked)? == read(file, offset, marked)?);
        let is_prefix = is_same(0)? && is_same(length - marked)?;
        // The file may have been truncated before the comparison.
        self.check_content()?;
        Ok(is_prefix || self.is_truncated)
    }

    /// Returns the length of `path` if it is a copy that was made before the last lines were written and read.
    pub fn length_of_short_copy(&self, path: &Path) -> Option<u64> {
        let length = fs::metadata(path).ok().filter(|found| (1..self.offset).contains(&found.len()))?.len();
        let head = read(&File::open(path).ok()?, 0, MARK_BYTES).ok()?;
        (self.is_truncated && self.head.starts_with(&head)).then_some(length)
    }
}

impl ByteSource for TrackedFile {
    fn next_block(&mut self) -> io::Result<NextBlock> {
        if let Some(unpacked) = &mut self.unpacked {
            return unpacked.next_block();
        }
        let bytes = match &self.file {
            Some(_) if self.is_truncated => return Ok(NextBlock::Idle),
            None if self.is_truncated => return Ok(NextBlock::End),
            None => read(&File::open(&self.path)?, self.offset, READ_BYTES as u64)?,
            Some(file) => {
                let available = file.metadata()?.len().saturating_sub(self.offset);
                let bytes = read(file, self.offset, available.min(READ_BYTES as u64))?;
                // Check after the read, so that new content is never mistaken for the old.
                self.check_content()?;
                if self.is_truncated {
                    return Ok(NextBlock::Idle);
                }
                bytes
            }
        };
        if bytes.is_empty() {
            let has_ended = self.file.is_none() || self.rotated.is_some_and(|since| since.elapsed() >= ROTATION_GRACE);
            return Ok(if has_ended { NextBlock::End } else { NextBlock::Idle });
        }
        self.head.extend(bytes.iter().take(MARK_BYTES as usize - self.head.len()));
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES as usize)..]);
        self.tail.drain(..self.tail.len().saturating_sub(MARK_BYTES as usize));
        self.rotated = self.rotated.map(|_| Instant::now());
        let offset = self.offset;
        self.offset += bytes.len() as u64;
        Ok(NextBlock::Block(ByteBlock { offset, bytes }))
    }
}
