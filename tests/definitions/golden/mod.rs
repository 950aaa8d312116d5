//! Checks the reference model against the expected outputs of the golden cases.
//!
//! Cases that use features the model lacks are skipped, but a minimum number must run.

mod expressions;
mod input;
mod programs;
pub mod tables;

use crate::definitions::compare::ExpectedOutputs;
use crate::definitions::define;
use crate::definitions::events::Event;
use crate::definitions::program::{Op, Program, Source, Stream};
use crate::definitions::record::Output;
use crate::definitions::sums;
use rarog_lang::input_end::InputEnd;
use rarog_lang::parser::parse;
use rarog_testkit::checkout;
use std::fs;
use std::path::Path;

/// Minimum number of cases that the model must be able to express.
const MIN_CASES: usize = 90;

/// Runs the model on every case it can express.
pub fn all() {
    let folder = checkout().join("tests/cases");
    let mut names: Vec<String> = fs::read_dir(&folder)
        .expect("tests/cases is part of the repository")
        .map(|entry| entry.expect("a readable folder").file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    let mut passed = Vec::new();
    let mut wrong = Vec::new();
    for name in names {
        match check(&folder.join(&name)) {
            Some(Ok(())) => passed.push(name),
            Some(Err(message)) => wrong.push(format!("{name}: {message}")),
            None => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(passed.len() >= MIN_CASES, "only {} cases are supported: {passed:?}", passed.len());
}

/// Returns `None` if the model cannot express the case.
fn check(folder: &Path) -> Option<Result<(), String>> {
    let read = |name: &str| fs::read_to_string(folder.join(name)).ok();
    let expected = read("expected.jsonl")?;
    let (tree, problems) = parse(&read("program.vpl")?, 0);
    if !problems.is_empty() {
        return None;
    }
    let program = programs::from_ast(&tree)?;
    let events = match (read("input.evt"), read("input.jsonl")) {
        (Some(lines), _) => input::evt(&lines)?,
        (None, Some(lines)) => as_read(&program, input::jsonl(&lines)?),
        (None, None) => return None,
    };
    let flushes = read("options.txt").is_some_and(|options| options.contains("--end flush"));
    let outcome =
        define::run(&sums::typed(&program), &events, if flushes { InputEnd::Flush } else { InputEnd::Close })?;
    if outcome.depends_on_keys {
        return None;
    }
    let lines: String = outcome.outputs.iter().map(Output::line).collect();
    let late = read("expected_dead.jsonl").map_or(Some(0), |dead| input::late(&dead))?;
    let agreed = || {
        ExpectedOutputs::parse(&lines)?.compare(&ExpectedOutputs::parse(&expected)?)?;
        if outcome.late == late { Ok(()) } else { Err(format!("{} late records instead of {late}", outcome.late)) }
    };
    Some(agreed())
}

/// A file is read in time order, unless the program has no state or deals with disorder itself.
fn as_read(program: &Program, mut events: Vec<Event>) -> Vec<Event> {
    let is_stateless = |op: &Op| matches!(op, Op::Where(..) | Op::Select(_) | Op::Emit(..) | Op::Process(_));
    let has_state = |stream: &Stream| stream.is_keyed_by_time() || !stream.ops.iter().all(is_stateless);
    let is_aware = |stream: &Stream| matches!(stream.source, Source::Late(_)) || define::is_explicit(program, stream);
    if program.streams.iter().any(has_state) && !program.streams.iter().any(is_aware) {
        events.sort_by_key(|event| event.time);
    }
    events
}
