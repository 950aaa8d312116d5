//! What happens to topics and groups while a pipeline runs for months.

use super::super::directory::{TIMEOUT, data, stop};
use super::kafka::{EARLIEST, Kafka, record};
use super::{T0, wait_for};
use rarog_testkit::log_servers::LogServer;
use serde_json::json;

const VALUES: &str = "stream S = E.from(k, topic: \"%in\").emit(v)";
const CHECKPOINTS: &str = "--checkpoint-dir DIR/state --checkpoint-interval 50ms";

#[needs(Kafka)]
#[test]
fn offsets_of_quiet_partitions_are_committed_again() {
    let kafka = Kafka::new(&[("in", 2)]);
    kafka.produce("in", [record(0, 1), record(1, 2)]);
    let process = kafka.directory.connect(&kafka.program(EARLIEST, VALUES), "");
    wait_for(json!([1, 1]), || kafka.committed(2));
    kafka.call("delete_group", "group", json!([]));
    wait_for(json!([1, 1]), || kafka.committed(2));
    kafka.call("delete_group", "group", json!([]));
    stop(process);
    assert_eq!(kafka.committed(2), json!([1, 1]));
}

#[needs(Kafka)]
#[test]
fn records_that_the_topic_refuses_do_not_interrupt_transactions() {
    let kafka = Kafka::new(&[("in", 1)]);
    kafka.call("create", "out", json!([1, {"max.message.bytes": "20000"}]));
    kafka.call("create", "keyed", json!([1, {"cleanup.policy": "compact"}]));
    let text = |v: u64| "x".repeat(if v % 10 == 5 { 60_000 } else { 1 });
    kafka.produce("in", (0..30).map(|v| json!({"value": {"v": v, "text": text(v)}})));
    let streams = "stream S = E.from(k, topic: \"%in\").to(k, topic: \"%out\")\nstream K = S.where(v == 0).to(k, topic: \"%keyed\")";
    let parameters = format!("{EARLIEST}, exactly_once: true, compression_type: \"none\"");
    let process = kafka.directory.start(&kafka.program(&parameters, streams), CHECKPOINTS);
    kafka.wait_for_records("out", 27);
    let log = stop(process);
    assert!(!log.contains("not connected"), "{log}");
    let dead = kafka.directory.read("dead.jsonl");
    assert_eq!([dead.matches("raise its max.message.bytes").count(), dead.matches("set key in .to").count()], [3, 1]);
}

#[needs(Kafka)]
#[test]
fn records_can_carry_the_event_time() {
    let kafka = Kafka::new(&[("in", 1), ("out", 1)]);
    kafka.produce("in", [record(0, 7)]);
    let streams = "stream S = E.from(k, topic: \"%in\").to(k, topic: \"%out\", record_time: \"event\")";
    let _process = kafka.directory.start(&kafka.program(EARLIEST, streams), "");
    let output = kafka.wait_for_records("out", 1).remove(0);
    assert_eq!((&output["time"], output["headers"].as_object().unwrap().len()), (&json!(T0 + 7), 1), "{output}");
}

#[needs(Kafka)]
#[test]
fn table_warns_if_tombstones_may_have_expired() {
    let kafka = Kafka::with(LogServer::own_kafka(), &[("in", 1)]);
    kafka.call("create", "rows", json!([1, {"cleanup.policy": "compact", "delete.retention.ms": "1"}]));
    let row = |v: u64| json!({"key": "a", "value": {"k": "a", "v": v}});
    kafka.produce("rows", [row(1)]);
    kafka.produce("in", [json!({"value": {"k": "a"}})]);
    let streams = "table T = R.from(k, topic: \"rows\").key(k)\nstream S = E.from(k, topic: \"in\").lookup(T as t, on: k == t.k).emit(v: t.v)";
    let process = kafka.directory.start(&kafka.program(EARLIEST, streams), CHECKPOINTS);
    wait_for(1, || data(&process).len());
    assert!(!stop(process).contains("may keep rows"));
    // The commit marker leaves a hole in the offsets, like compaction.
    kafka.call("produce", "rows", json!([[row(2)], "commit"]));
    kafka.produce("rows", [row(3)]);
    kafka
        .directory
        .start(&kafka.program(EARLIEST, streams), CHECKPOINTS)
        .wait_for_stderr("may keep rows that were deleted", TIMEOUT);
}
