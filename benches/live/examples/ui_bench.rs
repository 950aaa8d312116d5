//! Measures a coordinator's load with many pipelines and browsers.
//!
//! ```text
//! ui_bench [COORDINATORS [PIPELINES [SECONDS [WITH_STATE]]]]
//! ```
//! Four workers run MQTT-to-MQTT filters, of which WITH_STATE also keep a count and store checkpoints. 200 readings per
//! second go round-robin to all pipelines, and another 200 to the ten being viewed. Ten connections to the leader
//! simulate open pages. Prints the leader's total CPU time and the increase over a cluster without pipelines. Build the
//! binary first (`cargo build --release`) and point `RAROG_BIN` at it.

use rarog_bench_live::lift_file_limit;
use rarog_bench_live::rate::processor_seconds;
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::{Publisher, program};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_mins(2);
const BROWSERS: usize = 10;
const GROUP_PIPELINES: usize = 100;
const COUNT: &str = "stream Count = Input\n    .window(1m)\n    .aggregate(readings: count())\n    .emit(readings)\n";
const READINGS_PER_SECOND: f64 = 200.0;

fn main() {
    let number = |place, default| std::env::args().nth(place).map_or(default, |text| text.parse().expect("a number"));
    let coordinators = number(1, 3);
    let pipelines = number(2, 1000);
    let time = Duration::from_secs(number(3, 30) as u64);
    lift_file_limit();
    let homes: Vec<usize> = (0..4).map(|worker| worker % coordinators).collect();
    let worker_options = vec!["--max-pipelines".into(), pipelines.to_string()];
    let cluster = Cluster::start(&Layout { worker_options, ..Layout::raft(coordinators, &homes) });
    let leader = cluster.wait_for_leader(TIMEOUT);
    cluster.wait_for_workers(leader, 4, TIMEOUT);
    let (empty, _) = measure(&cluster, leader, &[], time);
    deploy(&cluster, leader, pipelines, number(4, 0));
    let uri = cluster.broker.uri();
    thread::spawn(move || {
        let mut publisher = Publisher::connect(&uri, "load");
        for seq in 0..usize::MAX {
            for among in [pipelines, BROWSERS] {
                publisher.publish(&format!("in/{}", seq % among), 1, program::reading((seq / among) as u64));
            }
            thread::sleep(Duration::from_secs_f64(1.0 / READINGS_PER_SECOND));
        }
    });

    let pipeline = |number: usize| {
        let path = format!("/api/v1/overview/pipelines?sort=name&filter=line-0/filter-{number}");
        let listed = cluster.coordinator(leader).get(&path).expect("it answers").json();
        format!("/ui/pipelines/{}?operator=0", listed["pipelines"][0]["id"].as_str().expect("it is there"))
    };
    let all = |path: &str| vec![path.to_owned(); BROWSERS];
    println!(
        "{pipelines} pipelines, {coordinators} coordinators; % of a core at the leader, over {} s",
        time.as_secs()
    );
    println!("without pipelines: {:.1}", empty * 100.0);
    println!("| ten browsers on | % | more than without | kB/s to each | first page, ms |\n|---|---|---|---|---|");
    for (name, paths) in [
        ("nothing", Vec::new()),
        ("the overview", all("/")),
        ("the list of pipelines", all("/ui/pipelines")),
        ("ten pipelines, with records", (0..BROWSERS).map(pipeline).collect()),
        ("connectors", all("/ui/connectors")),
    ] {
        let began = Instant::now();
        let first = paths.first().map(|path| cluster.coordinator(leader).get(path).expect("it answers"));
        assert!(first.is_none_or(|page| page.status == 200));
        let first_ms = began.elapsed().as_secs_f64() * 1e3;
        let (share, bytes) = measure(&cluster, leader, &paths, time);
        println!(
            "| {name} | {:.1} | {:.1} | {:.1} | {first_ms:.0} |",
            share * 100.0,
            (share - empty) * 100.0,
            bytes / 1e3 / BROWSERS as f64
        );
    }
    assert_eq!(cluster.leader(), Some(leader), "the lead has changed meanwhile");
}

fn deploy(cluster: &Cluster, leader: usize, pipelines: usize, with_state: usize) {
    let pipeline = |number: &usize| {
        let source = program::seed("broker", cluster.broker.port(), &format!("in/{number}"), &format!("out/{number}"));
        let source = if *number < with_state { source + COUNT } else { source };
        json!({"name": format!("filter-{number}"), "source": source})
    };
    for (number, group) in (0..pipelines).collect::<Vec<_>>().chunks(GROUP_PIPELINES).enumerate() {
        let group =
            json!({"name": format!("line-{number}"), "pipelines": group.iter().map(pipeline).collect::<Value>()});
        let response = cluster.post_with_retry(leader, "/api/v1/cluster/pipeline-groups", &group);
        assert_eq!(response.status, 201, "{response}");
    }
    wait_until("all pipelines run", TIMEOUT, || {
        let status = cluster.coordinator(leader).get("/api/v1/overview").ok()?.json();
        (status["pipeline_count"] == pipelines && status["under_way"] == 0 && status["problem_count"] == 0)
            .then_some(())
    });
}

/// Returns the leader's CPU usage (as a fraction of a core) while `paths` are open, and the bytes per second sent to
/// them.
fn measure(cluster: &Cluster, leader: usize, paths: &[String], time: Duration) -> (f64, f64) {
    let member = &cluster.coordinators[leader];
    let open = |path: &String| {
        let mut socket = TcpStream::connect(("127.0.0.1", member.port)).expect("it listens");
        write!(socket, "GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\naccept: text/event-stream\r\n\r\n")
            .expect("it reads");
        let mut reading = socket.try_clone().expect("a socket can be shared");
        let reader = thread::spawn(move || {
            let mut events = Vec::new();
            // The read fails when the socket is shut down.
            _ = reading.read_to_end(&mut events);
            String::from_utf8_lossy(&events).into_owned()
        });
        (socket, reader)
    };
    let before = processor_seconds(member.pid());
    let began = Instant::now();
    let pages: Vec<_> = paths.iter().map(open).collect();
    thread::sleep(time);
    let seconds = began.elapsed().as_secs_f64();
    let share = (processor_seconds(member.pid()) - before) / seconds;
    let close = |(socket, reader): (TcpStream, thread::JoinHandle<String>)| {
        socket.shutdown(Shutdown::Both).expect("it is still open");
        let events = reader.join().expect("it only reads");
        assert!(events.contains("data: {") && !events.contains(r#"class=\"error"#), "a page has not worked: {events}");
        events.len()
    };
    (share, pages.into_iter().map(close).sum::<usize>() as f64 / seconds)
}
