//! Keyed replicas of 0.5.0 resume with the state of each key, even if their checkpoints cover different messages.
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
const NEW_READINGS: u64 = 2 * KEYS;
/// How long to wait for answers before asking again.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// A key, the number of its readings and their sum.
type Total = [u64; 3];

#[needs(Mosquitto)]
#[test]
fn idle_replicas_resume_from_v0_5() {
    resume(StoredServers::copy_of("0.5.0/replicas-idle").with_sessions(), &all_totals());
}

#[needs(Mosquitto)]
#[test]
fn killed_replicas_of_v0_5_count_redelivered_messages_once() {
    resume(StoredServers::copy_of("0.5.0/replicas-killed").with_sessions(), &all_totals());
}

#[needs(Mosquitto)]
#[test]
fn killed_replicas_of_v0_5_keep_their_state_without_sessions() {
    let servers = StoredServers::copy_of("0.5.0/replicas-killed");
    let covered: Vec<Total> = json_lines(&servers.directory.read("covered.jsonl")).iter().map(total).collect();
    resume(servers, &covered);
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

/// Starts the servers, and checks the totals before and after further readings.
fn resume(mut servers: StoredServers, restored: &[Total]) {
    let observer = Observer::subscribe(&servers.broker.uri(), "totals", "totals", 1);
    let mut publisher = Publisher::connect(&servers.broker.uri(), "load");
    let totals = |seen: &[Seen]| seen.iter().map(|output| total(&output.json())).collect::<BTreeSet<_>>();
    servers.start();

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
}

fn ask(publisher: &mut Publisher) {
    for key in 0..KEYS {
        publisher.publish("in", 1, json!({"k": key, "v": 0}).to_string());
    }
    publisher.finish();
}
