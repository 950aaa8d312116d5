//! Absences and tables when messages wait at the broker during a failover or a migration.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, repair_outages};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::{Observer, Publisher};
use serde_json::{Value, json};

/// A time long ago, in ms.
const PAST: u64 = 1_700_000_000_000;

const PROGRAM: &str = r#"event Door { open: bool }
event Room { name: str, floor: int }
table Rooms = Room .from(mqtt_1, topic: "rooms/{name}") .key(name)
stream Doors = Door .from(mqtt_1, topic: "door/{name}") .watermark(idle: 1h)
stream Found = Doors .where(open) .lookup(Rooms as r, on: name == r.name, outer: true) .emit(name, floor: r.floor)
    .to(mqtt_1, topic: "found", delivery: "exactly_once")
stream Left = Doors where open as o -> not Doors where not open .within(2s) .partition_by(name) .emit(name)
    .to(mqtt_1, topic: "left", delivery: "exactly_once")
"#;

#[needs(Mosquitto)]
#[test]
fn absences_and_lookups_survive_failover_and_migration() {
    let mut cluster = Cluster::start(&Layout::raft(1, &[0, 0, 0]).long_ping_deadline());
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 3, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let group = json!({"name": "home", "pipelines": [{"name": "doors", "source": PROGRAM}]});
    let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group);
    assert_eq!((response.status, &response.json()["status"]), (201, &json!("running")), "{response}");
    let uri = cluster.broker.uri();
    let [found, left] = ["found", "left"].map(|topic| Observer::subscribe(&uri, topic, topic, 1));
    let mut publisher = Publisher::connect(&uri, "load");
    let mut publish = |messages: &[(&str, Value)]| {
        for (topic, payload) in messages {
            publisher.publish(topic, 1, payload.to_string());
        }
        publisher.finish();
    };
    let open = |ms: u64| json!({"open": true, "ts": PAST + ms});
    publish(&[("rooms/c", json!({"floor": 1})), ("rooms/d", json!({"floor": 1}))]);
    publish(&[("door/b", open(0)), ("door/a", open(1))]);
    found.wait_for(2, TIMEOUT);

    let (first, _) = cluster.wait_placed(0, "doors", "", TIMEOUT);
    let worker = cluster.worker(&first);
    cluster.workers[worker].pause();
    publish(&[("rooms/c", json!({"floor": 2})), ("rooms/d", Value::Null), ("door/c", open(2)), ("door/d", open(3))]);
    publish(&[("door/b", json!({"open": false}))]);
    cluster.workers[worker].kill();
    assert_eq!(found.members(2..4, &["name", "floor"], TIMEOUT), json!([["c", 2], ["d", null]]));
    assert_eq!(left.members(0..3, &["name"], TIMEOUT), json!([["a"], ["c"], ["d"]]));
    let (second, _) = cluster.wait_placed(0, "doors", &first, TIMEOUT);
    let log = || cluster.workers[cluster.worker(&second)].log();
    wait_until("the backlog is logged", TIMEOUT, || log().contains("after a downtime of up to").then_some(()));
    repair_outages(&mut cluster);

    publish(&[("door/e", json!({"open": true}))]);
    found.wait_for(5, TIMEOUT);
    let third = ["worker-1", "worker-2", "worker-3"].into_iter().find(|name| *name != first && *name != second);
    rarog(&cluster, &["migrate", "doors", "--to", third.expect("there are three workers"), "--wait"]);
    assert_eq!(left.members(3..4, &["name"], TIMEOUT), json!([["e"]]));
}
