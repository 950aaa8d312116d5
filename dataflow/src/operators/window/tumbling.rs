//! Aggregating tumbling windows without corrections, which is the most common case.
//!
//! Rows are processed in runs that end where a window fires or the target window changes. A window and its keys are
//! dropped once it has fired.

use super::grid::{Grid, clamp};
use super::input::{EvaluatedRows, WindowInput};
use crate::batch::{Chunk, Released, Rows, phase};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::aggregate::accumulator::SavedAccumulator;
use crate::operators::aggregate::{AggregateCalls, AggregateResults, GroupResult, Groups};
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::order::slice::Cut;
use crate::state::arrival::Arrival;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeySet, KeyTable, SavedKey};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::KeyFacts;
use crate::state::time::NEVER;
use rarog_plan::plan::{Aggregate, Key};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The content of a window.
struct WindowGroups {
    keys: KeyTable,
    groups: Groups,
}

struct FiringWindow {
    start: i128,
    content: WindowGroups,
    /// The keys that have no result yet, in order.
    slots: std::vec::IntoIter<u32>,
}

pub struct TimeWindow {
    grid: Grid,
    keys: KeyEvaluator,
    calls: AggregateCalls,
    /// Keyed by start time.
    windows: BTreeMap<i128, WindowGroups>,
    /// Windows that end at or before this time are closed.
    closed: i128,
    slots: Vec<u32>,
    paused_input: Option<Box<EvaluatedRows>>,
    paused_window: Option<Box<FiringWindow>>,
}

heap_size!(WindowGroups { keys, groups });
heap_size!(TimeWindow { windows });

impl TimeWindow {
    /// The grid must be tumbling.
    pub fn new(grid: Grid, key: &[Key], aggregate: &Aggregate, context: &OperatorContext) -> TimeWindow {
        TimeWindow {
            grid,
            keys: KeyEvaluator::new(key, context),
            calls: AggregateCalls::new(aggregate, key.len(), context),
            windows: BTreeMap::new(),
            closed: NEVER.into(),
            slots: Vec::new(),
            paused_input: None,
            paused_window: None,
        }
    }

    /// End of the next window that fires.
    fn next(&self) -> Option<i128> {
        self.windows.first_key_value().map(|(start, _)| self.grid.last_end(*start))
    }

    /// Fires every window that ends at or before the watermark `w`. Returns false if it has paused.
    fn fire(
        &mut self,
        w: i128,
        progress: &Progress,
        results: &mut AggregateResults,
        context: &OperatorContext,
    ) -> bool {
        while let Some(mut firing) = self.paused_window.take().map(|paused| *paused).or_else(|| self.take_due(w)) {
            if !self.report(&mut firing, progress, results, context) {
                self.paused_window = Some(Box::new(firing));
                return false;
            }
        }
        self.closed = self.closed.max(w);
        true
    }

    fn take_due(&mut self, w: i128) -> Option<FiringWindow> {
        self.next().filter(|end| *end <= w)?;
        let (start, content) = self.windows.pop_first()?;
        Some(FiringWindow { start, slots: content.keys.in_order().into_iter(), content })
    }

    /// Returns false if it has paused.
    fn report(
        &self,
        FiringWindow { start, content, slots }: &mut FiringWindow,
        progress: &Progress,
        results: &mut AggregateResults,
        context: &OperatorContext,
    ) -> bool {
        let end = self.grid.last_end(*start);
        let pos = (progress.reaches(end) as u64) << phase::BITS | phase::FIRED;
        let time = clamp(end);
        let window = Some(Released::first(clamp(*start), time));
        while let Some(&slot) = slots.as_slice().first() {
            let slot = slot as usize;
            let rank = content.keys.rank(slot);
            if context.should_pause(results.weight()) {
                context.pause(Cut::at(pos, time).with_rank(rank));
                return false;
            }
            let group = GroupResult { key: content.keys.key(slot), groups: &content.groups, slot, window, time, rank };
            results.push(&self.calls, pos, &group);
            slots.next();
        }
        true
    }

    /// Adds rows from `first` until a window must fire. Returns the first unprocessed row.
    fn add_until_fire(&mut self, input: &WindowInput, first: usize, context: &OperatorContext) -> usize {
        let rows = input.rows;
        let mut next = self.next();
        let reaches = |next: Option<i128>| next.map_or(usize::MAX, |next| input.progress.reaches(next));
        let mut reached = reaches(next);
        let mut row = first;
        while row < rows.len() && input.index(row) <= reached {
            let time = input.instants[row];
            self.closed = self.closed.max(input.progress.before(input.index(row)).into());
            let start = self.grid.pane(time);
            let end = self.grid.last_end(start);
            if end <= self.closed {
                context.late(0, rows, row);
                row += 1;
                continue;
            }
            if next.is_none_or(|next| end < next) {
                next = Some(end);
                reached = reaches(next);
            }
            let end = input.end_of_run(row, reached, clamp(start)..=clamp(end - 1));
            self.add(start, input, row..end);
            row = end;
        }
        row
    }

    fn add(&mut self, start: i128, input: &WindowInput, run: std::ops::Range<usize>) {
        if !self.windows.contains_key(&start) {
            let last = self.windows.last_key_value();
            let keys = last.map_or_else(KeyTable::default, |(_, content)| KeyTable::like(&content.keys));
            self.windows.insert(start, WindowGroups { keys, groups: self.calls.groups() });
        }
        // The window before this one most likely has the keys.
        let mut around = self.windows.range_mut(..=start).rev();
        let Some((_, content)) = around.next() else { return };
        let known = around.next().map(|(_, content)| &content.keys);
        let rows = input.rows;
        let seq = input.chunk.order();
        let at = |row: usize| (input.instants[row], Arrival::of(seq, rows, row));
        content.keys.slots_of(input.columns, run.clone(), at, known, &mut self.slots);
        content.keys.touch_all(&self.slots);
        content.groups.grow(content.keys.slots());
        content.groups.add_rows(&self.slots, run, input.arguments, &|row| (input.instants[row], seq, rows.pos[row]));
    }
}

impl KeyedState for TimeWindow {
    fn key_hashes(&self) -> Vec<u64> {
        self.windows.values().flat_map(|content| content.keys.hashes()).collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        self.windows.values().map(|of| of.keys.key_bytes(hash, |slot| of.groups.bytes_of(slot))).sum()
    }

    fn save_common(&self, into: &mut SnapshotWriter, _: &OperatorContext) {
        into.common(&self.closed);
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        for (start, content) in &self.windows {
            let facts = KeyFacts::new(Some(self.grid.last_end(*start)), 0);
            for slot in content.keys.slots_in(keys) {
                into.push(
                    content.keys.hash(slot),
                    facts,
                    &(start, content.keys.saved(slot), content.groups.saved(slot)),
                );
            }
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        for content in self.windows.values_mut() {
            for slot in content.keys.remove_keys(keys) {
                content.groups.reset(slot);
            }
            if let Some(moved) = content.keys.compact(0) {
                content.groups.compact(&moved);
            }
        }
    }
}

impl Operator for TimeWindow {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_common(into, context);
        for (start, content) in &mut self.windows {
            for slot in content.keys.take_changed(into, Some(*start)) {
                let id = content.keys.id(slot).within(*start);
                into.entry(id, &(start, content.keys.saved(slot), content.groups.saved(slot)));
            }
        }
        if let Some(snapshot) = into.changes() {
            // Fired windows need no tombstones, because the watermark identifies them.
            into.since(snapshot);
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        let closed: i128 = from.common()?;
        self.closed = closed;
        let grid = &self.grid;
        self.windows.retain(|start, _| grid.last_end(*start) > closed);
        let windows = &mut self.windows;
        from.replaced(|id| _ = windows.iter_mut().find_map(|(start, of)| of.keys.remove_by_id(id, Some(*start))))?;
        from.each(|(start, key, states): (i128, SavedKey, Vec<SavedAccumulator<'_>>)| {
            if self.grid.last_end(start) <= self.closed {
                return Ok(());
            }
            let empty = || WindowGroups { keys: KeyTable::default(), groups: self.calls.groups() };
            let content = self.windows.entry(start).or_insert_with(empty);
            let slot = content.keys.restore(key);
            content.groups.restore(slot, states, from)
        })?;
        for content in self.windows.values_mut() {
            content.keys.resume_from(from.resume_point());
        }
        Ok(())
    }

    fn takes_changes(&self) -> bool {
        true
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
        let evaluate = |rows| EvaluatedRows::new(rows, &mut self.keys, Some(&mut self.calls), chunk, context);
        let evaluated = self.paused_input.take().map(|paused| *paused).or_else(|| ports.pop().flatten().map(evaluate));
        let mut results = AggregateResults::new(&self.calls);
        if let Some(evaluated) = evaluated {
            let input = evaluated.input(chunk, progress);
            let mut row = evaluated.next;
            while row < input.rows.len() {
                if !self.fire(progress.before(input.index(row)).into(), progress, &mut results, context) {
                    self.paused_input = evaluated.paused_at(row);
                    return results.rows(&mut self.calls, chunk, context);
                }
                row = self.add_until_fire(&input, row, context);
            }
        }
        self.fire(progress.reached(), progress, &mut results, context);
        results.rows(&mut self.calls, chunk, context)
    }

    fn open(&self) -> u64 {
        self.windows.len() as u64
    }

    fn due(&mut self) -> Option<i128> {
        self.next()
    }

    fn rewind(&mut self, watermark: i64) {
        self.closed = watermark.into();
    }

    fn step_back(&mut self, _: i64, to: i64) {
        self.closed = to.into();
    }
}
