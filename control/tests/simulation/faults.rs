//! Injects random faults, up to two at a time, while pipelines consume messages. The broker checks invariants at every
//! step. At the end, all pipelines must be running and every message acknowledged.
//!
//! The faults stay within the product's durability guarantee: only one disk at a time is lost permanently, and only
//! once its data is replicated. All other faults are transient. The object store, if used, never loses data.

use crate::simulation::cluster::{Cluster, TIMEOUT_MS};
use crate::simulation::coordinator;
use hyper::Method;
use rarog_api::seams::memory_objects::{MemoryObjects, StoreCondition};
use rarog_model::ids::{CoordinatorId, PipelineKey};
use rarog_model::state::CheckpointId;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const NODES: [CoordinatorId; 3] = [1, 2, 3];

/// One in this many runs has three coordinators. The rest have one, which is three times as fast.
const RUNS_TO_THREE: u64 = 4;

const WORKERS: [&str; 4] = ["w1", "w2", "w3", "w4"];

/// Interval between a pipeline's messages.
const PACE_MS: u64 = 20;

/// The pipelines: two with unsegmented state, one with segmented state, and a stateless one.
const STATEFUL: [&str; 3] = ["first", "second", "large"];
const STATELESS: &str = "plain";

/// Number of fault rounds.
const ROUNDS: u64 = 3;

/// Maximum delay between worker restarts after a power failure.
const STAGGERED_MS: u64 = 4_000;

/// Maximum gap between faults, and their maximum duration.
const BETWEEN_MS: u64 = 1_500;
const LASTING_MS: u64 = 5_000;

/// Timeout for convergence after the last fault.
const CONVERGED_MS: u64 = 30_000;

/// Maximum latency of a slow disk.
const SLOW_MS: u64 = 3_000;

/// Maximum one-way latency of a slow object store.
const SLOW_STORE_MS: u64 = 400;

/// Upper bound on the files that a nearly full disk still accepts.
const ROOM: u64 = 6;

/// A fault, which lasts until it is explicitly ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    WorkerDies(&'static str),
    /// The worker shuts down gracefully for a restart.
    WorkerLeaves(&'static str),
    WorkerHangs(&'static str),
    /// The worker is partitioned from the coordinators, but not from the broker or other workers.
    WorkerIsCutOff(&'static str),
    /// The worker is partitioned from everything.
    WorkerIsIsolated(&'static str),
    /// Two workers can reach only each other and the broker.
    PairIsPartitioned([&'static str; 2]),
    /// The worker is partitioned from the coordinators and stays connected to the broker, which its successors cannot
    /// reach.
    OwnerStays(&'static str),
    DiskIsFull(&'static str),
    AllDisksAreFull,
    DiskIsSlow(&'static str),
    CoordinatorDies(CoordinatorId),
    CoordinatorHangs(CoordinatorId),
    AllCoordinatorsDie,
    /// All workers die at once.
    PowerFails,
    /// The broker closes all connections and temporarily refuses new ones.
    BrokerRestarts,
    /// The broker refuses new connections.
    BrokerRefuses,
    /// Packets to the broker have high latency.
    BrokerIsSlow,
    /// A pipeline is migrated to a worker.
    Move(&'static str, &'static str),
    /// The object store fails or is slow.
    Store(StoreCondition),
}

/// Runs a seed with checkpoints on the workers' disks and returns the trace.
pub fn play(seed: u64) -> Vec<String> {
    play_with(seed, None, 1)
}

/// Runs a seed in which each pipeline has two workers.
pub fn play_with_two_workers(seed: u64) -> Vec<String> {
    play_with(seed, None, 2)
}

/// Runs a seed with checkpoints in an object store.
pub fn play_with_objects(seed: u64) -> Vec<String> {
    play_with(seed, Some(Arc::default()), 1)
}

fn play_with(seed: u64, objects: Option<Arc<MemoryObjects>>, workers: u16) -> Vec<String> {
    let nodes = if seed.is_multiple_of(RUNS_TO_THREE) { &NODES[..] } else { &NODES[..1] };
    let mut cluster = Cluster::new(seed, nodes, &WORKERS, PACE_MS, objects);
    let it = &mut cluster;
    it.until("all workers are ready everywhere", TIMEOUT_MS, |it| it.agree() && it.ready() == WORKERS.len());
    deploy(it, workers);
    for _ in 0..ROUNDS {
        match it.rng.below(6) {
            0 => lose_a_disk(it),
            _ => fail(it),
        }
        it.run(it.rng.below(BETWEEN_MS));
    }
    it.broker.stop_publishing();
    it.until("everything runs, and all is acknowledged", CONVERGED_MS, |it| {
        is_healthy(it) && it.epochs().keys().all(|pipeline| it.broker.missing(pipeline).is_none())
    });
    it.until("every checkpoint is where it is to be", CONVERGED_MS, |it| it.missing_copies().is_empty());
    it.world.record()
}

fn deploy(it: &mut Cluster, workers: u16) {
    let connector = json!({"name": "m", "connector_type": "mqtt", "params": {"host": "broker"}});
    it.request(Method::POST, "/connectors", connector);
    let program = |operator: &str| {
        format!(
            "event E:\n    a: int\nstream S = E\n    .from(m, topic: \"in\")\n    .{operator}\n    .to(m, topic: \"out\")\n"
        )
    };
    let stateful = STATEFUL.map(|name| json!({"name": name, "source": program("limit(9)")}));
    let stateless = json!({"name": STATELESS, "source": program("where(a > 1)")});
    let mut pipelines: Vec<_> = stateful.into_iter().chain([stateless]).collect();
    for pipeline in pipelines.iter_mut().filter(|_| workers > 1) {
        pipeline["workers"] = workers.into();
    }
    it.request(Method::POST, "/pipeline-groups", json!({"name": "group", "pipelines": pipelines}));
    it.until("everything runs", TIMEOUT_MS, is_healthy);
}

/// One fault, or two at a time.
fn fail(it: &mut Cluster) {
    let mut faults = Vec::new();
    for _ in 0..=it.rng.below(2) {
        let fault = Fault::random(it);
        if faults.iter().all(|other| fault.is_compatible_with(*other)) {
            fault.begin(it);
            faults.push(fault);
        }
        it.run(it.rng.below(BETWEEN_MS));
    }
    it.run(it.rng.below(LASTING_MS));
    while !faults.is_empty() {
        let fault = faults.swap_remove(it.rng.below(faults.len() as u64) as usize);
        fault.end(it);
        it.run(it.rng.below(BETWEEN_MS));
    }
}

/// Replaces a worker's disk or corrupts one of its files, then waits for new checkpoints to restore redundancy.
fn lose_a_disk(it: &mut Cluster) {
    it.until("everything runs", CONVERGED_MS, is_healthy);
    let name = choose(it, &WORKERS);
    it.crash_worker(name);
    match it.rng.below(2) {
        0 => it.copies(name).lose(),
        _ => it.copies(name).damage(&it.rng),
    }
    it.start(name);
    let before = checkpoints(it);
    it.until("there are newer checkpoints", CONVERGED_MS, |it| {
        let now = checkpoints(it);
        is_healthy(it) && before.iter().all(|(pipeline, id)| now.get(pipeline).is_some_and(|now| now > id))
    });
}

/// The committed checkpoints.
fn checkpoints(it: &Cluster) -> BTreeMap<PipelineKey, CheckpointId> {
    it.state().checkpoints.iter().map(|(pipeline, checkpoint)| (pipeline.clone(), checkpoint.id)).collect()
}

fn is_healthy(it: &Cluster) -> bool {
    it.is_settled(STATEFUL.len() + 1) && it.ready() == WORKERS.len()
}

fn choose<T: Copy>(it: &Cluster, of: &[T]) -> T {
    of[it.rng.below(of.len() as u64) as usize]
}

impl Fault {
    fn random(it: &Cluster) -> Fault {
        if it.objects.is_some() && it.rng.below(3) == 0 {
            return Fault::Store(choose(
                it,
                &[StoreCondition::Healthy, StoreCondition::Unreachable, StoreCondition::DropsResponses],
            ));
        }
        let worker = choose(it, &WORKERS);
        let node = it.random_node();
        match it.rng.below(18) {
            0 => Fault::WorkerDies(worker),
            1 => Fault::WorkerLeaves(worker),
            2 => Fault::WorkerHangs(worker),
            3 => Fault::WorkerIsCutOff(worker),
            4 => Fault::WorkerIsIsolated(worker),
            5 => Fault::DiskIsFull(worker),
            6 => Fault::DiskIsSlow(worker),
            7 => Fault::CoordinatorDies(node),
            8 => Fault::CoordinatorHangs(node),
            9 => Fault::AllCoordinatorsDie,
            10 => Fault::PowerFails,
            11 => Fault::BrokerRestarts,
            12 => Fault::BrokerRefuses,
            13 => Fault::BrokerIsSlow,
            14 => {
                let other =
                    WORKERS.into_iter().cycle().skip_while(|other| *other != worker).nth(1 + it.rng.below(3) as usize);
                Fault::PairIsPartitioned([worker, other.expect("it never ends")])
            }
            15 => Fault::OwnerStays(worker),
            16 => Fault::AllDisksAreFull,
            _ => Fault::Move(choose(it, &STATEFUL), worker),
        }
    }

    fn worker(self) -> Option<&'static str> {
        match self {
            Fault::WorkerDies(name)
            | Fault::WorkerLeaves(name)
            | Fault::WorkerHangs(name)
            | Fault::WorkerIsCutOff(name)
            | Fault::WorkerIsIsolated(name)
            | Fault::OwnerStays(name) => Some(name),
            _ => None,
        }
    }

    fn affects_coordinators(self) -> bool {
        matches!(self, Fault::CoordinatorDies(_) | Fault::CoordinatorHangs(_) | Fault::AllCoordinatorsDie)
    }

    /// Returns whether the fault affects links between hosts.
    fn affects_network(self) -> bool {
        matches!(
            self,
            Fault::WorkerHangs(_)
                | Fault::WorkerIsCutOff(_)
                | Fault::WorkerIsIsolated(_)
                | Fault::OwnerStays(_)
                | Fault::PairIsPartitioned(_)
                | Fault::CoordinatorHangs(_)
        )
    }

    fn affects_broker(self) -> bool {
        matches!(self, Fault::BrokerRestarts | Fault::BrokerRefuses | Fault::OwnerStays(_))
    }

    fn affects_disks(self) -> bool {
        matches!(self, Fault::DiskIsFull(_) | Fault::AllDisksAreFull)
    }

    /// Returns whether the two faults can start and end in any order.
    fn is_compatible_with(self, other: Fault) -> bool {
        let power = Fault::PowerFails;
        let workers = [self.worker(), other.worker()];
        let is_same_worker = workers[0].is_some() && workers[0] == workers[1];
        let is_power = (self == power && workers[1].is_some()) || (other == power && workers[0].is_some());
        let are_of_coordinators = self.affects_coordinators() && other.affects_coordinators();
        let are_of_network = self.affects_network() && other.affects_network();
        let are_of_broker = self.affects_broker() && other.affects_broker();
        let are_of_disks = self.affects_disks() && other.affects_disks();
        let are_of_store = matches!((self, other), (Fault::Store(_), Fault::Store(_)));
        let are_of_one = are_of_coordinators || are_of_network || are_of_broker || are_of_disks || are_of_store;
        !(self == other || is_same_worker || is_power || are_of_one)
    }

    fn begin(self, it: &mut Cluster) {
        it.note(format_args!("fault: {self:?}"));
        match self {
            Fault::WorkerDies(name) => it.crash_worker(name),
            Fault::WorkerLeaves(name) => it.leave(name),
            Fault::WorkerHangs(name) => it.hold(name),
            Fault::WorkerIsCutOff(name) => it.cut_off(name),
            Fault::WorkerIsIsolated(name) => it.isolate(name),
            Fault::PairIsPartitioned(names) => it.partition(&names),
            Fault::OwnerStays(name) => {
                it.cut_off(name);
                it.broker.accept(false);
            }
            Fault::DiskIsFull(name) => it.copies(name).set_room(Some(it.rng.below(ROOM))),
            Fault::AllDisksAreFull => {
                for name in WORKERS {
                    it.copies(name).set_room(Some(0));
                }
            }
            Fault::DiskIsSlow(name) => it.copies(name).set_delay(Duration::from_millis(it.rng.below(SLOW_MS))),
            Fault::CoordinatorDies(node) => it.crash_coordinator(node),
            Fault::CoordinatorHangs(node) => it.hold(&coordinator::name(node)),
            Fault::AllCoordinatorsDie => {
                for node in it.nodes.iter().copied() {
                    it.crash_coordinator(node);
                }
            }
            Fault::PowerFails => {
                for name in WORKERS {
                    it.crash_worker(name);
                }
            }
            Fault::BrokerRestarts => {
                it.broker.accept(false);
                it.broker.disconnect();
            }
            Fault::BrokerRefuses => it.broker.accept(false),
            Fault::BrokerIsSlow => it.broker.slow_down(true),
            Fault::Move(pipeline, target) => {
                let path = format!("/pipelines/group/{pipeline}/migrate");
                it.try_request(Method::POST, &path, json!({"target_worker_id": target}));
            }
            Fault::Store(condition) => it.set_store(condition, it.rng.below(SLOW_STORE_MS)),
        }
    }

    fn end(self, it: &mut Cluster) {
        it.note(format_args!("over: {self:?}"));
        match self {
            Fault::WorkerDies(name) | Fault::WorkerLeaves(name) => {
                it.crash_worker(name);
                it.start(name);
            }
            Fault::WorkerHangs(name) => it.release(name),
            Fault::WorkerIsCutOff(name) => it.reconnect(name),
            Fault::WorkerIsIsolated(name) => it.end_isolation(name),
            Fault::PairIsPartitioned(names) => it.heal_partition(&names),
            Fault::OwnerStays(name) => {
                it.reconnect(name);
                it.broker.accept(true);
            }
            Fault::DiskIsFull(name) => it.copies(name).set_room(None),
            Fault::AllDisksAreFull => {
                for name in WORKERS {
                    it.copies(name).set_room(None);
                }
            }
            Fault::DiskIsSlow(name) => it.copies(name).set_delay(Duration::ZERO),
            Fault::CoordinatorDies(node) => it.start(&coordinator::name(node)),
            Fault::CoordinatorHangs(node) => it.release(&coordinator::name(node)),
            Fault::AllCoordinatorsDie => {
                for node in it.nodes.iter().copied() {
                    it.start(&coordinator::name(node));
                }
            }
            Fault::PowerFails => {
                for name in WORKERS {
                    it.start(name);
                    it.run(it.rng.below(STAGGERED_MS));
                }
            }
            Fault::BrokerRestarts | Fault::BrokerRefuses => it.broker.accept(true),
            Fault::BrokerIsSlow => it.broker.slow_down(false),
            Fault::Move(..) => {}
            Fault::Store(_) => it.set_store(StoreCondition::Healthy, 0),
        }
    }
}
