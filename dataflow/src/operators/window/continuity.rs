//! Per-key state of a time window that outlives the key's panes: whether it gets results for empty windows (`empty:`),
//! and the values that `time_avg`, `time_in` and `integral` carry into the next window.

use super::grid::{Grid, clamp};
use super::input::WindowInput;
use crate::batch::Released;
use crate::batch::result_rank::StoredRank;
use crate::interface::OperatorContext;
use crate::operators::aggregate::accumulator::SavedAccumulator;
use crate::operators::aggregate::{AggregateCalls, AggregateResults, GroupResult, Groups};
use crate::state::EntryId;
use crate::state::arrival::Arrival;
use crate::state::gaps::Gaps;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeyColumns, KeySet, KeyTable, SavedKey, SharedEntry};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::KeyFacts;
use rarog_plan::plan::{Aggregate, AggregateCall};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Distinguishes these snapshot entries from the panes of the same keys.
const PART: i128 = 1;

/// A key as of its last result.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ReportedKey {
    key: Arc<[Value]>,
    rank: StoredRank,
    /// The end of that window, or the watermark at a late record after it.
    end: i128,
    /// The last end that an empty window may have.
    last_end: i128,
    has_values: bool,
}

pub type SavedContinuity<'s> = (SavedKey, ReportedKey, Vec<SavedAccumulator<'s>>);

/// The window that ends at `end`, for one key.
#[derive(Clone, Copy)]
pub struct KeyWindow<'k> {
    pub key: &'k SharedEntry,
    pub end: i128,
}

pub struct EmptyWindow<'w> {
    pub end: i128,
    /// The window has no results if it starts after this time.
    pub horizon: i64,
    pub pos: u64,
    pub gaps: &'w Gaps,
}

pub struct Continuity {
    grid: Grid,
    /// `empty:` in ns, and the index of [`AggregateCall::LATEST_TIME`].
    empty: Option<(i64, usize)>,
    /// See [`Aggregate::holding_function`].
    pub holding_function: Option<&'static str>,
    table: KeyTable,
    keys: Vec<ReportedKey>,
    /// By slot, an empty group with only the values that are carried over.
    held: Groups,
    /// One group, for a window together with these values.
    combined: Groups,
    /// The keys whose next window emits a result even if empty, by window end.
    due: BTreeMap<i128, Vec<usize>>,
}

heap_size!(ReportedKey { key });
heap_size!(Continuity { table, keys, held, due });

impl Continuity {
    /// Returns `None` if windows are independent of each other.
    pub fn new(grid: &Grid, empty: Option<i64>, aggregate: &Aggregate, calls: &AggregateCalls) -> Option<Continuity> {
        let empty = empty.zip(aggregate.calls.iter().position(|call| *call == AggregateCall::LATEST_TIME));
        let holding_function = aggregate.holding_function();
        (empty.is_some() || holding_function.is_some()).then(|| {
            let held = calls.groups();
            let mut combined = calls.groups();
            let (table, keys, due) = Default::default();
            combined.grow(1);
            Continuity { grid: grid.clone(), empty, holding_function, table, keys, held, combined, due }
        })
    }

    pub fn keys(&self) -> usize {
        self.table.len()
    }

    /// The end of the next window that may be empty.
    pub fn next(&self) -> Option<i128> {
        self.due.first_key_value().map(|(end, _)| *end)
    }

    /// Begins the empty windows of a stream without keys with the first whole one after `w`, unless they begin earlier.
    pub fn start(&mut self, w: i64) {
        let Some((empty, _)) = self.empty else { return };
        let has_started = self.keys() > 0;
        let (slot, _) = self.table.slot(&KeyColumns::new(Vec::new(), 1), 0);
        self.grow();
        if has_started && self.keys[slot].last_end <= i128::from(w) + i128::from(empty) {
            return;
        }
        let mut end = i128::from(w);
        while self.grid.start(self.grid.first_end(end)) < w.into() {
            end = self.grid.first_end(end);
        }
        self.keys[slot] = ReportedKey { end, last_end: i128::from(w) + i128::from(empty), ..ReportedKey::default() };
        self.schedule(slot);
    }

    /// Reports a window with records of the key that `keys` has in `slot`.
    pub fn report(
        &mut self,
        window: KeyWindow<'_>,
        pos: u64,
        group: GroupResult,
        calls: &AggregateCalls,
        results: &mut AggregateResults,
    ) {
        let KeyWindow { key, end } = window;
        let slot = self.table.slot_of_key(key, 0, Arrival::default());
        self.grow();
        self.combined.reset(0);
        self.combined.merge(0, &self.held, slot);
        self.combined.merge(0, group.groups, group.slot);
        results.push(calls, pos, &GroupResult { groups: &self.combined, slot: 0, ..group });
        let last_end = self.last_empty_end(calls).unwrap_or(end);
        let has_values = self.held.hold(slot, &self.combined, 0, clamp(self.grid.start(self.grid.first_end(end))));
        self.keys[slot] = ReportedKey { key: group.key.into(), rank: group.rank.into(), end, last_end, has_values };
        self.schedule(slot);
    }

    /// Lets the values of a row whose windows have all fired at `w` hold into the open ones, unless its key has later ones.
    pub fn hold_late(&mut self, input: &WindowInput, row: usize, w: i128, calls: &AggregateCalls) {
        if self.holding_function.is_none() {
            return;
        }
        let (slot, is_new) = self.table.slot(input.columns, row);
        self.grow();
        if is_new {
            let rank = Arrival::of(input.chunk.seq, input.rows, row).rank(self.table.hash(slot)).into();
            self.keys[slot] =
                ReportedKey { key: input.columns.values(row), rank, end: w, last_end: w, has_values: false };
        }
        self.combined.reset(0);
        self.combined.merge(0, &self.held, slot);
        self.combined.add(0, input.arguments, row, (input.instants[row], input.chunk.order(), input.rows.pos[row]));
        let last_end = self.last_empty_end(calls).unwrap_or(w);
        let was_due = self.next_empty_end(slot).is_some();
        let key = &mut self.keys[slot];
        key.has_values = self.held.hold(slot, &self.combined, 0, i64::MAX);
        (key.end, key.last_end) = (key.end.max(w), key.last_end.max(last_end));
        if was_due { self.table.touch(slot) } else { self.schedule(slot) }
    }

    /// Returns the last end that an empty window may have after the records in `combined`.
    fn last_empty_end(&self, calls: &AggregateCalls) -> Option<i128> {
        let (empty, call) = self.empty?;
        let Value::Time(latest) = calls.result(call, &self.combined, 0) else { return None };
        Some(i128::from(latest) + i128::from(empty))
    }

    /// Returns the end of a key's next window, if that has a result even without records.
    fn next_empty_end(&self, slot: usize) -> Option<i128> {
        let next = self.grid.first_end(self.keys[slot].end);
        (next <= self.keys[slot].last_end).then_some(next)
    }

    /// Removes the keys that get a result for the window with this end, even if it is empty.
    pub fn take_due(&mut self, end: i128) -> Vec<usize> {
        self.due.remove(&end).unwrap_or_default()
    }

    /// Reports a window for those of the due keys that had no record in it.
    pub fn report_empty(
        &mut self,
        slots: &[usize],
        EmptyWindow { end, horizon, pos, gaps }: EmptyWindow,
        calls: &AggregateCalls,
        results: &mut AggregateResults,
        context: &OperatorContext,
    ) {
        let start = self.grid.start(end);
        let time = clamp(end);
        let is_void = gaps.overlap(clamp(start), time);
        for &slot in slots {
            let ReportedKey { key, rank, end: reported, .. } = &mut self.keys[slot];
            if *reported < end && start <= horizon.into() {
                let window = Some(Released::first(clamp(start), time));
                if is_void {
                    context.voided();
                } else {
                    let rank = (*rank).into();
                    results.push(calls, pos, &GroupResult { key, groups: &self.held, slot, window, time, rank });
                }
                *reported = end;
                self.schedule(slot);
            }
        }
    }

    /// Schedules the key's next window, or removes the key if it is no longer needed.
    fn schedule(&mut self, slot: usize) {
        self.table.touch(slot);
        if let Some(next) = self.next_empty_end(slot) {
            self.due.entry(next).or_default().push(slot);
        } else if !self.keys[slot].has_values {
            self.held.reset(slot);
            // A stream without keys remembers that its empty windows have begun.
            if !std::mem::take(&mut self.keys[slot].key).is_empty() {
                self.table.remove(slot);
            }
        }
    }

    fn grow(&mut self) {
        self.keys.resize_with(self.table.slots(), ReportedKey::default);
        self.held.grow(self.table.slots());
    }

    /// Reclaims memory after a burst of keys. `records` is the size of the last chunk.
    pub fn compact(&mut self, records: usize) {
        let Some(moved) = self.table.compact(records) else { return };
        moved.keep(&mut self.keys);
        self.held.compact(&moved);
        for slots in self.due.values_mut() {
            *slots = slots.iter().filter_map(|slot| moved.to(*slot)).collect();
        }
    }

    /// Writes the tombstones of a snapshot, and returns the entries that it needs.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> Vec<(EntryId, SavedContinuity<'_>)> {
        let slots = self.table.take_changed(into, Some(PART)).into_iter();
        slots.map(|slot| (self.table.id(slot).within(PART), self.saved(slot))).collect()
    }

    fn saved(&self, slot: usize) -> SavedContinuity<'_> {
        (self.table.saved(slot), self.keys[slot].clone(), self.held.saved(slot))
    }

    /// Returns the hashes, facts and entries of some keys.
    pub fn saved_keys(&self, keys: &KeySet) -> impl Iterator<Item = (u64, KeyFacts, SavedContinuity<'_>)> {
        let slots = self.table.slots_in(keys).into_iter();
        slots.map(|slot| (self.table.hash(slot), KeyFacts::new(self.next_empty_end(slot), 0), self.saved(slot)))
    }

    pub fn hashes(&self) -> impl Iterator<Item = u64> {
        self.table.hashes()
    }

    pub fn key_bytes(&self, hash: u64) -> usize {
        let state_bytes =
            |slot: usize| size_of::<ReportedKey>() + self.keys[slot].heap_bytes() + self.held.bytes_of(slot);
        self.table.key_bytes(hash, state_bytes)
    }

    pub fn remove_keys(&mut self, keys: &KeySet) {
        for slot in self.table.remove_keys(keys) {
            self.keys[slot] = ReportedKey::default();
            self.held.reset(slot);
        }
        self.due.retain(|_, slots| {
            slots.retain(|slot| self.table.is_used(*slot));
            !slots.is_empty()
        });
    }

    pub fn restore(
        &mut self,
        (key, reported, held): SavedContinuity<'_>,
        from: &SnapshotReader<'_>,
    ) -> Result<(), SnapshotError> {
        let slot = self.table.restore(key);
        self.grow();
        self.keys[slot] = reported;
        self.held.restore(slot, held, from)?;
        self.schedule(slot);
        Ok(())
    }

    /// See [`KeyTable::resume_from`].
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.table.resume_from(snapshot);
    }
}
