//! Records that a lookup holds until their rows have had time to come.

use super::changed_keys::ChangedKeys;
use super::window_rows::{ColumnAlignment, WindowRecord};
use crate::batch::{Released, Rows};
use crate::result_rank::ResultRank;
use crate::snapshot::{EntryId, SnapshotError, SnapshotReader, SnapshotWriter};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
struct UnansweredRecord {
    /// Its rank is its time, its number among all that have waited, and the hash of its key.
    record: WindowRecord,
    released: Option<Released>,
}

impl UnansweredRecord {
    fn id(&self) -> EntryId {
        let (time, check, hash) = self.record.rank;
        EntryId { hash, check }.within(time.into())
    }
}

#[derive(Default)]
pub struct WaitingRecords {
    slots: Vec<Option<UnansweredRecord>>,
    free: Vec<usize>,
    /// Time, number and slot.
    order: BinaryHeap<Reverse<(i64, u64, usize)>>,
    /// The number of the next one.
    next: u64,
    changed: ChangedKeys,
}

impl WaitingRecords {
    /// How many there are.
    pub fn count(&self) -> usize {
        self.order.len()
    }

    /// Holds a row whose key has this hash. Its number is the next one, unless one is given.
    pub fn hold(&mut self, rows: &Rows, row: usize, hash: u64, number: Option<u64>) {
        let record = WindowRecord::of(rows, row, (rows.time[row], number.unwrap_or(self.next), hash));
        self.insert(UnansweredRecord { record, released: rows.released.as_ref().map(|all| all[row]) });
    }

    fn insert(&mut self, waiting: UnansweredRecord) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let (time, number, _) = waiting.record.rank;
        self.next = self.next.max(number.saturating_add(1));
        self.order.push(Reverse((time, number, slot)));
        self.slots[slot] = Some(waiting);
        self.changed.touch(slot);
    }

    /// Lets the earliest go on, with so many columns, as long as `pos` has a position for their times.
    pub fn release(&mut self, columns: usize, pos: impl Fn(i64) -> Option<u64>) -> Option<Rows> {
        let (mut records, mut positions, mut released, mut ranks) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        while let Some(&Reverse((time, number, slot))) = self.order.peek()
            && let Some(pos) = pos(time)
        {
            self.order.pop();
            self.free.push(slot);
            let waiting = self.slots[slot].take().expect("what is in order has a slot");
            self.changed.remove(|| waiting.id());
            positions.push(pos);
            ranks.push(ResultRank::fired(number, 0, 0));
            released.push(waiting.released);
            records.push(waiting.record);
        }
        (!records.is_empty()).then(|| {
            let released = released
                .iter()
                .any(Option::is_some)
                .then(|| Arc::new(released.iter().map(|window| window.unwrap_or(Released::NONE)).collect()));
            Rows { released, rank: Some(Arc::new(ranks)), ..WindowRecord::rows(records, positions, columns) }
        })
    }

    /// Writes them down.
    pub fn save(&mut self, into: &mut SnapshotWriter) {
        let changed = self.changed.take(self.slots.len(), |slot| self.slots[slot].is_some(), None, into);
        changed.into_iter().flat_map(|slot| &self.slots[slot]).for_each(|waiting| into.entry(waiting.id(), waiting));
    }

    /// Takes them over. `is_same`: have they the columns that they had?
    pub fn restore(
        &mut self,
        from: &SnapshotReader<'_>,
        columns: &ColumnAlignment,
        is_same: bool,
    ) -> Result<(), SnapshotError> {
        from.each(|UnansweredRecord { record, released }| {
            self.insert(UnansweredRecord { record: columns.held(record), released });
            Ok(())
        })?;
        self.changed.go_on_since(from.goes_on_since().filter(|_| is_same));
        Ok(())
    }
}
