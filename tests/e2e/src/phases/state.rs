//! Stateful pipelines under faults: windows, and sequences whose two events are half a second apart. Each phase deploys
//! and removes its own pipelines. The output must equal that of a fault-free run.

use super::Run;
use super::extra::services;
use crate::stage::{DockerCluster, TIMEOUT};
use rarog_testkit::cluster::wait_until;
use rarog_testkit::{Observer, Publisher, Seen, sums};
use serde_json::json;
use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

/// Readings per second.
const RATE: f64 = 1000.0;
/// Readings per phase; a whole number of windows.
const READINGS: u64 = 8000;
/// Every `PAIR_INTERVAL`th reading starts a sequence, which ends `PAIR_DELAY` readings later.
const PAIR_INTERVAL: u64 = 10;
const PAIR_DELAY: u64 = 500;
/// The broker persists confirmed messages within this time.
const BROKER_PERSIST_DELAY: Duration = Duration::from_secs(3);

const BROKER: &str = "tcp://mosquitto:1883";

const PAIRS: &str = r#"event First:
    n: int
event Second:
    n: int
stream Firsts = First
    .from(mqtt_1, topic: "state/halves")
stream Seconds = Second
    .from(mqtt_1, topic: "state/halves")
stream Pairs = Firsts as a -> Seconds where n == a.n as b
    .within(1h)
    .emit(n: a.n)
    .to(mqtt_1, topic: "state/pairs")
"#;

/// The two pipelines, with their input position and output observers.
struct Stateful {
    group: String,
    windows: Observer,
    pairs: Observer,
    next: u64,
}

impl Stateful {
    fn deploy(cluster: &DockerCluster, workers: usize) -> Stateful {
        let windows = Observer::subscribe(BROKER, "e2e-windows", "state/windows", 1);
        let pairs = Observer::subscribe(BROKER, "e2e-pairs", "state/pairs", 1);
        let sums = sums::program("mqtt_1", "state/readings", "state/windows");
        let pipelines = [("windows", &*sums), ("pairs", PAIRS)]
            .map(|(name, source)| json!({"name": name, "source": source, "workers": workers}));
        let decider = cluster.coordinator_for(1);
        let group = json!({"name": "stateful", "pipelines": pipelines});
        let response = cluster.calls.coordinator(decider).post("/api/v1/cluster/pipeline-groups", &group);
        let response = response.expect("the coordinator answers");
        assert_eq!(response.status, 201, "{response}");
        let group = response.json()["id"].as_str().expect("a group has an id").to_owned();
        let stateful = Stateful { group, windows, pairs, next: 0 };
        stateful.workers(cluster);
        stateful
    }

    /// Returns the workers that run the pipelines.
    fn workers(&self, cluster: &DockerCluster) -> BTreeSet<String> {
        let place = |name| cluster.calls.wait_placed(cluster.coordinator_for(1), name, "", TIMEOUT).0;
        ["windows", "pairs"].into_iter().map(place).collect()
    }

    /// Publishes readings up to but excluding `until`.
    fn publish(&mut self, until: u64) {
        let mut publisher = Publisher::connect(BROKER, "e2e-state");
        let began = Instant::now();
        let first = self.next;
        let half = |kind: &str, n: u64| format!(r#"{{"type":"{kind}","n":{n}}}"#).into_bytes();
        for number in std::mem::replace(&mut self.next, until)..until {
            let due = began + Duration::from_secs_f64((number - first) as f64 / RATE);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            publisher.publish("state/readings", 1, sums::reading(number));
            if number.is_multiple_of(PAIR_INTERVAL) {
                publisher.publish("state/halves", 1, half("First", number));
                if let Some(n) = number.checked_sub(PAIR_DELAY) {
                    publisher.publish("state/halves", 1, half("Second", n));
                }
            }
        }
        publisher.finish();
    }

    /// Asserts that all windows and pairs arrived and are correct, then deletes the group.
    fn verify(self, cluster: &DockerCluster) -> String {
        let wanted = sums::expected(READINGS);
        self.windows.wait_until(TIMEOUT, |seen| sums::windows(seen).0.len() >= wanted.len());
        let (got, again) = sums::windows(&self.windows.seen());
        assert_eq!(got, wanted);
        let begun: BTreeSet<u64> = (0..=READINGS - PAIR_DELAY).step_by(PAIR_INTERVAL as usize).collect();
        let pairs = |seen: &[Seen]| seen.iter().filter_map(|seen| seen.json()["n"].as_u64()).collect::<BTreeSet<u64>>();
        self.pairs.wait_until(TIMEOUT, |seen| seen.len() >= begun.len() && pairs(seen).len() >= begun.len());
        assert_eq!(pairs(&self.pairs.seen()), begun);
        let path = format!("/api/v1/cluster/pipeline-groups/{}", self.group);
        let response =
            cluster.calls.coordinator(cluster.coordinator_for(1)).delete(&path).expect("the coordinator answers");
        assert_eq!(response.status, 200, "{response}");
        format!("{} windows and {} sequences are correct; {again} windows were repeated", wanted.len(), begun.len())
    }
}

pub(super) fn workers_killed(run: &mut Run) -> String {
    let mut stateful = Stateful::deploy(&run.cluster, 1);
    let cluster = &mut run.cluster;
    thread::scope(|scope| {
        let workers = stateful.workers(cluster);
        let load = scope.spawn(|| stateful.publish(READINGS + 1));
        for worker in workers {
            thread::sleep(Duration::from_millis(1700));
            cluster.record_fault(run.phase, &format!("{worker} killed"));
            cluster.docker.kill(&worker);
            let elsewhere = |name: &&str| {
                let place = cluster.calls.placement(cluster.coordinator_for(1), name);
                place.is_some_and(|(on, status)| on != worker && status == "running")
            };
            wait_until("both pipelines run on other workers", TIMEOUT, || {
                ["windows", "pairs"].iter().all(elsewhere).then_some(())
            });
            cluster.wait_for_problem(&format!("worker {worker} is unhealthy"));
            cluster.docker.start(&worker);
            cluster.wait_healthy();
        }
        load.join().expect("all is published");
    });
    stateful.verify(&run.cluster)
}

pub(super) fn everything_killed(run: &mut Run) -> String {
    let mut stateful = Stateful::deploy(&run.cluster, 1);
    // In the middle of a window and of sequences.
    stateful.publish(READINGS / 2 + PAIR_DELAY);
    thread::sleep(BROKER_PERSIST_DELAY);
    let all = services(&run.cluster);
    run.cluster.record_fault(run.phase, "everything killed");
    for service in &all {
        run.cluster.docker.kill(service);
    }
    for service in &all {
        run.cluster.docker.start(service);
    }
    run.cluster.wait_healthy();
    stateful.workers(&run.cluster);
    stateful.publish(READINGS + 1);
    stateful.verify(&run.cluster)
}

/// Waits until the window pipeline runs on `count` workers that satisfy `is_right`. Returns them, primary first.
fn spread_over(cluster: &DockerCluster, count: usize, is_right: impl Fn(&[String]) -> bool) -> Vec<String> {
    let workers = || {
        let group = cluster
            .calls
            .coordinator(cluster.coordinator_for(1))
            .get("/api/v1/cluster/pipeline-groups/stateful")
            .ok()?
            .json();
        let placement = Some(&group["placements"][0]).filter(|placement| placement["status"] == "running")?;
        let names = placement["spread"]["workers"].as_array()?.iter().filter_map(|of| of["worker_id"].as_str());
        Some(names.map(String::from).collect::<Vec<_>>()).filter(|names| names.len() == count && is_right(names))
    };
    wait_until(&format!("the windows run on {count} workers"), TIMEOUT, workers).0
}

pub(super) fn several_workers(run: &mut Run) -> String {
    let mut stateful = Stateful::deploy(&run.cluster, 4);
    let cluster = &mut run.cluster;
    let phase = run.phase;
    let mut under_load = |until: u64, fault: &mut dyn FnMut()| {
        thread::scope(|scope| {
            scope.spawn(|| stateful.publish(until));
            thread::sleep(Duration::from_millis(1200));
            fault();
        });
    };
    let workers = spread_over(cluster, 4, |_| true);
    under_load(READINGS / 3, &mut || {
        cluster.record_fault(phase, &format!("{} killed", workers[1]));
        cluster.docker.kill(&workers[1]);
        spread_over(cluster, 3, |now| !now.contains(&workers[1]));
    });
    let one = &workers[2];
    let other = &workers[3];
    under_load(READINGS * 2 / 3, &mut || {
        cluster.record_fault(phase, &format!("{one} cut off from {other}"));
        cluster.docker.set_route(one, other, false);
        spread_over(cluster, 2, |now| !(now.contains(one) && now.contains(other)));
        cluster.wait_for_problem("lacks workers");
    });
    under_load(READINGS + 1, &mut || {
        cluster.docker.set_route(one, other, true);
        cluster.docker.start(&workers[1]);
        spread_over(cluster, 4, |_| true);
    });
    cluster.wait_healthy();
    stateful.verify(cluster)
}
