//! Windows with at most one open instance per key: `while_same:`, and sessions with `max:`.
//!
//! Records are taken in order of arrival. With `out_of_order`, a `reorder` operator precedes this one.

use super::rows::{ColumnAlignment, ReleasedRows, WindowColumns, WindowRecord, held_columns};
use crate::batch::result_rank::number_ties;
use crate::batch::{Chunk, RecordCause, Released, Rows, phase};
use crate::clock::Progress;
use crate::column::Column;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::kernel::Kernel;
use crate::observe::gauge::StateFootprint;
use crate::operators::aggregate::accumulator::SavedAccumulator;
use crate::operators::aggregate::{AggregateCalls, AggregateResults, Arguments, GroupResult, Groups};
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::state::arrival::Arrival;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeyColumns, KeySet, KeyTable, SavedKey};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::KeyFacts;
use rarog_plan::eval::order::same_key;
use rarog_plan::plan::{Aggregate, Expr, Key};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// The limits that close a window, in ns.
#[derive(Clone, Copy)]
pub struct SegmentBounds {
    pub gap: Option<i64>,
    pub max: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct OpenSegment {
    first: i64,
    last: i64,
    began: Arrival,
    /// The key's representation in the first record.
    key: Arc<[Value]>,
    /// The value of `while_same:`.
    value: Value,
    records: Vec<WindowRecord>,
    /// That of its first record. A key can have several windows with the same bounds.
    cause: Option<RecordCause>,
}

#[derive(Default, Serialize, Deserialize)]
struct KeySegments {
    open: Option<OpenSegment>,
    /// The watermark at which the key's last session was due. Earlier records are late.
    closed: Option<i128>,
    /// The time under which the key is in [`SegmentWindow::ends`].
    #[serde(skip)]
    queued: Option<i128>,
    /// The chunk and the index of its latest record. Nothing fires before that.
    #[serde(skip)]
    touched: (u64, usize),
}

impl SegmentBounds {
    /// Returns the watermark at which a window fires and its end, if it ends by time.
    fn end(self, segment: &OpenSegment) -> Option<(i128, i64)> {
        let by_gap =
            self.gap.map(|gap| (i128::from(segment.last) + i128::from(gap) + 1, segment.last.saturating_add(gap)));
        let by_max =
            self.max.map(|max| (i128::from(segment.first) + i128::from(max), segment.first.saturating_add(max)));
        by_gap.into_iter().chain(by_max).min()
    }

    /// Returns the watermark at which a key's window fires, or the key expires.
    fn due(self, key: &KeySegments) -> Option<i128> {
        match &key.open {
            Some(segment) => self.end(segment).map(|(due, _)| due),
            None => key.closed.zip(self.gap).map(|(closed, gap)| closed + i128::from(gap)),
        }
    }

    /// Returns whether a record cannot be part of the key's open session or start one.
    fn is_late(self, key: Option<&KeySegments>, time: i64, w: i64) -> bool {
        let Some((gap, max)) = self.gap.zip(self.max) else { return false };
        key.is_some_and(|key| key.closed > Some(time.into()))
            || match key.and_then(|key| key.open.as_ref()) {
                Some(open) => time < open.first.saturating_sub(gap) || time.saturating_add(max) <= open.last,
                None => time.saturating_add(gap) < w,
            }
    }
}

pub struct SegmentWindow {
    bounds: SegmentBounds,
    value: Option<Kernel>,
    keys: KeyEvaluator,
    /// The groups are in the slots of their keys.
    aggregate: Option<(AggregateCalls, Groups)>,
    table: KeyTable,
    segments: Vec<KeySegments>,
    /// For each key, a lower bound of [`SegmentBounds::due`], and its slot.
    ends: BinaryHeap<Reverse<(i128, usize)>>,
    instances: u64,
}

heap_size!(OpenSegment { key, value, records });
heap_size!(KeySegments { open });

impl HeapSize for SegmentWindow {
    fn heap_bytes(&self) -> usize {
        let groups = self.aggregate.as_ref().map_or(0, |(_, groups)| groups.heap_bytes());
        groups + self.table.heap_bytes() + self.segments.heap_bytes() + self.ends.heap_bytes()
    }
}

/// The context and output of the current chunk.
struct SegmentChunk<'c> {
    chunk: &'c Chunk,
    progress: Progress<'c>,
    results: Option<AggregateResults>,
    releases: ReleasedRows<'c>,
    context: &'c OperatorContext,
}

struct SegmentRows<'r> {
    rows: &'r Rows,
    keys: KeyColumns,
    values: Option<Column>,
    arguments: Option<Arguments>,
}

impl SegmentWindow {
    pub fn new(
        bounds: SegmentBounds,
        value: Option<&Expr>,
        key: &[Key],
        aggregate: Option<&Aggregate>,
        context: &OperatorContext,
    ) -> SegmentWindow {
        let calls = aggregate.map(|aggregate| AggregateCalls::new(aggregate, key.len(), context));
        let groups = calls.as_ref().map(AggregateCalls::groups);
        SegmentWindow {
            bounds,
            value: value.map(|value| context.kernel(value, context.input_layout(0))),
            keys: KeyEvaluator::new(key, context),
            aggregate: calls.zip(groups),
            table: KeyTable::default(),
            segments: Vec::new(),
            ends: BinaryHeap::new(),
            instances: 0,
        }
    }

    fn grow(&mut self) {
        self.segments.resize_with(self.table.slots(), KeySegments::default);
        if let Some((_, groups)) = &mut self.aggregate {
            groups.grow(self.table.slots());
        }
    }

    fn schedule(&mut self, slot: usize) {
        let key = &mut self.segments[slot];
        if let Some(due) = self.bounds.due(key).filter(|due| key.queued.is_none_or(|queued| *due < queued)) {
            key.queued = Some(due);
            self.ends.push(Reverse((due, slot)));
        }
    }

    /// Fires the windows and removes the keys that are due at `w`.
    fn fire(&mut self, w: i128, turn: &mut SegmentChunk) {
        while let Some(&Reverse((due, slot))) = self.ends.peek().filter(|Reverse((due, _))| *due <= w) {
            self.ends.pop();
            let key = &mut self.segments[slot];
            if key.queued.take_if(|queued| *queued == due).is_none() {
                continue;
            }
            if self.bounds.due(key) == Some(due) {
                let touched = if key.touched.0 == turn.chunk.seq { key.touched.1 } else { 0 };
                let end = key.open.as_ref().and_then(|open| self.bounds.end(open));
                if let Some(end) = end {
                    self.close(slot, end, turn.progress.reaches(due).max(touched), turn);
                }
                if end.is_none() || self.bounds.gap.is_none() {
                    self.segments[slot] = KeySegments::default();
                    self.table.remove(slot);
                }
            }
            self.schedule(slot);
        }
    }

    /// Reports a key's window after the record at `index`.
    fn close(&mut self, slot: usize, closing: (i128, i64), index: usize, turn: &mut SegmentChunk) {
        let (due, end) = closing;
        let Some(mut segment) = self.segments[slot].open.take() else { return };
        self.segments[slot].closed = self.bounds.gap.and(Some(due));
        self.table.touch(slot);
        let pos = (index as u64) << phase::BITS | phase::FIRED;
        let rank = segment.began.rank(self.table.hash(slot));
        let rank = segment.cause.map_or(rank, |cause| rank.caused_by(cause));
        let window = Released::first(segment.first, end);
        if let Some(((calls, groups), results)) = self.aggregate.as_mut().zip(turn.results.as_mut()) {
            results.push(
                calls,
                pos,
                &GroupResult { key: &segment.key, groups, slot, window: Some(window), time: end, rank },
            );
            if turn.context.has_keyed_window() {
                results.limit(calls, turn.chunk, turn.context);
            }
            return groups.reset(slot);
        }
        if self.bounds.gap.is_some() {
            segment.records.sort_by_key(|held| held.rank);
        }
        self.instances += 1;
        turn.releases.push(pos, rank, Released { instance: self.instances, ..window }, segment.records.iter());
    }

    fn add(&mut self, input: &SegmentRows, row: usize, turn: &mut SegmentChunk) {
        let rows = input.rows;
        let time = input.rows.time[row];
        let pos = input.rows.pos[row];
        let index = (pos >> phase::BITS) as usize;
        let is_session = self.bounds.gap.is_some();
        let w = turn.progress.before(index);
        self.fire(w.into(), turn);
        if is_session && self.bounds.is_late(self.table.find(&input.keys, row).map(|of| &self.segments[of]), time, w) {
            return turn.context.late(0, rows, row);
        }
        let (slot, _) = self.table.slot(&input.keys, row);
        self.grow();
        self.table.touch(slot);
        let value = input.values.as_ref().map_or(Value::Null, |values| values.get(row));
        if let Some(open) = &mut self.segments[slot].open {
            let by_time = self.bounds.end(open).filter(|(due, _)| *due <= time.into());
            let by_value = (!same_key(&open.value, &value)).then_some((time.into(), time.max(open.last)));
            if let Some(end) = by_time.or(by_value) {
                // Keys keep the order of their closing records, even if one watermark releases several of those.
                if by_time.is_none() && turn.context.has_keyed_window() {
                    open.began = Arrival::of(turn.chunk.seq, rows, row);
                }
                self.close(slot, end, index, turn);
            }
        }
        self.segments[slot].touched = (turn.chunk.seq, index);
        let segment = self.segments[slot].open.get_or_insert_with(|| {
            let began = Arrival::of(turn.chunk.seq, rows, row);
            let key = input.keys.like(row, self.table.key(slot));
            let cause = turn.context.cause(turn.chunk, rows, row);
            OpenSegment { first: time, last: time, began, key, value, records: Vec::new(), cause }
        });
        if is_session && time < segment.first {
            (segment.first, segment.key) = (time, input.keys.like(row, &segment.key));
        }
        segment.last = segment.last.max(time);
        let rank = if is_session { (time, turn.chunk.order(), pos) } else { (0, turn.chunk.seq, pos) };
        match self.aggregate.as_mut().zip(input.arguments.as_ref()) {
            Some(((_, groups), arguments)) => groups.add(slot, arguments, row, rank),
            None => segment.records.push(WindowRecord::of(rows, row, (time, rank.1, pos))),
        }
        self.schedule(slot);
    }

    /// Reclaims memory after a burst of keys. `records` is the size of the last chunk.
    fn compact(&mut self, records: usize) {
        let Some(moved) = self.table.compact(records) else { return };
        moved.keep(&mut self.segments);
        if let Some((_, groups)) = &mut self.aggregate {
            groups.compact(&moved);
        }
        let queued = self.segments.iter().enumerate().filter_map(|(slot, key)| Some(Reverse((key.queued?, slot))));
        self.ends = queued.collect();
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        (self.table.saved(slot), &self.segments[slot], self.aggregate.as_ref().map(|(_, groups)| groups.saved(slot)))
    }
}

impl KeyedState for SegmentWindow {
    fn key_hashes(&self) -> Vec<u64> {
        self.table.hashes().collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        self.table.key_bytes(hash, |slot| {
            let group = self.aggregate.as_ref().map_or(0, |(_, groups)| groups.bytes_of(slot));
            size_of::<KeySegments>() + size_of::<(i128, usize)>() + self.segments[slot].heap_bytes() + group
        })
    }

    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&held_columns(context.input_layout(0)));
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        for slot in self.table.slots_in(keys) {
            let key = &self.segments[slot];
            let facts = KeyFacts::new(self.bounds.due(key), key.open.is_some().into());
            into.push(self.table.hash(slot), facts, &self.saved(slot));
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        for slot in self.table.remove_keys(keys) {
            self.segments[slot] = KeySegments::default();
            if let Some((_, groups)) = &mut self.aggregate {
                groups.reset(slot);
            }
        }
        self.ends.retain(|Reverse((due, slot))| self.segments[*slot].queued == Some(*due));
    }
}

impl Operator for SegmentWindow {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_common(into, context);
        for slot in self.table.take_changed(into, None) {
            into.entry(self.table.id(slot), &self.saved(slot));
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let columns: WindowColumns = from.common()?;
        let realign = ColumnAlignment::new(&columns, context.input_layout(0), from);
        from.each(|(key, mut segments, states): (SavedKey, KeySegments, Option<Vec<SavedAccumulator<'_>>>)| {
            if let Some(OpenSegment { records, .. }) = &mut segments.open {
                *records = std::mem::take(records).into_iter().map(|held| realign.align(held)).collect();
            }
            let slot = self.table.restore(key);
            self.grow();
            self.segments[slot] = segments;
            self.schedule(slot);
            self.aggregate
                .as_mut()
                .zip(states)
                .map_or(Ok(()), |((_, groups), states)| groups.restore(slot, states, from))
        })?;
        self.table.resume_from(from.resume_point());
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
        let rows = ports.pop().flatten();
        let results = self.aggregate.as_ref().map(|(calls, _)| AggregateResults::new(calls));
        let releases = ReleasedRows::new(context);
        let mut turn = SegmentChunk { chunk, progress: progress.clone(), results, releases, context };
        if let Some(rows) = &rows {
            let values = self.value.as_mut().map(|value| context.eval(value, chunk, rows));
            let arguments = self.aggregate.as_mut().map(|(calls, _)| calls.arguments(chunk, rows, context));
            let input = SegmentRows { rows, keys: self.keys.of(rows), values, arguments };
            for row in 0..rows.len() {
                self.add(&input, row, &mut turn);
            }
        }
        self.fire(turn.progress.reached(), &mut turn);
        self.compact(rows.as_ref().map_or(0, Rows::len));
        if self.bounds.max.is_none() {
            context.limit_keys(self.table.len(), ".window(while_same:)", "add max: d");
        }
        let fired = match self.aggregate.as_mut().zip(turn.results) {
            Some(((calls, _), results)) => results.rows(calls, chunk, context),
            None => turn.releases.rows(),
        };
        let mut fired = fired?.sorted();
        // Without a key, windows that begin with results of one record have the same rank.
        if let Some(rank) = &mut fired.rank {
            number_ties(&fired.pos, &fired.time, Arc::make_mut(rank).as_mut_slice());
        }
        Some(fired)
    }

    fn open(&self) -> u64 {
        self.segments.iter().filter(|key| key.open.is_some()).count() as u64
    }

    fn due(&mut self) -> Option<i128> {
        self.segments.iter().filter_map(|key| self.bounds.due(key)).min()
    }
}
