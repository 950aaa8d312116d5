//! `rarog run` under faults: a sink's broker that is down or rejects outputs, and a suspended process.

use rarog_testkit::judge::{verify_outputs, wait_for_distinct};
use rarog_testkit::process::{WITH_UI, signal};
use rarog_testkit::{Broker, Observer, Process, Publisher, Scratch, Settings, program};
use std::path::Path;
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);
const CONNECTED: &str = "(in): connected";

fn unlimited_broker() -> Broker {
    Broker::with(&Settings { max_inflight: 0, ..Settings::default() })
}

fn start(directory: &Path, name: &str, path: &Path, options: &[&str]) -> Process {
    let path = path.to_str().expect("temporary paths are text");
    let mut process = Process::rarog(directory, name, &[&["run", path], options].concat());
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    process
}

fn publish(broker: &Broker, topic: &str, numbers: std::ops::Range<u64>) {
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in numbers {
        publisher.publish(topic, 1, program::reading(seq));
    }
    publisher.finish();
}

fn stop(mut process: Process) -> String {
    process.signal("TERM");
    let status = process.wait(TIMEOUT);
    assert_eq!(status.code(), Some(0), "{}", process.stderr());
    process.stderr()
}

/// Resident memory of a process, MiB.
fn resident(process: &Process) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.pid())).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or(0) / 1024
}

/// The standard filter program, reading from one broker and writing to another.
fn two_broker_program(one: &Broker, other: &Broker) -> String {
    format!(
        "connector other = mqtt(host: \"127.0.0.1\", port: {})\n{}",
        other.port(),
        program::seed("one", one.port(), "in", "out").replace(".to(one,", ".to(other,")
    )
}

#[needs(Mosquitto)]
#[test]
fn sink_outage_applies_backpressure() {
    const COUNT: u64 = 100_000;
    let one = unlimited_broker();
    let mut other = unlimited_broker();
    let path = program::write(one.directory(), "between", &two_broker_program(&one, &other));
    let observer = Observer::subscribe(&other.uri(), "judge", "out", 1);
    let mut process = start(one.directory(), "run", &path, &[WITH_UI]);
    publish(&one, "in", 0..1000);
    wait_for_distinct(&observer, program::hot(1000), TIMEOUT);
    let before = resident(&process);
    other.stop();
    process.wait_for_stderr("(out): not connected", TIMEOUT);
    publish(&one, "in", 1000..COUNT);
    process.wait_for_status(1, "is degraded: other", TIMEOUT);
    let meanwhile = resident(&process);
    other.launch();
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    process.wait_until_well(TIMEOUT);
    observer.settle(Duration::from_millis(300));
    let verdict = verify_outputs(&observer.seen(), COUNT);
    println!(
        "the sink's broker was away for {COUNT} readings: {verdict:?}, {before} MiB before, {meanwhile} MiB meanwhile"
    );
    assert!(meanwhile < before + 150, "{meanwhile} MiB");
    stop(process);
}

#[needs(Mosquitto)]
#[test]
fn stop_does_not_wait_for_unreachable_broker() {
    let one = unlimited_broker();
    let mut other = unlimited_broker();
    let path = program::write(one.directory(), "between", &two_broker_program(&one, &other));
    let observer = Observer::subscribe(&other.uri(), "judge", "out", 1);
    let mut process = start(one.directory(), "run", &path, &[WITH_UI]);
    other.stop();
    process.wait_for_status(1, "is degraded: other", TIMEOUT);
    publish(&one, "in", 0..1000);
    let began = Instant::now();
    let stderr = stop(process);
    println!("stopped in {:.1?} while the sink's broker was away", began.elapsed());
    assert!(began.elapsed() < Duration::from_secs(20), "{stderr}");
    // Inputs with undelivered outputs were not acknowledged, so the next run receives them.
    other.launch();
    let mut process = start(one.directory(), "again", &path, &[WITH_UI]);
    wait_for_distinct(&observer, program::hot(1000), TIMEOUT);
    verify_outputs(&observer.seen(), 1000);
    process.wait_until_well(TIMEOUT);
    stop(process);
}

#[needs(Mosquitto)]
#[test]
fn rejected_outputs_become_dead_letters() {
    // Without a limit on queued messages, mosquitto also closes the connection, up to 2.0.21.
    check_rejected_outputs("max_queued_messages 100000");
    check_rejected_outputs("max_queued_messages 0");
}

fn check_rejected_outputs(setting: &str) {
    let rules = Scratch::new("faults");
    std::fs::write(rules.join("acl"), "topic readwrite in\ntopic read out\n").expect("it is writable");
    let acl = format!("acl_file {}", rules.join("acl").display());
    let broker = Broker::with(&Settings { lines: vec![acl, setting.into()], ..Settings::default() });
    let path = program::write(broker.directory(), "seed", &program::seed("m", broker.port(), "in", "out"));
    let dead = broker.directory().join("dead.jsonl");
    let process = start(broker.directory(), "run", &path, &["--dead-letters", dead.to_str().expect("text")]);
    publish(&broker, "in", 0..30);
    let deadline = Instant::now() + TIMEOUT;
    let dead_letters = || std::fs::read_to_string(&dead).unwrap_or_default().lines().count();
    while dead_letters() < program::hot(30) {
        assert!(Instant::now() < deadline, "{} letters\n{}", dead_letters(), process.stderr());
        std::thread::sleep(Duration::from_millis(10));
    }
    let text = std::fs::read_to_string(&dead).expect("dead letters are written");
    let has_reason = |line: &str| {
        ["NotAuthorized", "closed the connection", "close the connection"].iter().any(|it| line.contains(it))
    };
    assert!(text.lines().all(|line| line.contains("undeliverable") && has_reason(line)), "{text}");
    stop(process);
    let stderr = stop(start(broker.directory(), "again", &path, &[]));
    assert!(stderr.contains("in 0, "), "their inputs are acknowledged: {stderr}");
}

#[needs(Mosquitto)]
#[test]
fn suspended_run_detects_takeover() {
    const COUNT: u64 = 20_000;
    let broker = unlimited_broker();
    let path = program::write(broker.directory(), "seed", &program::seed("m", broker.port(), "in", "out"));
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let mut sleeper = start(broker.directory(), "sleeper", &path, &[]);
    publish(&broker, "in", 0..COUNT / 2);
    signal(sleeper.pid(), "STOP");
    let awake = start(broker.directory(), "awake", &path, &[]);
    publish(&broker, "in", COUNT / 2..COUNT);
    signal(sleeper.pid(), "CONT");
    let status = sleeper.wait(TIMEOUT);
    assert_eq!(status.code(), Some(4), "{}", sleeper.stderr());
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    observer.settle(Duration::from_millis(300));
    let verdict = verify_outputs(&observer.seen(), COUNT);
    println!("taken over while asleep, over {COUNT} readings: {verdict:?}, 0 lost");
    stop(awake);
}

#[needs(Mosquitto)]
#[test]
fn broker_hang_loses_nothing() {
    const COUNT: u64 = 20_000;
    let broker = unlimited_broker();
    let path = program::write(broker.directory(), "seed", &program::seed("m", broker.port(), "in", "out"));
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let process = start(broker.directory(), "run", &path, &[]);
    let uri = broker.uri();
    let load = std::thread::spawn(move || {
        let mut publisher = Publisher::connect(&uri, "load");
        let readings = (0..COUNT).map(|seq| program::reading(seq).into_bytes());
        publisher.publish_paced("in", 1, 10_000.0, readings);
        publisher.finish()
    });
    std::thread::sleep(Duration::from_millis(500));
    signal(broker.pid(), "STOP");
    std::thread::sleep(Duration::from_millis(1500));
    signal(broker.pid(), "CONT");
    load.join().expect("the load is published");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    observer.settle(Duration::from_millis(300));
    assert_eq!(verify_outputs(&observer.seen(), COUNT).repeated, 0);
    stop(process);
}
