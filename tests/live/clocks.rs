//! What people see of time in `rarog run`: shelvings, clock jumps and watermarks. `runtime/tests/equivalence` has random fleets.

use super::alarms::{changes, client, readings, send};
use super::directory::{Directory, TIMEOUT, data, wait_for_data};
use rarog_testkit::Process;
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::ports::free_port;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::rest::Rest;
use serde_json::json;
use std::time::{SystemTime, UNIX_EPOCH};

fn alarm_program(door: u16, watermark: &str) -> String {
    format!(
        "connector door = http(port: {door})\nevent E: ts: timestamp, k: str, v: int\n\
         stream S = E .from(door) .watermark({watermark}, idle: 1h) .partition_by(k) .alarm(when: v > 5) .emit(k, alarm)"
    )
}

/// Returns the process and the port of its UI.
fn start(directory: &Directory, program: &str) -> (Process, u16) {
    let mut process = directory.start(program, &format!("--ui {WITH_UI} --checkpoint-dir DIR/state"));
    let port = process.ui_port(TIMEOUT);
    process.wait_for_stderr("listening on", TIMEOUT);
    (process, port)
}

fn wait_for_output(port: u16, words: &[&str], part: &str) -> String {
    let output = || client(port, words).stdout;
    wait_until_with(TIMEOUT, || Some(output()).filter(|text| text.contains(part)), output).0
}

#[test]
fn shelving_ends_by_the_wall_clock_and_replays() {
    for watermark in ["out_of_order: 0s", "per: k"] {
        let directory = Directory::new();
        let door = free_port();
        let (process, port) = start(&directory, &alarm_program(door, watermark));
        let case = directory.path("case").display().to_string();
        let server = format!("--server=http://127.0.0.1:{port}");
        let mut record =
            Process::rarog(&directory.0, "record", &["record", "program", "-n", "4", "-o", &case, &server]);
        record.wait_for_stderr("recording; press", TIMEOUT);
        send(door, "/", &readings(&[(0, "a", 9), (0, "b", 1)]));
        client(port, &["alarms", "shelve", "program", "k=b", "--for", "1h"]).exits(0);
        client(port, &["alarms", "shelve", "program", "k=a", "--for", "200ms"]).exits(0);
        // Event time stands still for a, and passes more than the shelving for b.
        assert_eq!(changes(&wait_for_data(&process, 4)), ["a raised", "b shelved", "a shelved", "a raised"]);
        send(door, "/", &readings(&[(7200, "b", 9), (7201, "a", 1)]));
        assert_eq!(changes(&wait_for_data(&process, 5)[4..]), ["a cleared"], "{watermark}");
        assert_eq!(record.wait(TIMEOUT).code(), Some(0), "{}", record.stderr());
        rarog_testkit::process::rarog(&directory.0, &["test".into(), case], Vec::new()).expect("it ends").exits(0);
    }
}

#[test]
fn shelving_lasts_from_now() {
    let directory = Directory::new();
    let door = free_port();
    let program = alarm_program(door, "per: k");
    let (_process, port) = start(&directory, &program);
    send(door, "/", &readings(&[(0, "a", 9)]));
    let year = |text: &str| text[..4].parse::<u64>().unwrap();
    client(port, &["alarms", "shelve", "program", "k=b", "--for", "3650d"]).exits(0);
    let list = Rest::at(port).get("/api/v1/overview/alarms").unwrap().json();
    let until = list["alarms"][1]["shelved_until"].as_str().unwrap_or_else(|| panic!("{list}"));
    let this_year = 1970 + SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 31_556_952;
    assert!((this_year + 9..=this_year + 11).contains(&year(until)), "{until}");
}

#[test]
fn status_names_the_key_whose_clock_has_jumped() {
    let directory = Directory::new();
    let door = free_port();
    let (process, port) = start(&directory, &alarm_program(door, "per: k"));
    const YEARS: u64 = 50 * 365 * 86_400;
    send(door, "/", &readings(&[(0, "pump", 1), (0, "fan", 1), (YEARS, "pump", 1), (5, "fan", 1), (10, "pump", 9)]));
    assert_eq!(changes(&wait_for_data(&process, 1)), ["pump raised"]);
    let status = wait_for_output(port, &["status"], "whose clock has jumped");
    assert!(status.contains("k \"pump\"") && !status.contains("fan") && !status.contains("all is well"), "{status}");
}

#[test]
fn status_names_the_key_that_a_total_waits_for() {
    let directory = Directory::new();
    let door = free_port();
    let program = format!(
        "connector door = http(port: {door})\nevent E: ts: timestamp, k: str\n\
         stream In = E .from(door) .watermark(per: k)\nstream Total = In .window(1m) .aggregate(n: count()) .emit(n)"
    );
    let (mut process, port) = start(&directory, &program);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let lagging = |(key, lag): (&str, u64)| format!("{}\n", json!({"ts": now - lag, "k": key}));
    send(door, "/", &[("fan", 0), ("pump", 360), ("meter", 120), ("skipped", 7200)].map(lagging).concat());
    let status = wait_for_output(port, &["status"], "totals over stream In wait for k \"pump\"");
    assert!(!status.contains("meter") && !status.contains("skipped") && !status.contains("all is well"), "{status}");
    process.signal("TERM");
    process.wait(TIMEOUT);
    let (_process, port) = start(&directory, &program);
    wait_for_output(port, &["status"], "totals over stream In wait for k \"pump\"");
}

#[test]
fn why_stalled_reports_the_watermark_of_the_operators() {
    let directory = Directory::new();
    let door = free_port();
    let program = format!(
        r#"connector door = http(port: {door})
stream As = A .from(door, path: "/a") .watermark(idle: 1h)
stream Bs = B .from(door, path: "/b") .watermark(idle: 200ms)
stream Sums = merge(As, Bs) .window(1m) .aggregate(n: count()) .emit(n)"#
    );
    let (process, port) = start(&directory, &program);
    send(door, "/b", &readings(&[(0, "b", 0)]));
    send(door, "/a", &readings(&[(1, "a", 0), (300, "a", 0)]));
    wait_for_data(&process, 1);
    send(door, "/b", &readings(&[(120, "b", 0)]));
    let answer = client(port, &["why-stalled", "program", "--json"]).stdout;
    assert!(answer.contains("T08:05:00Z") && !answer.contains("T08:02:00Z"), "{answer}");
}

#[test]
fn initial_rows_of_a_backtest_begin_with_its_first_event() {
    let directory = Directory::new();
    directory.write("roster.jsonl", "{\"k\": \"alive\"}\n{\"k\": \"dead\"}\n");
    directory.write("in.jsonl", readings(&[(0, "alive", 0), (50, "alive", 0), (100, "alive", 0)]));
    let program = r#"connector roster = file(path: "DIR/roster.jsonl")
event Device: k: str
event E: ts: timestamp, k: str
table Devices = Device .from(roster) .key(k)
stream Known = Devices.changes() .select(k: key)
stream Heard = E .select(k)
stream S = merge(Known, Heard) .partition_by(k) .alarm(silent: 1m) .emit(k, alarm, since: alarm_since)"#;
    let process = directory.run(program, "--input DIR/in.jsonl --event E");
    assert_eq!(data(&process), [json!({"k": "dead", "alarm": "raised", "since": "2026-01-31T08:01:00Z"})]);
}
