//! Live `rarog run` on several kinds of sources: idle sources, timers, files, generators and overlapping subscriptions.

use rarog_testkit::process::WITH_UI;
use rarog_testkit::relay::Relay;
use rarog_testkit::{Broker, Observer, Process, Publisher, Scratch, Settings, program, sums};
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);

fn run_in(directory: &Path, text: &str, options: &[&str]) -> Process {
    let path = program::write(directory, "program", text);
    Process::rarog(directory, "run", &[&["run", path.to_str().expect("text")], options].concat())
}

fn run(broker: &Broker, text: &str, options: &[&str]) -> Process {
    let path = program::write(broker.directory(), "program", text);
    let mut process =
        Process::rarog(broker.directory(), "run", &[&["run", path.to_str().expect("text")], options].concat());
    process.wait_for_stderr("(in): connected", TIMEOUT);
    process
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

/// Waits until standard output has `count` lines.
fn wait_for_lines(process: &Process, count: usize) -> Vec<Value> {
    let deadline = Instant::now() + TIMEOUT;
    while process.stdout().lines().count() < count {
        assert!(Instant::now() < deadline, "{}\n{}", process.stdout(), process.stderr());
        std::thread::sleep(Duration::from_millis(10));
    }
    lines(&process.stdout())
}

/// Waits until standard output contains a text.
fn wait_for_text(process: &Process, text: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while !process.stdout().contains(text) {
        assert!(Instant::now() < deadline, "{}\n{}", process.stdout(), process.stderr());
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() as u64
}

fn wait_for_exit(mut process: Process) -> String {
    let status = process.wait(TIMEOUT);
    assert_eq!(status.code(), Some(0), "{}", process.stderr());
    process.stderr()
}

fn stop(process: Process) -> String {
    process.signal("TERM");
    wait_for_exit(process)
}

fn write(path: &Path, lines: &[String]) {
    std::fs::write(path, lines.join("\n") + "\n").expect("the temporary directory is writable");
}

#[needs(Mosquitto)]
#[test]
fn idle_source_closes_window() {
    let broker = Broker::start();
    let text = format!(
        r#"connector broker = mqtt(host: "127.0.0.1", port: {})
event Reading:
    value: int
    ts: timestamp
stream Sums = Reading
    .from(broker, topic: "in", timestamp: "ts")
    .watermark(out_of_order: 100ms, idle: 300ms)
    .window(1s)
    .aggregate(total: sum(value), n: count())
    .emit(total, n)
stream Hours = Reading
    .window(1000h)
    .aggregate(n: count())
    .emit(n)
"#,
        broker.port()
    );
    let process = run(&broker, &text, &[]);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    // All readings fall into the current second.
    let second = now_ms() / 1000 * 1000;
    for value in 1..=3 {
        publisher.publish("in", 1, format!(r#"{{"event_type":"Reading","value":{value},"ts":{}}}"#, second + value));
    }
    publisher.finish();
    let results = wait_for_lines(&process, 1);
    assert_eq!((&results[0]["data"]["total"], &results[0]["data"]["n"]), (&Value::from(6), &Value::from(3)));
    // A stop does not fire open windows, but reports them.
    let stderr = stop(process);
    assert!(stderr.contains("in 3, out 1, late 0, dead 0") && stderr.contains("1 open window kept"), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn backlog_from_source_outage_is_not_late() {
    const COUNT: u64 = 3500;
    let broker = Broker::start();
    let relay = Relay::to(&broker.uri());
    let text = format!(
        "connector away = mqtt(host: \"127.0.0.1\", port: {})\n{}",
        relay.port(),
        sums::program("away", "in", "out").replace("idle: 10h", "idle: 2s")
    );
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let mut process = run(&broker, &text, &[WITH_UI]);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..1500 {
        publisher.publish("in", 1, sums::reading(seq));
    }
    observer.wait_for(sums::expected(1000).len(), TIMEOUT);
    relay.cut();
    process.wait_for_status(1, "is degraded: away", TIMEOUT);
    for seq in 1500..COUNT {
        publisher.publish("in", 1, sums::reading(seq));
    }
    publisher.finish();
    // An idle source's clock would pass the whole backlog in this time.
    std::thread::sleep(Duration::from_millis(4500));
    relay.heal();
    let expected = sums::expected(COUNT);
    observer.wait_until(TIMEOUT, |seen| sums::windows(seen).0.len() >= expected.len());
    assert_eq!(sums::windows(&observer.seen()).0, expected);
    process.wait_until_well(TIMEOUT);
    let stderr = stop(process);
    assert!(stderr.contains("late 0, "), "{stderr}");
}

#[test]
fn timers_follow_the_wall_clock() {
    let directory = Scratch::new("sources");
    let began = Instant::now();
    let process = run_in(&directory, "stream Ticks = timer(50ms)\n    .emit(n: tick, at: timestamp)\n", &[]);
    let ticks = wait_for_lines(&process, 10);
    let taken = began.elapsed();
    let number = |tick: &Value, field: &str| tick["data"][field].as_i64().expect("an integer");
    for (index, pair) in ticks.windows(2).enumerate() {
        assert_eq!(number(&pair[0], "n"), index as i64);
        assert_eq!(number(&pair[1], "at") - number(&pair[0], "at"), 50);
    }
    assert!(taken >= Duration::from_millis(450), "ten ticks in {taken:?}");
    println!("ten ticks of 50 ms, with the start of the process, in {taken:?}");
    let stderr = stop(process);
    assert!(!stderr.contains("a crash loses"), "timers hold no record state: {stderr}");
}

#[needs(Mosquitto)]
#[test]
fn run_ends_at_end_of_file() {
    let broker = Broker::start();
    let input = broker.directory().join("events.jsonl");
    let event = |n: u32| {
        format!(r#"{{"event_type":"Reading","value":{n},"ts":{}}}"#, 1_700_000_000_000_u64 + u64::from(n) * 10)
    };
    write(&input, &(0..1000).map(event).collect::<Vec<_>>());
    let text = format!(
        r#"connector broker = mqtt(host: "127.0.0.1", port: {})
connector events = file(path: "{}")
event Reading:
    value: int
    ts: timestamp
stream Sums = Reading
    .from(events)
    .window(1s)
    .aggregate(n: count())
    .to(broker, topic: "sums")
"#,
        broker.port(),
        input.display()
    );
    let observer = Observer::subscribe(&broker.uri(), "judge", "sums", 1);
    let run = || {
        let path = program::write(broker.directory(), "program", &text);
        wait_for_exit(Process::rarog(broker.directory(), "run", &["run", path.to_str().expect("text")]))
    };
    let stderr = run();
    observer.wait_for(10, TIMEOUT);
    assert!(stderr.contains("in 1000, out 10, late 0, dead 0"), "{stderr}");
    run();
    observer.wait_for(20, TIMEOUT);
    let seen = observer.seen();
    let total: u64 = seen[..10].iter().map(|seen| seen.json()["n"].as_u64().expect("a count")).sum();
    assert_eq!(total, 1000, "the end of the file closes the last window");
    let ids = |range: std::ops::Range<usize>| seen[range].iter().map(|seen| seen.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(0..10), ids(10..20), "the same windows have the same ids");
    let distinct: std::collections::BTreeSet<_> = ids(0..10).into_iter().collect();
    assert_eq!(distinct.len(), 10);
}

#[test]
fn generator_to_file() {
    let directory = Scratch::new("sources");
    let output = directory.join("out.jsonl");
    let text = format!(
        r#"connector load = generator(count: 5000, seed: 3, keys: 10)
connector out = file(path: "{}")
event SensorReading:
    sensor_id: str
    temperature: float
    seq: int
stream Hot = SensorReading
    .from(load)
    .where(temperature > 50.0)
    .to(out)
"#,
        output.display()
    );
    let stderr = wait_for_exit(run_in(&directory, &text, &[]));
    assert!(stderr.contains("in 5000, "), "{stderr}");
    let written = lines(&std::fs::read_to_string(&output).expect("the file is written"));
    assert!(stderr.contains(&format!("out {}, ", written.len())), "{stderr}");
    assert!(written.len() > 1000 && written.len() < 4500);
    assert!(written.iter().all(|record| record["temperature"].as_f64().is_some_and(|t| t > 50.0)));
    let seqs: Vec<i64> = written.iter().map(|record| record["seq"].as_i64().expect("an integer")).collect();
    assert!(seqs.is_sorted());
}

#[needs(Mosquitto)]
#[test]
fn overlapping_subscriptions_share_records_and_clocks() {
    let broker = Broker::start();
    let text = format!(
        r#"connector broker = mqtt(host: "127.0.0.1", port: {})
event Order:
    n: int
    ts: timestamp
event Payment:
    n: int
    ts: timestamp
stream Orders = Order
    .from(broker, topic: "shop/#")
    .window(1s)
    .aggregate(n: count())
    .emit(n)
stream Payments = Payment
    .from(broker, topic: "shop/pay")
    .window(1s)
    .aggregate(n: count())
    .emit(n)
stream Last = Order
    .where(n == 299)
    .emit(n)
"#,
        broker.port()
    );
    let process = run(&broker, &text, &[]);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    let base = now_ms() - 100_000;
    for n in 0..300_u64 {
        let event = if n % 3 == 0 { "Payment" } else { "Order" };
        let topic = if n % 3 == 0 { "shop/pay" } else { "shop/order" };
        publisher.publish(topic, 1, format!(r#"{{"event_type":"{event}","n":{n},"ts":{}}}"#, base + n * 100));
    }
    publisher.finish();
    // Thirty seconds of event time pass in almost no wall time, so only the clocks of both sources close windows. The
    // last order is output together with the windows it closes, so nothing is in flight afterwards.
    wait_for_text(&process, "\"Last\"");
    let results = wait_for_lines(&process, 57);
    let of = |event: &str| -> i64 {
        let of_event = results.iter().filter(|result| result["event_type"] == event);
        of_event.map(|result| result["data"]["n"].as_i64().expect("a count")).sum()
    };
    assert!(of("Orders") >= 180 && of("Payments") >= 90, "{} orders, {} payments", of("Orders"), of("Payments"));
    let stderr = stop(process);
    assert!(stderr.contains("in 300, ") && stderr.contains("late 0"), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn stale_subscription_messages_are_acked_and_counted() {
    let broker = Broker::start();
    let text = |topic: &str| program::seed("broker", broker.port(), topic, "out");
    drop(run(&broker, &text("old"), &[]));
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..10 {
        publisher.publish("old", 1, program::reading(seq));
    }
    publisher.finish();
    let process = run(&broker, &text("new"), &[]);
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    publisher.publish("new", 1, program::reading(0));
    publisher.finish();
    observer.wait_for(1, TIMEOUT);
    let stderr = stop(process);
    assert!(stderr.contains("in 1, out 1") && stderr.contains("10 messages came from subscriptions"), "{stderr}");
    let stderr = stop(run(&broker, &text("old"), &[]));
    assert!(stderr.contains("in 0, "), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn program_without_sink_prints_outputs() {
    let broker = Broker::start();
    let text = format!(
        r#"connector broker = mqtt(url: "mqtt://127.0.0.1:{}", qos: 0)
stream Hot = SensorReading
    .from(broker, topic: "in/+")
    .where(temperature > 50)
    .emit(seq)
"#,
        broker.port()
    );
    let process = run(&broker, &text, &[]);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in 0..4 {
        publisher.publish("in/a", 0, program::reading(seq));
    }
    publisher.publish("in/SensorReading", 1, r#"{"temperature":99,"seq":77}"#);
    publisher.finish();
    let results = wait_for_lines(&process, program::hot(4) + 1);
    let last = results.last().expect("there are results");
    assert_eq!((&last["event_type"], &last["data"]["seq"]), (&Value::from("Hot"), &Value::from(77)));
    let stderr = stop(process);
    assert!(stderr.contains("with qos 0 in-flight messages are lost"), "{stderr}");
}

#[test]
fn program_without_source_is_rejected() {
    let directory = Scratch::new("sources");
    let mut process = run_in(&directory, "stream S = E\n    .emit(n: 1)\n", &[]);
    assert_eq!(process.wait(TIMEOUT).code(), Some(2), "{}", process.stderr());
    assert!(process.stderr().contains("--input"), "{}", process.stderr());
}

#[needs(Mosquitto)]
#[test]
fn password_auth_and_wrong_password_error() {
    let user = ("falcon".to_owned(), "fire".to_owned());
    let broker = Broker::with(&Settings { user: Some(user), ..Settings::default() });
    let text = |password: &str| {
        let text = program::seed("broker", broker.port(), "in", "out");
        text.replace("mqtt(", &format!("mqtt(username: \"falcon\", password: \"{password}\", client_id: \"mine\", "))
    };
    stop(run(&broker, &text("fire"), &[]));
    assert!(broker.log().contains("as mine-rarog-program-broker-src"), "{}", broker.log());
    let path = program::write(broker.directory(), "wrong", &text("ice"));
    let arguments = ["run", path.to_str().expect("text"), "--connect-timeout", "5s"];
    let mut process = Process::rarog(broker.directory(), "wrong", &arguments);
    assert_eq!(process.wait(TIMEOUT).code(), Some(3), "{}", process.stderr());
    assert!(process.stderr().contains("refused the connection"), "{}", process.stderr());
    assert!(process.stderr().contains("check username and password"), "{}", process.stderr());
}
