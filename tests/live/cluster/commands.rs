//! Rescaling, migrating and draining from the command line lose no messages under load.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::scene::{name, running, under_load};
use rarog_testkit::Process;
use rarog_testkit::broker::tls_file;
use rarog_testkit::cluster::{Cluster, Layout, ServerProcess};
use rarog_testkit::rest::Rest;
use std::collections::BTreeSet;
use std::time::Duration;

/// Runs a command against the cluster, or against its `--server`. Returns the exit code, stdout and stderr.
pub fn try_rarog(cluster: &Cluster, words: &[&str]) -> (i32, String, String) {
    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    let has_target = words.contains(&"--server") || words.contains(&"--coordinator");
    let target: &[&str] = if has_target { &[] } else { &["--coordinator", &url] };
    let mut process = Process::rarog(cluster.directory(), words[0], &[words, target].concat());
    let status = process.wait(TIMEOUT);
    (status.code().expect("no signal has ended it"), process.stdout(), process.stderr())
}

/// Waits until `rarog status` has this exit code and prints `text`. Asks a worker if no coordinator is running.
#[track_caller]
pub fn wait_for_status(cluster: &Cluster, code: i32, text: &str) -> String {
    let coordinator = cluster.coordinators.iter().find(|of| of.is_up()).map(|of| ("--coordinator", of));
    let worker = || cluster.workers.iter().find(|of| of.is_up()).map(|of| ("--server", of));
    let (option, member) = coordinator.or_else(worker).expect("a server is running");
    let is_secure = cluster.coordinator(0).secure;
    let url = format!("{}://127.0.0.1:{}", if is_secure { "https" } else { "http" }, member.port);
    let files = [("ca-cert", "ca.pem"), ("client-cert", "client.pem"), ("client-key", "client.key")];
    let tls = files.map(|(name, file)| format!("--{name}={}", tls_file(file).display()));
    let mut words = vec!["status", option, &url];
    words.extend(tls.iter().filter(|_| is_secure).map(String::as_str));
    let status = || try_rarog(cluster, &words);
    let matches = || Some(status()).filter(|status| status.0 == code && status.1.contains(text));
    rarog_testkit::cluster::wait_until_with(TIMEOUT, matches, || format!("{code}, {text}: {:?}", status())).0.1
}

#[track_caller]
pub fn wait_until_well(cluster: &Cluster) {
    wait_for_status(cluster, 0, "all is well");
}

#[track_caller]
pub fn wait_until_unhealthy(cluster: &Cluster, worker: usize) {
    wait_for_status(cluster, 1, &format!("worker {} is unhealthy", cluster.workers[worker].name));
}

/// Waits until `rarog status` names every server that is down.
#[track_caller]
pub fn wait_for_outages(cluster: &Cluster) {
    let is_down = |member: &ServerProcess| !member.is_up();
    if cluster.coordinators.iter().all(is_down) {
        wait_for_status(cluster, 1, "no coordinator is connected");
        return;
    }
    for coordinator in cluster.coordinators.iter().filter(|of| is_down(of)) {
        wait_for_status(cluster, 1, &format!(":{} does not answer", coordinator.port));
    }
    for index in (0..cluster.workers.len()).filter(|index| is_down(&cluster.workers[*index])) {
        wait_until_unhealthy(cluster, index);
    }
}

/// Checks that `rarog status` names every server that is down, and is clean after they have been started again.
#[track_caller]
pub fn repair_outages(cluster: &mut Cluster) {
    wait_for_outages(cluster);
    for member in cluster.coordinators.iter_mut().chain(&mut cluster.workers).filter(|member| !member.is_up()) {
        member.launch();
    }
    wait_until_well(cluster);
}

/// Runs a command, asserts that it succeeds and returns its stdout.
#[track_caller]
pub fn rarog(cluster: &Cluster, words: &[&str]) -> String {
    let (code, stdout, stderr) = try_rarog(cluster, words);
    assert_eq!(code, 0, "{words:?}: {stdout}{stderr}");
    stdout
}

#[needs(Mosquitto)]
#[test]
fn replicas_and_drains_lose_nothing() {
    let inputs = [1];
    let (mut cluster, mut load) = running(&Layout::raft(1, &[0, 0]), &inputs);
    let pipeline = name(1);
    under_load(
        &mut load,
        &inputs,
        Duration::from_secs(7),
        &mut cluster,
        |cluster| {
            let shown = rarog(cluster, &["rescale", &pipeline, "--replicas", "2", "--wait"]);
            assert_eq!(shown.matches(": running").count(), 2, "{shown}");
        },
        |cluster| _ = rarog(cluster, &["drain", "worker-1", "--wait"]),
    );
    let tally = load.account();
    println!("2 replicas, then one worker: {tally:?}");
    // A new incarnation may reread unacknowledged input and emits it with new ids.
    assert_eq!((tally.lost, tally.spurious), (0, 0), "{tally:?}");
    let status = rarog(&cluster, &["status"]);
    assert!(status.starts_with("all is well: 1 coordinator, 1 worker, 2 pipelines"), "{status}");
    let metrics = Rest::at(cluster.workers[1].port).get("/metrics").expect("it answers").body;
    let series = metrics.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    let series: Vec<&str> = series.map(|(series, _)| series).collect();
    assert_eq!(series.iter().collect::<BTreeSet<_>>().len(), series.len(), "both replicas are one series: {metrics}");
    assert!(metrics.contains("varpulis_processing_latency_seconds_count{stream=\"HighTemp\","), "{metrics}");
}
