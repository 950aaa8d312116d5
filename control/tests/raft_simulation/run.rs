//! One simulation run: nodes that start at random times, their clients, and fault injection.

use crate::raft_simulation::history::History;
use crate::simulation::net::{Host, Seeded};
use rarog_api::seams::{BoxStream, Disk, Entropy, Listener};
use rarog_control::raft::{Consensus, Flush, RaftConfig, SubmitError, Timings};
use rarog_model::command::Change;
use rarog_model::spec::ConnectorSpec;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;
use tokio::time::sleep;
use turmoil::Sim;

const PORT: u16 = 9100;
const TICK_MS: u64 = 2;

/// Duration of the fault injection phase.
const FAULT_PHASE_MS: u64 = 15_000;

/// Timeout for recovering from the faults.
const RECOVERY_TIMEOUT_MS: u64 = 30_000;

pub struct Run {
    seed: u64,
    sim: Sim<'static>,
    hosts: BTreeMap<u64, Host>,
    history: History,
    rng: Seeded,
    /// Crashed nodes.
    down: BTreeSet<u64>,
    /// Partitioned pairs of nodes.
    cut: BTreeSet<(u64, u64)>,
}

impl Run {
    pub fn new(seed: u64) -> Run {
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_mins(10))
            .tick_duration(Duration::from_millis(TICK_MS))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(Duration::from_millis(8))
            .tcp_capacity(4096)
            .rng_seed(seed)
            .build();
        let rng = Seeded::new(seed);
        let nodes: Vec<u64> = (1..=if rng.below(3) == 0 { 5 } else { 3 }).collect();
        let history = History::default();
        let mut hosts = BTreeMap::new();
        for node in nodes.clone() {
            let host = Host::new(rng.next_u64());
            hosts.insert(node, host.clone());
            let nodes = nodes.clone();
            let history = history.clone();
            let delay_ms = rng.below(3_000);
            sim.host(name(node), move || serve(node, nodes.clone(), host.clone(), history.clone(), delay_ms));
        }
        Run { seed, sim, hosts, history, rng, down: BTreeSet::new(), cut: BTreeSet::new() }
    }

    /// Runs the simulation and returns its trace.
    pub fn play(mut self) -> Vec<String> {
        let history = self.history.clone();
        let result = catch_unwind(AssertUnwindSafe(|| self.act()));
        if let Err(panic) = result {
            let record = history.record();
            for line in &record[record.len().saturating_sub(150)..] {
                eprintln!("{line}");
            }
            eprintln!("seed {}: {}", self.seed, history.summary());
            resume_unwind(panic);
        }
        println!("seed {}, {} nodes: {}", self.seed, self.hosts.len(), history.summary());
        history.record()
    }

    fn act(&mut self) {
        let mut left = FAULT_PHASE_MS;
        while left > 0 {
            let pause = (50 + self.rng.below(1_500)).min(left);
            self.advance(pause);
            left -= pause;
            self.inject_fault();
        }
        self.heal();
        let count = self.hosts.len();
        self.until("the nodes come together again", RECOVERY_TIMEOUT_MS, |history| {
            history.is_healthy(count) && history.agrees(count)
        });
        self.history.check();
        assert!(self.history.all_committed().len() > 5, "hardly anything was decided");
    }

    /// Repeatedly crashes the leader and returns each failover time in milliseconds.
    pub fn failovers(mut self, times: usize) -> Vec<u64> {
        let count = self.hosts.len();
        let mut gone = Vec::new();
        for _ in 0..times {
            self.until("all are whole", RECOVERY_TIMEOUT_MS, |history| history.is_healthy(count));
            let leader = self.history.leader().expect("all are whole");
            self.crash(leader);
            let since = self.sim.elapsed();
            self.until("another one leads", RECOVERY_TIMEOUT_MS, |history| history.leader_after(leader).is_some());
            gone.push((self.sim.elapsed() - since).as_millis() as u64);
            self.heal();
        }
        gone
    }

    fn until(&mut self, what: &str, timeout_ms: u64, condition: impl Fn(&History) -> bool) {
        let deadline = self.sim.elapsed() + Duration::from_millis(timeout_ms);
        while !condition(&self.history) {
            assert!(self.sim.elapsed() < deadline, "timed out waiting until {what}");
            self.advance(10);
        }
    }

    fn advance(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.sim.step().expect("the hosts do not fail");
        }
        self.history.check();
    }

    /// Injects or heals a random fault.
    fn inject_fault(&mut self) {
        let nodes: Vec<u64> = self.hosts.keys().copied().collect();
        let node = nodes[self.rng.below(nodes.len() as u64) as usize];
        let other = nodes[self.rng.below(nodes.len() as u64) as usize];
        match self.rng.below(10) {
            0..3 if !self.down.contains(&node) => self.crash(node),
            0..5 => {
                for node in std::mem::take(&mut self.down) {
                    self.bounce(node);
                }
            }
            5..7 if node != other => {
                self.note(format_args!("{node} and {other} do not reach each other"));
                self.sim.partition(name(node), name(other));
                self.cut.insert((node, other));
            }
            // Wipe a disk only when all nodes are voters. Otherwise losing one could cost the quorum.
            7 if self.down.is_empty() && self.history.is_healthy(nodes.len()) => {
                self.crash(node);
                self.note(format_args!("{node} loses its disk"));
                let disk = &self.hosts[&node].disk;
                for file in disk.list().expect("it is in memory") {
                    disk.remove(&file).expect("it is in memory");
                }
                self.down.remove(&node);
                self.bounce(node);
            }
            _ => self.reconnect(),
        }
    }

    fn crash(&mut self, node: u64) {
        self.note(format_args!("{node} crashes"));
        self.sim.crash(name(node));
        self.hosts[&node].disk.crash(self.rng.next_u64());
        self.history.gone(node);
        self.down.insert(node);
    }

    fn bounce(&mut self, node: u64) {
        self.note(format_args!("{node} starts again"));
        self.sim.bounce(name(node));
    }

    fn reconnect(&mut self) {
        for (node, other) in std::mem::take(&mut self.cut) {
            self.note(format_args!("{node} and {other} reach each other again"));
            self.sim.repair(name(node), name(other));
        }
    }

    fn heal(&mut self) {
        self.reconnect();
        for node in std::mem::take(&mut self.down) {
            self.bounce(node);
        }
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.history.note(format_args!("{what} (at {} ms)", self.sim.elapsed().as_millis()));
    }
}

fn name(node: u64) -> String {
    format!("c{node}")
}

/// Runs a node and its client until it crashes.
async fn serve(node: u64, nodes: Vec<u64>, host: Host, history: History, delay_ms: u64) -> turmoil::Result {
    sleep(Duration::from_millis(delay_ms)).await;
    let seams = host.seams();
    let peers = nodes.iter().map(|node| (*node, format!("http://{}:{PORT}", name(*node)))).collect();
    let timings = Timings { absent_ms: 1_500, snapshot_every: 40, keep_entries: 10, ..Timings::default() };
    let config = RaftConfig { node, peers, keys: Default::default(), timings, flush: Flush::Inline };
    let consensus = Consensus::start(config, seams.clone()).await?;
    let listener = seams.net.listen(&format!("0.0.0.0:{PORT}")).await?;
    tokio::spawn(watch(consensus.clone(), history.clone()));
    let rng = Seeded::new(seams.entropy.next_u64());
    tokio::spawn(write(consensus.clone(), history.clone(), Seeded::new(rng.next_u64())));
    tokio::spawn(read(consensus.clone(), history, rng));
    axum::serve(Acceptor(listener), consensus.routes().into_router()).await?;
    Ok(())
}

/// Records a node's state and leadership changes.
async fn watch(consensus: Consensus, history: History) {
    let node = consensus.node();
    let mut states = consensus.watch();
    let mut leaders = consensus.watch_leadership();
    let mut last = String::new();
    loop {
        let state = states.borrow_and_update().clone();
        let leadership = leaders.borrow_and_update().clone();
        let voters = consensus.members().iter().filter(|member| member.votes).count();
        history.record_state(node, state.connectors.keys().cloned().collect());
        history.record_view(node, leadership.leader, voters);
        if let Some(cluster) = state.cluster {
            history.formed(cluster);
        }
        let problem = consensus.metrics().problem.unwrap_or_default();
        let line = format!(
            "{node}: version {}, term {}, leader {:?}, {voters} vote {problem}",
            state.version, leadership.term, leadership.leader
        );
        if line != last {
            history.note(&line);
            last = line;
        }
        tokio::select! {
            biased;
            changed = states.changed() => if changed.is_err() { return },
            changed = leaders.changed() => if changed.is_err() { return },
            () = sleep(Duration::from_millis(100)) => {}
        }
    }
}

/// Submits writes sequentially.
async fn write(consensus: Consensus, history: History, rng: Seeded) {
    loop {
        sleep(Duration::from_millis(rng.below(150))).await;
        let name = history.fresh();
        let spec = ConnectorSpec {
            name: name.clone(),
            connector_type: "mqtt".into(),
            params: BTreeMap::from([("host".into(), "broker".into())]),
            description: None,
        };
        let change = Change::PutConnector { spec, replace: false };
        match consensus.submit(change, Duration::from_millis(500 + rng.below(1_500))).await {
            Ok(_) => history.committed(name),
            Err(SubmitError::OutcomeUnknown) => history.note(format_args!("{name} is unknown")),
            Err(_) => history.refused(name),
        }
    }
}

/// Performs linearizable reads and checks that they include all committed writes.
async fn read(consensus: Consensus, history: History, rng: Seeded) {
    loop {
        sleep(Duration::from_millis(rng.below(150))).await;
        let decided = history.all_committed();
        if let Ok(state) = consensus.read(Duration::from_millis(1_000)).await {
            let missing: Vec<_> = decided.iter().filter(|name| !state.connectors.contains_key(*name)).collect();
            if !missing.is_empty() {
                history.record_violation(format_args!("a read at {} lacks {missing:?}", consensus.node()));
            }
        }
    }
}

/// Lets axum serve over a simulated socket.
struct Acceptor(Box<dyn Listener>);

impl axum::serve::Listener for Acceptor {
    type Io = BoxStream;
    type Addr = String;

    async fn accept(&mut self) -> (BoxStream, String) {
        loop {
            match self.0.accept().await {
                Ok(accepted) => return accepted,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<String> {
        self.0.address()
    }
}
