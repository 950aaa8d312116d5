//! `delivery: "exactly_once"` across repeated worker kills, pauses and a migration. A subscriber that does not
//! deduplicate receives each output once and in order.
//!
//! `RAROG_KILLS` sets the number of faults (default: 4).

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{wait_until_unhealthy, wait_until_well};
use rarog_connectors::mqtt::{Address, LinkState, MqttConfig, MqttSource, SourceConfig};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::program::{is_hot, reading};
use rarog_testkit::publisher::StopLoadOnDrop;
use rarog_testkit::random::fault_choices;
use rarog_testkit::{Observer, Publisher, Seen};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Readings per second.
const RATE: f64 = 1000.0;

/// Together, these strings exceed the size of one stored checkpoint part.
const TEXTS: usize = 10;
const TEXT_BYTES: usize = 900_000;

/// Sends hot readings to an exactly-once and an at-least-once topic, and forwards `Text` events.
const PROGRAM: &str = r#"event SensorReading:
    sensor_id: str
    temperature: float
    seq: int
stream Hot = SensorReading
    .from(mqtt_1, topic: "in")
    .where(temperature > 50.0)
stream Once = Hot
    .emit(seq: seq)
    .to(mqtt_1, topic: "out/once", delivery: "exactly_once")
stream More = Hot
    .emit(seq: seq)
    .to(mqtt_1, topic: "out/more")
event Text:
    text: str
stream Texts = Text
    .from(mqtt_1, topic: "texts")
    .emit(text: text)
    .to(mqtt_1, topic: "copies", delivery: "exactly_once")
"#;

fn numbers(seen: &[Seen], topic: &str) -> Vec<u64> {
    let of_topic = seen.iter().filter(|output| *output.topic == *topic);
    of_topic.map(|output| output.json()["seq"].as_u64().expect("a number")).collect()
}

/// Extracts rarog's client ids from a broker log.
fn client_ids(log: &str) -> BTreeSet<String> {
    let ids = log.lines().filter_map(|line| line.split_once(" as ")?.1.split_once(' '));
    ids.map(|(id, _)| id.to_owned()).filter(|id| id.starts_with("rarog-")).collect()
}

/// Returns whether the broker has a session for `client_id`. The check deletes the session.
fn has_session(port: u16, client_id: &str) -> bool {
    let mqtt = MqttConfig::new(Address::new("127.0.0.1", port), client_id);
    let config = SourceConfig { session_expiry: Duration::ZERO, ..SourceConfig::new(mqtt, ["none".to_owned()]) };
    let source = MqttSource::start(config, || {}, None).expect("the configuration is valid");
    source.wait_connected(TIMEOUT).expect("the broker is there");
    let state = source.state();
    source.close(TIMEOUT);
    state == LinkState::Connected { session_present: true }
}

/// Publishes readings until `stop` is set and returns their count.
fn publish_until(stop: &AtomicBool, uri: &str) -> u64 {
    let mut publisher = Publisher::connect(uri, "load");
    let mut count = 0;
    let readings = (0..).take_while(|_| !stop.load(Ordering::Acquire)).inspect(|_| count += 1);
    publisher.publish_paced("in", 1, RATE, readings.map(|seq| reading(seq).into_bytes()));
    assert_eq!(publisher.finish(), 0, "no reading is published twice");
    count
}

#[needs(Mosquitto)]
#[test]
fn exactly_once_across_failovers() {
    let choices = fault_choices(4);
    let losses = choices.len();
    let mut cluster = Cluster::start(&Layout::raft(1, &[0, 0, 0]));
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 3, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let group = json!({"name": "once", "pipelines": [{"name": "once", "source": PROGRAM}]});
    let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &group).expect("it answers");
    assert_eq!(response.status, 201, "{response}");
    let group = response.json()["id"].as_str().expect("groups have ids").to_owned();
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out/#", 1);
    cluster.wait_placed(0, "once", "", TIMEOUT);
    let copies = Observer::subscribe(&cluster.broker.uri(), "copies", "copies", 1);
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "texts");
    let text = "x".repeat(TEXT_BYTES);
    for n in 0..TEXTS {
        publisher.publish("texts", 1, format!(r#"{{"type":"Text","text":"{n}{text}"}}"#));
    }
    copies.wait_for(TEXTS, TIMEOUT);
    let stop = AtomicBool::new(false);
    let uri = cluster.broker.uri();
    let count = thread::scope(|scope| {
        let end = StopLoadOnDrop(&stop);
        let load = scope.spawn(|| publish_until(&stop, &uri));
        for (loss, choice) in choices.into_iter().enumerate() {
            thread::sleep(Duration::from_millis(300 + choice as u64 * 137 % 1000));
            let (on, _) = cluster.placement(0, "once").expect("it is placed");
            let at = cluster.worker(&on);
            // A paused worker wakes up with outputs in flight, still assuming that it is the owner.
            let is_paused = loss % 2 == 1;
            if is_paused {
                cluster.workers[at].pause()
            } else {
                cluster.workers[at].kill()
            }
            cluster.wait_placed(0, "once", &on, TIMEOUT);
            wait_until_unhealthy(&cluster, at);
            if is_paused {
                cluster.workers[at].resume()
            } else {
                cluster.workers[at].launch()
            }
            wait_until_well(&cluster);
        }
        let (on, _) = cluster.placement(0, "once").expect("it is placed");
        let target = cluster.workers.iter().find(|worker| worker.name != on).expect("there are three").name.clone();
        let path = format!("/api/v1/cluster/pipelines/{group}/once/migrate");
        let response = cluster.coordinator(0).post(&path, &json!({"target_worker_id": target})).expect("it answers");
        assert_eq!(response.status, 202, "{response}");
        cluster.wait_placed(0, "once", &on, TIMEOUT);
        drop(end);
        load.join().expect("it has published everything")
    });
    let wanted: Vec<u64> = (0..count).filter(|seq| is_hot(*seq)).collect();
    let is_complete = observer.wait_until(TIMEOUT, |seen| {
        ["out/once", "out/more"]
            .iter()
            .all(|topic| seen.iter().filter(|of| &*of.topic == *topic).count() >= wanted.len())
    });
    observer.settle(Duration::from_millis(500));
    let seen = observer.seen();
    let once = numbers(&seen, "out/once");
    let more = numbers(&seen, "out/more").len();
    assert_eq!(copies.count(), TEXTS);
    println!("{count} readings, {losses} losses: {} outputs once, and {more} without", wanted.len());
    assert!(is_complete, "{} of {} arrived\n{}", once.len(), wanted.len(), cluster.logs());
    assert!(once == wanted, "{} in place of {}\n{}", once.len(), wanted.len(), cluster.logs());
    assert!(more > wanted.len(), "no fault caused a duplicate");
    let response = cluster.coordinator(0).delete(&format!("/api/v1/cluster/pipeline-groups/{group}"));
    assert!(response.is_ok_and(|response| response.status < 300), "the group is deleted");
    let clients = client_ids(&cluster.broker.log());
    assert!(clients.len() >= 4, "a source, two sinks and the echoes of one: {clients:?}");
    let port = cluster.broker.port();
    wait_until("its sessions are removed", TIMEOUT, || {
        let metrics = cluster.coordinator(0).get("/metrics").ok()?.body;
        metrics.lines().any(|line| line == "rarog_sessions_to_remove 0").then_some(())
    });
    let left: Vec<&String> = clients.iter().filter(|client| has_session(port, client)).collect();
    assert!(left.is_empty(), "the broker keeps {left:?}");
}

/// A running count of readings per sensor.
const COUNTS: &str = r#"connector shown = console()
stream Counts = SensorReading
    .from(mqtt_1, topic: "in")
    .partition_by(sensor_id)
    .aggregate(sensor_id: sensor_id, n: count())
    .to(mqtt_1, topic: "counts", delivery: "exactly_once")
stream Rounds = Counts
    .where(n % 100 == 0)
    .to(shown)
"#;

#[needs(Mosquitto)]
#[test]
fn exactly_once_across_rescales() {
    let cluster = Cluster::start(&Layout::raft(1, &[0, 0, 0]));
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 3, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let group = |replicas: u64| {
        let pipeline = json!({"name": "counts", "source": COUNTS, "replicas": replicas, "partition_key": "sensor_id"});
        json!({"name": "counts", "pipelines": [pipeline]})
    };
    let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group(1));
    assert_eq!((response.status, &response.json()["status"]), (201, &json!("running")), "{response}");
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "counts", 1);
    let stop = AtomicBool::new(false);
    let uri = cluster.broker.uri();
    let count = thread::scope(|scope| {
        let end = StopLoadOnDrop(&stop);
        let load = scope.spawn(|| publish_until(&stop, &uri));
        for replicas in [3, 2, 1] {
            observer.wait_for(observer.count() + 500, TIMEOUT);
            let path = "/api/v1/cluster/pipeline-groups/counts";
            let response = cluster.coordinator(0).put(path, &group(replicas)).expect("it answers");
            assert_eq!(response.status, 200, "{response}");
            wait_until("it runs on its workers", TIMEOUT, || {
                let group = cluster.coordinator(0).get(path).ok()?.json();
                let secondaries = group["placements"][0]["secondaries"].as_array().map_or(0, Vec::len);
                let all = 1 + secondaries as u64 == replicas;
                (all && group["status"] == "running").then_some(())
            });
        }
        drop(end);
        load.join().expect("it has published everything")
    });
    observer.wait_until(TIMEOUT, |seen| seen.len() >= count as usize);
    observer.settle(Duration::from_millis(500));
    let mut seen: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for output in observer.seen() {
        let data = output.json();
        let sensor = data["sensor_id"].as_str().expect("a sensor").to_owned();
        seen.entry(sensor).or_default().push(data["n"].as_u64().expect("a number"));
    }
    let mut wanted: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for seq in 0..count {
        let of_sensor = wanted.entry(format!("s{}", seq % 100)).or_default();
        of_sensor.push(of_sensor.len() as u64 + 1);
    }
    let differ = wanted.iter().find(|(sensor, counts)| seen.get(*sensor) != Some(*counts));
    assert_eq!(differ.map(|(sensor, _)| (sensor, seen.get(sensor))), None, "{}", cluster.logs());
}
