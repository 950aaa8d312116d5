//! Window state across migrations and upgrades. Every sum is verified.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, repair_outages, wait_until_unhealthy, wait_until_well};
use crate::live::cluster::windows::{Windowed, group};
use rarog_testkit::Broker;
use rarog_testkit::Scratch;
use rarog_testkit::cluster::{Layout, wait_until};
use rarog_testkit::sums;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

#[needs(Mosquitto)]
#[test]
fn windows_survive_migration_and_drain() {
    let fixture = Windowed::start(&Layout::raft(1, &[0, 0, 0]), 4);
    let mut worker = fixture.worker();
    for _ in 0..3 {
        fixture.migrate(0, &fixture.other(&worker));
        let (now, took) = fixture.cluster.wait_placed(0, "sums", &worker, TIMEOUT);
        println!("moved to {now} in {took:?}");
        worker = now;
    }
    let path = format!("/api/v1/cluster/workers/{worker}/drain");
    let response = fixture.cluster.coordinator(0).post(&path, &json!({})).expect("it answers");
    assert_eq!((response.status, &response.json()["pipelines_migrated"]), (200, &json!(1)), "{response}");
    fixture.cluster.wait_placed(0, "sums", &worker, TIMEOUT);
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn checkpoint_exports_do_not_disturb_migration() {
    let fixture = Windowed::start(&Layout::raft(1, &[0, 0]), 4);
    let rest = fixture.cluster.coordinator(0);
    let path = format!("/api/v1/cluster/pipelines/{}/sums/checkpoint", fixture.group);
    let done = Arc::new(AtomicBool::new(false));
    let taken = Arc::new(AtomicUsize::new(0));
    let thread_done = done.clone();
    let counted = taken.clone();
    let copies = std::thread::spawn(move || {
        while !thread_done.load(Ordering::Relaxed) {
            let is_taken = rest.post(&path, &json!({})).is_ok_and(|response| response.status == 200);
            counted.fetch_add(usize::from(is_taken), Ordering::Relaxed);
        }
    });
    let mut worker = fixture.worker();
    for _ in 0..4 {
        let before = taken.load(Ordering::Relaxed);
        wait_until("a copy is taken", TIMEOUT, || (taken.load(Ordering::Relaxed) > before).then_some(()));
        fixture.migrate(0, &fixture.other(&worker));
        worker = fixture.cluster.wait_placed(0, "sums", &worker, TIMEOUT).0;
    }
    done.store(true, Ordering::Relaxed);
    copies.join().expect("it has not panicked");
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn stopped_worker_hands_over_windows() {
    let mut fixture = Windowed::start(&Layout::raft(1, &[0, 0]), 5);
    let first = fixture.worker();
    let at = fixture.cluster.worker(&first);
    assert_eq!(fixture.cluster.workers[at].stop(), Some(0));
    fixture.cluster.wait_placed(0, "sums", &first, TIMEOUT);
    repair_outages(&mut fixture.cluster);
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn migration_to_hung_worker_rolls_back() {
    let mut fixture = Windowed::start(&Layout::raft(1, &[0, 0]), 6);
    let source = fixture.worker();
    let target = fixture.other(&source);
    let at = fixture.cluster.worker(&target);
    fixture.cluster.workers[at].pause();
    // The hang is not detected yet, or the migration would be rejected.
    fixture.migrate(0, &target);
    let path = "/api/v1/cluster/migrations";
    wait_until("the move has failed", TIMEOUT, || {
        let list = fixture.cluster.coordinator(0).get(path).ok()?.json();
        let is_failed = |it: &Value| it["status"].as_str().is_some_and(|status| status.starts_with("failed"));
        list["migrations"].as_array()?.iter().any(is_failed).then_some(())
    });
    assert_eq!(fixture.worker(), source);
    wait_until_unhealthy(&fixture.cluster, at);
    fixture.cluster.workers[at].resume();
    wait_until_well(&fixture.cluster);
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn leader_death_during_migration_loses_no_window() {
    let mut fixture = Windowed::start(&Layout { know_all: true, ..Layout::raft(3, &[0, 1]) }, 12);
    for pause_ms in [0, 10, 40] {
        let worker = fixture.worker();
        let leader = fixture.cluster.wait_for_leader(TIMEOUT);
        fixture.migrate(leader, &fixture.other(&worker));
        sleep(Duration::from_millis(pause_ms));
        fixture.cluster.coordinators[leader].kill();
        fixture.cluster.wait_for_leader(TIMEOUT);
        repair_outages(&mut fixture.cluster);
    }
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn upgrade_keeps_open_windows() {
    let fixture = Windowed::start(&Layout::raft(1, &[0, 0]).long_ping_deadline(), 5);
    let text = sums::program("mqtt_1", "in", "sums").replace("Sums", "Totals");
    let text = format!("{text}stream First = Reading\n    .limit(3)\n    .to(mqtt_1, topic: \"first\")\n");
    // Wait until the pipeline has open windows.
    fixture.wait_for_windows(5);
    let path = format!("/api/v1/cluster/pipeline-groups/{}", fixture.group);
    let response = fixture.cluster.coordinator(0).put(&path, &group(&text)).expect("it answers");
    assert_eq!((response.status, &response.json()["status"]), (200, &json!("running")), "{response}");
    let note = "the program has changed; stateful operators: 1 kept, 1 new, 0 dropped";
    assert_eq!(response.json()["placements"][0]["note"], note, "{response}");
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn failed_upgrade_keeps_old_program_and_windows() {
    let fixture = Windowed::start(&Layout::raft(1, &[0, 0]).long_ping_deadline(), 4);
    let text = sums::program("mqtt_1", "in", "sums");
    // No worker has this secret.
    let wrong = format!(
        "connector closed = mqtt(host: \"127.0.0.1\", password: \"${{RAROG_SECRET_MISSING}}\")\n{}",
        text.replace(".to(mqtt_1", ".to(closed")
    );
    // Wait until the pipeline has open windows.
    fixture.wait_for_windows(5);
    let path = format!("/api/v1/cluster/pipeline-groups/{}", fixture.group);
    let response = fixture.cluster.coordinator(0).put(&path, &group(&wrong)).expect("it answers");
    assert_eq!((response.status, &response.json()["code"]), (409, &json!("start_failed")), "{response}");
    assert!(response.to_string().contains("RAROG_SECRET_MISSING"), "{response}");
    let now = fixture.cluster.coordinator(0).get(&path).expect("it answers").json();
    assert_eq!((&now["status"], &now["sources"]["sums"]), (&json!("running"), &json!(text)), "{now}");
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn keyed_replicas_rescale_without_markers() {
    let directory = Scratch::new("states");
    let rights = directory.join("rights");
    std::fs::write(&rights, "topic readwrite in\ntopic readwrite sums\n").expect("the directory is writable");
    let lines = vec![format!("acl_file {}", rights.display())];
    let fixture = Windowed::start(&Layout { broker_lines: lines, ..Layout::raft(1, &[0, 0]).long_ping_deadline() }, 20);
    for count in ["2", "1"] {
        rarog(&fixture.cluster, &["rescale", "sums", "--replicas", count, "--partition-key", "k", "--wait"]);
    }
    fixture.verify();
}

#[needs(Mosquitto)]
#[test]
fn connector_change_removes_old_broker_sessions() {
    let fixture = Windowed::start(&Layout::raft(1, &[0, 0]), 1);
    let next = Broker::start();
    let rest = fixture.cluster.coordinator(0);
    let params = json!({"host": "127.0.0.1", "port": next.port().to_string()});
    let connector = json!({"name": "mqtt_1", "connector_type": "mqtt", "params": params});
    assert_eq!(rest.put("/api/v1/cluster/connectors/mqtt_1", &connector).expect("it answers").status, 409);
    let response = rest.put("/api/v1/cluster/connectors/mqtt_1?keep_state=false", &connector).expect("it answers");
    assert_eq!(response.status, 200, "{response}");
    let left = || {
        let metrics = rest.get("/metrics").ok()?.body;
        let line = metrics.lines().find(|line| line.starts_with("rarog_sessions_to_remove"))?.to_owned();
        line.rsplit_once(' ')?.1.parse::<f64>().ok()
    };
    wait_until("a session is to be removed", TIMEOUT, || (left()? > 0.0).then_some(()));
    wait_until("it is removed", TIMEOUT, || (left()? == 0.0).then_some(()));
    fixture.cluster.wait_placed(0, "sums", "", TIMEOUT);
    let backlog =
        "the input that waits in in of connector mqtt_1 is lost, unless its new address leads to the same server";
    assert_eq!(fixture.placement()["note"], backlog, "the windows are kept");
}
