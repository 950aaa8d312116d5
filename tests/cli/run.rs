//! `run` and `simulate` on files and standard input.

use crate::cli::ports::free_port;
use crate::cli::scratch::Scratch;
use crate::cli::{checkout, rarog, rarog_with};
use serde_json::Value;
use std::fs;

const HOT: &str = "examples/hot.vpl";
const READINGS: &str = "examples/hot.jsonl";
const VISITS: &str = "examples/visits.vpl";
const CLICKS: &str = "examples/visits.evt";

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of output is JSON")).collect()
}

#[test]
fn results_on_stdout_summary_on_stderr() {
    let finished =
        rarog(&["run", HOT, "--input", READINGS]).exits(0).stderr_has(&["in 7", "out 6", "late 0", "dead 1"]);
    let outputs = lines(&finished.stdout);
    assert_eq!(outputs.len(), 6, "{}", finished.stdout);
    assert_eq!(outputs[0]["event_type"], "Hot");
    assert_eq!(outputs[0]["timestamp"], "2026-01-01T08:00:35Z");
    assert_eq!(outputs[0]["data"]["sensor"], "s1");
    assert!(finished.stderr.contains("bad_field") && finished.stderr.contains("warm"), "a sample: {}", finished.stderr);
}

#[test]
fn run_and_simulate_variants_agree() {
    let wanted = rarog(&["run", VISITS, "--input", CLICKS]).exits(0).stdout;
    assert_eq!(lines(&wanted).len(), 9, "{wanted}");
    let clicks = fs::read_to_string(checkout().join(CLICKS)).expect("an example");
    let readings = fs::read_to_string(checkout().join(READINGS)).expect("an example");
    for args in [
        vec!["run", "-f", VISITS, "--input", CLICKS],
        vec!["run", VISITS, "-i", CLICKS, "--output", "jsonl"],
        vec!["simulate", "-p", VISITS, "-e", CLICKS],
        vec!["simulate", "--program", VISITS, "--events", CLICKS, "-w", "2"],
        vec!["simulate", "-p", VISITS, "-e", CLICKS, "--immediate", "--preload", "--partition-by", "user", "-v"],
        vec!["run", VISITS, "--input", CLICKS, "--workers", "4"],
    ] {
        let mut got: Vec<String> = rarog(&args).exits(0).stdout.lines().map(String::from).collect();
        let mut wanted: Vec<&str> = wanted.lines().collect();
        got.sort();
        wanted.sort();
        assert_eq!(got, wanted, "{args:?}");
    }
    let piped = rarog_with(&["run", VISITS, "--input", "-", "--input-format", "evt"], &clicks).exits(0);
    assert_eq!(piped.stdout, wanted);
    let piped = rarog_with(&["run", HOT, "--input", "-"], &readings).exits(0);
    assert_eq!(piped.stdout, rarog(&["run", HOT, "--input", READINGS]).stdout, "JSON lines are the default");
}

#[test]
fn late_dead_letter_keeps_all_fields() {
    let scratch = Scratch::new("late");
    let path = |name: &str| scratch.path(name);
    let program = "stream S = E.where(v > 0).watermark(out_of_order: 0s).window(1s).aggregate(n: count()).emit(n: n)";
    fs::write(path("p.vpl"), program).expect("a scratch file");
    let events = [
        r#"{"type":"E","ts":9000,"v":1}"#,
        r#"{"type":"E","ts":1000,"v":2,"more":{"deep":[1,2.0]}}"#,
        r#"{"event_type":"E","ts":2000,"data":{"v":3,"text":"a"}}"#,
    ];
    fs::write(path("in.jsonl"), events.join("\n")).expect("a scratch file");
    for workers in ["1", "2"] {
        let args =
            ["run", &path("p.vpl"), "--input", &path("in.jsonl"), "--dead-letters", &path("dead"), "-w", workers];
        rarog(&args).exits(0).stderr_has(&["late 2"]);
        let dead = lines(&fs::read_to_string(path("dead")).expect("dead letters"));
        let mut raw: Vec<&str> = dead.iter().map(|letter| letter["raw"].as_str().expect("the record")).collect();
        raw.sort_unstable();
        let wanted = [
            r#"{"event_type":"E","timestamp":"1970-01-01T00:00:01Z","ts":1000,"v":2,"more":{"deep":[1,2.0]}}"#,
            r#"{"event_type":"E","timestamp":"1970-01-01T00:00:02Z","v":3,"text":"a"}"#,
        ];
        assert_eq!(raw, wanted);
    }
}

#[test]
fn output_none_prints_counts() {
    for args in
        [vec!["run", VISITS, "--input", CLICKS, "--output", "none"], vec!["simulate", "-p", VISITS, "-e", CLICKS, "-q"]]
    {
        let finished = rarog(&args).exits(0).stderr_has(&["Visit: 4", "Seen: 5"]);
        assert_eq!(finished.stdout, "");
    }
    rarog(&["run", VISITS, "--input", READINGS, "-o", "none"]).exits(0).stderr_has(&["Visit: 0", "Seen: 0"]);
}

#[test]
fn verbose_simulate_prints_inputs() {
    let scratch = Scratch::new("verbose");
    let events = scratch.file("in.evt", "# clicks\nBATCH 5\n@1s Click { page: \"a\" }\n\nClick { page: \"b\" }\n");
    let finished = rarog(&["simulate", "-p", VISITS, "-e", &events, "--verbose"]).exits(0);
    let shown: Vec<&str> = finished.stderr.lines().filter(|line| line.starts_with("event: ")).collect();
    assert_eq!(shown, ["event: @1s Click { page: \"a\" }", "event: Click { page: \"b\" }"]);
}

#[test]
fn pretty_output() {
    let finished = rarog(&["run", HOT, "--input", READINGS, "--output", "pretty"]).exits(0);
    assert_eq!(finished.stdout.lines().count(), 6);
    let first = finished.stdout.lines().next().expect("a line");
    for part in ["2026-01-01T08:00:35Z", "Hot", "s1", "142.7"] {
        assert!(first.contains(part), "{first}");
    }
}

#[test]
fn dead_letters_are_written_to_file() {
    let scratch = Scratch::new("dead");
    let dead = scratch.path("dead.jsonl");
    let input = scratch.file(
        "in.jsonl",
        "{\"type\":\"Reading\"\n[1]\n{\"v\":1}\n{\"type\":\"Reading\",\"celsius\":\"x\"}\n{\"type\":\"Other\"}\n",
    );
    let finished = rarog(&["run", HOT, "--input", &input, "--dead-letters", &dead]).exits(0).stderr_has(&["dead 3"]);
    assert!(finished.stderr.contains("1 of types that no stream reads"), "{}", finished.stderr);
    let letters = lines(&scratch.read("dead.jsonl"));
    let reasons: Vec<&str> = letters.iter().filter_map(|letter| letter["reason"].as_str()).collect();
    assert_eq!(reasons, ["bad_json", "not_object", "bad_field"]);
    assert_eq!(letters[0]["raw"], "{\"type\":\"Reading\"");
    let events = fs::read_to_string(&input).expect("it was written");
    for letter in &letters {
        let position = letter["position"].as_u64().expect("a position") as usize;
        assert!(
            events[position..].starts_with(letter["raw"].as_str().expect("text")),
            "the byte in the file: {letter}"
        );
        assert_eq!(letter["connector"], input.as_str());
    }
    // A run without dead letters truncates the previous run's file.
    rarog(&["run", VISITS, "--input", CLICKS, "--dead-letters", &dead]).exits(0);
    assert_eq!(scratch.read("dead.jsonl"), "");
}

#[test]
fn unusable_input_reports_received_and_expected() {
    let scratch = Scratch::new("unusable");
    let input = |text: &str| scratch.file("in.jsonl", text);
    let wrong = "{\"type\":\"Reading\",\"celsius\":\"hot\"}\n";
    let message = ["any of the 3 events", "celsius", wrong.trim_end(), "Reading with at: timestamp, sensor: str"];
    rarog(&["run", HOT, "--input", &input(&format!("[1]\n{wrong}{wrong}"))]).exits(1).stderr_has(&message);
    let export = "Time;Room;Temperature\n1;oven;20,5\n";
    rarog(&["run", HOT, "--input", &input(export), "-o", "none"])
        .exits(1)
        .stderr_has(&["received: Time;Room", "expected: "]);
    // Partly valid or empty input is not an error.
    for fine in [
        format!("{wrong}{{\"type\":\"Reading\",\"celsius\":1}}\n"),
        format!("{wrong}{{\"type\":\"Other\"}}\n"),
        String::new(),
    ] {
        let finished = rarog(&["run", HOT, "--input", &input(&fine)]).exits(0);
        assert!(!finished.stderr.contains("expected:"), "{}", finished.stderr);
    }
    // With several programs, the error identifies the one that could use no event.
    let clicks = [HOT, VISITS].map(|program| program.to_owned());
    let both = ["run", &clicks[0], &clicks[1], "--input", &input(wrong)];
    rarog(&both).exits(1).stderr_has(&["rarog run: hot: cannot use the event"]);
}

#[test]
fn dead_letters_explain_invalid_json() {
    let scratch = Scratch::new("why");
    let dead = scratch.path("dead.jsonl");
    let deep = format!("{{\"type\":\"Reading\",\"x\":{}{}}}\n", "[".repeat(64), "]".repeat(64));
    let mut events = b"{\"type\":\"Reading\",\"x\":\"\xff\"}\n{\"type\":\"Reading\",\"x\":\"\\ud800\"}\n".to_vec();
    events.extend_from_slice(deep.as_bytes());
    let input = scratch.file("in.jsonl", events);
    rarog(&["run", HOT, "--input", &input, "--dead-letters", &dead]).exits(1).stderr_has(&["dead 3"]);
    let letters = lines(&scratch.read("dead.jsonl"));
    for (letter, reason) in
        letters.iter().zip(["not UTF-8: invalid byte at position 24", "surrogate", "nested deeper than 64"])
    {
        assert_eq!(letter["reason"], "bad_json");
        assert!(letter["detail"].as_str().is_some_and(|detail| detail.contains(reason)), "{letter}");
    }
    let input = scratch.file("in.evt", format!("Reading {{ x: {}1{} }}\n", "[".repeat(63), "]".repeat(63)));
    rarog(&["run", HOT, "--input", &input, "--dead-letters", &dead]).exits(1).stderr_has(&["dead 1"]);
    assert!(scratch.read("dead.jsonl").contains("nested deeper than 64"));
}

#[test]
fn byte_order_mark_is_skipped() {
    let scratch = Scratch::new("mark");
    for (name, reading, program) in [("in.jsonl", READINGS, HOT), ("in.evt", CLICKS, VISITS)] {
        let events = fs::read_to_string(checkout().join(reading)).expect("an example");
        let input = scratch.file(name, format!("\u{feff}{events}"));
        let wanted = rarog(&["run", program, "--input", reading]).exits(0).stdout;
        assert_eq!(rarog(&["run", program, "--input", &input]).exits(0).stdout, wanted, "{name}");
    }
}

#[test]
fn program_lines_may_end_with_cr() {
    let scratch = Scratch::new("returns");
    let text = format!("# A comment\n{}", fs::read_to_string(checkout().join(HOT)).expect("an example"));
    let program = scratch.file("p.vpl", text.replace('\n', "\r"));
    let wanted = rarog(&["run", HOT, "--input", READINGS]).exits(0).stdout;
    assert_eq!(rarog(&["run", &program, "--input", READINGS]).exits(0).stdout, wanted);
    let invalid = scratch.file("invalid.vpl", "# A comment\rstream S = E\r    .wher(a)\r");
    rarog(&["check", &invalid]).exits(1).stderr_has(&["invalid.vpl:3:"]);
}

#[test]
fn missing_event_time_warns_once() {
    let scratch = Scratch::new("once");
    let window = |name: &str| format!("stream {name} = A\n    .window(1m)\n    .aggregate(n: count())\n    .emit(n)\n");
    let program = scratch.file("p.vpl", format!("event A:\n    v: int\n{}{}", window("S"), window("T")));
    let input = scratch.file("in.evt", "A { v: 1 }\n");
    assert_eq!(rarog(&["check", &program]).exits(0).stderr.matches("[W0504]").count(), 2);
    assert_eq!(rarog(&["run", &program, "--input", &input]).exits(0).stderr.matches("[W0504]").count(), 1);
}

#[test]
fn timer_refuses_gap_of_decades() {
    let scratch = Scratch::new("ticks");
    let program = scratch.file("p.vpl", "stream Beat = timer(1s).emit(tick)\nstream S = A.emit(v)\n");
    let input = scratch.file("in.jsonl", "{\"v\":1}\n{\"v\":2,\"timestamp\":\"2026-01-01T00:00:00Z\"}\n");
    rarog(&["run", &program, "--input", &input]).exits(1).stderr_has(&["stream Beat", "to 2026-01-01T00:00:00Z"]);
}

#[test]
fn unused_invalid_timestamp_warns_once() {
    let scratch = Scratch::new("unreadable-time");
    fs::write(scratch.path("p.vpl"), "stream S = Meter .emit(v)").expect("a scratch file");
    let line = |time: &str| format!("{{\"type\":\"Meter\",\"v\":1,\"timestamp\":\"{time}\"}}\n");
    let input = ["2023-08-20T11:09:07Z", "2023-08-20T11:09:07", "11:09"].map(line).concat();
    fs::write(scratch.path("in.jsonl"), input).expect("a scratch file");
    let finished = rarog(&["run", &scratch.path("p.vpl"), "--input", &scratch.path("in.jsonl")]).exits(0);
    let message = format!(
        "warn: a record from {}, byte 58: field timestamp of Meter has the invalid timestamp",
        scratch.path("in.jsonl")
    );
    assert_eq!(finished.stderr.matches(&message).count(), 1, "{}", finished.stderr);
    assert_eq!(finished.stderr.matches("a record from").count(), 1, "{}", finished.stderr);
    assert_eq!(lines(&finished.stdout).len(), 3, "{}", finished.stdout);
}

#[test]
fn duplicate_program_names_suggest_fix() {
    let scratch = Scratch::new("names");
    fs::create_dir_all(scratch.path("a")).expect("the folder is writable");
    let first = scratch.file("p.vpl", "");
    let second = scratch.file("a/p.vpl", "");
    rarog(&["run", &first, &second]).exits(2).stderr_has(&["rename one, or run them separately with --name"]);
    let finished = rarog(&["run", &first, &second, "--input", CLICKS]).exits(2).stderr_has(&["rename one"]);
    assert!(!finished.stderr.contains("--name"), "{}", finished.stderr);
}

#[test]
fn unreadable_paths_suggest_fix() {
    let scratch = Scratch::new("unreadable");
    let binary = scratch.file("binary.vpl", b"event A:\n\xff\xfe");
    rarog(&["run", "examples/hto.vpl", "--input", READINGS]).exits(2).stderr_has(&["examples/hto.vpl", "hot.vpl"]);
    rarog(&["check", "no/such/program.vpl"]).exits(2).stderr_has(&["no/such/program.vpl"]);
    rarog(&["check", "docs"]).exits(2).stderr_has(&["no programs (*.vpl) in docs"]);
    rarog(&["check", &binary]).exits(2).stderr_has(&["binary.vpl", "UTF-8"]);
    rarog(&["fmt", "no.vpl"]).exits(2).stderr_has(&["no.vpl"]);
    rarog(&["run", HOT, "--input", "examples/hot.json"]).exits(2).stderr_has(&["examples/hot.json", "hot.jsonl"]);
    rarog(&["run", HOT, "--input", "examples"]).exits(2).stderr_has(&["examples"]);
    let nowhere = ["run", HOT, "--input", READINGS, "--dead-letters", "no/such/folder/dead"];
    rarog(&nowhere).exits(2).stderr_has(&["no/such/folder/dead"]);
}

#[test]
fn usage_errors_suggest_fix() {
    rarog(&["rnu", HOT]).exits(2).stderr_has(&["rnu", "'run'"]);
    rarog(&["run"]).exits(2).stderr_has(&["PROGRAM"]);
    rarog(&["run", HOT, "--inptu", "x"]).exits(2).stderr_has(&["--input"]);
    rarog(&["run", HOT, "--input", READINGS, "--workers", "0"]).exits(2).stderr_has(&["--threads"]);
    rarog(&["run", HOT, "--input", READINGS, "--output", "xml"]).exits(2).stderr_has(&["jsonl", "pretty", "none"]);
    rarog(&["run", HOT, "--connect-timeout", "5"]).exits(2).stderr_has(&["5s"]);
    rarog(&["run", HOT, VISITS, "--input", "-"]).exits(2).stderr_has(&["standard input"]);
    let help = rarog(&["run", "--help"]).exits(0);
    assert!(help.stdout.contains("Examples:") && help.stdout.contains("--dead-letters"));
    assert!(rarog(&["--version"]).exits(0).stdout.starts_with("rarog "));
    rarog(&[]).exits(2).stderr_has(&["Usage: rarog"]);
}

#[test]
fn invalid_program_does_not_run() {
    let finished = rarog(&["run", "examples/mistakes.vpl", "--input", READINGS]).exits(1).stderr_has(&["error[E0206]"]);
    assert_eq!(finished.stdout, "");
}

#[test]
fn programs_read_shared_input_independently() {
    let finished = rarog(&["run", HOT, VISITS, "--input", READINGS]).exits(0).stderr_has(&["hot: ", "visits: "]);
    let alone = rarog(&["run", HOT, "--input", READINGS]).stdout;
    assert_eq!(finished.stdout, alone, "clicks are not in this file");
}

#[test]
fn imports_resolve_relative_to_program() {
    let scratch = Scratch::new("import");
    scratch.file("events.vpl", "event A:\n    v: int\n");
    let program = scratch.file("main.vpl", "import \"events.vpl\"\nstream S = A\n    .where(v > 1)\n    .emit(v)\n");
    let input = scratch.file("in.evt", "A { v: 1 }\nA { v: 2 }\n");
    let finished = rarog(&["run", &program, "--input", &input]).exits(0);
    assert_eq!(lines(&finished.stdout).len(), 1);
    let lost = scratch.file("lost.vpl", "import \"event.vpl\"\nstream S = A\n    .emit(v)\n");
    rarog(&["run", &lost, "--input", &input]).exits(1).stderr_has(&["E0218", "event.vpl"]);
}

#[test]
fn import_paths_are_deduplicated() {
    let scratch = Scratch::new("import-twice");
    scratch.file("events.vpl", "import \"./main.vpl\"\nevent A:\n    v: int\n");
    let text = "import \"events.vpl\"\nimport \"./events.vpl\"\nstream S = A\n    .emit(v)\n";
    let program = scratch.file("main.vpl", text);
    rarog(&["check", &program]).exits(0);
}

#[test]
fn file_run_counts_alerts_without_posting() {
    let scratch = Scratch::new("alert");
    let text = "event A:\n    v: int\nstream S = A\n    .from(broker, topic: \"a\")\n    .where(v > 1)\n    .alert(webhook: \"http://localhost/\", message: \"{v}\")\n    .emit(v)\n";
    let program = scratch.file("alert.vpl", text);
    let input = scratch.file("in.evt", "A { v: 1 }\nA { v: 2 }\nA { v: 3 }\n");
    let connector = ["--connector", "broker=mqtt://localhost:1"];
    let run = |more: &[&str]| rarog(&[&["run", &program][..], &connector[..], more].concat());
    run(&["--input", &input]).exits(0).stderr_has(&["S: 2 alerts, none posted"]);
}

#[test]
fn connect_timeout_exits_with_code_3() {
    let scratch = Scratch::new("unreachable");
    let port = free_port();
    let program =
        scratch.file("p.vpl", "event A:\n    v: int\nstream S = A\n    .from(broker, topic: \"a\")\n    .emit(v)\n");
    let connector = format!("broker=mqtt://127.0.0.1:{port}");
    let finished = rarog(&["run", &program, "--connector", &connector, "--connect-timeout", "300ms"]);
    finished.exits(3).stderr_has(&[&format!("127.0.0.1:{port}")]);
}

#[test]
fn dead_letters_do_not_overwrite_inputs() {
    let scratch = Scratch::new("spare");
    let readings = fs::read_to_string(checkout().join(READINGS)).expect("an example");
    let input = scratch.file("in.jsonl", &readings);
    let program = scratch.file("p.vpl", "stream S = Reading .emit(sensor)\n");
    for dead in [&input, &program] {
        let message = ["would overwrite", dead.as_str()];
        rarog(&["run", &program, "--input", &input, "--dead-letters", dead]).exits(2).stderr_has(&message);
    }
    assert_eq!(scratch.read("in.jsonl"), readings);
}

#[test]
fn unread_event_types_warn_once_and_are_counted() {
    let scratch = Scratch::new("unread");
    let text = "connector input = stdin()\nevent Reading:\n    v: int\n    ts: timestamp\n\
                stream S = Reading\n    .from(input)\n    .emit(v)\n";
    let program = scratch.file("p.vpl", text);
    let lines = |types: &[&str]| -> String {
        types.iter().map(|of| format!("{{\"type\":\"{of}\",\"v\":1,\"ts\":1700000000000}}\n")).collect()
    };
    let warning = "of a type that no stream reads; the streams read Reading";
    let finished = rarog_with(&["run", &program], &lines(&["kitchen", "kitchen", "Reading"])).exits(0);
    assert_eq!(
        (finished.stdout.lines().count(), finished.stderr.matches(warning).count()),
        (1, 1),
        "{}",
        finished.stderr
    );
    assert!(finished.stderr.contains("2 of types that no stream reads"), "{}", finished.stderr);
    let finished = rarog_with(&["run", &program], &lines(&["Reading"])).exits(0);
    assert!(!finished.stderr.contains(warning), "{}", finished.stderr);
}

/// Event content cannot inject log lines or terminal escape sequences.
#[test]
fn stderr_escapes_control_characters() {
    let scratch = Scratch::new("forged");
    let program =
        scratch.file("p.vpl", "event E:\n    v: int\n    name: str\nstream S = E.print(name).log(message: name)\n");
    let name = "n\\n2026 ERROR FORGED\\u001b]0;title\\u0007";
    let events =
        format!("{{\"event_type\":\"E\",\"v\":1,\"name\":\"{name}\"}}\n{{\"event_type\":\"E\",\"v\":\"\u{9b}2J\"}}\n");
    let input = scratch.file("in.jsonl", events);
    let stderr = rarog(&["run", &program, "--input", &input]).exits(0).stderr;
    assert_eq!(stderr.matches("n\\n2026 ERROR FORGED\\u{1b}]0;title\\u{7}").count(), 2, "{stderr}");
    assert!(stderr.contains("\\u{9b}2J"), "{stderr}");
    assert!(!stderr.contains(|ch: char| ch != '\n' && ch.is_control()), "{stderr:?}");
}

#[test]
fn held_fields_that_exceed_a_limit_together_are_reported() {
    let scratch = Scratch::new("held-limit");
    let input = scratch.file("in.evt", "@1s R { a: 100 }\n@2s R { b: 100 }\n@9s R { a: 1, b: 1 }\n");
    let function =
        "fn slow(a, b):\n    var n = 0\n    for i in 0..(a ?? 0) * (b ?? 0):\n        n := n + 1\n    return n\n";
    for (name, operator) in [
        ("window", ".window(10s) .aggregate(x: time_avg(slow(a, b)))"),
        ("trailing", ".remember(x: time_avg(slow(a, b), over: 10s))"),
    ] {
        let program = scratch.file("p.vpl", format!("{function}stream S = R {operator} .emit(x)\n"));
        let letters = scratch.path(name);
        rarog(&["run", &program, "--input", &input, "--eval-steps", "1000", "--dead-letters", &letters]).exits(0);
        let letters = fs::read_to_string(letters).expect("it was written");
        assert!(letters.lines().count() == 1 && letters.contains("eval_limit"), "{name}: {letters}");
    }
}

#[test]
fn eval_step_limit_is_configurable() {
    let scratch = Scratch::new("eval-steps");
    let program =
        "fn points(count):\n    for i in 0..count:\n        emit Point(i: i)\nstream P = Go .process(points(count))\n";
    let program = scratch.file("p.vpl", program);
    let input = scratch.file("in.evt", "Go { count: 5 }\nGo { count: 500 }\nGo { count: 1 }\n");
    let run = ["run", &program, "--input", &input];
    let letters = scratch.path("letters");
    assert_eq!(rarog(&run).exits(0).stdout.lines().count(), 506);
    let few = rarog(&[&run[..], &["--eval-steps", "100", "--dead-letters", &letters]].concat()).exits(0);
    assert_eq!(few.stdout.lines().count(), 6, "a call emits all or nothing");
    let letters = fs::read_to_string(letters).expect("it was written");
    assert!(letters.lines().count() == 1 && letters.contains("eval_limit"), "{letters}");
}

#[cfg(unix)]
#[test]
fn run_state_is_owner_only() {
    use std::os::unix::fs::PermissionsExt;

    let scratch = Scratch::new("kept");
    let letters = scratch.path("letters");
    let state = scratch.path("state");
    rarog(&["run", HOT, "--input", READINGS, "--dead-letters", &letters, "--checkpoint-dir", &state]).exits(0);
    let mut seen = vec![std::path::PathBuf::from(letters), state.into()];
    for next in 0.. {
        let Some(path) = seen.get(next).cloned() else { break };
        let metadata = fs::metadata(&path).expect("it is there");
        let expected = if metadata.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(metadata.permissions().mode() & 0o777, expected, "{}", path.display());
        if metadata.is_dir() {
            seen.extend(fs::read_dir(&path).expect("it is ours").map(|entry| entry.expect("it is there").path()));
        }
    }
    assert!(seen.len() > 3, "{seen:?}");
}

#[test]
fn absences_that_last_beyond_the_input_are_undecided() {
    let scratch = Scratch::new("undecided");
    let input = scratch
        .file("e.evt", "@0m Paid { id: 1 }\n@170m Paid { id: 2 }\n@175m Paid { id: 3 }\n@180m Shipped { id: 3 }\n");
    for absence in ["not Shipped.during(2h)", "not Shipped .within(2h)"] {
        let program = scratch.file("p.vpl", format!("stream S = Paid -> {absence} .partition_by(id) .emit(id)"));
        let run = |end: &[&str]| rarog(&[&["run", &program, "--input", &input], end].concat()).exits(0);
        run(&[]).stderr_has(&["out 1,", "undecided at the end of the input: 1 (--end flush"]);
        for (end, results) in [("keep", "out 1,"), ("flush", "out 2,")] {
            let summary = run(&["--end", end]).stderr;
            assert!(summary.contains(results) && !summary.contains("undecided at"), "{summary}");
        }
    }
}
