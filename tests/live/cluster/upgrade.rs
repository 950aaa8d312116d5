//! A rolling upgrade from the previous release.

use crate::live::cluster::PATIENCE;
use crate::live::cluster::backups::{Counting, KEYS};
use crate::live::cluster::commands::rarog;
use rarog_mqtt_tests::Publisher;
use rarog_mqtt_tests::cluster::{Cluster, Layout, Member, wait_until};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

fn members(cluster: &mut Cluster) -> impl Iterator<Item = &mut Member> {
    cluster.coordinators.iter_mut().chain(&mut cluster.workers)
}

#[test]
#[ignore = "needs a build of 0.2.0: ./test --long upgrade"]
fn rolling_upgrade_keeps_counts_exact() {
    let release = PathBuf::from(std::env::var_os("RAROG_RELEASE").expect("RAROG_RELEASE names the binary"));
    let mut cluster = Cluster::start(&Layout { know_all: true, ..Layout::raft(3, &[0, 1, 2]) }.patient());
    for member in members(&mut cluster) {
        member.kill();
    }
    for member in members(&mut cluster) {
        member.wipe();
        member.program = Some(release.clone());
        member.launch();
    }
    let mut scene = Counting::on(cluster);
    assert_eq!(scene.cluster.health(0).expect("it is up")["version"], "0.1.0", "0.2.0 reports this version");
    let (stop, stopped) = mpsc::channel::<()>();
    let uri = scene.cluster.broker.uri();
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
    for index in 0..6 {
        let member = members(&mut scene.cluster).nth(index).expect("there are six");
        member.stop();
        member.program = None;
        member.launch();
        wait_until("all coordinators are up", PATIENCE, || {
            (0..3).try_for_each(|of| scene.cluster.health(of).map(drop))
        });
        scene.cluster.wait_for_workers(scene.cluster.wait_for_leader(PATIENCE), 3, PATIENCE);
        // The pipeline moves between all pairs of versions.
        for worker in ["worker-1", "worker-2", "worker-3"] {
            if scene.cluster.wait_placed(0, "counts", "", PATIENCE).0 != worker {
                rarog(&scene.cluster, &["migrate", "counts", "--to", worker, "--wait"]);
            }
            let outputs = scene.observer.count();
            assert!(
                scene.observer.wait_until(PATIENCE, |seen| seen.len() > outputs + KEYS),
                "{}",
                scene.cluster.logs()
            );
        }
    }
    drop(stop);
    let rounds: u64 = traffic.join().expect("the broker stays up");
    rarog(&scene.cluster, &["pause", "g", "--wait"]);
    rarog(&scene.cluster, &["resume", "g", "--wait"]);
    scene.publish("");
    let expected: Vec<_> =
        (1..=rounds + 1).flat_map(|n| (0..KEYS).map(move |k| json!({"k": format!("k{k}"), "n": n}))).collect();
    assert!(scene.observer.wait_until(PATIENCE, |seen| seen.len() >= expected.len()), "{}", scene.cluster.logs());
    let output = |seen: Value| json!({"k": seen["k"], "n": seen["n"]});
    assert_eq!(scene.observer.seen().iter().map(|seen| output(seen.json())).collect::<Vec<_>>(), expected);
    assert!(rarog(&scene.cluster, &["audit"]).contains("/pause"));
}
