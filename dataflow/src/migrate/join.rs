//! Joins. Version 1 has no sequence numbers.

use super::StateMigration;
use crate::operators::join::saved::SavedRecords;
use std::cell::Cell;

/// Numbers the stored records in the order in which they are read.
pub fn numbered(common: &[u8]) -> StateMigration<'static> {
    let next = Cell::new(0);
    StateMigration::new(common.to_vec(), move |part: SavedRecords| {
        let count = if part.places.is_some() { 0 } else { part.records.len() as u64 };
        let first = next.replace(next.get() + count);
        Ok((part, Vec::from_iter(first..first + count)))
    })
}
