//! `rarog test` and `rarog replay`: programs on recorded input, without a broker.
//!
//! A case is a directory, whose layout `rarog test --help` describes. Each case runs as an ordinary `rarog` subprocess,
//! so it tests exactly what users see.

mod case;
pub(crate) mod compare;
mod json;
mod process;

use crate::args::{ConnectorArgs, ReplayArgs, TestArgs};
use crate::failure::Failure;
use crate::terminal::{Document, Style, print, unified};
use case::{Case, CaseOutcome, CaseVerdict};
use parking_lot::Mutex;
use process::{ProcessOutput, run_on};
use rarog_runtime::recording::NO_RECORDED_STATE;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// Runs the cases. Returns `false` if any failed.
pub fn test(args: &TestArgs) -> Result<bool, Failure> {
    let mut cases = Vec::new();
    for folder in &args.folders {
        let found = case::discover(folder)?;
        if found.is_empty() {
            let message = format!("there are no cases in {}; see rarog test --help", folder.display());
            return Err(Failure::usage(message));
        }
        cases.extend(found);
    }
    let outcomes = check_in_parallel(&cases, |case| case.check(&args.connectors, args.bless));
    let count = |verdict| outcomes.iter().filter(|outcome| outcome.verdict == verdict).count();
    let passed = count(CaseVerdict::Passed);
    let failed = count(CaseVerdict::Failed);
    let blessed = count(CaseVerdict::Blessed);
    let report = CasesReport { passed, failed, blessed, cases: outcomes };
    print(&report, args.json);
    Ok(failed == 0)
}

/// Saves a case's actual output as its expected output, and returns the number of outputs.
pub fn expect(folder: &Path) -> Result<usize, Failure> {
    let case = case::open(folder)?;
    let CaseOutcome { verdict, message, .. } = case.check(&ConnectorArgs::default(), true);
    if verdict == CaseVerdict::Failed {
        return Err(cannot_run(folder, &message.unwrap_or_default()));
    }
    case.expected()
}

/// Saves a live run's output as a case's expected output. Returns a message if a replay differs.
pub fn expect_recorded(
    folder: &Path,
    results: String,
    dead: &BTreeMap<String, i128>,
) -> Result<Option<String>, Failure> {
    let case = case::open(folder)?;
    case.set_expected(results, dead).map_err(Failure::usage)?;
    match case.check(&ConnectorArgs::default(), false) {
        CaseOutcome { message: Some(reason), difference, .. } if difference.is_empty() => {
            Err(cannot_run(folder, &reason))
        }
        outcome => Ok(outcome.message),
    }
}

fn cannot_run(folder: &Path, reason: &str) -> Failure {
    Failure::failed(format!("{} is written, but its program cannot run on it: {reason}", folder.display()))
}

/// Checks the cases in parallel and returns the outcomes in their original order.
fn check_in_parallel(cases: &[Case], check: impl Fn(&Case) -> CaseOutcome + Sync) -> Vec<CaseOutcome> {
    let next = AtomicUsize::new(0);
    let outcomes = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from).min(cases.len()) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(case) = cases.get(index) else { break };
                    let outcome = check(case);
                    outcomes.lock().push((index, outcome));
                }
            });
        }
    });
    let mut outcomes = outcomes.into_inner();
    outcomes.sort_by_key(|(index, _)| *index);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

#[derive(Serialize)]
struct CasesReport {
    passed: usize,
    failed: usize,
    blessed: usize,
    cases: Vec<CaseOutcome>,
}

impl Document for CasesReport {
    const SCHEMA: &'static str = "rarog.test/1";

    fn text(&self, style: Style) -> String {
        let mut text = String::new();
        for CaseOutcome { case, verdict, message, difference } in &self.cases {
            match verdict {
                CaseVerdict::Passed => {}
                CaseVerdict::Blessed => text += &format!("{} {case}\n", style.warning("written")),
                CaseVerdict::Failed => {
                    let message = message.as_deref().unwrap_or_default().trim_end().replace('\n', "\n  ");
                    let difference = style.diff(difference);
                    text += &format!("{} {case}\n  {message}\n{difference}\n", style.bad("failed"));
                }
            }
        }
        let written = if self.blessed > 0 { format!(", {} written", self.blessed) } else { String::new() };
        text + &format!("{} passed, {} failed{written}\n", self.passed, self.failed)
    }
}

/// Runs two versions of a program on the same input. Returns `false` if their outputs differ.
pub fn replay(args: &ReplayArgs) -> Result<bool, Failure> {
    let case = case::open(&args.case)?;
    let input = case.input().ok_or_else(|| {
        Failure::usage(format!("{} has no input.jsonl and no input.evt to replay", args.case.display()))
    })?;
    let run = |program: &Path| run_on(program, &input, &args.connectors).map_err(Failure::failed);
    let before = run(&case.program())?;
    let after = run(&args.against)?;
    for note in after.stderr.lines().filter(|line| line.contains(NO_RECORDED_STATE)) {
        say_line!("rarog replay: {note}");
    }
    let same = after.outputs.compare(&before.outputs).is_ok() && after.dead == before.dead;
    let difference = if same { String::new() } else { unified(&before.text(), &after.text()) };
    let count = |recorded: &ProcessOutput| recorded.outputs.text().lines().count();
    print(&Comparison { same, before: count(&before), after: count(&after), difference }, args.json);
    Ok(same)
}

#[derive(Serialize)]
struct Comparison {
    same: bool,
    /// The number of outputs of the case's program.
    before: usize,
    /// The number of outputs of the `--against` program.
    after: usize,
    difference: String,
}

impl Document for Comparison {
    const SCHEMA: &'static str = "rarog.replay/1";

    fn text(&self, style: Style) -> String {
        if self.same {
            return format!("the same {} outputs\n", self.before);
        }
        format!("{}{} outputs before, {} now\n", style.diff(&self.difference), self.before, self.after)
    }
}
