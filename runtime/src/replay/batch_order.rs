//! `.evt` files whose BATCH offsets go back: what stands below a BATCH is read in the order of the offsets.
//!
//! ```text
//! file     BATCH 9 | a b | BATCH 0 | c | BATCH 4 | d
//! as read  BATCH 0 | c | BATCH 4 | d | BATCH 9 | a b
//! ```
//! The file is looked through before it is read. Memory grows with the number of BATCH lines, and only if the offsets go back.

use crate::chunks::ChunkCutter;
use memchr::memmem::Finder;
use memchr::{memchr, memrchr};
use rarog_dataflow::text::{TextEncoding, TextForm, TextFormat};
use rarog_lang::evt::{LineContent, content};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// No bytes.
const NOTHING: &[u8] = b"";

/// A BATCH with the lines below it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BatchBlock {
    /// ns; 0 above the first BATCH.
    offset: i64,
    /// Where it stands in the file.
    start: u64,
    end: u64,
    /// Where it stands in what is read.
    place: u64,
}

/// The blocks of a file in the order of their offsets.
#[derive(Debug)]
pub struct BatchOrder {
    blocks: Vec<BatchBlock>,
    /// Bytes of the file.
    length: u64,
    /// What its last line gets, which has no end.
    missing: &'static [u8],
}

impl BatchOrder {
    /// Of a file whose offsets go back; `None`: they do not, and the file is read as it is.
    pub fn of(file: &File) -> io::Result<Option<BatchOrder>> {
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
        let mut blocks = vec![BatchBlock { offset: 0, start: 0, end: 0, place: 0 }];
        let end = each_batch(file, |offset, start| {
            if let Some(before) = blocks.last_mut() {
                before.end = start;
            }
            blocks.push(BatchBlock { offset, start, end: start, place: 0 });
            ControlFlow::Continue(())
        })?;
        let Some(FileEnd { length, missing }) = end else { return Ok(None) };
        if let Some(last) = blocks.last_mut() {
            last.end = length;
        }
        blocks.sort_by_key(|block| block.offset);
        let mut place = 0;
        for block in &mut blocks {
            block.place = place;
            place += block.end - block.start + if block.end == length { missing.len() as u64 } else { 0 };
        }
        Ok(Some(BatchOrder { blocks, length, missing }))
    }

    /// Bytes of the file.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The block that has a byte of what is read.
    fn block(&self, at: u64) -> &BatchBlock {
        &self.blocks[self.blocks.partition_point(|block| block.place <= at).saturating_sub(1)]
    }

    /// Where a byte of what is read stands in the file.
    pub fn in_file(&self, at: u64) -> u64 {
        let block = self.block(at);
        (block.start + (at - block.place)).min(block.end)
    }
}

/// What stands behind the last BATCH of a file.
struct FileEnd {
    /// Bytes of the file.
    length: u64,
    /// What its last line lacks at its end.
    missing: &'static [u8],
}

/// Goes through the BATCH lines of a file as they will be read, with their offsets in ns and their places. `None`: it was told to
/// stop, or whoever reads the file will say why that cannot be done.
fn each_batch(mut file: &File, mut take: impl FnMut(i64, u64) -> ControlFlow<()>) -> io::Result<Option<FileEnd>> {
    file.seek(SeekFrom::Start(0))?;
    let mut cutter = ChunkCutter::new(Some(TextFormat::Evt), None, 0, None);
    let batch = Finder::new("BATCH");
    let mut spare = None;
    let mut missing = NOTHING;
    loop {
        let chunk = match cutter.cut(false, || spare.take()) {
            Ok(Some(chunk)) => chunk,
            Ok(None) => match cutter.read_from(&mut file) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => continue,
            },
            Err(_) => return Ok(None),
        };
        let text = &chunk.text;
        let mut places = chunk.places();
        let mut from = 0;
        while let Some(at) = batch.find(&text[from..]).map(|at| from + at) {
            // What stands before the first line may be a byte order mark, which is blank here, and stays where it is.
            let begin = || text.iter().take_while(|byte| **byte == b' ').count();
            let start = memrchr(b'\n', &text[..at]).map_or_else(begin, |before| before + 1);
            from = memchr(b'\n', &text[at..]).map_or(text.len(), |length| at + length);
            if let Ok(line) = std::str::from_utf8(&text[start..from])
                && let Some(LineContent::Batch(offset)) = content(line.trim())
                && take(offset, places.place(start as u64)).is_break()
            {
                return Ok(None);
            }
        }
        if let Some(last) = text.last() {
            missing = if *last == b'\n' { NOTHING } else { line_end(cutter.form()) };
        }
        if cutter.is_empty() {
            return Ok(Some(FileEnd { length: file.stream_position()?, missing }));
        }
        spare = Some(chunk.text);
    }
}

/// How lines end in a text.
fn line_end(form: Option<&TextForm>) -> &'static [u8] {
    match form.map(|form| form.encoding) {
        None => b"\n",
        Some(TextEncoding::Utf16Le) => b"\n\0",
        Some(TextEncoding::Utf16Be) => b"\0\n",
        // It has a form of its own because its lines end like this.
        Some(TextEncoding::Utf8 | TextEncoding::Windows1252 | TextEncoding::Ascii) => b"\r",
    }
}

/// A file that is read in this order.
#[derive(Debug)]
pub struct OrderedFile {
    file: File,
    order: Arc<BatchOrder>,
    /// The next byte of what is read.
    at: u64,
}

impl OrderedFile {
    /// Reads from a place of what is read on.
    pub fn new(file: File, order: Arc<BatchOrder>, at: u64) -> OrderedFile {
        OrderedFile { file, order, at }
    }
}

impl Read for OrderedFile {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let block = self.order.block(self.at);
        let from = block.start + (self.at - block.place);
        let count = if from < block.end {
            let wanted = usize::try_from(block.end - from).unwrap_or(usize::MAX).min(into.len());
            self.file.read_at(&mut into[..wanted], from)?
        } else {
            // Behind the last line of the file.
            let behind = usize::try_from(from - block.end).unwrap_or(usize::MAX);
            let missing = self.order.missing.get(behind..).filter(|_| block.end == self.order.length);
            missing.unwrap_or_default().read(into)?
        };
        self.at += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, text: impl AsRef<[u8]>) -> File {
        let path = std::env::temp_dir().join(format!("rarog-order-{}-{name}", std::process::id()));
        std::fs::write(&path, text).expect("the temporary folder takes files");
        let file = File::open(&path).expect("it is there");
        std::fs::remove_file(path).expect("it is there");
        file
    }

    #[test]
    fn files_in_order_are_read_as_they_are() {
        let long = format!("BATCH 5\n{}BATCH 1\n", "x".repeat(3 << 20));
        for text in ["", "A { }\nBATCH 5\nB { }\nBATCH 5\nBATCH 7", "BATCH x\n@9s A { }\n@1s A { }\n", &long] {
            assert!(BatchOrder::of(&file("same", text)).expect("it can be read").is_none(), "{text}");
        }
    }

    #[test]
    fn files_of_other_forms_keep_them() {
        let text = "BATCH 700\nÄ { }\nBATCH 0\nB { }\n\nBATCH 50\nC { }";
        let expected = "BATCH 0\nB { }\n\nBATCH 50\nC { }\nBATCH 700\nÄ { }\n";
        fn marked(text: &str, to: fn(u16) -> [u8; 2]) -> Vec<u8> {
            format!("\u{feff}{text}").encode_utf16().flat_map(to).collect()
        }
        let forms: [fn(&str) -> Vec<u8>; 3] = [
            |text| text.replace('\n', "\r").into_bytes(),
            |text| marked(text, u16::to_le_bytes),
            |text| marked(text, u16::to_be_bytes),
        ];
        for form in forms {
            let file = || file("form", form(text));
            let order = Arc::new(BatchOrder::of(&file()).expect("it can be read").expect("it goes back"));
            let mut read = Vec::new();
            OrderedFile::new(file(), order, 0).read_to_end(&mut read).expect("it can be read");
            assert_eq!(String::from_utf8_lossy(&read), String::from_utf8_lossy(&form(expected)));
        }
    }

    #[test]
    fn a_line_that_is_too_long_moves_no_block() {
        let long = "x".repeat(3 << 20);
        let text = format!("BATCH 9\n{long}\nA {{ }}\nBATCH 1\nB {{ }}\n");
        let order = Arc::new(BatchOrder::of(&file("long", &text)).expect("it can be read").expect("it goes back"));
        let mut read = String::new();
        OrderedFile::new(file("long", &text), order, 0).read_to_string(&mut read).expect("it can be read");
        assert!(read == format!("BATCH 1\nB {{ }}\nBATCH 9\n{long}\nA {{ }}\n"));
    }

    #[test]
    fn blocks_stand_by_their_offsets_and_know_their_places() {
        let text = "\u{feff}BATCH 7\nA { }\n  BATCH 0\nB { }\nC { }\nBATCH 7;\nD { }\nBATCH 3\nE { }";
        let expected = "\u{feff}  BATCH 0\nB { }\nC { }\nBATCH 3\nE { }\nBATCH 7\nA { }\nBATCH 7;\nD { }\n";
        let order = Arc::new(BatchOrder::of(&file("back", text)).expect("it can be read").expect("it goes back"));
        let read = |at: u64| {
            let mut read = Vec::new();
            let mut buffer = [0; 7];
            let mut ordered = OrderedFile::new(file("back", text), order.clone(), at);
            while let count @ 1.. = ordered.read(&mut buffer).expect("it can be read") {
                read.extend_from_slice(&buffer[..count]);
            }
            String::from_utf8(read).expect("blocks are cut between lines")
        };
        assert_eq!(read(0), expected);
        for part in ["BATCH 0", "C {", "BATCH 3", "E {", "BATCH 7", "D {"] {
            let at = expected.find(part).expect("it is in there");
            assert_eq!(read(at as u64), expected[at..]);
            assert!(text[order.in_file(at as u64) as usize..].starts_with(part), "{part}");
        }
    }
}
