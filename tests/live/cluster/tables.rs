//! A group's tables across queries, migrations, failovers, rescales, edits and recordings. The broker retains no rows,
//! so they must move with the state.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, repair_outages, try_rarog, wait_for_status};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::ports::free_port;
use rarog_testkit::redis::Redis;
use rarog_testkit::web::Web;
use rarog_testkit::{Observer, Process, Publisher, Seen};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const GROUPS: &str = "/api/v1/cluster/pipeline-groups";
const DEVICES: u64 = 12;

const TABLE: &str = r#"event Device { id: int, site: str, most: int }
table Devices = Device .from(mqtt_1, topic: "devices/{id}") .key(id) .clear_when(site == "none")
"#;
const FOUND: &str =
    r#"stream Found = Reading .from(mqtt_1, topic: "readings") .lookup(Devices as d, on: device == d.id, outer: true)"#;
const SITES: &str = "view Sites = Devices .group_by(site) .aggregate(n: count())";

fn group(found: &str, sites: &str) -> Value {
    json!({"name": "plant", "pipelines": [{"name": "found", "source": format!("{TABLE}{found}")}, {"name": "sites", "source": format!("{TABLE}{sites}")}]})
}

fn found() -> String {
    format!(r#"{FOUND} .emit(round, device, most: d.most) .to(mqtt_1, topic: "out")"#)
}

struct Plant {
    publisher: Publisher,
    observer: Observer,
    cluster: Cluster,
}

impl Plant {
    fn start(found: &str) -> Plant {
        let cluster = Cluster::start(&Layout::raft(1, &[0, 0, 0]).long_ping_deadline());
        cluster.wait_until_writable();
        cluster.wait_for_workers(0, 3, TIMEOUT);
        assert_eq!(cluster.register_connector(0, 1).status, 201);
        let response = cluster.post_with_retry(0, GROUPS, &group(found, SITES));
        assert_eq!((response.status, &response.json()["status"]), (201, &json!("running")), "{response}");
        let uri = cluster.broker.uri();
        let mut plant = Plant {
            publisher: Publisher::connect(&uri, "plant"),
            observer: Observer::subscribe(&uri, "judge", "out", 1),
            cluster,
        };
        plant.set_rows(100);
        plant.wait_for_rows("Sites", json!([{"site": "s0", "n": 6}, {"site": "s1", "n": 6}]));
        plant.assert_lookups(0, 100);
        plant
    }

    fn other_worker(&self) -> &'static str {
        if self.cluster.placement(0, "found").expect("it is placed").0 == "worker-1" { "worker-2" } else { "worker-1" }
    }

    fn set_rows(&mut self, least: u64) {
        for id in 0..DEVICES {
            self.publisher.publish(
                &format!("devices/{id}"),
                1,
                json!({"site": format!("s{}", id % 2), "most": least + id}).to_string(),
            );
        }
    }

    fn wait_for_rows(&self, query: &str, rows: Value) {
        let response = || self.cluster.coordinator(0).get(&format!("/api/v1/groups/plant/tables/{query}")).ok();
        wait_until(&format!("{rows} in {query}"), TIMEOUT, || {
            response().filter(|response| response.json()["rows"] == rows)
        });
    }

    #[track_caller]
    fn assert_lookups(&mut self, round: u64, least: impl Into<Option<u64>>) {
        let least = least.into();
        for device in 0..DEVICES {
            self.publisher.publish("readings", 1, json!({"round": round, "device": device}).to_string())
        }
        let of_round = |seen: &[Seen]| -> BTreeSet<_> {
            seen.iter()
                .map(Seen::json)
                .filter(|of| of["round"] == round)
                .map(|of| [of["device"].as_u64(), of["most"].as_u64()])
                .collect()
        };
        self.observer.wait_until(TIMEOUT, |seen| of_round(seen).len() as u64 >= DEVICES);
        assert_eq!(
            of_round(&self.observer.seen()),
            (0..DEVICES).map(|id| [Some(id), least.map(|least| least + id)]).collect()
        );
    }
}

#[needs(Mosquitto)]
#[test]
fn rows_survive_migration_failover_and_rescale() {
    let mut plant = Plant::start(&found());
    let worker = plant.other_worker();
    rarog(&plant.cluster, &["migrate", "found", "--to", worker, "--wait"]);
    plant.assert_lookups(1, 100);

    let worker = plant.cluster.worker(worker);
    plant.cluster.workers[worker].kill();
    plant.assert_lookups(2, 100);
    repair_outages(&mut plant.cluster);
    for (replicas, round, least) in [("3", 3, 100), ("2", 5, 200)] {
        rarog(&plant.cluster, &["rescale", "found", "--replicas", replicas, "--partition-key", "device", "--wait"]);
        plant.assert_lookups(round, least);
        plant.set_rows(least + 100);
        plant.assert_lookups(round + 1, least + 100);
    }
    let rows: String =
        (0..DEVICES).map(|id| format!("Device {{ id: {id}, site: \"new\", most: {} }}\n", 400 + id)).collect();
    let response =
        plant.cluster.post_with_retry(0, &format!("{GROUPS}/plant/inject-batch"), &json!({"events_text": rows}));
    assert_eq!(response.json()["events_sent"], DEVICES, "{response}");
    plant.assert_lookups(7, 400);
    plant.wait_for_rows("Devices?key=0&pipeline=found", json!([{"id": 0, "site": "new", "most": 400}]));
    plant.wait_for_rows("Sites", json!([{"site": "new", "n": DEVICES}]));

    plant.publisher.publish("devices/0", 1, r#"{"site":"none"}"#);
    plant.assert_lookups(8, None);
    plant.wait_for_rows("Sites", json!([]));
}

#[needs(Mosquitto)]
#[test]
fn rows_are_replicated_to_all_workers() {
    let mut plant = Plant::start(&found());
    for (workers, threads, round, least) in [("3", "1", 1, 100), ("2", "2", 3, 200), ("1", "2", 5, 300)] {
        for pipeline in ["found", "sites"] {
            rarog(&plant.cluster, &["rescale", pipeline, "--workers", workers, "--threads", threads, "--wait"]);
        }
        plant.assert_lookups(round, least);
        plant.set_rows(least + 100);
        plant.assert_lookups(round + 1, least + 100);
        plant.wait_for_rows("Devices?key=3&pipeline=sites", json!([{"id": 3, "site": "s1", "most": least + 103}]));
        plant.wait_for_rows("Sites", json!([{"site": "s0", "n": 6}, {"site": "s1", "n": 6}]));
    }
}

#[needs(Mosquitto)]
#[test]
fn query_tables_and_rebuild_edited_view() {
    let plant = Plant::start(&found());
    let cluster = &plant.cluster;
    let rest = plant.cluster.coordinator(0);
    plant.wait_for_rows("Devices?key=3&pipeline=sites", json!([{"id": 3, "site": "s1", "most": 103}]));
    let page = rarog(cluster, &["query", "Devices", "--limit", "2", "--offset", "9"]);
    assert_eq!(page, "id  site  most\n9   s1    109\n10  s0    110\n2 of 12 rows; --limit and --offset show others\n");
    assert!(rarog(cluster, &["query"]).ends_with("plant  Sites    view   site  sites\n"));
    assert_eq!(
        try_rarog(cluster, &["query", "plant/Sites", "--key", "s&2"]),
        (1, "site  n\nno rows\n".into(), String::new())
    );
    for (query, status, message) in [
        ("Device", 404, "Devices"),
        ("Devices?key=x", 400, "is not a valid int"),
        ("Devices?limit=10001", 400, "10000"),
    ] {
        let response = rest.get(&format!("/api/v1/groups/plant/tables/{query}")).expect("it answers");
        assert!(response.status == status && response.body.contains(message), "{query}: {response}");
    }

    let response = rest
        .put(&format!("{GROUPS}/plant"), &group(&found(), &SITES.replace("n: count()", "most: max(most)")))
        .expect("it answers");
    assert_eq!(response.status, 200, "{response}");
    plant.wait_for_rows("Sites", json!([{"site": "s0", "most": 110}, {"site": "s1", "most": 111}]));
}

#[needs(Mosquitto, Redis)]
#[test]
fn recording_keeps_rows_and_enrich_responses() {
    let mut server = Redis::start();
    server.command(&["HSET", "s0", "team", "early"]);
    let enrich = r#".enrich(teams, key: d.site, fields: [team], timeout: 1m, fallback: "none") .emit(team, enrich_status, enrich_latency_ms, "#;
    let mut plant = Plant::start(&format!(
        "connector teams = redis(url: \"{}\")\n{}",
        server.url(),
        found().replace(".emit(", enrich)
    ));
    let folder = plant.cluster.directory().to_owned();
    let url = format!("http://127.0.0.1:{}", plant.cluster.coordinators[0].port);
    let case = folder.join("case").display().to_string();
    let limit = (3 * DEVICES).to_string();
    let mut recorder = Process::rarog(
        &folder,
        "record",
        &["record", "found", "--limit", &limit, "--output", &case, "--coordinator", &url],
    );
    recorder.wait_for_stderr("recording", TIMEOUT);
    plant.assert_lookups(1, 100);
    server.command(&["HSET", "s0", "team", "late"]);
    plant.set_rows(200);
    plant.assert_lookups(2, 200);
    assert_eq!(recorder.wait(TIMEOUT).code(), Some(0), "{}", recorder.stderr());
    server.stop();

    let mut again = Process::rarog(&folder, "again", &["test", &case]);
    assert_eq!(again.wait(TIMEOUT).code(), Some(0), "{}", again.stderr());
    let names = ["round", "device", "most", "team", "enrich_status", "enrich_latency_ms"];
    let members = |line: &str| {
        json!(names.map(|name| serde_json::from_str::<Value>(line).expect("it is JSON")["data"][name].take()))
    };
    let expected = std::fs::read_to_string(format!("{case}/expected.jsonl")).expect("it was written");
    let replayed: Value = expected.lines().map(members).collect();
    assert_eq!(replayed, plant.observer.members(DEVICES as usize..3 * DEVICES as usize, &names, TIMEOUT));
    assert_eq!([0, 1, DEVICES as usize].map(|place| &replayed[place][3]), ["early", "none", "late"]);
}

#[needs(Mosquitto)]
#[test]
fn migration_while_table_source_fails() {
    let port = free_port();
    let _web = Web::start(port, |number| if number == 0 { "200 OK\n\n{\"site\":\"s0\"}" } else { "500 Broken" });
    let table = format!(
        "connector roster = http(url: \"http://127.0.0.1:{port}\")\ntable OnDuty = Shift .from(roster, refresh: 3s) .key(site)\n"
    );
    let plant = Plant::start(&(table + &found()));
    let degraded = || {
        wait_until("it is degraded", TIMEOUT, || {
            plant.cluster.placement(0, "found").filter(|(_, status)| status == "degraded")
        })
        .0
        .0
    };
    degraded();
    wait_for_status(&plant.cluster, 1, "500");
    let worker = plant.other_worker();
    rarog(&plant.cluster, &["migrate", "found", "--to", worker, "--wait"]);
    plant.wait_for_rows("OnDuty", json!([{"site": "s0"}]));
    assert_eq!(degraded(), worker);
}
