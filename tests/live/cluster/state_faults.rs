//! Faults to inject into a cluster with stateful pipelines.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{try_rarog, wait_for_outages, wait_until_unhealthy, wait_until_well};
use rarog_testkit::cluster::{Cluster, wait_until, wait_until_with};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, SystemTime};

/// How long checkpoint storage is unavailable.
const STORE_OUTAGE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
pub enum StateFault {
    /// A worker is killed.
    Death,
    /// A worker is paused until its pipelines have failed over, then resumed.
    Pause,
    /// A worker and the Raft leader are killed simultaneously.
    DeathWithLeader,
    /// Every checkpoint on one worker is corrupted, and another worker is killed.
    Corruption,
    /// Two of three workers are paused, so checkpoints cannot be stored.
    StoreOutage,
}

impl StateFault {
    /// All faults, in injection order.
    pub const ALL: [StateFault; 5] = [
        StateFault::Death,
        StateFault::Pause,
        StateFault::DeathWithLeader,
        StateFault::Corruption,
        StateFault::StoreOutage,
    ];

    /// Injects the fault into worker `at`, and into others if it needs more. Returns once the cluster has recovered.
    pub fn inject(self, cluster: &mut Cluster, at: usize, pipelines: &[&str]) {
        let next = (at + 1) % cluster.workers.len();
        match self {
            StateFault::Death => {
                cluster.workers[at].kill();
                wait_for_failover(cluster, at, pipelines);
                cluster.workers[at].launch();
            }
            StateFault::Pause => {
                cluster.workers[at].pause();
                wait_for_failover(cluster, at, pipelines);
                cluster.workers[at].resume();
            }
            StateFault::DeathWithLeader => {
                let leader = cluster.wait_for_leader(TIMEOUT);
                cluster.workers[at].kill();
                cluster.coordinators[leader].kill();
                cluster.wait_for_leader(TIMEOUT);
                wait_for_failover(cluster, at, pipelines);
                wait_for_outages(cluster);
                cluster.coordinators[leader].launch();
                cluster.workers[at].launch();
            }
            StateFault::Corruption => {
                // Ensure that the third worker has all checkpoints too. While the first is paused, its pipelines commit
                // no newer ones.
                let [second, third] =
                    [next, (at + 2) % cluster.workers.len()].map(|at| cluster.workers[at].data.clone());
                let leader = cluster.wait_for_leader(TIMEOUT);
                let name = cluster.workers[at].name.clone();
                let is_there = |pipeline: &&&str| cluster.placement(leader, pipeline).is_some_and(|(on, _)| on == name);
                let own: Vec<&str> = pipelines.iter().filter(is_there).copied().collect();
                let began = SystemTime::now();
                let shared = RefCell::new(&mut *cluster);
                let are_spread = || {
                    let mut cluster = shared.borrow_mut();
                    if stored_since(&third, began).len() < pipelines.len() {
                        return None;
                    }
                    cluster.workers[at].pause();
                    let are_spread = own.iter().all(|name| newest(&third, name) >= newest(&second, name));
                    if !are_spread {
                        cluster.workers[at].resume();
                    }
                    are_spread.then_some(())
                };
                wait_until_with(TIMEOUT, are_spread, || {
                    let fresh = stored_since(&third, began);
                    let newest: Vec<_> = own.iter().map(|it| (it, newest(&second, it), newest(&third, it))).collect();
                    let cluster = shared.borrow();
                    let (_, status, _) = try_rarog(&cluster, &["status"]);
                    format!("the copies are spread; fresh: {fresh:?}; newest: {newest:?}\n{status}{}", cluster.logs())
                });
                assert!(damage(&cluster.workers[next].data) > 0, "there are checkpoints on {next}");
                cluster.workers[at].kill();
                wait_for_failover(cluster, at, pipelines);
                cluster.workers[at].launch();
            }
            StateFault::StoreOutage => {
                for index in [at, next] {
                    cluster.workers[index].pause();
                }
                sleep(STORE_OUTAGE);
                wait_until_unhealthy(cluster, at);
                for index in [at, next] {
                    cluster.workers[index].resume();
                }
                // Until they are replicated, only the third worker has the checkpoints, and it may be the next victim.
                wait_until("others have the checkpoints again", TIMEOUT, || {
                    let leader = cluster.leader()?;
                    let are_there =
                        |name: &&str| cluster.checkpoint(leader, name).is_some_and(|(_, copies)| copies > 1);
                    pipelines.iter().all(are_there).then_some(())
                });
            }
        }
        let leader = cluster.wait_for_leader(TIMEOUT);
        cluster.wait_for_workers(leader, cluster.workers.len() as u64, TIMEOUT);
        wait_running_on(cluster, "all pipelines run", pipelines, |_| true);
        wait_until_well(cluster);
    }
}

fn wait_for_failover(cluster: &Cluster, than: usize, pipelines: &[&str]) {
    let gone = &cluster.workers[than].name;
    wait_running_on(cluster, "all pipelines run elsewhere", pipelines, |on| on != gone);
    wait_until_unhealthy(cluster, than);
}

fn wait_running_on(cluster: &Cluster, what: &str, pipelines: &[&str], is_there: impl Fn(&str) -> bool) {
    let are_there = || {
        let leader = cluster.leader()?;
        let runs =
            |name: &&str| cluster.placement(leader, name).is_some_and(|(on, is)| is_there(&on) && is == "running");
        pipelines.iter().all(runs).then_some(())
    };
    wait_until_with(TIMEOUT, are_there, || {
        let topology = cluster.coordinator(0).get("/api/v1/cluster/topology").map(|response| response.to_string());
        format!("{what}: {topology:?}\n{}", cluster.logs())
    });
}

/// Lists all checkpoint files of a worker.
fn checkpoints(data: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(data.join("checkpoints")).expect("a worker has that folder");
    let paths = files.filter_map(Result::ok).map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "checkpoint")).collect()
}

/// Epoch and chunk of the newest checkpoint of a pipeline that a worker has.
fn newest(data: &Path, pipeline: &str) -> Option<(u64, u64)> {
    let number = |path: &PathBuf| {
        let (rest, chunk) = path.file_stem()?.to_str()?.rsplit_once('-')?;
        let (rest, epoch) = rest.rsplit_once('-')?;
        let is_its = rest.contains(&format!("-{pipeline}@"));
        is_its.then_some((epoch.parse().ok()?, chunk.parse().ok()?))
    };
    checkpoints(data).iter().filter_map(number).max()
}

/// Returns the pipelines for which a worker has stored a checkpoint since `then`.
fn stored_since(data: &Path, then: SystemTime) -> BTreeSet<String> {
    let is_fresh = |path: &PathBuf| {
        let written = std::fs::metadata(path).and_then(|metadata| metadata.modified());
        written.is_ok_and(|at| at > then)
    };
    let name = |path: PathBuf| path.file_name()?.to_str()?.split('#').next().map(str::to_owned);
    checkpoints(data).into_iter().filter(is_fresh).filter_map(name).collect()
}

/// Flips a bit in the middle of each of a worker's checkpoints and returns their count.
fn damage(data: &Path) -> usize {
    let damage = |path: &PathBuf| {
        // The file may just have been replaced by a newer checkpoint.
        let Ok(mut bytes) = std::fs::read(path) else { return false };
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(path, bytes).is_ok()
    };
    checkpoints(data).iter().filter(|path| damage(path)).count()
}
