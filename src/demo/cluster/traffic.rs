//! Publishes numbered readings to the cluster and collects its outputs.

use super::account::{DeliveryAccount, is_hot, pipeline};
use parking_lot::{Mutex, MutexGuard};
use rarog_connectors::message::{Output, SendOptions};
use rarog_connectors::mqtt::{Address, MqttConfig, MqttSink, MqttSource, SinkConfig, SourceConfig};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const BROKER_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between batches of published readings.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum messages per receive call.
const BATCH_SIZE: usize = 1024;
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(50);

/// The connected generator and collector.
pub struct Traffic {
    generator: MqttSink,
    collector: MqttSource,
    began: Instant,
    account: Mutex<DeliveryAccount>,
}

impl Traffic {
    /// Connects to the broker on `port`.
    pub fn connect(port: u16) -> Result<Traffic, String> {
        let mqtt = |client: &str| MqttConfig::new(Address::new("127.0.0.1", port), format!("demo-{client}"));
        let open = || {
            let collector = SourceConfig::new(mqtt("collector"), ["e2e/output".to_owned()]);
            let collector = MqttSource::start(collector, || {}, None)?;
            let generator = MqttSink::start(SinkConfig::new(mqtt("generator")), |_| {}, None)?;
            collector.wait_connected(BROKER_TIMEOUT)?;
            generator.wait_connected(BROKER_TIMEOUT)?;
            Ok((generator, collector))
        };
        let (generator, collector) = open().map_err(|error: rarog_connectors::mqtt::MqttError| error.to_string())?;
        Ok(Traffic { generator, collector, began: Instant::now(), account: Mutex::default() })
    }

    /// Locks the delivery counts.
    pub fn account(&self) -> MutexGuard<'_, DeliveryAccount> {
        self.account.lock()
    }

    /// Time since the traffic started.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Publishes `rate` readings per second until `stop` is set, then waits for all confirmations.
    pub fn generate(&self, rate: u64, stop: &AtomicBool) -> Result<(), String> {
        let mut sent = 0;
        while !stop.load(Ordering::Acquire) {
            while (sent as f64) < self.elapsed().as_secs_f64() * rate as f64 {
                let number = self.account().publish(self.elapsed());
                self.generator.send(&reading(number)).map_err(|error| error.to_string())?;
                sent = number + 1;
            }
            thread::sleep(PUBLISH_INTERVAL);
        }
        if self.generator.flush(BROKER_TIMEOUT) {
            Ok(())
        } else {
            Err("the broker does not confirm what was published".into())
        }
    }

    /// Receives and counts outputs until `stop` is set.
    pub fn collect(&self, stop: &AtomicBool) -> Result<(), String> {
        while !stop.load(Ordering::Acquire) {
            let messages = self.collector.receive(BATCH_SIZE, RECEIVE_TIMEOUT).map_err(|error| error.to_string())?;
            let at = self.elapsed();
            let mut account = self.account();
            for message in &messages {
                account.arrive(number(&message.payload), at);
            }
            drop(account);
            self.collector.acknowledge(messages.iter().map(|message| message.receipt));
        }
        Ok(())
    }
}

fn reading(number: u64) -> Output {
    let celsius = if is_hot(number) { 60 } else { 40 };
    let payload = format!(
        r#"{{"event_type":"SensorReading","sensor_id":"s{}","temperature":{celsius},"seq":{number}}}"#,
        number % 100
    );
    Output {
        topic: format!("e2e/input/{}", pipeline(number) + 1).into(),
        payload: payload.into(),
        rarog_id: "".into(),
        options: SendOptions::default(),
        tag: number,
        metadata: None,
    }
}

fn number(payload: &[u8]) -> Option<u64> {
    serde_json::from_slice::<Value>(payload).ok()?["seq"].as_u64()
}
