//! Checks the idioms for which Clippy has no lint: one binding per `let`, no tuples of parameters, and no test that
//! accepts any error.

use rarog_testkit::checkout;
use std::fs;
use std::path::Path;

use crate::names::tokens;

/// The directories that contain Rust sources.
const DIRECTORIES: [&str; 12] = [
    "benches",
    "connectors",
    "control",
    "dataflow",
    "engine",
    "lang",
    "python",
    "runtime",
    "server",
    "src",
    "tests",
    "ui",
];

const TUPLE_LET: &str = "use one `let` per binding";
const TUPLE_PARAMETER: &str = "use separate parameters or a named struct";
const ANY_ERROR: &str = "check the reason of the error, for example with `rarog_testkit::assert_fails`";
const COMPILED_PATH: &str = "use `rarog_testkit::checkout`, because another checkout may reuse this build";

#[test]
fn sources_follow_the_idioms() {
    let mut reports = Vec::new();
    for directory in DIRECTORIES {
        check_directory(&checkout().join(directory), &mut reports);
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
            ["assert" | "assert_eq" | "prop_assert", "!", rest @ ..] if accepts_any_error(rest) => ANY_ERROR,
            ["[", "should_panic", "]", ..] => ANY_ERROR,
            ["env", "!", "(", "\"CARGO_MANIFEST_DIR\"", ..] => COMPILED_PATH,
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

/// Matches `.is_err()`, its synonyms and `Err(_)` in the arguments at the start of `words`.
fn accepts_any_error(words: &[&str]) -> bool {
    let Some(rest) = skip_parentheses(words) else { return false };
    let code: String =
        words[..words.len() - rest.len()].iter().filter(|word| !word.starts_with('"')).copied().collect();
    [".is_err()", ".err().is_some()", ".ok().is_none()", "Err(_)", "Err(..)"].iter().any(|form| code.contains(form))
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
fn property_tests_have_a_seed() {
    assert!(std::env::var("PROPTEST_RNG_SEED").is_ok_and(|seed| seed.parse::<u64>().is_ok()), "see .cargo/config.toml");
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

#[test]
fn only_assertions_without_a_reason_are_reported() {
    let text = r#"assert!(all.iter().all(|text| parse(text).is_err()));
        assert!(matches!(parse(text), Err(_)));
        #[should_panic]
        #[should_panic(expected = "empty")]
        assert!(matches!(parse(text), Err(Error::Port(_))), "not just Err(_)");
        if sender.send(1).is_err() { return }"#;
    assert_eq!(violations(text), [(1, ANY_ERROR), (2, ANY_ERROR), (3, ANY_ERROR)]);
}

#[test]
fn compiled_paths_are_reported() {
    let text = r#"Path::new(env!("CARGO_MANIFEST_DIR")); env::var_os("CARGO_MANIFEST_DIR"); env!("CARGO");"#;
    assert_eq!(violations(text), [(1, COMPILED_PATH)]);
}
