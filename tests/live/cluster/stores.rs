//! Windows whose checkpoints are in an object store that all workers share: a folder, or S3.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{repair_outages, wait_for_status};
use crate::live::cluster::s3_server::{BUCKET, S3Server};
use crate::live::cluster::windows::Windowed;
use rarog_api::types::Moment;
use rarog_testkit::Scratch;
use rarog_testkit::cluster::{Layout, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Two workers with this store.
fn layout(store: &str, environment: Vec<(String, String)>) -> Layout {
    let worker_options = ["--checkpoint-store", store].map(String::from).into();
    Layout { worker_options, worker_environment: environment, ..Layout::raft(1, &[0, 0]) }
}

/// Lists the files in a directory recursively.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    entries.flat_map(|entry| if entry.path().is_dir() { files(&entry.path()) } else { vec![entry.path()] }).collect()
}

/// Waits until the pipeline has the given status and returns the reason.
fn wait_for_phase(fixture: &Windowed, wanted: &str) -> String {
    wait_until(wanted, TIMEOUT, || (fixture.placement()["status"] == wanted).then_some(()));
    fixture.placement()["reason"].to_string()
}

#[needs(Mosquitto)]
#[test]
fn s3_store_survives_failover_and_outage() {
    let folder = Scratch::new("stores");
    let mut server = S3Server::start(&folder);
    let store = format!("s3://{BUCKET}/of/rarog");
    let mut fixture = Windowed::start(&layout(&store, server.environment()), 11);
    fixture.wait_for_windows(3);
    kill_worker(&mut fixture);
    assert_eq!(fixture.placement()["note"], Value::Null, "no state is lost");

    server.stop();
    let reason = wait_for_phase(&fixture, "degraded");
    assert!(
        reason.contains("no checkpoint could be stored for more than 5 s") && reason.contains("s3://checkpoints/"),
        "{reason}"
    );
    wait_for_status(&fixture.cluster, 1, "no checkpoint could be stored");
    server.launch();
    wait_for_phase(&fixture, "running");
    repair_outages(&mut fixture.cluster);
    assert_eq!(fixture.placement()["checkpoint"]["copies"], json!([store]));
    assert!(!fixture.cluster.logs().contains(&server.environment()[1].1), "a secret is in a log");
    println!("{} windows were repeated", fixture.verify_values());
}

#[needs(Mosquitto)]
#[test]
fn shared_directory_failover_and_corruption_fallback() {
    let folder = Scratch::new("stores");
    let store = format!("file://{}", folder.display());
    let mut fixture = Windowed::start(&layout(&store, Vec::new()), 4);
    fixture.wait_for_windows(3);
    let first = kill_worker(&mut fixture);
    assert_eq!(fixture.placement()["note"], Value::Null, "no state is lost");
    repair_outages(&mut fixture.cluster);
    fixture.verify_windows();

    // With no new input, the next placement stores one checkpoint: the state that it restored.
    let second = fixture.worker();
    let at = fixture.cluster.worker(&second);
    fixture.cluster.workers[at].kill();
    let killed = SystemTime::now();
    fixture.cluster.wait_placed(0, "sums", &second, TIMEOUT);
    wait_until("its checkpoint is committed", TIMEOUT, || {
        let committed = Moment::parse(fixture.placement()["checkpoint"]["at"].as_str()?)?;
        let (written, _) = newest(&folder);
        let is_committed = written < UNIX_EPOCH + Duration::from_millis(committed.0 + 1);
        (written > killed && is_committed).then_some(())
    });
    // Both workers are down during the damage, so that no newer checkpoint replaces the damaged one.
    let at = fixture.cluster.worker(&first);
    fixture.cluster.workers[at].kill();
    damage(&newest(&folder).1);
    let at = fixture.cluster.worker(&second);
    fixture.cluster.workers[at].launch();
    fixture.cluster.wait_placed(0, "sums", &first, TIMEOUT);
    let note = fixture.placement()["note"].to_string();
    assert!(note.contains("its newest checkpoint is damaged or missing: resuming from the previous one"), "{note}");
    let at = fixture.cluster.worker(&first);
    fixture.cluster.workers[at].launch();
    wait_for_status(&fixture.cluster, 0, "has a gap in its input: its newest checkpoint is damaged");
}

/// Kills the pipeline's worker, waits for the failover and returns the killed worker's name.
fn kill_worker(fixture: &mut Windowed) -> String {
    let worker = fixture.worker();
    let at = fixture.cluster.worker(&worker);
    fixture.cluster.workers[at].kill();
    fixture.cluster.wait_placed(0, "sums", &worker, TIMEOUT);
    worker
}

/// The newest checkpoint in a store, with its modification time.
fn newest(folder: &Path) -> (SystemTime, PathBuf) {
    let checkpoints = files(folder).into_iter().filter(|file| file.to_string_lossy().contains("/checkpoints/"));
    let dated = checkpoints.filter_map(|file| Some((fs::metadata(&file).ok()?.modified().ok()?, file)));
    dated.max().expect("there are some")
}

/// Flips a bit in the middle of a file.
fn damage(file: &Path) {
    let mut bytes = fs::read(file).expect("it is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).expect("the folder is writable");
}
