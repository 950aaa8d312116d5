//! Decodes chunks into rows for the plan's inputs, and dead letters.

use super::columnar::ColumnBatch;
use super::counts::UndeclaredNames;
use super::csv::{CsvChunk, CsvLayout, CsvRows};
use super::error::DecodeError;
use super::event_time::Remark;
use super::lines::{each_line, line_spans};
use super::messages::{IncomingMessage, IndexedMessage, RecordBuffer, TypedEnds, each_record};
use super::notes::{DecodeNotes, DecodedClocks};
use super::paths::Paths;
use super::reading::{FormReading, TopicReading, TopicReadings};
use super::recorded::{RecordedLines, TranslatedRecord, with_path};
use super::row_builder::{ChunkRows, DefaultTime, RowBuilder};
use super::scan::Scanner;
use super::shared::shared;
use super::tables::InputTables;
use super::text_lines::{LinesChunk, append_lines, plain_text};
use super::time_carry::TimeCarry;
use super::timed::{common_event, common_syntax, has_mixed_events};
use super::translation::{Translation, record_spans, translate, verbatim_spans};
use super::typed::TypedChunk;
use super::{CHUNK_BYTES, evt};
use crate::codec::DecodedPayload;
use crate::decode::{DeadRecord, DecodedChunk, RecordRemark, RecordSource, TextChunk, TextSyntax, chunk_bytes};
use crate::reason::Reason;
use parking_lot::Mutex;
use rarog_columns::batch::whole::RecordText;
use rarog_columns::batch::{Chunk, phase};
use rarog_plan::plan::{MessageFormat, Plan};
use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

/// The source of event times for records that have none of their own.
#[derive(Clone, Copy)]
pub(super) struct ChunkTimes<'c> {
    pub default_time: DefaultTime,
    pub carry: Option<&'c TimeCarry>,
}

/// The input that a translation was made from.
struct OriginalText<'t> {
    bytes: &'t [u8],
    invalid: &'t InvalidUtf8,
    /// The origin of each record, if the chunk is mixed.
    sources: &'t [RecordSource],
}

/// Records in another format than JSON.
struct SpannedRecords<'t> {
    original: &'t [u8],
    /// The same without invalid UTF-8.
    text: &'t Arc<str>,
    spans: &'t [(usize, usize)],
    typed: Arc<dyn RecordText>,
}

/// Decodes chunks for the inputs of a plan.
pub struct Decoder {
    pub(super) tables: InputTables,
    readings: Arc<TopicReadings>,
    /// The decoding rules for a file that replaces all sources.
    all_lines: TopicReading,
    /// One pool per record terminator, because templates learned with one are invalid with the other.
    lines: ScannerPool,
    messages: ScannerPool,
    chunk_bytes: usize,
    undeclared: UndeclaredNames,
    /// Whether a live run reads only files that end, which `--sort` requires.
    has_finite_files: bool,
}

/// Idle scanners, shared by the decoding threads.
#[derive(Default)]
struct ScannerPool(Mutex<Vec<PooledScanner>>);

/// Scanner state that is reused across chunks.
#[derive(Default)]
struct PooledScanner {
    scanner: Scanner,
    /// Rows to expect, by input.
    expected: Vec<usize>,
}

impl ScannerPool {
    fn take(&self, inputs: usize) -> PooledScanner {
        let mut kept = self.0.lock().pop().unwrap_or_default();
        kept.expected.resize(inputs, 0);
        kept
    }

    fn put(&self, kept: PooledScanner) {
        self.0.lock().push(kept);
    }
}

/// A rejected line or message.
#[derive(Debug)]
pub(super) struct InvalidRecord {
    /// The index of the line or message in the chunk.
    pub index: usize,
    /// The half-open byte range.
    pub span: (usize, usize),
    pub decode_error: Box<DecodeError>,
}

impl InvalidRecord {
    pub fn new(index: usize, span: (usize, usize), reason: Reason, detail: impl Into<String>) -> InvalidRecord {
        InvalidRecord { index, span, decode_error: Box::new(DecodeError::new(reason, detail)) }
    }

    /// Reports invalid UTF-8 in the error detail. `invalid` holds the original bytes in that case.
    fn with_utf8_error(mut self, invalid: Option<&Vec<u8>>) -> InvalidRecord {
        let error = invalid.and_then(|raw| std::str::from_utf8(raw).err());
        if let (Reason::BadJson, Some(error)) = (self.decode_error.reason, error) {
            self.decode_error.detail = format!("not UTF-8: invalid byte at position {}", error.valid_up_to() + 1);
        }
        self
    }

    /// `invalid` holds the original bytes if they are not UTF-8.
    fn into_dead(self, chunk: u64, text: &[u8], invalid: Option<&Vec<u8>>) -> DeadRecord {
        let raw = invalid.map_or(text, Vec::as_slice);
        let InvalidRecord { index, span, decode_error } = self.with_utf8_error(invalid);
        DeadRecord {
            reason: decode_error.reason.name(),
            chunk,
            index: index as u64,
            position: Some(span.0 as u64),
            stream: None,
            detail: decode_error.detail,
            raw: raw.to_vec(),
            retry: None,
        }
    }
}

/// The original bytes of lines or messages with invalid UTF-8, by start offset.
pub(super) type InvalidUtf8 = HashMap<usize, Vec<u8>>;

/// Converts bytes to a string. Lines or messages with invalid UTF-8 are returned separately. In the string, their
/// non-ASCII bytes are replaced by control characters, so that they fail to parse.
pub(super) fn utf8(bytes: &[u8], parts: impl FnOnce(&[u8]) -> Vec<(usize, usize)>) -> (Arc<str>, InvalidUtf8) {
    if let Ok(text) = simdutf8::basic::from_utf8(bytes) {
        return (shared(text), InvalidUtf8::new());
    }
    let mut bytes = bytes.to_vec();
    let mut invalid = InvalidUtf8::new();
    for (start, end) in parts(&bytes) {
        let part = &mut bytes[start..end];
        if std::str::from_utf8(part).is_err() {
            invalid.insert(start, part.to_vec());
            for byte in part.iter_mut().filter(|byte| !byte.is_ascii()) {
                *byte = 1;
            }
        }
    }
    (String::from_utf8(bytes).expect("all parts are UTF-8 now").into(), invalid)
}

/// A decoded chunk of messages.
pub struct DecodedMessages {
    pub chunk: DecodedChunk,
    /// For each record, the index of the message that it came from.
    pub messages: Vec<u32>,
}

impl DecodedMessages {
    /// Returns the chunk of a text. `line` has the line of each message.
    fn of_lines(mut self, line: impl Fn(u32) -> u32) -> DecodedChunk {
        self.chunk.notes.lines = Some(self.messages.into_iter().map(line).collect());
        self.chunk
    }
}

impl Decoder {
    /// Creates a decoder for the inputs of a plan.
    pub fn new(plan: &Plan) -> Decoder {
        let readings = TopicReadings::new(plan);
        Decoder {
            tables: InputTables::new(plan),
            all_lines: readings.of_lines(None),
            readings: Arc::new(readings),
            lines: ScannerPool::default(),
            messages: ScannerPool::default(),
            chunk_bytes: chunk_bytes(plan),
            undeclared: UndeclaredNames::of(plan),
            has_finite_files: !plan.follows_files()
                && plan.subscriptions.iter().all(|of| of.table.is_some() || of.file_path(&plan.connectors).is_some()),
        }
    }

    /// The size at which text is best cut into chunks.
    pub fn chunk_bytes(&self) -> usize {
        self.chunk_bytes
    }

    /// Sets the event type of the file that replaces all sources.
    pub fn with_input_event(self, event: Option<&str>) -> Decoder {
        let Some(event) = event else { return self };
        Decoder { all_lines: self.readings.of_event_file(event), ..self }
    }

    /// Returns the rules for the file that replaces all sources.
    pub fn input_reading(&self) -> &TopicReading {
        &self.all_lines
    }

    /// Sets the path of the file that replaces all sources, for programs that read fields from paths.
    pub fn with_input_path(mut self, path: &str) -> Decoder {
        if self.all_lines.reads_paths() {
            self.all_lines = self.all_lines.of_file(&path.into());
        }
        self
    }

    /// Returns the decoding rules for each topic.
    pub fn readings(&self) -> &Arc<TopicReadings> {
        &self.readings
    }

    /// Decodes JSON lines from a file that replaces all sources; see [`Decoder::lines_of`].
    ///
    /// # Panics
    /// If the input is larger than [`CHUNK_BYTES`].
    pub fn lines(&self, chunk: Chunk, bytes: &[u8], carry: &TimeCarry) -> DecodedChunk {
        self.lines_of(&self.all_lines, chunk, bytes, carry)
    }

    /// Decodes JSON lines. The last line may lack a terminator. `chunk` is complete except for its clocks, and `carry`
    /// supplies the time of the preceding record.
    ///
    /// # Panics
    /// If the input is larger than [`CHUNK_BYTES`].
    pub fn lines_of(&self, reading: &TopicReading, chunk: Chunk, bytes: &[u8], carry: &TimeCarry) -> DecodedChunk {
        assert!(bytes.len() <= CHUNK_BYTES, "a chunk's spans have 31 bits");
        let (text, invalid) = utf8(bytes, line_spans);
        let seq = chunk.seq;
        let dead = |refused: InvalidRecord| {
            let (start, end) = refused.span;
            refused.into_dead(seq, &text.as_bytes()[start..end], invalid.get(&start))
        };
        let times = ChunkTimes::of(carry);
        let chunk = match self.objects(chunk, reading, &text, |_| None, times, dead) {
            Ok(decoded) => return decoded,
            Err(chunk) => *chunk,
        };
        let spans = line_spans(bytes);
        let lines = spans.iter().map(|(start, end)| &bytes[*start..*end]);
        let recorded = RecordedLines::new(lines, |_| None, reading, &self.readings);
        let messages: Vec<_> = recorded.messages().map(|(line, message)| (line, message, None)).collect();
        let dead = |refused: InvalidRecord, part: Option<Vec<u8>>| {
            let span = spans[refused.index];
            let raw = part.unwrap_or_else(|| bytes[span.0..span.1].to_vec());
            InvalidRecord { span, ..refused }.into_dead(seq, &raw, None)
        };
        self.split_and_decode(chunk, &messages, times, dead).of_lines(|line| line)
    }

    /// Decodes `.evt` lines from a file that replaces all sources; see [`Decoder::evt_of`].
    ///
    /// # Panics
    /// If the input is larger than [`CHUNK_BYTES`].
    pub fn evt(&self, chunk: Chunk, bytes: &[u8], batch: i64) -> DecodedChunk {
        self.evt_of(&self.all_lines, chunk, bytes, batch, None)
    }

    /// Decodes `.evt` lines. `batch` is the offset in ns of the last BATCH line before this chunk.
    ///
    /// # Panics
    /// If the input is larger than [`CHUNK_BYTES`].
    pub fn evt_of(
        &self,
        reading: &TopicReading,
        chunk: Chunk,
        bytes: &[u8],
        batch: i64,
        carry: Option<&TimeCarry>,
    ) -> DecodedChunk {
        assert!(bytes.len() <= CHUNK_BYTES / 8, "a chunk's spans have 31 bits, and JSON takes more room");
        let (original, invalid) = utf8(bytes, line_spans);
        let translation =
            evt::translate(&original, batch, |start| invalid.contains_key(&start), |event| self.declares_data(event));
        self.translated(
            reading,
            chunk,
            OriginalText { bytes: original.as_bytes(), invalid: &invalid, sources: &[] },
            translation,
            ChunkTimes { default_time: DefaultTime::At(carry.map_or(0, |carry| carry.evt_time)), carry },
        )
    }

    /// Decodes records from a text file that replaces all sources; see [`Decoder::text_of`].
    ///
    /// # Panics
    /// If the input is larger than [`CHUNK_BYTES`] / 8.
    pub fn text(&self, chunk: Chunk, part: &TextChunk, batch: i64, carry: &TimeCarry) -> DecodedChunk {
        self.text_of(&self.all_lines, chunk, part, batch, carry)
    }

    /// Decodes records in any text format. Dead letters carry their offset in the original input. `batch` and `carry`
    /// are as in [`Decoder::evt_of`] and [`Decoder::lines_of`].
    ///
    /// # Panics
    /// If the input is larger than [`CHUNK_BYTES`] / 8.
    pub fn text_of(
        &self,
        reading: &TopicReading,
        chunk: Chunk,
        part: &TextChunk,
        batch: i64,
        carry: &TimeCarry,
    ) -> DecodedChunk {
        let of_event = common_event(sources_of(part)).map(|event| self.readings.of_event_file(event));
        let reading = of_event.as_ref().unwrap_or(reading);
        let columns = reading.as_plain_json().and_then(|form| match &part.syntax {
            TextSyntax::Columns(batch) => Some((form, batch.clone())),
            TextSyntax::Mixed(sources) if !has_mixed_events(sources) => Some((form, ColumnBatch::gather(sources)?)),
            _ => None,
        });
        let mut decoded = match columns {
            Some((form, columns)) => self.columns(form, chunk, columns, carry),
            None => self.records(reading, chunk, &part.as_text(), batch, carry),
        };
        let dead = decoded.dead.iter_mut().map(|dead| (dead.index, &mut dead.position, &mut dead.detail));
        let remarks = decoded.remarks.iter_mut().map(|remark| (remark.index, &mut remark.position, &mut remark.text));
        let mut originals = part.offset_mapper();
        for (index, position, text) in dead.chain(remarks) {
            let (file, syntax) = match &part.syntax {
                TextSyntax::Mixed(sources) => {
                    let source = &sources[index as usize];
                    *position = Some(source.position);
                    (source.file.path(), &source.file.syntax)
                }
                TextSyntax::Columns(batch) => {
                    *position = Some(batch.first_row + index);
                    (None, &part.syntax)
                }
                syntax => {
                    *position = position.map(|at| originals.original_offset(at));
                    (None, syntax)
                }
            };
            if let Some(row) = position.take_if(|_| matches!(syntax, TextSyntax::Columns(_))) {
                *text = format!("row {}: {text}", row + 1);
            }
            if let Some(file) = file {
                *text = format!("in {file}: {text}");
            }
        }
        self.check_order(reading, &mut decoded);
        decoded
    }

    fn columns(&self, reading: &FormReading, chunk: Chunk, batch: Arc<ColumnBatch>, carry: &TimeCarry) -> DecodedChunk {
        let PooledScanner { mut scanner, expected } = self.lines.take(self.tables.inputs.len());
        let text = batch.text();
        let mut builder = RowBuilder::of_chunk(&self.tables, text, &expected, ChunkTimes::of(carry), &chunk);
        if reading.is_from_source {
            builder.set_reading(reading);
        }
        let refused = batch.append_all(&mut scanner.typed, reading.untyped, |_, _| {}, &mut builder);
        carry_time(&mut builder);
        let seq = chunk.seq;
        let dead = |refused: InvalidRecord| {
            let json = batch.json_line(refused.index);
            refused.into_dead(seq, json.as_bytes(), None)
        };
        let place = |row: usize| dead(InvalidRecord::new(row, (row, row), Reason::BadEventTime, ""));
        let dead_letters = refused.into_iter().map(dead).collect();
        let source = ChunkSource { text, typed: Some(batch.clone()) };
        finish_chunk(chunk, builder, &place, source, dead_letters, scanner, &self.lines)
    }

    /// Decodes records that are not columnar. Positions are relative to the chunk.
    fn records(
        &self,
        reading: &TopicReading,
        chunk: Chunk,
        part: &TextChunk,
        batch: i64,
        carry: &TimeCarry,
    ) -> DecodedChunk {
        let times = ChunkTimes::of(carry);
        let common = match &part.syntax {
            TextSyntax::Mixed(sources) if !has_mixed_events(sources) => common_syntax(sources.iter()),
            _ => None,
        };
        let syntax = match common {
            Some(common @ (TextSyntax::JsonLines | TextSyntax::Csv(_))) if reading.as_plain_json().is_some() => common,
            Some(common @ TextSyntax::Verbatim) => common,
            _ => &part.syntax,
        };
        match syntax {
            TextSyntax::JsonLines => self.lines_of(reading, chunk, &part.text, carry),
            TextSyntax::Evt => self.evt_of(reading, chunk, &part.text, batch, Some(carry)),
            TextSyntax::Frames(_) => self.frames(reading, chunk, part, times),
            _ => {
                assert!(part.text.len() <= CHUNK_BYTES / 8, "a chunk's spans have 31 bits, and JSON takes more room");
                if let (TextSyntax::Verbatim, Some(form)) = (syntax, reading.as_plain_text())
                    && let spans = verbatim_spans(part)
                    && let Some(text) = plain_text(&part.text, &spans)
                {
                    return self.text_lines(form, chunk, part, &shared(text), &spans, carry);
                }
                match reading.as_plain_json().and_then(|form| Some((form, self.csv_rows(syntax)?))) {
                    Some((form, rows)) => self.csv(form, chunk, part, rows, carry),
                    None => {
                        let (translation, invalid) = self.translation(part);
                        let original = OriginalText { bytes: &part.text, invalid: &invalid, sources: sources_of(part) };
                        self.translated(reading, chunk, original, translation, times)
                    }
                }
            }
        }
    }

    /// Warns if the records of a text are in descending time order.
    fn check_order(&self, reading: &TopicReading, decoded: &mut DecodedChunk) {
        // A live text arrives a few records at a time, which say nothing about its order.
        let is_sortable = self.has_finite_files || decoded.chunk.now.is_none();
        let remedy = if is_sortable { "run with --sort, or sort the file" } else { "send them oldest first" };
        let rows = decoded.inputs.iter().zip(&self.tables.inputs).filter(|(_, table)| table.needs_time);
        for (times, table) in rows.filter_map(|(rows, table)| Some((&rows.as_ref()?.time, table))) {
            let steps = |order| times.array_windows().filter(|[time, next]| next.cmp(time) == order).count();
            // Disorder alone has about as many steps in each direction, and lagging keys explain a few more.
            let explained = || 2 * steps(Ordering::Greater) + if table.has_own_clocks || !is_sortable { 16 } else { 0 };
            let is_descending = times.last() < times.first() && steps(Ordering::Less) > explained();
            // Without its overlap with a history, a chunk may have only the records that were out of order.
            if is_descending && decoded.chunk.history.is_none() && !reading.0.iter().all(|form| form.has_table) {
                self.tables.advice.add(format!(
                    "the {} events are ordered newest first, so most of them are late; {remedy}",
                    table.event
                ));
                decoded.advice.extend(self.tables.advice.take());
            }
        }
    }

    fn frames(&self, reading: &TopicReading, chunk: Chunk, part: &TextChunk, times: ChunkTimes<'_>) -> DecodedChunk {
        let seq = chunk.seq;
        let spans = record_spans(&part.text, &part.ends, &part.syntax);
        let payload = |index: usize| &part.text[spans[index].0..spans[index].1];
        let messages = (0..spans.len()).map(|index| (index, IncomingMessage::new(payload(index), reading), None));
        let dead = |refused: InvalidRecord, raw: Option<Vec<u8>>| {
            let span = spans[refused.index];
            let whole = payload(refused.index);
            InvalidRecord { span, ..refused }.into_dead(seq, raw.as_deref().unwrap_or(whole), None)
        };
        self.split_and_decode(chunk, &messages.collect::<Vec<_>>(), times, dead).of_lines(|line| line)
    }

    pub(super) fn csv_rows(&self, syntax: &TextSyntax) -> Option<CsvRows> {
        let TextSyntax::Csv(layout) = self.fitted(syntax) else { return None };
        CsvRows::new(layout, &self.tables)
    }

    fn csv(
        &self,
        reading: &FormReading,
        chunk: Chunk,
        part: &TextChunk,
        mut rows: CsvRows,
        carry: &TimeCarry,
    ) -> DecodedChunk {
        let spans = record_spans(&part.text, &part.ends, &part.syntax);
        let (text, invalid) = utf8(&part.text, |_| spans.clone());
        let typed = Arc::new(CsvChunk { text: text.clone(), layout: rows.layout.clone() });
        let records = SpannedRecords { original: &part.text, text: &text, spans: &spans, typed };
        let mut decoded = self.spanned(reading, chunk, records, carry, |paths, builder| {
            rows.append_all(paths, &spans, &invalid, reading.untyped, |_, _| {}, builder)
        });
        decoded.notes.missing_cells = rows.missing_cells;
        decoded
    }

    fn text_lines(
        &self,
        reading: &FormReading,
        chunk: Chunk,
        part: &TextChunk,
        text: &Arc<str>,
        spans: &[(usize, usize)],
        carry: &TimeCarry,
    ) -> DecodedChunk {
        let records = SpannedRecords { original: &part.text, text, spans, typed: Arc::new(LinesChunk(text.clone())) };
        self.spanned(reading, chunk, records, carry, |paths, builder| {
            append_lines(paths, spans, reading.untyped, |_, _| {}, builder)
        })
    }

    /// Decodes records that `append` reads from the text.
    fn spanned(
        &self,
        reading: &FormReading,
        chunk: Chunk,
        SpannedRecords { original, text, spans, typed }: SpannedRecords<'_>,
        carry: &TimeCarry,
        append: impl FnOnce(&mut Paths, &mut RowBuilder<'_>) -> Vec<InvalidRecord>,
    ) -> DecodedChunk {
        let PooledScanner { mut scanner, expected } = self.lines.take(self.tables.inputs.len());
        let mut builder = RowBuilder::of_chunk(&self.tables, text, &expected, ChunkTimes::of(carry), &chunk);
        if reading.is_from_source || reading.form.format == MessageFormat::Text {
            builder.set_reading(reading);
        }
        let refused = append(&mut scanner.typed, &mut builder);
        carry_time(&mut builder);
        let seq = chunk.seq;
        let dead = |refused: InvalidRecord| {
            let (start, end) = refused.span;
            refused.into_dead(seq, &original[start..end], None)
        };
        let place = |start: usize| {
            let index = spans.partition_point(|span| span.0 < start);
            dead(InvalidRecord::new(index, spans[index], Reason::BadEventTime, ""))
        };
        let dead_letters = refused.into_iter().map(dead).collect();
        let source = ChunkSource { text, typed: Some(typed) };
        finish_chunk(chunk, builder, &place, source, dead_letters, scanner, &self.lines)
    }

    fn translation(&self, part: &TextChunk) -> (Translation, InvalidUtf8) {
        let spans = record_spans(&part.text, &part.ends, &part.syntax);
        let records = spans.iter().map(|(start, end)| &part.text[*start..*end]);
        match &part.syntax {
            TextSyntax::Mixed(sources) => (self.translate_mixed(sources.iter().zip(records)), InvalidUtf8::new()),
            TextSyntax::Frames(_) => {
                let mut translation = Translation::with_capacity(2 * part.text.len());
                for (at, bytes) in records.enumerate() {
                    translation.push_payload(at, spans[at], bytes, false);
                }
                (translation, InvalidUtf8::new())
            }
            TextSyntax::Verbatim => {
                let mut translation = Translation::with_capacity(2 * part.text.len());
                for (at, span) in verbatim_spans(part).into_iter().enumerate() {
                    translation.push_verbatim(at, span, &part.text[span.0..span.1]);
                }
                (translation, InvalidUtf8::new())
            }
            syntax => {
                let (original, invalid) = utf8(&part.text, |_| spans.clone());
                (translate(&original, &spans, &self.fitted(syntax), |start| invalid.contains_key(&start)), invalid)
            }
        }
    }

    /// Returns lines that name their files, if the program reads those.
    fn standalone_translation(&self, part: &TextChunk) -> Translation {
        let (mut translation, _) = self.translation(part);
        if let (TextSyntax::Mixed(sources), true) = (&part.syntax, self.all_lines.reads_paths()) {
            let lines = translation.lines.iter().zip(translation.text.split('\n'));
            translation.text = lines.map(|(of, line)| with_path(line, sources[of.index].file.path()) + "\n").collect();
        }
        translation
    }

    /// Converts the records of a text chunk to JSON lines for display, skipping invalid ones.
    pub fn json_lines(&self, part: &TextChunk) -> Vec<u8> {
        let part = &*part.as_text();
        match part.syntax {
            TextSyntax::JsonLines => part.text.clone(),
            TextSyntax::Evt => self.evt_translation(&part.text, 0).text.into_bytes(),
            _ => self.standalone_translation(part).text.into_bytes(),
        }
    }

    /// Converts the records of a text chunk to JSON lines that decode to the same rows and dead letters. `batch` is as
    /// in [`Decoder::evt_of`].
    pub fn translate(&self, part: &TextChunk, batch: i64) -> Vec<TranslatedRecord> {
        let part = &*part.as_text();
        let line = |bytes: &[u8], offset| TranslatedRecord::Line { bytes: bytes.to_vec(), offset };
        let Translation { text, lines, refused, .. } = match part.syntax {
            TextSyntax::JsonLines => return part.text.split(|byte| *byte == b'\n').map(|of| line(of, None)).collect(),
            TextSyntax::Evt => self.evt_translation(&part.text, batch),
            _ => self.standalone_translation(part),
        };
        let lines = lines.iter().zip(text.split('\n')).map(|(of, text)| (of.index, line(text.as_bytes(), of.offset)));
        let rejected = refused.into_iter().map(|refused| {
            let raw = &part.text[refused.span.0..refused.span.1];
            (refused.index, TranslatedRecord::Rejected(refused.into_dead(0, raw, None)))
        });
        let mut records: Vec<_> = lines.chain(rejected).collect();
        records.sort_by_key(|(index, _)| *index);
        records.into_iter().map(|(_, record)| record).collect()
    }

    fn evt_translation(&self, text: &[u8], batch: i64) -> Translation {
        let (original, invalid) = utf8(text, line_spans);
        evt::translate(&original, batch, |start| invalid.contains_key(&start), |event| self.declares_data(event))
    }

    pub(super) fn declares_data(&self, event: &str) -> bool {
        self.tables.input(event).is_some_and(|input| self.tables.inputs[input as usize].declares_data)
    }

    /// Fails if a CSV text has no column for a key or for the event time. `reading` is as for [`Decoder::missing_columns`].
    pub fn require_columns(&self, reading: Option<&TopicReading>, syntax: &TextSyntax) -> Result<(), String> {
        let form = reading.unwrap_or(&self.all_lines).0.first();
        let (TextSyntax::Csv(layout), Some(form)) = (syntax, form) else { return Ok(()) };
        let Some(Some(input)) = form.untyped.input else { return Ok(()) };
        CsvLayout::clone(layout).fitted(&self.tables).require(
            &self.tables.inputs[input as usize],
            form,
            reading.is_some(),
        )
    }

    /// Describes the fields that the plan reads but the text has no columns for. `reading` is `None` for a file that
    /// replaces all sources.
    pub fn missing_columns(&self, reading: Option<&TopicReading>, syntax: &TextSyntax) -> Option<String> {
        let TextSyntax::Csv(layout) = syntax else { return None };
        let reading = reading.unwrap_or(&self.all_lines).0.first()?;
        let input = &self.tables.inputs[reading.untyped.input?? as usize];
        CsvLayout::clone(layout).fitted(&self.tables).missing(input, reading)
    }

    /// Applies the inputs' declarations to the CSV layout, if any.
    pub(super) fn fitted(&self, syntax: &TextSyntax) -> TextSyntax {
        match syntax {
            TextSyntax::Csv(layout) => {
                let layout = CsvLayout::clone(layout).fitted(&self.tables);
                TextSyntax::Csv(Arc::new(layout.with_declared(self.readings.declared_cells())))
            }
            other => other.clone(),
        }
    }

    /// Decodes input that was translated to JSON lines.
    fn translated(
        &self,
        reading: &TopicReading,
        chunk: Chunk,
        OriginalText { bytes: original, invalid, sources }: OriginalText<'_>,
        Translation { text, lines, refused, missing_cells }: Translation,
        times: ChunkTimes<'_>,
    ) -> DecodedChunk {
        let text = shared(&text);
        let seq = chunk.seq;
        let dead = |refused: InvalidRecord, part: Option<Vec<u8>>| {
            let (start, end) = refused.span;
            let raw = part.unwrap_or_else(|| original[start..end].to_vec());
            refused.into_dead(seq, &raw, invalid.get(&start))
        };
        let of_json = |refused: InvalidRecord| {
            let line = &lines[refused.index];
            InvalidRecord { index: line.index, span: line.span, ..refused }
        };
        let offset = |line: usize| lines[line].offset;
        let decoded = if has_mixed_events(sources) {
            Err(Box::new(chunk))
        } else {
            self.objects(chunk, reading, &text, offset, times, |refused| dead(of_json(refused), None))
        };
        let decoded = decoded.map(|mut decoded| {
            // Comments and the like have no line in the translation.
            let is_dead = |index: u32| decoded.dead.binary_search_by_key(&index.into(), |dead| dead.index).is_ok();
            decoded.notes.lines =
                Some(lines.iter().map(|line| line.index as u32).filter(|index| !is_dead(*index)).collect());
            decoded
        });
        let mut decoded = decoded.unwrap_or_else(|chunk| {
            let file = |line: usize| Some(&*sources.get(lines[line].index)?.file);
            let texts = text.split_terminator('\n').map(str::as_bytes);
            let recorded = RecordedLines::new(texts, file, reading, &self.readings);
            let messages = recorded.messages().map(|(line, message)| (line, message, offset(line)));
            self.split_and_decode(*chunk, &messages.collect::<Vec<_>>(), times, |refused, part| {
                dead(of_json(refused), part)
            })
            .of_lines(|line| lines[line as usize].index as u32)
        });
        decoded.dead.extend(refused.into_iter().map(|refused| dead(refused, None)));
        decoded.dead.sort_by_key(|dead| dead.index);
        decoded.notes.missing_cells += missing_cells;
        decoded
    }

    /// Decodes messages that arrived at `chunk.now`, which defaults to the Unix epoch.
    pub fn messages(&self, chunk: Chunk, messages: &[IncomingMessage<'_>]) -> DecodedMessages {
        let carry = TimeCarry::arrival(chunk.now.unwrap_or_default());
        self.messages_after(chunk, messages, &carry)
    }

    /// Decodes messages that follow earlier ones. `carry` has their arrival time.
    pub fn messages_after(&self, chunk: Chunk, messages: &[IncomingMessage<'_>], carry: &TimeCarry) -> DecodedMessages {
        let seq = chunk.seq;
        let dead = |refused: InvalidRecord, part: Option<Vec<u8>>| {
            let raw = part.unwrap_or_else(|| messages[refused.index].payload.to_vec());
            DeadRecord { position: None, ..refused.into_dead(seq, &raw, None) }
        };
        let numbered = messages.iter().enumerate().map(|(index, message)| (index, *message, None));
        self.split_and_decode(chunk, &numbered.collect::<Vec<_>>(), ChunkTimes::of(carry), dead)
    }

    /// Decodes lines that each hold one JSON object. Returns the chunk as the error if some lines need splitting first.
    fn objects(
        &self,
        chunk: Chunk,
        reading: &TopicReading,
        text: &Arc<str>,
        offset: impl Fn(usize) -> Option<i64>,
        times: ChunkTimes<'_>,
        dead: impl Fn(InvalidRecord) -> DeadRecord,
    ) -> Result<DecodedChunk, Box<Chunk>> {
        let Some(reading) = reading.as_plain_json() else { return Err(Box::new(chunk)) };
        let PooledScanner { mut scanner, expected } = self.lines.take(self.tables.inputs.len());
        let mut builder = RowBuilder::of_chunk(&self.tables, text, &expected, times, &chunk);
        if reading.is_from_source {
            builder.set_reading(reading);
        }
        let Ok(refused) = each_line(&mut scanner, text, reading.untyped, offset, |_, _| {}, &mut builder) else {
            drop(builder);
            self.lines.put(PooledScanner { scanner, expected });
            return Err(Box::new(chunk));
        };
        carry_time(&mut builder);
        let place = |start: usize| {
            let line = memchr::memchr_iter(b'\n', &text.as_bytes()[..start]).count();
            dead(InvalidRecord::new(line, (start, start), Reason::BadEventTime, ""))
        };
        let dead_letters = refused.into_iter().map(&dead).collect();
        Ok(finish_chunk(chunk, builder, &place, ChunkSource { text, typed: None }, dead_letters, scanner, &self.lines))
    }

    /// Splits and decodes messages, or lines treated as messages. `dead` receives the rejected part of a message, or
    /// `None` if all of it is rejected.
    fn split_and_decode<'m>(
        &self,
        chunk: Chunk,
        messages: &[IndexedMessage<'m>],
        times: ChunkTimes<'_>,
        dead: impl Fn(InvalidRecord, Option<Vec<u8>>) -> DeadRecord,
    ) -> DecodedMessages {
        let mut buffer = RecordBuffer::with_capacity_for(messages);
        for message in messages {
            buffer.add(*message);
        }
        let RecordBuffer { bytes, records, refused, notes, transcoding, typed, .. } = buffer;
        let DecodedPayload { warnings, sequence_gaps, replies, .. } = *transcoding.payload.unwrap_or_default();
        for warning in warnings {
            self.tables.advice.add(warning);
        }
        assert!(bytes.len() <= CHUNK_BYTES, "a chunk's spans have 31 bits");
        let (text, invalid) = utf8(&bytes, |_| records.iter().map(|record| record.span).collect());
        self.undeclared.check(&text, &self.tables.advice);
        let PooledScanner { mut scanner, expected } = self.messages.take(self.tables.inputs.len());
        let mut builder = RowBuilder::of_chunk(&self.tables, &text, &expected, times, &chunk);
        let typed = Arc::new(TypedChunk { text: text.clone(), records: typed });
        let mut ends = TypedEnds::new(&typed.records, &mut scanner);
        let (of_records, messages) = each_record(&mut scanner, &text, &records, &mut ends, &self.tables, &mut builder);
        carry_time(&mut builder);
        let of_records = of_records.into_iter().map(|refused| {
            let record = &records[refused.index];
            let refused = InvalidRecord { index: record.message, ..refused };
            dead(refused.with_utf8_error(invalid.get(&record.span.0)), record.part_of_message(&text, &typed.records))
        });
        let whole = refused.into_iter().map(|(refused, part)| dead(refused, part));
        let mut dead_letters: Vec<DeadRecord> = of_records.chain(whole).collect();
        dead_letters.sort_by_key(|dead| dead.index);
        let place = |start: usize| {
            let record = &records[records.partition_point(|record| record.span.1 <= start)];
            dead(InvalidRecord::new(record.message, record.span, Reason::BadEventTime, ""), None)
        };
        let source =
            ChunkSource { text: &text, typed: (!typed.records.is_empty()).then_some(typed).map(|typed| typed as _) };
        let mut chunk = finish_chunk(chunk, builder, &place, source, dead_letters, scanner, &self.messages);
        if let Some(mixed) = chunk.chunk.mixed.as_mut().map(Arc::make_mut) {
            let times = std::mem::take(chunk.chunk.clocks.to_mut());
            let sources = messages.iter().map(|message| mixed.of_messages[*message as usize]);
            mixed.records = sources.zip(times.iter().copied()).collect();
            chunk.chunk.set_record_times(times);
        }
        DecodedMessages {
            chunk: DecodedChunk {
                notes: DecodeNotes { missing_cells: notes.missing_cells, sequence_gaps, replies, ..chunk.notes },
                ..chunk
            },
            messages,
        }
    }
}

/// Returns the origin of each record, if the chunk is mixed.
fn sources_of(part: &TextChunk) -> &[RecordSource] {
    if let TextSyntax::Mixed(sources) = &part.syntax { sources } else { &[] }
}

/// Fills missing timestamps from the preceding record, and passes the last timestamp to the next chunk.
fn carry_time(builder: &mut RowBuilder<'_>) {
    let Some(carry) = builder.carry else { return };
    if let Some(time) = builder.last_record_time() {
        carry.pass(time);
    }
    if builder.inherits_time() {
        builder.fill_leading_times(carry.time_before());
    }
    if builder.last_record_time().is_none() {
        carry.pass(carry.time_before());
    }
    builder.pass_clocks();
}

impl<'c> ChunkTimes<'c> {
    fn of(carry: &'c TimeCarry) -> ChunkTimes<'c> {
        ChunkTimes { default_time: carry.default_time, carry: Some(carry) }
    }
}

struct ChunkSource<'t> {
    text: &'t Arc<str>,
    /// The records, unless they are all JSON in the text.
    typed: Option<Arc<dyn RecordText>>,
}

/// `place` returns the location, in the form of a dead letter, of the record that starts at a byte offset.
fn finish_chunk(
    mut chunk: Chunk,
    builder: RowBuilder<'_>,
    place: &dyn Fn(usize) -> DeadRecord,
    source: ChunkSource<'_>,
    dead: Vec<DeadRecord>,
    scanner: Scanner,
    pool: &ScannerPool,
) -> DecodedChunk {
    let InputTables { advice, inputs: tables, .. } = builder.tables();
    let gathered = builder.finish(source.text, source.typed);
    let rows = gathered.inputs.iter().map(|rows| rows.as_ref().map_or(0, |rows| rows.len()));
    let expected = rows.map(|rows| rows + rows / 8).collect();
    pool.put(PooledScanner { scanner, expected });
    let records = gathered.times.len() as u64;
    match chunk.mixed {
        // The caller knows the sources of the records.
        Some(_) => chunk.clocks = gathered.times.into(),
        None => chunk.set_record_times(gathered.times),
    }
    let commands = gathered.inputs.iter().zip(tables).filter(|(_, table)| table.commands_only);
    let mut last_commands = commands.filter_map(|(rows, _)| rows.as_ref()?.pos.last());
    let notes = DecodeNotes {
        ends_with_command: last_commands.any(|pos| (pos >> phase::BITS) + 1 == records),
        clocks: DecodedClocks::of(chunk.clocks.times()),
        rounded_numbers: gathered.rounded,
        ..DecodeNotes::default()
    };
    chunk.untimed = gathered.untimed;
    chunk.records = gathered.records;
    let ChunkRows { inputs, no_reader, unread, remarks, .. } = gathered;
    let remark = |Remark { start, text }| {
        let DeadRecord { chunk, index, position, .. } = place(start);
        RecordRemark { chunk, index, position, text }
    };
    let remarks = remarks.into_iter().map(remark).collect();
    DecodedChunk { chunk, inputs, dead, records, no_reader, unread, remarks, advice: advice.take(), notes }
}
