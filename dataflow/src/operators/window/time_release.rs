//! Tumbling and sliding time windows without a fused aggregate: they release their records in order, key by key.
//!
//! A record is stored once, in its pane, however many windows will release it. A correction releases only the late
//! record, or the whole window again if there is a downstream aggregate.

use super::grid::{Grid, clamp};
use super::input::{EvaluatedRows, WindowInput};
use super::panes::{Pane, PaneRecord, PaneTarget, Panes, SavedPanes};
use super::rows::{ColumnAlignment, ReleasedRows, WindowColumns, WindowRecord, held_columns};
use crate::batch::result_rank::{self, ResultRank};
use crate::batch::{Chunk, Released, Rows, phase};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::order::slice::Cut;
use crate::state::arrival::Arrival;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::KeySet;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::Key;
use std::sync::Arc;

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
    panes: Panes<Vec<WindowRecord>>,
    instances: u64,
    paused_input: Option<Box<EvaluatedRows>>,
}

heap_size!(TimeRelease { panes });

impl TimeRelease {
    /// Lateness in ns.
    pub fn new(grid: Grid, lateness: i64, again: bool, key: &[Key], context: &OperatorContext) -> TimeRelease {
        TimeRelease {
            grid: grid.clone(),
            lateness,
            again,
            keys: KeyEvaluator::new(key, context),
            panes: Panes::new(grid, lateness),
            instances: 0,
            paused_input: None,
        }
    }

    /// Fires every window that ends at or before the watermark `w`. Returns false if it has paused.
    fn fire(&mut self, w: i128, progress: &Progress, releases: &mut ReleasedRows, context: &OperatorContext) -> bool {
        while let Some(end) = self.panes.next().filter(|end| *end <= w) {
            let pos = (progress.reaches(end) as u64) << phase::BITS | phase::FIRED;
            if context.should_pause(releases.len()) {
                context.pause(Cut::at(pos, clamp(end)));
                return false;
            }
            for slot in self.panes.reported(end) {
                self.release(slot as usize, end, 0, ReleaseOrder { pos, rank: None }, None, releases);
            }
            self.panes.fired(end, |_, _| {});
        }
        self.panes.free(w, |_, _| {});
        true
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
        let rank = rank.unwrap_or_else(|| content.began(window).rank(self.panes.keys.entry(slot).hash));
        match only {
            Some(held) => releases.push(pos, rank, released, std::iter::once(held)),
            None => {
                let mut records: Vec<&WindowRecord> = panes.flat_map(|pane| &pane.state).collect();
                records.sort_by_key(|held| held.rank);
                releases.push(pos, rank, released, records.into_iter());
            }
        }
    }

    fn add(&mut self, input: &WindowInput, row: usize, w: i128, releases: &mut ReleasedRows) {
        let WindowInput { chunk, rows, columns, .. } = *input;
        let time = input.instants[row];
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

impl KeyedState for TimeRelease {
    fn key_hashes(&self) -> Vec<u64> {
        self.panes.keys.hashes().collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        self.panes.key_bytes(hash, |_| 0)
    }

    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&held_columns(context.input_layout(0)));
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        for slot in self.panes.keys.slots_in(keys) {
            let facts = self.panes.facts(slot, into.watermark);
            into.push(self.panes.keys.entry(slot).hash, facts, &self.panes.saved(slot, Clone::clone));
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        self.panes.remove_keys(keys, |_, _| {});
    }
}

impl Operator for TimeRelease {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_common(into, context);
        for slot in self.panes.keys.take_changed(into, None) {
            into.entry(self.panes.keys.id(slot), &self.panes.saved(slot, Clone::clone));
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let columns: WindowColumns = from.common()?;
        let w = from.clock.watermark.into();
        let realign = ColumnAlignment::new(&columns, context.input_layout(0), from);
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
        let evaluate = |rows| EvaluatedRows::new(rows, &mut self.keys, None, chunk, context);
        let evaluated = self.paused_input.take().map(|paused| *paused).or_else(|| ports.pop().flatten().map(evaluate));
        let mut releases = ReleasedRows::new(context);
        let records = evaluated.as_ref().map_or(0, |evaluated| evaluated.rows.len());
        if let Some(evaluated) = evaluated {
            let input = evaluated.input(chunk, progress);
            for row in evaluated.next..records {
                let w = progress.before(input.index(row)).into();
                if !self.fire(w, progress, &mut releases, context) {
                    self.paused_input = evaluated.paused_at(row);
                    return releases.rows();
                }
                if self.panes.is_late(self.grid.pane(input.instants[row]), w) {
                    context.late(0, input.rows, row);
                } else {
                    self.add(&input, row, w, &mut releases);
                }
            }
        }
        if self.fire(progress.reached(), progress, &mut releases, context) {
            self.panes.compact(records);
        }
        releases.rows()
    }

    fn open(&self) -> u64 {
        self.panes.open()
    }

    fn due(&mut self) -> Option<i128> {
        self.panes.due()
    }

    fn step_back(&mut self, from: i64, to: i64) {
        self.panes.step_back(to.into(), from.into());
    }
}
