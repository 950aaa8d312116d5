//! Records out of an open source, one by one, as JSON, whatever the source gives.

use super::source::LookedAt;
use crate::failure::Failure;
use rarog_connectors::connector::{MessageSource, OpenConnectorSource};
use rarog_connectors::message::Message;
use rarog_connectors::text::{TextSource, TextUnit};
use rarog_dataflow::codec::FormatDetector;
use rarog_dataflow::decode::Decoder;
use rarog_dataflow::text::TextSyntax;
use rarog_lang::plan::Plan;
use rarog_runtime::chunks::{ChunkCutter, text_format};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// How long the goodbye to a broker may take.
const GOODBYE: Duration = Duration::from_secs(1);
/// Messages that are taken at once.
const MESSAGES: u64 = 1000;

pub enum RecordReader {
    /// Messages of a connector, and the filters by which they come.
    Messages(Arc<dyn MessageSource>, Vec<String>),
    Text(Box<TextRecords>),
}

/// The records of a text.
pub struct TextRecords {
    text: TextSource,
    cutter: ChunkCutter,
    /// Knows formats. Without inputs it takes columns as they are.
    decoder: Decoder,
    name: String,
    /// Whether the first bytes have been checked for the payloads of a codec.
    is_detected: bool,
    /// The records that have not been taken.
    records: VecDeque<Vec<u8>>,
}

impl RecordReader {
    /// Reads what was opened.
    pub fn new(looked_at: &LookedAt, source: OpenConnectorSource) -> Result<RecordReader, Failure> {
        Ok(match source {
            OpenConnectorSource::Messages(messages) => RecordReader::Messages(messages, looked_at.filters.clone()),
            OpenConnectorSource::Polled(_) => unreachable!("only tables have such sources"),
            OpenConnectorSource::Files(set, hooks) => {
                let first = set.first(hooks).map_err(|error| Failure::usage(error.to_string()))?;
                return RecordReader::new(looked_at, OpenConnectorSource::Text(first));
            }
            OpenConnectorSource::Text(text) => {
                let format = match text.unit {
                    TextUnit::Bytes(format) => format.map(text_format),
                    TextUnit::Lines => None,
                };
                RecordReader::Text(Box::new(TextRecords {
                    cutter: ChunkCutter::new(format, None, 0, None),
                    decoder: Decoder::new(&Plan::default()),
                    name: looked_at.name.clone(),
                    is_detected: format.is_some(),
                    records: VecDeque::new(),
                    text,
                }))
            }
        })
    }

    /// Gives up to so many records that have come: topic, the filter by which they came, payload. False: there are no more at the
    /// moment. The error says why it cannot be read.
    pub fn take(&mut self, limit: u64, mut see: impl FnMut(&str, &str, &[u8])) -> Result<bool, String> {
        match self {
            RecordReader::Messages(source, filters) => {
                let messages = source.receive(limit.min(MESSAGES) as usize);
                for message in messages.iter().filter(|message| !message.is_tombstone) {
                    let filter = filters.iter().find(|filter| source.matches(filter, &message.topic));
                    see(&message.topic, filter.map_or("", |filter| filter), &message.payload);
                }
                source.acknowledge(&mut messages.iter().map(|message: &Message| message.receipt));
                Ok(!messages.is_empty())
            }
            RecordReader::Text(records) => records.take(limit, |line| see("", "", line)),
        }
    }

    /// Will nothing more come?
    pub fn has_ended(&self) -> bool {
        match self {
            RecordReader::Messages(source, _) => source.state().is_final(),
            RecordReader::Text(records) => records.cutter.is_empty() && records.records.is_empty(),
        }
    }

    /// Ends it.
    pub fn close(&self) {
        if let RecordReader::Messages(source, _) = self {
            source.close(GOODBYE);
        }
    }
}

impl TextRecords {
    fn take(&mut self, limit: u64, mut see: impl FnMut(&[u8])) -> Result<bool, String> {
        if self.records.is_empty() && !self.fill()? {
            return Ok(false);
        }
        for record in self.records.drain(..self.records.len().min(limit as usize)) {
            see(&record);
        }
        Ok(true)
    }

    /// Reads on until there are lines; false: nothing has come, or nothing will.
    fn fill(&mut self) -> Result<bool, String> {
        while !self.cutter.is_empty() {
            let cut = self.cutter.cut(true, || None).map_err(|cause| format!("cannot read {}: {cause}", self.name))?;
            if let Some(taken) = self.cutter.taken() {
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
                None => match self.text.take() {
                    Some(block) => {
                        if !std::mem::replace(&mut self.is_detected, true) {
                            let codec = FormatDetector::default().of_stream(&block.bytes);
                            self.cutter = ChunkCutter::new(None, None, 0, None).with_codec(codec);
                        }
                        self.cutter.push(&block.bytes);
                    }
                    None if self.text.has_ended() => self.cutter.end(),
                    None => return Ok(false),
                },
            }
        }
        Ok(false)
    }
}
