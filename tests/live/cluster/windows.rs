//! A fixture that runs a windowed pipeline on a cluster under load and verifies every sum.

use crate::live::cluster::TIMEOUT;
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::sums::{self, expected, reading, windows};
use rarog_testkit::{Observer, Publisher};
use serde_json::{Value, json};
use std::thread::JoinHandle;

/// Readings per second.
const RATE: f64 = 3000.0;

/// A cluster with one windowed pipeline and a background publisher.
pub struct Windowed {
    pub cluster: Cluster,
    observer: Observer,
    load: Option<JoinHandle<u64>>,
    count: u64,
    pub group: String,
}

impl Windowed {
    /// Starts the cluster and publishes readings for `seconds`.
    pub fn start(layout: &Layout, seconds: u64) -> Windowed {
        let cluster = Cluster::start(layout);
        cluster.wait_until_writable();
        cluster.wait_for_workers(0, layout.homes.len() as u64, TIMEOUT);
        assert_eq!(cluster.register_connector(0, 1).status, 201);
        let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "sums", 1);
        let mut program = sums::program("mqtt_1", "in", "sums");
        if layout.broker_window > 0 {
            // MQTT 5 would let the client set its own receive maximum.
            let port = cluster.broker.port();
            let narrow = format!("connector narrow = mqtt(host: \"127.0.0.1\", port: {port}, protocol: \"3.1.1\")\n");
            program = narrow + &program.replace(".from(mqtt_1", ".from(narrow");
        }
        let spec = group(&program);
        let response = cluster.coordinator(0).post("/api/v1/cluster/pipeline-groups", &spec).expect("it answers");
        assert_eq!(response.status, 201, "{response}");
        cluster.wait_placed(0, "sums", "", TIMEOUT);
        let uri = cluster.broker.uri();
        let count = seconds * RATE as u64;
        let load = std::thread::spawn(move || {
            let mut publisher = Publisher::connect(&uri, "load");
            // One extra reading closes the last window.
            publisher.publish_paced("in", 1, RATE, (0..=count).map(reading));
            publisher.finish()
        });
        let group = cluster.group_id(0, "sums").expect("the group is listed");
        Windowed { cluster, observer, load: Some(load), count, group }
    }

    pub fn worker(&self) -> String {
        self.cluster.wait_placed(0, "sums", "", TIMEOUT).0
    }

    /// Waits for `count` distinct windows.
    pub fn wait_for_windows(&self, count: usize) {
        let is_there = self.observer.wait_until(TIMEOUT, |seen| windows(seen).0.len() >= count);
        assert!(is_there, "{} of {count} windows\n{}", windows(&self.observer.seen()).0.len(), self.cluster.logs());
    }

    /// Returns a running worker other than `than`.
    pub fn other(&self, than: &str) -> String {
        let others = self.cluster.workers.iter().filter(|worker| worker.name != than && worker.is_up());
        others.map(|worker| worker.name.clone()).next().expect("there are several")
    }

    /// Requests a migration of the pipeline to `target`.
    pub fn migrate(&self, coordinator: usize, target: &str) {
        let path = format!("/api/v1/cluster/pipelines/{}/sums/migrate", self.group);
        let response = self.cluster.coordinator(coordinator).post(&path, &json!({"target_worker_id": target}));
        let response = response.expect("it answers");
        assert_eq!(response.status, 202, "{response}");
    }

    /// Returns the pipeline's placement from the REST API.
    pub fn placement(&self) -> Value {
        let path = format!("/api/v1/cluster/pipeline-groups/{}", self.group);
        self.cluster.coordinator(0).get(&path).expect("it answers").json()["placements"][0].clone()
    }

    /// Asserts that all sums are correct and none was repeated.
    pub fn verify(self) {
        assert_eq!(self.verify_values(), 0, "repeated");
    }

    /// Asserts that all sums are correct and returns the number of identical duplicates.
    pub fn verify_values(mut self) -> usize {
        self.verify_windows()
    }

    /// Like `verify_values`, but keeps the cluster running.
    pub fn verify_windows(&mut self) -> usize {
        let load = self.load.take().expect("called only once");
        assert_eq!(load.join().expect("the load is published"), 0);
        let wanted = expected(self.count);
        self.wait_for_windows(wanted.len());
        let (got, repeats) = windows(&self.observer.seen());
        assert_eq!(got, wanted, "{}", self.cluster.logs());
        repeats
    }
}

/// A group with this program as its one pipeline.
pub fn group(source: &str) -> Value {
    json!({"name": "sums", "pipelines": [{"name": "sums", "source": source}]})
}
