//! A stalled link and a frozen worker advance no time.

use crate::live::directory::{Directory, stop, wait_for_data};
use rarog_testkit::relay::Relay;
use rarog_testkit::{Broker, Process, Publisher};
use serde_json::json;
use std::time::Duration;

/// Longer than the idle timeout and the deadline together.
const STALL: Duration = Duration::from_secs(9);

/// Lets the payment of order 1, and order 2, wait while `stall` calls its argument.
fn only_the_unpaid_order_is_reported(time_field: &str, stall: fn(&Relay, &Process, &mut dyn FnMut())) {
    let broker = Broker::start();
    let relay = Relay::to(&broker.uri());
    let program = format!(
        r#"connector shop = mqtt(host: "127.0.0.1", port: {})
           event Step: id: int, kind: str
           stream Steps = Step .from(shop, topic: "steps") .watermark(idle: 1s)
           stream First = Steps .limit(1) .emit(first: id)
           stream Unpaid = Steps where kind == "order" -> not Steps .within(6s) .partition_by(id) .emit(unpaid: id)"#,
        relay.port()
    );
    let directory = Directory::new();
    let process = directory.connect(&program, "");
    let mut publisher = Publisher::connect(&broker.uri(), "shop");
    let mut publish = |id: u32, kind: &str, second: u32| {
        publisher.publish("steps", 1, json!({"id": id, "kind": kind, time_field: 1_700_000_000 + second}).to_string());
    };
    publish(1, "order", 0);
    wait_for_data(&process, 1);
    stall(&relay, &process, &mut || {
        publish(1, "payment", 5);
        publish(2, "order", 5);
        std::thread::sleep(STALL);
    });
    assert_eq!(wait_for_data(&process, 2), [json!({"first": 1}), json!({"unpaid": 2})]);
    let summary = stop(process);
    assert!(summary.contains("in 3, out 2, late 0"), "{summary}");
}

fn stall_link(relay: &Relay, _: &Process, meanwhile: &mut dyn FnMut()) {
    let _stalled = relay.stall();
    meanwhile();
}

fn freeze_worker(_: &Relay, process: &Process, meanwhile: &mut dyn FnMut()) {
    process.signal("STOP");
    meanwhile();
    process.signal("CONT");
}

#[needs(Mosquitto)]
#[test]
fn stalled_link_raises_no_false_absence() {
    only_the_unpaid_order_is_reported("ts", stall_link);
}

#[needs(Mosquitto)]
#[test]
fn stalled_link_without_timestamps_raises_no_false_absence() {
    only_the_unpaid_order_is_reported("unread", stall_link);
}

#[needs(Mosquitto)]
#[test]
fn frozen_worker_raises_no_false_absence() {
    only_the_unpaid_order_is_reported("ts", freeze_worker);
}

#[needs(Mosquitto)]
#[test]
fn frozen_worker_without_timestamps_raises_no_false_absence() {
    only_the_unpaid_order_is_reported("unread", freeze_worker);
}
