//! One file of dead letters: a JSON object per line, in the order in which they were written.
//!
//! A line that a kill has cut off, or that is damaged, is no letter: it is passed over by whoever reads.

use memchr::memchr_iter;
use rarog_control::seams::private;
use rarog_control::worker::letters::Letter;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// How its name ends.
const EXTENSION: &str = "jsonl";

/// The segment that is written to.
#[derive(Debug)]
pub struct Segment {
    pub path: PathBuf,
    /// Its length.
    pub bytes: u64,
    out: BufWriter<File>,
}

impl Segment {
    /// A new one, whose first letter has this id.
    pub fn begin(folder: &Path, id: u64) -> io::Result<Segment> {
        Segment::go_on(&folder.join(format!("{id:020}.{EXTENSION}")))
    }

    /// One that may be there.
    pub fn go_on(path: &Path) -> io::Result<Segment> {
        let is_cut = fs::read(path).is_ok_and(|text| text.last().is_some_and(|last| *last != b'\n'));
        let file = private::options().append(true).create(true).open(path)?;
        let bytes = file.metadata()?.len();
        let mut segment = Segment { path: path.into(), bytes, out: BufWriter::new(file) };
        if is_cut {
            segment.write(b"\n")?;
        }
        Ok(segment)
    }

    /// Adds whole lines.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        self.bytes += lines.len() as u64;
        self.out.write_all(lines)
    }

    /// Hands everything to the operating system.
    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Is this the name of one?
pub fn is_one(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == EXTENSION)
}

/// Shows each letter with its line. A segment that is gone has none.
pub fn each(path: &Path, mut see: impl FnMut(Letter, &[u8])) -> io::Result<()> {
    let text = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        text => text?,
    };
    let mut start = 0;
    for end in memchr_iter(b'\n', &text) {
        let line = &text[start..=end];
        start = end + 1;
        // An id is a time, and the next one is higher.
        if let Ok(letter) = serde_json::from_slice::<Letter>(line)
            && i64::try_from(letter.id).is_ok()
        {
            see(letter, line);
        }
    }
    Ok(())
}

/// The line of a letter.
pub fn line(letter: &Letter) -> Vec<u8> {
    let mut line = serde_json::to_vec(letter).expect("texts and numbers can be written");
    line.push(b'\n');
    line
}

/// Writes a file anew: whoever reads sees the old one or the new one.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    private::write(&new, content)?;
    fs::rename(new, path)
}

/// Removes a file that may be there.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
