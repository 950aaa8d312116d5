//! What rarog does and reports when a sink fails or an event is refused.

mod clients;
mod outages;
mod refusals;
mod undeliverable;
mod unread_input;
mod waits;

use super::cluster::commands::rarog;
use rarog_testkit::Publisher;
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::web::Web;
use serde_json::{Value, json};
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const GROUP: &str = "/api/v1/cluster/pipeline-groups/p";

/// Starts a cluster whose broker is the connector `mqtt_1`.
fn start_cluster(workers: usize) -> Cluster {
    let cluster = Cluster::start(&Layout::independent(1, &vec![0; workers]).long_ping_deadline());
    cluster.wait_for_workers(0, workers as u64, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    cluster
}

/// Deploys or edits the pipeline `p`.
fn apply(cluster: &Cluster, program: &str, options: &[&str]) {
    let path = rarog_testkit::program::write(cluster.directory(), "p", program);
    rarog(cluster, &[&["apply", "-f", &path.to_string_lossy()], options].concat());
}

fn placement(cluster: &Cluster) -> Value {
    cluster.coordinator(0).get(GROUP).unwrap().json()["placements"][0].take()
}

#[track_caller]
fn inject(cluster: &Cluster, numbers: impl IntoIterator<Item = u64>) {
    let events = numbers.into_iter().map(|n| json!({"event_type": "E", "n": n})).collect();
    let response = cluster.coordinator(0).post(&format!("{GROUP}/inject"), &events).unwrap();
    assert!(response.status == 200 && response.json()["refused"][0].is_null(), "{response}");
}

fn publish(uri: &str, n: u64) {
    let mut publisher = Publisher::connect(uri, "sensor");
    publisher.publish("in", 1, json!({"n": n}).to_string());
    publisher.finish();
}

/// Returns a server that gives the first answer until the flag is set.
fn recovering(down: &'static str, up: &'static str) -> (Web, Arc<AtomicBool>) {
    let is_up = Arc::new(AtomicBool::new(false));
    let flag = is_up.clone();
    (Web::start(0, move |_| if flag.load(Ordering::SeqCst) { up } else { down }), is_up)
}

fn wait_for<T: PartialEq + Debug>(what: &str, expected: T, actual: impl Fn() -> T) {
    let message = || format!("{what}: {:?} is not {expected:?}", actual());
    wait_until_with(TIMEOUT, || (actual() == expected).then_some(()), message);
}
