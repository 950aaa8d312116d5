//! Text sources with positions. A thread reads a file, standard input or a generator into a short queue.
//!
//! Invariant: bytes are delivered once and in order, and each block carries its start and end positions.

use crate::client_id::fingerprint_of_bytes;
use crate::error::ReadError;
use crate::hooks::{ConnectionState, SourceHooks};
use crate::reconnect::StateCell;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, sync_channel};
use std::time::Duration;
use std::{io, thread};

/// The maximum number of queued blocks.
const BLOCK_QUEUE: usize = 2;
/// The same for a pipe, whose blocks are small.
const PIPE_QUEUE: usize = 16;

/// The declared format of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineFormat {
    Evt,
    /// JSON lines or a JSON document.
    Jsonl,
    Csv,
}

impl LineFormat {
    /// Infers the format from a file extension, or from the one before that of a compression.
    pub fn of_path(path: &Path) -> Option<LineFormat> {
        match &*path.extension()?.to_str()?.to_ascii_lowercase() {
            "gz" | "zst" => LineFormat::of_path(Path::new(path.file_stem()?)),
            "evt" => Some(LineFormat::Evt),
            "json" | "jsonl" | "ndjson" => Some(LineFormat::Jsonl),
            "csv" | "tsv" | "tab" => Some(LineFormat::Csv),
            _ => None,
        }
    }
}

/// The unit of a text source's positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextUnit {
    /// Bytes, in blocks that may end mid-record; holds the declared format.
    Bytes(Option<LineFormat>),
    /// JSON lines, in blocks of whole lines.
    Lines,
}

/// A block read from a text source.
#[derive(Debug, PartialEq, Eq)]
pub struct TextBlock {
    pub bytes: Vec<u8>,
    /// The position of the start of the block.
    pub offset: u64,
    /// The position after the block.
    pub end: u64,
}

/// Checksums of the rows that a query has returned, which identify a position in its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRows {
    /// One for each of the last rows.
    last: VecDeque<u32>,
    /// Covers all rows, in their order. `None` if the first ones are unknown, as after a position of 0.4.0.
    pub(crate) checksum: Option<u64>,
}

impl LastRows {
    const COUNT: usize = 8;
    const ROW_BYTES: usize = 4096;

    /// Starts at a byte of the result.
    pub fn from_offset(offset: u64) -> LastRows {
        LastRows { last: VecDeque::new(), checksum: (offset == 0).then_some(0) }
    }

    /// Moves past whole lines.
    pub fn advance(&mut self, lines: &[u8]) {
        for row in lines.split(|byte| *byte == b'\n').filter(|row| !row.is_empty()) {
            let fingerprint = fingerprint_of_bytes(&row[..row.len().min(Self::ROW_BYTES)]);
            self.checksum =
                self.checksum.map(|sum| (sum.rotate_left(5) ^ fingerprint).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            if self.last.len() >= Self::COUNT {
                self.last.pop_front();
            }
            self.last.push_back(fingerprint as u32);
        }
    }

    /// Compares as many of the last rows as both have.
    pub(crate) fn ends_like(&self, other: &LastRows) -> bool {
        self.last.iter().rev().zip(other.last.iter().rev()).all(|(own, other)| own == other)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }
}

/// A text that is read on a dedicated thread.
pub struct TextSource {
    queue: Mutex<Receiver<NextBlock>>,
    pub unit: TextUnit,
    /// Whether the text is written while it is read, as through a pipe, so that its records have an arrival time.
    pub is_live: bool,
    /// Whether its records may have another order when it is opened again.
    pub is_unordered: bool,
    /// Set for a query.
    pub(crate) connection: Option<Arc<StateCell>>,
    ended: bool,
}

impl TextSource {
    /// Spawns a thread that calls `read` for each block.
    pub(crate) fn start(
        unit: TextUnit,
        hooks: SourceHooks,
        read: impl FnMut() -> Result<NextBlock, ReadError> + Send + 'static,
    ) -> io::Result<TextSource> {
        TextSource::spawn(unit, BLOCK_QUEUE, hooks, read)
    }

    /// Like [`TextSource::start`], for a text that is written while it is read.
    pub(crate) fn of_pipe(
        unit: TextUnit,
        hooks: SourceHooks,
        read: impl FnMut() -> Result<NextBlock, ReadError> + Send + 'static,
    ) -> io::Result<TextSource> {
        Ok(TextSource { is_live: true, ..TextSource::spawn(unit, PIPE_QUEUE, hooks, read)? })
    }

    fn spawn(
        unit: TextUnit,
        queued_blocks: usize,
        hooks: SourceHooks,
        mut read: impl FnMut() -> Result<NextBlock, ReadError> + Send + 'static,
    ) -> io::Result<TextSource> {
        let (sender, receiver) = sync_channel(queued_blocks);
        let run = move || {
            loop {
                let next = read().unwrap_or_else(|error| {
                    (hooks.failed)(error);
                    NextBlock::End
                });
                let is_last = next == NextBlock::End;
                let is_done = sender.send(next).is_err() || is_last;
                (hooks.wake)();
                if is_done {
                    return;
                }
            }
        };
        // The thread is detached because a blocking read cannot be cancelled. It exits at EOF or when the receiver is
        // dropped.
        thread::Builder::new().name("text".into()).spawn(run)?;
        Ok(TextSource {
            queue: Mutex::new(receiver),
            unit,
            is_live: false,
            is_unordered: false,
            connection: None,
            ended: false,
        })
    }

    /// Returns the state of the connection, if it reads a query.
    pub fn connection(&self) -> Option<ConnectionState> {
        Some(self.connection.as_ref()?.get())
    }

    /// Takes the next block without blocking.
    pub fn take(&mut self) -> Option<TextBlock> {
        let mut next = Ok(NextBlock::Idle);
        while next == Ok(NextBlock::Idle) {
            next = self.queue.lock().try_recv();
        }
        self.block(next)
    }

    /// Takes the next block, waiting up to `timeout` for it.
    pub fn wait(&mut self, timeout: Duration) -> Option<TextBlock> {
        let next = self.queue.lock().recv_timeout(timeout);
        self.block(next.map_err(|error| match error {
            RecvTimeoutError::Timeout => TryRecvError::Empty,
            RecvTimeoutError::Disconnected => TryRecvError::Disconnected,
        }))
    }

    fn block(&mut self, next: Result<NextBlock, TryRecvError>) -> Option<TextBlock> {
        match next {
            Ok(NextBlock::Block(block)) => {
                let length = match self.unit {
                    TextUnit::Lines => block.bytes.iter().filter(|byte| **byte == b'\n').count(),
                    TextUnit::Bytes(_) => block.bytes.len(),
                };
                let end = block.offset + length as u64;
                Some(TextBlock { bytes: block.bytes, offset: block.offset, end })
            }
            Ok(NextBlock::Idle) | Err(TryRecvError::Empty) => None,
            Ok(NextBlock::End) | Err(TryRecvError::Disconnected) => {
                self.ended = true;
                None
            }
        }
    }

    /// Returns whether all blocks have been taken.
    pub fn has_ended(&self) -> bool {
        self.ended
    }
}

/// A block of bytes read from a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ByteBlock {
    /// The offset of the first byte in the source.
    pub offset: u64,
    pub bytes: Vec<u8>,
}

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextBlock {
    Block(ByteBlock),
    /// There is no data for now.
    Idle,
    End,
}
