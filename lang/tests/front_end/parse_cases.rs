//! Runs the parser on the golden cases. Valid programs must parse without diagnostics, and syntax errors must be on
//! exactly the expected lines.

use crate::common;
use rarog_lang::parser::parse;
use std::collections::BTreeMap;
use std::path::Path;

type Counts = BTreeMap<(String, usize), usize>;

/// Counts the expected errors by code and line.
fn expected(case: &Path) -> Option<Counts> {
    let text = std::fs::read_to_string(case.join("expected_errors.jsonl")).ok()?;
    let mut counts = Counts::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let field = |name: &str| {
            let rest = line.split(&format!("\"{name}\":")).nth(1).unwrap_or_else(|| panic!("{name} in {line}"));
            rest.trim_start().trim_start_matches('"').split(['"', ',', '}']).next().unwrap_or_default().to_string()
        };
        let key = (field("code"), field("line").parse().expect("a line number"));
        *counts.entry(key).or_default() += 1;
    }
    Some(counts)
}

fn found(text: &str) -> Counts {
    let mut counts = Counts::new();
    for diagnostic in parse(text, 0).1 {
        let line = 1 + text[..diagnostic.span.start as usize].matches('\n').count();
        *counts.entry((diagnostic.code.to_string(), line)).or_default() += 1;
    }
    counts
}

#[test]
fn golden_cases_report_expected_syntax_errors() {
    let mut refused = 0;
    for case in common::cases() {
        let text = std::fs::read_to_string(case.join("program.vpl")).expect("a case has a program");
        let expected = expected(&case).unwrap_or_default();
        let is_syntax = expected.keys().any(|(code, _)| code.starts_with("E01"));
        refused += usize::from(is_syntax);
        let due = if is_syntax { expected } else { Counts::new() };
        assert_eq!(found(&text), due, "{}: {:#?}", case.display(), parse(&text, 0).1);
    }
    assert!(refused >= 4, "only {refused} cases have syntax errors");
}
