//! Measures a worker with idle pipelines: memory, threads, open files, CPU time and install time.
//!
//! ```text
//! cargo build --release && cargo bench -p rarog-bench-live --bench idle_bench -- [PIPELINES] [--rest SECONDS]
//! ```
//! Deploys topic-to-topic filters to one `rarog worker` over REST and then leaves it idle. `RAROG_BIN` overrides the
//! binary. Linux only, because it reads `/proc`.

use rarog_bench_live::lift_file_limit;
use rarog_bench_live::rate::processor_seconds;
use rarog_testkit::cluster::wait_until;
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Process, Settings, program};
use serde_json::json;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

/// How long the worker may take to start, and all pipelines to connect.
const TIMEOUT: Duration = Duration::from_mins(5);
/// Delay between the last connection and the first measurement, so that resources used for installation are released.
const SETTLE: Duration = Duration::from_secs(12);

fn main() {
    let mut pipelines = 1000;
    let mut rest = Duration::from_secs(30);
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    while let Some(argument) = arguments.next() {
        match &*argument {
            "--rest" => {
                let seconds = arguments.next().and_then(|text| text.parse().ok()).expect("a number of seconds");
                rest = Duration::from_secs(seconds);
            }
            number => pipelines = number.parse().expect("a number of pipelines"),
        }
    }
    lift_file_limit();
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    let worker = Worker::start(&broker, pipelines);
    let empty = worker.usage();
    let (response_times, until_running) = worker.install(&broker, pipelines);
    thread::sleep(SETTLE);
    let before = worker.usage();
    let began = Instant::now();
    thread::sleep(rest);
    let after = worker.usage();
    let elapsed = began.elapsed();

    let each = |total: f64| total / pipelines as f64;
    let at =
        |part: f64| response_times[((response_times.len() - 1) as f64 * part).round() as usize].as_secs_f64() * 1e3;
    println!("{pipelines} idle pipelines on one worker, and what it costs without any:");
    println!("| what | all | without | each |\n|---|---|---|---|");
    let memory = after.resident_mib - empty.resident_mib;
    println!(
        "| resident memory | {:.0} MiB | {:.0} MiB | {:.0} KiB |",
        after.resident_mib,
        empty.resident_mib,
        each(memory * 1024.0)
    );
    for (what, all, without) in [("threads", after.threads, empty.threads), ("open files", after.files, empty.files)] {
        println!("| {what} | {all} | {without} | {:.1} |", each(all as f64 - without as f64));
    }
    let busy = (after.processor - before.processor) / elapsed.as_secs_f64();
    println!("| processor at rest, {} s | {:.2} % of a core | | |", rest.as_secs(), busy * 100.0);
    let until_running = until_running.as_secs_f64();
    println!("| until all run | {until_running:.1} s | | {:.1} ms |", each(until_running * 1e3));
    println!("| answer to a deployment | | | p50 {:.1} ms, p99 {:.1} ms, max {:.1} ms |", at(0.5), at(0.99), at(1.0));
}

/// Resource usage of a process.
struct Usage {
    resident_mib: f64,
    threads: u64,
    files: u64,
    /// CPU time in seconds.
    processor: f64,
}

/// A worker without a coordinator.
struct Worker {
    process: Process,
    rest: Rest,
}

impl Worker {
    fn start(broker: &Broker, pipelines: usize) -> Worker {
        let port = free_port();
        let state = broker.directory().join("worker");
        let state = state.to_str().expect("temporary paths are text");
        let port_text = port.to_string();
        let max_pipelines = pipelines.to_string();
        let options = ["server", "--port", &port_text, "--state-dir", state, "--max-pipelines", &max_pipelines];
        let worker = Worker { process: Process::rarog(broker.directory(), "worker", &options), rest: Rest::at(port) };
        wait_until("the worker", TIMEOUT, || worker.rest.get("/health").ok());
        worker
    }

    /// Deploys the pipelines sequentially. Returns the sorted response times and the time until all were connected.
    fn install(&self, broker: &Broker, pipelines: usize) -> (Vec<Duration>, Duration) {
        let began = Instant::now();
        let deploy = |number: usize| {
            let source = program::seed("broker", broker.port(), &format!("in/{number}"), &format!("out/{number}"));
            let name = format!("idle-{number}");
            let sent_at = Instant::now();
            let response = self.rest.post("/api/v1/pipelines", &json!({"name": name, "source": source}));
            let response = response.expect("the worker answers");
            assert_eq!(response.status, 201, "{response}");
            sent_at.elapsed()
        };
        let mut response_times: Vec<Duration> = (0..pipelines).map(deploy).collect();
        response_times.sort_unstable();
        let all_run = format!("varpulis_active_streams {pipelines}\n");
        wait_until("all pipelines", TIMEOUT, || {
            let response = self.rest.get("/metrics").ok()?;
            response.body.contains(&all_run).then_some(())
        });
        (response_times, began.elapsed())
    }

    fn usage(&self) -> Usage {
        let of_process = |file: &str| format!("/proc/{}/{file}", self.process.pid());
        let read = |file: &str| fs::read_to_string(of_process(file)).expect("the worker runs");
        let status = read("status");
        let number = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            let number = line.and_then(|line| line.split_whitespace().next()).and_then(|text| text.parse::<u64>().ok());
            number.unwrap_or_else(|| panic!("{name} is missing"))
        };
        Usage {
            resident_mib: number("VmRSS:") as f64 / 1024.0,
            threads: number("Threads:"),
            files: fs::read_dir(of_process("fd")).expect("the worker runs").count() as u64,
            processor: processor_seconds(self.process.pid()),
        }
    }
}
