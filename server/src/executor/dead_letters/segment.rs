//! One file of dead letters: a JSON object per line, in the order in which they were written.
//!
//! Readers skip lines that are corrupt or were truncated by a crash.

use memchr::memchr_iter;
use rarog_api::seams::private;
use rarog_control::worker::letters::Letter;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const EXTENSION: &str = "jsonl";

/// A segment that is open for appending.
#[derive(Debug)]
pub struct Segment {
    pub path: PathBuf,
    /// The file's size.
    pub bytes: u64,
    out: BufWriter<File>,
}

impl Segment {
    /// Creates a segment whose first dead letter has this id.
    pub fn create(folder: &Path, id: u64) -> io::Result<Segment> {
        Segment::open(&folder.join(format!("{id:020}.{EXTENSION}")))
    }

    /// Opens a segment for appending, creating it if needed.
    pub fn open(path: &Path) -> io::Result<Segment> {
        let is_cut = fs::read(path).is_ok_and(|text| text.last().is_some_and(|last| *last != b'\n'));
        let file = private::options().append(true).create(true).open(path)?;
        let bytes = file.metadata()?.len();
        let mut segment = Segment { path: path.into(), bytes, out: BufWriter::new(file) };
        if is_cut {
            segment.write(b"\n")?;
        }
        Ok(segment)
    }

    /// Returns whether no other process has changed or replaced the file since the last flush.
    pub fn is_unchanged(&self) -> bool {
        let (Ok(own), Ok(named)) = (self.out.get_ref().metadata(), fs::metadata(&self.path)) else { return false };
        own.ino() == named.ino() && named.len() == self.bytes
    }

    /// Appends complete lines.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        self.bytes += lines.len() as u64;
        self.out.write_all(lines)
    }

    /// Flushes buffered writes to the operating system.
    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Returns whether `path` names a segment file.
pub fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == EXTENSION)
}

/// Calls `visit` with each dead letter and its line. A missing segment is treated as empty.
pub fn each(path: &Path, mut visit: impl FnMut(Letter, &[u8])) -> io::Result<()> {
    let text = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        text => text?,
    };
    let mut start = 0;
    for end in memchr_iter(b'\n', &text) {
        let line = &text[start..=end];
        start = end + 1;
        // Ids are timestamps and must leave room for a higher one, so skip those out of range.
        if let Ok(letter) = serde_json::from_slice::<Letter>(line)
            && i64::try_from(letter.id).is_ok()
        {
            visit(letter, line);
        }
    }
    Ok(())
}

/// Encodes a dead letter as a JSON line.
pub fn line(letter: &Letter) -> Vec<u8> {
    let mut line = serde_json::to_vec(letter).expect("texts and numbers can be written");
    line.push(b'\n');
    line
}

/// Atomically replaces a file.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    private::write(&new, content)?;
    fs::rename(new, path)
}

/// Syncs a file or folder, unless it has been removed.
pub fn sync(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        file => file?.sync_all(),
    }
}

/// Removes a file if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
