//! The cases of `rarog test` and `rarog replay`: programs on recorded input, without a broker.

pub mod case;
pub mod compare;
pub mod json;
pub mod run;

use case::{Case, CaseOutcome};
use parking_lot::Mutex;
use rarog_lang::check::ConnectorOverride;
use rarog_lang::plan::Plan;
use rarog_runtime::run::replay::FileInputs;
use similar::TextDiff;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// Context lines in a diff.
const CONTEXT_LINES: usize = 3;

/// Returns the connector for a name that a program does not declare.
pub type ConnectorLookup<'c> = &'c dyn Fn(&str) -> Result<ConnectorOverride, String>;

/// Applies a case's options to its plan and inputs.
pub type InputOptions<'o> = &'o dyn Fn(&mut Plan, &mut FileInputs) -> Result<(), String>;

/// Checks the cases in parallel and returns the outcomes in their original order.
pub fn check_in_parallel(cases: &[Case], check: impl Fn(&Case) -> CaseOutcome + Sync) -> Vec<CaseOutcome> {
    let next = AtomicUsize::new(0);
    let outcomes = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from).min(cases.len()) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(case) = cases.get(index) else { break };
                    let outcome = check(case);
                    outcomes.lock().push((index, outcome));
                }
            });
        }
    });
    let mut outcomes = outcomes.into_inner();
    outcomes.sort_by_key(|(index, _)| *index);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Returns a unified diff, which is empty if the texts are equal.
pub fn unified(old: &str, new: &str) -> String {
    TextDiff::from_lines(old, new).unified_diff().context_radius(CONTEXT_LINES).missing_newline_hint(false).to_string()
}
