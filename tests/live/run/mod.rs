//! Connector behavior of `rarog run`, against a real broker.

mod backlogs;
mod connectors;
mod durability;
mod enrich;
mod misses;
mod names;
mod secrets;
mod stalls;
mod tables;
mod topics;
mod unusable;

use rarog_testkit::{Broker, Process};
use std::time::Duration;

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Stops a run with SIGTERM, checks its exit code and returns its stderr.
fn stop(mut process: Process, code: i32) -> String {
    process.signal("TERM");
    let status = process.wait(TIMEOUT);
    let stderr = process.stderr();
    assert_eq!(status.code(), Some(code), "{stderr}");
    stderr
}

/// Starts a program as `name` and waits until it has subscribed.
fn run(broker: &Broker, name: &str, program: &str, options: &[&str]) -> Process {
    let path = rarog_testkit::program::write(broker.directory(), name, program);
    let path = path.to_str().expect("temporary paths are text");
    let mut process = Process::rarog(broker.directory(), name, &[&["run", path], options].concat());
    process.wait_for_stderr("(in): connected", TIMEOUT);
    process
}
