//! Checks the cases of consecutive seeds on all cores, and reduces those that fail.

use crate::case::Case;
use crate::check::{Check, check_with, run_and_compare};
use crate::reduce::Failure;
use parking_lot::Mutex;
use rarog_testkit::checkout;
use rarog_testkit::random::{seeds, setting};
use std::collections::BTreeMap;
use std::{fs, thread};

/// A short run has too few cases to estimate how many are compared exactly.
const MIN_SAMPLE: u64 = 2_000;

type Generate = fn(u64) -> Case;

/// Compares cases with their reference runs. Asserts that the manual has their exceptions, and that `min_exact_percent` have none.
pub fn compare_cases(default_count: u64, min_exact_percent: u64, generate: Generate) {
    let seeds = seeds(0..default_count, "RAROG_CASES");
    let sample = MIN_SAMPLE.max(seeds.end - seeds.start);
    let mut exceptions: BTreeMap<&str, u64> = BTreeMap::new();
    let mut partly_exact = 0;
    for case in (seeds.start..seeds.start + sample).map(generate) {
        if let Some(exception) = case.exception() {
            *exceptions.entry(exception).or_default() += 1;
            partly_exact += u64::from(case.exact_part().is_some());
        }
    }
    let percent = (sample - exceptions.values().sum::<u64>()) * 100 / sample;
    let partly = partly_exact * 100 / sample;
    println!("{percent} % of {sample} cases are compared exactly, and {partly} % in part; exceptions: {exceptions:#?}");
    let manual = fs::read_to_string(checkout().join("docs/reference/determinism.md")).unwrap();
    for exception in exceptions.keys() {
        assert!(manual.contains(exception), "the manual does not say: {exception}");
    }
    assert!(percent >= min_exact_percent, "only {percent} % of the cases are compared exactly");
    check_cases(default_count, generate, run_and_compare);
}

pub fn check_cases(default_count: u64, generate: Generate, check: Check) {
    if let Ok(json) = std::env::var("RAROG_CASE") {
        return assert_eq!(check_with(&serde_json::from_str(&json).unwrap(), check), Ok(()));
    }
    let seeds = seeds(0..default_count, "RAROG_CASES");
    println!("{} cases from seed {}", seeds.end - seeds.start, seeds.start);
    let max_failures = setting("RAROG_FAILURES").unwrap_or(1) as usize;
    let seeds = Mutex::new(seeds);
    let failed = Mutex::new(Vec::new());
    let next_seed = || if failed.lock().len() < max_failures { seeds.lock().next() } else { None };
    let work = || {
        while let Some(seed) = next_seed() {
            let case = generate(seed);
            let Err(message) = check_with(&case, check) else { continue };
            failed.lock().push(seed);
            println!("RAROG_FIRST_SEED={seed} RAROG_CASES=1 fails: {}", message.lines().next().unwrap());

            let mut failure = Failure { case, message, check };
            failure.reduce();
            println!("\nSeed {seed}, reduced:\n{}\n", failure.describe());
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}
