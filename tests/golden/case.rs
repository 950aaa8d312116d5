//! A golden case: a directory with a program, its input and the expected output.

use crate::compare::{self, ExpectedOutputs};
use crate::process::{self, Finished};
use rarog_testkit::Scratch;
use std::collections::BTreeMap;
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
pub fn all(folder: &Path) -> Vec<Case> {
    let entries = fs::read_dir(folder).expect("tests/cases is part of the repository");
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

/// Returns whether expectations should be rewritten.
fn blessing() -> bool {
    std::env::var_os("BLESS").is_some_and(|value| !value.is_empty() && value != "0")
}

impl Case {
    /// Checks the case against its expectations, or rewrites them if `BLESS` is set.
    pub fn check(&self) -> Result<(), String> {
        match &self.kind {
            Kind::Run { .. } => self.run_and_compare().or_else(|message| self.bless_run(message)),
            Kind::Refused => self.refuse_and_compare().or_else(|message| self.bless_refused(message)),
        }
    }

    /// Checks that the program fails only with "not supported yet".
    pub fn check_unsupported(&self) -> Result<(), String> {
        let finished = self.rarog(&["check", "--format", "json", "program.vpl"])?;
        let errors = compare::errors(&finished.stdout)?;
        match finished.code {
            Some(0) => Err("runs now: take its name out of tests/waiting.txt".into()),
            Some(1) if !errors.is_empty() && errors.iter().all(|(code, _)| code == "E0900") => {
                let Kind::Run { input } = &self.kind else {
                    return Err("waits for nothing: it is a case of errors".into());
                };
                let run = self.rarog(&["run", "program.vpl", "--input", input])?;
                expect_code(&run, 1)?;
                if run.stdout.is_empty() { Ok(()) } else { Err(format!("rejected, but emitted {}", run.stdout)) }
            }
            _ => Err(format!("should end in E0900 only\n{}", format_output(&finished))),
        }
    }

    fn run_and_compare(&self) -> Result<(), String> {
        self.compare_by(|args| process::rarog(&self.folder, args, Vec::new()))
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the number of input lines.
    pub fn records(&self) -> Result<usize, String> {
        let Kind::Run { input } = &self.kind else { return Err("it has no input".into()) };
        Ok(self.read(input)?.lines().count())
    }

    /// Runs the case with a custom runner and compares outputs and dead letters.
    pub fn compare_by(&self, runner: impl FnOnce(&[String]) -> Result<Finished, String>) -> Result<(), String> {
        let (finished, dead) = self.run(runner)?;
        expect_code(&finished, 0)?;
        let with_stderr = |message: String| format!("{message}\n{}", format_stderr(&finished));
        let got = ExpectedOutputs::parse(&finished.stdout).map_err(with_stderr)?;
        self.compare(&got, &compare::dead(&dead, false)?).map_err(|message| with_stderr(format!("{message}\n{dead}")))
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

    fn run(&self, runner: impl FnOnce(&[String]) -> Result<Finished, String>) -> Result<(Finished, String), String> {
        let Kind::Run { input } = &self.kind else { return Err("it has no input".into()) };
        let scratch = Scratch::new("golden");
        let path = scratch.path("dead.jsonl");
        let args =
            ["run", "program.vpl", "--input", input, "--output", "jsonl", "--accept-unusable", "--dead-letters", &path];
        let finished = runner(&args.map(String::from))?;
        let dead = fs::read_to_string(&path).unwrap_or_default();
        Ok((finished, dead))
    }

    fn refuse_and_compare(&self) -> Result<(), String> {
        let finished = self.rarog(&["check", "--format", "json", "program.vpl"])?;
        expect_code(&finished, 1)?;
        let got = compare::errors(&finished.stdout)?;
        let wanted = compare::errors(&self.read("expected_errors.jsonl")?)?;
        if got == wanted {
            return Ok(());
        }
        let human = self.rarog(&["check", "program.vpl"])?;
        Err(format!("expected {wanted:?}\n     got {got:?}\n{}{}", human.stdout, human.stderr))
    }

    fn bless_run(&self, message: String) -> Result<(), String> {
        if !blessing() {
            return Err(message);
        }
        let (finished, dead) = self.run(|args| process::rarog(&self.folder, args, Vec::new()))?;
        expect_code(&finished, 0)?;
        ExpectedOutputs::parse(&finished.stdout)?;
        self.write("expected.jsonl", &finished.stdout)?;
        let counts = compare::dead(&dead, false)?;
        let lines = counts.iter().map(|(reason, count)| format!("{{\"reason\": \"{reason}\", \"count\": {count}}}\n"));
        self.write_or_remove("expected_dead.jsonl", &lines.collect::<String>())
    }

    fn bless_refused(&self, message: String) -> Result<(), String> {
        if !blessing() {
            return Err(message);
        }
        let finished = self.rarog(&["check", "--format", "json", "program.vpl"])?;
        expect_code(&finished, 1)?;
        let errors = compare::errors(&finished.stdout)?;
        let lines = errors.iter().map(|(code, line)| format!("{{\"code\": \"{code}\", \"line\": {line}}}\n"));
        self.write("expected_errors.jsonl", &lines.collect::<String>())
    }

    fn rarog(&self, args: &[&str]) -> Result<Finished, String> {
        process::rarog(&self.folder, &args.iter().map(ToString::to_string).collect::<Vec<_>>(), Vec::new())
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

fn expect_code(finished: &Finished, code: i32) -> Result<(), String> {
    if finished.code == Some(code) {
        return Ok(());
    }
    Err(format!("should end with code {code}, ended with {:?}\n{}", finished.code, format_output(finished)))
}

fn format_stderr(finished: &Finished) -> String {
    if finished.stderr.is_empty() { String::new() } else { format!("stderr:\n{}", finished.stderr) }
}

fn format_output(finished: &Finished) -> String {
    format!("stdout:\n{}\n{}", finished.stdout, format_stderr(finished))
}
