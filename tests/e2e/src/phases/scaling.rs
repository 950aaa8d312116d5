//! The eight standard phases for two independent coordinators and three workers.

use super::{Entry, Run};
use crate::stage::PATIENCE;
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
    run.stage.calls.wait_for_workers(0, 2, PATIENCE);
    run.stage.calls.wait_for_workers(1, 1, PATIENCE);
    for input in run.stage.suite.inputs() {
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
            let health = run.stage.calls.health(index).expect("the coordinator answers");
            assert_eq!((&health["status"], &health["ws_connections"]), (&"healthy".into(), &(*expected).into()));
            format!("coord-{}: {expected} WS", index + 1)
        })
        .collect();
    sockets.join(", ")
}

fn worker_failover(run: &mut Run) -> String {
    run.under_traffic(|stage, phase| {
        stage.strike_worker(phase, "killed", "worker-1", |docker| docker.kill("worker-1"));
        stage.calls.wait_for_sockets(0, 1, PATIENCE);
    });
    let log = run.stage.docker.log("coordinator-1");
    let says = |line: &str| line.contains("WebSocket disconnected") && line.contains("worker-1");
    assert!(log.lines().any(says), "coordinator-1 did not log that the WebSocket of worker-1 disconnected");
    run.burst(500);
    format!("{}, WS: 2->1", run.last_fault())
}

fn cascading_failure(run: &mut Run) -> String {
    run.stage.docker.kill("worker-2");
    run.stage.note(run.phase, "worker-2 killed");
    run.stage.calls.wait_for_workers(0, 0, PATIENCE);
    let health = run.stage.calls.health(1).expect("coordinator-2 answers");
    assert_eq!(health["status"], "healthy", "coordinator-2: {health}");
    run.traffic.burst(500, &[3]);
    "via coordinator-2, which is healthy".into()
}

fn coordinator_failover(run: &mut Run) -> String {
    let before = run.stage.calls.health(1).expect("coordinator-2 answers");
    run.stage.docker.kill("coordinator-1");
    run.stage.note(run.phase, "coordinator-1 killed");
    assert!(run.stage.calls.health(0).is_none(), "coordinator-1 still answers");
    run.traffic.burst(200, &[3]);
    let after = run.stage.calls.health(1).expect("coordinator-2 answers");
    for of in ["ws_connections", "status"] {
        assert_eq!(before[of], after[of], "coordinator-2's {of} has changed");
    }
    "coord-1 down, coord-2 unchanged".into()
}

fn recovery(run: &mut Run) -> String {
    for service in ["coordinator-1", "worker-1", "worker-2"] {
        run.stage.docker.start(service);
    }
    run.stage.wait_whole();
    // Redeploying is unnecessary, but must be a no-op for scripts that do it anyway.
    for input in run.stage.suite.inputs() {
        run.deploy(input);
    }
    run.burst(500);
    "coord-1 WS=2, coord-2 WS=1".into()
}

fn traffic_during_a_kill(run: &mut Run) -> String {
    run.under_traffic(|stage, phase| {
        thread::sleep(Duration::from_secs(5));
        stage.docker.kill("coordinator-1");
        stage.note(phase, "coordinator-1 killed");
        thread::sleep(Duration::from_secs(20));
        assert!(stage.calls.health(1).is_some(), "coordinator-2 does not answer");
    });
    run.stage.docker.start("coordinator-1");
    run.stage.wait_whole();
    "coord-2 up".into()
}
