//! Replicas of a pipeline whose partition key comes from the topic.

use crate::live::cluster::TIMEOUT;
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::{Observer, Publisher, Seen};
use serde_json::{Value, json};
use std::collections::BTreeSet;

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
    assert_eq!((&now["status"], &now["placements"].as_array().map(Vec::len)), (&json!("running"), &Some(4)), "{now}");
    publish();
    wait_for(&observer, 4);
}
