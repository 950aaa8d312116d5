//! Injects repeated faults into a cluster of real processes and prints p50 and p99 recovery times next to the goals.
//!
//! ```text
//! cluster_bench [kill|hang|zone|leader|move|cold|quiet …] [--rounds N] [--minutes N] [--tls] [--zones]
//! ```
//! Uses three coordinators and three workers, with a constant 250 readings per second through one pipeline and exact
//! accounting of outputs. With `--zones`, which `zone` implies, each of three zones has a coordinator and three workers.
//! Build the binary first (`cargo build --release`) and point `RAROG_BIN` at it.

use rarog_testkit::cluster::{Cluster, Layout, Load, ServerProcess, wait_until};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const RATE: f64 = 250.0;
/// Pause between faults, after the cluster has recovered.
const PAUSE: Duration = Duration::from_millis(700);
const PIPELINE: &str = "sensor_filter_1";
/// Whether coordinators, workers and clients use TLS.
static SECURE: AtomicBool = AtomicBool::new(false);
static HAS_ZONES: AtomicBool = AtomicBool::new(false);

fn main() {
    let mut faults = Vec::new();
    let mut rounds = 50;
    let mut minutes = 30;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut number = || arguments.next().and_then(|text| text.parse().ok()).expect("a number follows");
        match &*argument {
            "--rounds" => rounds = number(),
            "--minutes" => minutes = number(),
            "--tls" => SECURE.store(true, Ordering::Release),
            "--zones" => HAS_ZONES.store(true, Ordering::Release),
            fault => faults.push(fault.to_owned()),
        }
    }
    HAS_ZONES.fetch_or(faults.iter().any(|fault| fault == "zone"), Ordering::AcqRel);
    if faults.is_empty() {
        faults = ["kill", "hang", "leader", "move", "cold"].map(String::from).into();
    }
    println!("| fault | measured | rounds | p50 ms | p99 ms | max ms | goal p50 / p99 ms |");
    println!("|---|---|---|---|---|---|---|");
    for fault in faults {
        match &*fault {
            "kill" => under_load("worker killed", rounds, kill),
            "hang" => under_load("worker hung", rounds, hang),
            "zone" => under_load("zone destroyed", rounds, destroy_zone),
            "leader" => under_load("leader killed", rounds, leader),
            "move" => under_load("planned move", rounds, planned_move),
            "cold" => cold(rounds),
            "quiet" => quiet(Duration::from_secs(60 * minutes as u64)),
            other => panic!("unknown fault {other}; there are kill, hang, zone, leader, move, cold, quiet"),
        }
    }
}

/// The measurements of one round: name, goal and duration.
type Round = Vec<(&'static str, &'static str, Duration)>;

fn started() -> Cluster {
    let secure = SECURE.load(Ordering::Acquire);
    let zones = if HAS_ZONES.load(Ordering::Acquire) { vec!["a", "b", "c"] } else { Vec::new() };
    let homes = [0, 1, 2].repeat(zones.len().max(1));
    let layout = Layout { know_all: true, secure, zones, ..Layout::raft(3, &homes) };
    let cluster = Cluster::start(&layout);
    cluster.wait_for_leader(TIMEOUT);
    wait_healthy(&cluster);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    cluster.deploy(0, 1);
    cluster.wait_placed(0, PIPELINE, "", TIMEOUT);
    cluster
}

/// Waits for a leader and all workers.
fn wait_healthy(cluster: &Cluster) {
    cluster.wait_for_leader(TIMEOUT);
    for coordinator in 0..3 {
        cluster.wait_for_workers(coordinator, cluster.workers.len() as u64, TIMEOUT);
    }
}

fn under_load(name: &str, rounds: usize, fault: impl Fn(&mut Cluster) -> Round) {
    let mut cluster = started();
    let mut load = Load::connect(&cluster.broker.uri());
    let stop = AtomicBool::new(false);
    let mut measured: Vec<Round> = Vec::new();
    let mut at: Vec<(Instant, Instant)> = Vec::new();
    thread::scope(|scope| {
        let load = &mut load;
        let publishing = scope.spawn(|| load.publish_paced(RATE, &[1], |_| stop.load(Ordering::Acquire)));
        for _ in 0..rounds {
            thread::sleep(PAUSE);
            let began = Instant::now();
            measured.push(fault(&mut cluster));
            wait_healthy(&cluster);
            at.push((began, Instant::now()));
        }
        thread::sleep(PAUSE);
        stop.store(true, Ordering::Release);
        publishing.join().expect("the load does not panic");
    });
    let tally = load.account();
    let gaps: Vec<Duration> = at.iter().map(|(from, to)| load.longest_gap_within(1, &[1], *from, *to)).collect();
    for index in 0..measured.first().map_or(0, Vec::len) {
        let (what, goal, _) = measured[0][index];
        row(name, what, goal, measured.iter().map(|round| round[index].2).collect());
    }
    let goal = match name {
        "planned move" => "- / 150",
        "worker killed" => "100 / 500",
        _ => "",
    };
    row(name, "output gap", goal, gaps);
    println!(
        "| {name} | of {} outputs: lost {}, repeated {}, repeated without known id {}, invented {} | | | | | 0, -, 0, 0 |",
        tally.expected, tally.lost, tally.repeated, tally.repeated_without_id, tally.spurious
    );
}

fn row(name: &str, what: &str, goal: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |part: f64| times[((times.len() - 1) as f64 * part).round() as usize].as_secs_f64() * 1e3;
    println!("| {name} | {what} | {} | {:.0} | {:.0} | {:.0} | {goal} |", times.len(), at(0.5), at(0.99), at(1.0));
}

/// Returns the indexes of the pipeline's worker and of the leader.
fn owner(cluster: &Cluster) -> (usize, usize) {
    let leader = cluster.wait_for_leader(TIMEOUT);
    let (worker, _) = cluster.wait_placed(leader, PIPELINE, "", TIMEOUT);
    (cluster.worker(&worker), leader)
}

/// Busy-polls until the worker is no longer reported as ready.
fn detected(cluster: &Cluster, coordinator: usize, worker: usize, began: Instant) -> Duration {
    let name = cluster.workers[worker].name.clone();
    while cluster.worker_status(coordinator, &name).as_deref() == Some("ready") {
        assert!(began.elapsed() < TIMEOUT, "{name} is still reported as ready");
    }
    began.elapsed()
}

fn kill(cluster: &mut Cluster) -> Round {
    let (worker, leader) = owner(cluster);
    let began = Instant::now();
    cluster.workers[worker].kill();
    let detected = detected(cluster, leader, worker, began);
    cluster.wait_placed(leader, PIPELINE, &cluster.workers[worker].name.clone(), TIMEOUT);
    thread::sleep(PAUSE);
    cluster.workers[worker].launch();
    vec![("detected", "10 / 50", detected)]
}

fn hang(cluster: &mut Cluster) -> Round {
    let (worker, leader) = owner(cluster);
    let began = Instant::now();
    cluster.workers[worker].pause();
    let detected = detected(cluster, leader, worker, began);
    cluster.wait_placed(leader, PIPELINE, &cluster.workers[worker].name.clone(), TIMEOUT);
    thread::sleep(PAUSE);
    cluster.workers[worker].resume();
    vec![("detected", "1000 / 1500", detected)]
}

/// The worst case: the zone has the leader and the pipeline, and it falls silent without closing its connections.
fn destroy_zone(cluster: &mut Cluster) -> Round {
    let (worker, zone) = owner(cluster);
    if worker % 3 != zone {
        move_pipeline(cluster, zone);
        thread::sleep(PAUSE);
    }
    let name = cluster.workers[owner(cluster).0].name.clone();
    let each = |cluster: &mut Cluster, act: fn(&mut ServerProcess)| {
        cluster.workers.iter_mut().skip(zone).step_by(3).chain([&mut cluster.coordinators[zone]]).for_each(act);
    };
    let began = Instant::now();
    each(cluster, ServerProcess::pause);
    cluster.wait_placed((zone + 1) % 3, PIPELINE, &name, TIMEOUT);
    let placed = began.elapsed();
    thread::sleep(PAUSE);
    each(cluster, ServerProcess::kill);
    each(cluster, ServerProcess::wipe);
    each(cluster, ServerProcess::launch);
    let restored = cluster.coordinator(zone);
    let votes = || {
        let raft = restored.get("/api/v1/cluster/raft").ok()?.json();
        (raft["nodes"].as_array()?.iter().filter(|node| node["votes"] == true).count() == 3).then_some(())
    };
    wait_until("all coordinators vote", TIMEOUT, votes);
    vec![("placed elsewhere", "", placed)]
}

fn leader(cluster: &mut Cluster) -> Round {
    let leader = cluster.wait_for_leader(TIMEOUT);
    let other = cluster.coordinator((leader + 1) % 3);
    let began = Instant::now();
    cluster.coordinators[leader].kill();
    let mut number = 0;
    let written = loop {
        number += 1;
        let params = json!({"host": "127.0.0.1", "port": format!("{}", 1000 + (began.elapsed().as_nanos() % 60_000))});
        let body = json!({"name": "written", "connector_type": "mqtt", "params": params});
        let response = match number {
            _ if other.get("/api/v1/cluster/connectors/written").is_ok_and(|response| response.status == 200) => {
                other.put("/api/v1/cluster/connectors/written", &body)
            }
            _ => other.post("/api/v1/cluster/connectors", &body),
        };
        if response.is_ok_and(|response| matches!(response.status, 200 | 201)) {
            break began.elapsed();
        }
        assert!(began.elapsed() < TIMEOUT, "no write succeeds");
    };
    cluster.coordinators[leader].launch();
    vec![("a write succeeds", "500 / 900 (goal 300 / 700)", written)]
}

fn planned_move(cluster: &mut Cluster) -> Round {
    let target = (owner(cluster).0 + 1) % 3;
    move_pipeline(cluster, target)
}

fn move_pipeline(cluster: &mut Cluster, target: usize) -> Round {
    let (worker, leader) = owner(cluster);
    let target = cluster.workers[target].name.clone();
    let id = cluster.group_id(leader, "group_1").expect("the group is listed");
    let began = Instant::now();
    let path = format!("/api/v1/cluster/pipelines/{id}/{PIPELINE}/migrate");
    let response = cluster.coordinator(leader).post(&path, &json!({"target_worker_id": target})).expect("it answers");
    assert_eq!(response.status, 202, "{response}");
    cluster.wait_placed(leader, PIPELINE, &cluster.workers[worker].name.clone(), TIMEOUT);
    vec![("moved", "", began.elapsed())]
}

/// Restarts all processes and measures the time until every pipeline has produced output.
fn cold(rounds: usize) {
    let mut cluster = started();
    for n in 2..=3 {
        assert_eq!(cluster.register_connector(0, n).status, 201);
        cluster.deploy(0, n);
        cluster.wait_placed(0, &format!("sensor_filter_{n}"), "", TIMEOUT);
    }
    let mut load = Load::connect(&cluster.broker.uri());
    let mut times = Vec::new();
    for _ in 0..rounds {
        for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
            member.kill();
        }
        // These readings are queued during the outage and processed after the restart.
        load.publish(60, &[1, 2, 3]);
        let began = Instant::now();
        for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
            member.launch();
        }
        wait_until("all pipelines produce", TIMEOUT, || (load.tally().lost == 0).then_some(()));
        times.push(began.elapsed());
        wait_healthy(&cluster);
    }
    row("cold restart", "every pipeline produces", "5000", times);
    let tally = load.account();
    println!(
        "| cold restart | of {} outputs: lost {}, repeated {}, without known id {} | | | | | 0 |",
        tally.expected, tally.lost, tally.repeated, tally.repeated_without_id
    );
}

/// Counts false alarms in a fault-free cluster.
fn quiet(time: Duration) {
    let cluster = started();
    let leader = cluster.wait_for_leader(TIMEOUT);
    let term = |index: usize| {
        let metrics = cluster.coordinator(index).get("/raft/metrics").ok()?.json();
        metrics["current_term"].as_u64()
    };
    let began = Instant::now();
    let first_term = term(leader);
    let mut alarms = 0;
    while began.elapsed() < time {
        let healthy = cluster.health(leader).and_then(|health| health["workers"]["healthy"].as_u64());
        alarms += usize::from(healthy != Some(cluster.workers.len() as u64));
        thread::sleep(Duration::from_millis(100));
    }
    let changes = term(leader).zip(first_term).map(|(now, then)| now - then);
    println!(
        "| quiet for {time:?} | looks with a worker missing: {alarms}, leader changes: {changes:?} | | | | | 0, 0 |"
    );
}
