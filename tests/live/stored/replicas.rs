//! Keyed replicas of 0.5.0 are merged: by themselves if their checkpoints cover the same messages, and otherwise once the
//! gap is accepted.
//!
//! Reading n has the value n and the key n mod 16. A reading with the value 0 asks for the state of its key.

use super::TIMEOUT;
use super::servers::StoredServers;
use crate::live::directory::json_lines;
use rarog_testkit::wait::wait_until_with;
use rarog_testkit::{Observer, Publisher, Seen};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const KEYS: u64 = 16;
const STORED_READINGS: u64 = 400;
/// Where the checkpoint of the killed replica 0 ends. That of replica 1 ends at 151.
const LAST_COVERED_READING: u64 = 199;
const NEW_READINGS: u64 = 2 * KEYS;
/// How long to wait for answers before asking again.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// A key, the number of its readings and their sum.
type Total = [u64; 3];

#[needs(Mosquitto)]
#[test]
fn idle_replicas_of_v0_5_are_merged_exactly() {
    let servers = StoredServers::copy_of("0.5.0/replicas-idle").with_sessions();
    // They wait in the sessions of the replicas.
    let queued = STORED_READINGS + 1..=STORED_READINGS + KEYS;
    let mut publisher = Publisher::connect(&servers.broker.uri(), "queued");
    for n in queued.clone() {
        publisher.publish("in", 1, json!({"k": n % KEYS, "v": n}).to_string());
    }
    publisher.finish();
    let servers = resume(servers, |_| (), &with_readings(&all_totals(), queued));
    let is_one_pipeline = |list: &Value| {
        let group = &list["pipeline_groups"][0];
        let secondaries = group["placements"][0]["secondaries"].as_array().map(Vec::len);
        group["placements"].as_array().map(Vec::len) == Some(1)
            && secondaries == Some(1)
            && list["sessions_to_remove"] == 0
    };
    servers.wait_for_json(&["ls"], is_one_pipeline);
    assert!(!servers.logs().contains("keyed replicas were merged"), "{}", servers.logs());
}

#[needs(Mosquitto)]
#[test]
fn killed_replicas_of_v0_5_wait_and_lack_only_the_reported_gap() {
    let servers = StoredServers::copy_of("0.5.0/replicas-killed").with_sessions();
    let covered = covered_totals(&servers);
    let redelivered = LAST_COVERED_READING + 1..=STORED_READINGS;
    resume(servers, accept_gap, &with_readings(&covered, redelivered));
}

#[needs(Mosquitto)]
#[test]
fn killed_replicas_of_v0_5_keep_their_state_without_sessions() {
    let servers = StoredServers::copy_of("0.5.0/replicas-killed");
    let covered = covered_totals(&servers);
    resume(servers, accept_gap, &covered);
}

fn covered_totals(servers: &StoredServers) -> Vec<Total> {
    json_lines(&servers.directory.read("covered.jsonl")).iter().map(total).collect()
}

fn accept_gap(servers: &StoredServers) {
    let report = "48 messages before replica 0, so its keys may lack them";
    let waits = |list: &Value| {
        let placement = &list["pipeline_groups"][0]["placements"][0];
        let reason = placement["reason"].as_str().unwrap_or_default();
        placement["status"] == "degraded" && reason.contains(report) && reason.contains("--accept-gap")
    };
    servers.wait_for_json(&["ls"], waits);
    servers.rarog(&["restore", "replicas", "--accept-gap"]);
    servers.wait_for_json(&["ls"], |list| list["pipeline_groups"][0]["status"] == "running");
    servers.wait_for_json(&["get", "group", "keyed"], |group| group["warnings"].to_string().contains(report));
}

fn all_totals() -> Vec<Total> {
    let empty: Vec<Total> = (0..KEYS).map(|key| [key, 0, 0]).collect();
    with_readings(&empty, 1..=STORED_READINGS)
}

fn with_readings(totals: &[Total], readings: impl Iterator<Item = u64>) -> Vec<Total> {
    let mut totals = totals.to_vec();
    for n in readings {
        let [_, count, sum] = &mut totals[(n % KEYS) as usize];
        *count += 1;
        *sum += n;
    }
    totals
}

fn total(output: &Value) -> Total {
    ["k", "n", "total"].map(|name| output[name].as_u64().expect("it is a number"))
}

/// Starts the servers, calls `meanwhile`, and checks the totals before and after further readings.
fn resume(mut servers: StoredServers, meanwhile: fn(&StoredServers), restored: &[Total]) -> StoredServers {
    let observer = Observer::subscribe(&servers.broker.uri(), "totals", "totals", 1);
    let mut publisher = Publisher::connect(&servers.broker.uri(), "load");
    let totals = |seen: &[Seen]| seen.iter().map(|output| total(&output.json())).collect::<BTreeSet<_>>();
    servers.start();
    meanwhile(&servers);

    // Without a session, the questions are lost until the pipeline has subscribed.
    let has_every_key = |seen: &[Seen]| (0..KEYS).all(|key| totals(seen).iter().any(|total| total[0] == key));
    let poll = || {
        ask(&mut publisher);
        observer.wait_until(ANSWER_TIMEOUT, has_every_key).then_some(())
    };
    wait_until_with(TIMEOUT, poll, || format!("every key is answered\n{}", servers.logs()));
    let mut expected: BTreeSet<Total> = restored.iter().copied().collect();
    assert_eq!(totals(&observer.seen()), expected, "{}", servers.logs());

    let readings = STORED_READINGS + 1..=STORED_READINGS + NEW_READINGS;
    for n in readings.clone() {
        publisher.publish("in", 1, json!({"k": n % KEYS, "v": n}).to_string());
    }
    ask(&mut publisher);
    expected.extend(with_readings(restored, readings));
    observer.wait_until(TIMEOUT, |seen| totals(seen).len() >= expected.len());
    assert_eq!(totals(&observer.seen()), expected, "{}", servers.logs());
    servers
}

fn ask(publisher: &mut Publisher) {
    for key in 0..KEYS {
        publisher.publish("in", 1, json!({"k": key, "v": 0}).to_string());
    }
    publisher.finish();
}
