//! Reads an `.evt` text with out-of-order BATCH blocks in offset order.
//!
//! ```text
//! file     BATCH 9 | a b | BATCH 0 | c | BATCH 4 | d
//! as read  BATCH 0 | c | BATCH 4 | d | BATCH 9 | a b
//! ```
//! The text is scanned first. If the offsets are out of order, memory use grows with the number of BATCH lines.

use super::{FileReader, TextFormat};
use crate::decode::{DecodedChunk, TextForm};
use crate::encoding::TextEncoding;
use memchr::memmem::Finder;
use memchr::{memchr, memrchr};
use rarog_plan::evt::{LineContent, content};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::ControlFlow;
use std::sync::Arc;

const EMPTY: &[u8] = b"";

/// A BATCH with the lines below it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BatchBlock {
    /// The time offset in ns, or 0 before the first BATCH.
    offset: i64,
    /// The byte position in the file.
    start: u64,
    end: u64,
    /// The byte position in the reordered stream.
    ordered_start: u64,
}

/// The blocks of a file in the order of their offsets.
#[derive(Debug)]
pub struct BatchOrder {
    blocks: Vec<BatchBlock>,
    /// The file size in bytes.
    length: u64,
    /// The terminator to append if the last line has none.
    missing: &'static [u8],
}

impl BatchOrder {
    /// Scans a file. Returns `None` if it needs no reordering.
    pub fn of(file: &mut (impl Read + Seek)) -> io::Result<Option<BatchOrder>> {
        let mut last = 0;
        let is_sorted = each_batch(file, |offset, _| {
            if offset >= std::mem::replace(&mut last, offset) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if is_sorted.is_some() {
            return Ok(None);
        }
        let mut blocks = vec![BatchBlock { offset: 0, start: 0, end: 0, ordered_start: 0 }];
        let end = each_batch(file, |offset, start| {
            if let Some(before) = blocks.last_mut() {
                before.end = start;
            }
            blocks.push(BatchBlock { offset, start, end: start, ordered_start: 0 });
            ControlFlow::Continue(())
        })?;
        let Some(FileEnd { length, missing }) = end else { return Ok(None) };
        if let Some(last) = blocks.last_mut() {
            last.end = length;
        }
        blocks.sort_by_key(|block| block.offset);
        let mut place = 0;
        for block in &mut blocks {
            block.ordered_start = place;
            place += block.end - block.start + if block.end == length { missing.len() as u64 } else { 0 };
        }
        Ok(Some(BatchOrder { blocks, length, missing }))
    }

    /// Returns the file size in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the block that contains byte `at` of the reordered stream.
    fn block(&self, at: u64) -> &BatchBlock {
        &self.blocks[self.blocks.partition_point(|block| block.ordered_start <= at).saturating_sub(1)]
    }

    /// Makes the dead letters and remarks of a chunk point into the file, instead of into the reordered stream.
    pub fn restore_positions(&self, decoded: &mut DecodedChunk) {
        let dead = decoded.dead.iter_mut().map(|dead| &mut dead.position);
        for position in dead.chain(decoded.remarks.iter_mut().map(|remark| &mut remark.position)).flatten() {
            *position = self.in_file(*position);
        }
    }

    /// Maps a position in the reordered stream to a file position.
    fn in_file(&self, at: u64) -> u64 {
        let block = self.block(at);
        (block.start + (at - block.ordered_start)).min(block.end)
    }
}

/// The result of scanning a file to its end.
struct FileEnd {
    /// The file size in bytes.
    length: u64,
    /// The terminator to append if the last line has none.
    missing: &'static [u8],
}

/// Calls `take` with the offset in ns and the byte position of each BATCH line. Returns `None` if `take` breaks or the
/// file is malformed, which the reader reports later.
fn each_batch(
    file: &mut (impl Read + Seek),
    mut take: impl FnMut(i64, u64) -> ControlFlow<()>,
) -> io::Result<Option<FileEnd>> {
    file.rewind()?;
    let mut reader = FileReader::new(Some(TextFormat::Evt), None, 0, None);
    let batch = Finder::new("BATCH");
    let mut missing = EMPTY;
    loop {
        let chunk = match reader.next(|reader| reader.read_from(file)) {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return Ok(Some(FileEnd { length: file.stream_position()?, missing })),
            Err(error) if error.kind() == ErrorKind::InvalidData => return Ok(None),
            Err(error) => return Err(error),
        };
        let text = &chunk.text;
        let mut places = chunk.offset_mapper();
        let mut from = 0;
        while let Some(at) = batch.find(&text[from..]).map(|at| from + at) {
            // A leading byte order mark appears as spaces here, and must stay at the start of the file.
            let begin = || text.iter().take_while(|byte| **byte == b' ').count();
            let start = memrchr(b'\n', &text[..at]).map_or_else(begin, |before| before + 1);
            from = memchr(b'\n', &text[at..]).map_or(text.len(), |length| at + length);
            if let Ok(line) = std::str::from_utf8(&text[start..from])
                && let Some(LineContent::Batch(offset)) = content(line.trim())
                && take(offset, places.original_offset(start as u64)).is_break()
            {
                return Ok(None);
            }
        }
        if let Some(last) = text.last() {
            missing = if *last == b'\n' { EMPTY } else { line_end(reader.form()) };
        }
        reader.spare = Some(chunk.text);
    }
}

/// Returns the encoded line terminator.
fn line_end(form: Option<&TextForm>) -> &'static [u8] {
    match form.map(|form| form.encoding) {
        None => b"\n",
        Some(TextEncoding::Utf16Le) => b"\n\0",
        Some(TextEncoding::Utf16Be) => b"\0\n",
        // These encodings have a `TextForm` only because of CR line endings.
        Some(TextEncoding::Utf8 | TextEncoding::Windows1252 | TextEncoding::Ascii) => b"\r",
    }
}

/// Reads a text in batch order.
#[derive(Debug)]
pub struct OrderedText<R> {
    file: R,
    order: Arc<BatchOrder>,
    /// The position in the reordered stream.
    at: u64,
}

impl<R> OrderedText<R> {
    /// Starts reading at position `at` of the reordered stream.
    pub fn new(file: R, order: Arc<BatchOrder>, at: u64) -> OrderedText<R> {
        OrderedText { file, order, at }
    }
}

impl<R: Read + Seek> Read for OrderedText<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let block = self.order.block(self.at);
        let from = block.start + (self.at - block.ordered_start);
        let count = if from < block.end {
            let wanted = usize::try_from(block.end - from).unwrap_or(usize::MAX).min(into.len());
            self.file.seek(SeekFrom::Start(from))?;
            self.file.read(&mut into[..wanted])?
        } else {
            // Past the last line of the file.
            let past_end = usize::try_from(from - block.end).unwrap_or(usize::MAX);
            let missing = self.order.missing.get(past_end..).filter(|_| block.end == self.order.length);
            missing.unwrap_or_default().read(into)?
        };
        self.at += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    fn file(text: impl AsRef<[u8]>) -> Cursor<Vec<u8>> {
        Cursor::new(text.as_ref().into())
    }

    #[test]
    fn sorted_files_are_not_reordered() {
        let long = format!("BATCH 5\n{}BATCH 1\n", "x".repeat(3 << 20));
        for text in ["", "A { }\nBATCH 5\nB { }\nBATCH 5\nBATCH 7", "BATCH x\n@9s A { }\n@1s A { }\n", &long] {
            assert!(BatchOrder::of(&mut file(text)).expect("the read succeeds").is_none(), "{text}");
        }
    }

    #[test]
    fn preserves_encoding_and_line_endings() {
        let text = "BATCH 700\nÄ { }\nBATCH 0\nB { }\n\nBATCH 50\nC { }";
        let expected = "BATCH 0\nB { }\n\nBATCH 50\nC { }\nBATCH 700\nÄ { }\n";
        fn with_bom(text: &str, to: fn(u16) -> [u8; 2]) -> Vec<u8> {
            format!("\u{feff}{text}").encode_utf16().flat_map(to).collect()
        }
        let forms: [fn(&str) -> Vec<u8>; 3] = [
            |text| text.replace('\n', "\r").into_bytes(),
            |text| with_bom(text, u16::to_le_bytes),
            |text| with_bom(text, u16::to_be_bytes),
        ];
        for form in forms {
            let file = || file(form(text));
            let order =
                Arc::new(BatchOrder::of(&mut file()).expect("the read succeeds").expect("the file is out of order"));
            let mut read = Vec::new();
            OrderedText::new(file(), order, 0).read_to_end(&mut read).expect("the read succeeds");
            assert_eq!(String::from_utf8_lossy(&read), String::from_utf8_lossy(&form(expected)));
        }
    }

    #[test]
    fn oversized_line_does_not_shift_blocks() {
        let long = "x".repeat(3 << 20);
        let text = format!("BATCH 9\n{long}\nA {{ }}\nBATCH 1\nB {{ }}\n");
        let order =
            Arc::new(BatchOrder::of(&mut file(&text)).expect("the read succeeds").expect("the file is out of order"));
        let mut read = String::new();
        OrderedText::new(file(&text), order, 0).read_to_string(&mut read).expect("the read succeeds");
        assert!(read == format!("BATCH 1\nB {{ }}\nBATCH 9\n{long}\nA {{ }}\n"));
    }

    #[test]
    fn sorts_blocks_and_maps_positions() {
        let text = "\u{feff}BATCH 7\nA { }\n  BATCH 0\nB { }\nC { }\nBATCH 7;\nD { }\nBATCH 3\nE { }";
        let expected = "\u{feff}  BATCH 0\nB { }\nC { }\nBATCH 3\nE { }\nBATCH 7\nA { }\nBATCH 7;\nD { }\n";
        let order =
            Arc::new(BatchOrder::of(&mut file(text)).expect("the read succeeds").expect("the file is out of order"));
        let read = |at: u64| {
            let mut read = Vec::new();
            let mut buffer = [0; 7];
            let mut ordered = OrderedText::new(file(text), order.clone(), at);
            while let count @ 1.. = ordered.read(&mut buffer).expect("the read succeeds") {
                read.extend_from_slice(&buffer[..count]);
            }
            String::from_utf8(read).expect("blocks are cut between lines")
        };
        assert_eq!(read(0), expected);
        for part in ["BATCH 0", "C {", "BATCH 3", "E {", "BATCH 7", "D {"] {
            let at = expected.find(part).expect("the substring is present");
            assert_eq!(read(at as u64), expected[at..]);
            assert!(text[order.in_file(at as u64) as usize..].starts_with(part), "{part}");
        }
    }
}
