//! `rarog run --since`.

use super::super::directory::{Directory, TIMEOUT, data};
#[cfg(feature = "kafka")]
use super::kafka::Kafka;
use super::{T0, column, nats};
use serde_json::{Value, json};
use std::process::Command;

/// Seconds 10 to 49 after [`T0`].
const PERIOD: &str = "--since 2026-01-31T08:00:10Z --until 2026-01-31T08:00:50Z";
/// Its server does not exist, and its variable is not set.
const SINK: &str = "connector out = mqtt(host: \"127.0.0.1\", port: 1, username: \"u\", password: \"${NOT_SET}\")\n";

fn event(second: u64) -> Value {
    json!({"timestamp": T0 + 1000 * second, "v": second})
}

fn lines(seconds: impl Iterator<Item = u64>) -> String {
    seconds.map(|second| format!("{}\n", event(second))).collect()
}

/// Sums the values of each 20 s.
fn sums(from: &str) -> String {
    format!("{SINK}stream S = E .from({from}) .window(20s) .aggregate(t: sum(v)) .emit(t) .to(out, topic: \"o\")")
}

fn sums_of_period() -> Value {
    json!([(10..20).sum::<u64>(), (20..40).sum::<u64>(), (40..50).sum::<u64>()])
}

#[cfg(feature = "kafka")]
fn stamped(seconds: std::ops::Range<u64>) -> impl Iterator<Item = Value> {
    seconds.map(|second| json!({"partition": second % 2, "value": event(second), "time": T0 + 1000 * second}))
}

#[cfg(feature = "kafka")]
#[needs(Kafka)]
#[test]
fn reads_kafka_between_two_times_and_commits_nothing() {
    // The third partition is empty.
    let kafka = Kafka::new(&[("in", 3)]);
    kafka.produce("in", stamped(0..60));
    let committed = kafka.committed(3);
    let program = kafka.program("", &sums("k, topic: \"%in\""));
    assert_eq!(column(&data(&kafka.directory.run(&program, PERIOD)), "t"), sums_of_period());
    let kept = kafka.directory.run(&program, "--since 2026-01-31 --end keep");
    assert_eq!(column(&data(&kept), "t"), json!([(0..20).sum::<u64>(), (20..40).sum::<u64>()]));
    assert_eq!(kafka.committed(3), committed);
    assert!(!kept.stderr().contains("expired"), "{}", kept.stderr());

    kafka.call("delete_before", "in", json!([0, 10]));
    let log = kafka.directory.run(&program, PERIOD).stderr();
    assert!(log.contains("may have expired in") && log.contains("in[0]") && !log.contains("in[1]"), "{log}");
}

#[cfg(feature = "kafka")]
#[needs(Kafka)]
#[test]
fn history_and_kafka_count_once_and_are_not_muted() {
    let kafka = Kafka::new(&[("in", 2)]);
    kafka.produce("in", stamped(25..60));
    kafka.directory.write("old.jsonl", lines(0..35));
    let streams = sums("k, topic: \"%in\", history: old");
    let program = kafka.program("", &format!("connector old = file(path: \"DIR/old.jsonl\")\n{streams}"));
    assert_eq!(column(&data(&kafka.directory.run(&program, PERIOD)), "t"), sums_of_period());
}

#[cfg(feature = "kafka")]
#[needs(Kafka)]
#[test]
fn tables_have_their_earlier_rows() {
    let kafka = Kafka::new(&[("in", 2), ("rates", 1)]);
    kafka.produce("in", stamped(0..60));
    let rate = |second: u64, rate: u64| {
        let value = json!({"timestamp": T0 + 1000 * second, "id": 1, "rate": rate});
        json!({"partition": 0, "value": value, "time": T0 + 1000 * second})
    };
    kafka.produce("rates", [rate(0, 1), rate(30, 100)]);
    kafka.directory.write("names.csv", "id,name\n1,one\n");
    let streams = r#"connector names = file(path: "DIR/names.csv")
event Rate: timestamp: timestamp, id: int, rate: int
event Name: id: int, name: str
table Rates = Rate .from(k, topic: "%rates") .key(id)
table Names = Name .from(names) .key(id)
stream S = E .from(k, topic: "%in") .where(v > 28 and v < 32)
    .lookup(Rates as r, on: r.id == 1) .lookup(Names as n, on: n.id == 1) .emit(rate: r.rate, name: n.name)"#;
    let run = kafka.directory.run(&kafka.program("", streams), PERIOD);
    assert_eq!(data(&run), [1, 100, 100].map(|rate| json!({"rate": rate, "name": "one"})));
    assert!(run.stderr().contains("table Names has its rows of today"), "{}", run.stderr());
}

#[needs(Nats)]
#[test]
fn reads_jetstream_and_leaves_no_consumer() {
    let server = nats::with_streams(&["in"]);
    // The stream ends with a message of another subject.
    let messages = (10..50).map(|second| ("in.a", second)).chain([("in.b", 99)]);
    let messages: Vec<_> =
        messages.map(|(subject, second)| json!({"subject": subject, "value": event(second)})).collect();
    server.call("publish", json!([messages, true]));
    let program = nats::program(&server, nats::JETSTREAM, &sums("n, topic: \"in.a\""));
    let directory = Directory::new();
    assert_eq!(column(&data(&directory.run(&program, "--since 1h")), "t"), sums_of_period());
    assert!(data(&directory.run(&program, "--since 2h --until 1h")).is_empty());
    assert_eq!(server.call("api", json!(["CONSUMER.NAMES.in", {}]))["total"], 0);
}

#[test]
fn reads_files_by_event_time_with_timers() {
    let directory = Directory::new();
    directory.write("in.jsonl", lines((0..60).rev()));
    let file = "connector log = file(path: \"DIR/in.jsonl\", follow: true, start: \"latest\")";
    assert_eq!(column(&data(&directory.run(&format!("{file}\n{}", sums("log")), PERIOD)), "t"), sums_of_period());

    let ticks = format!("{file}\nstream In = E .from(log)\nstream Ticks = timer(10s) .emit(tick)");
    let on_input = directory.run(&ticks, "--input DIR/in.jsonl --sort");
    assert!(data(&on_input).len() > 4);
    assert_eq!(directory.run(&ticks, "--since 2026-01-01").stdout(), on_input.stdout());
}

#[test]
fn followed_log_includes_its_rotated_files() {
    let directory = Directory::new();
    directory.write("in.log.2", lines(0..15));
    assert!(Command::new("gzip").arg(directory.path("in.log.2")).status().expect("gzip runs").success());
    directory.write("in.log.1", lines(15..30));
    directory.write("in.log", lines(30..60));
    directory.write("in-2.log", lines(0..60));
    for path in ["in.log", "in.log*"] {
        let file = format!("connector log = file(path: \"DIR/{path}\", follow: true)");
        let run = directory.run(&format!("{file}\n{}", sums("log")), PERIOD);
        assert_eq!(column(&data(&run), "t"), sums_of_period(), "{path}");
        assert!(run.stderr().contains("in-2.log is not read"), "{}", run.stderr());
    }
}

#[test]
fn source_without_a_past_needs_a_history() {
    let directory = Directory::new();
    directory.write("old.jsonl", lines(0..60));
    let connectors =
        "connector bus = mqtt(host: \"127.0.0.1\", port: 1)\nconnector old = file(path: \"DIR/old.jsonl\")\n";
    let run = directory.run(&format!("{connectors}{}", sums("bus, topic: \"in\", history: old")), PERIOD);
    assert_eq!(column(&data(&run), "t"), sums_of_period());
    assert!(run.stderr().contains("connector bus keeps no past"), "{}", run.stderr());

    let mut refused = directory.start(&format!("{connectors}{}", sums("bus, topic: \"in\"")), PERIOD);
    assert_eq!(refused.wait(TIMEOUT).code(), Some(2));
    assert!(refused.stderr().contains("history:") && refused.stderr().contains("--input"), "{}", refused.stderr());
}

#[needs(Nats)]
#[test]
fn stream_gets_each_record_once_although_a_table_reads_its_subject() {
    let server = nats::with_streams(&["in"]);
    nats::publish(&server, true, [("in.a", 7)]);
    let streams = "table T = E .from(n, topic: \"in.a\") .key(v)\nstream S = E .from(n, topic: \"in.a\") .emit(v)";
    let directory = Directory::new();
    let run = directory.run(&nats::program(&server, nats::JETSTREAM, streams), "--since 1h");
    assert_eq!(column(&data(&run), "v"), json!([7]));
    assert!(run.stderr().contains("table T: 1 row"), "{}", run.stderr());
}
