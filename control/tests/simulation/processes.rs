//! Runs each seed in its own process, with at most one process per CPU.
//!
//! Each run needs a fresh process, because tokio's RNG seeds depend on how many runtimes it has created. Concurrent
//! tests share the CPU limit.

use crate::simulation::defects::{self, Defect};
use crate::simulation::determinism;
use crate::simulation::violation::Violation;
use rarog_testkit::Scratch;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;

/// The environment variable with the child process's seed.
const PLAY: &str = "RAROG_SIMULATION_PLAY";

/// The environment variable with the path of the child's trace file.
const RECORD: &str = "RAROG_SIMULATION_RECORD";

/// The exit code of a run that found a violation.
const VIOLATION_EXIT_CODE: i32 = 3;

/// Number of failed seeds after which the test stops.
const FAILURES: usize = 10;

/// A run's test name, seed and planted defect.
#[derive(Clone, Copy)]
pub struct Run {
    pub test: &'static str,
    pub seed: u64,
    pub defect: Option<Defect>,
}

pub enum RunOutcome {
    /// All invariants held. Contains the trace.
    Passed(Vec<String>),
    /// An invariant was violated. Contains the violation and the end of the trace.
    Violated(String),
    /// The simulation itself has failed.
    Broken(String),
}

/// The number of running child processes across all tests.
static PLAYING: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Returns the seed to run, if this is a child process.
pub fn seed_of_process() -> Option<u64> {
    std::env::var(PLAY).ok().map(|seed| seed.parse().expect("it is a number"))
}

/// Runs a seed in this process, on a new thread that has not used any randomness yet.
pub fn play(seed: u64, scenario: fn(u64) -> Vec<String>) {
    determinism::seed(seed);
    match thread::spawn(move || scenario(seed)).join().map_err(|reason| reason.downcast::<Violation>()) {
        Ok(record) => {
            let path = std::env::var(RECORD).expect("it is given with the seed");
            std::fs::write(path, record.join("\n")).expect("the folder of temporary files can be written");
        }
        Err(Ok(violation)) => {
            eprintln!("{}", violation.0);
            std::process::exit(VIOLATION_EXIT_CODE);
        }
        Err(Err(panic)) => resume_unwind(panic),
    }
}

impl Run {
    /// Returns the shell command that reproduces this run.
    fn command(self) -> String {
        let Run { test, seed, defect } = self;
        let planted = defect.map(|defect| format!("{}={} ", defects::VARIABLE, defect.name())).unwrap_or_default();
        format!("{planted}RAROG_SEED={seed} cargo test -p rarog-control --test control -- --exact {test}")
    }

    /// Runs in a child process once a CPU is free. `label` distinguishes runs with the same seed.
    pub fn play(self, label: &str) -> RunOutcome {
        let (playing, ended) = &PLAYING;
        let playing_now = playing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut playing_now =
            ended.wait_while(playing_now, |playing| *playing >= processors()).unwrap_or_else(PoisonError::into_inner);
        *playing_now += 1;
        drop(playing_now);
        let played = self.play_now(label);
        *playing.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        ended.notify_one();
        played
    }

    fn play_now(self, label: &str) -> RunOutcome {
        let name = self.defect.map(Defect::name).unwrap_or_default();
        let scratch = Scratch::new("simulation");
        let path = scratch.join(format!("{label}{name}-{}", self.seed));
        let this = std::env::current_exe().expect("it runs");
        let mut process = Command::new(this);
        process.args(["--exact", self.test, "--nocapture"]).env(PLAY, self.seed.to_string()).env(RECORD, &path);
        if let Some(defect) = self.defect {
            process.env(defects::VARIABLE, defect.name());
        }
        let output = process.output().expect("it can be started again");
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let reason =
                format!("{stderr}\nseed {} failed ({}); to see it again: {}", self.seed, output.status, self.command());
            return if output.status.code() == Some(VIOLATION_EXIT_CODE) {
                RunOutcome::Violated(reason)
            } else {
                RunOutcome::Broken(reason)
            };
        }
        let text = std::fs::read_to_string(&path).expect("it was written");
        RunOutcome::Passed(text.lines().map(str::to_owned).collect())
    }

    /// Runs and returns the trace. Panics if the run fails.
    pub fn record(self, label: &str) -> Vec<String> {
        match self.play(label) {
            RunOutcome::Passed(record) => record,
            RunOutcome::Violated(reason) | RunOutcome::Broken(reason) => panic!("{reason}"),
        }
    }
}

/// Runs all seeds and fails with a list of the failures.
pub fn play_all(test: &'static str, seeds: &[u64]) {
    let next = AtomicUsize::new(0);
    let failures = Mutex::new(Vec::new());
    let play = || {
        while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let RunOutcome::Violated(reason) | RunOutcome::Broken(reason) =
                (Run { test, seed: *seed, defect: None }).play("once")
            {
                let mut failures = failures.lock().unwrap_or_else(PoisonError::into_inner);
                failures.push(reason);
                if failures.len() >= FAILURES {
                    return next.store(seeds.len(), Ordering::Relaxed);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..processors() {
            scope.spawn(play);
        }
    });
    let failures = failures.into_inner().unwrap_or_else(PoisonError::into_inner);
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Returns the first seed that detects a planted defect, within the defect's seed budget.
pub fn first_found(test: &'static str, defect: Defect) -> Option<u64> {
    (1..=defect.within()).find(|seed| match (Run { test, seed: *seed, defect: Some(defect) }).play("planted") {
        RunOutcome::Passed(_) => false,
        RunOutcome::Violated(_) => true,
        RunOutcome::Broken(reason) => panic!("{reason}"),
    })
}
