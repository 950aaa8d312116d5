//! `history:` with per-key clocks that differ.

use super::alarms::{changes, readings, send};
use super::directory::{Directory, TIMEOUT, data, json_lines, wait_for_data};
use rarog_testkit::ports::free_port;
use serde_json::{Value, json};

fn program(operators: &str) -> String {
    format!(
        r#"connector old = file(path: "DIR/old.jsonl")
connector new = file(path: "DIR/new.jsonl")
event E: ts: timestamp, k: str, v: int
stream S = E .from(new, history: old) {operators}"#
    )
}

/// Two keys report every 5 s, and `lag` is a minute behind. The history has the first 9 rounds, and ends at 100.
/// The live source repeats them. `value` gets the second.
fn lagging(value: impl Fn(u64) -> i64) -> Directory {
    let round = |round: u64| readings(&[(5 * round, "lag", value(5 * round)), (60 + 5 * round, "ok", 1)]);
    let directory = Directory::new();
    directory.write("old.jsonl", (0..9).map(round).collect::<String>());
    directory.write("new.jsonl", (0..16).map(round).collect::<String>());
    directory
}

#[test]
fn live_events_before_the_end_are_not_skipped() {
    let operators = ".watermark(per: k, idle: 5m) .partition_by(k) .window(1h) .aggregate(n: count()) .emit(k, n)";
    let directory = lagging(|_| 1);
    let process = directory.run(&program(operators), "");
    assert_eq!(data(&process), [json!({"k": "lag", "n": 16}), json!({"k": "ok", "n": 16})]);
}

#[test]
fn live_windows_before_the_end_are_not_muted() {
    let sums = ".partition_by(k) .window(10s) .aggregate(s: sum(v)) .where(k == \"lag\") .emit(s)";
    for options in ["", "--workers 3"] {
        let directory = lagging(u64::cast_signed);
        let process = directory.run(&program(&format!(".watermark(per: k) {sums}")), options);
        assert_eq!(data(&process), [85, 105, 125, 145].map(|s| json!({"s": s})), "{options}");
    }
}

#[test]
fn lagging_key_survives_restarts() {
    assert_lagging_key_survives(&["--checkpoint-interval 1ms"]);
}

#[test]
fn lagging_key_survives_rescales() {
    assert_lagging_key_survives(&["--checkpoint-interval 1ms --workers 3", "--checkpoint-interval 1ms --workers 2"]);
}

fn assert_lagging_key_survives(options: &[&str]) {
    let directory = Directory::new();
    directory.write("old.jsonl", readings(&[(0, "lag", 0), (3_000, "ok", 0)]));
    // Only the end of the input fires its second window, many checkpoints after the key's last record.
    let others = readings(&[(3_001, "ok", 0)]).repeat(40_000);
    directory.write("new.jsonl", readings(&[(15, "lag", 7)]) + &others);
    let operators = ".watermark(per: k, idle: 1d) .partition_by(k) .window(10s) .aggregate(s: sum(v)) .emit(k, s)";
    let printed = directory.run_with_rotating_options(&program(operators), options);
    let results: Vec<Value> = json_lines(&printed).iter_mut().map(|result| result["data"].take()).collect();
    assert_eq!(results, [("lag", 0), ("lag", 7), ("ok", 0)].map(|(k, s)| json!({"k": k, "s": s})));
}

#[test]
fn alarms_follow_the_clock_of_their_key() {
    for settings in ["", ", idle: 5m", ", out_of_order: 7s"] {
        let alarm = format!(".watermark(per: k{settings}) .partition_by(k) .alarm(when: v > 5, silent: 15s)");
        let program = program(&format!("{alarm} .emit(k, alarm)"));
        let both = ["lag raised", "lag cleared"];
        for (high, expected) in [(0..0, &[][..]), (10..20, &[]), (30..45, &both), (60..70, &both)] {
            let directory = lagging(|second| if high.contains(&second) { 9 } else { 1 });
            let process = directory.run(&program, "");
            assert_eq!(changes(&data(&process)), expected, "{high:?}{settings}");
        }
    }
}

#[test]
fn gap_is_no_silence_on_any_clock() {
    let ok = (100, "ok");
    let ahead = (125, "ahead");
    let lag = (0, "lag");
    for keys in [[ok, ahead, lag], [lag, ok, ahead], [ahead, lag, ok]] {
        let round = |round: u64| readings(&keys.map(|(offset, k)| (offset + 5 * round, k, 1)));
        let directory = Directory::new();
        directory.write("old.jsonl", (0..9).map(round).collect::<String>());
        let door = free_port();
        // The count includes muted changes.
        let operators = ".watermark(per: k) .partition_by(k) .alarm(when: v > 5, silent: 15s)
stream Counted = S .partition_by(k) .remember(n: count(over: 1d)) .emit(k, alarm, n)";
        let program = program(operators)
            .replace(r#"file(path: "DIR/new.jsonl")"#, &format!("http(port: {door})"))
            .replace("from(new", r#"from(new, path: "/in""#);
        let mut process = directory.start(&program, "");
        process.wait_for_stderr("does not go back to the end of old", TIMEOUT);
        send(door, "/in", &((100..110).map(round).collect::<String>() + &readings(&[(650, "ok", 9), (651, "ok", 9)])));
        assert_eq!(wait_for_data(&process, 1)[0], json!({"k": "ok", "alarm": "raised", "n": 1}), "{keys:?}");
    }
}

#[test]
fn key_clocks_advance_during_the_history() {
    let directory = Directory::new();
    directory.write("old.jsonl", (0..100).map(|second| readings(&[(second, "a", 1)])).collect::<String>());
    directory.write("new.jsonl", readings(&[(100, "a", 1)]));
    // Windows that waited for the live source would be late for the single watermark of `All`.
    let operators = ".watermark(per: k) .partition_by(k) .window(10s) .aggregate(n: count())
stream All = S .window(30s) .aggregate(n: sum(n)) .emit(n)";
    assert_eq!(data(&directory.run(&program(operators), "")).len(), 1);
    directory.assert_dead(&[]);
}

#[test]
fn each_key_has_its_own_end() {
    let windows = ".watermark(per: k, out_of_order: 5s, idle: 5m) .partition_by(k) .window(10s) .aggregate(n: count())";
    let program = program(&format!("{windows} .where(k == \"lag\") .emit(n)"));
    // Only `ok` has times from 100 on.
    let events = |seconds: &[u64]| {
        seconds.iter().map(|at| readings(&[(*at, if *at < 100 { "lag" } else { "ok" }, 1)])).collect::<String>()
    };
    for (name, history, live, counts) in [
        ("slightly behind", &[101, 96][..], &[98, 103][..], &[2][..]),
        ("out of order after a pause", &[101, 50], &[98, 103], &[1]),
        ("first events out of order", &[100, 5], &[21, 19, 101, 35], &[1, 1, 1, 1]),
        ("overlap after the end", &[100, 11, 18], &[100, 110, 11, 18, 19], &[3]),
        ("new events in the overlap", &[100, 11, 14], &[13, 14, 14, 15, 101], &[5]),
    ] {
        let directory = Directory::new();
        directory.write("old.jsonl", events(history));
        directory.write("new.jsonl", events(live));
        let expected: Vec<Value> = counts.iter().map(|n| json!({"n": n})).collect();
        assert_eq!(data(&directory.run(&program, "")), expected, "{name}");
    }
}

#[test]
fn overlap_is_per_key_without_a_time_operator() {
    let directory = lagging(|_| 1);
    assert_eq!(data(&directory.run(&program(".watermark(per: k) .emit(k)"), "")).len(), 14);
}

#[test]
fn windows_before_a_pause_stay_muted() {
    let directory = Directory::new();
    directory.write("old.jsonl", readings(&[(5, "lag", 1), (3_000, "ok", 2)]));
    directory.write("new.jsonl", readings(&[(2_995, "lag", 3)]));
    let operators = ".watermark(per: k, idle: 5m) .partition_by(k) .window(10s) .aggregate(s: sum(v)) .emit(s)";
    assert_eq!(data(&directory.run(&program(operators), "")), [json!({"s": 3}), json!({"s": 2})]);
}

#[test]
fn lag_of_hours_is_no_silence() {
    let others: String = (0..=1_600).map(|round| readings(&[(5 * round, "ok", 1)])).collect();
    let round = |round: u64| readings(&[(5 * round, "lag", 1), (8_000 + 5 * round, "ok", 1)]);
    let program = program(".watermark(per: k) .partition_by(k) .alarm(when: v > 5, silent: 15s) .emit(k, alarm)");
    let directory = Directory::new();
    directory.write("old.jsonl", readings(&[(0, "lag", 1)]) + &others);
    directory.write("new.jsonl", (1..10).map(round).collect::<String>());
    let process = directory.run(&program, "");
    assert_eq!(process.stdout(), "");
    assert!(process.stderr().contains("in 1620, out 0, late 0"), "{}", process.stderr());
}

#[test]
fn key_limit_gives_a_warning() {
    for (keys, warns) in [(100_000, false), (100_001, true)] {
        let directory = Directory::new();
        directory.write("old.jsonl", (0..keys).map(|key| readings(&[(key, &key.to_string(), 1)])).collect::<String>());
        directory.write("new.jsonl", readings(&[(keys, "new", 1)]));
        let process = directory.run(&program(".watermark(per: k) .emit(k)"), "");
        assert_eq!(process.stderr().contains("more than 100000 keys"), warns, "{}", process.stderr());
        assert_eq!(data(&process), [json!({"k": "new"})]);
    }
}
