//! Another pipeline's buffers, another cluster, and a certificate that has expired.

use super::TIMEOUT;
use crate::live::cluster::backups::{Counting, KEYS, workers};
use crate::live::cluster::commands::{rarog, wait_for_status};
use crate::live::cluster::health::deploy;
use rarog_testkit::Publisher;
use rarog_testkit::broker::tls_file;
use rarog_testkit::cluster::{Cluster, ClusterClient, Layout, wait_until, wait_until_with};
use rarog_testkit::process::peak_mebibytes;
use rarog_testkit::rest::Rest;
use rarog_testkit::web::Web;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[cfg(target_os = "linux")]
#[needs(Mosquitto)]
#[test]
fn buffers_behind_an_outage_stay_within_the_memory_limit() {
    const LIMIT_MIB: u64 = 400;
    const MESSAGES: usize = 150;
    let mut counting =
        Counting::start(&Layout { worker_options: vec![format!("--max-memory={LIMIT_MIB}")], ..workers(1) });
    let is_up = Arc::new(AtomicBool::new(false));
    let flag = is_up.clone();
    let web = Web::start(0, move |_| if flag.load(Ordering::SeqCst) { "200 OK" } else { "503 Busy" });
    let names = ["a", "b", "c"];
    for name in names {
        let source = format!(
            "connector hook = http(url: \"http://127.0.0.1:{}/{name}\")\nstream S = E .from(mqtt_1, topic: \"large\") .emit(n, text) .to(hook)",
            web.port
        );
        deploy(&counting.cluster, name, &source, 1);
    }
    let mut publisher = Publisher::connect(&counting.cluster.broker.uri(), "large");
    for n in 0..MESSAGES {
        publisher.publish("large", 1, json!({"n": n, "text": "x".repeat(900_000)}).to_string());
    }
    publisher.finish();
    web.wait_until(TIMEOUT, |requests| requests.len() >= 6 * names.len());
    assert_eq!(counting.round(), [1; KEYS]);
    let peak = peak_mebibytes(counting.cluster.workers[0].pid()).unwrap();
    assert!(peak < LIMIT_MIB, "{peak} MiB");

    is_up.store(true, Ordering::SeqCst);
    let last = format!("\"n\":{},", MESSAGES - 1);
    let has_last = |request: &&rarog_testkit::web::HttpMessage| request.body[..200].contains(&last);
    web.wait_until(3 * TIMEOUT, |requests| requests.iter().filter(has_last).count() >= names.len());
    rarog(&counting.cluster, &["status", "--wait"]);
    assert_eq!(counting.round(), [2; KEYS]);
}

#[needs(Mosquitto)]
#[test]
fn idle_worker_does_not_join_another_cluster_at_a_former_address() {
    let mut cluster = Cluster::start(&Layout::raft(1, &[0]));
    cluster.wait_for_workers(0, 1, TIMEOUT);
    let new = cluster.start_coordinator();
    let url = format!("http://127.0.0.1:{}", cluster.coordinators[new].port);
    rarog(&cluster, &["members", "add", &url]);
    rarog(&cluster, &["members", "remove", "1", "--coordinator", &url]);
    cluster.coordinators[0].kill();
    let own = ClusterClient::new(vec![Rest::at(cluster.coordinators[new].port)], "127.0.0.1", cluster.broker.port());
    own.wait_for_sockets(0, 1, TIMEOUT);
    cluster.workers[0].kill();

    let port = cluster.coordinators[0].port;
    let data = cluster.directory().join("stranger");
    let words =
        ["coordinator", "--port", &port.to_string(), "--raft-data-dir", &data.to_string_lossy()].map(String::from);
    let _stranger =
        rarog_testkit::cluster::ServerProcess::start(cluster.directory(), "stranger", port, data, words.into());
    let workers_at = |coordinator| {
        let response = cluster.coordinator(coordinator).get("/api/v1/cluster/workers").ok()?;
        response.json()["workers"].as_array().map(Vec::len)
    };
    wait_until("the other cluster", TIMEOUT, || workers_at(0));
    own.wait_for_sockets(0, 0, TIMEOUT);
    cluster.workers[0].launch();
    own.wait_for_sockets(0, 1, TIMEOUT);
    let strangers = || cluster.coordinator(0).get("/api/v1/cluster/workers").unwrap().json();
    wait_until_with(TIMEOUT, || (strangers()["workers"] == json!([])).then_some(()), || strangers().to_string());
}

#[needs(Mosquitto)]
#[test]
fn expired_certificate_is_a_problem() {
    let options = [("cert", "expired.pem"), ("key", "expired.key")];
    let worker_options = options.map(|(name, file)| format!("--tls-{name}={}", tls_file(file).display())).into();
    let cluster = Cluster::start(&Layout { worker_options, ..workers(1) });
    wait_for_status(&cluster, 1, "a certificate of worker worker-1 has expired");
}
