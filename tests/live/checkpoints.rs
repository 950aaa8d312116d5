//! Live runs with checkpoints: window state survives kills, and duplicate outputs carry the same id.

use rarog_testkit::process::WITH_UI;
use rarog_testkit::sums::{self, expected, reading, windows};
use rarog_testkit::{Broker, Observer, Process, Publisher, Settings, program};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);
const CONNECTED: &str = "(in): connected";
/// Writes the program with its connector declaration to a file.
fn sums(broker: &Broker) -> std::path::PathBuf {
    let connector = format!("connector broker = mqtt(host: \"127.0.0.1\", port: {})\n", broker.port());
    program::write(broker.directory(), "sums", &(connector + &sums::program("broker", "in", "sums")))
}

fn start(broker: &Broker, name: &str, path: &Path) -> Process {
    let path = path.to_str().expect("temporary paths are text");
    let state = broker.directory().join("state");
    let state = state.to_str().expect("temporary paths are text");
    let options = ["run", path, "--checkpoint-dir", state, "--checkpoint-interval", "100ms"];
    let mut process = Process::rarog(broker.directory(), name, &options);
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    process
}

/// Waits for the first checkpoint. On a slow host the kill could otherwise precede it.
fn wait_for_checkpoint(broker: &Broker) {
    let folder = broker.directory().join("state").join("sums");
    let is_one = |path: &Path| path.extension().is_some_and(|extension| extension == "checkpoint");
    let stored = || std::fs::read_dir(&folder).is_ok_and(|files| files.flatten().any(|file| is_one(&file.path())));
    let began = Instant::now();
    while !stored() {
        assert!(began.elapsed() < TIMEOUT, "no checkpoint in {}", folder.display());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[needs(Mosquitto)]
#[test]
fn windows_survive_kills() {
    const COUNT: u64 = 50_000;
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "sums", 1);
    let path = sums(&broker);
    let mut process = start(&broker, "run-0", &path);
    let uri = broker.uri();
    let load = std::thread::spawn(move || {
        let mut publisher = Publisher::connect(&uri, "load");
        // One extra reading closes the last window.
        publisher.publish_paced("in", 1, 8000.0, (0..=COUNT).map(reading));
        publisher.finish()
    });
    for (kill, pause) in (1..).zip([700, 1900, 1300]) {
        std::thread::sleep(Duration::from_millis(pause));
        wait_for_checkpoint(&broker);
        process.kill();
        process = start(&broker, &format!("run-{kill}"), &path);
        assert!(process.stderr().contains("resuming from checkpoint"), "{}", process.stderr());
    }
    assert_eq!(load.join().expect("the load is published"), 0, "no reading is published twice");
    let wanted = expected(COUNT);
    let all = observer.wait_until(TIMEOUT, |seen| seen.len() >= wanted.len() && windows(seen).0.len() >= wanted.len());
    let (got, repeats) = windows(&observer.seen());
    println!("{COUNT} readings, 3 kills: {} windows, {repeats} repeated with the same id", got.len());
    assert!(all, "{} of {} windows", got.len(), wanted.len());
    assert_eq!(got, wanted);
}

#[needs(Mosquitto)]
#[test]
fn graceful_stop_keeps_open_windows() {
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let observer = Observer::subscribe(&broker.uri(), "judge", "sums", 1);
    let path = sums(&broker);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for (part, range) in [0..400, 400..1500, 1500..1501].into_iter().enumerate() {
        let mut process = start(&broker, &format!("run-{part}"), &path);
        publisher.publish_paced("in", 1, f64::INFINITY, range.map(|seq| reading(if seq == 1500 { 2000 } else { seq })));
        // A checkpoint shows that some input was consumed. The broker redelivers the rest.
        wait_for_checkpoint(&broker);
        // In the last part all windows are closed.
        if part == 2 {
            observer.wait_for(10, TIMEOUT);
        }
        process.signal("TERM");
        let status = process.wait(TIMEOUT);
        let stderr = process.stderr();
        assert_eq!(status.code(), Some(0), "{stderr}");
        assert!(stderr.contains("kept in the checkpoint") && !stderr.contains("discarded"), "{stderr}");
    }
    publisher.finish();
    observer.settle(Duration::from_millis(300));
    assert_eq!(windows(&observer.seen()), (expected(1500), 0));
}

#[needs(Mosquitto)]
#[test]
fn backlog_from_sink_outage_is_not_late() {
    let one = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let mut other = Broker::start();
    let connectors = [("one", one.port()), ("other", other.port())]
        .map(|(name, port)| format!("connector {name} = mqtt(host: \"127.0.0.1\", port: {port})\n"));
    let program = connectors.concat() + &sums::program("one", "in", "sums").replace(".to(one", ".to(other");
    let path = program::write(one.directory(), "sums", &program);
    let mut publisher = Publisher::connect(&one.uri(), "load");
    let mut publish = |range: std::ops::Range<u64>| {
        publisher.publish_paced("in", 1, f64::INFINITY, range.map(reading));
        assert_eq!(publisher.finish(), 0, "no reading is published twice");
    };
    let state = one.directory().join("state");
    let options = ["run", path.to_str().expect("text"), "--checkpoint-dir", state.to_str().expect("text"), WITH_UI];
    let mut process = start(&one, "before", &path);
    publish(0..1500);
    wait_for_checkpoint(&one);
    process.kill();
    other.stop();
    publish(1500..1900);
    // Both runs outlast this idle timeout, so windows would close if time advanced during the outage.
    program::write(one.directory(), "sums", &program.replace("10h", "500ms"));
    for run in ["away", "away again"] {
        let mut process = Process::rarog(one.directory(), run, &options);
        process.wait_for_status(1, "other", TIMEOUT);
        std::thread::sleep(Duration::from_secs(2));
        process.signal("TERM");
        assert!(process.wait(TIMEOUT).success(), "{}", process.stderr());
    }
    program::write(one.directory(), "sums", &program);
    other.launch();
    let observer = Observer::subscribe(&other.uri(), "judge", "sums", 1);
    let mut process = Process::rarog(one.directory(), "after", &options);
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    publish(1900..2001);
    process.wait_until_well(TIMEOUT);
    // The first window may have been emitted earlier, so check the last one.
    let last = |windows: sums::Windows| -> BTreeMap<String, (u64, u64)> {
        let end = windows.keys().map(|(end, _)| *end).max();
        windows.into_iter().filter(|((of, _), _)| Some(*of) == end).map(|((_, key), sums)| (key, sums)).collect()
    };
    let wanted = last(expected(2000));
    observer.wait_until(TIMEOUT, |seen| last(windows(seen).0) == wanted);
    process.signal("TERM");
    process.wait(TIMEOUT);
    assert_eq!(last(windows(&observer.seen()).0), wanted, "{}", process.stderr());
}

#[needs(Mosquitto)]
#[test]
fn file_to_file_is_exactly_once_across_crashes() {
    let broker = Broker::start();
    let directory = broker.directory();
    let lines: String = (0..40_000).map(|seq| String::from_utf8(reading(seq)).expect("JSON") + "\n").collect();
    std::fs::write(directory.join("in.jsonl"), lines).expect("the directory is writable");
    let text = r#"connector here = file(path: "IN/in.jsonl")
connector there = file(path: "IN/out.jsonl")
event Reading:
    k: str
    v: int
    ts: timestamp
stream Sums = Reading
    .from(here, timestamp: "ts")
    .partition_by(k)
    .window(1s)
    .aggregate(k: k, n: count(), total: sum(v))
    .to(there)
"#;
    let path = program::write(directory, "files", &text.replace("IN", directory.to_str().expect("text")));
    let path = path.to_str().expect("text");
    let output = directory.join("out.jsonl");
    let run = |options: &[&str]| Process::rarog(directory, "run", &[&["run", path][..], options].concat());
    let mut whole = run(&[]);
    assert_eq!(whole.wait(TIMEOUT).code(), Some(0), "{}", whole.stderr());
    let wanted = std::fs::read_to_string(&output).expect("there are results");
    std::fs::remove_file(&output).expect("it is ours");
    let state = directory.join("state");
    let mut processes = 0;
    loop {
        let mut attempt =
            run(&["--checkpoint-dir", state.to_str().expect("text"), "--checkpoint-cut", "--batch-rows", "4000"]);
        processes += 1;
        match attempt.wait(TIMEOUT).code() {
            Some(86) => {}
            code => {
                assert_eq!(code, Some(0), "{}", attempt.stderr());
                break;
            }
        }
    }
    assert!(processes > 1, "it was cut");
    assert_eq!(std::fs::read_to_string(&output).expect("there are results"), wanted);
    assert_eq!(wanted.lines().count(), 200);
}
