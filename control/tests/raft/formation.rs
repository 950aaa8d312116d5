//! Tests of cluster formation and of joining without a log.

use crate::raft::nodes::{Nodes, await_some};
use rarog_api::auth::ApiKeys;
use rarog_api::seams::real;
use rarog_control::raft::{RaftConfig, RaftStartError};
use rarog_model::secret::Secret;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

#[test]
fn forms_without_absent_peer_and_admits_it_later() {
    let mut nodes = Nodes::new([1, 2, 3]);
    nodes.timings.absent_ms = 1_000;
    // The absent node has the lowest id.
    let since = Instant::now();
    nodes.start(2);
    nodes.start(3);
    nodes.leader();
    assert!(since.elapsed() >= Duration::from_millis(1_000), "the absent one was not waited for");
    nodes.put(3, "a");
    nodes.start(1);
    nodes.await_connector("a");
    nodes.await_voters(2, &[1, 2, 3]);
    nodes.put(1, "b");
    let clusters: BTreeSet<_> = [1, 2, 3].iter().map(|node| nodes.node(*node).cluster()).collect();
    assert_eq!(clusters.len(), 1);
}

#[test]
fn minority_never_forms_cluster() {
    let mut nodes = Nodes::new([1, 2, 3]);
    nodes.timings.absent_ms = 100;
    nodes.start(1);
    std::thread::sleep(Duration::from_millis(600));
    assert_eq!(nodes.node(1).leadership().leader, None);
    assert_eq!(nodes.metrics(1).last_log_index, None);
    nodes.start(3);
    nodes.put(1, "a");
}

#[test]
fn concurrent_start_forms_one_cluster() {
    for _ in 0..3 {
        let mut nodes = Nodes::new([1, 2, 3, 4, 5]);
        nodes.start_all();
        nodes.put(4, "a");
        nodes.await_connector("a");
        let clusters: BTreeSet<_> = nodes.running().iter().map(|node| nodes.node(*node).cluster()).collect();
        assert_eq!(clusters.len(), 1);
    }
}

#[test]
fn wiped_node_catches_up_before_voting() {
    let mut nodes = Nodes::new([1, 2, 3]);
    nodes.start_all();
    nodes.put(1, "a");
    nodes.await_voters(nodes.leader(), &[1, 2, 3]);
    let wiped = nodes.leader();
    nodes.kill(wiped);
    nodes.wipe(wiped);
    let leader = nodes.leader();
    nodes.put(leader, "b");
    nodes.start(wiped);
    nodes.await_connector("b");
    assert_eq!(nodes.node(wiped).state().connectors.len(), 2);
    nodes.await_voters(leader, &[1, 2, 3]);
    // Its vote counts again: without it there is no majority now.
    let other = nodes.running().into_iter().find(|node| *node != wiped && *node != nodes.leader());
    nodes.kill(other.expect("there are three"));
    nodes.put(wiped, "c");
}

#[test]
fn wiped_nodes_do_not_form_majority() {
    let mut nodes = Nodes::new([1, 2, 3]);
    nodes.timings.absent_ms = 200;
    nodes.start_all();
    nodes.put(1, "a");
    nodes.await_connector("a");
    nodes.await_voters(1, &[1, 2, 3]);
    for node in [1, 2] {
        nodes.kill(node);
        nodes.wipe(node);
    }
    nodes.start(1);
    nodes.start(2);
    await_some("3 has lost its leader", || nodes.node(3).leadership().leader.is_none().then_some(()));
    // Allow enough time for an unwanted election.
    std::thread::sleep(Duration::from_millis(1_000));
    for node in [1, 2, 3] {
        assert_eq!(nodes.node(node).leadership().leader, None, "node {node}");
    }
    let recovered = nodes.on(3, nodes.node(3).recover_force()).expect("it has the state");
    assert_eq!(Some(recovered.cluster), nodes.node(3).cluster());
    // The wiped nodes rejoin under the recovered leader.
    nodes.put(3, "b");
    nodes.await_connector("a");
    nodes.await_connector("b");
    nodes.await_voters(3, &[1, 2, 3]);
}

#[test]
fn forced_recovery_fences_old_members() {
    let mut nodes = Nodes::new([1, 2, 3]);
    nodes.start_all();
    nodes.put(1, "a");
    nodes.await_connector("a");
    for node in [1, 2, 3] {
        nodes.kill(node);
    }
    let seams = await_some("the folder is free", || real::seams(&nodes.folder(3)).ok());
    let config = nodes.config(3);
    let runtime = tokio::runtime::Runtime::new().expect("threads can be made");
    let recovering = rarog_control::raft::Consensus::recover_offline(&config, &seams);
    let recovered = runtime.block_on(recovering).expect("it has the state");
    assert_eq!(recovered.recoveries, 1);
    drop(seams);
    nodes.start(3);
    nodes.put(3, "b");
    assert!(nodes.node(3).state().connectors.contains_key("a"));
    nodes.start(1);
    nodes.start(2);
    await_some("1 and 2 go on by themselves, and 3 without them", || {
        (nodes.metrics(1).problem.is_some() || nodes.metrics(2).problem.is_some()).then_some(())
    });
    assert!(nodes.metrics(1).last_log_index < nodes.metrics(3).last_log_index || nodes.node(3).members().len() == 1);
    nodes.put(3, "c");
    assert!(!nodes.node(1).state().connectors.contains_key("c"));
}

#[test]
fn foreign_node_error_names_both_clusters() {
    let mut other = Nodes::new([3]);
    other.start(3);
    other.put(3, "theirs");
    let foreign = other.node(3).cluster().expect("it has formed").to_string();
    other.kill(3);
    let mut nodes = Nodes::new([1, 2, 3]);
    await_some("the folder is free", || real::seams(&other.folder(3)).ok());
    std::fs::create_dir_all(nodes.folder(3)).expect("writable");
    for file in std::fs::read_dir(other.folder(3)).expect("it is there") {
        let file = file.expect("readable");
        std::fs::copy(file.path(), nodes.folder(3).join(file.file_name())).expect("writable");
    }
    nodes.timings.absent_ms = 200;
    let alone = RaftConfig { peers: nodes.peers(), ..other.config(3) };
    nodes.start(1);
    nodes.start(2);
    nodes.put(1, "ours");
    nodes.start_as(alone).expect("its folder is whole");
    let own = nodes.node(1).cluster().expect("it has formed").to_string();
    let problem = await_some("it is seen", || [1, 2, 3].iter().find_map(|node| nodes.metrics(*node).problem));
    assert!(problem.contains(&own) && problem.contains(&foreign), "{problem}");
    nodes.put(2, "still ours");
    assert!(!nodes.node(1).state().connectors.contains_key("theirs"));
    assert!(!nodes.node(3).state().connectors.contains_key("ours"));
}

#[test]
fn rejects_directory_of_another_node() {
    let mut nodes = Nodes::new([1, 2]);
    let mut config = nodes.config(1);
    config.peers.remove(&2);
    nodes.start_as(config).expect("it is a free folder");
    nodes.put(1, "a");
    nodes.kill(1);
    let folder = nodes.folder(1);
    std::fs::create_dir_all(nodes.folder(2)).expect("writable");
    await_some("the folder is free", || real::seams(&folder).ok());
    std::fs::rename(folder, nodes.folder(2)).expect("a free name");
    let refused = nodes.start_as(nodes.config(2)).expect_err("it is node 1's").to_string();
    assert!(refused.contains("belongs to coordinator 1"), "{refused}");
}

#[test]
fn node_must_be_in_peer_list() {
    let mut nodes = Nodes::new([1, 2]);
    let mut config = nodes.config(1);
    config.peers.remove(&1);
    assert!(matches!(nodes.start_as(config), Err(RaftStartError::NotListed { node: 1, .. })));
}

#[test]
fn wrong_cluster_key_is_rejected() {
    let mut nodes = Nodes::new([1, 2, 3]);
    nodes.timings.absent_ms = 200;
    nodes.key = Some(Secret::new("right"));
    nodes.start(1);
    nodes.start(2);
    nodes.put(1, "a");
    nodes
        .start_as(RaftConfig { keys: ApiKeys::none().with_admin("wrong").unwrap(), ..nodes.config(3) })
        .expect("it starts");
    let problem = await_some("it is told", || nodes.metrics(3).problem);
    assert!(problem.contains("401"), "{problem}");
    assert!(nodes.node(3).state().connectors.is_empty());
    nodes.kill(3);
    nodes.start(3);
    nodes.await_connector("a");
}

#[test]
fn single_node_grows_into_cluster() {
    let mut nodes = Nodes::new([1, 2, 3]);
    let mut config = nodes.config(1);
    config.peers.retain(|node, _| *node == 1);
    nodes.start_as(config).expect("it is a free folder");
    nodes.put(1, "a");
    nodes.kill(1);
    nodes.start_all();
    nodes.await_connector("a");
    nodes.await_voters(1, &[1, 2, 3]);
    nodes.kill(1);
    nodes.put(2, "b");
}
