//! Runs the steps of a case on a dedicated cluster.
//!
//! Two rules avoid the exceptions in docs/reference/determinism.md. While the pipeline can read, a record is published
//! only after those of other units have been read. And event time never falls behind the wall clock: if a step takes
//! longer than planned, all later records get later times.

use super::case::Case;
use super::case::input::{Record, RecordKind};
use super::case::program::Environment;
use super::case::schedule::{Layout, Shutdown, Step};
use super::outcome::{MIDNIGHT_MS, Outcome};
use super::topics::{SharedServers, Topics};
use crate::live::cluster::commands::rarog;
use crate::live::directory::json_lines;
use rarog_testkit::cluster::{self, Cluster, wait_until};
use rarog_testkit::{Observer, Process, Seen};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{fs, thread};

const TIMEOUT: Duration = Duration::from_secs(90);
/// The longest real wait for one step. It exceeds the default `idle`.
const MAX_WAIT_MS: i64 = 12_000;
/// How far event time may lag behind the wall clock. It is below the `idle` of tables.
const MAX_LAG_MS: i64 = 500;
/// Five stages have fired this long after the last record.
const FLUSH_MS: i64 = 90_000;

struct Run<'c> {
    case: &'c Case,
    topics: Topics<'c>,
    observer: Observer,
    recorder: Option<Process>,
    cluster: Cluster,
    /// `None` before the first start.
    layout: Option<Layout>,
    shutdown: Option<Shutdown>,
    is_cut: bool,
    is_recorded: bool,
    /// The time of the case, and the instant at which it was due.
    time: i64,
    due: Instant,
    /// Offset added to the case's times, in ms.
    origin: i64,
    /// The published records that the pipeline may not have read yet.
    unread: Vec<Record>,
    input: String,
}

/// Runs a case. On failure, panics and keeps the cluster's directory.
pub fn check(case: &Case, servers: &SharedServers) {
    let workers = case.layouts().map(|layout| layout.workers).max().unwrap();
    let layout = cluster::Layout::independent(1, &vec![0; workers]).long_ping_deadline();
    let cluster = Cluster::start(&layout);
    println!("seed {} runs in {}", case.seed, cluster.directory().display());
    let mut run = Run {
        case,
        topics: Topics::create(case, servers, &cluster.broker),
        observer: Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1),
        recorder: None,
        cluster,
        layout: None,
        shutdown: None,
        is_cut: false,
        is_recorded: false,
        time: 0,
        due: Instant::now(),
        origin: MIDNIGHT_MS,
        unread: Vec::new(),
        input: String::new(),
    };
    fs::write(run.path("p.vpl"), run.program()).unwrap();
    let mut journal = String::new();
    for step in case.steps() {
        journal += &format!("{step:?}\n");
        fs::write(run.path("steps.txt"), &journal).unwrap();
        run.apply(step);
    }
    let end = run.flush();
    run.compare(end);
}

impl Run<'_> {
    fn path(&self, name: &str) -> String {
        self.cluster.directory().join(name).display().to_string()
    }

    /// Exactly-once outputs force checkpoints. Without them, a crash makes the pipeline read more input again.
    fn is_exactly_once(&self) -> bool {
        self.case.seed.is_multiple_of(2)
    }

    fn can_read(&self) -> bool {
        self.layout.is_some() && self.shutdown.is_none() && !self.is_cut
    }

    fn program(&self) -> String {
        let delivery = if self.is_exactly_once() { r#", delivery: "exactly_once""# } else { "" };
        let sink = format!(r#" .to(results, topic: "out"{delivery})"#);
        let mut program = self.case.program(&Environment {
            connector: &|index| self.topics.connector(index),
            topic: &|topic| self.topics.filter(topic),
            sink: &sink,
            echoes_input: false,
        });
        for (index, topic) in self.case.topics.iter().enumerate() {
            let ids = if topic.is_table { "Rows.changes().emit(id: after.id)" } else { &format!("In{index}.emit(id)") };
            program += &format!("stream Seen{index} = {ids}.to(echoes, topic: \"out\")\n");
        }
        let broker = format!(r#"mqtt(host: "127.0.0.1", port: {})"#, self.cluster.broker.port());
        format!("connector results = {broker}\nconnector echoes = {broker}\n{program}")
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Advance(time) => self.advance(time),
            Step::Publish(records) => {
                for record in records {
                    self.publish(record);
                }
            }
            Step::Start(layout) => self.start(layout),
            Step::Shutdown(shutdown) => self.shut_down(shutdown),
            Step::Network(fault) => {
                let relay = self.topics.relay.as_ref().unwrap();
                self.is_cut = fault.is_some();
                if self.is_cut { relay.cut() } else { relay.heal() }
            }
            Step::Record => self.is_recorded = true,
        }
    }

    fn advance(&mut self, time: i64) {
        if self.can_read() {
            let has_read = !self.unread.is_empty();
            self.wait_until_read();
            if has_read && self.is_recorded && self.recorder.is_none() {
                self.start_recording();
            }
        }
        self.due += Duration::from_millis((time - self.time).min(MAX_WAIT_MS) as u64);
        self.time = time;
        if self.layout.is_none() || self.shutdown.is_some() {
            self.due = self.due.min(Instant::now());
        }
        thread::sleep(self.due.saturating_duration_since(Instant::now()));
        self.make_up_for_lag();
    }

    fn make_up_for_lag(&mut self) {
        let lag = self.due.elapsed().as_millis() as i64;
        if lag > MAX_LAG_MS {
            self.origin += lag;
            self.due = Instant::now();
        }
    }

    fn publish(&mut self, record: Record) {
        let is_elsewhere = |other: &Record| (other.topic, other.partition) != (record.topic, record.partition);
        if self.can_read() && self.unread.iter().any(is_elsewhere) {
            self.wait_until_read();
        }
        let client = self.topics.lock_client(record.topic);
        self.make_up_for_lag();
        let payload = record.payload(Some(self.origin));
        self.topics.publish(client, &record, &payload);
        self.input += &(payload + "\n");
        if record.kind == RecordKind::Valid {
            self.unread.push(record);
        }
    }

    fn wait_until_read(&mut self) {
        let mut unread: BTreeSet<u64> = self.unread.drain(..).map(|record| record.id as u64).collect();
        let mut checked = 0;
        self.observer.wait_until(TIMEOUT, |seen| {
            for output in seen[checked..].iter().map(Seen::json) {
                if output["event_type"].as_str().unwrap().starts_with("Seen") {
                    unread.retain(|id| output["id"] != *id);
                }
            }
            checked = seen.len();
            unread.is_empty()
        });
        assert!(unread.is_empty(), "the records {unread:?} are not read");
    }

    fn start(&mut self, layout: Layout) {
        let workers = format!("--workers={}", layout.workers);
        let threads = format!("--threads={}", layout.threads);
        for worker in self.cluster.workers.iter_mut().filter(|worker| !worker.is_up()) {
            worker.launch();
        }
        self.cluster.wait_for_sockets(0, self.cluster.workers.len() as u64, TIMEOUT);
        self.cluster.wait_for_workers(0, self.cluster.workers.len() as u64, TIMEOUT);
        if self.shutdown.take() == Some(Shutdown::Pause) {
            rarog(&self.cluster, &["resume", "p"]);
        }
        if self.layout.is_none() {
            rarog(&self.cluster, &["deploy", &self.path("p.vpl"), &workers, &threads, "--wait"]);
            self.layout = Some(layout);
            self.wait_until_loaded();
        } else if self.layout != Some(layout) && !self.is_cut {
            rarog(&self.cluster, &["rescale", "p", &workers, &threads, "--wait"]);
            self.layout = Some(layout);
        }
    }

    /// The initial load of a table is not merged with events, and is repeated until a checkpoint has it.
    fn wait_until_loaded(&self) {
        if self.case.topics.iter().any(|topic| topic.is_table) {
            wait_until("the table is loaded", TIMEOUT, || {
                let response = self.cluster.coordinator(0).get("/api/v1/groups/p/tables/Rows").ok()?;
                (response.json()["loading"] == false).then_some(())
            });
            rarog(&self.cluster, &["checkpoint", "p", "-o", &self.path("loaded.checkpoint")]);
        }
    }

    fn shut_down(&mut self, shutdown: Shutdown) {
        self.replay_recording();
        self.shutdown = Some(shutdown);
        if shutdown == Shutdown::Pause {
            rarog(&self.cluster, &["pause", "p", "--wait"]);
            return;
        }
        for worker in &mut self.cluster.workers {
            if shutdown == Shutdown::Crash {
                worker.kill();
            } else {
                worker.stop();
            }
        }
        self.cluster.wait_for_sockets(0, 0, TIMEOUT);
    }

    fn start_recording(&mut self) {
        self.cluster.wait_placed(0, "p", "", TIMEOUT);
        let url = format!("http://127.0.0.1:{}", self.cluster.coordinators[0].port);
        let arguments = ["record", "p", "-o", &self.path("recording"), "--coordinator", &url];
        let mut recorder = Process::rarog(self.cluster.directory(), "record", &arguments);
        recorder.wait_for_stderr("recording", TIMEOUT);
        self.recorder = Some(recorder);
    }

    fn replay_recording(&mut self) {
        let Some(mut recorder) = self.recorder.take() else { return };
        recorder.signal("INT");
        if !recorder.wait(TIMEOUT).success() {
            return assert!(recorder.stderr().contains("received no records"), "{}", recorder.stderr());
        }
        self.run_locally(&["test", &self.path("recording")]);
        fs::remove_dir_all(self.path("recording")).unwrap();
    }

    fn run_locally(&self, arguments: &[&str]) -> String {
        let mut process = Process::rarog(self.cluster.directory(), arguments[0], arguments);
        assert!(process.wait(TIMEOUT).success(), "{}{}", process.stdout(), process.stderr());
        process.stdout()
    }

    /// Publishes a much later record in each unit. Returns the time before which all results are then due.
    fn flush(&mut self) -> i64 {
        self.advance(self.time);
        let end = self.time + FLUSH_MS;
        let mut id = self.case.records.iter().map(|record| record.id).max().unwrap_or(0);
        for (topic, of) in self.case.topics.iter().enumerate() {
            for partition in 0..of.partitions {
                id += 1;
                let time = end + FLUSH_MS + id as i64;
                self.publish(Record { partition, id, ..Record::new(topic, time, 0, 1) });
            }
        }
        self.wait_until_read();
        self.origin + end
    }

    fn compare(&mut self, end: i64) {
        let input = self.path("input.jsonl");
        let dead = self.path("dead.jsonl");
        fs::write(&input, &self.input).unwrap();
        let printed = self.run_locally(&["run", &self.path("p.vpl"), "--input", &input, "--dead-letters", &dead]);
        let dead_letters = json_lines(&fs::read_to_string(dead).unwrap_or_default());
        let expected = Outcome::new(json_lines(&printed), &dead_letters, end);
        let results = |seen: &[Seen]| seen.iter().map(Seen::json).collect();
        self.observer.wait_until(TIMEOUT, |seen| {
            expected.missing_from(&Outcome::new(results(seen), &dead_letters, end)).is_empty()
        });
        self.shut_down(Shutdown::Pause);
        let shown: Value = rarog(&self.cluster, &["dlq", "show", "p", "--json", "--limit=1000"]).parse().unwrap();
        let actual = Outcome::new(results(&self.observer.seen()), shown["entries"].as_array().unwrap(), end);
        let missing = expected.missing_from(&actual);
        let surplus =
            if self.is_exactly_once() { actual.missing_from(&expected) } else { actual.absent_from(&expected) };
        assert!(
            missing.is_empty() && surplus.is_empty(),
            "missing:\n{}\nsurplus:\n{}",
            missing.join("\n"),
            surplus.join("\n")
        );
    }
}
