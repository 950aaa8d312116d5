//! A text that a pipeline reads by itself: the bytes of a file or of standard input, or lines of a generator, as records.

use super::file_feed::{FeedItem, FeedStart, FileFeed};
use crate::checkpoint::{FileProgress, SourcePosition};
use crate::chunks::{ChunkCutter, text_format};
use crate::distributed::units::FileShare;
use crate::error::InputError;
use rarog_connectors::file::FileSet;
use rarog_connectors::text::{TextBlock, TextSource, TextUnit};
use rarog_dataflow::decode::{Decoder, TopicReading};
use rarog_dataflow::text::{TextChunk, TextForm, TextFormat, TextSyntax};
use rarog_lang::evt::{LineContent, content};
use rarog_lang::plan::Plan;
use std::sync::Arc;

/// A batch of records from a text.
pub struct TextRecords {
    /// Positions are in bytes, or in readings for a generator.
    pub part: TextChunk,
    /// The form of the text, unless it is UTF-8 lines.
    pub form: Option<TextForm>,
    /// The position in each file after the records, if the source tracks several.
    pub files: Vec<FileProgress>,
    /// How to decode the records.
    pub reading: Arc<TopicReading>,
    /// The index of the plan's source.
    pub source: u32,
    /// Whether records without a timestamp get their arrival time, instead of the time of the previous record.
    pub by_arrival: bool,
}

/// The start position and the callbacks of a text source.
pub struct TextStart {
    pub position: SourcePosition,
    pub plan: Arc<Plan>,
    /// Receives the note on the detected format.
    pub say: Arc<dyn Fn(&str) + Send + Sync>,
    /// Called when the text cannot be read.
    pub failed: Box<dyn Fn(InputError) + Send + Sync>,
}

/// A text that is being read.
pub struct OpenText {
    input: TextInput,
    start: TextStart,
    /// The source of the plan that it belongs to.
    source: u32,
    /// How its records are read.
    reading: Arc<TopicReading>,
    /// Whether records without a timestamp get their arrival time.
    is_live: bool,
    /// It has given all there is.
    is_over: bool,
    /// It cannot be read, which ends the pipeline.
    has_failed: bool,
}

enum TextInput {
    /// Whole JSON lines.
    Lines(TextSource),
    Bytes {
        text: TextSource,
        cutter: Box<ChunkCutter>,
        name: String,
        decoder: Arc<Decoder>,
    },
    Files(FileFeed),
}

impl OpenText {
    pub(super) fn new(
        text: TextSource,
        name: String,
        start: TextStart,
        (source, subscriptions): (u32, &[u32]),
        decoder: &Arc<Decoder>,
    ) -> OpenText {
        let (reading, is_live) = (Arc::new(decoder.readings().of_lines(Some(subscriptions))), text.is_live);
        let input = match text.unit {
            TextUnit::Lines => TextInput::Lines(text),
            TextUnit::Bytes(format) => {
                let format = format.map(text_format).or(reading.has_plain_lines().then_some(TextFormat::Lines));
                let cutter = ChunkCutter::new(format, None, start.position.offset, start.position.form.clone());
                let cutter = Box::new(cutter.for_reading(decoder, &reading));
                TextInput::Bytes { text, cutter, name, decoder: decoder.clone() }
            }
        };
        OpenText { input, start, source, reading, is_live, is_over: false, has_failed: false }
    }

    pub(super) fn of_files(
        (set, share, wake): (FileSet, Option<FileShare>, Arc<dyn Fn() + Send + Sync>),
        start: TextStart,
        (source, subscriptions): (u32, &[u32]),
        decoder: &Decoder,
    ) -> std::io::Result<OpenText> {
        let (reading, is_live) = (Arc::new(decoder.readings().of_lines(Some(subscriptions))), set.follows);
        let SourcePosition { mut files, offset, time, batch, form, .. } = start.position.clone();
        if files.is_empty() {
            // The file may have been read without `follow:` before.
            files.push(FileProgress {
                path: set.path.display().to_string(),
                offset,
                time,
                batch,
                form,
                ..Default::default()
            });
        }
        let (plan, say) = (start.plan.clone(), start.say.clone());
        let feed = FileFeed::start(FeedStart {
            set,
            share,
            plan,
            subscriptions: subscriptions.to_vec(),
            saved: files,
            say,
            wake,
        })?;
        Ok(OpenText {
            input: TextInput::Files(feed),
            start,
            source,
            reading,
            is_live,
            is_over: false,
            has_failed: false,
        })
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
        if self.is_over || self.has_failed {
            return None;
        }
        let next = self.next(most).unwrap_or_else(|error| {
            self.has_failed = true;
            (self.start.failed)(error);
            None
        });
        let (part, form, files) = next?;
        self.is_live = self.is_live && !has_offsets(&part);
        Some(TextRecords {
            part,
            form,
            files,
            reading: self.reading.clone(),
            source: self.source,
            by_arrival: self.is_live,
        })
    }

    fn next(&mut self, most: Option<usize>) -> Result<Option<TextPart>, InputError> {
        match &mut self.input {
            TextInput::Lines(text) => {
                let block = text.take();
                self.is_over = text.has_ended();
                let lines = |block: TextBlock| TextChunk {
                    behind: block.behind,
                    ..TextChunk::lines(TextSyntax::JsonLines, block.bytes, block.offset)
                };
                return Ok(block.map(|block| (lines(block), None, Vec::new())));
            }
            TextInput::Files(feed) => match feed.take(most) {
                Some(FeedItem::Records(part, files)) => {
                    let (behind, form) = files.last().map(|last| (last.offset, last.form.clone())).unwrap_or_default();
                    return Ok(Some((TextChunk { behind, ..part }, form, files)));
                }
                Some(FeedItem::Failed(error)) => return Err(error),
                item => self.is_over = item.is_some(),
            },
            TextInput::Bytes { text, cutter, name, decoder } => {
                cutter.limit(most);
                while !self.is_over {
                    let cut =
                        cutter.cut(true, || None).map_err(|error| InputError::Text { name: name.clone(), error })?;
                    cutter.notes(name, decoder, Some(&self.reading)).iter().for_each(|note| (self.start.say)(note));
                    self.is_over = cut.is_some() && cutter.is_empty();
                    match cut {
                        Some(part) if part.text.is_empty() => {}
                        Some(part) => return Ok(Some((part, cutter.form().cloned(), Vec::new()))),
                        None => match text.take() {
                            Some(block) => cutter.push(&block.bytes),
                            None if text.has_ended() => cutter.end(),
                            None => break,
                        },
                    }
                }
            }
        }
        Ok(None)
    }
}

/// Records, with the form of their text and the positions of their files.
type TextPart = (TextChunk, Option<TextForm>, Vec<FileProgress>);

/// Returns whether these are `.evt` lines with offsets. Those count from 1970, so the text is a replay.
fn has_offsets(part: &TextChunk) -> bool {
    let is_timed =
        |line: &str| matches!(content(line.trim()), Some(LineContent::Batch(_) | LineContent::Event(Some(_), _)));
    part.syntax == TextSyntax::Evt && String::from_utf8_lossy(&part.text).lines().any(is_timed)
}
