//! Computes pipeline input rates from the counters that workers report.
//!
//! Time is an argument. Invariant: a rate covers at least [`SPAN_S`]. A counter that decreases belongs to a new
//! placement, and restarts the measurement.

use rarog_api::wire::PipelineMetrics;
use rarog_model::ids::{EpochNumber, PipelineKey};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum measurement interval.
const SPAN_S: u64 = 1;

/// The time after which an unreported pipeline is evicted.
const EXPIRY_S: u64 = 10;

/// The load of each pipeline, in records per second.
#[derive(Debug, Default)]
pub struct Rates {
    samples: BTreeMap<PipelineKey, Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    epoch: EpochNumber,
    events: u64,
    since: Instant,
    /// The start by the worker's clock, if reported. A counter may be sampled a second before it is received.
    counted_ms: u64,
    last_seen: Instant,
    per_second: f64,
}

impl Rates {
    /// Records the counters from a worker's report.
    pub fn record(&mut self, pipelines: &[PipelineMetrics], now: Instant) {
        for it in pipelines {
            let first = Sample {
                epoch: it.load.epoch,
                events: it.events_in,
                since: now,
                counted_ms: it.load.at_ms,
                last_seen: now,
                per_second: 0.0,
            };
            let sample = self.samples.entry(it.pipeline.clone()).or_insert(first);
            sample.last_seen = now;
            let counted = it.load.at_ms.checked_sub(sample.counted_ms).filter(|_| sample.counted_ms > 0);
            let span = counted.map_or(now.saturating_duration_since(sample.since), Duration::from_millis);
            let is_same_placement = it.load.epoch == sample.epoch;
            let Some(more) = it.events_in.checked_sub(sample.events).filter(|_| is_same_placement) else {
                *sample = first;
                continue;
            };
            if span >= Duration::from_secs(SPAN_S) {
                sample.per_second = more as f64 / span.as_secs_f64();
                (sample.events, sample.since, sample.counted_ms) = (it.events_in, now, it.load.at_ms);
            }
        }
    }

    /// Returns the records per second of all recently reported pipelines.
    pub fn per_second(&mut self, now: Instant) -> BTreeMap<PipelineKey, f64> {
        let memory = Duration::from_secs(EXPIRY_S);
        self.samples.retain(|_, sample| now.saturating_duration_since(sample.last_seen) < memory);
        let known = self.samples.iter().filter(|(_, sample)| sample.per_second > 0.0);
        known.map(|(pipeline, sample)| (pipeline.clone(), sample.per_second)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[test]
    fn rates_track_counters_and_reset_per_placement() {
        let key = PipelineKey::new(Uuid::nil(), "p", 0);
        let metrics = |events_in| [PipelineMetrics { events_in, ..PipelineMetrics::new(key.clone()) }];
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut rates = Rates::default();
        let mut rate = |events, ms| {
            rates.record(&metrics(events), at(ms));
            rates.per_second(at(ms)).get(&key).copied()
        };
        assert_eq!(rate(100, 0), None);
        assert_eq!(rate(500, 500), None, "too short a time");
        assert_eq!(rate(2100, 2000), Some(1000.0));
        assert_eq!(rate(2200, 2100), Some(1000.0));
        assert_eq!(rate(3, 2200), None, "another placement");
        assert_eq!(rate(13, 3200), Some(10.0));
        assert!(rates.per_second(at(14_000)).is_empty());
    }
}
