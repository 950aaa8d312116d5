//! Programs that were deployed with 0.5.0 still run and keep their state, even if they could not be deployed any more.

use super::TIMEOUT;
use super::servers::StoredServers;
use rarog_testkit::{Observer, Publisher, Seen};
use std::collections::BTreeMap;
use std::fs;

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
    resume("0.5.0/programs/cluster.tar.gz");
}

#[needs(Mosquitto)]
#[test]
fn standalone_worker_resumes_programs_of_v0_5() {
    resume("0.5.0/programs/standalone.tar.gz");
}

#[needs(Mosquitto)]
#[test]
fn cluster_keeps_the_state_of_a_repaired_program() {
    repair("0.5.0/programs/cluster.tar.gz");
}

#[needs(Mosquitto)]
#[test]
fn standalone_worker_keeps_the_state_of_a_repaired_program() {
    repair("0.5.0/programs/standalone.tar.gz");
}

fn publish<'m>(servers: &StoredServers, messages: impl Iterator<Item = &'m str>) {
    let mut publisher = Publisher::connect(&servers.broker.uri(), "load");
    for (topic, payload) in messages.map(topic_and_payload) {
        publisher.publish(topic, 1, payload);
    }
    publisher.finish();
}

fn start<'m>(servers: &mut StoredServers, messages: impl Iterator<Item = &'m str>) {
    // The messages must be queued before the start. Otherwise the downtime counts as silence, and absences fire.
    publish(servers, messages);
    servers.start();
    servers.wait_until_running(PROGRAMS.lines().filter(|line| line.starts_with("== ")).count());
}

fn is_refused(servers: &StoredServers, pipeline: &str) -> bool {
    servers.status().to_string().contains(&format!("{pipeline} runs a program that can no longer be deployed"))
}

/// Edits one program while its window is open, and deploys it with the others, of which some are still refused.
fn repair(archive: &str) {
    let mut servers = StoredServers::copy_of(archive).with_sessions();
    let observer = Observer::subscribe(&servers.broker.uri(), "repaired", "out/w0530", 1);
    let ends_window = |message: &&str| message.contains(r#""room":"end""#);
    start(&mut servers, MESSAGES.lines().filter(|message| !ends_window(message)));
    assert!(is_refused(&servers, "w0530"), "{}", servers.status());

    let list = servers.wait_for_json(&["ls"], |_| true);
    let of_group = list["pipeline_groups"][0]["sources"].as_object();
    let of_worker = list["pipelines"].as_array().into_iter().flatten();
    let sources = of_worker.map(|pipeline| (pipeline["name"].as_str().unwrap(), &pipeline["source"]));
    let mut files = Vec::new();
    for (name, source) in sources.chain(of_group.into_iter().flatten().map(|(name, source)| (&**name, source))) {
        let mut source = source.as_str().unwrap().to_owned();
        if name == "w0530" {
            source = source.replace(".window(1d)", ".window(1d, empty: 0s)");
        }
        files.push(servers.directory.path(&format!("{name}.vpl")));
        fs::write(&files[files.len() - 1], source).unwrap();
    }
    let mut words = vec!["deploy", "--replace", "--wait"];
    words.extend(of_group.map(|_| "--group=programs"));
    words.extend(files.iter().map(String::as_str));
    servers.rarog(&words);
    assert!(!is_refused(&servers, "w0530") && is_refused(&servers, "division"), "{}", servers.status());

    publish(&servers, MESSAGES.lines().filter(ends_window));
    let expected = Vec::from_iter(RESULTS.lines().filter(|line| line.starts_with("out/w0530 ")));
    observer.wait_until(TIMEOUT, |seen| seen.len() >= expected.len());
    assert_eq!(differences(&observer.seen(), &expected), BTreeMap::new(), "{}", servers.logs());
}

fn resume(archive: &str) {
    let mut servers = StoredServers::copy_of(archive).with_sessions();
    let uri = servers.broker.uri();
    let observers = TOPIC_PREFIXES.map(|prefix| Observer::subscribe(&uri, prefix, &format!("{prefix}#"), 1));
    start(&mut servers, MESSAGES.lines());

    for (prefix, observer) in TOPIC_PREFIXES.iter().zip(&observers) {
        let marked = |mark| CHANGES.lines().filter_map(move |line| line.strip_prefix(mark));
        let kept = RESULTS.lines().filter(|line| !marked('-').any(|gone| gone == *line));
        let expected = Vec::from_iter(kept.chain(marked('+')).filter(|line| line.starts_with(*prefix)));
        observer.wait_until(TIMEOUT, |seen| seen.len() >= expected.len());
        let differences = differences(&observer.seen(), &expected);
        assert!(differences.is_empty(), "missing (-) and surplus results: {differences:#?}\n{}", servers.logs());
    }
    servers.web.wait_until(TIMEOUT, |requests| requests.iter().any(|request| request.body.contains("total 36")));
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
