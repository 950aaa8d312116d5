//! Stateful pipelines resume with their state after their worker dies.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{repair_outages, wait_for_status, wait_until_well};
use crate::live::cluster::windows::Windowed;
use rarog_testkit::cluster::{Layout, wait_until};
use serde_json::Value;
use std::thread::sleep;
use std::time::Duration;

#[needs(Mosquitto)]
#[test]
fn windows_survive_repeated_worker_kills() {
    let mut fixture = Windowed::start(&Layout::raft(1, &[0, 0, 0]), 10);
    let mut worker = fixture.worker();
    for pause_ms in [100, 1300, 700, 1900] {
        sleep(Duration::from_millis(pause_ms));
        let at = fixture.cluster.worker(&worker);
        fixture.cluster.workers[at].kill();
        let (next, took) = fixture.cluster.wait_placed(0, "sums", &worker, TIMEOUT);
        println!("{worker} was killed: on {next} after {took:?}");
        assert_eq!(fixture.placement()["note"], Value::Null, "no state is lost");
        repair_outages(&mut fixture.cluster);
        worker = next;
    }
    println!("{} windows were repeated", fixture.verify_values());
}

#[needs(Mosquitto)]
#[test]
fn windows_survive_full_cluster_restart() {
    let mut fixture = Windowed::start(&Layout { know_all: true, ..Layout::raft(3, &[0, 1, 2]) }, 8);
    for pause_ms in [1700, 900] {
        sleep(Duration::from_millis(pause_ms));
        let Windowed { cluster, .. } = &mut fixture;
        for member in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
            member.kill();
        }
        for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
            member.launch();
        }
        cluster.wait_for_leader(TIMEOUT);
        cluster.wait_placed(0, "sums", "", TIMEOUT);
        wait_until_well(cluster);
    }
    println!("{} windows were repeated", fixture.verify_values());
}

#[needs(Mosquitto)]
#[test]
fn single_worker_resumes_after_stop_or_kill() {
    let mut fixture = Windowed::start(&Layout::raft(1, &[0]), 8);
    for is_killed in [false, true, false] {
        sleep(Duration::from_millis(1200));
        let worker = &mut fixture.cluster.workers[0];
        if is_killed {
            worker.kill();
        } else {
            assert_eq!(worker.stop(), Some(0));
        }
        repair_outages(&mut fixture.cluster);
        fixture.cluster.wait_placed(0, "sums", "", TIMEOUT);
    }
    println!("{} windows were repeated", fixture.verify_values());
}

#[needs(Mosquitto)]
#[test]
fn checkpoint_write_failure_degrades_without_loss() {
    let fixture = Windowed::start(&Layout::raft(1, &[0]), 10);
    fixture.wait_for_windows(1);
    let folder = fixture.cluster.workers[0].data.join("checkpoints");
    let away = folder.with_extension("away");
    std::fs::rename(&folder, &away).expect("a worker has that folder");
    let status = || fixture.placement()["status"].as_str().map(str::to_owned);
    wait_until("the pipeline is degraded", TIMEOUT, || (status()? == "degraded").then_some(()));
    let reason = fixture.placement()["reason"].to_string();
    assert!(reason.contains("no checkpoint could be stored for more than 5 s"), "{reason}");
    wait_for_status(&fixture.cluster, 1, "no checkpoint could be stored");
    std::fs::rename(&away, &folder).expect("it is put back");
    wait_until("checkpoints are stored again", TIMEOUT, || (status()? == "running").then_some(()));
    wait_until_well(&fixture.cluster);
    println!("{} windows were repeated", fixture.verify_values());
}

#[needs(Mosquitto)]
#[test]
fn windows_continue_without_coordinators() {
    // The broker's in-flight limit for an MQTT 3.1.1 client.
    let layout = Layout { broker_window: 1000, ..Layout::raft(3, &[0, 1, 2]) };
    // Minimum coordinator downtime, in seconds.
    let downtime = std::env::var("RAROG_AWAY").map_or(0, |seconds| seconds.parse().expect("RAROG_AWAY is a number"));
    let mut fixture = Windowed::start(&layout, 8 + downtime);
    fixture.wait_for_windows(10);
    for coordinator in &mut fixture.cluster.coordinators {
        coordinator.kill();
    }
    sleep(Duration::from_secs(downtime));
    // Wait for more windows than the in-flight and already acknowledged input could produce. There are 15 per second.
    fixture.wait_for_windows(25 + 14 * downtime as usize);
    repair_outages(&mut fixture.cluster);
    let worker = fixture.worker();
    let at = fixture.cluster.worker(&worker);
    fixture.cluster.workers[at].kill();
    repair_outages(&mut fixture.cluster);
    println!("{} windows were repeated", fixture.verify_values());
}

#[needs(Mosquitto)]
#[test]
fn idle_pipeline_checkpoint_copies_track_live_workers() {
    let mut fixture = Windowed::start(&Layout::raft(1, &[0, 0, 0]), 2);
    fixture.wait_for_windows(10);
    let owner = fixture.worker();
    let copies =
        |fixture: &Windowed| fixture.placement()["checkpoint"]["copies"].as_array().cloned().unwrap_or_default();
    wait_until("three workers have copies", TIMEOUT, || (copies(&fixture).len() == 3).then_some(()));
    let other = fixture.other(&owner);
    let at = fixture.cluster.worker(&other);
    fixture.cluster.workers[at].kill();
    wait_until("two workers have copies", TIMEOUT, || (copies(&fixture).len() == 2).then_some(()));
    assert!(!copies(&fixture).contains(&Value::from(other)), "one of them is gone");
    let at = fixture.cluster.worker(&owner);
    fixture.cluster.workers[at].kill();
    fixture.cluster.wait_placed(0, "sums", &owner, TIMEOUT);
    assert_eq!(fixture.placement()["note"], Value::Null, "no state is lost");
    repair_outages(&mut fixture.cluster);
}
