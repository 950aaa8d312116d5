//! A cluster verifies its copies and keys, and `rarog status` says what is lost or unknown.

mod access;
mod copies;
mod late_workers;
mod leaks;
mod neighbours;
mod object_store;
mod status;

use super::cluster::backups::{Counting, KEYS};
use super::cluster::commands::try_rarog;
use super::cluster::stores::files;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A minute to notice a loss, and time to repair it.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(75);
/// A pipeline without a checkpoint for this long takes no more until it has input.
const QUIET: Duration = Duration::from_millis(2_500);
const STATUS_INTERVAL: Duration = Duration::from_millis(250);
const SPILL_ALL: &str = "--state-memory=0";

/// Starts a pipeline that has counted one reading per key, and is quiet.
fn counted_once(layout: &Layout) -> Counting {
    let mut counting = Counting::start(layout);
    assert_eq!(counting.round(), [1; KEYS]);
    wait_until_quiet(&counting.cluster);
    counting
}

fn wait_until_quiet(cluster: &Cluster) {
    let mut last = None;
    let mut since = Instant::now();
    wait_until("the last checkpoint", TIMEOUT, || {
        sleep(STATUS_INTERVAL);
        let now = Some(cluster.checkpoint(0, "counts")?);
        if now != last {
            last = now;
            since = Instant::now();
        }
        (since.elapsed() > QUIET).then_some(())
    });
}

/// Returns the index of the worker that runs the counts.
fn owner(cluster: &Cluster) -> usize {
    cluster.worker(&cluster.wait_placed(0, "counts", "", TIMEOUT).0)
}

/// Lists the files below a folder whose paths contain `part`.
fn files_with(folder: &Path, part: &str) -> Vec<PathBuf> {
    files(folder).into_iter().filter(|file| file.to_string_lossy().contains(part)).collect()
}

/// Waits until the output of `rarog status --json` satisfies a condition.
fn wait_for_report(cluster: &Cluster, holds: impl Fn(&Value) -> bool) -> Value {
    let status = || try_rarog(cluster, &["status", "--json"]).1;
    let matching = || {
        sleep(STATUS_INTERVAL);
        serde_json::from_str(&status()).ok().filter(&holds)
    };
    wait_until_with(TIMEOUT, matching, || try_rarog(cluster, &["status"]).1).0
}

fn has_warning(report: &Value, check: &str) -> bool {
    report["warnings"].as_array().is_some_and(|warnings| warnings.iter().any(|warning| warning["check"] == check))
}
