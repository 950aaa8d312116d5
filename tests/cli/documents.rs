//! Checks the docs against the binary: runs every `$ rarog …` in a console block and checks every program.

use crate::cli::scratch::Scratch;
use crate::cli::{checkout, process, rarog};
use std::fs;
use std::path::Path;

/// The contents of the fenced blocks of one kind.
fn blocks(document: &str, kind: &str) -> Vec<String> {
    let text = fs::read_to_string(checkout().join(document)).expect("the document is there");
    let fence = format!("```{kind}\n");
    text.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap_or_default().to_string()).collect()
}

#[test]
fn readme_commands_match_output() {
    let mut commands = 0;
    for block in blocks("README.md", "console") {
        for session in block.split("$ ").skip(1) {
            let (command, shown) = session.split_once('\n').expect("a command is a line");
            let words: Vec<&str> = command.split_whitespace().collect();
            assert_eq!(words[0], "rarog");
            assert_eq!(rarog(&words[1..]).stdout, shown, "$ {command}");
            commands += 1;
        }
    }
    assert!(commands > 0);
}

#[test]
fn manual_csv_examples_match_output() {
    let scratch = Scratch::new("manual");
    let only = |kind: &str| blocks("docs/connectors/csv.md", kind).pop().expect("an example");
    scratch.file("readings.csv", only("csv"));
    scratch.file("readings.vpl", only("vpl"));
    for block in blocks("docs/connectors/csv.md", "console") {
        let (command, shown) =
            block.strip_prefix("$ rarog ").and_then(|block| block.split_once('\n')).expect("a command");
        let words: Vec<String> = command.split_whitespace().map(String::from).collect();
        let finished = process::rarog(Path::new(&scratch.path("")), &words, Vec::new()).expect("rarog ends");
        assert_eq!(finished.stdout, shown, "$ rarog {command}");
        assert!(finished.stderr.starts_with("readings.csv: ; between fields, decimal comma, header in line 2\n"));
    }
}

#[test]
fn readme_programs_match_examples() {
    let example = fs::read_to_string(checkout().join("examples/logins.vpl")).expect("an example");
    let scratch = Scratch::new("readme");
    for (index, block) in blocks("README.md", "vpl").iter().enumerate() {
        assert!(example.ends_with(block.as_str()), "the first screen shows what can be run:\n{block}");
        rarog(&["check", &scratch.file(&format!("{index}.vpl"), block)]).exits(0);
    }
}

/// Concatenates all Rust files under a directory.
fn rust_sources(folder: &Path) -> String {
    let entries = fs::read_dir(folder).expect("a folder of the checkout").filter_map(Result::ok);
    let text = |path: std::path::PathBuf| match path.extension() {
        _ if path.is_dir() => rust_sources(&path),
        Some(end) if end == "rs" => fs::read_to_string(&path).expect("a file of the checkout"),
        _ => String::new(),
    };
    entries.map(|entry| text(entry.path())).collect()
}

#[test]
fn guarantees_cite_existing_tests() {
    let guarantees = fs::read_to_string(checkout().join("docs/internals/guarantee-tests.md")).expect("the promises");
    let tests = ["tests", "connectors/tests", "control/tests", "runtime/tests"]
        .map(|folder| rust_sources(&checkout().join(folder)))
        .concat();
    let is_test = |name: &&str| {
        name.matches('_').count() > 2 && name.chars().all(|c| c.is_ascii_lowercase() || "_0123456789".contains(c))
    };
    let named: Vec<&str> = guarantees.split('`').skip(1).step_by(2).filter(is_test).collect();
    assert!(named.len() > 20, "{named:?}");
    let missing: Vec<&&str> = named.iter().filter(|name| !tests.contains(&format!("fn {name}()"))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn documented_flags_exist() {
    let read = |page| fs::read_to_string(checkout().join(page)).expect("the reference");
    let reference = read("docs/reference/cli.md") + &read("docs/reference/configuration.md");
    let commands = [
        "run",
        "simulate",
        "look",
        "check",
        "fmt",
        "coordinator",
        "worker",
        "deploy",
        "ls",
        "status",
        "graph",
        "top",
        "tap",
        "dlq",
        "record",
        "restore",
        "test",
        "replay",
        "man",
        "completions",
        "config",
        "openapi",
    ];
    let help: String = commands.iter().map(|command| rarog(&[command, "--help"]).stdout).collect();
    let flags = reference.split(|c: char| !(c.is_ascii_lowercase() || c == '-')).filter(|word| word.starts_with("--"));
    let known: Vec<&str> = flags.filter(|flag| flag.len() > 3).collect();
    assert!(known.len() > 8);
    for flag in known {
        assert!(help.contains(flag), "{flag} is no option of {commands:?}");
    }
}
