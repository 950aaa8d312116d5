//! The results that must follow the checkpoints in `tests/stored`.

use crate::checkout;
use std::fs;

/// Asserts that a program has resumed with the results that the release had after the checkpoint in a folder.
///
/// Releases lost some records that default streams now wait for. The `.diff` of a program has the results that this
/// changes. The wait also changes their order.
#[track_caller]
pub fn assert_rest(results: &str, program: &str, folder: &str) {
    let stored = checkout().join("tests/stored");
    let rest = fs::read_to_string(stored.join(folder).join("rest.jsonl")).expect("it was stored");
    // 0.1.0 counted the minute that ends at 08:03 for the window after it.
    let high = |value: &str| format!(r#""Highs","timestamp":"2026-01-01T08:06:00Z","data":{{"high":{value}}}"#);
    let rest = rest.replace(&high("50.5"), &high("49.5"));
    let Ok(diff) = fs::read_to_string(stored.join(program).with_extension("diff")) else {
        return assert_eq!(results, rest, "{folder}");
    };
    let marked = |mark| diff.lines().filter_map(move |line| line.strip_prefix(mark));
    let mut found: Vec<&str> = results.lines().chain(marked('-')).collect();
    let mut expected: Vec<&str> = rest.lines().chain(marked('+')).collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected, "{folder}");
}
