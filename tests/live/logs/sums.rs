//! A windowed pipeline through kills, restarts of the server, failover and rescaling.

use super::super::cluster::commands::rarog;
use super::super::directory::{Directory, TIMEOUT, stop};
use super::{T0, wait_for};
use crate::live::cluster::commands::{repair_outages, wait_until_unhealthy};
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::log_servers::LogServer;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;

/// Each second has 100 readings of each of 5 keys. Partitions are never idle, so no pause makes a record late.
const STREAMS: &str = r#"event R:
    at: timestamp
    k: int
    v: int
stream Rows = R.from(c, topic: "PREFIXin").select(k, v).to(c, topic: "PREFIXrows", delivery: "exactly_once")
stream Sums = R.watermark(out_of_order: 0s, idle: 1h).partition_by(k).window(1s)
    .aggregate(k: k, n: count(), total: sum(v)).to(c, topic: "PREFIXsums", delivery: "exactly_once")
"#;

pub struct Sums {
    pub server: LogServer,
    pub connector: String,
    /// Whether a restart drops producer state, as in noida-db. An earlier producer's transaction then stays open
    /// forever.
    pub forgets_producers: bool,
    pub publish: fn(&LogServer, Vec<Value>),
    pub consume: fn(&LogServer, &str) -> Vec<Value>,
}

impl Sums {
    fn program(&self) -> String {
        format!("connector c = {}\n{}", self.connector, STREAMS.replace("PREFIX", &self.server.prefix))
    }

    fn publish(&self, numbers: Range<u64>) {
        (self.publish)(&self.server, numbers.map(|v| json!({"at": T0 + 2 * v, "k": v % 5, "v": v})).collect());
    }

    fn values(&self, topic: &str, name: &str) -> Vec<u64> {
        (self.consume)(&self.server, topic).iter().map(|of| of["value"][name].as_u64().expect("a number")).collect()
    }

    fn wait_for_row(&self, number: u64, log: impl Fn() -> String) {
        let has_arrived = || self.values("rows", "v").contains(&number).then_some(());
        wait_until_with(TIMEOUT, has_arrived, || format!("row {number} is missing:\n{}", log()));
    }

    /// Asserts that the first `count` readings, and their windows, are there exactly once.
    fn assert_complete(&self, count: u64) {
        self.publish(count..count + 5);
        wait_for(count + 5, || BTreeSet::from_iter(self.values("rows", "v")).len() as u64);
        wait_for(true, || self.values("sums", "n").iter().sum::<u64>() >= count);
        assert_eq!(self.values("rows", "v").len() as u64, count + 5);
        assert_eq!(self.values("sums", "n"), vec![100; count as usize / 100]);
        assert_eq!(self.values("sums", "total").iter().sum::<u64>(), count * (count - 1) / 2);
    }

    pub fn survive_kills_and_restarts(mut self) {
        let directory = Directory::new();
        let program = self.program();
        let options =
            format!("--name {}sums --checkpoint-dir DIR/state --checkpoint-interval 50ms", self.server.prefix);
        let mut process = directory.connect(&program, &options);
        for round in 0..24 {
            self.publish(round * 500..(round + 1) * 500);
            // The brokers of `KAFKA_BROKERS` cannot be restarted.
            if round % 8 == 2 && self.server.pid().is_some() {
                if self.forgets_producers {
                    wait_for((round + 1) * 500, || self.values("rows", "v").len() as u64);
                    wait_for(round * 500, || self.values("sums", "n").iter().sum());
                }
                self.server.stop();
                if self.forgets_producers {
                    // The sink then starts a new producer.
                    process.wait_for_stderr("(out): not connected", TIMEOUT);
                }
                self.server.restart();
                // This process has to reconnect.
                continue;
            }
            // Every other kill follows a commit that the latest checkpoint may not include.
            if round % 2 == 1 {
                self.wait_for_row(round * 500, || process.stderr());
            }
            process.kill();
            if round % 4 == 0 {
                // Crash between a checkpoint and the delivery of its outputs.
                assert_eq!(
                    directory.start(&program, &format!("{options} --checkpoint-cut")).wait(TIMEOUT).code(),
                    Some(86)
                );
            }
            process = directory.connect(&program, &options);
        }
        self.assert_complete(12_000);
        stop(process);
        directory.assert_dead(&[]);
    }

    pub fn survive_a_failover_and_rescaling(self) {
        let mut cluster = Cluster::start(&Layout::independent(1, &[0, 0]));
        cluster.wait_for_workers(0, 2, TIMEOUT);
        let file = cluster.directory().join("sums.vpl");
        std::fs::write(&file, self.program()).expect("it is writable");
        rarog(&cluster, &["deploy", &file.to_string_lossy(), "--wait"]);
        self.publish(0..700);
        self.wait_for_row(699, || cluster.logs());
        // A worker that hangs, unlike one that dies, keeps its connections and resumes later.
        let index = cluster.worker(&cluster.wait_placed(0, "sums", "", TIMEOUT).0);
        self.publish(700..1200);
        cluster.workers[index].pause();
        self.publish(1200..1700);
        self.wait_for_row(1699, || cluster.logs());
        wait_until_unhealthy(&cluster, index);
        cluster.workers[index].resume();
        cluster.wait_for_workers(0, 2, TIMEOUT);
        for (replicas, first) in [("3", 1700), ("2", 4600)] {
            self.publish(first..first + 2200);
            rarog(&cluster, &["rescale", "sums", "--replicas", replicas, "--partition-key", "k", "--wait"]);
            self.publish(first + 2200..first + 2900);
        }
        for (workers, first) in [("2", 7500), ("1", 9000), ("2", 10_500)] {
            self.publish(first..first + 800);
            rarog(&cluster, &["rescale", "sums", "--replicas", "1", "--workers", workers, "--wait"]);
            self.publish(first + 800..first + 1500);
        }
        self.wait_for_row(11_999, || cluster.logs());
        let secondary = 1 - cluster.worker(&cluster.wait_placed(0, "sums#0", "", TIMEOUT).0);
        self.publish(12_000..12_500);
        cluster.workers[secondary].kill();
        self.publish(12_500..13_000);
        self.assert_complete(13_000);
        repair_outages(&mut cluster);
    }
}
