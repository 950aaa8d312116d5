//! Runs a case in a `rarog` subprocess.

use super::compare::{self, ExpectedOutputs};
use crate::args::ConnectorArgs;
use crate::program;
use rarog_lang::compile::Compiled;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, fs, process};

/// The diagnostic code for an undeclared connector.
const UNKNOWN_CONNECTOR: &str = "E0204";

pub struct ProcessOutput {
    /// The raw standard output.
    pub printed: String,
    /// The parsed outputs.
    pub outputs: ExpectedOutputs,
    /// Dead-letter counts by reason.
    pub dead: BTreeMap<String, i128>,
    pub stderr: String,
}

impl ProcessOutput {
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

/// Runs a program on an input file. Returns an error message if the run fails.
pub fn run_on(program: &Path, input: &Path, connectors: &ConnectorArgs) -> Result<ProcessOutput, String> {
    let dead = Scratch::new();
    let mut command = rarog()?;
    command.arg("run").arg(program).arg("--input").arg(input).args(["--output", "jsonl"]);
    command.args(["--accept-unusable", "--dead-letters"]);
    command.arg(&dead.0).args(connector_options(program, connectors)?);
    let Output { status, stdout, stderr } = command.output().map_err(|error| format!("cannot run: {error}"))?;
    if !status.success() {
        return Err(format!("it ended with {status}\n{}", String::from_utf8_lossy(&stderr)));
    }
    let printed = String::from_utf8_lossy(&stdout).into_owned();
    let letters = fs::read_to_string(&dead.0).unwrap_or_default();
    Ok(ProcessOutput {
        outputs: ExpectedOutputs::parse(&printed)?,
        printed,
        dead: compare::dead(&letters, false)?,
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
    })
}

/// Returns the code and line of each error that `rarog check` reports.
pub fn errors_of(program: &Path) -> Result<Vec<(String, i128)>, String> {
    let checked = rarog()?.args(["check", "--format", "json"]).arg(program).output();
    compare::errors(&String::from_utf8_lossy(&checked.map_err(|error| format!("cannot run: {error}"))?.stdout))
}

fn rarog() -> Result<Command, String> {
    env::current_exe().map(Command::new).map_err(|error| format!("cannot find the current executable: {error}"))
}

/// Returns a `--connector` option for each undeclared connector, with the given URL or a placeholder. A placeholder
/// suffices because the input file replaces all sources and nothing is sent.
fn connector_options(program: &Path, given: &ConnectorArgs) -> Result<Vec<String>, String> {
    let none = ConnectorArgs::default();
    let compiled = program::front_end(program, &none).map_err(|_| "the program cannot be read".to_owned())?;
    let option = |name: &str| {
        let has_name = |url: &&String| url.split_once('=').is_some_and(|(of, _)| of == name);
        let url = given.urls.iter().find(has_name).cloned().unwrap_or_else(|| format!("{name}=mqtt://localhost"));
        format!("--connector={url}")
    };
    Ok(unknown_connectors(&compiled).into_iter().map(option).collect())
}

fn unknown_connectors(compiled: &Compiled) -> BTreeSet<&str> {
    let unknown = compiled.diagnostics.iter().filter(|diagnostic| diagnostic.code == UNKNOWN_CONNECTOR);
    let names = unknown.filter_map(|diagnostic| {
        let source = compiled.sources.get(usize::from(diagnostic.span.file))?;
        source.text.get(diagnostic.span.start as usize..diagnostic.span.end as usize)
    });
    names.collect()
}

/// A temporary file, removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Scratch {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        Scratch(env::temp_dir().join(format!("rarog-{}-{number}.dead", process::id())))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The file may not exist if there were no dead letters.
        _ = fs::remove_file(&self.0);
    }
}
