//! The summary of `time_avg`, `time_in` and `integral`.
//!
//! ```text
//!  carried   start     change       change    now
//!     ●────────┼─────────●────────────●────────┤
//!              └ carried ┴─── area ───┴─ last ─┘
//! ```
//! Only the area between changes is kept. The two ends move with each record.

use super::exact_sum::{Addend, ExactSum};
use super::summary::Covered;
use crate::operators::aggregate::held::{level, time_weighted};
use crate::state::heap_size::heap_size;
use rarog_plan::plan::TrailingRange;
use rarog_plan::value::Value;
use std::collections::VecDeque;
use std::ops::Range;

/// 2^-64, so that no product of a float and a duration overflows.
const SCALE: f64 = 1.0 / (1_u128 << 64) as f64;

#[derive(Default)]
pub struct HeldValues {
    /// The positions of the covered records that replace the value in force.
    changes: VecDeque<u64>,
    /// The level of the last change that has left the range.
    carried: Option<f64>,
    /// The sum of each level times its ns, multiplied by [`SCALE`].
    area: ExactSum,
    /// The ns that have a level.
    length: u64,
}

heap_size!(HeldValues { changes, area });

/// A period with one value.
#[derive(Clone, Copy)]
struct HeldPeriod {
    level: Option<f64>,
    start: i64,
    end: i64,
}

impl Covered<'_> {
    fn held(&self, position: u64) -> Option<Value> {
        self.function.accumulator().held_value(&self.get(position))
    }

    /// Returns the period from a change to the record at `until`.
    fn period(&self, change: u64, until: u64) -> HeldPeriod {
        HeldPeriod {
            level: self.held(change).as_ref().and_then(level),
            start: self.time(change),
            end: self.time(until),
        }
    }
}

impl HeldValues {
    /// Adds a record if `sign` is 1, and removes it if `sign` is -1.
    pub fn update(&mut self, values: &Covered, position: u64, sign: i64) {
        let Some(held) = values.held(position) else { return };
        if sign > 0 {
            if let Some(&previous) = self.changes.back() {
                self.count(values.period(previous, position), sign);
            }
            self.changes.push_back(position);
        } else {
            self.changes.pop_front();
            self.carried = level(&held);
            if let Some(&next) = self.changes.front() {
                self.count(values.period(position, next), sign);
            }
        }
    }

    fn count(&mut self, period: HeldPeriod, sign: i64) {
        let Some(level) = period.level else { return };
        let length = period.end.abs_diff(period.start);
        self.area.add(Addend::of_float(level * (length as f64 * SCALE)), sign);
        self.length = if sign > 0 { self.length + length } else { self.length - length };
    }

    pub fn result(&mut self, values: &Covered, covered: Range<u64>) -> Value {
        let carried = values.carried_into.map(|range| HeldPeriod {
            level: self.carried,
            start: match range {
                TrailingRange::Duration(ns) => values.now.saturating_sub(ns),
                TrailingRange::Records(_) => values.time(covered.start),
            },
            end: self.changes.front().map_or(values.now, |change| values.time(*change)),
        });
        let last = self.changes.back().map(|change| HeldPeriod { end: values.now, ..values.period(*change, *change) });
        for period in carried.into_iter().chain(last) {
            self.count(period, 1);
        }
        let level = last.or(carried).and_then(|period| period.level);
        let result = time_weighted(values.function, self.length, level, |by| self.area.divided_by(by * SCALE));
        for period in carried.into_iter().chain(last) {
            self.count(period, -1);
        }
        result
    }
}
