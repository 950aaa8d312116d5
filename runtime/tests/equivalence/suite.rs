//! Checks the cases of consecutive seeds on all cores, and reduces those that fail.

use crate::case::Case;
use crate::check::{Check, check_with, run_and_compare};
use crate::reduce::Failure;
use parking_lot::Mutex;
use rarog_testkit::random::{seeds, setting};
use std::collections::BTreeMap;
use std::thread;

/// A short run has too few cases to estimate how many are compared exactly.
const MIN_SAMPLE: u64 = 2_000;
const MIN_EXACT_PERCENT: u64 = 80;

type Generate = fn(u64) -> Case;

/// Compares cases with their reference runs, and asserts that few of them have an exception.
pub fn compare_cases(default_count: u64, generate: Generate) {
    let seeds = seeds(0..default_count, "RAROG_CASES");
    let sample = MIN_SAMPLE.max(seeds.end - seeds.start);
    let mut exceptions: BTreeMap<&str, u64> = BTreeMap::new();
    for exception in (seeds.start..seeds.start + sample).filter_map(|seed| generate(seed).exception()) {
        *exceptions.entry(exception).or_default() += 1;
    }
    let percent = (sample - exceptions.values().sum::<u64>()) * 100 / sample;
    println!("{percent} % of {sample} cases are compared exactly; exceptions: {exceptions:#?}");
    assert!(percent >= MIN_EXACT_PERCENT, "only {percent} % of the cases are compared exactly");
    check_cases(default_count, generate, run_and_compare);
}

pub fn check_cases(default_count: u64, generate: Generate, check: Check) {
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
