//! `check`, `fmt`, `explain`, `graph`.

use crate::cli::scratch::Scratch;
use crate::cli::{checkout, rarog, rarog_with};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;

const HOT: &str = "examples/hot.vpl";
const SENSORS: &str = "examples/sensors.vpl";
const MISTAKES: &str = "examples/mistakes.vpl";

#[test]
fn valid_program_checks_silently() {
    let finished = rarog(&["check", HOT, SENSORS, "examples/visits.vpl", "examples/relay.vpl"]).exits(0);
    assert_eq!((finished.stdout.as_str(), finished.stderr.as_str()), ("", ""));
    let finished = rarog(&["check", "--format", "json", HOT]).exits(0);
    assert_eq!(finished.stdout, "");
}

#[test]
fn check_reports_all_errors() {
    let finished = rarog(&["check", "--format", "json", MISTAKES]).exits(1);
    let diagnostics: Vec<Value> =
        finished.stdout.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect();
    let errors: Vec<&Value> = diagnostics.iter().filter(|d| d["severity"] == "error").collect();
    let codes: BTreeSet<&str> = errors.iter().filter_map(|d| d["code"].as_str()).collect();
    assert_eq!((errors.len(), codes.len()), (10, 10), "{}", finished.stdout);
    let place = |d: &Value| (d["line"].as_u64().expect("a line"), d["column"].as_u64().expect("a column"));
    assert!(diagnostics.is_sorted_by_key(place), "in the order of the text: {}", finished.stdout);
    for error in errors {
        assert!(error["message"].as_str().is_some_and(|message| !message.is_empty()), "{error}");
        assert!(error["help"].as_str().is_some_and(|help| !help.is_empty()), "missing help: {error}");
        assert!(error["end_column"].as_u64() > error["column"].as_u64(), "{error}");
    }
}

#[test]
fn human_diagnostics_show_location() {
    let finished = rarog(&["check", MISTAKES]).exits(1);
    assert_eq!(finished.stdout, "", "diagnostics go to stderr");
    let text = finished.stderr;
    assert_eq!(text.matches("error[E").count(), 10, "{text}");
    assert!(text.contains(" --> examples/mistakes.vpl:14:12\n"), "{text}");
    assert!(text.contains("celsius") && text.contains("^^^^^^^"), "{text}");
    assert!(text.ends_with("\n10 errors, 2 warnings; `rarog explain E0211` shows an example\n"), "{text}");
}

#[test]
fn kafka_connector_errors_only_block_live_runs() {
    const PROGRAM: &str = "tests/cases/connector-declared-only/program.vpl";
    let checked = rarog(&["check", PROGRAM]).exits(0).stderr_has(&["W0600", "connector Orders"]);
    assert!(!checked.stderr.contains("error["), "{}", checked.stderr);
    rarog(&["run", PROGRAM]).exits(1).stderr_has(&["error[E0600]", "connector Orders"]);
}

#[test]
fn check_accepts_multiple_programs() {
    let finished = rarog(&["check", "--format", "json", MISTAKES, HOT, MISTAKES]).exits(1);
    assert_eq!(finished.stdout.lines().filter(|line| line.contains(r#""error""#)).count(), 20);
}

#[test]
fn check_directory_uses_group_connectors() {
    let scratch = Scratch::new("folder");
    let program = "event A:\n    v: int\nstream S = A\n    .from(plant, topic: \"a\")\n    .emit(v)\n";
    for group in ["line", "oven"] {
        fs::create_dir(scratch.path(group)).expect("the folder is new");
        scratch.file(&format!("{group}/p.vpl"), program);
    }
    scratch.file("line/group.toml", "[connectors.plant]\ntype = \"mqtt\"\nhost = \"localhost\"\n");
    let folder = scratch.path("");
    let finished = rarog(&["check", &folder]).exits(1).stderr_has(&["E0204", "oven/p.vpl"]);
    assert!(!finished.stderr.contains("line/p.vpl"), "{}", finished.stderr);
    rarog(&["check", &folder, "--connector", "plant=mqtt://localhost"]).exits(0);
}

#[test]
fn connector_flag_declares_connector() {
    let scratch = Scratch::new("connector");
    const PROGRAM: &str = "event A:\n    v: int\nstream S = A\n    .from(broker, topic: \"a\")\n    .emit(v)\n";
    let program = scratch.file("p.vpl", PROGRAM);
    rarog(&["check", &program]).exits(1).stderr_has(&["E0204", "broker"]);
    for url in ["broker=mqtt://localhost:1883", "broker=mqtt://user:secret@localhost", "broker=file:a.jsonl"] {
        rarog(&["check", &program, "--connector", url]).exits(0);
    }
    for wrong in ["broker", "broker=", "=mqtt://localhost", "broker=mqtt://h:x", "broker=mqtt://", "broker=ftp://h"] {
        rarog(&["check", &program, "--connector", wrong]).exits(2).stderr_has(&["--connector", wrong]);
    }
    // The error quotes the rejected URL with its password redacted.
    let url = "mqtt://user:hush@h:x";
    let declared = scratch.file("declared.vpl", format!("connector broker = mqtt(url: \"{url}\")\n{PROGRAM}"));
    for (args, code) in [
        (["check", &program, "--connector", &format!("broker={url}")], 2),
        (["run", &program, "--connector", &format!("broker={url}")], 2),
        (["connectors", "add", "broker", url], 2),
        (["check", &declared, "--format", "human"], 1),
        (["check", &declared, "--format", "json"], 1),
    ] {
        let finished = rarog(&args).exits(code);
        let text = format!("{}{}", finished.stdout, finished.stderr);
        assert!(text.contains("mqtt://***@h:x") && !text.contains("hush"), "{args:?}: {text}");
    }
}

#[test]
fn unknown_connector_flag_is_error() {
    let scratch = Scratch::new("unknown-connector");
    let text = "connector broker = mqtt(host: \"h\")\nconnector spare = console()\n\
                event A:\n    v: int\nstream S = A\n    .from(broker, topic: \"a\")\n    .emit(v)\n";
    let program = scratch.file("p.vpl", text);
    let input = scratch.file("in.evt", "A { v: 1 }\n");
    let run = |connector: &str| rarog(&["run", &program, "--input", &input, "--connector", connector]);
    run("borker=mqtt://localhost").exits(2).stderr_has(&["--connector borker", "did you mean broker?"]);
    run("x=console:").exits(2).stderr_has(&["--connector x", "broker, spare"]);
    // Declared but unused.
    run("spare=console:").exits(0);
    for command in ["check", "explain", "graph"] {
        rarog(&[command, &program, "--connector", "x=console:"]).exits(2).stderr_has(&["--connector x"]);
        rarog(&[command, HOT, "--connector", "x=console:"]).exits(2).stderr_has(&["the program uses no connectors"]);
    }
}

#[test]
fn invalid_sources_and_sinks_report_location() {
    let text = "connector b = mqtt(host: \"h\")\nconnector out = console()\nevent A:\n    v: int\n\
                stream S = A\n    .from(b, topic: \"a/#/b\")\n    .to(b, topic: \"x/+\")\n\
                stream T = A\n    .from(out)\n    .emit(v)\n";
    let finished = rarog_with(&["check", "-"], text).exits(1);
    finished.stderr_has(&[
        "`a/#/b` is not a valid topic filter",
        "topic `x/+`",
        "<stdin>:7:6",
        "console cannot be used as a source",
    ]);
    rarog_with(&["run", "-", "--input", "examples/hot.jsonl"], text).exits(0);
}

#[cfg(unix)]
#[test]
fn endless_program_file_is_rejected() {
    let scratch = Scratch::new("endless");
    let program = scratch.file("p.vpl", "import \"/dev/zero\"\n");
    for path in ["/dev/zero", &program] {
        rarog(&["check", path]).exits(1).stderr_has(&["E0109", "larger than 1 MiB"]);
    }
}

#[test]
fn program_from_stdin() {
    let text = "event A { v:int }\nstream S=A.emit( w )\n";
    rarog_with(&["check", "-"], text).exits(1).stderr_has(&["error[E0206]", "<stdin>:2:18"]);
    let formatted = rarog_with(&["fmt", "-"], text).exits(0).stdout;
    assert!(formatted.contains("v: int") && formatted.contains(".emit(w)"), "{formatted}");
    assert_eq!(rarog_with(&["fmt", "-"], &formatted).exits(0).stdout, formatted);
    assert_eq!(rarog_with(&["fmt", "--check", "-"], text).exits(1).stdout, "");
    let right = formatted.replace("emit(w)", "emit(v)");
    assert!(!rarog_with(&["explain", "-"], &right).exits(0).stdout.is_empty());
    let scratch = Scratch::new("stdin");
    let input = scratch.file("in.evt", "A { v: 1 }\n");
    rarog_with(&["run", "-", "--input", &input], &right).exits(0).stderr_has(&["in 1, out 1"]);
    rarog_with(&["run", "-", "--input", "-"], &right).exits(2).stderr_has(&["standard input"]);
}

/// Returns the name and source of every golden case that parses.
fn programs() -> Vec<(String, String)> {
    let folders = fs::read_dir(checkout().join("tests/cases")).expect("the cases are part of the repository");
    let paths = folders.map(|folder| folder.expect("a readable folder").path().join("program.vpl"));
    let named = paths.filter(|path| path.exists()).map(|path| {
        let name = path.parent().and_then(|folder| folder.file_name()).expect("a case is a folder");
        (name.to_string_lossy().into_owned(), fs::read_to_string(&path).expect("a program is text"))
    });
    named.filter(|(name, _)| !name.starts_with("err-")).collect()
}

#[test]
fn fmt_is_idempotent_and_keeps_comments() {
    let scratch = Scratch::new("fmt");
    let programs = programs();
    let paths: Vec<String> = programs.iter().map(|(name, text)| scratch.file(&format!("{name}.vpl"), text)).collect();
    let of = |words: &[&str]| words.iter().map(ToString::to_string).chain(paths.iter().cloned()).collect::<Vec<_>>();
    let run = |args: Vec<String>| rarog(&args.iter().map(String::as_str).collect::<Vec<_>>());
    run(of(&["fmt"])).exits(0);
    let formatted: Vec<String> = programs.iter().map(|(name, _)| scratch.read(&format!("{name}.vpl"))).collect();
    run(of(&["fmt", "--check"])).exits(0);
    run(of(&["fmt"])).exits(0);
    for ((name, text), formatted) in programs.iter().zip(&formatted) {
        assert_eq!(&scratch.read(&format!("{name}.vpl")), formatted, "{name} is stable");
        assert_eq!(text.matches('#').count(), formatted.matches('#').count(), "{name} keeps its comments");
    }
}

#[test]
fn fmt_skips_writes_on_check_or_syntax_error() {
    let scratch = Scratch::new("fmt-check");
    let messy = scratch.file("messy.vpl", "event A { v:int }\nstream S=A.where( v>1 )   # why\n  .emit( v )\n");
    let before = scratch.read("messy.vpl");
    rarog(&["fmt", "--check", &messy]).exits(1).stderr_has(&["messy.vpl", "rarog fmt"]);
    assert_eq!(scratch.read("messy.vpl"), before);
    rarog(&["fmt", &messy]).exits(0);
    assert_ne!(scratch.read("messy.vpl"), before);
    assert!(scratch.read("messy.vpl").contains("# why"));
    rarog(&["fmt", "--check", &messy]).exits(0);
    rarog(&["check", &messy]).exits(0);

    let broken = scratch.file("broken.vpl", "stream S = A .where((\n");
    rarog(&["fmt", &broken]).exits(1).stderr_has(&["error[E01", "broken.vpl:"]);
    assert_eq!(scratch.read("broken.vpl"), "stream S = A .where((\n");
}

#[test]
fn every_example_is_formatted() {
    let finished = rarog(&["fmt", "--check", HOT, SENSORS, "examples/visits.vpl", "examples/relay.vpl", MISTAKES]);
    finished.exits(0);
}

#[test]
fn explain_lists_mqtt_3_limitations() {
    let text = "connector B = mqtt(host: \"h\", protocol: \"3.1.1\")\nevent E:\n    v: int\n\
                stream S = E\n    .from(B, topic: \"in\")\n    .to(B, topic: \"out\")\n";
    let new = rarog_with(&["explain", "-"], &text.replace("3.1.1", "5")).exits(0).stdout;
    let old = rarog_with(&["explain", "-"], text).exits(0).stdout;
    for cost in ["cannot carry a rarog-id", "retained messages at each start"] {
        assert!(old.contains(cost) && !new.contains(cost), "{old}");
    }
}

#[test]
fn explain_shows_window_alignment() {
    let text = "stream S = E .window(calendar: 'week', time_zone: 'europe/berlin', offset: -2h) .emit(v)\n\
                stream T = E .window(2d, sliding: 1d, time_zone: '+02:00') .aggregate(n: count()) .emit(n)\n";
    let explained = rarog_with(&["explain", "-"], text).exits(0).stdout;
    for shown in [
        ".window(calendar: \"week\", offset: -2h, time_zone: \"Europe/Berlin\")",
        ".window(2d, sliding: 1d, time_zone: \"+02:00\") .aggregate(n: count()",
        "the last 7d of event time",
    ] {
        assert!(explained.contains(shown), "{shown}\n{explained}");
    }
}

#[test]
fn explain_and_graph_accept_all_programs() {
    for (name, _) in programs() {
        // Use the original path, because imports are relative to it.
        let program = format!("tests/cases/{name}/program.vpl");
        // Features this build cannot run yet are shown and reported as errors.
        let explained = rarog(&["explain", &program]);
        let code = i32::from(explained.stderr.contains("error[E0900]"));
        let explained = explained.exits(code).stdout;
        assert!(!explained.is_empty(), "{name}");
        assert!(!rarog(&["graph", &program]).exits(code).stdout.is_empty(), "{name}");
        for (format, head) in [("dot", "digraph"), ("mermaid", "flowchart"), ("svg", "<svg")] {
            assert!(rarog(&["graph", "--format", format, &program]).exits(code).stdout.starts_with(head), "{name}");
        }
        let json = rarog(&["graph", "--format", "json", &program]).exits(code).stdout;
        serde_json::from_str::<Value>(&json).unwrap_or_else(|error| panic!("{name}: {error}\n{json}"));
    }
    rarog(&["explain", MISTAKES]).exits(1).stderr_has(&["error[E0206]"]);
    rarog(&["graph", MISTAKES]).exits(1).stderr_has(&["error[E0206]"]);
}

#[test]
fn explain_names_input_that_stays_on_one_worker() {
    let scratch = Scratch::new("ordered");
    let note = |sources: [&str; 2], stream: &str| {
        let program = format!(
            "connector m = mqtt(host: \"h\")\nconnector f = file(path: \"*.jsonl\")\n\
             stream InA = A.from({})\nstream InB = B.from({})\nstream S = {stream}.emit(one: 1)",
            sources[0], sources[1]
        );
        let explained = rarog(&["explain", &scratch.file("p.vpl", &program)]).exits(0).stdout;
        explained.split_once("On several workers").map(|(_, note)| note.to_owned()).unwrap_or_default()
    };
    let topics = ["m, topic: \"a\"", "m, topic: \"b\""];
    let sequence = "A as a -> B as b .within(3s)";
    let text = note(topics, sequence);
    assert!(text.contains(r#"topic "a" of m and topic "b" of m"#) && text.contains("out_of_order"), "{text}");
    let text = note(["f", topics[1]], "A.distinct(k, within: 5s)");
    assert!(text.contains("*.jsonl") && text.contains(".distinct") && !text.contains("out_of_order"), "{text}");
    assert_eq!(note(topics, &format!("{sequence}.watermark(out_of_order: 1s)")), "");
    assert_eq!(note(topics, "merge(InA, InB).window(1s).aggregate(total: sum(v))"), "");
    assert_eq!(note([topics[0], "m, topic: \"#\""], sequence), "");
}

#[test]
fn explain_shows_guarantees_and_losses() {
    let explained = rarog(&["explain", "examples/relay.vpl"]).exits(0).stdout;
    for word in ["broker", "sensors/+/readings", "temperature", "at least once"] {
        assert!(explained.contains(word), "it should say {word}:\n{explained}");
    }
    let explained = rarog(&["explain", HOT]).exits(0).stdout;
    for word in ["room", "celsius", "1m"] {
        assert!(explained.contains(word), "it should say {word}:\n{explained}");
    }
}

#[test]
fn explain_states_the_guarantees_of_kafka_and_nats() {
    for (connector, expected) in [
        ("kafka(brokers: \"k\")", "at least once; a repeated output has the same rarog-id header"),
        ("kafka(brokers: \"k\", transactional_id: \"t\")", "exactly once for consumers with read_committed"),
        ("nats(url: \"n\")", "at most once"),
        ("nats(url: \"n\", jetstream: true, delivery: \"exactly_once\")", "exactly once if a restart takes less"),
    ] {
        let directory = crate::live::directory::Directory::new();
        let stream = "stream S = E.from(c, topic: \"in\").to(c, topic: \"out\")";
        directory.write("p.vpl", format!("connector c = {connector}\n{stream}"));
        let explained = rarog(&["explain", &directory.path("p.vpl").to_string_lossy()]).exits(0).stdout;
        assert!(explained.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected), "{explained}");
    }
}
