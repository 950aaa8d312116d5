//! A fixed sequence of faults, with the conditions that must hold after each.

use crate::simulation::cluster::{Cluster, TIMEOUT_MS};
use crate::simulation::coordinator::{self, PING_DEADLINE};
use hyper::Method;
use rarog_model::ids::CoordinatorId;
use rarog_model::state::WorkerStatus;
use serde_json::{Value, json};
use std::time::Duration;

/// Time allowed for a change to propagate through consensus and digests.
const SLACK_MS: u64 = 400;

/// Time allowed for a leader election.
const ELECTION_MS: u64 = 2_000;

/// How long to wait to rule out a spurious failover.
const QUIET_MS: u64 = 3_000;

/// Time for which all coordinators are down, ms.
const OUTAGE_MS: u64 = 2_000;

/// The window after a migration request during which the migration is in progress.
const IN_FLIGHT_MS: u64 = 60;

const NODES: [CoordinatorId; 3] = [1, 2, 3];
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];

/// Interval between a pipeline's messages.
const PACE_MS: u64 = 100;

/// Pipelines of the two groups.
const ALPHA: usize = 3;
const BETA: usize = 4;
const ALL: usize = ALPHA + BETA;

const SOURCE: &str = "event E:
    a: int
stream S = E
    .from(m, topic: \"in\")
    .where(a > 1)
    .to(m, topic: \"out\")
";

/// Runs the scenario and returns the trace.
pub fn play(seed: u64) -> Vec<String> {
    let mut cluster = Cluster::new(seed, &NODES, &WORKERS, PACE_MS, None);
    let it = &mut cluster;
    it.until("all workers are ready everywhere", TIMEOUT_MS, |it| {
        it.agree() && WORKERS.iter().all(|name| it.status(name) == Some(WorkerStatus::Ready))
    });
    deploy(it);
    kill_the_leader(it);
    kill_a_worker(it);
    bring_back(it);
    fail_a_disk(it);
    cut_off_a_worker(it);
    hold_a_worker(it);
    split_off_a_coordinator_with_a_worker(it);
    hold_a_coordinator(it);
    kill_all_coordinators(it);
    delete_a_group(it);
    move_a_state(it);
    it.world.record()
}

/// Deploys two groups through random coordinators, one of them twice.
fn deploy(it: &mut Cluster) {
    let connector = json!({"name": "m", "connector_type": "mqtt", "params": {"host": "broker"}});
    it.request(Method::POST, "/connectors", connector);
    for (name, pipelines) in [("alpha", ALPHA), ("beta", BETA), ("alpha", ALPHA)] {
        let pipelines = (1..=pipelines).map(|number| json!({"name": format!("{name}-{number}"), "source": SOURCE}));
        let group = json!({"name": name, "pipelines": pipelines.collect::<Vec<_>>()});
        it.request(Method::POST, "/pipeline-groups", group);
    }
    it.until("everything runs", TIMEOUT_MS, |it| it.is_settled(ALL) && it.state().groups.len() == 2);
}

/// Workers reconnect to the other coordinators, and no pipeline moves.
fn kill_the_leader(it: &mut Cluster) {
    let before = it.epochs();
    let leader = it.leader().expect("there is one");
    it.crash_coordinator(leader);
    it.until("another one leads", ELECTION_MS, |it| it.leader().is_some_and(|new| new != leader));
    it.run(QUIET_MS);
    assert_eq!(it.epochs(), before, "no worker was lost, so nothing moves");
    assert_eq!(it.ready(), WORKERS.len());
}

/// A killed worker's pipelines fail over.
fn kill_a_worker(it: &mut Cluster) {
    let name = random_worker(it);
    it.crash_worker(name);
    expect_failover(it, name);
}

/// Restarts the killed coordinator and worker. The worker receives pipelines again.
fn bring_back(it: &mut Cluster) {
    let is_down = |node: &CoordinatorId| !it.world.coordinators().contains_key(node);
    let down: Vec<CoordinatorId> = NODES.into_iter().filter(is_down).collect();
    for node in down {
        it.start(&coordinator::name(node));
    }
    let lost = WORKERS.into_iter().find(|name| it.status(name) == Some(WorkerStatus::Unhealthy));
    let lost = lost.expect("one was killed");
    it.start(lost);
    it.until("all are back", TIMEOUT_MS, |it| {
        it.world.coordinators().len() == NODES.len() && is_healthy(it) && it.placed_on(lost) > 0
    });
}

/// A worker with a failing disk takes over another's pipelines. Its partial writes must be harmless after a restart.
fn fail_a_disk(it: &mut Cluster) {
    let name = random_worker(it);
    let other = WORKERS.into_iter().find(|other| *other != name).expect("there are others");
    it.fail_disk(name);
    for lost in [other, name] {
        it.crash_worker(lost);
        expect_failover(it, lost);
    }
    it.start(name);
    it.start(other);
    it.until("both are back", TIMEOUT_MS, |it| is_healthy(it) && it.placed_on(name) > 0);
}

/// Partitions a worker from the coordinators but not from the broker.
fn cut_off_a_worker(it: &mut Cluster) {
    let name = random_worker(it);
    it.cut_off(name);
    expect_failover(it, name);
    it.run(it.rng.below(2_000));
    it.reconnect(name);
    it.until("it is back", TIMEOUT_MS, is_healthy);
}

/// A worker that hangs for a while.
fn hold_a_worker(it: &mut Cluster) {
    let name = random_worker(it);
    it.hold(name);
    expect_failover(it, name);
    it.run(it.rng.below(2_000));
    it.release(name);
    it.until("it is back", TIMEOUT_MS, is_healthy);
}

/// Partitions a worker together with a coordinator. The stale coordinator must not confirm the worker's ownership of
/// pipelines that have failed over.
fn split_off_a_coordinator_with_a_worker(it: &mut Cluster) {
    let place = it.rng.below(WORKERS.len() as u64) as usize;
    // Each worker connects first to the coordinator with the same index.
    let node = NODES[place];
    let name = WORKERS[place];
    it.split_off(node, name);
    expect_failover_within(it, name, 2 * PING_DEADLINE);
    it.run(QUIET_MS);
    assert_eq!(it.running(), ALL, "it has not come between");
    it.heal_split(node, name);
    it.until("they are back", TIMEOUT_MS, is_healthy);
}

/// Suspends a coordinator. Its workers reconnect to others, and no pipeline moves.
fn hold_a_coordinator(it: &mut Cluster) {
    let before = it.epochs();
    let node = it.random_node();
    it.hold(&coordinator::name(node));
    it.run(QUIET_MS);
    it.release(&coordinator::name(node));
    it.run(QUIET_MS);
    it.until("all are back", TIMEOUT_MS, is_healthy);
    assert_eq!(it.epochs(), before, "no worker was lost, so nothing moves");
}

/// Pipelines keep running without coordinators and keep their placements afterwards.
fn kill_all_coordinators(it: &mut Cluster) {
    let before = it.epochs();
    for node in NODES {
        it.crash_coordinator(node);
    }
    it.run(OUTAGE_MS);
    assert_eq!(it.broker.connections(), ALL, "workers go on by themselves");
    for node in NODES {
        it.start(&coordinator::name(node));
    }
    it.run(QUIET_MS);
    it.until("all are back", TIMEOUT_MS, is_healthy);
    assert_eq!(it.epochs(), before, "no worker was lost, so nothing moves");
}

/// Deleting a group also removes its broker sessions.
fn delete_a_group(it: &mut Cluster) {
    let state = it.state();
    let (id, _) = state.groups.iter().find(|(_, group)| group.spec.name == "beta").expect("it was deployed");
    it.request(Method::DELETE, &format!("/pipeline-groups/{id}"), Value::Null);
    it.until("it is gone", TIMEOUT_MS, |it| it.state().groups.len() == 1);
    it.until("its sessions are removed", TIMEOUT_MS, |it| it.state().tombstones.is_empty() && it.is_settled(ALPHA));
    assert_eq!(it.world.buried(), BETA, "each of its pipelines had one");
}

/// Migrates a stateful pipeline, without faults and while the target or the leader fails. The pipeline must resume with
/// its state.
fn move_a_state(it: &mut Cluster) {
    let pipeline = json!({"name": "gamma-1", "source": SOURCE.replace(".where(a > 1)", ".limit(9)")});
    it.request(Method::POST, "/pipeline-groups", json!({"name": "gamma", "pipelines": [pipeline]}));
    let all = ALPHA + 1;
    for fault in [Fault::None, Fault::Target, Fault::Leader, Fault::Hold, Fault::Target, Fault::Leader] {
        it.until("everything runs", TIMEOUT_MS, |it| {
            let is_quiet = it.state().active_migrations().next().is_none() && it.state().rebalance_since_ms.is_none();
            it.is_settled(all) && it.ready() == WORKERS.len() && is_quiet
        });
        let from = it.worker_of("gamma-1").expect("it is placed");
        let target = WORKERS.into_iter().find(|name| *name != from).expect("there are others");
        it.request(Method::POST, "/pipelines/gamma/gamma-1/migrate", json!({"target_worker_id": target}));
        it.run(it.rng.below(IN_FLIGHT_MS));
        match fault {
            Fault::None => {}
            Fault::Target => {
                it.crash_worker(target);
                it.run(QUIET_MS);
                it.start(target);
            }
            Fault::Hold => {
                it.hold(target);
                it.run(QUIET_MS);
                it.release(target);
            }
            Fault::Leader => {
                let leader = it.leader().expect("there is one");
                it.crash_coordinator(leader);
                it.until("another one leads", ELECTION_MS, |it| it.leader().is_some_and(|new| new != leader));
                it.start(&coordinator::name(leader));
            }
        }
    }
    it.until("everything runs", TIMEOUT_MS, |it| it.is_settled(all));
}

/// A fault injected during a migration.
enum Fault {
    None,
    Target,
    Hold,
    Leader,
}

/// Asserts that a worker's loss is detected in time and its pipelines fail over.
fn expect_failover(it: &mut Cluster, name: &str) {
    expect_failover_within(it, name, PING_DEADLINE);
}

fn expect_failover_within(it: &mut Cluster, name: &str, time: Duration) {
    let limit = time.as_millis() as u64 + SLACK_MS;
    it.until("it is found gone", limit, |it| it.status(name) == Some(WorkerStatus::Unhealthy));
    it.until("its pipelines run elsewhere", SLACK_MS, |it| it.placed_on(name) == 0 && it.running() == ALL);
}

fn is_healthy(it: &Cluster) -> bool {
    it.is_settled(ALL) && it.ready() == WORKERS.len()
}

fn random_worker(it: &Cluster) -> &'static str {
    WORKERS[it.rng.below(WORKERS.len() as u64) as usize]
}
