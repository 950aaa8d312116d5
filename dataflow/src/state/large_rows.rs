//! Finds the rows of a batch that can make the state of their keys large.

use super::key::KeyColumns;
use crate::batch::Rows;
use crate::batch::whole::Whole;
use crate::column::Column;
use crate::state::heap_size::HeapSize;

pub const LARGE_ROW_BYTES: usize = 512;
/// Parsed values take about this many times the memory of their JSON.
const PARSED_RATIO: usize = 8;

pub struct LargeRow {
    pub key_hash: u64,
    /// The memory of its strings and nested values.
    pub bytes: usize,
}

pub fn large_rows(rows: &Rows, keys: &KeyColumns) -> Vec<LargeRow> {
    fn add<T>(sizes: &mut [usize], values: &[T], size_of: impl Fn(&T) -> usize) {
        for (size, value) in sizes.iter_mut().zip(values) {
            *size += size_of(value);
        }
    }
    let mut sizes = vec![0; rows.len()];
    for column in &rows.columns {
        match column {
            Column::Str(texts) => add(&mut sizes, &texts.spans, |span| span.1 as usize),
            Column::Json(json) => add(&mut sizes, &json.texts.spans, |span| span.1 as usize * PARSED_RATIO),
            Column::Any(values) => add(&mut sizes, values, HeapSize::heap_bytes),
            _ => {}
        }
    }
    match &rows.whole {
        Some(Whole::Raw { rows, .. } | Whole::Typed { rows, .. }) => add(&mut sizes, rows, |row| row.len as usize),
        Some(Whole::Values(values)) => add(&mut sizes, values, HeapSize::heap_bytes),
        None => {}
    }
    // Unlike the filter, this is vectorized.
    if sizes.iter().fold(0, |all, size| all | size) < LARGE_ROW_BYTES {
        return Vec::new();
    }
    let all = keys.hashes.iter().zip(sizes).map(|(&key_hash, bytes)| LargeRow { key_hash, bytes });
    all.filter(|row| row.bytes >= LARGE_ROW_BYTES).collect()
}
