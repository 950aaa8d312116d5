//! Keyed replicas produce the same results as one replica, and commands report unsuitable partition keys.

use super::commands::{wait_for_outages, wait_for_status};
use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, try_rarog};
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::{Observer, Publisher, Seen};
use serde_json::{Value, json};
use std::fs;

const KEYS: u64 = 12;

const COUNTS: &str = r#"event Reading { k: int, v: int, site: str }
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
        let cluster = Cluster::start(&Layout::raft(1, &[0, 0]).long_ping_deadline());
        cluster.wait_until_writable();
        cluster.wait_for_workers(0, 2, TIMEOUT);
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

    fn dead_letters(&self, replica: &str) -> u64 {
        let listed: Value =
            serde_json::from_str(&rarog(&self.cluster, &["dlq", "ls", replica, "--json"])).expect("JSON");
        listed["total"].as_u64().expect("it is a number")
    }
}

#[needs(Mosquitto)]
#[test]
fn records_are_routed_by_key() {
    const REPLICAS: [&str; 3] = ["p#0", "p#1", "p#2"];
    let mut fixture = Counting::start();
    let settings = "replicas = 3\npartition_key = \"k\"\nstate = \"required\"";
    assert_eq!(fixture.apply(COUNTS, settings), "");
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
    assert_eq!(REPLICAS.map(|replica| fixture.dead_letters(replica)).iter().sum::<u64>(), KEYS + 1);

    // The rescale moves keys away from the replicas that have their dead letters.
    assert_eq!(fixture.stderr_of(&["rescale", "p", "--replicas", "4", "--keep-state", "--wait"], 0), "");
    fixture.apply(&COUNTS.replace("v: int", "v: float"), &settings.replace('3', "4"));
    for replica in REPLICAS {
        rarog(&fixture.cluster, &["dlq", "replay", replica, "--reason", "bad_field"]);
    }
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

#[needs(Mosquitto)]
#[test]
fn status_reports_missing_partition_key() {
    let mut fixture = Counting::start();
    let warnings = fixture.apply(COUNTS, "replicas = 3\npartition_key = \"K\"");
    assert!(
        warnings.contains("g/p: no event declares the partition key K") && warnings.contains("mean k?"),
        "{warnings}"
    );
    fixture.publish_all_forms();
    fixture.assert_counted(5);
    let status = || try_rarog(&fixture.cluster, &["status"]);
    let is_reported =
        || Some(status()).filter(|(_, text, _)| text.contains("no record of pipeline g/p has its partition key K"));
    let ((code, ..), _) = wait_until_with(TIMEOUT, is_reported, || status().1);
    assert_eq!(code, 1);

    rarog(&fixture.cluster, &["rescale", "p", "--replicas", "3", "--partition-key", "k", "--no-keep-state", "--wait"]);
    fixture.publish_all_forms();
    fixture.assert_counted(10);
    wait_until("all is well", TIMEOUT, || (try_rarog(&fixture.cluster, &["status"]).0 == 0).then_some(()));
}

#[needs(Mosquitto)]
#[test]
fn commands_warn_about_mismatched_keys() {
    let fixture = Counting::start();
    assert_eq!(fixture.apply(COUNTS, ""), "");
    let by_site = ["rescale", "p", "--replicas", "2", "--partition-key", "site", "--wait"];
    let refusal = fixture.stderr_of(&by_site, 1);
    let by_site = [&by_site[..], &["--no-keep-state"]].concat();
    assert!(refusal.contains("nothing was changed") && refusal.contains("g/p: Counts: "), "{refusal}");
    assert!(!rarog(&fixture.cluster, &["ls"]).contains("p#1"));
    fixture.apply(COUNTS, "state = \"required\"");
    let (code, _, refusal) = try_rarog(&fixture.cluster, &by_site);
    assert!(code != 0 && refusal.contains("nothing was changed"), "{refusal}");

    fixture.apply(COUNTS, "state = \"checkpointed\"");
    let not_keyed = "is not keyed by the partition key site";
    let warnings = fixture.stderr_of(&by_site, 0);
    assert!(warnings.contains(not_keyed) && warnings.contains("may lose state"), "{warnings}");
    let settings = "replicas = 2\npartition_key = \"site\"";
    assert!(fixture.apply(COUNTS, settings).contains(not_keyed));
    assert_eq!(
        fixture.apply(&COUNTS.replace("partition_by(k)", "partition_by(k, site)"), settings),
        "warning: g/p: Counts: .partition_by(k) .aggregate(k, n: count(), _partition) loses its state"
    );
    let shared = COUNTS.replace("\"plain\"", "\"$share/g/plain\"");
    assert!(fixture.apply(&shared, settings).contains("records are lost: $share/g/plain"));
}
