//! Live runs that receive only invalid messages.

use crate::live::run::{TIMEOUT, run, stop};
use rarog_testkit::{Broker, Publisher, program};

#[needs(Mosquitto)]
#[test]
fn only_invalid_input_exits_with_code_1() {
    let broker = Broker::start();
    let text = program::seed("broker", broker.port(), "in", "out");
    let publish = |payload: &str| {
        let mut publisher = Publisher::connect(&broker.uri(), "load");
        publisher.publish("in", 1, payload);
        publisher.finish();
    };
    let mut process = run(&broker, "unusable", &text, &[]);
    publish(r#"{"event_type":"SensorReading","temperature":"hot"}"#);
    process.wait_for_stderr("dead letter bad_field", TIMEOUT);
    let stderr = stop(process, 1);
    assert!(
        stderr.contains("cannot use the event received: temperature") && stderr.contains("sensor_id: str"),
        "{stderr}"
    );
    // A run that received nothing has not failed.
    stop(run(&broker, "unusable", &text, &[]), 0);
}
