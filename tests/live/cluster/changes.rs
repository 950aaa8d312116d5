//! Changes to a running cluster: concurrent deployments, migrations, rescaling and joining workers.

use crate::live::cluster::commands::{repair_outages, wait_for_status, wait_until_well};
use crate::live::cluster::scene::{name, running, under_load};
use crate::live::cluster::{TIMEOUT, assert_exact};
use rarog_testkit::cluster::{Cluster, Layout, group_of, wait_until};
use rarog_testkit::rest::Rest;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

#[needs(Mosquitto)]
#[test]
fn concurrent_deploys_create_one_group() {
    let (cluster, mut load) = running(&Layout::raft(3, &[0, 1]), &[1]);
    for n in 2..=4 {
        assert_eq!(cluster.register_connector(n % 3, n).status, 201);
        let ids: Vec<String> = std::thread::scope(|scope| {
            let cluster = &cluster;
            let deploys: Vec<_> = (0..6).map(|at| scope.spawn(move || cluster.deploy(at % 3, n))).collect();
            deploys.into_iter().map(|deploy| deploy.join().expect("each of them is answered")).collect()
        });
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 1, "{ids:?}");
        cluster.wait_placed(0, &name(n), "", TIMEOUT);
    }
    let list = cluster.coordinator(1).get("/api/v1/cluster/pipeline-groups").expect("it answers").json();
    assert_eq!(list["total"], 4, "{list}");
    load.publish(400, &[1, 2, 3, 4]);
    assert_eq!(assert_exact(&load, "deployed at once").repeated, 0, "nothing runs twice");
}

#[needs(Mosquitto)]
#[test]
fn invalid_topics_and_connectors_are_rejected() {
    let (cluster, mut load) = running(&Layout::raft(1, &[0]), &[1]);
    let rest = cluster.coordinator(0);
    let good = group_of(1);
    let source = good["pipelines"][0]["source"].as_str().expect("a text");
    for (right, wrong) in [("input/", "input/#/"), ("output", "output/#"), ("e2e/output", "")] {
        let mut spec = good.clone();
        spec["pipelines"][0]["source"] = json!(source.replace(right, wrong));
        assert_ne!(spec, good);
        let response = rest.post("/api/v1/cluster/pipeline-groups?replace=true", &spec).expect("it answers");
        assert!(response.status == 400 && response.to_string().contains("E0600"), "{wrong}: {response}");
    }
    let connector = |name: &str, kind: &str, params: Value| {
        let body = json!({"name": name, "connector_type": kind, "params": params});
        let response = match name {
            "new" => rest.post("/api/v1/cluster/connectors", &body),
            known => rest.put(&format!("/api/v1/cluster/connectors/{known}"), &body),
        };
        response.expect("it answers")
    };
    for response in [
        connector("new", "mqtt", json!({"host": "x", "port": "70000"})),
        connector("new", "mqtt", json!({"host": ""})),
        connector("new", "http", json!({})),
        connector("mqtt_1", "console", json!({})),
    ] {
        assert_eq!((response.status, &response.json()["code"]), (400, &json!("connector_validation")), "{response}");
    }
    load.publish(200, &[1]);
    assert_exact(&load, "after what was refused");
}

#[needs(Mosquitto)]
#[test]
fn scaling_up_and_down_loses_nothing() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0, 0]), &inputs);
    let id = cluster.group_id(0, "group_1").expect("the group is listed");
    let replicas = |n: u64| {
        let mut spec = group_of(1);
        spec["pipelines"][0]["replicas"] = json!(n);
        spec
    };
    let put = |cluster: &mut Cluster, n: u64| {
        let response = cluster.coordinator(0).put(&format!("/api/v1/cluster/pipeline-groups/{id}"), &replicas(n));
        let response = response.expect("it answers");
        assert_eq!(response.status, 200, "{response}");
        wait_until(&format!("{n} replicas run"), TIMEOUT, || (entries(cluster).len() == n as usize).then_some(()));
    };
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(7),
        &mut cluster,
        |cluster| put(cluster, 3),
        |cluster| put(cluster, 1),
    );
    let tally = load.account();
    println!("1, 3, 1 replicas: {tally:?}");
    // A new incarnation may reread unacknowledged input and emits it with new ids.
    assert_eq!((tally.lost, tally.spurious), (0, 0), "{tally:?}");
}

/// Returns the running pipeline instances.
fn entries(cluster: &Cluster) -> Vec<Value> {
    let topology = cluster.coordinator(0).get("/api/v1/cluster/topology").expect("it answers").json();
    let groups = topology["groups"].as_array().cloned().unwrap_or_default();
    let pipelines = groups.iter().filter_map(|group| group["pipelines"].as_array()).flatten();
    pipelines.filter(|entry| entry["status"] == "running").cloned().collect()
}

#[needs(Mosquitto)]
#[test]
fn broker_outage_degrades_pipeline() {
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0]), &[1]);
    cluster.broker.stop();
    let (entry, _) = wait_until("it is degraded", TIMEOUT, || {
        let topology = cluster.coordinator(0).get("/api/v1/cluster/topology").ok()?.json();
        let entry = topology["groups"][0]["pipelines"][0].clone();
        (entry["status"] == "degraded").then_some(entry)
    });
    assert!(entry.to_string().contains("mqtt_1"), "the reason is named: {entry}");
    let metrics = Rest::at(cluster.workers[0].port).get("/metrics").expect("it answers").body;
    let is_its = |line: &&str| line.starts_with("varpulis_connector_health{") && line.contains("mqtt_1");
    let health: Vec<&str> = metrics.lines().filter(is_its).collect();
    assert!(!health.is_empty() && health.iter().all(|line| line.ends_with(" 0")), "{health:?}");
    wait_for_status(&cluster, 1, "mqtt_1");
    cluster.broker.launch();
    wait_until_well(&cluster);
    load.publish(200, &[1]);
    assert_exact(&load, "the broker is back");
}

#[needs(Mosquitto)]
#[test]
fn removed_live_worker_rejoins() {
    let (cluster, mut load) = running(&Layout::raft(3, &[0, 1, 2]), &[1]);
    // One worker's home is the leader; the others' are followers.
    for worker in ["worker-1", "worker-2", "worker-3"] {
        let response = cluster.coordinator(0).delete(&format!("/api/v1/cluster/workers/{worker}")).expect("it answers");
        assert_eq!(response.status, 200, "{response}");
        let is_back = || (cluster.worker_status(0, worker)? == "ready").then_some(());
        let took = wait_until(&format!("{worker} is back"), TIMEOUT, is_back).1;
        println!("{worker} is back after {took:?}");
        cluster.wait_placed(0, &name(1), "", TIMEOUT);
    }
    load.publish(200, &[1]);
    assert_exact(&load, "workers were removed");
}

#[needs(Mosquitto)]
#[test]
fn joining_worker_rebalances_without_loss() {
    let inputs = [1, 2, 3, 4];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0]), &inputs);
    let joining = cluster.workers[1].name.clone();
    cluster.workers[1].kill();
    cluster.wait_for_workers(0, 1, TIMEOUT);
    for n in inputs {
        cluster.wait_placed(0, &name(n), &joining, TIMEOUT);
    }
    under_load(&mut load, &inputs, Duration::from_secs(6), &mut cluster, repair_outages, |cluster| {
        let share = || {
            let at = |n: &usize| cluster.placement(0, &name(*n)).is_some_and(|(worker, _)| worker == joining);
            (inputs.iter().filter(|n| at(n)).count() == 2).then_some(())
        };
        wait_until("two of four run on the worker that joined", TIMEOUT, share);
    });
    assert_exact(&load, "a worker joined");
}
