//! `rarog demo --cluster`: runs a local multi-process cluster, kills a worker and the leader under load, and accounts
//! for every output.
//!
//! ```text
//! generator ──► mosquitto ──► 4 pipelines on 4 workers ──► mosquitto ──► collector ──► account ──► screen
//!                                     ▲ orders
//!                              3 coordinators
//! ```

mod account;
mod broker;
mod member;
mod picture;
mod report;
mod screen;
mod script;
mod stage;
mod tie;
mod timeline;
mod traffic;

use crate::args::DemoArgs;
use crate::client::check_exit_code;
use crate::failure::Failure;
use crate::terminal::{Document, Style, print};
use parking_lot::Mutex;
use report::{DemoReport, Fault};
use screen::DemoScreen;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use stage::DemoCluster;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};
use traffic::Traffic;

/// Default duration of the traffic.
const SECONDS: u64 = 10;
/// Default readings per second.
const RATE: u64 = 2000;
/// Interval between screen updates.
const FRAME: Duration = Duration::from_millis(100);
/// Timeout for outstanding outputs after the last reading.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The output is considered complete after this much idle time.
const QUIET: Duration = Duration::from_millis(500);
/// The exit code of a process that a second signal ended.
const ENDED_BY_SIGNAL: i32 = 130;

/// Runs the demonstration.
pub fn main(args: &DemoArgs) -> ExitCode {
    check_exit_code("demo", run(args))
}

fn run(args: &DemoArgs) -> Result<bool, Failure> {
    let stop = stop_by_signals()?;
    say_line!("starting a broker, 3 coordinators and 4 workers on this machine");
    let mut stage = DemoCluster::start()?;
    if !stage.form(&stop)? {
        return Ok(true);
    }
    say_line!("watch it in a browser, at any coordinator: {}/", stage.urls.join("/ "));
    let time = Duration::from_secs(args.seconds.unwrap_or(SECONDS));
    let traffic = Traffic::connect(stage.port).map_err(Failure::failed)?;
    let demo = DemoRun { traffic, time, faults: Mutex::default(), placements: Mutex::default() };
    let mut screen = DemoScreen::new(args.json);
    let report = run_scenario(&mut stage, &demo, &mut screen, args.rate.unwrap_or(RATE), &stop)?;
    if !screen.is_terminal() {
        print(&report, args.json);
    }
    if let Some(file) = &args.picture {
        let drawn = picture::svg("rarog demo --cluster", &report.text(Style::coloured()));
        std::fs::write(file, drawn).map_err(|error| Failure::usage(format!("{}: {error}", file.display())))?;
    }
    Ok(report.is_healthy())
}

/// The first signal stops the traffic. A second exits immediately, which also kills the child processes.
fn stop_by_signals() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_shutdown(signal, ENDED_BY_SIGNAL, stop.clone())
            .and_then(|_| flag::register(signal, stop.clone()))
            .map_err(|error| Failure::failed(format!("cannot listen to signals: {error}")))?;
    }
    Ok(stop)
}

/// State shared by the demo's threads.
struct DemoRun {
    traffic: Traffic,
    /// Duration of the traffic.
    time: Duration,
    faults: Mutex<Vec<Fault>>,
    placements: Mutex<BTreeMap<String, String>>,
}

impl DemoRun {
    fn report(&self, elapsed: Duration, is_finished: bool) -> DemoReport {
        let faults = self.faults.lock().clone();
        let placements = self.placements.lock().clone();
        DemoReport::new(&self.traffic.account(), &faults, &placements, elapsed, self.time, is_finished)
    }
}

/// Sets a completion flag on drop, including during a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

fn run_scenario(
    stage: &mut DemoCluster,
    demo: &DemoRun,
    screen: &mut DemoScreen,
    rate: u64,
    stop: &AtomicBool,
) -> Result<DemoReport, Failure> {
    let calls = stage.calls(None)?;
    let is_played = AtomicBool::new(false);
    let is_finished = AtomicBool::new(false);
    let poll_placements = || {
        while !is_finished.load(Ordering::Acquire) {
            let placements = calls.placements();
            demo.placements.lock().extend(placements);
            thread::sleep(FRAME);
        }
    };
    thread::scope(|scope| {
        let _ending = SetOnDrop(&is_finished);
        scope.spawn(poll_placements);
        let collecting = scope.spawn(|| demo.traffic.collect(&is_finished).map_err(Failure::failed));
        let generating = scope.spawn(|| demo.traffic.generate(rate, &is_played).map_err(Failure::failed));
        let playing = scope.spawn(|| {
            let _ending = SetOnDrop(&is_played);
            script::play(stage, &demo.traffic, &demo.faults, demo.time, stop)
        });
        while !(playing.is_finished() && generating.is_finished()) {
            screen.draw(&demo.report(demo.traffic.elapsed(), false));
            thread::sleep(FRAME);
        }
        let elapsed = demo.traffic.elapsed();
        joined(playing)?;
        joined(generating)?;
        drain_outputs(&demo.traffic);
        is_finished.store(true, Ordering::Release);
        joined(collecting)?;
        let report = demo.report(elapsed, true);
        screen.draw(&report);
        Ok(report)
    })
}

/// Waits until all outputs have arrived and the stream is idle, for at most [`DRAIN_TIMEOUT`].
fn drain_outputs(traffic: &Traffic) {
    let began = Instant::now();
    let mut since = Instant::now();
    let mut before = None;
    while since.elapsed() < QUIET && began.elapsed() < DRAIN_TIMEOUT {
        let account = traffic.account();
        let now = Some((account.in_flight(), account.rows.iter().map(|row| row.repeated).sum::<u64>()));
        drop(account);
        if now != before || now.is_some_and(|(in_flight, _)| in_flight > 0) {
            (since, before) = (Instant::now(), now);
        }
        thread::sleep(FRAME / 10);
    }
}

fn joined<T>(thread: ScopedJoinHandle<Result<T, Failure>>) -> Result<T, Failure> {
    thread.join().unwrap_or_else(|_| Err(Failure::failed("a thread has failed")))
}
