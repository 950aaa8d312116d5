//! Reads the full contents of a table from a file or a server response.

use crate::reader::text_format;
use crate::reader::unpack::columnar::ColumnarInput;
use rarog_connectors::poll::PolledText;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{
    DecodedChunk, Decoder, TextChunk, TextSyntax, TimeCarry, TopicReading, batch_offset_after,
};
use rarog_dataflow::table::fetched::FetchedRows;
use rarog_dataflow::text::{FileReader, TextFormat};
use rarog_plan::plan::{NodeId, Plan};
use std::io::{self, Cursor, Read};
use std::sync::Arc;

/// An incremental reader. Each part must be decoded before the next one is requested.
pub struct TableText {
    input: Box<dyn Read + Send>,
    reader: FileReader,
    decoder: Arc<Decoder>,
    reading: Arc<TopicReading>,
    time: i64,
    /// The offset of the latest `.evt` BATCH, in ns.
    batch: i64,
    has_rows: bool,
    first_error: Option<String>,
}

impl TableText {
    /// `time` is the event time of rows without a timestamp.
    pub fn new(
        input: impl Read + Send + 'static,
        format: Option<TextFormat>,
        decoder: Arc<Decoder>,
        reading: Arc<TopicReading>,
        time: i64,
    ) -> TableText {
        let reader = FileReader::new(format, None, 0, None).for_reading(&decoder, &reading);

        TableText {
            input: Box::new(input),
            reader,
            decoder,
            reading,
            time,
            batch: 0,
            has_rows: false,
            first_error: None,
        }
    }

    /// Reads a fetched text, which has arrived at `time`.
    pub fn of_fetch(text: PolledText, decoder: Arc<Decoder>, reading: Arc<TopicReading>, time: i64) -> TableText {
        let columns = ColumnarInput::of_bytes(&text.bytes);
        TableText::new(Cursor::new(text.bytes), text.format.map(text_format), decoder, reading, time)
            .with_columns(columns)
    }

    /// Returns the rows that the text gives a table.
    pub fn into_rows(mut self, plan: &Plan, table: NodeId) -> io::Result<FetchedRows> {
        let mut end = Ok(());
        let inputs = std::iter::from_fn(|| {
            let part = self.next_part().map_err(|error| end = Err(error)).ok()??;
            Some(self.decode(Chunk::default(), &part).inputs)
        });
        let rows = FetchedRows::of(plan, table, inputs);
        end.map(|()| rows)
    }

    /// Reads a columnar file instead, if there is one.
    pub fn with_columns(mut self, input: Option<ColumnarInput>) -> TableText {
        if let Some(input) = input {
            self.reader = self.reader.with_columns(Some(input.rows_from(0))).for_reading(&self.decoder, &self.reading);
        }
        self
    }

    /// Returns the next records, or `None` at the end. Fails on a read error, or if there are records but no valid row.
    pub fn next_part(&mut self) -> io::Result<Option<TextChunk>> {
        let part = self.reader.next(|reader| reader.read_from(&mut self.input))?;
        match self.first_error() {
            Some(reason) if part.is_none() && !self.has_rows => {
                Err(io::Error::other(format!("none of its records is a valid row: {reason}")))
            }
            _ => Ok(part),
        }
    }

    /// Returns the error for the first invalid row.
    pub fn first_error(&self) -> Option<&str> {
        self.first_error.as_deref()
    }

    /// Returns notes on the detected format and on missing columns, only once.
    pub fn remarks(&mut self) -> Vec<String> {
        let (notes, warnings) = self.reader.take_notes(&self.decoder, Some(&self.reading));
        [notes, warnings].concat()
    }

    /// Like [`TableText::remarks`], as lines of a log.
    pub fn notes(&mut self, name: &str) -> Vec<String> {
        self.reader.notes(name, &self.decoder, Some(&self.reading))
    }

    /// Decodes a part into a chunk.
    pub fn decode(&mut self, chunk: Chunk, part: &TextChunk) -> DecodedChunk {
        let decoded = self.decoder.text_of(&self.reading, chunk, part, self.batch, &TimeCarry::fixed(self.time));
        if part.syntax == TextSyntax::Evt {
            self.batch = batch_offset_after(&part.text, self.batch);
        }
        self.has_rows |= decoded.records > decoded.no_reader;
        let of_type = || (decoded.no_reader > 0).then(|| "they have other event types".to_owned());
        self.first_error =
            self.first_error.take().or_else(|| decoded.dead.first().map(|dead| dead.detail.clone())).or_else(of_type);
        decoded
    }
}
