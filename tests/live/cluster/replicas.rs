//! `replicas` with state or a partition key run as one pipeline on several workers, with the results of one.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, try_rarog, wait_for_outages, wait_for_status};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::{Observer, Publisher, Seen};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

const COUNTS: &str = r#"stream Counts = Reading
    .from(mqtt_1, topic: "in/{device}")
    .partition_by(device)
    .aggregate(device: device, n: count())
    .to(mqtt_1, topic: "out")
"#;

const PASSED: &str = "stream Passed = Other\n    .from(mqtt_1, topic: \"other\")\n    .to(mqtt_1, topic: \"passed\")\n";

/// No worker has this secret.
const CLOSED: &str = "connector closed = mqtt(host: \"127.0.0.1\", password: \"${RAROG_SECRET_MISSING}\")\n";

const DEVICES: u64 = 20;

fn group(replicas: u64, other: &str) -> Value {
    json!({"name": "devices", "pipelines": [
        {"name": "counts", "source": COUNTS, "replicas": replicas, "partition_key": "device"},
        {"name": "passed", "source": other},
    ]})
}

/// Waits until each device has produced the counts 1 to `rounds`.
fn wait_for(observer: &Observer, rounds: u64) {
    let wanted: BTreeSet<(String, u64)> =
        (0..DEVICES).flat_map(|device| (1..=rounds).map(move |n| (format!("d{device}"), n))).collect();
    let count = |output: &Seen| {
        let data = output.json();
        (data["device"].as_str().expect("it is a text").to_owned(), data["n"].as_u64().expect("it is a number"))
    };
    let counts = |seen: &[Seen]| seen.iter().map(count).collect::<BTreeSet<_>>();
    observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len() && counts(seen).is_superset(&wanted));
    assert_eq!(counts(&observer.seen()), wanted);
}

#[needs(Mosquitto)]
#[test]
fn topic_keyed_counts_survive_rescale_and_inject() {
    let cluster = Cluster::start(&Layout::raft(1, &[0, 0]));
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "devices");
    let mut publish = || {
        for device in 0..DEVICES {
            publisher.publish(&format!("in/d{device}"), 1, r#"{"v":1}"#);
        }
    };
    let rest = cluster.coordinator(0);
    let path = "/api/v1/cluster/pipeline-groups/devices";
    let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group(1, PASSED));
    assert_eq!((response.status, &response.json()["status"]), (201, &json!("running")), "{response}");
    publish();
    wait_for(&observer, 1);
    let response = rest.put(path, &group(3, PASSED)).expect("it answers");
    assert_eq!((response.status, &response.json()["status"]), (200, &json!("running")), "{response}");
    publish();
    wait_for(&observer, 2);
    for device in 0..DEVICES {
        let event = json!({"event_type": "Reading", "fields": {"device": format!("d{device}"), "v": 1}});
        let response = rest.post(&format!("{path}/inject"), &event).expect("it answers");
        assert_eq!(response.status, 200, "{response}");
    }
    wait_for(&observer, 3);
    // Another pipeline's failure to start rolls back the rescale, and the state is kept.
    let broken = format!("{CLOSED}{}", PASSED.replace(".to(mqtt_1", ".to(closed"));
    let response = rest.put(path, &group(2, &broken)).expect("it answers");
    assert_eq!((response.status, &response.json()["code"]), (409, &json!("start_failed")), "{response}");
    let now = rest.get(path).expect("it answers").json();
    assert_eq!((&now["status"], &now["placements"].as_array().map(Vec::len)), (&json!("running"), &Some(2)), "{now}");
    assert_eq!(now["pipelines"][0]["workers"], 3, "{now}");
    publish();
    wait_for(&observer, 4);
}

#[needs(Mosquitto)]
#[test]
fn operator_without_the_partition_key_sees_all_events() {
    const GROUP: &str = "/api/v1/cluster/pipeline-groups/g";
    let cluster = Cluster::start(&Layout::raft(1, &[0, 0]).long_ping_deadline());
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    let source = "stream N = Input .window(4) .aggregate(total: sum(v)) .emit(total)";
    let group =
        json!({"name": "g", "pipelines": [{"name": "p", "source": source, "replicas": 2, "partition_key": "k"}]});
    let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group);
    assert_eq!(response.status, 201, "{response}");
    let rest = cluster.coordinator(0);
    wait_until("it runs on both workers", TIMEOUT, || {
        let group = rest.get(GROUP).ok()?.json();
        (group["status"] == "running" && group["placements"][0]["spread"]["workers"].as_array()?.len() == 2)
            .then_some(())
    });
    let topology = rest.get("/api/v1/cluster/topology").expect("it answers").json();
    let text = |value: &Value| value.as_str().expect("it is a text").to_owned();
    let members = topology["groups"][0]["pipelines"].as_array().expect("it is a list");
    let workers: BTreeMap<_, _> =
        members.iter().map(|member| (text(&member["name"]), text(&member["worker_id"]))).collect();
    assert_eq!(Vec::from_iter(workers.keys()), ["p#0", "p#1"]);
    assert_ne!(workers["p#0"], workers["p#1"]);

    let mut totals = Vec::new();
    let mut inject_all = || {
        let mut owners = Vec::new();
        for (v, k) in (1..).zip('a'..='h') {
            let event = json!({"event_type": "Input", "fields": {"k": k, "v": v}});
            let response = rest.post(&format!("{GROUP}/inject"), &event).expect("it answers");
            assert_eq!(response.status, 200, "{response}");
            let answer = response.json();
            let outputs = answer["worker_response"]["output_events"].as_array().expect("it is a list");
            totals.extend(outputs.iter().map(|output| output["fields"]["total"].clone()));
            assert_eq!(workers[&text(&answer["routed_to"])], text(&answer["worker_id"]));
            owners.push(text(&answer["routed_to"]));
        }
        owners
    };
    let owners = inject_all();
    assert_eq!(BTreeSet::from_iter(&owners).len(), 2, "{owners:?}");
    assert_eq!(inject_all(), owners);
    assert_eq!(totals, [10, 26, 10, 26]);
}

const KEYS: u64 = 12;

const ALL_FORMS: &str = r#"event Reading { k: int, v: int, site: str }
event Injected { k: int, site: str }
stream Plain = Reading.from(mqtt_1, topic: "plain")
stream Batched = Reading.from(mqtt_1, topic: "batches", each: items)
stream ByTopic = Reading.from(mqtt_1, topic: "devices/{k}")
stream Counts = merge(Plain, Batched, ByTopic, Injected)
    .partition_by(k)
    .aggregate(k: k, n: count())
    .to(mqtt_1, topic: "out", delivery: "exactly_once")
"#;

struct Counting {
    publisher: Publisher,
    observer: Observer,
    cluster: Cluster,
}

impl Counting {
    fn start() -> Counting {
        let cluster = Cluster::start(&Layout::raft(1, &[0, 0, 0]).long_ping_deadline());
        cluster.wait_until_writable();
        cluster.wait_for_workers(0, 3, TIMEOUT);
        assert_eq!(cluster.register_connector(0, 1).status, 201);
        let uri = cluster.broker.uri();
        Counting {
            publisher: Publisher::connect(&uri, "load"),
            observer: Observer::subscribe(&uri, "judge", "out", 1),
            cluster,
        }
    }

    /// Applies a program as `g/p` with these settings, and returns the warnings other than diagnostics.
    fn apply(&self, program: &str, settings: &str) -> String {
        let folder = self.cluster.directory().join("g");
        fs::create_dir_all(&folder).expect("the directory is writable");
        fs::write(folder.join("p.vpl"), program).expect("the directory is writable");
        fs::write(folder.join("group.toml"), format!("[pipelines.p]\n{settings}\n"))
            .expect("the directory is writable");
        let stderr =
            self.stderr_of(&["apply", folder.to_str().expect("paths are text"), "--no-keep-state", "--wait"], 0);
        stderr.lines().filter(|line| line.starts_with("warning: ")).collect()
    }

    #[track_caller]
    fn stderr_of(&self, words: &[&str], expected_code: i32) -> String {
        let (code, stdout, stderr) = try_rarog(&self.cluster, words);
        assert_eq!(code, expected_code, "{words:?}: {stdout}{stderr}");
        stderr
    }

    fn publish(&mut self, topic: &str, payload: impl ToString) {
        self.publisher.publish(topic, 1, payload.to_string());
        self.publisher.finish();
    }

    /// Publishes five events for each key.
    fn publish_all_forms(&mut self) {
        let all: Vec<Value> = (0..KEYS).map(|k| json!({"k": k})).collect();
        self.publish("plain", json!(all));
        self.publish("batches", json!({"items": all}));
        for k in 0..KEYS {
            self.publish("plain", json!({"k": k}));
            self.publish("plain", json!({"k": k as f64}));
            self.publish(&format!("devices/{k}"), json!({"v": 1}));
        }
    }

    /// Asserts that each key is counted from 1 to `count`, each number once.
    #[track_caller]
    fn assert_counted(&self, count: u64) {
        self.observer.wait_for((KEYS * count) as usize, TIMEOUT);
        let pair = |seen: &Seen| ["k", "n"].map(|field| seen.json()[field].as_u64().expect("it is a number"));
        let mut counted: Vec<[u64; 2]> = self.observer.seen().iter().map(pair).collect();
        counted.sort_unstable();
        assert_eq!(counted, (0..KEYS).flat_map(|k| (1..=count).map(move |n| [k, n])).collect::<Vec<_>>());
    }

    fn dead_letters(&self) -> u64 {
        let listed: Value = serde_json::from_str(&rarog(&self.cluster, &["dlq", "ls", "p", "--json"])).expect("JSON");
        listed["total"].as_u64().expect("it is a number")
    }
}

#[needs(Mosquitto)]
#[test]
fn keyed_counts_survive_rescale_replay_and_kill() {
    let mut fixture = Counting::start();
    let settings = "replicas = 2\npartition_key = \"k\"\nstate = \"required\"";
    fixture.apply(ALL_FORMS, settings);
    // The file describes what is deployed.
    rarog(&fixture.cluster, &["diff", &fixture.cluster.directory().join("g").to_string_lossy()]);
    fixture.publish_all_forms();
    fixture.assert_counted(5);

    fixture.publish("plain", "no JSON");
    fixture.publish("batches", json!({"items": (0..KEYS).map(|k| json!({"k": k, "v": 0.5})).collect::<Vec<_>>()}));
    for k in 0..KEYS {
        let event = json!({"event_type": "Injected", "fields": {"k": k.to_string()}});
        let response = fixture.cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups/g/inject", &event);
        assert_eq!(response.expect("a response").status, 200);
    }
    fixture.publish_all_forms();
    fixture.assert_counted(11);
    assert_eq!(fixture.dead_letters(), KEYS + 1);

    // No key decides the results.
    fixture.stderr_of(&["rescale", "p", "--replicas", "3", "--partition-key", "site", "--wait"], 0);
    fixture.apply(&ALL_FORMS.replace("v: int", "v: float"), "replicas = 3");
    rarog(&fixture.cluster, &["dlq", "replay", "p", "--reason", "bad_field"]);
    fixture.assert_counted(12);
    fixture.publish_all_forms();
    fixture.assert_counted(17);
    fixture.cluster.workers[0].kill();
    fixture.publish_all_forms();
    fixture.assert_counted(22);
    wait_for_outages(&fixture.cluster);
    fixture.cluster.workers[0].launch();
    // The record that is no JSON stays a dead letter.
    wait_for_status(&fixture.cluster, 0, "has dead letters");
}
