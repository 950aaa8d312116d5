//! One pipeline on several workers and threads.

mod faults;
mod ids;
mod inputs;
mod parts;
mod scene;

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{try_rarog, wait_until_well};
use rarog_testkit::Publisher;
use rarog_testkit::cluster::{Layout, wait_until};
use scene::{ParallelFixture, UNITS};
use serde_json::{Value, json};

#[needs(Mosquitto)]
#[test]
fn workers_share_load_as_one_pipeline() {
    let mut fixture = ParallelFixture::start(&Layout::independent(1, &[0, 0, 0]).long_ping_deadline(), 3, 2);
    let workers = fixture.wait_for_workers(3, "");
    wait_until("every worker has input and state", TIMEOUT, || {
        let has_work = |of: &Value| of["events_in"].as_u64() > Some(0) && of["state_bytes"].as_u64() > Some(0);
        let top: Value = fixture.cluster.coordinator(0).get("/api/v1/cluster/flows").ok()?.json();
        top["pipelines"][0]["spread"]["workers"].as_array()?.iter().all(has_work).then_some(())
    });
    for command in ["status", "top --once", "graph --live p --once", "get pipeline p"] {
        let shown = fixture.rarog(command);
        assert!(workers.iter().all(|worker| shown.contains(worker)), "{command}: {shown}");
    }
    let tapped = fixture.rarog("tap p --json --limit 200");
    let unit = |line: &str| line.parse::<Value>().expect("it is JSON")["data"]["v"].as_u64().map(|v| v % UNITS);
    assert!((0..UNITS).all(|wanted| tapped.lines().any(|line| unit(line) == Some(wanted))), "{tapped}");

    let mut publisher = Publisher::connect(&fixture.cluster.broker.uri(), "stranger");
    for unit in 0..UNITS {
        publisher.publish(&format!("in/{unit}"), 1, "{no JSON");
    }
    wait_until("each worker's dead letters are listed", TIMEOUT, || {
        let listed: Value = fixture.rarog("dlq ls p --json").parse().expect("it is JSON");
        (listed["total"] == UNITS).then_some(())
    });
    let case = fixture.cluster.directory().join("case").display().to_string();
    let (code, printed, stderr) = try_rarog(&fixture.cluster, &["record", "p", "--limit", "300", "--output", &case]);
    assert!(code == 0 && printed.starts_with("300 records") && !stderr.contains("warning"), "{printed}{stderr}");
    assert_eq!(fixture.verify(), 0);
}

#[needs(Mosquitto)]
#[test]
fn rescale_and_migration_emit_no_duplicates() {
    let mut fixture = ParallelFixture::start(&Layout::independent(1, &[0, 0, 0, 0]).long_ping_deadline(), 1, 1);
    for (workers, threads) in [(1, 2), (2, 1), (3, 2), (1, 1), (3, 1)] {
        fixture.rarog(&format!("rescale p --workers {workers} --threads {threads} --wait"));
        fixture.wait_for_workers(workers, "");
    }
    wait_until("the input is spread again", TIMEOUT, || {
        let workers = fixture.group()["placements"][0]["spread"]["workers"].as_array()?.clone();
        workers.iter().all(|of| of["events_in"].as_u64() > Some(0)).then_some(())
    });
    let workers = fixture.wait_for_workers(3, "");
    fixture.rarog(&format!("migrate p --to {} --wait", workers[1]));
    let workers = fixture.wait_for_workers(3, "");
    fixture.rarog(&format!("drain {} --wait", workers[2]));
    let workers = fixture.wait_for_workers(3, &workers[2]);
    let secondary = fixture.cluster.worker(&workers[1]);
    assert_eq!(fixture.cluster.workers[secondary].stop(), Some(0));
    fixture.wait_for_workers(2, &workers[1]);
    let (code, stdout, _) = try_rarog(&fixture.cluster, &["status"]);
    assert!(code == 1 && stdout.contains("pipeline p/p lacks workers: it runs on 2 of 3"), "{stdout}");
    fixture.cluster.workers[secondary].launch();
    fixture.wait_for_workers(3, "");
    assert_eq!(fixture.verify(), 0, "{}", fixture.cluster.logs());
    wait_until_well(&fixture.cluster);
}

#[needs(Mosquitto)]
#[test]
fn invalid_parallelism_is_refused() {
    let fixture = ParallelFixture::start(&Layout::independent(1, &[0]).long_ping_deadline(), 1, 1);
    for (body, cause) in [
        (json!({"workers": 0}), "between 1 and 64"),
        (json!({"workers": 64, "threads": 5}), "between 1 and 4"),
        (json!({"workers": 2, "replicas": 2, "partition_key": "k"}), "cannot be combined"),
        (json!({}), "workers, threads or replicas"),
    ] {
        let response =
            fixture.cluster.coordinator(0).put("/api/v1/cluster/pipelines/p/p/replicas", &body).expect("it answers");
        assert!(response.status == 400 && response.body.contains(cause), "{body}: {response}");
    }
}
