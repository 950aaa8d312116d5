//! Runs all of `tests/cases` through a session.

use crate::compare::{self, ExpectedOutputs};
use crate::{TestResult, checkout, reasons};
use rarog_engine::{Options, Output, Program, Session};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    OnePush,
    SnapshotEachLine,
    RestoreEachLine,
}

/// Returns the lines in the order in which a file is read, which sorts `BATCH` blocks.
fn lines(input: &[u8]) -> Vec<&[u8]> {
    let mut batch = 0_u64;
    let mut lines = Vec::new();
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        let text = String::from_utf8_lossy(line);
        batch = text.strip_prefix("BATCH ").and_then(|offset| offset.trim().parse().ok()).unwrap_or(batch);
        lines.push((batch, line));
    }
    lines.sort_by_key(|(batch, _)| *batch);
    lines.into_iter().map(|(_, line)| line).collect()
}

fn run(program: &Program, folder: &Path, mode: Mode) -> TestResult<Output> {
    let is_evt = folder.join("input.evt").exists();
    let input = fs::read(folder.join(if is_evt { "input.evt" } else { "input.jsonl" }))?;
    let interrupt = |mut session: Session| match mode {
        Mode::OnePush => Ok(session),
        Mode::SnapshotEachLine => session.snapshot().and(Ok(session)),
        Mode::RestoreEachLine => program.session().restore(session.snapshot()?).start(),
    };
    let mut session = interrupt(program.session().start()?)?;
    let mut output = Output::default();
    for part in if mode == Mode::OnePush { vec![&input[..]] } else { lines(&input) } {
        output.append(if is_evt { session.push_evt("", part)? } else { session.push_json("", part)? });
        session = interrupt(session)?;
    }
    output.append(session.finish()?);
    Ok(output)
}

fn check(folder: &Path, mode: Mode) -> TestResult {
    let read = |name| fs::read_to_string(folder.join(name));
    let program = Program::compile(read("program.vpl")?, &Options::new().directory(folder));
    if let Ok(expected) = read("expected_errors.jsonl") {
        let error = program.err().ok_or("it compiles")?;
        let errors = error.diagnostics().iter().filter(|found| found.is_error());
        let mut errors: Vec<_> = errors.map(|found| (found.code.to_string(), found.line as i128)).collect();
        errors.sort();
        return if errors == compare::errors(&expected)? { Ok(()) } else { Err(error.into()) };
    }
    let output = run(&program?, folder, mode)?;
    ExpectedOutputs::parse(&output.to_json_lines())?.compare(&ExpectedOutputs::parse(&read("expected.jsonl")?)?)?;
    let mut dead = BTreeMap::new();
    for reason in reasons(&output) {
        *dead.entry(reason.to_string()).or_insert(0) += 1;
    }
    let expected = compare::dead(&read("expected_dead.jsonl").unwrap_or_default(), true)?;
    if dead == expected { Ok(()) } else { Err(format!("dead letters: expected {expected:?}, got {dead:?}").into()) }
}

fn check_all(mode: Mode) -> TestResult {
    let waiting = fs::read_to_string(checkout("tests/waiting.txt"))?;
    let folders = fs::read_dir(checkout("tests/cases"))?.flatten().map(|entry| entry.path());
    let is_waiting = |folder: &Path| waiting.split_whitespace().any(|name| folder.ends_with(name));
    let folders: Vec<_> = folders.filter(|folder| folder.is_dir() && !is_waiting(folder)).collect();
    assert!(folders.len() > 400);
    let failures: Vec<_> =
        folders.iter().filter_map(|of| Some(format!("{}: {}", of.display(), check(of, mode).err()?))).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[test]
fn cases_pass_in_one_push() -> TestResult {
    check_all(Mode::OnePush)
}

#[test]
fn cases_pass_with_snapshots_between_events() -> TestResult {
    check_all(Mode::SnapshotEachLine)
}

#[test]
fn cases_pass_with_restores_between_events() -> TestResult {
    check_all(Mode::RestoreEachLine)
}
