//! `rarog test` and `rarog replay`: programs on recorded input, without a broker.
//!
//! A case is a directory, whose layout `rarog test --help` describes.

use crate::args::{CaseOptions, ConnectorArgs, ConstantArgs, ReplayArgs, TestArgs};
use crate::failure::Failure;
use crate::program;
use crate::terminal::{Document, Style, print, unified};
use clap::{CommandFactory, Parser};
use rarog_dataflow::manifest::{StateFit, StatefulProgram};
use rarog_engine::cases::case::OPTIONS;
use rarog_engine::cases::case::{self, Case, CaseOutcome, CaseVerdict};
use rarog_engine::cases::check_in_parallel;
use rarog_engine::cases::run::{CaseOutput, run_on};
use rarog_lang::check::ConnectorOverride;
use rarog_lang::plan::Plan;
use rarog_runtime::recording::NO_RECORDED_STATE;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// Runs the cases. Returns `false` if any failed.
pub fn test(args: &TestArgs) -> Result<bool, Failure> {
    let mut cases = Vec::new();
    for folder in &args.folders {
        let found = case::discover(folder).map_err(Failure::usage)?;
        if found.is_empty() {
            let message = format!("there are no cases in {}; see rarog test --help", folder.display());
            return Err(Failure::usage(message));
        }
        cases.extend(found);
    }
    let outcomes = check_in_parallel(&cases, |case| check(case, &args.connectors, args.bless));
    let count = |verdict| outcomes.iter().filter(|outcome| outcome.verdict == verdict).count();
    let passed = count(CaseVerdict::Passed);
    let failed = count(CaseVerdict::Failed);
    let blessed = count(CaseVerdict::Blessed);
    let report = CasesReport { passed, failed, blessed, cases: outcomes };
    print(&report, args.json);
    Ok(failed == 0)
}

/// Saves a live run's output as a case's expected output. Returns a message if a replay differs.
pub fn expect_recorded(
    folder: &Path,
    results: String,
    dead: &BTreeMap<String, i128>,
) -> Result<Option<String>, Failure> {
    let case = case::open(folder).map_err(Failure::usage)?;
    case.set_expected(results, dead).map_err(Failure::usage)?;
    match check(&case, &ConnectorArgs::default(), false) {
        CaseOutcome { message: Some(reason), difference, .. } if difference.is_empty() => {
            Err(cannot_run(folder, &reason))
        }
        outcome => Ok(outcome.message),
    }
}

fn cannot_run(folder: &Path, reason: &str) -> Failure {
    Failure::failed(format!("{} is written, but its program cannot run on it: {reason}", folder.display()))
}

fn check(case: &Case, connectors: &ConnectorArgs, bless: bool) -> CaseOutcome {
    case.check(|input| Ok(run(case, &case.program(), input, connectors, &ConstantArgs::default())?.0), bless)
}

/// Runs a program on the input of a case, with its options. Also returns its plan.
fn run(
    case: &Case,
    program: &Path,
    input: &Path,
    connectors: &ConnectorArgs,
    given: &ConstantArgs,
) -> Result<(CaseOutput, Arc<Plan>), String> {
    let CaseOptions { files, constants } = options(case.folder(), input)?;
    let constants = constants.values().into_iter().chain(given.values()).collect();
    let compiled = OnceLock::new();
    let output = run_on(program, input, &lookup(connectors), constants, &|plan, inputs| {
        let program_folder = inputs.program_folder.take();
        *inputs = files.inputs_of(plan)?;
        inputs.program_folder = program_folder;
        compiled.get_or_init(|| Arc::new(plan.clone()));
        Ok(())
    })?;
    Ok((output, compiled.into_inner().expect("it has run")))
}

/// Reads the options of a case. Their paths are relative to its directory.
fn options(folder: &Path, input: &Path) -> Result<CaseOptions, String> {
    let path = folder.join(OPTIONS);
    let text = if path.exists() { crate::files::read_program(&path)? } else { String::new() };
    let words = shlex::split(&text.trim_start_matches('\u{feff}').replace('\r', "\n"));
    let words = words.ok_or_else(|| format!("{OPTIONS}: a quote is not closed"))?;
    let own = ["--input".into(), OsString::from(input.file_name().unwrap_or_default())];
    let own = own.into_iter().filter(|_| input != path);
    let mut options =
        CaseOptions::try_parse_from(own.chain(words.into_iter().map(OsString::from))).map_err(|error| {
            let command = CaseOptions::command();
            let names: Vec<String> =
                command.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?))).collect();
            let error = error.to_string();
            let reason = error.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            format!("{OPTIONS}: {reason}\na case can have {}", names.join(", "))
        })?;
    options.files.move_to(folder);
    Ok(options)
}

/// Returns the connector for an undeclared name: the given one, or else a placeholder. That suffices because the input
/// file replaces all sources and nothing is sent.
fn lookup(given: &ConnectorArgs) -> impl Fn(&str) -> Result<ConnectorOverride, String> + Sync {
    move |name| {
        let url = given.urls.iter().find(|url| url.split_once('=').is_some_and(|(of, _)| of == name));
        program::override_of(url.unwrap_or(&format!("{name}=mqtt://localhost")))
    }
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
                CaseVerdict::Blessed => {
                    text += &format!("{} {case}\n", style.warning("written"));
                    text.extend(message.iter().map(|message| format!("  {message}\n")));
                }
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

/// Runs two versions of a program on the same input. Returns `false` if their outputs, states or deadlines differ.
pub fn replay(args: &ReplayArgs) -> Result<bool, Failure> {
    let case = case::open(&args.case).map_err(Failure::usage)?;
    let input = case.input().ok_or_else(|| {
        Failure::usage(format!("{} has no input.jsonl and no input.evt to replay", args.case.display()))
    })?;
    let output_of = |program: &Path, given: &ConstantArgs| {
        run(&case, program, &input, &args.connectors, given).map_err(Failure::failed)
    };
    let (before, old) = output_of(&case.program(), &ConstantArgs::default())?;
    let (after, new) = output_of(&args.against, &args.constants)?;
    for note in after.log.lines().filter(|line| line.contains(NO_RECORDED_STATE)) {
        say_line!("rarog replay: {note}");
    }
    let stored = Vec::from_iter(StatefulProgram::of(&old).operators.into_values());
    let StateFit { dropped: lost_state, changed: changed_durations, .. } = StatefulProgram::of(&new).fit(&stored);
    let has_same_outputs = after.outputs.compare(&before.outputs).is_ok() && after.dead == before.dead;
    let same = has_same_outputs && lost_state.is_empty() && changed_durations.is_empty();
    let difference = if has_same_outputs { String::new() } else { unified(&before.text(), &after.text()) };
    let count = |recorded: &CaseOutput| recorded.outputs.text().lines().count();
    print(
        &Comparison { same, before: count(&before), after: count(&after), difference, lost_state, changed_durations },
        args.json,
    );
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
    /// The state that the edit drops.
    lost_state: Vec<String>,
    /// The deadlines and other durations that change for what is open.
    changed_durations: Vec<String>,
}

impl Document for Comparison {
    const SCHEMA: &'static str = "rarog.replay/1";

    fn text(&self, style: Style) -> String {
        let mut text = if self.difference.is_empty() {
            format!("the same {} outputs\n", self.before)
        } else {
            format!("{}{} outputs before, {} now\n", style.diff(&self.difference), self.before, self.after)
        };
        text.extend(self.lost_state.iter().map(|state| format!("{} {state}\n", style.bad("lost:"))));
        text.extend(self.changed_durations.iter().map(|change| format!("{} {change}\n", style.warning("changed:"))));
        text
    }
}
