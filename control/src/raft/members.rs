//! Cluster membership and membership changes.
//!
//! Invariant: a voter that returns without its log is demoted before it receives any entries, and is promoted again
//! once it has caught up.

use super::consensus::{Consensus, RaftNode};
use super::message::{Lineage, MemberAnswer, MemberChange};
use super::types::{RaftHandle, StoredMembership};
use crate::model::ids::CoordinatorId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for a membership change.
pub(super) const CHANGE_MS: u64 = 10_000;

/// Interval between checks of whether a new node has caught up.
const POLL_INTERVAL_MS: u64 = 50;

/// A member of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ClusterMember {
    pub node: CoordinatorId,
    pub url: String,
    /// False while it is catching up, joining or leaving.
    pub votes: bool,
}

/// An error from a membership change.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberError {
    #[error(
        "there is no leader, so no majority of the coordinators can be reached: try again, or see `members recover`"
    )]
    NoLeader,
    /// The change was rejected for the given reason.
    #[error("{0}")]
    Refused(String),
}

/// Returns all members, ordered by id.
pub(super) fn list(inner: &RaftNode, membership: &StoredMembership) -> Vec<ClusterMember> {
    // During joint consensus, a node counts as a voter only if it is in both configurations.
    let configs = membership.get_joint_config();
    let member = |(node, known): (&CoordinatorId, &BasicNode)| ClusterMember {
        node: *node,
        url: inner.peer_client.url(*node, Some(known)).unwrap_or_default(),
        votes: configs.iter().all(|voters| voters.contains(node)),
    };
    membership.nodes().map(member).collect()
}

impl Consensus {
    /// Returns this node's view of the membership.
    pub fn members(&self) -> Vec<ClusterMember> {
        self.inner.metrics().membership
    }

    /// Adds a coordinator, which becomes a voter after catching up. It must be started with this id.
    pub async fn add_member(&self, node: CoordinatorId, url: &str) -> Result<(), MemberError> {
        change(&self.inner, MemberChange::Add { node, url: url.into() }).await
    }

    /// Removes a coordinator.
    pub async fn remove_member(&self, node: CoordinatorId) -> Result<(), MemberError> {
        change(&self.inner, MemberChange::Remove { node }).await
    }
}

/// Applies a membership change, forwarding it to the leader if necessary.
pub(super) async fn change(inner: &RaftNode, change: MemberChange) -> Result<(), MemberError> {
    let deadline = Instant::now() + Duration::from_millis(super::DEFAULT_LEADER_TIMEOUT_MS);
    loop {
        let leadership = inner.leadership.borrow().clone();
        let answer = match (leadership.leader, leadership.url) {
            (Some(leader), _) if leader == inner.config.node => Some(apply_on_leader(inner, change.clone()).await),
            (Some(leader), Some(url)) => {
                let wait = Duration::from_millis(CHANGE_MS + CHANGE_MS);
                let call = inner.peer_client.call(leader, &url, "/raft/members", change.clone(), wait).await;
                if let Err(error) = &call
                    && error.may_have_been_processed()
                {
                    return Err(MemberError::Refused(format!("the outcome of the change is unknown: {error}")));
                }
                call.ok()
            }
            _ => None,
        };
        match answer {
            Some(MemberAnswer::Done(_)) => return Ok(()),
            Some(MemberAnswer::Refused(reason)) => return Err(MemberError::Refused(reason)),
            Some(MemberAnswer::NotLeader) | None if Instant::now() < deadline => {
                sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
            }
            Some(MemberAnswer::NotLeader) | None => return Err(MemberError::NoLeader),
        }
    }
}

/// Applies a membership change if this node is the leader.
pub(super) async fn apply_on_leader(inner: &RaftNode, change: MemberChange) -> MemberAnswer {
    let (Some(raft), Some(lineage)) = (inner.raft(), inner.identity.lineage()) else {
        return MemberAnswer::NotLeader;
    };
    let applying = timeout(Duration::from_millis(CHANGE_MS), steps(inner, &raft, lineage, change));
    applying.await.unwrap_or_else(|_| {
        MemberAnswer::Refused(
            "the membership change timed out: check that a majority of the coordinators is reachable".into(),
        )
    })
}

async fn steps(inner: &RaftNode, raft: &RaftHandle, lineage: Lineage, change: MemberChange) -> MemberAnswer {
    if !raft.metrics().borrow_watched().state.is_leader() {
        return MemberAnswer::NotLeader;
    }
    let result = match change {
        MemberChange::Join { node, url } => join(inner, raft, node, url).await,
        MemberChange::Add { node, url } => add(raft, node, url).await,
        MemberChange::AddLearner { node, url } => add_learner(raft, node, url).await,
        MemberChange::Remove { node } => remove(raft, node).await,
        MemberChange::Voters { nodes } => {
            let voters: BTreeSet<CoordinatorId> = nodes.into_iter().collect();
            changed(raft.change_membership(voters, false).await)
        }
    };
    match result {
        Ok(()) => MemberAnswer::Done(lineage),
        Err(answer) => answer,
    }
}

/// Admits a node that has no log.
async fn join(inner: &RaftNode, raft: &RaftHandle, node: CoordinatorId, url: String) -> Result<(), MemberAnswer> {
    let is_known = raft.metrics().borrow_watched().membership_config.get_node(&node).is_some();
    if !is_known && !inner.config.peers.contains_key(&node) {
        let reason = format!("coordinator {node} is not a member of cluster {}: add it first", lineage_text(inner));
        return Err(MemberAnswer::Refused(reason));
    }
    if is_known {
        tracing::warn!(
            node = inner.config.node,
            joins = node,
            "a member has returned without its log: it rejoins with empty state"
        );
        remove(raft, node).await?;
    }
    add_learner(raft, node, url).await
}

async fn add(raft: &RaftHandle, node: CoordinatorId, url: String) -> Result<(), MemberAnswer> {
    let metrics = raft.metrics();
    let votes = || metrics.borrow_watched().membership_config.voter_ids().any(|voter| voter == node);
    if votes() {
        return Ok(());
    }
    // A leader that lists the node among its peers may already have added it.
    if metrics.borrow_watched().membership_config.get_node(&node).is_none() {
        add_learner(raft, node, url).await?;
    }
    loop {
        let (matched, last) = {
            let metrics = metrics.borrow_watched();
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&node).copied().flatten());
            (matched.map(|matched| matched.index), metrics.last_log_index)
        };
        if matched.is_some() && matched >= last {
            break;
        }
        sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
    if votes() {
        return Ok(());
    }
    changed(raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([node])), false).await)
}

async fn add_learner(raft: &RaftHandle, node: CoordinatorId, url: String) -> Result<(), MemberAnswer> {
    changed(raft.add_learner(node, BasicNode { addr: url }, false).await)
}

async fn remove(raft: &RaftHandle, node: CoordinatorId) -> Result<(), MemberAnswer> {
    let (votes, is_known, voters) = {
        let receiver = raft.metrics();
        let metrics = receiver.borrow_watched();
        let voters: BTreeSet<CoordinatorId> = metrics.membership_config.voter_ids().collect();
        (voters.contains(&node), metrics.membership_config.get_node(&node).is_some(), voters)
    };
    let nodes = BTreeSet::from([node]);
    if votes && voters.len() == 1 {
        return Err(MemberAnswer::Refused(format!("coordinator {node} is the only voter")));
    }
    if votes {
        changed(raft.change_membership(ChangeMembers::RemoveVoters(nodes), false).await)
    } else if is_known {
        changed(raft.change_membership(ChangeMembers::RemoveNodes(nodes), false).await)
    } else {
        Ok(())
    }
}

fn lineage_text(inner: &RaftNode) -> String {
    inner.identity.lineage().map_or_else(String::new, |lineage| lineage.cluster.to_string())
}

fn changed<T>(
    result: Result<T, RaftError<super::types::TypeConfig, ClientWriteError<super::types::TypeConfig>>>,
) -> Result<(), MemberAnswer> {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(MemberAnswer::NotLeader),
        Err(error) => Err(MemberAnswer::Refused(error.to_string())),
    }
}
