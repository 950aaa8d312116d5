//! Pipelines resume their windows from checkpoints that earlier releases wrote: see `tests/stored`.

mod letters;
mod programs;
mod replicas;
mod servers;

use crate::cli::stored::copy;
use crate::live::cluster::commands::{rarog, try_rarog, wait_for_status};
use crate::live::directory::{Directory, wait_for_data};
use rarog_testkit::checkout;
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::in_checkout;
use rarog_testkit::sums::{Windows, expected, reading, windows};
use rarog_testkit::{Broker, Observer, Process, Publisher, Seen, Settings};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

#[needs(Mosquitto)]
#[test]
fn open_windows_resume_from_old_checkpoint() {
    let stored = checkout().join("tests/stored");
    let broker = Broker::start();
    copy(&stored.join("between-topics"), &broker.directory().join("between-topics"));
    let sums = Observer::subscribe(&broker.uri(), "sums", "sums", 1);
    let first = Observer::subscribe(&broker.uri(), "first", "first", 1);
    let text = |path: &Path| path.to_str().expect("paths are text").to_owned();
    let program = text(&stored.join("sums.vpl"));
    let folder = text(&broker.directory().join("between-topics"));
    let connector = format!("broker=mqtt://127.0.0.1:{}", broker.port());
    let options = ["run", &program, "--connector", &connector, "--checkpoint-dir", &folder];
    let mut run = Process::rarog(broker.directory(), "run", &options);
    run.wait_for_stderr("(in): connected", TIMEOUT);
    assert!(run.stderr().contains("resuming from checkpoint"), "{}", run.stderr());

    // The checkpoint was taken after reading 1499. The last reading closes the open window.
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 1500..=2000 {
        publisher.publish("in", 1, reading(seq));
    }
    publisher.finish();
    let wanted = expected(2000).into_iter().filter(|((window, _), _)| *window == 1);
    let wanted = wanted.map(|((_, key), sum)| ((0, key), sum)).collect();
    sums.wait_for(5, TIMEOUT);
    assert_eq!(windows(&sums.seen()), (wanted, 0), "{}", run.stderr());
    assert_eq!(first.count(), 0, "its timer has ticked before");
}

#[test]
fn followed_glob_resumes_from_old_positions() {
    for release in ["0.3.0", "0.5.0"] {
        let directory = Directory::new();
        copy(&checkout().join(format!("tests/stored/{release}/glob")), &directory.path("glob"));
        directory.write("glob.vpl", include_str!("../stored/0.3.0/glob.vpl"));
        directory.write("glob/a.jsonl", directory.read("glob/a.jsonl") + "{\"v\":8}\n");
        directory.write("glob/c.jsonl", "{\"v\":16}\n");
        // The stored paths are relative.
        let script = r#"cd "$1" && exec "$0" run glob.vpl --checkpoint-dir glob/state"#;
        let arguments = ["-c", script, env!("CARGO_BIN_EXE_rarog"), &directory.0.to_string_lossy()];
        let run = Process::of(Path::new("sh"), &directory.0, "run", &arguments, &[]);
        assert_eq!(wait_for_data(&run, 2)[1], json!({"n": 5, "total": 31}), "{release}: {}", run.stderr());
    }
}

#[needs(Mosquitto)]
#[test]
fn keyed_replicas_resume_from_v0_2_checkpoints() {
    resume_replicas_of_0_2_0(|_| ());
}

#[needs(Mosquitto)]
#[test]
fn merged_replicas_of_v0_2_are_restored_across_rescale() {
    resume_replicas_of_0_2_0(|cluster| {
        let file = cluster.directory().join("sums.checkpoint").display().to_string();
        rarog(cluster, &["checkpoint", "sums", "-o", &file]);
        rarog(cluster, &["restore", "sums", &file]);
        rarog(cluster, &["rescale", "sums", "--replicas", "1", "--wait"]);
        rarog(cluster, &["restore", "sums", &file]);
    });
}

/// Replaces the folders of the coordinator and its two workers with the stored ones.
pub fn restart_from(cluster: &mut Cluster, stored: &Path) {
    let members = cluster.coordinators.iter_mut().chain(&mut cluster.workers);
    for (member, folder) in members.zip(["coordinator", "worker-1", "worker-2"]) {
        member.kill();
        member.wipe();
        copy(&stored.join(folder), &member.data);
    }
    for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
        member.launch();
    }
}

/// Starts the stored cluster, runs `meanwhile`, and checks the windows that were open.
fn resume_replicas_of_0_2_0(meanwhile: impl FnOnce(&Cluster)) {
    const KEYS: u64 = 1000;
    const STORED_READINGS: u64 = 1030;
    let stored = checkout().join("tests/stored/0.2.0/cluster");
    let layout = Layout { broker_lines: vec!["log_type subscribe".into()], ..Layout::independent(1, &[0, 0]) };
    let mut cluster = Cluster::start(&layout.long_ping_deadline());
    restart_from(&mut cluster, &stored);
    cluster.wait_for_workers(0, 2, TIMEOUT);

    // These three are for keys of replica 0, which the checkpoints do not show.
    wait_for_status(&cluster, 1, "replica 1 stopped 3 messages before replica 0");

    let params = json!({"host": "127.0.0.1", "port": cluster.broker.port().to_string()});
    let connector = json!({"name": "broker", "connector_type": "mqtt", "params": params});
    let response = cluster
        .coordinator(0)
        .put("/api/v1/cluster/connectors/broker?keep_state=false", &connector)
        .expect("a response");
    assert_eq!(response.status, 200, "{}", response.body);
    // The update replaces the placement, and only the one that waits takes the answer.
    let is_subscribed = || {
        try_rarog(&cluster, &["restore", "sums", "--accept-gap"]);
        cluster.broker.log().contains(" 1 in\n").then_some(())
    };
    wait_until_with(TIMEOUT, is_subscribed, || format!("it subscribes\n{}", cluster.logs()));
    cluster.wait_placed(0, "sums#0", "", TIMEOUT);
    meanwhile(&cluster);

    // One more reading per key joins the stored window; a later one per key closes it.
    let sums = Observer::subscribe(&cluster.broker.uri(), "sums", "sums", 1);
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    let readings = STORED_READINGS + KEYS;
    let reading = |n: u64| {
        let ts = if n < readings { 1_700_000_000_000_u64 } else { 1_700_000_001_000 };
        json!({"type": "Reading", "k": format!("k{}", n % KEYS), "v": n, "ts": ts})
    };
    let rescaled_at = STORED_READINGS + KEYS / 2;
    for n in STORED_READINGS..rescaled_at {
        publisher.publish("in", 1, reading(n).to_string());
    }
    publisher.finish();
    rarog(&cluster, &["rescale", "sums", "--replicas", "3", "--keep-state", "--wait"]);
    for n in (rescaled_at..readings + KEYS).step_by(2) {
        publisher.publish("in", 1, json!([reading(n), reading(n + 1)]).to_string());
    }
    publisher.finish();
    let mut wanted = Windows::new();
    for n in 0..readings {
        let (count, total) = wanted.entry((0, format!("k{}", n % KEYS))).or_default();
        (*count, *total) = (*count + 1, *total + n);
    }
    sums.wait_for(KEYS as usize, TIMEOUT);
    assert_eq!(windows(&sums.seen()), (wanted, 0), "{}", cluster.logs());
}

/// The releases that have the data of `0.4.0/make-cluster`, and how many alarms each of their pipelines has shelved.
const CLUSTERS: [(&str, usize); 2] = [("0.4.0", 0), ("0.5.0", 1)];

#[needs(Mosquitto)]
#[test]
fn old_cluster_resumes_from_parts_and_segments() {
    for (release, shelved) in CLUSTERS {
        resume_pipelines(2, shelved, |cluster| {
            restart_from(cluster, &checkout().join(format!("tests/stored/{release}/cluster")));
        });
    }
}

#[needs(Mosquitto)]
#[test]
fn restores_old_cluster_backup() {
    for (release, shelved) in CLUSTERS {
        let backup = in_checkout(&format!("tests/stored/{release}/backups/cluster.backup"));
        resume_pipelines(2, shelved, |cluster| {
            rarog(cluster, &["restore", "--cluster", &backup]);
        });
    }
}

#[needs(Mosquitto)]
#[test]
fn restores_old_backup_with_segments() {
    for (release, shelved) in CLUSTERS {
        let backup = in_checkout(&format!("tests/stored/{release}/backups/pipeline.checkpoint"));
        resume_pipelines(1, shelved, |cluster| {
            rarog(cluster, &["deploy", &in_checkout("tests/stored/0.4.0/cluster.vpl"), "--wait"]);
            rarog(cluster, &["restore", "cluster", &backup]);
        });
    }
}

/// Calls `restore`, and checks the totals, sessions and alarms of each pipeline, whose state has two readings per key.
fn resume_pipelines(pipelines: usize, shelved: usize, restore: impl FnOnce(&mut Cluster)) {
    const KEYS: u64 = 200;
    const START: u64 = 1_700_000_000_000;
    const DAY: u64 = 86_400_000;
    let broker = Broker::with(&Settings { lines: vec!["log_type subscribe".into()], ..Settings::default() });
    let worker_environment = vec![("RAROG_SECRET_BROKER".into(), format!("mqtt://127.0.0.1:{}", broker.port()))];
    let mut cluster =
        Cluster::start(&Layout { worker_environment, ..Layout::independent(1, &[0, 0]).long_ping_deadline() });
    cluster.wait_for_workers(0, 2, TIMEOUT);
    restore(&mut cluster);
    let is_subscribed = || (broker.log().matches(" 1 in\n").count() >= pipelines).then_some(());
    wait_until_with(TIMEOUT, is_subscribed, || format!("the pipelines subscribe\n{}", cluster.logs()));
    rarog(&cluster, &["status", "--wait"]);
    let is_restored = || (try_rarog(&cluster, &["alarms"]).0 == 0).then_some(());
    wait_until_with(TIMEOUT, is_restored, || try_rarog(&cluster, &["alarms"]).1);
    for (state, count) in [("acknowledged", 1), ("shelved", shelved)] {
        let alarms = rarog(&cluster, &["alarms", "--state", state, "--json"]);
        let alarms: Value = serde_json::from_str(&alarms).expect("it is JSON");
        assert_eq!(alarms["alarms"].as_array().map(Vec::len), Some(pipelines * count), "{alarms:#}");
    }

    let observers = ["totals", "sessions"].map(|topic| Observer::subscribe(&broker.uri(), topic, topic, 1));
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for n in 2 * KEYS..3 * KEYS {
        publisher.publish("in", 1, json!({"k": n % KEYS, "v": n, "ts": START + n}).to_string());
    }
    publisher.publish("in", 1, json!({"k": KEYS, "v": 1, "ts": START + DAY}).to_string());
    publisher.finish();
    let expected: Vec<_> = (0..KEYS).flat_map(|key| vec![[key, 3 * (key + KEYS)]; pipelines]).collect();
    for observer in observers {
        observer.wait_for(expected.len(), TIMEOUT);
        let pair = |output: &Seen| ["k", "total"].map(|name| output.json()[name].as_u64().unwrap());
        let mut totals: Vec<_> = observer.seen().iter().map(pair).collect();
        totals.sort_unstable();
        assert_eq!(totals, expected, "{}", cluster.logs());
    }
}
