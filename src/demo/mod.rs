//! `rarog demo`: a broker, sensors, pipelines, the web UI and an alert display, all offline in one process.
//!
//! ```text
//! sensors ──► e2e/input/1 ──► hot-readings ──► e2e/output ──► overheating ──► demo/alerts
//!                                                  └──────────► board ◄───────────┘
//! ```
//! All data passes through the MQTT broker, with the same connectors as in any live run.

mod board;
mod broker;
mod cluster;
mod folder;
mod sensors;

use crate::args::{ConnectorArgs, DemoArgs};
use crate::failure::Failure;
use crate::run::live::{self, RunViews};
use crate::run::progress_bar::on_stderr;
use crate::{program, signals};
use board::Board;
use rarog_connectors::mqtt::{Address, MqttConfig};
use rarog_runtime::checkpoint::CheckpointSettings;
use rarog_runtime::output::dead_letters::DeadFile;
use rarog_runtime::output::results::ResultFormat;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::run::report::RunContext;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::support::stop::Stop;
use rarog_server::run::{Durability, RunStorage};
use rarog_server::run::{NamedPlan, UiListener};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The demo's programs, by name.
const PROGRAMS: [(&str, &str); 2] =
    [("hot-readings", include_str!("hot-readings.vpl")), ("overheating", include_str!("overheating.vpl"))];
/// Default readings per second.
const RATE: u64 = 1000;
/// Where sensors publish.
const INPUT: &str = "e2e/input/1";
/// How long the broker has to come up.
const START: Duration = Duration::from_secs(10);
/// Time allowed for the last readings to drain before the pipelines stop.
const DRAIN: Duration = Duration::from_millis(300);

/// Runs the demonstration.
pub fn main(args: &DemoArgs) -> ExitCode {
    if args.cluster {
        return cluster::main(args);
    }
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { code, message }) => {
            say_line!("rarog demo: {message}");
            ExitCode::from(code)
        }
    }
}

/// The sensor and display threads.
struct DemoThreads {
    stop_board: Arc<AtomicBool>,
    published: Arc<AtomicU64>,
    board: JoinHandle<Result<board::BoardCounts, String>>,
    sensors: JoinHandle<Result<(), String>>,
}

fn run(args: &DemoArgs) -> Result<(), Failure> {
    let port = broker::start().map_err(Failure::failed)?;
    let connectors = ConnectorArgs { urls: vec![format!("broker=mqtt://127.0.0.1:{port}")] };
    let compile = |(name, text): (&str, &str)| {
        let plan = program::compile_text(&format!("{name}.vpl"), text, &connectors)
            .map_err(|_| Failure::failed("a program of the demonstration does not compile"))?;
        say_line!("{text}");
        // The editor knows only the connectors that a program declares.
        let complete = format!("{text}\nconnector broker = mqtt(host: \"127.0.0.1\", port: {port})\n");
        Ok(NamedPlan {
            name: name.into(),
            path: name.into(),
            plan: Arc::new(plan),
            source: text.into(),
            flat_source: Some(complete.into()),
        })
    };
    let pipelines = PROGRAMS.into_iter().map(compile).collect::<Result<Vec<_>, Failure>>()?;
    let ui = UiListener::listen("rarog demo", args.ui_address.as_deref(), None)?;
    say_line!("broker on 127.0.0.1:{port}, {} readings/s on {INPUT}; press Ctrl-C to stop", args.rate.unwrap_or(RATE));
    let folder = folder::Folder::new().map_err(|error| Failure::failed(format!("cannot create a folder: {error}")))?;
    let output = ResultFormat::None;
    let dead = DeadFile::default();
    let context = RunContext { output, dead, reporter: on_stderr(), stop: Arc::default(), secrets: Secrets::of_run() };
    signals::stop_on_signal(&context.stop, &context.reporter)?;
    let board = Board::open(mqtt(port, "board"), START, ui.invitation()).map_err(Failure::failed)?;
    let began = Instant::now();
    let threads = start_threads(board, mqtt(port, "sensors"), args, &context.stop);
    let options = PipelineOptions { several: true, retention: live::retention(None), ..PipelineOptions::default() };
    let ended = live::run_in(
        &context,
        options,
        RunStorage { checkpoints: Some(CheckpointSettings::in_dir(folder.path())), durability: Durability::Never },
        1,
        pipelines,
        RunViews { steps: false, metrics: None, ui: Some(ui), memory: Default::default() },
    );
    context.stop.request();
    let seconds = began.elapsed().as_secs_f64();
    let sensors = joined(threads.sensors);
    threads.stop_board.store(true, Ordering::Release);
    let seen = joined(threads.board)?;
    ended.and(sensors)?;
    let published = threads.published.load(Ordering::Acquire);
    say_line!(
        "in {seconds:.1} s: {published} readings in ({:.0}/s), {} above 50 degrees out, {} alerts",
        published as f64 / seconds,
        seen.outputs,
        seen.alerts
    );
    Ok(())
}

/// Starts the display and the sensors. The sensors publish until the time limit or a stop request, and then stop the
/// run.
fn start_threads(board: Board, sensors: MqttConfig, args: &DemoArgs, stop: &Arc<Stop>) -> DemoThreads {
    let stop_sensors = Arc::new(AtomicBool::new(false));
    let stop_board = Arc::new(AtomicBool::new(false));
    let published = Arc::new(AtomicU64::new(0));
    let showing = {
        let published = published.clone();
        let stop = stop_board.clone();
        thread::spawn(move || board.show(&published, &stop))
    };
    let publishing = {
        let published = published.clone();
        let stop = stop_sensors.clone();
        let rate = args.rate.unwrap_or(RATE);
        move || sensors::publish(sensors, INPUT, rate, &stop, &published)
    };
    let (stop_sender, stop_receiver) = channel();
    stop.on_request(move || _ = stop_sender.send(()));
    let limit = args.seconds.map(Duration::from_secs);
    let stop = stop.clone();
    let sensors = thread::spawn(move || {
        let publisher = thread::spawn(publishing);
        // A message and a closed channel both mean that the run has ended.
        match limit {
            Some(limit) => drop(stop_receiver.recv_timeout(limit)),
            None => drop(stop_receiver.recv()),
        }
        stop_sensors.store(true, Ordering::Release);
        let published = publisher.join().unwrap_or_else(|_| Err("the sensors have failed".into()));
        thread::sleep(DRAIN);
        stop.request();
        published
    });
    DemoThreads { stop_board, published, board: showing, sensors }
}

fn joined<T>(thread: JoinHandle<Result<T, String>>) -> Result<T, Failure> {
    thread.join().unwrap_or_else(|_| Err("a thread has failed".into())).map_err(Failure::failed)
}

fn mqtt(port: u16, client: &str) -> MqttConfig {
    MqttConfig::new(Address::new("127.0.0.1", port), format!("demo-{client}"))
}
