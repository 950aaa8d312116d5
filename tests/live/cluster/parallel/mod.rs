//! One pipeline on several workers and threads.

mod faults;
mod inputs;
mod scene;

use crate::live::cluster::PATIENCE;
use crate::live::cluster::commands::ended;
use rarog_mqtt_tests::Publisher;
use rarog_mqtt_tests::cluster::{Layout, wait_until};
use scene::{Scene, UNITS};
use serde_json::{Value, json};

#[test]
fn workers_share_load_as_one_pipeline() {
    let mut scene = Scene::start(&Layout::independent(1, &[0, 0, 0]).patient(), 3, 2);
    let workers = scene.wait_for_workers(3, "");
    wait_until("every worker has input and state", PATIENCE, || {
        let has_work = |of: &Value| of["events_in"].as_u64() > Some(0) && of["state_bytes"].as_u64() > Some(0);
        let top: Value = scene.cluster.coordinator(0).get("/api/v1/cluster/flows").ok()?.json();
        top["pipelines"][0]["spread"]["workers"].as_array()?.iter().all(has_work).then_some(())
    });
    for command in ["status", "top --once", "graph --live p --once", "get pipeline p"] {
        let shown = scene.rarog(command);
        assert!(workers.iter().all(|worker| shown.contains(worker)), "{command}: {shown}");
    }
    let tapped = scene.rarog("tap p --json --limit 200");
    let unit = |line: &str| line.parse::<Value>().expect("it is JSON")["data"]["v"].as_u64().map(|v| v % UNITS);
    assert!((0..UNITS).all(|wanted| tapped.lines().any(|line| unit(line) == Some(wanted))), "{tapped}");

    let mut publisher = Publisher::connect(&scene.cluster.broker.uri(), "stranger");
    for unit in 0..UNITS {
        publisher.publish(&format!("in/{unit}"), 1, "{no JSON");
    }
    wait_until("each worker's dead letters are listed", PATIENCE, || {
        let listed: Value = scene.rarog("dlq ls p --json").parse().expect("it is JSON");
        (listed["total"] == UNITS).then_some(())
    });
    let case = scene.cluster.directory().join("case").display().to_string();
    let (code, printed, said) = ended(&scene.cluster, &["record", "p", "--limit", "300", "--output", &case]);
    assert!(code == 0 && printed.starts_with("300 records") && !said.contains("warning"), "{printed}{said}");
    assert_eq!(scene.judge(), 0);
}

#[test]
fn rescale_and_migration_emit_no_duplicates() {
    let mut scene = Scene::start(&Layout::independent(1, &[0, 0, 0, 0]).patient(), 1, 1);
    for (workers, threads) in [(1, 2), (2, 1), (3, 2), (1, 1), (3, 1)] {
        scene.rarog(&format!("rescale p --workers {workers} --threads {threads} --wait"));
        scene.wait_for_workers(workers, "");
    }
    wait_until("the input is spread again", PATIENCE, || {
        let workers = scene.group()["placements"][0]["spread"]["workers"].as_array()?.clone();
        workers.iter().all(|of| of["events_in"].as_u64() > Some(0)).then_some(())
    });
    let workers = scene.wait_for_workers(3, "");
    scene.rarog(&format!("migrate p --to {} --wait", workers[1]));
    let workers = scene.wait_for_workers(3, "");
    scene.rarog(&format!("drain {} --wait", workers[2]));
    let workers = scene.wait_for_workers(3, &workers[2]);
    let secondary = scene.cluster.worker(&workers[1]);
    assert_eq!(scene.cluster.workers[secondary].stop(), Some(0));
    scene.wait_for_workers(2, &workers[1]);
    let (code, said, _) = ended(&scene.cluster, &["status"]);
    assert!(code == 1 && said.contains("pipeline p/p lacks workers: it runs on 2 of 3"), "{said}");
    scene.cluster.workers[secondary].launch();
    scene.wait_for_workers(3, "");
    assert_eq!(scene.judge(), 0, "{}", scene.cluster.logs());
}

#[test]
fn invalid_parallelism_is_refused() {
    let scene = Scene::start(&Layout::independent(1, &[0]).patient(), 1, 1);
    for (body, cause) in [
        (json!({"workers": 0}), "between 1 and 64"),
        (json!({"workers": 64, "threads": 5}), "between 1 and 4"),
        (json!({"workers": 2, "replicas": 2, "partition_key": "k"}), "cannot be combined"),
        (json!({}), "workers, threads or replicas"),
    ] {
        let answer =
            scene.cluster.coordinator(0).put("/api/v1/cluster/pipelines/p/p/replicas", &body).expect("it answers");
        assert!(answer.status == 400 && answer.body.contains(cause), "{body}: {answer}");
    }
}
