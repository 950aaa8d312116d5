//! Checks the idioms for which Clippy has no lint: one binding per `let`, and no tuples of parameters.

use std::fs;
use std::path::Path;

use crate::names::tokens;

/// The directories that contain Rust sources.
const DIRECTORIES: [&str; 10] =
    ["benches", "connectors", "control", "dataflow", "engine", "lang", "runtime", "src", "tests", "ui"];

const TUPLE_LET: &str = "use one `let` per binding";
const TUPLE_PARAMETER: &str = "use separate parameters or a named struct";

#[test]
fn sources_have_no_tuple_lets_or_tuple_parameters() {
    let mut reports = Vec::new();
    for directory in DIRECTORIES {
        check_directory(&Path::new(env!("CARGO_MANIFEST_DIR")).join(directory), &mut reports);
    }
    assert!(reports.is_empty(), "{}", reports.join("\n"));
}

fn check_directory(directory: &Path, reports: &mut Vec<String>) {
    for entry in fs::read_dir(directory).expect("source directories are readable") {
        let path = entry.expect("source directories are readable").path();
        if path.is_dir() && !path.ends_with("target") {
            check_directory(&path, reports);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("source files are readable");
            for (line, advice) in violations(&text) {
                reports.push(format!("{}:{line}: {advice}", path.display()));
            }
        }
    }
}

/// Returns the line number and the advice for each violation.
fn violations(text: &str) -> Vec<(usize, &'static str)> {
    let (words, offsets): (Vec<&str>, Vec<usize>) = tokens(text).into_iter().unzip();
    let mut found = Vec::new();
    for (index, offset) in offsets.into_iter().enumerate() {
        let advice = match &words[index..] {
            ["let", rest @ ..] if is_tuple_let(rest) => TUPLE_LET,
            ["fn", rest @ ..] if has_tuple_parameter(rest) => TUPLE_PARAMETER,
            _ => continue,
        };
        found.push((text[..=offset].lines().count(), advice));
    }
    found
}

/// Matches `(a, b) = (x, y);`, with or without a type. `let else` and `if let` may match several values together.
fn is_tuple_let(words: &[&str]) -> bool {
    let rest = match skip_parentheses(words) {
        Some([":", ty @ ..]) => skip_parentheses(ty),
        rest => rest,
    };
    let Some(["=", value @ ..]) = rest else { return false };
    matches!(skip_parentheses(value), Some([";", ..]))
}

/// Matches `(a, b): (A, B)` in the signature at the start of `words`.
fn has_tuple_parameter(words: &[&str]) -> bool {
    let Some(open) = words.iter().position(|word| *word == "(") else { return false };
    let Some(rest) = skip_parentheses(&words[open..]) else { return false };
    words[open..words.len() - rest.len()].windows(3).any(|window| window == [")", ":", "("])
}

/// If `words` starts with a parenthesis, returns the words after the matching one.
fn skip_parentheses<'w>(words: &'w [&'w str]) -> Option<&'w [&'w str]> {
    let mut depth = 0;
    for (index, word) in words.iter().enumerate() {
        match *word {
            "(" => depth += 1,
            _ if depth == 0 => break,
            ")" if depth == 1 => return Some(&words[index + 1..]),
            ")" => depth -= 1,
            _ => {}
        }
    }
    None
}

#[test]
fn only_ad_hoc_tuples_are_reported() {
    let text = "fn f(&self, (a, b): (u8, u8)) {}
        let (a, b) = (f(1), 2);
        let (a, b): (u8, u8) = (1, 2);
        fn g(span: (u8, u8), Path((a, b)): Path<(u8, u8)>) { h(|(a, b): (u8, u8)| a) }
        let (even, odd) = (0..9).partition(is_even);
        let (Some(a), Some(b)) = (x, y) else { return };
        let (sender, receiver) = channel();";
    assert_eq!(violations(text), [(1, TUPLE_PARAMETER), (2, TUPLE_LET), (3, TUPLE_LET)]);
}
