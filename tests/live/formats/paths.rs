//! Log files: fields from their paths, starting at their end, and times without a year.

use super::files::append;
use super::{Directory, TIMEOUT, data, json_lines, stop, wait_for_data};
use rarog_lang::eval::builtin::times::format_time;
use rarog_lang::time_zone;
use rarog_testkit::cluster::wait_until;
use serde_json::{Value, json};

#[test]
fn paths_give_fields_and_the_topic() {
    for (extension, format, [first, second]) in [
        ("log", r#", format: "text""#, ["one\n", "two\n"]),
        ("jsonl", "", ["{\"value\":\"one\"}\n", "{\"value\":\"two\"}\n"]),
        ("csv", "", ["n,value\n1,one\n", "value,n\ntwo,2\n"]),
    ] {
        let directory = Directory::new();
        directory.write(&format!("oslo-web1.{extension}"), first);
        directory.write(&format!("rome-db.{extension}"), second);
        let program = format!(
            "connector f = file(path: \"DIR/{{site}}-{{host}}.{extension}\")\nevent Line: value: str\n\
             stream S = Line.from(f{format}).emit(value, site, host, file: last(split(topic(), \"/\")))"
        );
        let expected = [("one", "oslo", "web1"), ("two", "rome", "db")].map(
            |(value, site, host)| json!({"value": value, "site": site, "host": host, "file": format!("{site}-{host}.{extension}")}),
        );
        assert_eq!(data(&directory.run(&program, "")), expected);
        let log = directory.run(&program.replace("value: str", "value: str, host: str"), "").stderr();
        assert!(!log.contains("no column"), "{log}");
        let inputs = ["oslo-web1", "rome-db"].map(|name| format!("--input DIR/{name}.{extension} "));
        assert_eq!(data(&directory.run(&program, &inputs.concat())), expected);
        assert_eq!(data(&directory.run(&program, &inputs[1])), expected[1..]);
    }
}

#[test]
fn event_times_can_read_the_path() {
    let directory = Directory::new();
    directory.write("2024.log", "Feb 29 10:00:00 b\n");
    directory.write("2023.log", "Dec 31 23:59:59 a\n");
    let program = r#"connector f = file(path: "DIR/{year}.log")
        event Line: value: str
        stream S = Line.from(f, format: "text", timestamp: f"{year} {value[0:15]}", time_format: "%Y %b %e %T", time_zone: "UTC")
            .emit(at: event_time())"#;
    let expected = [json!({"at": "2023-12-31T23:59:59Z"}), json!({"at": "2024-02-29T10:00:00Z"})];
    assert_eq!(data(&directory.run(program, "--input DIR/2024.log --input DIR/2023.log")), expected);
}

#[test]
fn times_without_a_year_are_recent() {
    let directory = Directory::new();
    let now = std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs().cast_signed();
    let times = [300, 0].map(|days| (now - days * 86_400) * 1_000_000_000);
    let written = |ns: i64, format: &str| {
        format_time(ns, format, time_zone::find("UTC").expect("it exists")).expect("it is valid")
    };
    directory.write("syslog", times.map(|time| written(time, "%b %e %T gate cron[1]: a\n")).concat());
    let program = r#"connector f = file(path: "DIR/syslog")
        event Line: value: str
        stream S = Line.from(f, format: "text", timestamp: value[0:15], time_format: "%b %e %T", time_zone: "UTC").emit(value)"#;
    let results = json_lines(&directory.run(program, "").stdout());
    assert_eq!(
        Vec::from_iter(results.iter().map(|of| of["timestamp"].clone())),
        times.map(|time| Value::from(written(time, "%FT%TZ")))
    );
}

#[test]
fn latest_skips_old_records_only_at_the_first_start() {
    for (extension, header, line) in [("jsonl", "", "{\"n\":N}\n"), ("csv", "m,n\n", "\"two\nlines\",N\n")] {
        let directory = Directory::new();
        let line = |n: u32| line.replace('N', &n.to_string());
        let [old, new] = ["old", "new"].map(|name| format!("{name}.{extension}"));
        let program = format!(
            "connector f = file(path: \"DIR/???.{extension}\", follow: true)\nstream S = R.from(f, start: \"latest\").emit(n)"
        );
        let unfinished = line(3);
        let (head, tail) = unfinished.split_at(3);
        directory.write(&old, [header, &line(1), &line(2), head].concat());
        let options = "--checkpoint-dir DIR/state --checkpoint-interval 1h";
        let mut process = directory.start(&program, options);
        let has_checkpoint = || {
            let pipeline = std::fs::read_dir(directory.path("state")).ok()?.next()?.ok()?;
            let files = std::fs::read_dir(pipeline.path()).ok()?.flatten().map(|file| file.path());
            // A checkpoint counts only once it has been renamed.
            files.filter(|path| path.extension().is_some_and(|extension| extension == "checkpoint")).find(|path| {
                std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("has_started"))
            })
        };
        wait_until("a checkpoint", TIMEOUT, has_checkpoint);
        process.kill();
        assert_eq!(process.stdout(), "");

        append(&directory, &old, tail);
        directory.write(&new, [header, &line(4)].concat());
        let process = directory.start(&program, options);
        let mut numbers = wait_for_data(&process, 2);
        numbers.sort_by_key(|record| record["n"].as_u64());
        assert_eq!(numbers, [json!({"n": 3}), json!({"n": 4})]);
        stop(process);
    }
}
