//! Absences, clocks and tables when messages have no timestamps or wait at the broker.
//!
//! With `idle: 1h`, a source with timestamps advances only by its events, so no test races against a deadline.

use crate::live::run::{TIMEOUT, run, stop};
use rarog_testkit::process::WITH_UI;
use rarog_testkit::{Broker, Observer, Process, Publisher};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A time long ago, in ms.
const PAST: u64 = 1_700_000_000_000;
const BACKLOG_READ: &str = "connector broker: backlog read";

struct Home {
    publisher: Publisher,
    out: Observer,
    broker: Broker,
}

impl Home {
    fn start() -> Home {
        let broker = Broker::start();
        let out = Observer::subscribe(&broker.uri(), "judge", "out", 1);
        Home { publisher: Publisher::connect(&broker.uri(), "load"), out, broker }
    }

    /// Runs `streams` with a connector named `broker`.
    fn run(&self, protocol: &str, streams: &str, has_checkpoints: bool) -> Process {
        let port = self.broker.port();
        let program = format!("connector broker = mqtt(host: \"127.0.0.1\", port: {port}, protocol: {protocol:?})\n");
        let state = self.broker.directory().join("state").display().to_string();
        let options = [WITH_UI, "--workers", "2", "--checkpoint-dir", &state];
        run(&self.broker, "home", &(program + streams), &options[..if has_checkpoints { 5 } else { 3 }])
    }

    fn publish(&mut self, messages: &[(&str, Value)]) {
        for (topic, payload) in messages {
            self.publisher.publish(topic, 1, payload.to_string());
        }
        self.publisher.finish();
    }

    /// Publishes messages and waits until the run has processed them.
    fn deliver(&mut self, process: &mut Process, messages: &[(&str, Value)]) {
        self.publish(messages);
        self.publish(&[("door/last", json!({"open": false, "ts": PAST + 10}))]);
        process.wait_for_stderr("door last", TIMEOUT);
    }
}

/// A program that reports doors that stay open for 2 s.
fn doors(watermark: &str, rest: &str) -> String {
    format!(
        r#"event Door {{ open: bool }}
stream Doors = Door .from(broker, topic: "door/{{name}}") .watermark({watermark})
stream Seen = Doors .where(name == "last") .print("door", name)
stream Left = Doors where open as o -> not Doors where not open .within(2s) .partition_by(name) .emit(name)
stream Alarms = Left {rest}
"#
    )
}

const TO_OUT: &str = r#".to(broker, topic: "out")"#;

/// Door b is due before door a, so a false alarm would come first.
fn two_open_doors() -> [(&'static str, Value); 2] {
    [("door/b", json!({"open": true, "ts": PAST})), ("door/a", json!({"open": true, "ts": PAST + 1}))]
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set").as_millis() as u64
}

#[needs(Mosquitto)]
#[test]
fn backlog_cancels_absences_and_starts_runs_on_arrival() {
    let home = &mut Home::start();
    let program = doors("idle: 1h", r#".to(broker, topic: "out", delivery: "exactly_once")"#);
    let mut process = home.run("5", &program, true);
    home.deliver(&mut process, &two_open_doors());
    process.kill();
    home.publish(&[("door/c", json!({"open": true})), ("door/b", json!({"open": false}))]);
    let restarted = std::time::Instant::now();
    let process = home.run("5", &program, true);
    assert_eq!(home.out.members(0..2, &["name"], TIMEOUT), json!([["a"], ["c"]]));
    assert!(home.out.seen()[1].at - restarted >= Duration::from_secs(2));
    assert!(stop(process, 0).contains("late 0"));
    assert_eq!(home.out.count(), 2);
}

#[needs(Mosquitto)]
#[test]
fn absences_wait_for_backlog_beyond_inflight_limit() {
    let windowed = format!(".partition_by(name) .window(1s) .aggregate(name) {TO_OUT}");
    for (watermark, rest) in
        [("idle: 1h", &*windowed), ("idle: 1h, out_of_order: 1s", TO_OUT), ("idle: 5s, per: name", TO_OUT)]
    {
        let home = &mut Home::start();
        let program = doors(watermark, rest);
        let mut process = home.run("3.1.1", &program, true);
        home.deliver(&mut process, &two_open_doors());
        stop(process, 0);
        home.publish(&vec![("door/other", json!({"open": false})); 99]);
        home.publish(&[("door/b", json!({"open": false}))]);
        let process = home.run("3.1.1", &program, true);
        assert_eq!(home.out.members(0..1, &["name"], TIMEOUT), json!([["a"]]), "{watermark}");
        let log = stop(process, 0);
        assert!(
            log.contains("backlog read: 100 messages after a downtime of up to ") && log.contains("late 0"),
            "{log}"
        );
        assert_eq!(home.out.count(), 1, "{watermark}");
    }
}

#[needs(Mosquitto)]
#[test]
fn backlog_cancels_absences_after_second_restart() {
    let home = &mut Home::start();
    let mut other = Broker::start();
    let program = format!(
        "{}connector other = mqtt(host: \"127.0.0.1\", port: {})\nstream More = Door .from(other, topic: \"door/{{name}}\")",
        doors("idle: 1h", TO_OUT),
        other.port()
    );
    let mut process = home.run("5", &program, true);
    process.wait_for_stderr(&format!(":{} (in): connected", home.broker.port()), TIMEOUT);
    process.wait_for_stderr(&format!(":{} (in): connected", other.port()), TIMEOUT);
    home.deliver(&mut process, &two_open_doors());
    stop(process, 0);
    other.stop();
    home.publish(&[("door/b", json!({"open": false}))]);
    let mut process = home.run("5", &program, true);
    process.wait_for_stderr(BACKLOG_READ, TIMEOUT);
    process.wait_for_status(1, "is degraded: other", TIMEOUT);
    assert!(stop(process, 0).contains("out 0"), "the other broker's backlog is unread");
    other.launch();
    let mut publisher = Publisher::connect(&other.uri(), "load");
    publisher.publish("door/other", 1, r#"{"open":false}"#);
    publisher.finish();
    let mut process = home.run("5", &program, true);
    assert_eq!(home.out.members(0..1, &["name"], TIMEOUT), json!([["a"]]));
    process.wait_until_well(TIMEOUT);
}

#[needs(Mosquitto)]
#[test]
fn backlog_rows_and_deletions_apply_in_order() {
    for (out_of_order, has_checkpoints) in [("0s", true), ("1s", true), ("0s", false)] {
        let home = &mut Home::start();
        let program = format!(
            r#"event Device {{ id: str, most: int }}
event Reading {{ at: timestamp, id: str }}
table Devices = Device .from(broker, topic: "devices/{{id}}", load: 2m) .key(id)
view Doubled = Devices .select(id, twice: most * 2)
stream Found = Reading .from(broker, topic: "in") .watermark(out_of_order: {out_of_order}, idle: 1h)
    .lookup(Devices as d, on: id == d.id, outer: true) .lookup(Doubled as v, on: id == v.id, outer: true)
    .emit(most: d.most, twice: v.twice) {TO_OUT}
stream Rows = Devices.changes() .print("row", key)
"#
        );
        let row = |most: u64| ("devices/a", json!({"most": most}));
        let reading = |at: u64| ("in", json!({"id": "a", "at": at}));
        let mut process = home.run("5", &program, has_checkpoints);
        home.publish(&[row(0)]);
        process.wait_for_stderr("row a", TIMEOUT);
        stop(process, 0);
        home.publish(&[
            row(1),
            reading(PAST),
            row(2),
            reading(PAST + 1),
            ("devices/a", Value::Null),
            reading(PAST + 2),
        ]);
        let mut process = home.run("5", &program, has_checkpoints);
        process.wait_for_stderr(BACKLOG_READ, TIMEOUT);
        // This row is not part of the backlog, so the late event after it sees the version at its own event time.
        home.publish(&[row(4), reading(PAST + 3), reading(now_ms() + 40_000), reading(now_ms() + 50_000)]);
        let expected = json!([[1, 2], [2, 4], [null, null], [null, null], [4, 8]]);
        let found = home.out.members(0..5, &["most", "twice"], TIMEOUT);
        assert_eq!(found, expected, "out_of_order {out_of_order}, checkpoints {has_checkpoints}");
    }
}
