//! The records of a text, as the decoder gets them.

use super::csv::CsvLayout;
use super::{ColumnBatch, TimedRecords};
use crate::encoding::TextEncoding;
use rarog_plan::plan::Plan;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// The information needed to resume parsing a text at any record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextForm {
    pub encoding: TextEncoding,
    pub syntax: TextSyntax,
}

/// The record syntax of a text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextSyntax {
    /// JSON, one object per line.
    JsonLines,
    /// Lines of `.evt`.
    Evt,
    /// Pretty-printed JSON, or a JSON array.
    Json,
    /// Rows of CSV.
    Csv(Arc<CsvLayout>),
    /// Self-delimiting payloads of the codec with this name.
    Frames(Arc<str>),
    /// Lines that are each the text of a record. The program selects it, so it is stored as `JsonLines`.
    #[serde(skip)]
    Verbatim,
    /// Records of several files, each with its origin and followed by a line break. Positions in it are not stored.
    #[serde(skip)]
    Mixed(Arc<Vec<RecordSource>>),
    /// Rows of a columnar file. Their text is only a placeholder, and their positions count rows.
    #[serde(skip)]
    Columns(Arc<ColumnBatch>),
}

/// Where a record of a [`TextSyntax::Mixed`] chunk comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordSource {
    pub file: Arc<SourceFile>,
    /// Its byte offset in the file.
    pub position: u64,
    /// `.evt`: the offset of the last BATCH before it, in ns.
    pub batch: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// Its path, or empty if the source is a single file.
    pub name: Arc<str>,
    /// Tells it from the other files of its source, also from earlier ones with its path. It is 0 for a single file.
    pub id: u64,
    pub syntax: TextSyntax,
    /// The event type that the file was given, as by `--input TYPE=FILE`.
    pub event: Option<Arc<str>>,
}

impl SourceFile {
    /// Describes the only file of a source, given one of its chunks.
    pub fn unnamed(part: &TextChunk) -> Arc<SourceFile> {
        Arc::new(SourceFile { name: "".into(), id: 0, syntax: part.syntax.clone(), event: None })
    }

    pub fn path(&self) -> Option<&Arc<str>> {
        Some(&self.name).filter(|name| !name.is_empty())
    }
}

/// Consecutive records of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextChunk {
    /// Complete records, transcoded to UTF-8 if they were valid.
    pub text: Vec<u8>,
    /// The end offset of each record. Empty for line-based formats.
    pub ends: Vec<u32>,
    /// Byte offset of the first record in the original.
    pub offset: u64,
    /// Byte offset after the last record in the original.
    pub end_offset: u64,
    /// The encoding of the original.
    pub encoding: TextEncoding,
    pub syntax: TextSyntax,
}

/// Maps offsets in a chunk to offsets in the original. Ascending queries scan each byte only once.
pub struct OffsetMapper<'c> {
    chunk: &'c TextChunk,
    /// The last queried offset, and its offset in the original.
    known: (usize, u64),
}

impl OffsetMapper<'_> {
    /// Returns the offset in the original of the byte at `at`.
    pub fn original_offset(&mut self, at: u64) -> u64 {
        let text = &self.chunk.text;
        let encoding = self.chunk.encoding;
        let at = at as usize;
        let (from, place) = if self.known.0 <= at { self.known } else { (0, self.chunk.offset) };
        self.known = (at, place + encoding.width(&text[from..at]));
        self.known.1
    }
}

impl TextChunk {
    /// Creates a chunk of UTF-8 lines that start at `offset` in a file.
    pub fn lines(syntax: TextSyntax, text: Vec<u8>, offset: u64) -> TextChunk {
        let end_offset = offset + text.len() as u64;
        TextChunk { text, ends: Vec::new(), offset, end_offset, encoding: TextEncoding::Utf8, syntax }
    }

    pub fn of_columns(batch: ColumnBatch) -> TextChunk {
        let text = vec![b'\n'; batch.len()];
        let first_row = batch.first_row;
        TextChunk::lines(TextSyntax::Columns(Arc::new(batch)), text, first_row)
    }

    /// Returns the chunk with JSON in place of the rows of columnar files.
    pub fn as_text(&self) -> Cow<'_, TextChunk> {
        let is_row = |source: &RecordSource| matches!(source.file.syntax, TextSyntax::Columns(_));
        let records = match &self.syntax {
            TextSyntax::Columns(_) => TimedRecords::split(self.clone(), &SourceFile::unnamed(self), 0, &mut 0),
            TextSyntax::Mixed(sources) if sources.iter().any(is_row) => TimedRecords::of_mixed(self, sources),
            _ => return Cow::Borrowed(self),
        };
        Cow::Owned(TextChunk { end_offset: self.end_offset, ..records.into_text().into_chunk(self.offset) })
    }

    /// Returns a mapper to offsets in the original.
    pub fn offset_mapper(&self) -> OffsetMapper<'_> {
        OffsetMapper { chunk: self, known: (0, self.offset) }
    }
}

/// By default, a chunk is cut when it has this many bytes. It then stays in the processor's cache while it is decoded.
pub const TEXT_CHUNK_BYTES: usize = 256 * 1024;

/// From this many stateful operators on, their cost per chunk outweighs that.
const MANY_OPERATORS: usize = 32;

/// Returns the best size of a plan's chunks. With per-key clocks, every key has an operator.
pub fn chunk_bytes(plan: &Plan) -> usize {
    let operators = plan.nodes.iter().filter(|node| node.op.has_state()).count();
    if operators >= MANY_OPERATORS || !plan.key_clocks.is_empty() { 8 * TEXT_CHUNK_BYTES } else { TEXT_CHUNK_BYTES }
}
