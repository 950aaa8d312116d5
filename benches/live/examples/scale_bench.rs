//! How one pipeline scales with workers and threads.
//!
//! ```text
//! scale_bench [live|saturated|client|files|threads|state|wide …] [--against BINARY] [--rate N] [--events N] [--rounds N] [--only w3]
//! ```
//! - `live`: CPU of 3 workers against 1, with MQTT input on 6 topics at a fixed rate.
//! - `saturated`: the same while the workers drain a backlog at the broker, also for a count window with `partitioned_by:`.
//! - `client`: CPU of 1 worker against a minimal client, under the same load.
//! - `files`: events per second of 2 workers pinned to a core each, and of 2 threads, against 1.
//! - `threads`: CPU of 2 threads against 1, on one file.
//! - `state`: the largest share of the state among 4 workers.
//! - `wide`: CPU and network bytes per event from files on up to 16 workers, without their start.
//! - `--against`: the same CPU on 4 and 8 workers, alternating with another build of rarog.
//!
//! Build the binary first (`cargo build --release`), and select it with `RAROG_BIN`.

use rarog_bench_live::rate::consumer_seconds;
use rarog_testkit::Publisher;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use serde_json::{Value, json};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_mins(5);
const TOPICS: usize = 6;
const LIVE_SECONDS: usize = 8;

struct Workload {
    name: &'static str,
    set: &'static str,
    /// The field by which its input is partitioned.
    key: &'static str,
    program: &'static str,
}

const COUNT_WINDOW: &str = "event SensorReading:\n    ts: timestamp\n    sensor_id: str\n    temperature: float\n\
    stream Avg = SensorReading .partition_by(sensor_id) .window(100) .aggregate(mean: avg(temperature)) .emit(sensor_id, mean)\n";

const WORKLOADS: [Workload; 4] = [
    Workload { name: "count", set: "sensors", key: "sensor_id", program: COUNT_WINDOW },
    Workload {
        name: "w3",
        set: "sensors",
        key: "sensor_id",
        program: include_str!("../../throughput/programs/w3.vpl"),
    },
    Workload { name: "w8", set: "auth", key: "user_id", program: include_str!("../../throughput/programs/w8.vpl") },
    Workload {
        name: "w10",
        set: "orders",
        key: "order_id",
        program: include_str!("../../throughput/programs/w10.vpl"),
    },
];

fn main() {
    let mut parts = Vec::new();
    let mut rate = 10_000;
    let mut events = 8_000_000;
    let mut rounds = 3;
    let mut only = None;
    let mut other = None;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut number = || arguments.next().and_then(|text| text.parse().ok()).expect("a number follows");
        match &*argument {
            "--rate" => rate = number(),
            "--events" => events = number(),
            "--rounds" => rounds = number(),
            "--only" => only = arguments.next(),
            "--against" => {
                other = arguments.next().map(PathBuf::from);
                parts.push("against".into());
            }
            _ => parts.push(argument),
        }
    }
    for part in &parts {
        for workload in WORKLOADS.iter().filter(|of| only.as_ref().is_none_or(|only| only == of.name)) {
            match &**part {
                "live" => live(workload, rate),
                "saturated" => saturated(workload, events, rounds),
                "client" => client(workload, rate, rounds),
                "files" => files(workload, events, rounds),
                "threads" => threads(workload, events, rounds),
                "state" => state(workload),
                "wide" => wide(workload, events, rounds),
                "against" => against(workload, other.as_deref().expect("a binary follows"), events, rounds),
                other => {
                    panic!("there is no {other}; there are live, saturated, client, files, threads, state and wide")
                }
            }
        }
    }
}

impl Workload {
    fn lines(&self, count: usize) -> String {
        let rarog = std::env::var("RAROG_BIN").expect("RAROG_BIN is set");
        let output = Command::new(rarog).args(["generate", self.set, "--count", &count.to_string()]).output();
        String::from_utf8(output.expect("it runs").stdout).expect("it is text")
    }

    /// Returns the program with each of its event types read from each of these arguments of `.from`.
    fn reading(&self, sources: &[String]) -> String {
        let events = self.program.lines().filter_map(|line| line.strip_prefix("event ")?.strip_suffix(':'));
        let streams = events.flat_map(|event| {
            sources.iter().enumerate().map(move |(index, from)| {
                format!("stream {event}{index} = {event}.from({from}, partitioned_by: {})\n", self.key)
            })
        });
        self.program.replacen("stream ", &(streams.collect::<String>() + "stream "), 1)
    }

    /// Returns which of some partitions has the key of a line.
    fn partition(&self, line: &str, partitions: usize) -> usize {
        let key = line.split(&format!("\"{}\":", self.key)).nth(1).and_then(|rest| rest.split([',', '}']).next());
        BuildHasherDefault::<DefaultHasher>::default().hash_one(key.expect("it has the key")) as usize % partitions
    }

    /// Distributes the lines by key over `count` files and returns the program that reads them.
    fn on_files(&self, cluster: &Cluster, lines: &str, count: usize, is_glob: bool) -> String {
        let prefix = cluster.directory().join(format!("in-{count}-")).display().to_string();
        let mut texts = vec![String::new(); count];
        for line in lines.split_inclusive('\n') {
            texts[self.partition(line, count)] += line;
        }
        for (file, text) in texts.into_iter().enumerate() {
            std::fs::write(format!("{prefix}{file:02}.jsonl"), text).expect("the folder is there");
        }
        let pattern = if is_glob { "*" } else { "00" };
        format!("connector input = file(path: \"{prefix}{pattern}.jsonl\")\n{}", self.reading(&["input".into()]))
    }
}

fn started(workers: usize) -> Cluster {
    started_with(workers, None)
}

fn started_with(workers: usize, binary: Option<&Path>) -> Cluster {
    let mut cluster = Cluster::start(&Layout::independent(1, &vec![0; workers]).long_ping_deadline());
    if let Some(binary) = binary {
        cluster.start_over_with(binary);
    }
    cluster.wait_for_workers(0, workers as u64, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    cluster
}

fn deploy(cluster: &Cluster, source: &str, mut pipeline: Value) {
    (pipeline["name"], pipeline["source"]) = ("bench".into(), source.into());
    let response = cluster.post_with_retry(
        0,
        "/api/v1/cluster/pipeline-groups",
        &json!({"name": "bench", "pipelines": [pipeline]}),
    );
    assert_eq!(response.status, 201, "{response}");
}

fn delete(cluster: &Cluster) {
    assert!(cluster.coordinator(0).delete("/api/v1/cluster/pipeline-groups/bench").expect("it answers").status < 300);
}

fn set_status(cluster: &Cluster, action: &str, status: &str) {
    let response = cluster.post_with_retry(0, &format!("/api/v1/cluster/pipeline-groups/bench/{action}"), &json!({}));
    assert_eq!(response.status, 200, "{response}");
    wait_until(status, TIMEOUT, || cluster.placement(0, "bench").filter(|placement| placement.1 == status));
}

fn flow(cluster: &Cluster) -> Value {
    cluster.coordinator(0).get("/api/v1/cluster/flows").expect("it answers").json()["pipelines"][0].take()
}

fn wait_for_events(cluster: &Cluster, count: usize) -> Value {
    let has_read = || {
        // Each poll costs CPU on the cores that are being measured.
        sleep(Duration::from_millis(50));
        Some(flow(cluster)).filter(|flow| flow["events_in"].as_u64() >= Some(count as u64))
    };
    wait_until_with(TIMEOUT, has_read, || format!("{} of {count}\n{}", flow(cluster), cluster.logs())).0
}

/// Returns the CPU seconds that each worker uses during `work`.
fn cpu_during(cluster: &Cluster, work: impl FnOnce()) -> Vec<f64> {
    let before: Vec<Duration> = cluster.workers.iter().map(|worker| worker.cpu()).collect();
    work();
    cluster.workers.iter().zip(before).map(|(worker, before)| (worker.cpu() - before).as_secs_f64()).collect()
}

/// Deploys a workload that reads these topic filters.
fn subscribed(workload: &Workload, workers: usize, filters: impl Iterator<Item = String>) -> Cluster {
    let sources: Vec<String> = filters.map(|filter| format!("mqtt_1, topic: \"in/{filter}\"")).collect();
    let cluster = started(workers);
    deploy(&cluster, &(workload.reading(&sources) + "    .to(mqtt_1, topic: \"out\")\n"), json!({"workers": workers}));
    cluster.wait_placed(0, "bench", "", TIMEOUT);
    cluster
}

fn topics() -> impl Iterator<Item = String> {
    (0..TOPICS).map(|topic| topic.to_string())
}

fn publish<'l>(cluster: &Cluster, workload: &Workload, lines: impl Iterator<Item = &'l str>, rate: usize) {
    let mut publisher = Publisher::direct(&cluster.broker.uri(), "load");
    let began = Instant::now();
    for (number, line) in lines.enumerate() {
        sleep(Duration::from_secs_f64(number as f64 / rate as f64).saturating_sub(began.elapsed()));
        publisher.publish(&format!("in/{}", workload.partition(line, TOPICS)), 1, line);
    }
    publisher.finish();
}

fn live(workload: &Workload, rate: usize) {
    let lines = workload.lines(rate * LIVE_SECONDS);
    let cpu = |cluster: Cluster| {
        let seconds = cpu_during(&cluster, || {
            publish(&cluster, workload, lines.lines(), rate);
            wait_for_events(&cluster, lines.lines().count());
        });
        seconds.iter().map(|of| of * 1e6 / lines.lines().count() as f64).collect::<Vec<f64>>()
    };
    let three = cpu(subscribed(workload, 3, topics()));
    let busiest = three.iter().copied().fold(0.0, f64::max);
    let all = three.iter().sum::<f64>();
    println!("{} live at {rate}/s on 3 workers: {three:.1?} µs per event", workload.name);
    for (what, filters) in [("the same filters", topics().collect()), ("one wildcard", vec!["+".to_owned()])] {
        let alone = cpu(subscribed(workload, 1, filters.into_iter()))[0];
        println!("  1 worker with {what}: {alone:.1} µs; busiest {:.2}, all {:.2}", busiest / alone, all / alone);
    }
}

fn saturated(workload: &Workload, events: usize, rounds: usize) {
    let lines = workload.lines(events);
    let count = lines.lines().count();
    let busiest = |workers: usize| {
        let cluster = subscribed(workload, workers, topics());
        // On few cores, a publisher and the broker would leave the workers waiting most of the time.
        set_status(&cluster, "pause", "paused");
        publish(&cluster, workload, lines.lines(), usize::MAX);
        let seconds = cpu_during(&cluster, || {
            set_status(&cluster, "resume", "running");
            wait_for_events(&cluster, count);
        });
        seconds.into_iter().fold(0.0, f64::max) * 1e6 / count as f64
    };
    let [one, three] = median_pair((0..rounds).map(|_| [1, 3].map(busiest)).collect());
    println!(
        "{} saturated: {one:.1} µs per event on 1 worker, {three:.1} on the busiest of 3; {:.2}",
        workload.name,
        three / one
    );
}

fn client(workload: &Workload, rate: usize, rounds: usize) {
    let lines = workload.lines(rate * LIVE_SECONDS);
    let count = lines.lines().count();
    let pair = |_| {
        let cluster = started(1);
        let bare = consumer_seconds(&cluster.broker, "in/+", || publish(&cluster, workload, lines.lines(), rate));
        drop(cluster);
        let cluster = subscribed(workload, 1, ["+".to_owned()].into_iter());
        let worker = cpu_during(&cluster, || {
            publish(&cluster, workload, lines.lines(), rate);
            wait_for_events(&cluster, count);
        });
        [bare, worker[0]].map(|seconds| seconds * 1e6 / count as f64)
    };
    let [bare, worker] = median_pair((0..rounds).map(pair).collect());
    println!("{} at {rate}/s: minimal client {bare:.1} µs, worker {worker:.1} µs; {:.2}", workload.name, worker / bare);
}

/// Returns the pair with the median ratio.
fn median_pair(mut pairs: Vec<[f64; 2]>) -> [f64; 2] {
    pairs.sort_by(|one, other| (one[1] / one[0]).total_cmp(&(other[1] / other[0])));
    pairs[pairs.len() / 2]
}

/// Returns the events per second between a tenth and four fifths of the input.
fn rate(cluster: &Cluster, program: &str, pipeline: Value, count: usize) -> f64 {
    deploy(cluster, program, pipeline);
    let first = wait_for_events(cluster, count / 10);
    let last = wait_for_events(cluster, count * 4 / 5);
    delete(cluster);
    let grown = |name: &str| last[name].as_f64().zip(first[name].as_f64()).map_or(0.0, |(last, first)| last - first);
    grown("events_in") / grown("at_ns") * 1e9
}

fn pin(cluster: &Cluster, cores: [&str; 2]) {
    for (worker, cores) in cluster.workers.iter().zip(cores) {
        let pinned = Command::new("taskset").args(["-apc", cores, &worker.pid().to_string()]).output();
        assert!(pinned.expect("taskset is installed").status.success());
    }
}

fn files(workload: &Workload, events: usize, rounds: usize) {
    let cluster = started(2);
    let lines = workload.lines(events);
    let count = lines.lines().count();
    let compare = |what: &str, files: usize, cores: [&str; 2], setting: &str| {
        let program = workload.on_files(&cluster, &lines, files, files > 1);
        pin(&cluster, cores);
        let pair = |_| [1, 2].map(|width| rate(&cluster, &program, json!({setting: width, "state": "memory"}), count));
        let [one, two] = median_pair((0..rounds).map(pair).collect()).map(|rate| rate / 1e6);
        println!("{} {what}: {one:.2} and {two:.2} million events/s; {:.2}", workload.name, two / one);
    };
    compare("on 1 and 2 pinned workers", 2, ["0", "1"], "workers");
    compare("on 1 and 2 threads", 1, ["0-1", "0-1"], "threads");
}

fn threads(workload: &Workload, events: usize, rounds: usize) {
    let cluster = started(1);
    let lines = workload.lines(events);
    let count = lines.lines().count();
    let program = workload.on_files(&cluster, &lines, 1, false);
    let cost = |threads: usize| {
        let cpu = cpu_during(&cluster, || {
            deploy(&cluster, &program, json!({"threads": threads, "state": "memory"}));
            wait_for_events(&cluster, count);
        });
        delete(&cluster);
        cpu[0] * 1e9 / count as f64
    };
    let [one, two] = median_pair((0..rounds).map(|_| [1, 2].map(cost)).collect());
    println!("{} on 1 and 2 threads: {one:.0} and {two:.0} ns per event; {:.2}", workload.name, two / one);
}

fn state(workload: &Workload) {
    let cluster = subscribed(workload, 4, topics());
    let lines = workload.lines(60_000);
    let lines: Vec<&str> = lines.lines().collect();
    // Sizes are measured on request, while events arrive.
    let sample = |part: &[&str]| {
        publish(&cluster, workload, part.iter().copied(), 5000);
        flow(&cluster)["spread"]["workers"].take()
    };
    let workers = lines[..27_000].chunks(1000).map(sample).fold(Value::Null, |_, last| last);
    let sizes: Vec<f64> = (0..4).filter_map(|member| workers[member]["state_bytes"].as_f64()).collect();
    let largest = sizes.iter().copied().fold(0.0, f64::max) / sizes.iter().sum::<f64>();
    println!("{} state on 4 workers: {sizes:?} bytes; largest {largest:.3}", workload.name);
}

fn loopback_bytes() -> f64 {
    let devices = std::fs::read_to_string("/proc/net/dev").expect("this is Linux");
    let bytes =
        devices.lines().find_map(|line| line.trim().strip_prefix("lo:")?.split_whitespace().next()?.parse().ok());
    bytes.expect("there is a loopback device")
}

/// The cost of one event.
#[derive(Clone, Copy)]
struct EventCost {
    ns: f64,
    ns_on_primary: f64,
    bytes: f64,
}

/// Subtracts the cost of a run with almost no input from that of a run with these lines.
fn event_cost(workload: &Workload, lines: &str, cluster: Cluster) -> EventCost {
    let workers = cluster.workers.len();
    let run = |lines: &str| {
        let program = workload.on_files(&cluster, lines, workers, true);
        let before = loopback_bytes();
        let cpu = cpu_during(&cluster, || {
            deploy(&cluster, &program, json!({"workers": workers, "state": "memory", "worker_affinity": "worker-1"}));
            wait_for_events(&cluster, lines.lines().count());
        });
        let bytes = loopback_bytes() - before;
        delete(&cluster);
        [cpu.iter().sum::<f64>() * 1e9, cpu[0] * 1e9, bytes]
    };
    let start = run(&lines.split_inclusive('\n').take(20 * workers).collect::<String>());
    let all = run(lines);
    let count = lines.lines().count() as f64;
    let [ns, ns_on_primary, bytes] = std::array::from_fn(|index| (all[index] - start[index]) / count);
    EventCost { ns, ns_on_primary, bytes }
}

fn wide(workload: &Workload, events: usize, rounds: usize) {
    const WORKERS: [usize; 5] = [1, 2, 4, 8, 16];
    let lines = workload.lines(events);
    let round = |_| WORKERS.map(|workers| event_cost(workload, &lines, started(workers)));
    let rounds: Vec<[EventCost; 5]> = (0..rounds).map(round).collect();
    for (index, workers) in WORKERS.into_iter().enumerate() {
        let mut costs: Vec<EventCost> = rounds.iter().map(|round| round[index]).collect();
        costs.sort_by(|one, other| one.ns.total_cmp(&other.ns));
        let EventCost { ns, ns_on_primary, bytes } = costs[costs.len() / 2];
        println!(
            "{} on {workers} workers: {ns:.0} ns per event, {ns_on_primary:.0} on the first; {bytes:.1} bytes",
            workload.name
        );
    }
}

fn against(workload: &Workload, other: &Path, events: usize, rounds: usize) {
    let lines = workload.lines(events);
    for workers in [4, 8] {
        let cost = |binary| event_cost(workload, &lines, started_with(workers, binary)).ns;
        let pairs: Vec<[f64; 2]> = (0..rounds).map(|_| [Some(other), None].map(cost)).collect();
        let ratios: Vec<f64> = pairs.iter().map(|[other, own]| own / other).collect();
        let [other, own] = median_pair(pairs);
        println!(
            "{} on {workers} workers: {own:.0} ns per event against {other:.0}; {:.2} of {ratios:.2?}",
            workload.name,
            own / other
        );
    }
}
