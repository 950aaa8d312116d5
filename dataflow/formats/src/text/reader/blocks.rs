//! Splits a byte stream into chunks of whole lines.
//!
//! Pure: input arrives through [`Blocks::room`] and [`Blocks::filled`], or [`Blocks::push`], and [`Blocks::cut`]
//! returns chunks. An oversized line is truncated to one byte over the message limit, so that the decoder rejects it.
//! It ends its chunk, so that offsets within a chunk match the input.

use crate::decode::TEXT_CHUNK_BYTES;
use rarog_columns::limits::message_bytes;
use std::collections::VecDeque;

/// The minimum buffer space for a read.
pub const READ_BYTES: usize = 64 * 1024;

#[derive(Debug)]
pub struct Blocks {
    /// The number of lines per chunk. `None` cuts by size.
    rows: Option<usize>,
    /// The maximum number of lines per chunk.
    max_lines: usize,
    pub chunk_bytes: usize,
    buffer: Vec<u8>,
    /// The start of the unconsumed part of the buffer.
    start: usize,
    filled: usize,
    /// The bytes dropped from the last line, if it is oversized.
    skipped: Option<u64>,
    gaps: VecDeque<Gap>,
    /// The input offset of the next chunk.
    position: u64,
    ended: bool,
}

/// The bytes dropped from an oversized line.
#[derive(Debug)]
struct Gap {
    /// The end of the line, relative to `start`.
    end: usize,
    skipped: u64,
}

impl Blocks {
    /// Creates a splitter that cuts every `rows` lines, or by size.
    pub fn new(rows: Option<usize>) -> Blocks {
        let rows = rows.map(|rows| rows.max(1));
        Blocks {
            rows,
            max_lines: usize::MAX,
            chunk_bytes: TEXT_CHUNK_BYTES,
            buffer: Vec::new(),
            start: 0,
            filled: 0,
            skipped: None,
            gaps: VecDeque::new(),
            position: 0,
            ended: false,
        }
    }

    /// Sets the offset at which the input starts.
    pub fn starting_at(self, offset: u64) -> Blocks {
        Blocks { position: offset, ..self }
    }

    /// Limits the number of lines in the following chunks.
    pub fn limit(&mut self, lines: usize) {
        self.max_lines = lines.max(1);
    }

    fn compact(&mut self) {
        if self.start > 0 && self.start * 2 >= self.filled {
            self.buffer.copy_within(self.start..self.filled, 0);
            (self.start, self.filled) = (0, self.filled - self.start);
        }
    }

    /// Returns the buffer space to read into.
    pub fn room(&mut self) -> &mut [u8] {
        self.compact();
        let wanted = self.filled + READ_BYTES;
        if self.buffer.len() < wanted {
            self.buffer.resize(wanted.max(self.chunk_bytes + READ_BYTES), 0);
        }
        &mut self.buffer[self.filled..]
    }

    /// Records that `count` bytes were read into the buffer, and returns `count`.
    pub fn filled(&mut self, count: usize) -> usize {
        let from = self.filled;
        self.filled += count;
        if let Some(before) = self.skipped {
            let fresh = &self.buffer[from..self.filled];
            let line_end = memchr::memchr(b'\n', fresh);
            let rest = line_end.unwrap_or(fresh.len());
            self.buffer.copy_within(from + rest..self.filled, from);
            self.filled -= rest;
            self.skipped = Some(before + rest as u64);
            if line_end.is_some() {
                let skipped = self.skipped.take().unwrap_or_default();
                self.gaps.push_back(Gap { end: from + 1 - self.start, skipped });
            }
        }
        let line = memchr::memrchr(b'\n', &self.buffer[self.start..self.filled]);
        let line = line.map_or(self.start, |at| self.start + at + 1);
        if let Some(over @ 1..) = (self.filled - line).checked_sub(message_bytes() + 1) {
            self.filled -= over;
            self.skipped = Some(over as u64);
        }
        count
    }

    /// Returns the input offset of the next chunk.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Appends bytes and returns their count. The buffer grows only as needed, because a merge holds one for each file.
    pub fn push(&mut self, bytes: &[u8]) -> usize {
        for part in bytes.chunks(READ_BYTES) {
            self.compact();
            self.buffer.truncate(self.filled);
            self.buffer.extend_from_slice(part);
            self.filled(part.len());
        }
        bytes.len()
    }

    /// Marks the end of the input.
    pub fn end(&mut self) {
        self.ended = true;
    }

    /// Returns whether the input has ended and is fully consumed.
    pub fn is_empty(&self) -> bool {
        self.ended && self.start == self.filled
    }

    /// Takes the number of bytes dropped from the chunk that ends at `end`.
    fn take_skipped(&mut self, end: usize) -> u64 {
        let ends_at_gap = self.gaps.front().is_some_and(|gap| gap.end == end);
        let gap = if ends_at_gap { self.gaps.pop_front() } else { None };
        for gap in &mut self.gaps {
            gap.end -= end;
        }
        let at_end = if self.ended && self.start + end == self.filled { self.skipped.take() } else { None };
        gap.map_or(0, |gap| gap.skipped) + at_end.unwrap_or_default()
    }

    /// Cuts the next chunk if enough input is buffered; the last chunk may be empty. With `quiet`, any complete lines
    /// are enough. `spare` may supply a buffer for reuse.
    pub fn cut(&mut self, quiet: bool, spare: impl FnOnce() -> Option<Vec<u8>>) -> Option<Vec<u8>> {
        let bytes = &self.buffer[self.start..self.filled];
        let nth_line_end = |lines: usize| memchr::memchr_iter(b'\n', bytes).nth(lines - 1);
        let full = if self.max_lines == usize::MAX { None } else { nth_line_end(self.max_lines) };
        let end = match self.rows {
            _ if full.is_some() => full,
            Some(rows) => nth_line_end(rows),
            None if quiet || self.ended || bytes.len() >= self.chunk_bytes => memchr::memrchr(b'\n', bytes),
            None => None,
        };
        let end = match end {
            // Bytes after the last newline also form a line.
            _ if self.ended && full.is_none() && (self.rows.is_none() || end.is_none()) => Some(bytes.len()),
            end => end.map(|at| at + 1),
        };
        let end = match self.gaps.front() {
            Some(gap) => end.map_or(gap.end, |end| end.min(gap.end)),
            None => end?,
        };
        self.position += end as u64 + self.take_skipped(end);
        if self.rows.is_some() || full.is_some() {
            let lines = self.buffer[self.start..self.start + end].to_vec();
            self.start += end;
            return Some(lines);
        }
        let mut next = spare().unwrap_or_default();
        let rest = self.filled - self.start - end;
        if next.len() < rest {
            next.resize(rest, 0);
        }
        next[..rest].copy_from_slice(&self.buffer[self.start + end..self.filled]);
        let mut lines = std::mem::replace(&mut self.buffer, next);
        lines.truncate(self.start + end);
        lines.drain(..self.start);
        (self.start, self.filled) = (0, rest);
        Some(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits an input that arrives in reads of `read` bytes.
    fn chunks(input: &[u8], rows: Option<usize>, read: usize) -> Vec<Vec<u8>> {
        let mut blocks = Blocks::new(rows);
        let mut chunks = Vec::new();
        let mut reads = input.chunks(read);
        loop {
            if let Some(chunk) = blocks.cut(false, || None) {
                chunks.push(chunk);
                if blocks.is_empty() {
                    return chunks;
                }
                continue;
            }
            match reads.next() {
                Some(bytes) => _ = blocks.push(bytes),
                None => blocks.end(),
            }
        }
    }

    fn lines(count: usize) -> Vec<u8> {
        (0..count)
            .flat_map(|line| format!("{{\"line\":{line},\"x\":\"{}\"}}\n", "y".repeat(line % 90)).into_bytes())
            .collect()
    }

    #[test]
    fn splits_losslessly_at_line_boundaries() {
        let mut input = lines(20_000);
        for end in ["", "no line end"] {
            input.extend_from_slice(end.as_bytes());
            for read in [777, READ_BYTES, 3 * READ_BYTES] {
                let chunks = chunks(&input, None, read);
                assert!(chunks.len() > 2 && chunks.iter().all(|chunk| chunk.len() < 2 * TEXT_CHUNK_BYTES));
                assert!(chunks[..chunks.len() - 1].iter().all(|chunk| chunk.ends_with(b"\n")));
                assert_eq!(chunks.concat(), input);
            }
        }
    }

    #[test]
    fn rows_are_counted_exactly() {
        let input = lines(23);
        for (rows, expected) in [(1, 23), (7, 4), (23, 1), (4096, 1)] {
            let counts: Vec<usize> = chunks(&input, Some(rows), 100)
                .iter()
                .map(|chunk| memchr::memchr_iter(b'\n', chunk).count())
                .filter(|count| *count > 0)
                .collect();
            assert_eq!(counts.len(), expected);
            assert!(counts[..expected - 1].iter().all(|count| *count == rows));
        }
        assert_eq!(chunks(b"", Some(1), 1), [b""]);
        assert_eq!(chunks(b"", None, 1), [b""]);
        assert_eq!(chunks(b"a\nb", Some(1), 1), [&b"a\n"[..], b"b"]);
    }

    #[test]
    fn line_limit_is_adjustable() {
        for rows in [None, Some(5)] {
            let mut blocks = Blocks::new(rows);
            blocks.push(&lines(12));
            blocks.end();
            let mut cut = |most: usize| {
                blocks.limit(most);
                memchr::memchr_iter(b'\n', &blocks.cut(false, || None).expect("all is there")).count()
            };
            assert_eq!([cut(1), cut(3), cut(usize::MAX)], [1, 3, rows.unwrap_or(8)]);
        }
    }

    #[test]
    fn oversized_lines_are_truncated() {
        for long in [message_bytes(), message_bytes() + 1, message_bytes() + 2, 3 * message_bytes()] {
            let input = [b"a\n", &vec![b'x'; long][..], b"\nb\n"].concat();
            for (input, rest) in [(&input[..], &b"b\n"[..]), (&input[..input.len() - 3], b"")] {
                for rows in [None, Some(1)] {
                    let chunks = chunks(input, rows, 100_000).concat();
                    let lines: Vec<&[u8]> = chunks.split_inclusive(|byte| *byte == b'\n').collect();
                    assert_eq!((lines[0], lines.get(2).copied().unwrap_or_default()), (&b"a\n"[..], rest));
                    let kept = lines[1].strip_suffix(b"\n").unwrap_or(lines[1]);
                    assert!(kept.iter().all(|byte| *byte == b'x') && kept.len() <= message_bytes() + READ_BYTES);
                    assert_eq!(kept.len() > message_bytes(), long > message_bytes());
                }
            }
        }
    }

    #[test]
    fn positions_match_input_offsets() {
        let long = vec![b'x'; 2 * message_bytes()];
        let input = [&lines(9000)[..], &long, b"\n", &lines(9000), &long, &long, b"\nlast"].concat();
        let mut blocks = Blocks::new(None);
        let mut reads = input.chunks(50_000);
        let mut seen = 0;
        while !blocks.is_empty() {
            let position = blocks.position() as usize;
            if let Some(chunk) = blocks.cut(false, || None) {
                let is_long = chunk.len() > message_bytes() && chunk.ends_with(b"x\n");
                let same = if is_long { chunk.len() - 1 } else { chunk.len() };
                assert!(chunk[..same] == input[position..position + same], "{position}");
                seen += 1;
            } else {
                match reads.next() {
                    Some(bytes) => _ = blocks.push(bytes),
                    None => blocks.end(),
                }
            }
        }
        assert!(seen > 6);
    }

    #[test]
    fn idle_pipe_flushes_complete_lines() {
        let mut blocks = Blocks::new(None);
        blocks.push(b"a\nb\nc");
        assert_eq!(blocks.cut(false, || None), None);
        assert_eq!(blocks.cut(true, || None).as_deref(), Some(&b"a\nb\n"[..]));
        assert_eq!(blocks.cut(true, || None), None);
        blocks.push(b"c\n");
        assert_eq!(blocks.cut(true, || None).as_deref(), Some(&b"cc\n"[..]));
    }
}
