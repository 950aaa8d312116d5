//! Simulated sensors whose temperatures oscillate with different periods. One has a loose contact, so that the demo
//! produces dead letters.

use rarog_connectors::message::{Output, SendOptions};
use rarog_connectors::mqtt::{MqttConfig, MqttSink, SinkConfig};
use std::f64::consts::TAU;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How many sensors there are.
const SENSORS: u64 = 20;
/// Interval between batches of published readings.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(1);
/// The oscillation period of sensor 0. The others have longer periods.
const SWING_SECONDS: f64 = 12.0;
/// The faulty sensor, the time of its first invalid reading, and the interval between later ones.
const LOOSE: u64 = 13;
const FIRST_FAULT: Duration = Duration::from_millis(700);
const BETWEEN_FAULTS: Duration = Duration::from_secs(20);
/// Timeout for the final flush.
const FLUSH: Duration = Duration::from_secs(5);

/// Publishes readings until `stop` is set, and counts them in `published`.
pub fn publish(
    mqtt: MqttConfig,
    topic: &str,
    rate: u64,
    stop: &AtomicBool,
    published: &AtomicU64,
) -> Result<(), String> {
    let sink = MqttSink::start(SinkConfig::new(mqtt), |_| {}, None).map_err(|error| error.to_string())?;
    let topic: Arc<str> = topic.into();
    let began = Instant::now();
    let mut seq = 0;
    let mut next_fault = FIRST_FAULT;
    while !stop.load(Ordering::Acquire) {
        let elapsed = began.elapsed();
        let due = (elapsed.as_secs_f64() * rate as f64) as u64;
        while seq < due && !stop.load(Ordering::Acquire) {
            let has_value = seq % SENSORS != LOOSE || elapsed < next_fault;
            next_fault = if has_value { next_fault } else { elapsed + BETWEEN_FAULTS };
            let output = Output {
                topic: topic.clone(),
                payload: reading(seq, elapsed, has_value).into(),
                rarog_id: "".into(),
                options: SendOptions::default(),
                tag: seq,
                metadata: None,
            };
            sink.send(&output).map_err(|error| error.to_string())?;
            seq += 1;
            published.store(seq, Ordering::Release);
        }
        thread::sleep(PUBLISH_INTERVAL);
    }
    sink.flush(FLUSH);
    Ok(())
}

/// Generates a reading from the sensor's sine wave plus noise.
fn reading(seq: u64, elapsed: Duration, has_value: bool) -> String {
    let sensor = seq % SENSORS;
    let period = SWING_SECONDS + sensor as f64;
    let swing = (elapsed.as_secs_f64() / period * TAU + sensor as f64).sin();
    let noise = seq.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 59;
    let tenths = 480.0 + 300.0 * swing + noise as f64;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    let temperature = if has_value { format!("{:.1}", tenths / 10.0) } else { r#""no contact""#.into() };
    format!(
        r#"{{"event_type":"SensorReading","sensor_id":"s{sensor}","temperature":{temperature},"seq":{seq},"ts":{now}}}"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temperatures_straddle_threshold() {
        let temperatures = (0..2000).map(|seq| {
            let reading = reading(seq, Duration::from_millis(seq * 10), true);
            let reading: serde_json::Value = serde_json::from_str(&reading).expect("a reading is JSON");
            reading["temperature"].as_f64().expect("a number")
        });
        let temperatures: Vec<f64> = temperatures.collect();
        let hot = temperatures.iter().filter(|degrees| **degrees > 50.0).count();
        assert!((500..1500).contains(&hot), "{hot} of 2000");
        assert!(temperatures.iter().any(|degrees| *degrees > 75.0));
    }
}
