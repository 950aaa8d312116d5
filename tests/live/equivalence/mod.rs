//! Generated cases on real processes and brokers give the results of one thread on the merged input
//! (docs/internals/testing.md).

mod outcome;
mod run;
mod topics;

use case::input::RecordKind;
use case::schedule::DisturbanceKind;
use case::{Case, Connector};
use rarog_testkit::equivalence as case;
use rarog_testkit::random::{seeds, setting};
use std::sync::Mutex;
use std::thread;
use topics::SharedServers;

/// A case follows the wall clock, so it mostly waits.
const CASES_PER_CORE: u64 = 5;

/// Draws a case without the parts that need a virtual clock. Returns `None` unless it can be compared exactly.
fn draw(seed: u64) -> Option<Case> {
    let mut case = Case::generate(seed);
    for connector in case.connectors.iter_mut().filter(|connector| **connector == Connector::Files) {
        *connector = Connector::Kafka;
    }
    // A busy host can delay a record for longer than a short `idle`.
    case.idle = case.idle.filter(|idle| *idle > 10_000);
    // Timers and the clocks of idle keys follow the wall clock without any tolerance.
    case.stages.retain(|stage| !["timer(", "per: k"].iter().any(|text| stage.feature.text.contains(text)));
    // Two connectors do not reconnect at the same moment.
    if case.connectors.len() > 1 {
        case.disturbances.retain(|disturbance| matches!(disturbance.kind, DisturbanceKind::Restart(..)));
    }
    // The test can tell that a row was read only if it changes the table.
    if case.table_options.contains("delete_when") {
        case.table_options.clear();
    }
    let mut latest_row = 0;
    case.records.retain(|record| {
        let is_row = case.topics[record.topic].is_table;
        if is_row {
            latest_row = record.time.max(latest_row);
        }
        record.kind != RecordKind::FutureRow && (!is_row || record.time == latest_row)
    });
    (!case.is_untimed && !case.stages.is_empty() && case.exception().is_none()).then_some(case)
}

#[needs(Kafka, Mosquitto, Nats)]
#[test]
#[ignore = "./test --long equivalence-live"]
fn generated_cases_match_one_thread() {
    let seeds = seeds(0..100, "RAROG_CASES");
    let first = seeds.start;
    let count = seeds.end - first;
    let cores = thread::available_parallelism().map_or(1, usize::from) as u64;
    println!("{count} cases from seed {first}");
    let servers = SharedServers::start();
    let cases = Mutex::new((first..).filter_map(draw).take(count as usize));
    let next_case = || cases.lock().unwrap().next();
    let failed = Mutex::new(Vec::new());
    let work = || {
        while let Some(case) = next_case() {
            if std::panic::catch_unwind(|| run::check(&case, &servers)).is_ok() {
                println!("seed {} passes", case.seed);
            } else {
                println!("RAROG_FIRST_SEED={} RAROG_CASES=1 fails", case.seed);
                failed.lock().unwrap().push(case.seed);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..setting("RAROG_CONCURRENT_CASES").unwrap_or(CASES_PER_CORE * cores.min(4)) {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}
