//! Reads CSV rows as tokens that point into the text. Plain cells take a shortcut, and unread ones are only skipped.
//!
//! Invariant: a row has the values of the JSON object that [`CsvLayout::append_row`] converts it to.

use super::cells::cell;
use super::declared::normalize_name;
use super::{CellContent, CsvColumn, CsvError, CsvLayout, CsvValue, DecimalMark, DeclaredCell};
use crate::decode::decoder::{InvalidRecord, InvalidUtf8};
use crate::decode::lines::{RecordValues, append_values};
use crate::decode::paths::Paths;
use crate::decode::reading::UntypedRecord;
use crate::decode::row_builder::{RowBuilder, decode_error};
use crate::decode::tables::{InputTables, KeyId, OTHER, PAYLOAD, TOPIC};
use crate::decode::translation::oversized_record;
use crate::reason::Reason;
use rarog_columns::batch::whole::RecordText;
use rarog_columns::cpu::{byte_mask, find_byte};
use rarog_columns::json::number::{Number, number};
use rarog_columns::json::texts::ChunkTexts;
use rarog_columns::json::token::JsonToken;
use rarog_columns::limits::message_bytes;
use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

pub(in crate::decode) struct CsvRows {
    pub layout: Arc<CsvLayout>,
    /// For each column, which cells are plain.
    cells: Vec<PlainCells>,
    /// The index after the last column that is read.
    read_columns: usize,
    /// Whether a row that has a number can be a header.
    has_numeric_name: bool,
    tokens: Vec<JsonToken>,
    pub missing_cells: u64,
}

/// The cells of a column that are taken as they are.
#[derive(Clone, Copy, Default)]
struct PlainCells {
    /// Whether the program uses the column.
    is_read: bool,
    /// One bit for each length that an integer may have.
    int_lengths: u32,
    has_floats: bool,
    /// Whether dates are strings.
    has_dates: bool,
    /// Whether cells that do not start like a number are strings.
    has_words: bool,
    is_text: bool,
}

impl PlainCells {
    fn of(layout: &CsvLayout, column: &CsvColumn) -> PlainCells {
        let has_text = column.declared == DeclaredCell::Other;
        PlainCells {
            is_read: true,
            int_lengths: match column.content {
                CellContent::Text | CellContent::Day => 0,
                // With other lengths, a time could also be a date.
                CellContent::Time => u32::MAX << 15 | 1 << 13,
                _ => u32::MAX,
            },
            has_floats: matches!(column.content, CellContent::Any | CellContent::Number)
                && layout.decimal_mark != DecimalMark::Comma,
            has_dates: has_text,
            has_words: has_text && column.content == CellContent::Any,
            is_text: has_text && column.content == CellContent::Text,
        }
    }

    /// Reads a cell that is a number. The row has `left` more bytes.
    #[inline(always)]
    fn number(self, rest: &[u8], left: usize, delimiter: u8) -> Option<(JsonToken, usize)> {
        if self.int_lengths == 0 || !matches!(rest.first(), Some(b'-' | b'0'..=b'9')) {
            return None;
        }
        let (number, length) = number(rest)?;
        let is_plain = match number {
            Number::Int(_) => self.int_lengths >> (length % 32) & 1 == 1,
            Number::Float(_) => self.has_floats && rest[..length].contains(&b'.'),
            Number::Overflow => false,
        };
        (is_plain && (length == left || length < left && rest[length] == delimiter)).then(|| (number.into(), length))
    }

    /// Reads a cell that is empty, unread or a string. `rest` starts at `row`, the remainder of the row.
    #[inline(always)]
    fn text(self, rest: &[u8], row: Range<usize>, delimiter: u8) -> Option<(JsonToken, usize)> {
        let length = find_delimiter(rest, row.len(), delimiter);
        let is_text = match &rest[..length] {
            [] => return Some((JsonToken::NONE, 0)),
            [b'"' | b' ' | b'\t', ..] | [.., b' ' | b'\t'] => return None,
            _ if !self.is_read => return Some((JsonToken::NONE, length)),
            _ if self.is_text => true,
            // No number has a hyphen after four digits.
            [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-', ..] => self.has_dates,
            [first, ..] => self.has_words && !matches!(first, b'-' | b'0'..=b'9'),
        };
        is_text.then(|| (JsonToken::of_text(row.start, length), length))
    }
}

impl CsvRows {
    /// Returns `None` if the rows must be converted to JSON, because they are recorded messages, repeat a name, or get
    /// their type from the layout.
    pub fn new(layout: Arc<CsvLayout>, tables: &InputTables) -> Option<CsvRows> {
        let keys: Vec<_> = layout.columns.iter().map(|column| tables.key(column.name.as_bytes())).collect();
        let mut seen = HashSet::new();
        let is_plain = keys.iter().all(|key| *key == OTHER || seen.insert(*key) && ![TOPIC, PAYLOAD].contains(key));
        let is_numeric =
            |column: &CsvColumn| normalize_name(&column.name).chars().all(|c| c.is_ascii_digit() || c == 'e');
        let cells = |(key, column): (&KeyId, _)| {
            if *key == OTHER { PlainCells::default() } else { PlainCells::of(&layout, column) }
        };
        (is_plain && layout.event.is_none()).then(|| CsvRows {
            cells: keys.iter().zip(&layout.columns).map(cells).collect(),
            read_columns: keys.iter().rposition(|key| *key != OTHER).map_or(0, |last| last + 1),
            has_numeric_name: layout.columns.iter().any(is_numeric),
            tokens: vec![JsonToken::NONE; keys.len()],
            missing_cells: 0,
            layout: layout.clone(),
        })
    }

    /// Appends the rows at these spans, and returns the rejected ones. `after_row` gets the index of each.
    #[inline(never)]
    pub fn append_all(
        &mut self,
        paths: &mut Paths,
        spans: &[(usize, usize)],
        invalid: &InvalidUtf8,
        untyped: UntypedRecord,
        mut after_row: impl FnMut(usize, &RowBuilder<'_>),
        builder: &mut RowBuilder<'_>,
    ) -> Vec<InvalidRecord> {
        paths.clear_if_crowded();
        let end = paths.end_of_names(self.layout.columns.iter().map(|of| of.name.as_bytes()), builder.tables);
        let mut refused = Vec::new();
        for (index, &span) in spans.iter().enumerate() {
            let appended = if span.1 - span.0 > message_bytes() {
                Err(oversized_record())
            } else if !invalid.is_empty() && invalid.contains_key(&span.0) {
                Err(decode_error(Reason::BadLine, "not UTF-8"))
            } else {
                match self.read(span.0, span.1, &mut builder.texts) {
                    Ok(None) => Ok(()),
                    Ok(Some(tokens)) => {
                        append_values(paths, RecordValues { end, tokens, span, offset: None }, untyped, builder)
                    }
                    Err(error) => Err(decode_error(Reason::BadLine, error.to_string())),
                }
            };
            if let Err(decode_error) = appended {
                refused.push(InvalidRecord { index, span, decode_error });
            }
            after_row(index, builder);
        }
        refused
    }

    /// Returns a token for each column, or `None` if the row is not a record.
    #[inline(always)]
    fn read(&mut self, start: usize, end: usize, texts: &mut ChunkTexts<'_>) -> Result<Option<&[JsonToken]>, CsvError> {
        let layout = &*self.layout;
        let delimiter = layout.delimiter;
        let text = texts.text;
        let mut at = start;
        let mut index = 0;
        let mut fields = 0;
        let mut missing = 0;
        let mut has_number = false;
        while at <= end {
            let cells = self.cells.get(index).copied().unwrap_or_default();
            let rest = &text.as_bytes()[at..];
            if index == self.read_columns
                && fields > 0
                && unquoted_cells(rest, end - at, delimiter).is_some_and(|cells| index + cells <= self.tokens.len())
            {
                // The tokens of these columns are always null.
                index = self.tokens.len();
                break;
            }
            let (token, length, is_empty) = if let Some((token, length)) = cells.number(rest, end - at, delimiter) {
                has_number = true;
                (token.at(at), length, false)
            } else if let Some((token, length)) = cells.text(rest, at..end, delimiter) {
                (token, length, length == 0)
            } else if let Some(cell) =
                any_cell(layout, layout.columns.get(index).filter(|_| cells.is_read), at..end, texts)
            {
                missing += u64::from(cell.is_missing);
                has_number |= cell.is_number;
                (cell.token, cell.length, cell.is_empty)
            } else {
                let error = CsvError::Quotes { field: index + 1 };
                return if layout.is_decoration(&text[start..end]) { Ok(None) } else { Err(error) };
            };
            if let Some(place) = self.tokens.get_mut(index) {
                *place = token;
            }
            index += 1;
            fields = if is_empty { fields } else { index };
            at += length + 1;
        }
        if fields == 0 || (!has_number || self.has_numeric_name) && layout.is_decoration(&text[start..end]) {
            return Ok(None);
        }
        if fields > self.tokens.len() {
            return Err(CsvError::TooManyFields { fields, columns: self.tokens.len(), delimiter: layout.delimiter });
        }
        // Spreadsheets omit trailing empty fields.
        self.tokens.iter_mut().skip(index).for_each(|token| *token = JsonToken::NONE);
        self.missing_cells += missing;
        Ok(Some(&self.tokens))
    }
}

struct ReadCell {
    token: JsonToken,
    length: usize,
    is_empty: bool,
    is_missing: bool,
    is_number: bool,
}

/// Reads the first cell of `row`, the remainder of a row. Returns `None` if it is misquoted.
#[inline(never)]
fn any_cell(
    layout: &CsvLayout,
    column: Option<&CsvColumn>,
    row: Range<usize>,
    texts: &mut ChunkTexts<'_>,
) -> Option<ReadCell> {
    let text = texts.text;
    let (cell, after) = cell(&text[row.clone()], layout.delimiter)?;
    let value = column.map_or(CsvValue::Empty, |column| layout.value(column, &cell));
    Some(ReadCell {
        length: row.len() - after.map_or(0, |after| after.len() + 1),
        is_empty: cell.text.is_empty(),
        is_missing: matches!(value, CsvValue::Missing),
        is_number: matches!(value, CsvValue::Number(_)),
        token: token_of(value, texts),
    })
}

/// Returns the offset of the first delimiter among `left` bytes, or `left`. Cells are too short for `memchr` to pay.
#[inline(always)]
fn find_delimiter(rest: &[u8], left: usize, delimiter: u8) -> usize {
    let mut at = 0;
    while at < left {
        let Some(bytes) = rest[at..].first_chunk() else {
            return rest[at..left].iter().position(|byte| *byte == delimiter).map_or(left, |index| at + index);
        };
        if let Some(index) = find_byte(bytes, delimiter) {
            return left.min(at + index);
        }
        at += bytes.len();
    }
    left
}

/// Counts the cells in the first `left` bytes. Returns `None` if they have a quote, or are near the end of the text.
#[inline(always)]
fn unquoted_cells(rest: &[u8], left: usize, delimiter: u8) -> Option<usize> {
    let mut cells = 1;
    for at in (0..left).step_by(16) {
        let bytes = rest[at..].first_chunk()?;
        let own = u16::MAX >> (16 - (left - at).min(16));
        if byte_mask(bytes, b'"') & own != 0 {
            return None;
        }
        cells += (byte_mask(bytes, delimiter) & own).count_ones() as usize;
    }
    Some(cells)
}

fn token_of(value: CsvValue<'_>, texts: &mut ChunkTexts<'_>) -> JsonToken {
    match value {
        CsvValue::Empty | CsvValue::Missing => JsonToken::NONE,
        CsvValue::Bool(value) => JsonToken::of_bool(value),
        CsvValue::Number(digits) => texts.add_number(&digits),
        CsvValue::Text(text) => {
            let (start, length) = texts.add(&text);
            JsonToken::of_text(start as usize, length as usize)
        }
    }
}

/// The rows of a chunk.
#[derive(Debug)]
pub(in crate::decode) struct CsvChunk {
    pub text: Arc<str>,
    pub layout: Arc<CsvLayout>,
}

impl RecordText for CsvChunk {
    fn json(&self, span: Range<usize>) -> Cow<'_, str> {
        let mut json = String::new();
        self.layout.append_row(&mut json, &self.text[span]).expect("the row has been accepted");
        json.into()
    }

    fn is_tabular(&self) -> bool {
        true
    }

    fn size(&self) -> usize {
        self.text.len()
    }
}
