//! Reads individual records from any open source, converting text formats to JSON.

use super::source::InspectedSource;
use crate::failure::Failure;
use rarog_connectors::connector::{MessageSource, OpenConnectorSource};
use rarog_connectors::message::Message;
use rarog_connectors::text::{TextSource, TextUnit};
use rarog_dataflow::codec::FormatDetector;
use rarog_dataflow::decode::{Decoder, TextSyntax};
use rarog_dataflow::text::{FileReader, Supply};
use rarog_lang::plan::Plan;
use rarog_runtime::reader::dataset::Dataset;
use rarog_runtime::reader::unpack::columnar::ColumnarInput;
use rarog_runtime::reader::{supply_from, text_format};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for disconnecting from a broker.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum messages per receive call.
const MESSAGES: u64 = 1000;

pub enum RecordReader {
    /// A message source and its topic filters.
    Messages(Arc<dyn MessageSource>, Vec<String>),
    Text(Box<TextRecords>),
}

/// Splits a text source into records.
pub struct TextRecords {
    text: TextSource,
    reader: FileReader,
    /// The files that follow.
    columnar: VecDeque<ColumnarInput>,
    /// Decodes the text formats. Its plan has no inputs, so columns pass through unchanged.
    decoder: Decoder,
    name: String,
    /// Whether the first bytes have been checked for the payloads of a codec.
    is_detected: bool,
    /// Decoded records that have not been consumed yet.
    records: VecDeque<Vec<u8>>,
}

impl RecordReader {
    pub fn new(looked_at: &InspectedSource, source: OpenConnectorSource) -> Result<RecordReader, Failure> {
        Ok(match source {
            OpenConnectorSource::Messages(messages) => RecordReader::Messages(messages, looked_at.filters.clone()),
            OpenConnectorSource::Polled(_) => unreachable!("only tables have such sources"),
            OpenConnectorSource::Files(set, hooks) => {
                let mut dataset = Dataset::default();
                let paths = dataset.list(&set).map_err(|error| Failure::usage(error.to_string()))?;
                for note in dataset.notes() {
                    say_line!("{note}");
                }
                let path = paths.first().unwrap_or(&set.path);
                let first = set.sample(path, hooks).map_err(|error| Failure::usage(error.to_string()))?;
                let columnar: VecDeque<_> = paths.iter().map_while(|path| dataset.columns(path)).collect();
                if paths.len() > 1 && columnar.is_empty() {
                    say_line!("reading {}, the first of {} files", path.display(), paths.len());
                }
                RecordReader::of_text(looked_at, first, columnar)
            }
            OpenConnectorSource::Text(text) => RecordReader::of_text(looked_at, text, VecDeque::new()),
        })
    }

    fn of_text(looked_at: &InspectedSource, text: TextSource, mut columnar: VecDeque<ColumnarInput>) -> RecordReader {
        let format = match text.unit {
            TextUnit::Bytes(format) => format.map(text_format),
            TextUnit::Lines => None,
        };
        RecordReader::Text(Box::new(TextRecords {
            reader: FileReader::new(format, None, 0, None)
                .with_columns(columnar.pop_front().map(|file| file.rows_from(0))),
            columnar,
            decoder: Decoder::new(&Plan::default()),
            name: looked_at.name.clone(),
            is_detected: format.is_some(),
            records: VecDeque::new(),
            text,
        }))
    }

    /// Passes up to `limit` available records to `visit` as topic, matching filter and payload. Returns `false` if none
    /// are available, or an error if the source cannot be read.
    pub fn take(&mut self, limit: u64, mut visit: impl FnMut(&str, &str, &[u8])) -> Result<bool, String> {
        match self {
            RecordReader::Messages(source, filters) => {
                let messages = source.receive(limit.min(MESSAGES) as usize);
                for message in messages.iter().filter(|message| !message.is_tombstone) {
                    let filter = filters.iter().find(|filter| source.matches(filter, &message.topic));
                    visit(&message.topic, filter.map_or("", |filter| filter), &message.payload);
                }
                source.acknowledge(&mut messages.iter().map(|message: &Message| message.receipt));
                Ok(!messages.is_empty())
            }
            RecordReader::Text(records) => records.take(limit, |line| visit("", "", line)),
        }
    }

    /// Returns whether the source is exhausted.
    pub fn has_ended(&self) -> bool {
        match self {
            RecordReader::Messages(source, _) => source.state().is_final(),
            RecordReader::Text(records) => {
                records.reader.is_empty() && records.records.is_empty() && records.columnar.is_empty()
            }
        }
    }

    /// Closes the source.
    pub fn close(&self) {
        if let RecordReader::Messages(source, _) = self {
            source.close(CLOSE_TIMEOUT);
        }
    }
}

impl TextRecords {
    fn take(&mut self, limit: u64, mut visit: impl FnMut(&[u8])) -> Result<bool, String> {
        if self.records.is_empty() && !self.fill()? {
            return Ok(false);
        }
        for record in self.records.drain(..self.records.len().min(limit as usize)) {
            visit(&record);
        }
        Ok(true)
    }

    /// Reads until records are available. Returns `false` if no input is ready or the input has ended.
    fn fill(&mut self) -> Result<bool, String> {
        if let Some(next) = self.reader.is_empty().then(|| self.columnar.pop_front()).flatten() {
            self.reader = FileReader::new(None, None, 0, None).with_columns(Some(next.rows_from(0)));
        }
        loop {
            let cut = self.reader.next(|reader| {
                if !self.is_detected
                    && let Some(block) = self.text.take()
                {
                    self.is_detected = true;
                    let codec = FormatDetector::default().detect_stream(&block.bytes);
                    *reader = FileReader::new(None, None, 0, None).with_codec(codec);
                    reader.push(&block.bytes);
                    return Ok(Supply::Bytes);
                }
                Ok(if self.is_detected || self.text.has_ended() {
                    supply_from(&mut self.text, reader)
                } else {
                    Supply::Pending
                })
            });
            let cut = cut.map_err(|cause| format!("cannot read {}: {cause}", self.name))?;
            if let Some(taken) = self.reader.take_detection_note() {
                say_line!("{}: {taken}", self.name);
            }
            match cut {
                Some(part) if matches!(part.syntax, TextSyntax::Frames(_)) => {
                    let starts = std::iter::once(&0).chain(&part.ends);
                    self.records = starts
                        .zip(&part.ends)
                        .map(|(start, end)| part.text[*start as usize..*end as usize].into())
                        .collect();
                    return Ok(true);
                }
                Some(part) if !part.text.is_empty() => {
                    let lines = self.decoder.json_lines(&part);
                    let lines = lines.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
                    self.records = lines.filter(|line| !line.is_empty()).map(Vec::from).collect();
                    return Ok(true);
                }
                Some(_) => {}
                None => return Ok(self.reader.is_empty() && !self.columnar.is_empty()),
            }
        }
    }
}
