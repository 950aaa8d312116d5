//! Partitions, offsets, transactions and records. `KAFKA_BROKERS` runs these against a cluster.

use super::super::cluster::commands::rarog;
use super::super::directory::{Directory, TIMEOUT, data, json_lines, stop, wait_for_data};
use super::sums::Sums;
use super::{T0, column, wait_for};
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A broker and a directory. In programs, `k` is its connector and `%` the prefix of its topics.
pub struct Kafka {
    pub server: LogServer,
    pub directory: Directory,
}

impl Kafka {
    pub fn with(server: LogServer, topics: &[(&str, u32)]) -> Kafka {
        let kafka = Kafka { server, directory: Directory::new() };
        for (topic, partitions) in topics {
            kafka.call("create", topic, json!([partitions, {}]));
        }
        kafka
    }

    pub fn new(topics: &[(&str, u32)]) -> Kafka {
        Kafka::with(LogServer::kafka(), topics)
    }

    /// Calls a function of the client whose first argument is a topic.
    pub fn call(&self, name: &str, topic: &str, others: Value) -> Value {
        let others = others.as_array().expect("they are a list").iter().cloned();
        self.server.call(name, [json!(format!("{}{topic}", self.server.prefix))].into_iter().chain(others).collect())
    }

    pub fn produce(&self, topic: &str, records: impl IntoIterator<Item = Value>) {
        self.call("produce", topic, json!([Vec::from_iter(records), null]));
    }

    pub fn consume(&self, topic: &str) -> Vec<Value> {
        serde_json::from_value(self.call("consume", topic, json!([]))).expect("it is a list")
    }

    pub fn wait_for_records(&self, topic: &str, count: usize) -> Vec<Value> {
        wait_for(count, || self.consume(topic).len());
        self.consume(topic)
    }

    pub fn committed(&self, partitions: u32) -> Value {
        let prefix = &self.server.prefix;
        self.server.call("committed", json!([format!("{prefix}group"), format!("{prefix}in"), partitions]))
    }

    /// Deploys streams as the pipeline `copy` on a new cluster with two workers.
    pub fn deploy(&self, streams: &str, replicas: &str) -> Cluster {
        let cluster = Cluster::start(&Layout::independent(1, &[0, 0]).long_ping_deadline());
        cluster.wait_for_workers(0, 2, TIMEOUT);
        let file = cluster.directory().join("copy.vpl");
        std::fs::write(&file, self.program("", streams)).expect("it is writable");
        rarog(&cluster, &["deploy", &file.to_string_lossy(), "--replicas", replicas, "--wait"]);
        cluster
    }

    pub fn program(&self, parameters: &str, streams: &str) -> String {
        let connector =
            format!("connector k = kafka(brokers: \"{}\", group_id: \"%group\"{parameters})", self.server.address);
        format!("{connector}\n{streams}").replace('%', &self.server.prefix)
    }
}

/// A record with the field `v`, whose event time is `v` ms after [`T0`].
pub fn record(partition: u64, v: u64) -> Value {
    json!({"partition": partition, "value": {"timestamp": T0 + v, "v": v}})
}

pub const EARLIEST: &str = ", start: \"earliest\"";
const CHECKPOINTS: &str = "--checkpoint-dir DIR/state --checkpoint-interval 50ms";
pub const VALUES: &str = "stream S = E.from(k, topic: \"%in\").emit(v)";

fn counts(idle: &str) -> String {
    format!(
        "stream S = E.from(k, topic: \"%in\").watermark(out_of_order: 0s, idle: {idle}).window(1s).aggregate(n: count()).emit(n)"
    )
}

fn sorted_values(results: &[Value]) -> Vec<u64> {
    let mut values: Vec<u64> = results.iter().map(|result| result["v"].as_u64().expect("a number")).collect();
    values.sort_unstable();
    values
}

#[needs(Kafka)]
#[test]
fn idle_partition_does_not_stop_event_time() {
    let kafka = Kafka::new(&[("in", 2)]);
    kafka.produce("in", [0, 500, 3_600_000].map(|v| record(0, v)));
    let process = kafka.directory.connect(&kafka.program(EARLIEST, &counts("200ms")), "");
    assert_eq!(wait_for_data(&process, 1)[0]["n"], 2);
}

#[needs(Kafka)]
#[test]
fn slow_partition_holds_event_time_but_not_records() {
    let kafka = Kafka::new(&[("in", 2)]);
    let program = kafka.program("", &format!("{}\nstream All = E.emit(v)", counts("1h")));
    let process = kafka.directory.connect(&program, "");
    kafka.produce("in", [100, 5000].map(|v| record(0, v)));
    assert_eq!(sorted_values(&wait_for_data(&process, 2)), [100, 5000]);
    kafka.produce("in", [200, 1500].map(|v| record(1, v)));
    assert_eq!(wait_for_data(&process, 5).iter().filter_map(|result| result["n"].as_u64()).collect::<Vec<_>>(), [2]);
    stop(process);
    kafka.directory.assert_dead(&[]);
}

#[needs(Kafka)]
#[test]
fn backlog_is_processed_in_time_order() {
    const STREAMS: &str = r#"event E:
    v: int
    user: int
stream All = E.from(k, topic: "%in").watermark(out_of_order: 0s, idle: 1h).window(1s).aggregate(n: count(), total: sum(v)).emit(n, total)
stream Threes = E.partition_by(user).window(3).aggregate(a: first(v), b: last(v)).emit(a, b)
stream Pairs = E where to_int(v / 50) * 50 == v as a -> E where user == a.user as b .within(1s).emit(a: a.v, b: b.v)
"#;
    let kafka = Kafka::new(&[("in", 3)]);
    let value = |v: u64| json!({"timestamp": T0 + v, "v": v, "user": v % 7, "padding": "x".repeat(200)});
    // Fetches have equal sizes, so the sparse partitions run far ahead of the dense one.
    let partition = |v: u64| if v >= 20_000 { v % 3 } else { [1, 2].get(v as usize % 40).copied().unwrap_or(0) };
    kafka.produce("in", (0..20_003).map(|v| json!({"partition": partition(v), "value": value(v)})));
    kafka.directory.write("in.jsonl", (0..20_003).map(|v| format!("{}\n", value(v))).collect::<String>());
    let program = kafka.program(r#", start: "earliest", options: {"max.partition.fetch.bytes": 20000}"#, STREAMS);
    let is_closed = |result: &Value| result["n"] != 3 && result["b"].as_u64() < Some(20_000);
    let results = |all: Vec<Value>| all.into_iter().filter(is_closed).map(|of| of.to_string()).collect::<BTreeSet<_>>();
    let expected = results(data(&kafka.directory.run(&program, "--input DIR/in.jsonl")));
    assert!(expected.len() > 7000);
    let process = kafka.directory.connect(&program, "--workers 2");
    wait_for(true, || results(data(&process)).len() >= expected.len());
    assert_eq!(results(data(&process)), expected);
    kafka.directory.assert_dead(&[]);
}

#[needs(Kafka)]
#[test]
fn missing_timestamp_defaults_to_broker_time() {
    let kafka = Kafka::new(&[("in", 1)]);
    kafka.produce("in", [0, 10, 1000, 2000].map(|ms| json!({"time": T0 + ms, "value": {}})));
    let process = kafka.directory.connect(&kafka.program(EARLIEST, &counts("1h")), "");
    assert_eq!(column(&wait_for_data(&process, 2), "n"), json!([2, 1]));
}

#[needs(Kafka)]
#[test]
fn offset_out_of_range_is_reported() {
    let kafka = Kafka::new(&[("in", 1)]);
    stop(kafka.directory.connect(&kafka.program("", VALUES), CHECKPOINTS));
    kafka.produce("in", (0..10).map(|v| record(0, v)));
    kafka.call("delete_before", "in", json!([0, 7]));
    let mut process = kafka.directory.start(&kafka.program("", VALUES), CHECKPOINTS);
    assert!(!process.wait(TIMEOUT).success() && data(&process).is_empty());
    let gap = "in[0]: offset 0 is out of range, which is 7 to 10: 7 records were deleted before they were read";
    assert!(process.stderr().contains(&format!("{gap}; set out_of_range: \"earliest\"")), "{}", process.stderr());
    let process = kafka.directory.connect(&kafka.program(", out_of_range: \"earliest\"", VALUES), CHECKPOINTS);
    assert_eq!(sorted_values(&wait_for_data(&process, 3)), [7, 8, 9]);
    let log = stop(process);
    assert!(log.contains(gap) && log.contains("7 records lost"), "{log}");
}

#[needs(Kafka)]
#[test]
fn new_partitions_and_topics_start_at_earliest() {
    let kafka = Kafka::new(&[("in", 1), ("other", 1)]);
    kafka.produce("in", [record(0, 0)]);
    let program =
        kafka.program(r#", options: {"topic.metadata.refresh.interval.ms": 500}"#, &VALUES.replace("%in", "%in*"));
    let process = kafka.directory.connect(&program, CHECKPOINTS);
    kafka.call("grow", "in", json!([2]));
    kafka.call("create", "in-2", json!([1, {}]));
    for (topic, at, v) in [("in", 1, 1), ("in-2", 0, 2), ("other", 0, 9)] {
        kafka.produce(topic, [record(at, v)]);
    }
    assert_eq!(sorted_values(&wait_for_data(&process, 2)), [1, 2]);
    stop(process);
    kafka.call("grow", "in", json!([3]));
    kafka.produce("in", [record(2, 3)]);
    assert_eq!(sorted_values(&wait_for_data(&kafka.directory.connect(&program, CHECKPOINTS), 1)), [3]);
}

#[needs(Kafka)]
#[test]
fn start_is_resolved_once() {
    let kafka = Kafka::new(&[("in", 2)]);
    let timed = |partition: u64, v: u64| json!({"partition": partition, "time": T0 + v * 1000, "value": {"v": v}});
    // noida-db resolves timestamps only at batch granularity.
    for record in [timed(0, 0), timed(1, 1), timed(0, 2)] {
        kafka.produce("in", [record]);
    }
    kafka.directory.connect(&kafka.program("", VALUES), "").kill();
    kafka.produce("in", [timed(0, 3)]);
    for (parameters, options, expected) in [
        ("", "", &[3][..]),
        (EARLIEST, "--forget", &[0, 1, 2, 3]),
        (", start: @2026-01-31T08:00:02Z", "--forget", &[2, 3]),
    ] {
        let process = kafka.directory.connect(&kafka.program(parameters, VALUES), options);
        assert_eq!(sorted_values(&wait_for_data(&process, expected.len())), expected);
        stop(process);
        assert_eq!(kafka.committed(2), json!([3, 1]), "the next offsets");
    }
}

const LOOKUP: &str = r#"event Limit:
    id: int
    most: int
table Limits = Limit.from(k, topic: "%limits", load: 1h).key(id)
stream S = E.from(k, topic: "%in").lookup(Limits as l, on: v == l.id, outer: true).emit(v, most: l.most)
"#;

fn limit(id: u64, most: u64) -> Value {
    json!({"key": id.to_string(), "time": T0, "value": {"id": id, "most": most}})
}

#[needs(Kafka)]
#[test]
fn reads_committed_and_skips_transaction_markers() {
    let kafka = Kafka::new(&[("in", 1), ("limits", 1)]);
    for (ending, v) in [("commit", 1), ("abort", 2)] {
        kafka.call("produce", "limits", json!([[limit(1, v)], ending]));
        kafka.call("produce", "in", json!([[record(0, v)], ending]));
    }
    kafka.call("produce", "in", json!([[record(0, 3)], "open"]));
    let process = kafka.directory.connect(&kafka.program(EARLIEST, LOOKUP), "");
    wait_for(json!([4]), || kafka.committed(1));
    assert_eq!(data(&process), [json!({"v": 1, "most": 1})]);
    kafka.server.call("commit_open_transaction", json!([]));
    wait_for(json!([6]), || kafka.committed(1));
    assert_eq!(sorted_values(&data(&process)), [1, 3]);
}

#[needs(Kafka)]
#[test]
fn starts_mid_batch_and_skips_offset_gaps() {
    let kafka = Kafka::new(&[("in", 1)]);
    kafka.produce("in", (0..4).map(|v| record(0, v)));
    // To a consumer, aborted offsets are a gap like compacted ones.
    kafka.call("produce", "in", json!([(4..9).map(|v| record(0, v)).collect::<Vec<_>>(), "abort"]));
    kafka.produce("in", [record(0, 9)]);
    let prefix = &kafka.server.prefix;
    kafka.server.call("commit", json!([format!("{prefix}group"), format!("{prefix}in"), 2]));
    let process = kafka.directory.connect(&kafka.program("", &VALUES.replace("(v)", "(v, at: offset())")), "");
    assert_eq!(column(&wait_for_data(&process, 3), "at"), json!([2, 3, 10]));
}

#[needs(Kafka)]
#[test]
fn tombstones_delete_rows_and_streams_skip_them() {
    let kafka = Kafka::new(&[("in", 1), ("limits", 1)]);
    let later = |key: Value, value: Value| json!({"key": key, "time": T0 + 1, "value": value});
    kafka.produce("limits", (1..=5).map(|id| limit(id, 10 * id)));
    let keys = [json!("1"), json!({"id": 2}), json!({"hex": "0000000000000003"})];
    kafka.produce("limits", keys.map(|key| later(key, Value::Null)).into_iter().chain([later(json!("4"), json!(""))]));
    let events = (1..=5).map(|v| json!({"time": T0 + 5, "value": {"v": v}}));
    kafka.produce("in", [later(json!("1"), Value::Null)].into_iter().chain(events));
    // A table is loaded again by each run without checkpoints.
    for _ in 0..2 {
        let process = kafka.directory.connect(&kafka.program(EARLIEST, LOOKUP), "--forget");
        assert_eq!(column(&wait_for_data(&process, 5), "most"), json!([null, null, null, 40, 50]));
        assert!(stop(process).contains("has tombstones, which streams skip"));
    }
    let dead_letters = json_lines(&kafka.directory.read("dead.jsonl"));
    assert_eq!([column(&dead_letters, "partition"), column(&dead_letters, "position")], [json!([0, 0]), json!([8, 8])]);
}

#[needs(Kafka)]
#[test]
fn commits_only_durable_offsets_and_prefers_checkpoint() {
    let kafka = Kafka::new(&[("in", 1)]);
    let unreachable =
        format!("connector hook = http(url: \"http://127.0.0.1:{}/\")\n{VALUES}.where(v > 1).to(hook)", free_port());
    let mut process = kafka.directory.connect(&kafka.program("", &unreachable), "");
    kafka.produce("in", [record(0, 0), record(0, 1)]);
    wait_for(json!([2]), || kafka.committed(1));
    kafka.produce("in", [record(0, 2), record(0, 0)]);
    wait_for_data(&process, 4);
    process.kill();
    assert_eq!(kafka.committed(1), json!([2]), "an output is not confirmed");
    let mut process = kafka.directory.connect(&kafka.program("", VALUES), CHECKPOINTS);
    wait_for(json!([4]), || kafka.committed(1));
    process.kill();
    kafka.produce("in", [record(0, 7), record(0, 8)]);
    let prefix = &kafka.server.prefix;
    kafka.server.call("commit", json!([format!("{prefix}group"), format!("{prefix}in"), 5]));
    assert_eq!(
        sorted_values(&wait_for_data(&kafka.directory.connect(&kafka.program("", VALUES), CHECKPOINTS), 2)),
        [7, 8]
    );
}

fn sums() -> Sums {
    let Kafka { server, .. } = Kafka::new(&[("in", 3), ("rows", 2), ("sums", 1)]);
    Sums {
        connector: format!("kafka(brokers: \"{}\")", server.address),
        server,
        forgets_producers: true,
        publish: |server, values| {
            let records = (0..).zip(values).map(|(index, value)| json!({"partition": index % 3, "value": value}));
            server.call("produce", json!([format!("{}in", server.prefix), records.collect::<Vec<_>>(), null]));
        },
        consume: |server, topic| {
            serde_json::from_value(server.call("consume", json!([format!("{}{topic}", server.prefix)])))
                .expect("it is a list")
        },
    }
}

#[needs(Kafka)]
#[test]
fn exactly_once_across_kills_and_broker_restarts() {
    sums().survive_kills_and_restarts();
}

#[needs(Kafka, Mosquitto)]
#[test]
fn exactly_once_across_failover_and_rescale() {
    sums().survive_a_failover_and_rescaling();
}

#[needs(Kafka)]
#[test]
fn outbox_keeps_keys_headers_and_java_partitioning() {
    let kafka = Kafka::new(&[("in", 2), ("out", 7)]);
    let input = |v: u64| json!({"partition": 1, "key": format!("user-{v}"), "time": T0, "headers": {"trace": format!("t{v}")}, "value": {"v": v}});
    kafka.produce("in", (0..40).map(input));
    let streams = r#"stream S = E.from(k, topic: "%in")
    .select(v, user: key(), trace: header("trace"), none: header("x"), p: partition(), o: offset(), at: broker_time())
    .to(k, topic: "%out", key: user, headers: {"trace": trace})"#;
    let program = kafka.program(r#", start: "earliest", transactional_id: "%tx", compression_type: "zstd""#, streams);
    let mut cut = kafka.directory.start(&program, &format!("{CHECKPOINTS} --checkpoint-cut"));
    assert_eq!(cut.wait(TIMEOUT).code(), Some(86));
    let _process = kafka.directory.connect(&program, CHECKPOINTS);
    for output in kafka.wait_for_records("out", 40) {
        let value = &output["value"];
        let v = &output["value"]["v"];
        assert_eq!(
            [&output["key"], &output["headers"]["trace"]],
            [&json!(format!("user-{v}")), &json!(format!("t{v}"))]
        );
        assert_eq!(
            [&value["p"], &value["o"], &value["at"], &value["none"]],
            [&json!(1), v, &json!("2026-01-31T08:00:00Z"), &Value::Null]
        );
        assert_eq!(output["partition"], kafka.server.call("java_partition", json!([output["key"], 7])));
        assert_eq!(output["headers"]["rarog-id"].as_str().map(str::len), Some(32));
    }
}

#[needs(Kafka)]
#[test]
fn second_producer_fences_the_first() {
    let kafka = Kafka::new(&[("in", 1), ("out", 1)]);
    let program =
        kafka.program(r#", exactly_once: true, transactional_id: "%tx""#, &format!("{VALUES}.to(k, topic: \"%out\")"));
    let mut first = kafka.directory.connect(&program, CHECKPOINTS);
    let other = Directory::new();
    let _second = other.connect(&program, CHECKPOINTS);
    kafka.produce("in", [record(0, 1)]);
    assert!(
        !first.wait(TIMEOUT).success() && first.stderr().contains("has taken over the transactional id"),
        "{}",
        first.stderr()
    );
    kafka.wait_for_records("out", 1);
}

#[needs(Kafka)]
#[test]
fn rejected_outputs_do_not_affect_others() {
    for delivery in ["at_least_once", "exactly_once"] {
        let kafka = Kafka::new(&[("in", 1)]);
        kafka.call("create", "out-a", json!([1, {"max.message.bytes": "3000"}]));
        let input = |v: usize| {
            let (to, size) =
                [(7, "a", 4000), (20, "a b", 0)].iter().find(|of| of.0 == v).map_or(("a", 0), |of| (of.1, of.2));
            json!({"value": {"v": v, "to": to, "text": "x".repeat(size)}})
        };
        kafka.produce("in", (0..30).map(input));
        let streams =
            format!(r#"stream S = E.from(k, topic: "%in").to(k, topic: "%out-{{to}}", delivery: "{delivery}")"#);
        let program = kafka.program(r#", start: "earliest", compression_type: "none""#, &streams);
        let process =
            kafka.directory.connect(&program, &format!("{CHECKPOINTS} --name {}refused", kafka.server.prefix));
        let written: Vec<Value> =
            kafka.wait_for_records("out-a", 28).iter().map(|output| output["value"].clone()).collect();
        assert_eq!(sorted_values(&written), (0..30).filter(|v| ![7, 20].contains(v)).collect::<Vec<_>>());
        stop(process);
        kafka.directory.assert_dead(&[("undeliverable", "too large"), ("undeliverable", "cannot contain ' '")]);
    }
}

#[needs(Kafka, Mosquitto)]
#[test]
fn keyless_replicas_split_partitions() {
    let kafka = Kafka::new(&[("in", 4), ("out", 1)]);
    let streams = "stream S = E.from(k, topic: \"%in\").emit(v, user: key(), p: partition()).to(k, topic: \"%out\")";
    let cluster = kafka.deploy(streams, "2");
    kafka.produce("in", (0..100).map(|v| record(v % 4, v)));
    kafka.wait_for_records("out", 100);
    let top: Value = serde_json::from_str(&rarog(&cluster, &["top", "--json"])).expect("it is JSON");
    let shares = top["pipelines"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|row| column(row["partitions"].as_array().expect("a list"), "partition").to_string());
    assert_eq!(shares.collect::<BTreeSet<_>>(), ["[0,2]".into(), "[1,3]".into()].into());
    rarog(&cluster, &["rescale", "copy", "--replicas", "3"]);
    kafka.produce("in", (100..200).map(|v| record(v % 4, v)));
    rarog(&cluster, &["status", "--wait"]);
    kafka.produce("in", (200..300).map(|v| record(v % 4, v)));
    wait_for(300, || {
        kafka.consume("out").iter().map(|output| output["value"]["v"].as_u64()).collect::<BTreeSet<_>>().len()
    });
}

#[needs(Kafka, Mosquitto)]
#[test]
fn lag_is_reported_under_backpressure() {
    let kafka = Kafka::new(&[("in", 2)]);
    let port = free_port();
    let unreachable = format!(
        "connector hook = http(url: \"http://127.0.0.1:{port}/\")\nstream S = E.from(k, topic: \"%in\").to(hook)"
    );
    let cluster = kafka.deploy(&unreachable, "1");
    kafka.produce("in", (0..60_000).map(|v| json!({"partition": 1, "value": {"v": v}})));
    let top = || serde_json::from_str::<Value>(&rarog(&cluster, &["top", "--json"])).expect("it is JSON");
    let total = |partition: &Value| {
        partition["offset"].as_u64().zip(partition["lag"].as_u64()).map(|(offset, lag)| (offset + lag, lag > 10_000))
    };
    wait_for(Some((60_000, true)), || total(&top()["pipelines"][0]["partitions"][1]));
    assert!(rarog(&cluster, &["top", "--once"]).contains("PARTITION"));
    let worker = Rest::at(cluster.workers[cluster.worker(&cluster.placement(0, "copy").expect("it is placed").0)].port);
    let text = |path: &str| worker.get(path).expect("it answers").body;
    let id = worker.get("/api/v1/flows").expect("it answers").json()["pipelines"][0]["pipeline_id"].take();
    let metrics = text("/metrics");
    assert_eq!(metrics.lines().filter(|line| line.starts_with("rarog_partition_lag{")).count(), 2, "{metrics}");
    assert!(text(&format!("/ui/pipelines/{}", id.as_str().expect("an id"))).contains("Partitions"));
}
