//! Reads a file that may grow, be renamed or be truncated meanwhile, and recognizes it again after a restart.

use super::file_text::{FileText, MARK_BYTES, TextEnds, created, modified, read};
use crate::reader::merge::ByteSource;
use crate::reader::unpack::UnpackedFile;
use crate::reader::{FileMarks, FileProgress};
use rarog_connectors::file_input::{Packing, PathMatcher};
use rarog_connectors::text::{ByteBlock, NextBlock};
use rarog_dataflow::batch::RecordCause;
use rarog_dataflow::state::snapshot::hash_bytes;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const READ_BYTES: u64 = 64 * 1024;
/// A rotated file is read until it has not grown for this long, because its writer may not have reopened yet.
pub(super) const ROTATION_GRACE: Duration = Duration::from_secs(5);

/// Device and inode number.
pub(super) type FileId = (u64, u64);

pub(super) fn id_of(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

enum FileAccess {
    /// It is not followed, and opened for each read.
    Closed,
    /// It is not followed. Positions are those in its text, and marks those of its bytes.
    Packed(UnpackedFile),
    Followed(FileText),
    /// A log that was rotated and compressed.
    Archived(UnpackedFile),
    /// It no longer has bytes that it had, and waits for the search for a copy.
    Truncated,
    Ended,
}

pub(super) struct TrackedFile {
    /// The last known path.
    pub path: PathBuf,
    /// The path before any rotation.
    pub log: PathBuf,
    pub id: FileId,
    created: Option<i64>,
    /// When the bytes that were read had been written.
    pub modified: i64,
    access: FileAccess,
    read: TextEnds,
    /// The end of what was read, as far as positions may still fall into it.
    recent: Vec<u8>,
    /// The longest text that it is known to have had, apart from what was read.
    pub known: FileMarks,
    /// The time since which the file has neither matched the path nor grown.
    pub rotated: Option<Instant>,
}

impl FileProgress {
    /// Returns whether a text begins with what this position refers to.
    pub(super) fn is_in(&self, text: &FileText, path: &Path) -> bool {
        if let Some(marks) = self.marks {
            return text.has(marks);
        }
        text.marks(self.head.0.into()).is_ok_and(|found| found.head == self.head.1)
            && (Packing::of_file(path).is_some() || text.marks(self.offset).is_ok_and(|found| found.end == self.offset))
    }

    /// Returns whether `path` is this very file, whatever its content.
    pub(super) fn is_inode_of(&self, path: &Path) -> bool {
        path.metadata()
            .is_ok_and(|found| found.ino() == self.inode && (self.created.is_none() || self.created == created(&found)))
    }

    pub(super) fn is_matched(&self, matcher: &PathMatcher) -> bool {
        matcher.matches(self.log()) || matcher.matches(Path::new(&self.path))
    }

    pub(super) fn log(&self) -> &Path {
        Path::new(self.log.as_ref().unwrap_or(&self.path))
    }

    /// Returns the warning for a position that no file has.
    pub(super) fn loss(&self) -> String {
        format!(
            "{} was replaced or removed since the checkpoint: anything after its byte {} is not read",
            self.path, self.offset
        )
    }
}

impl TrackedFile {
    pub fn open(path: &Path, offset: u64, follows: bool) -> io::Result<TrackedFile> {
        let text = FileText::raw(path)?;
        if follows {
            return TrackedFile::follow(path, text, offset);
        }
        Ok(match UnpackedFile::open(path, offset)? {
            None => TrackedFile { access: FileAccess::Closed, ..TrackedFile::follow(path, text, offset)? },
            Some(rest) => {
                TrackedFile { access: FileAccess::Packed(rest), ..TrackedFile::follow(path, text, u64::MAX)? }
            }
        })
    }

    pub fn follow(path: &Path, text: FileText, offset: u64) -> io::Result<TrackedFile> {
        let found = text.file.metadata()?;
        let (read, rest) = text.seek(offset)?;
        Ok(TrackedFile {
            path: path.into(),
            log: path.into(),
            id: (found.dev(), found.ino()),
            created: created(&found),
            modified: modified(&found),
            access: rest.map_or(FileAccess::Followed(text), FileAccess::Archived),
            known: read.marks(),
            read,
            recent: Vec::new(),
            rotated: None,
        })
    }

    /// Returns its [id](FileProgress::id), given that of the previous file of its log. A truncated file is a new one.
    pub fn successor_id(&self, previous: u64) -> u64 {
        let log = hash_bytes(self.log.as_os_str().as_encoded_bytes());
        RecordCause::of([log, self.id.1, self.created.unwrap_or_default().cast_unsigned(), previous]).short(0)
    }

    pub fn is_archived(&self) -> bool {
        matches!(self.access, FileAccess::Archived(_))
    }

    pub fn is_truncated(&self) -> bool {
        matches!(self.access, FileAccess::Truncated | FileAccess::Ended)
    }

    /// Ends a truncated file, and returns how far it was read, the first time only.
    pub fn take_truncation(&mut self) -> Option<FileProgress> {
        let FileAccess::Truncated = self.access else { return None };
        self.access = FileAccess::Ended;
        Some(self.identify(FileProgress { offset: self.read.offset, ..FileProgress::default() }))
    }

    /// Adds the identity of the file to a position in it.
    pub fn identify(&mut self, progress: FileProgress) -> FileProgress {
        if progress.offset > self.known.end && !matches!(self.access, FileAccess::Packed(_)) {
            self.known = self.marks_at(progress.offset).unwrap_or_else(|| self.read.marks());
        }
        if progress.offset >= self.read.offset {
            self.recent = Vec::new();
        }
        let head = &self.read.head[..self.read.head.len().min(progress.offset as usize)];
        FileProgress {
            path: self.path.display().to_string(),
            log: (self.log != self.path).then(|| self.log.display().to_string()),
            inode: self.id.1,
            head: (head.len() as u32, crc32fast::hash(head)),
            marks: Some(self.known),
            created: self.created,
            modified: Some(self.modified),
            ..progress
        }
    }

    /// Returns the marks of an offset before the read position, so that changes to unread bytes do not matter.
    fn marks_at(&self, offset: u64) -> Option<FileMarks> {
        let of_text = |text: &FileText| {
            let marks = text.marks(offset).ok()?;
            (TextEnds::of_file(&text.file, self.read.offset).ok()? == self.read).then_some(marks)
        };
        match &self.access {
            _ if offset >= self.read.offset => None,
            FileAccess::Followed(text) => of_text(text),
            FileAccess::Closed => {
                self.read.marks_within(&self.recent, offset).or_else(|| of_text(&FileText::raw(&self.path).ok()?))
            }
            _ => None,
        }
    }

    /// Returns whether it begins with a text, and from then on is recognized by that.
    pub fn claims(&mut self, marks: FileMarks) -> bool {
        let has = marks == self.known || matches!(&self.access, FileAccess::Followed(text) if text.has(marks));
        // It may have been truncated before the comparison.
        _ = self.check_content();
        if has && !self.is_truncated() && marks.end > self.known.end {
            self.known = marks;
        }
        has
    }

    /// Returns the offset after the last line break of a followed file.
    pub fn last_line_end(&self) -> io::Result<u64> {
        let FileAccess::Followed(FileText { file, .. }) = &self.access else { return Ok(0) };
        let mut end = file.metadata()?.len();
        while end > 0 {
            let start = end.saturating_sub(READ_BYTES);
            if let Some(at) = memchr::memrchr(b'\n', &read(file, start, end - start)?) {
                return Ok(start + at as u64 + 1);
            }
            end = start;
        }
        Ok(0)
    }

    /// Detects a truncation.
    fn check_content(&mut self) -> io::Result<()> {
        if let FileAccess::Followed(text) = &self.access
            && (TextEnds::of_file(&text.file, self.read.offset)? != self.read
                || self.known.end > self.read.offset && !text.has(self.known))
        {
            self.access = FileAccess::Truncated;
        }
        Ok(())
    }

    /// Continues in another file, if that has the bytes that were read.
    pub fn continue_in(&mut self, path: &Path, text: FileText) {
        if let Ok(copy) = TrackedFile::follow(path, text, self.read.offset)
            && copy.read == self.read
        {
            *self = TrackedFile { log: self.log.clone(), known: self.known, ..copy };
        }
    }

    /// Continues in a longer copy that has replaced the file, as `rsync` writes one.
    pub fn continue_in_replacement(&mut self) {
        let FileAccess::Followed(text) = &self.access else { return };
        let path = self.path.clone();
        if text.file.metadata().is_ok_and(|found| found.nlink() == 0)
            && let Ok(whole) = text.marks(u64::MAX)
            && path.metadata().is_ok_and(|found| found.len() > self.read.offset)
            && let Ok(copy) = FileText::raw(&path)
            && copy.has(whole)
        {
            self.continue_in(&path, copy);
        }
    }

    /// Returns whether `path` may be a copy of this file that is waiting for the truncation, or still being written.
    pub fn may_have_copy(&mut self, path: &Path) -> io::Result<bool> {
        let marks = FileText::raw(path)?.marks(u64::MAX)?;
        let is_prefix = matches!(&self.access, FileAccess::Followed(text) if text.has(marks));
        self.check_content()?;
        Ok(is_prefix || matches!(self.access, FileAccess::Truncated))
    }

    /// Returns the length of `path` if it is a copy that was made before the last lines were written and read.
    pub fn length_of_short_copy(&self, path: &Path) -> Option<u64> {
        let length = fs::metadata(path).ok().filter(|found| (1..self.read.offset).contains(&found.len()))?.len();
        let head = read(&File::open(path).ok()?, 0, MARK_BYTES).ok()?;
        (self.is_truncated() && self.read.head.starts_with(&head)).then_some(length)
    }
}

impl ByteSource for TrackedFile {
    fn next_block(&mut self) -> io::Result<NextBlock> {
        let offset = self.read.offset;
        let bytes = match &mut self.access {
            FileAccess::Packed(rest) => return rest.next_block(),
            FileAccess::Truncated => return Ok(NextBlock::Idle),
            FileAccess::Ended => return Ok(NextBlock::End),
            FileAccess::Closed => {
                let file = File::open(&self.path)?;
                if TextEnds::of_file(&file, offset)? != self.read {
                    return Err(io::Error::other(
                        "it was replaced while it was being read; start again, or set follow: true",
                    ));
                }
                read(&file, offset, READ_BYTES)?
            }
            FileAccess::Archived(rest) => match rest.next_block()? {
                NextBlock::Block(block) => block.bytes,
                NextBlock::Idle | NextBlock::End => Vec::new(),
            },
            FileAccess::Followed(FileText { file, .. }) => {
                let found = file.metadata()?;
                let bytes = read(file, offset, found.len().saturating_sub(offset).min(READ_BYTES))?;
                // Check after the read, so that new content is never mistaken for the old.
                self.check_content()?;
                if self.is_truncated()
                    || bytes.is_empty() && self.rotated.is_none_or(|since| since.elapsed() < ROTATION_GRACE)
                {
                    return Ok(NextBlock::Idle);
                }
                self.modified = modified(&found);
                bytes
            }
        };
        if bytes.is_empty() {
            return Ok(NextBlock::End);
        }
        if let FileAccess::Closed = self.access {
            self.recent = self.read.followed_by(&bytes);
        }
        self.read.advance(&bytes);
        self.rotated = self.rotated.map(|_| Instant::now());
        Ok(NextBlock::Block(ByteBlock { offset, bytes }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::{Scratch, assert_fails};

    #[test]
    fn marks_from_memory_are_those_of_the_file() {
        let scratch = Scratch::new("tracked");
        let path = scratch.join("day.jsonl");
        fs::write(&path, (0..40_000).map(|number| format!("{number}\n")).collect::<String>()).unwrap();
        let text = FileText::raw(&path).unwrap();
        let mut file = TrackedFile::open(&path, 0, false).unwrap();
        while let NextBlock::Block(block) = file.next_block().unwrap() {
            for offset in [0, 1, 1023, 1024, 1025, block.bytes.len() as u64 - 1].map(|at| block.offset + at) {
                assert_eq!(file.read.marks_within(&file.recent, offset), text.marks(offset).ok(), "{offset}");
            }
            assert!(block.offset == 0 || file.read.marks_within(&file.recent, block.offset - 1).is_none());
        }
    }

    #[test]
    fn replacement_between_reads_fails() {
        let scratch = Scratch::new("tracked");
        let path = scratch.join("day.jsonl");
        fs::write(&path, "old\n".repeat(READ_BYTES as usize)).unwrap();
        let mut file = TrackedFile::open(&path, 0, false).unwrap();
        file.next_block().unwrap();
        fs::write(&path, "new\n".repeat(READ_BYTES as usize)).unwrap();
        assert_fails(file.next_block(), "was replaced");
    }
}
