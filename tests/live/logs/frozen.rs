//! After a broker was frozen, the first sender that returns makes no other one late.

use super::T0;
use crate::live::directory::{Directory, TIMEOUT, stop, wait_for_data};
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::process::signal;
use rarog_testkit::{Broker, Publisher};
use serde_json::{Value, json};
use std::time::Duration;

/// Long enough to be noticed.
const FREEZE: Duration = Duration::from_secs(9);

fn assert_senders_may_return_in_any_order(connector: &str, start: &str, pid: u32, mut publish: impl FnMut(Value)) {
    let program = format!(
        r#"connector shop = {connector}
event Step: id: int, kind: str
stream Steps = Step .from(shop, topic: "steps"{start})
stream Second = Steps .where(id == 2) .emit(second: id)
stream Unpaid = Steps where kind == "order" -> not Steps .within(6s) .partition_by(id) .emit(unpaid: id)
stream Counts = Steps .window(10s) .aggregate(n: count()) .emit(n)"#
    );
    let step = |id: u32, kind: &str, second: u64| json!({"id": id, "kind": kind, "ts": T0 + second * 1_000});
    let directory = Directory::new();
    let mut process = directory.connect(&program, "");
    publish(step(1, "order", 0));
    publish(step(2, "order", 1));
    wait_for_data(&process, 1);
    signal(pid, "STOP");
    std::thread::sleep(FREEZE);
    signal(pid, "CONT");
    publish(step(3, "other", 11));
    process.wait_for_stderr("reachable again", TIMEOUT);
    publish(step(1, "payment", 5));
    // Beyond the tolerance that the payment has earned.
    publish(step(3, "other", 30));
    let results = wait_for_data(&process, 3);
    assert_eq!(results[..3], [json!({"second": 2}), json!({"unpaid": 2}), json!({"n": 3})]);
    let summary = stop(process);
    assert!(summary.contains("late 0"), "{summary}");
}

#[needs(Mosquitto)]
#[test]
fn senders_may_return_to_mqtt_in_any_order() {
    let broker = Broker::start();
    let mut publisher = Publisher::connect(&broker.uri(), "shop");
    let connector = format!(r#"mqtt(host: "127.0.0.1", port: {})"#, broker.port());
    assert_senders_may_return_in_any_order(&connector, "", broker.pid(), |value| {
        publisher.publish("steps", 1, value.to_string());
    });
}

#[cfg(feature = "kafka")]
#[needs(Kafka)]
#[test]
fn senders_may_return_to_kafka_in_any_order() {
    let kafka = LogServer::own_kafka();
    kafka.call("create", json!(["steps", 1, {}]));
    let connector = format!("kafka(brokers: {:?})", kafka.address);
    assert_senders_may_return_in_any_order(
        &connector,
        r#", start: "earliest""#,
        kafka.pid().expect("it runs"),
        |value| {
            kafka.call("produce", json!(["steps", [{"partition": 0, "value": value}], null]));
        },
    );
}

#[needs(Nats)]
#[test]
fn senders_may_return_to_jetstream_in_any_order() {
    let nats = LogServer::nats("");
    nats.call("api", json!(["STREAM.CREATE.steps", {"name": "steps"}]));
    let connector = format!("nats(url: {:?}, jetstream: true)", nats.address);
    assert_senders_may_return_in_any_order(
        &connector,
        r#", start: "earliest""#,
        nats.pid().expect("it runs"),
        |value| {
            nats.call("publish", json!([[{"subject": "steps", "value": value}], true]));
        },
    );
}
