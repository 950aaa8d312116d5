//! Estimates the memory used by retained batches.

use crate::batch::whole::{RawRow, Whole};
use crate::batch::{Chunk, MixedSources, Rows};
use crate::column::Column;
use rarog_plan::value::Value;
use std::sync::Arc;

/// The headers and rounding of one column's allocations.
const COLUMN_OVERHEAD: usize = 128;
/// The header of a shared vector, and the rounding of its two allocations.
const VECTOR_OVERHEAD: usize = 64;
/// A command with its key and texts.
const COMMAND_BYTES: usize = 512;

fn of_vector<T>(vector: &Option<Arc<Vec<T>>>) -> usize {
    vector.as_ref().map_or(0, |vector| VECTOR_OVERHEAD + vector.capacity() * size_of::<T>())
}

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
    size_of::<Chunk>()
        + 2 * VECTOR_OVERHEAD
        + of_vector(&chunk.idle)
        + of_vector(&chunk.follows)
        + of_vector(&chunk.listening)
        + chunk.commands.as_ref().map_or(0, |commands| commands.len() * COMMAND_BYTES)
        + chunk.mixed.as_deref().map_or(0, of_mixed)
        + chunk.clocks.heap_size()
        + chunk.disorder.heap_size()
        + chunk.records.as_ref().map_or(0, of_whole)
        + texts.chain(wholes).max().unwrap_or(0)
        + inputs.iter().map(|rows| size_of::<Rows>() + rows.as_ref().map_or(0, of_rows)).sum::<usize>()
}

fn of_mixed(mixed: &MixedSources) -> usize {
    let sources = mixed.sources.capacity() + mixed.of_messages.capacity();
    2 * VECTOR_OVERHEAD + sources * size_of::<u32>() + mixed.records.capacity() * size_of::<(u32, i64)>()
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
    VECTOR_OVERHEAD
        + match whole {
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
