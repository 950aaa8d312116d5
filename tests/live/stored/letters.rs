//! The dead letters that a worker of 0.5.0 has stored are listed, and those that can be replayed are.

use super::TIMEOUT;
use super::servers::StoredServers;
use rarog_testkit::{Observer, Publisher};
use serde_json::{Value, json};

const PROGRAM: &str = include_str!("../../stored/0.5.0/letters.vpl");
const FIELDS: [&str; 9] = ["id", "timestamp", "reason", "detail", "connector", "topic", "stream", "raw", "raw_hex"];

#[needs(Mosquitto)]
#[test]
fn cluster_replays_dead_letters_of_v0_5() {
    list_and_replay("0.5.0/letters-cluster");
}

#[needs(Mosquitto)]
#[test]
fn standalone_worker_replays_dead_letters_of_v0_5() {
    list_and_replay("0.5.0/letters-standalone");
}

fn list_and_replay(folder: &str) {
    let mut servers = StoredServers::copy_of(folder).with_sessions();
    let noted = Observer::subscribe(&servers.broker.uri(), "noted", "noted", 1);
    let totals = Observer::subscribe(&servers.broker.uri(), "totals", "totals", 1);
    servers.start();
    servers.wait_until_running(1);
    servers.rarog(&["status", "--wait"]);
    let stored = letters(&serde_json::from_str(&servers.directory.read("letters.json")).expect("it is JSON"));
    servers.wait_for_json(&["dlq", "show", "letters"], |list| letters(list) == stored);

    replay_both(&servers, "undeliverable");
    servers.web.wait_until(TIMEOUT, |requests| requests.len() >= 2);
    let mut sent: Vec<String> = servers.web.requests().into_iter().map(|request| request.body).collect();
    sent.sort();
    let undeliverable = stored.iter().filter(|letter| letter["reason"] == "undeliverable");
    let mut expected: Vec<&str> = undeliverable.filter_map(|letter| letter["raw"].as_str()).collect();
    expected.sort_unstable();
    assert_eq!(sent, expected);

    let fixed = servers.directory.file("letters.vpl", PROGRAM.replace("note: int", "note: str"));
    servers.rarog(&["apply", "-f", &fixed, "--wait"]);
    servers.rarog(&["status", "--wait"]);
    replay_both(&servers, "bad_field");
    assert_eq!(noted.members(0..2, &["v", "note"], TIMEOUT), json!([[16, "first"], [32, "second"]]));

    // The stored window has the values 1, 2 and 4. The value 8 was late.
    let mut publisher = Publisher::connect(&servers.broker.uri(), "load");
    publisher.publish("in", 1, r#"{"v":64,"ts":"2026-01-01T09:00:00Z"}"#);
    publisher.finish();
    assert_eq!(totals.members(0..1, &["n", "total"], TIMEOUT), json!([[5, 1 + 2 + 4 + 16 + 32]]));

    let is_left = |letter: &Value| letter["reason"] != "undeliverable" && letter["reason"] != "bad_field";
    let left: Vec<Value> = stored.into_iter().filter(is_left).collect();
    servers.wait_for_json(&["dlq", "show", "letters"], |list| letters(list) == left);
}

/// Returns the entries of a list without the fields that newer versions may add.
fn letters(list: &Value) -> Vec<Value> {
    let known = |entry: &Value| FIELDS.iter().map(|name| (*name, entry[*name].clone())).collect::<Value>();
    list["entries"].as_array().into_iter().flatten().map(known).collect()
}

fn replay_both(servers: &StoredServers, reason: &str) {
    let outcome = servers.rarog(&["dlq", "replay", "letters", "--reason", reason, "--json"]);
    let outcome: Value = serde_json::from_str(&outcome).expect("it is JSON");
    assert!(outcome["replayed"] == 2 && outcome["dead_again"] == 0, "{reason}: {outcome}");
}
