//! Seeded sensor readings for experiments and load tests.
//!
//! ```text
//! {"event_type":"SensorReading","sensor_id":"s12","temperature":63.4,"seq":7,"ts":1700000000007}
//! ```
//!
//! Invariant: a reading depends only on the configuration and its index, so the source can replay from any index.
//! Pacing affects timing, never content.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use crate::random::SplitMix64;

/// The event time of reading 0, in milliseconds since 1970.
const FIRST_TS_MS: u64 = 1_700_000_000_000;
/// The maximum number of readings per chunk.
const CHUNK_READINGS: u64 = 4096;
/// Readings that become due within this interval are batched into one chunk.
const BATCH_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, PartialEq)]
pub struct GeneratorConfig {
    /// Readings per second; 0 means unlimited.
    pub rate: f64,
    /// The total number of readings; `None` means unlimited.
    pub count: Option<u64>,
    /// The number of distinct sensors, at least 1.
    pub keys: u64,
    pub seed: u64,
    /// The event time between readings. If set and `rate` is 0, it also sets the pace.
    pub interval: Option<Duration>,
}

impl Default for GeneratorConfig {
    fn default() -> Self {
        Self { rate: 0.0, count: None, keys: 100, seed: 0, interval: None }
    }
}

/// A source of generated readings.
#[derive(Debug)]
pub struct Generator {
    config: GeneratorConfig,
    next: u64,
    /// The time and index at which pacing started.
    began: Option<(Instant, u64)>,
}

/// Readings, one JSON line each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readings {
    /// The index of the first reading.
    pub first: u64,
    pub bytes: Vec<u8>,
}

impl Generator {
    /// Creates a generator that starts at reading `first`.
    pub fn starting_at(config: GeneratorConfig, first: u64) -> Self {
        Self { config, next: first, began: None }
    }

    /// Returns the next readings, waiting until one is due, or `None` after the last.
    pub fn next_chunk(&mut self) -> Option<Readings> {
        let left = self.config.count.map_or(u64::MAX, |count| count.saturating_sub(self.next));
        if left == 0 {
            return None;
        }
        let wanted = match self.period() {
            None => CHUNK_READINGS,
            Some(period) => self.wait_until_due(period),
        };
        let count = wanted.min(left).min(CHUNK_READINGS);
        let mut bytes = Vec::with_capacity(count as usize * 100);
        for number in self.next..self.next + count {
            self.write_reading(number, &mut bytes);
        }
        let first = self.next;
        self.next += count;
        Some(Readings { first, bytes })
    }

    /// Wall-clock time between two readings, if they are paced.
    fn period(&self) -> Option<Duration> {
        if self.config.rate > 0.0 && self.config.rate.is_finite() {
            return Duration::try_from_secs_f64(1.0 / self.config.rate).ok();
        }
        self.config.interval.filter(|interval| !interval.is_zero())
    }

    /// Waits until the next reading is due, and returns the number of due readings (at least one).
    fn wait_until_due(&mut self, period: Duration) -> u64 {
        let (began, at) = *self.began.get_or_insert((Instant::now(), self.next));
        let period_nanos = period.as_nanos().max(1);
        let due_nanos = period_nanos.saturating_mul(u128::from(self.next - at));
        let due = Duration::from_nanos(u64::try_from(due_nanos).unwrap_or(u64::MAX));
        let ahead = due.saturating_sub(began.elapsed());
        if !ahead.is_zero() {
            thread::sleep(ahead.max(BATCH_INTERVAL.min(period * 64)));
        }
        let late = began.elapsed().saturating_sub(due);
        u64::try_from(late.as_nanos() / period_nanos).unwrap_or(u64::MAX).saturating_add(1)
    }

    fn write_reading(&self, number: u64, out: &mut Vec<u8>) {
        let mixed = self.config.seed ^ number.wrapping_mul(0xD6E8_FEB8_6659_FD93);
        let mut random = SplitMix64::new(mixed);
        let sensor = random.below(self.config.keys.max(1));
        let tenths = 200 + random.below(701);
        let step_ms = self.config.interval.map_or(1, |i| i.as_millis().max(1) as u64);
        let ts = FIRST_TS_MS.saturating_add(number.saturating_mul(step_ms));
        // Writing to memory does not fail.
        drop(writeln!(
            out,
            r#"{{"event_type":"SensorReading","sensor_id":"s{sensor}","temperature":{}.{},"seq":{number},"ts":{ts}}}"#,
            tenths / 10,
            tenths % 10,
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(config: &GeneratorConfig, first: u64) -> Vec<u8> {
        let mut generator = Generator::starting_at(config.clone(), first);
        std::iter::from_fn(|| generator.next_chunk()).flat_map(|readings| readings.bytes).collect()
    }

    #[test]
    fn readings_are_deterministic() {
        let config = GeneratorConfig { count: Some(10_000), seed: 5, ..Default::default() };
        let readings = all(&config, 0);
        assert_eq!(readings, all(&config, 0));
        assert!(readings.ends_with(&all(&config, 9_990)));
        assert_ne!(readings, all(&GeneratorConfig { seed: 6, ..config }, 0));
        assert_eq!(readings.iter().filter(|b| **b == b'\n').count(), 10_000);
        let first = readings.split(|b| *b == b'\n').next().expect("a line");
        let first = std::str::from_utf8(first).expect("text");
        assert!(first.starts_with(r#"{"event_type":"SensorReading","sensor_id":"s"#), "{first}");
        assert!(first.ends_with(r#","seq":0,"ts":1700000000000}"#), "{first}");
    }

    #[test]
    fn rate_is_enforced() {
        let config = GeneratorConfig { rate: 1000.0, count: Some(100), ..Default::default() };
        let began = Instant::now();
        assert_eq!(all(&config, 0).iter().filter(|b| **b == b'\n').count(), 100);
        assert!(began.elapsed() >= Duration::from_millis(90));
    }
}
