//! Counting, listing, replaying and purging dead letters across all workers that ran a pipeline.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, try_rarog, wait_for_outages, wait_for_status};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::{Observer, Process, Publisher};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;

/// A pass-through program. `kind` is the type of the temperature field.
fn program(kind: &str) -> String {
    format!(
        "event SensorReading:\n    temperature: {kind}\n    seq: int\nstream Passed = SensorReading\n    \
         .from(mqtt_1, topic: \"letters/in\")\n    .to(mqtt_1, topic: \"letters/out\")\n"
    )
}

/// Runs a command with `--json`, checks its exit code and parses its output.
#[track_caller]
fn run_json(cluster: &Cluster, words: &[&str], code: i32) -> Value {
    let (ended, stdout, stderr) = try_rarog(cluster, &[words, &["--json"]].concat());
    assert_eq!(ended, code, "{words:?}: {stdout}{stderr}");
    serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{words:?}: {error}: {stdout}"))
}

/// Waits until there are `total` dead letters.
fn wait_for_dead_letters(cluster: &Cluster, total: u64) -> Value {
    let poll = || Some(run_json(cluster, &["dlq", "ls", "letters"], 0)).filter(|found| found["total"] == total);
    wait_until(&format!("{total} dead letters"), TIMEOUT, poll).0
}

fn publish(publisher: &mut Publisher, seqs: Range<u64>) {
    for seq in seqs {
        let reading = format!(r#"{{"event_type":"SensorReading","temperature":0.5,"seq":{seq}}}"#);
        publisher.publish("letters/in", 1, reading);
    }
    publisher.finish();
}

#[needs(Mosquitto)]
#[test]
fn dead_letters_replay_into_fixed_program() {
    let mut cluster = Cluster::start(&Layout::raft(1, &[0, 0]));
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let deploy = |kind: &str| {
        let spec = json!({"name": "g", "pipelines": [{"name": "letters", "source": program(kind)}]});
        let answer = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups?replace=true", &spec);
        let answer = answer.expect("it answers");
        assert!(matches!(answer.status, 200 | 201), "{answer}");
        cluster.wait_placed(0, "letters", "", TIMEOUT).0
    };
    let first = deploy("int");
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "letters/out", 1);
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    publish(&mut publisher, 0..30);
    publisher.publish("letters/in", 1, b"no \xff text".as_slice());
    publisher.finish();
    wait_for_dead_letters(&cluster, 31);

    let second = if first == "worker-1" { "worker-2" } else { "worker-1" };
    rarog(&cluster, &["migrate", "letters", "--to", second, "--wait"]);
    publish(&mut publisher, 30..40);
    let found = wait_for_dead_letters(&cluster, 41);
    let counts: Vec<_> =
        found["reasons"].as_array().into_iter().flatten().map(|it| (&it["reason"], &it["count"])).collect();
    assert!(
        counts.contains(&(&json!("bad_field"), &json!(40))) && counts.contains(&(&json!("bad_json"), &json!(1))),
        "{found}"
    );
    let shown = run_json(&cluster, &["dlq", "show", "letters", "--reason", "bad_json"], 0);
    let dead_letter = &shown["entries"][0];
    assert_eq!(
        (&dead_letter["raw_hex"], &dead_letter["topic"]),
        (&json!("6e6f20ff2074657874"), &json!("letters/in")),
        "{shown}"
    );
    assert_eq!((&dead_letter["connector"], &dead_letter["worker_id"]), (&json!("mqtt_1"), &json!(first)), "{shown}");

    // The program is not fixed yet, so every record is dead-lettered again, without loss or an endless loop.
    let sent = run_json(&cluster, &["dlq", "replay", "letters"], 1);
    assert_eq!((&sent["replayed"], &sent["dead_again"]), (&json!(41), &json!(41)), "{sent}");
    wait_for_dead_letters(&cluster, 41);
    assert_eq!(observer.count(), 0);

    deploy("float");
    let worker_url = format!("http://127.0.0.1:{}", cluster.workers[cluster.worker(second)].port);
    let some = ["dlq", "replay", "letters", "--reason", "bad_field", "--limit", "15", "--server", &worker_url];
    let sent = run_json(&cluster, &some, 0);
    assert_eq!((&sent["replayed"], &sent["dead_again"]), (&json!(15), &json!(0)), "{sent}");
    let sent = run_json(&cluster, &["dlq", "replay", "letters", "--reason", "bad_field"], 0);
    assert_eq!((&sent["replayed"], &sent["dead_again"]), (&json!(25), &json!(0)), "{sent}");
    observer.wait_for(40, TIMEOUT);
    let seqs: BTreeSet<u64> = observer.seen().iter().filter_map(|seen| seen.json()["seq"].as_u64()).collect();
    assert_eq!((seqs, observer.count()), ((0..40).collect(), 40), "{}", cluster.logs());

    let (code, _, stderr) = try_rarog(&cluster, &["dlq", "purge", "letters"]);
    assert!(
        code == 2 && stderr.contains("delete all 1 dead letters of g/letters?") && stderr.contains("--yes"),
        "{stderr}"
    );
    let (code, _, stderr) = try_rarog(&cluster, &["dlq", "show", "letters", "--reason", "bad_josn"]);
    assert!(code == 1 && stderr.contains("bad_json"), "{stderr}");
    assert_eq!(rarog(&cluster, &["dlq", "purge", "letters", "--yes"]), "deleted 1 dead letters of g/letters\n");
    wait_for_dead_letters(&cluster, 0);
    let victim = cluster.worker(&first);
    cluster.workers[victim].kill();
    let missing = format!("dead letters on worker {first} are missing from this list");
    let poll = || rarog(&cluster, &["dlq", "ls", "letters"]).contains(&missing).then_some(());
    wait_until("the killed worker is named", TIMEOUT, poll);
    wait_for_outages(&cluster);
    cluster.workers[victim].launch();
    wait_for_status(&cluster, 0, "all is well");
}

/// Passes readings on; `kind` is the type of the temperature.
fn readings(kind: &str, replicas: u16) -> Value {
    let source = format!(
        "event Reading:\n    temperature: {kind}\nstream Readings = Reading\n    .from(mqtt_1, topic: \"in/{{device}}\")\n    \
         .emit(device, temperature)\n    .to(mqtt_1, topic: \"out\")\n"
    );
    json!({"name": "g", "pipelines": [{"name": "letters", "source": source, "replicas": replicas}]})
}

#[needs(Mosquitto)]
#[test]
fn dlq_commands_cover_current_and_removed_replicas() {
    const DEVICES: u64 = 30;
    let cluster = Cluster::start(&Layout::raft(1, &[0, 0]).long_ping_deadline());
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let deploy = |kind: &str, replicas: u16| {
        let answer = cluster.post_with_retry(
            0,
            "/api/v1/cluster/pipeline-groups?replace=true&keep_state=false",
            &readings(kind, replicas),
        );
        assert!(matches!(answer.status, 200 | 201), "{answer}");
        rarog(&cluster, &["status", "--wait"]);
        // Until then, the earlier replicas get the same messages.
        wait_until("the earlier replicas are retired", TIMEOUT, || {
            let workers = cluster.coordinator(0).get("/api/v1/cluster/workers").ok()?.json();
            let counts = workers["workers"].as_array()?.iter().map(|worker| worker["pipelines_running"].as_u64());
            (counts.sum::<Option<u64>>()? == u64::from(replicas)).then_some(())
        });
    };
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    let mut publish = |temperature: &str| {
        let reading = format!(r#"{{"temperature":{temperature}}}"#);
        for device in 0..DEVICES {
            publisher.publish(&format!("in/d{device}"), 1, reading.clone());
        }
        publisher.finish();
    };
    deploy("int", 3);
    publish("0.5");
    wait_for_dead_letters(&cluster, DEVICES);
    let total = |name: &str| run_json(&cluster, &["dlq", "ls", name], 0)["total"].as_u64().expect("a number");
    let of_replicas = ["letters#0", "letters#1", "letters#2"].map(total);
    assert!(of_replicas.iter().sum::<u64>() == DEVICES && !of_replicas.contains(&0), "{of_replicas:?}");
    let stalled = run_json(&cluster, &["why-stalled", "letters"], 0);
    let names: Vec<&Value> = stalled["replicas"].as_array().into_iter().flatten().map(|it| &it["pipeline"]).collect();
    assert_eq!(names, ["g/letters#0", "g/letters#1", "g/letters#2"]);

    deploy("int", 2);
    assert_eq!((total("letters"), total("letters#2")), (DEVICES, of_replicas[2]));
    let shown = run_json(&cluster, &["dlq", "show", "letters", "--limit", "100"], 0);
    let of_removed =
        shown["entries"].as_array().into_iter().flatten().filter(|dead_letter| dead_letter["replica"] == 2);
    assert_eq!(of_removed.count() as u64, of_replicas[2], "{shown}");

    deploy("float", 2);
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
    assert_eq!(run_json(&cluster, &["dlq", "replay", "letters", "--limit", "7"], 0)["replayed"], 7);
    assert_eq!(run_json(&cluster, &["dlq", "replay", "letters"], 0)["replayed"], DEVICES - 7);
    publish("1.5");
    observer.wait_for(2 * DEVICES as usize, TIMEOUT);
    let with = |temperature: f64| {
        observer.seen().iter().filter(|seen| seen.json()["temperature"] == temperature).count() as u64
    };
    assert_eq!((with(0.5), with(1.5), total("letters")), (DEVICES, DEVICES, 0));

    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    for command in ["logs", "tap"] {
        let process = Process::rarog(cluster.directory(), command, &[command, "letters", "--coordinator", &url]);
        wait_until(&format!("{command} shows all devices"), TIMEOUT, || {
            publish("1.5");
            let shown = process.stdout();
            (0..DEVICES).all(|device| shown.contains(&format!("\"d{device}\""))).then_some(())
        });
    }

    publish("\"hot\"");
    wait_for_dead_letters(&cluster, DEVICES);
    deploy("float", 1);
    assert_eq!(rarog(&cluster, &["dlq", "purge", "letters", "--yes"]), "deleted 30 dead letters of g/letters\n");
}
