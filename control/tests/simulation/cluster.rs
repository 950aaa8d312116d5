//! The simulated cluster: its hosts, fault injection and observable state.

use crate::simulation::agent::{self, WorkerHost};
use crate::simulation::broker::Broker;
use crate::simulation::coordinator;
use crate::simulation::copies_disk::CopiesDisk;
use crate::simulation::net::{Host, Seeded};
use crate::simulation::user::{self, ClientRequest, RequestQueue};
use crate::simulation::violation::Violation;
use crate::simulation::world::World;
use hyper::Method;
use rarog_api::seams::Entropy;
use rarog_api::seams::memory_objects::{MemoryObjects, StoreCondition};
use rarog_model::ids::{CoordinatorId, EpochNumber, PipelineKey, WorkerId};
use rarog_model::state::{CheckpointId, ClusterState, Phase, WorkerStatus};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use turmoil::Sim;

/// The host name of the simulated API client.
const USER: &str = "user";

const TICK_MS: u64 = 2;

/// The Unix time at which runs start.
const EPOCH_S: u64 = 1_700_000_000;

/// Maximum duration of a run.
const RUN_S: u64 = 300;

/// Upper bound on the writes that succeed before an injected disk failure.
const WRITES_BEFORE_FAILURE: u64 = 6;

/// Number of trace lines printed when a run fails.
const TRACE_TAIL_LINES: usize = 80;

/// The default timeout.
pub const TIMEOUT_MS: u64 = 20_000;

pub struct Cluster {
    sim: Sim<'static>,
    pub world: Arc<World>,
    pub broker: Arc<Broker>,
    pub nodes: &'static [CoordinatorId],
    coordinators: BTreeMap<String, Host>,
    workers: BTreeMap<&'static str, WorkerHost>,
    /// The object store, if checkpoints go there instead of to the workers' disks.
    pub objects: Option<Arc<MemoryObjects>>,
    requests: RequestQueue,
    pub rng: Seeded,
}

impl Cluster {
    /// Starts all hosts. `pace_ms` is the interval between a pipeline's messages. Checkpoints go to `objects`, if
    /// given.
    pub fn new(
        seed: u64,
        nodes: &'static [CoordinatorId],
        workers: &'static [&'static str],
        pace_ms: u64,
        objects: Option<Arc<MemoryObjects>>,
    ) -> Cluster {
        let mut sim = turmoil::Builder::new()
            .epoch(UNIX_EPOCH + Duration::from_secs(EPOCH_S))
            .simulation_duration(Duration::from_secs(RUN_S))
            .tick_duration(Duration::from_millis(TICK_MS))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(Duration::from_millis(5))
            .tcp_capacity(4096)
            .rng_seed(seed)
            .build();
        let world = Arc::new(World::default());
        let rng = Seeded::new(seed);
        let broker = Arc::new(Broker::new(world.clone(), Seeded::new(rng.next_u64()), pace_ms));
        let mut coordinators = BTreeMap::new();
        for node in nodes.iter().copied() {
            let host = Host::new(rng.next_u64());
            let world = world.clone();
            coordinators.insert(coordinator::name(node), host.clone());
            sim.host(coordinator::name(node), move || {
                coordinator::run(node, nodes.to_vec(), host.clone(), world.clone())
            });
        }
        let mut of_workers = BTreeMap::new();
        for (place, name) in workers.iter().copied().enumerate() {
            let host = Host::new(rng.next_u64());
            let objects = objects.clone();
            let host = WorkerHost { host, copies: Arc::default(), objects, leave: Arc::default() };
            of_workers.insert(name, host.clone());
            let broker = broker.clone();
            let mut homes = nodes.to_vec();
            homes.rotate_left(place % nodes.len());
            sim.host(name, move || agent::run(name.into(), homes.clone(), host.clone(), broker.clone()));
        }
        let requests = RequestQueue::default();
        let user = Host::new(rng.next_u64());
        let wanted = requests.clone();
        let noted = world.clone();
        sim.host(USER, move || user::run(wanted.clone(), user.clone(), noted.clone()));
        Cluster { sim, world, broker, nodes, coordinators, workers: of_workers, objects, requests, rng }
    }

    /// Sends a request to a random coordinator and waits for the response.
    pub fn request(&mut self, method: Method, path: &str, body: Value) {
        let before = self.world.answers();
        self.enqueue_request(method, path, body, false);
        self.until("it is answered", TIMEOUT_MS, |it| it.world.answers() > before);
    }

    /// Sends a request that is allowed to fail.
    pub fn try_request(&self, method: Method, path: &str, body: Value) {
        self.enqueue_request(method, path, body, true);
    }

    fn enqueue_request(&self, method: Method, path: &str, body: Value, may_fail: bool) {
        let node = self.random_node();
        let path = format!("/api/v1/cluster{path}");
        self.requests.lock().push_back(ClientRequest { node, method, path, body, may_fail });
    }

    pub fn random_node(&self) -> CoordinatorId {
        self.nodes[self.rng.below(self.nodes.len() as u64) as usize]
    }

    /// Where a worker stores checkpoints.
    pub fn copies(&self, name: &str) -> &CopiesDisk {
        &self.workers[name].copies
    }

    /// Sets the object store's fault mode and latency.
    pub fn set_store(&self, condition: StoreCondition, delay_ms: u64) {
        let store = self.objects.as_ref().expect("it is in trouble only if there is one");
        store.set_condition(condition, Duration::from_millis(delay_ms));
    }

    /// Triggers a worker's graceful shutdown.
    pub fn leave(&mut self, name: &str) {
        self.note(format_args!("{name} is told to end"));
        self.workers[name].leave.notify_one();
    }

    pub fn crash_worker(&mut self, name: &str) {
        self.note(format_args!("{name} crashes"));
        self.sim.crash(name);
        self.workers[name].host.disk.crash(self.rng.next_u64());
        self.workers[name].copies.crash(&self.rng);
    }

    pub fn crash_coordinator(&mut self, node: CoordinatorId) {
        let name = coordinator::name(node);
        self.note(format_args!("{name} crashes"));
        self.sim.crash(name.as_str());
        self.world.crashed(node);
        self.coordinators[&name].disk.crash(self.rng.next_u64());
    }

    /// One of the next writes to a host's disk fails, and all after it until the host crashes.
    pub fn fail_disk(&mut self, name: &str) {
        self.note(format_args!("the disk of {name} fails"));
        let disk = &self.workers[name].host.disk;
        disk.fail_at(disk.writes() + self.rng.below(WRITES_BEFORE_FAILURE));
    }

    pub fn start(&mut self, name: &str) {
        self.note(format_args!("{name} starts"));
        self.sim.bounce(name);
    }

    /// Partitions a worker from all coordinators.
    pub fn cut_off(&mut self, name: &str) {
        self.note(format_args!("{name} is cut off"));
        for node in self.nodes {
            self.sim.partition(name, coordinator::name(*node));
        }
    }

    pub fn reconnect(&mut self, name: &str) {
        self.note(format_args!("{name} is reached again"));
        for node in self.nodes {
            self.sim.repair(name, coordinator::name(*node));
        }
    }

    /// Partitions a worker from all other hosts and the broker.
    pub fn isolate(&mut self, name: &str) {
        self.note(format_args!("{name} is alone"));
        self.broker.hold(name, true);
        for other in self.others(name) {
            self.sim.partition(name, other);
        }
    }

    pub fn end_isolation(&mut self, name: &str) {
        self.note(format_args!("{name} is no longer alone"));
        self.broker.hold(name, false);
        for other in self.others(name) {
            self.sim.repair(name, other);
        }
    }

    /// Partitions these workers from everything except each other and the broker.
    pub fn partition(&mut self, names: &[&str]) {
        self.note(format_args!("{} are parted from the others", names.join(" and ")));
        for (name, other) in self.between(names) {
            self.sim.partition(name, other);
        }
    }

    pub fn heal_partition(&mut self, names: &[&str]) {
        self.note(format_args!("{} are with the others again", names.join(" and ")));
        for (name, other) in self.between(names) {
            self.sim.repair(name, other);
        }
    }

    /// All pairs of one of these hosts with one of the others.
    fn between(&self, names: &[&str]) -> Vec<(String, String)> {
        let is_other = |other: &String| !names.contains(&other.as_str());
        let pairs = |name: &&str| {
            let name = name.to_string();
            self.others(&name).into_iter().filter(is_other).map(move |other| (name.clone(), other))
        };
        names.iter().flat_map(pairs).collect()
    }

    /// Partitions a coordinator and a worker from the other coordinators.
    pub fn split_off(&mut self, node: CoordinatorId, worker: &str) {
        let coordinator = coordinator::name(node);
        self.note(format_args!("{coordinator} and {worker} are split off"));
        for other in self.nodes.iter().copied().filter(|other| *other != node).map(coordinator::name) {
            self.sim.partition(coordinator.as_str(), other.as_str());
            self.sim.partition(worker, other);
        }
    }

    pub fn heal_split(&mut self, node: CoordinatorId, worker: &str) {
        let coordinator = coordinator::name(node);
        self.note(format_args!("{coordinator} and {worker} are no longer split off"));
        for other in self.nodes.iter().copied().filter(|other| *other != node).map(coordinator::name) {
            self.sim.repair(coordinator.as_str(), other.as_str());
            self.sim.repair(worker, other);
        }
    }

    /// Holds all messages to and from a host, as if its process were suspended.
    pub fn hold(&mut self, name: &str) {
        self.note(format_args!("{name} is held"));
        self.broker.hold(name, true);
        for other in self.others(name) {
            self.sim.hold(name, other.as_str());
        }
    }

    pub fn release(&mut self, name: &str) {
        self.note(format_args!("{name} goes on"));
        self.broker.hold(name, false);
        for other in self.others(name) {
            self.sim.release(name, other.as_str());
        }
    }

    /// The names of all other hosts.
    fn others(&self, name: &str) -> Vec<String> {
        let workers = self.workers.keys().copied().chain([USER]).map(String::from);
        self.nodes.iter().copied().map(coordinator::name).chain(workers).filter(|other| other != name).collect()
    }

    /// Adds an action of the test harness to the trace.
    pub fn note(&self, what: impl Display) {
        self.world.note_at(self.sim.elapsed(), what);
    }

    /// Advances simulated time.
    pub fn run(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.step();
        }
    }

    fn step(&mut self) {
        self.sim.step().expect("no host fails");
        self.broker.step(self.sim.elapsed().as_millis() as u64);
        let violations = self.world.violations();
        if !violations.is_empty() {
            Violation::raise(violations.join("\n"));
        }
    }

    /// Advances simulated time until the condition holds.
    pub fn until(&mut self, what: &str, limit_ms: u64, condition: impl Fn(&Cluster) -> bool) {
        for _ in 0..limit_ms / TICK_MS {
            if condition(self) {
                return;
            }
            self.step();
        }
        Violation::raise(format!("not within {limit_ms} ms: {what}"));
    }

    /// Returns the newest state published by any coordinator.
    pub fn state(&self) -> Arc<ClusterState> {
        let shown = self.world.coordinators();
        let newest = shown.into_values().map(|(state, _)| state).max_by_key(|state| state.version);
        newest.unwrap_or_default()
    }

    /// Returns whether all running coordinators agree on the state and the leader.
    pub fn agree(&self) -> bool {
        let shown = self.world.coordinators();
        let mut all = shown.values();
        let Some((first, leader)) = all.next() else { return false };
        leader.is_some() && all.all(|(state, of)| state.version == first.version && of == leader)
    }

    pub fn leader(&self) -> Option<CoordinatorId> {
        let shown = self.world.coordinators();
        shown.iter().find(|(node, (_, leader))| *leader == Some(**node)).map(|(node, _)| *node)
    }

    pub fn status(&self, worker: &str) -> Option<WorkerStatus> {
        Some(self.state().workers.get(&WorkerId::new(worker))?.status)
    }

    pub fn ready(&self) -> usize {
        self.state().workers.values().filter(|worker| worker.status == WorkerStatus::Ready).count()
    }

    fn placements(&self) -> BTreeMap<PipelineKey, (String, EpochNumber, Phase)> {
        let state = self.state();
        let pipelines = state.groups.values().flat_map(|group| &group.pipelines);
        let placed = pipelines.filter_map(|(key, it)| {
            let it = it.placement.as_ref()?;
            Some((key.clone(), (it.worker.to_string(), it.epoch, it.phase.clone())))
        });
        placed.collect()
    }

    /// Where the pipeline of this name is placed.
    pub fn worker_of(&self, name: &str) -> Option<String> {
        let placed = self.placements().into_iter().find(|(key, _)| *key.name == *name);
        placed.map(|(_, (worker, ..))| worker)
    }

    pub fn epochs(&self) -> BTreeMap<PipelineKey, EpochNumber> {
        self.placements().into_iter().map(|(key, (_, epoch, _))| (key, epoch)).collect()
    }

    pub fn placed_on(&self, name: &str) -> usize {
        self.placements().values().filter(|(worker, ..)| worker == name).count()
    }

    /// Counts the pipelines that run exactly where they are placed.
    pub fn running(&self) -> usize {
        let runs = |(key, (worker, epoch, phase)): &(PipelineKey, (String, EpochNumber, Phase))| {
            *phase == Phase::Running && self.broker.connected(key) == Some((worker.clone(), *epoch))
        };
        self.placements().into_iter().filter(runs).count()
    }

    /// Returns the committed checkpoints that are missing from a worker's disk or from the object store.
    pub fn missing_copies(&self) -> Vec<String> {
        let mut missing = Vec::new();
        if let Some(objects) = &self.objects {
            let names = objects.names();
            for (pipeline, id) in self.state().checkpoints.iter().map(|(pipeline, it)| (pipeline, it.id)) {
                let PipelineKey { group, name, incarnation, replica, .. } = pipeline;
                let end = format!("/checkpoints/{group}/{incarnation}-{replica}-{name}/{}-{}", id.epoch, id.chunk);
                missing.extend((!names.iter().any(|name| name.ends_with(&end))).then_some(end));
            }
            return missing;
        }
        for (pipeline, checkpoint) in &self.state().checkpoints {
            let CheckpointId { epoch, chunk } = checkpoint.id;
            let file = format!("{}-{epoch}-{chunk}.checkpoint", pipeline.to_string().replace('/', "-"));
            let lacks = |worker: &&WorkerId| !self.workers[worker.as_str()].copies.has(&file);
            missing.extend(checkpoint.copies.iter().filter(lacks).map(|worker| format!("{file} on {worker}")));
        }
        missing
    }

    /// Returns whether exactly `pipelines` pipelines run, on ready workers and at their latest epoch, and all
    /// coordinators agree.
    pub fn is_settled(&self, pipelines: usize) -> bool {
        let state = self.state();
        let is_home = |(worker, ..): &(String, EpochNumber, Phase)| {
            state.workers.get(&WorkerId::new(worker)).is_some_and(|it| it.status == WorkerStatus::Ready)
        };
        let is_newest = state
            .groups
            .values()
            .flat_map(|group| group.pipelines.values())
            .all(|pipeline| pipeline.placement.as_ref().is_some_and(|placement| placement.epoch == pipeline.epoch));
        self.agree()
            && is_newest
            && self.running() == pipelines
            && self.broker.connections() == pipelines
            && self.placements().values().all(is_home)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let record = self.world.record();
            let from = record.len().saturating_sub(TRACE_TAIL_LINES);
            eprintln!("The end of the record:\n{}", record[from..].join("\n"));
            for pipeline in self.epochs().keys() {
                let missing = self.broker.missing(pipeline).unwrap_or_else(|| "nothing".into());
                eprintln!("not acknowledged of {}: {missing}", pipeline.name);
            }
            eprintln!("copies that are missing: {:?}", self.missing_copies());
        }
    }
}
