//! `.alarm` in `rarog run`. `definitions/alarms.rs` has random programs, and `cluster/alarms.rs` a cluster.

use super::directory::{Directory, TIMEOUT, data, json_lines, stop, wait_for_data};
use crate::cli::tour::run_page_with;
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::ports::free_port;
use rarog_testkit::process::{Finished, WITH_UI};
use rarog_testkit::rest::Rest;
use rarog_testkit::web::{Web, post, read};
use rarog_testkit::{Broker, Process, Publisher, Tool};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const GUIDE: &str = include_str!("../../docs/guides/alarms.md");
/// The start of the test data, in Unix seconds.
const BEGIN: u64 = 1_769_846_400;

fn guide_file(name: &str) -> &'static str {
    let (_, rest) = GUIDE.split_once(&format!(" {name}\n")).expect("the guide has the file");
    rest.split_once("```").expect("the block ends").0
}

fn publish(broker: &Broker, topic: &str, payload: Value) {
    let mut publisher = Publisher::connect(&broker.uri(), "sensor");
    publisher.publish(topic, 1, payload.to_string());
    publisher.finish();
}

#[track_caller]
pub fn send(port: u16, path: &str, body: &str) {
    let response = read(&mut post(port, path, body)).expect("it answers");
    assert!(response.start_line.contains("200"), "{response:?}");
}

pub fn client(port: u16, words: &[&str]) -> Finished {
    let server = format!("--server=http://127.0.0.1:{port}");
    let words: Vec<String> = words.iter().copied().chain([&*server]).map(String::from).collect();
    rarog_testkit::process::rarog(&std::env::temp_dir(), &words, Vec::new()).expect("it ends")
}

/// Each reading is its second, key and value.
pub fn readings(readings: &[(u64, &str, i64)]) -> String {
    readings.iter().map(|(at, k, v)| format!("{}\n", json!({"ts": BEGIN + at, "k": k, "v": v}))).collect()
}

/// Returns the key and the change of each result.
pub fn changes(results: &[Value]) -> Vec<String> {
    results.iter().map(|of| format!("{} {}", of["k"], of["alarm"]).replace('"', "")).collect()
}

#[test]
fn guide_has_the_documented_output() {
    assert!(guide_file("cold.vpl").lines().count() <= 20);
    run_page_with("docs/guides/alarms.md", |output| vec![output.into()], &[]);
}

#[needs(Mosquitto)]
#[test]
fn acknowledgement_is_confirmed_while_the_sink_is_down_and_survives_a_crash() {
    let broker = Broker::start();
    let directory = Directory::new();
    let buttons = free_port();
    let ntfy = free_port();
    directory.write("limits.csv", guide_file("limits.csv"));
    let program = guide_file("cold.vpl")
        .replace("\"localhost\", port: 1883", &format!("\"127.0.0.1\", port: {}", broker.port()))
        .replace("localhost:8090", &format!("127.0.0.1:{ntfy}"))
        .replace("port: 8080", &format!("port: {buttons}"))
        .replace("limits.csv", "DIR/limits.csv")
        .replace("delay: 5m", "delay: 100ms");
    let options = "--checkpoint-dir DIR/state";
    let mut process = directory.start(&program, options);
    process.wait_for_stderr(&format!(":{} (in): connected", broker.port()), TIMEOUT);
    process.wait_for_stderr("listening on", TIMEOUT);
    publish(&broker, "zigbee2mqtt/f1", json!({"temperature": -12.0}));
    wait_for_data(&process, 1);
    send(buttons, "/acknowledge/f1?by=night%20shift", "");
    wait_for_data(&process, 2);
    send(buttons, "/snooze/f1", "");
    process.kill();
    directory.assert_dead(&[("bad_command", "command is snooze")]);

    let checkpoints = std::fs::read_dir(directory.path("state/program")).expect("it has checkpoints");
    for bytes in checkpoints.flatten().filter_map(|file| std::fs::read(file.path()).ok()) {
        assert!(!String::from_utf8_lossy(&bytes).contains(&format!(":{ntfy}")), "a URL may be a secret");
    }

    let corrected = free_port();
    let program = program.replace(&format!(":{ntfy}"), &format!(":{corrected}"));
    let web = Web::start(corrected, |_| "200 OK");
    let process = directory.connect(&program, options);
    publish(&broker, "zigbee2mqtt/f1", json!({"temperature": -20.0}));
    web.wait_until(TIMEOUT, |requests| requests.len() >= 3);
    stop(process);
    let requests = web.requests();
    let bodies: Vec<&str> = requests.iter().map(|request| &*request.body).collect();
    let expected = ["raised at -12.0", "acknowledged at -12.0", "cleared at -20.0"];
    assert_eq!(bodies, expected.map(|text| format!("Freezer: {text} °C")));
    assert!(requests.iter().all(|request| request.headers.contains("text/plain")), "{requests:?}");
    assert!(requests.iter().all(|request| request.start_line.starts_with("POST /cold ")), "{requests:?}");
}

/// The guide's recipe for Alertmanager, with its servers.
struct Forwarding {
    server: Process,
    port: u16,
    broker: Broker,
    directory: Directory,
    program: String,
}

impl Forwarding {
    fn start(resolve_timeout: &str) -> Forwarding {
        let broker = Broker::start();
        let directory = Directory::new();
        let port = free_port();
        let routes = "route: {receiver: nobody}\nreceivers: [{name: nobody}]\n";
        directory.write("config.yml", format!("global: {{resolve_timeout: {resolve_timeout}}}\n{routes}"));
        let program = guide_file("alertmanager.vpl")
            .replace("\"localhost\", port: 1883", &format!("\"127.0.0.1\", port: {}", broker.port()))
            .replace("localhost:9093", &format!("127.0.0.1:{port}"));
        Forwarding { server: start_alertmanager(&directory, port), port, broker, directory, program }
    }

    fn report(&self, device: &str, temperature: f64, seconds_ahead: f64) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_secs_f64();
        let reading = json!({"temperature": temperature, "timestamp": now + seconds_ahead});
        publish(&self.broker, &format!("zigbee2mqtt/{device}"), reading);
    }

    /// Waits until exactly these devices have an alert, for less time than a skewed end would take to pass.
    fn wait_for(&self, devices: &[&str]) -> Vec<Value> {
        let alerts = || Rest::at(self.port).get("/api/v2/alerts").ok()?.json().as_array().cloned();
        let is_expected = |alert: &Value| devices.iter().any(|device| alert["labels"]["device"] == *device);
        let expected = || alerts().filter(|alerts| alerts.len() == devices.len() && alerts.iter().all(is_expected));
        let message = || format!("{devices:?}: {:?}\n{}", alerts(), self.directory.read("run.err"));
        wait_until_with(Duration::from_secs(40), expected, message).0
    }
}

fn start_alertmanager(directory: &Directory, port: u16) -> Process {
    let server = Tool::Alertmanager.file("prometheus-alertmanager");
    let arguments = [
        // It looks for its templates in the unpacked package.
        &*format!("--chdir={}", server.ancestors().nth(3).expect("it is in usr/bin").display()),
        &server.display().to_string(),
        &format!("--config.file={}", directory.path("config.yml").display()),
        &format!("--storage.path={}", directory.path("data").display()),
        &format!("--web.listen-address=127.0.0.1:{port}"),
        "--cluster.listen-address=",
    ];
    let mut server = Process::of("env".as_ref(), &directory.0, "alertmanager", &arguments, &[]);
    server.wait_for_stderr("Listening on", TIMEOUT);
    server
}

#[needs(Mosquitto, Alertmanager)]
#[test]
fn alertmanager_fires_and_resolves_forwarded_alarms() {
    let recipe = Forwarding::start("5m");
    // If the timestamps count, their skew acts like one of rarog's own clock.
    let timed = recipe.program.replace(", timestamp: null", "");
    for (program, skew) in [(&timed, -3600.0), (&timed, 55.0), (&recipe.program, 3600.0), (&recipe.program, -1e9)] {
        let process = recipe.directory.connect(program, "--no-checkpoints");
        recipe.report("c1", 11.5, skew);
        recipe.report("c2", 9.5, skew);
        recipe.wait_for(&["c1", "c2"]);
        recipe.report("c1", 4.0, skew);
        let alerts = recipe.wait_for(&["c2"]);
        assert_eq!(alerts[0]["labels"], json!({"alertname": "Warm", "device": "c2"}));
        assert_eq!(alerts[0]["annotations"]["summary"], "c2 is at 9.5 °C");
        recipe.report("c2", 4.0, skew);
        recipe.wait_for(&[]);
        stop(process);
    }
}

#[needs(Mosquitto, Alertmanager)]
#[test]
fn forwarded_alarms_survive_restarts_and_forgotten_ones_expire() {
    let mut recipe = Forwarding::start("3s");
    let program = recipe.program.replace("repeat: 1m", "repeat: 300ms");
    let mut process = recipe.directory.connect(&program, "--checkpoint-dir DIR/state");
    recipe.report("c1", 9.0, 0.0);
    recipe.wait_for(&["c1"]);
    process.kill();
    recipe.server.kill();
    let process = recipe.directory.connect(&program, "--checkpoint-dir DIR/state");
    recipe.server = start_alertmanager(&recipe.directory, recipe.port);
    recipe.wait_for(&["c1"]);
    stop(process);

    // Without its checkpoints, rarog has forgotten c1.
    let mut process = recipe.directory.connect(&program, WITH_UI);
    recipe.report("c2", 9.0, 0.0);
    recipe.wait_for(&["c2"]);
    let port = process.ui_port(TIMEOUT);
    client(port, &["alarms", "acknowledge", "program", "device=c2"]).exits(0);
    recipe.report("c3", 9.0, 0.0);
    recipe.wait_for(&["c2", "c3"]);
    client(port, &["alarms", "shelve", "program", "device=c3", "--for", "1h"]).exits(0);
    recipe.wait_for(&["c2"]);
    recipe.report("c2", 4.0, 0.0);
    recipe.wait_for(&[]);
}

#[test]
fn alarms_that_are_active_at_the_end_of_history_are_raised() {
    let directory = Directory::new();
    let old = [(0, "on", 9), (1, "off", 9), (5, "off", 1), (6, "ends", 9), (9, "pending", 9), (10, "on", 9)];
    directory.write("old.jsonl", readings(&old));
    directory.write("new.jsonl", readings(&[(12, "ends", 1), (12, "pending", 9), (12, "on", 9)]));
    for watermark in ["", ".watermark(out_of_order: 3s)", ".watermark(per: k)"] {
        let program = format!(
            r#"connector old = file(path: "DIR/old.jsonl")
connector new = file(path: "DIR/new.jsonl")
event E: ts: timestamp, k: str, v: int
stream S = E .from(new, history: old) {watermark} .partition_by(k) .alarm(when: v > 5, delay: 2s) .emit(k, alarm)"#
        );
        let mut found = changes(&data(&directory.run(&program, "")));
        found.sort_by_key(|change| change.split(' ').next().map(String::from));
        assert_eq!(found, ["ends raised", "ends cleared", "on raised", "pending raised"], "{watermark}");
    }
}

#[test]
fn live_records_before_the_end_of_history_keep_their_times() {
    let readings_of =
        |k, values: &[(u64, i64)]| values.iter().map(|(at, v)| readings(&[(*at, k, *v)])).collect::<String>();
    // The history ends at 20. The last column has the seconds of alternating raises and clears.
    for (arguments, old, new, seconds) in [
        ("delay: 5s", &[(1, 9)][..], &[(17, 9), (15, 1), (23, 1)][..], &[15, 15, 22, 23][..]),
        ("delay: 5s", &[(13, 9), (19, 1)], &[(15, 1)], &[]),
        ("silent: 8s", &[(10, 1), (19, 1)], &[(15, 1)], &[]),
        ("silent: 8s", &[(12, 1)], &[(20, 1)], &[]),
        ("repeat: 1h", &[(10, 1), (18, 1)], &[(15, 9)], &[15, 18]),
        ("repeat: 1h", &[(10, 9), (18, 1)], &[(15, 9)], &[15, 18]),
    ] {
        let change = |(second, alarm)| json!({"event_type": "S", "timestamp": format!("2026-01-31T08:00:{second}Z"), "data": {"alarm": alarm}});
        let expected: Vec<Value> = seconds.iter().zip(["raised", "cleared"].iter().cycle()).map(change).collect();
        let directory = Directory::new();
        directory.write("old.jsonl", readings_of("a", old) + &readings_of("b", &[(20, 1)]));
        directory.write("new.jsonl", readings_of("a", new));
        let program = format!(
            r#"connector old = file(path: "DIR/old.jsonl")
connector new = file(path: "DIR/new.jsonl")
event E: ts: timestamp, k: str, v: int
stream S = E .from(new, history: old) .watermark(out_of_order: 10s) .partition_by(k)
    .alarm(when: v > 5, {arguments}) .emit(alarm)"#
        );
        for options in ["", "--workers 3"] {
            let results = json_lines(&directory.run(&program, options).stdout());
            assert_eq!(results, expected, "{arguments} {old:?} {new:?} {options}");
        }
    }
}

#[test]
fn key_without_live_records_is_raised_once_beside_another_history() {
    let directory = Directory::new();
    directory.write("other.jsonl", readings(&[(50, "x", 1)]));
    directory.write("none.jsonl", "");
    directory.write("old.jsonl", readings(&[(5, "off", 9), (10, "on", 9), (30, "off", 1)]));
    directory.write("new.jsonl", readings(&[(100, "off", 1)]));
    // The first chunk races with the scans of the histories.
    for watermark in ["", ".watermark(per: k)"].repeat(5) {
        let program = format!(
            r#"connector other = file(path: "DIR/other.jsonl")
connector none = file(path: "DIR/none.jsonl")
connector old = file(path: "DIR/old.jsonl")
connector new = file(path: "DIR/new.jsonl")
event F: ts: timestamp
event E: ts: timestamp, k: str, v: int
stream Other = F .from(none, history: other)
stream S = E .from(new, history: old) {watermark} .partition_by(k) .alarm(when: v > 5) .emit(k, alarm)"#
        );
        assert_eq!(changes(&data(&directory.run(&program, ""))), ["on raised"], "{watermark}");
    }
}

#[test]
fn key_clocks_continue_after_history_and_gap() {
    let directory = Directory::new();
    let door = free_port();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_secs();
    let reading = |age: u64, k: &str| format!("{}\n", json!({"ts": now - age, "k": k}));
    let history = (7200..7300).rev().flat_map(|age| ["dead", "fine"].map(|k| reading(age, k)));
    directory.write("old.jsonl", history.collect::<String>());
    let program = format!(
        r#"connector old = file(path: "DIR/old.jsonl")
connector door = http(port: {door})
event E: ts: timestamp, k: str
stream S = E .from(door, path: "/in", history: old) .watermark(per: k, idle: 1s) .partition_by(k)
    .alarm(silent: 3s) .where(k == "dead") .emit(k, alarm)"#
    );
    let mut process = directory.start(&program, "");
    process.wait_for_stderr("does not go back to the end of old", TIMEOUT);
    send(door, "/in", &reading(0, "fine"));
    assert_eq!(changes(&wait_for_data(&process, 1)), ["dead raised"]);
}

#[test]
fn key_clock_does_not_overtake_sorted_records_when_a_source_ends() {
    let directory = Directory::new();
    // The clock of `k` jumps from 7 to 21 at the end of the first file.
    directory.write("a.jsonl", readings(&[(2, "k", 9), (7, "k", 1), (23, "x", 1)]));
    directory.write("b.jsonl", readings(&[(21, "k", 1), (22, "x", 1), (24, "x", 1), (25, "x", 1)]));
    for (operators, expected) in [
        (".alarm(when: v > 5, delay: 3s) .emit(r: alarm)", json!(["raised", "cleared"])),
        (
            r#".remember(p: prev(v)) .window(5s) .aggregate(r: max(p)) .where(k == "k") .emit(r: r ?? 0)"#,
            json!([0, 9, 1]),
        ),
    ] {
        let program = format!(
            r#"connector a = file(path: "DIR/a.jsonl")
connector b = file(path: "DIR/b.jsonl")
event E: ts: timestamp, k: str, v: int
stream A = E .from(a) .watermark(per: k, out_of_order: 10s, idle: 1h)
stream B = E .from(b) .watermark(per: k, out_of_order: 10s, idle: 1h)
stream S = merge(A, B) .partition_by(k) {operators}"#
        );
        let results: Value = data(&directory.run(&program, "")).iter_mut().map(|data| data["r"].take()).collect();
        assert_eq!(results, expected);
        directory.assert_dead(&[]);
    }
}

#[test]
fn idle_key_gets_upstream_results_before_it_fires() {
    let directory = Directory::new();
    directory.write("a.jsonl", readings(&[(244, "x", 1), (532, "x", 1)]));
    directory.write("b.jsonl", readings(&[(395, "y", 1)]));
    let last = [(67, "k", 1), (325, "k", 1), (325, "z", 1), (331, "k", 1), (529, "z", 1), (549, "z", 1)];
    directory.write("c.jsonl", readings(&last));
    let source = |name| {
        format!(
            r#"connector {name} = file(path: "DIR/{name}.jsonl")
event E{name}: ts: timestamp, k: str, v: int
stream S{name} = E{name} .from({name}) .watermark(per: k, out_of_order: 20s)
"#
        )
    };
    let program = ["a", "b", "c"].map(source).concat()
        + r#"stream W = merge(Sa, Sb, Sc) .partition_by(k) .window(30s) .aggregate(n: count())
stream S = W .partition_by(k) .window(2m) .aggregate(n: sum(n)) .where(k == "k") .emit(n)"#;
    assert_eq!(data(&directory.run(&program, "")), [json!({"n": 1}), json!({"n": 2})]);
    directory.assert_dead(&[]);
}

#[test]
fn raise_at_the_end_of_a_keys_history_precedes_its_clearing() {
    let directory = Directory::new();
    directory.write("old.jsonl", readings(&[(161, "k", 9), (299, "x", 1)]));
    let live = [(202, "y", 1), (204, "z", 1), (291, "k", 9), (350, "y", 1), (341, "k", 1), (417, "z", 1)];
    directory.write("new.jsonl", readings(&live));
    let program = r#"connector old = file(path: "DIR/old.jsonl")
connector new = file(path: "DIR/new.jsonl")
event E: ts: timestamp, k: str, v: int
stream S = E .from(new, history: old) .watermark(per: k, out_of_order: 60s) .partition_by(k)
    .alarm(when: v > 5) .emit(k, alarm)"#;
    for options in ["", "--workers 3"] {
        assert_eq!(changes(&data(&directory.run(program, options))), ["k raised", "k cleared"]);
    }
}

#[test]
fn command_file_is_merged_by_time_and_moves_no_clock() {
    let directory = Directory::new();
    directory.write("e.jsonl", readings(&[(0, "a", 9), (5, "a", 9), (20, "a", 1), (21, "b", 9), (22, "b", 1)]));
    let command = |at, k| format!("{}\n", json!({"ts": BEGIN + at, "k": k, "command": "acknowledge"}));
    directory.write("b.jsonl", command(10, "a") + &command(1000, "c"));
    let program = r#"connector e = file(path: "DIR/e.jsonl")
connector b = file(path: "DIR/b.jsonl")
event E: ts: timestamp, k: str, v: int
event B: ts: timestamp, k: str, command: str
stream Buttons = B .from(b)
stream S = E .from(e) .partition_by(k) .alarm(when: v > 5, delay: 2s, silent: 1m, commands: Buttons) .emit(k, alarm)"#;
    assert_eq!(changes(&data(&directory.run(program, ""))), ["a raised", "a acknowledged", "a cleared"]);
}

#[test]
fn edits_keep_alarms() {
    let directory = Directory::new();
    let port = free_port();
    let start = |arguments: &str| {
        let program = format!(
            "connector door = http(port: {port})\nevent E: ts: timestamp, k: str, v: int\nevent B: k: str, command: str\n\
             stream S = E .from(door) .watermark(idle: 1h) .partition_by(k) .alarm({arguments}) .emit(k, alarm)"
        );
        let mut process = directory.start(&program, "--checkpoint-dir DIR/state");
        process.wait_for_stderr("listening on", TIMEOUT);
        process
    };
    let process = start("when: v > 5, delay: 10s");
    send(port, "/", &readings(&[(0, "a", 9), (10, "a", 9), (11, "b", 9), (15, "a", 9)]));
    assert_eq!(changes(&wait_for_data(&process, 1)), ["a raised"]);
    stop(process);
    let process = start("when: v > 6, clear: v < 2, delay: 2s, repeat: 1h, commands: B");
    send(port, "/", &readings(&[(16, "b", 9), (16, "a", 3), (17, "a", 1)]));
    assert_eq!(changes(&wait_for_data(&process, 2)), ["b raised", "a cleared"]);
}

#[test]
fn commands_apply_at_once_and_are_recorded() {
    for watermark in ["out_of_order: 0s", "per: k"] {
        let directory = Directory::new();
        let door = free_port();
        let program = format!(
            "connector door = http(port: {door})\nevent E: ts: timestamp, k: str, v: int\n\
             stream S = E .from(door) .watermark({watermark}, idle: 1h) .partition_by(k) .alarm(when: v > 5) .emit(k, alarm)"
        );
        let mut process = directory.start(&program, &format!("--ui {WITH_UI} --threads 2 --checkpoint-dir DIR/state"));
        let port = process.ui_port(TIMEOUT);
        process.wait_for_stderr("listening on", TIMEOUT);
        let case = directory.path("case").display().to_string();
        let server = format!("--server=http://127.0.0.1:{port}");
        let mut record =
            Process::rarog(&directory.0, "record", &["record", "program", "-n", "5", "-o", &case, &server]);
        record.wait_for_stderr("recording; press", TIMEOUT);
        send(door, "/", &readings(&[(0, "a", 9), (1, "b", 9)]));
        client(port, &["alarms", "acknowledge", "program", "k=a"]).exits(0);
        client(port, &["alarms", "shelve", "program", "k=c", "--for", "1h"]).exits(0);
        send(door, "/", &readings(&[(2, "a", 1), (3, "b", 1), (4, "c", 9)]));
        let expected = ["a raised", "b raised", "a acknowledged", "c shelved", "a cleared", "b cleared"];
        assert_eq!(changes(&wait_for_data(&process, expected.len())), expected, "{watermark}");
        assert_eq!(record.wait(TIMEOUT).code(), Some(0), "{}", record.stderr());
        assert!(directory.read("case/expected.jsonl").contains("acknowledged"));
        rarog_testkit::process::rarog(&directory.0, &["test".into(), case], Vec::new()).expect("it ends").exits(0);

        process.kill();
        let mut process = directory.start(&program, &format!("--ui {WITH_UI} --checkpoint-dir DIR/state"));
        let rest = Rest::at(process.ui_port(TIMEOUT));
        let listed = || {
            let list = rest.get("/api/v1/overview/alarms").ok()?.json();
            let alarms =
                list["alarms"].as_array().filter(|_| list.get("incomplete").is_none_or(|of| *of == json!([])))?;
            Some(json!(alarms.iter().map(|of| json!([of["key"]["k"], of["state"]])).collect::<Vec<_>>()))
        };
        let listed = wait_until_with(TIMEOUT, || listed().filter(|of| *of != json!([])), || process.stderr()).0;
        assert_eq!(listed, json!([["b", "cleared"], ["c", "shelved"]]), "{watermark}");
    }
}

#[test]
fn gap_after_history_is_no_silence_and_untimed_commands_apply_at_once() {
    let directory = Directory::new();
    let door = free_port();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_secs();
    let reading = |age: u64, k: &str, v: i64| format!("{}\n", json!({"ts": now - age, "k": k, "v": v}));
    directory.write("old.jsonl", reading(7200, "fine", 1) + &reading(7200, "hot", 9));
    let program = format!(
        r#"connector old = file(path: "DIR/old.jsonl")
connector door = http(port: {door})
event E: ts: timestamp, k: str, v: int
event B: k: str, command: str
stream Buttons = B .from(door, path: "/button")
stream S = E .from(door, path: "/in", history: old) .watermark(idle: 1h) .partition_by(k)
    .alarm(when: v > 5, silent: 30m, repeat: 10m, commands: Buttons) .emit(k, alarm)"#
    );
    let mut process = directory.start(&program, "");
    process.wait_for_stderr("live input follows", TIMEOUT);
    send(door, "/in", &(reading(30, "fine", 1) + &reading(20, "hot", 9)));
    send(door, "/button", r#"{"k": "hot", "command": "acknowledge"}"#);
    assert_eq!(changes(&wait_for_data(&process, 2)), ["hot raised", "hot acknowledged"]);
}
