//! Routine operations under traffic, for long enough to show leaks.

use super::commands::try_rarog;
use rarog_testkit::cluster::{Cluster, Layout, ServerProcess, wait_until_with};
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::postgres::Postgres;
use rarog_testkit::random::{first_seed, setting};
use rarog_testkit::{Publisher, Random, Scratch};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_mins(2);
const KEYS: u64 = 20;
const WINDOW: u64 = 5;
/// The events per second on each input. An MQTT source remembers 65,535 packet ids, which must fill in the first half.
const BATCH: u64 = 300;
/// The Raft log grows until it is compacted after 5,000 entries, which takes longer than the test.
const MAX_RAFT_LOG_BYTES: u64 = 2 << 20;
/// An operation begins at most this long after a batch.
const MAX_FLIGHT_MS: u64 = 20;
/// Longer than any outage.
const RETENTION: Duration = Duration::from_secs(150);

/// MQTT to JetStream, and JetStream to PostgreSQL. A third pipeline copies the results of the first to PostgreSQL.
fn group(broker: u16, nats: &str, database: &str) -> Value {
    let connectors = format!(
        "connector m = mqtt(host: \"127.0.0.1\", port: {broker})\nconnector n = nats(servers: \"nats://{nats}\", jetstream: true, start: \"earliest\")\n\
         connector db = postgres(url: \"{database}\")\n"
    );
    let sums = format!(
        ".partition_by(k).window({WINDOW}).aggregate(k: k, first: first(n), total: sum(n)).emit(k, first, total)"
    );
    let pipeline = |name: &str, stream: String| json!({"name": name, "source": format!("{connectors}stream {} = {stream}", name.to_uppercase())});
    let pipelines = [
        pipeline("a", format!(r#"E.from(m, topic: "in"){sums}.to(n, topic: "s.sums", delivery: "exactly_once")"#)),
        pipeline("b", format!(r#"E.from(n, topic: "s.in"){sums}.to(db, table: "b", delivery: "exactly_once")"#)),
        pipeline(
            "copy",
            r#"A.from(n, topic: "s.sums").emit(k, first, total).to(db, table: "a", delivery: "exactly_once")"#.into(),
        ),
    ];
    json!({"name": "g", "pipelines": pipelines})
}

/// The resident KiB, descriptors and KiB on disk, without Raft logs, of all servers.
type Usage = [u64; 3];

fn disk_bytes(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else { return path.metadata().map_or(0, |file| file.len()) };
    entries.flatten().map(|entry| disk_bytes(&entry.path())).sum()
}

fn usage(member: &ServerProcess) -> Usage {
    let status = std::fs::read_to_string(format!("/proc/{}/status", member.pid())).unwrap();
    let raft_log = disk_bytes(&member.data.join("raft.log"));
    assert!(raft_log < MAX_RAFT_LOG_BYTES, "{}: the Raft log has {raft_log} bytes", member.name);
    let resident = status.split("RssAnon:").nth(1).unwrap().split_whitespace().next().unwrap().parse().unwrap();
    [
        resident,
        std::fs::read_dir(format!("/proc/{}/fd", member.pid())).unwrap().count() as u64,
        disk_bytes(&member.data).saturating_sub(raft_log) >> 10,
    ]
}

struct Soak {
    cluster: Cluster,
    nats: LogServer,
    database: Postgres,
    key_file: PathBuf,
    sent: u64,
    began: Instant,
    random: Random,
}

impl Soak {
    fn member(&mut self, index: usize) -> &mut ServerProcess {
        self.cluster.coordinators.iter_mut().chain(&mut self.cluster.workers).nth(index).unwrap()
    }

    fn try_rarog(&self, words: &[&str]) -> (i32, String, String) {
        try_rarog(&self.cluster, &[words, &["--api-key-file", &self.key_file.to_string_lossy()]].concat())
    }

    fn rarog(&self, words: &[&str]) {
        let result = self.try_rarog(words);
        assert_eq!(result.0, 0, "{words:?}: {result:?}");
    }

    fn wait_for_status(&self, code: i32, text: &str) {
        let matches = || Some(self.try_rarog(&["status"])).filter(|status| status.0 == code && status.1.contains(text));
        wait_until_with(TIMEOUT, matches, || {
            format!("{text}: {:?}\n{}", self.try_rarog(&["status"]), self.cluster.logs())
        });
    }

    fn publish(&mut self) {
        let events = (self.sent..self.sent + BATCH).map(|n| json!({"k": n % KEYS, "n": n}));
        let mut publisher = Publisher::connect(&self.cluster.broker.uri(), "load");
        for event in events.clone() {
            publisher.publish("in", 1, event.to_string());
        }
        self.nats.call(
            "publish",
            json!([events.map(|value| json!({"subject": "s.in", "value": value})).collect::<Vec<_>>(), true]),
        );
        publisher.finish();
        self.sent += BATCH;
    }

    /// Publishes for a while. The next operation begins while the last batch is in flight.
    fn traffic(&mut self, seconds: u64) {
        for _ in 0..seconds {
            std::thread::sleep(Duration::from_secs(1));
            self.publish();
        }
        std::thread::sleep(Duration::from_millis(self.random.below_u64(MAX_FLIGHT_MS)));
    }

    fn assert_exact(&self) {
        let windows = self.sent / WINDOW;
        let total = format!("{WINDOW} * first + {}", KEYS * WINDOW * (WINDOW - 1) / 2);
        for table in ["a", "b"] {
            let query = format!(
                "SELECT count(*), count(DISTINCT first), count(*) FILTER (WHERE total <> {total} OR first % {} <> k) FROM {table}",
                KEYS * WINDOW
            );
            let is_exact = || (self.database.sql(&query) == format!("{windows}|{windows}|0")).then_some(());
            wait_until_with(TIMEOUT, is_exact, || {
                format!("{table}: {} of {windows}\n{}", self.database.sql(&query), self.cluster.logs())
            });
        }
    }

    /// Rotates the key, takes a backup, restarts both brokers, and rescales up and down.
    fn round(&mut self, number: usize) -> Usage {
        std::fs::write(&self.key_file, format!("key-{number}\n")).unwrap();
        self.traffic(10);
        self.wait_for_status(0, "all is well");
        self.rarog(&["backup", "-o", &self.cluster.directory().join(format!("backup-{number}")).to_string_lossy()]);
        self.traffic(10);
        self.cluster.broker.stop();
        self.wait_for_status(1, "m (in)");
        self.cluster.broker.launch();
        self.traffic(10);
        self.nats.stop();
        self.wait_for_status(1, "n (");
        self.nats.restart();
        for workers in self.random.pick(&[["3", "2", "1"], ["2", "3", "1"]]) {
            self.traffic(10);
            self.wait_for_status(0, "all is well");
            for pipeline in ["g/a", "g/b"] {
                self.publish();
                self.rarog(&["rescale", pipeline, "--workers", workers, "--wait"]);
            }
        }
        self.traffic(30);
        self.assert_exact();
        self.wait_for_status(0, "all is well");
        let all = self.cluster.coordinators.iter().chain(&self.cluster.workers).map(usage);
        let sum = all.fold([0; 3], |sum, one| [0, 1, 2].map(|index| sum[index] + one[index]));
        println!(
            "{} s, {} events per input: KiB, descriptors, KiB on disk: {sum:?}",
            self.began.elapsed().as_secs(),
            self.sent
        );
        sum
    }
}

#[needs(Mosquitto, Nats, Postgres)]
#[test]
#[ignore = "needs the previous release: ./test --long soak"]
fn routine_operations_keep_results_exact_and_usage_flat() {
    let release = PathBuf::from(std::env::var_os("RAROG_RELEASE").expect("RAROG_RELEASE names the binary"));
    let minutes = setting("RAROG_SOAK_MINUTES").unwrap_or(25);
    let directory = Scratch::new("soak");
    let key_file = directory.join("key");
    std::fs::write(&key_file, "first\n").unwrap();
    let layout = Layout { know_all: true, ..Layout::raft(3, &[0, 1, 2]) };
    let cluster = Cluster::start_in(directory, &layout);
    let mut soak = Soak {
        cluster,
        nats: LogServer::nats(""),
        database: Postgres::start(),
        key_file,
        sent: 0,
        began: Instant::now(),
        random: Random(first_seed().unwrap_or(1)),
    };
    for index in 0..6 {
        soak.member(index).kill();
    }
    for index in 0..6 {
        let member = soak.member(index);
        member.wipe();
        member.program = Some(release.clone());
        member.arguments.extend(["--api-key", "first"].map(String::from));
        member.launch();
    }
    let retention = RETENTION.as_nanos() as u64;
    let stream = json!({"name": "s", "subjects": ["s.*"], "max_age": retention, "duplicate_window": retention});
    soak.nats.call("api", json!(["STREAM.CREATE.s", stream]));
    soak.database.sql("CREATE TABLE a (k int, first bigint, total bigint); CREATE TABLE b (LIKE a)");
    soak.wait_for_status(0, "3 workers");
    let rest = rarog_testkit::rest::Rest { key: Some("first".into()), ..soak.cluster.coordinator(0) };
    let response = rest.post(
        "/api/v1/cluster/pipeline-groups",
        &group(soak.cluster.broker.port(), &soak.nats.address, &soak.database.url()),
    );
    assert_eq!(response.as_ref().unwrap().status, 201, "{response:?}");
    soak.rarog(&["status", "--wait"]);
    for index in 0..6 {
        soak.traffic(10);
        let key_file = soak.key_file.display().to_string();
        let member = soak.member(index);
        member.stop();
        member.program = None;
        member.arguments.truncate(member.arguments.len() - 2);
        member.arguments.extend(["--api-key-file".into(), key_file, "--api-key-grace".into(), "30s".into()]);
        member.launch();
        soak.rarog(&["status", "--wait", "--workers", "3"]);
    }
    let mut rounds = Vec::new();
    while rounds.len() < 2 || soak.began.elapsed() < Duration::from_secs(60 * minutes) {
        rounds.push(soak.round(rounds.len()));
    }
    // Logs and histories are bounded, and fill in the first half.
    let (first, second) = rounds.split_at(rounds.len() / 2);
    for (index, what) in ["memory", "descriptors", "disk use"].into_iter().enumerate() {
        let [before, after] = [first, second].map(|half| half.iter().map(|usage| usage[index]).max().unwrap());
        assert!(after * 100 <= before * 125, "{what} grows: {rounds:?}");
    }
}
