//! Runs on files of past events: merging, sorting, time zones, computed times, and cells that are not numbers.

use crate::cli::process::Finished;
use crate::cli::rarog;
use crate::cli::scratch::Scratch;
use serde_json::{Value, json};

const READING: &str = "event R:\n    at: timestamp\n    n: int\n";

/// Runs a program with each file as an `--input`.
fn run(scratch: &Scratch, program: &str, files: &[(&str, &str)], options: &[&str]) -> Finished {
    let program = scratch.file("program.vpl", program);
    let paths: Vec<String> = files.iter().map(|(name, content)| scratch.file(name, content)).collect();
    let inputs = paths.iter().flat_map(|path| ["--input", path]);
    rarog(&["run", &program].into_iter().chain(inputs).chain(options.iter().copied()).collect::<Vec<_>>())
}

fn column(finished: &Finished, name: &str) -> Value {
    let value = |line| serde_json::from_str::<Value>(line).expect("a line of JSON")["data"][name].take();
    finished.stdout.lines().map(value).collect()
}

#[test]
fn inputs_of_different_formats_are_merged_by_event_time() {
    let files = [
        ("a.csv", "n;at\n1;2026-01-01 10:00\n4;2026-01-01 13:00\nx;2026-01-01 13:30\n"),
        ("b.jsonl", "{\"at\":\"2026-01-01T10:00:00Z\",\"n\":2}\n{\"at\":\"2026-01-01T11:00:00Z\",\"n\":3}\n"),
    ];
    let program = format!("{READING}stream S = R.emit(n)");
    let finished = run(&Scratch::new("merged"), &program, &files, &["--time-zone", "Europe/Berlin"]);
    assert_eq!(column(&finished.exits(0).stderr_has(&["bad_field", "a.csv"]), "n"), json!([1, 2, 3, 4]));
}

#[test]
fn newest_first_file_suggests_sort_to_a_strict_stream() {
    let rows: String = (0..20).rev().map(|n| format!("2026-01-01T00:{n:02}:00Z,{n}\n")).collect();
    let files = [("a.csv", &*format!("at,n\n{rows}"))];
    let program = format!("{READING}stream S = R.watermark(out_of_order: 1s).window(10m).aggregate(n: sum(n)).emit(n)");
    let scratch = Scratch::new("newest-first");
    run(&scratch, &program, &files, &[]).stderr_has(&["--sort"]);
    let sorted = run(&scratch, &program, &files, &["--sort"]).exits(0).stderr_has(&["late 0"]);
    assert_eq!(column(&sorted, "n"), json!([45, 145]));
}

#[test]
fn end_of_the_input_fires_what_it_is_told() {
    let files = [("a.evt", "@0s Order { id: 1 }\n@40s Order { id: 2 }\n@100s Order { id: 3 }\n")];
    let program = "stream S = Order as o -> not Paid where id == o.id .within(1m) .emit(id: o.id)\n\
                   stream Open = Order .window(1h) .aggregate(id: 10 * count()) .emit(id)";
    let scratch = Scratch::new("end");
    let from_file =
        format!("connector f = file(path: \"{}\")\nstream In = Order.from(f)\n{program}", scratch.path("a.evt"));
    for (options, ids) in [
        (&[][..], json!([1, 2, 30])),
        (&["--threads", "2", "--state-memory", "0"], json!([1, 2, 30])),
        (&["--end", "flush"], json!([1, 2, 3, 30])),
        (&["--end", "keep"], json!([1])),
    ] {
        assert_eq!(column(&run(&scratch, program, &files, options).exits(0), "id"), ids, "{options:?}");
        assert_eq!(column(&run(&scratch, &from_file, &[], options).exits(0), "id"), ids, "{options:?}");
    }
}

#[test]
fn file_that_ends_first_holds_nothing_back() {
    let scratch = Scratch::new("end-first");
    let orders = scratch.file("o.evt", "@0m Order { id: 1 }\n@10m Order { id: 2 }\n@60m Order { id: 3 }\n");
    let payments = scratch.file("p.evt", "@5m Paid { id: 1 }\n");
    let program = format!(
        "connector o = file(path: {orders:?})\nconnector p = file(path: {payments:?})\n\
         stream O = Order .from(o)\nstream P = Paid .from(p)\n\
         stream S = O as o -> not P where id == o.id .within(10m) .emit(id: o.id)"
    );
    for end in ["close", "keep"] {
        assert_eq!(column(&run(&scratch, &program, &[], &["--end", end]).exits(0), "id"), json!([2]), "{end}");
    }
}

#[test]
fn timestamp_takes_an_expression_or_days() {
    let scratch = Scratch::new("computed-time");
    let times = |parameters: &str, csv: &str| {
        let program =
            format!("connector f = file(path: \"x\")\nstream S = R.from(f, {parameters}).emit(t: event_time())");
        column(&run(&scratch, &program, &[("a.csv", csv)], &[]).exits(0), "t")
    };
    let joined = times(r#"timestamp: Date + " " + Time, time_zone: "+01:00""#, "Date,Time\n2026-03-02,08:10:00\n");
    assert_eq!(joined, json!(["2026-03-02T07:10:00Z"]));
    assert_eq!(times(r#"timestamp: "day", time_unit: "d""#, "day,x\n20000.5,1\n"), json!(["2024-10-04T12:00:00Z"]));
}

#[test]
fn placeholders_and_units_apply_to_declared_columns_only() {
    let program = "event R:\n    temperature: float\n    open: bool\n    note: str\n    other: any\nstream S = R.emit(temperature, open, note, other)";
    let csv = "Temperature [°C],Open,Note,other\n4.5,yes,n/a,no\nn/a,No,-,-\nNaN,true,yes,NaN\n-,no,a,b\n#N/A,no,a,b\n";
    let finished = run(&Scratch::new("placeholders"), program, &[("a.csv", csv)], &[])
        .exits(0)
        .stderr_has(&["dead 0", "#N/A): 4"]);
    assert_eq!(column(&finished, "temperature"), json!([4.5, null, null, null, null]));
    assert_eq!(column(&finished, "open"), json!([true, false, true, false, false]));
    assert_eq!(column(&finished, "note"), json!(["n/a", "-", "yes", "a", "a"]));
    assert_eq!(column(&finished, "other"), json!(["no", "-", "NaN", "b", "b"]));
}

#[test]
fn file_source_warns_about_a_missing_column() {
    let scratch = Scratch::new("missing-column");
    let path = scratch.file("a.csv", "at,amount_eur\n2026-01-01T00:00:00Z,5\n");
    let program = format!("connector f = file(path: \"{path}\")\n{READING}stream S = R.from(f).where(n > 1).emit(n)");
    run(&scratch, &program, &[], &[]).exits(0).stderr_has(&["column", "amount_eur"]);
}

#[test]
fn alarm_does_not_wait_for_the_history_of_another_stream() {
    let scratch = Scratch::new("two-histories");
    let reading = |n: u64, ms: u64| format!("{}\n", json!({"n": n, "at": 1_700_000_000_000 + ms}));
    let files = [
        ("old", reading(9, 0)),
        ("new", reading(1, 1000)),
        ("other_old", (2000..30_000).map(|ms| reading(1, ms)).collect()),
        ("other_new", String::new()),
    ];
    let connectors = files.map(|(name, text)| {
        format!("connector {name} = file(path: {:?})\n", scratch.file(&format!("{name}.jsonl"), &text))
    });
    for watermark in ["", ".watermark(out_of_order: 5s)"] {
        let program = format!(
            "{READING}{}event Other {{ at: timestamp }}
stream Hot = R.from(new, history: old){watermark}.alarm(when: n > 4).emit(alarm)
stream Never = Other.from(other_new, history: other_old).window(5s).aggregate(n: count()).where(n > 1000000).emit(n)",
            connectors.concat()
        );
        let finished = run(&scratch, &program, &[], &[]).exits(0);
        assert_eq!(column(&finished, "alarm"), json!(["raised", "cleared"]), "{watermark}");
    }
}

#[test]
fn window_of_a_lagging_key_waits_for_its_first_live_record() {
    let scratch = Scratch::new("history-start");
    let reading =
        |minute: u32, device: &str| format!("{{\"ts\": {}, \"d\": \"{device}\"}}\n", 1_767_225_600 + 60 * minute);
    let past: String = [reading(0, "b")].into_iter().chain((0..=20).map(|minute| reading(minute, "a"))).collect();
    let live: String = (21..26).map(|minute| reading(minute, "a")).chain([reading(1, "b")]).collect();
    let program = format!(
        "connector past = file(path: {:?})\nconnector live = file(path: {:?})\n\
         stream W = R.from(live, history: past).watermark(per: d, idle: 2m).partition_by(d)\n\
         .window(10m).aggregate(n: count()).emit(d, n)",
        scratch.file("past.jsonl", past),
        scratch.file("live.jsonl", live),
    );
    for rows in ["1", "2", "1000"] {
        let finished = run(&scratch, &program, &[], &["--batch-rows", rows]).exits(0);
        assert_eq!(column(&finished, "d"), json!(["b", "a"]), "{rows} rows per batch");
    }
}
