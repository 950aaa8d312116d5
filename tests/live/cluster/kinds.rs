//! Every kind of stateful operator under a series of faults. The output must equal that of a fault-free run.
//!
//! `RAROG_KILLS` sets the number of faults, injected at 1,000 events per second. The default is one of each kind at a
//! lower rate.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::wait_until_well;
use crate::live::cluster::state_faults::StateFault;
use crate::live::cluster::upgrade::{SERVERS, start_release, upgrade_server};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::publisher::StopLoadOnDrop;
use rarog_testkit::random::{fault_choices, setting};
use rarog_testkit::{Observer, Process, Publisher, Scratch, Seen, program};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Events per second of event time.
const DENSITY: u64 = 1000;
/// Events per second.
const DEFAULT_RATE: f64 = 250.0;
/// A run's output is considered complete after this long without more.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// Named operator chains over `As` and `Bs`. Each has fewer outputs than inputs: a busy broker serves its clients in turn,
/// so more would queue up and delay checkpoints.
const KINDS: [(&str, &str); 7] = [
    (
        "windows",
        "As\n    .partition_by(k)\n    .window(1s)\n    .aggregate(k: k, n: count(), t: sum(v), e: window_end)",
    ),
    (
        "sliding",
        "As\n    .partition_by(k)\n    .window(2s, sliding: 500ms)\n    .aggregate(k: k, n: count(), t: sum(v), e: window_end)",
    ),
    (
        "sessions",
        "Bs\n    .partition_by(k)\n    .window(session: 60ms)\n    .aggregate(k: k, n: count(), t: sum(v), e: window_end)",
    ),
    ("running", "Bs\n    .partition_by(k)\n    .aggregate(k: k, n: count(), t: sum(v))"),
    ("distinct", "As\n    .distinct(w)\n    .emit(w: w)"),
    ("joined", "join(As as a, Bs as b)\n    .on(a.k == b.k)\n    .window(20ms)\n    .emit(a: a.v, b: b.v)"),
    (
        "sequences",
        "Bs as b -> all As where k == b.k as a -> Bs where k == b.k as c\n    .within(1s)\n    .partition_by(k)\n    \
         .emit(b: b.v, n: count(a), t: sum(a.v), c: c.v)",
    ),
];

/// The operators whose keys can be on disk.
const SPILLING_KINDS: [(&str, &str); 4] = [
    ("running", "Bs\n    .partition_by(k)\n    .aggregate(k: k, n: count(), t: sum(v))"),
    ("distinct", "As\n    .distinct(w)\n    .emit(w: w)"),
    ("remembered", "Bs\n    .partition_by(k)\n    .remember(t: sum(v, over: 5))\n    .emit(v: v, t: t)"),
    ("counted", "As\n    .partition_by(k)\n    .window(9)\n    .aggregate(k: k, t: sum(v))"),
];
const NO_BUDGET: &str = "--state-memory=0";

fn program(kind: &str, reads: &str, topic: &str) -> String {
    let source = |event: &str| {
        format!(
            "event {event}:\n    k: str\n    v: int\n    w: int\n    ts: timestamp\nstream {event}s = {event}\n    \
             .from(mqtt_1, topic: \"in\", timestamp: \"ts\")\n    .watermark(idle: 10h)\n"
        )
    };
    format!("{}{}stream Out = {reads}\n    .to(mqtt_1, topic: \"{topic}/{kind}\")\n", source("A"), source("B"))
}

/// Builds a group with one pipeline per kind, each with `settings`.
fn group(kinds: &[(&str, &str)], settings: Value) -> Value {
    let pipeline = |(kind, reads): &(&str, &str)| {
        let mut pipeline = settings.clone();
        pipeline["name"] = json!(kind);
        pipeline["source"] = json!(program(kind, reads, "out"));
        pipeline
    };
    json!({"name": "kinds", "pipelines": kinds.iter().map(pipeline).collect::<Vec<_>>()})
}

/// Event number `v`: one in ten is a `B`, and these come in bursts.
fn event(v: u64) -> String {
    let (kind, key) = if v % 10 == 3 { ("B", v / 10 % 7) } else { ("A", v % 7) };
    let ms = 1_700_000_000_000 + v * 1000 / DENSITY;
    format!(r#"{{"type":"{kind}","k":"k{key}","v":{v},"w":{},"ts":{ms}}}"#, v / 50)
}

/// Returns the distinct outputs per topic. Panics if a duplicate has a different id.
fn outputs(seen: &[Seen], of: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut outputs = BTreeMap::<String, BTreeSet<String>>::new();
    let mut ids = BTreeMap::new();
    for output in seen {
        let Some(kind) = output.topic.strip_prefix(of).and_then(|rest| rest.strip_prefix('/')) else { continue };
        let text = String::from_utf8_lossy(&output.payload).into_owned();
        let id = output.id.clone().expect("outputs have ids");
        let known = ids.entry((kind.to_owned(), text.clone())).or_insert_with(|| id.clone());
        assert_eq!(*known, id, "{kind}: {text} was repeated with a different id");
        outputs.entry(kind.to_owned()).or_default().insert(text);
    }
    outputs
}

/// Serializes these tests, because two such clusters would overload a small host.
static SERIAL: Mutex<()> = Mutex::new(());

/// A cluster and a fault-free reference process that run the same pipelines, and an observer of both.
struct Comparison<'k> {
    cluster: Cluster,
    observer: Observer,
    kinds: &'k [(&'k str, &'k str)],
    /// Killed on drop.
    _reference: Process,
    _turn: MutexGuard<'static, ()>,
}

impl<'k> Comparison<'k> {
    fn start(kinds: &'k [(&'k str, &'k str)], worker_options: &[&str]) -> Comparison<'k> {
        Comparison::start_with(kinds, worker_options, Cluster::start)
    }

    fn start_with(
        kinds: &'k [(&'k str, &'k str)],
        worker_options: &[&str],
        start_cluster: fn(&Layout) -> Cluster,
    ) -> Comparison<'k> {
        let turn = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
        let worker_options = worker_options.iter().map(ToString::to_string).collect();
        let cluster = start_cluster(&Layout { know_all: true, worker_options, ..Layout::raft(3, &[0, 1, 2]) });
        let leader = cluster.wait_for_leader(TIMEOUT);
        cluster.wait_for_workers(leader, 3, TIMEOUT);
        assert_eq!(cluster.register_connector(0, 1).status, 201);
        let group = group(kinds, json!({}));
        let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group);
        assert_eq!(response.status, 201, "{response}");
        let connector = format!("mqtt_1=mqtt://127.0.0.1:{}", cluster.broker.port());
        let text = |(kind, reads): &(&str, &str)| {
            program::write(cluster.directory(), kind, &program(kind, reads, "ref")).display().to_string()
        };
        let programs: Vec<String> = kinds.iter().map(text).collect();
        let arguments = ["run", "--connector", &connector].into_iter().chain(programs.iter().map(String::as_str));
        let reference = Process::rarog(cluster.directory(), "undisturbed", &arguments.collect::<Vec<_>>());
        wait_until("the undisturbed run is subscribed", TIMEOUT, || {
            (reference.stderr().matches("(in): connected").count() >= kinds.len()).then_some(())
        });
        let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "#", 1);
        for (kind, _) in kinds {
            cluster.wait_placed(0, kind, "", TIMEOUT);
        }
        Comparison { cluster, observer, kinds, _reference: reference, _turn: turn }
    }

    /// Injects faults under load and asserts that the output equals the reference.
    fn run_with_faults(mut self, rate: f64, disturb: impl FnOnce(&mut Cluster)) {
        let stop = AtomicBool::new(false);
        let uri = self.cluster.broker.uri();
        thread::scope(|scope| {
            let end = StopLoadOnDrop(&stop);
            let load = scope.spawn(|| {
                let mut publisher = Publisher::connect(&uri, "load");
                let published = AtomicU64::new(0);
                let events = (0..).take_while(|_| !stop.load(Ordering::Acquire));
                let count = |v: u64| published.store(v + 1, Ordering::Relaxed);
                publisher.publish_paced("in", 1, rate, events.inspect(|v| count(*v)).map(|v| event(v).into_bytes()));
                // One more event per key, late enough to flush every operator.
                let last = published.into_inner() + 10 * DENSITY;
                publisher.publish_paced("in", 1, rate, (last..last + 70).map(|v| event(v).into_bytes()));
                assert_eq!(publisher.finish(), 0, "no event is published twice");
            });
            wait_until("both runs put something out", TIMEOUT, || {
                let seen = self.observer.seen();
                ["out", "ref"].iter().all(|of| outputs(&seen, of).len() == self.kinds.len()).then_some(())
            });
            disturb(&mut self.cluster);
            drop(end);
            load.join().expect("it has published everything");
        });
        // A failover can outlast the quiet period, so wait for every output of the reference.
        let is_all_there = || {
            self.observer.settle(QUIET_PERIOD);
            let seen = self.observer.seen();
            let got = outputs(&seen, "out");
            let wanted = outputs(&seen, "ref");
            self.kinds.iter().all(|(kind, _)| wanted[*kind].is_subset(&got[*kind])).then_some(())
        };
        let began = Instant::now();
        while is_all_there().is_none() && began.elapsed() < TIMEOUT {}
        let seen = self.observer.seen();
        let got = outputs(&seen, "out");
        let wanted = outputs(&seen, "ref");
        for (kind, _) in self.kinds {
            let got = &got[*kind];
            let wanted = &wanted[*kind];
            let missing: Vec<&String> = wanted.difference(got).take(5).collect();
            let invented: Vec<&String> = got.difference(wanted).take(5).collect();
            println!("{kind}: {} outputs", wanted.len());
            assert!(
                missing.is_empty() && invented.is_empty(),
                "{kind}: missing {missing:?}, wrong {invented:?}\n{}",
                self.cluster.logs()
            );
        }
        wait_until_well(&self.cluster);
    }
}

#[needs(Mosquitto)]
#[test]
fn all_state_kinds_survive_faults() {
    survive_faults(&KINDS, &[]);
}

#[needs(Mosquitto)]
#[test]
fn spilled_state_survives_faults() {
    survive_faults(&SPILLING_KINDS, &[NO_BUDGET]);
}

fn survive_faults(kinds: &[(&str, &str)], worker_options: &[&str]) {
    let names: Vec<&str> = kinds.iter().map(|(kind, _)| *kind).collect();
    let rate = if setting("RAROG_KILLS").is_some() { DENSITY as f64 } else { DEFAULT_RATE };
    let choices = fault_choices(StateFault::ALL.len());
    Comparison::start(kinds, worker_options).run_with_faults(rate, |cluster| {
        for (choice, fault) in choices.into_iter().zip(StateFault::ALL.into_iter().cycle()) {
            // Vary the worker, and the offset from the last checkpoint.
            thread::sleep(Duration::from_millis(300 + choice as u64 * 137 % 1000));
            let at = (choice + choice / StateFault::ALL.len()) % cluster.workers.len();
            println!("{fault:?} at worker {}", at + 1);
            fault.inject(cluster, at, &names);
        }
    });
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs the last release: ./test --long upgrade"]
fn rolling_upgrade_keeps_all_state_kinds() {
    survive_upgrade(&KINDS, &[]);
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs the last release: ./test --long upgrade"]
fn rolling_upgrade_keeps_spilled_state() {
    survive_upgrade(&SPILLING_KINDS, &[NO_BUDGET]);
}

fn survive_upgrade(kinds: &[(&str, &str)], worker_options: &[&str]) {
    // The earlier release is built without optimization.
    Comparison::start_with(kinds, worker_options, start_release).run_with_faults(DEFAULT_RATE / 4.0, |cluster| {
        for index in 0..SERVERS {
            upgrade_server(cluster, index);
            for (kind, _) in kinds {
                cluster.wait_placed(0, kind, "", TIMEOUT);
            }
        }
    });
}

#[needs(Mosquitto)]
#[test]
fn all_state_kinds_survive_replica_rescale() {
    let kinds = KINDS;
    Comparison::start(&kinds, &[NO_BUDGET]).run_with_faults(DEFAULT_RATE / 4.0, |cluster| {
        // Each kill hits a different worker at a different point.
        for (replicas, killed) in [(2, Some(0)), (3, None), (2, Some(1)), (1, Some(2))] {
            let group = group(&kinds, json!({"replicas": replicas, "partition_key": "k"}));
            let coordinator = cluster.coordinator(0);
            thread::scope(|scope| {
                let change = scope.spawn(|| coordinator.put("/api/v1/cluster/pipeline-groups/kinds", &group));
                if let Some(at) = killed {
                    thread::sleep(Duration::from_millis(300 + 700 * at as u64));
                    cluster.workers[at].kill();
                    cluster.workers[at].launch();
                }
                let response = change.join().expect("it is asked").expect("it answers");
                assert_eq!(response.status, 200, "{response}");
            });
            wait_until(&format!("{replicas} workers of each run"), TIMEOUT, || {
                let topology = cluster.coordinator(0).get("/api/v1/cluster/topology").ok()?.json();
                let entries = topology["groups"][0]["pipelines"].as_array()?;
                let are_running = entries.iter().all(|entry| entry["status"] == "running");
                (are_running && entries.len() == replicas * kinds.len()).then_some(())
            });
        }
    });
}

#[needs(Mosquitto)]
#[test]
fn all_state_kinds_survive_worker_and_thread_rescale() {
    survive_rescale(&KINDS, &[NO_BUDGET]);
}

#[needs(Mosquitto)]
#[test]
fn spilled_state_in_an_object_store_survives_rescale() {
    let folder = Scratch::new("spilled");
    survive_rescale(&SPILLING_KINDS, &[NO_BUDGET, &format!("--checkpoint-store=file://{}", folder.display())]);
}

fn survive_rescale(kinds: &[(&str, &str)], worker_options: &[&str]) {
    let names: Vec<&str> = kinds.iter().map(|(kind, _)| *kind).collect();
    Comparison::start(kinds, worker_options).run_with_faults(DEFAULT_RATE / 2.0, |cluster| {
        for (at, (workers, threads)) in [(3, 1), (2, 2)].into_iter().enumerate() {
            let group = group(kinds, json!({"workers": workers, "threads": threads}));
            let response =
                cluster.coordinator(0).put("/api/v1/cluster/pipeline-groups/kinds", &group).expect("it answers");
            assert_eq!(response.status, 200, "{response}");
            // An interrupted rescale from one worker can change the ids of repeated outputs.
            wait_until("every pipeline has several workers", TIMEOUT, || {
                let group = cluster.coordinator(0).get("/api/v1/cluster/pipeline-groups/kinds").ok()?.json();
                let has_several = |placement: &Value| placement["spread"]["workers"].get(1).is_some();
                group["placements"].as_array()?.iter().all(has_several).then_some(())
            });
            StateFault::Death.inject(cluster, at, &names);
        }
    });
}
