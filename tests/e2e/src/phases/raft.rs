//! The eight standard phases for three Raft coordinators and four workers.

use super::{Entry, Run};
use crate::stage::{TIMEOUT, coordinator, pipeline};
use rarog_testkit::cluster::wait_until;
use std::thread;
use std::time::Duration;

pub const PHASES: &[Entry] = &[
    ("Raft Formation", formation),
    ("State Replication", replication),
    ("Baseline", baseline),
    ("Worker Failover", worker_failover),
    ("Cross-Coordinator Migration", cross_coordinator_migration),
    ("Leader Failover", leader_failover),
    ("Recovery", recovery),
    ("Traffic During Leader Kill", traffic_during_a_kill),
];

fn formation(run: &mut Run) -> String {
    for index in 0..3 {
        run.cluster.calls.wait_for_workers(index, 4, TIMEOUT);
    }
    let state = |index: usize| {
        let metrics = run.cluster.calls.coordinator(index).get("/raft/metrics").ok()?.json();
        Some(metrics["state"].as_str()?.to_owned())
    };
    let formed = || {
        let states: Vec<String> = (0..3).filter_map(state).collect();
        let count = |name: &str| states.iter().filter(|state| state.contains(name)).count();
        (count("Leader") == 1 && count("Follower") == 2).then_some(())
    };
    wait_until("one leader and two followers", TIMEOUT, formed);
    "1 leader, 2 followers, 4 workers".into()
}

fn replication(run: &mut Run) -> String {
    let inputs = run.cluster.suite.inputs();
    for input in &inputs {
        run.deploy(*input);
    }
    for index in 0..3 {
        for input in &inputs {
            run.cluster.calls.wait_placed(index, &pipeline(*input), "", TIMEOUT);
        }
    }
    run.burst(100);
    "every coordinator shows all pipelines".into()
}

fn baseline(run: &mut Run) -> String {
    run.burst(500);
    "all pipelines".into()
}

fn worker_failover(run: &mut Run) -> String {
    run.under_traffic(|cluster, phase| {
        cluster.fail_worker(phase, "killed", "worker-1", |docker| docker.kill("worker-1"));
    });
    run.burst(500);
    run.last_fault()
}

fn cross_coordinator_migration(run: &mut Run) -> String {
    run.under_traffic(|cluster, phase| {
        cluster.fail_worker(phase, "killed", "worker-2", |docker| docker.kill("worker-2"));
    });
    for index in 1..3 {
        assert!(run.cluster.calls.health(index).is_some(), "{} does not answer", coordinator(index));
    }
    for input in run.cluster.suite.inputs() {
        let worker = run.cluster.worker_of(input);
        assert!(["worker-3", "worker-4"].contains(&&*worker), "{} is reported as running on {worker}", pipeline(input));
    }
    run.burst(500);
    run.last_fault()
}

fn leader_failover(run: &mut Run) -> String {
    run.killed = run.under_traffic(|cluster, phase| cluster.kill_leader(phase));
    run.burst(500);
    run.last_fault()
}

fn recovery(run: &mut Run) -> String {
    for service in [&*coordinator(run.killed), "worker-1", "worker-2"] {
        run.cluster.docker.start(service);
    }
    run.cluster.wait_healthy();
    // Redeploying is unnecessary, but must be a no-op for scripts that do it anyway.
    for input in run.cluster.suite.inputs() {
        run.deploy(input);
    }
    run.burst(500);
    "1 leader, 2 followers, 4 workers".into()
}

fn traffic_during_a_kill(run: &mut Run) -> String {
    let leader = run.under_traffic(|cluster, phase| {
        thread::sleep(Duration::from_secs(5));
        let leader = cluster.kill_leader(phase);
        thread::sleep(Duration::from_secs(20));
        leader
    });
    let note = run.last_fault();
    run.cluster.docker.start(&coordinator(leader));
    run.cluster.wait_healthy();
    note
}
