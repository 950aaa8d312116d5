//! A pipeline with several keys and four input units under load, whose results are compared with those of one thread.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::rarog;
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::{Observer, Process, Publisher, Seen};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub const UNITS: u64 = 4;
/// Interval between readings in event time, and roughly in wall-clock time.
const STEP_MS: u64 = 4;

const STREAMS: &str = r#"
stream Keys = Reading.watermark(idle: 10h).partition_by(k).window(200ms).aggregate(n: count(), total: sum(v))
    .emit(of: "key", id: k, n, total).to(mqtt_1, topic: "out/once", delivery: "exactly_once")
stream Groups = Reading.watermark(idle: 10h).partition_by(g).window(1s).aggregate(n: count(), total: sum(v))
    .emit(of: "group", id: g, n, total).to(mqtt_1, topic: "out/more")
stream All = Reading.watermark(idle: 10h).window(500ms).aggregate(n: count(), total: sum(v))
    .emit(of: "all", id: 0, n, total).to(mqtt_1, topic: "out/more")
stream Pairs = Reading where v % 10 == 0 as a -> Reading as b .within(1s).partition_by(k).watermark(out_of_order: 1ms)
    .emit(of: "pair", id: a.k, n: a.v, total: b.v).to(mqtt_1, topic: "out/more")
stream Rows = Reading.where(v % 25 == 0).emit(of: "row", id: k, n: 1, total: v).to(mqtt_1, topic: "out/more")
"#;

/// Readings of a key are spread over all units. Negative values end the windows of the others.
fn reading(v: i64, step: u64) -> String {
    json!({"event_type": "Reading", "k": step % 23, "g": step % 5, "v": v, "ts": 1_700_000_000_000 + step * STEP_MS})
        .to_string()
}

fn program() -> String {
    let from = |unit| format!("stream In{unit} = Reading.from(mqtt_1, topic: \"in/{unit}\").watermark(idle: 10h)\n");
    format!(
        "event Reading {{ k: int, g: int, v: int, ts: timestamp }}\n{}{STREAMS}",
        (0..UNITS).map(from).collect::<String>()
    )
}

fn result(output: &Value) -> String {
    let fields = output.get("data").unwrap_or(output);
    json!(["of", "id", "n", "total"].map(|name| &fields[name])).to_string()
}

pub struct ParallelFixture {
    pub cluster: Cluster,
    pub observer: Observer,
    stop: Arc<AtomicBool>,
    /// Returns the number of readings.
    load: Option<JoinHandle<u64>>,
}

impl ParallelFixture {
    pub fn start(layout: &Layout, workers: usize, threads: usize) -> ParallelFixture {
        let cluster = Cluster::start(layout);
        cluster.wait_until_writable();
        cluster.wait_for_workers(0, layout.homes.len() as u64, TIMEOUT);
        assert_eq!(cluster.register_connector(0, 1).status, 201);
        let uri = cluster.broker.uri();
        let stop = Arc::new(AtomicBool::new(false));
        let observer = Observer::subscribe(&uri, "judge", "out/#", 1);
        let pipeline = json!({"name": "p", "source": program(), "workers": workers, "threads": threads});
        let response = cluster.post_with_retry(
            0,
            "/api/v1/cluster/pipeline-groups",
            &json!({"name": "p", "pipelines": [pipeline]}),
        );
        assert_eq!(response.status, 201, "{response}");
        cluster.wait_placed(0, "p", "", TIMEOUT);
        let is_stopped = stop.clone();
        let load = thread::spawn(move || {
            let mut publisher = Publisher::connect(&uri, "load");
            let mut publish = |v, step| publisher.publish(&format!("in/{}", step % UNITS), 1, reading(v, step));
            let steps = (0..).take_while(|_| !is_stopped.load(Ordering::Acquire));
            let count = steps
                .map(|step| (publish(step as i64, step), thread::sleep(Duration::from_millis(STEP_MS))))
                .count() as u64;
            for unit in 0..UNITS {
                publish(-1, count + 10_000 + unit);
            }
            assert_eq!(publisher.finish(), 0, "no reading is published twice");
            count
        });
        ParallelFixture { cluster, observer, stop, load: Some(load) }
    }

    pub fn rarog(&self, command: &str) -> String {
        rarog(&self.cluster, &command.split(' ').collect::<Vec<_>>())
    }

    pub fn group(&self) -> Value {
        let coordinator = self.cluster.coordinators.iter().position(|of| of.is_up()).expect("one is up");
        self.cluster
            .coordinator(coordinator)
            .get("/api/v1/cluster/pipeline-groups/p")
            .map_or(Value::Null, |response| response.json())
    }

    /// Waits until the pipeline runs on `count` workers, excluding `without`, and has made progress. Returns the
    /// workers, primary first.
    #[track_caller]
    pub fn wait_for_workers(&self, count: usize, without: &str) -> Vec<String> {
        let workers = || {
            let placement = &self.group()["placements"][0];
            let spread = placement["spread"]["workers"].as_array().cloned().unwrap_or_else(|| vec![placement.clone()]);
            let workers: Vec<String> =
                spread.iter().filter_map(|of| Some(of["worker_id"].as_str()?.to_owned())).collect();
            (placement["status"] == "running" && workers.len() == count && !workers.iter().any(|of| of == without))
                .then_some(workers)
        };
        let describe =
            || format!("{count} workers without {without}: {}\n{}", self.group()["placements"], self.cluster.logs());
        let workers = wait_until_with(TIMEOUT, workers, describe).0;
        self.wait_for_progress();
        workers
    }

    /// Waits for exactly-once outputs, which need a checkpoint of all workers.
    #[track_caller]
    pub fn wait_for_progress(&self) {
        let once = |seen: &[Seen]| seen.iter().filter(|of| &*of.topic == "out/once").count();
        let before = once(&self.observer.seen());
        assert!(
            self.observer.wait_until(TIMEOUT, |seen| once(seen) > before + 50),
            "no progress\n{}",
            self.cluster.logs()
        );
    }

    /// Asserts that the results match a single-threaded run and that duplicates keep their id. Returns the number of
    /// duplicates.
    pub fn verify(&mut self) -> usize {
        self.stop.store(true, Ordering::Release);
        let count = self.load.take().expect("called only once").join().expect("the load is published");
        let expected = self.single_threaded_results(count);
        let results = |seen: &[Seen]| seen.iter().map(|of| result(&of.json())).collect::<BTreeSet<_>>();
        self.observer.wait_until(TIMEOUT, |seen| seen.len() >= expected.len() && results(seen).is_superset(&expected));
        let seen = self.observer.seen();
        let wrong: Vec<_> = expected
            .symmetric_difference(&results(&seen))
            .take(12)
            .map(|of| (of.clone(), expected.contains(of)))
            .collect();
        assert!(wrong.is_empty(), "results, and whether they are missing: {wrong:?}\n{}", self.cluster.logs());
        let mut ids = BTreeMap::new();
        for output in &seen {
            let before = ids.insert(result(&output.json()), &output.id);
            assert!(
                before.is_none_or(|id| *id == output.id && &*output.topic != "out/once"),
                "{} is repeated",
                output.json()
            );
        }
        assert_eq!(ids.values().collect::<BTreeSet<_>>().len(), ids.len(), "results share an id");
        seen.len() - ids.len()
    }

    fn single_threaded_results(&self, count: u64) -> BTreeSet<String> {
        let file = |name: &str, text: String| {
            let path = self.cluster.directory().join(name);
            std::fs::write(&path, text).expect("it is writable");
            path.display().to_string()
        };
        let program = file("p.vpl", format!("connector mqtt_1 = mqtt(host: \"127.0.0.1\")\n{}", program()));
        let input = file("input.jsonl", (0..count).map(|step| reading(step as i64, step) + "\n").collect());
        let mut run = Process::rarog(self.cluster.directory(), "reference", &["run", &program, "--input", &input]);
        assert!(run.wait(TIMEOUT).success(), "{}", run.stderr());
        let results: BTreeSet<String> =
            run.stdout().lines().map(|line| result(&line.parse().expect("it is JSON"))).collect();
        assert!(results.len() as u64 > count / 2, "{results:?}");
        results
    }
}

impl Drop for ParallelFixture {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
    }
}
