//! Sorts records by event time: each waits until the watermark reaches its time, and one behind the watermark is late.

use super::waiting_records::{Admission, RecordPlace, WaitingRecords};
use crate::batch::{Chunk, RowTag, Rows, phase};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::window::rows::{ColumnAlignment, WindowColumns, held_columns};
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::Key;
use std::sync::Arc;

pub struct Reorder {
    keys: KeyEvaluator,
    is_keyed: bool,
    waiting: WaitingRecords<RecordPlace>,
    /// The last record that has caused rows in this chunk, and their number.
    counted: (u64, u64),
}

heap_size!(Reorder { waiting });

impl Reorder {
    pub fn new(key: &[Key], context: &OperatorContext) -> Reorder {
        let keys = KeyEvaluator::new(key, context);
        let is_keyed = !key.is_empty();
        Reorder { keys, is_keyed, waiting: WaitingRecords::default(), counted: (0, 0) }
    }

    fn hold(&mut self, chunk: &Chunk, rows: &Rows, progress: &Progress, context: &OperatorContext) {
        let keys = self.keys.of(rows);
        for row in 0..rows.len() {
            let index = rows.pos[row] >> phase::BITS;
            let earlier = if self.counted.0 == index { self.counted.1 } else { 0 };
            self.counted = (index, earlier + 1);
            if rows.time[row] < progress.before(index as usize) {
                context.late(0, rows, row);
                continue;
            }
            // Only keyed operators get row numbers. An unkeyed one sees all rows, so it counts them itself.
            let RowTag { number, origin } = rows.tag(row);
            let number = if self.is_keyed { number.into() } else { earlier };
            // A record that its key's clock has held has no number, and precedes the one that releases it.
            let follows_timers = rows.pos[row] != index << phase::BITS | phase::TIMER;
            let place = RecordPlace { order: index << 32 | u64::from(follows_timers) << 31 | number, origin };
            let cause = context.cause(chunk, rows, row);
            self.waiting.hold(
                rows,
                row,
                Admission { hash: keys.hashes[row], number: Some(chunk.order()), tie: place, cause },
            );
        }
    }
}

impl Operator for Reorder {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&held_columns(context.input_layout(0)));
        self.waiting.save(into);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let columns: WindowColumns = from.common()?;
        let layout = context.input_layout(0);
        self.waiting.restore(from, &ColumnAlignment::new(&columns, layout, from), columns == held_columns(layout))
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        if !context.is_continued() {
            self.counted = (0, 0);
        }
        if let Some(rows) = ports.pop().flatten() {
            self.hold(chunk, &rows, progress, context);
        }
        let w = progress.last();
        let released = self.waiting.release(context.input_layout(0).columns.len(), context, |(time, order, tie)| {
            // The watermark may have been at a record's time before it arrived.
            let own = if order == chunk.order() { tie >> 32 } else { 0 };
            (time <= w).then(|| own.max(progress.reaches(time) as u64) << phase::BITS | phase::FIRED)
        });
        released.map(Rows::sorted)
    }

    fn open(&self) -> u64 {
        self.waiting.count() as u64
    }

    fn due(&mut self) -> Option<i128> {
        self.waiting.first().map(i128::from)
    }
}
