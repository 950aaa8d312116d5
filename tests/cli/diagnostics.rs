//! The examples of `rarog explain CODE`.

use crate::cli::scratch::Scratch;
use crate::cli::{checkout, process, rarog, rarog_with};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

fn documented() -> BTreeSet<String> {
    concat!(include_str!("../../docs/reference/errors.md"), include_str!("../../docs/reference/warnings.md"))
        .lines()
        .filter_map(|line| line.strip_prefix("### "))
        .map(String::from)
        .collect()
}

fn codes_of(example: &str) -> Vec<String> {
    let program: String =
        example.lines().map(|line| format!("{}\n", line.strip_prefix("    ").unwrap_or(line))).collect();
    let code =
        |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["code"].as_str().unwrap_or_default().into();
    rarog_with(&["check", "--format", "json", "-"], &program).stdout.lines().map(code).collect()
}

#[test]
fn only_wrong_examples_trigger_their_diagnostic() {
    let is_wrong = |code: &String| {
        let text = rarog(&["explain", code]).exits(0).stdout;
        let (wrong, corrected) = text
            .split_once("Wrong:\n\n")
            .and_then(|(_, rest)| rest.split_once("Corrected:\n\n"))
            .expect("two examples");
        // Examples omit outputs that are irrelevant to them.
        let is_left = |left: &String| left != "W0201" || code == "W0201";
        !codes_of(wrong).contains(code) || codes_of(corrected).iter().any(is_left)
    };
    assert_eq!(documented().into_iter().filter(is_wrong).collect::<Vec<_>>(), [""; 0]);
}

fn add_codes(path: &Path, codes: &mut BTreeSet<String>) {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        add_codes(&entry.path(), codes);
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let is_code = |word: &&str| {
        word.len() == 5 && (word.starts_with("E0") || word.starts_with("W0")) && word[1..].parse::<u16>().is_ok()
    };
    codes.extend(text.split('"').filter(is_code).map(String::from));
}

#[test]
fn every_code_is_documented() {
    let mut codes = BTreeSet::new();
    for folder in &["lang/src", "lang/plan/src", "runtime/src", "control/src", "server/src", "src"] {
        add_codes(&checkout().join(folder), &mut codes);
    }
    assert!(codes.len() > 100, "{codes:?}");
    assert_eq!(codes.difference(&documented()).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn check_suggests_explain_and_files_shadow_codes() {
    let checked = rarog_with(&["check", "-"], "event E:\n    a: int\nstream S = E .emit(b)\n").exits(1);
    assert!(checked.stderr.ends_with("`rarog explain E0206` shows an example\n"), "{}", checked.stderr);
    rarog(&["explain", "E9999"]).exits(2).stderr_has(&["no diagnostic E9999"]);
    let scratch = Scratch::new("explain-code");
    scratch.file("E0206", "stream FromFile = E .emit(b)\n");
    let explained = process::rarog(Path::new(&scratch.path("")), &["explain".into(), "E0206".into()], Vec::new());
    assert!(explained.expect("rarog ends").exits(0).stdout.contains("FromFile"));
}
