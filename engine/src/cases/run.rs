//! Runs a program on the input of a case, as `rarog run --input` does.

use super::compare::ExpectedOutputs;
use super::{ConnectorLookup, InputOptions};
use crate::collector::Collector;
use crate::sources::{Environment, compile_file, render_diagnostics};
use crate::why::file::open_inputs;
use crate::{Diagnostic, Output};
use parking_lot::Mutex;
use rarog_dataflow::rt::{self, PipelineJob};
use rarog_dataflow::run::RunError;
use rarog_dataflow::text::TextFormat;
use rarog_lang::compile::Compiled;
use rarog_lang::compile::constants::{self, Constants};
use rarog_lang::plan::Plan;
use rarog_lang::redaction::without_passwords;
use rarog_runtime::run::replay::{FileInputs, InputFile, MergedInputs};
use rarog_runtime::support::error::PipelineError;
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::wiring::ends;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// The diagnostic code for an undeclared connector.
const UNKNOWN_CONNECTOR: &str = "E0204";

pub struct CaseOutput {
    /// The results as JSON lines.
    pub printed: String,
    /// The parsed outputs.
    pub outputs: ExpectedOutputs,
    /// Dead-letter counts by reason.
    pub dead: BTreeMap<String, i128>,
    /// Diagnostics, and notes on the input.
    pub log: String,
}

impl CaseOutput {
    pub fn of(output: &Output) -> Result<CaseOutput, String> {
        let printed = output.to_json_lines();
        let mut dead = BTreeMap::new();
        for letter in output.dead_letters() {
            *dead.entry(letter.reason.into()).or_default() += 1;
        }
        Ok(CaseOutput { outputs: ExpectedOutputs::parse(&printed)?, printed, dead, log: String::new() })
    }

    /// Formats the outputs and dead letters for diffing.
    pub fn text(&self) -> String {
        self.outputs.text() + &dead_text(&self.dead)
    }
}

/// Formats dead-letter counts as in `expected_dead.jsonl`.
pub fn dead_text(dead: &BTreeMap<String, i128>) -> String {
    let line = |(reason, count): (&String, &i128)| {
        format!("{{\"reason\": {}, \"count\": {count}}}\n", serde_json::Value::from(reason.as_str()))
    };
    dead.iter().map(line).collect()
}

/// Runs a program on an input file. An error has the status and the messages that `rarog run` would end with.
pub fn run_on(
    program: &Path,
    input: &Path,
    connectors: ConnectorLookup<'_>,
    constants: Constants,
    options: InputOptions<'_>,
) -> Result<CaseOutput, String> {
    let ended = |status: u8, log: String| format!("it ended with exit status: {status}\n{}", without_passwords(&log));
    let mut environment = Environment { constants, ..Environment::default() };
    let mut compiled = compile_file(program, &environment)?;
    let undeclared: Result<Vec<_>, _> = unknown_connectors(&compiled).into_iter().map(connectors).collect();
    environment.given = undeclared.map_err(|message| ended(2, format!("rarog: {message}\n")))?;
    if !environment.given.is_empty() {
        compiled = compile_file(program, &environment)?;
    }
    let log = render_diagnostics(&compiled.diagnostics, &compiled.sources);
    let Some(mut plan) = compiled.plan else { return Err(ended(1, log)) };
    constants::check_names(&environment.constants, &compiled.constants)
        .map_err(|message| ended(2, format!("{log}rarog: --set: {message}\n")))?;
    let mut inputs = inputs_of(program, input);
    options(&mut plan, &mut inputs).map_err(|message| ended(2, format!("{log}rarog run: {message}\n")))?;
    let log = Arc::new(Mutex::new(log));
    let reporter = Reporter::new({
        let log = log.clone();
        move |line| log.lock().extend([line, "\n"])
    });
    let output = run_plan(&plan, &inputs, &reporter, |job| rt::run(job, 1));
    let log = log.lock().clone();
    let output = output.map_err(|error| {
        let status = if matches!(error, PipelineError::Unusable(_)) { 2 } else { 1 };
        ended(status, format!("{log}rarog run: {error}\n"))
    })?;
    Ok(CaseOutput { log, ..CaseOutput::of(&output)? })
}

pub fn inputs_of(program: &Path, input: &Path) -> FileInputs {
    let format = match input.extension().and_then(|extension| extension.to_str()) {
        Some("evt") => TextFormat::Evt,
        Some("csv") => TextFormat::Csv,
        _ => TextFormat::Json,
    };
    let events =
        MergedInputs { files: vec![InputFile::untyped(input.into(), Some(format))], ..MergedInputs::default() };
    FileInputs { events, program_folder: program.parent().map(Into::into), ..FileInputs::default() }
}

/// Runs a plan to the end of its input files. `execute` chooses the threads.
pub fn run_plan(
    plan: &Plan,
    inputs: &FileInputs,
    reporter: &Reporter,
    execute: impl FnOnce(PipelineJob) -> Result<(), RunError>,
) -> Result<Output, PipelineError> {
    let mut open = open_inputs(plan, inputs, reporter)?;
    let enrichment = std::mem::take(&mut open.enrichment);
    let (collector, completions) = Collector::new(&open.plan, Box::new(move |request| enrichment.answer(request)));
    let replay = open.replay.clone();
    let ended = execute(open.into_job(collector));
    if let Some(failure) = replay.failure() {
        return Err(PipelineError::Unusable(failure));
    }
    ended.map_err(|error| PipelineError::Failed(error.to_string()))?;
    let mut output = Output::default();
    for completion in completions.try_iter() {
        output.append(completion.output);
    }
    Ok(output)
}

/// Returns the code and line of each error that `rarog check` reports.
pub fn errors_of(program: &Path) -> Result<Vec<(String, i128)>, String> {
    let Compiled { plan, mut diagnostics, sources, .. } = compile_file(program, &Environment::default())?;
    diagnostics.extend(plan.iter().flat_map(ends::problems));
    let errors = diagnostics.iter().map(|found| Diagnostic::new(found, &sources)).filter(Diagnostic::is_error);
    let mut errors: Vec<_> = errors.map(|error| (error.code.into(), error.line as i128)).collect();
    errors.sort();
    Ok(errors)
}

fn unknown_connectors(compiled: &Compiled) -> BTreeSet<&str> {
    let unknown = compiled.diagnostics.iter().filter(|diagnostic| diagnostic.code == UNKNOWN_CONNECTOR);
    let names = unknown.filter_map(|diagnostic| {
        let source = compiled.sources.get(usize::from(diagnostic.span.file))?;
        source.text.get(diagnostic.span.start as usize..diagnostic.span.end as usize)
    });
    names.collect()
}
