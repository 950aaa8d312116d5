//! A table entry for keys that results share.

use super::{KeyColumns, KeyTable, ShortKey, TableEntry};
use crate::state::EntryId;
use crate::state::heap_size::heap_size;
use rarog_columns::key_hash::{check_values, hash_values};
use rarog_plan::value::Value;
use std::ops::Range;
use std::sync::Arc;

/// Marks an unused entry. It is not valid, and differs from the default.
const VACANT: ShortKey = ShortKey([1, 0]);

#[derive(Clone)]
pub struct SharedEntry {
    pub hash: u64,
    short: ShortKey,
    pub values: Arc<[Value]>,
}

heap_size!(SharedEntry { values });

impl SharedEntry {
    pub fn of(values: Arc<[Value]>) -> SharedEntry {
        SharedEntry::with_hash(hash_values(&values), values)
    }

    /// Returns the values, unless the key is short.
    #[inline]
    pub(super) fn long_values(&self) -> Option<&[Value]> {
        if self.short.is_valid() { None } else { Some(&self.values) }
    }

    pub(super) fn with_hash(hash: u64, values: Arc<[Value]>) -> SharedEntry {
        SharedEntry { hash, short: ShortKey::of(&values), values }
    }
}

impl TableEntry for SharedEntry {
    #[inline]
    fn hash(&self) -> u64 {
        self.hash
    }

    fn id(&self) -> EntryId {
        EntryId { hash: self.hash, check: check_values(&self.values) }
    }

    #[inline(always)]
    fn matches(&self, columns: &KeyColumns, row: usize, short: ShortKey) -> bool {
        self.short.matches(short) || self.hash == columns.hashes[row] && columns.is(row, &self.values)
    }

    #[inline]
    fn is_used(&self) -> bool {
        self.short.0 != VACANT.0
    }

    fn vacate(&mut self) {
        (self.values, self.short) = (Arc::default(), VACANT);
    }
}

impl KeyTable<SharedEntry> {
    /// Finds or inserts the key of a row.
    pub fn find_or_insert(&mut self, columns: &KeyColumns, row: usize) -> usize {
        self.find(columns, row).unwrap_or_else(|| self.insert_shared(columns, row))
    }

    #[inline(never)]
    fn insert_shared(&mut self, columns: &KeyColumns, row: usize) -> usize {
        self.insert(SharedEntry::with_hash(columns.hashes[row], columns.values(row)))
    }

    pub fn find_or_insert_all(&mut self, columns: &KeyColumns, rows: Range<usize>, slots: &mut Vec<u32>) {
        self.probe_rows(columns, rows, slots, |table, row, found| {
            found.unwrap_or_else(|| table.insert_shared(columns, row))
        });
    }
}
