//! The golden cases: every folder of `tests/cases/` is run, one test per case.
//!
//! ```text
//! golden/NAME    checks outputs, dead letters, errors, exit code
//! sizes/NAME     the same results with batches of 1, 7 and 4096 rows on 1, 2 and 4 threads, and 2 and 3 processes
//! cuts/NAME      the same results when the run crashes after every k-th record and a new process resumes it
//! waiting/NAME   a case of tests/waiting.txt must be rejected with E0900
//! compare/…      tests the comparison itself
//! ```
//! `sizes/` runs in this process; the others depend only on the command line. `BLESS=1` rewrites differing or
//! missing expectations instead of failing.

mod case;
mod compare_tests;
mod cuts;
mod runner;
mod sizes;

use case::{Case, Kind};
use rarog_engine::cases::compare;
use rarog_testkit::process;
use runner::Trial;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn main() -> Result<(), String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    let waiting = waiting(&folder.join("waiting.txt"));
    let cases: Vec<Arc<Case>> = case::all(&folder.join("cases")).into_iter().map(Arc::new).collect();
    let mut trials = compare_tests::trials();
    let mut met = BTreeSet::new();
    for case in cases {
        if waiting.contains(&case.name) {
            met.insert(case.name.clone());
            trials.push(Trial::new(format!("waiting/{}", case.name), move || case.check_unsupported()));
            continue;
        }
        if matches!(case.kind, Kind::Run { .. }) {
            let sized = case.clone();
            trials.push(Trial::new(format!("sizes/{}", case.name), move || sizes::check(&sized)));
            let cut = case.clone();
            trials.push(Trial::new(format!("cuts/{}", case.name), move || cuts::check(&cut)));
        }
        trials.push(Trial::new(format!("golden/{}", case.name), move || case.check()));
    }
    for name in waiting.difference(&met) {
        let message = format!("tests/waiting.txt names {name}, and there is no such case");
        trials.push(Trial::new(format!("waiting/{name}"), move || Err(message.clone())));
    }
    runner::run(trials)
}

/// The names of the cases that this build does not run yet.
fn waiting(path: &PathBuf) -> BTreeSet<String> {
    let text = std::fs::read_to_string(path).expect("tests/waiting.txt is part of the repository");
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(String::from).collect()
}
