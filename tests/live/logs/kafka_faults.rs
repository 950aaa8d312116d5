//! Several brokers, leader changes and injected errors, on librdkafka's mock cluster.

use super::super::directory::{Directory, TIMEOUT, data, stop};
use super::wait_for;
use rarog_testkit::Process;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::RDKafkaApiKey as Api;
use rdkafka::types::RDKafkaRespErr::{self as Error};
use std::io::Write;

struct Loop {
    cluster: MockCluster<'static, DefaultProducerContext>,
    directory: Directory,
    process: Process,
}

impl Loop {
    /// Starts a pipeline that writes a followed file to a topic, and prints what it reads there.
    fn start(parameters: &str, options: &str) -> Loop {
        let cluster = MockCluster::new(3).expect("it starts");
        let directory = Directory::new();
        cluster.create_topic("t", 3, 3).expect("it is created");
        directory.write("in.jsonl", "");
        let program = format!(
            "connector k = kafka(brokers: \"{}\", topic: \"t\", message_timeout_ms: 2000{parameters})\n\
             connector f = file(path: \"DIR/in.jsonl\", follow: true)\n\
             stream Out = In.from(f).select(event_type: \"Back\", v).to(k, key: v)\nstream S = Back.from(k).emit(back: v)",
            cluster.bootstrap_servers()
        );
        Loop { process: directory.connect(&program, options), cluster, directory }
    }

    fn write(&self, numbers: std::ops::Range<u64>) {
        let mut file =
            std::fs::File::options().append(true).open(self.directory.path("in.jsonl")).expect("it is there");
        for v in numbers {
            writeln!(file, "{{\"v\":{v}}}").expect("it is written");
        }
    }

    fn wait_for_all(&self, count: usize) -> usize {
        let back = || data(&self.process).iter().filter_map(|result| result["back"].as_u64()).collect::<Vec<_>>();
        wait_for(count, || std::collections::BTreeSet::from_iter(back()).len());
        back().len()
    }
}

#[test]
fn leader_changes_and_broker_failures_lose_nothing() {
    let mut test = Loop::start("", "");
    test.write(0..100);
    test.cluster.request_errors(Api::Produce, &[Error::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS; 3]);
    test.cluster.request_errors(Api::Fetch, &[Error::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION; 3]);
    for partition in 0..3 {
        test.cluster.partition_leader("t", partition, Some(1)).expect("it exists");
    }
    test.write(100..200);
    assert_eq!(test.wait_for_all(200), 200);
    test.cluster.broker_down(1).expect("it exists");
    test.write(200..300);
    test.process.wait_for_stderr("(in): not connected", TIMEOUT);
    test.process.wait_for_stderr("(out): not connected", TIMEOUT);
    for partition in 0..3 {
        test.cluster.partition_leader("t", partition, Some(2)).expect("it exists");
    }
    test.cluster.broker_up(1).expect("it exists");
    test.wait_for_all(300);
    stop(test.process);
    test.directory.assert_dead(&[]);
}

#[test]
fn failed_fetch_is_reported_and_retried() {
    let mut test = Loop::start("", "");
    test.cluster.request_errors(Api::Fetch, &[Error::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED]);
    test.write(0..50);
    test.process.wait_for_stderr("authorization failed", TIMEOUT);
    assert_eq!(test.wait_for_all(50), 50);
    // Only the first of consecutive failures is logged.
    wait_for(true, || test.process.stderr().rsplit("(in): not connected").next().unwrap().contains("(in): connected"));
    test.cluster.request_errors(Api::OffsetCommit, &[Error::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED]);
    test.write(50..60);
    test.process.wait_for_stderr("grant the user Read on the group", TIMEOUT);
    assert_eq!(test.wait_for_all(60), 60);
}

#[test]
fn partition_that_delivers_nothing_is_reported() {
    let mut test = Loop::start("", "");
    // librdkafka retries these without reporting them.
    test.cluster.request_errors(Api::Fetch, &[Error::RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR; 10_000]);
    test.write(0..10);
    test.process.wait_for_stderr("has more records, but does not deliver them", TIMEOUT);
    test.cluster.clear_request_errors(Api::Fetch);
    assert_eq!(test.wait_for_all(10), 10);
}

#[test]
fn slow_broker_suggests_a_quota() {
    let mut test = Loop::start("", "");
    for broker in 1..=3 {
        test.cluster.broker_round_trip_time(broker, std::time::Duration::from_secs(8)).expect("it exists");
    }
    test.process.wait_for_stderr("throttles this client by a quota", TIMEOUT);
}

#[test]
fn transactions_continue_after_errors_and_an_outage() {
    let mut test = Loop::start(", exactly_once: true", "--checkpoint-dir DIR/state --checkpoint-interval 50ms");
    test.cluster.request_errors(Api::AddPartitionsToTxn, &[Error::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED]);
    test.write(0..50);
    test.process.wait_for_stderr("(out): not connected", TIMEOUT);
    assert_eq!(test.wait_for_all(50), 50);
    for broker in 1..=3 {
        test.cluster.broker_down(broker).expect("it exists");
    }
    test.write(50..100);
    test.process.wait_for_stderr("(in): not connected", TIMEOUT);
    for broker in 1..=3 {
        test.cluster.broker_up(broker).expect("it exists");
    }
    // The mock does not hide aborted records, so it cannot show that none is repeated.
    test.wait_for_all(100);
    test.directory.assert_dead(&[]);
}

#[test]
fn recreated_topic_is_noticed_after_a_restart() {
    let options = "--checkpoint-dir DIR/state --checkpoint-interval 50ms";
    let first = Loop::start("", options);
    first.write(0..10);
    first.wait_for_all(10);
    stop(first.process);
    // A topic of the same name, which has grown beyond the stored offsets.
    let second = Loop::start("", "");
    second.write(100..200);
    second.wait_for_all(100);
    let program = first.directory.read("program.vpl");
    let program = program.replace(&first.cluster.bootstrap_servers(), &second.cluster.bootstrap_servers());
    let mut refusing = first.directory.start(&program, options);
    assert!(!refusing.wait(TIMEOUT).success());
    assert!(refusing.stderr().contains("deleted and created again"), "{}", refusing.stderr());
    let program = program.replace("topic: \"t\"", "topic: \"t\", out_of_range: \"earliest\"");
    let process = first.directory.start(&program, options);
    wait_for(100, || data(&process).iter().filter(|result| result["back"].as_u64() >= Some(100)).count());
    assert!(stop(process).contains("continuing at offset 0"));
}

#[test]
fn expired_transaction_is_no_takeover() {
    let options = "--checkpoint-dir DIR/state --checkpoint-interval 50ms";
    let mut test = Loop::start(", exactly_once: true, transaction_timeout_ms: 2000", options);
    test.write(0..10);
    test.wait_for_all(10);
    // A transaction takes several round trips.
    for broker in 1..=3 {
        test.cluster.broker_round_trip_time(broker, std::time::Duration::from_millis(700)).expect("it exists");
    }
    test.cluster.request_errors(Api::EndTxn, &[Error::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH]);
    test.write(10..20);
    test.process.wait_for_stderr("(out): not connected", TIMEOUT);
    for broker in 1..=3 {
        test.cluster.broker_round_trip_time(broker, std::time::Duration::ZERO).expect("it exists");
    }
    test.write(20..30);
    test.wait_for_all(30);
}

#[test]
fn refused_commits_do_not_stop_a_checkpointed_source() {
    let mut test = Loop::start("", "--checkpoint-dir DIR/state --checkpoint-interval 50ms");
    test.cluster.request_errors(Api::OffsetCommit, &[Error::RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID; 100]);
    test.write(0..10);
    test.process.wait_for_stderr("(in): warning: ", TIMEOUT);
    test.write(10..20);
    assert_eq!(test.wait_for_all(20), 20);
    assert!(!test.process.stderr().contains("(in): not connected"), "{}", test.process.stderr());
}
