//! Writes lines to standard output or standard error.
//!
//! Lines are buffered and never split. Invariant: the buffer is empty after [`ConsoleSink::flush`]. A closed reader
//! (`| head`) causes [`std::io::ErrorKind::BrokenPipe`].

use std::io::{self, Write};

/// The buffer size that triggers a write.
const BUFFER_BYTES: usize = 64 * 1024;

/// Standard output or standard error as a sink.
#[derive(Debug)]
pub struct ConsoleSink<W: Write = Console> {
    console: W,
    buffer: Vec<u8>,
}

/// One of the two standard streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Console {
    Stdout,
    Stderr,
}

impl Write for Console {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Console::Stdout => io::stdout().write(bytes),
            Console::Stderr => io::stderr().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Console::Stdout => io::stdout().flush(),
            Console::Stderr => io::stderr().flush(),
        }
    }
}

impl<W: Write> ConsoleSink<W> {
    /// Creates a sink on a standard stream or any other writer.
    pub fn new(console: W) -> Self {
        Self { console, buffer: Vec::new() }
    }

    /// Buffers one record and a newline.
    pub fn write_line(&mut self, record: &[u8]) -> io::Result<()> {
        self.write_terminated(record, b"\n")
    }

    pub(super) fn write_terminated(&mut self, record: &[u8], terminator: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(record);
        self.buffer.extend_from_slice(terminator);
        if self.buffer.len() >= BUFFER_BYTES {
            return self.flush();
        }
        Ok(())
    }

    /// Writes the buffer. On error, the unwritten part is discarded.
    pub fn flush(&mut self) -> io::Result<()> {
        let written = self.console.write_all(&self.buffer);
        self.buffer.clear();
        written?;
        self.console.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_complete_lines_in_order() {
        let mut sink = ConsoleSink::new(Vec::new());
        sink.write_line(b"a").expect("in-memory writes cannot fail");
        assert!(sink.console.is_empty());
        sink.write_line(&[b'x'; BUFFER_BYTES]).expect("in-memory writes cannot fail");
        sink.write_line(b"b").expect("in-memory writes cannot fail");
        sink.flush().expect("in-memory writes cannot fail");
        assert_eq!(sink.console.len(), BUFFER_BYTES + 5);
        assert!(sink.console.starts_with(b"a\nx") && sink.console.ends_with(b"x\nb\n"));
    }
}
