//! A test case: a directory with a program, its input and the expected output.

use super::compare::{self, ExpectedOutputs};
use super::run::{CaseOutput, dead_text, errors_of};
use super::unified;
use rarog_dataflow::state::files;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

const PROGRAM: &str = "program.vpl";
pub const OPTIONS: &str = "options.txt";
const OUTPUTS: &str = "expected.jsonl";
const DEAD: &str = "expected_dead.jsonl";
const ERRORS: &str = "expected_errors.jsonl";
const EMPTY_EXPECTATION: &str =
    "warning: the expectation is empty; `rarog run --steps` on the case's input shows where its events stop";

pub struct Case {
    folder: PathBuf,
}

/// How a case ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CaseVerdict {
    Passed,
    Failed,
    /// The actual output was saved as the expected output.
    Blessed,
}

/// The result of running a case.
#[derive(Debug, Serialize)]
pub struct CaseOutcome {
    pub case: String,
    pub verdict: CaseVerdict,
    pub message: Option<String>,
    /// A unified diff from the expected to the actual output.
    pub difference: String,
}

/// A case failure.
struct CaseError {
    message: String,
    difference: String,
    /// The contents that `--bless` would write, by file name. An empty dead-letter file is removed.
    updates: Vec<(&'static str, String)>,
}

impl CaseError {
    fn from_message(message: String) -> CaseError {
        CaseError { message, difference: String::new(), updates: Vec::new() }
    }
}

/// Opens the case in `folder`.
pub fn open(folder: &Path) -> Result<Case, String> {
    let program = folder.join(PROGRAM);
    fs::metadata(&program).map_err(|error| files::cannot_read(&program, &error))?;
    Ok(Case { folder: folder.into() })
}

/// Finds all cases at or under `folder`, sorted by name.
pub fn discover(folder: &Path) -> Result<Vec<Case>, String> {
    let case = Case { folder: folder.into() };
    if case.is_case() {
        return Ok(vec![case]);
    }
    let entries = fs::read_dir(folder).map_err(|error| files::cannot_read(folder, &error))?;
    let is_hidden = |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
    let folders = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let mut folders: Vec<PathBuf> = folders.map(|entry| entry.path()).filter(|path| !is_hidden(path)).collect();
    folders.sort();
    let found = folders.iter().map(|folder| discover(folder)).collect::<Result<Vec<_>, _>>()?;
    Ok(found.into_iter().flatten().collect())
}

impl Case {
    /// Returns whether the directory is a case: it needs a program and either an input or expected errors.
    fn is_case(&self) -> bool {
        self.program().is_file() && (self.input().is_some() || self.folder.join(ERRORS).is_file())
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn program(&self) -> PathBuf {
        self.folder.join(PROGRAM)
    }

    /// Returns the input file, or else the options if they name one.
    pub fn input(&self) -> Option<PathBuf> {
        let names_input = |options: &PathBuf| {
            let text = fs::read_to_string(options).unwrap_or_default();
            text.split([' ', '=', '\t', '\r', '\n', '\u{feff}']).any(|word| matches!(word, "--input" | "-i"))
        };
        ["input.jsonl", "input.evt", "input.csv", "input.parquet", "input.arrow"]
            .map(|name| self.folder.join(name))
            .into_iter()
            .find(|path| path.is_file())
            .or_else(|| Some(self.folder.join(OPTIONS)).filter(names_input))
    }

    pub fn set_expected(&self, outputs: String, dead: &BTreeMap<String, i128>) -> Result<(), String> {
        self.write(&[(OUTPUTS, outputs), (DEAD, dead_text(dead))])
    }

    /// Checks the case. `run` runs its program on its input. With `bless`, saves the actual output as the expected output.
    pub fn check(&self, run: impl Fn(&Path) -> Result<CaseOutput, String>, bless: bool) -> CaseOutcome {
        let check = || match self.input() {
            Some(input) => self.check_outputs(run(&input).map_err(CaseError::from_message)?),
            None => self.check_errors(),
        };
        let panicked = |_| Err(CaseError::from_message("rarog has panicked; see standard error".into()));
        let result = catch_unwind(AssertUnwindSafe(check)).unwrap_or_else(panicked);
        let case = self.folder.display().to_string();
        let outcome = |verdict, message, difference| CaseOutcome { case, verdict, message, difference };
        match result {
            Ok(()) => outcome(CaseVerdict::Passed, None, String::new()),
            Err(CaseError { updates, .. }) if bless && !updates.is_empty() => match self.write(&updates) {
                Ok(()) => {
                    let is_empty = updates.iter().any(|(name, text)| *name != DEAD && text.is_empty());
                    outcome(CaseVerdict::Blessed, is_empty.then(|| EMPTY_EXPECTATION.into()), String::new())
                }
                Err(message) => outcome(CaseVerdict::Failed, Some(message), String::new()),
            },
            Err(CaseError { message, difference, .. }) => outcome(CaseVerdict::Failed, Some(message), difference),
        }
    }

    fn check_outputs(&self, got: CaseOutput) -> Result<(), CaseError> {
        let updates = || vec![(OUTPUTS, got.printed.clone()), (DEAD, dead_text(&got.dead))];
        let Some(expected) = self.read(OUTPUTS)? else {
            let message = format!("there is no {OUTPUTS}: rarog test --bless writes it from the actual output");
            return Err(CaseError { message, difference: unified("", &got.text()), updates: updates() });
        };
        let unreadable = |name: &str, reason: String| CaseError {
            updates: updates(),
            ..CaseError::from_message(format!("{name}: {reason}"))
        };
        let outputs = ExpectedOutputs::parse(&expected).map_err(|reason| unreadable(OUTPUTS, reason))?;
        let dead = self.read(DEAD)?.map_or(Ok(BTreeMap::new()), |text| compare::dead(&text, true));
        let dead = dead.map_err(|reason| unreadable(DEAD, reason))?;
        let message = match (got.outputs.compare(&outputs), got.dead == dead) {
            (Ok(()), true) => return Ok(()),
            (Ok(()), false) => "the dead letters differ from the expected ones".into(),
            (Err(_), _) => "the outputs differ from the expected ones".into(),
        };
        let difference = unified(&(outputs.text() + &dead_text(&dead)), &got.text());
        Err(CaseError { message, difference, updates: updates() })
    }

    fn check_errors(&self) -> Result<(), CaseError> {
        let text = |errors: &[(String, i128)]| {
            errors
                .iter()
                .map(|(code, line)| format!("{{\"code\": \"{code}\", \"line\": {line}}}\n"))
                .collect::<String>()
        };
        let got = errors_of(&self.program()).map_err(CaseError::from_message)?;
        let expected = compare::errors(&self.read(ERRORS)?.unwrap_or_default());
        let expected = expected.map_err(|reason| CaseError::from_message(format!("{ERRORS}: {reason}")))?;
        if got == expected {
            return Ok(());
        }
        let difference = unified(&text(&expected), &text(&got));
        let updates = vec![(ERRORS, text(&got))];
        Err(CaseError { message: "the errors differ from the expected ones".into(), difference, updates })
    }

    fn read(&self, name: &str) -> Result<Option<String>, CaseError> {
        let path = self.folder.join(name);
        if !path.exists() {
            return Ok(None);
        }
        fs::read_to_string(&path).map(Some).map_err(|error| CaseError::from_message(files::cannot_read(&path, &error)))
    }

    fn write(&self, files: &[(&str, String)]) -> Result<(), String> {
        for (name, text) in files {
            let path = self.folder.join(name);
            let is_gone = text.is_empty() && *name == DEAD;
            let done = if !is_gone {
                fs::write(&path, text)
            } else if !path.exists() {
                Ok(())
            } else {
                fs::remove_file(&path)
            };
            done.map_err(|error| files::cannot_write(&path, &error))?;
        }
        Ok(())
    }
}
