//! The eight standard phases for two independent coordinators and three workers.

use super::{Entry, Run};
use crate::stage::TIMEOUT;
use std::thread;
use std::time::Duration;

pub const PHASES: &[Entry] = &[
    ("Setup", setup),
    ("Baseline", baseline),
    ("WebSocket Check", web_sockets),
    ("Worker Failover (WS)", worker_failover),
    ("Cascading Failure", cascading_failure),
    ("Coordinator Failover", coordinator_failover),
    ("Recovery", recovery),
    ("Traffic During Coordinator Kill", traffic_during_a_kill),
];

fn setup(run: &mut Run) -> String {
    run.cluster.calls.wait_for_workers(0, 2, TIMEOUT);
    run.cluster.calls.wait_for_workers(1, 1, TIMEOUT);
    for input in run.cluster.suite.inputs() {
        run.deploy(input);
    }
    run.burst(100);
    "2 coordinators, 3 workers, 3 pipelines".into()
}

fn baseline(run: &mut Run) -> String {
    run.burst(500);
    "all pipelines".into()
}

fn web_sockets(run: &mut Run) -> String {
    let sockets: Vec<String> = [2, 1]
        .iter()
        .enumerate()
        .map(|(index, expected)| {
            let health = run.cluster.calls.health(index).expect("the coordinator answers");
            assert_eq!((&health["status"], &health["ws_connections"]), (&"healthy".into(), &(*expected).into()));
            format!("coord-{}: {expected} WS", index + 1)
        })
        .collect();
    sockets.join(", ")
}

fn worker_failover(run: &mut Run) -> String {
    run.under_traffic(|cluster, phase| {
        cluster.fail_worker(phase, "killed", "worker-1", |docker| docker.kill("worker-1"));
        cluster.calls.wait_for_sockets(0, 1, TIMEOUT);
    });
    let log = run.cluster.docker.log("coordinator-1");
    let is_disconnect = |line: &str| line.contains("WebSocket disconnected") && line.contains("worker-1");
    assert!(log.lines().any(is_disconnect), "coordinator-1 did not log that the WebSocket of worker-1 disconnected");
    run.burst(500);
    format!("{}, WS: 2->1", run.last_fault())
}

fn cascading_failure(run: &mut Run) -> String {
    run.cluster.docker.kill("worker-2");
    run.cluster.record_fault(run.phase, "worker-2 killed");
    run.cluster.wait_for_problem("no worker is ready");
    let health = run.cluster.calls.health(1).expect("coordinator-2 answers");
    assert_eq!(health["status"], "healthy", "coordinator-2: {health}");
    run.traffic.burst(500, &[3]);
    "via coordinator-2, which is healthy".into()
}

fn coordinator_failover(run: &mut Run) -> String {
    let before = run.cluster.calls.health(1).expect("coordinator-2 answers");
    run.cluster.docker.kill("coordinator-1");
    run.cluster.record_fault(run.phase, "coordinator-1 killed");
    assert!(run.cluster.calls.health(0).is_none(), "coordinator-1 still answers");
    run.cluster.wait_for_status("coordinator-2", 0, "all is well");
    run.traffic.burst(200, &[3]);
    let after = run.cluster.calls.health(1).expect("coordinator-2 answers");
    for of in ["ws_connections", "status"] {
        assert_eq!(before[of], after[of], "coordinator-2's {of} has changed");
    }
    "coord-1 down, coord-2 unchanged".into()
}

fn recovery(run: &mut Run) -> String {
    for service in ["coordinator-1", "worker-1", "worker-2"] {
        run.cluster.docker.start(service);
    }
    run.cluster.wait_healthy();
    // Redeploying is unnecessary, but must be a no-op for scripts that do it anyway.
    for input in run.cluster.suite.inputs() {
        run.deploy(input);
    }
    run.burst(500);
    "coord-1 WS=2, coord-2 WS=1".into()
}

fn traffic_during_a_kill(run: &mut Run) -> String {
    run.under_traffic(|cluster, phase| {
        thread::sleep(Duration::from_secs(5));
        cluster.docker.kill("coordinator-1");
        cluster.record_fault(phase, "coordinator-1 killed");
        thread::sleep(Duration::from_secs(20));
        assert!(cluster.calls.health(1).is_some(), "coordinator-2 does not answer");
    });
    run.cluster.docker.start("coordinator-1");
    run.cluster.wait_healthy();
    "coord-2 up".into()
}
