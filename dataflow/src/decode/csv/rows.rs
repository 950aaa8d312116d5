//! Reads CSV rows as tokens that point into the text. Plain cells take a shortcut, and unread ones are only skipped.
//!
//! Invariant: a row has the values of the JSON object that [`CsvLayout::append_row`] converts it to.

use super::cells::cell;
use super::declared::normalize_name;
use super::{CellContent, CsvColumn, CsvError, CsvLayout, CsvValue, DecimalMark, DeclaredCell};
use crate::decode::number::{Number, number};
use crate::decode::tables::{InputTables, OTHER, PAYLOAD, TOPIC};
use crate::decode::texts::ChunkTexts;
use crate::decode::token::JsonToken;
use crate::whole::RecordText;
use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

pub(in crate::decode) struct CsvRows {
    pub layout: Arc<CsvLayout>,
    /// For each column, whether the program uses it.
    is_read: Vec<bool>,
    /// Whether a row that has a number can be a header.
    has_numeric_name: bool,
    tokens: Vec<JsonToken>,
    pub missing_cells: u64,
}

impl CsvRows {
    /// Returns `None` if the rows must be converted to JSON, because they are recorded messages or repeat a name.
    pub fn new(layout: Arc<CsvLayout>, tables: &InputTables) -> Option<CsvRows> {
        let keys: Vec<_> = layout.columns.iter().map(|column| tables.key(column.name.as_bytes())).collect();
        let mut seen = HashSet::new();
        let is_plain = keys.iter().all(|key| *key == OTHER || seen.insert(*key) && ![TOPIC, PAYLOAD].contains(key));
        let is_numeric =
            |column: &CsvColumn| normalize_name(&column.name).chars().all(|c| c.is_ascii_digit() || c == 'e');
        is_plain.then(|| CsvRows {
            is_read: keys.iter().map(|key| *key != OTHER).collect(),
            has_numeric_name: layout.columns.iter().any(is_numeric),
            tokens: vec![JsonToken::NONE; keys.len()],
            missing_cells: 0,
            layout,
        })
    }

    /// Returns a token for each column, or `None` if the row is not a record.
    #[inline]
    pub fn read(
        &mut self,
        start: usize,
        end: usize,
        texts: &mut ChunkTexts<'_>,
    ) -> Result<Option<&[JsonToken]>, CsvError> {
        let layout = &*self.layout;
        let text = texts.text;
        let mut at = start;
        let mut index = 0;
        let mut fields = 0;
        let mut missing = 0;
        let mut has_number = false;
        while at <= end {
            let column = layout.columns.get(index).filter(|_| self.is_read[index]);
            let rest = &text.as_bytes()[at..];
            let number = column.and_then(|column| plain_number(layout, column, rest, end - at));
            has_number |= number.is_some();
            let plain = number.map(|(number, length)| (JsonToken::from(number).at(at), length));
            let (token, length, is_empty) = match plain.or_else(|| plain_text(layout, column, rest, at..end)) {
                Some((token, length)) => (token, length, length == 0),
                None => {
                    let Some((cell, after)) = cell(&text[at..end], layout.delimiter) else {
                        let error = CsvError::Quotes { field: index + 1 };
                        return if layout.is_decoration(&text[start..end]) { Ok(None) } else { Err(error) };
                    };
                    let value = column.map_or(CsvValue::Empty, |column| layout.value(column, &cell));
                    missing += u64::from(matches!(value, CsvValue::Missing));
                    has_number |= matches!(value, CsvValue::Number(_));
                    (token_of(value, texts), end - at - after.map_or(0, |after| after.len() + 1), cell.text.is_empty())
                }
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

/// Reads a cell that is a number as it is. The row has `left` more bytes.
#[inline(always)]
fn plain_number(layout: &CsvLayout, column: &CsvColumn, rest: &[u8], left: usize) -> Option<(Number, usize)> {
    if matches!(column.content, CellContent::Text | CellContent::Day)
        || !matches!(rest.first(), Some(b'-' | b'0'..=b'9'))
    {
        return None;
    }
    let (number, length) = number(rest)?;
    let is_plain = match (number, column.content) {
        // With other lengths, a time could also be a date.
        (Number::Int(_), CellContent::Time) => length == 13 || length > 14,
        (Number::Int(_), _) => true,
        (Number::Float(_), CellContent::Any | CellContent::Number) => {
            layout.decimal_mark != DecimalMark::Comma && rest[..length].contains(&b'.')
        }
        _ => false,
    };
    (is_plain && (length == left || length < left && rest[length] == layout.delimiter)).then_some((number, length))
}

/// Reads a cell that is empty, unread or a string as it is. `rest` starts at `row`, the remainder of the row.
#[inline(always)]
fn plain_text(
    layout: &CsvLayout,
    column: Option<&CsvColumn>,
    rest: &[u8],
    row: Range<usize>,
) -> Option<(JsonToken, usize)> {
    let length = find_delimiter(rest, row.len(), layout.delimiter);
    let cell = &rest[..length];
    let is_text = |column: &CsvColumn| {
        column.declared == DeclaredCell::Other
            && match (column.content, cell) {
                (CellContent::Text, _) => true,
                // No number has a hyphen after four digits.
                (_, [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-', ..]) => true,
                (CellContent::Any, [first, ..]) => !matches!(first, b'-' | b'0'..=b'9'),
                _ => false,
            }
    };
    match (cell, column) {
        ([], _) => Some((JsonToken::NONE, 0)),
        ([b'"' | b' ' | b'\t', ..] | [.., b' ' | b'\t'], _) => None,
        (_, None) => Some((JsonToken::NONE, length)),
        (_, Some(column)) => is_text(column).then(|| (JsonToken::of_text(row.start, length), length)),
    }
}

/// Returns the offset of the first delimiter among `left` bytes, or `left`. Cells are too short for `memchr` to pay.
#[inline(always)]
fn find_delimiter(rest: &[u8], left: usize, delimiter: u8) -> usize {
    const ONES: u64 = 0x0101_0101_0101_0101;
    let mut at = 0;
    while at < left {
        let Some(bytes) = rest[at..].first_chunk() else {
            return rest[at..left].iter().position(|byte| *byte == delimiter).map_or(left, |index| at + index);
        };
        let word = u64::from_le_bytes(*bytes) ^ (ONES * u64::from(delimiter));
        let zeros = word.wrapping_sub(ONES) & !word & (ONES << 7);
        if zeros != 0 {
            return left.min(at + zeros.trailing_zeros() as usize / 8);
        }
        at += 8;
    }
    left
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

    fn size(&self) -> usize {
        self.text.len()
    }
}
