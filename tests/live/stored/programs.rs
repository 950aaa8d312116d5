//! Programs that were deployed with 0.5.0 still run and keep their state, even if they could not be deployed any more.

use super::TIMEOUT;
use super::servers::StoredServers;
use rarog_testkit::{Observer, Publisher, Seen};
use std::collections::BTreeMap;

const PROGRAMS: &str = include_str!("../../stored/0.5.0/programs.txt");
/// The messages that follow the stored state, and their results. Each line has a topic and a payload.
const MESSAGES: &str = include_str!("../../stored/0.5.0/programs/second.txt");
const RESULTS: &str = include_str!("../../stored/0.5.0/programs/rest.txt");
/// The results that today's defaults change.
const CHANGES: &str = include_str!("../../stored/0.5.0/programs/rest.diff");
/// The results in `old/` depend on defaults of 0.5.0, and those in `out/` do not.
const TOPIC_PREFIXES: [&str; 2] = ["out/", "old/"];

#[needs(Mosquitto)]
#[test]
fn cluster_resumes_programs_of_v0_5() {
    let status = resume("0.5.0/programs/cluster.tar.gz").status().to_string();
    assert!(status.contains("w0530 runs a program that can no longer be deployed"), "{status}");
}

#[needs(Mosquitto)]
#[test]
fn standalone_worker_resumes_programs_of_v0_5() {
    resume("0.5.0/programs/standalone.tar.gz");
}

fn resume(archive: &str) -> StoredServers {
    let mut servers = StoredServers::copy_of(archive).with_sessions();
    let uri = servers.broker.uri();
    let observers = TOPIC_PREFIXES.map(|prefix| Observer::subscribe(&uri, prefix, &format!("{prefix}#"), 1));
    // The messages must be queued before the start. Otherwise the downtime counts as silence, and absences fire.
    let mut publisher = Publisher::connect(&uri, "load");
    for (topic, payload) in MESSAGES.lines().map(topic_and_payload) {
        publisher.publish(topic, 1, payload);
    }
    publisher.finish();
    servers.start();
    servers.wait_until_running(PROGRAMS.lines().filter(|line| line.starts_with("== ")).count());

    for (prefix, observer) in TOPIC_PREFIXES.iter().zip(&observers) {
        let marked = |mark| CHANGES.lines().filter_map(move |line| line.strip_prefix(mark));
        let kept = RESULTS.lines().filter(|line| !marked('-').any(|gone| gone == *line));
        let expected = Vec::from_iter(kept.chain(marked('+')).filter(|line| line.starts_with(*prefix)));
        observer.wait_until(TIMEOUT, |seen| seen.len() >= expected.len());
        let differences = differences(&observer.seen(), &expected);
        assert!(differences.is_empty(), "missing (-) and surplus results: {differences:#?}\n{}", servers.logs());
    }
    servers.web.wait_until(TIMEOUT, |requests| requests.iter().any(|request| request.body.contains("total 36")));
    servers
}

fn topic_and_payload(line: &str) -> (&str, &str) {
    line.split_once(' ').expect("a space follows the topic")
}

/// Returns how much more often than expected each result was seen, unless that is 0.
fn differences(seen: &[Seen], expected: &[&str]) -> BTreeMap<String, i64> {
    let mut counts = BTreeMap::<String, i64>::new();
    for result in seen {
        *counts.entry(format!("{} {}", result.topic, String::from_utf8_lossy(&result.payload))).or_default() += 1;
    }
    for line in expected {
        *counts.entry((*line).to_owned()).or_default() -= 1;
    }
    counts.retain(|_, count| *count != 0);
    counts
}
