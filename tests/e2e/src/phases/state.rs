//! Stateful pipelines under faults: windows, and sequences whose two events are half a second apart. Each phase deploys
//! and removes its own pipelines. The output must equal that of a fault-free run.

use super::Run;
use super::extra::services;
use crate::stage::{PATIENCE, Stage};
use rarog_mqtt_tests::cluster::wait_until;
use rarog_mqtt_tests::{Observer, Publisher, Seen, sums};
use serde_json::json;
use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

/// Readings per second.
const RATE: f64 = 1000.0;
/// Readings per phase; a whole number of windows.
const READINGS: u64 = 8000;
/// Every `PAIR_INTERVAL`th reading starts a sequence, which ends `PAIR_DELAY` readings later.
const BEGINS: u64 = 10;
const LATER: u64 = 500;
/// The broker persists confirmed messages within this time.
const SAVED: Duration = Duration::from_secs(3);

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
    fn deploy(stage: &Stage, workers: usize) -> Stateful {
        let windows = Observer::subscribe(BROKER, "e2e-windows", "state/windows", 1);
        let pairs = Observer::subscribe(BROKER, "e2e-pairs", "state/pairs", 1);
        let sums = sums::program("mqtt_1", "state/readings", "state/windows");
        let pipelines = [("windows", &*sums), ("pairs", PAIRS)]
            .map(|(name, source)| json!({"name": name, "source": source, "workers": workers}));
        let decider = stage.decider(1);
        let group = json!({"name": "stateful", "pipelines": pipelines});
        let answer = stage.calls.coordinator(decider).post("/api/v1/cluster/pipeline-groups", &group);
        let answer = answer.expect("the coordinator answers");
        assert_eq!(answer.status, 201, "{answer}");
        let group = answer.json()["id"].as_str().expect("a group has an id").to_owned();
        let stateful = Stateful { group, windows, pairs, next: 0 };
        stateful.places(stage);
        stateful
    }

    /// Returns the workers that run the pipelines.
    fn places(&self, stage: &Stage) -> BTreeSet<String> {
        let place = |name| stage.calls.wait_placed(stage.decider(1), name, "", PATIENCE).0;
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
            if number.is_multiple_of(BEGINS) {
                publisher.publish("state/halves", 1, half("First", number));
                if let Some(n) = number.checked_sub(LATER) {
                    publisher.publish("state/halves", 1, half("Second", n));
                }
            }
        }
        publisher.finish();
    }

    /// Asserts that all windows and pairs arrived and are correct, then deletes the group.
    fn judge(self, stage: &Stage) -> String {
        let wanted = sums::expected(READINGS);
        self.windows.wait_until(PATIENCE, |seen| sums::windows(seen).0.len() >= wanted.len());
        let (got, again) = sums::windows(&self.windows.seen());
        assert_eq!(got, wanted);
        let begun: BTreeSet<u64> = (0..=READINGS - LATER).step_by(BEGINS as usize).collect();
        let pairs = |seen: &[Seen]| seen.iter().filter_map(|seen| seen.json()["n"].as_u64()).collect::<BTreeSet<u64>>();
        self.pairs.wait_until(PATIENCE, |seen| seen.len() >= begun.len() && pairs(seen).len() >= begun.len());
        assert_eq!(pairs(&self.pairs.seen()), begun);
        let path = format!("/api/v1/cluster/pipeline-groups/{}", self.group);
        let answer = stage.calls.coordinator(stage.decider(1)).delete(&path).expect("the coordinator answers");
        assert_eq!(answer.status, 200, "{answer}");
        format!("{} windows and {} sequences are correct; {again} windows were repeated", wanted.len(), begun.len())
    }
}

pub(super) fn workers_killed(run: &mut Run) -> String {
    let mut stateful = Stateful::deploy(&run.stage, 1);
    let stage = &mut run.stage;
    thread::scope(|scope| {
        let workers = stateful.places(stage);
        let load = scope.spawn(|| stateful.publish(READINGS + 1));
        for worker in workers {
            thread::sleep(Duration::from_millis(1700));
            stage.note(run.phase, &format!("{worker} killed"));
            stage.docker.kill(&worker);
            let elsewhere = |name: &&str| {
                let place = stage.calls.place(stage.decider(1), name);
                place.is_some_and(|(on, status)| on != worker && status == "running")
            };
            wait_until("both pipelines run on other workers", PATIENCE, || {
                ["windows", "pairs"].iter().all(elsewhere).then_some(())
            });
            stage.docker.start(&worker);
            stage.wait_whole();
        }
        load.join().expect("all is published");
    });
    stateful.judge(&run.stage)
}

pub(super) fn everything_killed(run: &mut Run) -> String {
    let mut stateful = Stateful::deploy(&run.stage, 1);
    // In the middle of a window and of sequences.
    stateful.publish(READINGS / 2 + LATER);
    thread::sleep(SAVED);
    let all = services(&run.stage);
    run.stage.note(run.phase, "everything killed");
    for service in &all {
        run.stage.docker.kill(service);
    }
    for service in &all {
        run.stage.docker.start(service);
    }
    run.stage.wait_whole();
    stateful.places(&run.stage);
    stateful.publish(READINGS + 1);
    stateful.judge(&run.stage)
}

/// Waits until the window pipeline runs on `count` workers that satisfy `is_right`. Returns them, primary first.
fn spread_over(stage: &Stage, count: usize, is_right: impl Fn(&[String]) -> bool) -> Vec<String> {
    let workers = || {
        let group =
            stage.calls.coordinator(stage.decider(1)).get("/api/v1/cluster/pipeline-groups/stateful").ok()?.json();
        let placement = Some(&group["placements"][0]).filter(|placement| placement["status"] == "running")?;
        let names = placement["spread"]["workers"].as_array()?.iter().filter_map(|of| of["worker_id"].as_str());
        Some(names.map(String::from).collect::<Vec<_>>()).filter(|names| names.len() == count && is_right(names))
    };
    wait_until(&format!("the windows run on {count} workers"), PATIENCE, workers).0
}

pub(super) fn several_workers(run: &mut Run) -> String {
    let mut stateful = Stateful::deploy(&run.stage, 4);
    let stage = &mut run.stage;
    let phase = run.phase;
    let mut under_load = |until: u64, fault: &mut dyn FnMut()| {
        thread::scope(|scope| {
            scope.spawn(|| stateful.publish(until));
            thread::sleep(Duration::from_millis(1200));
            fault();
        });
    };
    let workers = spread_over(stage, 4, |_| true);
    under_load(READINGS / 3, &mut || {
        stage.note(phase, &format!("{} killed", workers[1]));
        stage.docker.kill(&workers[1]);
        spread_over(stage, 3, |now| !now.contains(&workers[1]));
    });
    let one = &workers[2];
    let other = &workers[3];
    under_load(READINGS * 2 / 3, &mut || {
        stage.note(phase, &format!("{one} cut off from {other}"));
        stage.docker.set_route(one, other, false);
        spread_over(stage, 2, |now| !(now.contains(one) && now.contains(other)));
    });
    under_load(READINGS + 1, &mut || {
        stage.docker.set_route(one, other, true);
        stage.docker.start(&workers[1]);
        spread_over(stage, 4, |_| true);
    });
    stage.wait_whole();
    stateful.judge(stage)
}
