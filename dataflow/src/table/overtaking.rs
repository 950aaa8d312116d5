//! Rows that have arrived far ahead of the events that wait for a lookup. The rule that an early event gets its key's
//! first row does not cover them.

use super::TableRows;
use super::packed::Packed;
use super::undo_log::RecordStamp;
use crate::state::heap_size::heap_size;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// When each row arrived, by its time and key.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct OvertakingRows(BTreeMap<(i64, Packed), RecordStamp>);

heap_size!(OvertakingRows { 0 });

impl OvertakingRows {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the rows of a chunk that are later than `latest` and may be the first of their keys.
    pub fn add(&mut self, table: &TableRows, chunk: u64, latest: i64) {
        let store = table.store.read();
        for (slot, undo) in table.undo_log.first_rows(chunk).filter(|(_, undo)| undo.old.time > latest) {
            self.0.insert((undo.old.time, store.keys.get(slot).clone()), undo.stamp);
        }
    }

    /// Drops the rows that are not later than `latest`.
    pub fn forget(&mut self, latest: i64) {
        while let Some(first) = self.0.first_entry().filter(|first| first.key().0 <= latest) {
            first.remove();
        }
    }

    pub(super) fn arrived_after(&self, key: &[u8], time: i64, event: RecordStamp) -> bool {
        !self.is_empty() && self.0.get(&(time, key.into())).is_some_and(|row| *row > event)
    }
}
