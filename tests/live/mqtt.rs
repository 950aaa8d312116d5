//! `rarog run` against a real broker: no message is lost across kills and restarts.

use rarog_testkit::cluster::wait_until;
use rarog_testkit::judge::{Distinct, seq, verify_outputs, wait_for_distinct};
use rarog_testkit::process::WITH_UI;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Observer, Process, Publisher, Random, Settings, program};
use std::path::Path;
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);
const CONNECTED: &str = "(in): connected";

/// Starts a program and waits until it has subscribed. The run is named after the file.
fn start(broker: &Broker, name: &str, path: &Path, options: &[&str]) -> Process {
    let path = path.to_str().expect("temporary paths are text");
    let mut process = Process::rarog(broker.directory(), name, &[&["run", path], options].concat());
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    process
}

/// Starts a broker without an in-flight limit.
fn unlimited_broker() -> Broker {
    Broker::with(&Settings { max_inflight: 0, ..Settings::default() })
}

fn seed(broker: &Broker) -> std::path::PathBuf {
    let text = program::seed("mqtt_1", broker.port(), "e2e/input/1", "e2e/output");
    program::write(broker.directory(), "seed", &text)
}

fn observe(broker: &Broker) -> Observer {
    Observer::subscribe(&broker.uri(), "judge", "e2e/output", 1)
}

/// Publishes readings on a background thread.
fn publish(broker: &Broker, count: u64, rate: f64) -> std::thread::JoinHandle<u64> {
    let uri = broker.uri();
    std::thread::spawn(move || {
        let mut publisher = Publisher::connect(&uri, "load");
        publisher.publish_paced("e2e/input/1", 1, rate, (0..count).map(|seq| program::reading(seq).into_bytes()));
        publisher.finish()
    })
}

/// Stops a run with SIGTERM, asserts that it exits with 0 and returns its stderr.
fn stop(mut process: Process) -> String {
    process.signal("TERM");
    let status = process.wait(TIMEOUT);
    let stderr = process.stderr();
    assert_eq!(status.code(), Some(0), "{stderr}");
    stderr
}

#[needs(Mosquitto)]
#[test]
fn output_payload_format_is_stable() {
    let broker = Broker::start();
    let observer = observe(&broker);
    let process = start(&broker, "seed", &seed(&broker), &[]);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    let payload = |temperature: &str, seq: u32| {
        format!(r#"{{"event_type":"SensorReading","sensor_id":"s1","temperature":{temperature},"seq":{seq}}}"#)
    };
    publisher.publish("e2e/input/1", 0, payload("60", 1));
    publisher.publish("e2e/input/1", 1, payload("50", 2));
    publisher.publish("e2e/input/1", 1, payload("50.5", 3));
    publisher.finish();
    observer.wait_for(2, TIMEOUT);
    let texts: Vec<String> = observer.seen().iter().map(|seen| String::from_utf8_lossy(&seen.payload).into()).collect();
    for (text, rest) in texts.iter().zip([r#","temperature":60.0,"seq":1}"#, r#","temperature":50.5,"seq":3}"#]) {
        let begin = r#"{"event_type":"HighTemp","timestamp":"20"#;
        assert!(text.starts_with(begin) && text.contains(r#"Z","sensor_id":"s1""#) && text.ends_with(rest), "{text}");
    }
    let stderr = stop(process);
    assert!(stderr.contains("in 3, out 2, late 0, dead 0"), "{stderr}");
}

/// Kills and restarts a run `kills` times at random moments, and returns the last process.
fn kill_repeatedly(broker: &Broker, path: &Path, kills: u64, pauses: std::ops::Range<u64>) -> Process {
    let mut process = start(broker, "run-0", path, &[]);
    // A fixed seed makes the pauses reproducible.
    let mut random = Random(1);
    for kill in 1..=kills {
        let pause = pauses.start + random.below_u64(pauses.end - pauses.start);
        std::thread::sleep(Duration::from_millis(pause));
        process.kill();
        process = start(broker, &format!("run-{kill}"), path, &[]);
    }
    process
}

#[needs(Mosquitto)]
#[test]
fn repeated_kills_lose_nothing() {
    const COUNT: u64 = 200_000;
    const KILLS: u64 = 5;
    let broker = unlimited_broker();
    let observer = observe(&broker);
    let path = seed(&broker);
    drop(start(&broker, "session", &path, &[]));
    let began = Instant::now();
    let load = publish(&broker, COUNT, f64::INFINITY);
    let process = kill_repeatedly(&broker, &path, KILLS, 300..1500);
    assert_eq!(load.join().expect("the load is published"), 0, "no reading is published twice");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    let taken = began.elapsed();
    observer.settle(Duration::from_millis(500));
    let verdict = verify_outputs(&observer.seen(), COUNT);
    println!("{COUNT} readings, {KILLS} kills, {taken:.1?}: {verdict:?}, 0 lost, repeats carry the same id");
    let stderr = stop(process);
    assert!(!stderr.contains("not confirmed"), "{stderr}");
    assert_all_acked(&broker, &path);
}

#[needs(Mosquitto)]
#[test]
fn kills_during_backlog_lose_nothing() {
    const COUNT: u64 = 60_000;
    const KILLS: u64 = 8;
    let broker = unlimited_broker();
    let observer = observe(&broker);
    let path = seed(&broker);
    drop(start(&broker, "session", &path, &[]));
    publish(&broker, COUNT, f64::INFINITY).join().expect("the load is published");
    let process = kill_repeatedly(&broker, &path, KILLS, 20..400);
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    observer.settle(Duration::from_millis(500));
    let verdict = verify_outputs(&observer.seen(), COUNT);
    println!("a backlog of {COUNT} readings, {KILLS} kills: {verdict:?}, 0 lost, repeats carry the same id");
    stop(process);
    assert_all_acked(&broker, &path);
}

/// Asserts that everything was acknowledged: a new run receives nothing.
fn assert_all_acked(broker: &Broker, path: &Path) {
    let process = start(broker, "rest", path, &[]);
    let quiet = Observer::subscribe(&broker.uri(), "second-judge", "e2e/output", 1);
    quiet.settle(Duration::from_millis(500));
    let stderr = stop(process);
    assert!(stderr.contains("in 0, out 0, "), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn broker_restart_loses_nothing() {
    const COUNT: u64 = 40_000;
    let mut broker = Broker::start();
    let observer = observe(&broker);
    let path = seed(&broker);
    let mut process = start(&broker, "run", &path, &[WITH_UI]);
    let load = publish(&broker, COUNT, 10_000.0);
    for _ in 0..2 {
        std::thread::sleep(Duration::from_millis(900));
        broker.stop();
        process.wait_for_status(1, "is degraded", TIMEOUT);
        broker.launch();
    }
    process.wait_until_well(TIMEOUT);
    let again = load.join().expect("the load is published");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    observer.settle(Duration::from_millis(500));
    let seen = observer.seen();
    // The publisher may resend readings with new packet ids after a restart.
    let distinct: Vec<u64> = (0..COUNT).filter(|seq| program::is_hot(*seq)).collect();
    let mut numbers: Vec<u64> = seen.iter().map(seq).collect();
    numbers.sort_unstable();
    numbers.dedup();
    assert_eq!(numbers, distinct);
    let stderr = stop(process);
    println!("{COUNT} readings, 2 broker restarts: 0 lost, {} outputs, {again} readings published again", seen.len());
    println!("{}", stderr.trim_end());
    assert_all_acked(&broker, &path);
}

#[needs(Mosquitto)]
#[test]
fn invalid_messages_are_dead_lettered_without_blocking() {
    let broker = Broker::start();
    let observer = observe(&broker);
    let path = seed(&broker);
    let dead = broker.directory().join("dead.jsonl");
    let process = start(&broker, "run", &path, &["--dead-letters", dead.to_str().expect("text")]);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    let padded = |seq: u64, bytes: usize| {
        let pad = "x".repeat(bytes);
        format!(r#"{{"event_type":"SensorReading","temperature":60,"seq":{seq},"sensor_id":"s","pad":"{pad}"}}"#)
    };
    let messages: Vec<String> = vec![
        padded(0, 10),
        padded(1, 11_000),
        r#"{"event_type":"SensorReading","temperature":"#.into(),
        padded(2, 900_000),
        padded(3, 2_000_000),
        "[1, 2]".into(),
        String::new(),
        r#"{"event_type":"SensorReading","temperature":"hot","seq":9}"#.into(),
        padded(4, 10),
    ];
    for message in messages {
        publisher.publish("e2e/input/1", 1, message);
    }
    publisher.finish();
    observer.wait_for(4, TIMEOUT);
    let numbers: Vec<u64> = observer.seen().iter().map(seq).collect();
    assert_eq!(numbers, [0, 1, 2, 4]);
    let stderr = stop(process);
    assert!(stderr.contains("in 9, out 4, late 0, dead 5"), "{stderr}");
    let text = std::fs::read_to_string(&dead).expect("dead letters are written");
    let reason = |line: &str| {
        let letter: serde_json::Value = serde_json::from_str(line).expect("a dead letter is JSON");
        assert_eq!((letter["connector"].as_str(), letter["topic"].as_str()), (Some("mqtt_1"), Some("e2e/input/1")));
        letter["reason"].as_str().expect("a dead letter has a reason").to_owned()
    };
    let reasons: Vec<String> = text.lines().map(reason).collect();
    assert_eq!(reasons, ["bad_json", "too_large", "not_object", "bad_json", "bad_field"]);
    println!("11 kB and 900 kB pass; 2 MB and malformed messages become dead letters: {reasons:?}");
    assert_all_acked(&broker, &path);
}

#[needs(Mosquitto)]
#[test]
fn suspicious_timestamp_warns_once_with_topic() {
    let broker = Broker::start();
    let text = format!(
        "connector plant = mqtt(host: \"127.0.0.1\", port: {})\n\
         stream Out = Meter\n    .from(plant, topic: \"tele/+/Meter\")\n    .emit(v, year: substring(to_string(event_time()), 0, 4))\n",
        broker.port()
    );
    let path = program::write(broker.directory(), "times", &text);
    let mut process = start(&broker, "run", &path, &["--output", "jsonl"]);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for (topic, message) in [
        ("tele/hall/Meter", r#"{"v":1,"ts":1675439271}"#),
        ("tele/kitchen/Meter", r#"{"v":2,"ts":123456}"#),
        ("tele/bath/Meter", r#"{"v":3,"timestamp":"2026-12-20T11:09:07"}"#),
        ("tele/attic/Meter", r#"{"v":4,"timestamp":"2026-12-20T11:09:07"}"#),
        ("tele/attic/Meter", r#"{"v":5,"ts":7}"#),
    ] {
        publisher.publish(topic, 1, message);
    }
    publisher.finish();
    process.wait_for_stderr(
        "a record from plant, tele/bath/Meter: field timestamp of Meter has the invalid timestamp",
        TIMEOUT,
    );
    wait_until("all outputs are printed", TIMEOUT, || (process.stdout().lines().count() == 5).then_some(()));
    let years: Vec<String> = process.stdout().lines().map(|line| line[line.len() - 7..line.len() - 3].into()).collect();
    assert_eq!((&years[0][..], &years[1][..], &years[4][..]), ("2023", "1970", "1970"));
    let stderr = stop(process);
    assert!(stderr.contains("a record from plant, tele/kitchen/Meter: field ts of Meter is 123456"), "{stderr}");
    assert_eq!(stderr.matches("a record from").count(), 2, "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn programs_sharing_connector_are_independent() {
    const COUNT: u64 = 5000;
    let broker = Broker::start();
    let write = |name: &str| {
        let text = program::seed("mqtt_1", broker.port(), "e2e/input/1", &format!("e2e/output/{name}"));
        program::write(broker.directory(), name, &text)
    };
    let paths = [write("first"), write("second"), write("third")];
    let [a, b, c] = &paths;
    let observers = ["first", "second", "third"]
        .map(|name| Observer::subscribe(&broker.uri(), name, &format!("e2e/output/{name}"), 1));
    // Two programs share a process, and the third has its own.
    let arguments = ["run", a.to_str().expect("text"), b.to_str().expect("text")];
    let mut both = Process::rarog(broker.directory(), "both", &arguments);
    both.wait_for_stderr("first: 127.0.0.1", TIMEOUT);
    both.wait_for_stderr("second: 127.0.0.1", TIMEOUT);
    let alone = start(&broker, "alone", c, &[]);
    for name in ["first", "second"] {
        both.wait_for_stderr(&format!("{name}: 127.0.0.1:{} {CONNECTED}", broker.port()), TIMEOUT);
    }
    publish(&broker, COUNT, f64::INFINITY).join().expect("the load is published");
    for observer in &observers {
        observer.wait_for(program::hot(COUNT), TIMEOUT);
        observer.settle(Duration::from_millis(200));
        assert_eq!(verify_outputs(&observer.seen(), COUNT).repeated, 0);
    }
    for process in [both, alone] {
        let stderr = stop(process);
        assert!(stderr.contains(&format!("in {COUNT}, out {}", program::hot(COUNT))), "{stderr}");
    }
}

#[needs(Mosquitto)]
#[test]
fn run_with_same_name_takes_over() {
    const COUNT: u64 = 20_000;
    let broker = Broker::start();
    let observer = observe(&broker);
    let path = seed(&broker);
    let mut first = start(&broker, "first", &path, &["--name", "mine"]);
    let load = publish(&broker, COUNT, 5000.0);
    observer.wait_for(500, TIMEOUT);
    let second = start(&broker, "second", &path, &["--name", "mine"]);
    let status = first.wait(TIMEOUT);
    let stderr = first.stderr();
    assert_eq!(status.code(), Some(4), "{stderr}");
    assert!(stderr.contains("is used by another client") && stderr.contains("rarog-mine-"), "{stderr}");
    load.join().expect("the load is published");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    observer.settle(Duration::from_millis(300));
    let verdict = verify_outputs(&observer.seen(), COUNT);
    println!(
        "taken over in the middle of {COUNT} readings: {verdict:?}, 0 lost; the loser said:\n{}",
        stderr.trim_end()
    );
    stop(second);
}

#[needs(Mosquitto)]
#[test]
fn retries_connecting_until_timeout() {
    let mut broker = Broker::start();
    let path = seed(&broker);
    broker.stop();
    let path_text = path.to_str().expect("text");
    let arguments = ["run", path_text, "--connect-timeout", "500ms"];
    let mut with_timeout = Process::rarog(broker.directory(), "hasty", &arguments);
    assert_eq!(with_timeout.wait(TIMEOUT).code(), Some(3), "{}", with_timeout.stderr());
    assert!(with_timeout.stderr().contains("no connection to 127.0.0.1"), "{}", with_timeout.stderr());
    let mut without_timeout = Process::rarog(broker.directory(), "patient", &["run", path_text]);
    without_timeout.wait_for_stderr("not connected, trying again", TIMEOUT);
    broker.launch();
    without_timeout.wait_for_stderr(CONNECTED, TIMEOUT);
    stop(without_timeout);
}

#[needs(Mosquitto)]
#[test]
fn graceful_stop_drains_in_flight_messages() {
    const COUNT: u64 = 30_000;
    let broker = unlimited_broker();
    let observer = observe(&broker);
    let path = seed(&broker);
    drop(start(&broker, "session", &path, &[])); // makes the session
    publish(&broker, COUNT, f64::INFINITY).join().expect("the load is published");
    let mut distinct = Distinct::default();
    let mut runs = 0;
    let mut left = 0;
    loop {
        // Use one snapshot for both the exit check and the baseline, so the test never waits for outputs that arrived
        // in between.
        let seen = observer.seen();
        if distinct.count(&seen) == program::hot(COUNT) {
            break;
        }
        assert!(runs < 50, "no progress");
        let process = start(&broker, &format!("run-{runs}"), &path, &[]);
        let more = observer.wait_until(TIMEOUT, |now| now.len() > seen.len());
        assert!(more, "run {runs} adds nothing to {} outputs:\n{}", seen.len(), process.stderr());
        let stderr = stop(process);
        // A busy host may not drain within the stop timeout. The summary then counts the unfinished work.
        left += ["outputs are not confirmed", "messages were processed but not acknowledged"]
            .map(|what| number_before(&stderr, what))
            .iter()
            .sum::<usize>();
        runs += 1;
    }
    observer.settle(Duration::from_millis(300));
    let verdict = verify_outputs(&observer.seen(), COUNT);
    println!("{COUNT} readings in {runs} runs, each stopped in the middle, {left} left: {verdict:?}");
    assert!(verdict.repeated <= left, "completed messages were repeated: {verdict:?}, {left} left");
}

/// Returns the count before `what` in a run's summary, or 0 if there is no such line.
fn number_before(stderr: &str, what: &str) -> usize {
    let line = stderr.lines().find(|line| line.contains(what));
    line.and_then(|line| line.split_whitespace().next())
        .map_or(0, |number| number.parse().expect("the line starts with a count"))
}

#[needs(Mosquitto)]
#[test]
fn forget_discards_session() {
    let broker = Broker::start();
    let observer = observe(&broker);
    let path = seed(&broker);
    drop(start(&broker, "session", &path, &[]));
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish("e2e/input/1", 1, program::reading(0));
    publisher.finish();
    let process = start(&broker, "run", &path, &["--forget"]);
    publisher.publish("e2e/input/1", 1, program::reading(0));
    publisher.finish();
    observer.wait_for(1, TIMEOUT);
    observer.settle(Duration::from_millis(300));
    assert_eq!(observer.count(), 1, "the queued message is discarded");
    stop(process);
}

#[needs(Mosquitto)]
#[test]
fn multithreaded_run_survives_kill() {
    const COUNT: u64 = 20_000;
    let broker = unlimited_broker();
    let observer = observe(&broker);
    let path = seed(&broker);
    let mut process = start(&broker, "killed", &path, &["--workers", "2"]);
    let load = publish(&broker, COUNT, 20_000.0);
    observer.wait_for(1000, TIMEOUT);
    process.kill();
    let process = start(&broker, "run", &path, &["--workers", "2"]);
    load.join().expect("the load is published");
    wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
    observer.settle(Duration::from_millis(300));
    println!("on two threads, killed once, {COUNT} readings: {:?}", verify_outputs(&observer.seen(), COUNT));
    stop(process);
    assert_all_acked(&broker, &path);
}

#[needs(Mosquitto)]
#[test]
fn failing_program_does_not_stop_others() {
    let broker = Broker::start();
    let write = |name: &str| {
        let text = program::seed("mqtt_1", broker.port(), "e2e/input/1", &format!("e2e/output/{name}"));
        program::write(broker.directory(), name, &text)
    };
    let a = write("first");
    let b = write("second");
    let observer = Observer::subscribe(&broker.uri(), "judge", "e2e/output/second", 1);
    let mut both =
        Process::rarog(broker.directory(), "both", &["run", a.to_str().expect("text"), b.to_str().expect("text")]);
    for name in ["first", "second"] {
        both.wait_for_stderr(&format!("{name}: 127.0.0.1:{} {CONNECTED}", broker.port()), TIMEOUT);
    }
    let thief = start(&broker, "thief", &a, &[]);
    both.wait_for_stderr("first: client id `rarog-first-", TIMEOUT);
    publish(&broker, 100, f64::INFINITY).join().expect("the load is published");
    observer.wait_for(program::hot(100), TIMEOUT);
    both.signal("TERM");
    assert_eq!(both.wait(TIMEOUT).code(), Some(4), "{}", both.stderr());
    stop(thief);
}

#[needs(Mosquitto)]
#[test]
fn run_serves_metrics_and_health() {
    let mut broker = Broker::start();
    let observer = observe(&broker);
    let path = seed(&broker);
    let mut process = start(&broker, "run", &path, &["--metrics", "0"]);
    // The metrics URL may be logged after the connection messages.
    process.wait_for_stderr("/metrics\n", TIMEOUT);
    let stderr = process.stderr();
    let port = stderr.split("metrics at http://127.0.0.1:").nth(1).and_then(|rest| rest.split('/').next());
    let port = port.and_then(|port| port.parse().ok()).unwrap_or_else(|| panic!("no port: {stderr}"));
    let rest = Rest::at(port);
    assert_eq!(publish(&broker, 100, f64::INFINITY).join().expect("the load is published"), 0);
    observer.wait_for(program::hot(100), TIMEOUT);
    let labels = r#"{stream="seed",group="",pipeline="seed"}"#;
    for line in [
        format!("varpulis_events_processed{labels} 100"),
        format!("varpulis_output_events_total{labels} {}", program::hot(100)),
        r#"varpulis_connector_health{connector="mqtt_1",type="mqtt",group="",pipeline="seed"} 1"#.into(),
    ] {
        // The subscriber may receive an output before the run has counted it.
        let metrics = || Some(rest.get("/metrics").expect("it answers").body);
        wait_until(&line, TIMEOUT, || metrics().filter(|metrics| metrics.lines().any(|it| it == line)));
    }
    let health = rest.get("/health").expect("it answers").json();
    assert_eq!((&health["role"], &health["pipelines"][0]["status"]), (&"run".into(), &"running".into()), "{health}");
    assert_eq!(rest.get("/ready").expect("it answers").status, 200);
    let taken = ["run", path.to_str().expect("text"), "--name", "other", "--metrics", &port.to_string()];
    let mut other = Process::rarog(broker.directory(), "other", &taken);
    assert_eq!(other.wait(TIMEOUT).code(), Some(2));
    assert!(other.stderr().contains(&format!("cannot listen on 127.0.0.1:{port}")), "{}", other.stderr());
    broker.stop();
    let not_ready = || Some(rest.get("/ready").expect("it answers")).filter(|response| response.status == 503);
    let (response, _) = wait_until("the outage is detected", TIMEOUT, not_ready);
    assert!(response.body.contains("seed is degraded: mqtt_1"), "{response}");
    assert_eq!(rest.get("/health").expect("it answers").status, 200, "that is no reason to start it again");
}
