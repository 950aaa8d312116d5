//! The containerized cluster: its members, status queries and timed fault injection.
//!
//! A fault is timed from the victim's last response, not from the return of the Docker call. Docker returns only after
//! cleaning up the container, long after the process has died.

use crate::docker::Docker;
use crate::traffic::StopGuard;
use rarog_testkit::cluster::{ClusterClient, wait_until, wait_until_with};
use rarog_testkit::rest::Rest;
use serde::Serialize;
use std::cell::RefCell;
use std::net::{SocketAddr, ToSocketAddrs};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for any cluster operation.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// How often the victim and the coordinators are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A slower health check counts as no response.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The cluster topology of a suite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    /// Two coordinators that share nothing, three workers.
    Scaling,
    /// Three coordinators that agree through Raft, four workers.
    Raft,
}

impl Suite {
    /// Returns the index of each worker's home coordinator.
    pub fn homes(self) -> &'static [usize] {
        match self {
            Suite::Scaling => &[0, 0, 1],
            Suite::Raft => &[0, 0, 1, 2],
        }
    }

    /// How many coordinators there are.
    pub fn coordinators(self) -> usize {
        self.homes().iter().max().map_or(0, |last| last + 1)
    }

    /// The pipelines: `sensor_filter_<n>` for each.
    pub fn inputs(self) -> Vec<usize> {
        (1..=self.homes().len()).collect()
    }
}

/// The detection and recovery times of a fault.
#[derive(Debug, Clone, Serialize)]
pub struct Fault {
    /// The phase in which it happened.
    pub phase: usize,
    /// The victim and the kind of fault.
    pub what: String,
    /// Seconds since the run began.
    pub at_s: f64,
    /// Milliseconds from the victim's last response until a coordinator declared it lost.
    pub detected_ms: Option<u64>,
    /// Milliseconds from the victim's last response until all its work had failed over.
    pub recovered_ms: Option<u64>,
}

pub struct DockerCluster {
    pub suite: Suite,
    pub docker: Docker,
    /// Clients for the coordinators.
    pub calls: ClusterClient,
    pub broker: SocketAddr,
    /// When the run began.
    pub began: Instant,
    /// The faults injected so far.
    pub faults: Vec<Fault>,
}

impl DockerCluster {
    /// Connects to a suite's cluster. Its containers must be running.
    pub fn new(suite: Suite, docker: Docker) -> DockerCluster {
        let coordinators = (0..suite.coordinators()).map(|index| address_of(&coordinator(index), 9100)).collect();
        let calls = ClusterClient::new(coordinators, "mosquitto", 1883);
        let broker = resolve("mosquitto", 1883);
        DockerCluster { suite, docker, calls, broker, began: Instant::now(), faults: Vec::new() }
    }

    /// Returns a coordinator responsible for a pipeline: its home without shared state, otherwise any running one.
    pub fn coordinator_for(&self, input: usize) -> usize {
        let home = self.suite.homes()[input - 1];
        match self.suite {
            Suite::Scaling => home,
            Suite::Raft => {
                let is_up = |index: &usize| self.docker.is_running(&coordinator(*index));
                [home, 0, 1, 2].into_iter().find(is_up).expect("a coordinator is up")
            }
        }
    }

    /// The worker that runs a pipeline.
    pub fn worker_of(&self, input: usize) -> String {
        self.calls.wait_placed(self.coordinator_for(input), &pipeline(input), "", TIMEOUT).0
    }

    /// Waits until all processes have rejoined and all pipelines are running.
    pub fn wait_healthy(&self) {
        let homes = self.suite.homes();
        if self.suite == Suite::Raft {
            self.calls.wait_for_leader(TIMEOUT);
        }
        for index in 0..self.suite.coordinators() {
            let at_home = homes.iter().filter(|home| **home == index).count() as u64;
            let healthy = if self.suite == Suite::Raft { homes.len() as u64 } else { at_home };
            self.calls.wait_for_workers(index, healthy, TIMEOUT);
            self.calls.wait_for_sockets(index, at_home, TIMEOUT);
        }
        for input in self.suite.inputs() {
            self.worker_of(input);
        }
        for index in 0..self.suite.coordinators() {
            self.wait_for_status(&coordinator(index), 0, "all is well");
        }
    }

    /// Waits until `rarog status` against a server has this exit code and prints `text`.
    pub fn wait_for_status(&self, server: &str, code: i32, text: &str) {
        let (option, port) = if server.starts_with("worker") { ("--server", 9000) } else { ("--coordinator", 9100) };
        let mut command = Command::new("rarog");
        command.args(["status", option, &format!("http://{server}:{port}")]);
        let last = RefCell::new(String::new());
        let matches = || {
            let output = command.output().expect("rarog is installed");
            last.replace(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned());
            (output.status.code() == Some(code) && last.borrow().contains(text)).then_some(())
        };
        wait_until_with(TIMEOUT, matches, || format!("the status of {server} is {code}, {text}: {}", last.borrow()));
    }

    /// Waits until `rarog status` against the coordinator of the first pipeline names a problem.
    pub fn wait_for_problem(&self, text: &str) {
        self.wait_for_status(&coordinator(self.coordinator_for(1)), 1, text);
    }

    /// Injects a fault, then polls `detected` and `recovered` until they hold.
    pub fn inject_fault(
        &mut self,
        phase: usize,
        what: &str,
        victim: &str,
        act: impl FnOnce(&Docker),
        detected: impl Fn(&ClusterClient) -> bool + Send,
        recovered: impl Fn(&ClusterClient) -> bool + Send,
    ) {
        let port = if victim.starts_with("worker") { 9000 } else { 9100 };
        let probe = LivenessProbe {
            rest: address_of(victim, port),
            last: Mutex::new(Instant::now()),
            done: AtomicBool::new(false),
        };
        let at_s = self.began.elapsed().as_secs_f64();
        let calls = &self.calls;
        let (detected, recovered) = thread::scope(|scope| {
            scope.spawn(|| probe.run());
            // Stops the probe even if the Docker call panics.
            let _ending = StopGuard(&probe.done);
            let detected = scope.spawn(|| poll_until(calls, detected));
            let recovered = scope.spawn(|| poll_until(calls, recovered));
            act(&self.docker);
            (detected.join().unwrap_or(None), recovered.join().unwrap_or(None))
        });
        let last = *probe.last.lock().expect("not poisoned");
        let since = |at: Option<Instant>| at.map(|at| at.saturating_duration_since(last).as_millis() as u64);
        let detected_ms = since(detected);
        let recovered_ms = since(recovered);
        self.faults.push(Fault { phase, what: format!("{victim} {what}"), at_s, detected_ms, recovered_ms });
        assert!(detected_ms.is_some(), "the cluster did not detect that {victim} was {what}");
        assert!(recovered_ms.is_some(), "the cluster did not recover after {victim} was {what}");
    }

    /// Injects a fault into a worker and waits until its pipelines run elsewhere.
    pub fn fail_worker(&mut self, phase: usize, what: &str, worker: &str, act: impl FnOnce(&Docker)) {
        let inputs = self.suite.inputs();
        let affected: Vec<usize> = inputs.into_iter().filter(|input| self.worker_of(*input) == worker).collect();
        let deciders: Vec<usize> = affected.iter().map(|input| self.coordinator_for(*input)).collect();
        let judge = deciders.first().copied().unwrap_or_default();
        let lost = |calls: &ClusterClient| calls.worker_status(judge, worker).as_deref() == Some("unhealthy");
        let elsewhere = |calls: &ClusterClient| {
            affected.iter().zip(&deciders).all(|(input, decider)| {
                let place = calls.placement(*decider, &pipeline(*input));
                place.is_some_and(|(at, status)| at != worker && status == "running")
            })
        };
        self.inject_fault(phase, what, worker, act, lost, elsewhere);
        self.wait_for_status(&coordinator(judge), 1, &format!("worker {worker} is unhealthy"));
    }

    /// Kills the leader and waits until a new one serves writes.
    pub fn kill_leader(&mut self, phase: usize) -> usize {
        let leader = self.calls.wait_for_leader(TIMEOUT);
        let others: Vec<usize> = (0..self.suite.coordinators()).filter(|index| *index != leader).collect();
        let named = |calls: &ClusterClient, index: usize| {
            let metrics = calls.coordinator(index).get("/raft/metrics").ok()?.json();
            Some(metrics["current_leader"].as_u64()? as usize - 1)
        };
        let leads = |calls: &ClusterClient| others.iter().copied().find(|index| named(calls, *index) == Some(*index));
        let is_ready = |calls: &ClusterClient, index| {
            calls.coordinator(index).get("/ready").is_ok_and(|answer| answer.status == 200)
        };
        let victim = coordinator(leader);
        let act = |docker: &Docker| docker.kill(&victim);
        let detected = |calls: &ClusterClient| leads(calls).is_some();
        let recovered = |calls: &ClusterClient| leads(calls).is_some_and(|index| is_ready(calls, index));
        self.inject_fault(phase, "killed", &victim, act, detected, recovered);
        self.wait_for_problem(&format!("{victim}:9100 does not answer"));
        leader
    }

    /// Records a fault that is measured only by its effect on outputs.
    pub fn record_fault(&mut self, phase: usize, what: &str) {
        let at_s = self.began.elapsed().as_secs_f64();
        self.faults.push(Fault { phase, what: what.into(), at_s, detected_ms: None, recovered_ms: None });
    }
}

/// The service of a coordinator.
pub fn coordinator(index: usize) -> String {
    format!("coordinator-{}", index + 1)
}

/// The pipeline of an input.
pub fn pipeline(input: usize) -> String {
    format!("sensor_filter_{input}")
}

/// Polls a condition and returns when it first held, or `None` on timeout.
fn poll_until(calls: &ClusterClient, holds: impl Fn(&ClusterClient) -> bool) -> Option<Instant> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if holds(calls) {
            return Some(Instant::now());
        }
        thread::sleep(POLL_INTERVAL);
    }
    None
}

/// Tracks the time of a victim's last response.
struct LivenessProbe {
    rest: Rest,
    last: Mutex<Instant>,
    done: AtomicBool,
}

impl LivenessProbe {
    fn run(&self) {
        while !self.done.load(Ordering::Acquire) {
            let sent_at = Instant::now();
            if self.rest.raw("GET", "/health", &[], &[], PROBE_TIMEOUT).is_ok() {
                *self.last.lock().expect("not poisoned") = sent_at;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns a client that uses the IP address, because a stopped container's name no longer resolves.
fn address_of(service: &str, port: u16) -> Rest {
    Rest::on(&resolve(service, port).ip().to_string(), port)
}

fn resolve(service: &str, port: u16) -> SocketAddr {
    let resolve = || (service, port).to_socket_addrs().ok()?.next();
    wait_until(&format!("the address of {service}"), TIMEOUT, resolve).0
}
