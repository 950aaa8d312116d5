//! Coordinators are added and removed under traffic.

use crate::live::cluster::commands::{rarog, try_rarog, wait_for_status};
use crate::live::cluster::scene::{name, running};
use crate::live::cluster::{TIMEOUT, assert_exact};
use rarog_testkit::Process;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use serde_json::Value;

/// Runs a command with the context of this cluster, and returns its output.
fn with_context(cluster: &Cluster, words: &[&str]) -> String {
    let file = cluster.directory().join("contexts.json");
    let mut process = Process::rarog_with(cluster.directory(), words[0], words, &[("RAROG_CONTEXTS", &file)]);
    assert!(process.wait(TIMEOUT).success(), "{words:?}: {}{}", process.stdout(), process.stderr());
    process.stdout()
}

fn url(cluster: &Cluster, coordinator: usize) -> String {
    format!("http://127.0.0.1:{}", cluster.coordinators[coordinator].port)
}

fn voters(coordinator: &Rest) -> Option<Vec<u64>> {
    let raft = coordinator.get("/api/v1/cluster/raft").ok()?.json();
    let voters = raft["nodes"].as_array()?.iter().filter(|node| node["votes"] == true);
    voters.map(|node| node["id"].as_u64()).collect()
}

#[needs(Mosquitto)]
#[test]
fn all_coordinators_are_replaced_under_traffic() {
    let (mut cluster, mut load) = running(&Layout::raft(3, &[0, 1]), &[1]);
    with_context(&cluster, &["context", "set", "plant", "--coordinator", &url(&cluster, 0)]);
    let (owner, _) = cluster.placement(0, &name(1)).expect("it is placed");
    for old in 0..3 {
        let new = cluster.start_coordinator();
        load.publish(100, &[1]);
        let added = with_context(&cluster, &["members", "add", &url(&cluster, new)]);
        assert!(added.contains("the quorum is 3 of 4"), "{added}");
        // The context asks the coordinator that is removed, which keeps running.
        let removed = with_context(&cluster, &["members", "remove", &(old + 1).to_string()]);
        assert!(removed.contains("the quorum is 2 of 3"), "{removed}");
        load.publish(100, &[1]);
    }
    assert_exact(&load, "replaced");
    let contexts: Value = serde_json::from_str(&with_context(&cluster, &["context", "ls", "--json"])).expect("JSON");
    assert_eq!(contexts["contexts"][0]["coordinators"], serde_json::json!([3, 4, 5].map(|new| url(&cluster, new))));
    let audit = with_context(&cluster, &["audit"]);
    assert_eq!([audit.matches("POST /members").count(), audit.matches("DELETE /members").count()], [3, 3], "{audit}");
    assert!(with_context(&cluster, &["topology"]).contains(&owner));

    // Workers find the cluster without any of the coordinators that they were started with.
    for old in &mut cluster.coordinators[..3] {
        old.kill();
    }
    with_context(&cluster, &["status", "--wait"]);
    for worker in &mut cluster.workers {
        worker.kill();
        worker.launch();
    }
    load.publish(100, &[1]);
    assert_exact(&load, "restarted");

    // The first of the new ones does not list the last among its peers.
    cluster.coordinators[5].kill();
    cluster.coordinators[5].wipe();
    cluster.coordinators[5].launch();
    let last = Rest::at(cluster.coordinators[5].port);
    wait_until("it votes again", TIMEOUT, || voters(&last).filter(|voters| *voters == [4, 5, 6]));
}

#[needs(Mosquitto)]
#[test]
fn wiped_coordinator_rejoins_under_a_leader_that_it_does_not_list() {
    let (mut cluster, _load) = running(&Layout::raft(3, &[0]), &[1]);
    let new = cluster.start_coordinator();
    rarog(&cluster, &["members", "add", &url(&cluster, new)]);
    // A leader that stops hands over.
    let leads = |cluster: &mut Cluster| {
        let metrics = Rest::at(cluster.coordinators[new].port).get("/raft/metrics").ok()?.json();
        let leader = metrics["current_leader"].as_u64()? as usize - 1;
        if leader != new {
            cluster.coordinators[leader].stop();
            cluster.coordinators[leader].launch();
            wait_for_status(cluster, 0, "4 coordinators");
        }
        (leader == new).then_some(())
    };
    wait_until("the new coordinator leads", TIMEOUT, || leads(&mut cluster));
    cluster.coordinators[2].kill();
    cluster.coordinators[2].wipe();
    cluster.coordinators[2].launch();
    let wiped = Rest::at(cluster.coordinators[2].port);
    wait_until("it votes again", TIMEOUT, || voters(&wiped).filter(|voters| *voters == [1, 2, 3, 4]));
}

#[needs(Mosquitto)]
#[test]
fn command_passes_over_a_coordinator_that_was_just_removed() {
    let cluster = Cluster::start(&Layout::raft(5, &[0]));
    cluster.wait_until_writable();
    let all = [0, 1, 2, 3, 4].map(|index| url(&cluster, index)).join(",");
    for node in ["1", "2"] {
        with_context(&cluster, &["members", "remove", node, "--coordinator", &all]);
    }
    let last = cluster.coordinator(4);
    wait_until("three vote", TIMEOUT, || voters(&last).filter(|voters| *voters == [3, 4, 5]));
}

#[needs(Mosquitto)]
#[test]
fn wiped_coordinator_rejoins_after_all_its_peers_were_replaced() {
    let (mut cluster, _load) = running(&Layout::raft(3, &[0]), &[1]);
    for _ in 0..2 {
        let new = cluster.start_coordinator();
        rarog(&cluster, &["members", "add", &url(&cluster, new)]);
    }
    for old in [1, 2] {
        rarog(&cluster, &["members", "remove", &(old + 1).to_string()]);
        cluster.coordinators[old].kill();
    }
    cluster.coordinators[0].kill();
    cluster.coordinators[0].wipe();
    cluster.coordinators[0].launch();
    let wiped = Rest::at(cluster.coordinators[0].port);
    wait_until("it votes again", TIMEOUT, || voters(&wiped).filter(|voters| *voters == [1, 4, 5]));
}

#[needs(Mosquitto)]
#[test]
fn removed_coordinator_says_so_until_it_is_added_again() {
    let (cluster, mut load) = running(&Layout::raft(4, &[0]).long_ping_deadline(), &[1]);
    let other = url(&cluster, 3);
    rarog(&cluster, &["members", "remove", "1", "--coordinator", &other]);
    wait_for_status(&cluster, 1, "has been removed from its cluster");
    rarog(&cluster, &["status", "--wait", "--coordinator", &other]);
    let (code, _, stderr) = try_rarog(&cluster, &["members", "recover", "--force"]);
    assert!(code != 0 && stderr.contains("need no recovery"), "{stderr}");

    rarog(&cluster, &["members", "add", &url(&cluster, 0), "--coordinator", &other]);
    wait_for_status(&cluster, 0, "4 coordinators");
    load.publish(100, &[1]);
    assert_exact(&load, "added again");
}

#[needs(Mosquitto)]
#[test]
fn id_is_not_added_at_an_address_that_the_peer_lists_would_override() {
    let mut cluster = Cluster::start(&Layout::raft(3, &[0]));
    wait_for_status(&cluster, 0, "all is well");
    rarog(&cluster, &["members", "remove", "3"]);
    cluster.coordinators[2].kill();
    let port = free_port().to_string();
    let address = format!("http://127.0.0.1:{port}");
    let peers = [url(&cluster, 0), url(&cluster, 1), address.clone()].join(",");
    let data = cluster.directory().join("moved").display().to_string();
    let words = ["coordinator", "--raft", "--raft-node-id", "3", "--raft-peers", &peers, "--port", &port];
    let moved = Process::rarog(cluster.directory(), "moved", &[&words[..], &["--raft-data-dir", &data]].concat());
    let is_up = || Rest::at(port.parse().unwrap()).get("/health").ok();
    wait_until_with(TIMEOUT, is_up, || moved.stderr());
    let (code, _, stderr) = try_rarog(&cluster, &["members", "add", &address]);
    assert!(code != 0 && stderr.contains("unused --raft-node-id"), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn changes_that_would_lose_the_quorum_are_refused() {
    let mut cluster = Cluster::start(&Layout::raft(3, &[0]));
    cluster.wait_until_writable();
    wait_for_status(&cluster, 0, "all is well");
    let new = cluster.start_coordinator();
    cluster.coordinators[new].kill();
    cluster.coordinators[2].pause();
    cluster.wait_until_writable();
    for (words, reason) in [
        (["members", "remove", "2"], "only 1 of 2 would be up"),
        (["members", "remove", "1"], "that are down (3)"),
        (["members", "remove", "9"], "there is no coordinator 9"),
        (["members", "add", &url(&cluster, new)], "start it first"),
        (["members", "add", &format!("7={}", url(&cluster, 1))], "is coordinator 2, and not 7"),
    ] {
        let (code, _, stderr) = try_rarog(&cluster, &words);
        assert!(code != 0 && stderr.contains(reason), "{words:?}: {code} {stderr}");
    }
    assert_eq!(voters(&cluster.coordinator(0)), Some(vec![1, 2, 3]));
    rarog(&cluster, &["members", "remove", "3"]);
    assert_eq!(voters(&cluster.coordinator(0)), Some(vec![1, 2]));

    // The others still list it among their peers.
    cluster.coordinators[2].kill();
    cluster.coordinators[2].wipe();
    cluster.coordinators[2].launch();
    let removed = Rest::at(cluster.coordinators[2].port);
    let problem = || removed.get("/health").ok()?.json()["raft_problem"].as_str().map(String::from);
    wait_until("it is refused", TIMEOUT, || problem().filter(|problem| problem.contains("rarog members add")));
    rarog(&cluster, &["members", "add", &url(&cluster, 2)]);
    assert_eq!(voters(&cluster.coordinator(0)), Some(vec![1, 2, 3]));
}
