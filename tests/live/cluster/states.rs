//! Window state across migrations and upgrades. Every sum is verified.

use crate::live::cluster::PATIENCE;
use crate::live::cluster::windows::{Windowed, group};
use rarog_mqtt_tests::Broker;
use rarog_mqtt_tests::broker::fresh_directory;
use rarog_mqtt_tests::cluster::{Layout, wait_until};
use rarog_mqtt_tests::sums;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

#[test]
fn windows_survive_migration_and_drain() {
    let scene = Windowed::start(&Layout::raft(1, &[0, 0, 0]), 4);
    let mut worker = scene.worker();
    for _ in 0..3 {
        scene.migrate(0, &scene.other(&worker));
        let (now, took) = scene.cluster.wait_placed(0, "sums", &worker, PATIENCE);
        println!("moved to {now} in {took:?}");
        worker = now;
    }
    let path = format!("/api/v1/cluster/workers/{worker}/drain");
    let answer = scene.cluster.coordinator(0).post(&path, &json!({})).expect("it answers");
    assert_eq!((answer.status, &answer.json()["pipelines_migrated"]), (200, &json!(1)), "{answer}");
    scene.cluster.wait_placed(0, "sums", &worker, PATIENCE);
    scene.judge();
}

#[test]
fn checkpoint_exports_do_not_disturb_migration() {
    let scene = Windowed::start(&Layout::raft(1, &[0, 0]), 4);
    let rest = scene.cluster.coordinator(0);
    let path = format!("/api/v1/cluster/pipelines/{}/sums/checkpoint", scene.group);
    let is_over = Arc::new(AtomicBool::new(false));
    let taken = Arc::new(AtomicUsize::new(0));
    let of_copies = is_over.clone();
    let counted = taken.clone();
    let copies = std::thread::spawn(move || {
        while !of_copies.load(Ordering::Relaxed) {
            let is_taken = rest.post(&path, &json!({})).is_ok_and(|answer| answer.status == 200);
            counted.fetch_add(usize::from(is_taken), Ordering::Relaxed);
        }
    });
    let mut worker = scene.worker();
    for _ in 0..4 {
        let before = taken.load(Ordering::Relaxed);
        wait_until("a copy is taken", PATIENCE, || (taken.load(Ordering::Relaxed) > before).then_some(()));
        scene.migrate(0, &scene.other(&worker));
        worker = scene.cluster.wait_placed(0, "sums", &worker, PATIENCE).0;
    }
    is_over.store(true, Ordering::Relaxed);
    copies.join().expect("it has not panicked");
    scene.judge();
}

#[test]
fn stopped_worker_hands_over_windows() {
    let mut scene = Windowed::start(&Layout::raft(1, &[0, 0]), 5);
    let first = scene.worker();
    let at = scene.cluster.worker(&first);
    assert_eq!(scene.cluster.workers[at].stop(), Some(0));
    scene.cluster.wait_placed(0, "sums", &first, PATIENCE);
    wait_until("the worker is marked unhealthy", PATIENCE, || {
        (scene.cluster.worker_status(0, &first)? == "unhealthy").then_some(())
    });
    scene.judge();
}

#[test]
fn migration_to_hung_worker_rolls_back() {
    let mut scene = Windowed::start(&Layout::raft(1, &[0, 0]), 6);
    let source = scene.worker();
    let target = scene.other(&source);
    let at = scene.cluster.worker(&target);
    scene.cluster.workers[at].pause();
    // The hang is not detected yet, or the migration would be rejected.
    scene.migrate(0, &target);
    let path = "/api/v1/cluster/migrations";
    wait_until("the move has failed", PATIENCE, || {
        let list = scene.cluster.coordinator(0).get(path).ok()?.json();
        let is_failed = |it: &Value| it["status"].as_str().is_some_and(|status| status.starts_with("failed"));
        list["migrations"].as_array()?.iter().any(is_failed).then_some(())
    });
    assert_eq!(scene.worker(), source);
    scene.cluster.workers[at].resume();
    scene.judge();
}

#[test]
fn leader_death_during_migration_loses_no_window() {
    let mut scene = Windowed::start(&Layout { know_all: true, ..Layout::raft(3, &[0, 1]) }, 12);
    for pause_ms in [0, 10, 40] {
        let worker = scene.worker();
        let leader = scene.cluster.wait_for_leader(PATIENCE);
        scene.migrate(leader, &scene.other(&worker));
        sleep(Duration::from_millis(pause_ms));
        scene.cluster.coordinators[leader].kill();
        scene.cluster.wait_for_leader(PATIENCE);
        scene.cluster.coordinators[leader].launch();
        scene.cluster.wait_for_workers(0, 2, PATIENCE);
    }
    scene.judge();
}

#[test]
fn upgrade_keeps_open_windows() {
    let scene = Windowed::start(&Layout::raft(1, &[0, 0]).patient(), 5);
    let text = sums::program("mqtt_1", "in", "sums").replace("Sums", "Totals");
    let text = format!("{text}stream First = Reading\n    .limit(3)\n    .to(mqtt_1, topic: \"first\")\n");
    // Wait until the pipeline has open windows.
    scene.wait_for_windows(5);
    let path = format!("/api/v1/cluster/pipeline-groups/{}", scene.group);
    let answer = scene.cluster.coordinator(0).put(&path, &group(&text)).expect("it answers");
    assert_eq!((answer.status, &answer.json()["status"]), (200, &json!("running")), "{answer}");
    let note = "the program has changed; stateful operators: 1 kept, 1 new, 0 dropped";
    assert_eq!(answer.json()["placements"][0]["note"], note, "{answer}");
    scene.judge();
}

#[test]
fn failed_upgrade_keeps_old_program_and_windows() {
    let scene = Windowed::start(&Layout::raft(1, &[0, 0]).patient(), 4);
    let text = sums::program("mqtt_1", "in", "sums");
    // No worker has this secret.
    let wrong = format!(
        "connector closed = mqtt(host: \"127.0.0.1\", password: \"${{RAROG_SECRET_MISSING}}\")\n{}",
        text.replace(".to(mqtt_1", ".to(closed")
    );
    // Wait until the pipeline has open windows.
    scene.wait_for_windows(5);
    let path = format!("/api/v1/cluster/pipeline-groups/{}", scene.group);
    let answer = scene.cluster.coordinator(0).put(&path, &group(&wrong)).expect("it answers");
    assert_eq!((answer.status, &answer.json()["code"]), (409, &json!("start_failed")), "{answer}");
    assert!(answer.to_string().contains("RAROG_SECRET_MISSING"), "{answer}");
    let now = scene.cluster.coordinator(0).get(&path).expect("it answers").json();
    assert_eq!((&now["status"], &now["sources"]["sums"]), (&json!("running"), &json!(text)), "{now}");
    scene.judge();
}

#[test]
fn denied_markers_keep_existing_replicas() {
    let directory = fresh_directory();
    let rights = directory.join("rights");
    std::fs::write(&rights, "topic readwrite in\ntopic readwrite sums\n").expect("the directory is writable");
    let lines = vec![format!("acl_file {}", rights.display())];
    let scene = Windowed::start(&Layout { broker_lines: lines, ..Layout::raft(1, &[0, 0]).patient() }, 20);
    let rest = scene.cluster.coordinator(0);
    let path = "/api/v1/cluster/pipelines/sums/sums/replicas";
    let replicas = |count: u64| rest.put(path, &json!({"replicas": count, "partition_key": "k"})).expect("it answers");
    assert_eq!(replicas(2).status, 200);
    wait_until("the denial is reported", PATIENCE, || {
        let group = rest.get("/api/v1/cluster/pipeline-groups/sums").ok()?.json();
        let mut reasons = group["placements"].as_array()?.iter().filter_map(|it| it["reason"].as_str());
        reasons.find(|reason| reason.contains("rarog/marker/#")).map(drop)
    });
    let answer = replicas(1);
    assert_eq!((answer.status, &answer.json()["status"]), (200, &json!("running")), "{answer}");
    scene.judge();
    std::fs::remove_dir_all(directory).expect("it is ours");
}

#[test]
fn connector_change_removes_old_broker_sessions() {
    let scene = Windowed::start(&Layout::raft(1, &[0, 0]), 1);
    let next = Broker::start();
    let rest = scene.cluster.coordinator(0);
    let params = json!({"host": "127.0.0.1", "port": next.port().to_string()});
    let connector = json!({"name": "mqtt_1", "connector_type": "mqtt", "params": params});
    let answer = rest.put("/api/v1/cluster/connectors/mqtt_1", &connector).expect("it answers");
    assert_eq!(answer.status, 200, "{answer}");
    let left = || {
        let metrics = rest.get("/metrics").ok()?.body;
        let line = metrics.lines().find(|line| line.starts_with("rarog_sessions_to_remove"))?.to_owned();
        line.rsplit_once(' ')?.1.parse::<f64>().ok()
    };
    wait_until("a session is to be removed", PATIENCE, || (left()? > 0.0).then_some(()));
    wait_until("it is removed", PATIENCE, || (left()? == 0.0).then_some(()));
    scene.cluster.wait_placed(0, "sums", "", PATIENCE);
    assert_eq!(scene.placement()["note"], Value::Null, "the windows are kept");
}
