//! Measures the cost of pipeline state on a cluster: resuming on another worker, and checkpointing under load.
//!
//! ```text
//! state_bench [kill|move|kill-one-of-3|2-to-3|http|coordinator|throughput|pause …] [--mb N] [--rounds N] [--pipelines N] [--events N] [--worker-first]
//! ```
//! Uses one coordinator and three workers. A pipeline reads enough distinct keys for about `--mb` MB of state, and
//! forwards a heartbeat every 5 ms. The cost of a fault or rescale is the longest gap between two heartbeats.
//!
//! - `kill-one-of-3`, `2-to-3`: the same for a pipeline on several workers. Kills alternate between the primary and a
//!   secondary.
//! - `http`: one client sends events into a window, each after the previous response.
//! - `coordinator`: coordinator CPU while `--pipelines` stateful pipelines each receive one event per second.
//! - `throughput`: time to process a file, with checkpoints and with in-memory state.
//! - `pause`: checkpoint pauses with a million keys at 10,000 events per second. `running`, `sequences` etc. measure
//!   one kind of state. `--worker-first` raises the worker's CPU priority.
//!
//! Build the binary first (`cargo build --release`) and point `RAROG_BIN` at it.

use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Observer, Publisher};
use serde_json::json;
use std::fmt::Write as _;
use std::io::{Read, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_mins(2);
/// Heartbeat interval.
const BEAT: Duration = Duration::from_millis(5);
/// Approximate state per key in bytes, excluding its text.
const KEY_BYTES: usize = 96;
/// Running aggregates are limited to a million keys.
const KEYS_LIMIT: usize = 900_000;

fn main() {
    let mut what = Vec::new();
    let mut megabytes = 100;
    let mut rounds = 10;
    let mut pipelines = 200;
    let mut events = 4_000_000;
    let mut is_first = false;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut number = || arguments.next().and_then(|text| text.parse().ok()).expect("a number follows");
        match &*argument {
            "--mb" => megabytes = number(),
            "--rounds" => rounds = number(),
            "--pipelines" => pipelines = number(),
            "--events" => events = number(),
            "--worker-first" => is_first = true,
            other => what.push(other.to_owned()),
        }
    }
    println!("| what | state | rounds | p50 ms | p99 ms | max ms |\n|---|---|---|---|---|---|");
    for what in what {
        match &*what {
            "kill" | "move" | "kill-one-of-3" | "2-to-3" => faults(&what, megabytes, rounds),
            "http" => http(1000),
            "coordinator" => coordinator(pipelines),
            "throughput" => throughput(events, rounds),
            "pause" => {
                for (kind, reads) in &PAUSED {
                    pause(kind, reads, is_first);
                }
            }
            kind if PAUSED.iter().any(|(name, _)| *name == kind) => {
                for (kind, reads) in PAUSED.iter().filter(|(name, _)| *name == kind) {
                    pause(kind, reads, is_first);
                }
            }
            other => panic!("there is no {other}; see the head of this file"),
        }
    }
}

fn row(what: &str, state: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |part: f64| times[((times.len() - 1) as f64 * part).round() as usize].as_secs_f64() * 1e3;
    println!("| {what} | {state} | {} | {:.1} | {:.1} | {:.1} |", times.len(), at(0.5), at(0.99), at(1.0));
}

fn started() -> Cluster {
    let cluster = Cluster::start(&Layout::raft(1, &[0, 0, 0]));
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 3, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    cluster
}

fn deploy(cluster: &Cluster, program: &str) {
    let group = json!({"name": "bench", "pipelines": [{"name": "bench", "source": program}]});
    let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &group).expect("it answers");
    assert_eq!(response.status, 201, "{response}");
    cluster.wait_placed(0, "bench", "", TIMEOUT);
}

/// Number of distinct keys in the file.
const EVENT_KEYS: usize = 10_000;

fn throughput(events: usize, rounds: usize) {
    let cluster = started();
    let path = cluster.directory().join("readings.jsonl");
    let mut lines = String::new();
    for n in 0..events {
        let key = n * 7919 % EVENT_KEYS;
        let ms = 1_700_000_000_000 + n / 100;
        writeln!(lines, r#"{{"type":"Reading","k":{key},"v":{n},"ts":{ms}}}"#).expect("it is in memory");
    }
    lines.push_str("{\"type\":\"Last\",\"n\":1}\n");
    std::fs::write(&path, lines).expect("the folder is there");
    let text = format!(
        "connector readings = file(path: \"{}\")\nevent Reading:\n    k: int\n    v: int\n    ts: timestamp\nevent Last:\n    n: int\n\
         stream Totals = Reading\n    .from(readings)\n    .partition_by(k)\n    .aggregate(k, n: count(), total: sum(v))\n\
         stream Sums = Reading\n    .from(readings)\n    .partition_by(k)\n    .window(5s)\n    .aggregate(k, n: count(), total: sum(v))\n\
         stream End = Last\n    .from(readings)\n    .to(mqtt_1, topic: \"end\")\n",
        path.display()
    );
    let observer = Observer::subscribe(&cluster.broker.uri(), "ear", "end", 1);
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..rounds * 2 {
        let state = ["checkpointed", "memory"][round % 2];
        let pipeline = json!({"name": "bench", "source": text, "state": state});
        let before = observer.count();
        let began = Instant::now();
        let group = json!({"name": "bench", "pipelines": [pipeline]});
        let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &group).expect("it answers");
        assert_eq!(response.status, 201, "{response}");
        observer.wait_for(before + 1, TIMEOUT);
        times[round % 2].push(began.elapsed());
        let id = cluster.group_id(0, "bench").expect("the group is listed");
        let response = cluster.coordinator(0).delete(&format!("/api/v1/cluster/pipeline-groups/{id}"));
        assert!(response.expect("it answers").status < 300);
    }
    let [with, without] = times;
    let ratio = |at: usize| without[at].as_secs_f64() / with[at].as_secs_f64();
    let ratios: Vec<String> = (0..rounds).map(|at| format!("{:.2}", ratio(at))).collect();
    row("a file, with checkpoints", &format!("{EVENT_KEYS} keys"), with);
    row("a file, in memory", &format!("{EVENT_KEYS} keys"), without);
    println!("throughput with checkpoints against without, by round: {}", ratios.join(" "));
}

/// Kinds of state. Windows are so long that none fires.
const PAUSED: [(&str, &str); 7] = [
    ("running", "As\n    .partition_by(k)\n    .aggregate(k: k, n: count(), t: sum(v))\n    .having(n > 1000)"),
    ("tumbling", "As\n    .partition_by(k)\n    .window(10h)\n    .aggregate(k: k, n: count(), t: sum(v))"),
    ("sliding", "As\n    .partition_by(k)\n    .window(10h, sliding: 5h)\n    .aggregate(k: k, n: count(), t: sum(v))"),
    ("sessions", "As\n    .partition_by(k)\n    .window(session: 10h)\n    .aggregate(k: k, n: count(), t: sum(v))"),
    ("joined", "join(As as a, Bs as b)\n    .on(a.k == b.k)\n    .window(10h)\n    .emit(k: a.k, b: b.v)"),
    (
        "sequences",
        "As as a -> Bs as b\n    .within(10h)\n    .max_runs(1)\n    .partition_by(k)\n    .emit(a: a.v, b: b.v)",
    ),
    (
        "clock per key",
        "As\n    .watermark(per: k)\n    .partition_by(k)\n    .window(10h)\n    .aggregate(k: k, n: count(), t: sum(v))",
    ),
];

fn pause(kind: &str, reads: &str, is_first: bool) {
    const KEYS: u64 = 990_000;
    const RATE: u64 = 10_000;
    const SECONDS: u64 = 20;
    let cluster = started();
    let source = |event: &str| {
        format!("event {event}:\n    k: int\n    v: int\nstream {event}s = {event}\n    .from(mqtt_1, topic: \"in\")\n")
    };
    deploy(&cluster, &format!("{}{}stream Out = {reads}\n    .to(mqtt_1, topic: \"out\")\n", source("A"), source("B")));
    if is_first {
        // Raise the worker's priority to approximate a dedicated host.
        let (worker, _) = cluster.wait_placed(0, "bench", "", TIMEOUT);
        let pid = cluster.workers[cluster.worker(&worker)].pid().to_string();
        let renice = Command::new("renice").args(["-n", "-10", "-p", &pid]).output().expect("it is installed");
        assert!(renice.status.success(), "raising the priority requires root");
    }
    let metric = |line: &str| -> f64 {
        let pages = cluster.workers.iter().filter_map(|worker| Some(Rest::at(worker.port).get("/metrics").ok()?.body));
        let pages: String = pages.collect();
        let values =
            pages.lines().filter(|it| it.starts_with(line)).filter_map(|it| it.rsplit(' ').next()?.parse().ok());
        values.fold(0.0, f64::max)
    };
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    let event = |v: u64| format!(r#"{{"type":"A","k":{},"v":{v}}}"#, v * 7919 % KEYS).into_bytes();
    publisher.publish_paced("in", 1, f64::INFINITY, (0..KEYS).map(event));
    let is_in = |count: u64| (metric("varpulis_events_processed{") >= count as f64).then_some(());
    wait_until("all keys are there", TIMEOUT, || is_in(KEYS));
    let name = "rarog_checkpoint_pause_seconds";
    let counts = || (metric(&format!("{name}_sum")), metric(&format!("{name}_count")));
    let stop = AtomicBool::new(false);
    let pauses = thread::scope(|scope| {
        // Poll often enough to see individual pauses. There are several per second.
        let watch = scope.spawn(|| {
            let mut pauses = Vec::new();
            let mut before = counts();
            while !stop.load(Ordering::Acquire) {
                thread::sleep(Duration::from_millis(20));
                let now = counts();
                let new = now.1 - before.1;
                if new > 0.0 {
                    let each = Duration::from_secs_f64((now.0 - before.0) / new);
                    pauses.extend(std::iter::repeat_n(each, new as usize));
                    before = now;
                }
            }
            pauses
        });
        publisher.publish_paced("in", 1, RATE as f64, (KEYS..KEYS + RATE * SECONDS).map(event));
        wait_until("all events are in", TIMEOUT, || is_in(KEYS + RATE * SECONDS));
        stop.store(true, Ordering::Release);
        watch.join().expect("it has nothing to fail at")
    });
    row(&format!("pause, {kind}"), &format!("{KEYS} keys"), pauses);
}

/// The bytes of the newest checkpoint, and when it was committed.
fn checkpoint(cluster: &Cluster) -> Option<(u64, String)> {
    let topology = cluster.coordinator(0).get("/api/v1/cluster/topology").ok()?.json();
    let checkpoint = &topology["groups"][0]["pipelines"][0]["checkpoint"];
    Some((checkpoint["bytes"].as_u64()?, checkpoint["at"].as_str()?.to_owned()))
}

/// Returns the key count and text length that produce `megabytes` of state.
fn keys(megabytes: usize) -> (usize, usize) {
    let keys = (megabytes * 1_000_000 / (KEY_BYTES + 64)).clamp(1, KEYS_LIMIT);
    (keys, megabytes * 1_000_000 / keys - KEY_BYTES)
}

fn faults(what: &str, megabytes: usize, rounds: usize) {
    let mut cluster = started();
    let (keys, text) = keys(megabytes);
    let path = cluster.directory().join("keys.jsonl");
    let mut lines = String::new();
    for key in 0..keys {
        writeln!(lines, r#"{{"type":"Part","id":"part-{key:012}","text":"{key:0text$}"}}"#).expect("it is in memory");
    }
    std::fs::write(&path, lines).expect("the folder is there");
    deploy(
        &cluster,
        &format!(
            "connector parts = file(path: \"{}\")\nevent Part:\n    id: str\n    text: str\nevent Beat:\n    n: int\n\
             stream Parts = Part\n    .from(parts)\n    .partition_by(id)\n    .aggregate(id: id, n: count(), last: last(text))\n\
             stream Beats = Beat\n    .from(mqtt_1, topic: \"beats\")\n    .to(mqtt_1, topic: \"heard\")\n",
            path.display()
        ),
    );
    let observer = Observer::subscribe(&cluster.broker.uri(), "ear", "heard", 1);
    let stop = AtomicBool::new(false);
    let uri = cluster.broker.uri();
    let mut gaps = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| beat(&uri, &stop));
        // The whole file has been read once checkpoints are small again.
        let much = megabytes as u64 * 500_000;
        wait_until("the state is there", TIMEOUT, || (checkpoint(&cluster)?.0 > much.min(1_000_000)).then_some(()));
        thread::sleep(Duration::from_secs(3 + megabytes as u64 / 25));
        for round in 0..rounds {
            if what.contains('3') {
                gaps.push(gap_with_several_workers(&mut cluster, &observer, what, round));
                continue;
            }
            thread::sleep(Duration::from_secs(2));
            let (owner, _) = cluster.wait_placed(0, "bench", "", TIMEOUT);
            let at = cluster.worker(&owner);
            let began = Instant::now();
            if what == "kill" {
                cluster.workers[at].kill();
            } else {
                let id = cluster.group_id(0, "bench").expect("the group is listed");
                let target = cluster.workers[(at + 1) % 3].name.clone();
                let path = format!("/api/v1/cluster/pipelines/{id}/bench/migrate");
                let response = cluster.coordinator(0).post(&path, &json!({"target_worker_id": target}));
                assert_eq!(response.expect("it answers").status, 202);
            }
            cluster.wait_placed(0, "bench", &owner, TIMEOUT);
            wait_for_beats(&observer);
            gaps.push(longest_gap(&observer, began));
            if what == "kill" {
                cluster.workers[at].launch();
                cluster.wait_for_workers(0, 3, TIMEOUT);
            }
        }
        stop.store(true, Ordering::Release);
    });
    row(what, &format!("{megabytes} MB, {keys} keys"), gaps);
}

fn wait_for_beats(observer: &Observer) {
    let is_recent = || observer.seen().last().is_some_and(|last| last.at.elapsed() < BEAT * 4).then_some(());
    wait_until("beats are heard again", TIMEOUT, is_recent);
}

/// Waits until the pipeline runs on `count` workers and returns them.
fn wait_for_spread(cluster: &Cluster, count: usize) -> serde_json::Value {
    let spread = || {
        let placement =
            cluster.coordinator(0).get("/api/v1/cluster/pipeline-groups/bench").ok()?.json()["placements"][0].take();
        let workers = placement["spread"]["workers"].clone();
        (placement["status"] == "running" && workers.as_array()?.len() == count).then_some(workers)
    };
    wait_until("it runs on its workers", TIMEOUT, spread).0
}

fn gap_with_several_workers(cluster: &mut Cluster, observer: &Observer, what: &str, round: usize) -> Duration {
    let rescale = |cluster: &Cluster, workers: usize| {
        let response =
            cluster.coordinator(0).put("/api/v1/cluster/pipelines/bench/bench/replicas", &json!({"workers": workers}));
        assert_eq!(response.expect("it answers").status, 200);
        wait_for_spread(cluster, workers)
    };
    let workers = rescale(cluster, if what == "2-to-3" { 2 } else { 3 });
    thread::sleep(Duration::from_secs(5));
    let victim = cluster.worker(workers[round % 2]["worker_id"].as_str().expect("it has a name"));
    let began = Instant::now();
    if what == "2-to-3" {
        rescale(cluster, 3);
    } else {
        cluster.workers[victim].kill();
        wait_for_spread(cluster, 2);
    }
    wait_for_beats(observer);
    let gap = longest_gap(observer, began);
    if !cluster.workers[victim].is_up() {
        cluster.workers[victim].launch();
    }
    gap
}

/// Sends heartbeats until `stop` is set.
fn beat(uri: &str, stop: &AtomicBool) {
    let mut publisher = Publisher::connect(uri, "heart");
    for n in 0.. {
        if stop.load(Ordering::Acquire) {
            break;
        }
        publisher.publish("beats", 1, format!(r#"{{"type":"Beat","n":{n}}}"#));
        thread::sleep(BEAT);
    }
    publisher.finish();
}

/// Returns the longest gap between two heartbeats since `began`.
fn longest_gap(observer: &Observer, began: Instant) -> Duration {
    let times: Vec<Instant> = observer.seen().iter().map(|beat| beat.at).collect();
    let around = times.partition_point(|at| *at < began).saturating_sub(1);
    times[around..].windows(2).map(|pair| pair[1] - pair[0]).max().expect("beats were heard")
}

fn coordinator(pipelines: usize) {
    const WATCHED: Duration = Duration::from_secs(30);
    let layout = Layout::raft(1, &[0, 0, 0]);
    let more = ["--max-pipelines", "1024"].map(str::to_owned);
    let cluster = Cluster::start(&Layout { worker_options: [&layout.worker_options[..], &more].concat(), ..layout });
    cluster.wait_until_writable();
    cluster.wait_for_workers(0, 3, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let program = "stream Sums = Reading\n    .from(mqtt_1, topic: \"in\")\n    .partition_by(k)\n    .window(10s)\n    \
                   .aggregate(k: k, total: sum(v))\n    .to(mqtt_1, topic: \"sums\")\n";
    for group in 0..pipelines.div_ceil(200) {
        let count = (pipelines - group * 200).min(200);
        let list: Vec<_> = (0..count).map(|n| json!({"name": format!("p{n}"), "source": program})).collect();
        let spec = json!({"name": format!("bench{group}"), "pipelines": list});
        let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &spec).expect("it answers");
        assert_eq!(response.status, 201, "{response}");
    }
    wait_until("all run", TIMEOUT, || {
        let topology = cluster.coordinator(0).get("/api/v1/cluster/topology").ok()?.json();
        let groups = topology["groups"].as_array()?.clone();
        let running = groups.iter().filter_map(|group| group["pipelines"].as_array()).flatten();
        (running.filter(|it| it["status"] == "running").count() == pipelines).then_some(())
    });
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    let before = cluster.coordinators[0].cpu();
    let seconds = WATCHED.as_secs();
    publisher.publish_paced(
        "in",
        1,
        1.0,
        (0..seconds).map(|v| format!(r#"{{"type":"Reading","k":"k{}","v":{v}}}"#, v % 7).into_bytes()),
    );
    let busy = cluster.coordinators[0].cpu() - before;
    publisher.finish();
    println!(
        "| coordinator | {pipelines} pipelines | {seconds} s | {:.1} % of a core | | |",
        busy.as_secs_f64() * 100.0 / seconds as f64
    );
}

fn http(requests: usize) {
    let cluster = started();
    let port = free_port();
    deploy(
        &cluster,
        &format!(
            "connector web = http(port: {port})\nevent Reading:\n    v: int\n\
             stream Sums = Reading\n    .from(web, path: \"/in\")\n    .window(1s)\n    .aggregate(total: sum(v))\n    \
             .to(mqtt_1, topic: \"sums\")\n"
        ),
    );
    let connect = || TcpStream::connect(("127.0.0.1", port)).ok();
    let (mut stream, _) = wait_until("it listens", TIMEOUT, connect);
    stream.set_nodelay(true).expect("it is a socket");
    let mut times = Vec::new();
    for v in 0..requests {
        let body = format!(r#"{{"type":"Reading","v":{v}}}"#);
        let request = format!(
            "POST /in HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let began = Instant::now();
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut response = Vec::new();
        let mut buffer = [0; 4096];
        while !response.ends_with(b"}\n") {
            let count = stream.read(&mut buffer).expect("it answers");
            assert!(count > 0, "it hangs up");
            response.extend_from_slice(&buffer[..count]);
        }
        assert!(response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
        times.push(began.elapsed());
    }
    row("http into a window", "small", times);
}
