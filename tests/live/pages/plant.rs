//! Fixtures: a cluster with API keys, and a program with secrets and with HTML in its text and events.

use crate::live::pages::TIMEOUT;
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Publisher, Scratch};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// A substring of every secret. It must not appear on any page.
pub const SECRET: &str = "hush";

/// Runs a script unless it is escaped.
pub const MARKUP: &str = "<img src=x onerror=document.title=1>";

/// The keys of the roles.
pub const VIEWER: &str = "viewer-hush";
pub const OPERATOR: &str = "operator-hush";
const ADMIN: &str = "admin-hush";

/// Starts a coordinator and workers that require API keys.
pub fn cluster(workers: usize, secure: bool) -> Cluster {
    let directory = Scratch::new("plant");
    let file = directory.join("keys.json");
    let keys = [(VIEWER, "viewer"), (OPERATOR, "operator"), (ADMIN, "admin")]
        .map(|(key, role)| json!({"key": key, "role": role}));
    std::fs::write(&file, json!({"keys": keys}).to_string()).expect("the temporary directory is writable");
    let coordinator_options = vec!["--api-keys".into(), file.display().to_string()];
    let worker_options = vec!["--api-key".into(), ADMIN.into()];
    let layout = Layout { secure, coordinator_options, worker_options, ..Layout::raft(1, &vec![0; workers]) };
    let cluster = Cluster::start_in(directory, &layout.long_ping_deadline());
    cluster.wait_for_workers(0, workers as u64, TIMEOUT);
    cluster
}

/// Hot readings, a sum for each sensor, and a table. `seq` has this type.
pub fn program(broker: &Broker, seq: &str) -> String {
    format!(
        r#"# Finds hot ovens {MARKUP}
#
# connector old = mqtt(host: "old", password: "{SECRET}")
connector plant = mqtt(host: "127.0.0.1", port: {}, username: "line", password: "{SECRET}")
event Reading:
    sensor: str
    celsius: float
    seq: {seq}
stream Input = Reading
    .from(plant, topic: "ovens/in")
stream Hot = Input
    .where(celsius > 50.0 and sensor != "{MARKUP}!")
    .emit(sensor, celsius, seq)
    .to(plant, topic: "ovens/hot")
stream Counts = Input
    .partition_by(sensor)
    .window(1s)
    .aggregate(readings: count())
    .emit(sensor, readings)
stream Never = Input
    .where(celsius > 9000.0)
    .alert(webhook: "http://127.0.0.1:{}/{SECRET}", message: "fire")
table Latest = Input
    .key(sensor)
"#,
        broker.port(),
        broker.port()
    )
}

/// Deploys or replaces the pipeline `kitchen/ovens`.
pub fn deploy(cluster: &Cluster, source: &str) {
    let group = json!({"name": "kitchen", "pipelines": [{"name": "ovens", "source": source}]});
    let rest = Rest { key: Some(ADMIN.into()), ..cluster.coordinator(0) };
    let response = rest.post("/api/v1/cluster/pipeline-groups?replace=true", &group).expect("it answers");
    assert!(matches!(response.status, 200 | 201), "{response}");
}

/// Publishes a reading that is invalid if `seq` is declared as an int.
pub fn publish_unusable(broker: &Broker) {
    let mut publisher = Publisher::connect(&broker.uri(), "odd");
    publisher.publish("ovens/in", 1, json!({"sensor": MARKUP, "celsius": 77.0, "seq": 0.5}).to_string());
    publisher.finish();
}

/// Runs `meanwhile` while publishing about 40 readings per second, from the sensors `cold`, `hot` and one whose name is
/// markup.
pub fn with_readings(broker: &Broker, meanwhile: impl FnOnce()) {
    struct StopOnDrop<'f>(&'f AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Release);
        }
    }
    let done = AtomicBool::new(false);
    let uri = broker.uri();
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut publisher = Publisher::connect(&uri, "sensors");
            let sensors = [("cold", 20.0), ("hot", 80.0), ("cold", 21.0), (MARKUP, 60.0)].into_iter().cycle();
            for (seq, (sensor, celsius)) in sensors.enumerate().take_while(|_| !done.load(Ordering::Acquire)) {
                publisher.publish("ovens/in", 1, json!({"sensor": sensor, "celsius": celsius, "seq": seq}).to_string());
                thread::sleep(Duration::from_millis(25));
            }
        });
        let _ends = StopOnDrop(&done);
        meanwhile();
    });
}
