//! Clusters of real processes under faults. Every reading that the broker confirmed must be output, and a duplicate
//! must carry its original id.

mod alarms;
mod autoscaling;
mod backlogs;
pub mod backups;
mod budgets;
mod changes;
#[cfg(target_os = "linux")]
mod chaos;
pub mod commands;
mod copies;
mod deaths;
mod faults;
pub mod health;
mod history;
mod keys;
mod kinds;
mod letters;
mod members;
mod once;
mod parallel;
mod raft;
mod recordings;
mod replicas;
mod restored_outputs;
pub mod s3_server;
mod scaling;
mod scene;
mod secondaries;
mod secure;
mod sessions;
mod soak;
mod state_faults;
mod states;
pub mod stores;
mod surface;
mod tables;
mod topics;
mod upgrade;
mod windows;
mod zones;

use rarog_testkit::cluster::{Load, Tally};
use std::time::Duration;

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Asserts that no output so far was lost, spurious, or repeated without its original id.
fn assert_exact(load: &Load, phase: &str) -> Tally {
    let tally = load.account();
    println!("{phase}: {tally:?}");
    assert_eq!((tally.lost, tally.repeated_without_id, tally.spurious), (0, 0, 0), "{phase}: {tally:?}");
    tally
}
