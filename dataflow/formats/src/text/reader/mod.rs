//! The one reader of files: `--input`, sources, tables and sessions all get their records from it.
//!
//! ```text
//!                      ┌─ lines in UTF-8 ─► Blocks ──────┐
//! supply ─► bytes ─ head┤                                 ├─► TextChunk ─► decoder
//!                      └─ CSV, UTF-16, … ─► TextCutter ──┘
//! ```
//! The format is detected from the first bytes. A resumed run starts after them, so it takes the format from its
//! checkpoint. A columnar file needs no bytes: it is read through [`ColumnarRows`].

mod blocks;
mod detection;
mod multiline;

use super::{FrameCutter, TextCutter, TextFormat};
use crate::codec::{self, Codec};
use crate::decode::csv::WantedColumns;
use crate::decode::{ColumnBatch, Decoder, TEXT_CHUNK_BYTES, TextChunk, TextForm, TextSyntax, TopicReading};
use crate::encoding::TextEncoding;
use blocks::{Blocks, READ_BYTES};
use multiline::LineJoiner;
use rarog_plan::codec::Framing;
use std::io::{self, ErrorKind, Read};

/// The maximum number of codec payloads per chunk.
const FRAMES: usize = 8192;

/// What the input of a [`FileReader`] has done when it was asked for bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// It has pushed some.
    Bytes,
    /// It has more, but not at hand.
    Pending,
    /// It has no more until its writer adds some.
    Idle,
    End,
}

/// The rows of a Parquet file, an Arrow file or a data frame.
pub trait ColumnarRows: Send + Sync {
    /// Restricts the columns to those that the program needs.
    fn select(&mut self, decoder: &Decoder, reading: &TopicReading);

    /// Returns up to `most` rows, or `None` at the end.
    fn next(&mut self, most: usize) -> io::Result<Option<ColumnBatch>>;

    /// Returns the number of the next row.
    fn position(&self) -> u64;

    /// Returns the number of rows, if the file states it and has been opened.
    fn count(&self) -> Option<u64>;

    /// Takes the notes and the warnings about its columns.
    fn take_notes(&mut self) -> (Vec<String>, Vec<String>);

    /// Frees the buffers until the next read.
    fn close(&mut self);
}

/// Turns the bytes of a file or pipe into chunks of whole records, in any supported format.
pub struct FileReader {
    /// A buffer that the next chunk may reuse.
    pub spare: Option<Vec<u8>>,
    cutter: FormCutter,
    /// The number of records per chunk. `None` cuts by size.
    rows: Option<usize>,
    /// The declared format.
    format: Option<TextFormat>,
    /// The detected form, unless it is UTF-8 lines.
    form: Option<TextForm>,
    /// A note on the detected format that has not been reported yet.
    detection_note: Option<String>,
    /// A warning about the detected format that has not been reported yet.
    detection_warning: Option<String>,
    verbatim: VerbatimLines,
    /// Set if a record can have several lines.
    joiner: Option<LineJoiner>,
    /// The number of NUL bytes skipped at the start, or `None` if they are content. A writer leaves them if it keeps its
    /// offset when its file is truncated.
    hole: Option<u64>,
    /// The columns expected in a CSV header.
    columns: WantedColumns,
    /// The codec whose payloads the text may consist of.
    codec: Option<&'static Codec>,
    /// The maximum number of records per chunk.
    max_records: usize,
    chunk_bytes: usize,
    /// Whether it asks for bytes only when it has no complete record.
    reads_lazily: bool,
    ended: bool,
}

/// Whether each line is the text of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VerbatimLines {
    No,
    Yes,
    /// The file replaces all sources, so its first line tells whether it holds text or JSON events.
    UnlessEvents,
}

enum FormCutter {
    /// The first bytes, and how many of them were examined inconclusively.
    Unknown(Vec<u8>, usize),
    Lines(Box<Blocks>, TextSyntax),
    Text(Box<TextCutter>),
    Frames(FrameCutter),
    Columns(Box<dyn ColumnarRows>),
}

impl FileReader {
    /// Creates a reader for a text read from `offset`, which must be a record boundary.
    ///
    /// `form` is required when resuming a text that is not UTF-8 lines; at offset 0 it is detected. `rows` cuts by
    /// record count instead of by size.
    pub fn new(format: Option<TextFormat>, rows: Option<usize>, offset: u64, form: Option<TextForm>) -> FileReader {
        let cutter = match &form {
            _ if offset == 0 => FormCutter::Unknown(Vec::new(), 0),
            Some(form) => of_form(form, rows, offset),
            None => lines(format != Some(TextFormat::Evt), rows, offset),
        };
        FileReader {
            spare: None,
            cutter,
            rows,
            format,
            form,
            detection_note: None,
            detection_warning: None,
            verbatim: VerbatimLines::No,
            joiner: None,
            hole: None,
            columns: WantedColumns::default(),
            codec: None,
            max_records: usize::MAX,
            chunk_bytes: TEXT_CHUNK_BYTES,
            reads_lazily: false,
            ended: false,
        }
    }

    /// Creates a reader for UTF-8 lines of JSON or `.evt`, which detects nothing.
    pub fn of_lines(syntax: TextSyntax) -> FileReader {
        let cutter = FormCutter::Lines(Box::new(Blocks::new(None)), syntax);
        FileReader { cutter, ..FileReader::new(None, None, 0, None) }
    }

    /// Makes it read a columnar file, if there is one. It then needs no bytes.
    pub fn with_columns(mut self, rows: Option<Box<dyn ColumnarRows>>) -> FileReader {
        if let Some(rows) = rows {
            self.cutter = FormCutter::Columns(rows);
            self.form = None;
        }
        self
    }

    /// Makes it return the records that it has instead of filling a chunk. A merge holds a reader for each file.
    pub fn lazy(self) -> FileReader {
        FileReader { reads_lazily: true, ..self }
    }

    pub fn is_columnar(&self) -> bool {
        matches!(self.cutter, FormCutter::Columns(_))
    }

    /// Frees the buffers of a columnar file until the next cut.
    pub fn close(&mut self) {
        if let FormCutter::Columns(reader) = &mut self.cutter {
            reader.close();
        }
    }

    /// Returns the share of a columnar file that has been cut, if that is known.
    pub fn share_of_rows(&self) -> Option<f64> {
        let FormCutter::Columns(reader) = &self.cutter else { return None };
        Some(reader.position() as f64 / reader.count()?.max(1) as f64)
    }

    /// Takes the columns that the program needs, and the codec with which it reads the text.
    pub fn for_reading(mut self, decoder: &Decoder, reading: &TopicReading) -> FileReader {
        if let FormCutter::Columns(reader) = &mut self.cutter {
            reader.select(decoder, reading);
            return self;
        }
        self.columns = decoder.readings().columns(reading);
        self.hole = (!reading.is_binary()).then_some(0);
        if decoder.readings().is_verbatim(reading) {
            self.joiner = decoder.readings().multiline(reading).and_then(LineJoiner::of);
            let is_resumed = !matches!(self.cutter, FormCutter::Unknown(..));
            self.verbatim = match (reading.replaces_sources(), self.format) {
                (false, _) => VerbatimLines::Yes,
                (true, None) if !is_resumed => VerbatimLines::UnlessEvents,
                (true, None) if self.form.as_ref().is_some_and(|form| form.syntax == TextSyntax::JsonLines) => {
                    VerbatimLines::Yes
                }
                (true, _) => VerbatimLines::No,
            };
        } else if reading.has_given_event() && reading.has_plain_lines() {
            self.format = self.format.or(Some(TextFormat::Lines));
        }
        self.with_codec(reading.stream_codec())
    }

    /// For a text whose chunks go to the dataflow as they are.
    pub fn with_chunk_bytes(self, chunk_bytes: usize) -> FileReader {
        FileReader { chunk_bytes, ..self }
    }

    /// Splits the text into payloads of a codec, unless its format is declared or it does not start like one.
    pub fn with_codec(self, codec: Option<&'static Codec>) -> FileReader {
        let has_lines = codec.is_some_and(|codec| codec.info.framing == Framing::Lines);
        FileReader { format: self.format.or(has_lines.then_some(TextFormat::Lines)), codec, ..self }
    }

    /// Fails if the format that has just been detected lacks a key or the event time. Call before taking the notes.
    pub fn require_columns(&self, decoder: &Decoder, reading: Option<&TopicReading>) -> io::Result<()> {
        let (Some(form), Some(_)) = (self.form(), &self.detection_note) else { return Ok(()) };
        decoder
            .require_columns(reading, &form.syntax)
            .map_err(|cause| io::Error::new(io::ErrorKind::InvalidData, cause))
    }

    /// Takes the note on the detected format, and a warning if columns are missing. `reading` is `None` for a file that
    /// replaces all sources.
    pub fn notes(&mut self, name: &str, decoder: &Decoder, reading: Option<&TopicReading>) -> Vec<String> {
        let (notes, warnings) = self.take_notes(decoder, reading);
        let notes = notes.into_iter().map(|text| format!("{name}: {text}"));
        notes.chain(warnings.into_iter().map(|text| format!("warning: {name}: {text}"))).collect()
    }

    /// Like [`FileReader::notes`], but returns the notes and the warnings without the file's name.
    pub fn take_notes(&mut self, decoder: &Decoder, reading: Option<&TopicReading>) -> (Vec<String>, Vec<String>) {
        if let FormCutter::Columns(reader) = &mut self.cutter {
            return reader.take_notes();
        }
        let Some(taken) = self.detection_note.take() else { return Default::default() };
        let missing = self.form().and_then(|form| decoder.missing_columns(reading, &form.syntax));
        (vec![taken], self.detection_warning.take().into_iter().chain(missing).collect())
    }

    /// Limits the number of records in the following chunks; `None` removes the limit.
    pub fn limit(&mut self, records: Option<usize>) {
        self.max_records = records.unwrap_or(usize::MAX);
    }

    /// Returns the detected form if the text is not UTF-8 lines. It is needed to resume from the current position.
    pub fn form(&self) -> Option<&TextForm> {
        self.form.as_ref()
    }

    /// Returns whether the text is known to be UTF-8 lines that do not depend on earlier ones.
    pub fn has_plain_lines(&self) -> bool {
        matches!(self.cutter, FormCutter::Lines(_, TextSyntax::JsonLines))
    }

    /// Takes the note on the detected format, if it is worth reporting.
    pub fn take_detection_note(&mut self) -> Option<String> {
        self.detection_note.take()
    }

    /// Returns the next chunk, or `None` if the input has ended or has no complete record for now. Calls `supply` for
    /// bytes until a chunk is full or the input pauses. The last chunk may be empty.
    pub fn next(
        &mut self,
        mut supply: impl FnMut(&mut FileReader) -> io::Result<Supply>,
    ) -> io::Result<Option<TextChunk>> {
        let mut quiet = self.reads_lazily;
        while !self.is_empty() {
            if let Some(chunk) = self.cut(quiet)? {
                return Ok(Some(chunk));
            }
            match supply(self)? {
                Supply::Bytes => quiet = self.reads_lazily,
                Supply::Pending | Supply::Idle if !quiet => quiet = true,
                Supply::Idle if self.joiner.as_mut().is_some_and(LineJoiner::wait) => {}
                Supply::Pending | Supply::Idle => break,
                Supply::End => self.end(),
            }
        }
        Ok(None)
    }

    /// Supplies bytes from a blocking reader, without copying lines.
    pub fn read_from(&mut self, input: &mut impl Read) -> io::Result<Supply> {
        let count = if let FormCutter::Lines(blocks, _) = &mut self.cutter {
            input.read(blocks.room()).map(|count| blocks.filled(count))
        } else {
            let mut bytes = vec![0; READ_BYTES];
            input.read(&mut bytes).inspect(|count| self.push(&bytes[..*count]))
        };
        match count {
            Ok(0) => Ok(Supply::End),
            Err(error) if error.kind() != ErrorKind::Interrupted => Err(error),
            _ => Ok(Supply::Bytes),
        }
    }

    /// Supplies the start of a text in memory, and removes it from `text`. Unlike [`FileReader::read_from`], it allocates
    /// little for a short text.
    pub fn take_from(&mut self, text: &mut &[u8]) -> Supply {
        let (bytes, rest) = text.split_at(text.len().min(READ_BYTES));
        self.push(bytes);
        *text = rest;
        if rest.is_empty() { Supply::End } else { Supply::Bytes }
    }

    /// Adds bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        match &mut self.cutter {
            FormCutter::Unknown(head, _) => head.extend_from_slice(bytes),
            FormCutter::Lines(blocks, _) => _ = blocks.push(bytes),
            FormCutter::Text(cutter) => cutter.push(bytes),
            FormCutter::Frames(cutter) => cutter.push(bytes),
            FormCutter::Columns(_) => {}
        }
    }

    fn end(&mut self) {
        self.ended = true;
        match &mut self.cutter {
            FormCutter::Unknown(..) | FormCutter::Columns(_) => {}
            FormCutter::Lines(blocks, _) => blocks.end(),
            FormCutter::Text(cutter) => cutter.end(),
            FormCutter::Frames(cutter) => cutter.end(),
        }
    }

    /// Returns whether the input has ended and all of it has been cut.
    pub fn is_empty(&self) -> bool {
        self.is_all_cut() && !self.holds_lines()
    }

    /// Returns whether it has the first lines of a record.
    pub fn holds_lines(&self) -> bool {
        self.joiner.as_ref().is_some_and(|joiner| joiner.position().is_some())
    }

    fn is_all_cut(&self) -> bool {
        match &self.cutter {
            FormCutter::Unknown(..) => false,
            FormCutter::Lines(blocks, _) => blocks.is_empty(),
            FormCutter::Text(cutter) => cutter.is_empty(),
            FormCutter::Frames(cutter) => cutter.is_empty(),
            FormCutter::Columns(_) => self.ended,
        }
    }

    /// Returns the offset of the next chunk.
    pub fn position(&self) -> u64 {
        if let Some(position) = self.joiner.as_ref().and_then(LineJoiner::position) {
            return position;
        }
        match &self.cutter {
            FormCutter::Unknown(..) => 0,
            FormCutter::Lines(blocks, _) => blocks.position(),
            FormCutter::Text(cutter) => cutter.position(),
            FormCutter::Frames(cutter) => cutter.position(),
            FormCutter::Columns(reader) => reader.position(),
        }
    }

    /// Cuts the next chunk if enough input is buffered. With `quiet`, any complete records are enough.
    fn cut(&mut self, quiet: bool) -> io::Result<Option<TextChunk>> {
        let mut chunk = self.cut_records(quiet)?;
        while self.verbatim == VerbatimLines::Yes
            && let is_complete = self.is_all_cut()
            && let Some(joiner) = &mut self.joiner
        {
            let has_lines = chunk.take().map(|lines| joiner.push(lines)).is_some();
            chunk = joiner.cut(is_complete);
            if chunk.is_some() || !has_lines {
                break;
            }
            chunk = self.cut_records(quiet)?;
        }
        Ok(chunk)
    }

    fn cut_records(&mut self, quiet: bool) -> io::Result<Option<TextChunk>> {
        if let FormCutter::Unknown(head, examined) = &mut self.cutter {
            let head = std::mem::take(head);
            let examined = *examined;
            self.detect_format(head, examined)?;
        }
        let is_verbatim = self.verbatim == VerbatimLines::Yes;
        let spare = || self.spare.take();
        let chunk = match &mut self.cutter {
            FormCutter::Unknown(..) => None,
            FormCutter::Columns(reader) => {
                let batch = reader.next(self.max_records.min(self.rows.unwrap_or(usize::MAX)))?;
                self.ended = batch.is_none();
                let last = || TextChunk::lines(TextSyntax::JsonLines, Vec::new(), reader.position());
                Some(batch.map_or_else(last, TextChunk::of_columns))
            }
            FormCutter::Frames(cutter) => cutter.cut(self.max_records.min(self.rows.unwrap_or(FRAMES))),
            FormCutter::Text(cutter) => {
                cutter.limit(self.max_records);
                cutter.chunk_bytes = self.chunk_bytes;
                cutter.cut(quiet, spare)
            }
            FormCutter::Lines(blocks, syntax) => {
                blocks.limit(self.max_records);
                blocks.chunk_bytes = self.chunk_bytes;
                let offset = blocks.position();
                blocks.cut(quiet, spare).map(|mut text| {
                    if offset == 0 && !is_verbatim {
                        blank_bom(&mut text);
                    }
                    TextChunk { end_offset: blocks.position(), ..TextChunk::lines(syntax.clone(), text, offset) }
                })
            }
        };
        Ok(chunk.map(|chunk| match chunk.syntax {
            TextSyntax::JsonLines if is_verbatim => TextChunk { syntax: TextSyntax::Verbatim, ..chunk },
            _ => chunk,
        }))
    }
}

fn of_form(form: &TextForm, rows: Option<usize>, offset: u64) -> FormCutter {
    match &form.syntax {
        TextSyntax::Frames(name) => FormCutter::Frames(FrameCutter::new(codec::named(name), offset)),
        TextSyntax::JsonLines if form.encoding == TextEncoding::Utf8 => lines(true, rows, offset),
        _ => FormCutter::Text(Box::new(TextCutter::new(form, offset, rows))),
    }
}

fn lines(json: bool, rows: Option<usize>, offset: u64) -> FormCutter {
    let syntax = if json { TextSyntax::JsonLines } else { TextSyntax::Evt };
    FormCutter::Lines(Box::new(Blocks::new(rows).starting_at(offset)), syntax)
}

/// Replaces a leading BOM with spaces, which keeps it out of the first record and preserves offsets.
fn blank_bom(lines: &mut [u8]) {
    const BOM: &[u8] = "\u{feff}".as_bytes();
    if lines.starts_with(BOM) {
        lines[..BOM.len()].fill(b' ');
    }
}
