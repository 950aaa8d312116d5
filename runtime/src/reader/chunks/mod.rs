//! Splits a file or pipe into chunks of whole records, in any supported format.
//!
//! ```text
//!             ┌─ lines in UTF-8 ─► Blocks ──────┐
//! bytes ─ head┤                                 ├─► TextChunk ─► decoder
//!             └─ CSV, UTF-16, … ─► TextCutter ──┘
//! ```
//! A columnar file is read by its cutter instead. The format is detected from the first bytes. A resumed run starts after them, so it takes the format from its
//! checkpoint.

mod blocks;
mod multiline;

use crate::reader::unpack::columnar::{ColumnarInput, ColumnarReader};
use crate::support::error::TextError;
use blocks::{Blocks, READ_BYTES};
use multiline::LineJoiner;
use rarog_connectors::text::LineFormat;
use rarog_dataflow::codec::{self, Codec};
use rarog_dataflow::decode::csv::WantedColumns;
use rarog_dataflow::decode::{Decoder, TEXT_CHUNK_BYTES, TextChunk, TextForm, TextSyntax, TopicReading};
use rarog_dataflow::encoding::TextEncoding;
use rarog_dataflow::text::{FormGuess, FrameCutter, TextCutter, TextFormat, guess};
use rarog_plan::codec::Framing;
use std::io::{self, Read};

/// The step by which format detection extends its sample.
const GUESS_BYTES: usize = 64 * 1024;
/// The maximum sample size for format detection, which is the maximum record size.
const GUESS_LIMIT_BYTES: usize = 1024 * 1024;

/// The maximum number of codec payloads per chunk.
const FRAMES: usize = 8192;

pub struct ChunkCutter {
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
    Columns(Box<ColumnarReader>),
}

impl ChunkCutter {
    /// Creates a cutter for a text read from `offset`, which must be a record boundary.
    ///
    /// `form` is required when resuming a text that is not UTF-8 lines; at offset 0 it is detected. `rows` cuts by
    /// record count instead of by size.
    pub fn new(format: Option<TextFormat>, rows: Option<usize>, offset: u64, form: Option<TextForm>) -> ChunkCutter {
        let cutter = match &form {
            _ if offset == 0 => FormCutter::Unknown(Vec::new(), 0),
            Some(form) => of_form(form, rows, offset),
            None => lines(format != Some(TextFormat::Evt), rows, offset),
        };
        ChunkCutter {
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
            ended: false,
        }
    }

    /// Makes it read a columnar file, if there is one, from the row `offset`. It then needs no bytes.
    pub fn with_columns(mut self, input: Option<ColumnarInput>, offset: u64) -> ChunkCutter {
        if let Some(input) = input {
            self.cutter = FormCutter::Columns(Box::new(ColumnarReader::new(input, offset)));
            self.form = None;
        }
        self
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
        Some(reader.position as f64 / reader.rows?.max(1) as f64)
    }

    /// Takes the columns that the program needs, and the codec with which it reads the text.
    pub fn for_reading(mut self, decoder: &Decoder, reading: &TopicReading) -> ChunkCutter {
        if let FormCutter::Columns(reader) = &mut self.cutter {
            let of_event = reader.event().map(|event| decoder.readings().of_event(event));
            reader.request = decoder.column_request(of_event.as_ref().unwrap_or(reading));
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
    pub fn with_chunk_bytes(self, chunk_bytes: usize) -> ChunkCutter {
        ChunkCutter { chunk_bytes, ..self }
    }

    /// Splits the text into payloads of a codec, unless its format is declared or it does not start like one.
    pub fn with_codec(self, codec: Option<&'static Codec>) -> ChunkCutter {
        let has_lines = codec.is_some_and(|codec| codec.info.framing == Framing::Lines);
        ChunkCutter { format: self.format.or(has_lines.then_some(TextFormat::Lines)), codec, ..self }
    }

    /// Takes the note on the detected format, and a warning if columns are missing. `reading` is `None` for a file that
    /// replaces all sources.
    pub fn notes(&mut self, name: &str, decoder: &Decoder, reading: Option<&TopicReading>) -> Vec<String> {
        let (notes, warnings) = self.take_notes(decoder, reading);
        let notes = notes.into_iter().map(|text| format!("{name}: {text}"));
        notes.chain(warnings.into_iter().map(|text| format!("warning: {name}: {text}"))).collect()
    }

    /// Like [`ChunkCutter::notes`], but returns the notes and the warnings without the file's name.
    pub fn take_notes(&mut self, decoder: &Decoder, reading: Option<&TopicReading>) -> (Vec<String>, Vec<String>) {
        if let FormCutter::Columns(reader) = &mut self.cutter {
            return (std::mem::take(&mut reader.notes), std::mem::take(&mut reader.warnings));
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

    /// Reads once and returns the number of bytes, which is 0 at the end of the input.
    pub fn read_from(&mut self, input: &mut impl Read) -> io::Result<usize> {
        let count = match &mut self.cutter {
            FormCutter::Lines(blocks, _) => {
                let count = input.read(blocks.room())?;
                blocks.filled(count)
            }
            FormCutter::Columns(_) => return Ok(0),
            FormCutter::Unknown(..) | FormCutter::Text(_) | FormCutter::Frames(_) => {
                let mut bytes = vec![0; READ_BYTES];
                let count = input.read(&mut bytes)?;
                self.push(&bytes[..count]);
                count
            }
        };
        if count == 0 {
            self.end();
        }
        Ok(count)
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

    /// Marks the end of the input.
    pub fn end(&mut self) {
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

    /// Notes that a live input has nothing more for now. Returns whether that completes a record.
    pub fn wait(&mut self) -> bool {
        self.joiner.as_mut().is_some_and(LineJoiner::wait)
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
            FormCutter::Columns(reader) => reader.position,
        }
    }

    /// Cuts the next chunk if enough input is buffered; the last chunk may be empty. With `quiet`, any complete records
    /// are enough. `spare` may supply a buffer for reuse.
    pub fn cut(
        &mut self,
        quiet: bool,
        spare: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Result<Option<TextChunk>, TextError> {
        let mut chunk = self.cut_records(quiet, spare)?;
        while self.verbatim == VerbatimLines::Yes
            && let is_complete = self.is_all_cut()
            && let Some(joiner) = &mut self.joiner
        {
            let has_lines = chunk.take().map(|lines| joiner.push(lines)).is_some();
            chunk = joiner.cut(is_complete);
            if chunk.is_some() || !has_lines {
                break;
            }
            chunk = self.cut_records(quiet, || None)?;
        }
        Ok(chunk)
    }

    fn cut_records(
        &mut self,
        quiet: bool,
        spare: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Result<Option<TextChunk>, TextError> {
        if let FormCutter::Unknown(head, examined) = &mut self.cutter {
            let head = std::mem::take(head);
            let examined = *examined;
            self.detect_format(head, examined)?;
        }
        let is_verbatim = self.verbatim == VerbatimLines::Yes;
        let chunk = match &mut self.cutter {
            FormCutter::Unknown(..) => None,
            FormCutter::Columns(reader) => {
                let batch = reader.next(self.max_records.min(self.rows.unwrap_or(usize::MAX)))?;
                self.ended = batch.is_none();
                let last = || TextChunk::lines(TextSyntax::JsonLines, Vec::new(), reader.position);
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

    /// Detects the format in fixed-size steps, so that the result does not depend on read sizes.
    fn detect_format(&mut self, mut head: Vec<u8>, mut examined: usize) -> Result<(), TextError> {
        let zeros = head.iter().take_while(|byte| **byte == 0).count();
        // UTF-16 can start with one NUL.
        if let Some(hole) = self.hole.as_mut().filter(|hole| zeros > 1 || **hole > 0) {
            head.drain(..zeros);
            *hole += zeros as u64;
        }
        let hole = self.hole.unwrap_or(0);
        let is_detected = self.verbatim == VerbatimLines::UnlessEvents;
        if is_detected {
            let Some(is_text) = is_plain_text(&head, self.ended) else {
                self.cutter = FormCutter::Unknown(head, examined);
                return Ok(());
            };
            self.verbatim = if is_text { VerbatimLines::Yes } else { VerbatimLines::No };
        }
        let is_verbatim = self.verbatim == VerbatimLines::Yes;
        let format = if is_verbatim { Some(TextFormat::Lines) } else { self.format };
        let framed = self.codec.filter(|codec| codec.info.framing == Framing::SelfDelimiting && self.format.is_none());
        let found = loop {
            if let Some(codec) = framed.filter(|_| FrameCutter::recognizes(&head)) {
                let form =
                    TextForm { encoding: TextEncoding::Utf8, syntax: TextSyntax::Frames(codec.info.name.into()) };
                break FormGuess::Form { form, begin: 0, taken: None, warning: None };
            }
            let length = head.len().min(examined + GUESS_BYTES);
            let is_whole = self.ended && length == head.len() || length >= GUESS_LIMIT_BYTES;
            match guess(&head[..length], is_whole, format, &self.columns) {
                FormGuess::Open if length == examined + GUESS_BYTES => examined = length,
                found => break found,
            }
        };
        let begin = match found {
            FormGuess::Refused(cause) => return Err(TextError::UnsupportedFormat(cause)),
            FormGuess::Open => {
                self.cutter = FormCutter::Unknown(head, examined);
                return Ok(());
            }
            FormGuess::Lines { json } => {
                self.cutter = lines(json, self.rows, hole);
                if is_detected && is_verbatim {
                    // A resumed run does not see the first line, so it needs a form.
                    self.form = Some(TextForm { encoding: TextEncoding::Utf8, syntax: TextSyntax::JsonLines });
                }
                0
            }
            FormGuess::Form { form, begin, taken, warning } => {
                self.cutter = of_form(&form, self.rows, hole + begin);
                self.form = Some(form);
                self.detection_note = taken;
                self.detection_warning = warning;
                begin as usize
            }
        };
        self.push(&head[begin..]);
        if self.ended {
            self.end();
        }
        Ok(())
    }
}

/// Returns whether a text starts with something other than a JSON event, or `None` if its first line is incomplete.
fn is_plain_text(head: &[u8], is_whole: bool) -> Option<bool> {
    const EVENT_KEYS: [&str; 5] = ["value", "event_type", "@topic", "@payload", "@payload_hex"];
    let head = head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(head).trim_ascii_start();
    let end = memchr::memchr(b'\n', head);
    let line = &head[..end.or((is_whole || head.len() >= GUESS_LIMIT_BYTES).then_some(head.len()))?];
    Some(match serde_json::from_slice::<serde_json::Value>(line) {
        Ok(serde_json::Value::Object(members)) => !EVENT_KEYS.iter().any(|key| members.contains_key(*key)),
        Ok(value) => !value.is_array(),
        // The start of a JSON document, or UTF-16.
        Err(error) => !error.is_eof() && !line.starts_with(b"[{") && !line.contains(&0),
    })
}

/// Converts a connector's declared format to the decoder's.
pub fn text_format(format: LineFormat) -> TextFormat {
    match format {
        LineFormat::Evt => TextFormat::Evt,
        LineFormat::Jsonl => TextFormat::Json,
        LineFormat::Csv => TextFormat::Csv,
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
