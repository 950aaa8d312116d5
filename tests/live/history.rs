//! `history:` and PostgreSQL queries. `logs/history.rs` has Kafka and NATS, and `runtime/tests/equivalence` random programs.

use super::directory::{Directory, TIMEOUT, data, json_lines, stop, wait_for_data, with_broker};
use rarog_testkit::postgres::Postgres;
use rarog_testkit::{Broker, Publisher};
use serde_json::{Value, json};

const FILES: &str = r#"connector old = file(path: "DIR/old.jsonl")
connector new = file(path: "DIR/new.jsonl")
event E: at: timestamp, v: int
"#;
const COUNTS: &str = "stream S = E .from(new, history: old) .remember(n: count(over: 1d)) .emit(v, n)";

/// Each event is given by its value, which is also its second.
fn events(values: impl IntoIterator<Item = u64>) -> String {
    values.into_iter().map(|v| format!("{}\n", json!({"at": 1_769_846_400 + v, "v": v}))).collect()
}

fn with_files(history: impl IntoIterator<Item = u64>, live: impl IntoIterator<Item = u64>) -> Directory {
    let directory = Directory::new();
    directory.write("old.jsonl", events(history));
    directory.write("new.jsonl", events(live));
    directory
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

#[test]
fn overlap_is_skipped_and_counted() {
    let stream = "stream S = E .from(new, history: old) .watermark(out_of_order: 2s) .emit(v)";
    let directory = with_files([1, 8, 10, 10], [1, 2, 8, 9, 10, 10, 10, 11]);
    let process = directory.run(&format!("{FILES}{stream}"), "");
    assert_eq!(json!(data(&process)), json!([{"v": 9}, {"v": 10}, {"v": 11}]));
    assert_contains(&process.stderr(), "3 that the history has, and 2 earlier ones");
}

#[test]
fn live_events_that_the_history_lacks_are_reported() {
    let directory = with_files(1..=10, 1..=11);
    let complete = directory.run(&format!("{FILES}{COUNTS}"), "").stderr();
    assert!(!complete.contains("no equal events") && !complete.contains("warning"), "{complete}");
    directory.write("old.jsonl", events([1, 2, 3, 7, 8, 9, 10]));
    let process = directory.run(&format!("{FILES}{COUNTS}"), "");
    assert_contains(&process.stderr(), "3 events of");
    assert_contains(&process.stderr(), "between 2026-01-31T08:00:04Z and 2026-01-31T08:00:06Z");
}

#[test]
fn few_historical_events_from_the_future_are_ignored() {
    let directory = with_files([1, 2, 3_000_000_000, 3], [3, 4]);
    let process = directory.run(&format!("{FILES}{COUNTS}"), "");
    assert_eq!(data(&process), [json!({"v": 4, "n": 4})]);
    assert_contains(&process.stderr(), "in the future");
}

#[test]
fn history_reaches_no_output() {
    let streams = r#"connector out = file(path: "DIR/out.jsonl")
stream In = E .from(new, history: old) .print(v)
stream Sums = In .window(4s) .aggregate(s: sum(v)) .emit(s) .to(out)
stream Next = In as a -> In where v == a.v + 2 as b .within(1m) .emit(a: a.v)"#;
    let directory = with_files([1, 3, 4, 5], [6, 8]);
    let process = directory.run(&format!("{FILES}{streams}"), "");
    let sums: Vec<Value> = json_lines(&directory.read("out.jsonl")).iter().map(|of| of["s"].clone()).collect();
    assert_eq!(sums, [15, 8]);
    let starts: Vec<Value> = data(&process).iter().filter_map(|of| of.get("a").cloned()).collect();
    assert_eq!(starts, [4, 6]);
    let stderr = process.stderr();
    let printed: Vec<&str> = stderr.lines().filter(|line| line.parse::<u64>().is_ok()).collect();
    assert_eq!(printed, ["6", "8"]);
}

#[test]
fn sink_of_table_gets_current_rows() {
    let streams = "stream In = E .from(new, history: old) .select(k: v % 2, v)
table Last = In .key(k)
stream Rows = Last.changes() .emit(key, old: before.v, new: after.v)";
    let directory = with_files(1..=4, [5]);
    let process = directory.run(&format!("{FILES}{streams}"), "");
    let mut changes = data(&process);
    changes.sort_by_key(|change| change["new"].as_u64());
    let expected = json!([{"key": 1, "new": 3}, {"key": 0, "new": 4}, {"key": 1, "old": 3, "new": 5}]);
    assert_eq!(json!(changes), expected);
}

#[test]
fn current_rows_do_not_wait_for_another_history() {
    let streams = r#"connector older = file(path: "DIR/older.jsonl")
connector newer = file(path: "DIR/newer.jsonl")
event F: at: timestamp, v: int
stream Never = F .from(newer, history: older) .window(5s) .aggregate(n: count()) .where(n > 1000000) .emit(n)
stream In = E .from(new, history: old) .select(k: 1, v)
table Last = In .key(k)
stream Rows = Last.changes() .emit(old: before.v, new: after.v)"#;
    let directory = with_files(1..=4, [5]);
    directory.write("older.jsonl", events(0..30_000));
    directory.write("newer.jsonl", "");
    let process = directory.run(&format!("{FILES}{streams}"), "");
    assert_eq!(data(&process), [json!({"new": 4}), json!({"old": 4, "new": 5})]);
}

#[test]
fn view_of_two_histories_is_muted_until_both_end() {
    let streams = r#"connector older = file(path: "DIR/older.jsonl")
connector newer = file(path: "DIR/newer.jsonl")
event F: at: timestamp, v: int
stream Es = E .from(new, history: old) .select(k: v % 2, v)
stream Fs = F .from(newer, history: older) .select(k: v % 2, v)
table A = Es .key(k)
table B = Fs .key(k) .delete_when(v == 30)
view Both = join(A as a, B as b) .on(a.k == b.k) .select(v: 100 * a.v + b.v)
stream Rows = Both.changes() .emit(old: before.v, new: after.v)"#;
    let directory = with_files([9], [20, 21, 51]);
    directory.write("older.jsonl", events([4, 5, 30, 41]));
    directory.write("newer.jsonl", "");
    for options in ["", "--workers 3"] {
        let process = directory.run(&format!("{FILES}{streams}"), options);
        assert_eq!(data(&process), [json!({"new": 2141}), json!({"old": 2141, "new": 5141})], "{options}");
    }
}

#[test]
fn live_events_end_muting_before_the_end_of_another_history() {
    let streams = r#"connector older = file(path: "DIR/older.jsonl")
connector newer = file(path: "DIR/newer.jsonl")
event F: at: timestamp, v: int
stream Es = E .from(new, history: old)
stream Fs = F .from(newer, history: older)
stream Alone = Es as a -> not Fs .within(2s) .emit(a.v)"#;
    let directory = with_files([1, 5], [10]);
    directory.write("older.jsonl", events([0, 20]));
    directory.write("newer.jsonl", events([30]));
    assert_eq!(data(&directory.run(&format!("{FILES}{streams}"), "")), [json!({"v": 10})]);
}

#[test]
fn readers_of_one_source_need_the_same_history() {
    let directory = with_files([1], [1, 2]);
    let mut process = directory.start(&format!("{FILES}{COUNTS}\nstream All = E .from(new) .emit(v)"), "");
    assert_eq!(process.wait(TIMEOUT).code(), Some(1));
    assert_contains(&process.stderr(), "with a different history:");
    let process = directory.run(&format!("{FILES}{COUNTS}\nstream All = E .from(new, history: old) .emit(v)"), "");
    assert_eq!(data(&process), [json!({"v": 2, "n": 2}), json!({"v": 2})]);
}

#[test]
fn unsorted_history_is_sorted() {
    let directory = with_files([3, 1, 2], [4]);
    let process = directory.run(&format!("{FILES}{COUNTS}"), "");
    assert_eq!(data(&process), [json!({"v": 4, "n": 4})]);
    assert_contains(&process.stderr(), "3 records up to 2026-01-31T08:00:03Z; they are not in time order");
}

#[test]
fn history_resumes_from_checkpoints() {
    let directory = with_files((0..40_000).map(|v| v / 3), 13_000..13_335);
    let printed = directory.run_with_restarts(&format!("{FILES}{COUNTS}"), "--checkpoint-interval 1ms");
    let results: Vec<Value> = json_lines(&printed).iter_mut().map(|result| result["data"].take()).collect();
    assert_eq!(results, [json!({"v": 13_334, "n": 40_001})]);
}

#[test]
fn input_option_and_existing_state_skip_history() {
    let directory = with_files([1, 2], [3]);
    let process = directory.run(&format!("{FILES}{COUNTS}"), "--input DIR/new.jsonl");
    assert_eq!(data(&process), [json!({"v": 3, "n": 1})]);
    let program = format!("{FILES}{COUNTS}").replace("new.jsonl\"", "new.jsonl\", follow: true");
    let process = directory.start(&program.replace(", history: old", ""), "--checkpoint-dir DIR/state");
    wait_for_data(&process, 1);
    stop(process);
    directory.write("new.jsonl", events([3, 4]));
    let process = directory.start(&program, "--checkpoint-dir DIR/state");
    assert_eq!(wait_for_data(&process, 1), [json!({"v": 4, "n": 2})]);
    assert_contains(&stop(process), "rarog run --forget");
    let process = directory.start(&program, "--checkpoint-dir DIR/state --forget");
    assert_eq!(wait_for_data(&process, 2)[1], json!({"v": 4, "n": 4}));
}

#[test]
fn unusable_history_is_an_error() {
    for (history, cause) in [(events([1, 3_000_000_000]), "in the future"), (String::new(), "old.jsonl")] {
        let directory = with_files([], [2]);
        directory.write("old.jsonl", &history);
        if history.is_empty() {
            std::fs::remove_file(directory.path("old.jsonl")).unwrap();
        }
        let mut process = directory.start(&format!("{FILES}{COUNTS}"), "");
        assert!(!process.wait(TIMEOUT).success() && process.stdout().is_empty());
        assert_contains(&process.stderr(), cause);
    }
}

#[needs(Mosquitto)]
#[test]
fn absences_do_not_fire_across_a_gap() {
    let broker = Broker::start();
    let streams = r#"stream In = E .from(broker, topic: "in", history: old) .watermark(idle: 100ms)
stream Silent = In as a -> not In where v == 0 .within(2s) .emit(silent: a.v)
stream Counts = In .remember(n: count(over: 100)) .emit(n)"#;
    let directory = with_files([1, 2], []);
    let mut process = directory.connect(&with_broker(&broker, &format!("{FILES}{streams}")), "");
    process.wait_for_stderr("does not go back to the end of old", TIMEOUT);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish("in", 1, json!({"at": jiff::Timestamp::now().to_string(), "v": 7}).to_string());
    publisher.finish();
    assert_eq!(wait_for_data(&process, 2), [json!({"n": 3}), json!({"silent": 7})]);
}

#[needs(Postgres)]
#[test]
fn queries_are_streams_and_histories() {
    let server = Postgres::start();
    server.sql("CREATE TABLE e AS SELECT to_timestamp(1769846400 + v) AS at, v FROM generate_series(30000, 1, -1) v");
    let database = |settings: &str| format!("{FILES}connector db = postgres(url: \"{}\", {settings})\n", server.url());
    let directory = with_files([], 29_999..=30_001);
    let ordered = database("query: \"SELECT * FROM e ORDER BY at\"") + "stream S = E .from(db) .emit(v)";
    let printed = directory.run_with_restarts(&ordered, "--checkpoint-interval 1ms");
    assert!(
        json_lines(&printed)
            .iter()
            .map(|result| &result["data"]["v"])
            .eq(&Vec::from_iter((1..=30_000).map(Value::from)))
    );
    let local = database("query: \"SELECT timestamp '2026-01-01 12:00' AS at, 1 AS v\"");
    let process = directory.run(&(local + "stream S = E .from(db, time_zone: \"Europe/Berlin\") .emit(v)"), "");
    assert_contains(&process.stdout(), "2026-01-01T11:00:00Z");
    let untimed = database("table: \"e\"") + "stream S = U .from(db) .window(1s) .aggregate(n: count())";
    assert_contains(&directory.run(&untimed, "").stderr(), "has no time in timestamp or ts");
    let counts = COUNTS.replace("history: old", "history: db");
    assert_eq!(data(&directory.run(&(database("table: \"e\"") + &counts), "")), [json!({"v": 30_001, "n": 30_001})]);
    server.sql("CREATE VIEW shuffled AS SELECT date_trunc('hour', at) AS at, v FROM e ORDER BY random()");
    let shuffled = database("table: \"shuffled\"");
    directory.write("new.jsonl", events([30_001]));
    std::fs::remove_dir_all(directory.path("state")).unwrap();
    assert_contains(&directory.run_with_restarts(&(shuffled + &counts), ""), "\"n\":30001");
    for query in ["SELECT * FROM missing", "SELECT at, v / (v - 5) * 0 + v AS v FROM e"] {
        let mut process = directory.start(&(database(&format!("query: {query:?}")) + &counts), "");
        assert!(!process.wait(TIMEOUT).success() && process.stdout().is_empty(), "{}", process.stderr());
        assert_contains(
            &process.stderr(),
            if query.contains('/') { "division by zero" } else { "\"missing\" does not" },
        );
    }
}
