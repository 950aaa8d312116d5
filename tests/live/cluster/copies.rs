//! Restoring an exported checkpoint after a kill produces correct windows.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, repair_outages, try_rarog};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::rest::Rest;
use rarog_testkit::sums::{self, expected, reading, windows};
use rarog_testkit::{Observer, Publisher};
use serde_json::json;
use std::ops::Range;

/// Number of readings before the kill, which leaves windows open, and in total.
const BEFORE: u64 = 2500;
const ALL: u64 = 5000;

/// Readings published after the export. They close no window.
const ROLLED_BACK: u64 = 400;

#[needs(Mosquitto)]
#[test]
fn exported_checkpoint_restores_windows_after_kill() {
    let mut cluster = Cluster::start(&Layout::raft(1, &[0, 0]));
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "sums", 1);
    let source = sums::program("mqtt_1", "in", "sums");
    let spec = json!({"name": "sums", "pipelines": [{"name": "sums", "source": source}]});
    let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &spec).expect("it answers");
    assert_eq!(response.status, 201, "{response}");
    let (first, _) = cluster.wait_placed(0, "sums", "", TIMEOUT);
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    let mut publish = |seqs: Range<u64>| {
        for seq in seqs {
            publisher.publish("in", 1, reading(seq));
        }
        publisher.finish();
    };
    publish(0..BEFORE);
    let path =
        format!("/api/v1/cluster/pipelines/{}/sums/checkpoint", cluster.group_id(0, "sums").expect("it is there"));
    let all_are_in = || {
        let response = cluster.coordinator(0).post(&path, &json!({})).expect("it answers");
        assert_eq!(response.status, 200, "{response}");
        (response.json()["events_processed"] == BEFORE).then_some(())
    };
    wait_until("all readings are taken in", TIMEOUT, all_are_in);
    let file = cluster.directory().join("sums.checkpoint");
    let file = file.to_str().expect("temporary paths are text");
    let stdout = rarog(&cluster, &["checkpoint", "sums", "-o", file]);
    assert!(stdout.starts_with("sums/sums in "), "{stdout}");

    let killed = cluster.worker(&first);
    cluster.workers[killed].kill();
    let (second, _) = cluster.wait_placed(0, "sums", &first, TIMEOUT);
    assert_direct_restore_rejected(&Rest::at(cluster.workers[cluster.worker(&second)].port));
    let damaged = cluster.directory().join("damaged");
    std::fs::write(&damaged, "rarogcp\n nothing").expect("the folder is writable");
    let (code, _, stderr) = try_rarog(&cluster, &["restore", "sums", damaged.to_str().expect("text")]);
    assert!(code == 4 && stderr.contains("nothing has changed"), "{code}: {stderr}");
    // The restore rolls these readings back. They are published one at a time to span many chunks.
    let stored = |cluster: &Cluster| cluster.checkpoint(0, "sums");
    let before = stored(&cluster);
    for seq in BEFORE..BEFORE + ROLLED_BACK {
        publish(seq..seq + 1);
    }
    wait_until("a checkpoint has some of them", TIMEOUT, || {
        stored(&cluster).filter(|now| Some(now) != before.as_ref())
    });
    let stdout = rarog(&cluster, &["restore", "sums", file]);
    assert!(stdout.starts_with(&format!("sums/sums resumes from {file}\n  kept: stream ")), "{stdout}");
    // The restored state survives the next worker's death, even if no input arrives first.
    repair_outages(&mut cluster);
    wait_until("both workers have it", TIMEOUT, || stored(&cluster).filter(|(_, copies)| *copies > 1));
    let killed = cluster.worker(&second);
    cluster.workers[killed].kill();
    cluster.wait_placed(0, "sums", &second, TIMEOUT);
    // One extra reading closes the last window.
    publish(BEFORE..ALL + 1);
    let wanted = expected(ALL);
    let is_whole = observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len());
    let (got, repeats) = windows(&observer.seen());
    assert!(is_whole && (&got, repeats) == (&wanted, 0), "{repeats} repeats, {got:?}\n{}", cluster.logs());
}

/// A cluster-managed pipeline can only be restored through a coordinator.
fn assert_direct_restore_rejected(worker: &Rest) {
    let list = worker.get("/api/v1/pipelines").expect("it answers").json();
    let id = list["pipelines"][0]["id"].as_str().unwrap_or_else(|| panic!("it runs there: {list}"));
    let path = format!("/api/v1/pipelines/{id}/restore");
    let response = worker.post(&path, &json!({"checkpoint": {"state": ""}})).expect("it answers");
    assert_eq!((response.status, &response.json()["code"]), (409, &json!("managed_by_cluster")), "{response}");
}
