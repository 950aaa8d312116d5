//! Opens a file, a pipe or standard input, and reads it in blocks.

use crate::error::{OpenError, ReadError};
use crate::hooks::SourceHooks;
use crate::text::{ByteBlock, LineFormat, NextBlock, TextSource, TextUnit};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

/// The maximum size of a block.
const BLOCK_BYTES: usize = 256 * 1024;

/// A file or pipe. Its reads may block.
#[derive(Debug)]
pub struct BlockReader {
    file: File,
    path: PathBuf,
    /// `None` for a pipe, a terminal or a socket.
    length: Option<u64>,
    /// The offset of the next byte.
    offset: u64,
    buffer: Vec<u8>,
}

impl BlockReader {
    /// Opens a file, or standard input for `-`, and seeks to `offset`. Fails for a pipe unless `offset` is 0.
    pub fn open(path: &Path, offset: u64) -> io::Result<Self> {
        let is_stdin = path.as_os_str() == "-";
        // A file avoids the small buffer of `Stdin`.
        let mut file = if is_stdin { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(io::Error::new(io::ErrorKind::IsADirectory, "it is a directory, not a file"));
        }
        // Redirected standard input continues where the shell left it.
        if offset != 0 {
            if !metadata.is_file() {
                return Err(io::Error::new(io::ErrorKind::Unsupported, "cannot seek in a pipe"));
            }
            file.seek(SeekFrom::Start(offset))?;
        }
        let length = metadata.is_file().then_some(metadata.len());
        Ok(BlockReader { file, path: path.into(), length, offset, buffer: Vec::new() })
    }

    /// Returns the size of a regular file, or `None` for a pipe, a terminal or a socket.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    pub fn into_file(self) -> File {
        self.file
    }

    /// Waits for the next bytes.
    pub fn read_block(&mut self) -> io::Result<NextBlock> {
        self.buffer.resize(BLOCK_BYTES, 0);
        let count = loop {
            match self.file.read(&mut self.buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        // A merge holds a reader for each file, so only that of a pipe keeps its buffer.
        let mut bytes =
            if self.length.is_some() { std::mem::take(&mut self.buffer) } else { self.buffer[..count].into() };
        bytes.truncate(count);
        let block = ByteBlock { offset: self.offset, bytes };
        self.offset += count as u64;
        Ok(if count == 0 { NextBlock::End } else { NextBlock::Block(block) })
    }

    /// Reads it on a thread of its own.
    pub fn into_source(mut self, format: Option<LineFormat>, hooks: SourceHooks) -> io::Result<TextSource> {
        let unit = TextUnit::Bytes(format);
        let is_pipe = self.length.is_none();
        let read = move || self.read_block().map_err(|error| ReadError { path: self.path.clone(), error });
        if is_pipe { TextSource::of_pipe(unit, hooks, read) } else { TextSource::start(unit, hooks, read) }
    }
}

pub(crate) fn open_text(
    path: PathBuf,
    format: Option<LineFormat>,
    position: u64,
    hooks: SourceHooks,
) -> Result<TextSource, OpenError> {
    let format = format.or_else(|| LineFormat::of_path(&path));
    let reader = BlockReader::open(&path, position).map_err(|error| ReadError { path, error })?;
    reader.into_source(format, hooks).map_err(OpenError::Spawn)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::{Scratch, assert_fails};
    use std::io::Write;
    use std::os::fd::AsRawFd;
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    fn all(reader: &mut BlockReader) -> Vec<ByteBlock> {
        let next = || match reader.read_block().expect("it can be read") {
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
    fn pipe_wakes_its_reader_on_data_and_at_the_end() {
        let (input, mut output) = io::pipe().expect("a pipe");
        let reader = BlockReader::open(Path::new(&format!("/dev/fd/{}", input.as_raw_fd())), 0).expect("it opens");
        let (woken, wakes) = mpsc::channel();
        let hooks = SourceHooks { wake: Arc::new(move || _ = woken.send(())), ..SourceHooks::silent() };
        let mut source = reader.into_source(None, hooks).expect("a thread");
        assert!(source.is_live && source.take().is_none());
        output.write_all(b"a\nhalf").expect("the reader lives");
        wakes.recv_timeout(Duration::from_secs(60)).expect("the pipe has data");
        assert_eq!(source.take().map(|block| block.bytes), Some(b"a\nhalf".to_vec()));
        drop(output);
        wakes.recv_timeout(Duration::from_secs(60)).expect("the pipe has ended");
        assert!(source.take().is_none() && source.has_ended());
    }
}
