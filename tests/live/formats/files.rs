//! File sinks with per-record paths, and sources that follow files.

use super::{Directory, TIMEOUT, data, stop, wait_for_data};
use crate::live::cluster::commands::{rarog, repair_outages};
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use serde_json::json;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write;

const ROUTED: &str = r#"connector i = file(path: "DIR/in.jsonl")
connector o = file(paths: "DIR/out/{day}/{site}.csv")
connector all = file(path: "DIR/all.csv")
event R:
    day: int
    site: str
    n: int
stream S = R.from(i).to(o, format: "csv", body: {n: n, site: site}).to(all, format: "csv", body: {n: n})
"#;

#[test]
fn routed_files_are_exactly_once_across_kills() {
    const RECORDS: usize = 60_000;
    let directory = Directory::new();
    let line = |n: usize| format!("{{\"day\":{},\"site\":\"s{}\",\"n\":{n}}}\n", n / 6_000, n % 30);
    directory.write("in.jsonl", (0..RECORDS).map(line).collect::<String>());
    let options = "--checkpoint-dir DIR/state --checkpoint-interval 20ms --batch-rows 200 --workers 2";
    for day in [0, 2, 4, 6] {
        // The first kill precedes the first checkpoint.
        let mut process = directory.start(ROUTED, &options.replace("20ms", if day == 0 { "1h" } else { "20ms" }));
        wait_until("a new file", TIMEOUT, || directory.path(&format!("out/{day}/s7.csv")).exists().then_some(()));
        process.kill();
    }
    directory.run(ROUTED, options);
    for (day, site) in (0..10).flat_map(|day| (0..30).map(move |site| (day, site))) {
        let mut expected = String::from("n,site\n");
        for n in (day * 6_000 + site..(day + 1) * 6_000).step_by(30) {
            _ = writeln!(expected, "{n},s{site}");
        }
        assert_eq!(directory.read(format!("out/{day}/s{site}.csv")), expected);
    }
    let all: String = (0..RECORDS).map(|n| format!("{n}\n")).collect();
    assert!(directory.read("all.csv") == format!("n\n{all}"), "all.csv has duplicates or gaps");
}

#[test]
fn values_cannot_escape_path_segment_or_csv_cell() {
    let directory = Directory::new();
    let sites = ["../../escape", "..", "=1+1", "a,\"b\""];
    directory.write("in.jsonl", sites.map(|site| format!("{}\n", json!({"day": 1, "site": site, "n": -1}))).concat());
    directory.run(&ROUTED.replace("{day}/{site}.csv", "{site}/x.csv"), "");
    assert_eq!(fs::read_dir(directory.path("out")).expect("it was created").count(), 2);
    assert_eq!(directory.read("out/=1+1/x.csv"), "n,site\n-1,'=1+1\n");
    assert_eq!(directory.read("out/a,\"b\"/x.csv"), "n,site\n-1,\"a,\"\"b\"\"\"\n");
    directory.assert_dead(&[("undeliverable", "starts a directory"), ("undeliverable", "path segment")]);
}

#[test]
fn csv_files_have_one_header() {
    let directory = Directory::new();
    directory.write("in.jsonl", "{\"a\":1,\"timestamp\":5}\n");
    let program = r#"connector i = file(path: "DIR/in.jsonl")
        connector o = file(path: "DIR/out.csv")
        stream S = R.from(i).emit(a).to(o, format: "csv")"#;
    for program in [program, program, &program.replace("emit(a)", "emit(b: a)")] {
        directory.run(program, "");
    }
    let row = "S,1970-01-01T00:00:00.005Z,1\n";
    assert_eq!(directory.read("out.csv"), format!("event_type,timestamp,a\n{row}{row}"));
    directory.assert_dead(&[("undeliverable", "header")]);
}

pub(super) fn append(directory: &Directory, name: &str, text: &str) {
    let file = File::options().append(true).create(true).open(directory.path(name));
    file.and_then(|mut file| file.write_all(text.as_bytes())).expect("the directory is writable");
}

#[test]
fn follow_survives_rotation_truncation_and_restarts() {
    let directory = Directory::new();
    let program = r#"connector log = file(path: "DIR/app.log", follow: true)
        stream S = Line.from(log, format: "text").where(event_time() > @2026-01-01).emit(value)"#;
    let rotate = |to: &str| fs::rename(directory.path("app.log"), directory.path(to)).expect("the log exists");
    let lines = |lines: &[&str]| lines.iter().map(|line| json!({"value": line})).collect::<Vec<_>>();
    append(&directory, "app.log", "first\nsec");
    let process = directory.start(program, "--checkpoint-dir DIR/state");
    wait_for_data(&process, 1);
    append(&directory, "app.log", "ond\n");
    wait_for_data(&process, 2);
    rotate("app.log.1");
    append(&directory, "app.log.1", "in the old file\n");
    append(&directory, "app.log", "rotated\n");
    wait_for_data(&process, 4);
    directory.write("app.log", "truncated, and longer\n");
    let expected = lines(&["first", "second", "in the old file", "rotated", "truncated, and longer"]);
    assert_eq!(wait_for_data(&process, 5), expected);
    stop(process);

    append(&directory, "app.log", "while stopped\n");
    rotate("app.log.2");
    append(&directory, "app.log", "rotated while stopped\n");
    let process = directory.start(program, "--checkpoint-dir DIR/state");
    assert_eq!(wait_for_data(&process, 2), lines(&["while stopped", "rotated while stopped"]));
    stop(process);
}

fn log_program(path: &str) -> String {
    format!(
        "connector log = file(path: \"DIR/{path}\", follow: true)\nevent Line: value: str\n\
         stream S = Line.from(log, format: \"text\").emit(value)"
    )
}

fn values(lines: &[&str]) -> Vec<serde_json::Value> {
    lines.iter().map(|line| json!({"value": line})).collect()
}

#[test]
fn declared_text_lines_are_verbatim() {
    let lines =
        ["\tat Cart.pay ", r#"{"level":"ERROR"}"#, r#"{"value":"x","@topic":"t"}"#, "\"quoted\"", "true", "1.50"];
    let directory = Directory::new();
    directory.write("app.log", [b"\xef\xbb\xbf", lines.join("\r\n").as_bytes(), b"\n\nt\xe9st\n"].concat());
    let expected = values(&[&lines[..], &["t\u{fffd}st"]].concat());
    let program = |path: &str| log_program(path).replace(", follow: true", "");
    for (path, options) in [("app.log", ""), ("app.*", ""), ("other.log", "--input DIR/app.log")] {
        assert_eq!(data(&directory.run(&program(path), options)), expected, "{path}");
    }
    let to_file = program("other.log") + ".to(out, body: value)\nconnector out = file(path: \"DIR/out\")";
    directory.run_with_restarts(&to_file.replace("other.log", "app.log"), "--batch-rows 2");
    assert_eq!(directory.read("out"), lines.join("\n") + "\nt\u{fffd}st\n");
    directory.write("events", "{\"value\": \"an event\"}\n");
    assert_eq!(data(&directory.run(&program("app.log"), "--input DIR/events")), values(&["an event"]));
}

#[test]
fn copy_and_truncate_repeats_nothing() {
    let directory = Directory::new();
    let copy = |to: &str| fs::copy(directory.path("app.log"), directory.path(to)).expect("the log exists");
    append(&directory, "app.log", "one\n");
    let process = directory.start(&log_program("app.log*"), "");
    wait_for_data(&process, 1);
    copy("app.log.1");
    directory.write("app.log", "two\n");
    wait_for_data(&process, 2);

    // This copy lacks the last line.
    copy("copy");
    append(&directory, "app.log", "three\n");
    wait_for_data(&process, 3);
    fs::rename(directory.path("copy"), directory.path("app.log.2")).expect("the copy exists");
    directory.write("app.log", "four\n");
    wait_for_data(&process, 4);

    directory.write("longer", "four\nfive\n");
    fs::rename(directory.path("longer"), directory.path("app.log")).expect("the copy exists");
    wait_for_data(&process, 5);

    // A copy without a truncation is a file of its own. It is read last, after any repetition would have been.
    copy("app.log.3");
    assert_eq!(wait_for_data(&process, 7), values(&["one", "two", "three", "four", "five", "four", "five"]));
    stop(process);
}

#[test]
fn hole_after_truncation_is_skipped() {
    let directory = Directory::new();
    let mut writer = File::create(directory.path("app.log")).expect("the directory is writable");
    writer.write_all(("\n".repeat(2 << 20) + "one\n").as_bytes()).expect("the file is writable");
    let process = directory.start(&log_program("app.log"), "");
    wait_for_data(&process, 1);
    writer.set_len(0).and_then(|()| writer.write_all(b"two\n")).expect("the file is writable");
    assert_eq!(wait_for_data(&process, 2), values(&["one", "two"]));
    stop(process);
}

#[test]
fn decimal_setting_overrides_detection() {
    let directory = Directory::new();
    directory.write("in.csv", "v;k\n0;a\n1.234;b\n");
    for (setting, options, value) in
        [("", "", 1234.0), (", decimal: \".\"", "", 1.234), (", decimal: \".\"", "--input DIR/in.csv", 1.234)]
    {
        let program = format!(
            "connector f = file(path: \"DIR/in.csv\")\nevent R: v: float\nstream S = R.from(f{setting}).emit(v)"
        );
        let run = directory.run(&program, options);
        assert_eq!(data(&run)[1], json!({"v": value}));
        assert_eq!(run.stderr().contains("decimal: \".\""), setting.is_empty(), "{}", run.stderr());
    }
}

#[test]
fn skipped_aggregate_values_are_reported() {
    let directory = Directory::new();
    directory.write("in.jsonl", "{\"v\":1}\n{\"v\":\"19.90\"}\n{\"v\":null}\n{\"v\":true}\n");
    for streams in [
        "stream S = R.window(1m).aggregate(total: sum(v)).emit(total)",
        "table T = R.key(v)\nview V = T.group_by(all: 1).aggregate(total: sum(v))\nstream S = V.changes().emit(after)",
    ] {
        let stderr = directory.run(streams, "--input DIR/in.jsonl").stderr();
        assert_eq!(stderr.matches("has skipped a").count(), 1, "{stderr}");
        assert!(stderr.contains("because they are not numbers: 2"), "{stderr}");
    }
}

#[needs(Mosquitto)]
#[test]
fn followed_file_and_routed_outputs_survive_a_failover() {
    let mut cluster = Cluster::start(&Layout::independent(1, &[0, 0]));
    let directory = Directory::new();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    let program = r#"connector log = file(path: "DIR/in.log", follow: true)
        connector o = file(paths: "DIR/out/{k}")
        stream S = R.from(log).to(o, body: n)"#;
    directory.write("logs.vpl", program.replace("DIR", &directory.0.to_string_lossy()));
    rarog(&cluster, &["deploy", &directory.path("logs.vpl").to_string_lossy(), "--wait"]);
    let log = |key: &str, n: u64| {
        append(&directory, "in.log", &format!("{}\n", json!({"k": key, "n": n})));
        let has_it = || directory.read(format!("out/{key}")).ends_with(&format!("{n}\n")).then_some(());
        wait_until("the line", TIMEOUT, has_it);
    };
    log("a", 1);
    wait_until("a checkpoint", TIMEOUT, || cluster.checkpoint(0, "logs"));
    log("b", 2);
    let index = cluster.worker(&cluster.wait_placed(0, "logs", "", TIMEOUT).0);
    cluster.workers[index].kill();
    log("a", 3);
    log("b", 4);
    assert_eq!([directory.read("out/a"), directory.read("out/b")], ["1\n3\n", "2\n4\n"]);
    repair_outages(&mut cluster);
}

#[test]
fn followed_glob_picks_up_new_csv_files() {
    let directory = Directory::new();
    let program = r#"connector logs = file(path: "DIR/*.csv", follow: true)
        stream S = R.from(logs).emit(a, b)"#;
    directory.write("1.csv", "a,b\n1,2\n");
    let process = directory.start(program, "");
    wait_for_data(&process, 1);
    directory.write("2.csv", "b;a\n3;4\n");
    wait_for_data(&process, 2);
    append(&directory, "1.csv", "5,6\n");
    assert_eq!(wait_for_data(&process, 3), [json!({"a": 1, "b": 2}), json!({"a": 4, "b": 3}), json!({"a": 5, "b": 6})]);
    stop(process);
}

#[test]
fn globs_are_merged_by_event_time_across_checkpoints() {
    let directory = Directory::new();
    for file in 0..3 {
        let rows: String = (file..900).step_by(3).map(|n| format!("{},{n}\n", 1_769_846_400 + n)).collect();
        directory.write(&format!("part{file}.csv"), format!("timestamp,n\n{rows}"));
    }
    let program = r#"connector parts = file(path: "DIR/part?.csv")
        connector o = file(path: "DIR/numbers")
        stream S = R.from(parts).emit(n).to(o, format: "text")"#;
    directory.run_with_restarts(program, "--workers 2 --batch-rows 200");
    assert_eq!(directory.read("numbers"), (0..900).map(|n| format!("{n}\n")).collect::<String>());
    directory.write("part?.csv", "n\n7\n");
    directory.write("numbers", "");
    directory.run(program, "");
    assert_eq!(directory.read("numbers"), "7\n", "a file has exactly this name");
}

#[test]
fn future_record_does_not_hold_back_its_file() {
    let directory = Directory::new();
    for file in ["a", "b"] {
        let mut times: Vec<u64> = (1_769_846_400..).take(30).collect();
        if file == "b" {
            times.insert(3, 4_000_000_000);
        }
        let lines: String = times.iter().map(|ts| format!("{}\n", json!({"ts": ts, "file": file}))).collect();
        directory.write(&format!("part-{file}.jsonl"), lines);
    }
    let program = r#"connector parts = file(path: "DIR/part-*.jsonl")
        connector o = file(path: "DIR/counts")
        stream S = R.from(parts).partition_by(file).window(10s).aggregate(n: count()).emit(n).to(o, format: "text")"#;
    directory.run(program, "");
    assert_eq!(directory.read("counts"), "10\n".repeat(6));
}

#[test]
fn restart_keeps_tie_order_of_unread_files() {
    let directory = Directory::new();
    let program = r#"connector logs = file(path: "DIR/part*.jsonl", follow: true)
        stream S = R.from(logs).emit(n)"#;
    let line = |n: u64| format!("{}\n", json!({"ts": 1_769_846_400, "n": n}));
    directory.write("part1.jsonl", "");
    directory.write("part2.jsonl", line(0));
    let process = directory.start(program, "--checkpoint-dir DIR/state");
    wait_for_data(&process, 1);
    stop(process);

    append(&directory, "part1.jsonl", &line(1));
    append(&directory, "part2.jsonl", &line(2));
    let process = directory.start(program, "--checkpoint-dir DIR/state");
    assert_eq!(wait_for_data(&process, 2), [json!({"n": 1}), json!({"n": 2})]);
    stop(process);
}

#[test]
fn files_rotated_during_an_outage_are_read_in_order() {
    for is_empty in [false, true] {
        let directory = Directory::new();
        let rotate = |to: &str| fs::rename(directory.path("app.log"), directory.path(to)).expect("the log exists");
        directory.write("app.log.9", "old\n");
        directory.write("other.log", "ready\n");
        let program = log_program("app.log")
            + "\nconnector other = file(path: \"DIR/other.log\", follow: true)\n\
               stream T = Line.from(other, format: \"text\").emit(value)";
        // Creation times are coarse.
        let next_tick = || {
            let created = |name: &str| fs::metadata(directory.path(name)).and_then(|of| of.modified()).ok();
            directory.write("before", "x");
            wait_until("the next tick", TIMEOUT, || {
                directory.write("after", "x");
                (created("after") > created("before")).then_some(())
            });
        };
        next_tick();
        directory.write("app.log", if is_empty { "" } else { "one\n" });
        let process = directory.start(&program, "--checkpoint-dir DIR/state");
        wait_for_data(&process, if is_empty { 1 } else { 2 });
        stop(process);

        for (line, name) in [("two\n", "app.log.3"), ("three\n", "app.log.2"), ("four\n", "app.log.1")] {
            append(&directory, "app.log", line);
            rotate(name);
            next_tick();
        }
        directory.write("app-errors.log", "another log\n");
        directory.write("app.log", "five\n");
        let process = directory.start(&program, "--checkpoint-dir DIR/state");
        assert_eq!(wait_for_data(&process, 4), values(&["two", "three", "four", "five"]));
        stop(process);
    }
}

#[test]
fn oversized_multiline_record_is_one_dead_letter() {
    let directory = Directory::new();
    directory.write("app.log", format!("a\nb\n{}c\n at d\n", " at some.method(Class.java:7)\n".repeat(100_000)));
    let program =
        log_program("app.log").replace(", follow: true", "").replace(").emit", r#", multiline: r"^\w").emit"#);
    assert_eq!(data(&directory.run(&program, "")), values(&["a", "c\n at d"]));
    directory.assert_dead(&[("too_large", "1 MiB")]);
}

#[test]
fn event_option_makes_a_type_column_ordinary() {
    let directory = Directory::new();
    let program = "stream S = R.emit(k, kind: type)\nstream T = Q.emit(q: k)";
    for (text, expected) in [
        ("k,type\n1,deposit\n2,\n", json!([{"k": 1, "kind": "deposit"}, {"k": 2}])),
        ("k,Type\n1,deposit\n", json!([{"k": 1, "kind": "deposit"}])),
        ("k,type\n1,Other\n2,Q\n", json!([{"q": 2}])),
    ] {
        directory.write("in.csv", text);
        assert_eq!(json!(data(&directory.run(program, "--input DIR/in.csv --event R"))), expected, "{text}");
    }
}
