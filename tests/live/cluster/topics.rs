//! Topic filters are edited, and move between sessions.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, try_rarog, wait_until_well};
use parking_lot::Mutex;
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::{Observer, Process, Publisher, Scratch, Seen};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use std::{fs, thread};

const BOTH: &str = "in/a/0 in/b/0";
const COPY: &str = "stream Out = E.emit(n).to(b, topic: \"out\")";
/// Needs checkpoints, but no order.
const WINDOW: &str = "stream Out = E.emit(n).to(b, topic: \"out\")\nstream W = E.window(1s).aggregate(c: count())";
/// Each message yields its own number only if all arrive once and in order.
const ORDERED: &str =
    "stream Out = E.remember(p: prev(n)).emit(n: if p == null or p == n - 1 then n else 0).to(b, topic: \"out\")";
const TWO_WORKERS: &str = "workers = 2";

/// Publishes numbered messages to the topics of [`BOTH`] in turn.
struct Numbers {
    publisher: Publisher,
    count: u64,
    is_timed: bool,
}

impl Numbers {
    fn publish(&mut self, count: u64) {
        for n in self.count..self.count + count {
            let mut payload = json!({"event_type": "E", "n": n});
            if self.is_timed {
                payload["ts"] = (1_700_000_000_000 + n).into();
            }
            self.publisher.publish(["in/a/0", "in/b/0"][n as usize % 2], 1, payload.to_string());
        }
        self.count += count;
        self.publisher.finish();
    }

    fn during(&mut self, work: impl FnOnce()) {
        thread::scope(|scope| {
            let (_running, stopped) = channel::<()>();
            scope.spawn(move || {
                while stopped.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout) {
                    self.publish(2);
                }
            });
            work();
        });
    }
}

struct TopicFixture {
    cluster: Cluster,
    observer: Observer,
    /// The broker port used in programs.
    port: u16,
}

impl TopicFixture {
    fn start(workers: usize, broker_line: &str) -> (TopicFixture, Numbers) {
        let broker_lines = ["log_type subscribe", "log_type unsubscribe", broker_line].map(String::from).into();
        let cluster =
            Cluster::start(&Layout { broker_lines, ..Layout::raft(1, &vec![0; workers]).long_ping_deadline() });
        cluster.wait_for_workers(0, workers as u64, TIMEOUT);
        let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
        let publisher = Publisher::direct(&cluster.broker.uri(), "load");
        (
            TopicFixture { port: cluster.broker.port(), cluster, observer },
            Numbers { publisher, count: 0, is_timed: true },
        )
    }

    /// Writes the program, and returns its folder.
    fn write(&self, filters: &str, streams: &str) -> String {
        let mut program = format!("connector b = mqtt(host: \"127.0.0.1\", port: {})\n", self.port);
        for (index, filter) in filters.split(' ').enumerate() {
            program += &format!("stream In{index} = E.from(b, topic: \"{filter}\").watermark(idle: 10h)\n");
        }
        let folder = self.cluster.directory().join("p");
        fs::create_dir_all(&folder).expect("it is writable");
        fs::write(folder.join("p.vpl"), program + streams).expect("it is writable");
        folder.display().to_string()
    }

    /// Applies the program and returns the warnings.
    fn apply(&self, filters: &str, streams: &str, settings: &str) -> String {
        let folder = self.write(filters, streams);
        fs::write(format!("{folder}/group.toml"), format!("[pipelines.p]\n{settings}")).expect("it is writable");
        let (code, stdout, stderr) = try_rarog(&self.cluster, &["apply", &folder, "--no-keep-state", "--wait"]);
        assert_eq!(code, 0, "{stdout}{stderr}\n{}", self.cluster.logs());
        stderr
    }

    fn rarog(&self, command: &str) {
        rarog(&self.cluster, &command.split(' ').chain(["p", "--wait"]).collect::<Vec<_>>());
    }

    /// Returns the filters of each session, according to the broker's log.
    fn sessions(&self) -> Vec<String> {
        let log = self.cluster.broker.log();
        let mut sessions: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for line in log.lines().filter(|line| line.contains("rarog-")) {
            match line.split(' ').collect::<Vec<_>>()[1..] {
                [client, "1", filter] => _ = sessions.entry(client).or_default().insert(filter),
                [client, filter] => _ = sessions.entry(client).or_default().remove(filter),
                [.., "as", client, _, "c1,", _] => _ = sessions.remove(client),
                _ => {}
            }
        }
        let mut sessions: Vec<String> = sessions.into_values().map(|of| Vec::from_iter(of).join(" ")).collect();
        sessions.sort();
        sessions
    }

    #[track_caller]
    fn wait_for_sessions(&self, wanted: &[&str]) {
        let describe = || format!("{:?} instead of {wanted:?}\n{}", self.sessions(), self.cluster.logs());
        wait_until_with(TIMEOUT, || (self.sessions() == wanted).then_some(()), describe);
    }

    /// Publishes a few more messages and asserts that each number was output exactly once.
    #[track_caller]
    fn assert_exact(&self, numbers: &mut Numbers) {
        numbers.publish(20);
        let count = numbers.count;
        let tally = |seen: &[Seen]| {
            let mut tally: BTreeMap<u64, usize> = (0..count).map(|n| (n, 0)).collect();
            for n in seen.iter().filter_map(|of| of.json()["n"].as_u64()) {
                *tally.entry(n).or_default() += 1;
            }
            tally.retain(|_, times| *times != 1);
            tally
        };
        self.observer.wait_until(TIMEOUT, |seen| seen.len() as u64 >= count);
        let wrong = tally(&self.observer.seen());
        let logs = self.cluster.logs();
        assert!(wrong.is_empty() && !logs.contains("has lost the session"), "of {count}: {wrong:?}\n{logs}");
    }
}

#[needs(Mosquitto)]
#[test]
fn two_workers_keep_the_order_of_untimed_topics() {
    let (fixture, mut numbers) = TopicFixture::start(2, "");
    numbers.is_timed = false;
    let warnings = fixture.apply(BOTH, ORDERED, TWO_WORKERS);
    fixture.rarog("pause");
    numbers.publish(200);
    fixture.rarog("resume");
    fixture.assert_exact(&mut numbers);
    let program = fixture.write(BOTH, ORDERED) + "/p.vpl";
    let stderr_of = |words: &[&str]| try_rarog(&fixture.cluster, words).2;
    for stderr_of in
        [warnings, stderr_of(&["deploy", &program, "--replace"]), stderr_of(&["rescale", "p", "--workers", "3"])]
    {
        assert!(
            stderr_of.contains("\"in/b/0\" of b stay in one unit") && stderr_of.contains("out_of_order"),
            "{stderr_of}"
        );
    }
    assert!(!stderr_of(&["rescale", "p", "--workers", "1"]).contains("one unit"));
}

#[needs(Mosquitto)]
#[test]
fn edits_while_paused_are_exact() {
    for (workers, last) in [(1, &["in/a/+ in/b/0 new"][..]), (2, &["in/a/+", "in/b/0", "new"])] {
        let (mut fixture, mut numbers) = TopicFixture::start(workers, "");
        let settings = format!("workers = {workers}");
        fixture.apply(BOTH, WINDOW, &settings);
        fixture.rarog("pause");
        numbers.publish(100);
        for filters in ["in/a/#", "in/a/{d} in/b/0 new", "in/#"] {
            fixture.apply(filters, WINDOW, &settings);
        }
        fixture.cluster.workers[0].kill();
        fixture.cluster.workers[0].launch();
        fixture.rarog("rollback");
        fixture.rarog("resume");
        fixture.assert_exact(&mut numbers);
        fixture.wait_for_sessions(last);
        wait_until_well(&fixture.cluster);
    }
}

#[needs(Mosquitto)]
#[test]
fn edits_under_traffic_are_exact() {
    for (workers, last) in [(1, &[BOTH][..]), (2, &["in/a/0", "in/b/0"])] {
        let (fixture, mut numbers) = TopicFixture::start(workers, "");
        numbers.publisher.publish_retained("in/a/0", r#"{"event_type":"E","n":0}"#);
        numbers.publisher.finish();
        numbers.count = 1;
        let settings = format!("workers = {workers}");
        fixture.apply(BOTH, COPY, &settings);
        numbers.during(|| {
            for filters in ["in/a/+ in/b/#", "in/{d}/0", BOTH, "in/#"] {
                fixture.apply(filters, COPY, &settings);
            }
            fixture.rarog("rollback");
        });
        fixture.assert_exact(&mut numbers);
        fixture.wait_for_sessions(last);
    }
}

#[needs(Mosquitto)]
#[test]
fn merged_sessions_keep_backlogs() {
    for (filters, state) in [(BOTH, "memory"), ("in/+/0", "checkpointed")] {
        let (fixture, mut numbers) = TopicFixture::start(2, "");
        let settings = format!("{TWO_WORKERS}\nstate = \"{state}\"");
        let door = format!(
            "\nconnector door = http(port: {})\nstream Other = O.from(door)",
            rarog_testkit::ports::free_port()
        );
        fixture.apply(BOTH, WINDOW, &settings);
        fixture.wait_for_sessions(&["in/a/0", "in/b/0"]);
        fixture.rarog("pause");
        numbers.publish(200);
        // Counts all messages, so the state must survive the handover.
        let counting =
            "stream Out = E.aggregate(c: count(), l: last(n)).where(l == c - 1).emit(n: l).to(b, topic: \"out\")";
        fixture.apply(filters, &(counting.to_owned() + &door), &settings);
        fixture.rarog("resume");
        fixture.assert_exact(&mut numbers);
        fixture.wait_for_sessions(&[filters]);
        assert!(!fixture.cluster.logs().contains("cannot store a checkpoint"), "{}", fixture.cluster.logs());
    }
}

#[needs(Mosquitto)]
#[test]
fn crash_during_handover_repeats_nothing() {
    let (mut fixture, mut numbers) = TopicFixture::start(2, "");
    let once = "stream Out = E.emit(n).to(b, topic: \"out\", delivery: \"exactly_once\")";
    fixture.apply(BOTH, once, TWO_WORKERS);
    numbers.during(|| {
        rarog(&fixture.cluster, &["pause", "p", "--wait"]);
        fixture.apply("in/+/0", once, TWO_WORKERS);
        let url = format!("http://127.0.0.1:{}", fixture.cluster.coordinators[0].port);
        let _resume = Process::rarog(fixture.cluster.directory(), "resume", &["resume", "p", "--coordinator", &url]);
        let has_begun = || fixture.cluster.broker.log().contains(" in/+/0").then_some(());
        wait_until_with(TIMEOUT, has_begun, || fixture.cluster.logs());
        for worker in &mut fixture.cluster.workers {
            worker.kill();
        }
        for worker in &mut fixture.cluster.workers {
            worker.launch();
        }
        let is_joined = || fixture.sessions().iter().filter(|of| of.starts_with("in/")).eq(["in/+/0"]).then_some(());
        wait_until_with(TIMEOUT, is_joined, || format!("{:?}\n{}", fixture.sessions(), fixture.cluster.logs()));
    });
    fixture.assert_exact(&mut numbers);
    wait_until_well(&fixture.cluster);
}

#[needs(Mosquitto)]
#[test]
fn denied_markers_lose_nothing() {
    let directory = Scratch::new("topics");
    let acl = directory.join("acl");
    fs::write(&acl, "topic in/#\ntopic out\ntopic windows\n").expect("it is writable");
    let (fixture, mut numbers) =
        TopicFixture::start(2, &format!("acl_file {}\nmax_queued_messages 100000", acl.display()));
    fixture.apply(BOTH, COPY, TWO_WORKERS);
    numbers.during(|| _ = fixture.apply("in/+/0", COPY, TWO_WORKERS));
    fixture.assert_exact(&mut numbers);
    // Windows also fire while a session is being split.
    let windows = Observer::subscribe(&fixture.cluster.broker.uri(), "windows", "windows", 1);
    let counts = "stream W = E.window(5ms).aggregate(c: count()).to(b, topic: \"windows\")";
    fixture.apply(BOTH, &format!("{COPY}\n{counts}"), TWO_WORKERS);
    fixture.assert_exact(&mut numbers);
    windows.wait_for(2, TIMEOUT);
    assert!(fixture.cluster.logs().contains("topics cannot move between sessions"), "{}", fixture.cluster.logs());
}

/// Forwards a client's packets to the broker, and publishes between any two changes of its subscriptions.
fn relay(mut client: TcpStream, port: u16, numbers: &Mutex<Numbers>) -> io::Result<()> {
    const SUBSCRIBE: u8 = 0x82;
    const UNSUBSCRIBE: u8 = 0xA2;
    let mut broker = TcpStream::connect(("127.0.0.1", port))?;
    broker.set_nodelay(true)?;
    let mut answers = broker.try_clone()?;
    let mut receiver = client.try_clone()?;
    thread::spawn(move || io::copy(&mut answers, &mut receiver).and_then(|_| receiver.shutdown(Shutdown::Both)));
    let mut is_changing = false;
    loop {
        let mut packet = vec![0; 2];
        client.read_exact(&mut packet)?;
        assert!(packet[1] < 0x80, "the length takes one byte");
        packet.resize(2 + usize::from(packet[1]), 0);
        client.read_exact(&mut packet[2..])?;
        if matches!(packet[0], SUBSCRIBE | UNSUBSCRIBE) && std::mem::replace(&mut is_changing, true) {
            numbers.lock().publish(4);
        }
        broker.write_all(&packet)?;
    }
}

#[needs(Mosquitto)]
#[test]
fn runs_and_standalone_workers_remove_edited_filters() {
    let (mut fixture, numbers) = TopicFixture::start(1, "");
    let numbers = Arc::new(Mutex::new(numbers));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let broker = std::mem::replace(&mut fixture.port, listener.local_addr().expect("it is bound").port());
    let of_relay = numbers.clone();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let numbers = of_relay.clone();
            thread::spawn(move || relay(client, broker, &numbers));
        }
    });
    for filters in [BOTH, "in/+/0", "in/a/+ in/b/0"] {
        let program = fixture.write(filters, COPY) + "/p.vpl";
        let mut run = Process::rarog(fixture.cluster.directory(), "run", &["run", &program]);
        run.wait_for_stderr("(in): connected", TIMEOUT);
        fixture.assert_exact(&mut numbers.lock());
        assert_eq!(fixture.sessions(), [filters]);
        run.signal("TERM");
        assert!(run.wait(TIMEOUT).success(), "{}", run.stderr());
    }
    fixture.port = broker;
    let server = format!("http://127.0.0.1:{}", fixture.cluster.workers[0].port);
    for filters in ["in/#", "in/+/0"] {
        rarog(&fixture.cluster, &["apply", &fixture.write(filters, COPY), "--server", &server]);
        fixture.wait_for_sessions(&[filters, "in/a/+ in/b/0"]);
    }
}

#[needs(Mosquitto)]
#[test]
#[ignore = "needs a build of 0.3.0: ./test --long upgrade-older"]
fn upgrade_merges_split_sessions() {
    let release = PathBuf::from(std::env::var_os("RAROG_RELEASE").expect("RAROG_RELEASE names the binary"));
    for state in ["checkpointed", "memory"] {
        let (mut fixture, mut numbers) = TopicFixture::start(2, "");
        let cluster = &mut fixture.cluster;
        for member in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
            member.kill();
            member.wipe();
            member.program = Some(release.clone());
        }
        for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
            member.launch();
        }
        cluster.wait_for_workers(0, 2, TIMEOUT);
        fixture.apply(BOTH, ORDERED, &format!("{TWO_WORKERS}\nstate = \"{state}\""));
        fixture.wait_for_sessions(&["in/a/0", "in/b/0"]);
        numbers.publish(1);
        fixture.observer.wait_for(1, TIMEOUT);
        let cluster = &mut fixture.cluster;
        for member in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
            member.stop();
            member.program = None;
        }
        numbers.publish(100);
        for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
            member.launch();
        }
        fixture.wait_for_sessions(&[BOTH]);
        fixture.assert_exact(&mut numbers);
    }
}
