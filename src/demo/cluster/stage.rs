//! Runs three coordinators, four workers and a broker as child processes. The demo controls the cluster through its
//! ordinary REST API.

use super::account::PIPELINES;
use super::broker;
use super::member::ChildProcess;
use crate::args::TrustArgs;
use crate::client::{CONNECTORS, ClusterClient, GROUPS, Target, WORKERS};
use crate::demo::folder::Folder;
use crate::failure::Failure;
use axum::http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, io, thread};

pub const COORDINATORS: usize = 3;
pub const WORKERS_STARTED: usize = 4;
/// Timeout for each startup step.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The poll interval during startup.
const POLL: Duration = Duration::from_millis(2);
/// The program template. `N` is replaced with the pipeline's number.
const PROGRAM: &str = include_str!("filter.vpl");

/// Fields drop in order, so the directory outlives the processes that write to it.
pub struct DemoCluster {
    /// Worker `i` is `worker-<i + 1>`.
    pub workers: Vec<ChildProcess>,
    /// Coordinator `i` has node id `i + 1`.
    pub coordinators: Vec<ChildProcess>,
    broker: ChildProcess,
    /// The port of the broker.
    pub port: u16,
    /// The coordinators' URLs.
    pub urls: Vec<String>,
    _folder: Folder,
}

impl DemoCluster {
    /// Starts all processes. Call it on the main thread, because children die with the thread that spawned them.
    pub fn start() -> Result<DemoCluster, Failure> {
        let failed = |error: io::Error| Failure::failed(format!("cannot start the cluster: {error}"));
        let folder = Folder::new().map_err(failed)?;
        let ports = free_ports(1 + COORDINATORS + WORKERS_STARTED).map_err(failed)?;
        let broker_port = ports[0];
        let ports = &ports[1..];
        let broker = broker::start(folder.path(), broker_port)?;
        let (of_coordinators, of_workers) = ports.split_at(COORDINATORS);
        let urls: Vec<String> = of_coordinators.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
        let peers = urls.join(",");
        let coordinators = of_coordinators.iter().enumerate().map(|(index, port)| {
            let node = (index + 1).to_string();
            let options = ["coordinator", "--raft", "--raft-node-id", &node, "--raft-peers", &peers];
            server(folder.path(), &format!("coordinator-{node}"), &options, "--raft-data-dir", *port)
        });
        let coordinators: Vec<ChildProcess> = coordinators.collect::<io::Result<_>>().map_err(failed)?;
        let workers = of_workers.iter().enumerate().map(|(index, port)| {
            let name = format!("worker-{}", index + 1);
            // Assign the preferred coordinators round-robin.
            let mut coordinators = urls.clone();
            coordinators.rotate_left(index % COORDINATORS);
            let coordinators = coordinators.join(",");
            let options = ["worker", "--worker-id", &name, "--coordinator", &coordinators];
            server(folder.path(), &name, &options, "--state-dir", *port)
        });
        let workers = workers.collect::<io::Result<_>>().map_err(failed)?;
        Ok(DemoCluster { workers, coordinators, broker, port: broker_port, urls, _folder: folder })
    }

    /// Waits for the cluster to form and deploys the pipelines. Returns `false` if interrupted.
    pub fn form(&mut self, stop: &AtomicBool) -> Result<bool, Failure> {
        let calls = self.calls(None)?;
        let is_formed = || {
            let healthy = calls.get("/health").is_some_and(|health| health["workers"]["healthy"] == WORKERS_STARTED);
            healthy && calls.leader().is_some()
        };
        if !self.wait("the cluster to form", stop, is_formed)? {
            return Ok(false);
        }
        for number in 1..=PIPELINES {
            let params = json!({"host": "127.0.0.1", "port": self.port.to_string()});
            let connector = json!({"name": format!("mqtt_{number}"), "connector_type": "mqtt", "params": params});
            calls.client.ensure::<Value>(Method::POST, CONNECTORS, Some(&connector))?;
        }
        let pipeline =
            |number: usize| json!({"name": name(number - 1), "source": PROGRAM.replace('N', &number.to_string())});
        let group = json!({"name": "demo", "pipelines": (1..=PIPELINES).map(pipeline).collect::<Vec<_>>()});
        calls.client.ensure::<Value>(Method::POST, GROUPS, Some(&group))?;
        self.wait("the pipelines to run", stop, || calls.placements().len() == PIPELINES)
    }

    /// Returns clients for all coordinators except `without`.
    pub fn calls(&self, without: Option<usize>) -> Result<CoordinatorCalls, Failure> {
        let with = self.urls.iter().enumerate().filter(|(index, _)| Some(*index) != without);
        let urls: Vec<String> = with.map(|(_, url)| url.clone()).collect();
        let each = urls.iter().map(|url| client(std::slice::from_ref(url))).collect::<Result<_, _>>()?;
        Ok(CoordinatorCalls { client: client(&urls)?, each })
    }

    fn wait(&mut self, what: &str, stop: &AtomicBool, done: impl Fn() -> bool) -> Result<bool, Failure> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !done() {
            let all = self.coordinators.iter_mut().chain(&mut self.workers).chain([&mut self.broker]);
            for process in all {
                process.check()?;
            }
            if stop.load(Ordering::Acquire) {
                return Ok(false);
            }
            if Instant::now() > deadline {
                return Err(Failure::failed(format!("waited {} s for {what}", START_TIMEOUT.as_secs())));
            }
            thread::sleep(POLL);
        }
        Ok(true)
    }
}

/// Clients for querying the coordinators.
pub struct CoordinatorCalls {
    client: ClusterClient,
    each: Vec<ClusterClient>,
}

impl CoordinatorCalls {
    /// The index of the coordinator that calls itself the leader.
    pub fn leader(&self) -> Option<usize> {
        let leads = |client: &ClusterClient| {
            let raft: Value = client.get("/raft/metrics").ok()?;
            (raft["current_leader"] == raft["id"]).then(|| raft["id"].as_u64()).flatten()
        };
        self.each.iter().find_map(leads).map(|id| id as usize - 1)
    }

    /// Returns the worker of each running pipeline.
    pub fn placements(&self) -> BTreeMap<String, String> {
        let Some(topology) = self.get("/api/v1/cluster/topology") else { return BTreeMap::new() };
        let groups = topology["groups"].as_array().into_iter().flatten();
        let pipelines = groups.filter_map(|group| group["pipelines"].as_array()).flatten();
        let running = pipelines.filter(|pipeline| pipeline["status"].as_str().is_none_or(|status| status == "running"));
        let text = |value: &Value| value.as_str().map(String::from);
        running.filter_map(|pipeline| Some((text(&pipeline["name"])?, text(&pipeline["worker_id"])?))).collect()
    }

    /// Returns whether a worker is ready, assuming so if the request fails.
    pub fn is_ready(&self, worker: &str) -> bool {
        self.get(&format!("{WORKERS}/{worker}")).is_none_or(|worker| worker["status"] == "ready")
    }

    fn get(&self, path: &str) -> Option<Value> {
        self.client.get(path).ok()
    }
}

/// Returns the name of the pipeline with this index.
pub fn name(pipeline: usize) -> String {
    format!("sensor_filter_{}", pipeline + 1)
}

fn client(urls: &[String]) -> Result<ClusterClient, Failure> {
    ClusterClient::to(Target::new(urls, None), &TrustArgs::default(), REQUEST_TIMEOUT)
}

/// Starts the current executable as a server.
fn server(folder: &Path, name: &str, options: &[&str], state: &str, port: u16) -> io::Result<ChildProcess> {
    let mut command = Command::new(env::current_exe()?);
    command.args(options).args(["--port", &port.to_string(), state]).arg(folder.join(name));
    ChildProcess::start(folder, name, command)
}

/// Ports that were free a moment ago, all different.
fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<io::Result<_>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}
