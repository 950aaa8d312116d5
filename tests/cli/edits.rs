//! Resuming from a checkpoint with an edited program.

use crate::cli::process::Finished;
use crate::cli::rarog;
use crate::cli::scratch::Scratch;

/// The checkpoint is taken after the first two events.
const INPUT: &str = "@1s Use { meter: \"m\", kwh: 5 }\n@2s Use { meter: \"m\", kwh: 150 }\n\
                     @3s Use { meter: \"m\", kwh: 7 }\n@4s Use { meter: \"m\", kwh: 120 }\n";

/// Runs `before` up to its first checkpoint, and `after` from there.
fn edited(name: &str, before: &str, after: &str, options: &[&str]) -> Finished {
    let scratch = Scratch::new(&format!("edit-{name}"));
    let input = scratch.file("input.evt", INPUT);
    let folder = scratch.path("checkpoints");
    let run = |text: &str, options: &[&str]| {
        let program = scratch.file("totals.vpl", text);
        rarog(&[&["run", &program, "--input", &input, "--checkpoint-dir", &folder], options].concat())
    };
    run(before, &["--batch-rows=2", "--checkpoint-cut"]).exits(86);
    run(after, options)
}

fn program(stream: &str, limit: u32, window: &str, items: &str, emitted: &str) -> String {
    format!(
        "stream {stream} = Use .where(kwh < {limit}) .partition_by(meter) {window} .aggregate({items}) .emit({emitted})\n"
    )
}

#[test]
fn edited_conditions_and_added_items_keep_the_state() {
    let windows = [
        "",
        ".window(1m)",
        ".window(1m, sliding: 30s)",
        ".window(session: 1m)",
        ".window(3)",
        ".window(while_same: meter, max: 1m)",
    ];
    for (index, window) in windows.into_iter().enumerate() {
        let before = program("Total", 100, window, "total: sum(kwh)", "total");
        let after = program("Total", 200, window, "least: min(kwh), total: sum(kwh)", "least, total");
        let finished = edited(&index.to_string(), &before, &after, &["--keep-state", "--workers=2"]).exits(0);
        let finished = finished.stderr_has(&["collected under the old condition", "min(kwh) is new"]);
        assert!(finished.stdout.trim_end().ends_with(r#"{"least":7,"total":132}}"#), "{window}: {}", finished.stdout);
    }
}

#[test]
fn keep_state_refuses_an_edit_that_loses_state() {
    let before = program("Total", 100, "", "total: sum(kwh), n: count()", "total");
    let removed = program("Total", 100, "", "total: sum(kwh)", "total");
    edited("removed", &before, &removed, &[]).exits(2).stderr_has(&["state would be lost", "count()"]);
    let renamed = program("Other", 200, "", "total: sum(kwh), n: count()", "total");
    edited("renamed", &before, &renamed, &["--keep-state"])
        .exits(2)
        .stderr_has(&["state would be lost", "stream Total"]);
    let accepted =
        edited("accepted", &before, &renamed, &["--no-keep-state"]).exits(0).stderr_has(&["dropped with its state"]);
    assert!(accepted.stdout.trim_end().ends_with(r#"{"total":127}}"#), "{}", accepted.stdout);
}

#[test]
fn unchanged_operators_are_matched_first() {
    let stream = |name, limit| program(name, limit, "", "total: sum(kwh)", "total");
    let finished = edited("first", &stream("A", 100), &(stream("A", 200) + &stream("B", 100)), &[]).exits(0);
    let last = |name: &str| finished.stdout.lines().rfind(|line| line.contains(name)).expect("it has outputs");
    assert!(last("\"A\"").ends_with("127}}") && last("\"B\"").ends_with(":12}}"), "{}", finished.stdout);
}

#[test]
fn edited_remember_keeps_its_items_and_later_runs() {
    let program = |items: &str, limit: u32| {
        format!(
            "stream Marked = Use .partition_by(meter) .remember({items}total: (prev(total) ?? 0) + kwh, high: kwh > {limit})\n\
             stream Twice = Marked where high as a -> Marked where high as b .within(1m) .emit(a: a.total, b: b.total)\n"
        )
    };
    let finished =
        edited("remember", &program("", 100), &program("before: prev(kwh), ", 110), &["--keep-state"]).exits(0);
    let finished = finished.stderr_has(&["prev(kwh) is new"]);
    assert!(finished.stdout.trim_end().ends_with(r#"{"a":155,"b":282}}"#), "{}", finished.stdout);
}

#[test]
fn edited_trailing_aggregates_keep_their_records() {
    let program = |items: &str| format!("stream S = Use .partition_by(meter) .remember({items}) .emit(x)");
    let before = program("x: sum(kwh, over: 1), p: prev(kwh), n: count(over: 1h)");
    for (items, note, last) in [
        ("n: count(over: 1h), x: sum(kwh, over: 1h), p: prev(kwh)", "sum(kwh, over: 1h) is incomplete", 277),
        ("m: max(-kwh, over: 9), p: prev(kwh), s: min(kwh, over: 1), x: count(over: 1m)", "over: 9) is new", 4),
        ("x: sum(kwh, over: 1h, where: kwh > 0), n: count(over: 1h)", "is new", 127),
        ("x: prev(kwh)", "count(over: 1h)", 7),
    ] {
        let finished = edited("trailing", &before, &program(items), &["--workers=2", "--no-keep-state"])
            .exits(0)
            .stderr_has(&[note]);
        assert!(finished.stdout.trim_end().ends_with(&format!(r#"{{"x":{last}}}}}"#)), "{items}: {}", finished.stdout);
    }
    let added =
        edited("added", &program("x: prev(kwh)"), &program("x: prev(kwh) + sum(kwh, over: 9)"), &["--keep-state"]);
    assert!(added.stdout.contains(r#"{"x":157}"#), "{}{}", added.stdout, added.stderr);
}

#[test]
fn join_names_the_fields_that_its_records_lack() {
    let program = |items: &str| {
        format!(
            "stream Low = Use .where(kwh < 100)\nstream High = Use .where(kwh > 100)\n\
             stream S = join(Low, High) .on(Low.meter == High.meter) .window(1m) .emit({items}high: High.kwh)"
        )
    };
    let kept = edited("join-field", &program(""), &program("low: Low.kwh, meter: Low.meter, "), &["--keep-state"]);
    let kept = kept.exits(0).stderr_has(&["Low.kwh was not stored"]);
    assert!(!kept.stderr.contains("meter was not stored"), "{}", kept.stderr);
}

#[test]
fn sequence_keeps_its_runs_unless_a_condition_reads_a_new_field() {
    let program = |condition: &str, items: &str| {
        format!(
            "stream S = Use where kwh > 100 as a -> Use where kwh < a.kwh and kwh > 100{condition} as b .within(1m) .emit({items}b: b.kwh)"
        )
    };
    let before = program("", "");
    let kept = edited("output-field", &before, &program("", "meter: a.meter, "), &["--keep-state"]).exits(0);
    let kept = kept.stderr_has(&["a.meter was not stored"]);
    assert!(kept.stdout.trim_end().ends_with(r#"{"b":120}}"#), "{}", kept.stdout);
    let tested = program(" and meter == a.meter", "");
    edited("tested-field", &before, &tested, &["--keep-state"]).exits(2).stderr_has(&["state would be lost"]);
    let filtered = program("", "meter: a.meter, ") + "\nstream T = S .where(meter == \"m\") .emit(b)";
    edited("filtered-field", &before, &filtered, &["--keep-state"]).exits(2).stderr_has(&["state would be lost"]);
}

#[test]
fn leading_absence_waits_after_its_history_is_dropped() {
    let program =
        |limit: u32| format!("stream S = not Use where kwh > {limit} -> Use as u .within(1500ms) .emit(kwh: u.kwh)");
    let finished =
        edited("history", &program(100), &program(140).replace("stream S", "stream Renamed"), &["--no-keep-state"])
            .exits(0);
    assert_eq!(finished.stdout.lines().count(), 1, "{}", finished.stdout);
    assert!(finished.stdout.contains(r#"{"kwh":120}"#), "{}", finished.stdout);
}

#[test]
fn keep_state_refuses_a_filter_on_a_field_that_waiting_records_lack() {
    let program = |filter: &str| {
        format!("stream S = Use .watermark(out_of_order: 10s) .remember(p: prev(kwh)) {filter} .emit(p)")
    };
    edited("waiting", &program(""), &program(".where(meter == \"m\")"), &["--keep-state"])
        .exits(2)
        .stderr_has(&["state would be lost", "meter of the records that it holds"]);
}

#[test]
fn keep_state_refuses_a_filtered_item_that_reads_a_new_field() {
    let program = |item: &str, more: &str| {
        format!(
            "stream S = Use .watermark(out_of_order: 10s) .remember(c: {item}, p: prev(kwh){more}) .where(c) .emit(p)"
        )
    };
    let before = program("kwh > 0", "");
    edited("new-item", &before, &program("kwh > 0", ", m: prev(meter)"), &["--keep-state"]).exits(0);
    edited("filtered-item", &before, &program("meter == \"m\"", ""), &["--keep-state"]).exits(2);
}

#[test]
fn edits_of_functions_that_hold_values_keep_them() {
    let trailing = |call: &str| format!("stream S = Use .partition_by(meter) .remember(x: {call}) .emit(x)");
    let windowed = |call: &str| program("S", 200, ".window(2s, empty: 1m)", &format!("x: {call}"), "x");
    for (before, after, last) in [
        (trailing("time_avg(kwh, over: 3s)"), trailing("time_avg(kwh, over: 3s, carry: true)"), "54.0"),
        (trailing("time_avg(kwh, over: 3s)"), trailing("integral(kwh, per: 1s, over: 3s)"), "162.0"),
        (windowed("time_avg(kwh)"), windowed("integral(kwh, per: 1s)"), "157.0"),
    ] {
        let stdout = edited("held", &before, &after, &["--keep-state"]).exits(0).stdout;
        assert!(stdout.contains(&format!(r#"{{"x":{last}}}"#)), "{after}: {stdout}");
    }
}

#[test]
fn alarm_keeps_its_record_when_it_becomes_decisive() {
    // The stored record is decisive in the first case. In the second, the next one replaces it.
    for (when, timer, kwh) in [("kwh == 150", "delay: 1500ms", 150), ("kwh == 0", "silent: 900ms", 7)] {
        for watermark in ["", ".watermark(per: meter)"] {
            let program = |record: &str| {
                format!(
                    "stream S = Use {watermark} .partition_by(meter) \
                     .alarm(when: if {when} then true else null, {timer}, record: \"{record}\") .emit(kwh, alarm)"
                )
            };
            let finished = edited("decisive", &program("latest"), &program("decisive"), &["--keep-state"]).exits(0);
            let raised = finished.stdout.lines().rfind(|line| line.contains("raised")).expect("it is raised");
            assert!(raised.contains(&format!(r#""kwh":{kwh},"#)), "{when} {watermark}: {}", finished.stdout);
        }
    }
}

/// Returns the time and the data of the results that follow the checkpoint.
fn results_after_edit(before: &str, after: &str, options: &[&str]) -> Vec<String> {
    let result = |line: &str| {
        let result: serde_json::Value = serde_json::from_str(line).expect("it is JSON");
        format!("{} {}", &result["timestamp"].as_str().expect("it has a time")[17..], result["data"])
    };
    edited("durations", before, after, options).exits(0).stdout.lines().map(result).collect()
}

#[test]
fn new_durations_and_conditions_apply_to_what_is_open() {
    let absence = "stream S = Use where kwh < 6 as a -> not Use where kwh == 120 .within(10s) .emit(kwh: a.kwh)";
    let pair = "stream S = Use where kwh < 6 as a -> Use where kwh == 120 as b .within(2s) .emit(kwh: b.kwh)";
    let join = "stream Low = Use .where(kwh < 6)\nstream High = Use .where(kwh == 120)\n\
                stream S = join(Low, High) .on(Low.meter == High.meter) .window(2s) .emit(kwh: Low.kwh)";
    let session = "stream S = Use .where(kwh > 100) .window(session: 1500ms) .aggregate(n: count()) .emit(n)";
    let ttl = "stream S = Use .where(kwh > 100) .remember(p: prev(kwh) ?? 0) .ttl(1500ms) .emit(p)";
    for (before, from, to, expected) in [
        (absence, "10s", "2500ms", &[r#"03.500Z {"kwh":5}"#][..]),
        (absence, "10s", "500ms", &[r#"01.500Z {"kwh":5}"#]),
        (absence, "kwh == 120", "kwh == 0", &[r#"11Z {"kwh":5}"#]),
        (pair, "2s", "5s", &[r#"04Z {"kwh":120}"#]),
        (pair, "kwh == 120", "kwh == 7", &[r#"03Z {"kwh":7}"#]),
        (&pair.replace("2s", "5s"), "5s", "2s", &[]),
        (join, "2s", "3s", &[r#"04Z {"kwh":5}"#]),
        (&join.replace("2s", "3s"), "3s", "2s", &[]),
        // What has expired stays so.
        (&join.replace("2s", "500ms"), "500ms", "3s", &[]),
        (session, "1500ms", "3s", &[r#"07Z {"n":2}"#]),
        (ttl, "1500ms", "3s", &[r#"04Z {"p":150}"#]),
        (&ttl.replace("1500ms", "3s"), "3s", "1s", &[r#"04Z {"p":0}"#]),
    ] {
        for options in [&["--end=flush"][..], &["--end=flush", "--threads=2", "--state-memory=0"]] {
            assert_eq!(results_after_edit(before, &before.replace(from, to), options), expected, "{before}: {to}");
        }
    }
}

#[test]
fn window_keeps_its_values_unless_their_definition_changes() {
    let scratch = Scratch::new("edit-tariffs");
    let tariffs = scratch.file("tariffs.csv", "meter,price\nm,2\n");
    let before = format!(
        "connector tariffs = file(path: {tariffs:?})\nevent Tariff: meter: str, price: int\n\
         table Tariffs = Tariff .from(tariffs) .key(meter)\n\
         stream S = Use .lookup(Tariffs as t, on: meter == t.meter) .select(cost: kwh * (t.price ?? 0))\n\
         .window(1m) .aggregate(total: sum(cost)) .emit(total)"
    );
    let outer = before.replace("t.meter)", "t.meter, outer: true)");
    assert_eq!(results_after_edit(&before, &outer, &[]), [r#"00Z {"total":564}"#]);
    let refused = edited("unit", &before, &before.replace("kwh *", "1000 * kwh *"), &[]).exits(2);
    refused.stderr_has(&["state would be lost", "sum(cost) has another definition"]);
}

#[test]
fn rows_from_a_stream_survive_the_rename_of_a_field() {
    let before = "stream First = Use .where(kwh == 5) .select(meter, base: kwh)\ntable Bases = First .key(meter)\n\
                  stream S = Use .where(kwh == 120) .lookup(Bases as b, on: meter == b.meter) .emit(found: b.base)";
    assert_eq!(results_after_edit(before, &before.replace("base", "least"), &[]), [r#"04Z {"found":5}"#]);
}

#[test]
fn rows_from_a_stream_are_converted_when_an_int_becomes_a_float() {
    let program = |ty: &str| {
        format!(
            "event Use: meter: str, kwh: {ty}\nstream First = Use .where(kwh == 5)\ntable Bases = First .key(meter)\n\
             stream S = Use .where(kwh == 120) .lookup(Bases as b, on: meter == b.meter) .emit(half: b.kwh / 2)"
        )
    };
    assert_eq!(results_after_edit(&program("int"), &program("float"), &[]), [r#"04Z {"half":2.5}"#]);
    edited("narrowed", &program("float"), &program("int"), &[]).exits(2).stderr_has(&["kwh of the records"]);
}
