//! Tumbling and sliding time windows without a fused aggregate: they release their records in order, key by key.
//!
//! A record is stored once, in its pane, however many windows will release it. A correction releases only the late
//! record, or the whole window again if there is a downstream aggregate.

use super::grid::{Grid, clamp};
use super::key::{KeyColumns, KeyEvaluator};
use super::panes::{Pane, PaneRecord, PaneTarget, Panes, SavedPanes};
use super::window_rows::{ColumnAlignment, ReleasedRows, WindowRecord, held_columns};
use super::{Operator, OperatorContext};
use crate::arrival::Arrival;
use crate::batch::{Chunk, Released, Rows, phase};
use crate::clock::{Progress, Watermark, WatermarkSpan};
use crate::result_rank::{self, ResultRank};
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::Key;
use std::sync::Arc;

/// The input rows of a chunk, with their key columns.
#[derive(Clone, Copy)]
struct KeyedInput<'c> {
    chunk: &'c Chunk,
    rows: &'c Rows,
    columns: &'c KeyColumns,
}

/// The sort order of released rows in the output.
#[derive(Clone, Copy)]
struct ReleaseOrder {
    pos: u64,
    rank: Option<ResultRank>,
}

pub struct TimeRelease {
    grid: Grid,
    lateness: i64,
    /// Whether a correction releases the whole window again.
    again: bool,
    keys: KeyEvaluator,
    watermark: Watermark,
    panes: Panes<Vec<WindowRecord>>,
    instances: u64,
}

impl TimeRelease {
    /// Lateness in ns.
    pub fn new(grid: Grid, lateness: i64, again: bool, key: &[Key], context: &OperatorContext) -> TimeRelease {
        TimeRelease {
            grid: grid.clone(),
            lateness,
            again,
            keys: KeyEvaluator::new(key, context),
            watermark: context.watermark(),
            panes: Panes::new(grid, lateness),
            instances: 0,
        }
    }

    /// Fires every window that ends at or before the watermark `w`.
    fn fire(&mut self, w: i128, progress: &Progress, releases: &mut ReleasedRows) {
        while let Some(end) = self.panes.next().filter(|end| *end <= w) {
            let pos = (progress.reaches(end) as u64) << phase::BITS | phase::FIRED;
            for slot in self.panes.reported(end) {
                self.release(slot as usize, end, 0, ReleaseOrder { pos, rank: None }, None, releases);
            }
            self.panes.fired(end, |_, _| {});
        }
        self.panes.free(w, |_, _| {});
    }

    /// Releases a key's window, or `only` one of its records. The rank defaults to the window's.
    fn release(
        &mut self,
        slot: usize,
        end: i128,
        revision: u64,
        order: ReleaseOrder,
        only: Option<&WindowRecord>,
        releases: &mut ReleasedRows,
    ) {
        let ReleaseOrder { pos, rank } = order;
        self.instances += 1;
        let start = self.grid.start(end);
        let time = clamp(end);
        let released = Released { instance: self.instances, revision, ..Released::first(clamp(start), time) };
        let content = self.panes.content(slot);
        let window = content.between(start, end);
        let panes = content.panes.range(window.clone());
        let rank = rank.unwrap_or_else(|| content.began(window).rank(self.panes.keys.hash(slot)));
        match only {
            Some(held) => releases.push(pos, rank, released, std::iter::once(held)),
            None => {
                let mut records: Vec<&WindowRecord> = panes.flat_map(|pane| &pane.state).collect();
                records.sort_by_key(|held| held.rank);
                releases.push(pos, rank, released, records.into_iter());
            }
        }
    }

    fn add(&mut self, input: KeyedInput<'_>, row: usize, time: i64, w: i128, releases: &mut ReleasedRows) {
        let KeyedInput { chunk, rows, columns } = input;
        let pos = rows.pos[row];
        let start = self.grid.pane(time);
        let slot = self.panes.slot(columns, row);
        let corrected: Vec<i128> = if self.lateness > 0 && self.panes.has_fired(start, w) {
            self.panes.corrected(start, w).collect()
        } else {
            Vec::new()
        };
        let times = |end: &i128| {
            let held = !self.panes.content(slot).between(self.grid.start(*end), *end).is_empty();
            self.panes.times_fired(slot, *end, held)
        };
        let times: Vec<u64> = corrected.iter().map(times).collect();
        let held = WindowRecord::placed(rows, row, time, chunk.order());
        let arrived = PaneRecord { time, began: Arrival::of(chunk.seq, rows, row) };
        let only = (!corrected.is_empty() && !self.again).then(|| held.clone());
        self.panes.pane(PaneTarget { slot, start, w }, &arrived, columns, row, Vec::new).push(held);
        for ((end, times), number) in corrected.into_iter().zip(times).zip(0..) {
            let rank = result_rank::corrected(rows, row, number);
            self.release(slot, end, times, ReleaseOrder { pos, rank }, only.as_ref(), releases);
            self.panes.note_fired(slot, end, times + 1);
        }
    }
}

impl Operator for TimeRelease {
    fn state_version(&self) -> Option<u32> {
        Some(2)
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&(self.watermark.saved(), held_columns(context.input_layout(0))));
        for slot in self.panes.keys.take_changed(into, None) {
            into.entry(self.panes.keys.id(slot), &self.panes.saved(slot, Clone::clone));
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let (watermark, columns) = from.common()?;
        self.watermark.restore(watermark);
        let w = self.watermark.now().into();
        let realign = ColumnAlignment::new(&columns, context.input_layout(0));
        from.each(|(key, mut panes, fired): SavedPanes<Vec<WindowRecord>>| {
            for Pane { state, .. } in &mut panes {
                *state = std::mem::take(state).into_iter().map(|held| realign.align(held)).collect();
            }
            self.panes.restore((key, panes, fired), w);
            Ok(())
        })?;
        self.panes.keys.resume_from(from.resume_point());
        Ok(())
    }

    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten();
        let watermark = self.watermark.clone();
        let progress = watermark.over(chunk);
        let mut releases = ReleasedRows::new(context);
        if let Some(rows) = &rows {
            let columns = self.keys.of(rows);
            for (row, &instant) in context.placing.instants(rows).iter().enumerate() {
                let w = progress.before((rows.pos[row] >> phase::BITS) as usize).into();
                self.fire(w, &progress, &mut releases);
                if self.panes.is_late(self.grid.pane(instant), w) {
                    context.late(0, rows, row);
                } else {
                    self.add(KeyedInput { chunk, rows, columns: &columns }, row, instant, w, &mut releases);
                }
            }
        }
        self.fire(progress.reached(), &progress, &mut releases);
        self.watermark.pass(chunk);
        self.panes.compact(rows.as_ref().map_or(0, Rows::len));
        releases.rows()
    }

    fn open(&self) -> u64 {
        self.panes.open()
    }

    fn due(&mut self) -> Option<i128> {
        self.panes.due()
    }

    fn rewind(&mut self, watermark: i64) {
        self.watermark.rewind(watermark);
    }

    fn step_back(&mut self, span: WatermarkSpan) {
        self.panes.step_back(span.lowest.into(), self.watermark.now().into());
        self.watermark.step_back(span);
    }
}
