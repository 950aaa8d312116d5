//! Queries and waits over the coordinators' REST API, for both local and containerized clusters.

use crate::rest::{Response, Rest};
use crate::wait::wait_until;
use serde_json::{Value, json};
use std::time::Duration;

/// The suites' program for topic `n`: forwards hot readings from `e2e/input/<n>` to `e2e/output`.
fn program(n: usize) -> String {
    format!(
        "event SensorReading:\n    sensor_id: str\n    temperature: float\n    seq: int\n\
         stream Input = SensorReading\n    .from(mqtt_{n}, topic: \"e2e/input/{n}\")\n\
         stream HighTemp = Input\n    .where(temperature > 50.0)\n\
         stream Output = HighTemp\n    .to(mqtt_{n}, topic: \"e2e/output\")\n"
    )
}

/// A group with one pipeline, `sensor_filter_<n>`.
pub fn group_of(n: usize) -> Value {
    json!({"name": format!("group_{n}"), "pipelines": [{"name": format!("sensor_filter_{n}"), "source": program(n)}]})
}

/// A client for a cluster's coordinators, with the address of the broker that its pipelines use.
#[derive(Debug, Clone)]
pub struct ClusterClient {
    /// Coordinator `i` has node id `i + 1`.
    coordinators: Vec<Rest>,
    /// Host and port, as workers reach it.
    broker: (String, u16),
}

impl ClusterClient {
    /// Coordinators in the order of their node ids, and the broker's host and port as workers reach it.
    pub fn new(coordinators: Vec<Rest>, broker_host: &str, broker_port: u16) -> ClusterClient {
        ClusterClient { coordinators, broker: (broker_host.into(), broker_port) }
    }

    /// The REST interface of a coordinator.
    pub fn coordinator(&self, index: usize) -> Rest {
        self.coordinators[index].clone()
    }

    /// Waits until a coordinator shows this many healthy workers.
    pub fn wait_for_workers(&self, coordinator: usize, healthy: u64, timeout: Duration) -> Duration {
        let what = format!("{healthy} healthy workers at coordinator {}", coordinator + 1);
        wait_until(&what, timeout, || (self.health(coordinator)?["workers"]["healthy"] == healthy).then_some(())).1
    }

    /// Waits until a coordinator has `count` worker WebSocket connections.
    pub fn wait_for_sockets(&self, coordinator: usize, count: u64, timeout: Duration) -> Duration {
        let what = format!("{count} sockets at coordinator {}", coordinator + 1);
        wait_until(&what, timeout, || (self.health(coordinator)?["ws_connections"] == count).then_some(())).1
    }

    /// Returns a coordinator's health document, or `None` if it does not respond.
    pub fn health(&self, coordinator: usize) -> Option<Value> {
        let response = self.coordinator(coordinator).get("/health").ok()?;
        (response.status == 200).then(|| response.json())
    }

    /// Returns the index of the leader if a majority of coordinators, including the leader itself, agree on it.
    pub fn leader(&self) -> Option<usize> {
        let named = |rest: &Rest| rest.get("/raft/metrics").ok()?.json()["current_leader"].as_u64();
        let named: Vec<Option<u64>> = self.coordinators.iter().map(named).collect();
        let agree = |node: u64| named.iter().filter(|other| **other == Some(node)).count();
        let leader = named.iter().flatten().copied().max_by_key(|node| agree(*node))?;
        let index = leader as usize - 1;
        (agree(leader) * 2 > named.len() && named[index] == Some(leader)).then_some(index)
    }

    /// Waits for a leader.
    pub fn wait_for_leader(&self, timeout: Duration) -> usize {
        wait_until("a leader", timeout, || self.leader()).0
    }

    /// Waits until coordinator 1 can serve writes.
    pub fn wait_until_writable(&self) {
        let ready = || (self.coordinator(0).get("/ready").ok()?.status == 200).then_some(());
        wait_until("coordinator 1 is ready", Duration::from_secs(60), ready);
    }

    /// The id of a group, by its name.
    pub fn group_id(&self, coordinator: usize, name: &str) -> Option<String> {
        let list = self.coordinator(coordinator).get("/api/v1/cluster/pipeline-groups").ok()?.json();
        let group = list["pipeline_groups"].as_array()?.iter().find(|group| group["name"] == name)?.clone();
        group["id"].as_str().map(String::from)
    }

    /// Posts an idempotent request, and retries if a leader change interrupts it.
    pub fn post_with_retry(&self, coordinator: usize, path: &str, body: &Value) -> Response {
        let mut was_interrupted = false;
        let post = || {
            let response = self.coordinator(coordinator).post(path, body).expect("the coordinator answers");
            was_interrupted |= response.status == 503;
            (response.status != 503).then_some(response)
        };
        let mut response = wait_until("the request is committed", Duration::from_secs(60), post).0;
        if was_interrupted && response.status == 200 {
            // The interrupted attempt created the resource.
            response.status = 201;
        }
        response
    }

    /// Registers the broker as `mqtt_<n>` with a coordinator.
    pub fn register_connector(&self, coordinator: usize, n: usize) -> Response {
        let (host, port) = &self.broker;
        let params = json!({"host": host, "port": port.to_string()});
        let body = json!({"name": format!("mqtt_{n}"), "connector_type": "mqtt", "params": params});
        self.post_with_retry(coordinator, "/api/v1/cluster/connectors", &body)
    }

    /// Deploys `sensor_filter_<n>` through a coordinator and returns the group id.
    pub fn deploy(&self, coordinator: usize, n: usize) -> String {
        let response = self.post_with_retry(coordinator, "/api/v1/cluster/pipeline-groups", &group_of(n));
        assert!(matches!(response.status, 200 | 201), "deploy {n}: {response}");
        response.json()["id"].as_str().unwrap_or_else(|| panic!("no id: {response}")).to_owned()
    }

    /// A pipeline in a coordinator's topology.
    fn entry(&self, coordinator: usize, pipeline: &str) -> Option<Value> {
        let topology = self.coordinator(coordinator).get("/api/v1/cluster/topology").ok()?.json();
        let entries = topology["groups"].as_array()?.iter().filter_map(|group| group["pipelines"].as_array()).flatten();
        entries.into_iter().find(|entry| entry["name"] == pipeline).cloned()
    }

    /// The worker and the status of a pipeline in a coordinator's topology.
    pub fn placement(&self, coordinator: usize, pipeline: &str) -> Option<(String, String)> {
        let entry = self.entry(coordinator, pipeline)?;
        Some((entry["worker_id"].as_str()?.to_owned(), entry["status"].as_str().unwrap_or("running").to_owned()))
    }

    /// Returns the commit time of a pipeline's last checkpoint and its intended number of copies.
    pub fn checkpoint(&self, coordinator: usize, pipeline: &str) -> Option<(String, usize)> {
        let checkpoint = self.entry(coordinator, pipeline)?["checkpoint"].take();
        Some((checkpoint["at"].as_str()?.to_owned(), checkpoint["copies"].as_array()?.len()))
    }

    /// Waits until a pipeline runs on a worker other than `not`. Returns the worker and the elapsed time.
    pub fn wait_placed(&self, coordinator: usize, pipeline: &str, not: &str, timeout: Duration) -> (String, Duration) {
        let what = format!("{pipeline} running on a worker other than {not:?}");
        wait_until(&what, timeout, || {
            let (worker, status) = self.placement(coordinator, pipeline)?;
            (worker != not && status == "running").then_some(worker)
        })
    }

    /// The status of a worker in a coordinator's list.
    pub fn worker_status(&self, coordinator: usize, worker: &str) -> Option<String> {
        let list = self.coordinator(coordinator).get("/api/v1/cluster/workers").ok()?.json();
        let entry = list["workers"].as_array()?.iter().find(|entry| entry["id"] == worker)?.clone();
        entry["status"].as_str().map(String::from)
    }
}
