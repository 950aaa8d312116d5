//! A text that a pipeline reads by itself: the bytes of a file or of standard input, or lines of a generator, as records.

use crate::chunks::{ChunkCutter, text_format};
use crate::error::InputError;
use rarog_connectors::text::{TextBlock, TextSource, TextUnit};
use rarog_dataflow::decode::TopicReading;
use rarog_dataflow::decode::csv::WantedColumns;
use rarog_dataflow::text::{TextChunk, TextForm, TextFormat, TextSyntax};
use rarog_lang::evt::{LineContent, content};
use std::sync::Arc;

/// A batch of records from a text.
pub struct TextRecords {
    /// Positions are in bytes, or in readings for a generator.
    pub part: TextChunk,
    /// The form of the text, unless it is UTF-8 lines.
    pub form: Option<TextForm>,
    /// How to decode the records.
    pub reading: Arc<TopicReading>,
    /// The index of the plan's source.
    pub source: u32,
    /// Whether records without a timestamp get their arrival time, instead of the time of the previous record.
    pub by_arrival: bool,
}

/// The start position and the callbacks of a text source.
pub struct TextStart {
    pub position: u64,
    /// The form of the text, if it is known and not UTF-8 lines.
    pub form: Option<TextForm>,
    /// Receives the note on the detected format.
    pub say: Box<dyn Fn(&str) + Send + Sync>,
    /// Called when the text cannot be read.
    pub failed: Box<dyn Fn(InputError) + Send + Sync>,
}

/// A text that is being read.
pub struct OpenText {
    text: TextSource,
    /// `None`: it comes in whole lines.
    cutter: Option<ChunkCutter>,
    /// What it is, for people.
    what: String,
    start: TextStart,
    /// The source of the plan that it belongs to.
    source: u32,
    /// How its records are read.
    reading: Arc<TopicReading>,
    /// It has given all there is.
    is_over: bool,
    /// It cannot be read, which ends the pipeline.
    has_failed: bool,
}

impl OpenText {
    pub(super) fn new(
        text: TextSource,
        what: String,
        mut start: TextStart,
        (source, reading): (u32, Arc<TopicReading>),
        columns: WantedColumns,
    ) -> OpenText {
        let cutter = match text.unit {
            TextUnit::Lines => None,
            TextUnit::Bytes(format) => {
                let format = format.map(text_format).or(reading.has_plain_lines().then_some(TextFormat::Lines));
                let cutter = ChunkCutter::new(format, None, start.position, start.form.take());
                Some(cutter.with_columns(columns))
            }
        };
        OpenText { text, cutter, what, start, source, reading, is_over: false, has_failed: false }
    }

    /// Returns the index of the plan's source.
    pub fn source(&self) -> u32 {
        self.source
    }

    /// Returns how to decode the records.
    pub fn reading(&self) -> &Arc<TopicReading> {
        &self.reading
    }

    /// Returns whether all records have been taken.
    pub fn has_ended(&self) -> bool {
        self.is_over
    }

    /// Takes the available records without blocking, at most `most` if given.
    pub fn take(&mut self, most: Option<usize>) -> Option<TextRecords> {
        let (source, reading) = (self.source, self.reading.clone());
        let records = |part, form, by_arrival| TextRecords { part, form, reading: reading.clone(), source, by_arrival };
        let Some(cutter) = &mut self.cutter else {
            let block = self.text.take();
            self.is_over = self.text.has_ended();
            let lines = |block: TextBlock| TextChunk {
                behind: block.behind,
                ..TextChunk::lines(TextSyntax::JsonLines, block.bytes, block.offset)
            };
            return block.map(|block| records(lines(block), None, false));
        };
        cutter.limit(most);
        while !self.is_over && !self.has_failed {
            match cutter.cut(true, || None) {
                Ok(Some(part)) => {
                    self.is_over = cutter.is_empty();
                    if let Some(taken) = cutter.taken() {
                        (self.start.say)(&format!("{}: {taken}", self.what));
                    }
                    if !part.text.is_empty() {
                        self.text.is_live = self.text.is_live && !has_offsets(&part);
                        return Some(records(part, cutter.form().cloned(), self.text.is_live));
                    }
                }
                Ok(None) => match self.text.take() {
                    Some(block) => cutter.push(&block.bytes),
                    None if self.text.has_ended() => cutter.end(),
                    None => return None,
                },
                Err(error) => {
                    self.has_failed = true;
                    (self.start.failed)(InputError::Text { name: self.what.clone(), error });
                }
            }
        }
        None
    }
}

/// Returns whether these are `.evt` lines with offsets. Those count from 1970, so the text is a replay.
fn has_offsets(part: &TextChunk) -> bool {
    let is_timed =
        |line: &str| matches!(content(line.trim()), Some(LineContent::Batch(_) | LineContent::Event(Some(_), _)));
    part.syntax == TextSyntax::Evt && String::from_utf8_lossy(&part.text).lines().any(is_timed)
}
