//! A position follows a renamed connector and a widened source, so a backlog is neither lost nor read twice.

use super::TIMEOUT;
use super::feed::{Feed, READING, Source, Transport};
use super::group::{Group, Outputs, mqtt_connector};
use crate::live::directory::{Directory, stop};
use rarog_testkit::wait::wait_until_with;
use rarog_testkit::{Broker, program};

const NARROW: Source = Source { name: 0, is_wide: false, start: None, has_alias: false };
const WIDE: Source = Source { is_wide: true, ..NARROW };
const EDITS: [Source; 4] = [
    Source { name: 1, ..NARROW },
    WIDE,
    Source { start: Some("earliest"), ..WIDE },
    Source { name: 1, start: Some("latest"), ..WIDE },
];

fn counts(feed: &Feed, source: Source, broker: &Broker, round: usize) -> String {
    let (connector, from) = feed.clauses(source);
    format!(
        "{connector}\n{}\n{READING}\nstream Counts = Reading {from} .partition_by(meter) \
         .remember(n: (prev(n) ?? 0) + 1) .emit(meter, seq, n, round: {round}) .to(sink, topic: \"out/counts\")",
        mqtt_connector("sink", broker.port())
    )
}

/// Makes each edit to a new pipeline with a backlog. `start` takes the round and the program, and `halt` its result.
fn check_edits<T>(
    transport: Transport,
    broker: &Broker,
    outputs: &Outputs,
    start: impl Fn(usize, &str) -> T,
    halt: impl Fn(T),
) {
    let feed = Feed::start(transport, broker);
    let mut faults = Vec::new();
    for (round, edited) in EDITS.into_iter().enumerate() {
        let run = |source: Source| {
            let running = start(round, &counts(&feed, source, broker, round));
            if transport == Transport::Files && source.start.is_some() {
                // Only its backlog shows that a run has opened its files.
                outputs.wait_for(|result| result["seq"] == feed.sent());
            }
            feed.send(2);
            for meter in ["a", if source.is_wide { "b" } else { "a" }] {
                outputs.wait_for(|result| result["meter"] == meter && result["seq"] == feed.sent());
            }
            halt(running);
        };
        let first = |source: Source| if source.reads_old_input(transport) { 1 } else { feed.sent() + 1 };
        let first_of_a = first(NARROW);
        run(NARROW);
        feed.send(2);
        let first_of_b = if edited.is_wide { first(edited) } else { u64::MAX };
        run(edited);
        for (meter, first) in [("a", first_of_a), ("b", first_of_b)] {
            let expected: Vec<_> = (first..=feed.sent()).zip(1..).map(|(seq, n)| [seq, n]).collect();
            let actual = outputs.rows(["seq", "n"], |result| result["round"] == round && result["meter"] == meter);
            if actual != expected {
                faults.push(format!("{edited:?}: {meter} has {actual:?} instead of {first} to {}", feed.sent()));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

pub fn position_follows_edits_of_a_group(transport: Transport) {
    let group = Group::start();
    let start = |round, text: &str| {
        let name = format!("round{round}");
        std::fs::write(group.folder.join("group.toml"), format!("name = {name:?}")).unwrap();
        group.deploy(text);
        group.succeeds(&format!("resume {name} --wait"));
        name
    };
    let pause = |name| _ = group.succeeds(&format!("pause {name} --wait"));
    check_edits(transport, &group.cluster.broker, &group.outputs, start, pause);
}

pub fn position_follows_edits_of_a_run(transport: Transport) {
    let broker = Broker::start();
    let directory = Directory::new();
    let start = |round, text: &str| {
        let options = format!("--name round{round} --checkpoint-dir DIR/state --keep-state");
        if transport == Transport::Files { directory.start(text, &options) } else { directory.connect(text, &options) }
    };
    check_edits(transport, &broker, &Outputs::of(&broker), start, |process| _ = stop(process));
}

#[needs(Mosquitto, Nats)]
#[test]
fn position_that_cannot_follow_is_a_loss() {
    let group = Group::start();
    let broker = &group.cluster.broker;
    let feeds = [Transport::JetStream, Transport::Mqtt].map(|transport| Feed::start(transport, broker));
    let [before, after] = feeds.each_ref().map(|feed| counts(feed, NARROW, broker, 0));
    let directory = Directory::new();
    let process = directory.connect(&before, "--checkpoint-dir DIR/state");
    group.deploy(&before);
    feeds[0].send(1);
    group.outputs.0.wait_for(2, TIMEOUT);
    stop(process);
    group.succeeds("pause plant --wait");
    feeds[0].send(2);

    let preview = group.preview(&after);
    let detail = preview.detail("lost_input");
    group.fails("diff", detail);
    group.fails("apply", detail);
    let printed = group.succeeds("apply --no-keep-state --wait");
    assert!(printed.contains(detail), "{printed}");
    let warnings = || group.json("status")["warnings"].to_string();
    wait_until_with(TIMEOUT, || warnings().contains("input_gap").then_some(()), warnings);

    let mut refused = directory.start(&after, "--checkpoint-dir DIR/state --keep-state");
    assert_eq!(refused.wait(TIMEOUT).code(), Some(2), "{}", refused.stderr());
    assert!(refused.stderr().contains("in.a"), "{}", refused.stderr());
}

#[needs(Mosquitto, Nats)]
#[test]
fn status_names_a_shared_group_id() {
    let group = Group::start();
    let feed = Feed::start(Transport::JetStream, &group.cluster.broker);
    let text = counts(&feed, Source { has_alias: true, ..NARROW }, &group.cluster.broker, 0);
    group.deploy(&text);
    program::write(&group.folder, "twin", &text);
    group.succeeds("apply");
    let findings = || {
        feed.send(1);
        let status = group.json("status");
        format!("{} {}", status["problems"], status["warnings"])
    };
    wait_until_with(TIMEOUT, || findings().contains("group_id").then_some(()), findings);
}

#[needs(Mosquitto, Nats)]
#[test]
fn lost_operator_is_refused_if_a_subject_has_a_placeholder() {
    let group = Group::start();
    let feed = Feed::start(Transport::JetStream, &group.cluster.broker);
    let text = counts(&feed, WIDE, &group.cluster.broker, 0);
    group.deploy(&text);
    group.write(&text.replace("partition_by(meter)", "partition_by(site)"));
    group.fails("apply --keep-state", "partition_by(meter)");
}
