//! The whole control plane in a simulated network, with simulated time, disks, a broker, pipelines that keep checkpoints, and faults.
//!
//! A run is fully determined by its seed, including task wakeup order. `RAROG_SEED=s` runs one seed. Otherwise
//! `RAROG_SEEDS` sets the seed count for the scenario with one fault of each kind, and `RAROG_FAULT_SEEDS` for random
//! faults. Planted defects verify that the simulation detects bugs: `RAROG_DEFECTS=n` plants those that are detected
//! within n seeds.

mod agent;
mod broker;
mod cluster;
mod coordinator;
mod copies_disk;
mod defects;
mod determinism;
mod executor;
mod faults;
mod members;
pub mod net;
mod parts;
mod pipeline_state;
mod placement;
mod processes;
mod scenario;
mod spilled;
mod user;
mod violation;
mod world;

use defects::Defect;
use processes::{Run, first_found, play, play_all, seed_of_process};
use rarog_testkit::random::{self, setting};
use std::thread;

/// Default seed counts.
const SEEDS: u64 = 3;
const FAULT_SEEDS: u64 = 5;
const STORE_SEEDS: u64 = 2;

/// By default, only defects that are detected within this many seeds are planted.
const QUICK: u64 = 10;

const SCENARIO: &str = "simulation::pipelines_keep_one_live_owner_under_faults";
const FAULTS: &str = "simulation::no_acknowledged_input_is_lost_whatever_fails";
const MEMBER_FAULTS: &str = "simulation::no_acknowledged_input_is_lost_on_several_workers";
const STORE_FAULTS: &str = "simulation::no_acknowledged_input_is_lost_with_an_object_store";

/// Returns the seeds to run. The environment variable `name` sets their count.
fn seeds(name: &str, usual: u64) -> Vec<u64> {
    random::seeds(1..1 + usual, name).collect()
}

#[test]
fn pipelines_keep_one_live_owner_under_faults() {
    match seed_of_process() {
        Some(seed) => play(seed, scenario::play),
        None => play_all(SCENARIO, &seeds("RAROG_SEEDS", SEEDS)),
    }
}

#[test]
fn no_acknowledged_input_is_lost_whatever_fails() {
    match seed_of_process() {
        Some(seed) => play(seed, faults::play),
        None => play_all(FAULTS, &seeds("RAROG_FAULT_SEEDS", FAULT_SEEDS)),
    }
}

#[test]
fn no_acknowledged_input_is_lost_with_an_object_store() {
    match seed_of_process() {
        Some(seed) => play(seed, faults::play_with_objects),
        None => play_all(STORE_FAULTS, &seeds("RAROG_FAULT_SEEDS", STORE_SEEDS)),
    }
}

#[test]
fn no_acknowledged_input_is_lost_on_several_workers() {
    match seed_of_process() {
        Some(seed) => play(seed, faults::play_with_two_workers),
        None => play_all(MEMBER_FAULTS, &seeds("RAROG_FAULT_SEEDS", FAULT_SEEDS)),
    }
}

#[test]
fn planted_defects_are_detected() {
    let limit = setting("RAROG_DEFECTS").unwrap_or(QUICK);
    let planted: Vec<Defect> = Defect::ALL.into_iter().filter(|defect| defect.within() <= limit).collect();
    assert!(!planted.is_empty(), "no defect is found within {limit} seeds");
    let test = |defect| {
        if matches!(defect, Defect::ResumesInPlace | Defect::DeletesPartsEarly) { MEMBER_FAULTS } else { FAULTS }
    };
    let find = |defect: Defect| move || (defect, first_found(test(defect), defect));
    let found = thread::scope(|scope| {
        let searches: Vec<_> = planted.into_iter().map(|defect| scope.spawn(find(defect))).collect();
        searches.into_iter().map(|search| search.join().expect("it said why")).collect::<Vec<_>>()
    });
    println!("found by seed: {found:?}");
    let missed: Vec<_> = found.iter().filter(|(_, seed)| seed.is_none()).map(|(defect, _)| defect).collect();
    assert!(missed.is_empty(), "not found within the seeds that are stated: {missed:?}");
}

#[test]
fn same_seed_reproduces_run() {
    let run = Run { test: FAULTS, seed: seeds("RAROG_FAULT_SEEDS", FAULT_SEEDS)[0], defect: None };
    let first = run.record("first");
    let second = run.record("second");
    if let Some(at) = first.iter().zip(&second).position(|(a, b)| a != b) {
        panic!("seed {} gave two runs, which differ at line {at}:\n{}\n{}", run.seed, first[at], second[at]);
    }
    assert_eq!(first.len(), second.len(), "seed {}: one run is longer", run.seed);
    assert!(first.len() > 100, "a run that does something has a long record");
}
