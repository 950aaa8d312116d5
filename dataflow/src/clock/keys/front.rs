//! The time up to which all keys of an operator have fired, for readers that combine keys.
//!
//! Keys are classed by the whole hours by which their clocks are behind the wall clock. A reader waits for those that are less
//! than an hour behind. If there are none, it waits for the first class that has keys, and for the next.
//!
//! Invariant: the fronts of all peers add up to that of a single one.

use super::key_clock::MINUTE;
use super::side_inputs::{SideInput, side_inputs};
use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::clock::{ClockContext, Watermark};
use crate::column::from_values;
use crate::state::time::{FOREVER, NEVER};
use rarog_plan::value::Value;
use std::collections::BTreeMap;

pub const HOUR: i64 = 60 * MINUTE;
/// The class of a time that always counts.
const LIMIT: i64 = i64::MAX;

/// The lowest time of each class.
#[derive(Default)]
pub struct Front(BTreeMap<i64, i64>);

/// The key that holds a front back the most.
#[derive(Clone, Copy, Debug)]
pub struct SlowestKey {
    pub hash: u64,
    /// How far its clock is behind the wall clock, in ns.
    pub lag: i64,
}

impl SlowestKey {
    /// The lowest rank is waited for.
    pub fn rank(self) -> (i64, i64) {
        (self.lag.max(0) / HOUR, self.lag.saturating_neg())
    }
}

impl Front {
    /// Returns a front that does not pass this time.
    pub fn up_to(limit: i64) -> Front {
        Front([(LIMIT, limit)].into())
    }

    /// Adds a key whose clock is `lag` behind the wall clock, and that has fired up to `time`.
    pub fn add(&mut self, lag: i64, time: i64) {
        self.add_class(lag.max(0) / HOUR, time);
    }

    fn add_class(&mut self, class: i64, time: i64) {
        let lowest = self.0.entry(class).or_insert(time);
        *lowest = time.min(*lowest);
    }

    fn awaited(&self) -> impl Iterator<Item = (i64, i64)> {
        let first = self.0.keys().next().copied().unwrap_or(LIMIT);
        let last = if first == 0 { 0 } else { first.saturating_add(1) };
        self.0.iter().map(|(class, time)| (*class, *time)).filter(move |(class, _)| *class <= last || *class == LIMIT)
    }

    pub fn time(&self) -> i64 {
        self.awaited().map(|(_, time)| time).min().unwrap_or(FOREVER)
    }

    /// Its rows precede all others of their chunk.
    pub fn to_rows(&self) -> Rows {
        let (classes, times): (Vec<_>, Vec<_>) =
            self.awaited().map(|(class, time)| (Value::Int(class), Value::Int(time))).unzip();
        let count = classes.len();
        let columns = vec![from_values(classes), from_values(times)];
        Rows::new(vec![phase::TIMER; count], vec![NEVER; count], EventTypes::One("".into()), columns)
    }

    pub fn of_rows(rows: &Rows) -> Front {
        let mut front = Front::default();
        for row in 0..rows.len() {
            if let (Value::Int(class), Value::Int(time)) = (rows.columns[0].get(row), rows.columns[1].get(row)) {
                front.add_class(class, time);
            }
        }
        front
    }
}

/// The fronts that an operator with a single watermark waits for.
pub struct AwaitedFronts {
    /// The latest time of each side input.
    times: Vec<i64>,
    /// For how long keys may report for the first time before the watermark begins, in ns.
    idle: i64,
    /// The wall-clock time of the first record.
    first_record: Option<i64>,
}

impl AwaitedFronts {
    pub fn new(context: &ClockContext<'_>) -> AwaitedFronts {
        let inputs = side_inputs(context.plan, context.node, context.mode);
        let idle = |input: &SideInput| match input {
            SideInput::Front(node) => context.plan.key_clock(*node).map(|(_, operator)| operator.idle),
            SideInput::Ticks(_) | SideInput::AllTicks(_) => None,
        };
        let idle = inputs.iter().filter_map(idle).max().unwrap_or(0);
        AwaitedFronts { times: vec![NEVER; inputs.len()], idle, first_record: None }
    }

    /// Takes the rows of the side inputs, and returns the lowest front.
    pub fn follow(&mut self, chunk: &Chunk, ports: &[Option<Rows>], watermark: &Watermark) -> i64 {
        if self.times.is_empty() {
            return FOREVER;
        }
        if self.first_record.is_none() && watermark.highest_clock(chunk) != NEVER {
            self.first_record = chunk.now;
        }
        let has_waited = |first: i64| chunk.now >= Some(first.saturating_add(self.idle));
        let has_begun = watermark.now() != NEVER || self.first_record.is_some_and(has_waited);
        for (port, time) in self.times.iter_mut().enumerate() {
            let sent = if has_begun { ports.get(port).and_then(Option::as_ref) } else { None };
            *time = sent.map(|rows| Front::of_rows(rows).time()).or(chunk.advanced_to()).unwrap_or(*time);
        }
        self.times.iter().copied().min().unwrap_or(FOREVER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Random;

    #[test]
    fn peers_add_up_to_one() {
        for seed in 0..500 {
            let random = &mut Random::scrambled(seed);
            let mut whole = Front::up_to(900);
            let mut peers = [Front::up_to(900), Front::up_to(900), Front::up_to(900)];
            for _ in 0..random.below(6) {
                let lag = random.within(-1..=8) * HOUR / 2;
                let time = random.within(0..=1000);
                whole.add(lag, time);
                peers[random.below(3)].add(lag, time);
            }
            let rows = Rows::in_order(peers.iter().map(Front::to_rows).collect()).expect("each has a limit");
            assert_eq!(Front::of_rows(&rows).time(), whole.time(), "seed {seed}");
        }
    }
}
