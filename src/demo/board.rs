//! The demo's consumer: subscribes to the pipelines' outputs, prints alerts as they arrive, and reports throughput and
//! latency once per second.

use crate::stdout;
use rarog_connectors::message::Message;
use rarog_connectors::mqtt::{MqttConfig, MqttSource, SourceConfig};
use rarog_lang::value::time::parse_rfc3339;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Where filtered readings go.
pub const OUTPUT: &str = "e2e/output";
/// Where alerts go.
pub const ALERTS: &str = "demo/alerts";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The UI's address is repeated after this many reports.
const REPORTS_PER_REMINDER: u64 = 5;
/// Maximum messages per receive call.
const BATCH_SIZE: usize = 4096;
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum latency samples per report.
const SAMPLES: usize = 100_000;

/// Counts of received messages.
#[derive(Default)]
pub struct BoardCounts {
    /// Filtered readings.
    pub outputs: u64,
    pub alerts: u64,
}

/// A subscription to both topics.
pub struct Board {
    source: MqttSource,
    /// The line with the UI's address, repeated because alerts scroll it off the screen.
    invitation: String,
}

impl Board {
    /// Connects and subscribes to both topics.
    pub fn open(mqtt: MqttConfig, timeout: Duration, invitation: String) -> Result<Board, String> {
        let topics = [OUTPUT, ALERTS].map(String::from);
        let source =
            MqttSource::start(SourceConfig::new(mqtt, topics), || {}, None).map_err(|error| error.to_string())?;
        source.wait_connected(timeout).map_err(|error| error.to_string())?;
        Ok(Board { source, invitation })
    }

    /// Prints alerts and rates until `stop` is set and no messages remain.
    pub fn show(&self, published: &AtomicU64, stop: &AtomicBool) -> Result<BoardCounts, String> {
        let mut seen = BoardCounts::default();
        let mut interval = RateInterval::default();
        let mut next = Instant::now() + REPORT_INTERVAL;
        let mut reports = 0_u64;
        loop {
            let stopping = stop.load(Ordering::Acquire);
            let messages = self.source.receive(BATCH_SIZE, RECEIVE_TIMEOUT).map_err(|error| error.to_string())?;
            for message in &messages {
                self.handle(message, &mut seen, &mut interval);
            }
            self.source.acknowledge(messages.iter().map(|message| message.receipt));
            if Instant::now() >= next {
                (next, reports) = (next + REPORT_INTERVAL, reports + 1);
                if reports.is_multiple_of(REPORTS_PER_REMINDER) {
                    say_line!("{}", self.invitation);
                }
                say_line!("{}", interval.line(published.load(Ordering::Acquire), &seen));
            }
            if stopping && messages.is_empty() {
                return Ok(seen);
            }
        }
    }

    fn handle(&self, message: &Message, seen: &mut BoardCounts, interval: &mut RateInterval) {
        let Ok(record) = serde_json::from_slice::<Value>(&message.payload) else { return };
        if &*message.topic == ALERTS {
            seen.alerts += 1;
            stdout::print(&format!("{}\n", alert(&record)));
            return;
        }
        seen.outputs += 1;
        let sent = record["ts"].as_str().and_then(|text| parse_rfc3339(text.as_bytes()));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as i64);
        if let Some(sent) = sent.filter(|_| interval.latencies.len() < SAMPLES) {
            interval.latencies.push(now.saturating_sub(sent) / 1_000_000);
        }
    }
}

fn alert(record: &Value) -> String {
    let text = |name: &str| record[name].as_str().unwrap_or("?").to_string();
    format!(
        "{}  ALERT {} is hot: mean {}, peak {} over {} readings",
        text("timestamp"),
        text("sensor"),
        record["mean"],
        record["peak"],
        record["readings"]
    )
}

/// Statistics since the last report.
#[derive(Default)]
struct RateInterval {
    /// Readings, outputs and alerts as of the last line.
    before: [u64; 3],
    /// In ms.
    latencies: Vec<i64>,
}

impl RateInterval {
    fn line(&mut self, published: u64, seen: &BoardCounts) -> String {
        let now = [published, seen.outputs, seen.alerts];
        let [readings, outputs, alerts] = [0, 1, 2].map(|index: usize| now[index].saturating_sub(self.before[index]));
        self.before = now;
        self.latencies.sort_unstable();
        let at = |share: usize| self.latencies.get(self.latencies.len() * share / 100).copied().unwrap_or_default();
        let half = at(50);
        let most = at(99);
        self.latencies.clear();
        format!(
            "{readings} readings/s in, {outputs}/s above 50 degrees out, {alerts} alerts/s; in to out p50 {half} ms, p99 {most} ms"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_covers_only_last_interval() {
        let mut interval = RateInterval { before: [10, 5, 1], latencies: (0..100).rev().collect() };
        let line = interval.line(110, &BoardCounts { outputs: 45, alerts: 1 });
        assert_eq!(line, "100 readings/s in, 40/s above 50 degrees out, 0 alerts/s; in to out p50 50 ms, p99 99 ms");
        assert!(interval.line(110, &BoardCounts { outputs: 45, alerts: 1 }).starts_with("0 readings/s in, 0/s"));
    }
}
