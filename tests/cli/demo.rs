//! `demo` runs unattended, prints alerts and ends with a summary. With `--cluster` it accounts for every event.

use crate::cli::process::{self, LIMIT};
use crate::cli::shown::{check, members};
use crate::cli::{checkout, rarog};
use serde_json::Value;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[test]
fn demo_prints_alerts_and_exits() {
    let finished = rarog(&["demo", "--seconds", "5", "--rate", "500"]).exits(0);
    assert!(finished.stdout.lines().any(|line| line.contains("ALERT s")), "{}\n{}", finished.stdout, finished.stderr);
    let summary = finished.stderr.lines().last().expect("a summary");
    let numbers: Vec<f64> =
        summary.split(|c: char| !(c.is_ascii_digit() || c == '.')).filter_map(|n| n.parse().ok()).collect();
    // in 5.3 s: 2500 readings in (471/s), 1234 above 50 degrees out, 12 alerts
    let [_, readings, _, outputs, above, alerts] = numbers[..] else { panic!("{summary}") };
    assert!(readings > 1000.0 && above == 50.0 && outputs > 300.0 && outputs < readings, "{summary}");
    assert_eq!(alerts as usize, finished.stdout.lines().count(), "{summary}");
}

#[needs(Mosquitto)]
#[test]
fn cluster_demo_loses_no_events_on_failover() {
    let finished = rarog(&["demo", "--cluster", "--seconds", "4", "--rate", "500", "--json"]).exits(0);
    let account: Value = serde_json::from_str(&finished.stdout).expect("one object");
    check("json/demo-cluster.txt", &members(&finished.stdout));
    assert!(account["outputs"].as_u64() > Some(900) && account["outputs"] == account["outputs_due"], "{account:#}");
    assert_eq!((&account["lost"], &account["invented"]), (&Value::from(0), &Value::from(0)), "{account:#}");
    let roles: Vec<_> = account["faults"].as_array().into_iter().flatten().map(|fault| &fault["role"]).collect();
    assert_eq!(roles, ["a worker", "the leader"], "{account:#}");
    finished.stderr_has(&["a worker, is killed at ", "the leader, is killed at "]);
}

/// Counts the processes whose command line mentions the demo's directory.
#[cfg(target_os = "linux")]
fn children(demo: u32) -> usize {
    let folder = format!("rarog-demo-{demo}/");
    let command = |entry: fs::DirEntry| fs::read(entry.path().join("cmdline")).ok();
    let commands = fs::read_dir("/proc").expect("this is Linux").flatten().filter_map(command);
    commands.filter(|command| String::from_utf8_lossy(command).contains(&folder)).count()
}

#[needs(Mosquitto)]
#[test]
#[cfg(target_os = "linux")]
fn killed_demo_cleans_up() {
    let mut demo = process::start(checkout(), &["demo", "--cluster"].map(String::from)).expect("it starts");
    let deadline = Instant::now() + LIMIT;
    let pid = demo.id();
    let wait_for = |count: usize| {
        while children(pid) != count {
            assert!(Instant::now() < deadline, "{} of {count} processes", children(pid));
            thread::sleep(POLL_INTERVAL);
        }
    };
    wait_for(8);
    demo.kill().expect("it runs");
    demo.wait().expect("it has ended");
    wait_for(0);
    let folder = std::env::temp_dir().join(format!("rarog-demo-{pid}"));
    while folder.exists() {
        assert!(Instant::now() < deadline, "{} is still there", folder.display());
        thread::sleep(POLL_INTERVAL);
    }
}
