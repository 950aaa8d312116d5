//! `delivery: "exactly_once"`: a subscriber that does not deduplicate receives each output once and in order, across
//! any kills.
//!
//! `RAROG_KILLS` sets the number of kills (default: 6).

use rarog_connectors::client_id::{ConnectionEnd, for_run};
use rarog_connectors::mqtt::{Address, MqttConfig, forget};
use rarog_testkit::ports::free_port;
use rarog_testkit::process::{WITH_UI, signal};
use rarog_testkit::publisher::StopLoadOnDrop;
use rarog_testkit::random::fault_choices;
use rarog_testkit::rest::Rest;
use rarog_testkit::sums::{self, reading, windows};
use rarog_testkit::{Broker, Observer, Process, Publisher, Scratch, Seen, Settings, program};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(2);
const CONNECTED: &str = "(in): connected";
/// An interval longer than any test, so only pending outputs trigger checkpoints.
const NEVER: &str = "1h";

fn broker() -> Broker {
    Broker::with(&Settings { max_inflight: 0, ..Settings::default() })
}

/// A program that sends the even readings of topic `in` to each of `outputs`.
fn even(port: u16, outputs: &[(&str, &str)]) -> String {
    let stream = |(number, (topic, more)): (usize, &(&str, &str))| {
        format!("stream Out{number} = Evens\n    .emit(v: v)\n    .to(broker, topic: \"{topic}\"{more})\n")
    };
    let outputs: String = outputs.iter().enumerate().map(stream).collect();
    format!(
        "connector broker = mqtt(host: \"127.0.0.1\", port: {port})\nevent Reading:\n    k: str\n    v: int\n    ts: timestamp\n\
         stream Evens = Reading\n    .from(broker, topic: \"in\")\n    .where(v % 2 == 0)\n{outputs}"
    )
}

const ONCE: &str = ", delivery: \"exactly_once\"";

/// Runs a program with checkpoints in the broker's directory.
fn start(broker: &Broker, name: &str, path: &Path, interval: &str) -> Process {
    start_with(broker, name, path, &["--checkpoint-interval", interval, WITH_UI])
}

/// Like `start`, with custom options.
fn start_with(broker: &Broker, name: &str, path: &Path, options: &[&str]) -> Process {
    let state = broker.directory().join("state");
    let [path, state] = [path, &state].map(|path| path.to_str().expect("temporary paths are text"));
    Process::rarog(broker.directory(), name, &[&["run", path, "--checkpoint-dir", state], options].concat())
}

fn started(broker: &Broker, name: &str, path: &Path, interval: &str) -> Process {
    let mut process = start(broker, name, path, interval);
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    process
}

/// The numbers that have arrived at a topic, in order.
fn numbers(seen: &[Seen], topic: &str) -> Vec<u64> {
    let of_topic = seen.iter().filter(|output| *output.topic == *topic);
    of_topic.map(|output| output.json()["v"].as_u64().expect("a number")).collect()
}

/// Describes missing, duplicate and out-of-order numbers, or returns `None` if there are none.
fn difference(seen: &[u64], wanted: &[u64]) -> Option<String> {
    let mut times: BTreeMap<u64, i32> = wanted.iter().map(|number| (*number, 0)).collect();
    for number in seen {
        *times.entry(*number).or_default() += 1;
    }
    let missing: Vec<&u64> = times.iter().filter(|(_, times)| **times == 0).map(|(number, _)| number).collect();
    let repeated: Vec<&u64> = times.iter().filter(|(_, times)| **times > 1).map(|(number, _)| number).collect();
    let place = seen.iter().zip(wanted).position(|(seen, wanted)| seen != wanted);
    (seen != wanted).then(|| {
        let first = place.map(|place| &seen[place..seen.len().min(place + 5)]);
        format!(
            "{} missing, such as {:?}; {} repeated, such as {:?}; not in order from {first:?} on",
            missing.len(),
            missing.first(),
            repeated.len(),
            repeated.first()
        )
    })
}

/// Deletes the session in which the broker queues echoes of the run's outputs.
fn forget_echoes(broker: &Broker, run: &str) {
    let client_id = for_run("", run, "broker", ConnectionEnd::Echo);
    let config = MqttConfig::new(Address::new("127.0.0.1", broker.port()), client_id);
    forget(&config, TIMEOUT).expect("the broker is there");
}

#[needs(Mosquitto)]
#[test]
fn exactly_once_across_kills() {
    let choices = fault_choices(6);
    let kills = choices.len();
    let broker = broker();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let sums = sums::program("broker", "in", "out/sums").replace("\"out/sums\"", &format!("\"out/sums\"{ONCE}"));
    let (_, sums) = sums.split_once("stream").expect("it has a stream");
    // An at-least-once copy of the output proves that the kills cause duplicates.
    let text = even(broker.port(), &[("out/once", ONCE), ("out/more", "")]) + "stream" + sums;
    let path = program::write(broker.directory(), "evens", &text);
    let mut process = started(&broker, "run-0", &path, "1s");
    let stop = AtomicBool::new(false);
    let uri = broker.uri();
    let count = thread::scope(|scope| {
        let end = StopLoadOnDrop(&stop);
        let load = scope.spawn(|| {
            let mut publisher = Publisher::connect(&uri, "load");
            let mut count = 0;
            let readings = (0..).take_while(|_| !stop.load(Ordering::Acquire)).inspect(|_| count += 1);
            publisher.publish_paced("in", 1, 2000.0, readings.map(reading));
            // One extra reading closes the remaining windows.
            publisher.publish("in", 1, reading(count + 10_000));
            assert_eq!(publisher.finish(), 0, "no reading is published twice");
            count
        });
        for (kill, choice) in (1..=kills).zip(choices) {
            // Vary the timing, including kills before the run has connected.
            thread::sleep(Duration::from_millis(50 + (choice as u64 + 1) * 7919 % 700));
            process.kill();
            process = start(&broker, &format!("run-{kill}"), &path, "1s");
        }
        process.wait_for_stderr(CONNECTED, TIMEOUT);
        drop(end);
        load.join().expect("it has published everything")
    });
    let wanted: Vec<u64> = (0..count).chain([count + 10_000]).filter(|v| v % 2 == 0).collect();
    let of_windows = sums::expected(count);
    let is_all = |seen: &[Seen]| {
        let of = |topic: &str| seen.iter().filter(|output| *output.topic == *topic).count();
        of("out/once") >= wanted.len() && of("out/sums") >= of_windows.len() && of("out/more") >= wanted.len()
    };
    let is_complete = observer.wait_until(TIMEOUT, is_all);
    observer.settle(Duration::from_millis(500));
    let seen = observer.seen();
    let stderr = process.stderr();
    let more = numbers(&seen, "out/more").len();
    println!(
        "{count} readings, {kills} kills: {} outputs once, and {} of {more} again without",
        wanted.len(),
        more - wanted.len()
    );
    assert!(is_complete, "{} of {} arrived\n{stderr}", numbers(&seen, "out/once").len(), wanted.len());
    assert_eq!(numbers(&seen, "out/once"), wanted, "{stderr}");
    let sums: Vec<Seen> = seen.into_iter().filter(|output| &*output.topic == "out/sums").collect();
    let (got, repeats) = windows(&sums);
    assert_eq!((got, repeats), (of_windows, 0), "{stderr}");
    assert!(more > wanted.len(), "no kill caused a duplicate");
    assert!(!stderr.contains("does not echo"), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn resends_only_after_echo_session_loss() {
    let broker = broker();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let path = program::write(broker.directory(), "evens", &even(broker.port(), &[("out", ONCE)]));
    let mut process = started(&broker, "first", &path, NEVER);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for v in 0..100 {
        publisher.publish("in", 1, reading(v));
    }
    publisher.finish();
    observer.wait_for(50, TIMEOUT);
    // The latest checkpoint's outbox holds outputs that have since been delivered.
    process.kill();
    let mut process = started(&broker, "second", &path, NEVER);
    publisher.publish("in", 1, reading(100));
    observer.wait_for(51, TIMEOUT);
    process.kill();
    let wanted: Vec<u64> = (0..=100).filter(|v| v % 2 == 0).collect();
    assert_eq!(difference(&numbers(&observer.seen(), "out"), &wanted), None);
    forget_echoes(&broker, "evens");
    let port = free_port();
    let options = ["--checkpoint-interval", NEVER, "--metrics", &port.to_string()];
    let mut process = start_with(&broker, "third", &path, &options);
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    publisher.publish("in", 1, reading(102));
    observer.wait_until(TIMEOUT, |seen| numbers(seen, "out").last() == Some(&102));
    let seen = observer.seen();
    let stderr = process.stderr();
    let got = numbers(&seen, "out");
    assert!(got.len() > wanted.len() + 1, "nothing was resent: {got:?}\n{stderr}");
    assert_eq!(got.iter().copied().collect::<BTreeSet<_>>(), (0..=102).filter(|v| v % 2 == 0).collect(), "{stderr}");
    let ids: BTreeSet<&String> = seen.iter().flat_map(|output| &output.id).collect();
    assert_eq!(ids.len(), wanted.len() + 1, "duplicates keep their id");
    assert!(stderr.contains("outputs may arrive twice, with the same rarog-id"), "{stderr}");
    let again = got.len() - wanted.len() - 1;
    let metrics = Rest::at(port).get("/metrics").expect("it answers").body;
    let counted = metrics.lines().find(|line| line.starts_with("rarog_connector_events_maybe_repeated_total{"));
    assert!(counted.is_some_and(|line| line.ends_with(&format!(" {again}"))), "{again} came again:\n{metrics}");
}

#[needs(Mosquitto)]
#[test]
fn edited_program_delivers_or_dead_letters_outbox() {
    let broker = broker();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let path = |text: &str| program::write(broker.directory(), "evens", text);
    let mut process = started(&broker, "first", &path(&even(broker.port(), &[("out", ONCE)])), NEVER);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for v in 0..100 {
        publisher.publish("in", 1, reading(v));
    }
    publisher.finish();
    observer.wait_for(50, TIMEOUT);
    // The latest checkpoint's outbox holds the last outputs.
    process.kill();
    let dead_letters = broker.directory().join("letters.jsonl");
    let run = |name: &str, path: PathBuf| {
        let dead_letters = dead_letters.to_str().expect("temporary paths are text");
        start_with(
            &broker,
            name,
            &path,
            &["--checkpoint-interval", NEVER, "--dead-letters", dead_letters, "--no-keep-state"],
        )
    };
    let mut process = run("second", path(&even(broker.port(), &[("out", "")])));
    // An at-least-once sink resends the outbox without checking what was delivered.
    let resent = observer.wait_until(TIMEOUT, |seen| seen.len() > 50);
    assert!(resent, "{}", process.stderr());
    process.kill();
    assert!(std::fs::read_to_string(&dead_letters).expect("there is a file").is_empty());
    let text = even(broker.port(), &[]) + "stream Shown = Evens\n    .print(v)\n";
    let mut process = run("third", path(&text));
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    let dead_letters = std::fs::read_to_string(&dead_letters).expect("there is a file");
    assert!(
        dead_letters.contains("undeliverable")
            && dead_letters.contains("no longer has this output to connector broker"),
        "{dead_letters}"
    );
}

#[needs(Mosquitto)]
#[test]
fn exactly_once_across_broker_restarts() {
    let mut broker = broker();
    // The observer stays offline while the broker queues its messages. Online, it could get redeliveries after a
    // restart.
    drop(Observer::subscribe(&broker.uri(), "judge", "out", 1));
    let progress = Observer::subscribe(&broker.uri(), "progress", "out", 1);
    let path = program::write(broker.directory(), "evens", &even(broker.port(), &[("out", ONCE)]));
    let mut process = started(&broker, "run", &path, "1s");
    let wanted: Vec<u64> = (0..20_000).filter(|v| v % 2 == 0).collect();
    for part in 0..2 {
        // Use a new publisher each time. One that had reconnected could reorder readings.
        let mut publisher = Publisher::connect(&broker.uri(), &format!("load-{part}"));
        for v in part * 10_000..(part + 1) * 10_000 {
            publisher.publish("in", 1, reading(v));
        }
        assert_eq!(publisher.finish(), 0, "each was published once");
        broker.stop();
        process.wait_for_status(1, "is degraded", TIMEOUT);
        broker.launch();
    }
    // Wait for the last reading, because a stop leaves unread input to the next run.
    let is_last = |seen: &[Seen]| numbers(&seen[seen.len().saturating_sub(500)..], "out").contains(&19_998);
    assert!(progress.wait_until(TIMEOUT, is_last), "{}", process.stderr());
    process.wait_until_well(TIMEOUT);
    // The run exits once everything is delivered.
    process.signal("TERM");
    let status = process.wait(TIMEOUT);
    let stderr = process.stderr();
    assert_eq!(status.code(), Some(0), "{stderr}");
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len());
    observer.settle(Duration::from_millis(500));
    assert_eq!(difference(&numbers(&observer.seen(), "out"), &wanted), None, "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn outbox_of_finished_file_is_delivered_on_restart() {
    const COUNT: u64 = 10_000;
    let broker = broker();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let input: PathBuf = broker.directory().join("in.jsonl");
    let lines: String = (0..COUNT).map(|v| String::from_utf8(reading(v)).expect("JSON") + "\n").collect();
    std::fs::write(&input, lines).expect("the directory is writable");
    let text = even(broker.port(), &[("out", ONCE)]).replace(".from(broker, topic: \"in\")", ".from(file)");
    let text = format!("connector file = file(path: \"{}\")\n{text}", input.display());
    let path = program::write(broker.directory(), "evens", &text);
    let mut process = start(&broker, "first", &path, "100ms");
    process.wait_for_stderr("(out): connected", TIMEOUT);
    signal(broker.pid(), "STOP");
    // Wait until the whole file is read and its outputs are waiting for the broker.
    let state = broker.directory().join("state").join("evens");
    let began = Instant::now();
    let is_at_end = |bytes: Vec<u8>| bytes.windows(12).any(|part| part == b"\"ended\":true");
    let is_final = |file: std::path::PathBuf| {
        file.extension().is_some_and(|of| of == "checkpoint") && std::fs::read(file).is_ok_and(is_at_end)
    };
    while !std::fs::read_dir(&state).is_ok_and(|files| files.flatten().map(|file| file.path()).any(is_final)) {
        assert!(began.elapsed() < TIMEOUT, "the end is in no checkpoint:\n{}", process.stderr());
        thread::sleep(Duration::from_millis(10));
    }
    process.kill();
    signal(broker.pid(), "CONT");
    let mut second = start(&broker, "second", &path, "100ms");
    assert_eq!(second.wait(TIMEOUT).code(), Some(0), "{}", second.stderr());
    observer.wait_for(COUNT as usize / 2, TIMEOUT);
    let mut third = start(&broker, "third", &path, "100ms");
    assert_eq!(third.wait(TIMEOUT).code(), Some(2), "{}", third.stderr());
    assert!(third.stderr().contains("use --forget to start over"), "{}", third.stderr());
    observer.settle(Duration::from_millis(300));
    let wanted: Vec<u64> = (0..COUNT).filter(|v| v % 2 == 0).collect();
    assert_eq!(difference(&numbers(&observer.seen(), "out"), &wanted), None);
}

#[needs(Mosquitto)]
#[test]
fn warns_when_acl_blocks_echoes() {
    let directory = Scratch::new("exactly-once");
    let rights = directory.join("rights");
    let text = "topic readwrite in\ntopic write out\ntopic readwrite rarog/marker/#\n";
    std::fs::write(&rights, text).expect("the directory is writable");
    let lines = vec![format!("acl_file {}", rights.display())];
    let broker = Broker::with(&Settings { max_inflight: 0, lines, ..Settings::default() });
    let path = program::write(broker.directory(), "evens", &even(broker.port(), &[("out", ONCE)]));
    let mut process = started(&broker, "run", &path, NEVER);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish("in", 1, reading(2));
    process.wait_for_stderr("the broker does not echo all outputs", TIMEOUT);
}

#[needs(Mosquitto)]
#[test]
fn exactly_once_requires_checkpoints() {
    let broker = broker();
    let path = program::write(broker.directory(), "evens", &even(broker.port(), &[("out", ONCE)]));
    let mut process =
        Process::rarog(broker.directory(), "run", &["run", path.to_str().expect("text"), "--no-checkpoints"]);
    assert_eq!(process.wait(TIMEOUT).code(), Some(2));
    let stderr = process.stderr();
    assert!(stderr.contains("delivery exactly_once needs checkpoints"), "{stderr}");
}
