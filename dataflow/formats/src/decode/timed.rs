//! Chunks that merge several files: extracts the event times to merge by, and translates the mixed formats.

use super::columnar::ColumnBatch;
use super::decoder::{Decoder, InvalidUtf8, utf8};
use super::evt::{self, batch_offset_after};
use super::lines::{each_line, line_spans};
use super::messages::{RecordBuffer, TypedEnds, each_record};
use super::reading::TopicReading;
use super::recorded::RecordedLines;
use super::row_builder::{DefaultTime, RowBuilder};
use super::scan::Scanner;
use super::text_lines::{append_lines, plain_text};
use super::translation::{Translation, record_spans, verbatim_spans};
use crate::decode::{RecordSource, SourceFile, TextChunk, TextSyntax};
use rarog_plan::plan::Plan;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// A file record with its event time.
#[derive(Debug)]
pub struct TimedRecord {
    /// Its event time in ns. A record that has none, or is invalid, has the time of the previous one.
    pub time: i64,
    pub source: RecordSource,
    /// Its range in the text of its queue. Never empty, because blank lines are not records.
    start: u32,
    end: u32,
}

/// A queue of raw records that share one buffer.
#[derive(Debug, Default)]
pub struct TimedRecords {
    text: Vec<u8>,
    records: VecDeque<TimedRecord>,
    /// See [`TimedRecords::are_regular`].
    may_be_irregular: bool,
}

impl TimedRecords {
    pub fn with_capacity(records: usize, bytes: usize) -> TimedRecords {
        TimedRecords {
            text: Vec::with_capacity(bytes),
            records: VecDeque::with_capacity(records),
            may_be_irregular: false,
        }
    }

    fn unchecked(text: Vec<u8>, records: VecDeque<TimedRecord>) -> TimedRecords {
        TimedRecords { text, records, may_be_irregular: true }
    }

    /// Returns whether each is known to be invalid, or to be one event that has its `time` as a timestamp.
    pub fn are_regular(&self) -> bool {
        !self.may_be_irregular
    }

    /// Splits a chunk of a file into records that all have the time `time`. `batch` is the offset of the last
    /// BATCH, and is updated.
    pub fn split(part: TextChunk, file: &Arc<SourceFile>, time: i64, batch: &mut i64) -> TimedRecords {
        let spans = match part.syntax {
            TextSyntax::Columns(_) => {
                let record = |start: u32| {
                    let source =
                        RecordSource { file: file.clone(), position: part.offset + u64::from(start), batch: 0 };
                    TimedRecord { time, source, start, end: start + 1 }
                };
                let records = (0..part.text.len() as u32).map(record).collect();
                return TimedRecords::unchecked(part.text, records);
            }
            TextSyntax::JsonLines | TextSyntax::Evt => line_spans(&part.text),
            TextSyntax::Verbatim => verbatim_spans(&part),
            _ => record_spans(&part.text, &part.ends, &part.syntax),
        };
        let is_evt = part.syntax == TextSyntax::Evt;
        let mut places = part.offset_mapper();
        let mut records = Vec::with_capacity(spans.len());
        for (start, end) in spans.into_iter().filter(|(start, end)| start < end) {
            let position = places.original_offset(start as u64);
            let source = RecordSource { file: file.clone(), position, batch: *batch };
            if is_evt {
                *batch = batch_offset_after(&part.text[start..end], *batch);
            }
            records.push(TimedRecord { time, source, start: start as u32, end: end as u32 });
        }
        TimedRecords::unchecked(part.text, records.into())
    }

    /// Reverses [`TimedRecords::into_chunk`], except for the times.
    pub(crate) fn of_mixed(part: &TextChunk, sources: &[RecordSource]) -> TimedRecords {
        let starts = std::iter::once(&0).chain(&part.ends);
        let record = |((start, end), source): ((&u32, &u32), &RecordSource)| TimedRecord {
            time: 0,
            source: source.clone(),
            start: *start,
            end: end - 1,
        };
        TimedRecords::unchecked(part.text.clone(), starts.zip(&part.ends).zip(sources).map(record).collect())
    }

    /// Replaces the rows of columnar files with JSON lines, which do not keep their batch in memory.
    pub fn into_text(self) -> TimedRecords {
        if !self.iter().any(|record| matches!(record.source.file.syntax, TextSyntax::Columns(_))) {
            return self;
        }
        let mut files: HashMap<*const SourceFile, Arc<SourceFile>> = HashMap::new();
        let mut text = TimedRecords::with_capacity(self.len(), 0);
        for record @ TimedRecord { time, source, .. } in self.iter() {
            let TextSyntax::Columns(batch) = &source.file.syntax else {
                text.push(*time, source.clone(), self.bytes(record));
                continue;
            };
            let SourceFile { name, id, event, .. } = &*source.file;
            let of_lines = || {
                Arc::new(SourceFile {
                    name: name.clone(),
                    id: *id,
                    syntax: TextSyntax::JsonLines,
                    event: event.clone(),
                })
            };
            let file = files.entry(Arc::as_ptr(&source.file)).or_insert_with(of_lines).clone();
            let json = batch.json_line((source.position - batch.first_row) as usize);
            text.push(*time, RecordSource { file, ..*source }, json.as_bytes());
        }
        text
    }

    #[inline]
    pub fn push(&mut self, time: i64, source: RecordSource, bytes: &[u8]) {
        self.may_be_irregular = true;
        self.append(time, source, bytes);
    }

    #[inline]
    fn append(&mut self, time: i64, source: RecordSource, bytes: &[u8]) {
        let start = self.text.len() as u32;
        self.text.extend_from_slice(bytes);
        self.records.push_back(TimedRecord { time, source, start, end: self.text.len() as u32 });
        self.text.push(b'\n');
    }

    /// Appends the first record to another queue, and returns its time.
    #[inline]
    pub fn move_first(&mut self, to: &mut TimedRecords) -> Option<i64> {
        let TimedRecord { time, source, start, end } = self.records.pop_front()?;
        to.append(time, source, &self.text[start as usize..end as usize]);
        to.may_be_irregular |= self.may_be_irregular;
        Some(time)
    }

    pub fn drop_first(&mut self) {
        self.records.pop_front();
    }

    /// Returns whether no record has been moved or dropped.
    pub fn is_whole(&self) -> bool {
        self.first().is_none_or(|first| first.start == 0)
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the size of the buffer, which includes the records that have been moved.
    pub fn text_bytes(&self) -> usize {
        self.text.len()
    }

    pub fn first(&self) -> Option<&TimedRecord> {
        self.records.front()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &TimedRecord> + Clone {
        self.records.iter()
    }

    pub fn bytes(&self, record: &TimedRecord) -> &[u8] {
        &self.text[record.start as usize..record.end as usize]
    }

    /// Sorts stably by time.
    pub fn sort(&mut self) {
        self.records.make_contiguous().sort_by_key(|record| record.time);
    }

    /// Sorts by time, and then by text.
    pub fn sort_with_text(&mut self) {
        let mut records = std::mem::take(&mut self.records);
        records.make_contiguous().sort_by(|a, b| (a.time, self.bytes(a)).cmp(&(b.time, self.bytes(b))));
        self.records = records;
    }

    /// Returns a chunk that covers the positions from `offset` on, one for each record. The records must have been
    /// appended, and not sorted.
    pub fn into_chunk(mut self, offset: u64) -> TextChunk {
        let removed = self.first().map_or(self.text.len() as u32, |first| first.start);
        self.text.drain(..removed as usize);
        let ends = self.records.iter().map(|record| record.end + 1 - removed).collect();
        let end_offset = offset + self.len() as u64;
        let syntax = TextSyntax::Mixed(Arc::new(self.records.into_iter().map(|record| record.source).collect()));
        TextChunk { ends, end_offset, ..TextChunk::lines(syntax, self.text, offset) }
    }
}

/// Returns the syntax of these records, if they have the same one.
pub(super) fn common_syntax<'r>(mut sources: impl Iterator<Item = &'r RecordSource>) -> Option<&'r TextSyntax> {
    let first = &sources.next()?.file;
    sources
        .all(|source| Arc::ptr_eq(&source.file, first) || source.file.syntax == first.syntax)
        .then_some(&first.syntax)
}

/// Returns the event type that the files of these records were given, if it is the same for all.
pub(super) fn common_event(sources: &[RecordSource]) -> Option<&str> {
    let first = &sources.first()?.file;
    let event = first.event.as_deref()?;
    sources.iter().all(|source| Arc::ptr_eq(&source.file, first) || source.file.event == first.event).then_some(event)
}

/// Returns whether each record needs the rules of its own file, because they were given different event types.
pub(super) fn has_mixed_events(sources: &[RecordSource]) -> bool {
    sources.iter().any(|source| source.file.event.is_some()) && common_event(sources).is_none()
}

/// Finds the event times of records. It has its own decoder, which validates records without building rows, so that
/// warnings and state are left to the real one.
pub struct RecordTimer {
    decoder: Decoder,
    /// The rules for files without a given event type.
    untyped: Arc<TopicReading>,
    /// The event type of the current file, and its rules.
    event: Option<Arc<str>>,
    reading: Arc<TopicReading>,
    /// One for each record terminator.
    lines: Scanner,
    messages: Scanner,
}

impl RecordTimer {
    /// `subscriptions` is `None` for files that replace all sources.
    pub fn new(plan: &Plan, subscriptions: Option<&[u32]>) -> RecordTimer {
        let mut decoder = Decoder::new(plan);
        decoder.tables.drop_rows();
        let reading = Arc::new(decoder.readings().of_lines(subscriptions));
        let untyped = reading.clone();
        RecordTimer { decoder, untyped, event: None, reading, lines: Scanner::default(), messages: Scanner::default() }
    }

    /// Lets columnar files read only the columns that event times depend on, so it no longer knows which rows are invalid.
    pub fn only_times(mut self) -> RecordTimer {
        self.decoder.tables.has_only_times = true;
        self
    }

    /// Returns the time of each record of a chunk. `before` is that of the record before it.
    pub fn times_of(&mut self, part: TextChunk, before: i64) -> Vec<i64> {
        if let TextSyntax::Columns(batch) = &part.syntax {
            let mut times = vec![before; batch.len()];
            if self.read_row_times(batch, before, |row, time| times[row] = time).is_some() {
                return times;
            }
        }
        let file = SourceFile::unnamed(&part);
        let mut records = TimedRecords::split(part, &file, before, &mut 0);
        self.set_times(&mut records);
        records.iter().map(|record| record.time).collect()
    }

    /// Selects the rules for a file that was given this event type, or none.
    pub fn select(&mut self, event: Option<&Arc<str>>) {
        if self.event.as_ref() != event {
            self.event = event.cloned();
            let readings = self.decoder.readings();
            self.reading = event.map_or_else(|| self.untyped.clone(), |event| readings.of_event_file(event).into());
        }
    }

    pub fn decoder(&self) -> (&Decoder, &TopicReading) {
        (&self.decoder, &self.reading)
    }

    /// Sets the times of consecutive records of one file, which initially have the time of the record before them.
    pub fn set_times(&mut self, records: &mut TimedRecords) {
        let Some(before) = records.first().map(|record| record.time) else { return };
        let first = records.records[0].source.file.clone();
        match &first.syntax {
            TextSyntax::Columns(batch) if self.set_row_times(records, batch, before).is_some() => {}
            TextSyntax::Columns(_) => {
                let mut lines = TimedRecords::default();
                for record in records.iter() {
                    lines.push(before, record.source.clone(), &[]);
                }
                let mut lines = lines.into_text();
                self.set_times(&mut lines);
                for (record, line) in records.records.iter_mut().zip(lines.iter()) {
                    record.time = line.time;
                }
            }
            _ if self.set_plain_times(records, before).is_some() => {}
            _ => self.set_message_times(records, before),
        }
    }

    fn set_row_times(&mut self, records: &mut TimedRecords, batch: &ColumnBatch, before: i64) -> Option<()> {
        let rows = records.records.make_contiguous();
        records.may_be_irregular = !self.read_row_times(batch, before, |row, time| rows[row].time = time)?;
        Some(())
    }

    /// Reads the rows of a whole batch in place, and returns whether they are regular. `None` if they need splitting.
    fn read_row_times(&mut self, batch: &ColumnBatch, before: i64, mut set: impl FnMut(usize, i64)) -> Option<bool> {
        let reading = self.reading.as_plain_json()?;
        let tables = &self.decoder.tables;
        let expected = vec![0; tables.inputs.len()];
        let mut builder = RowBuilder::new(tables, batch.text(), &expected, DefaultTime::Before(Some(before)), None);
        if reading.is_from_source {
            builder.set_reading(reading);
        }
        let set_time = |row: usize, time: Option<i64>| set(row, time.unwrap_or(before));
        let refused = batch.append_all(&mut self.lines.typed, reading.untyped, set_time, &mut builder);
        Some(are_regular(&builder, batch.len() - refused.len()))
    }

    /// Reads JSON lines, CSV and verbatim lines in place. Returns `None` if they need translating or splitting.
    fn set_plain_times(&mut self, records: &mut TimedRecords, before: i64) -> Option<()> {
        let TimedRecords { text, records, may_be_irregular } = records;
        let syntax = common_syntax(records.iter().map(|record| &record.source))?.clone();
        let is_verbatim = syntax == TextSyntax::Verbatim;
        let reading = if is_verbatim { self.reading.as_plain_text()? } else { self.reading.as_plain_json()? };
        let records = records.make_contiguous();
        let span = |record: &TimedRecord| (record.start as usize, record.end as usize);
        let spans: Vec<_> =
            if syntax == TextSyntax::JsonLines { Vec::new() } else { records.iter().map(span).collect() };
        let text = if is_verbatim { plain_text(text, &spans)? } else { simdutf8::basic::from_utf8(text).ok()? };
        let tables = &self.decoder.tables;
        let expected = vec![0; tables.inputs.len()];
        let mut builder = RowBuilder::new(tables, text, &expected, DefaultTime::Before(Some(before)), None);
        if reading.is_from_source || is_verbatim {
            builder.set_reading(reading);
        }
        let refused = if syntax == TextSyntax::JsonLines {
            let mut rest = records.iter_mut().peekable();
            let after_line = |next: usize, builder: &RowBuilder<'_>| {
                while let Some(record) = rest.next_if(|record| (record.start as usize) < next) {
                    record.time = builder.last_time().unwrap_or(before);
                }
            };
            each_line(&mut self.lines, text, reading.untyped, |_| None, after_line, &mut builder).ok()?
        } else {
            let after =
                |index: usize, builder: &RowBuilder<'_>| records[index].time = builder.last_time().unwrap_or(before);
            let paths = &mut self.lines.typed;
            if is_verbatim {
                append_lines(paths, &spans, reading.untyped, after, &mut builder)
            } else {
                let mut rows = self.decoder.csv_rows(&syntax)?;
                rows.append_all(paths, &spans, &InvalidUtf8::new(), reading.untyped, after, &mut builder)
            }
        };
        *may_be_irregular = !are_regular(&builder, records.len().saturating_sub(refused.len()));
        Some(())
    }

    fn set_message_times(&mut self, records: &mut TimedRecords, mut time: i64) {
        let translation = self.decoder.translate_mixed(records.iter().map(|of| (&of.source, records.bytes(of))));
        let file = |line: usize| Some(&*records.records[translation.lines[line].index].source.file);
        let lines = translation.text.split_terminator('\n').map(str::as_bytes);
        let recorded = RecordedLines::new(lines, file, &self.reading, self.decoder.readings());
        let mut buffer = RecordBuffer::default();
        for (line, message) in recorded.messages() {
            buffer.add((translation.lines[line].index, message, translation.lines[line].offset));
        }
        let (text, _) = utf8(&buffer.bytes, |_| buffer.records.iter().map(|of| of.span).collect());
        let tables = &self.decoder.tables;
        let expected = vec![0; tables.inputs.len()];
        let mut builder = RowBuilder::new(tables, &text, &expected, DefaultTime::Before(Some(time)), None);
        let mut typed = TypedEnds::new(&buffer.typed, &mut self.messages);
        let mut objects = buffer.records.chunk_by(|one, next| one.message == next.message).peekable();
        for (index, record) in records.records.iter_mut().enumerate() {
            if let Some(of_record) = objects.next_if(|objects| objects[0].message == index) {
                each_record(&mut self.messages, &text, &of_record[..1], &mut typed, tables, &mut builder);
                time = builder.last_time().unwrap_or(time);
            }
            record.time = time;
        }
        records.may_be_irregular = true;
    }
}

/// Returns whether a builder has got `valid` records, whose timestamps say all about their times.
fn are_regular(builder: &RowBuilder<'_>, valid: usize) -> bool {
    builder.records() == valid
        && !builder.has_default_times
        && builder.tables().inputs.iter().all(|table| !table.commands_only)
        && builder.taken.iter().all(|rows| rows.repeated.is_empty())
}

impl Decoder {
    /// Translates the records of a mixed chunk.
    pub(super) fn translate_mixed<'r>(
        &self,
        records: impl Iterator<Item = (&'r RecordSource, &'r [u8])>,
    ) -> Translation {
        let mut fitted: HashMap<*const SourceFile, TextSyntax> = HashMap::new();
        let mut to = Translation::with_capacity(0);
        let mut start = 0;
        for (index, (source, bytes)) in records.enumerate() {
            let span = (start, start + bytes.len());
            start = span.1 + 1;
            match &source.file.syntax {
                TextSyntax::JsonLines => to.push_payload(index, span, bytes, true),
                TextSyntax::Verbatim => to.push_verbatim(index, span, bytes),
                TextSyntax::Frames(_) | TextSyntax::Mixed(_) | TextSyntax::Columns(_) => {
                    to.push_payload(index, span, bytes, false)
                }
                TextSyntax::Evt => {
                    let line = String::from_utf8_lossy(bytes);
                    let is_invalid = |_| str::from_utf8(bytes).is_err();
                    to.append(
                        index,
                        span,
                        evt::translate(&line, source.batch, is_invalid, |event| self.declares_data(event)),
                    );
                }
                syntax @ (TextSyntax::Json | TextSyntax::Csv(_)) => {
                    let syntax = fitted.entry(Arc::as_ptr(&source.file)).or_insert_with(|| self.fitted(syntax));
                    to.push(index, span, str::from_utf8(bytes).ok(), syntax);
                }
            }
        }
        to
    }
}
