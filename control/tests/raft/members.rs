//! Tests of membership changes.

use crate::raft::nodes::{Nodes, await_some};
use rarog_control::raft::{MembershipError, RaftConfig};
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

#[test]
fn members_are_added_and_removed_from_any_node() {
    let mut nodes = Nodes::new([1, 2, 3, 4]);
    let mut first = nodes.peers();
    first.remove(&4);
    for node in [1, 2, 3] {
        nodes.start_as(RaftConfig { peers: first.clone(), ..nodes.config(node) }).expect("it starts");
    }
    nodes.put(1, "a");
    let follower = nodes.follower();
    nodes.start(4);
    let problem = await_some("nobody knows it", || nodes.metrics(4).problem);
    assert!(problem.contains("add it first"), "{problem}");
    let url = nodes.url(4);
    nodes.on(follower, nodes.node(follower).add_member(4, &url)).expect("there is a leader");
    nodes.await_connector("a");
    nodes.await_voters(4, &[1, 2, 3, 4]);
    let leader = nodes.leader();
    nodes.on(4, nodes.node(4).remove_member(leader)).expect("there is a leader");
    nodes.kill(leader);
    nodes.put(4, "b");
    let left: Vec<_> = [1, 2, 3, 4].into_iter().filter(|node| *node != leader).collect();
    nodes.await_voters(4, &left);
    await_some("it is no coordinator any more", || {
        nodes.node(4).state().coordinator_url(leader).is_none().then_some(())
    });
}

#[test]
fn change_completes_without_its_caller() {
    let mut nodes = Nodes::new([1, 2, 3]);
    nodes.start_all();
    nodes.put(1, "a");
    nodes.await_voters(1, &[1, 2, 3]);
    let removed = nodes.follower();
    let leader = nodes.node(nodes.leader());
    let is_member = || leader.members().iter().any(|member| member.node == removed);
    let votes = || leader.members().iter().any(|member| member.node == removed && member.votes);
    // The call is dropped as soon as the joint configuration is in the log.
    nodes.on(nodes.leader(), async {
        let mut removal = pin!(leader.remove_member(removed));
        while votes() {
            assert!(removal.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    });
    await_some("the member is gone", || (!is_member()).then_some(()));
}

#[test]
fn last_member_cannot_be_removed() {
    let mut nodes = Nodes::new([1]);
    nodes.start(1);
    nodes.put(1, "a");
    let refused = nodes.on(1, nodes.node(1).remove_member(1));
    assert!(matches!(refused, Err(MembershipError::Refused(_))));
}
