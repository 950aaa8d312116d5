//! Records that are held until the watermark passes them, in order of time.

use crate::batch::result_rank::ResultRank;
use crate::batch::{Origin, RecordCause, Released, Rows};
use crate::interface::OperatorContext;
use crate::operators::window::rows::{ColumnAlignment, WindowRecord};
use crate::order::slice::Cut;
use crate::state::EntryId;
use crate::state::changed_keys::ChangedKeys;
use crate::state::heap_size::{heap_size, without_heap};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// Orders records that have the same time and number. `()` is not stored at all.
pub trait TieBreaker: Copy + Default + Serialize + DeserializeOwned {
    fn order(self) -> u64;

    fn origin(self) -> Origin {
        Origin::Implied
    }
}

impl TieBreaker for () {
    fn order(self) -> u64 {
        0
    }
}

/// A record's place in its chunk.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct RecordPlace {
    pub order: u64,
    pub origin: Origin,
}

without_heap!(RecordPlace);

impl TieBreaker for RecordPlace {
    fn order(self) -> u64 {
        self.order
    }

    fn origin(self) -> Origin {
        self.origin
    }
}

#[derive(Serialize, Deserialize)]
struct UnansweredRecord<T> {
    /// Its rank is (time, sequence number, key hash).
    record: WindowRecord,
    released: Option<Released>,
    tie: T,
    cause: Option<RecordCause>,
}

impl<T: TieBreaker> UnansweredRecord<T> {
    fn id(&self) -> EntryId {
        let (time, number, hash) = self.record.rank;
        let check = number ^ self.tie.order().wrapping_mul(0x9E37_79B9_7F4A_7C15);
        EntryId { hash, check }.within(time.into())
    }
}

/// What is stored with a row.
pub struct Admission<T> {
    /// That of its key.
    pub hash: u64,
    /// With `None`, it gets the next one.
    pub number: Option<u64>,
    pub tie: T,
    pub cause: Option<RecordCause>,
}

#[derive(Default)]
pub struct WaitingRecords<T> {
    slots: Vec<Option<UnansweredRecord<T>>>,
    free: Vec<usize>,
    /// Time, number, tie breaker and slot.
    order: BinaryHeap<Reverse<(i64, u64, u64, usize)>>,
    /// The next sequence number.
    next: u64,
    changed: ChangedKeys,
}

heap_size!(UnansweredRecord<T> { record, tie });
heap_size!(WaitingRecords<T> { slots, free, order });

impl<T: TieBreaker> WaitingRecords<T> {
    pub fn count(&self) -> usize {
        self.order.len()
    }

    /// Returns the time of the earliest record.
    pub fn first(&self) -> Option<i64> {
        self.order.peek().map(|Reverse((time, ..))| *time)
    }

    pub fn hold(&mut self, rows: &Rows, row: usize, Admission { hash, number, tie, cause }: Admission<T>) {
        let record = WindowRecord::of(rows, row, (rows.time[row], number.unwrap_or(self.next), hash));
        self.insert(UnansweredRecord { record, released: rows.released.as_ref().map(|all| all[row]), tie, cause });
    }

    fn insert(&mut self, waiting: UnansweredRecord<T>) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let (time, number, _) = waiting.record.rank;
        self.next = self.next.max(number.saturating_add(1));
        self.order.push(Reverse((time, number, waiting.tie.order(), slot)));
        self.slots[slot] = Some(waiting);
        self.changed.touch(slot);
    }

    /// Releases the earliest records while `pos` returns a position for their time, number and tie breaker, or until the
    /// operator pauses.
    pub fn release(
        &mut self,
        columns: usize,
        context: &OperatorContext,
        pos: impl Fn((i64, u64, u64)) -> Option<u64>,
    ) -> Option<Rows> {
        let mut records = Vec::new();
        let mut positions = Vec::new();
        let mut released = Vec::new();
        let mut ranks = Vec::new();
        while let Some(&Reverse((time, number, tie, slot))) = self.order.peek()
            && let Some(pos) = pos((time, number, tie))
        {
            let mut rank = ResultRank::fired(number, 0, 0);
            rank.parts[2] = tie;
            if context.should_pause(records.len()) {
                context.pause(Cut::at(pos, time).with_rank(rank));
                break;
            }
            self.order.pop();
            self.free.push(slot);
            let waiting = self.slots[slot].take().expect("queued records have slots");
            self.changed.remove(|| waiting.id());
            positions.push(pos);
            rank.origin = waiting.tie.origin();
            if context.has_ids() {
                // It may have waited since before the outputs had ids.
                let arrival = || RecordCause::of([time.cast_unsigned(), number, tie, waiting.record.rank.2]);
                rank = rank.caused_by(waiting.cause.unwrap_or_else(arrival));
            }
            ranks.push(rank);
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

    /// Writes the records to a snapshot.
    pub fn save(&mut self, into: &mut SnapshotWriter) {
        let changed = self.changed.take(self.slots.len(), |slot| self.slots[slot].is_some(), None, into);
        for waiting in changed.into_iter().flat_map(|slot| &self.slots[slot]) {
            into.entry(waiting.id(), waiting);
        }
    }

    /// Restores the records. `is_same` is whether their columns are unchanged.
    pub fn restore(
        &mut self,
        from: &SnapshotReader<'_>,
        columns: &ColumnAlignment,
        is_same: bool,
    ) -> Result<(), SnapshotError> {
        from.each(|waiting: UnansweredRecord<T>| {
            self.insert(UnansweredRecord { record: columns.align(waiting.record), ..waiting });
            Ok(())
        })?;
        self.changed.resume_from(from.resume_point().filter(|_| is_same));
        Ok(())
    }
}
