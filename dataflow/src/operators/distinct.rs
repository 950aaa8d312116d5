//! `distinct`: drops duplicates forever, for a duration, or within a released window. If a window releases late records
//! individually, its earlier values are retained for the allowed lateness.
//!
//! With `within: d`, a value is a duplicate for `d` of event time after the record that passed. It is retained somewhat
//! longer, so that late duplicates are still detected, and evicted by the watermark.

use super::aggregate::ranked_counts::OrderedValue;
use super::keyed::cold_keys::{ColdKeys, SpillingMethods, SpillingOperator};
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::limits;
use crate::observe::gauge::StateFootprint;
use crate::state::key::{KeyColumns, KeyTable, PackedEntry, SavedKey, TableEntry, without_nulls};
use crate::state::snapshot::{self, SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::Expr;
use rarog_plan::value::Value;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The average memory of an entry in [`Distinct::by_time`].
const ORDER_BYTES: usize = 32;
/// The minimum retention beyond `within`, in event time: 1 min.
const MIN_GRACE_NS: i64 = 60_000_000_000;

pub struct Distinct {
    keys: KeyEvaluator,
    /// Whether it compares whole records.
    is_whole: bool,
    within: Option<i64>,
    per_window: bool,
    /// The allowed lateness, if the input comes from windows that emit corrections.
    corrected: Option<i64>,
    /// Whether the oldest value is evicted at the key limit.
    forgets: bool,
    /// The number of values that have passed. With `forgets`, it replaces their event times as the eviction order.
    count: i64,
    /// Values that passed, each with the event time of its record.
    passed: KeyTable<PackedEntry>,
    cold: ColdKeys,
    /// The eviction order, as (time, slot). Empty if values are never evicted.
    by_time: BTreeSet<(i64, u32)>,
    /// Set if it has keys.
    inherited: Option<InheritedValues>,
    watermark: i64,
}

/// The values that passed while the operator had no keys. They count for every key.
pub struct InheritedValues {
    /// The number of compared values before the keys.
    width: usize,
    /// With the time of each.
    values: BTreeMap<Vec<OrderedValue>, i64>,
}

impl InheritedValues {
    pub fn new(width: usize) -> InheritedValues {
        InheritedValues { width, values: BTreeMap::new() }
    }

    fn insert(&mut self, values: &[Value], time: i64) {
        self.values.insert(values.iter().cloned().map(OrderedValue).collect(), time);
    }

    fn time(&self, values: &KeyColumns, row: usize) -> Option<i64> {
        if self.values.is_empty() {
            return None;
        }
        self.values.get(&Vec::from_iter(values.values(row)[..self.width].iter().cloned().map(OrderedValue))).copied()
    }
}

impl Distinct {
    /// Compiles the key expressions. Without any, the key is the whole record.
    pub fn new(
        by: &[Expr],
        within: Option<i64>,
        corrected: Option<i64>,
        per_window: bool,
        forgets: bool,
        inherited: Option<InheritedValues>,
        context: &OperatorContext,
    ) -> Distinct {
        Distinct {
            keys: KeyEvaluator::of_distinct(by, context),
            is_whole: by.is_empty(),
            within,
            per_window,
            corrected,
            forgets,
            count: 0,
            passed: KeyTable::empty(),
            cold: ColdKeys::new(context),
            by_time: BTreeSet::new(),
            inherited,
            watermark: i64::MIN,
        }
    }

    fn select(&mut self, rows: &Rows, values: &KeyColumns, progress: &Progress) -> Vec<u32> {
        let capacity = if self.forgets { limits::forgotten_keys() } else { usize::MAX };
        let mut selected = Vec::new();
        for row in 0..rows.len() {
            let w = || progress.before((rows.pos[row] >> phase::BITS) as usize);
            let slot = match self.passed.find(values, row) {
                None if let Some(passed) = self.inherited.as_ref().and_then(|of| of.time(values, row))
                    && !self.is_expired(passed, rows.time[row], w()) =>
                {
                    continue;
                }
                None => self.passed.insert(PackedEntry::of_row(values, row)),
                Some(slot) => {
                    if !self.is_expired(self.passed.entry(slot).time, rows.time[row], w()) {
                        continue;
                    }
                    self.passed.touch(slot);
                    self.release(slot);
                    slot
                }
            };
            selected.push(row as u32);
            self.count += 1;
            self.pass(slot, if self.forgets { self.count } else { rows.time[row] });
            while self.passed.len() > capacity
                && let Some((_, oldest)) = self.by_time.pop_first()
            {
                self.passed.remove(oldest as usize);
            }
        }
        selected
    }

    /// Returns whether a value that has passed has expired, so that a record at `time` passes again.
    fn is_expired(&self, passed: i64, time: i64, w: i64) -> bool {
        let Some(within) = self.within else { return false };
        let over = passed.saturating_add(within);
        time >= over || w >= over.saturating_add(grace_period(within))
    }

    fn is_ordered(&self) -> bool {
        self.forgets || self.retention().is_some()
    }

    fn pass(&mut self, slot: usize, time: i64) {
        self.passed.entry_mut(slot).time = time;
        if self.is_ordered() {
            self.by_time.insert((time, slot as u32));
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

    /// Reclaims memory after a burst of values. `records` is the size of the last chunk.
    fn compact(&mut self, records: usize) {
        if let Some(moved) = self.passed.compact(records) {
            let by_time = std::mem::take(&mut self.by_time);
            let to = |(time, slot): (i64, u32)| Some((time, moved.to(slot as usize)? as u32));
            self.by_time = by_time.into_iter().filter_map(to).collect();
        }
    }
}

impl SpillingOperator for Distinct {
    type Entry = PackedEntry;

    fn cold(&mut self) -> &mut ColdKeys {
        &mut self.cold
    }

    fn table(&mut self) -> &mut KeyTable<PackedEntry> {
        &mut self.passed
    }

    fn state_bytes(&self, _: usize) -> usize {
        if self.is_ordered() { ORDER_BYTES } else { 0 }
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        let entry = self.passed.entry(slot);
        (SavedKey::like(entry.values()), entry.time)
    }

    fn last_active(&self, slot: usize) -> Option<i64> {
        self.retention().map(|_| self.passed.entry(slot).time)
    }

    fn admit(&mut self, bytes: &mut &[u8], from: &SnapshotReader<'_>) -> Result<Option<usize>, SnapshotError> {
        let (SavedKey { mut key, .. }, time): (SavedKey, i64) = snapshot::take(bytes)?;
        if self.is_whole {
            key = key.iter().cloned().map(without_nulls).collect();
        }
        if let Some(inherited) = self.inherited.as_mut().filter(|of| of.width == key.len()) {
            inherited.insert(&key, time);
            return Ok(None);
        }
        let entry = PackedEntry::of(&key);
        if !from.owns(entry.hash()) {
            return Ok(None);
        }
        let slot = self.passed.insert(entry);
        self.count = self.count.max(time);
        self.pass(slot, time);
        Ok(Some(slot))
    }

    fn release(&mut self, slot: usize) {
        self.by_time.remove(&(self.passed.entry(slot).time, slot as u32));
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
    fn has_state(&self) -> bool {
        !self.per_window
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        let retention = self.retention();
        if let Some(InheritedValues { values, .. }) = &mut self.inherited {
            values.retain(|_, time| retention.is_none_or(|retention| self.watermark < time.saturating_add(retention)));
            let saved = values.iter().map(|(values, time)| (Vec::from_iter(values.iter().map(|value| &value.0)), time));
            into.common(&Vec::from_iter(saved));
        }
        self.snapshot_keys(into, context);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let had_no_keys = self.inherited.is_some() && from.common_bytes().is_empty();
        match &mut self.inherited {
            Some(inherited) if !had_no_keys => {
                for (values, time) in from.common::<Vec<(Vec<Value>, i64)>>()? {
                    inherited.insert(&values, time);
                }
            }
            _ => from.common::<()>()?,
        }
        // A record that was stored with its nulls now has another hash, and so another bin.
        let from = if self.is_whole || had_no_keys { from.with_all_bins() } else { *from };
        // Stored entries have a time only if they could expire, and forgetting keeps nothing on disk.
        let is_edited = had_no_keys || from.spilled().expires() != self.retention().is_some();
        self.restore_keys(&from, is_edited, context)
    }

    fn takes_changes(&self) -> bool {
        // Whole-record keys may be represented differently in the run that wrote the changes.
        !self.is_whole && !self.cold.is_stored()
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
        let rows = ports.pop().flatten();
        let selected = rows.as_ref().map(|rows| {
            let values = self.keys.of(rows);
            for kernel in self.keys.kernels() {
                context.limit_hits(chunk, rows, &kernel.limit_hits());
            }
            if self.per_window {
                return select_per_window(rows, &values, self.within);
            }
            self.load_keys(rows, &values, context);
            self.select(rows, &values, progress)
        });
        let w = progress.settled();
        let records = rows.as_ref().map_or(0, Rows::len);
        self.watermark = w;
        self.evict_expired(w);
        self.limit_memory(records, self.retention().map(|retention| i128::from(w) - i128::from(retention)), context);
        self.compact(records);
        if !self.is_ordered() {
            context.limit_keys(self.key_count(), ".distinct", "add within:, or on_full: \"forget\"");
        }
        rows?.select(&selected?)
    }

    fn due(&mut self) -> Option<i128> {
        let (remembered, (time, _)) = self.retention().zip(self.by_time.first().copied())?;
        Some(i128::from(time) + i128::from(remembered))
    }
}
