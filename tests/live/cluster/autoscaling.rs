//! The scaling policy on a cluster of real processes.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::backups::{COUNTS, Counting, KEYS};
use crate::live::cluster::commands::rarog;
use rarog_testkit::Process;
use rarog_testkit::Scratch;
use rarog_testkit::cluster::{Layout, wait_until, wait_until_with};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;

#[needs(Mosquitto)]
#[test]
fn policy_persists_calls_webhook_and_scales_pipeline() {
    let webhook = TcpListener::bind(("127.0.0.1", free_port())).expect("a port is free");
    webhook.set_nonblocking(true).expect("it is a socket");
    let url = format!("http://{}/scale?token=1", webhook.local_addr().expect("it is bound"));
    let options = [
        "--scaling-min-workers=3",
        "--scaling-cooldown=1s",
        "--scaling-pipeline=g/counts=2-4",
        &format!("--scaling-webhook-url={url}"),
    ];
    let layout = Layout { coordinator_options: options.map(String::from).into(), ..Layout::raft(1, &[0, 0]) };
    let mut fixture = Counting::start(&layout.long_ping_deadline());
    assert_eq!(fixture.round(), [1; KEYS]);
    let ((call, _), _) = wait_until("the webhook is called", TIMEOUT, || webhook.accept().ok());
    call.set_nonblocking(false).expect("it is a socket");
    let mut request = Vec::new();
    BufReader::new(call).read_until(b'}', &mut request).expect("the request is complete");
    let request = String::from_utf8_lossy(&request);
    assert!(
        ["POST /scale?token=1 ", r#""scale_up""#, r#""target_workers":3"#].iter().all(|part| request.contains(part)),
        "{request}"
    );
    drop(webhook);

    let is_scaled = || rarog(&fixture.cluster, &["audit"]).contains("g/counts: workers = 2").then_some(());
    wait_until_with(TIMEOUT, is_scaled, || fixture.cluster.logs());
    assert_eq!(fixture.round(), [2; KEYS]);

    let coordinator = &mut fixture.cluster.coordinators[0];
    coordinator.stop();
    coordinator.arguments.retain(|argument| !argument.starts_with("--scaling"));
    coordinator.launch();
    let wait_for_target = |fixture: &Counting, workers: u64| {
        let advice = || Some(fixture.cluster.coordinator(0).get("/api/v1/cluster/scaling").ok()?.json());
        let is_advised =
            || advice().filter(|advice| advice["current_workers"] == 2 && advice["target_workers"] == workers);
        wait_until_with(TIMEOUT, is_advised, || format!("{:?}", advice()));
    };
    wait_for_target(&fixture, 3);
    let group = json!({"name": "g", "pipelines": [{"name": "counts", "source": COUNTS}]});
    let applied = fixture.cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups?replace=true", &group).json();
    assert_eq!(applied["pipelines"][0]["workers"], 2, "{applied}");

    let coordinator = &mut fixture.cluster.coordinators[0];
    coordinator.stop();
    coordinator.arguments.push("--scaling-min-workers=0".into());
    coordinator.launch();
    wait_for_target(&fixture, 2);
}

#[test]
fn validates_kubernetes_and_scaling_options() {
    let directory = Scratch::new("autoscaling");
    let start = |options: &[&str]| {
        let arguments =
            [&["coordinator", "--raft-data-dir", directory.to_str().expect("it is text")], options].concat();
        Process::rarog_with(&directory, "coordinator", &arguments, &[("RAROG_HA", Path::new("false"))])
    };
    for (options, message) in [
        (&["--pod-namespace=x"][..], "--pod-namespace needs --ha"),
        (&["--scaling-min-workers=1", "--scaling-stateful-set=x"], "--scaling-stateful-set needs --ha"),
        (&["--ha", "--raft-node-id=2"], "remove --raft-peers and --raft-node-id"),
        (&["--scaling-max-workers=3"], "need --scaling-min-workers"),
        (&["--scaling-min-workers=1", "--scaling-up-threshold=NaN"], "below --scaling-up-threshold"),
        (&["--scaling-min-workers=1", "--scaling-pipeline=g/p=3-2"], "expected GROUP/NAME=MIN-MAX"),
    ] {
        let mut process = start(&[options, &["--port=0"]].concat());
        let code = process.wait(TIMEOUT).code();
        assert!(code == Some(2) && process.stderr().contains(message), "{options:?}: {}", process.stderr());
    }
    let port = free_port();
    let process = start(&["--raft", &format!("--port={port}"), &format!("--raft-peers=127.0.0.1:{port}")]);
    let is_ready = || Rest::at(port).get("/ready").ok().filter(|response| response.status == 200);
    wait_until_with(TIMEOUT, is_ready, || process.stderr());
}
