//! Rows without the text of the chunk that they point into, for another process or a temporary file.

use crate::batch::Rows;
use crate::batch::whole::{RawRow, Whole};
use crate::column::{Column, StrColumn};
use crate::span::NULL_SPAN;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Rows with only their own text, delta-encoded positions and times, and no span starts.
#[derive(Debug, Serialize, Deserialize)]
pub struct PackedBatch(Rows);

pub(crate) fn differences(values: &[i64]) -> Vec<i64> {
    let mut last = 0;
    values.iter().map(|value| value.wrapping_sub(std::mem::replace(&mut last, *value))).collect()
}

pub(crate) fn accumulate<T: Copy>(values: &mut [T], add: impl Fn(T, T) -> T) {
    for index in 1..values.len() {
        values[index] = add(values[index - 1], values[index]);
    }
}

/// Returns rows that hold only their own text, instead of that of their chunk.
pub fn compact_rows(rows: &Rows) -> Rows {
    let columns = rows.columns.iter().map(compact_column).collect();
    Rows { columns, whole: rows.whole.as_ref().map(compact_whole), ..rows.clone() }
}

fn compact_column(column: &Column) -> Column {
    let Column::Str(texts) = column else { return column.parsed().clone() };
    texts.compact()
}

fn pack_column(column: &Column) -> Column {
    let mut compact = compact_column(column);
    if let Column::Str(StrColumn { spans, .. }) = &mut compact {
        for (start, _) in Arc::make_mut(spans).iter_mut() {
            *start = u32::from(*start == NULL_SPAN);
        }
    }
    compact
}

pub(crate) fn compact_whole(whole: &Whole) -> Whole {
    let Whole::Raw { text, rows, declared } = whole else { return whole.clone() };
    let mut compact = String::with_capacity(rows.iter().map(|row| row.len as usize).sum());
    let copy = |row: &RawRow| {
        let start = compact.len() as u32;
        compact.push_str(&text[row.start as usize..][..row.len as usize]);
        RawRow { start, ..*row }
    };
    let rows = Arc::new(rows.iter().map(copy).collect());
    Whole::Raw { text: compact.into(), rows, declared: declared.clone() }
}

impl PackedBatch {
    pub fn of(rows: &Rows) -> PackedBatch {
        let mut last = 0;
        PackedBatch(Rows {
            pos: Arc::new(rows.pos.iter().map(|pos| pos.wrapping_sub(std::mem::replace(&mut last, *pos))).collect()),
            time: Arc::new(differences(&rows.time)),
            columns: rows.columns.iter().map(pack_column).collect(),
            whole: rows.whole.as_ref().map(compact_whole),
            ..rows.clone()
        })
    }

    pub fn unpack(self) -> Rows {
        let mut rows = self.0;
        accumulate(Arc::make_mut(&mut rows.pos).as_mut_slice(), u64::wrapping_add);
        accumulate(Arc::make_mut(&mut rows.time).as_mut_slice(), i64::wrapping_add);
        for column in &mut rows.columns {
            let Column::Str(StrColumn { spans, .. }) = column else { continue };
            let mut next = 0;
            for (start, len) in Arc::make_mut(spans) {
                *start = if *start == 0 { next } else { NULL_SPAN };
                next += *len;
            }
        }
        rows
    }
}
