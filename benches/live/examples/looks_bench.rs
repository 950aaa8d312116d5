//! Measures the overhead of inspecting a pipeline that runs at full speed.
//!
//! ```text
//! looks_bench [ROUNDS] [retention]
//! ```
//! A worker filters generated events as fast as it can. Baseline measurements alternate with `rarog graph --live` and
//! `rarog tap`, and each inspection is compared with the mean of its two neighboring baselines. Rates on a shared host
//! are noisy, so the result is the median with its 95 % confidence interval. Pinning everything to one CPU
//! (`taskset -c 0`) is the most stable setup and the worst case, because all overhead is taken from the pipeline. Build
//! the binary first (`cargo build --release`) and point `RAROG_BIN` at it.
//!
//! With `retention`, two workers take turns: one retains input for `rarog why`, and the other has `--why-memory 0`.

use rarog_testkit::Process;
use rarog_testkit::cluster::{Cluster, Layout};
use serde_json::json;
use std::thread;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Duration of a rate sample, which begins after a command has had `START` to start up.
const SAMPLE_TIME: Duration = Duration::from_millis(500);
const START: Duration = Duration::from_millis(300);
const PROGRAM: &str = "connector load = generator()\nstream Hot = SensorReading\n    .from(load)\n    \
                       .where(temperature > 50.0)\n    .emit(sensor_id, temperature)\n";
const STATEFUL: &str = "connector load = generator()\nstream Mean = SensorReading\n    .from(load)\n    \
                        .partition_by(sensor_id)\n    .window(100)\n    .aggregate(t: avg(temperature))\n    .emit(t)\n";
const INSPECTIONS: [(&str, &[&str]); 3] = [
    ("graph --live", &["graph", "hot", "--live"]),
    ("tap", &["tap", "hot"]),
    ("tap --where", &["tap", "hot", "--where", "temperature > 1000.0"]),
];

fn main() {
    let rounds = std::env::args().nth(1).map_or(40, |text| text.parse().expect("a number of rounds"));
    if std::env::args().any(|argument| argument == "retention") {
        for (name, program) in [("filter", PROGRAM), ("window", STATEFUL)] {
            compare_retention(name, program, rounds);
        }
        return;
    }
    let cluster = running(PROGRAM, Vec::new());
    let mut shares = INSPECTIONS.map(|_| Vec::new());
    let mut baseline = vec![rate(&cluster)];
    for _ in 0..rounds {
        for (index, (_, command)) in INSPECTIONS.iter().enumerate() {
            let inspected = rate_during(&cluster, command);
            let before = baseline[baseline.len() - 1];
            baseline.push(rate(&cluster));
            shares[index].push(2.0 * inspected / (before + baseline[baseline.len() - 1]));
        }
    }
    println!("nobody looks: {:.2} M events/s", median(&mut baseline) / 1e6);
    for ((name, _), mut shares) in INSPECTIONS.iter().zip(shares) {
        let middle = 100.0 * median(&mut shares);
        let [low, high] = interval(&shares).map(|share| 100.0 * share);
        println!("{name}: {middle:.1} % of that ({low:.1} to {high:.1})");
    }
}

fn running(program: &str, worker_options: Vec<String>) -> Cluster {
    let cluster = Cluster::start(&Layout { worker_options, ..Layout::raft(1, &[0]) }.long_ping_deadline());
    cluster.wait_for_leader(TIMEOUT);
    cluster.wait_for_workers(0, 1, TIMEOUT);
    let group = json!({"name": "looked-at", "pipelines": [{"name": "hot", "source": program}]});
    let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &group).expect("it answers");
    assert!(matches!(response.status, 200 | 201), "{response}");
    cluster.wait_placed(0, "hot", "", TIMEOUT);
    cluster
}

fn compare_retention(name: &str, program: &str, rounds: usize) {
    let mut clusters = ["512", "0"].map(|mib| running(program, vec!["--why-memory".into(), mib.into()]));
    for cluster in &mut clusters {
        cluster.workers[0].pause();
    }
    let turn = |cluster: &mut Cluster| {
        cluster.workers[0].resume();
        (rate(cluster), cluster.workers[0].pause()).0
    };
    let rates: Vec<[f64; 2]> = (0..rounds).map(|_| clusters.each_mut().map(turn)).collect();
    let (mut shares, mut off): (Vec<f64>, Vec<f64>) = rates.iter().map(|[on, off]| (100.0 * on / off, *off)).unzip();
    let middle = median(&mut shares);
    let off = median(&mut off) / 1e6;
    let [low, high] = interval(&shares);
    println!("{name}: {off:.2} M events/s without retention, {middle:.1} % of that with it ({low:.1} to {high:.1})");
}

fn rate_during(cluster: &Cluster, command: &[&str]) -> f64 {
    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    let mut inspector = Process::rarog(cluster.directory(), "look", &[command, &["--coordinator", &url]].concat());
    let rate = rate(cluster);
    assert!(inspector.is_running(), "{command:?} has ended: {}", inspector.stderr());
    rate
}

/// Returns events per second, measured with the worker's clock.
fn rate(cluster: &Cluster) -> f64 {
    let sample = || {
        let flows = cluster.coordinator(0).get("/api/v1/cluster/flows").expect("it answers").json();
        let number = |name: &str| flows["pipelines"][0][name].as_u64().expect("the pipeline runs") as f64;
        (number("events_in"), number("at_ns"))
    };
    thread::sleep(START);
    let before = sample();
    thread::sleep(SAMPLE_TIME);
    let now = sample();
    (now.0 - before.0) / (now.1 - before.1) * 1e9
}

fn median(of: &mut [f64]) -> f64 {
    of.sort_by(f64::total_cmp);
    of[of.len() / 2]
}

/// Returns a distribution-free (binomial) 95 % confidence interval for the median of sorted values.
fn interval(sorted: &[f64]) -> [f64; 2] {
    let count = sorted.len() as f64;
    let low = (count / 2.0 - 0.98 * count.sqrt()).max(0.0) as usize;
    [sorted[low], sorted[sorted.len() - 1 - low]]
}
