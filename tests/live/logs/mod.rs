//! Kafka and NATS, verified with independent clients.

#[cfg(feature = "kafka")]
mod backlogs;
mod frozen;
#[cfg(feature = "kafka")]
mod history;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "kafka")]
mod kafka_faults;
#[cfg(feature = "kafka")]
mod kafka_setup;
#[cfg(feature = "kafka")]
mod kafka_upkeep;
mod nats;
mod nats_upkeep;
mod past;
#[cfg(feature = "kafka")]
mod registry;
#[cfg(feature = "kafka")]
mod stored;
mod sums;

use super::directory::{Directory, TIMEOUT};
use rarog_testkit::Process;
use rarog_testkit::cluster::wait_until_with;
use serde_json::Value;
use std::fmt::Debug;

/// 2026-01-31T08:00:00Z in ms.
const T0: u64 = 1_769_846_400_000;

#[track_caller]
fn wait_for<T: PartialEq + Debug>(expected: T, actual: impl Fn() -> T) {
    wait_until_with(TIMEOUT, || (actual() == expected).then_some(()), || format!("{:?} is not {expected:?}", actual()));
}

fn column(records: &[Value], name: &str) -> Value {
    records.iter().map(|record| record[name].clone()).collect()
}

/// Runs a command to completion and returns its exit code and combined output.
pub fn command(directory: &Directory, words: &[&str]) -> (Option<i32>, String) {
    let mut process = Process::rarog(&directory.0, "command", words);
    (process.wait(TIMEOUT).code(), process.stdout() + &process.stderr())
}

/// Asserts that testing a connector fails at `step`, and that a run reports the same cause.
#[track_caller]
fn assert_fails_at(connector: &str, step: &str, cause: &str) {
    let directory = Directory::new();
    let mut process = directory.start(&format!("connector c = {connector}\nstream S = E.from(c).emit(v)"), "");
    let (code, output) = command(
        &directory,
        &["connectors", "test", "c", "--program", &directory.path("program.vpl").to_string_lossy()],
    );
    let last = output.lines().last().unwrap_or_default();
    assert!(code == Some(1) && last.starts_with(step) && last.contains(cause), "{connector}:\n{output}");
    process.wait_for_stderr(cause, TIMEOUT);
    assert!(!process.stderr().contains("(in): connected") && !(output + &process.stderr()).contains("wrong-password"));
}
