//! A coordinator and workers as real processes, gone when the test is.

use crate::cli::ports::free_port;
use crate::cli::process::{Finished, LIMIT};
use crate::cli::scratch::Scratch;
use crate::cli::{checkout, process, rarog};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

pub struct Cluster {
    /// Where everything is kept.
    pub scratch: Scratch,
    /// The coordinator.
    pub url: String,
    pub workers: Vec<String>,
    processes: Vec<Child>,
}

impl Cluster {
    /// With so many workers, `worker-1` and so on; all of them are ready.
    pub fn start(name: &str, workers: usize) -> Cluster {
        Cluster::with_workers(name, &vec![&[][..]; workers])
    }

    /// With a worker for each of these lists of options; all of them are ready.
    pub fn with_workers(name: &str, options: &[&[&str]]) -> Cluster {
        let mut cluster = Cluster::coordinated(Scratch::new(name), "coordinator");
        for (options, number) in options.iter().zip(1..) {
            let name = format!("worker-{number}");
            cluster.add_worker(&name, &name, options);
        }
        let deadline = Instant::now() + LIMIT;
        while !cluster.is_up(options.len()) {
            assert!(Instant::now() < deadline, "the cluster does not come up");
        }
        cluster
    }

    /// A coordinator and `worker-1` that go on with the state in these folders of `scratch`, where programs find their files.
    pub fn resumed(scratch: Scratch, coordinator: &str, worker: &str) -> Cluster {
        let mut cluster = Cluster::coordinated(scratch, coordinator);
        let workdir = cluster.scratch.path("");
        cluster.add_worker("worker-1", worker, &["--workdir", &workdir]);
        cluster
    }

    /// A coordinator alone, with its state in this folder.
    fn coordinated(scratch: Scratch, folder: &str) -> Cluster {
        let port = free_port();
        let mut cluster =
            Cluster { scratch, url: format!("http://127.0.0.1:{port}"), workers: Vec::new(), processes: Vec::new() };
        let data = cluster.scratch.path(folder);
        cluster.spawn(&["coordinator", "--port", &port.to_string(), "--raft-data-dir", &data]);
        cluster
    }

    /// One more worker, with its state in this folder.
    pub fn add_worker(&mut self, name: &str, folder: &str, options: &[&str]) {
        self.add_worker_by(Command::new(env!("CARGO_BIN_EXE_rarog")), name, folder, options);
    }

    /// Adds a worker that a shell starts after these commands, such as `ulimit`, and waits until it has joined.
    pub fn add_limited_worker(&mut self, name: &str, limits: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit -c 0; {limits}; exec \"$@\""), "sh", env!("CARGO_BIN_EXE_rarog")]);
        self.add_worker_by(shell, name, name, &[]);
        let deadline = Instant::now() + LIMIT;
        while !self.rarog(&["workers"]).stdout.lines().any(|line| line.starts_with(name) && line.contains("ready")) {
            assert!(Instant::now() < deadline, "{name} does not join");
        }
    }

    fn add_worker_by(&mut self, command: Command, name: &str, folder: &str, options: &[&str]) {
        let port = free_port().to_string();
        self.workers.push(format!("http://127.0.0.1:{port}"));
        let url = self.url.clone();
        let data = self.scratch.path(folder);
        let always = ["server", "--worker-id", name, "--port", &port, "--coordinator", &url, "--state-dir", &data];
        self.spawn_by(command, &[&always, options].concat());
    }

    /// The process id of the worker with this number.
    pub fn pid(&self, worker: usize) -> u32 {
        self.processes[worker].id()
    }

    /// A worker without a coordinator that goes on with the state in this folder; its address.
    pub fn add_lone_worker(&mut self, folder: &str, options: &[&str]) -> String {
        let port = free_port().to_string();
        let data = self.scratch.path(folder);
        self.workers.push(format!("http://127.0.0.1:{port}"));
        self.spawn(&[&["server", "--port", &port, "--state-dir", &data], options].concat());
        format!("http://127.0.0.1:{port}")
    }

    /// A coordinator with these keys, and two workers of their own with the key `admin`; the second lets everybody look.
    pub fn locked(name: &str, keys: &str) -> Cluster {
        let scratch = Scratch::new(name);
        let ports = [(); 3].map(|()| free_port().to_string());
        let [url, workers @ ..] = ports.clone().map(|port| format!("http://127.0.0.1:{port}"));
        let keys = scratch.file("keys.json", keys);
        let folders = ["coordinator", "first", "second"].map(|name| scratch.path(name));
        let mut cluster = Cluster { scratch, url, workers: workers.into(), processes: Vec::new() };
        let [port, first, second] = &ports;
        cluster.spawn(&["coordinator", "--port", port, "--raft-data-dir", &folders[0], "--api-keys", &keys]);
        cluster.spawn(&["server", "--port", first, "--state-dir", &folders[1], "--api-key", "admin"]);
        let anonymous = ["--api-key", "admin", "--allow-anonymous"];
        cluster.spawn(&[&["server", "--port", second, "--state-dir", &folders[2]][..], &anonymous].concat());
        let deadline = Instant::now() + LIMIT;
        for url in cluster.workers.iter().chain([&cluster.url]) {
            while rarog(&["health", url]).code != Some(0) {
                assert!(Instant::now() < deadline, "{url} does not come up");
            }
        }
        cluster
    }

    /// Is there a leader, and is every worker ready?
    fn is_up(&self, workers: usize) -> bool {
        let status = self.rarog(&["status", "--json"]);
        assert!(status.code != Some(2), "{status:?}");
        let status: serde_json::Value = serde_json::from_str(&status.stdout).unwrap_or_default();
        let troubles = status["problems"].as_array().map(Vec::len);
        // Without workers there is one thing to be said: that there are none.
        status["workers"] == workers
            && troubles == Some(usize::from(workers == 0))
            && status["under_way"] == serde_json::json!([])
    }

    fn spawn(&mut self, args: &[&str]) {
        self.spawn_by(Command::new(env!("CARGO_BIN_EXE_rarog")), args);
    }

    fn spawn_by(&mut self, mut command: Command, args: &[&str]) {
        let command = command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        self.processes.push(command.spawn().expect("the binary starts"));
    }

    /// Runs a command against this cluster.
    pub fn rarog(&self, args: &[&str]) -> Finished {
        rarog(&[args, &["--coordinator", &self.url]].concat())
    }

    /// Starts one that goes on beside the test.
    pub fn begin(&self, args: &[&str]) -> Child {
        let args: Vec<String> = args.iter().chain(&["--coordinator", &self.url]).map(ToString::to_string).collect();
        process::start(checkout(), &args).expect("it starts")
    }

    /// Asks a worker to end, the one of this number; is it gone within this time?
    pub fn stops(&mut self, worker: usize, limit: Duration) -> bool {
        let mut process = self.processes.remove(worker);
        let id = process.id().to_string();
        let signal = |name: &str| Command::new("kill").args([name, &id]).status().expect("kill is there").success();
        assert!(signal("-TERM"), "it runs");
        let (gone, waited) = channel();
        let ending = thread::spawn(move || gone.send(process.wait().expect("it was started")));
        let is_in_time = waited.recv_timeout(limit).is_ok();
        if !is_in_time {
            signal("-KILL");
        }
        // Nobody waits for what it sends any more, or it was received.
        _ = ending.join().expect("it has waited");
        is_in_time
    }

    /// Ends a worker at once; it is the one of this number.
    pub fn kill(&mut self, worker: usize) {
        let process = &mut self.processes[worker];
        process.kill().expect("it runs");
        process.wait().expect("it has ended");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // Some were ended by the test.
            _ = process.kill();
            _ = process.wait();
        }
    }
}
