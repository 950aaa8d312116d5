//! RabbitMQ's MQTT plugin and NATS's MQTT listener. The ignored tests need these servers, and are run by
//! `tests/kit/other-brokers.sh`.

use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::other_broker::OtherBroker;
use rarog_testkit::relay::Relay;
use rarog_testkit::sums::reading;
use rarog_testkit::{Observer, Process, program};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_mins(2);
const CONNECTED: &str = "(in): connected";

fn connector(port: u16, protocol: &str) -> String {
    format!("connector broker = mqtt(host: \"127.0.0.1\", port: {port}, protocol: \"{protocol}\")\n")
}

/// Prints the running count and sum of the readings on `in`.
fn totals(port: u16, protocol: &str) -> String {
    let stream = "stream Totals = Reading .from(broker, topic: \"in\") .aggregate(n: count(), total: sum(v))";
    format!("{}{stream} .emit(n: n, total: total)\n", connector(port, protocol))
}

fn start(broker: &OtherBroker, name: &str, text: &str, interval: &str) -> Process {
    let path = program::write(broker.directory(), "test", text);
    let state = broker.directory().join("state");
    let [path, state] = [&path, &state].map(|path| path.to_str().expect("temporary paths are text"));
    let arguments = ["run", path, "--checkpoint-dir", state, "--checkpoint-interval", interval];
    Process::rarog(broker.directory(), name, &arguments)
}

/// Waits until the count is at least `count`, and returns the latest count and sum.
fn wait_for_count(process: &Process, count: u64) -> (u64, u64) {
    let latest = || {
        let line: Value = serde_json::from_str(process.stdout().lines().last()?).ok()?;
        let data = line.get("data").unwrap_or(&line);
        Some((data["n"].as_u64()?, data["total"].as_f64()? as u64)).filter(|(n, _)| *n >= count)
    };
    let describe = || format!("a count of {count}:\n{}\n{:?}", process.stderr(), process.stdout().lines().last());
    wait_until_with(TIMEOUT, latest, describe).0
}

/// Counts 300 readings through five cut connections and three kills, and returns the logs of all runs.
fn count_through_faults(broker: &OtherBroker, protocol: &str) -> String {
    const BATCH: u64 = 30;
    let relay = Relay::to(&broker.uri());
    let text = totals(relay.port(), protocol);
    let mut process = start(broker, "run", &text, "1s");
    let mut log = String::new();
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    for batch in 0..10 {
        broker.publish("in", (batch * BATCH..(batch + 1) * BATCH).map(reading));
        wait_for_count(&process, batch * BATCH + 13);
        match batch {
            0..5 => {
                relay.cut();
                relay.heal();
            }
            5..8 => {
                process.kill();
                log += &process.stderr();
                process = start(broker, &format!("run-{batch}"), &text, "1s");
            }
            _ => {}
        }
    }
    assert_eq!(wait_for_count(&process, 10 * BATCH), (10 * BATCH, (0..10 * BATCH).sum()), "{log}");
    log + &process.stderr()
}

/// Replicas without a key fail on this broker, and a rescale to them is rolled back.
fn assert_keyless_replicas_are_refused(port: u16, protocol: &str) {
    let cluster = Cluster::start(&Layout::raft(1, &[0]).long_ping_deadline());
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 1, TIMEOUT);
    let source = connector(port, protocol) + "stream Plain = Reading .from(broker, topic: \"in\") .emit(v: v)\n";
    let group = |name: &str, replicas: u64| json!({"name": name, "pipelines": [{"name": name, "source": source, "replicas": replicas}]});
    let rest = cluster.coordinator(0);
    let groups = "/api/v1/cluster/pipeline-groups";
    let wait_for = |name: &str, status: &str| {
        let get = || rest.get(&format!("{groups}/{name}")).expect("it answers").json();
        let has_status = || Some(get()).filter(|group| group["status"] == status);
        wait_until_with(TIMEOUT, has_status, || format!("{status}: {}", get())).0
    };
    cluster.post_with_retry(0, groups, &group("two", 2));
    assert!(wait_for("two", "failed").to_string().contains("use workers instead of replicas"));
    cluster.post_with_retry(0, groups, &group("one", 1));
    wait_for("one", "running");
    let response = rest.put(&format!("{groups}/one"), &group("one", 2)).expect("it answers");
    assert_eq!((response.status, &response.json()["code"]), (409, &json!("start_failed")), "{response}");
    assert!(response.body.contains("use workers"), "{response}");
    wait_for("one", "running");
}

/// Announces that it has no shared subscriptions and grants every filter, like RabbitMQ. Handles only short packets.
fn serve_without_sharing(mut client: TcpStream) -> std::io::Result<()> {
    loop {
        let mut header = [0; 2];
        client.read_exact(&mut header)?;
        assert!(header[1] < 128);
        let mut body = vec![0; header[1].into()];
        client.read_exact(&mut body)?;
        match header[0] >> 4 {
            1 => client.write_all(&[0x20, 5, 0, 0, 2, 0x2A, 0])?,
            8 => client.write_all(&[0x90, 4, body[0], body[1], 0, 1])?,
            12 => client.write_all(&[0xD0, 0])?,
            _ => return Ok(()),
        }
    }
}

#[needs(Mosquitto)]
#[test]
fn keyless_replicas_need_shared_subscriptions() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let port = listener.local_addr().expect("it is bound").port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            drop(thread::spawn(|| serve_without_sharing(client)));
        }
    });
    assert_keyless_replicas_are_refused(port, "5");
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs RabbitMQ"]
fn rabbitmq_311_deduplicates_and_rejects_keyless_replicas() {
    let broker = OtherBroker::rabbitmq();
    let log = count_through_faults(&broker, "3.1.1");
    assert!(log.contains("under new packet ids"), "{log}");
    assert_keyless_replicas_are_refused(broker.port(), "3.1.1");
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs RabbitMQ 3.13 or newer"]
fn rabbitmq_5_deduplicates_and_rejects_keyless_replicas() {
    let broker = OtherBroker::rabbitmq();
    let log = count_through_faults(&broker, "5");
    assert!(log.contains("under new packet ids"), "{log}");
    assert_keyless_replicas_are_refused(broker.port(), "5");
}

#[test]
#[ignore = "needs RabbitMQ 3.13 or newer"]
fn rabbitmq_5_exactly_once_across_kills() {
    const COUNT: u64 = 6000;
    let broker = OtherBroker::rabbitmq();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let text = format!(
        "{}connector load = generator(rate: 1000, count: {COUNT})\nstream Out = SensorReading .from(load) \
         .emit(seq: seq) .to(broker, topic: \"out\", delivery: \"exactly_once\")\n",
        connector(broker.port(), "5")
    );
    for kill in 1..=3 {
        // Only pending outputs trigger checkpoints.
        let _process = start(&broker, &format!("run-{kill}"), &text, "1h");
        observer.wait_for(observer.count() + 300, TIMEOUT);
    }
    let mut last = start(&broker, "last", &text, "1h");
    assert_eq!(last.wait(TIMEOUT).code(), Some(0), "{}", last.stderr());
    observer.wait_until(TIMEOUT, |seen| seen.last().is_some_and(|output| output.json()["seq"] == COUNT - 1));
    let numbers: Vec<u64> = observer.seen().iter().filter_map(|output| output.json()["seq"].as_u64()).collect();
    assert!(numbers.iter().copied().eq(0..COUNT), "{} outputs:\n{}", numbers.len(), last.stderr());
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs NATS"]
fn nats_deduplicates_and_rejects_keyless_replicas() {
    let broker = OtherBroker::nats(Duration::from_secs(2));
    let log = count_through_faults(&broker, "3.1.1");
    assert!(!log.contains("under new packet ids"), "{log}");
    assert_keyless_replicas_are_refused(broker.port(), "3.1.1");
}

#[test]
#[ignore = "needs NATS"]
fn nats_protocol_and_ack_wait_warnings() {
    let broker = OtherBroker::nats(Duration::from_secs(15));
    start(&broker, "five", &totals(broker.port(), "5"), "1h").wait_for_stderr(r#"set protocol: "3.1.1""#, TIMEOUT);
    let text = totals(broker.port(), "3.1.1");
    let mut process = start(&broker, "first", &text, "1h");
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    broker.publish("in", (0..3).map(reading));
    wait_for_count(&process, 3);
    process.kill();
    let mut process = start(&broker, "second", &text, "1h");
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    broker.publish("in", (3..4).map(reading));
    process.wait_for_stderr("ack_wait", TIMEOUT);
    assert_eq!(wait_for_count(&process, 4), (4, 6));
}
