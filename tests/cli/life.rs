//! The lifecycle of a group on a cluster, driven from the command line. Uses real processes and no broker.

use crate::cli::cluster::Cluster;
use crate::cli::looks::until;
use crate::cli::process::{Finished, LIMIT, drain};
use crate::cli::rarog;
use crate::cli::shown::{check, members, normalize};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};

const HOT: &str = "import \"events.vpl\"\nstream Hot = SensorReading\n    .from(load)\n    .where(temperature > 50.0)\n    \
                   .emit(sensor_id, temperature)\n";
const EVENTS: &str =
    "event SensorReading:\n    sensor_id: str\n    temperature: float\n    seq: int\n    ts: timestamp\n";
const SUMS: &str = "import \"events.vpl\"\nstream Sums = SensorReading\n    .from(load)\n    .partition_by(sensor_id)\n    \
                    .window(10s)\n    .aggregate(n: count())\n    .emit(sensor_id, n)\n";
const SETTINGS: &str = "name = \"sensors\"\n[pipelines.sums]\npartition_key = \"sensor_id\"\n\
                        [connectors.load]\ntype = \"generator\"\nrate = 50\n";

fn json(finished: &Finished) -> Value {
    serde_json::from_str(&finished.stdout).unwrap_or_else(|error| panic!("{error}: {finished:?}"))
}

/// Starts a cluster and creates a group directory.
fn cluster(name: &str, workers: usize) -> (Cluster, String) {
    let cluster = Cluster::start(name, workers);
    let folder = cluster.scratch.path("group");
    fs::create_dir_all(&folder).expect("the folder can be made");
    for (name, text) in [("hot.vpl", HOT), ("events.vpl", EVENTS), ("sums.vpl", SUMS), ("group.toml", SETTINGS)] {
        cluster.scratch.file(&format!("group/{name}"), text);
    }
    (cluster, folder)
}

#[test]
fn apply_update_and_delete_group() {
    let (cluster, folder) = cluster("life", 1);
    let show = |name: &str, finished: Finished| check(&format!("{name}.txt"), &normalize(&finished.stdout));
    show("diff-new", cluster.rarog(&["diff", "-f", &folder]).exits(1));
    show("apply-new", cluster.rarog(&["apply", "-f", &folder, "--wait"]).exits(0));
    show("apply-again", cluster.rarog(&["apply", "-f", &folder]).exits(0));
    show("diff-none", cluster.rarog(&["diff", "-f", &folder]).exits(0));
    show("ls", cluster.rarog(&["ls"]).exits(0));
    // The state line only appears after the first checkpoint, a second after the start.
    let status = cluster.rarog(&["status"]).exits(0).stdout;
    let lines = status.lines().filter(|line| !line.starts_with("state of "));
    check("status.txt", &normalize(&lines.map(|line| format!("{line}\n")).collect::<String>()));
    show("members", cluster.rarog(&["members"]).exits(0));
    show("connectors", cluster.rarog(&["connectors"]).exits(0));
    show("get-group", cluster.rarog(&["get", "group", "sensors"]).exits(0));
    show("topology", cluster.rarog(&["topology"]).exits(0));
    let outputs = cluster.rarog(&["logs", "hot", "--count", "3", "--json"]).exits(0).stdout;
    assert_eq!(outputs.lines().count(), 3);
    for line in outputs.lines() {
        let output: Value = serde_json::from_str(line).expect("a line is an object");
        assert!(output["event_type"] == "Hot" && output["data"]["temperature"].as_f64() > Some(50.0), "{line}");
    }
    let mut logs = cluster.begin(&["logs", "hot"]);
    let mut reader = BufReader::new(logs.stdout.take().expect("stdout is piped"));
    reader.read_line(&mut String::new()).expect("an output");
    drop(reader);
    assert!(logs.wait().expect("it was started").success(), "a closed pipe is not an error");
    // Counters reach the coordinator with the next ping.
    let pipeline = until(|| {
        let pipeline = json(&cluster.rarog(&["get", "pipeline", "sensors/hot", "--json"]).exits(0));
        if pipeline["events_in"].as_u64() > Some(0) { Ok(pipeline) } else { Err(pipeline.to_string()) }
    });
    assert_eq!(pipeline["schema"], "rarog.pipeline/1");
    for words in [
        "ls",
        "topology",
        "status",
        "members",
        "workers",
        "connectors",
        "get group sensors",
        "get pipeline hot",
        "get worker worker-1",
        "get connector load",
    ] {
        let args: Vec<&str> = words.split(' ').chain(["--json"]).collect();
        let schema = words.split(' ').take(2).collect::<Vec<_>>().join("-");
        check(&format!("json/{schema}.txt"), &members(&cluster.rarog(&args).exits(0).stdout));
    }

    let as_before = cluster.rarog(&["workers", "--format", "json"]).exits(0);
    assert_eq!(json(&as_before)["schema"], "rarog.workers/1", "the form before --json");

    cluster.scratch.file("group/sums.vpl", SUMS.replace("10s", "20s"));
    show("diff-changed", cluster.rarog(&["diff", "-f", &folder]).exits(1));
    let diff = json(&cluster.rarog(&["diff", "-f", &folder, "--json"]).exits(1));
    assert_eq!(diff["groups"][0]["pipelines"][0]["pipeline"], "sums", "{diff}");
    check("json/diff.txt", &members(&diff.to_string()));
    let kept = cluster.rarog(&["apply", &folder]).exits(1);
    kept.stderr_has(&["nothing was changed", "sensors/sums: Sums: .partition_by"]);
    cluster.rarog(&["diff", "-f", &folder]).exits(1);
    show("apply-changed", cluster.rarog(&["apply", &folder, "--no-keep-state", "--wait"]).exits(0));

    cluster.scratch.file("group/hot.vpl", HOT.replace("temperature >", "temprature >"));
    cluster.rarog(&["apply", "-f", &folder]).exits(1).stderr_has(&["hot.vpl:4:12", "did you mean"]);
    show("ls", cluster.rarog(&["ls"]).exits(0));
    cluster.rarog(&["delete", "sensor"]).exits(1).stderr_has(&["did you mean sensors?"]);
    cluster.rarog(&["delete", "sensors", "--wait"]).exits(0);
    assert_eq!(json(&cluster.rarog(&["ls", "--json"]).exits(0))["total"], 0);
}

#[test]
fn migrate_rescale_and_drain() {
    let (mut cluster, folder) = cluster("moves", 2);
    cluster.rarog(&["apply", "-f", &folder, "--wait"]).exits(0);
    let worker_of = |cluster: &Cluster, pipeline: &str| {
        let shown = json(&cluster.rarog(&["get", "pipeline", pipeline, "--json"]).exits(0));
        shown["placements"][0]["worker_id"].as_str().expect("it runs somewhere").to_owned()
    };
    // `logs` follows the pipeline across migrations.
    let mut logs = cluster.begin(&["logs", "hot", "--count", "100"]);
    let mut outputs = BufReader::new(logs.stdout.take().expect("stdout is piped"));
    outputs.read_line(&mut String::new()).expect("an output");
    let other = |worker: &str| if worker == "worker-1" { "worker-2" } else { "worker-1" };
    for pipeline in ["hot", "sums"] {
        let target = other(&worker_of(&cluster, pipeline));
        cluster.rarog(&["migrate", pipeline, "--to", target, "--wait"]).exits(0);
        assert_eq!(worker_of(&cluster, pipeline), target);
        let again = cluster.rarog(&["migrate", pipeline, "--to", target]).exits(0).stdout;
        assert!(again.contains("already"), "{again}");
    }
    let rest = drain(outputs).recv_timeout(LIMIT).expect("the outputs of the other worker");
    assert_eq!(rest.iter().filter(|byte| **byte == b'\n').count(), 99);
    assert!(logs.wait().expect("it was started").success());
    cluster.rarog(&["migrate", "hto", "--to", "worker-1"]).exits(1).stderr_has(&["did you mean hot?"]);
    cluster.rarog(&["migrate", "hot", "--to", "worker-9"]).exits(1).stderr_has(&["there is no worker worker-9"]);
    // A generator cannot be divided. The old replica keeps running.
    let refused = cluster.rarog(&["rescale", "hot", "--replicas", "2", "--wait"]).exits(4);
    assert!(refused.stderr.contains("cannot be divided among replicas; use workers"), "{refused:?}");
    for replicas in ["2", "1"] {
        cluster.rarog(&["rescale", "sums", "--replicas", replicas, "--wait"]).exits(0);
        let pipeline = json(&cluster.rarog(&["get", "pipeline", "sums", "--json"]).exits(0));
        assert_eq!([pipeline["replicas"].to_string(), pipeline["workers"].to_string()], ["1", replicas]);
    }

    cluster.rarog(&["drain", "worker-1", "--wait"]).exits(0);
    assert_eq!(json(&cluster.rarog(&["workers", "--json"]).exits(0))["total"], 1);
    // A flag before the subcommand would be ignored, so it is rejected.
    cluster.rarog(&["connectors", "--context", "x", "rm", "load"]).exits(2);
    cluster.rarog(&["connectors", "rm", "load"]).exits(4).stderr_has(&["is used by sensors"]);
    cluster.kill(2);
    until(|| {
        let seen = cluster.rarog(&["status"]);
        if seen.code == Some(1) { Ok(()) } else { Err(seen.stdout) }
    });
    cluster.rarog(&["status", "--wait", "--timeout", "1s"]).exits(5);
    let trouble = cluster.rarog(&["status"]).exits(1).stdout;
    assert!(trouble.contains("worker worker-2 is unhealthy") && trouble.contains("no worker is ready"), "{trouble}");
    cluster.rarog(&["workers", "rm", "worker-2"]).exits(0);
    assert_eq!(json(&cluster.rarog(&["workers", "--json"]).exits(0))["total"], 0);
}

#[test]
fn connector_add_replace_and_remove() {
    let cluster = Cluster::start("connectors", 0);
    let connectors = |args: &[&str]| cluster.rarog(&[&["connectors"], args].concat());
    for _ in 0..2 {
        connectors(&["add", "plant", "mqtt://user:hush@127.0.0.1:1883", "--param", "qos=1"]).exits(0);
    }
    let shown = json(&cluster.rarog(&["get", "connector", "plant", "--json"]).exits(0));
    assert_eq!((&shown["params"]["qos"], &shown["params"]["password"]), (&"1".into(), &"***".into()));
    connectors(&["add", "plant", "mqtt://127.0.0.2"]).exits(4).stderr_has(&["different content"]);
    connectors(&["add", "plant", "mqtt://127.0.0.2", "--replace"]).exits(0);
    connectors(&["add", "plant", "ftp://x"]).exits(2).stderr_has(&["the kinds are"]);
    connectors(&["rm", "plnat"]).exits(1).stderr_has(&["did you mean plant?"]);
    connectors(&["rm", "plant"]).exits(0);
    connectors(&["add", "disk", "file:a", "--param", "path=a\nb"]).exits(0);
    assert_eq!(connectors(&["ls"]).exits(0).stdout.lines().count(), 2);
    connectors(&["rm", "disk"]).exits(0);
    assert_eq!(json(&connectors(&["ls", "--json"]).exits(0))["total"], 0);
    let on_a_worker = ["rebalance", "--server", "http://127.0.0.1:1"].map(String::from);
    crate::cli::process::rarog(crate::cli::checkout(), &on_a_worker, Vec::new())
        .expect("it ends")
        .exits(2)
        .stderr_has(&["--coordinator"]);
    cluster.rarog(&["deploy", "examples/hot.vpl"]).exits(4).stderr_has(&["no worker is ready"]);
    let kept = cluster.rarog(&["apply", "examples/hot.vpl"]).exits(0).stdout;
    assert_eq!(kept, "hot  new  degraded\n", "it runs when there is a worker");
    cluster
        .rarog(&["apply", "examples/hot.vpl", "--wait", "--timeout", "1s"])
        .exits(5)
        .stderr_has(&["no worker can run it"]);
}

#[test]
fn commands_target_worker_directly() {
    let cluster = Cluster::start("alone", 1);
    let alone = |args: &[&str]| rarog(&[args, &["--server", &cluster.workers[0]]].concat());
    let text = format!("connector load = generator(rate: 50)\n{EVENTS}{}", HOT.replace("import \"events.vpl\"\n", ""));
    let program = cluster.scratch.file("hot.vpl", &text);
    assert_eq!(alone(&["apply", &program]).exits(0).stdout, "hot  new\n");
    assert_eq!(alone(&["apply", &program]).exits(0).stdout, "hot  unchanged\n");
    cluster.scratch.file("hot.vpl", text.replace("50.0", "60.0"));
    assert_eq!(alone(&["apply", &program]).exits(0).stdout, "hot  changed\n");
    let status = alone(&["status", "--wait"]).exits(0).stdout;
    let (well, open) = status.split_once('\n').expect("there are two lines");
    assert_eq!(well, "all is well: 1 pipeline on this worker");
    assert!(open.starts_with("no key protects this worker: "), "{open}");
    assert_eq!(json(&alone(&["ls", "--json"]).exits(0))["pipelines"][0]["name"], "hot");
    assert_eq!(alone(&["logs", "hot", "--count", "2"]).exits(0).stdout.lines().count(), 2);
    alone(&["rebalance"]).exits(2).stderr_has(&["--coordinator"]);
    alone(&["delete", "hto"]).exits(1).stderr_has(&["did you mean hot?"]);
    alone(&["delete", "hot"]).exits(0);
    assert_eq!(json(&alone(&["ls", "--json"]).exits(0))["pipelines"], serde_json::json!([]));
}
