//! A text that has all rows of a table: a file, or the answer of a server.

use crate::chunks::ChunkCutter;
use crate::error::TextError;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{Decoder, TimeCarry, TopicReading, batch_offset_behind};
use rarog_dataflow::rt::DecodedChunk;
use rarog_dataflow::text::{TextChunk, TextFormat, TextSyntax};
use std::io::{ErrorKind, Read};
use std::sync::Arc;

/// It is read part by part, and each part is decoded before the next one is asked for.
pub struct TableText {
    input: Box<dyn Read + Send>,
    cutter: ChunkCutter,
    decoder: Arc<Decoder>,
    reading: Arc<TopicReading>,
    time: i64,
    /// `.evt`: offset of the last BATCH so far, ns.
    batch: i64,
    has_rows: bool,
    complaint: Option<String>,
}

impl TableText {
    /// Its rows have this event time if they tell none.
    pub fn new(
        input: impl Read + Send + 'static,
        format: Option<TextFormat>,
        decoder: Arc<Decoder>,
        reading: Arc<TopicReading>,
        time: i64,
    ) -> TableText {
        let cutter = ChunkCutter::new(format, None, 0, None).for_reading(&decoder, &reading);

        TableText { input: Box::new(input), cutter, decoder, reading, time, batch: 0, has_rows: false, complaint: None }
    }

    /// The next records; `None`: all were given. Fails if the text cannot be read, or has records and not one is a row.
    pub fn next_part(&mut self) -> Result<Option<TextChunk>, TextError> {
        while !self.cutter.is_empty() {
            if let Some(part) = self.cutter.cut(false, || None)? {
                return Ok(Some(part));
            }
            match self.cutter.read_from(&mut self.input) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error.into()),
                _ => {}
            }
        }
        self.complaint().filter(|_| !self.has_rows).map_or(Ok(None), |why| Err(TextError::NoRows(why.into())))
    }

    /// Why the first record that is no row is none.
    pub fn complaint(&self) -> Option<&str> {
        self.complaint.as_deref()
    }

    /// What it was taken for, and the columns that it lacks; once.
    pub fn remarks(&mut self) -> Vec<String> {
        let Some(taken) = self.cutter.taken() else { return Vec::new() };
        let missing =
            self.cutter.form().and_then(|form| self.decoder.missing_columns(Some(&self.reading), &form.syntax));
        std::iter::once(taken).chain(missing).collect()
    }

    /// Makes a chunk of a part.
    pub fn decode(&mut self, chunk: Chunk, part: &TextChunk) -> DecodedChunk {
        let decoded = self.decoder.text_of(&self.reading, chunk, part, self.batch, &TimeCarry::fixed(self.time));
        if part.syntax == TextSyntax::Evt {
            self.batch = batch_offset_behind(&part.text, self.batch);
        }
        self.has_rows |= decoded.records > decoded.no_reader;
        let of_type = || (decoded.no_reader > 0).then(|| "they have other event types".to_owned());
        self.complaint =
            self.complaint.take().or_else(|| decoded.dead.first().map(|dead| dead.detail.clone())).or_else(of_type);
        decoded
    }
}
