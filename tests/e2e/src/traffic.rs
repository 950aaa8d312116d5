//! Publishes numbered readings to the cluster and collects its outputs.
//!
//! The generator and the collector each use one QoS 1 connection of the tests' C client. The collector has a persistent
//! session and is never cleared.

use crate::ledger::{Ledger, Output, Reading};
use rarog_testkit::program::{is_hot, reading};
use rarog_testkit::{Observer, Publisher, judge};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Readings per second during a fault.
const RATE: f64 = 100.0;

pub struct Traffic {
    publisher: Publisher,
    observer: Observer,
    readings: Vec<Reading>,
    ends: BTreeMap<usize, Instant>,
    broker_kills: Vec<Instant>,
    phase: usize,
}

/// Stops a background thread on drop, including during a panic.
pub struct StopGuard<'a>(pub &'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Traffic {
    /// Connects the generator and the collector to a broker.
    pub fn connect(uri: &str) -> Traffic {
        let observer = Observer::subscribe(uri, "e2e-collector", "e2e/output", 1);
        let publisher = Publisher::connect(uri, "e2e-generator");
        Traffic { publisher, observer, readings: Vec::new(), ends: BTreeMap::new(), broker_kills: Vec::new(), phase: 0 }
    }

    /// Attributes subsequent readings to `phase`.
    pub fn begin(&mut self, phase: usize) {
        self.phase = phase;
    }

    /// Publishes readings round-robin to `inputs` as fast as the broker accepts them, and waits for its confirmations.
    pub fn burst(&mut self, count: usize, inputs: &[usize]) {
        for _ in 0..count {
            self.publish_one(inputs);
        }
        self.publisher.finish();
    }

    /// Publishes readings to `inputs` at a steady rate while `act` runs.
    pub fn during<T>(&mut self, inputs: &[usize], act: impl FnOnce() -> T) -> T {
        let done = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| self.pace(inputs, &done));
            let _ending = StopGuard(&done);
            act()
        })
    }

    fn pace(&mut self, inputs: &[usize], done: &AtomicBool) {
        let began = Instant::now();
        for sent in 1.. {
            if done.load(Ordering::Acquire) {
                break;
            }
            self.publish_one(inputs);
            let due = began + Duration::from_secs_f64(f64::from(sent) / RATE);
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        self.publisher.finish();
    }

    fn publish_one(&mut self, inputs: &[usize]) {
        let number = self.readings.len() as u64;
        let input = inputs[number as usize % inputs.len()];
        self.readings.push(Reading { phase: self.phase, input, hot: is_hot(number), at: Instant::now() });
        self.publisher.publish(&format!("e2e/input/{input}"), 1, reading(number));
    }

    /// Records that the broker is about to be killed.
    pub fn broker_is_killed(&mut self) {
        self.broker_kills.push(Instant::now());
    }

    /// Ends the phase once all outputs have arrived and `quiet` has passed without another, or after `limit`.
    pub fn end(&mut self, quiet: Duration, limit: Duration) {
        let expected = self.readings.iter().filter(|reading| reading.hot).count();
        let mut distinct = judge::Distinct::default();
        let began = Instant::now();
        if self.observer.wait_until(limit, |seen| distinct.count(seen) >= expected) {
            let mut count = self.observer.count();
            let mut since = Instant::now();
            while since.elapsed() < quiet && began.elapsed() < limit {
                let left = quiet.saturating_sub(since.elapsed());
                if self.observer.wait_until(left, |seen| seen.len() > count) {
                    (count, since) = (self.observer.count(), Instant::now());
                }
            }
        }
        self.ends.insert(self.phase, Instant::now());
    }

    /// Returns a snapshot of the ledger.
    pub fn ledger(&self) -> Ledger {
        let output = |seen: &rarog_testkit::Seen| Output {
            number: judge::seq(seen),
            id: seen.id.clone().unwrap_or_default(),
            at: seen.at,
        };
        Ledger {
            readings: self.readings.clone(),
            republished: self.publisher.republished().iter().filter_map(|payload| number(payload)).collect(),
            outputs: self.observer.seen().iter().map(output).collect(),
            ends: self.ends.clone(),
            broker_kills: self.broker_kills.clone(),
        }
    }
}

/// Parses a reading's sequence number.
fn number(payload: &[u8]) -> Option<u64> {
    serde_json::from_slice::<serde_json::Value>(payload).ok()?["seq"].as_u64()
}
