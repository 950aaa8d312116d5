//! Inspection of running pipelines: operator metrics, taps and stalled watermarks.

use crate::cli::cluster::Cluster;
use crate::cli::process::LIMIT;
use crate::cli::rarog;
use crate::cli::shown::{check, members, normalize};
use serde_json::Value;
use std::time::Instant;

/// `Sums` waits for a connector that delivers one record and then stays idle for a long time.
pub const HELD: &str = "connector quick = generator(rate: 200)\nconnector slow = generator(rate: 0.001)\n\
                    event SensorReading:\n    sensor_id: str\n    temperature: float\n    seq: int\n    ts: timestamp\n\
                    stream Hot = SensorReading\n    .from(quick)\n    .where(temperature > 50.0)\n    \
                    .emit(sensor_id, temperature)\n\
                    stream Sums = SensorReading\n    .from(slow)\n    .watermark(out_of_order: 1s, idle: 1h)\n    \
                    .partition_by(sensor_id)\n    .window(10s)\n    .aggregate(n: count())\n    .emit(sensor_id, n)\n";
/// Does not wait for event time.
pub const FREE: &str = "connector load = generator(rate: 10)\nstream Warm = SensorReading\n    .from(load)\n    \
                    .where(temperature > 20.0)\n    .emit(temperature)\n";

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Polls until the closure succeeds. Panics on timeout.
#[track_caller]
pub fn until<T>(mut poll: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        match poll() {
            Ok(found) => return found,
            Err(seen) => assert!(Instant::now() < deadline, "timed out: {seen}"),
        }
    }
}

#[test]
fn inspect_running_pipelines() {
    let cluster = Cluster::start("looks", 1);
    let programs =
        [("held", HELD), ("free", FREE)].map(|(name, text)| cluster.scratch.file(&format!("{name}.vpl"), text));
    for program in &programs {
        cluster.rarog(&["apply", program, "--wait"]).exits(0);
    }
    let alone = |args: &[&str]| rarog(&[args, &["--server", &cluster.workers[0]]].concat());

    // On-demand metrics are only available from the second request.
    let graph = until(|| {
        let graph = json(&cluster.rarog(&["graph", "--live", "held/held", "--json"]).exits(0).stdout);
        let has_state_size =
            graph["operators"].as_array().into_iter().flatten().any(|it| it["state_bytes"].as_u64() > Some(0));
        if has_state_size { Ok(graph) } else { Err(graph.to_string()) }
    });
    check("json/graph-live.txt", &members(&graph.to_string()));
    let of = |part: &str| {
        let operators = graph["operators"].as_array().into_iter().flatten();
        operators
            .clone()
            .find(|it| it["operation"].as_str().is_some_and(|text| text.contains(part)))
            .expect("it is there")
    };
    let source = of("SensorReading");
    let filter = of(".where");
    assert!(source["events_in_per_second"].as_f64() > Some(20.0), "{source}");
    let selectivity = filter["selectivity"].as_f64().expect("records came");
    assert!(selectivity > 0.2 && selectivity < 0.9, "{filter}");
    assert!(filter["busy"].as_f64() > Some(0.0) && filter["queue_age_ms"].as_f64() > Some(0.0), "{filter}");
    let tree = |text: &str| -> String {
        // Drop the metric columns, which vary between calls.
        let width = text.lines().find_map(|line| line.find("IN/s")).expect("a head");
        let line = |line: &str| line.chars().take(width).collect::<String>().trim_end().to_owned() + "\n";
        text.lines().map(line).collect()
    };
    check("graph-live.txt", &tree(&cluster.rarog(&["graph", "--live", "held", "--once"]).exits(0).stdout));
    let drawn = alone(&["graph", "--live", "held", "--format", "dot"]).exits(0).stdout;
    assert!(drawn.starts_with("digraph") && drawn.contains("n0 -> n1 [label=") && drawn.contains("/s"), "{drawn}");
    rarog(&["graph", "examples/hot.vpl", "--coordinator", &cluster.url]).exits(2).stderr_has(&["--live"]);

    let top = cluster.rarog(&["top", "--json"]).exits(0).stdout;
    check("json/top.txt", &members(&top));
    for args in [&["top", "--json"][..], &["top", "--json", "--sort", "state"]] {
        for top in [cluster.rarog(args), alone(args)] {
            let top = json(&top.exits(0).stdout);
            let name = top["pipelines"][0]["pipeline"].as_str().expect("a name");
            assert!(name.ends_with("held") && top["pipelines"].as_array().map(Vec::len) == Some(2), "{args:?}: {top}");
        }
    }
    let held = cluster.rarog(&["top", "held", "--once"]).exits(0).stdout;
    assert!(held.starts_with("PIPELINE") && held.lines().count() == 2, "{held}");
    // Only the header is stable between calls.
    let head = |table: &str| normalize(table.lines().next().unwrap_or_default());
    check("top.txt", &head(&held));
    check("workers.txt", &head(&cluster.rarog(&["workers"]).exits(0).stdout));
    check("json/dlq.txt", &members(&cluster.rarog(&["dlq", "ls", "held", "--json"]).exits(0).stdout));
    for args in [&["dlq", "ls", "held"][..], &["dlq", "purge", "held"]] {
        assert_eq!(cluster.rarog(args).exits(0).stdout, "held/held has no dead letters\n");
    }

    let held = until(|| {
        let held = cluster.rarog(&["why-stalled", "held"]);
        if held.code == Some(1) { Ok(held.stdout) } else { Err(held.stdout) }
    });
    assert!(held.contains("Sums is at") && held.contains("held by SensorReading from slow since"), "{held}");
    check("json/why-stalled.txt", &members(&alone(&["why-stalled", "held", "--json"]).exits(1).stdout));
    let free = cluster.rarog(&["why-stalled", "free"]).exits(0).stdout;
    assert_eq!(free, "free/free does not wait for event time, so it cannot stall\n");
}

#[test]
fn tap_streams_records() {
    let cluster = Cluster::start("tap", 1);
    let program = cluster.scratch.file("held.vpl", HELD);
    cluster.rarog(&["apply", &program, "--wait"]).exits(0);
    let seen = |args: &[&str]| -> Vec<Value> {
        let lines = cluster.rarog(&[&["tap", "held", "--json"], args].concat()).exits(0).stdout;
        lines.lines().map(json).collect()
    };
    let all = seen(&["--limit", "30"]);
    let is_cold = |record: &Value| record["data"]["temperature"].as_f64() <= Some(50.0);
    assert!(all.len() == 30 && all.iter().any(is_cold), "expected inputs, not outputs: {all:?}");
    let some = seen(&["Hot", "--where", "temperature > 70 and temperature < 80", "--sample", "2", "-n", "3"]);
    let fits = |record: &Value| {
        let temperature = record["data"]["temperature"].as_f64().expect("a number");
        record["event_type"] == "Hot" && temperature > 70.0 && temperature < 80.0
    };
    assert!(some.len() == 3 && some.iter().all(fits), "{some:?}");
    cluster.rarog(&["tap", "held", "Hto"]).exits(4).stderr_has(&["no stream Hto", "Hot, Sums, SensorReading"]);
    cluster.rarog(&["tap", "held", "Hot", "--where", "x > 1"]).exits(4).stderr_has(&["x is not a field", "sensor_id"]);
}

/// Counts by a field that `HELD` does not read.
const OTHER: &str = "event SensorReading:\n    sensor_id: str\n    temperature: float\n    seq: int\n    ts: timestamp\n\
                     stream Hot = SensorReading\n    .where(temperature > 90.0 and seq >= 0)\n    \
                     .emit(sensor_id, temperature)\n";

#[test]
fn record_saves_input_as_test_case() {
    let cluster = Cluster::start("record", 1);
    let program = cluster.scratch.file("held.vpl", HELD);
    cluster.rarog(&["apply", &program, "--wait"]).exits(0);
    let first = cluster.scratch.path("cases/first");
    let second = cluster.scratch.path("cases/second");
    let stdout = cluster.rarog(&["record", "held", "--limit", "50", "-o", &first]).exits(0).stdout;
    assert!(stdout.starts_with("50 records of held/held in ") && stdout.contains("which produce "), "{stdout}");
    rarog(&["record", "held", "--for", "1s", "-o", &second, "--server", &cluster.workers[0]]).exits(0);
    cluster.rarog(&["record", "held", "-o", &second]).exits(2).stderr_has(&["is not empty", "new directory"]);
    let input = std::fs::read_to_string(format!("{first}/input.evt")).expect("it is there");
    let records: Vec<Value> = input.lines().filter(|line| !line.starts_with('#')).map(json).collect();
    assert!(
        records.len() == 50 && records.iter().all(|it| it["seq"].is_u64()),
        "unread fields are recorded too: {input}"
    );
    assert_eq!(rarog(&["test", &cluster.scratch.path("cases")]).exits(0).stdout, "2 passed, 0 failed\n");
    rarog(&["replay", &first, "--against", &program]).exits(0);
    let other = cluster.scratch.file("other.vpl", OTHER);
    let differs = rarog(&["replay", &first, "--against", &other]).exits(1).stdout;
    assert!(differs.contains("outputs before"), "{differs}");
    let nothing = cluster.scratch.path("cases/nothing");
    cluster.rarog(&["record", "hedl", "-o", &nothing]).exits(1).stderr_has(&["did you mean held?"]);
    assert!(!std::path::Path::new(&nothing).exists());
}
