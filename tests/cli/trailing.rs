//! Aggregate functions with `over:` in `.remember`.

use crate::cli::scratch::Scratch;
use crate::cli::{Finished, rarog};
use serde_json::{Value, json};

/// Runs a command on events that are given as seconds, key and value.
fn command(words: &[&str], operators: &str, events: &[(u32, &str, &str)]) -> Finished {
    let scratch = Scratch::new("trailing");
    let program = scratch.file("p.vpl", format!("stream S = E .partition_by(k) {operators} .emit(x)"));
    let line = |(seconds, key, value): &(u32, &str, &str)| format!("@{seconds}s E {{ k: \"{key}\", v: {value} }}\n");
    let input = scratch.file("e.evt", events.iter().map(line).collect::<String>());
    rarog(&[&[words[0], &program, "--input", &input], &words[1..]].concat())
}

fn results(run: &Finished) -> Value {
    run.stdout.lines().map(|line| line.parse::<Value>().expect("it is JSON")["data"]["x"].take()).collect()
}

/// Asserts the values of an item for one key with a record per second.
#[track_caller]
fn assert_item(item: &str, values: &[&str], expected: Value) {
    let events: Vec<_> = (0..).zip(values).map(|(seconds, value)| (seconds, "a", *value)).collect();
    let run = command(&["run"], &format!(".remember(d: v - prev(v), x: {item})"), &events).exits(0);
    assert_eq!(results(&run), expected, "{item}");
}

#[test]
fn ranges_exclude_their_start_and_are_filtered_last() {
    let values = ["1", "2", "4", "8"];
    assert_item("sum(v, over: 2s)", &values, json!([1, 3, 6, 12]));
    assert_item("sum(v, over: 2s, current: false)", &values, json!([0, 1, 2, 4]));
    assert_item("sum(v, over: 2, current: false)", &values, json!([0, 1, 3, 6]));
    assert_item("v.collect(over: 2, where: v != 2)", &values, json!([[1], [1], [4], [4, 8]]));
    assert_item("time_avg(v, over: 3)", &values, json!([1.0, 1.0, 1.5, 3.0]));
}

#[test]
fn aggregates_combine_with_items_prev_and_each_other() {
    let values = ["1", "2", "4", "8"];
    assert_item("sum(d, over: 2)", &values, json!([0, 1, 3, 6]));
    assert_item("max(sum(v, over: 2), over: 2, current: false)", &values, json!([null, 1, 3, 6]));
    assert_item("(prev(sum(x, over: 2)) ?? 0) + 1", &values, json!([1, 2, 4, 7]));
    assert_item("[prev(sum(v, over: 2)), sum(v, over: 2)]", &values[..2], json!([[null, 1], [1, 3]]));
    assert_item("if v > 4 then count(over: 1h) else 0", &values, json!([0, 0, 0, 4]));
    assert_item("sum([v, 1])", &values, json!([2, 3, 5, 9]));
}

#[test]
fn expired_values_leave_no_rounding_error() {
    let values = ["1e308", "1e308", "0.25", "0.5", "1", "2"];
    assert_item("sum(v, over: 2)", &values, json!([1e308, null, 1e308, 0.75, 1.5, 3]));
    assert_item("variance(v, over: 2)", &values, json!([null, 0.0, null, 0.03125, 0.125, 0.5]));
}

#[test]
fn disorder_is_counted_unless_the_records_are_sorted() {
    let events = [(10, "a", "1"), (9, "b", "2"), (2, "a", "4"), (14, "a", "8")];
    let item = ".remember(x: sum(v, over: 5s))";
    let unsorted = command(&["run"], item, &events).exits(0);
    assert_eq!(results(&unsorted), json!([1, 2, 5, 13]));
    unsorted.stderr_has(&["--sort", "out_of_order", "records out of order for over: 1"]);
    let waiting = format!(".watermark(out_of_order: 10s) {item}");
    for sorted in [command(&["run", "--sort"], item, &events), command(&["run"], &waiting, &events)] {
        assert_eq!(results(&sorted), json!([4, 2, 1, 9]));
        assert!(!sorted.stderr.contains("out of order"), "{}", sorted.stderr);
    }
    let expired = command(&["run"], item, &[(1, "a", "1"), (20, "b", "2"), (3, "a", "4")]);
    assert_eq!(results(&expired), json!([1, 2, 4]));
    expired.stderr_has(&["records out of order for over: 1"]);
}

#[test]
fn skipped_values_are_reported() {
    let run = command(&["run"], ".remember(x: avg(v, over: 5))", &[(1, "a", "1"), (2, "a", "\"7\""), (3, "a", "true")]);
    assert_eq!(results(&run), json!([1.0, 1.0, 1.0]));
    run.stderr_has(&["has skipped a string", "not numbers: 2"]);
}

#[test]
fn why_shows_only_the_covered_records() {
    let events = [(1, "a", "1001"), (5, "a", "1002"), (6, "b", "1003"), (7, "a", "1004")];
    let why = command(&["why", "--result", "last"], ".remember(x: count(over: 5s))", &events).exits(0).stdout;
    assert_eq!(["1001", "1002", "1003", "1004"].map(|value| why.contains(value)), [false, true, false, true], "{why}");
}

#[test]
fn misuse_names_the_way_out() {
    for (operators, advice) in [
        (".remember(x: sum(v, over: 0))", "a positive duration or integer"),
        (".remember(x: sum(v, over: -1s))", "a positive duration or integer"),
        (".remember(x: sum(v, current: false))", "needs over:"),
        (".remember(x: sum(v, over: 1, over: 2))", "given twice"),
        (".remember(x: stddev(v))", "add over:"),
        (".remember(x: [1].map(n => sum(v * n, over: 2)))", "a lambda parameter"),
        (".select(x: avg(v, over: 1h))", "only inside .remember"),
        (".aggregate(x: count(over: 1h))", "only inside .remember"),
    ] {
        let run = command(&["run"], operators, &[]);
        assert!(run.stdout.is_empty() && run.stderr.contains(advice), "{operators}: {}", run.stderr);
    }
}

#[test]
fn carried_values_outlast_nulls_and_filters_only_without_gaps() {
    let values = ["1", "null", "null", "4", "8"];
    for (options, expected) in [
        ("over: 2s", json!([0.0, 1.0, 1.0, 0.0, 4.0])),
        ("over: 2s, gaps: false", json!([0.0, 1.0, 2.0, 2.0, 5.0])),
        ("over: 2s, gaps: false, carry: false", json!([0.0, 1.0, 0.0, 0.0, 4.0])),
        ("over: 2s, gaps: true", json!([0.0, 1.0, 1.0, 0.0, 4.0])),
        ("over: 2s, where: v < 4, gaps: false", json!([0.0, 1.0, 2.0, 2.0, 2.0])),
        ("over: 2, gaps: false", json!([0.0, 1.0, 1.0, 1.0, 4.0])),
        ("over: 2, gaps: false, current: false", json!([0.0, 1.0, 2.0, 2.0, 5.0])),
    ] {
        assert_item(&format!("integral(v, per: 1s, {options})"), &values, expected);
    }
}

#[test]
fn functions_that_hold_values_say_what_they_would_leave_out() {
    for (operators, code, text) in [
        (".remember(x: time_avg(v, over: 1m))", 0, None),
        (".window(8h) .aggregate(x: time_in(v > 0))", 1, Some(".window(…, empty: 3d)")),
        (".window(calendar: \"month\") .aggregate(x: integral(v, per: 1h))", 1, Some("E0824")),
        (".window(8h, empty: 3d) .aggregate(x: time_in(v > 0))", 0, None),
        (".window(8h, empty: 0s) .aggregate(x: time_in(v > 0))", 0, None),
        (".window(8h) .aggregate(x: time_avg(v))", 0, None),
        (".window(session: 1m) .aggregate(x: time_in(v > 0, where: v < 9))", 0, None),
        (".window(session: 1m) .aggregate(x: time_in(v > 0, where: tag == \"t\"))", 1, Some("E0821")),
        (".window(session: 1m) .aggregate(x: time_in(v))", 0, Some("has skipped a number")),
    ] {
        let stderr = command(&["run"], operators, &[(1, "a", "1")]).exits(code).stderr;
        assert!(text.map_or(!stderr.contains("W05"), |text| stderr.contains(text)), "{operators}: {stderr}");
    }
}

#[test]
fn why_shows_the_carried_record() {
    let events = [(1, "a", "1001"), (2, "a", "1002"), (3, "a", "null"), (9, "a", "1004")];
    for operators in [
        ".remember(x: time_in(v > 0, over: 5s, gaps: false))",
        ".window(5s, empty: 0s) .aggregate(x: time_in(v > 0, gaps: false))",
    ] {
        let why = command(&["why", "--result", "last"], operators, &events).exits(0).stdout;
        assert_eq!(["1001", "1002", "1004"].map(|value| why.contains(value)), [false, true, true], "{why}");
    }
}

#[test]
fn sums_warn_of_null_terms() {
    for (operators, warns) in [
        (".window(1m) .aggregate(x: sum(v - w))", true),
        (".select(k, net: v - w) .window(1m) .aggregate(x: avg(net))", true),
        (".remember(x: sum(v - w, over: 5))", true),
        (".window(1m) .aggregate(x: sum((v ?? 0) - (w ?? 0)))", false),
        (".window(1m) .aggregate(x: sum(v - w, where: w is not null))", false),
        (".window(1m) .aggregate(x: sum(w + 1))", false),
        (".remember(before: prev(v)) .window(1m) .aggregate(x: sum(v - before))", false),
    ] {
        let stderr = command(&["run"], operators, &[(1, "a", "100, w: 10"), (2, "a", "50")]).exits(0).stderr;
        assert_eq!(stderr.contains("write `(v ?? 0) - (w ?? 0)`"), warns, "{operators}: {stderr}");
        assert_eq!(stderr.contains("has skipped"), warns, "{operators}: {stderr}");
    }
}
