//! Pipelines that reach their state limit.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{wait_for_status, wait_until_well};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::{Observer, Publisher};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::thread;

/// This many 200-character ids exceed a 1 MB state limit.
const COUNT: u64 = 8_000;
const EVENT: &str = "event Seen:\n    id: str\n";

fn start(text: &str) -> Cluster {
    let cluster = Cluster::start(&Layout::raft(1, &[0, 0]));
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &bounded(text, "1MB"));
    assert_eq!(response.expect("it answers").status, 201);
    cluster.wait_placed(0, "bounded", "", TIMEOUT);
    cluster
}

fn bounded(text: &str, max_state: &str) -> Value {
    json!({"name": "bounded", "pipelines": [{"name": "bounded", "source": text, "max_state": max_state}]})
}

/// Waits until the pipeline is in `phase` and returns the reason.
fn wait_for(cluster: &Cluster, phase: &str) -> String {
    let path =
        format!("/api/v1/cluster/pipeline-groups/{}", cluster.group_id(0, "bounded").expect("the group is listed"));
    wait_until(phase, TIMEOUT, || {
        let group = cluster.coordinator(0).get(&path).ok()?.json();
        let placement = &group["placements"][0];
        (placement["status"] == phase).then(|| placement["reason"].as_str().unwrap_or_default().to_owned())
    })
    .0
}

fn publish(cluster: &Cluster, ids: std::ops::Range<u64>) {
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    for id in ids {
        publisher.publish("in", 1, format!(r#"{{"event_type":"Seen","id":"{id:0200}"}}"#));
    }
    publisher.finish();
}

/// How many different ids had each count.
fn ids_by_count(observer: &Observer) -> Vec<(u64, usize)> {
    let mut counts = BTreeMap::<u64, BTreeSet<String>>::new();
    for seen in observer.seen() {
        let json = seen.json();
        let id = json["id"].as_str().expect("an id").to_owned();
        counts.entry(json["n"].as_u64().expect("a number")).or_default().insert(id);
    }
    counts.into_iter().map(|(n, ids)| (n, ids.len())).collect()
}

#[needs(Mosquitto)]
#[test]
fn expiring_state_at_limit_applies_backpressure() {
    let cluster = start(&format!(
        "{EVENT}stream Ids = Seen\n    .from(mqtt_1, topic: \"in\")\n    .watermark(idle: 300ms)\n    .partition_by(id)\n    .window(session: 4s)\n    \
         .aggregate(id: id, n: count())\n    .to(mqtt_1, topic: \"out\")\n"
    ));
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
    thread::scope(|scope| {
        scope.spawn(|| publish(&cluster, 0..COUNT));
        let reason = wait_for(&cluster, "degraded");
        assert!(reason.contains("is limited to 1.0 MiB (max_state); the window of stream Ids has "), "{reason}");
        wait_for_status(&cluster, 1, "max_state");
    });
    observer.wait_for(COUNT as usize, TIMEOUT);
    assert_eq!(ids_by_count(&observer), [(1, COUNT as usize)]);
    wait_until_well(&cluster);
}

#[needs(Mosquitto)]
#[test]
fn unbounded_state_fails_and_resumes_with_higher_limit() {
    let text = format!(
        "{EVENT}stream Ids = Seen\n    .from(mqtt_1, topic: \"in\")\n    .partition_by(id)\n    .aggregate(id: id, n: count())\n    \
         .to(mqtt_1, topic: \"out\")\n"
    );
    let cluster = start(&text);
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
    publish(&cluster, 0..COUNT);
    let reason = wait_for(&cluster, "failed");
    assert!(
        reason.contains("the aggregate of stream Ids has ") && reason.contains("which does not expire"),
        "{reason}"
    );
    wait_for_status(&cluster, 1, "which does not expire");
    let group = cluster.group_id(0, "bounded").expect("the group is listed");
    let path = format!("/api/v1/cluster/pipeline-groups/{group}");
    let response = cluster.coordinator(0).put(&path, &bounded(&text, "64MiB")).expect("it answers");
    assert_eq!(response.status, 200, "{response}");
    wait_until_well(&cluster);
    // Resend the first ids. Their counts show whether the state survived.
    publish(&cluster, 0..100);
    let expected = vec![(1, COUNT as usize), (2, 100)];
    wait_until("all are counted", TIMEOUT, || (ids_by_count(&observer) == expected).then_some(()));
}
