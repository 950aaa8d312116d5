//! Stateful pipelines resume with their state after their worker dies.

use crate::live::cluster::PATIENCE;
use crate::live::cluster::windows::Windowed;
use rarog_mqtt_tests::cluster::{Layout, wait_until};
use serde_json::Value;
use std::thread::sleep;
use std::time::Duration;

#[test]
fn windows_survive_repeated_worker_kills() {
    let mut scene = Windowed::start(&Layout::raft(1, &[0, 0, 0]), 10);
    let mut worker = scene.worker();
    for pause_ms in [100, 1300, 700, 1900] {
        sleep(Duration::from_millis(pause_ms));
        let at = scene.cluster.worker(&worker);
        scene.cluster.workers[at].kill();
        let (next, took) = scene.cluster.wait_placed(0, "sums", &worker, PATIENCE);
        println!("{worker} was killed: on {next} after {took:?}");
        assert_eq!(scene.placement()["note"], Value::Null, "no state is lost");
        scene.cluster.workers[at].launch();
        scene.cluster.wait_for_workers(0, 3, PATIENCE);
        worker = next;
    }
    println!("{} windows were repeated", scene.judge_values());
}

#[test]
fn windows_survive_full_cluster_restart() {
    let mut scene = Windowed::start(&Layout { know_all: true, ..Layout::raft(3, &[0, 1, 2]) }, 8);
    for pause_ms in [1700, 900] {
        sleep(Duration::from_millis(pause_ms));
        let Windowed { cluster, .. } = &mut scene;
        for member in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
            member.kill();
        }
        for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
            member.launch();
        }
        cluster.wait_for_leader(PATIENCE);
        cluster.wait_placed(0, "sums", "", PATIENCE);
    }
    println!("{} windows were repeated", scene.judge_values());
}

#[test]
fn single_worker_resumes_after_stop_or_kill() {
    let mut scene = Windowed::start(&Layout::raft(1, &[0]), 8);
    for is_killed in [false, true, false] {
        sleep(Duration::from_millis(1200));
        let worker = &mut scene.cluster.workers[0];
        if is_killed {
            worker.kill();
        } else {
            assert_eq!(worker.stop(), Some(0));
        }
        worker.launch();
        scene.cluster.wait_placed(0, "sums", "", PATIENCE);
    }
    println!("{} windows were repeated", scene.judge_values());
}

#[test]
fn checkpoint_write_failure_degrades_without_loss() {
    let scene = Windowed::start(&Layout::raft(1, &[0]), 10);
    scene.wait_for_windows(1);
    let folder = scene.cluster.workers[0].data.join("checkpoints");
    let away = folder.with_extension("away");
    std::fs::rename(&folder, &away).expect("a worker has that folder");
    let status = || scene.placement()["status"].as_str().map(str::to_owned);
    wait_until("the pipeline is degraded", PATIENCE, || (status()? == "degraded").then_some(()));
    let reason = scene.placement()["reason"].to_string();
    assert!(reason.contains("no checkpoint could be stored for more than 5 s"), "{reason}");
    std::fs::rename(&away, &folder).expect("it is put back");
    wait_until("checkpoints are stored again", PATIENCE, || (status()? == "running").then_some(()));
    println!("{} windows were repeated", scene.judge_values());
}

#[test]
fn windows_continue_without_coordinators() {
    // The broker's in-flight limit for an MQTT 3.1.1 client.
    let layout = Layout { broker_window: 1000, ..Layout::raft(3, &[0, 1, 2]) };
    // Minimum coordinator downtime, in seconds.
    let away = std::env::var("RAROG_AWAY").map_or(0, |seconds| seconds.parse().expect("RAROG_AWAY is a number"));
    let mut scene = Windowed::start(&layout, 8 + away);
    scene.wait_for_windows(10);
    for coordinator in &mut scene.cluster.coordinators {
        coordinator.kill();
    }
    sleep(Duration::from_secs(away));
    // Wait for more windows than the in-flight and already acknowledged input could produce. There are 15 per second.
    scene.wait_for_windows(25 + 14 * away as usize);
    for coordinator in &mut scene.cluster.coordinators {
        coordinator.launch();
    }
    let worker = scene.worker();
    let at = scene.cluster.worker(&worker);
    scene.cluster.workers[at].kill();
    println!("{} windows were repeated", scene.judge_values());
}

#[test]
fn idle_pipeline_checkpoint_copies_track_live_workers() {
    let mut scene = Windowed::start(&Layout::raft(1, &[0, 0, 0]), 2);
    scene.wait_for_windows(10);
    let owner = scene.worker();
    let copies = |scene: &Windowed| scene.placement()["checkpoint"]["copies"].as_array().cloned().unwrap_or_default();
    wait_until("three workers have copies", PATIENCE, || (copies(&scene).len() == 3).then_some(()));
    let other = scene.other(&owner);
    let at = scene.cluster.worker(&other);
    scene.cluster.workers[at].kill();
    wait_until("two workers have copies", PATIENCE, || (copies(&scene).len() == 2).then_some(()));
    assert!(!copies(&scene).contains(&Value::from(other)), "one of them is gone");
    let at = scene.cluster.worker(&owner);
    scene.cluster.workers[at].kill();
    scene.cluster.wait_placed(0, "sums", &owner, PATIENCE);
    assert_eq!(scene.placement()["note"], Value::Null, "no state is lost");
}
