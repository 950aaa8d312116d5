//! Snapshots of command output. `BLESS=1 ./test cli::` rewrites them; review the diff.
//!
//! Volatile values (ids, times, ports, event counts) are replaced, and column padding is collapsed.

use crate::cli::checkout;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

/// Compares `text` with the snapshot `name`.
#[track_caller]
pub fn check(name: &str, text: &str) {
    let path = snapshot_path(name);
    let expected = fs::read_to_string(&path).unwrap_or_default();
    if expected == text {
        return;
    }
    if std::env::var_os("BLESS").is_some_and(|value| value == "1") {
        fs::create_dir_all(path.parent().expect("it is in a folder")).expect("the folder can be made");
        fs::write(&path, text).expect("the file can be written");
        return;
    }
    panic!(
        "{} differs from the output; BLESS=1 writes it\n--- expected\n{expected}\n--- shown\n{text}",
        path.display()
    );
}

fn snapshot_path(name: &str) -> PathBuf {
    checkout().join("tests/cli/shown").join(name)
}

/// Replaces values that differ between runs and collapses column padding.
pub fn normalize(text: &str) -> String {
    let line = |line: &str| {
        let indented = line.len() - line.trim_start().len();
        let cells: Vec<&str> = line.trim().split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
        let words = cells.join("  ");
        let normalized: Vec<String> = words.split(' ').map(word).collect();
        format!("{}{}\n", &line[..indented], normalized.join(" "))
    };
    text.lines().map(line).collect()
}

/// Lists an object's keys recursively. Consumers of `--json` rely on them.
pub fn members(text: &str) -> String {
    fn add(value: &Value, depth: usize, lines: &mut String) {
        match value {
            Value::Object(members) => {
                for (name, value) in members {
                    *lines += &format!("{}{name}\n", "  ".repeat(depth));
                    add(value, depth + 1, lines);
                }
            }
            Value::Array(items) => {
                if let Some(item) = items.first() {
                    add(item, depth, lines);
                }
            }
            _ => {}
        }
    }
    let value: Value = serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"));
    let mut lines = format!("{}\n", value["schema"].as_str().expect("the object has a schema"));
    add(&value, 0, &mut lines);
    lines
}

/// Replaces an id, time or port with a placeholder.
fn word(word: &str) -> String {
    let bare = word.trim_matches(['"', ',']);
    let is_id = bare.len() == 36 && bare.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    let is_time = bare.len() >= 20 && bare.ends_with('Z') && bare.as_bytes()[10] == b'T';
    let url = bare.strip_prefix("http://127.0.0.1:");
    match (is_id, is_time, url) {
        (true, _, _) => word.replace(bare, "<id>"),
        (_, true, _) => word.replace(bare, "<time>"),
        (_, _, Some(port)) => word.replace(port, "<port>"),
        _ => word.into(),
    }
}

#[test]
fn volatile_values_are_replaced() {
    let id = "0123abcd-0000-4000-8000-0123456789ab";
    let text = format!("  \"id\": \"{id}\",\na    2026-01-01T00:00:00.123Z   http://127.0.0.1:34567  b c\n");
    assert_eq!(normalize(&text), "  \"id\": \"<id>\",\na  <time>  http://127.0.0.1:<port>  b c\n");
}
