//! Plays seeds, each in a process of its own, as many at a time as there are processors.
//!
//! A process plays one run, because tokio counts its runtimes and what they draw depends on that. The tests run side by side and
//! share the processors.

use crate::simulation::chance;
use crate::simulation::defects::{self, Defect};
use crate::simulation::judgement::Judgement;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;

/// Tells a process that it is to play this seed.
const PLAY: &str = "RAROG_SIMULATION_PLAY";

/// Tells it where to write its record.
const RECORD: &str = "RAROG_SIMULATION_RECORD";

/// Exit code of a process whose run was judged.
const JUDGED: i32 = 3;

/// Failed seeds after which no more are played.
const FAILURES: usize = 10;

/// A run: the name of its test, its seed, and what is planted in it.
#[derive(Clone, Copy)]
pub struct Run {
    pub test: &'static str,
    pub seed: u64,
    pub defect: Option<Defect>,
}

/// What became of a run.
pub enum Played {
    /// Everything held: its record.
    Held(Vec<String>),
    /// Something did not: what, and the end of the record.
    Judged(String),
    /// The simulation itself has failed.
    Broken(String),
}

/// Processes that play at present, of all tests.
static PLAYING: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// The seed that this process is to play, if it is one that plays.
pub fn seed_of_process() -> Option<u64> {
    std::env::var(PLAY).ok().map(|seed| seed.parse().expect("it is a number"))
}

/// Plays a seed in this process, on a thread that has drawn nothing so far.
pub fn play(seed: u64, scenario: fn(u64) -> Vec<String>) {
    chance::seed(seed);
    match thread::spawn(move || scenario(seed)).join().map_err(|why| why.downcast::<Judgement>()) {
        Ok(record) => {
            let path = std::env::var(RECORD).expect("it is given with the seed");
            std::fs::write(path, record.join("\n")).expect("the folder of temporary files can be written");
        }
        Err(Ok(judgement)) => {
            eprintln!("{}", judgement.0);
            std::process::exit(JUDGED);
        }
        Err(Err(panic)) => resume_unwind(panic),
    }
}

impl Run {
    /// What repeats it.
    fn command(self) -> String {
        let Run { test, seed, defect } = self;
        let planted = defect.map(|defect| format!("{}={} ", defects::VARIABLE, defect.name())).unwrap_or_default();
        format!("{planted}RAROG_SEED={seed} cargo test -p rarog-control --test control -- --exact {test}")
    }

    /// Plays it in a process of its own, once a processor is free. `place`: tells it from others of this seed.
    pub fn play(self, place: &str) -> Played {
        let (playing, ended) = &PLAYING;
        let playing_now = playing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut playing_now =
            ended.wait_while(playing_now, |playing| *playing >= processors()).unwrap_or_else(PoisonError::into_inner);
        *playing_now += 1;
        drop(playing_now);
        let played = self.play_now(place);
        *playing.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        ended.notify_one();
        played
    }

    fn play_now(self, place: &str) -> Played {
        let name = self.defect.map(Defect::name).unwrap_or_default();
        let file = format!("rarog-simulation-{}-{}-{place}{name}-{}", std::process::id(), self.test, self.seed);
        let path: PathBuf = std::env::temp_dir().join(file);
        let this = std::env::current_exe().expect("it runs");
        let mut process = Command::new(this);
        process.args(["--exact", self.test, "--nocapture"]).env(PLAY, self.seed.to_string()).env(RECORD, &path);
        if let Some(defect) = self.defect {
            process.env(defects::VARIABLE, defect.name());
        }
        let output = process.output().expect("it can be started again");
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            let why =
                format!("{said}\nseed {} failed ({}); to see it again: {}", self.seed, output.status, self.command());
            return if output.status.code() == Some(JUDGED) { Played::Judged(why) } else { Played::Broken(why) };
        }
        let text = std::fs::read_to_string(&path).expect("it was written");
        std::fs::remove_file(path).expect("it is there");
        Played::Held(text.lines().map(str::to_owned).collect())
    }

    /// The record of a run in which everything holds.
    pub fn record(self, place: &str) -> Vec<String> {
        match self.play(place) {
            Played::Held(record) => record,
            Played::Judged(why) | Played::Broken(why) => panic!("{why}"),
        }
    }
}

/// Plays all of these seeds, and fails with those in which something does not hold.
pub fn play_all(test: &'static str, seeds: &[u64]) {
    let next = AtomicUsize::new(0);
    let failures = Mutex::new(Vec::new());
    let play = || {
        while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Played::Judged(why) | Played::Broken(why) = (Run { test, seed: *seed, defect: None }).play("once") {
                let mut failures = failures.lock().unwrap_or_else(PoisonError::into_inner);
                failures.push(why);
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

/// The first seed that finds a planted defect, within those that it may take.
pub fn first_found(test: &'static str, defect: Defect) -> Option<u64> {
    (1..=defect.within()).find(|seed| match (Run { test, seed: *seed, defect: Some(defect) }).play("planted") {
        Played::Held(_) => false,
        Played::Judged(_) => true,
        Played::Broken(why) => panic!("{why}"),
    })
}
