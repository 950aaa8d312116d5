//! Reads a file, a pipe or standard input in blocks.
//!
//! Regular files are read directly. Pipes and terminals can block, so a thread reads them. Buffered data is returned
//! after [`IDLE_TIMEOUT`] without input, or at the latest after [`MAX_DELAY`].

use crate::error::{OpenError, ReadError};
use crate::hooks::SourceHooks;
use crate::text::{ByteBlock, LineFormat, NextBlock, TextSource, TextUnit};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// Buffered data is returned after this long without input.
const IDLE_TIMEOUT: Duration = Duration::from_millis(2);
/// The maximum time that data is buffered while input keeps arriving.
const MAX_DELAY: Duration = Duration::from_millis(10);
/// Bytes per read of a pipe.
const PIPE_READ_BYTES: usize = 64 * 1024;
/// The maximum number of queued pipe reads.
const PIPE_QUEUE: usize = 4;

/// Reads a file or pipe in blocks.
#[derive(Debug)]
pub struct BlockReader {
    input: FileInput,
    /// Data received from a pipe but not yet returned.
    buffer: Vec<u8>,
    /// The offset of the next byte.
    offset: u64,
    ended: bool,
}

#[derive(Debug)]
enum FileInput {
    File(File),
    Pipe(Receiver<io::Result<Vec<u8>>>),
}

impl BlockReader {
    /// Opens a file, or standard input for `-`, and seeks to `offset`. Fails for a pipe unless `offset` is 0.
    pub fn open(path: &Path, offset: u64) -> io::Result<Self> {
        let is_stdin = path.as_os_str() == "-";
        let mut file = if is_stdin { standard_input()? } else { File::open(path)? };
        let kind = file.metadata()?.file_type();
        if kind.is_dir() {
            return Err(io::Error::new(io::ErrorKind::IsADirectory, "it is a directory, not a file"));
        }
        if !kind.is_file() {
            return Self::pipe(file, offset);
        }
        // Redirected standard input continues where the shell left it.
        if !is_stdin || offset != 0 {
            file.seek(SeekFrom::Start(offset))?;
        }
        Ok(Self::new(FileInput::File(file), offset))
    }

    /// Reads from a blocking reader on a dedicated thread.
    pub fn pipe(input: impl Read + Send + 'static, offset: u64) -> io::Result<Self> {
        if offset != 0 {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "cannot seek in a pipe"));
        }
        let (sender, receiver) = sync_channel(PIPE_QUEUE);
        // The thread is detached because a blocking read cannot be cancelled. It exits at EOF, or at the first read
        // after the receiver is dropped.
        thread::Builder::new().name("pipe-reader".into()).spawn(move || forward(input, &sender))?;
        Ok(Self::new(FileInput::Pipe(receiver), 0))
    }

    fn new(input: FileInput, offset: u64) -> Self {
        Self { input, buffer: Vec::new(), offset, ended: false }
    }

    /// Returns whether the input is a pipe, terminal or socket rather than a regular file.
    pub fn is_pipe(&self) -> bool {
        matches!(self.input, FileInput::Pipe(_))
    }

    /// Returns the next block. Waits up to `wait` for a pipe, or indefinitely if it is `None`.
    pub fn next(&mut self, wait: Option<Duration>) -> io::Result<NextBlock> {
        let deadline = wait.map(|wait| Instant::now() + wait);
        let bytes = match &mut self.input {
            FileInput::File(file) => {
                let mut bytes = vec![0; CHUNK_TARGET_BYTES];
                let count = read_uninterrupted(file, &mut bytes)?;
                bytes.truncate(count);
                bytes
            }
            FileInput::Pipe(_) => {
                if self.fill_buffer(deadline)? {
                    std::mem::take(&mut self.buffer)
                } else {
                    return Ok(NextBlock::Idle);
                }
            }
        };
        if bytes.is_empty() {
            return Ok(NextBlock::End);
        }
        let block = ByteBlock { offset: self.offset, bytes };
        self.offset += block.bytes.len() as u64;
        Ok(NextBlock::Block(block))
    }

    /// Buffers pipe input until a block is ready or the pipe ends. Returns `false` if nothing arrived by the deadline.
    fn fill_buffer(&mut self, deadline: Option<Instant>) -> io::Result<bool> {
        let FileInput::Pipe(receiver) = &self.input else { return Ok(true) };
        let mut oldest: Option<Instant> = None;
        while !self.ended && self.buffer.len() < CHUNK_TARGET_BYTES {
            let now = Instant::now();
            let until = match oldest {
                Some(oldest) => Some((now + IDLE_TIMEOUT).min(oldest + MAX_DELAY)),
                None => deadline,
            };
            let received = match until {
                Some(until) => receiver.recv_timeout(until.saturating_duration_since(now)),
                None => receiver.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            match received {
                Ok(bytes) => self.buffer.extend(bytes?),
                Err(RecvTimeoutError::Disconnected) => self.ended = true,
                Err(RecvTimeoutError::Timeout) => return Ok(!self.buffer.is_empty()),
            }
            oldest.get_or_insert_with(Instant::now);
        }
        Ok(true)
    }
}

/// Standard input without the standard library's small buffer.
fn standard_input() -> io::Result<File> {
    use std::os::fd::AsFd;
    Ok(File::from(io::stdin().as_fd().try_clone_to_owned()?))
}

fn read_uninterrupted(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match input.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

fn forward(mut input: impl Read, sender: &SyncSender<io::Result<Vec<u8>>>) {
    let mut buffer = vec![0; PIPE_READ_BYTES];
    loop {
        let read = read_uninterrupted(&mut input, &mut buffer);
        let last = matches!(read, Ok(0) | Err(_));
        let message = read.map(|count| buffer[..count].to_vec());
        if matches!(&message, Ok(bytes) if bytes.is_empty()) || sender.send(message).is_err() || last {
            return;
        }
    }
}

pub(crate) fn open_text(
    path: PathBuf,
    format: Option<LineFormat>,
    position: u64,
    hooks: SourceHooks,
) -> Result<TextSource, OpenError> {
    let format = format.or_else(|| LineFormat::of_path(&path));
    let mut reader = BlockReader::open(&path, position).map_err(|error| ReadError { path: path.clone(), error })?;
    let is_live = reader.is_pipe();
    let read = move || reader.next(None).map_err(|error| ReadError { path: path.clone(), error });
    let mut text = TextSource::start(TextUnit::Bytes(format), hooks, read).map_err(OpenError::Spawn)?;
    text.is_live = is_live;
    Ok(text)
}

/// The maximum size of a block, except for a single read from a pipe.
pub const CHUNK_TARGET_BYTES: usize = 256 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::{Scratch, assert_fails};
    use std::io::Write;

    fn all(reader: &mut BlockReader) -> Vec<ByteBlock> {
        let next = || match reader.next(None).expect("it can be read") {
            NextBlock::Block(block) => Some(block),
            NextBlock::End => None,
            NextBlock::Idle => panic!("a file is never quiet"),
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn reads_blocks_from_any_offset() {
        let text: String = (0..100_000).map(|n| format!("line {n}\n")).collect();
        let scratch = Scratch::new("reader");
        let file = scratch.file("pieces", text.as_bytes());
        for from in [0, 7, text.len() - 1, text.len()] {
            let blocks = all(&mut BlockReader::open(Path::new(&file), from as u64).expect("it opens"));
            let mut joined = Vec::new();
            for block in &blocks {
                assert_eq!(block.offset, (from + joined.len()) as u64);
                joined.extend_from_slice(&block.bytes);
            }
            assert_eq!(joined, &text.as_bytes()[from..]);
        }
    }

    #[test]
    fn empty_and_missing_files() {
        let scratch = Scratch::new("reader");
        let file = scratch.file("empty", b"");
        assert_eq!(all(&mut BlockReader::open(Path::new(&file), 0).expect("it opens")), []);
        assert_fails(BlockReader::open(Path::new("/nonexistent/x"), 0), "No such file");
        assert_fails(BlockReader::open(&scratch, 0), "it is a directory");
    }

    #[test]
    fn idle_pipe_returns_buffered_data() {
        let (input, mut output) = io::pipe().expect("a pipe");
        let mut reader = BlockReader::pipe(input, 0).expect("a thread");
        assert_eq!(reader.next(Some(Duration::ZERO)).ok(), Some(NextBlock::Idle));
        output.write_all(b"a\nhalf").expect("the reader lives");
        let block = ByteBlock { offset: 0, bytes: b"a\nhalf".to_vec() };
        assert_eq!(reader.next(None).ok(), Some(NextBlock::Block(block)));
        output.write_all(b"rest").expect("the reader lives");
        drop(output);
        let rest = ByteBlock { offset: 6, bytes: b"rest".to_vec() };
        assert_eq!(reader.next(None).ok(), Some(NextBlock::Block(rest)));
        assert_eq!(reader.next(None).ok(), Some(NextBlock::End));
    }
}
