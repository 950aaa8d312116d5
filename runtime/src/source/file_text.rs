//! Compares the text of a file with the marks of a position.

use crate::reader::FileMarks;
use crate::reader::unpack::UnpackedFile;
use rarog_connectors::file_input::Packing;
use std::fs::{File, Metadata};
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

pub(super) const MARK_BYTES: u64 = 1024;

/// Reads up to `length` bytes.
pub(super) fn read(file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    let count = file.read_at(&mut bytes, offset)?;
    bytes.truncate(count);
    Ok(bytes)
}

pub(super) fn modified(file: &Metadata) -> i64 {
    file.mtime().saturating_mul(1_000_000_000).saturating_add(file.mtime_nsec())
}

pub(super) fn created(file: &Metadata) -> Option<i64> {
    Some(file.created().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos() as i64)
}

/// The first and the last bytes before an offset.
#[derive(Default, PartialEq)]
pub(super) struct TextEnds {
    pub offset: u64,
    pub head: Vec<u8>,
    tail: Vec<u8>,
}

impl TextEnds {
    pub fn of_file(file: &File, offset: u64) -> io::Result<TextEnds> {
        let marked = offset.min(MARK_BYTES);
        Ok(TextEnds { offset, head: read(file, 0, marked)?, tail: read(file, offset - marked, marked)? })
    }

    pub fn advance(&mut self, bytes: &[u8]) {
        self.head.extend(bytes.iter().take(MARK_BYTES as usize - self.head.len()));
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES as usize)..]);
        self.tail.drain(..self.tail.len().saturating_sub(MARK_BYTES as usize));
        self.offset += bytes.len() as u64;
    }

    /// Returns the last bytes and the next ones.
    pub fn followed_by(&self, bytes: &[u8]) -> Vec<u8> {
        [&self.tail, bytes].concat()
    }

    /// Returns the marks of an earlier offset, if the `last` bytes reach far enough back.
    pub fn marks_within(&self, last: &[u8], end: u64) -> Option<FileMarks> {
        let marked = end.min(MARK_BYTES) as usize;
        let tail = last.get(last.len().checked_sub((self.offset - end) as usize + marked)?..)?;
        Some(FileMarks { end, head: crc32fast::hash(&self.head[..marked]), tail: crc32fast::hash(&tail[..marked]) })
    }

    pub fn marks(&self) -> FileMarks {
        FileMarks { end: self.offset, head: crc32fast::hash(&self.head), tail: crc32fast::hash(&self.tail) }
    }
}

/// An open file, which a rename does not affect.
pub(super) struct FileText {
    pub file: File,
    compression: Option<Packing>,
}

impl FileText {
    /// Its text is its bytes.
    pub fn raw(path: &Path) -> io::Result<FileText> {
        Ok(FileText { file: File::open(path)?, compression: None })
    }

    /// Its text is what it had before it was compressed.
    pub fn of_log(path: &Path) -> io::Result<FileText> {
        let file = File::open(path)?;
        match Packing::of(&read(&file, 0, 8)?) {
            compression @ Some(Packing::Gzip | Packing::Zstd) => Ok(FileText { file, compression }),
            _ if super::rotation::is_compressed(path) => Err(io::Error::other("only gzip and zstd can be unpacked")),
            _ => Ok(FileText { file, compression: None }),
        }
    }

    /// Stops at the end of a shorter text. Also returns the rest of a compressed one, which the next call invalidates.
    pub fn seek(&self, offset: u64) -> io::Result<(TextEnds, Option<UnpackedFile>)> {
        let Some(packing) = self.compression else {
            return Ok((TextEnds::of_file(&self.file, offset.min(self.file.metadata()?.len()))?, None));
        };
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        let mut text = UnpackedFile::new(BufReader::new(file), packing).take(offset);
        let mut ends = TextEnds::default();
        let mut buffer = vec![0; 64 * 1024];
        while let count @ 1.. = text.read(&mut buffer)? {
            ends.advance(&buffer[..count]);
        }
        Ok((ends, Some(text.into_inner())))
    }

    /// Returns the marks of up to `end` bytes.
    pub fn marks(&self, end: u64) -> io::Result<FileMarks> {
        Ok(self.seek(end)?.0.marks())
    }

    pub fn has(&self, marks: FileMarks) -> bool {
        // The head spares unpacking most other files.
        self.marks(marks.end.min(MARK_BYTES)).is_ok_and(|found| found.head == marks.head)
            && self.marks(marks.end).is_ok_and(|found| found == marks)
    }
}
