//! The coordinators and workers, each on a machine of its own, and the faults of those machines.

use super::schedule::{COORDINATORS, Direction, Fault, FaultKind, WORKERS, ZONES};
use rarog_testkit::cluster::ServerProcess;
use rarog_testkit::machine::{Machine, Network, Partition};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Process, Random};
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// What a user needs to reach the cluster.
pub struct Access {
    pub directory: PathBuf,
    ports: Mutex<Vec<u16>>,
    commands: AtomicU64,
}

pub struct Finished {
    pub code: i32,
    pub output: String,
}

impl Access {
    fn key_file(&self) -> PathBuf {
        self.directory.join("key")
    }

    pub fn set_key(&self, key: &str) {
        let next = self.directory.join("key.next");
        std::fs::write(&next, key).and_then(|()| std::fs::rename(&next, self.key_file())).unwrap();
    }

    pub fn coordinators(&self) -> Vec<Rest> {
        let key = std::fs::read_to_string(self.key_file()).ok();
        self.ports.lock().unwrap().iter().map(|port| Rest { key: key.clone(), ..Rest::at(*port) }).collect()
    }

    /// Runs a command with a context, which has to follow the changes of coordinators.
    pub fn rarog(&self, words: &[&str]) -> Finished {
        let contexts = self.directory.join("contexts.json");
        let key_file = self.key_file();
        let environment = [("RAROG_CONTEXTS", &*contexts), ("RAROG_API_KEY_FILE", &*key_file)];
        let name = format!("{}-{}", self.commands.fetch_add(1, Ordering::SeqCst), words[0]);
        let mut process = Process::rarog_with(&self.directory.join("commands"), &name, words, &environment);
        let code = process.wait(super::PATIENCE).code().expect("no signal has ended it");
        Finished { code, output: process.stdout() + &process.stderr() }
    }
}

pub struct Server {
    pub member: ServerProcess,
    machine: Machine,
    /// Whether a fault keeps it from running.
    pub is_held: bool,
    /// Why it may exit by itself.
    excuse: Option<Excuse>,
    pub is_drained: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Excuse {
    FullDisk,
    Damage,
}

impl Server {
    /// A coordinator's node id.
    pub fn number(&self) -> u8 {
        self.machine.number
    }

    pub fn url(&self) -> String {
        url(self.member.port)
    }
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

pub struct Servers {
    pub access: Arc<Access>,
    pub network: Network,
    /// By place. A coordinator that is being replaced comes last.
    pub all: Vec<Server>,
    machines: u8,
}

fn flip_bytes(mut files: Vec<PathBuf>, count: usize, seed: u64) {
    let random = &mut Random(seed);
    for path in std::iter::from_fn(|| random.take(&mut files)).take(count).collect::<Vec<_>>() {
        // A running worker may have removed it.
        let Ok(file) = OpenOptions::new().read(true).write(true).open(&path) else { continue };
        let offset = random.below_u64(file.metadata().unwrap().len().max(1));
        let mut byte = [0];
        if file.read_exact_at(&mut byte, offset).is_ok() {
            println!("    damaged {} at {offset}", path.display());
            file.write_all_at(&[!byte[0]], offset).unwrap();
        }
    }
}

impl Servers {
    pub fn start(directory: &Path, network: Network) -> Servers {
        std::fs::create_dir(directory.join("commands")).unwrap();
        let ports: Vec<u16> = COORDINATORS.map(|_| free_port()).collect();
        let access = Access { directory: directory.into(), ports: Mutex::new(ports.clone()), commands: 0.into() };
        access.set_key("key-0");
        let urls: Vec<String> = ports.iter().map(|port| url(*port)).collect();
        assert_eq!(access.rarog(&["context", "set", "chaos", "--coordinator", &urls.join(",")]).code, 0);
        let mut servers = Servers { access: Arc::new(access), network, all: Vec::new(), machines: 0 };
        for place in COORDINATORS {
            let coordinator = servers.start_coordinator(place, ports[place], &urls.join(","));
            servers.all.push(coordinator);
        }
        for place in WORKERS {
            let worker = servers.start_worker(place);
            servers.all.push(worker);
        }
        servers
    }

    /// `{number}` and `{data}` in `words` stand for those of the new machine.
    fn start_server(&mut self, name: &str, place: usize, port: u16, words: &str) -> Server {
        self.machines += 1;
        let directory = &self.access.directory;
        let machine = Machine::new(directory, self.machines);
        let data = machine.disk().join("data");
        let common = format!("--port {port} --zone zone-{} --api-key-file", place % ZONES);
        let words = words.replace("{number}", &machine.number.to_string());
        let mut arguments: Vec<String> = words.split(' ').chain(common.split(' ')).map(String::from).collect();
        arguments.push(self.access.key_file().display().to_string());
        *arguments.iter_mut().find(|word| *word == "{data}").unwrap() = data.display().to_string();
        self.network.open(port, machine.number);
        let name = format!("{name}-{}", machine.number);
        let member = ServerProcess::start_with(directory, &name, port, data, arguments, machine.environment());
        Server { member, machine, is_held: false, excuse: None, is_drained: false }
    }

    fn start_coordinator(&mut self, place: usize, port: u16, peers: &str) -> Server {
        let words =
            format!("coordinator --raft --raft-node-id {{number}} --raft-peers {peers} --raft-data-dir {{data}}");
        self.start_server("coordinator", place, port, &words)
    }

    /// All of its state spills.
    /// Returns the present coordinators, beginning with the one in the zone of a place.
    fn coordinator_urls(&self, place: usize) -> String {
        COORDINATORS.map(|turn| self.all[(place + turn) % ZONES].url()).collect::<Vec<_>>().join(",")
    }

    fn start_worker(&mut self, place: usize) -> Server {
        let words = "server --worker-id worker-{number} --state-memory 0 --state-dir {data} --coordinator";
        self.start_server("worker", place, free_port(), &format!("{words} {}", self.coordinator_urls(place)))
    }

    /// Destroys a worker for good, and starts another in its place. Returns the old name.
    pub fn replace_worker(&mut self, place: usize) -> String {
        let new = self.start_worker(place);
        let old = std::mem::replace(&mut self.all[place], new);
        self.network.close(old.member.port);
        old.member.name.clone()
    }

    /// Starts a coordinator in a place, whose present one keeps running until [`Servers::retire_coordinator`].
    pub fn add_coordinator(&mut self, place: usize) {
        let port = free_port();
        let members = self.all[COORDINATORS].iter().map(|member| format!("{}={}", member.number(), member.url()));
        let peers: Vec<String> = members.chain([format!("{}={}", self.machines + 1, url(port))]).collect();
        let new = self.start_coordinator(place, port, &peers.join(","));
        let old = std::mem::replace(&mut self.all[place], new);
        self.all.push(old);
        self.access.ports.lock().unwrap()[place] = port;
    }

    pub fn retire_coordinator(&mut self) {
        let old = self.all.pop().expect("one is being replaced");
        self.network.close(old.member.port);
    }

    pub fn restart(&mut self, place: usize) {
        let server = &mut self.all[place];
        server.member.stop();
        server.member.launch();
        server.is_drained = false;
    }

    /// Restarts the servers that have exited, as their supervisor would. Panics if one had no reason to.
    pub fn supervise(&mut self) {
        for server in self.all.iter_mut().filter(|server| !server.is_held) {
            let Some(code) = server.member.exit_code() else { continue };
            let name = server.member.name.clone();
            let log = server.member.log();
            let last_line = log.lines().last().unwrap_or_default();
            println!("    {name} has exited with {code:?}: {last_line}");
            let is_coordinator = name.starts_with("coordinator");
            assert!(code.is_some_and(|code| code < 100) && server.excuse.is_some(), "{name} had no reason to exit");
            if server.excuse == Some(Excuse::Damage) {
                assert!(is_coordinator, "a worker must start despite damaged files");
                server.machine.wipe();
            }
            server.member.launch();
        }
    }

    /// Called when the status is clean.
    pub fn end_excuses(&mut self) {
        for server in &mut self.all {
            server.excuse = None;
            assert!(!server.member.log().contains("panicked at"), "{} has panicked", server.member.name);
        }
    }

    /// Returns the partition that lasts as long as the fault.
    pub fn begin(&mut self, Fault { kind, places, .. }: &Fault) -> Option<Partition> {
        let numbers: Vec<u8> = places.iter().map(|place| self.all[*place].number()).collect();
        let isolate = |direction, total: bool| {
            let numbers = numbers.clone();
            self.network.partition(move |from, to| {
                let is_leaving = numbers.contains(&from);
                let crosses = is_leaving != numbers.contains(&to) && (total || from != 0 && to != 0);
                crosses && direction != if is_leaving { Direction::Inbound } else { Direction::Outbound }
            })
        };
        let partition = match kind {
            FaultKind::PowerCut | FaultKind::Destroy => Some(isolate(Direction::Both, true)),
            FaultKind::Isolate { direction, total } => Some(isolate(*direction, *total)),
            FaultKind::CutLink => Some(self.network.partition(move |from, to| numbers == [from, to])),
            _ => None,
        };
        // A cut is simultaneous only if no process acts on the death of another.
        if matches!(kind, FaultKind::PowerCut | FaultKind::Destroy) {
            for place in places {
                self.all[*place].member.pause();
            }
        }
        for place in places {
            self.all[*place].begin(kind);
            // A worker without its disk knows only its configured coordinators, which may all have been replaced.
            if matches!(kind, FaultKind::Destroy) {
                let urls = self.coordinator_urls(*place);
                let arguments = &mut self.all[*place].member.arguments;
                if let Some(option) = arguments.iter().position(|word| word == "--coordinator") {
                    arguments[option + 1] = urls;
                }
            }
            if matches!(kind, FaultKind::Kill | FaultKind::Damage { .. }) {
                self.network.close(self.all[*place].member.port);
            }
        }
        partition
    }

    pub fn end(&mut self, Fault { kind, places, .. }: &Fault) {
        for place in places {
            let server = &mut self.all[*place];
            self.network.open(server.member.port, server.number());
            match kind {
                FaultKind::Freeze => server.member.resume(),
                FaultKind::Clock { .. } => server.machine.set_clock(0),
                FaultKind::FullDisk => server.machine.set_full(false),
                _ if !server.member.is_up() => server.member.launch(),
                _ => {}
            }
            server.is_held = false;
        }
    }
}

impl Server {
    fn begin(&mut self, kind: &FaultKind) {
        if matches!(kind, FaultKind::Kill | FaultKind::PowerCut | FaultKind::Destroy | FaultKind::Damage { .. }) {
            self.member.kill();
            self.is_held = true;
        }
        match *kind {
            FaultKind::Freeze => {
                self.member.pause();
                self.is_held = true;
            }
            FaultKind::PowerCut => self.machine.cut_power(),
            FaultKind::Destroy => self.machine.wipe(),
            FaultKind::FullDisk => {
                self.machine.set_full(true);
                self.excuse = Some(Excuse::FullDisk);
                // Its supervisor would restart a coordinator in vain.
                self.is_held = true;
            }
            FaultKind::Damage { files, seed } => {
                flip_bytes(self.machine.files(), files, seed);
                self.excuse = Some(Excuse::Damage);
            }
            FaultKind::Decay { seed } => {
                let mut files = self.machine.files();
                files.retain(|file| file.starts_with(self.member.data.join("checkpoints")));
                flip_bytes(files, 3, seed);
            }
            FaultKind::Clock { seconds } => self.machine.set_clock(seconds),
            FaultKind::Kill | FaultKind::Isolate { .. } | FaultKind::CutLink | FaultKind::Outage(_) => {}
        }
    }
}
