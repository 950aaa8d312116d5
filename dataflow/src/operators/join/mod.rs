//! Windowed joins (docs/language/joins.md): every combination of one record per input that falls within an event-time
//! window and satisfies a condition.
//!
//! ```text
//! input 0 ─► filter ─┐             ┌► side 0: records by time, hash indexes ◄┐
//! input 1 ─► filter ─┴► (waiting) ─┴► side 1                               ◄─┴─ lookups ─► conditions ─► rows
//! ```
//! Records enter in (time, arrival) order when the watermark reaches them, and are joined with earlier records. Each
//! combination is therefore produced once, when its last record enters. In a keyed join without `out_of_order`, a straggler
//! enters when it arrives. A record expires when the watermark passes its
//! time by more than the window, and on an outer side it is then emitted if unmatched. Work is done per chunk, but
//! results depend only on per-record clocks, never on chunk boundaries.

mod capacity;
pub(crate) mod cells;
mod chains;
mod formulas;
mod input_filter;
mod layout;
mod lookup;
pub(crate) mod records;
pub(crate) mod reorder_buffer;
mod results;
pub(crate) mod saved;
mod side;
#[cfg(test)]
mod tests;

use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::interface::{Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::order::arrival_order::ArrivalOrder;
use crate::order::slice::Cut;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::time::{FOREVER, NEVER};
use formulas::Tuples;
use input_filter::{FilteredRows, InputFilter};
use layout::JoinLayout;
use lookup::{EnteringChunk, EnteringRecord, Lookups, PREFETCHED};
use rarog_plan::plan::{self, JoinKind, RecordOrder};
use reorder_buffer::{ReorderBuffer, WaitingRecord};
use results::JoinResults;
use side::JoinSide;
use std::sync::Arc;

pub struct Join {
    layout: JoinLayout,
    window: i64,
    order: RecordOrder,
    /// The window before an edit, until records have expired by the new one. Expired records have no tombstones.
    earlier_window: Option<i64>,
    /// For each input, whether it is an outer side that emits unmatched records.
    is_outer: Vec<bool>,
    arrival_order: Arc<ArrivalOrder>,
    filters: Vec<InputFilter>,
    waiting: ReorderBuffer,
    sides: Vec<JoinSide>,
    lookups: Lookups,
    results: JoinResults,
    /// Number of the next record that enters.
    entered: u64,
    /// Records that have expired at this watermark may still be behind the front of their side.
    watermark: i64,
    /// While the join is paused, the records of its batch and how many have entered.
    paused: Option<(Vec<EnteringRecord>, usize)>,
}

heap_size!(Join { sides, waiting });

impl Join {
    /// Plans a join and compiles its expressions.
    pub fn new(join: &plan::Join, context: &OperatorContext) -> Join {
        let inputs = join.names.len();
        let layout = JoinLayout::new(join);
        let kept = |input: usize| match join.kind {
            JoinKind::Inner => false,
            JoinKind::Left => input == 0,
            JoinKind::Right => input == 1,
            JoinKind::Full => true,
        };
        let kept: Vec<bool> = (0..inputs).map(kept).collect();
        let filter =
            |input: usize| InputFilter::new(input, &join.conditions, &layout.inputs[input], kept[input], context);
        Join {
            window: join.window,
            order: context.record_order(),
            earlier_window: None,
            arrival_order: context.arrival_order(),
            filters: (0..inputs).map(filter).collect(),
            waiting: ReorderBuffer::new(&layout.inputs),
            sides: layout.inputs.iter().map(JoinSide::new).collect(),
            lookups: Lookups::new(&layout, join.window, context),
            results: JoinResults::new(join, &layout, context),
            entered: 1,
            watermark: NEVER,
            paused: None,
            is_outer: kept,
            layout,
        }
    }

    /// Filters the rows of a batch and reports the late ones. Returns the records that enter.
    fn receive(
        &mut self,
        chunk: &Arc<Chunk>,
        ports: Vec<Option<Rows>>,
        progress: &Progress,
        context: &OperatorContext,
    ) -> Vec<EnteringRecord> {
        let mut passed = Vec::with_capacity(ports.len());
        let mut late = Vec::new();
        let grace = if self.order == RecordOrder::Sorted { 0 } else { self.window };
        for ((input, rows), filter) in ports.into_iter().enumerate().zip(&mut self.filters) {
            let (timely, late_rows) = rows.map_or((None, None), |rows| filter.split(rows, grace, progress));
            late.extend(late_rows.and_then(|rows| filter.late(chunk, rows, context)).map(|rows| (input, rows)));
            passed.push(timely.and_then(|rows| filter.pass(chunk, rows, context)));
        }
        let ports = self.arrival_order.ports();
        late.sort_by_key(|(input, _)| ports.iter().position(|port| port == input));
        for (input, rows) in &late {
            for row in 0..rows.len() {
                context.late(*input, rows, row);
            }
        }
        self.arrive(chunk, &passed, progress)
    }

    /// Buffers new records. Returns those that the watermark has reached, in join order.
    fn arrive(&mut self, chunk: &Chunk, passed: &[Option<FilteredRows>], progress: &Progress) -> Vec<EnteringRecord> {
        let released = progress.for_records();
        let w = released.last();
        let rows: Vec<Option<&Rows>> = passed.iter().map(|passed| Some(&passed.as_ref()?.rows)).collect();
        let order = self.arrival_order.order(&rows);
        let all = || passed.iter().enumerate().filter_map(|(input, passed)| Some((input, passed.as_ref()?)));
        let reached =
            |(_, passed): (usize, &FilteredRows)| passed.picked.iter().all(|row| passed.rows.time[*row as usize] <= w);
        let mut places = Vec::new();
        if self.waiting.len() == 0 && all().all(reached) {
            for (input, passed) in all() {
                let places_of = places_of(input, &order[input], passed, chunk.order(), released);
                self.take(input, passed, places_of, &mut places);
            }
            // The records of each input are already sorted.
            places.sort();
        } else {
            for (input, passed) in all() {
                let picked = places_of(input, &order[input], passed, chunk.order(), released);
                self.waiting.push(input, &passed.new_records, &passed.picked, &picked);
            }
            let new_records;
            (new_records, places) = self.waiting.release(w);
            let mut next: Vec<u32> = self.sides.iter().map(|side| side.records.len() as u32).collect();
            for (input, new_records) in new_records.iter().enumerate() {
                let rows: Vec<u32> = (0..new_records.time.len() as u32).collect();
                self.sides[input].append(new_records, &rows, self.is_outer[input]);
            }
            for place in &mut places {
                let next = &mut next[place.input as usize];
                place.row = *next;
                *next += 1;
            }
        }
        let entry = |(place, number): (&WaitingRecord, u64)| {
            let time = self.sides[place.input as usize].records.time[place.row as usize];
            let record = entry_index(place, chunk, released);
            let horizon = if time < place.time { time.max(progress.before(record)) } else { time };
            let pos = (record as u64) << phase::BITS | phase::FIRED;
            EnteringRecord { time, horizon, pos, input: place.input, row: place.row, number }
        };
        places.iter().zip(self.entered..).map(entry).collect()
    }

    /// Appends records that all enter immediately, bypassing the reorder buffer.
    fn take(
        &mut self,
        input: usize,
        passed: &FilteredRows,
        mut own: Vec<WaitingRecord>,
        places: &mut Vec<WaitingRecord>,
    ) {
        let mut rows = std::borrow::Cow::Borrowed(&passed.picked);
        if !own.is_sorted_by_key(|place| place.time) {
            own.sort_by_key(|place| place.time);
            *rows.to_mut() = own.iter().map(|place| place.row).collect();
        }
        let first = self.sides[input].records.len() as u32;
        self.sides[input].append(&passed.new_records, &rows, self.is_outer[input]);
        places.extend(own.into_iter().zip(first..).map(|(place, row)| WaitingRecord { row, ..place }));
    }

    /// Returns whether the matches of two entries may tie, and so must be numbered in one batch.
    fn may_tie(&self, one: &EnteringRecord, other: &EnteringRecord) -> bool {
        let began = |entry: &EnteringRecord| self.sides[entry.input as usize].records.began[entry.row as usize];
        (one.pos, one.time, began(one)) == (other.pos, other.time, began(other))
    }

    /// Combines entries with those before them, until the join should pause. Also returns how many have entered.
    fn enter(&mut self, entering: &EnteringChunk) -> (Option<Rows>, usize) {
        let mut found = Tuples::new(self.sides.len());
        let mut entered = entering.entries.len();
        for (index, entry) in entering.entries.iter().enumerate() {
            if entering.context.should_pause(found.len()) && !self.may_tie(&entering.entries[index - 1], entry) {
                entered = index;
                break;
            }
            if index.is_multiple_of(PREFETCHED) {
                self.lookups.prefetch(&self.sides, &entering.entries[index..]);
            }
            let input = entry.input as usize;
            let join_input = &self.layout.inputs[input];
            // A single outer input emits its records when they expire.
            if join_input.is_keyed(&self.sides[input].records, entry.row as usize) && self.is_outer != [true] {
                self.lookups.look_up(index, &self.sides, entering, &mut found);
            }
            self.sides[input].enter(join_input, entry.number);
        }
        self.lookups.finish(&self.sides, entering, &mut found);
        for input in (0..self.sides.len()).filter(|input| self.is_outer[*input]) {
            for row in &found.rows[input] {
                self.sides[input].match_row(*row);
            }
        }
        self.entered += entered as u64;
        (self.results.matched(found, &self.sides, &self.layout, entering), entered)
    }

    /// Expires the records that the watermark has passed. Returns the unmatched ones of outer sides.
    fn expire(&mut self, chunk: &Chunk, progress: &Progress, context: &OperatorContext) -> Vec<Rows> {
        let w = progress.last();
        self.watermark = w;
        self.earlier_window = None;
        let mut parts = Vec::new();
        for input in 0..self.sides.len() {
            let side = &mut self.sides[input];
            let mut left = Vec::new();
            let mut leave = |time: i64, row: usize| {
                let end = time.saturating_add(self.window);
                if progress.gaps.overlap(time.saturating_sub(self.window), end) {
                    context.voided();
                } else {
                    let index = progress.reaches(end.saturating_add(1)) as u64;
                    left.push((index << phase::BITS | phase::FIRED, end, row as u32));
                }
            };
            let has_expired = |time: i64| is_expired(time.saturating_add(self.window), w);
            side.key_disorder.take_if(|disorder| has_expired(disorder.until));
            while let Some(row) = side.pop_unordered(has_expired) {
                leave(side.records.time[row], row);
            }
            while let Some(&time) = side.records.time.get(side.front)
                && has_expired(time)
            {
                if self.is_outer[input] && !side.matched[side.front] {
                    leave(time, side.front);
                }
                side.front += 1;
            }
            let mut unmatched = |left| self.results.unmatched(input, left, &self.sides, &self.layout, chunk, context);
            if context.should_emit(left.len()) {
                for block in left.chunks(2 * context.output.rows()) {
                    context.emit(unmatched(block));
                }
            } else {
                parts.extend(unmatched(&left));
            }
        }
        parts
    }
}

/// Returns whether the watermark has passed the end of a record's window.
fn is_expired(end: i64, w: i64) -> bool {
    end < w || w == FOREVER
}

/// Returns the sort keys of the rows that enter, given the arrival order of their input's rows in the chunk. A straggler has the
/// time of the watermark at its arrival.
fn places_of(
    input: usize,
    order: &[u32],
    passed: &FilteredRows,
    chunk: u64,
    progress: &Progress,
) -> Vec<WaitingRecord> {
    let are_in_order = progress.are_in_order(&passed.rows);
    let place = |&row: &u32| {
        let pos = passed.rows.pos[row as usize];
        let earliest = if are_in_order { NEVER } else { progress.before((pos >> phase::BITS) as usize) };
        let time = passed.rows.time[row as usize].max(earliest);
        WaitingRecord { time, chunk, pos, order: order[row as usize], row, input: input as u32 }
    };
    passed.picked.iter().map(place).collect()
}

/// A record enters after the record whose clock reaches its time, but not before its own arrival.
fn entry_index(place: &WaitingRecord, chunk: &Chunk, progress: &Progress) -> usize {
    let own = (place.chunk == chunk.order()).then_some((place.pos >> phase::BITS) as usize);
    match own {
        Some(own) if own >= progress.records() || progress.before(own + 1) >= place.time => own,
        _ => progress.reaches(place.time),
    }
}

impl Operator for Join {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save(into, context);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        self.restore_state(from, context)
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let (entries, first) = self.paused.take().unwrap_or_else(|| (self.receive(chunk, ports, progress, context), 0));
        let (matched, entered) = self.enter(&EnteringChunk { chunk, entries: &entries[first..], context });
        if let Some(next) = entries.get(first + entered) {
            // Unmatched records follow at the end, although they may sort earlier.
            context.pause(if self.is_outer.contains(&true) { Cut::START } else { Cut::at(next.pos, next.time) });
            self.paused = Some((entries, first + entered));
            return matched;
        }
        if self.order == RecordOrder::Sorted {
            for (side, join_input) in self.sides.iter_mut().zip(&self.layout.inputs) {
                side.sort_by_time(join_input);
            }
        }
        let mut parts = self.expire(chunk, progress, context);
        parts.splice(0..0, matched);
        for (side, join_input) in self.sides.iter_mut().zip(&self.layout.inputs) {
            side.trim_expired(join_input);
        }
        Rows::concat(parts).map(Rows::sorted)
    }

    fn open(&self) -> u64 {
        let held: usize = self.sides.iter().map(|side| side.records.len() - side.front).sum();
        (held + self.waiting.len()) as u64
    }

    fn due(&mut self) -> Option<i128> {
        let leaves = |side: &JoinSide| side.records.time.get(side.front).map(|time| time.saturating_add(self.window));
        let leaves = self.sides.iter().filter_map(leaves).map(|end| i128::from(end) + 1);
        leaves.chain(self.waiting.first().map(i128::from)).min()
    }
}
