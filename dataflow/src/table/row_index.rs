//! Secondary indexes, for lookups with `all: true`.
//!
//! Invariant: an index has every version that a lookup can still see, so its keys are a superset of those that match.

use super::TableRows;
use super::packed::{Packed, compare_cells, unpack};
use super::row_format::RowFormat;
use super::store::RowStore;
use super::versions::DELETED;
use crate::state::heap_size::heap_size;
use rarog_columns::key_hash::hash_values;
use rarog_plan::value::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The indexes of a table, by their fields. One without fields has all rows.
#[derive(Default)]
pub struct RowIndexes(BTreeMap<Vec<Arc<str>>, RowIndex>);

heap_size!(RowIndexes { 0 });

/// The number of versions for each (hash of the field values, slot).
type RowIndex = BTreeMap<(u64, u32), i32>;

impl RowIndexes {
    pub fn new(fields: impl Iterator<Item = Vec<Arc<str>>>) -> RowIndexes {
        RowIndexes(fields.map(|fields| (fields, RowIndex::new())).collect())
    }

    /// Counts a version of a slot, or with -1 removes it.
    pub fn count(&mut self, store: &RowStore, format: &RowFormat, slot: u32, row: u32, change: i32) {
        for (fields, index) in self.0.iter_mut().filter(|_| row > DELETED) {
            let entry = (field_hash(format, fields, store.rows.get(row)), slot);
            let count = index.entry(entry).or_default();
            *count += change;
            if *count == 0 {
                index.remove(&entry);
            }
        }
    }
}

/// Returns the hash under which the index of these fields has a row.
pub fn field_hash(format: &RowFormat, fields: &[Arc<str>], row: &[u8]) -> u64 {
    let values: Vec<Value> = fields.iter().map(|name| unpack(format.field(name)(row))).collect();
    hash_values(&values)
}

impl TableRows {
    /// Returns the keys whose rows may have values with this hash in these fields, in key order.
    pub fn keys_with(&self, fields: &[Arc<str>], hash: u64) -> Vec<Packed> {
        let store = self.store.read();
        let slots = self.indexes.0[fields].range((hash, 0)..=(hash, u32::MAX));
        let mut keys: Vec<Packed> = slots.map(|((_, slot), _)| store.keys.get(*slot).clone()).collect();
        keys.sort_unstable_by(|a, b| compare_cells(a, b));
        keys
    }
}
