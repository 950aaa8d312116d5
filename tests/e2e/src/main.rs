//! Drives a containerized cluster through the phases of a suite and verifies the exact set of outputs.
//!
//! ```text
//! rarog-e2e scaling|raft [--phases base|all] [--phase N]
//! rarog-e2e publish DIRECTORY…        prints the results of those runs as Markdown
//! ```
//! Runs in the containers' network, with the Docker socket at `/var/run/docker.sock` and the Compose project name in
//! `PROJECT`. Writes `run-<RUN>.jsonl` and `.html` to `RESULTS`. Exits with 1 if a phase failed.

mod docker;
mod ledger;
mod phases;
mod report;
mod stage;
mod traffic;

use docker::Docker;
use phases::{Phase, Run};
use report::{PhaseResult, Report};
use stage::{DockerCluster, Suite};
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::exit;
use std::time::{Duration, Instant};
use traffic::Traffic;

/// A phase ends once no output has arrived for this long, or after `LIMIT` at the latest.
const QUIET: Duration = Duration::from_secs(2);
const LIMIT: Duration = Duration::from_secs(30);

const SOCKET: &str = "/var/run/docker.sock";

/// Which phases run.
enum Choice {
    All,
    Base,
    One(usize),
}

fn main() {
    if std::env::args().nth(1).as_deref() == Some("publish") {
        let directories: Vec<PathBuf> = std::env::args().skip(2).map(PathBuf::from).collect();
        print!("{}", report::document(&directories, &Docker::new(SOCKET.into(), String::new()).engine()));
        return;
    }
    let Some((name, suite, choice)) = arguments() else {
        eprintln!("usage: rarog-e2e scaling|raft [--phases base|all] [--phase N] | publish DIRECTORY…");
        exit(2);
    };
    let project = std::env::var("PROJECT").expect("PROJECT names the Compose project");
    let number = std::env::var("RUN").unwrap_or_else(|_| "1".into());
    let results = PathBuf::from(std::env::var("RESULTS").unwrap_or_else(|_| "results".into()));
    let docker = Docker::new(SOCKET.into(), project);
    let cluster = DockerCluster::new(suite, docker);
    let traffic = Traffic::connect("tcp://mosquitto:1883");
    let mut run = Run { cluster, traffic, phase: 0, killed: 0 };

    let title = match suite {
        Suite::Scaling => "E2E Scaling + Coordinator HA Test Results",
        Suite::Raft => "E2E Raft Consensus Test Results",
    };
    println!("{:=<60}\n=== {title} ===", "");
    let ended: Vec<PhaseResult> = chosen(suite, &choice).into_iter().map(|phase| run_phase(&mut run, phase)).collect();

    let ledger = run.traffic.ledger();
    let report = Report { suite: name, phases: &ended, faults: &run.cluster.faults, ledger: &ledger };
    report::print_table(&report);
    println!("{:=<60}\nRESULT: {}/{} phases passed", "", report.passed(), ended.len());
    let write = |ending: &str, text: String| {
        let path = results.join(format!("run-{number}.{ending}"));
        std::fs::write(&path, text).unwrap_or_else(|error| eprintln!("{}: {error}", path.display()));
    };
    write("jsonl", report.lines());
    write("html", report::page(&report, run.cluster.began, title));
    if report.passed() < ended.len() {
        exit(1);
    }
}

fn arguments() -> Option<(&'static str, Suite, Choice)> {
    let mut arguments = std::env::args().skip(1);
    let (name, suite) = match &*arguments.next()? {
        "scaling" => ("scaling", Suite::Scaling),
        "raft" => ("raft", Suite::Raft),
        _ => return None,
    };
    let mut choice = Choice::All;
    while let Some(option) = arguments.next() {
        choice = match (&*option, &*arguments.next()?) {
            ("--phases", "base") => Choice::Base,
            ("--phases", "all") => Choice::All,
            ("--phase", number) => Choice::One(number.parse().ok()?),
            _ => return None,
        };
    }
    Some((name, suite, choice))
}

/// Selects the phases to run. A single phase also runs its prerequisites: the setup, or the phases it builds on.
fn chosen(suite: Suite, choice: &Choice) -> Vec<Phase> {
    let needed = |number: usize| match choice {
        Choice::All => true,
        Choice::Base => number < phases::BASE,
        Choice::One(only) if *only < phases::BASE => number <= *only,
        Choice::One(only) => number < phases::setup(suite) || number == *only,
    };
    phases::of(suite).into_iter().filter(|phase| needed(phase.number)).collect()
}

/// Runs a phase, waits for its outputs and prints the result.
fn run_phase(run: &mut Run, phase: Phase) -> PhaseResult {
    let since = run.cluster.began.elapsed();
    let began = Instant::now();
    run.phase = phase.number;
    run.traffic.begin(phase.number);
    let result = catch_unwind(AssertUnwindSafe(|| (phase.act)(run)));
    run.traffic.end(QUIET, LIMIT);
    let (note, failure) = match result {
        Ok(note) => (note, None),
        Err(panic) => (String::new(), Some(message(&*panic))),
    };
    let ended = PhaseResult { phase: phase.number, name: phase.name, failure, note, began_s: 0.0, took_s: 0.0 };
    let ended = ended.timed(since, began.elapsed());
    let ledger = run.traffic.ledger();
    let report = Report { suite: "", phases: &[], faults: &[], ledger: &ledger };
    report::print_phase(&ended, &report.row(phase.number, &ledger.rows()));
    ended
}

/// Extracts the message from a panic payload.
fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    text.unwrap_or("it panicked").to_owned()
}
