//! A cluster of real processes on loopback: coordinators, workers and a broker, each of which can be killed, paused and
//! started again.
//!
//! ```text
//!   Load ──> Broker ──> workers (rarog server) ──> Broker ──> Load's collector
//!                          │ their homes
//!                       coordinators (rarog coordinator)
//! ```
//! Invariant: only processes started here are signalled, and none outlives its cluster.

mod calls;
mod load;
mod member;

pub use calls::{Calls, group_of, wait_until, wait_until_or_tell};
pub use load::{Load, Tally};
pub use member::Member;

use crate::broker::{fresh_directory, tls_file};
use crate::ports::free_port;
use crate::rest::Rest;
use crate::{Broker, Settings};
use std::ops::Deref;
use std::path::{Path, PathBuf};

/// It is asked as [`Calls`] say.
pub struct Cluster {
    directory: PathBuf,
    calls: Calls,
    /// The broker that pipelines use.
    pub broker: Broker,
    /// Coordinator `i` has node id `i + 1`.
    pub coordinators: Vec<Member>,
    /// Worker `i` is `worker-<i + 1>`.
    pub workers: Vec<Member>,
}

/// How a cluster is laid out.
#[derive(Debug, Clone)]
pub struct Layout {
    pub coordinators: usize,
    /// Do they form one cluster?
    pub raft: bool,
    /// By worker, the index of its home.
    pub homes: Vec<usize>,
    /// Do workers know the other coordinators from the start?
    pub know_all: bool,
    /// Does everybody speak TLS?
    pub secure: bool,
    /// Messages that the broker sends before it waits for acknowledgements; 0: as many as a client takes.
    pub broker_window: u32,
    /// Further lines of the broker's configuration.
    pub broker_lines: Vec<String>,
    /// Further options of every coordinator.
    pub coordinator_options: Vec<String>,
    /// Further options of every worker.
    pub worker_options: Vec<String>,
    /// Variables of the environment of every worker.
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
            coordinator_options: Vec::new(),
            worker_options: Vec::new(),
            worker_environment: Vec::new(),
        }
    }

    /// Coordinators that form one cluster.
    pub fn raft(coordinators: usize, homes: &[usize]) -> Layout {
        Layout { raft: true, ..Layout::independent(coordinators, homes) }
    }

    /// The same where no worker is to be taken for dead: one that is late on a busy machine would have its outputs repeated.
    pub fn patient(self) -> Layout {
        let options = ["--ping-deadline", "10m"].map(String::from);
        Layout { coordinator_options: [&options[..], &self.coordinator_options].concat(), ..self }
    }
}

impl Deref for Cluster {
    type Target = Calls;

    fn deref(&self) -> &Calls {
        &self.calls
    }
}

impl Cluster {
    /// Starts everything; waits for nothing.
    pub fn start(layout: &Layout) -> Cluster {
        let directory = fresh_directory();
        let settings =
            Settings { max_inflight: layout.broker_window, lines: layout.broker_lines.clone(), ..Settings::default() };
        let broker = Broker::with(&settings);
        let ports: Vec<u16> = (0..layout.coordinators).map(|_| free_port()).collect();
        let scheme = if layout.secure { "https" } else { "http" };
        let peers: Vec<String> = ports.iter().map(|port| format!("{scheme}://127.0.0.1:{port}")).collect();
        let certificates = if layout.secure { certificates() } else { Vec::new() };
        let coordinator = |(index, port): (usize, &u16)| {
            let mut arguments = vec!["coordinator".into(), "--port".into(), port.to_string()];
            let data = directory.join(format!("coordinator-{}", index + 1));
            arguments.extend(["--raft-data-dir".into(), data.display().to_string()]);
            if layout.raft {
                let node = (index + 1).to_string();
                arguments
                    .extend(["--raft", "--raft-node-id", &node, "--raft-peers", &peers.join(",")].map(String::from));
            }
            arguments.extend(certificates.iter().chain(&layout.coordinator_options).cloned());
            Member::start(&directory, &format!("coordinator-{}", index + 1), *port, data, arguments)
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
            arguments.extend(certificates.iter().chain(&layout.worker_options).cloned());
            Member::start_with(&directory, &name, port, data, arguments, layout.worker_environment.clone())
        };
        let workers = layout.homes.iter().enumerate().map(worker).collect();
        let coordinator = |port: &u16| Rest { secure: layout.secure, ..Rest::at(*port) };
        let calls = Calls::new(ports.iter().map(coordinator).collect(), "127.0.0.1", broker.port());
        Cluster { directory, calls, broker, coordinators, workers }
    }

    /// A directory that goes with the cluster.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// A second process under the name of a worker, with a port and a state of its own.
    pub fn twin_of(&self, worker: usize) -> Member {
        let of = &self.workers[worker];
        let port = free_port();
        let data = self.directory.join(format!("{}-twin", of.name));
        let mut arguments = of.arguments().to_vec();
        for (option, value) in [("--port", port.to_string()), ("--state-dir", data.display().to_string())] {
            let at = arguments.iter().position(|argument| argument == option).expect("workers are started with both");
            arguments[at + 1] = value;
        }
        Member::start(&self.directory, &format!("{}-twin", of.name), port, data, arguments)
    }

    /// The index of the worker of this name.
    pub fn worker(&self, name: &str) -> usize {
        let found = self.workers.iter().position(|worker| worker.name == name);
        found.unwrap_or_else(|| panic!("there is no worker {name}"))
    }

    /// What all processes have logged, for messages.
    pub fn logs(&self) -> String {
        let all = self.coordinators.iter().chain(&self.workers);
        all.map(|member| format!("--- {} ---\n{}", member.name, member.log())).collect()
    }
}

/// The options of servers that speak TLS.
pub fn certificates() -> Vec<String> {
    let files = [("--tls-cert", "server.pem"), ("--tls-key", "server.key"), ("--tls-ca-cert", "ca.pem")];
    files.iter().flat_map(|(option, file)| [option.to_string(), tls_file(file).display().to_string()]).collect()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.workers.clear();
        self.coordinators.clear();
        // Kept on a failure: what the processes have logged says why.
        if !std::thread::panicking() {
            drop(std::fs::remove_dir_all(&self.directory));
        }
    }
}
