//! Rolling upgrades from the previous release, whose binary `RAROG_RELEASE` names.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::backups::{COUNTS, Counting, KEYS};
use crate::live::cluster::commands::{rarog, try_rarog, wait_until_well};
use rarog_testkit::Publisher;
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::rest::Rest;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

const COORDINATORS: usize = 3;

/// The coordinators, then three workers.
pub const SERVERS: usize = 6;

/// Starts a cluster of the earlier release.
pub fn start_release(layout: &Layout) -> Cluster {
    let release = PathBuf::from(std::env::var_os("RAROG_RELEASE").expect("RAROG_RELEASE names the binary"));
    let mut cluster = Cluster::start(layout);
    cluster.start_over_with(&release);
    let (health, _) = wait_until("the earlier release is up", TIMEOUT, || cluster.health(0));
    assert_ne!(health["version"].as_str().expect("it has a version"), env!("CARGO_PKG_VERSION"));
    cluster
}

/// Restarts a server with the current version, and waits until the cluster is complete.
pub fn upgrade_server(cluster: &mut Cluster, index: usize) {
    let server = cluster.servers().nth(index).expect("there is such a server");
    server.stop();
    server.program = None;
    server.launch();
    wait_until("all coordinators are up", TIMEOUT, || (0..3).try_for_each(|of| cluster.health(of).map(drop)));
    cluster.wait_for_workers(cluster.wait_for_leader(TIMEOUT), 3, TIMEOUT);
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs an earlier release: ./test --long upgrade"]
fn rolling_upgrade_keeps_counts_exact() {
    let layout = Layout { know_all: true, ..Layout::raft(3, &[0, 1, 2]) }.long_ping_deadline();
    let mut fixture = Counting::on(start_release(&layout));
    let (stop, stopped) = mpsc::channel::<()>();
    let uri = fixture.cluster.broker.uri();
    let traffic = thread::spawn(move || {
        let mut publisher = Publisher::connect(&uri, "traffic");
        let mut rounds = 0;
        while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
            for key in 0..KEYS {
                publisher.publish("in", 1, format!(r#"{{"k":"k{key}","text":""}}"#));
            }
            rounds += 1;
        }
        publisher.finish();
        rounds
    });
    let mut has_upgraded = false;
    for index in 0..SERVERS {
        upgrade_server(&mut fixture.cluster, index);
        // The pipeline moves between all pairs of versions, except back to the earlier one.
        for (number, worker) in ["worker-1", "worker-2", "worker-3"].into_iter().enumerate() {
            let is_upgraded = |number| COORDINATORS + number <= index;
            let current = fixture.cluster.wait_placed(0, "counts", "", TIMEOUT).0;
            has_upgraded |= (0..3).any(|number| is_upgraded(number) && current == format!("worker-{}", number + 1));
            if has_upgraded && !is_upgraded(number) {
                let path = "/api/v1/cluster/pipelines/g/counts/migrate";
                let response =
                    Rest::at(fixture.cluster.coordinators[0].port).post(path, &json!({"target_worker_id": worker}));
                let refusal = response.expect("it is up").json().to_string();
                assert!(refusal.contains("runs an earlier release"), "{refusal}");
            } else if current != worker {
                rarog(&fixture.cluster, &["migrate", "counts", "--to", worker, "--wait"]);
            }
            let outputs = fixture.observer.count();
            assert!(
                fixture.observer.wait_until(TIMEOUT, |seen| seen.len() > outputs + KEYS),
                "{}",
                fixture.cluster.logs()
            );
        }
    }
    drop(stop);
    let rounds: u64 = traffic.join().expect("the broker stays up");
    rarog(&fixture.cluster, &["pause", "g", "--wait"]);
    rarog(&fixture.cluster, &["resume", "g", "--wait"]);
    fixture.publish("");
    let expected: Vec<_> =
        (1..=rounds + 1).flat_map(|n| (0..KEYS).map(move |k| json!({"k": format!("k{k}"), "n": n}))).collect();
    assert!(fixture.observer.wait_until(TIMEOUT, |seen| seen.len() >= expected.len()), "{}", fixture.cluster.logs());
    let output = |seen: Value| json!({"k": seen["k"], "n": seen["n"]});
    assert_eq!(fixture.observer.seen().iter().map(|seen| output(seen.json())).collect::<Vec<_>>(), expected);
    assert!(rarog(&fixture.cluster, &["audit"]).contains("/pause"));
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs an earlier release: ./test --long upgrade"]
fn rolling_upgrade_keeps_the_counts_of_keyed_replicas() {
    let layout = Layout { know_all: true, ..Layout::raft(3, &[0, 1, 2]) }.long_ping_deadline();
    let mut fixture = Counting::on(start_release(&layout));
    let pipeline = json!({"name": "counts", "source": COUNTS, "replicas": 3, "partition_key": "k"});
    let group = json!({"name": "g", "pipelines": [pipeline]});
    let response = fixture.cluster.coordinator(0).put("/api/v1/cluster/pipeline-groups/g", &group).expect("it is up");
    assert_eq!(response.status, 200, "{response}");
    wait_until("three replicas run", TIMEOUT, || {
        let topology = fixture.cluster.coordinator(0).get("/api/v1/cluster/topology").ok()?.json();
        let replicas = topology["groups"][0]["pipelines"].as_array()?;
        (replicas.len() == 3 && replicas.iter().all(|replica| replica["status"] == "running")).then_some(())
    });
    assert_eq!(fixture.round(), [1; KEYS]);
    let refused = try_rarog(&fixture.cluster, &["rescale", "counts", "--replicas", "1"]);
    assert!(refused.0 != 0 && format!("{refused:?}").contains("their own command line"), "{refused:?}");
    for index in 0..COORDINATORS {
        upgrade_server(&mut fixture.cluster, index);
        // Only the content of its last message shows where a session has stopped, so the rounds must differ.
        fixture.publish(&index.to_string());
        assert_eq!(fixture.next_counts(), [2 + index as u64; KEYS]);
    }
    // The producers pause until the replicas are merged.
    for index in COORDINATORS..SERVERS {
        upgrade_server(&mut fixture.cluster, index);
    }
    assert_eq!(fixture.round(), [2 + COORDINATORS as u64; KEYS]);
    wait_until_well(&fixture.cluster);
}
