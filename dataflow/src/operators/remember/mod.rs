//! `remember`: adds fields that are computed from the earlier records of the same key.

mod lagged;
mod moved;
pub(super) mod trailing;

use super::extended::extended;
use super::keyed::cold_keys::{ColdKeys, SpillingMethods, SpillingOperator};
use super::row_expr::{RowEvaluator, RowExpr};
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::column::{Column, from_values};
use crate::interface::output::extra_weight;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::kernel::RowRecord;
use crate::observe::gauge::StateFootprint;
use crate::order::slice::Cut;
use crate::state::expiring_keys::{self, ExpiringKeys, SavedExpiringKey};
use crate::state::heap_size::heap_size;
use crate::state::key::{KeyColumns, KeyEntry, KeyTable, prefetch_texts};
use crate::state::snapshot::{self, SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::time::ClockStep;
use lagged::LaggedItems;
use moved::MovingRecord;
use rarog_columns::cpu::prefetch_all;
use rarog_plan::identity::StateEdit;
use rarog_plan::plan::{self, ColumnSource};
use rarog_plan::value::Value;
use serde::Serialize;
use std::cell::Cell;
use std::sync::Arc;
use trailing::{SavedTrail, Trail, TrailingCalls};

const PREFETCHED_ROWS: usize = 32;
/// The states of fewer keys stay in the cache.
const MANY_KEYS: usize = 2048;

/// A row of this [weight](extra_weight) leaves before the next one is computed, which costs less than copying its value.
const HEAVY_ROW: usize = 256;

/// The input that has not been processed yet.
struct RemainingRows {
    rows: Rows,
    keys: KeyColumns,
    next: usize,
}

#[derive(Default)]
struct KeyState {
    /// The values of [`plan::Remember::previous`] after its last record.
    previous: Vec<Value>,
    trail: Option<Box<Trail>>,
}

heap_size!(KeyState { previous, trail });

pub struct Remember {
    plan: plan::Remember,
    keys: KeyEvaluator,
    evaluator: RowEvaluator,
    items: Vec<RowExpr>,
    /// For each item, the `prev` that it may consume.
    movable: Vec<Option<u32>>,
    previous: Vec<RowExpr>,
    /// Set during a pause.
    remaining: Option<RemainingRows>,
    trailing: Option<TrailingCalls>,
    /// If set, it computes the items.
    lagged: Option<LaggedItems>,
    values: ExpiringKeys<KeyState>,
    cold: ColdKeys,
    /// See [`plan::Remember::expiry`].
    expiry: Option<i64>,
}

impl Remember {
    pub fn new(remember: &plan::Remember, context: &OperatorContext) -> Remember {
        let trailing = TrailingCalls::new(remember, context);
        Remember {
            plan: remember.clone(),
            keys: KeyEvaluator::new(&remember.key, context),
            evaluator: context.evaluator(),
            items: remember.items.iter().map(|(_, item)| RowExpr::of(item)).collect(),
            movable: moved::movable(remember),
            previous: remember.previous.iter().map(RowExpr::of).collect(),
            remaining: None,
            trailing,
            lagged: LaggedItems::new(remember, context),
            expiry: remember.expiry(),
            cold: ColdKeys::new(context),
            values: ExpiringKeys::new(remember.expiry()),
        }
    }

    /// Returns a column for each item. It stops early if the values are large.
    fn items(
        &mut self,
        chunk: &Chunk,
        input: &mut RemainingRows,
        progress: &Progress,
        context: &OperatorContext,
    ) -> Vec<Column> {
        let RemainingRows { rows, keys, next: end } = input;
        let first = std::mem::replace(end, rows.len());
        if let Some(lagged) = &mut self.lagged {
            let current = lagged.arguments(rows);
            let mut earlier: Vec<Vec<Value>> = current.iter().map(|_| Vec::with_capacity(rows.len())).collect();
            for row in 0..rows.len() {
                let (state, _) = touch(&mut self.values, keys, rows, row, progress);
                if state.previous.len() != current.len() {
                    state.previous = vec![Value::Null; current.len()];
                }
                for ((previous, current), earlier) in state.previous.iter_mut().zip(&current).zip(&mut earlier) {
                    earlier.push(replace_previous(previous, current, row));
                }
            }
            return lagged.items(rows, earlier.into_iter().map(from_values));
        }
        let layout = context.input_layout(0);
        let capacity = if first == 0 { rows.len() } else { 0 };
        let mut columns: Vec<Vec<Value>> = self.items.iter().map(|_| Vec::with_capacity(capacity)).collect();
        let mut items = Vec::new();
        let mut next = Vec::new();
        let mut hits = Vec::new();
        let mut weight = 0;
        let mut last_weight = 0;
        for row in first..rows.len() {
            if weight > 0
                && (last_weight >= HEAVY_ROW || context.should_pause(weight))
                && context.can_pause()
                && rows.pos[row] != rows.pos[row - 1]
            {
                *end = row;
                break;
            }
            let (KeyState { previous, trail }, w) = touch(&mut self.values, keys, rows, row, progress);
            let mut trailing = self.trailing.as_mut().map(|calls| calls.begin(trail, rows.time[row], w));
            for (item, movable) in self.items.iter().zip(&self.movable) {
                let value = if let RowExpr::Interpreted(expr) = item
                    && let Some(place) = *movable
                    && let Some(value) = previous.get_mut(place as usize).map(std::mem::take)
                {
                    let record = RowRecord { rows, layout, row, parts: &[&items, previous] };
                    self.evaluator.eval(expr, &MovingRecord { record, place, value: Cell::new(value) })
                } else {
                    let record = RowRecord { rows, layout, row, parts: &[&items, previous] };
                    let results = trailing.as_mut().map_or(&[][..], |of| of.evaluate(&record, &mut self.evaluator));
                    item.eval(&mut self.evaluator, &RowRecord { parts: &[&items, previous, results], ..record })
                };
                items.push(value);
            }
            let record = RowRecord { rows, layout, row, parts: &[&items, previous] };
            let results = trailing.as_mut().map_or(&[][..], |of| of.evaluate(&record, &mut self.evaluator));
            let record = RowRecord { parts: &[&items, previous, results], ..record };
            if next.len() != self.previous.len() {
                next = vec![Value::Null; self.previous.len()];
            }
            for (value, expr) in next.iter_mut().zip(&self.previous) {
                *value = expr.eval(&mut self.evaluator, &record);
            }
            if let Some(trailing) = trailing {
                trailing.finish();
            }
            std::mem::swap(previous, &mut next);
            last_weight = 0;
            for (column, value) in columns.iter_mut().zip(items.drain(..)) {
                last_weight += extra_weight(&value);
                column.push(value);
            }
            weight += last_weight;
            if self.evaluator.limit_hit() {
                self.evaluator.reset();
                hits.push(row as u32);
            }
        }
        context.limit_hits(chunk, rows, &hits);
        if let Some(calls) = &mut self.trailing {
            calls.report(context);
        }
        columns.into_iter().map(from_values).collect()
    }

    /// Restores a key. `places` has the stored index of each argument of `prev` and each series, if they were edited.
    fn restore_key(
        &mut self,
        (key, active, mut previous): SavedExpiringKey<Vec<Value>>,
        mut trail: Option<SavedTrail>,
        places: Option<&[Option<u32>]>,
    ) -> Result<usize, SnapshotError> {
        if let Some(places) = places {
            let (of_previous, of_series) =
                places.split_at_checked(self.previous.len()).ok_or(SnapshotError::Damaged)?;
            if let Some(trail) = &mut trail {
                trail.rearrange(of_series.iter().map(|place| (*place)?.checked_sub(previous.len() as u32)));
            }
            let kept = |place: &Option<u32>| place.and_then(|place| previous.get(place as usize).cloned());
            previous = of_previous.iter().map(|place| kept(place).unwrap_or_default()).collect();
        }
        let trail = self.trailing.as_mut().zip(trail).map(|(calls, trail)| calls.restore(trail)).transpose()?;
        Ok(self.values.restore((key, active, KeyState { previous, trail })))
    }
}

/// Stores the value of a row, and returns the earlier one. A string that has not changed is not allocated again.
#[inline]
fn replace_previous(previous: &mut Value, current: &Column, row: usize) -> Value {
    if let (Value::Str(text), Column::Str(texts)) = (&*previous, current)
        && texts.bytes(row) == Some(text.as_bytes())
    {
        return previous.clone();
    }
    let earlier = std::mem::take(previous);
    current.read_into(row, previous);
    earlier
}

#[inline(never)]
fn prefetch_keys(states: &ExpiringKeys<KeyState>, hashes: &[u64]) {
    let next = states.prefetch(hashes);
    for value in next.iter().filter_map(|state| state.previous.first()) {
        prefetch_all(value);
    }
    for state in &next {
        prefetch_texts(&state.previous);
    }
    Trail::prefetch(next.iter().filter_map(|state| state.trail.as_deref()));
}

/// Returns the state of a row's key, and the watermark before the row.
#[inline(always)]
fn touch<'s>(
    states: &'s mut ExpiringKeys<KeyState>,
    keys: &KeyColumns,
    rows: &Rows,
    row: usize,
    progress: &Progress,
) -> (&'s mut KeyState, i64) {
    if row.is_multiple_of(PREFETCHED_ROWS) && states.len() >= MANY_KEYS {
        prefetch_keys(states, &keys.hashes[row..rows.len().min(row + PREFETCHED_ROWS)]);
    }
    let w = progress.before((rows.pos[row] >> phase::BITS) as usize);
    // A key whose own timestamps lag behind the stream is not silent.
    (states.touch(keys, row, rows.time[row].max(w)), w)
}

impl SpillingOperator for Remember {
    type Entry = KeyEntry;
    const PART: Option<i128> = Some(expiring_keys::PART);

    fn cold(&mut self) -> &mut ColdKeys {
        &mut self.cold
    }

    fn table(&mut self) -> &mut KeyTable {
        &mut self.values.table
    }

    fn state_bytes(&self, slot: usize) -> usize {
        self.values.bytes_of(slot)
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        let (key, active, state) = self.values.saved(slot);
        ((key, active, &state.previous[..]), state.trail.as_deref().map(Trail::saved))
    }

    fn last_active(&self, slot: usize) -> Option<i64> {
        self.expiry.map(|_| self.values.entry(slot).0)
    }

    fn admit(&mut self, bytes: &mut &[u8], from: &SnapshotReader<'_>) -> Result<Option<usize>, SnapshotError> {
        let (entry, trail): (SavedExpiringKey<_>, _) = snapshot::take(bytes)?;
        // Spilled keys are removed some time after they expire, and a longer `.ttl` must not revive them.
        if let Some(ttl) = from.edit().and_then(StateEdit::earlier_expiry)
            && i128::from(entry.1) <= from.clock.gaps.latest_start(from.clock.watermark, ttl)
        {
            return Ok(None);
        }
        self.restore_key(entry, trail, from.accumulators()).map(Some)
    }

    fn release(&mut self, slot: usize) {
        self.values.release(slot);
    }

    fn released(&mut self) {
        self.values.released();
    }
}

impl Operator for Remember {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.snapshot_keys(into, context);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        from.common::<()>()?;
        if let Some(calls) = &mut self.trailing {
            calls.resume();
        }
        self.restore_keys(from, from.spilled().expires() != self.expiry.is_some(), context)
    }

    fn footprint(&mut self) -> StateFootprint {
        self.key_footprint()
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        // A gap does not extend the range of a trailing aggregate.
        if self.expiry == self.plan.ttl {
            self.values.set_gaps(progress.gaps);
        }
        let input = self.remaining.take().or_else(|| {
            let rows = ports.pop().flatten()?;
            let keys = self.keys.of(&rows);
            self.load_keys(&rows, &keys, context);
            Some(RemainingRows { rows, keys, next: 0 })
        });
        let records = input.as_ref().map_or(0, |input| input.rows.len());
        let rows = input.map(|mut input| {
            let first = input.next;
            let items = self.items(chunk, &mut input, progress, context);
            let item = |source: &ColumnSource| match source {
                ColumnSource::Item(item) => items[*item as usize].clone(),
                _ => unreachable!("remember adds only its items"),
            };
            if input.next - first == records {
                return extended(input.rows, &self.plan.columns, item, context);
            }
            let done = input.rows.take(&Vec::from_iter(first as u32..input.next as u32));
            if input.next < records {
                context.pause(Cut::before(&input.rows, input.next).before_position());
                self.remaining = Some(input);
            }
            extended(done, &self.plan.columns, item, context)
        });
        if self.remaining.is_some() {
            return rows;
        }
        let w = progress.settled();
        self.values.expire(w, records);
        self.limit_memory(records, self.values.expired_until(w), context);
        if self.expiry.is_none() {
            context.limit_keys(self.key_count(), ".remember", "add .ttl(d) after it");
        }
        rows
    }

    fn due(&mut self) -> Option<i128> {
        self.values.due()
    }

    fn correct_clock(&mut self, step: ClockStep) -> bool {
        for state in self.values.correct_clock(step) {
            if let Some((calls, trail)) = self.trailing.as_ref().zip(state.trail.take()) {
                state.trail = Some(calls.corrected(*trail, step));
            }
        }
        true
    }
}
