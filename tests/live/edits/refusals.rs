//! Every way to edit a pipeline refuses a loss that is not accepted.

use super::TIMEOUT;
use super::group::Group;
use crate::live::cluster::commands::{rarog, try_rarog};
use rarog_testkit::cluster::{ServerProcess, wait_until};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Process, Scratch};
use serde_json::{Value, json};
use std::fs;

const PAIRS: &str = "stream S = E .partition_by(k) .window(2) .aggregate(total: sum(n)) .emit(total)\n";
const GROUPS: &str = "/api/v1/cluster/pipeline-groups";

/// Injects an event, and returns the total that it completes.
fn total_after(rest: &Rest, path: &str, n: u64) -> Value {
    let inject = || rest.post(path, &json!({"event_type": "E", "k": 1, "n": n})).ok().filter(|it| it.status == 200);
    let outputs = wait_until("an injection", TIMEOUT, inject).0.json();
    let outputs = outputs.get("worker_response").unwrap_or(&outputs);
    outputs["output_events"][0]["fields"]["total"].clone()
}

#[needs(Mosquitto)]
#[test]
fn cluster_refuses_a_loss_on_every_path() {
    let group = Group::start();
    let rest = group.cluster.coordinator(0);
    let inject = format!("{GROUPS}/plant/inject");
    let triples = PAIRS.replace("(2)", "(3)");
    group.deploy(&triples);
    group.write(PAIRS);
    group.succeeds("apply --no-keep-state --wait");
    assert_eq!(total_after(&rest, &inject, 100), Value::Null);

    group.write(&triples);
    let file = group.folder.join("meters.vpl");
    for command in ["apply", "rollback plant", &format!("deploy {} --group plant --replace", file.display())] {
        group.fails(command, "--no-keep-state");
    }
    for pipelines in
        [json!([{"name": "meters", "source": triples}]), json!([{"name": "other", "source": "stream T = E"}])]
    {
        let response =
            rest.post(&format!("{GROUPS}?replace=true"), &json!({"name": "plant", "pipelines": pipelines})).unwrap();
        assert!(response.status == 409 && response.body.contains("state_loss"), "{response}");
    }
    assert_eq!(total_after(&rest, &inject, 1), 101);

    let edit = json!({"name": "plant", "pipelines": [{"name": "meters", "source": triples}]});
    let response = rest.post(&format!("{GROUPS}?replace=true&keep_state=false"), &edit).unwrap();
    assert!(response.status < 300, "{response}");
}

#[needs(Mosquitto)]
#[test]
fn replace_keeps_the_settings_that_it_is_not_given() {
    let group = Group::with_workers(2);
    group.write(PAIRS);
    let file = group.folder.join("meters.vpl").display().to_string();
    let settings =
        "[pipelines.meters]\nreplicas = 2\npartition_key = \"k\"\naffinity = \"worker-1\"\nmax_state = \"5MB\"\n";
    fs::write(group.folder.join("group.toml"), settings).unwrap();
    group.succeeds("apply --wait");
    let deployed = || {
        let mut pipeline =
            group.cluster.coordinator(0).get(&format!("{GROUPS}/plant")).unwrap().json()["pipelines"][0].take();
        pipeline["source"].take();
        pipeline
    };
    let before = deployed();
    assert_eq!((&before["workers"], &before["worker_affinity"]), (&json!(2), &json!("worker-1")));
    assert_eq!(before["partition_key"], "k");
    group.write(&format!("# edited\n{PAIRS}"));
    rarog(&group.cluster, &["deploy", &file, "--group", "plant", "--replace", "--wait"]);
    assert_eq!(deployed(), before);
    assert_eq!(try_rarog(&group.cluster, &["status"]).0, 0);
}

#[test]
fn standalone_worker_keeps_confirmed_events_through_edits_and_a_crash() {
    let folder = Scratch::new("standalone");
    let port = free_port();
    let words = ["worker", "--port", &port.to_string(), "--state-dir", &folder.path("state")].map(String::from);
    let mut worker = ServerProcess::start(&folder, "worker", port, folder.join("state"), words.into());
    let rest = Rest::at(port);
    wait_until("the worker", TIMEOUT, || rest.get("/health").ok());
    let deploy = |source: &str, options: &[&str]| {
        let words = ["deploy", &folder.file("p.vpl", source), "--server", &format!("http://127.0.0.1:{port}")];
        let mut process = Process::rarog(&folder, "deploy", &[&words, options].concat());
        (process.wait(TIMEOUT).success(), process.stdout() + &process.stderr())
    };
    let (_, deployed) = deploy(PAIRS, &[]);
    let inject = format!("/api/v1/pipelines/{}/events", deployed.split(' ').next().unwrap());
    assert_eq!(total_after(&rest, &inject, 100), Value::Null);
    worker.kill();
    worker.launch();
    wait_until("the worker", TIMEOUT, || rest.get("/health").ok());

    let (is_deployed, printed) = deploy(&PAIRS.replace("(2)", "(3)"), &["--replace"]);
    assert!(!is_deployed && printed.contains("--no-keep-state"), "{printed}");
    assert!(deploy(&format!("# edited\n{PAIRS}"), &["--replace"]).0);
    assert_eq!(rest.get("/api/v1/pipelines").unwrap().json()["pipelines"].as_array().map(Vec::len), Some(1));
    assert_eq!(total_after(&rest, &inject, 1), 101);
}
