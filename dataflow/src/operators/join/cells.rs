//! A column of stored records, which supports appending, trimming at the front and gathering rows. Strings are copied,
//! so that a few stored records do not keep whole input chunks in memory.

use super::capacity::{retain, shrink, trim, trim_text};
use crate::column::{Column, Prim, StrColumn, from_values};
use crate::state::heap_size::{HeapSize, heap_size};
use rarog_columns::cpu::prefetch;
use rarog_plan::eval::order::same_key;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Values of one primitive type.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TypedCells<T> {
    values: Vec<T>,
    /// One per row: false is null. Empty as long as no row is.
    valid: Vec<bool>,
}

impl<T: Copy + Default> TypedCells<T> {
    fn append(&mut self, prim: &Prim<T>, rows: &[u32]) {
        let before = self.values.len();
        self.values.extend(rows.iter().map(|&row| prim.values[row as usize]));
        match &prim.valid {
            Some(valid) => {
                self.valid.resize(before, true);
                self.valid.extend(rows.iter().map(|&row| valid[row as usize]));
            }
            None if self.valid.is_empty() => {}
            None => self.valid.resize(self.values.len(), true),
        }
    }

    fn append_nulls(&mut self, count: usize) {
        self.valid.resize(self.values.len(), true);
        self.values.resize(self.values.len() + count, T::default());
        self.valid.resize(self.values.len(), false);
    }

    #[inline]
    fn get(&self, row: usize) -> Option<T> {
        self.valid.get(row).is_none_or(|valid| *valid).then(|| self.values[row])
    }

    fn gather(&self, rows: &[u32]) -> Prim<T> {
        let valid = (!self.valid.is_empty()).then(|| rows.iter().map(|&row| self.valid[row as usize]).collect());
        Prim {
            values: Arc::new(rows.iter().map(|&row| self.values[row as usize]).collect()),
            valid: valid.map(Arc::new),
        }
    }

    fn trim(&mut self, count: usize) {
        trim(&mut self.values, count);
        let valid = count.min(self.valid.len());
        trim(&mut self.valid, valid);
    }

    fn retain(&mut self, rows: &[u32]) {
        retain(&mut self.values, rows);
        if !self.valid.is_empty() {
            retain(&mut self.valid, rows);
        }
    }
}

/// The length that marks a null string.
const NULL: u32 = u32::MAX;

/// Strings in one buffer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TextCells {
    buffer: String,
    /// Bytes that were trimmed from the front of the buffer.
    trimmed: u64,
    /// The start, including trimmed bytes, and the length of each string.
    spans: Vec<(u64, u32)>,
}

impl TextCells {
    fn append(&mut self, texts: &StrColumn, rows: &[u32]) {
        for &row in rows {
            self.push(texts.get(row as usize));
        }
    }

    #[inline]
    fn push(&mut self, text: Option<&str>) {
        let start = self.trimmed + self.buffer.len() as u64;
        self.spans.push((start, text.map_or(NULL, |text| text.len() as u32)));
        self.buffer.push_str(text.unwrap_or_default());
    }

    #[inline]
    fn get(&self, row: usize) -> Option<&str> {
        let (start, len) = self.spans[row];
        let start = (start - self.trimmed) as usize;
        (len != NULL).then(|| &self.buffer[start..start + len as usize])
    }

    fn trim(&mut self, count: usize) {
        let kept = self.spans.get(count).map_or(self.buffer.len(), |(start, _)| (start - self.trimmed) as usize);
        trim_text(&mut self.buffer, kept);
        self.trimmed += kept as u64;
        trim(&mut self.spans, count);
    }

    fn retain(&mut self, rows: &[u32]) {
        retain(&mut self.spans, rows);
        let mut bytes = std::mem::take(&mut self.buffer).into_bytes();
        let mut end = 0;
        for (start, len) in &mut self.spans {
            let from = (*start - self.trimmed) as usize;
            let len = if *len == NULL { 0 } else { *len as usize };
            bytes.copy_within(from..from + len, end);
            *start = end as u64;
            end += len;
        }
        bytes.truncate(end);
        shrink(&mut bytes);
        self.buffer = String::from_utf8(bytes).expect("whole strings were moved");
        self.trimmed = 0;
    }
}

/// A column of held records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Cells {
    /// All rows are null.
    Null(usize),
    Bool(TypedCells<bool>),
    Int(TypedCells<i64>),
    Float(TypedCells<f64>),
    Time(TypedCells<i64>),
    Duration(TypedCells<i64>),
    Str(TextCells),
    /// Mixed or nested values.
    Any(Vec<Value>),
}

heap_size!(TypedCells<T> { values, valid });

impl HeapSize for Cells {
    fn heap_bytes(&self) -> usize {
        match self {
            Cells::Null(_) => 0,
            Cells::Bool(cells) => cells.heap_bytes(),
            Cells::Int(cells) | Cells::Time(cells) | Cells::Duration(cells) => cells.heap_bytes(),
            Cells::Float(cells) => cells.heap_bytes(),
            Cells::Str(texts) => texts.buffer.len() + texts.spans.heap_bytes(),
            Cells::Any(values) => values.heap_bytes(),
        }
    }
}

impl Default for Cells {
    fn default() -> Cells {
        Cells::Null(0)
    }
}

impl Cells {
    pub fn times(values: &[i64]) -> Cells {
        Cells::Time(TypedCells { values: values.to_vec(), valid: Vec::new() })
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        match self {
            Cells::Null(rows) => *rows,
            Cells::Bool(cells) => cells.values.len(),
            Cells::Int(cells) | Cells::Time(cells) | Cells::Duration(cells) => cells.values.len(),
            Cells::Float(cells) => cells.values.len(),
            Cells::Str(texts) => texts.spans.len(),
            Cells::Any(values) => values.len(),
        }
    }

    pub fn append(&mut self, column: &Column, rows: &[u32]) {
        match (&mut *self, column) {
            (Cells::Bool(cells), Column::Bool(prim)) => cells.append(prim, rows),
            (Cells::Int(cells), Column::Int(prim))
            | (Cells::Time(cells), Column::Time(prim))
            | (Cells::Duration(cells), Column::Duration(prim)) => cells.append(prim, rows),
            (Cells::Float(cells), Column::Float(prim)) => cells.append(prim, rows),
            (Cells::Str(cells), Column::Str(texts)) => cells.append(texts, rows),
            (Cells::Any(values), column) => values.extend(rows.iter().map(|&row| column.get(row as usize))),
            (cells, Column::Null(_)) => cells.append_nulls(rows.len()),
            (Cells::Null(nulls), column) => {
                let nulls = *nulls;
                *self = Cells::like(column);
                self.append_nulls(nulls);
                self.append(column, rows);
            }
            (cells, column) => {
                *self = Cells::Any((0..cells.len()).map(|row| cells.get(row)).collect());
                self.append(column, rows);
            }
        }
    }

    /// Creates an empty column of the same physical type.
    fn like(column: &Column) -> Cells {
        match column {
            Column::Null(_) => Cells::Null(0),
            Column::Bool(_) => Cells::Bool(TypedCells::default()),
            Column::Int(_) => Cells::Int(TypedCells::default()),
            Column::Float(_) => Cells::Float(TypedCells::default()),
            Column::Time(_) => Cells::Time(TypedCells::default()),
            Column::Duration(_) => Cells::Duration(TypedCells::default()),
            Column::Str(_) => Cells::Str(TextCells::default()),
            Column::Any(_) | Column::Json(_) => Cells::Any(Vec::new()),
        }
    }

    fn append_nulls(&mut self, count: usize) {
        match self {
            _ if count == 0 => {}
            Cells::Null(rows) => *rows += count,
            Cells::Bool(cells) => cells.append_nulls(count),
            Cells::Int(cells) | Cells::Time(cells) | Cells::Duration(cells) => cells.append_nulls(count),
            Cells::Float(cells) => cells.append_nulls(count),
            Cells::Str(texts) => {
                for _ in 0..count {
                    texts.push(None);
                }
            }
            Cells::Any(values) => values.resize(values.len() + count, Value::Null),
        }
    }

    /// Value of a row.
    pub fn get(&self, row: usize) -> Value {
        let value = match self {
            Cells::Null(_) => None,
            Cells::Bool(cells) => cells.get(row).map(Value::Bool),
            Cells::Int(cells) => cells.get(row).map(Value::Int),
            Cells::Float(cells) => cells.get(row).map(Value::Float),
            Cells::Time(cells) => cells.get(row).map(Value::Time),
            Cells::Duration(cells) => cells.get(row).map(Value::Duration),
            Cells::Str(texts) => texts.get(row).map(|text| Value::Str(text.into())),
            Cells::Any(values) => Some(values[row].clone()),
        };
        value.unwrap_or_default()
    }

    #[inline]
    pub fn prefetch(&self, row: usize) {
        match self {
            Cells::Int(cells) | Cells::Time(cells) | Cells::Duration(cells) => prefetch(&cells.values[row]),
            Cells::Float(cells) => prefetch(&cells.values[row]),
            Cells::Str(texts) => prefetch(&texts.spans[row]),
            Cells::Null(_) | Cells::Bool(_) | Cells::Any(_) => {}
        }
    }

    pub fn is_null(&self, row: usize) -> bool {
        match self {
            Cells::Str(texts) => texts.spans[row].1 == NULL,
            Cells::Any(values) => values[row] == Value::Null,
            cells => cells.get(row) == Value::Null,
        }
    }

    /// The rows with these indices, in this order, as a column.
    pub fn gather(&self, rows: &[u32]) -> Column {
        match self {
            Cells::Null(_) => Column::Null(rows.len()),
            Cells::Bool(cells) => Column::Bool(cells.gather(rows)),
            Cells::Int(cells) => Column::Int(cells.gather(rows)),
            Cells::Float(cells) => Column::Float(cells.gather(rows)),
            Cells::Time(cells) => Column::Time(cells.gather(rows)),
            Cells::Duration(cells) => Column::Duration(cells.gather(rows)),
            Cells::Str(texts) => StrColumn::from_texts(rows.iter().map(|&row| texts.get(row as usize))),
            Cells::Any(values) => from_values(rows.iter().map(|&row| values[row as usize].clone()).collect()),
        }
    }

    /// Keeps the rows with these ascending indices, without allocating.
    pub fn retain(&mut self, rows: &[u32]) {
        match self {
            Cells::Null(count) => *count = rows.len(),
            Cells::Bool(cells) => cells.retain(rows),
            Cells::Int(cells) | Cells::Time(cells) | Cells::Duration(cells) => cells.retain(rows),
            Cells::Float(cells) => cells.retain(rows),
            Cells::Str(texts) => texts.retain(rows),
            Cells::Any(values) => retain(values, rows),
        }
    }

    /// Returns whether two rows are equal as keys. Neither may be null.
    #[inline]
    pub fn same(&self, row: usize, other: &Cells, of: usize) -> bool {
        match (self, other) {
            (Cells::Str(a), Cells::Str(b)) => a.get(row).map(str::as_bytes) == b.get(of).map(str::as_bytes),
            (Cells::Int(a), Cells::Int(b)) => a.values[row] == b.values[of],
            (a, b) => same_key(&a.get(row), &b.get(of)),
        }
    }

    /// Removes the first `count` rows.
    pub fn trim(&mut self, count: usize) {
        if count == self.len() {
            *self = Cells::default();
            return;
        }
        match self {
            Cells::Null(rows) => *rows -= count,
            Cells::Bool(cells) => cells.trim(count),
            Cells::Int(cells) | Cells::Time(cells) | Cells::Duration(cells) => cells.trim(count),
            Cells::Float(cells) => cells.trim(count),
            Cells::Str(texts) => texts.trim(count),
            Cells::Any(values) => trim(values, count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(cells: &Cells) -> Vec<Value> {
        (0..cells.len()).map(|row| cells.get(row)).collect()
    }

    /// Values round-trip for every pair of types, also after trimming.
    #[test]
    fn appended_values_round_trip() {
        let text = |text: &str| Value::Str(text.into());
        let parts = [
            vec![Value::Int(1), Value::Null, Value::Int(3)],
            vec![Value::Null; 2],
            vec![text("a"), Value::Null, text("bcd")],
            vec![Value::Float(2.0)],
            vec![Value::Bool(true), Value::Null],
            vec![Value::Time(5)],
            vec![Value::Int(4)],
            vec![text(""), text("é")],
        ];
        for first in &parts {
            for second in &parts {
                for trimmed in 0..=first.len() {
                    let mut cells = Cells::default();
                    let mut expected = Vec::new();
                    for part in [first, second] {
                        let column = from_values(part.clone());
                        cells.append(&column, &(0..part.len() as u32).collect::<Vec<_>>());
                        cells.append(&column, &[0]);
                        expected.extend(part.clone());
                        expected.push(part[0].clone());
                    }
                    cells.trim(trimmed);
                    cells.append(&from_values(first.clone()), &[0]);
                    expected.drain(..trimmed);
                    expected.push(first[0].clone());
                    assert_eq!(values(&cells), expected);
                    let back: Vec<u32> = (0..expected.len() as u32).rev().collect();
                    let gathered = cells.gather(&back);
                    expected.reverse();
                    assert_eq!((0..gathered.len()).map(|row| gathered.get(row)).collect::<Vec<_>>(), expected);
                }
            }
        }
    }

    #[test]
    fn key_equality_across_types() {
        let cells = |values: Vec<Value>| {
            let mut cells = Cells::default();
            cells.append(&from_values(values.clone()), &(0..values.len() as u32).collect::<Vec<_>>());
            cells
        };
        let ints = cells(vec![Value::Int(1), Value::Int(2)]);
        let floats = cells(vec![Value::Float(2.0)]);
        assert!(ints.same(1, &floats, 0) && !ints.same(0, &floats, 0));
        assert!(!cells(vec![Value::Str("2".into())]).same(0, &floats, 0));
    }
}
