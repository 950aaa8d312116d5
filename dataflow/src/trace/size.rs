//! Estimates the memory used by retained batches.

use crate::batch::{Chunk, Rows};
use crate::column::Column;
use crate::whole::{RawRow, Whole};
use rarog_plan::value::Value;

/// The headers and rounding of one column's allocations.
const COLUMN_OVERHEAD: usize = 128;

/// A decoded chunk, including the text that its columns share.
pub fn of_chunk(chunk: &Chunk, inputs: &[Option<Rows>]) -> usize {
    let texts = inputs.iter().flatten().flat_map(|rows| &rows.columns).map(|column| match column {
        Column::Str(texts) => texts.text.len(),
        Column::Json(json) => json.texts.text.len(),
        _ => 0,
    });
    let wholes = inputs.iter().flatten().flat_map(|rows| &rows.whole).chain(&chunk.records).map(|whole| match whole {
        Whole::Raw { text, .. } => text.len(),
        Whole::Typed { records, .. } => records.size(),
        Whole::Values(_) => 0,
    });
    let key_times = chunk.key_times.iter().flat_map(|times| times.iter()).map(|times| size_of_val(&times[..]));
    2 * size_of::<Chunk>()
        + chunk.mixed.as_ref().map_or(0, |mixed| size_of_val(&*mixed.records) + size_of_val(&*mixed.of_messages))
        + chunk.clocks.capacity() * size_of::<i64>()
        + key_times.sum::<usize>()
        + chunk.records.as_ref().map_or(0, of_whole)
        + texts.chain(wholes).max().unwrap_or(0)
        + inputs.iter().map(|rows| size_of::<Rows>() + rows.as_ref().map_or(0, of_rows)).sum::<usize>()
}

/// Rows, without the text of their chunk.
pub fn of_rows(rows: &Rows) -> usize {
    let capacity = rows.pos.capacity();
    let of_column = |column: &Column| match column {
        Column::Null(_) => 0,
        Column::Str(texts) => capacity * 8 + texts.extra.len(),
        Column::Any(values) => values.iter().map(of_value).sum(),
        Column::Json(json) => json.size(),
        _ => capacity * 9,
    };
    let hidden = rows.rank.as_ref().map_or(0, |rank| size_of_val(&rank[..]))
        + rows.released.as_ref().map_or(0, |released| size_of_val(&released[..]));
    let columns: usize = rows.columns.iter().map(of_column).sum();
    (rows.columns.len() + 2) * COLUMN_OVERHEAD
        + capacity * 16
        + columns
        + hidden
        + rows.whole.as_ref().map_or(0, of_whole)
}

fn of_whole(whole: &Whole) -> usize {
    match whole {
        Whole::Raw { rows, .. } | Whole::Typed { rows, .. } => rows.capacity() * size_of::<RawRow>(),
        Whole::Values(values) => values.iter().map(of_value).sum(),
    }
}

fn of_value(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::Str(text) => 16 + text.len(),
            Value::Array(items) => 40 + items.iter().map(of_value).sum::<usize>(),
            Value::Map(fields) => {
                96 + fields.iter().map(|(name, value)| 48 + name.len() + of_value(value)).sum::<usize>()
            }
            _ => 0,
        }
}
