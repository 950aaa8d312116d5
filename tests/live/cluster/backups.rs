//! Backups of pipelines and coordinators, verified with running counts per key.

use crate::cli::stored::copy;
use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, try_rarog, wait_for_outages, wait_for_status, wait_until_well};
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::{Observer, Publisher};
use serde_json::json;
use std::fs;

pub const COUNTS: &str = r#"stream Counts = Reading
    .from(mqtt_1, topic: "in")
    .partition_by(k)
    .aggregate(k: k, n: count(), text: last(text))
    .emit(k: k, n: n)
    .to(mqtt_1, topic: "out", delivery: "exactly_once")
"#;

pub const KEYS: usize = 60;

/// A cluster that runs [`COUNTS`].
pub struct Counting {
    pub cluster: Cluster,
    pub observer: Observer,
    /// Outputs that were already checked.
    checked: usize,
}

impl Counting {
    pub fn start(layout: &Layout) -> Counting {
        Counting::on(Cluster::start(layout))
    }

    pub fn on(cluster: Cluster) -> Counting {
        cluster.wait_until_writable();
        cluster.wait_for_workers(0, cluster.workers.len() as u64, TIMEOUT);
        assert_eq!(cluster.register_connector(0, 1).status, 201);
        let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
        let group = json!({"name": "g", "pipelines": [{"name": "counts", "source": COUNTS}]});
        let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group);
        assert_eq!(response.status, 201, "{response}");
        cluster.wait_placed(0, "counts", "", TIMEOUT);
        Counting { cluster, observer, checked: 0 }
    }

    /// Publishes one reading for each key.
    pub fn publish(&self, text: &str) {
        let mut publisher = Publisher::connect(&self.cluster.broker.uri(), "load");
        for key in 0..KEYS {
            publisher.publish("in", 1, format!(r#"{{"k":"k{key}","text":"{text}"}}"#));
        }
        publisher.finish();
    }

    /// The counts of the next output of each key, sorted.
    pub fn next_counts(&mut self) -> Vec<u64> {
        let has_all = self.observer.wait_until(TIMEOUT, |seen| seen.len() >= self.checked + KEYS);
        assert!(has_all, "{} outputs after {}\n{}", self.observer.count(), self.checked, self.cluster.logs());
        let seen = self.observer.seen().split_off(self.checked);
        self.checked += KEYS;
        let mut counts: Vec<u64> = seen.iter().map(|output| output.json()["n"].as_u64().expect("a count")).collect();
        counts.sort_unstable();
        counts
    }

    pub fn round(&mut self) -> Vec<u64> {
        self.publish("");
        self.next_counts()
    }

    pub fn rescale(&self, replicas: &str) {
        rarog(&self.cluster, &["rescale", "counts", "--replicas", replicas, "--partition-key", "k", "--wait"]);
    }

    pub fn file(&self, name: &str) -> String {
        self.cluster.directory().join(name).display().to_string()
    }

    fn checkpoint(&self, pipeline: &str) -> String {
        let file = self.file(&format!("{pipeline}.checkpoint"));
        rarog(&self.cluster, &["checkpoint", pipeline, "-o", &file]);
        file
    }

    fn assert_refused(&self, arguments: &[&str], reason: &str) {
        let (code, _, stderr) = try_rarog(&self.cluster, &[&["restore"], arguments].concat());
        assert!(code == 4 && stderr.contains("nothing has changed") && stderr.contains(reason), "{code}: {stderr}");
    }

    fn wait_for_problem(&self, text: &str) {
        let group = || self.cluster.coordinator(0).get("/api/v1/cluster/pipeline-groups/g").ok();
        let is_shown = || group()?.body.contains(text).then_some(());
        wait_until_with(TIMEOUT, is_shown, || format!("{text}\n{}", self.cluster.logs()));
        let (code, stdout, _) = try_rarog(&self.cluster, &["status"]);
        assert!(code != 0 && stdout.contains(text), "{code}: {stdout}");
    }

    /// Copies the coordinator's folder, makes a change, and puts the copy back.
    fn lose_change(&mut self, change: impl FnOnce(&mut Counting)) {
        let backup = self.cluster.directory().join("coordinator-backup");
        self.cluster.coordinators[0].stop();
        copy(&self.cluster.coordinators[0].data, &backup);
        self.cluster.coordinators[0].launch();
        self.cluster.wait_until_writable();
        self.cluster.wait_for_sockets(0, self.cluster.workers.len() as u64, TIMEOUT);
        self.cluster.wait_for_workers(0, self.cluster.workers.len() as u64, TIMEOUT);
        change(self);
        let coordinator = &mut self.cluster.coordinators[0];
        coordinator.kill();
        coordinator.wipe();
        copy(&backup, &coordinator.data);
        coordinator.launch();
    }
}

pub fn workers(count: usize) -> Layout {
    Layout::raft(1, &vec![0; count]).long_ping_deadline()
}

#[needs(Mosquitto)]
#[test]
fn backup_restores_with_any_worker_count() {
    let mut old = Counting::start(&workers(3));
    assert_eq!(old.round(), [1; KEYS]);
    old.rescale("3");
    assert_eq!(old.round(), [2; KEYS]);
    let backup = old.checkpoint("counts");

    let mut new = Counting::start(&workers(2));
    rarog(&new.cluster, &["restore", "counts", &backup]);
    assert_eq!(new.round(), [3; KEYS]);
    new.rescale("2");
    let bytes = fs::read(&backup).expect("it was written");
    let broken = new.file("broken");
    fs::write(&broken, &bytes[..bytes.len() / 2]).expect("the folder is writable");
    new.assert_refused(&["counts", &broken], "truncated");
    let mut damaged = bytes;
    *damaged.last_mut().expect("it is not empty") ^= 1;
    fs::write(&broken, damaged).expect("the folder is writable");
    new.assert_refused(&["counts", &broken], "corrupt");
    assert_eq!(new.round(), [4; KEYS]);
    let (code, _, stderr) = try_rarog(&new.cluster, &["restore", "counts", &backup]);
    assert_eq!((code, &*stderr), (0, ""));
    assert_eq!(new.round(), [3; KEYS]);
}

#[needs(Mosquitto)]
#[test]
fn backup_recovers_lost_state_and_keeps_sessions() {
    let mut fixture = Counting::start(&workers(2));
    assert_eq!(fixture.round(), [1; KEYS]);
    fixture.rescale("2");
    assert_eq!(fixture.round(), [2; KEYS]);
    let backup = fixture.checkpoint("counts");
    for worker in &mut fixture.cluster.workers {
        worker.kill();
    }
    for worker in &mut fixture.cluster.workers {
        worker.wipe();
    }
    wait_for_outages(&fixture.cluster);
    fixture.publish("");
    for worker in &mut fixture.cluster.workers {
        worker.launch();
    }
    wait_for_status(&fixture.cluster, 1, "rarog restore");
    rarog(&fixture.cluster, &["restore", "counts", &backup]);
    assert_eq!(fixture.next_counts(), [3; KEYS]);
    assert_eq!(fixture.round(), [4; KEYS]);
    wait_until_well(&fixture.cluster);
}

#[needs(Mosquitto)]
#[test]
fn backup_can_exceed_40_mib() {
    let mut fixture = Counting::start(&workers(1));
    fixture.publish(&"x".repeat((41 << 20) / KEYS));
    assert_eq!(fixture.next_counts(), [1; KEYS]);
    let backup = fixture.checkpoint("counts");
    assert!(fs::metadata(&backup).expect("it was written").len() > 40 << 20);
    assert_eq!(fixture.round(), [2; KEYS]);
    rarog(&fixture.cluster, &["restore", "counts", &backup]);
    assert_eq!(fixture.round(), [2; KEYS]);
}

#[needs(Mosquitto)]
#[test]
fn restored_coordinator_catches_up_with_migration() {
    let mut fixture = Counting::start(&workers(2));
    // The copy is older than the first checkpoint.
    fixture.lose_change(|fixture| {
        assert_eq!(fixture.round(), [1; KEYS]);
        let (from, _) = fixture.cluster.wait_placed(0, "counts", "", TIMEOUT);
        let to = fixture.cluster.workers[1 - fixture.cluster.worker(&from)].name.clone();
        rarog(&fixture.cluster, &["migrate", "counts", "--to", &to, "--wait"]);
        assert_eq!(fixture.round(), [2; KEYS]);
    });
    fixture.cluster.wait_for_sockets(0, 2, TIMEOUT);
    assert_eq!(fixture.round(), [3; KEYS]);
    fixture.cluster.wait_placed(0, "counts", "", TIMEOUT);
    assert_eq!(fixture.round(), [4; KEYS]);
}

#[needs(Mosquitto)]
#[test]
fn restored_coordinator_catches_up_with_rescale() {
    let mut fixture = Counting::start(&workers(2));
    assert_eq!(fixture.round(), [1; KEYS]);
    fixture.lose_change(|fixture| {
        fixture.rescale("2");
        assert_eq!(fixture.round(), [2; KEYS]);
    });
    fixture.cluster.wait_for_sockets(0, 2, TIMEOUT);
    assert_eq!(fixture.round(), [3; KEYS]);
    fixture.cluster.wait_placed(0, "counts", "", TIMEOUT);
    assert_eq!(fixture.round(), [4; KEYS]);
}

#[needs(Mosquitto)]
#[test]
fn restored_coordinator_reports_missed_replicas() {
    let mut fixture = Counting::start(&workers(1));
    assert_eq!(fixture.round(), [1; KEYS]);
    fixture.lose_change(|fixture| {
        assert_eq!(fixture.round(), [2; KEYS]);
        fixture.checkpoint("counts");
        let source = "stream Copies = Reading.from(mqtt_1, topic: \"in\").emit(k)";
        let group = json!({"name": "g", "pipelines": [{"name": "counts", "source": source, "replicas": 2}]});
        let response =
            fixture.cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups?replace=true&keep_state=false", &group);
        assert_eq!(response.status, 200, "{response}");
        wait_until("the earlier replica is retired", TIMEOUT, || {
            let worker = fixture.cluster.coordinator(0).get("/api/v1/cluster/workers/worker-1").ok()?;
            (worker.json()["assigned_pipelines"] == json!(["counts#0", "counts#1"])).then_some(())
        });
        wait_until("the earlier sessions are removed", TIMEOUT, || {
            let groups = fixture.cluster.coordinator(0).get("/api/v1/cluster/pipeline-groups").ok()?;
            (groups.json()["sessions_to_remove"] == 0).then_some(())
        });
    });
    fixture.wait_for_problem("older than its last rescale");
    rarog(&fixture.cluster, &["restore", "counts", &fixture.file("counts.checkpoint")]);
    fixture.cluster.wait_placed(0, "counts", "", TIMEOUT);
    assert_eq!(fixture.round(), [3; KEYS]);
}
