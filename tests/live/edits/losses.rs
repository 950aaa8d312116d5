//! Commands print what an edit removes, drops or leaves cold, and an edit that cannot start is rolled back.

use super::TIMEOUT;
use super::feed::{Feed, READING, Source, Transport};
use super::group::{Group, mqtt_connector};
use crate::live::cluster::commands::wait_for_status;
use crate::live::directory::{Directory, data, stop};
use rarog_testkit::relay::Relay;
use rarog_testkit::wait::wait_until;
use serde_json::json;
use std::fs;

const ALARM: &str = ".partition_by(meter) .alarm(when: seq < 3) .emit(meter, alarm)";
const COUNT: &str = ".where(meter == \"a\") .partition_by(meter) .remember(n: count(over: 1d)) .emit(seq, n)";
const WINDOW: &str = ".partition_by(meter) .window(1d) .aggregate(n: count()) .emit(n)";

/// Returns a group, its input, and a program with these operators. The connector `archive` has three earlier readings.
fn scene(operators: &str) -> (Group, Feed, String) {
    let group = Group::start();
    let feed = Feed::start(Transport::Mqtt, &group.cluster.broker);
    let (source, from) = feed.clauses(Source { is_wide: true, ..Source::default() });
    let archive = group.cluster.directory().join("archive.jsonl");
    let reading = |hour| json!({"at": format!("2019-12-31T{hour}:00:00Z"), "meter": "a", "seq": 0, "pulses": 1});
    fs::write(&archive, [20, 21, 22].map(|hour| format!("{}\n", reading(hour))).concat()).unwrap();
    let text = format!(
        "{source}\n{}\nconnector archive = file(path: {archive:?})\n{READING}\nstream In = Reading {from}\n\
         stream Rule = In {operators} .to(sink, topic: \"out/rule\")\n",
        mqtt_connector("sink", group.cluster.broker.port())
    );
    (group, feed, text)
}

fn with_history(text: &str) -> String {
    text.replace("\"in/{site}\"", "\"in/{site}\", history: archive")
}

/// Sends a reading, and returns its result of [`COUNT`].
fn next_count(group: &Group, feed: &Feed) -> u64 {
    feed.send(1);
    group.outputs.wait_for(|result| result["seq"] == feed.sent());
    group.outputs.rows(["n"], |result| result["seq"] == feed.sent())[0][0]
}

#[track_caller]
fn assert_prints(printed: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| printed.contains(part)), "{parts:?} should be in:\n{printed}");
}

#[needs(Mosquitto)]
#[test]
fn lost_operators_and_removed_pipelines_are_printed() {
    let (group, feed, text) = scene(WINDOW);
    group.deploy(&text);
    feed.send(1);
    group.write(&text.replace("1d", "2d"));
    assert_prints(&group.succeeds("apply --no-keep-state --wait"), &["loses", "window(1d)", "window(2d)"]);
    assert_prints(&group.succeeds("rollback plant --no-keep-state --wait"), &["loses", "window(1d)", "window(2d)"]);
    fs::rename(group.folder.join("meters.vpl"), group.folder.join("other.vpl")).unwrap();
    assert_prints(&group.succeeds("apply --no-keep-state --wait"), &["meters", "removed", "window(1d)"]);
    assert_prints(&group.succeeds("delete plant"), &["window(2d)"]);
}

#[needs(Mosquitto)]
#[test]
fn added_watermark_keeps_acknowledgements_and_shelvings() {
    let (group, feed, text) = scene(ALARM);
    group.deploy(&text);
    feed.send(1);
    group.outputs.0.wait_for(2, TIMEOUT);
    group.succeeds("alarms acknowledge meters meter=a");
    group.succeeds("alarms shelve meters meter=b --for 1h");
    group.deploy(&text.replace(".partition_by", ".watermark(out_of_order: 1s) .partition_by"));
    assert_prints(&group.succeeds("alarms"), &["acknowledged", "shelved"]);
    feed.send(3);
    let changes = group.outputs.0.members(2..6, &["alarm"], TIMEOUT);
    assert_eq!(changes, json!([["acknowledged"], ["shelved"], ["cleared"], ["cleared"]]));
}

#[needs(Mosquitto)]
#[test]
fn dropped_alarms_are_named() {
    let (group, feed, text) = scene(ALARM);
    let directory = Directory::new();
    let process = directory.connect(&text, "--checkpoint-dir DIR/state");
    group.deploy(&text);
    feed.send(1);
    group.outputs.0.wait_for(4, TIMEOUT);
    stop(process);

    let edited = text.replace("partition_by(meter)", "partition_by(meter, pulses)");
    // The count arrives with the worker's next report.
    let wait_for_count = |program: &str| {
        let has_count = || group.preview(program).0.to_string().contains("(the pipeline has 2)").then_some(());
        wait_until("the number of alarms", TIMEOUT, has_count);
    };
    wait_for_count(&edited);
    let preview = group.preview(&edited);
    let detail = preview.detail("dropped_alarms");
    assert_prints(detail, &["has 2", "alarms"]);
    group.fails("apply --keep-state", detail);
    assert_prints(&group.succeeds("apply --no-keep-state --wait"), &[detail]);
    feed.send(1);
    group.outputs.0.wait_for(6, TIMEOUT);
    wait_for_count(&text);
    group.fails("rollback plant --keep-state", "alarms");
    assert_prints(&group.succeeds("delete plant"), &["has 2", "alarms"]);
    assert_prints(&stop(directory.connect(&edited, "--checkpoint-dir DIR/state --no-keep-state")), &["alarms"]);
}

#[needs(Mosquitto)]
#[test]
fn rule_that_misses_the_history_is_printed_but_not_refused() {
    let (group, feed, text) = scene(COUNT);
    let text = with_history(&text);
    group.deploy(&text);
    assert_eq!(next_count(&group, &feed), 4);
    let added = format!("{text}stream Daily = In {WINDOW}");
    let preview = group.preview(&added);
    assert_prints(&group.deploy(&added), &[preview.detail("unread_history"), "Daily"]);
    assert_eq!(next_count(&group, &feed), 5);
    let preview = group.preview(&added.replace("count(over: 1d)", "count(over: 1d, where: pulses > 0)"));
    assert_prints(&group.succeeds("apply --no-keep-state --wait"), &[preview.detail("unread_history"), "Rule"]);
}

#[needs(Mosquitto)]
#[test]
fn history_is_read_if_the_pipeline_had_no_state() {
    let (group, feed, text) = scene(COUNT);
    group.deploy(&text.replace(COUNT, ".emit(seq, n: 0)"));
    assert_eq!(next_count(&group, &feed), 0);
    let printed = group.deploy(&with_history(&text));
    assert_eq!(next_count(&group, &feed), 4, "{printed}");
    assert!(!printed.contains("not read"), "{printed}");
}

#[needs(Mosquitto)]
#[test]
fn glob_without_files_is_rolled_back() {
    let (group, feed, text) = scene(COUNT);
    let text = text.replace("archive.jsonl", "typo*.jsonl");
    group.deploy(&text);
    assert_eq!(next_count(&group, &feed), 1);
    let edited = text.replace("source0, topic: \"in/{site}\"", "archive");
    group.write(&edited);
    group.fails("apply --no-keep-state --wait", "typo*.jsonl");
    group.write(&text);
    group.succeeds("diff");
    assert_eq!(next_count(&group, &feed), 2);

    group.write(&edited.replace("typo*.jsonl\"", "typo*.jsonl\", follow: true"));
    group.succeeds("apply --no-keep-state --wait");
}

#[needs(Mosquitto)]
#[test]
fn history_glob_without_files_is_rolled_back() {
    let (group, feed, text) = scene(COUNT);
    let stateless = text.replace(COUNT, ".emit(seq, n: 0)");
    group.deploy(&stateless);
    group.write(&with_history(&text).replace("archive.jsonl", "typo*.jsonl"));
    group.fails("apply --wait", "typo*.jsonl");
    group.write(&stateless);
    group.succeeds("diff");
    assert_eq!(next_count(&group, &feed), 0);
}

/// Deploys a program that cannot deliver its 14 results, because the relay to its sink is cut.
fn with_pending_outputs() -> (Group, Feed, String, Relay) {
    let (group, feed, text) = scene(COUNT);
    let relay = Relay::to(&group.cluster.broker.uri());
    let text = text
        .replace(&mqtt_connector("sink", group.cluster.broker.port()), &mqtt_connector("sink", relay.port()))
        .replace("\"out/rule\"", "\"out/rule\", delivery: \"exactly_once\"");
    let text = text + "stream Last = In .where(seq == 14) .emit(is_last: true) .to(source0, topic: \"out/last\")";
    group.deploy(&text);
    relay.cut();
    wait_for_status(&group.cluster, 1, "sink");
    feed.send(14);
    group.outputs.wait_for(|result| result["is_last"] == true);
    wait_until("a checkpoint", TIMEOUT, || group.cluster.checkpoint(0, "meters"));
    (group, feed, text, relay)
}

#[needs(Mosquitto)]
#[test]
fn dropped_outputs_are_named() {
    let (group, _feed, text, _relay) = with_pending_outputs();
    let edited = text.replace(".to(sink, topic: \"out/rule\", delivery: \"exactly_once\")", "");
    // Workers may report their pending outputs periodically.
    wait_until("diff names the outputs", TIMEOUT, || {
        let preview = group.preview(&edited);
        (preview.names_a_loss() && preview.detail("dropped_outputs").contains("14 ")).then_some(())
    });
    group.fails("apply --keep-state", "outputs");
    assert_prints(&group.succeeds("delete plant"), &["14 ", "outputs"]);
}

#[needs(Mosquitto)]
#[test]
fn pending_outputs_follow_their_stream_to_another_connector() {
    let (group, feed, text, relay) = with_pending_outputs();
    let spare = mqtt_connector("spare", group.cluster.broker.port());
    group.deploy(&text.replace(&mqtt_connector("sink", relay.port()), &spare).replace(".to(sink", ".to(spare"));
    assert_eq!(next_count(&group, &feed), 15);
    assert_eq!(group.outputs.rows(["n"], |result| result["n"].is_u64()).concat(), Vec::from_iter(1..=15));
}

#[needs(Mosquitto)]
#[test]
fn wildcard_that_retypes_messages_is_lost_input() {
    let (group, _feed, text) = scene(COUNT);
    group.deploy(&text.replace("in/{site}", "in/a/x"));
    let preview = group.preview(&text.replace("in/{site}", "in/+/x"));
    assert_prints(preview.detail("lost_input"), &["typed by their topic"]);
    group.fails("apply --keep-state", "typed by their topic");
}

#[needs(Mosquitto)]
#[test]
fn missing_files_of_a_nats_connector_fail_the_start() {
    let (group, _feed, text) = scene(COUNT);
    group.deploy(&text);
    let missing = group.folder.join("missing.pem");
    let port = rarog_testkit::ports::free_port();
    for (file, mode) in [("ca_file", "jetstream: true"), ("credentials_file", "jetstream: false")] {
        let connector =
            format!("connector n = nats(servers: \"nats://127.0.0.1:{port}\", {mode}, {file}: {missing:?})");
        for stream in ["Other .from(n, topic: \"a\") .emit(seq)", "In .emit(seq) .to(n, topic: \"a\")"] {
            group.write(&format!("{connector}\n{text}stream Extra = {stream}"));
            group.fails("apply --wait", "rolled back");
        }
    }
}

#[needs(Mosquitto)]
#[test]
fn unreachable_broker_does_not_roll_an_edit_back() {
    let (mut group, _feed, text) = scene(COUNT);
    group.deploy(&text);
    group.cluster.broker.stop();
    group.write(&text.replace("out/rule", "out/edited"));
    group.fails("apply --keep-state --wait --timeout 6s", "may still complete");
    assert_prints(&group.succeeds("apply --keep-state"), &["unchanged"]);
    group.cluster.broker.launch();
    group.succeeds("status --wait");
    group.succeeds("diff");
}

#[needs(Mosquitto)]
#[test]
fn connector_that_breaks_the_start_is_rolled_back() {
    let (group, feed, text) = scene(COUNT);
    let port = group.cluster.broker.port();
    let text = text.replace(&mqtt_connector("sink", port), "");
    let register = |secret: &str| {
        let sink =
            format!("[connectors.sink]\ntype = 'mqtt'\nhost = '127.0.0.1'\nport = {port}\nusername = 'u'\n{secret}");
        fs::write(group.folder.join("group.toml"), sink).unwrap();
    };
    register("password = 'hush'");
    group.deploy(&text);
    assert_eq!(next_count(&group, &feed), 1);
    for (count, edited) in [(2, text.clone()), (3, text.replace("out/rule", "out/edited"))] {
        register("password_file = 'missing'");
        group.write(&edited);
        group.fails("apply --wait", "connector sink was rolled back");
        register("password = 'hush'");
        group.write(&text);
        group.succeeds("diff");
        assert_eq!(next_count(&group, &feed), count);
    }
    let definitions = group.cluster.coordinator(0).get("/api/v1/cluster/definitions").unwrap().json();
    assert_eq!(definitions["connectors"][0]["params"]["password"], "hush");
}

#[needs(Mosquitto)]
#[test]
fn diff_says_whether_a_trailing_aggregate_keeps_its_records() {
    const SUM: &str = "sum(pulses, over: 5s)";
    let stream = format!(".partition_by(meter) .remember(x: {SUM}) .emit(x)");
    let (group, _feed, text) = scene(&stream);
    group.deploy(&text);
    for (call, is_loss, says, x) in [
        ("time_avg(pulses, over: 5s)", true, SUM, json!(4.0)),
        ("sum(pulses, over: 3)", false, "sum(pulses, over: 3) is incomplete", json!(14)),
    ] {
        let preview = group.preview(&text.replace(SUM, call));
        assert_eq!(preview.names_a_loss(), is_loss, "{preview:?}");
        group.fails("diff", says);
        if is_loss {
            group.fails("apply --keep-state", SUM);
        }

        let directory = Directory::new();
        let program =
            format!("connector f = file(path: \"DIR/in.jsonl\")\n{READING}\nstream S = Reading .from(f) {stream}");
        let reading = |seq: u64| {
            format!("{}\n", json!({"at": 1_600_000_000 + seq, "meter": "a", "seq": seq, "pulses": 1 << seq}))
        };
        let run = |program: &str, count| {
            directory.write("in.jsonl", (0..count).map(reading).collect::<String>());
            data(&directory.run(program, "--checkpoint-dir DIR/state --end keep --no-keep-state"))
        };
        run(&program, 2);
        assert_eq!(run(&program.replace(SUM, call), 4)[1]["x"], x, "{call}");
    }
}

#[needs(Mosquitto)]
#[test]
fn input_that_is_read_again_and_repeated_outputs_are_named() {
    let group = Group::start();
    let feed = Feed::start(Transport::Files, &group.cluster.broker);
    let relay = Relay::to(&group.cluster.broker.uri());
    let (source, from) = feed.clauses(Source::default());
    let sink = mqtt_connector("sink", relay.port());
    let text = format!("{source}\n{sink}\n{READING}\nstream S = Reading {from} .emit(seq) .to(sink, topic: \"out/s\")");
    group.deploy(&text);
    let archive = group.cluster.directory().join("archive.jsonl");
    let warmed = text.replace(".from(source0)", ".from(source0, history: archive)");
    let preview = group.preview(&format!("connector archive = file(path: {archive:?})\n{warmed}"));
    group.fails("apply --keep-state", preview.detail("reread_input"));
    relay.cut();
    feed.send(1);
    let edited = text.replace("emit(seq)", "emit(seq, meter)");
    let repeats = || group.preview(&edited).0.to_string().contains("repeated_outputs").then_some(());
    wait_until("diff names the repeated outputs", TIMEOUT, repeats);
}
