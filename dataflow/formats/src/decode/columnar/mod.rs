//! Rows that arrive as columns, from Parquet and Arrow (ADR 42).
//!
//! ```text
//!                                   ┌─ one event type, valid values ─► copied column by column ─┐
//! Arrow ─► ColumnBatch ─► decoder ──┼─ otherwise ───────────────────► tokens, row by row ───────┼─► columns of the input
//!                                   └─ tables, path fields, `each:` ─► JSON lines ──────────────┘
//! ```
//! Invariant: all three give the rows that [`ColumnBatch::json_line`] decodes to.

#[cfg(feature = "arrow")]
mod arrow;
mod gather;
#[cfg(feature = "arrow")]
mod period;
mod request;
pub(super) mod rows;
pub(super) mod text_use;

pub use request::ColumnRequest;

use super::tables::TIME_NAMES;
use crate::codec::write_member;
use rarog_columns::batch::whole::RecordText;
use rarog_columns::json::texts::ChunkTexts;
use rarog_columns::json::token::{self, JsonKind, JsonToken};
use rarog_columns::span::StrSpan;
use rarog_plan::plan::ROW_MEMBER;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// Consecutive rows of a columnar file.
#[derive(Debug)]
pub struct ColumnBatch {
    names: Arc<[Arc<str>]>,
    columns: Vec<BatchColumn>,
    /// A blank for each row, which is the row's span, followed by all strings and JSON.
    text: Arc<str>,
    rows: usize,
    /// The index of the first row in its file.
    pub first_row: u64,
    /// About columns with values that their usual type does not hold.
    pub warnings: Vec<String>,
    /// Set if its rows come from batches with different columns.
    shapes: Option<RowShapes>,
}

#[derive(Debug)]
struct RowShapes {
    /// By row, an index into `has_column`.
    of_rows: Vec<usize>,
    has_column: Vec<Vec<bool>>,
}

#[derive(Debug)]
struct BatchColumn {
    values: BatchValues,
    /// `None` if no row is null.
    valid: Option<Vec<bool>>,
}

#[derive(Debug)]
#[cfg_attr(not(feature = "arrow"), allow(dead_code))]
enum BatchValues {
    Bool(Vec<bool>),
    Int(Vec<i64>),
    /// NaN and infinities are stored as null.
    Float(Vec<f64>),
    Time(Vec<i64>),
    Text(Vec<StrSpan>),
    /// Nested and [marked](rarog_columns::json::marked) values, and numbers that a float does not hold.
    Json(Vec<StrSpan>),
}

impl PartialEq for ColumnBatch {
    fn eq(&self, other: &ColumnBatch) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for ColumnBatch {}

impl BatchColumn {
    #[inline]
    fn token(&self, row: usize, text: &str) -> JsonToken {
        if self.valid.as_ref().is_some_and(|valid| !valid[row]) {
            return JsonToken::NONE;
        }
        match &self.values {
            BatchValues::Bool(values) => JsonToken::of_bool(values[row]),
            BatchValues::Int(values) => JsonToken::of_int(values[row]),
            BatchValues::Float(values) => JsonToken::of_float(values[row]),
            BatchValues::Time(values) => JsonToken::of_time(values[row]),
            BatchValues::Text(spans) => JsonToken::of_text(spans[row].0 as usize, spans[row].1 as usize),
            BatchValues::Json(spans) => {
                let end = (spans[row].0 + spans[row].1) as usize;
                let json = &text.as_bytes()[spans[row].0 as usize..end];
                token::value::<false>(json, end, 0).map_or(JsonToken::NONE, |(token, _)| token)
            }
        }
    }
}

impl ColumnBatch {
    pub fn len(&self) -> usize {
        self.rows
    }

    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(super) fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// Returns the bytes of its strings and nested values.
    pub fn text_bytes(&self) -> usize {
        self.text.len()
    }

    fn column(&self, name: &str) -> Option<&BatchColumn> {
        self.names.iter().rposition(|own| **own == *name).map(|index| &self.columns[index])
    }

    /// Returns whether a row has one of these strings in a column.
    pub fn has_any(&self, name: &str, texts: &[Arc<str>]) -> bool {
        let Some(BatchValues::Text(spans)) = self.column(name).map(|column| &column.values) else { return false };
        let text = |(start, length): &StrSpan| &self.text[*start as usize..(start + length) as usize];
        spans.iter().any(|span| texts.iter().any(|known| **known == *text(span)))
    }

    fn members(&self, row: usize, is_wanted: impl Fn(&str) -> bool) -> String {
        let texts = ChunkTexts::new(&self.text);
        let mut json = String::from("{");
        let has = |index: usize| self.shapes.as_ref().is_none_or(|of| of.has_column[of.of_rows[row]][index]);
        for (index, name) in self.names.iter().enumerate().filter(|(index, name)| has(*index) && is_wanted(name)) {
            // An empty cell is a field that the record lacks.
            let token = self.columns[index].token(row, &self.text);
            if token.kind != JsonKind::Null {
                write_member(&mut json, name, token, &texts);
            }
        }
        json
    }

    /// Returns a row as an event in JSON.
    pub fn json_line(&self, row: usize) -> String {
        let fields = self.members(row, |_| true) + "}";
        if !self.column("data").is_some_and(|column| matches!(column.values, BatchValues::Json(_))) {
            return fields;
        }
        // The column must not be taken for the envelope.
        let outer = self.members(row, |name| matches!(name, "event_type" | "type") || TIME_NAMES.contains(&name));
        format!("{outer}{}\"{ROW_MEMBER}\":true,\"data\":{fields}}}", if outer.len() > 1 { "," } else { "" })
    }
}

impl RecordText for ColumnBatch {
    fn json(&self, span: Range<usize>) -> Cow<'_, str> {
        (self.members(span.start, |_| true) + "}").into()
    }

    fn is_tabular(&self) -> bool {
        true
    }

    fn size(&self) -> usize {
        self.text.len() + self.rows * self.columns.len() * size_of::<u64>()
    }
}
