//! Starts the servers of a stored folder, together with the broker that has their sessions.
//!
//! Invariant: they run on a copy, which is also their working directory, because stored programs have relative paths.

use super::TIMEOUT;
use crate::cli::stored::copy;
use rarog_testkit::ports::free_port;
use rarog_testkit::wait::wait_until_with;
use rarog_testkit::web::Web;
use rarog_testkit::{Broker, Process, Scratch, Settings, checkout};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

const BROKER_SESSIONS: &str = "mosquitto.db";

pub struct StoredServers {
    processes: Vec<Process>,
    /// The option that directs a command to the coordinator, or to the standalone worker.
    target: String,
    pub broker: Broker,
    /// Responds to every request with the floor of room `a`.
    pub web: Web,
    pub directory: Scratch,
}

impl StoredServers {
    /// Copies a folder of `tests/stored` or unpacks an archive, and starts a broker without sessions.
    pub fn copy_of(name: &str) -> StoredServers {
        let directory = Scratch::new("stored-servers");
        let stored = checkout().join("tests/stored").join(name);
        if stored.is_dir() {
            copy(&stored, &directory);
        } else {
            let status = Command::new("tar").arg("-xmzf").arg(&stored).arg("-C").arg(&directory).status();
            assert!(status.expect("tar is installed").success(), "cannot unpack {name}");
        }
        let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
        let web = Web::start(0, |_| "200 OK\n\n{\"room\":\"a\",\"floor\":3}");
        StoredServers { processes: Vec::new(), target: String::new(), broker, web, directory }
    }

    /// Gives the broker its stored sessions, with the messages that wait in them.
    pub fn with_sessions(mut self) -> StoredServers {
        self.broker.stop();
        let stored = self.directory.join(BROKER_SESSIONS);
        fs::copy(stored, self.broker.directory().join(BROKER_SESSIONS)).expect("the sessions were stored");
        self.broker.launch();
        self
    }

    /// Starts a server for each state directory, without waiting for it.
    pub fn start(&mut self) {
        let port = free_port();
        let url = format!("http://127.0.0.1:{port}");
        if self.directory.join("standalone").exists() {
            self.target = format!("--server={url}");
            self.launch("standalone", &format!("server --port {port} --state-dir standalone"));
            return;
        }
        self.target = format!("--coordinator={url}");
        self.launch(
            "coordinator",
            &format!("coordinator --port {port} --raft-data-dir coordinator --ping-deadline 10m"),
        );
        for name in ["worker-1", "worker-2"] {
            if self.directory.join(name).exists() {
                let port = free_port();
                self.launch(
                    name,
                    &format!("server --port {port} --state-dir {name} --worker-id {name} --coordinator {url}"),
                );
            }
        }
    }

    fn launch(&mut self, name: &str, words: &str) {
        let script = format!(r#"cd "$1" && exec "$0" {words} --bind 127.0.0.1"#);
        let arguments = ["-c", &script, env!("CARGO_BIN_EXE_rarog"), &self.directory.path("")];
        let broker = format!("mqtt://127.0.0.1:{}", self.broker.port());
        let web = format!("http://127.0.0.1:{}/", self.web.port);
        let secrets = [("RAROG_SECRET_BROKER", Path::new(&broker)), ("RAROG_SECRET_WEB", Path::new(&web))];
        self.processes.push(Process::of(Path::new("sh"), &self.directory, name, &arguments, &secrets));
    }

    /// Runs a command against the servers. Returns its standard output, or all of its output if it fails.
    fn try_rarog(&self, words: &[&str]) -> Result<String, String> {
        let mut process = Process::rarog(&self.directory, "command", &[words, &[self.target.as_str()]].concat());
        let status = process.wait(TIMEOUT);
        if status.success() { Ok(process.stdout()) } else { Err(process.stdout() + &process.stderr()) }
    }

    /// Runs a command, asserts that it succeeds and returns its standard output.
    pub fn rarog(&self, words: &[&str]) -> String {
        self.try_rarog(words).unwrap_or_else(|output| panic!("{words:?}: {output}\n{}", self.logs()))
    }

    /// Returns the status, whether or not it has problems.
    pub fn status(&self) -> Value {
        let mut process = Process::rarog(&self.directory, "status", &["status", "--json", &self.target]);
        process.wait(TIMEOUT);
        serde_json::from_str(&process.stdout()).unwrap_or_else(|error| panic!("{error}: {}", process.stderr()))
    }

    /// Repeats a command until it succeeds and prints JSON for which `is_done` holds.
    pub fn wait_for_json(&self, words: &[&str], is_done: impl Fn(&Value) -> bool) -> Value {
        let words = [words, &["--json"]].concat();
        let poll = || serde_json::from_str::<Value>(&self.try_rarog(&words).ok()?).ok().filter(&is_done);
        wait_until_with(TIMEOUT, poll, || format!("{words:?}: {:?}\n{}", self.try_rarog(&words), self.logs())).0
    }

    /// Waits until `count` pipelines or replicas are running.
    pub fn wait_until_running(&self, count: usize) {
        let running = |list: &Value| {
            let groups = list["pipeline_groups"].as_array().into_iter().flatten();
            let lists = groups.map(|group| &group["placements"]).chain([&list["pipelines"]]);
            lists.filter_map(Value::as_array).flatten().filter(|pipeline| pipeline["status"] == "running").count()
        };
        self.wait_for_json(&["ls"], |list| running(list) == count);
    }

    /// Returns the logs of all servers, for failure messages.
    pub fn logs(&self) -> String {
        self.processes.iter().map(|process| process.stdout() + &process.stderr()).collect()
    }
}
