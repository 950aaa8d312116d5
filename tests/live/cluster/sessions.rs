//! A broker that loses the session of a pipeline's input.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, wait_for_status};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::rest::Rest;

fn restart_broker(cluster: &mut Cluster, keeps_sessions: bool) {
    cluster.broker.stop();
    if !keeps_sessions {
        std::fs::remove_file(cluster.broker.directory().join("mosquitto.db")).expect("the broker has saved it");
    }
    cluster.broker.launch();
}

/// Waits until the input has connected `connections` times, and returns the current process's count of lost sessions.
fn lost_sessions(cluster: &Cluster, connections: usize) -> u64 {
    let worker = &cluster.workers[0];
    let is_connected = || worker.log().matches("(in): connected").count() >= connections;
    wait_until("the input is connected", TIMEOUT, || is_connected().then_some(()));
    rarog(cluster, &["status", "--wait"]);
    let metrics = Rest::at(worker.port).get("/metrics").expect("it answers").body;
    let sample = metrics.lines().find(|line| line.starts_with("rarog_connector_sessions_lost_total{"));
    sample.and_then(|line| line.rsplit_once(' ')?.1.parse().ok()).unwrap_or_else(|| panic!("{metrics}"))
}

#[needs(Mosquitto)]
#[test]
fn lost_input_session_is_logged_and_counted() {
    let mut cluster = Cluster::start(&Layout::raft(1, &[0]).long_ping_deadline());
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 1, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    cluster.deploy(0, 1);
    assert_eq!(lost_sessions(&cluster, 1), 0);
    restart_broker(&mut cluster, true);
    assert_eq!(lost_sessions(&cluster, 2), 0);
    restart_broker(&mut cluster, false);
    assert_eq!(lost_sessions(&cluster, 3), 1);
    wait_for_status(&cluster, 0, "has a gap in its input");
    // The pipeline has no checkpoint that records the session for the next process.
    cluster.workers[0].kill();
    restart_broker(&mut cluster, false);
    cluster.workers[0].launch();
    assert_eq!(lost_sessions(&cluster, 4), 1);
    let log = cluster.workers[0].log();
    let warnings = log.lines().filter(|line| line.contains("WARN") && line.contains("the broker has lost the session"));
    assert_eq!(warnings.count(), 2, "{log}");
}
