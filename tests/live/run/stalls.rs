//! A stalled link and a frozen worker advance no time.

use crate::live::directory::{Directory, stop, wait_for_data};
use crate::live::websocket::ScriptedServer;
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::relay::Relay;
use rarog_testkit::{Broker, Process, Publisher};
use serde_json::{Value, json};
use std::sync::mpsc;
use std::time::Duration;
use tokio_tungstenite::tungstenite;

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

fn start_orders(directory: &Directory, connector: &str, topic: &str) -> Process {
    let program = format!(
        r#"connector shop = {connector}
           event Step: id: int, kind: str
           stream Steps = Step .from(shop{topic}) .watermark(idle: 500ms)
           stream Seen = Steps .where(kind == "order") .emit(seen: id)
           stream Unpaid = Steps where kind == "order" -> not Steps .within(2s) .partition_by(id) .emit(unpaid: id)"#
    );
    directory.connect(&program, "")
}

/// The deadline of order 1 falls into the seconds before the stall is noticed.
fn deadline_waits_for_an_answer(process: &Process, relay: &Relay, time_field: &str, mut publish: impl FnMut(Value)) {
    let mut publish = |id: u32, kind: &str, second: u32| {
        publish(json!({"id": id, "kind": kind, time_field: 1_700_000_000 + second}));
    };
    // No absence fires before the first backlog has been read.
    publish(0, "order", 0);
    wait_for_data(process, 2);
    publish(1, "order", 10);
    wait_for_data(process, 3);
    stall_link(relay, process, &mut || {
        publish(1, "payment", 11);
        publish(2, "order", 11);
        std::thread::sleep(Duration::from_secs(4));
    });
    assert_eq!(wait_for_data(process, 5)[2..], [json!({"seen": 1}), json!({"seen": 2}), json!({"unpaid": 2})]);
}

#[needs(Mosquitto)]
#[test]
fn deadline_waits_for_mqtt_without_timestamps() {
    let broker = Broker::start();
    let relay = Relay::to(&broker.uri());
    let directory = Directory::new();
    let connector = format!(r#"mqtt(host: "127.0.0.1", port: {})"#, relay.port());
    let process = start_orders(&directory, &connector, r#", topic: "steps""#);
    let mut publisher = Publisher::connect(&broker.uri(), "shop");
    deadline_waits_for_an_answer(&process, &relay, "unread", |step| publisher.publish("steps", 1, step.to_string()));
}

#[needs(Nats)]
#[test]
fn deadline_waits_for_core_nats() {
    let nats = LogServer::nats("");
    let relay = Relay::to(&nats.address);
    let directory = Directory::new();
    let connector = format!(r#"nats(url: "nats://127.0.0.1:{}")"#, relay.port());
    let process = start_orders(&directory, &connector, r#", topic: "steps""#);
    deadline_waits_for_an_answer(&process, &relay, "ts", |step| {
        nats.call("publish", json!([[{"subject": "steps", "value": step}], false]));
    });
}

#[test]
fn deadline_waits_for_a_websocket_without_timestamps() {
    let server = ScriptedServer::new();
    let relay = Relay::to(&server.address());
    let (steps, to_send) = mpsc::channel::<Value>();
    std::thread::spawn(move || {
        let mut socket = server.accept();
        socket.get_ref().set_read_timeout(Some(Duration::from_millis(10))).expect("not zero");
        // Reading answers the pings.
        while !matches!(socket.read(), Err(tungstenite::Error::Protocol(_)) | Ok(tungstenite::Message::Close(_))) {
            match to_send.try_recv() {
                Ok(step) => socket.send(step.to_string().into()).expect("the relay reads"),
                Err(mpsc::TryRecvError::Empty) => {}
                Err(mpsc::TryRecvError::Disconnected) => return,
            }
        }
    });
    let directory = Directory::new();
    let process = start_orders(&directory, &format!(r#"websocket(url: "ws://127.0.0.1:{}")"#, relay.port()), "");
    deadline_waits_for_an_answer(&process, &relay, "unread", |step| steps.send(step).expect("the server runs"));
}
