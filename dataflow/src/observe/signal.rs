//! Samples of the values that an alarm's condition compares. They are for people: no result depends on them, and no
//! checkpoint has them.
//!
//! Each thread keeps the recent samples of some keys. Once a key is listed, its samples go to the alarm list.

use crate::observe::alarms::AlarmChange;
use foldhash::HashMap;
use rarog_plan::plan::{NodeId, SIGNAL_OPERANDS};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The minimum number of samples that are kept from before a raise.
const SAMPLES_BEFORE: usize = 60;
/// A trace with more samples is thinned to the extremes of a quarter as many intervals.
const MAX_SAMPLES: usize = 240;
/// The number of keys without an alarm whose samples a thread keeps.
const TRACED_KEYS: usize = 2048;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SignalSample {
    pub time: i64,
    /// NaN for an operand without a value.
    pub values: [f64; SIGNAL_OPERANDS],
}

/// The samples of one key, in order of arrival.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SignalTrace(pub VecDeque<SignalSample>);

impl SignalTrace {
    /// `since` is the time of the key's raise. Before that, samples are kept for at least twice the alarm's `delay`.
    #[inline]
    pub fn push(&mut self, sample: SignalSample, since: Option<i64>, delay: i64) {
        if since.is_none_or(|since| sample.time <= since) {
            let is_old = |first: &SignalSample| first.time.abs_diff(sample.time) / 2 >= delay.unsigned_abs();
            while self.0.len() >= SAMPLES_BEFORE && self.0.front().is_some_and(is_old) {
                self.0.pop_front();
            }
        }
        if self.0.len() >= MAX_SAMPLES {
            self.thin();
        }
        self.0.push_back(sample);
    }

    /// Keeps the lowest and the highest value of the first operand in each interval, so that peaks remain.
    #[cold]
    fn thin(&mut self) {
        let samples = self.0.make_contiguous();
        samples.sort_by_key(|sample| sample.time);
        let first = samples[0].time;
        let width = samples[samples.len() - 1].time.abs_diff(first) / (MAX_SAMPLES as u64 / 4) + 1;
        let interval = |sample: &SignalSample| sample.time.abs_diff(first) / width;
        let mut kept = VecDeque::with_capacity(MAX_SAMPLES);
        for run in samples.chunk_by(|a, b| interval(a) == interval(b)) {
            let known = || (0..run.len()).filter(|index| !run[*index].values[0].is_nan());
            let order = |a: &usize, b: &usize| run[*a].values[0].total_cmp(&run[*b].values[0]);
            let lowest = known().min_by(order).unwrap_or(0);
            let highest = known().max_by(order).unwrap_or(0);
            kept.push_back(run[lowest.min(highest)]);
            if lowest != highest {
                kept.push_back(run[lowest.max(highest)]);
            }
        }
        self.0 = kept;
    }
}

/// What one batch adds to the signal of a listed key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SignalUpdate {
    pub trace: SignalTrace,
    /// The alarm's changes with their times, without reminders.
    pub marks: Vec<(AlarmChange, i64)>,
    /// The time of the key's last record with a value, and the last value of each column that the condition reads.
    pub current: Option<(i64, Vec<Value>)>,
    pub delay: i64,
}

/// The traces of the keys that are not listed, by operator and key hash.
#[derive(Debug, Default)]
pub(crate) struct RecentSignals {
    /// Each with whether it has had a sample since the last sweep.
    traces: HashMap<(NodeId, u64), (SignalTrace, bool)>,
    misses: usize,
}

impl RecentSignals {
    /// Returns `None` if there is no room for another key.
    #[inline]
    pub fn trace(&mut self, key: (NodeId, u64)) -> Option<&mut SignalTrace> {
        if self.traces.len() >= TRACED_KEYS && !self.traces.contains_key(&key) {
            self.misses += 1;
            if self.misses.is_multiple_of(64 * TRACED_KEYS) {
                self.traces.retain(|_, (_, is_used)| std::mem::take(is_used));
            }
            return None;
        }
        let (trace, is_used) = self.traces.entry(key).or_default();
        *is_used = true;
        Some(trace)
    }

    pub fn take(&mut self, key: (NodeId, u64)) -> SignalTrace {
        self.traces.remove(&key).unwrap_or_default().0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(times: std::ops::Range<i64>, since: Option<i64>, delay: i64) -> Vec<(i64, f64)> {
        let mut trace = SignalTrace::default();
        for time in times {
            let value = if time == 5_000 { 99.0 } else { (time % 7) as f64 };
            trace.push(SignalSample { time, values: [value; SIGNAL_OPERANDS] }, since, delay);
        }
        trace.0.iter().map(|sample| (sample.time, sample.values[0])).collect()
    }

    #[test]
    fn long_alarm_keeps_its_beginning_peak_and_end() {
        let samples = trace(0..100_000, Some(1_000), 0);
        assert!(samples.len() <= MAX_SAMPLES && samples.is_sorted_by_key(|(time, _)| *time));
        assert!((900..3_000).contains(&samples[0].0) && samples.contains(&(5_000, 99.0)), "{samples:?}");
        assert_eq!(samples.last().map(|(time, _)| *time), Some(99_999));
    }

    #[test]
    fn samples_before_a_raise_cover_its_delay() {
        assert_eq!(trace(0..10_000, None, 0).len(), SAMPLES_BEFORE);
        let first = trace(0..10_000, None, 1_000)[0].0;
        assert!((7_000..9_000).contains(&first), "{first}");
    }
}
