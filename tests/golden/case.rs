//! A golden case: a directory with a program, its input and the expected output.

use rarog_engine::cases::compare::{self, ExpectedOutputs};
use rarog_engine::cases::run::{dead_text, errors_of, run_on};
use rarog_engine::sources::{compile_file, render_diagnostics};
use rarog_testkit::checkout;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Whether a case tests a run or compile errors.
pub enum Kind {
    /// The program runs on this input.
    Run {
        /// `input.evt` or `input.jsonl`.
        input: String,
    },
    /// The program is refused.
    Refused,
}

/// A folder of `tests/cases/`.
pub struct Case {
    /// Name of the folder.
    pub name: String,
    pub kind: Kind,
    folder: PathBuf,
}

/// Returns all cases, sorted by name.
pub fn all() -> Vec<Case> {
    let folder = checkout().join("tests/cases");
    let entries = fs::read_dir(&folder).expect("tests/cases is part of the repository");
    let mut cases: Vec<Case> = entries
        .map(|entry| entry.expect("a readable folder").path())
        .filter(|path| path.join("program.vpl").exists())
        .map(|folder| {
            let name = folder.file_name().expect("an entry has a name").to_string_lossy().into_owned();
            let input = ["input.evt", "input.jsonl"].into_iter().find(|name| folder.join(name).exists());
            let kind = input.map_or(Kind::Refused, |input| Kind::Run { input: input.into() });
            Case { name, kind, folder }
        })
        .collect();
    cases.sort_by(|a, b| a.name.cmp(&b.name));
    assert!(!cases.is_empty(), "{} has no cases", folder.display());
    cases
}

/// The names of the cases that this build does not run yet.
pub fn waiting() -> BTreeSet<String> {
    let text = std::fs::read_to_string(checkout().join("tests/waiting.txt"))
        .expect("tests/waiting.txt is part of the repository");
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(String::from).collect()
}

/// Returns whether expectations should be rewritten.
fn blessing() -> bool {
    std::env::var_os("BLESS").is_some_and(|value| !value.is_empty() && value != "0")
}

impl Case {
    /// Checks the case in this process. If `BLESS` is set, expectations that differ are rewritten.
    pub fn check(&self) -> Result<(), String> {
        let program = self.folder.join("program.vpl");
        match &self.kind {
            Kind::Run { input } => {
                let no_connector = |name: &str| Err(format!("the connector {name} is not declared"));
                let got =
                    run_on(&program, &self.folder.join(input), &no_connector, Default::default(), &|_, _| Ok(()))?;
                match self.compare(&got.outputs, &got.dead) {
                    Err(_) if blessing() => {
                        self.write("expected.jsonl", &got.printed)?;
                        self.write_or_remove("expected_dead.jsonl", &dead_text(&got.dead))
                    }
                    result => result.map_err(|message| format!("{message}\n{}", got.log)),
                }
            }
            Kind::Refused => {
                let errors = errors_of(&program)?;
                if errors.is_empty() {
                    return Err("it has no input, but its program has no errors".into());
                }
                match self.compare_errors(&errors) {
                    Err(_) if blessing() => {
                        let lines =
                            errors.iter().map(|(code, line)| format!("{{\"code\": \"{code}\", \"line\": {line}}}\n"));
                        self.write("expected_errors.jsonl", &lines.collect::<String>())
                    }
                    Err(message) => {
                        let compiled = compile_file(&program, &Default::default())?;
                        Err(format!("{message}\n{}", render_diagnostics(&compiled.diagnostics, &compiled.sources)))
                    }
                    Ok(()) => Ok(()),
                }
            }
        }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the number of input lines.
    pub fn records(&self) -> Result<usize, String> {
        let Kind::Run { input } = &self.kind else { return Err("it has no input".into()) };
        Ok(self.read(input)?.lines().count())
    }

    /// Compares outputs and the counts of dead letters with the expected ones.
    pub fn compare(&self, outputs: &ExpectedOutputs, dead: &BTreeMap<String, i128>) -> Result<(), String> {
        outputs.compare(&ExpectedOutputs::parse(&self.read("expected.jsonl")?)?)?;
        let wanted = if self.folder.join("expected_dead.jsonl").exists() {
            compare::dead(&self.read("expected_dead.jsonl")?, true)?
        } else {
            Default::default()
        };
        if *dead == wanted { Ok(()) } else { Err(format!("dead letters: expected {wanted:?}, got {dead:?}")) }
    }

    /// Compares the codes and lines of errors with the expected ones.
    pub fn compare_errors(&self, got: &[(String, i128)]) -> Result<(), String> {
        let wanted = compare::errors(&self.read("expected_errors.jsonl")?)?;
        if got == wanted { Ok(()) } else { Err(format!("expected {wanted:?}\n     got {got:?}")) }
    }

    fn read(&self, name: &str) -> Result<String, String> {
        fs::read_to_string(self.folder.join(name)).map_err(|error| format!("cannot read {name}: {error}"))
    }

    fn write(&self, name: &str, text: &str) -> Result<(), String> {
        fs::write(self.folder.join(name), text).map_err(|error| format!("cannot write {name}: {error}"))
    }

    fn write_or_remove(&self, name: &str, text: &str) -> Result<(), String> {
        match fs::remove_file(self.folder.join(name)) {
            _ if !text.is_empty() => self.write(name, text),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(format!("cannot remove {name}: {error}")),
            _ => Ok(()),
        }
    }
}
