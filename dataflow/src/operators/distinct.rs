//! `distinct`: drops duplicates forever, for a duration, or within a released window. If a window releases late records
//! individually, its earlier values are retained for the allowed lateness.
//!
//! With `within: d`, a value is a duplicate for `d` of event time after the record that passed. It is retained somewhat
//! longer, so that late duplicates are still detected, and evicted by the watermark.

use super::key::{KeyColumns, KeyTable, SavedKey};
use super::{MAX_KEYS, Operator, OperatorContext};
use crate::batch::{Chunk, Rows, phase};
use crate::clock::{Progress, Watermark, WatermarkSpan};
use crate::column::from_values;
use crate::kernel::Kernel;
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::Expr;
use rarog_plan::value::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The minimum retention beyond `within`, in event time: 1 min.
const MIN_GRACE_NS: i64 = 60_000_000_000;

pub struct Distinct {
    by: Vec<Kernel>,
    within: Option<i64>,
    per_window: bool,
    /// The allowed lateness, if the input comes from windows that emit corrections.
    corrected: Option<i64>,
    /// Whether the oldest value is evicted at the key limit.
    forgets: bool,
    /// The number of values that have passed. With `forgets`, it replaces their event times as the eviction order.
    count: i64,
    /// Values that passed.
    passed: KeyTable,
    /// By slot, the event time of the record that passed.
    times: Vec<i64>,
    /// The eviction order, as (time, slot). Empty if values are never evicted.
    by_time: BTreeSet<(i64, u32)>,
    watermark: Watermark,
}

impl Distinct {
    /// Compiles the key expressions. Without any, the key is the whole record.
    pub fn new(
        by: &[Expr],
        within: Option<i64>,
        corrected: Option<i64>,
        per_window: bool,
        forgets: bool,
        context: &OperatorContext,
    ) -> Distinct {
        let layout = context.input_layout(0);
        Distinct {
            by: by.iter().map(|expr| context.kernel(expr, layout)).collect(),
            within,
            per_window,
            corrected,
            forgets,
            count: 0,
            passed: KeyTable::default(),
            times: Vec::new(),
            by_time: BTreeSet::new(),
            watermark: context.watermark(),
        }
    }

    fn values(&mut self, rows: &Rows, context: &OperatorContext) -> KeyColumns {
        let columns = if self.by.is_empty() {
            let layout = context.input_layout(0);
            vec![from_values((0..rows.len()).map(|row| without_nulls(rows.record(layout, row))).collect())]
        } else {
            self.by.iter_mut().map(|kernel| kernel.eval(rows)).collect()
        };
        KeyColumns::new(columns, rows.len())
    }

    fn select(&mut self, rows: &Rows, values: &KeyColumns, progress: &Progress) -> Vec<u32> {
        let mut selected = Vec::new();
        for row in 0..rows.len() {
            let w = progress.before((rows.pos[row] >> phase::BITS) as usize);
            let (slot, new) = self.passed.slot(values, row);
            if new && slot == self.times.len() {
                self.times.push(0);
            }
            if new || self.is_expired(slot, rows.time[row], w) {
                selected.push(row as u32);
                self.count += 1;
                self.pass(slot, if self.forgets { self.count } else { rows.time[row] }, new);
                if self.forgets && self.passed.len() > MAX_KEYS {
                    self.evict_oldest();
                }
            }
        }
        selected
    }

    /// Returns whether a slot has expired, so that a record at `time` passes again.
    fn is_expired(&self, slot: usize, time: i64, w: i64) -> bool {
        let Some(within) = self.within else { return false };
        let over = self.times[slot].saturating_add(within);
        time >= over || w >= over.saturating_add(grace_period(within))
    }

    fn pass(&mut self, slot: usize, time: i64, new: bool) {
        self.passed.touch(slot);
        let before = std::mem::replace(&mut self.times[slot], time);
        if self.forgets || self.retention().is_some() {
            if !new {
                self.by_time.remove(&(before, slot as u32));
            }
            self.by_time.insert((time, slot as u32));
        }
    }

    fn evict_oldest(&mut self) {
        if let Some((_, slot)) = self.by_time.pop_first() {
            self.passed.remove(slot as usize);
        }
    }

    /// Returns how long a value is retained after its time. For windows with corrections, that time is the window end.
    fn retention(&self) -> Option<i64> {
        self.corrected.or_else(|| self.within.map(|within| within.saturating_add(grace_period(within))))
    }

    /// Evicts the values that can no longer suppress a duplicate.
    fn evict_expired(&mut self, w: i64) {
        let Some(remembered) = self.retention() else { return };
        while let Some((time, slot)) = self.by_time.first().copied() {
            if w < time.saturating_add(remembered) {
                break;
            }
            self.by_time.pop_first();
            self.passed.remove(slot as usize);
        }
    }
}

impl Distinct {
    /// Reclaims memory after a burst of values. `records` is the size of the last chunk.
    fn compact(&mut self, records: usize) {
        if let Some(moved) = self.passed.compact(records) {
            moved.keep(&mut self.times);
            let by_time = std::mem::take(&mut self.by_time);
            let to = |(time, slot): (i64, u32)| Some((time, moved.to(slot as usize)? as u32));
            self.by_time = by_time.into_iter().filter_map(to).collect();
        }
    }
}

/// A record without the fields that are null, as if they were missing.
fn without_nulls(record: Value) -> Value {
    match record {
        Value::Map(fields) if fields.values().any(|value| *value == Value::Null) => {
            let fields = fields.iter().filter(|(_, value)| **value != Value::Null);
            Value::Map(Arc::new(fields.map(|(name, value)| (name.clone(), value.clone())).collect()))
        }
        other => other,
    }
}

fn grace_period(within: i64) -> i64 {
    within.max(MIN_GRACE_NS)
}

/// Rows that are the first of their values in their window, or at least `within` after the last one that passed.
fn select_per_window(rows: &Rows, values: &KeyColumns, within: Option<i64>) -> Vec<u32> {
    let mut seen = KeyTable::default();
    // By slot, the time of the row that passed last.
    let mut passed: Vec<i64> = Vec::new();
    let mut selected = Vec::new();
    for row in 0..rows.len() {
        if row > 0 && rows.begins_window(row) {
            seen = KeyTable::default();
        }
        let (slot, is_new) = seen.slot(values, row);
        passed.resize(seen.slots(), 0);
        if is_new || within.is_some_and(|within| rows.time[row].saturating_sub(passed[slot]) >= within) {
            passed[slot] = rows.time[row];
            selected.push(row as u32);
        }
    }
    selected
}

impl Operator for Distinct {
    fn state_version(&self) -> Option<u32> {
        (!self.per_window).then_some(1)
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        into.common(&self.watermark.saved());
        for slot in self.passed.take_changed(into, None) {
            into.entry(self.passed.id(slot), &(self.passed.saved(slot), self.times[slot]));
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        self.watermark.restore(from.common()?);
        let whole = self.by.is_empty();
        from.replaced(|id| {
            if let Some(slot) = self.passed.remove_by_id(id, None) {
                self.by_time.remove(&(self.times[slot], slot as u32));
            }
        })?;
        from.each(|(mut key, time): (SavedKey, i64)| {
            if whole {
                key.key = key.key.iter().cloned().map(without_nulls).collect();
            }
            let slot = self.passed.restore(key);
            self.times.resize(self.passed.slots(), 0);
            self.count = self.count.max(time);
            self.pass(slot, time, true);
            Ok(())
        })?;
        self.passed.resume_from(from.resume_point());
        Ok(())
    }

    fn takes_changes(&self) -> bool {
        // Whole-record keys may be represented differently in the run that wrote the changes.
        !self.by.is_empty()
    }

    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten();
        let progress = self.watermark.over(chunk);
        let selected = rows.as_ref().map(|rows| {
            let values = self.values(rows, context);
            for kernel in &mut self.by {
                context.limit_hits(chunk, rows, &kernel.limit_hits());
            }
            if self.per_window {
                select_per_window(rows, &values, self.within)
            } else {
                self.select(rows, &values, &progress)
            }
        });
        self.watermark.pass(chunk);
        self.evict_expired(self.watermark.now());
        self.compact(rows.as_ref().map_or(0, Rows::len));
        if self.retention().is_none() && self.passed.len() > MAX_KEYS {
            context.too_many_keys(".distinct", "add within:, or on_full: \"forget\"");
        }
        rows?.select(&selected?)
    }

    fn due(&mut self) -> Option<i128> {
        let (remembered, (time, _)) = self.retention().zip(self.by_time.first().copied())?;
        Some(i128::from(time) + i128::from(remembered))
    }

    fn rewind(&mut self, watermark: i64) {
        self.watermark.rewind(watermark);
    }

    fn step_back(&mut self, span: WatermarkSpan) {
        self.watermark.step_back(span);
    }
}

impl Rows {
    /// Returns a row as a map: the original record if available, or else its visible columns without omitted nulls.
    pub fn record(&self, layout: &rarog_plan::plan::Layout, row: usize) -> Value {
        if let Some(whole) = &self.whole {
            return whole.get(row);
        }
        let fields =
            layout.columns.iter().zip(&self.columns).filter(|(def, _)| !def.hidden).filter_map(|(def, column)| {
                let value = column.get(row);
                (def.keep_null || value != Value::Null).then(|| (def.name.clone(), value))
            });
        Value::Map(Arc::new(fields.collect()))
    }
}
