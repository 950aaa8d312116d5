//! Chunks that merge several files: extracts the event times to merge by, and translates the mixed formats.

use super::decoder::Decoder;
use super::evt::{self, batch_offset_after};
use super::lines::line_spans;
use super::messages::{RecordBuffer, TypedEnds, each_record};
use super::reading::TopicReading;
use super::recorded::RecordedLines;
use super::row_builder::{DefaultTime, RowBuilder};
use super::scan::Scanner;
use super::translation::{Translation, record_spans, verbatim_spans};
use crate::text::{RecordSource, SourceFile, TextChunk, TextSyntax};
use rarog_plan::plan::Plan;
use std::collections::HashMap;
use std::sync::Arc;

/// A raw file record with its event time.
#[derive(Debug)]
pub struct TimedRecord {
    /// Its event time in ns. A record that has none, or is invalid, has the time of the previous one.
    pub time: i64,
    pub source: RecordSource,
    /// Never empty, because blank lines are not records.
    pub bytes: Vec<u8>,
}

impl TimedRecord {
    /// Joins records into a chunk that covers the positions from `offset` on, one for each record.
    pub fn chunk(records: Vec<TimedRecord>, offset: u64) -> TextChunk {
        let mut text = Vec::new();
        let mut ends = Vec::with_capacity(records.len());
        for record in &records {
            text.extend_from_slice(&record.bytes);
            ends.push(text.len() as u32);
        }
        let behind = offset + records.len() as u64;
        let syntax = TextSyntax::Mixed(records.into_iter().map(|record| record.source).collect());
        TextChunk { ends, end_offset: behind, ..TextChunk::lines(syntax, text, offset) }
    }
}

/// Finds the event times of records. It has its own decoder, so that warnings and state are left to the real one.
pub struct RecordTimer {
    decoder: Decoder,
    reading: TopicReading,
    scanner: Scanner,
}

impl RecordTimer {
    /// `subscriptions` is `None` for files that replace all sources.
    pub fn new(plan: &Plan, subscriptions: Option<&[u32]>) -> RecordTimer {
        let decoder = Decoder::new(plan);
        RecordTimer { reading: decoder.readings().of_lines(subscriptions), decoder, scanner: Scanner::default() }
    }

    pub fn decoder(&self) -> (&Decoder, &TopicReading) {
        (&self.decoder, &self.reading)
    }

    /// Splits a chunk of a file into records that all have the time `time`. `batch` is the offset of the last
    /// BATCH, and is updated.
    pub fn split(part: &TextChunk, file: &Arc<SourceFile>, time: i64, batch: &mut i64) -> Vec<TimedRecord> {
        let spans = match part.syntax {
            TextSyntax::JsonLines | TextSyntax::Evt => line_spans(&part.text),
            TextSyntax::Verbatim => verbatim_spans(part),
            _ => record_spans(&part.text, &part.ends, &part.syntax),
        };
        let mut places = part.offset_mapper();
        let record = |(start, end): (usize, usize)| {
            let bytes = part.text[start..end].to_vec();
            let source =
                RecordSource { file: file.clone(), position: places.original_offset(start as u64), batch: *batch };
            if part.syntax == TextSyntax::Evt {
                *batch = batch_offset_after(&bytes, *batch);
            }
            TimedRecord { time, source, bytes }
        };
        spans.into_iter().filter(|(start, end)| start < end).map(record).collect()
    }

    /// Sets the times of consecutive records of one file, which initially have the time of the record before them.
    pub fn set_times(&mut self, records: &mut [TimedRecord]) {
        let Some(mut time) = records.first().map(|record| record.time) else { return };
        let translation = self.decoder.translate_mixed(records.iter().map(|of| (&of.source, &*of.bytes)));
        let lines = translation.text.split_terminator('\n').map(str::as_bytes);
        let recorded = RecordedLines::new(lines, self.decoder.readings());
        let mut buffer = RecordBuffer::default();
        for (line, message) in recorded.messages(&self.reading) {
            buffer.add((translation.lines[line].index, message, translation.lines[line].offset));
        }
        let (text, _) = super::decoder::utf8(&buffer.bytes, |_| buffer.records.iter().map(|of| of.span).collect());
        let expected = vec![0; self.decoder.tables.inputs.len()];
        let tables = &self.decoder.tables;
        let mut builder = RowBuilder::new(tables, &text, &expected, DefaultTime::Before(Some(time)), None);
        let mut typed = TypedEnds::new(&buffer.typed, &mut self.scanner);
        let mut objects = buffer.records.chunk_by(|one, next| one.message == next.message).peekable();
        for (index, record) in records.iter_mut().enumerate() {
            if let Some(of_record) = objects.next_if(|objects| objects[0].message == index) {
                each_record(&mut self.scanner, &text, &of_record[..1], &mut typed, tables, &mut builder);
                time = builder.last_time().unwrap_or(time);
            }
            record.time = time;
        }
    }
}

impl Decoder {
    /// Translates contiguous records.
    pub(super) fn translate_mixed<'r>(
        &self,
        records: impl Iterator<Item = (&'r RecordSource, &'r [u8])>,
    ) -> Translation {
        let mut fitted: HashMap<*const SourceFile, TextSyntax> = HashMap::new();
        let mut to = Translation::with_capacity(0);
        let mut end = 0;
        for (index, (source, bytes)) in records.enumerate() {
            end += bytes.len();
            let span = (end - bytes.len(), end);
            match &source.file.syntax {
                TextSyntax::JsonLines => to.push_payload(index, span, bytes, true),
                TextSyntax::Verbatim => to.push_verbatim(index, span, bytes),
                TextSyntax::Frames(_) | TextSyntax::Mixed(_) => to.push_payload(index, span, bytes, false),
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
