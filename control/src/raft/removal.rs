//! Lets a coordinator find out that it has been removed. The leader stops replicating to it before that is committed, so
//! it would otherwise take its removal for a loss of the quorum.

use super::consensus::RaftNode;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rarog_model::ids::CoordinatorId;
use rarog_model::state::Admission;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;

pub(super) const PATH: &str = "/raft/v2/removed";

pub(super) const ADVICE: &str =
    "this coordinator has been removed from its cluster: stop it, and use one of the others";

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Keeps [`RaftNode::is_removed`] up to date, by asking the other members while this node has no leader.
pub(super) async fn watch(inner: Arc<RaftNode>) {
    let mut closing = inner.closing.subscribe();
    let mut leadership = inner.leadership.subscribe();
    let poll = async {
        loop {
            if leadership.borrow().leader.is_some() {
                inner.is_removed.store(false, Relaxed);
                _ = leadership.wait_for(|now| now.leader.is_none()).await;
            }
            if !inner.is_removed.load(Relaxed) && is_confirmed(&inner).await {
                inner.is_removed.store(true, Relaxed);
                tracing::warn!(node = inner.config.node, "{ADVICE}");
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        _ = closing.wait_for(|closing| *closing) => {}
        () = poll => {}
    }
}

/// Returns whether a member says that this node has been removed.
pub(super) async fn is_confirmed(inner: &RaftNode) -> bool {
    let node = inner.config.node;
    let members = inner.metrics().membership;
    let others = members.iter().filter(|member| member.node != node);
    let mut answers: FuturesUnordered<_> =
        others.map(|member| inner.peer_client.call(member.node, &member.url, PATH, node, RESPONSE_TIMEOUT)).collect();
    while let Some(answer) = answers.next().await {
        if answer == Ok(true) {
            return true;
        }
    }
    false
}

/// Answers that question. Without a leader, this node's state may be outdated.
pub(super) fn is_known(inner: &RaftNode, node: CoordinatorId) -> bool {
    let has_leader = inner.leadership.borrow().leader.is_some();
    has_leader && inner.published.state.borrow().admission_of(node) == Some(Admission::Removed)
}
