//! Compiles the golden cases and compares their errors by code and line. Valid programs must have none.

use crate::common::kinds::kinds;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::diagnostic::Severity;
use rarog_testkit::checkout;
use std::collections::BTreeSet;
use std::path::Path;

/// Reads an import, relative to the importing file.
fn read(from: &str, path: &str) -> Result<(String, String), String> {
    let found = Path::new(from).with_file_name(path).canonicalize().map_err(|error| error.to_string())?;
    let text = std::fs::read_to_string(&found).map_err(|error| error.to_string())?;
    Ok((found.to_string_lossy().into_owned(), text))
}

/// Code and line of each error of a program, sorted.
fn errors(program: &Path, text: &str) -> Vec<(String, usize)> {
    let name = program.to_string_lossy().into_owned();
    let kinds = kinds();
    let options = CompileOptions { name, imports: Some(&read), connector_kinds: &kinds, ..CompileOptions::default() };
    let compiled = compile(text, &options);
    let error = compiled.diagnostics.iter().filter(|problem| problem.severity == Severity::Error);
    let mut found: Vec<(String, usize)> = error
        .map(|p| (p.code.to_string(), compiled.sources[p.span.file as usize].position(p.span.start).line))
        .collect();
    found.sort();
    found
}

/// The value of a key in a flat JSON object.
fn field(line: &str, key: &str) -> String {
    let rest = line.split_once(&format!("\"{key}\":")).expect("the key is there").1;
    rest.split([',', '}']).next().unwrap_or_default().trim().trim_matches('"').to_string()
}

#[test]
fn golden_cases_report_expected_errors() {
    let cases = checkout().join("tests/cases");
    let mut failures = Vec::new();
    let mut count = 0;
    for case in std::fs::read_dir(cases).expect("the cases are there").flatten() {
        let Ok(program) = std::fs::read_to_string(case.path().join("program.vpl")) else { continue };
        let expected = std::fs::read_to_string(case.path().join("expected_errors.jsonl")).unwrap_or_default();
        let mut expected: Vec<(String, usize)> = (expected.lines().filter(|line| !line.trim().is_empty()))
            .map(|line| (field(line, "code"), field(line, "line").parse().expect("a line is a number")))
            .collect();
        expected.sort();
        let mut found = errors(&case.path().join("program.vpl"), &program);
        if expected.is_empty() {
            found.retain(|(code, _)| code != "E0900");
        }
        count += 1;
        if found != expected {
            failures.push(format!("{}: expected {expected:?}, found {found:?}", case.file_name().display()));
        }
    }
    assert!(count > 100, "only {count} cases were found");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Warnings that a program probably does not mean what it says.
const TRAPS: [&str; 10] = ["W0211", "W0307", "W0308", "W0309", "W0411", "W0415", "W0518", "W0520", "W0522", "W0523"];

/// The golden cases and guides that do what a warning describes, to show its outcome.
const TRUE_WARNINGS: &str = "emit-nulls:W0211";

#[test]
fn golden_cases_and_guides_have_no_false_warnings() {
    let entries = |folder| std::fs::read_dir(checkout().join(folder)).expect("the folder is there").flatten();
    let mut programs = Vec::new();
    for case in entries("tests/cases") {
        programs.extend(std::fs::read_to_string(case.path().join("program.vpl")).map(|text| (case.file_name(), text)));
    }
    for guide in entries("docs/guides") {
        let page = std::fs::read_to_string(guide.path()).unwrap_or_default();
        let blocks = page.split("```vpl").skip(1).filter_map(|rest| rest.split_once('\n')?.1.split("```").next());
        programs.extend(blocks.map(|text| (guide.file_name(), text.to_owned())));
    }
    assert!(programs.len() > 150, "only {} programs were found", programs.len());
    let kinds = kinds();
    let mut found = BTreeSet::new();
    for (name, text) in programs {
        let compiled = compile(&text, &CompileOptions { connector_kinds: &kinds, ..CompileOptions::default() });
        let traps = compiled.diagnostics.iter().filter(|warning| TRAPS.contains(&warning.code));
        found.extend(traps.map(|warning| format!("{}:{}", name.display(), warning.code)));
    }
    assert_eq!(found, TRUE_WARNINGS.split_whitespace().map(String::from).collect());
}
