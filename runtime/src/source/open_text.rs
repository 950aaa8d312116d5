//! Text sources: reads records from a file, standard input or a generator.

use super::file_feed::{FeedItem, FeedStart, FileFeed};
use super::file_text::FileText;
use super::held_text::{FileBatch, HeldText};
use super::sorted_files::SortedPositions;
use super::{SourcePosition, TextEvidence};
use crate::order::{ClockBounds, RecordTime, UnitState};
use crate::reader::merge::CHECKED_BYTES;
use crate::reader::{FileProgress, supply_from, text_format};
use crate::source::history::{HistoryCursor, HistoryRecords};
use crate::support::error::InputError;
use crate::wiring::SourceRoute;
use crate::wiring::file_share::FileShare;
use rarog_connectors::connector::{ConnectionState, SourceHooks};
use rarog_connectors::file_input::FileSet;
use rarog_connectors::text::{LastRows, TextBlock, TextSource, TextUnit};
use rarog_dataflow::decode::{
    Decoder, RecordTimer, SourceFile, TextChunk, TextForm, TextSyntax, TimedRecord, TimedRecords, TopicReading,
};
use rarog_dataflow::text::{FileReader, TextFormat};
use rarog_plan::evt::{LineContent, content};
use rarog_plan::plan::Plan;
use std::sync::Arc;

/// A batch of records from a text.
pub struct TextRecords {
    /// Positions are in bytes, or in readings for a generator.
    pub part: TextChunk,
    /// The form of the text, unless it is UTF-8 lines.
    pub form: Option<TextForm>,
    /// The position in each file after the records, if the source tracks several.
    pub files: Vec<FileProgress>,
    pub evidence: Option<TextEvidence>,
    /// How to decode the records.
    pub reading: Arc<TopicReading>,
    /// The index of the plan's source.
    pub source: u32,
    /// Whether records without a timestamp get their arrival time, instead of the time of the previous record.
    pub by_arrival: bool,
    /// Whether the records were written before the source was opened, as far as that is known.
    pub has_waited: bool,
    /// The offset of the last `.evt` BATCH, unless `part` contains it.
    pub batch: Option<i64>,
    pub bounds: ClockBounds,
    /// The position after the records, if they are historical.
    pub cursor: Option<HistoryCursor>,
    /// Set if the records must be in time order, and nothing has checked that.
    pub on_disorder: Option<FailureHook>,
}

pub type FailureHook = Arc<dyn Fn(InputError) + Send + Sync>;

/// The start position and the callbacks of a text source.
pub struct TextStart {
    pub position: SourcePosition,
    /// When the position was stored, in ns.
    pub stored_at: Option<i64>,
    pub plan: Arc<Plan>,
    /// Receives the note on the detected format.
    pub log: Arc<dyn Fn(&str) + Send + Sync>,
    /// Called when the text cannot be read.
    pub failed: FailureHook,
}

/// An open text source.
pub struct OpenText {
    input: TextInput,
    /// The positions at which it starts to follow files, unless they are the stored ones.
    pub first_positions: Option<Vec<FileProgress>>,
    /// Replaces the positions once all records that were taken are in chunks.
    pub(crate) moved_positions: Option<Vec<FileProgress>>,
    pub starts_at_end: bool,
    /// Whether a chunk may have several sources.
    pub(crate) mixes: bool,
    /// Provides the evidence for the positions of a file that is read by itself.
    pub(super) single_file: Option<FileText>,
    start: TextStart,
    /// The index of the plan's source.
    source: u32,
    /// How to decode the records.
    reading: Arc<TopicReading>,
    /// Whether records without a timestamp get their arrival time.
    is_live: bool,
    /// Whether the input is exhausted.
    is_exhausted: bool,
    /// Whether a read has failed, which ends the pipeline.
    has_failed: bool,
    subscriptions: Vec<u32>,
    /// Created when it is first merged with other units.
    timer: Option<RecordTimer>,
    held: HeldText,
    /// Set for a history.
    cursor: Option<HistoryCursor>,
    /// Set while the records are sorted ones.
    sorted: Option<Box<SortedPositions>>,
    /// The size of the records that were taken.
    bytes: usize,
}

enum TextInput {
    /// Whole JSON lines.
    Lines(TextSource),
    Bytes {
        text: TextSource,
        reader: Box<FileReader>,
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
        source: u32,
        subscriptions: &[u32],
        decoder: &Arc<Decoder>,
    ) -> OpenText {
        let reading = Arc::new(decoder.readings().of_lines(Some(subscriptions)));
        let is_live = text.is_live;
        let input = match text.unit {
            TextUnit::Lines => TextInput::Lines(text),
            TextUnit::Bytes(format) => {
                let format = format.map(text_format).or(reading.has_plain_lines().then_some(TextFormat::Lines));
                let reader = FileReader::new(format, None, start.position.offset, start.position.form.clone());
                let reader = Box::new(reader.for_reading(decoder, &reading));
                TextInput::Bytes { text, reader, name, decoder: decoder.clone() }
            }
        };
        OpenText { is_live, ..OpenText::of_input(input, start, source, subscriptions, reading) }
    }

    fn of_input(
        input: TextInput,
        start: TextStart,
        source: u32,
        subscriptions: &[u32],
        reading: Arc<TopicReading>,
    ) -> OpenText {
        OpenText {
            input,
            first_positions: None,
            moved_positions: None,
            starts_at_end: false,
            mixes: false,
            single_file: None,
            start,
            source,
            reading,
            is_live: false,
            is_exhausted: false,
            has_failed: false,
            subscriptions: subscriptions.to_vec(),
            timer: None,
            held: HeldText::default(),
            cursor: None,
            sorted: None,
            bytes: 0,
        }
    }

    /// `records` are those after `cursor`.
    pub(crate) fn of_history(
        records: HistoryRecords,
        cursor: HistoryCursor,
        wake: Arc<dyn Fn() + Send + Sync>,
        start: TextStart,
        route: &SourceRoute,
        decoder: &Decoder,
    ) -> std::io::Result<OpenText> {
        let reading = Arc::new(decoder.readings().of_lines(Some(&route.subscriptions)));
        let input = TextInput::Files(FileFeed::of_history(wake, records)?);
        Ok(OpenText {
            cursor: Some(cursor),
            ..OpenText::of_input(input, start, route.source, &route.subscriptions, reading)
        })
    }

    pub(super) fn of_files(
        set: FileSet,
        share: Option<FileShare>,
        hooks: SourceHooks,
        start: TextStart,
        source: u32,
        subscriptions: &[u32],
        decoder: &Decoder,
    ) -> std::io::Result<OpenText> {
        let reading = Arc::new(decoder.readings().of_lines(Some(subscriptions)));
        let is_live = set.follows;
        let starts_at_end = set.starts_at_end;
        let is_first = set.follows && !(start.position.has_horizons && start.position.former_paths.is_empty());
        let feed = FeedStart::new(set, share, &start, subscriptions, &hooks);
        let first_positions = is_first.then(|| feed.saved.clone());
        let text = OpenText::of_input(TextInput::Files(FileFeed::start(feed)?), start, source, subscriptions, reading);
        Ok(OpenText { first_positions, starts_at_end, is_live, ..text })
    }

    /// Returns the index of the plan's source.
    pub fn source(&self) -> u32 {
        self.source
    }

    pub fn follows_files(&self) -> bool {
        self.is_live && matches!(self.input, TextInput::Files(_))
    }

    /// Returns how to decode the records.
    pub fn reading(&self) -> &Arc<TopicReading> {
        &self.reading
    }

    /// Returns whether all records have been taken.
    pub fn has_ended(&self) -> bool {
        self.is_exhausted && self.held.is_empty()
    }

    /// Returns whether it reads files, as opposed to a pipe or a generator.
    pub fn is_file(&self) -> bool {
        match &self.input {
            TextInput::Lines(_) => false,
            TextInput::Bytes { text, .. } => !text.is_live,
            TextInput::Files(_) => true,
        }
    }

    /// Returns the state of the input after the records taken or offered so far.
    pub fn state(&self) -> UnitState {
        match &self.input {
            _ if self.is_exhausted => UnitState::Ended,
            TextInput::Files(feed) if feed.is_caught_up => UnitState::CaughtUp,
            _ if self.is_file() => UnitState::Backlog,
            _ => UnitState::CaughtUp,
        }
    }

    /// Takes up to `limit` available records without blocking.
    pub fn take(&mut self, limit: Option<usize>) -> Option<TextRecords> {
        Some(match self.read(limit)? {
            TextPart::Chunk(part, form) => {
                self.is_live = self.is_live && !has_offsets(&part);
                self.records(part, form)
            }
            TextPart::Files(batch) => self.mixed_records(batch.records, batch.positions),
        })
    }

    /// Reads more records once all previously offered ones are released, and returns their times.
    pub(super) fn offer(&mut self, wall: i64) -> Vec<RecordTime> {
        while self.held.is_empty()
            && let Some(part) = self.read(None)
        {
            let before = &mut self.start.position;
            let mut batch = match part {
                TextPart::Files(batch) => batch,
                TextPart::Chunk(part, form) => {
                    let file = SourceFile::unnamed(&part);
                    let offset = part.end_offset;
                    let records = TimedRecords::split(part, &file, before.time, &mut before.batch);
                    let after = FileProgress { offset, batch: before.batch, form, ..FileProgress::default() };
                    FileBatch { records, positions: vec![after], files: vec![Some(file)] }
                }
            };
            if !matches!(&self.input, TextInput::Files(feed) if feed.has_times) {
                let timer =
                    self.timer.get_or_insert_with(|| RecordTimer::new(&self.start.plan, Some(&self.subscriptions)));
                timer.set_times(&mut batch.records);
            }
            let time = |record: &TimedRecord| RecordTime::unless_future(record.time, wall);
            let times: Vec<RecordTime> = batch.records.iter().map(time).collect();
            self.held = HeldText::new(batch);
            if !times.is_empty() {
                return times;
            }
        }
        Vec::new()
    }

    /// Returns whether the offered records can share a chunk with those of other texts.
    pub(super) fn can_mix(&self) -> bool {
        self.mixes && self.held.are_regular()
    }

    /// Takes the next `count` offered records.
    pub(super) fn release(&mut self, count: usize, bounds: ClockBounds) -> TextRecords {
        let records = self.held.release(count);
        let mut records = TextRecords { bounds, ..self.mixed_records(records, self.held.positions.clone()) };
        if !matches!(self.input, TextInput::Files(_)) {
            records.batch = records.files.pop().map(|only| only.batch);
        }
        records
    }

    fn mixed_records(&mut self, records: TimedRecords, files: Vec<FileProgress>) -> TextRecords {
        if let Some(cursor) = &mut self.cursor {
            cursor.advance(&records);
        }
        let files = self.sorted.as_mut().map_or(files, |sorted| sorted.pass(&records));
        let part = TextChunk { end_offset: files.last().map_or(0, |last| last.offset), ..records.into_chunk(0) };
        let form = files.last().and_then(|last| last.form.clone());
        TextRecords { files, ..self.records(part, form) }
    }

    pub(super) fn connection(&self) -> Option<ConnectionState> {
        if let TextInput::Bytes { text, .. } = &self.input { text.connection() } else { None }
    }

    fn evidence_after(&mut self, part: &TextChunk) -> Option<TextEvidence> {
        if let Some(file) = &self.single_file {
            return file.marks(part.end_offset).ok().map(TextEvidence::File);
        }
        self.connection()?;
        let evidence =
            self.start.position.evidence.get_or_insert(TextEvidence::Rows(LastRows::from_offset(part.offset)));
        if let TextEvidence::Rows(rows) = evidence {
            rows.advance(&part.text);
        }
        Some(evidence.clone())
    }

    fn records(&mut self, part: TextChunk, form: Option<TextForm>) -> TextRecords {
        self.bytes += part.text.len();
        // Both count bytes only roughly.
        let is_unchecked = self.bytes > CHECKED_BYTES / 2
            && self.is_file()
            && !self.is_live
            && self.sorted.is_none()
            && self.cursor.is_none()
            && part.syntax != TextSyntax::Evt
            && self.start.plan.needs_time_order();
        TextRecords {
            on_disorder: is_unchecked.then(|| self.start.failed.clone()),
            evidence: self.evidence_after(&part),
            part,
            form,
            files: Vec::new(),
            reading: self.reading.clone(),
            source: self.source,
            by_arrival: self.is_live,
            has_waited: self.is_file() && !matches!(&self.input, TextInput::Files(feed) if feed.was_caught_up),
            batch: None,
            bounds: ClockBounds::default(),
            cursor: self.cursor,
        }
    }

    fn read(&mut self, limit: Option<usize>) -> Option<TextPart> {
        if self.is_exhausted || self.has_failed {
            return None;
        }
        self.next(limit).unwrap_or_else(|error| {
            self.has_failed = true;
            (self.start.failed)(error);
            None
        })
    }

    fn next(&mut self, limit: Option<usize>) -> Result<Option<TextPart>, InputError> {
        match &mut self.input {
            TextInput::Lines(text) => {
                let block = text.take();
                self.is_exhausted = text.has_ended();
                let lines = |block: TextBlock| TextChunk {
                    end_offset: block.end,
                    ..TextChunk::lines(TextSyntax::JsonLines, block.bytes, block.offset)
                };
                return Ok(block.map(|block| TextPart::Chunk(lines(block), None)));
            }
            TextInput::Files(feed) => match feed.take(limit) {
                Some(FeedItem::Records(batch)) => {
                    self.moved_positions = None;
                    return Ok(Some(TextPart::Files(batch)));
                }
                Some(FeedItem::Moved(positions)) => {
                    self.moved_positions = Some(positions);
                    return self.next(limit);
                }
                Some(FeedItem::Order(sorted)) => {
                    self.sorted = sorted;
                    return self.next(limit);
                }
                Some(FeedItem::Failed(error)) => return Err(error),
                item => self.is_exhausted = item.is_some(),
            },
            TextInput::Bytes { text, reader, name, decoder } => {
                reader.limit(limit);
                let part = reader.next(|reader| Ok(supply_from(text, reader)));
                let part = part.and_then(|part| reader.require_columns(decoder, Some(&self.reading)).and(Ok(part)));
                let part = part.map_err(|error| InputError::Text { name: name.clone(), error })?;
                for note in &reader.notes(name, decoder, Some(&self.reading)) {
                    (self.start.log)(note);
                }
                self.is_exhausted = reader.is_empty();
                match part {
                    Some(part) if part.text.is_empty() => return self.next(limit),
                    part => return Ok(part.map(|part| TextPart::Chunk(part, reader.form().cloned()))),
                }
            }
        }
        Ok(None)
    }
}

enum TextPart {
    Chunk(TextChunk, Option<TextForm>),
    Files(FileBatch),
}

/// Returns whether these are `.evt` lines with offsets. Those count from 1970, so the text is a replay.
fn has_offsets(part: &TextChunk) -> bool {
    let is_timed =
        |line: &str| matches!(content(line.trim()), Some(LineContent::Batch(_) | LineContent::Event(Some(_), _)));
    part.syntax == TextSyntax::Evt && String::from_utf8_lossy(&part.text).lines().any(is_timed)
}
