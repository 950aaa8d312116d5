//! Derives rates from the counters of one placement.
//!
//! Counters arrive late and at irregular intervals, so rates use the reporting worker's clock. Invariant: no rate spans
//! two placements.

use rarog_api::types::Activity;
use rarog_api::wire::PipelineMetrics;
use std::collections::VecDeque;

/// The period over which rates are averaged, given enough readings. Windows emit their results in bursts.
const SPAN_MS: u64 = 3_900;

/// The age at which the latest reading becomes stale. Extended if readings arrive less often.
const STALE_MS: u64 = 3_500;

/// The recent readings of a placement.
#[derive(Debug, Default)]
pub(super) struct CounterWindow {
    readings: VecDeque<CounterReading>,
    /// When the latest reading arrived, Unix time.
    received_ms: u64,
}

#[derive(Debug)]
struct CounterReading {
    at_ms: u64,
    events_in: u64,
    events_out: u64,
    busy_us: u64,
    lag_ms: Option<i64>,
    quiet_ms: Option<u64>,
    tolerance_ms: Option<u64>,
    /// Received and sent, by connector.
    messages: Vec<[u64; 2]>,
}

impl CounterWindow {
    /// Records the latest metrics, ignoring duplicates.
    pub fn record(&mut self, metrics: &PipelineMetrics, now_ms: u64) {
        // The metrics of a pipeline that is not open have no time.
        let at_ms = if metrics.load.at_ms == 0 { now_ms } else { metrics.load.at_ms };
        if let Some(last) = self.readings.back() {
            if last.at_ms == at_ms {
                return;
            }
            let went_back = at_ms < last.at_ms || metrics.events_in < last.events_in;
            if went_back || last.messages.len() != metrics.all_connectors().count() {
                self.readings.clear();
            }
        }
        self.received_ms = now_ms;
        self.readings.push_back(CounterReading {
            at_ms,
            events_in: metrics.events_in,
            events_out: metrics.events_out,
            busy_us: metrics.load.busy_us,
            lag_ms: metrics.load.lag_ms,
            quiet_ms: metrics.load.quiet_ms,
            tolerance_ms: metrics.load.tolerance_ms,
            messages: metrics.all_connectors().map(|of| [of.messages_received, of.messages_sent]).collect(),
        });
        while self.readings.get(1).is_some_and(|second| at_ms - second.at_ms >= SPAN_MS) {
            self.readings.pop_front();
        }
    }

    /// Returns a counter's rate per second, or `None` if there are fewer than two readings or the latest is stale.
    fn rate(&self, now_ms: u64, counter: impl Fn(&CounterReading) -> u64) -> Option<f64> {
        let first = self.readings.front()?;
        let last = self.readings.back()?;
        let interval_ms = last.at_ms - self.readings.iter().nth_back(1)?.at_ms;
        let is_known = now_ms.saturating_sub(self.received_ms) < STALE_MS.max(interval_ms.saturating_mul(2));
        is_known.then(|| counter(last).saturating_sub(counter(first)) as f64 * 1e3 / (last.at_ms - first.at_ms) as f64)
    }

    pub fn activity(&self, now_ms: u64) -> Option<Activity> {
        Some(Activity {
            events_in_per_second: self.rate(now_ms, |it| it.events_in)?,
            events_out_per_second: self.rate(now_ms, |it| it.events_out)?,
            cpu: self.rate(now_ms, |it| it.busy_us)? / 1e6,
            lag_ms: self.readings.back()?.lag_ms,
            quiet_ms: self.readings.back()?.quiet_ms,
            tolerance_ms: self.readings.back()?.tolerance_ms,
        })
    }

    /// Returns the messages per second received and sent by the connector at this index in the metrics.
    pub fn messages(&self, connector: usize, now_ms: u64) -> [f64; 2] {
        let count =
            |reading: &CounterReading, direction: usize| reading.messages.get(connector).map_or(0, |of| of[direction]);
        [0, 1].map(|direction| self.rate(now_ms, |reading| count(reading, direction)).unwrap_or(0.0))
    }
}
