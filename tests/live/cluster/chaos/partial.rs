//! A worker that still reaches the coordinators, but not what its pipeline needs.

use super::PATIENCE;
use super::schedule::WORKERS;
use super::servers::Servers;
use crate::live::directory::with_broker;
use rarog_testkit::machine::Network;
use rarog_testkit::wait::wait_until;
use rarog_testkit::{Broker, Observer, Publisher, Scratch};
use serde_json::json;
use std::time::Duration;

const COUNTS: &str = r#"stream S = E .from(broker, topic: "in") .aggregate(n: count()) .emit(n)
    .to(broker, topic: "out", delivery: "exactly_once")"#;
/// A pipeline would move within this time.
const MOVE_TIME: Duration = Duration::from_secs(30);

struct CountingCluster {
    servers: Servers,
    counts: Observer,
    broker: Broker,
    _directory: Scratch,
}

impl CountingCluster {
    fn start() -> CountingCluster {
        let directory = Scratch::new("partial");
        let broker = Broker::start();
        let mut network = Network::default();
        network.open(broker.port(), 0);
        let servers = Servers::start(&directory, network);
        let workers = WORKERS.len().to_string();
        let succeeds = |words: &[&str]| (servers.access.rarog(words).code == 0).then_some(());
        wait_until("the cluster", PATIENCE, || succeeds(&["status", "--wait", "--workers", &workers]));
        let program = directory.file("counts.vpl", with_broker(&broker, COUNTS));
        wait_until("the pipeline", PATIENCE, || succeeds(&["apply", &program, "--wait"]));
        let counts = Observer::subscribe(&broker.uri(), "counts", "out", 1);
        let cluster = CountingCluster { servers, counts, broker, _directory: directory };
        cluster.assert_counts(1);
        cluster
    }

    /// Returns the number of the machine that runs the pipeline.
    fn owner(&self) -> u8 {
        let owner = || {
            let group =
                self.servers.access.coordinators()[0].get("/api/v1/cluster/pipeline-groups/counts").ok()?.json();
            group["placements"][0]["worker_id"].as_str()?.strip_prefix("worker-")?.parse().ok()
        };
        wait_until("the owner", PATIENCE, owner).0
    }

    #[track_caller]
    fn assert_counts(&self, n: usize) {
        let mut publisher = Publisher::connect(&self.broker.uri(), "load");
        publisher.publish("in", 1, "{}");
        publisher.finish();
        assert_eq!(self.counts.members(n - 1..n, &["n"], 2 * PATIENCE), json!([[n]]));
    }
}

#[needs(Mosquitto)]
#[test]
fn pipeline_leaves_a_worker_that_cannot_reach_the_other_workers() {
    let cluster = CountingCluster::start();
    let owner = cluster.owner();
    let is_worker = |machine: u8| usize::from(machine) > WORKERS.start;
    let _cut = cluster
        .servers
        .network
        .partition(move |from, to| is_worker(from) && is_worker(to) && (from == owner) != (to == owner));
    cluster.assert_counts(2);
    assert_ne!(cluster.owner(), owner);
}

#[needs(Mosquitto)]
#[test]
fn pipeline_leaves_a_worker_that_cannot_reach_the_broker() {
    let cluster = CountingCluster::start();
    let owner = cluster.owner();
    let _cut = cluster.servers.network.partition(move |from, to| [(owner, 0), (0, owner)].contains(&(from, to)));
    cluster.assert_counts(2);
    assert_ne!(cluster.owner(), owner);
}

#[needs(Mosquitto)]
#[test]
fn pipeline_stays_while_its_broker_is_down_for_all() {
    let mut cluster = CountingCluster::start();
    let owner = cluster.owner();
    cluster.broker.stop();
    let began = std::time::Instant::now();
    wait_until("the end of the outage", PATIENCE, || {
        assert_eq!(cluster.owner(), owner);
        std::thread::sleep(super::POLL_INTERVAL);
        (began.elapsed() > MOVE_TIME).then_some(())
    });
}
