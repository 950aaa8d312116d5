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
mod request;
pub(super) mod rows;

pub use request::ColumnRequest;

use super::tables::TIME_NAMES;
use super::texts::ChunkTexts;
use super::token::{self, JsonToken};
use super::typed::write_member;
use crate::column::{NULL_SPAN, StrSpan};
use crate::text::{RecordSource, TextSyntax};
use crate::whole::RecordText;
use rarog_plan::plan::ROW_MEMBER;
use std::borrow::Cow;
use std::mem::discriminant;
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
    /// The columns that have times beyond the range of timestamps.
    pub far_times: Vec<Arc<str>>,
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
    /// Nested and [marked](super::marked) values, and numbers that a float does not hold.
    Json(Vec<StrSpan>),
}

impl PartialEq for ColumnBatch {
    fn eq(&self, other: &ColumnBatch) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for ColumnBatch {}

/// Consecutive rows of one batch.
struct BatchRun<'b> {
    batch: &'b Arc<ColumnBatch>,
    rows: Range<usize>,
}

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

    /// Concatenates the column `index` of runs that agree in its type.
    fn gather(runs: &[BatchRun<'_>], index: usize, rows: usize, text: &mut String) -> BatchColumn {
        let mut values = match runs[0].batch.columns[index].values {
            BatchValues::Bool(_) => BatchValues::Bool(Vec::with_capacity(rows)),
            BatchValues::Int(_) => BatchValues::Int(Vec::with_capacity(rows)),
            BatchValues::Float(_) => BatchValues::Float(Vec::with_capacity(rows)),
            BatchValues::Time(_) => BatchValues::Time(Vec::with_capacity(rows)),
            BatchValues::Text(_) => BatchValues::Text(Vec::with_capacity(rows)),
            BatchValues::Json(_) => BatchValues::Json(Vec::with_capacity(rows)),
        };
        let mut valid = runs.iter().any(|run| run.batch.columns[index].valid.is_some()).then(Vec::new);
        for BatchRun { batch, rows } in runs {
            let column = &batch.columns[index];
            match (&mut values, &column.values) {
                (BatchValues::Bool(to), BatchValues::Bool(from)) => to.extend_from_slice(&from[rows.clone()]),
                (BatchValues::Float(to), BatchValues::Float(from)) => to.extend_from_slice(&from[rows.clone()]),
                (BatchValues::Int(to), BatchValues::Int(from)) | (BatchValues::Time(to), BatchValues::Time(from)) => {
                    to.extend_from_slice(&from[rows.clone()]);
                }
                (BatchValues::Text(to), BatchValues::Text(from))
                    if from[rows.clone()].windows(2).any(|pair| pair[0].0 + pair[0].1 != pair[1].0) =>
                {
                    let mut copied = (NULL_SPAN, 0);
                    for &(start, length) in &from[rows.clone()] {
                        if (start, length) != copied {
                            text.push_str(&batch.text[start as usize..(start + length) as usize]);
                            copied = (start, length);
                        }
                        to.push((text.len() as u32 - length, length));
                    }
                }
                (BatchValues::Text(to), BatchValues::Text(from)) | (BatchValues::Json(to), BatchValues::Json(from)) => {
                    // These spans follow each other.
                    let start = from[rows.start].0;
                    let (last, length) = from[rows.end - 1];
                    let distance = (text.len() as u32).wrapping_sub(start);
                    text.push_str(&batch.text[start as usize..(last + length) as usize]);
                    text.push(' ');
                    to.extend(from[rows.clone()].iter().map(|(start, length)| (start.wrapping_add(distance), *length)));
                }
                _ => unreachable!("the types agree"),
            }
            match (&mut valid, &column.valid) {
                (Some(to), Some(from)) => to.extend_from_slice(&from[rows.clone()]),
                (Some(to), None) => to.resize(to.len() + rows.len(), true),
                (None, _) => {}
            }
        }
        BatchColumn { values, valid }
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
        for (name, column) in self.names.iter().zip(&self.columns).filter(|(name, _)| is_wanted(name)) {
            write_member(&mut json, name, column.token(row, &self.text), &texts);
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

    /// Returns the rows that these records stand for, unless they differ in their columns or are not all rows.
    pub(super) fn gather(sources: &[RecordSource]) -> Option<Arc<ColumnBatch>> {
        fn run(sources: &[RecordSource]) -> Option<BatchRun<'_>> {
            let TextSyntax::Columns(batch) = &sources[0].file.syntax else { return None };
            let start = (sources[0].position - batch.first_row) as usize;
            Some(BatchRun { batch, rows: start..start + sources.len() })
        }
        let follows = |one: &RecordSource, next: &RecordSource| {
            Arc::ptr_eq(&one.file, &next.file) && one.position + 1 == next.position
        };
        let runs: Vec<BatchRun<'_>> = sources.chunk_by(follows).map(run).collect::<Option<_>>()?;
        let first = runs.first()?.batch;
        if runs.len() == 1 && sources.len() == first.rows {
            return Some(first.clone());
        }
        let agrees = |BatchRun { batch, .. }: &BatchRun<'_>| {
            let mut pairs = batch.columns.iter().zip(&first.columns);
            batch.names == first.names && pairs.all(|(a, b)| discriminant(&a.values) == discriminant(&b.values))
        };
        let bytes: usize = runs.iter().map(|run| run.batch.text.len() * run.rows.len() / run.batch.rows).sum();
        if !runs.iter().all(agrees) {
            return None;
        }
        let rows = sources.len();
        let mut text = String::with_capacity(bytes + runs.len() * first.columns.len());
        text.extend(std::iter::repeat_n(' ', rows));
        let columns =
            (0..first.columns.len()).map(|index| BatchColumn::gather(&runs, index, rows, &mut text)).collect();
        Some(Arc::new(ColumnBatch {
            names: first.names.clone(),
            columns,
            text: text.into(),
            rows,
            first_row: 0,
            far_times: Vec::new(),
        }))
    }
}

impl RecordText for ColumnBatch {
    fn json(&self, span: Range<usize>) -> Cow<'_, str> {
        (self.members(span.start, |_| true) + "}").into()
    }

    fn size(&self) -> usize {
        self.text.len() + self.rows * self.columns.len() * size_of::<u64>()
    }
}
