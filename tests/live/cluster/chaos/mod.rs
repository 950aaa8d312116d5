//! One random test of the whole cluster, in the manner of Jepsen.
//!
//! A seeded [schedule] overlaps faults and actions on real processes under traffic. The checks use only what a user can see:
//! the rows in the database, the responses of the coordinators, and `rarog status`.

mod operator;
mod partial;
mod registers;
mod schedule;
mod servers;
mod workload;

use operator::Operator;
use rarog_testkit::machine::{Network, Partition};
use rarog_testkit::random::{first_seed, setting};
use rarog_testkit::{Random, Scratch};
use registers::Register;
use schedule::{COORDINATORS, Episode, EpisodeEnd, Fault, FaultKind, Service, WORKERS};
use serde_json::Value;
use servers::{Access, Servers};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use workload::{PIPELINES, Workload};

/// How long the cluster may take to do what it must.
const PATIENCE: Duration = Duration::from_mins(2);
/// A fault that is scheduled for this long lasts until the status names it.
const LASTING: Duration = Duration::from_secs(6);
const TRAFFIC_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct Chaos {
    access: Arc<Access>,
    servers: Mutex<Servers>,
    workload: Mutex<Workload>,
    began: Instant,
}

/// Stops the clients, also when a check has failed.
struct StopOnDrop<'s>(&'s AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Chaos {
    fn log(&self, what: &str) {
        println!("{:7.2} s {what}", self.began.elapsed().as_secs_f64());
    }

    /// Polls until a condition holds. Its error describes what is seen instead.
    fn wait_until(&self, what: &str, mut condition: impl FnMut() -> Result<(), String>) {
        let began = Instant::now();
        while let Err(seen) = condition() {
            assert!(began.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}\n{seen}");
            self.servers.lock().unwrap().supervise();
            sleep(POLL_INTERVAL);
        }
    }

    fn begin(&self, fault: &Fault) -> Option<Partition> {
        self.log(&format!("begin {:?} {:?}", fault.kind, self.names(fault)));
        if let FaultKind::Outage(service) = fault.kind {
            self.workload.lock().unwrap().stop(service);
        }
        self.servers.lock().unwrap().begin(fault)
    }

    fn end(&self, fault: &Fault, partition: Option<Partition>) {
        self.log(&format!("end {:?} {:?}", fault.kind, self.names(fault)));
        drop(partition);
        if let FaultKind::Outage(service) = fault.kind {
            self.workload.lock().unwrap().restart(service);
        }
        self.servers.lock().unwrap().end(fault);
    }

    fn names(&self, fault: &Fault) -> Vec<String> {
        let servers = self.servers.lock().unwrap();
        fault.places.iter().map(|place| servers.all[*place].member.name.clone()).collect()
    }

    /// Returns the texts that the status must have while a fault lasts.
    fn symptoms(&self, fault: &Fault) -> Vec<String> {
        let symptom = |name: &String| match name.strip_prefix("coordinator-") {
            Some(node) => format!("coordinator {node} "),
            None => format!("worker {name} "),
        };
        match fault.kind {
            FaultKind::Outage(Service::Mqtt) => vec!["mqtt_in".into()],
            FaultKind::Outage(Service::Nats) => vec!["nats_log".into()],
            FaultKind::Outage(Service::Postgres) => vec!["postgres_out".into()],
            // Damage is repaired, a link may be unused, and the manual tolerates a small offset.
            FaultKind::Decay { .. } | FaultKind::CutLink | FaultKind::Clock { seconds: -10..=10 } => Vec::new(),
            _ => self.names(fault).iter().map(symptom).collect(),
        }
    }

    fn wait_until_named(&self, fault: &Fault) {
        let symptoms = self.symptoms(fault);
        // A worker that is drained leaves the cluster.
        if symptoms.is_empty() || fault.places.iter().any(|place| self.servers.lock().unwrap().all[*place].is_drained) {
            return;
        }
        self.wait_until(&format!("the status names {symptoms:?}"), || {
            let status = self.access.rarog(&["status"]);
            let has_no_quorum = status.code > 1 || status.output.contains("have no leader");
            let is_named = symptoms.iter().all(|symptom| status.output.contains(symptom));
            let is_warning = matches!(fault.kind, FaultKind::Clock { .. });
            if has_no_quorum || is_named && (status.code == 1 || is_warning) { Ok(()) } else { Err(status.output) }
        });
    }

    fn play(&self, episode: &Episode, operator: &mut Operator) {
        thread::scope(|scope| {
            for fault in &episode.faults {
                scope.spawn(move || {
                    sleep(fault.during.start);
                    let partition = self.begin(fault);
                    let duration = fault.during.end - fault.during.start;
                    sleep(duration);
                    if duration >= LASTING {
                        self.wait_until_named(fault);
                    }
                    self.end(fault, partition);
                });
            }
            for (delay, action) in &episode.actions {
                sleep(*delay);
                self.log(&format!("{action:?}"));
                operator.act(*action);
            }
        });
        self.servers.lock().unwrap().supervise();
    }

    fn wait_until_well(&self, operator: &mut Operator) {
        self.wait_until("the status is clean", || {
            let has_chores = !operator.do_chores();
            let output = self.access.rarog(&["status", "--json"]).output;
            let status: Value = serde_json::from_str(&output).unwrap_or_default();
            for name in PIPELINES.into_iter().filter(|name| output.contains(&format!("{name}/{name} is paused"))) {
                operator.resume(name);
            }
            let is_empty = |list: &str| status[list].as_array().is_some_and(Vec::is_empty);
            let is_clean = ["problems", "warnings", "under_way"].into_iter().all(is_empty);
            let is_whole = status["coordinators"] == COORDINATORS.len() && status["workers"] == WORKERS.len();
            if is_clean && is_whole && !has_chores { Ok(()) } else { Err(output) }
        });
        self.log("all is well");
    }

    fn wait_until_exact(&self) {
        let sent = self.workload.lock().unwrap().sent();
        self.wait_until("all results are written", || match &self.workload.lock().unwrap().missing(sent)[..] {
            [] => Ok(()),
            rows => Err(format!("{} rows are missing: {:?}", rows.len(), &rows[..rows.len().min(30)])),
        });
    }

    fn settle(&self, operator: &mut Operator, victim: Option<usize>) {
        self.wait_until_well(operator);
        if let Some(place) = victim {
            let fault = Fault { kind: FaultKind::Destroy, places: vec![place], during: Duration::ZERO..Duration::ZERO };
            let partition = self.begin(&fault);
            // Its pipelines must fail over before it restarts.
            self.wait_until_exact();
            self.end(&fault, partition);
            self.wait_until_well(operator);
        }
        self.wait_until_exact();
        operator.verify_all();
        self.servers.lock().unwrap().end_excuses();
    }

    fn run(&self, seed: u64, duration: Duration) {
        self.wait_until("the cluster has formed", || {
            let status = self.access.rarog(&["status", "--wait", "--workers", &WORKERS.len().to_string()]);
            if status.code == 0 { Ok(()) } else { Err(status.output) }
        });
        let mut operator = Operator::deploy(&self.servers, &self.workload);
        let register = Register::create(&self.access.coordinators()[0]);
        self.workload.lock().unwrap().publish_quiet();
        let is_stopping = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = StopOnDrop(&is_stopping);
            scope.spawn(|| {
                while !is_stopping.load(Ordering::SeqCst) {
                    self.workload.lock().unwrap().publish();
                    sleep(TRAFFIC_INTERVAL);
                }
            });
            for place in COORDINATORS {
                let random = Random::scrambled(seed ^ place as u64);
                let register = &register;
                let is_stopping = &is_stopping;
                scope.spawn(move || register.run_client(place, &self.access, random, is_stopping));
            }
            self.settle(&mut operator, None);
            let random = &mut Random::scrambled(seed);
            let mut previous = EpisodeEnd::AwaitCleanStatus;
            let began = Instant::now();
            while began.elapsed() < duration {
                let episode = Episode::draw(random, &PIPELINES, previous);
                self.log(&format!("{episode:?}"));
                self.play(&episode, &mut operator);
                previous = episode.end;
                match episode.end {
                    EpisodeEnd::Continue => {}
                    EpisodeEnd::AwaitCleanStatus => self.settle(&mut operator, None),
                    EpisodeEnd::DestroyWorker(place) => self.settle(&mut operator, Some(place)),
                }
            }
        });
        self.workload.lock().unwrap().publish_quiet();
        self.settle(&mut operator, None);
        let [reads, writes] = register.check().unwrap_or_else(|error| panic!("{error}"));
        let sent = self.workload.lock().unwrap().sent();
        self.log(&format!("{sent:?}; {} commands, {reads} reads and {writes} writes confirmed", operator.confirmed));
        assert!(reads > 0 && writes > 1, "the clients have reached the cluster");
    }
}

#[needs(Mosquitto, Nats, Postgres)]
#[test]
fn random_faults_and_actions_keep_the_guarantees() {
    let seed = first_seed().unwrap_or(1);
    let seconds = setting("RAROG_CHAOS_SECONDS").unwrap_or(120);
    let mut directory = Scratch::new("chaos");
    let workload = Workload::start();
    let mut network = Network::default();
    for service in [Service::Mqtt, Service::Nats, Service::Postgres] {
        network.open(workload.port(service), 0);
    }
    let servers = Servers::start(&directory, network);
    let access = servers.access.clone();
    let chaos = Chaos { access, servers: servers.into(), workload: workload.into(), began: Instant::now() };
    println!("seed {seed}, from {:?}", std::time::SystemTime::now());
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| chaos.run(seed, Duration::from_secs(seconds)))) {
        println!("the schedule is above, and the logs are in {}", directory.display());
        println!("RAROG_FIRST_SEED={seed} RAROG_CHAOS_SECONDS={seconds} ./test chaos::random repeats it");
        directory.keep();
        resume_unwind(panic);
    }
}

#[test]
fn status_avoids_a_coordinator_that_can_only_receive() {
    let directory = Scratch::new("one-way");
    let mut servers = Servers::start(&directory, Network::default());
    let access = servers.access.clone();
    let await_status = |words: &[&str], is_expected: &dyn Fn(i32, &str) -> bool| {
        let began = Instant::now();
        loop {
            let status = access.rarog(words);
            if is_expected(status.code, &status.output) {
                return;
            }
            assert!(began.elapsed() < PATIENCE, "{}", status.output);
            sleep(POLL_INTERVAL);
        }
    };
    // A follower keeps hearing from its leader, so it looks healthy to a client.
    for place in COORDINATORS {
        await_status(&["status", "--wait", "--workers", &WORKERS.len().to_string()], &|code, _| code == 0);
        let kind = FaultKind::Isolate { direction: schedule::Direction::Outbound, total: false };
        let _partition = servers.begin(&Fault { kind, places: vec![place], during: Duration::ZERO..Duration::ZERO });
        let isolated = format!("coordinator {} ", servers.all[place].number());
        await_status(&["status"], &|code, output| {
            code == 1 && output.contains(&isolated) && !output.contains("reaches no quorum")
        });
    }
}
