//! A cluster of real processes on loopback: coordinators, workers and a broker, each of which can be killed, paused and
//! started again.
//!
//! ```text
//!   Load ──> Broker ──> workers (rarog worker) ──> Broker ──> Load's collector
//!                          │ their homes
//!                       coordinators (rarog coordinator)
//! ```
//! Invariant: only processes started here are signalled, and none outlives its cluster.

mod calls;
mod load;
mod server_process;

pub use crate::wait::{wait_until, wait_until_with};
pub use calls::{ClusterClient, group_of};
pub use load::{Load, Tally};
pub use server_process::ServerProcess;

use crate::broker::tls_file;
use crate::ports::free_port;
use crate::rest::Rest;
use crate::{Broker, Scratch, Settings};
use std::ops::Deref;
use std::path::Path;

/// A running cluster. Dereferences to [`ClusterClient`] for queries.
pub struct Cluster {
    directory: Scratch,
    calls: ClusterClient,
    /// The broker that pipelines use.
    pub broker: Broker,
    /// Coordinator `i` has node id `i + 1`.
    pub coordinators: Vec<ServerProcess>,
    /// Worker `i` is `worker-<i + 1>`.
    pub workers: Vec<ServerProcess>,
}

/// How a cluster is laid out.
#[derive(Debug, Clone)]
pub struct Layout {
    pub coordinators: usize,
    /// Whether the coordinators form one Raft cluster.
    pub raft: bool,
    /// The index of each worker's home coordinator.
    pub homes: Vec<usize>,
    /// Whether workers are started with the addresses of all coordinators.
    pub know_all: bool,
    /// Whether all servers and clients use TLS.
    pub secure: bool,
    /// The broker's in-flight limit. 0 leaves the limit to the client.
    pub broker_window: u32,
    /// Extra lines for the broker's configuration.
    pub broker_lines: Vec<String>,
    /// The zones that the coordinators get in turn, and the workers too.
    pub zones: Vec<&'static str>,
    /// Extra options for every coordinator.
    pub coordinator_options: Vec<String>,
    /// Extra options for every worker.
    pub worker_options: Vec<String>,
    /// Environment variables for every worker.
    pub worker_environment: Vec<(String, String)>,
}

impl Layout {
    /// Coordinators that share nothing.
    pub fn independent(coordinators: usize, homes: &[usize]) -> Layout {
        Layout {
            coordinators,
            raft: false,
            homes: homes.to_vec(),
            know_all: false,
            secure: false,
            broker_window: 0,
            broker_lines: Vec::new(),
            zones: Vec::new(),
            coordinator_options: Vec::new(),
            worker_options: Vec::new(),
            worker_environment: Vec::new(),
        }
    }

    /// Coordinators that form one cluster.
    pub fn raft(coordinators: usize, homes: &[usize]) -> Layout {
        Layout { raft: true, ..Layout::independent(coordinators, homes) }
    }

    /// Raises the ping deadline. On a busy host, a slow worker could otherwise be declared dead, which would repeat its
    /// outputs.
    pub fn long_ping_deadline(self) -> Layout {
        let options = ["--ping-deadline", "10m"].map(String::from);
        Layout { coordinator_options: [&options[..], &self.coordinator_options].concat(), ..self }
    }
}

impl Deref for Cluster {
    type Target = ClusterClient;

    fn deref(&self) -> &ClusterClient {
        &self.calls
    }
}

impl Cluster {
    /// Starts all processes without waiting for them to be ready.
    pub fn start(layout: &Layout) -> Cluster {
        Cluster::start_in(Scratch::new("cluster"), layout)
    }

    /// Like `start`, in a directory that already has files for the layout's options.
    pub fn start_in(directory: Scratch, layout: &Layout) -> Cluster {
        let settings =
            Settings { max_inflight: layout.broker_window, lines: layout.broker_lines.clone(), ..Settings::default() };
        let broker = Broker::with(&settings);
        let ports: Vec<u16> = (0..layout.coordinators).map(|_| free_port()).collect();
        let scheme = if layout.secure { "https" } else { "http" };
        let peers: Vec<String> = ports.iter().map(|port| format!("{scheme}://127.0.0.1:{port}")).collect();
        let certificates = if layout.secure { certificates() } else { Vec::new() };
        let zone = |index| layout.zones.iter().cycle().nth(index).into_iter().flat_map(|zone| ["--zone", zone]);
        let coordinator = |(index, port): (usize, &u16)| {
            let mut arguments = vec!["coordinator".into(), "--port".into(), port.to_string()];
            let data = directory.join(format!("coordinator-{}", index + 1));
            arguments.extend(["--raft-data-dir".into(), data.display().to_string()]);
            if layout.raft {
                let node = (index + 1).to_string();
                arguments
                    .extend(["--raft", "--raft-node-id", &node, "--raft-peers", &peers.join(",")].map(String::from));
            }
            arguments.extend(zone(index).map(String::from));
            arguments.extend(certificates.iter().chain(&layout.coordinator_options).cloned());
            ServerProcess::start(&directory, &format!("coordinator-{}", index + 1), *port, data, arguments)
        };
        let coordinators = ports.iter().enumerate().map(coordinator).collect();
        let worker = |(index, home): (usize, &usize)| {
            let name = format!("worker-{}", index + 1);
            let port = free_port();
            let others = peers.iter().enumerate().filter(|(of, _)| layout.know_all && of != home).map(|(_, url)| url);
            let urls: Vec<&str> = [&peers[*home]].into_iter().chain(others).map(String::as_str).collect();
            let data = directory.join(&name);
            let mut arguments: Vec<String> =
                ["server", "--worker-id", &name, "--coordinator", &urls.join(",")].map(String::from).into();
            arguments.extend(["--port".into(), port.to_string(), "--state-dir".into(), data.display().to_string()]);
            arguments.extend(zone(index).map(String::from));
            arguments.extend(certificates.iter().chain(&layout.worker_options).cloned());
            ServerProcess::start_with(&directory, &name, port, data, arguments, layout.worker_environment.clone())
        };
        let workers = layout.homes.iter().enumerate().map(worker).collect();
        let coordinator = |port: &u16| Rest { secure: layout.secure, ..Rest::at(*port) };
        let calls = ClusterClient::new(ports.iter().map(coordinator).collect(), "127.0.0.1", broker.port());
        Cluster { directory, calls, broker, coordinators, workers }
    }

    /// Returns a temporary directory that is removed with the cluster.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Starts a second process with a worker's name, but its own port and state directory.
    pub fn twin_of(&self, worker: usize) -> ServerProcess {
        let of = &self.workers[worker];
        let port = free_port();
        let data = self.directory.join(format!("{}-twin", of.name));
        let mut arguments = of.arguments().to_vec();
        for (option, value) in [("--port", port.to_string()), ("--state-dir", data.display().to_string())] {
            let at = arguments.iter().position(|argument| argument == option).expect("workers are started with both");
            arguments[at + 1] = value;
        }
        ServerProcess::start(&self.directory, &format!("{}-twin", of.name), port, data, arguments)
    }

    /// Returns the coordinators, then the workers.
    pub fn servers(&mut self) -> impl Iterator<Item = &mut ServerProcess> {
        self.coordinators.iter_mut().chain(&mut self.workers)
    }

    /// Restarts all servers with another binary, and without their data.
    pub fn start_over_with(&mut self, binary: &Path) {
        for server in self.servers() {
            server.kill();
        }
        for server in self.servers() {
            server.wipe();
            server.program = Some(binary.into());
            server.launch();
        }
    }

    /// Starts a coordinator with the next node id, which is no member yet. Returns its index.
    pub fn start_coordinator(&mut self) -> usize {
        let index = self.coordinators.len();
        let name = format!("coordinator-{}", index + 1);
        let port = free_port();
        let data = self.directory.join(&name);
        let mut arguments = self.coordinators[index - 1].arguments.clone();
        let scheme = if self.calls.coordinator(0).secure { "https" } else { "http" };
        for at in 1..arguments.len() {
            arguments[at] = match &*arguments[at - 1] {
                "--port" => port.to_string(),
                "--raft-data-dir" => data.display().to_string(),
                "--raft-node-id" => (index + 1).to_string(),
                "--raft-peers" => format!("{},{scheme}://127.0.0.1:{port}", arguments[at]),
                _ => continue,
            };
        }
        self.coordinators.push(ServerProcess::start(&self.directory, &name, port, data, arguments));
        index
    }

    /// Returns the index of the worker called `name`.
    pub fn worker(&self, name: &str) -> usize {
        let found = self.workers.iter().position(|worker| worker.name == name);
        found.unwrap_or_else(|| panic!("there is no worker {name}"))
    }

    /// Returns the logs of all processes, for failure messages.
    pub fn logs(&self) -> String {
        let all = self.coordinators.iter().chain(&self.workers);
        all.map(|server| format!("--- {} ---\n{}", server.name, server.log())).collect()
    }
}

/// Returns the TLS options for servers.
pub fn certificates() -> Vec<String> {
    let files = [("--tls-cert", "server.pem"), ("--tls-key", "server.key"), ("--tls-ca-cert", "ca.pem")];
    files.iter().flat_map(|(option, file)| [option.to_string(), tls_file(file).display().to_string()]).collect()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.workers.clear();
        self.coordinators.clear();
        // Keep the logs if the test failed.
        if std::thread::panicking() {
            self.directory.keep();
        }
    }
}
