//! Kafka and JetStream continue a history.

use super::super::cluster::commands::{rarog, try_rarog, wait_for_status};
use super::super::directory::{Directory, TIMEOUT, stop, wait_for_data};
use super::kafka::{Kafka, record};
use super::{T0, column, nats};
use rarog_testkit::cluster::{Cluster, Layout};
use serde_json::{Value, json};
use std::ops::Range;

fn counts(directory: &Directory, history: Range<u64>, from: &str) -> String {
    directory.write("old.jsonl", history.map(|v| format!("{}\n", record(0, v)["value"])).collect::<String>());
    format!(
        "connector old = file(path: {:?})
stream S = E .from({from}, history: old) .partition_by(key: to_int(v / 1000000)) .remember(n: count(over: 1d)) .emit(v, n)",
        directory.path("old.jsonl")
    )
}

/// Returns records whose Kafka timestamp is their event time.
fn stamped(values: Range<u64>) -> impl Iterator<Item = Value> {
    values.map(move |v| json!({"partition": v % 2, "value": record(0, v)["value"], "time": T0 + v}))
}

#[needs(Kafka)]
#[test]
fn kafka_starts_before_the_end_whatever_the_group_has_stored() {
    let kafka = Kafka::new(&[("in", 2)]);
    kafka.produce("in", stamped(50..104));
    let prefix = &kafka.server.prefix;
    kafka.server.call("commit", json!([format!("{prefix}group"), format!("{prefix}in"), 27]));
    let program = kafka.program("", &counts(&kafka.directory, 0..100, "k, topic: \"%in\""));
    let mut process = kafka.directory.start(&program, "");
    assert_eq!(column(&wait_for_data(&process, 4), "n"), json!([101, 102, 103, 104]));
    process.wait_for_stderr("has caught up", TIMEOUT);
    let log = stop(process);
    assert!(log.contains("1 events that the history has, and 49 earlier") && !log.contains("go back"), "{log}");
}

#[needs(Kafka)]
#[test]
fn short_retention_is_a_gap() {
    let kafka = Kafka::new(&[("in", 2)]);
    kafka.produce("in", stamped(90..120));
    for partition in 0..2 {
        kafka.call("delete_before", "in", json!([partition, 10]));
    }
    let program = kafka.program("", &counts(&kafka.directory, 0..100, "k, topic: \"%in\""));
    let mut process = kafka.directory.start(&program, "");
    assert_eq!(wait_for_data(&process, 10)[0], json!({"v": 110, "n": 101}));
    process.wait_for_stderr("between 2026-01-31T08:00:00.099Z and 2026-01-31T08:00:00.111Z may be missing", TIMEOUT);
}

#[needs(Nats)]
#[test]
fn jetstream_starts_before_the_end() {
    let server = nats::with_streams(&["in"]);
    let messages: Vec<Value> = (90..102).map(|v| json!({"subject": "in", "value": record(0, v)["value"]})).collect();
    server.call("publish", json!([messages, true]));
    let directory = Directory::new();
    let program = nats::program(&server, nats::JETSTREAM, &counts(&directory, 0..100, "n, topic: \"in\""));
    let mut process = directory.start(&program, "");
    assert_eq!(column(&wait_for_data(&process, 2), "n"), json!([101, 102]));
    process.wait_for_stderr("has caught up", TIMEOUT);
    assert!(!stop(process).contains("go back"));
}

#[needs(Kafka, Mosquitto)]
#[test]
fn history_survives_failover_on_several_workers() {
    const END: u64 = 600_000;
    let kafka = Kafka::new(&[("in", 2), ("out", 1)]);
    kafka.produce("in", stamped(END - 10..END + 2));
    let mut cluster = Cluster::start(&Layout::independent(1, &[0, 0, 0]));
    cluster.wait_for_workers(0, 3, TIMEOUT);
    let streams = counts(&kafka.directory, 0..END, "k, topic: \"%in\"");
    let program = kafka.program("", &format!("{streams} .to(k, topic: \"%out\", delivery: \"exactly_once\")"));
    let directory = &kafka.directory;
    directory.write("warm.vpl", program.replace(", history: old", ""));
    directory.write("group.toml", "name = \"warm\"\n[pipelines.warm]\nworkers = 2\n");
    let project = directory.0.to_string_lossy();
    rarog(&cluster, &["apply", &project, "--wait"]);
    directory.write("warm.vpl", program);
    for command in ["diff", "apply"] {
        let (_, stdout, stderr) = try_rarog(&cluster, &[command, &project]);
        assert!((stdout + &stderr).contains("history old is not read"), "{command}");
    }
    rarog(&cluster, &["delete", "warm", "--wait"]);
    rarog(&cluster, &["apply", &project]);
    let primary = cluster.worker(&cluster.wait_placed(0, "warm", "", TIMEOUT).0);
    cluster.workers[primary].kill();
    kafka.produce("in", stamped(END + 2..END + 4));
    let counts: Vec<Value> = kafka.wait_for_records("out", 4).iter().map(|of| of["value"]["n"].clone()).collect();
    assert_eq!(counts, [END + 1, END + 2, END + 3, END + 4]);
    cluster.workers[primary].launch();
    wait_for_status(&cluster, 0, "all is well");
}
