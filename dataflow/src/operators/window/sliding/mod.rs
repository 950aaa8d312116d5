//! Aggregating time windows that overlap, emit corrections, or have a [`Continuity`].
//!
//! A record is added once, to its pane, and a window is the merge of its panes. If accumulators merge in constant time,
//! a window costs a few merges regardless of its number of panes. Time is divided into window-sized blocks, so that a
//! window is a suffix of one block plus a prefix of the next, and both are precomputed per key.
//!
//! ```text
//! block │ 1  2  3  4 │ 5  6  7  8 │    window of panes 3 4 5 6 = (3+4) + (5+6)
//!           3+4+… ◄──┤            │    suffix from each pane on: built once, when the block is complete
//!                    ├──► 5+6     │    prefix of the next: grows pane by pane
//! ```
//! Blocks are aligned to a fixed grid, so results do not depend on when merges happen. A record for a window that has
//! already fired is added to the prefix, or invalidates the suffixes. Percentiles, distinct counts and `top_k` use
//! [`SlidingSets`] instead.

mod saved;

use super::continuity::{Continuity, EmptyWindow, KeyWindow};
use super::grid::{Grid, clamp};
use super::having::Having;
use super::input::{EvaluatedRows, WindowInput};
use super::panes::{PaneRecord, PaneTarget, Panes};
use super::sliding_sets::SlidingSets;
use crate::batch::result_rank::{self, ResultRank};
use crate::batch::{Chunk, Released, Rows, phase};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::aggregate::accumulator::Accumulators;
use crate::operators::aggregate::{AggregateCalls, AggregateResults, GroupPool, GroupResult, Groups};
use crate::order::slice::Cut;
use crate::state::arrival::Arrival;
use crate::state::heap_size::{HeapSize, heap_size, without_heap};
use crate::state::key::prefetch_texts;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::time::NEVER;
use rarog_columns::cpu::prefetch_shared;
use rarog_plan::plan::{Aggregate, AggregateFn, Key, Op};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

/// Up to this many panes, merging them directly is just as cheap.
const DIRECT_MERGE_PANES: i128 = 4;
/// How far ahead panes and keys are prefetched.
const AHEAD: usize = 8;

/// The accumulator slots of a pane.
struct PaneSlots {
    /// The pane's own accumulators, in [`SlidingWindow::parts`].
    slot: u32,
    /// The aggregate from this pane to the end of its block, in [`SlidingWindow::merged`].
    suffix: Option<SuffixSlot>,
    /// Whether its values are in its key's [`KeySets`].
    is_in_sets: bool,
}

/// Stored plus one, so that an `Option` of it needs no more space.
#[derive(Clone, Copy)]
struct SuffixSlot(NonZeroU32);

impl SuffixSlot {
    fn new(slot: usize) -> SuffixSlot {
        SuffixSlot(NonZeroU32::MIN.saturating_add(slot as u32))
    }

    fn get(self) -> usize {
        self.0.get() as usize - 1
    }
}

impl PaneSlots {
    fn new(slot: usize) -> PaneSlots {
        PaneSlots { slot: slot as u32, suffix: None, is_in_sets: false }
    }

    #[inline]
    fn slot(&self) -> usize {
        self.slot as usize
    }
}

struct KeySets {
    sets: SlidingSets,
    /// Whether panes other than the newest may be missing.
    has_gaps: bool,
}

/// The chunk in which windows fire.
#[derive(Clone, Copy)]
struct Firing<'f> {
    chunk: &'f Chunk,
    progress: &'f Progress<'f>,
    context: &'f OperatorContext,
}

/// One key's prefix aggregate of a block.
struct BlockPrefix {
    block: i128,
    /// Panes before this one are in it.
    until: i128,
    /// In [`SlidingWindow::merged`].
    slot: usize,
}

pub struct SlidingWindow {
    grid: Grid,
    lateness: i64,
    keys: KeyEvaluator,
    calls: AggregateCalls,
    panes: Panes<PaneSlots>,
    /// Indexed by key slot.
    prefixes: Vec<Option<BlockPrefix>>,
    /// Indexed by key slot, if the aggregate has sliding accumulators.
    sets: Vec<Option<KeySets>>,
    having: Option<Having>,
    parts: GroupPool,
    merged: GroupPool,
    /// A single group in which results are merged.
    scratch: Groups,
    /// Whether prefixes and suffixes are precomputed.
    prepares: bool,
    continuity: Option<Continuity>,
    /// Empty windows that start after this emit nothing, because the end of the input does not imply silence.
    horizon: i64,
    /// The watermark up to which windows have fired, or were skipped.
    fired_until: i128,
    slots: Vec<u32>,
    paused_input: Option<Box<EvaluatedRows>>,
}

without_heap!(PaneSlots, BlockPrefix);
heap_size!(KeySets { sets });
heap_size!(SlidingWindow { panes, prefixes, sets, parts, merged, continuity });

/// Why a window is reported.
struct FiringCause {
    /// Position of the result.
    pos: u64,
    /// The result's rank, unless it derives from the window.
    rank: Option<ResultRank>,
    /// How often the window has fired before.
    revision: u64,
    /// Whether the window's prefix and suffix have been computed.
    prepared: bool,
}

fn pane_record(input: &WindowInput, row: usize) -> PaneRecord {
    PaneRecord { time: input.instants[row], began: Arrival::of(input.chunk.seq, input.rows, row) }
}

impl SlidingWindow {
    /// Lateness and `empty:` in ns.
    pub fn new(
        grid: Grid,
        lateness: i64,
        empty: Option<i64>,
        key: &[Key],
        aggregate: &Aggregate,
        context: &OperatorContext,
    ) -> SlidingWindow {
        let calls = AggregateCalls::new(aggregate, key.len(), context);
        let mut scratch = calls.groups();
        scratch.grow(1);
        let continuity = Continuity::new(&grid, empty, aggregate, &calls);
        SlidingWindow {
            lateness,
            keys: KeyEvaluator::new(key, context),
            panes: Panes::new(grid.clone(), lateness),
            prefixes: Vec::new(),
            sets: Vec::new(),
            having: (grid.panes() > DIRECT_MERGE_PANES).then(|| Having::of(context)).flatten(),
            parts: GroupPool::new(calls.groups()),
            merged: GroupPool::new(calls.groups()),
            scratch,
            prepares: grid.panes() > DIRECT_MERGE_PANES && calls.merge_cheaply(),
            continuity,
            horizon: i64::MAX,
            fired_until: NEVER.into(),
            slots: Vec::new(),
            paused_input: None,
            calls,
            grid,
        }
    }

    /// End of the next window that fires.
    fn next(&self) -> Option<i128> {
        self.panes.next().into_iter().chain(self.continuity.as_ref().and_then(Continuity::next)).min()
    }

    /// Fires the window with this end for the keys that have records in it.
    fn fire_panes(&mut self, end: i128, pos: u64, firing: Firing, results: &mut AggregateResults) {
        self.panes.wake(end);
        let mut reported = self.panes.reported(end);
        if self.having.is_some() {
            self.skip_failing(&mut reported, end, firing);
        }
        for (index, &slot) in reported.iter().enumerate() {
            let slot = slot as usize;
            let key = |ahead| Some(&self.panes.keys.entry(*reported.get(index + ahead)? as usize).values);
            if let Some(key) = key(2 * AHEAD) {
                prefetch_shared(key);
            }
            if let Some(key) = key(AHEAD) {
                prefetch_texts(key);
            }
            self.fire_key(slot, end, pos, results);
            results.limit(&mut self.calls, firing.chunk, firing.context);
        }
        let SlidingWindow { panes, parts, merged, sets, .. } = self;
        panes.fired(end, |slot, part| free(part, sets.get_mut(slot), parts, merged));
    }

    fn fire_key(&mut self, slot: usize, end: i128, pos: u64, results: &mut AggregateResults) {
        if self.prepares {
            self.prepare(slot, end);
        }
        let cause = FiringCause { pos, rank: None, revision: 0, prepared: self.prepares };
        self.report(slot, end, &cause, results);
        if self.prepares && !self.calls.sliding().is_empty() {
            self.slide_sets(slot, end, results);
        }
    }

    /// Removes the keys whose results fail the filter and stay the same for several windows, and skips those windows.
    fn skip_failing(&mut self, reported: &mut Vec<u32>, end: i128, firing: Firing) {
        let next = self.grid.first_end(end);
        let changes = reported.iter().map(|slot| (*slot as usize, self.panes.next_change(*slot as usize, end)));
        let steady: Vec<(usize, i128)> = changes.filter(|(_, changes)| *changes > next).collect();
        for block in steady.chunks(firing.context.output.rows()) {
            let mut results = AggregateResults::new(&self.calls);
            for (slot, _) in block {
                self.fire_key(*slot, end, 0, &mut results);
            }
            let Some(results) = results.rows(&mut self.calls, firing.chunk, firing.context) else { return };
            let Some(having) = &mut self.having else { return };
            let mut passed = having.select(&results).into_iter().peekable();
            for (row, (slot, changes)) in (0..).zip(block) {
                if passed.next_if_eq(&row).is_none() {
                    self.panes.sleep(*slot, *changes);
                }
            }
        }
        reported.retain(|slot| !self.panes.is_asleep(*slot as usize));
    }

    /// Moves a key's sets to the window with this end, and completes its result.
    fn slide_sets(&mut self, slot: usize, end: i128, results: &mut AggregateResults) {
        self.sets.resize_with(self.sets.len().max(slot + 1), || None);
        let KeySets { sets, has_gaps } =
            self.sets[slot].get_or_insert_with(|| KeySets { sets: SlidingSets::new(&self.calls), has_gaps: false });
        let content = self.panes.content_mut(slot);
        let window = content.between(self.grid.start(end), end);
        let is_scanned = std::mem::take(has_gaps);
        let earlier = content.panes.range_mut(..window.start).rev().map(|pane| &mut pane.state);
        for part in earlier.take_while(|part| is_scanned || part.is_in_sets) {
            if std::mem::take(&mut part.is_in_sets) {
                sets.remove(self.parts.groups(), part.slot());
            }
        }
        let inside = content.panes.range_mut(window.clone()).rev().map(|pane| &mut pane.state);
        for part in inside.take_while(|part| is_scanned || !part.is_in_sets) {
            if !std::mem::replace(&mut part.is_in_sets, true) {
                sets.add(self.parts.groups(), part.slot());
            }
        }
        let of_panes = |function: AggregateFn, state: usize| {
            let mut merged = Accumulators::new(function.accumulator());
            merged.grow(1);
            for pane in content.panes.range(window.clone()) {
                merged.merge(0, self.parts.groups().accumulators(state), pane.state.slot());
            }
            merged.result(function, 0)
        };
        results.complete(&self.calls, |function, state| {
            let slides = self.calls.sliding().has(state);
            slides.then(|| sets.result(function, state).unwrap_or_else(|| of_panes(function, state)))
        });
    }

    /// Fires every window that ends at or before the watermark `w`. Returns false if it has paused.
    fn fire(&mut self, w: i128, firing: Firing, results: &mut AggregateResults) -> bool {
        while let Some(end) = self.next().filter(|end| *end <= w) {
            let pos = (firing.progress.reaches(end) as u64) << phase::BITS | phase::FIRED;
            if firing.context.should_pause(results.weight()) {
                firing.context.pause(Cut::at(pos, clamp(end)));
                return false;
            }
            if self.panes.next() == Some(end) {
                self.fire_panes(end, pos, firing, results);
            }
            if let Some(continuity) = &mut self.continuity {
                for block in continuity.take_due(end).chunks(firing.context.output.rows()) {
                    let window = EmptyWindow { end, horizon: self.horizon, pos, gaps: firing.progress.gaps };
                    continuity.report_empty(block, window, &self.calls, results, firing.context);
                    results.limit(&mut self.calls, firing.chunk, firing.context);
                }
            }
        }
        self.fired_until = w;
        let SlidingWindow { panes, parts, merged, prefixes, sets, .. } = self;
        panes.free(w, |slot, part| {
            free(part, sets.get_mut(slot), parts, merged);
            if let Some(prefix) = prefixes.get_mut(slot).and_then(Option::take) {
                merged.release(prefix.slot);
            }
        });
        true
    }

    /// Computes the prefix and suffix of a key's window.
    fn prepare(&mut self, slot: usize, end: i128) {
        let start = self.grid.start(end);
        let block = self.grid.block(start);
        let next = if start == block { block } else { self.grid.block_end(block) };
        self.extend_prefix(slot, next, end);
        if start == block {
            return;
        }
        let content = self.panes.content_mut(slot);
        let suffix = content.between(start, next);
        if suffix.is_empty() || content.panes[suffix.start].state.suffix.is_some() {
            return;
        }
        self.scratch.reset(0);
        for pane in content.panes.range_mut(suffix).rev() {
            self.scratch.merge_except(0, self.parts.groups(), pane.state.slot(), self.calls.sliding());
            let made = self.merged.allocate();
            self.merged.groups_mut().merge(made, &self.scratch, 0);
            pane.state.suffix = Some(SuffixSlot::new(made));
        }
    }

    /// Extends the prefix of a block up to `end`.
    fn extend_prefix(&mut self, slot: usize, block: i128, end: i128) {
        if self.prefixes.len() <= slot {
            self.prefixes.resize_with(slot + 1, || None);
        }
        let merged = &mut self.merged;
        let prefix =
            self.prefixes[slot].get_or_insert_with(|| BlockPrefix { block, until: block, slot: merged.allocate() });
        if prefix.block != block {
            merged.groups_mut().reset(prefix.slot);
            (prefix.block, prefix.until) = (block, block);
        }
        let content = self.panes.content(slot);
        for pane in content.panes.range(content.between(prefix.until, end)) {
            merged.groups_mut().merge_except(prefix.slot, self.parts.groups(), pane.state.slot(), self.calls.sliding());
        }
        prefix.until = end;
    }

    /// Emits the result of a key's window.
    fn report(&mut self, slot: usize, end: i128, cause: &FiringCause, results: &mut AggregateResults) {
        let start = self.grid.start(end);
        let content = self.panes.content(slot);
        let window = content.between(start, end);
        let first = &content.panes[window.start];
        let rank = cause.rank.unwrap_or_else(|| content.began(window.clone()).rank(self.panes.keys.entry(slot).hash));
        let (groups, group) = if window.len() == 1 {
            (self.parts.groups(), first.state.slot())
        } else if cause.prepared {
            let prefix = self.prefixes[slot].as_ref().expect("it has been prepared").slot;
            let boundary = self.grid.block_end(self.grid.block(start));
            let alone = start == self.grid.block(start);
            let last = &content.panes[window.end - 1];
            match first.state.suffix.filter(|_| !alone && first.start < boundary).map(SuffixSlot::get) {
                None => (self.merged.groups(), prefix),
                Some(suffix) if last.start < boundary => (self.merged.groups(), suffix),
                Some(suffix) => {
                    self.scratch.reset(0);
                    self.scratch.merge(0, self.merged.groups(), suffix);
                    self.scratch.merge(0, self.merged.groups(), prefix);
                    (&self.scratch, 0)
                }
            }
        } else {
            self.scratch.reset(0);
            for pane in content.panes.range(window) {
                self.scratch.merge(0, self.parts.groups(), pane.state.slot());
            }
            (&self.scratch, 0)
        };
        let time = clamp(end);
        let window = Some(Released { revision: cause.revision, ..Released::first(clamp(start), time) });
        let result = GroupResult { key: &first.key, groups, slot: group, window, time, rank };
        match &mut self.continuity {
            Some(of) => {
                of.report(KeyWindow { key: self.panes.keys.entry(slot), end }, cause.pos, result, &self.calls, results)
            }
            None => results.push(&self.calls, cause.pos, &result),
        }
    }

    /// Adds rows and fires the windows between them, until it pauses.
    fn add_rows(&mut self, evaluated: EvaluatedRows, firing: Firing, results: &mut AggregateResults) {
        let input = evaluated.input(firing.chunk, firing.progress);
        let mut row = evaluated.next;
        while row < input.rows.len() {
            if !self.fire(firing.progress.before(input.index(row)).into(), firing, results) {
                self.paused_input = evaluated.paused_at(row);
                return;
            }
            row = self.add_until_fire(&input, row, results, firing.context);
        }
    }

    /// Adds rows from `first` until a window must fire. Returns the first unprocessed row.
    fn add_until_fire(
        &mut self,
        input: &WindowInput,
        first: usize,
        results: &mut AggregateResults,
        context: &OperatorContext,
    ) -> usize {
        let reaches = |next: Option<i128>| next.map_or(usize::MAX, |next| input.progress.reaches(next));
        let rows = input.rows;
        let mut reached = reaches(self.next());
        let mut row = first;
        while row < rows.len() && input.index(row) <= reached {
            let w = input.progress.before(input.index(row)).into();
            let start = self.grid.pane(input.instants[row]);
            if self.panes.is_late(start, w) {
                context.late(0, rows, row);
                if let Some(continuity) = &mut self.continuity {
                    continuity.hold_late(input, row, w, &self.calls);
                }
                row += 1;
            } else if self.panes.has_fired(start, w) {
                self.add_late(input, row, start, w, results);
                results.limit(&mut self.calls, input.chunk, context);
                row += 1;
            } else {
                reached = reached.min(reaches(Some(self.grid.first_end(start))));
                let pane = clamp(start)..=clamp(self.grid.pane_end(start) - 1);
                let end = input.end_of_run(row, reached, pane);
                self.add(input, row..end, start, w);
                row = end;
            }
            reached = reached.min(reaches(self.next()));
        }
        row
    }

    /// Adds rows to the pane at `start`, none of whose windows has fired.
    fn add(&mut self, input: &WindowInput, run: Range<usize>, start: i128, w: i128) {
        self.panes.slots_of(input.columns, run.clone(), &mut self.slots);
        for (index, row) in run.clone().enumerate() {
            if let Some(key) = self.slots.get(index + AHEAD) {
                self.panes.prefetch(*key as usize);
            }
            let key = self.slots[index] as usize;
            let parts = &mut self.parts;
            let new = || PaneSlots::new(parts.allocate());
            let part =
                self.panes.pane(PaneTarget { slot: key, start, w }, &pane_record(input, row), input.columns, row, new);
            self.slots[index] = part.slot;
        }
        let rows = input.rows;
        let seq = input.chunk.order();
        let rank = |row: usize| (input.instants[row], seq, rows.pos[row]);
        self.parts.groups_mut().add_rows(&self.slots, run, input.arguments, &rank);
    }

    /// Adds a row to a pane with fired windows, and corrects those within the allowed lateness.
    fn add_late(&mut self, input: &WindowInput, row: usize, start: i128, w: i128, results: &mut AggregateResults) {
        let key = self.panes.slot(input.columns, row);
        let grid = &self.grid;
        let corrected: Vec<i128> = self.panes.corrected(start, w).filter(|_| self.lateness > 0).collect();
        let held =
            |panes: &Panes<PaneSlots>, end: &i128| !panes.content(key).between(grid.start(*end), *end).is_empty();
        let times: Vec<u64> =
            corrected.iter().map(|end| self.panes.times_fired(key, *end, held(&self.panes, end))).collect();
        if self.prepares && self.panes.is_asleep(key) {
            // The order of merges determines how sums are rounded.
            self.prepare(key, self.grid.end_before(w));
        }
        self.take_from_sets(key, start);
        self.add(input, row..row + 1, start, w);
        if self.prepares {
            self.amend(input, key, row, start);
        }
        for ((end, revision), number) in corrected.into_iter().zip(times).zip(0..) {
            let pos = input.rows.pos[row];
            let rank = result_rank::corrected(input.rows, row, number);
            self.report(key, end, &FiringCause { pos, rank, revision, prepared: false }, results);
            self.panes.note_fired(key, end, revision + 1);
        }
    }

    /// Removes a pane that is about to change from its key's sets.
    fn take_from_sets(&mut self, key: usize, start: i128) {
        let Some(Some(KeySets { sets, has_gaps })) = self.sets.get_mut(key) else { return };
        *has_gaps = true;
        let content = self.panes.content_mut(key);
        for pane in content.panes.range_mut(content.between(start, start + 1)) {
            if std::mem::take(&mut pane.state.is_in_sets) {
                sets.remove(self.parts.groups(), pane.state.slot());
            }
        }
    }

    /// Reclaims memory after a burst of keys or panes. `records` is the size of the last chunk.
    fn compact(&mut self, records: usize) {
        if let Some(continuity) = &mut self.continuity {
            continuity.compact(records);
        }
        if let Some(moved) = self.panes.compact(records) {
            moved.keep(&mut self.prefixes);
            moved.keep(&mut self.sets);
        }
        if let Some(moved) = self.parts.shrink(records) {
            for part in self.panes.states_mut() {
                part.slot = moved.to(part.slot()).expect("a pane has its slot") as u32;
            }
        }
        if let Some(moved) = self.merged.shrink(records) {
            let to = |slot: usize| moved.to(slot).expect("prefixes and suffixes have slots");
            for suffix in self.panes.states_mut().filter_map(|part| part.suffix.as_mut()) {
                *suffix = SuffixSlot::new(to(suffix.get()));
            }
            for prefix in self.prefixes.iter_mut().flatten() {
                prefix.slot = to(prefix.slot);
            }
        }
    }

    /// Updates the prefix and invalidates the suffixes that cover a late row's pane.
    fn amend(&mut self, input: &WindowInput, key: usize, row: usize, start: i128) {
        let rows = input.rows;
        let seq = input.chunk.order();
        if let Some(prefix) = self.prefixes.get(key).and_then(Option::as_ref)
            && prefix.block <= start
            && start < prefix.until
        {
            let rank = (input.instants[row], seq, rows.pos[row]);
            self.merged.groups_mut().add_except(prefix.slot, input.arguments, row, rank, self.calls.sliding());
        }
        let block = self.grid.block(start);
        let content = self.panes.content_mut(key);
        let of_block = content.between(block, self.grid.block_end(block));
        for pane in content.panes.range_mut(of_block) {
            if let Some(suffix) = pane.state.suffix.take() {
                self.merged.release(suffix.get());
            }
        }
    }
}

/// Frees the accumulators of a pane.
fn free(part: PaneSlots, sets: Option<&mut Option<KeySets>>, parts: &mut GroupPool, merged: &mut GroupPool) {
    if let Some(of_key) = sets.filter(|_| part.is_in_sets)
        && let Some(KeySets { sets, .. }) = of_key
    {
        sets.remove(parts.groups(), part.slot());
        of_key.take_if(|of_key| of_key.sets.is_empty());
    }
    parts.release(part.slot());
    if let Some(suffix) = part.suffix {
        merged.release(suffix.get());
    }
}

impl Operator for SlidingWindow {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        self.save(into);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        self.restore_state(from)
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
        let firing = Firing { chunk, progress, context };
        let mut results = AggregateResults::new(&self.calls);
        if let Some(first) = progress.first
            && matches!(context.node().op, Op::Window { from_start: true, .. })
            && !context.is_continued()
            && let Some(continuity) = &mut self.continuity
        {
            continuity.start(first);
        }
        let records = evaluated.as_ref().map_or(0, |evaluated| evaluated.rows.len());
        if let Some(evaluated) = evaluated {
            self.add_rows(evaluated, firing, &mut results);
        }
        if progress.end {
            self.horizon = progress.highest;
        }
        if !context.is_paused() && self.fire(progress.reached(), firing, &mut results) {
            self.compact(records);
        }
        let results = results.rows(&mut self.calls, chunk, context);
        let Some(continuity) = &self.continuity else { return results };
        if let Some(function) = continuity.holding_function {
            context.limit_keys(
                continuity.keys(),
                function,
                "use a key with fewer distinct values, or a session window",
            );
        }
        results.map(Rows::sorted)
    }

    fn open(&self) -> u64 {
        self.panes.open()
    }

    fn due(&mut self) -> Option<i128> {
        let continuity = self.continuity.as_ref().filter(|continuity| continuity.keys() > 0);
        let skipped = self.panes.has_sleepers().then(|| self.grid.first_end(self.fired_until));
        self.panes.due().into_iter().chain(skipped).chain(continuity.map(|of| of.next().unwrap_or(i128::MAX))).min()
    }

    fn rewind(&mut self, _: i64) {
        for prefix in self.prefixes.drain(..).flatten() {
            self.merged.release(prefix.slot);
        }
    }

    fn step_back(&mut self, from: i64, to: i64) {
        self.panes.step_back(to.into(), from.into());
    }
}
