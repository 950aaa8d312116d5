//! Every way of running a pipeline gives the results of one undisturbed thread on the merged input, and these results have the
//! properties that the manual promises (docs/internals/testing.md).

mod activity;
mod brokers;
mod check;
mod clock_faults;
mod connection;
mod default_clocks;
mod devices;
mod examples;
mod gaps;
mod ground_truth;
mod history;
mod history_ends;
mod history_model;
mod key_clocks;
mod operators;
mod outages;
mod outcome;
mod placement;
mod properties;
mod recording;
mod reduce;
mod reference;
mod regressions;
mod scenario;
mod simulation;
mod sink;
mod storage;
mod suite;
mod waiting;

use case::Case;
use rarog_testkit::equivalence as case;
use suite::{check_cases, compare_cases};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const DEFAULT_CASES: u64 = 300;

#[test]
fn equivalence_of_all_ways_to_run() {
    compare_cases(DEFAULT_CASES, 50, Case::generate);
}

#[test]
fn equivalence_of_partitioned_input() {
    compare_cases(150, 75, Case::generate_partitioned);
}

#[test]
fn equivalence_of_jittered_and_sorted_input() {
    compare_cases(200, 80, Case::generate_jittered);
}

#[test]
fn equivalence_of_history_and_live_input() {
    compare_cases(DEFAULT_CASES, 60, Case::generate_with_history);
}

#[test]
fn equivalence_of_fleets_however_they_run() {
    compare_cases(120, 55, Case::generate_fleet);
}

#[test]
fn equivalence_of_fleets_with_commands() {
    compare_cases(80, 30, Case::generate_fleet_with_commands);
}

#[test]
fn equivalence_of_fleets_with_histories() {
    compare_cases(130, 95, Case::generate_fleet_with_history);
}

#[test]
fn equivalence_of_fleets_after_gaps() {
    check_cases(60, Case::generate_fleet_with_gap, check::run_and_compare);
}

#[test]
fn equivalence_of_fleet_on_one_clock_and_single_watermark() {
    check_cases(300, Case::generate_fleet_with_one_clock, properties::per_changes_nothing_on_one_clock);
}

#[test]
fn equivalence_of_fleet_and_its_devices_alone() {
    check_cases(200, Case::generate_fleet_with_offsets, properties::keys_are_independent);
}

#[test]
fn equivalence_of_fleet_with_shifted_device() {
    check_cases(100, Case::generate_fleet_with_offsets, properties::shift_moves_only_its_key);
}

#[test]
fn equivalence_of_fleet_programs_in_any_order() {
    check_cases(20, Case::generate_fleet_with_commands, properties::declarations_commute);
}

#[test]
fn equivalence_of_fleet_after_clock_fault() {
    check_cases(50, Case::generate_fleet_with_clock_fault, clock_faults::check_replayed_and_live);
}

#[test]
fn equivalence_of_fleet_with_backlog() {
    check_cases(15, Case::generate_fleet_with_backlog, clock_faults::check_replayed_and_live);
}
