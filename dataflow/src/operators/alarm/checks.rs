//! Evaluates the conditions of an alarm again when time alone may have changed them.
//!
//! A check is due when a record leaves a trailing range, and at the steps of the calendar. It computes the columns that
//! depend on the ranges again, in the record that the key emits.

use super::turn::RecordConditions;
use crate::batch::Rows;
use crate::interface::OperatorContext;
use crate::kernel::RowRecord;
use crate::operators::remember::trailing::{SavedTrail, Trail, TrailingCalls};
use crate::operators::row_expr::RowEvaluator;
use crate::operators::window::rows::WindowRecord;
use crate::state::gaps::Gaps;
use crate::state::heap_size::heap_size;
use crate::state::snapshot::SnapshotError;
use crate::state::time::{ClockStep, FOREVER, NEVER};
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::identity::Definition;
use rarog_plan::plan::{Alarm, AlarmChecks, ColumnSources, Layout, Reach, Remember};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const MINUTE: i64 = 60_000_000_000;
/// A value that holds over time changes its result all the time. It is checked this often per range, or each minute.
const HELD_STEPS: i64 = 60;

/// The checks of one key.
pub struct KeyChecks {
    trail: Option<Box<Trail>>,
    /// The time of its last record or check.
    checked: i64,
    /// Until this time, the trail lacks records that the ranges cover.
    complete_at: i64,
    /// The next time at which a range or the calendar changes.
    next_of_ranges: i64,
    next_of_calendar: i64,
    /// The length of the longest range.
    reach: i64,
}

heap_size!(KeyChecks { trail });

/// The end of the snapshot entry of a key. Without checks, it is stored like a bool.
#[derive(Serialize, Deserialize)]
pub enum SavedChecks<'s> {
    Undecided,
    Decided,
    Checked { is_decided: bool, definition: Definition, checked: i64, complete_at: i64, trail: Option<SavedTrail<'s>> },
}

impl SavedChecks<'_> {
    pub fn is_decided(&self) -> bool {
        matches!(self, SavedChecks::Decided | SavedChecks::Checked { is_decided: true, .. })
    }
}

impl KeyChecks {
    /// Returns the time of the next check. A range that was emptied by an outage says nothing.
    #[inline]
    pub fn next(&self, gaps: &Gaps) -> Option<i64> {
        let of_ranges = match self.next_of_ranges {
            FOREVER => None,
            time => gaps.silence_deadline(time.saturating_sub(self.reach), self.reach),
        };
        of_ranges.into_iter().chain((self.next_of_calendar != FOREVER).then_some(self.next_of_calendar)).min()
    }
}

pub struct Checker {
    plan: AlarmChecks,
    calls: Option<TrailingCalls>,
    evaluator: RowEvaluator,
    reach: i64,
}

/// The record of a key at the time of a check.
struct CheckedRecord<'r> {
    record: &'r WindowRecord,
    layout: &'r Layout,
    ranges: &'r [Value],
    time: i64,
}

impl RecordAccess for CheckedRecord<'_> {
    fn column(&self, column: u32) -> Value {
        self.record.values[column as usize].clone()
    }
    fn of(&self, _: u32, range: u32) -> Value {
        self.ranges[range as usize].clone()
    }
    fn record(&self) -> Value {
        self.record.to_map(self.layout)
    }
    fn time(&self) -> i64 {
        self.time
    }
    fn event_type(&self) -> Arc<str> {
        self.record.event().clone()
    }
}

fn next_multiple(time: i64, step: i64) -> i64 {
    time.div_euclid(step).saturating_add(1).saturating_mul(step)
}

impl Checker {
    pub fn new(checks: &AlarmChecks, context: &OperatorContext) -> Checker {
        let (key, items, previous) = Default::default();
        let trailing = checks.ranges.clone();
        let remember = Remember { key, items, previous, trailing, ttl: None, columns: ColumnSources::default() };
        Checker {
            plan: checks.clone(),
            calls: TrailingCalls::new(&remember, context),
            evaluator: context.evaluator(),
            reach: Reach::of(&checks.ranges).duration,
        }
    }

    fn key(&self, checked: i64, complete_at: i64, trail: Option<Box<Trail>>) -> Box<KeyChecks> {
        let mut key = KeyChecks {
            trail,
            checked,
            complete_at,
            next_of_ranges: FOREVER,
            next_of_calendar: FOREVER,
            reach: self.reach,
        };
        self.schedule(&mut key);
        Box::new(key)
    }

    fn schedule(&self, key: &mut KeyChecks) {
        key.next_of_calendar = self.plan.interval.map_or(FOREVER, |interval| next_multiple(key.checked, interval));
        let departures = self.calls.iter().zip(&key.trail).flat_map(|(calls, trail)| calls.departures(trail));
        let changes = departures.filter_map(|(call, departure)| {
            let step = (Reach::of([call]).duration / HELD_STEPS).clamp(1, MINUTE);
            if call.call.function.holds_values() {
                Some(departure?.min(next_multiple(key.checked, step)))
            } else {
                departure
            }
        });
        key.next_of_ranges =
            if key.checked < key.complete_at { key.complete_at } else { changes.min().unwrap_or(FOREVER) };
    }

    /// Returns whether a row has none of the fields that the conditions read, as a message about something else does.
    pub fn lacks_fields(&self, rows: &Rows, row: usize) -> bool {
        let fields = &self.plan.fields;
        !fields.is_empty() && fields.iter().all(|column| rows.columns[*column as usize].get(row) == Value::Null)
    }

    /// Notes a record, which the alarm takes at `time`.
    pub fn record(&mut self, key: &mut Option<Box<KeyChecks>>, record: RowRecord, time: i64) {
        let key = key.get_or_insert_with(|| self.key(time, NEVER, None));
        if let Some(calls) = &mut self.calls {
            let mut step = calls.begin(&mut key.trail, record.rows.time[record.row], NEVER);
            step.evaluate(&RowRecord { parts: &[&[], &[]], ..record }, &mut self.evaluator);
            step.finish();
            calls.discard_findings();
        }
        key.checked = time;
        self.schedule(key);
    }

    /// Updates the record of a key to `time`, and returns the values of the conditions.
    pub fn check(
        &mut self,
        alarm: &Alarm,
        key: &mut KeyChecks,
        record: &mut WindowRecord,
        layout: &Layout,
        time: i64,
        gaps: &Gaps,
    ) -> RecordConditions {
        let is_known =
            time >= key.complete_at && gaps.silence_deadline(time.saturating_sub(self.reach), self.reach) == Some(time);
        let mut is_empty = false;
        let mut update = |ranges: &[Value]| {
            for (column, value) in &self.plan.columns {
                let value = self.evaluator.eval(value, &CheckedRecord { record, layout, ranges, time });
                record.set(*column as usize, value, layout);
            }
        };
        match &mut self.calls {
            Some(calls) if is_known => {
                let trail = key.trail.get_or_insert_with(|| calls.empty_trail(NEVER));
                update(calls.pass_time(trail, time));
                is_empty = calls.departures(trail).any(|(_, departure)| departure.is_none());
            }
            Some(_) => {}
            None => update(&[]),
        }
        key.checked = time;
        self.schedule(key);
        let record = CheckedRecord { record, layout, ranges: &[], time };
        let mut truth = |condition: &Option<_>| match self.evaluator.eval(condition.as_ref()?, &record) {
            Value::Bool(is_true) => Some(is_true),
            _ => None,
        };
        let when = truth(&alarm.when);
        let clear = truth(&alarm.clear);
        self.evaluator.reset();
        // An empty range has no average, and so no reason for an alarm.
        let when = if is_empty { when.or(Some(false)) } else { when };
        let clears = if alarm.clear.is_some() { clear.unwrap_or(is_empty) } else { when == Some(false) };
        RecordConditions { when, clears }
    }

    pub fn saved<'k>(&self, key: &'k KeyChecks, is_decided: bool) -> SavedChecks<'k> {
        let KeyChecks { checked, complete_at, .. } = *key;
        let trail = key.trail.as_deref().map(Trail::saved);
        SavedChecks::Checked { is_decided, definition: self.plan.definition, checked, complete_at, trail }
    }

    /// Restores the checks of a key whose time is `now`. If the ranges are new, they are checked once they are complete.
    pub fn restore(&self, saved: SavedChecks, now: i64) -> Result<Box<KeyChecks>, SnapshotError> {
        match saved {
            SavedChecks::Checked { definition, checked, complete_at, trail, .. }
                if definition == self.plan.definition =>
            {
                let trail = self.calls.as_ref().zip(trail).map(|(calls, trail)| calls.restore(trail)).transpose()?;
                let mut key = self.key(checked, complete_at, trail);
                self.resume(&mut key);
                Ok(key)
            }
            _ => Ok(self.key(now, now.saturating_add(self.reach), None)),
        }
    }

    /// A rebuilt trail covers all that is retained, which is more than the shorter ranges did.
    fn resume(&self, key: &mut KeyChecks) {
        if let (Some(calls), Some(trail)) = (&self.calls, &mut key.trail) {
            calls.skip_departed(trail, key.checked);
        }
        self.schedule(key);
    }

    pub fn correct_clock(&self, key: &mut KeyChecks, step: ClockStep) {
        key.checked = step.corrected(key.checked);
        key.complete_at = step.corrected(key.complete_at);
        key.trail = self.calls.as_ref().zip(key.trail.take()).map(|(calls, trail)| calls.corrected(*trail, step));
        self.resume(key);
    }
}
