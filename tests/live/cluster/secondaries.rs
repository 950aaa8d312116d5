//! The choice of a pipeline's further workers.

use super::TIMEOUT;
use super::backups::workers;
use super::commands::{rarog, try_rarog, wait_for_status};
use super::health::deploy;
use rarog_testkit::cluster::{Cluster, ServerProcess, wait_until_with};
use serde_json::{Value, json};

const COUNTS: &str = r#"stream S = E.from(mqtt_1, topic: "in").partition_by(k).aggregate(n: count()).emit(n)"#;

fn get(cluster: &Cluster, path: &str) -> Value {
    cluster.coordinator(0).get(&format!("/api/v1/cluster/{path}")).unwrap().json()
}

/// Waits until `rarog workers` shows these numbers of pipelines, and the pipelines report the same workers.
#[track_caller]
fn wait_for_loads(cluster: &Cluster, expected: &[usize]) {
    let loads = || {
        let groups = get(cluster, "pipeline-groups");
        let spreads =
            groups["pipeline_groups"].as_array().unwrap().iter().map(|of| of["placements"][0]["spread"].to_string());
        let spreads: String = spreads.collect();
        let workers = get(cluster, "workers");
        let load =
            |worker: &Value| (worker["pipelines_running"].clone(), spreads.matches(&worker["id"].to_string()).count());
        workers["workers"].as_array().unwrap().iter().map(load).collect::<Vec<_>>()
    };
    let expected: Vec<_> = expected.iter().map(|load| (json!(load), *load)).collect();
    wait_until_with(TIMEOUT, || (loads() == expected).then_some(()), || format!("{:?}\n{}", loads(), cluster.logs()));
}

#[needs(Mosquitto)]
#[test]
fn secondaries_are_placed_and_rebalanced_by_load() {
    let mut cluster = Cluster::start(&workers(6));
    for name in ["a", "b", "c"] {
        deploy(&cluster, name, COUNTS, 2);
    }
    wait_for_loads(&cluster, &[1; 6]);
    assert_eq!(rarog(&cluster, &["topology"]).matches("secondary of").count(), 3);
    assert_eq!(get(&cluster, "scaling")["target_workers"], 6);
    for name in ["d", "e", "f"] {
        deploy(&cluster, name, COUNTS, 2);
    }
    wait_for_loads(&cluster, &[2; 6]);
    rarog(&cluster, &["drain", "worker-2", "--wait"]);
    cluster.workers[1].stop();
    rarog(&cluster, &["status", "--wait"]);
    cluster.workers[1].launch();
    rarog(&cluster, &["status", "--wait", "--workers", "6"]);
    wait_for_loads(&cluster, &[2; 6]);
    assert!(rarog(&cluster, &["rebalance"]).starts_with("nothing to move"));
    rarog(&cluster, &["rescale", "a", "--workers", "3", "--wait"]);
    let (_, _, stderr) = try_rarog(&cluster, &["rollback", "a"]);
    assert!(stderr.contains("it changes settings of a (3 to 2 workers)"), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn misconfigured_worker_is_left_out() {
    let variable = vec![("RAROG_SECRET_TOPIC".to_owned(), "in".to_owned())];
    let mut cluster = Cluster::start(&rarog_testkit::cluster::Layout { worker_environment: variable, ..workers(3) });
    cluster.wait_for_workers(0, 3, TIMEOUT);
    deploy(&cluster, "a", &COUNTS.replace("\"in\"", "\"${RAROG_SECRET_TOPIC}\""), 3);
    let third = &mut cluster.workers[2];
    third.stop();
    let port = third.port;
    let data = third.data.clone();
    let arguments = third.arguments.clone();
    let mut without = ServerProcess::start(cluster.directory(), "without", port, data, arguments);
    let status = wait_for_status(&cluster, 1, "worker-3 cannot run its part");
    assert!(status.contains("RAROG_SECRET_TOPIC") && !status.contains("has failed"), "{status}");
    wait_for_loads(&cluster, &[1, 1, 0]);
    without.stop();
    cluster.workers[2].launch();
    wait_for_status(&cluster, 0, "all is well");
    wait_for_loads(&cluster, &[1; 3]);
}
