//! Appends to a file.
//!
//! Lines are buffered. They survive a process crash after [`FileSink::flush`], and a host crash after
//! [`FileSink::sync`]. Invariant: the file is never truncated.

use super::sync_name;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::Path;

/// The size of the write buffer.
const BUFFER_BYTES: usize = 64 * 1024;

/// An append-only output file.
#[derive(Debug)]
pub struct FileSink {
    file: BufWriter<File>,
}

impl FileSink {
    /// Opens the file for appending, creating it if necessary.
    pub fn open(path: &Path) -> io::Result<Self> {
        let is_new = !path.exists();
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        if is_new {
            sync_name(path)?;
        }
        Ok(Self { file: BufWriter::with_capacity(BUFFER_BYTES, file) })
    }

    /// Appends one record and a newline.
    pub fn write_line(&mut self, record: &[u8]) -> io::Result<()> {
        self.file.write_all(record)?;
        self.file.write_all(b"\n")
    }

    /// Appends raw bytes.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Flushes the buffer to the operating system.
    pub fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    /// Flushes the buffer and syncs the file to disk.
    pub fn sync(&mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Scratch;

    #[test]
    fn appends_to_existing_file() {
        let scratch = Scratch::new("sink");
        let path = scratch.join("sink");
        for text in ["a", "b"] {
            let mut sink = FileSink::open(&path).expect("it opens");
            sink.write_line(text.as_bytes()).expect("it can be written");
            sink.sync().expect("it can be synced");
        }
        assert_eq!(std::fs::read(&path).ok(), Some(b"a\nb\n".to_vec()));
    }
}
