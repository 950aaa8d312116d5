//! Cluster membership and membership changes.
//!
//! Invariants: a voter that returns without its log is demoted before it receives any entries, and is promoted again
//! once it has caught up. A node is added only if it responds, and removed only if a majority of the others does.

use super::consensus::{Consensus, RaftNode};
use super::message::{Lineage, MembershipAnswer, MembershipChange, NodeStatus, NodeStatusKind, StatusRequest};
use super::net::CallError;
use super::types::{Proposal, RaftHandle, StoredMembership};
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use rarog_api::types::ClusterMember;
use rarog_model::command::{Change, ModelCommand};
use rarog_model::ids::CoordinatorId;
use rarog_model::state::Admission;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for a membership change.
pub(super) const CHANGE_MS: u64 = 10_000;

/// Interval between checks of whether a new node has caught up.
const POLL_INTERVAL_MS: u64 = 50;

/// A node that takes longer to respond counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a new coordinator may take to listen.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// An error from a membership change.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    #[error("this coordinator reaches no leader: try again, or ask another; `rarog status` names the cause")]
    NoLeader,
    /// The change was rejected for the given reason.
    #[error("{0}")]
    Refused(String),
    #[error("the outcome of the change is unknown: {0}; check `rarog members`")]
    OutcomeUnknown(String),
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

    /// Returns the id of the coordinator at a URL, which may still be starting.
    pub async fn identify(&self, url: &str) -> Result<CoordinatorId, MembershipError> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match status(&self.inner, url).await {
                Ok(status) => return Ok(status.node),
                Err(error) if Instant::now() >= deadline => {
                    return Err(MembershipError::Refused(no_answer(url, &error)));
                }
                Err(_) => sleep(Duration::from_millis(POLL_INTERVAL_MS)).await,
            }
        }
    }

    /// Adds a running coordinator, and waits until it votes.
    pub async fn add_member(&self, node: CoordinatorId, url: &str) -> Result<(), MembershipError> {
        change(&self.inner, MembershipChange::Add { node, url: url.into() }).await
    }

    /// Removes a coordinator, unless the others would have no quorum.
    pub async fn remove_member(&self, node: CoordinatorId) -> Result<(), MembershipError> {
        change(&self.inner, MembershipChange::Remove { node }).await
    }
}

/// Applies a membership change, forwarding it to the leader if necessary.
pub(super) async fn change(inner: &RaftNode, change: MembershipChange) -> Result<(), MembershipError> {
    let deadline = Instant::now() + Duration::from_millis(super::DEFAULT_LEADER_TIMEOUT_MS);
    loop {
        let leadership = inner.leadership.borrow().clone();
        let answer = match (leadership.leader, leadership.url) {
            (Some(leader), _) if leader == inner.config.node => Some(apply_on_leader(inner, change.clone()).await),
            (Some(leader), Some(url)) => {
                let wait = Duration::from_millis(CHANGE_MS + CHANGE_MS);
                let call = inner.peer_client.call(leader, &url, "/raft/v2/members", change.clone(), wait).await;
                if let Err(error) = &call
                    && error.may_have_been_processed()
                {
                    return Err(MembershipError::OutcomeUnknown(error.to_string()));
                }
                call.ok()
            }
            _ => None,
        };
        match answer {
            Some(MembershipAnswer::Done(_)) => return Ok(()),
            Some(MembershipAnswer::Refused(reason)) => return Err(MembershipError::Refused(reason)),
            Some(MembershipAnswer::NotLeader) | None if Instant::now() < deadline => {
                sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
            }
            Some(MembershipAnswer::NotLeader) | None => return Err(MembershipError::NoLeader),
        }
    }
}

/// Passes a join request on to the leader, which may have been added after the sender's peers were configured.
pub(super) async fn relay_join(inner: &RaftNode, join: MembershipChange) -> MembershipAnswer {
    let leadership = inner.leadership.borrow().clone();
    match (leadership.leader, leadership.url) {
        (Some(leader), Some(url)) if leader != inner.config.node => {
            let call = inner.peer_client.call(leader, &url, "/raft/v2/members", join, Duration::from_millis(CHANGE_MS));
            call.await.unwrap_or(MembershipAnswer::NotLeader)
        }
        _ => apply_on_leader(inner, join).await,
    }
}

/// Applies a membership change if this node is the leader.
pub(super) async fn apply_on_leader(inner: &RaftNode, change: MembershipChange) -> MembershipAnswer {
    let (Some(raft), Some(lineage)) = (inner.raft(), inner.identity.lineage()) else {
        return MembershipAnswer::NotLeader;
    };
    let applying = timeout(Duration::from_millis(CHANGE_MS), steps(inner, &raft, lineage, change));
    applying.await.unwrap_or_else(|_| {
        MembershipAnswer::Refused(
            "the membership change timed out, and may still complete: check with `rarog members` that all coordinators \
             are reachable"
                .into(),
        )
    })
}

async fn steps(inner: &RaftNode, raft: &RaftHandle, lineage: Lineage, change: MembershipChange) -> MembershipAnswer {
    if !raft.metrics().borrow_watched().state.is_leader() {
        return MembershipAnswer::NotLeader;
    }
    let result = match change {
        MembershipChange::Join { node, url } => join(inner, raft, node, url).await,
        MembershipChange::Add { node, url } => add(inner, raft, lineage, node, url).await,
        MembershipChange::AddLearner { node, url } => add_learner(raft, node, url).await,
        MembershipChange::Remove { node } => remove_for_good(inner, raft, lineage, node).await,
        MembershipChange::Voters { nodes } => {
            let voters: BTreeSet<CoordinatorId> = nodes.into_iter().collect();
            changed(raft.change_membership(voters, false).await)
        }
    };
    match result {
        Ok(()) => MembershipAnswer::Done(lineage),
        Err(answer) => answer,
    }
}

/// Admits a node that has no log.
async fn join(inner: &RaftNode, raft: &RaftHandle, node: CoordinatorId, url: String) -> Result<(), MembershipAnswer> {
    let is_known = raft.metrics().borrow_watched().membership_config.get_node(&node).is_some();
    if !is_known && !inner.admits(node) {
        let cluster = lineage_text(inner);
        let reason = format!(
            "coordinator {node} is not a member of cluster {cluster}: add it first, with `rarog members add {url}`"
        );
        return Err(MembershipAnswer::Refused(reason));
    }
    if raft.metrics().borrow_watched().membership_config.voter_ids().any(|voter| voter == node) {
        tracing::warn!(
            node = inner.config.node,
            joins = node,
            "a member has returned without its log: it rejoins with empty state"
        );
    }
    if is_known {
        remove(raft, node).await?;
    }
    add_learner(raft, node, url).await
}

async fn status(inner: &RaftNode, url: &str) -> Result<NodeStatus, CallError> {
    let request = StatusRequest { from: inner.config.node, peers: inner.config.peers.keys().copied().collect() };
    inner.peer_client.post(url, "/raft/v2/status", &request, STATUS_TIMEOUT).await
}

fn no_answer(url: &str, error: &CallError) -> String {
    format!(
        "no coordinator answers at {url} ({error}): start it first, with --raft, a new --raft-node-id, the keys of the \
         cluster, and --raft-peers that list itself and the members"
    )
}

/// Explains why a node cannot be added, if so.
async fn check_newcomer(
    inner: &RaftNode,
    members: &[ClusterMember],
    lineage: Lineage,
    node: CoordinatorId,
    url: &str,
) -> Result<(), String> {
    if let Some(member) = members.iter().find(|member| member.url.is_empty()) {
        let node = member.node;
        return Err(format!("coordinator {node} has no address: restart it with --raft --raft-peers {node}=URL"));
    }
    if let Some(member) = members.iter().find(|member| member.node == node && member.url != url) {
        return Err(format!("coordinator {node} is at {}: remove it first, or use another --raft-node-id", member.url));
    }
    let status = status(inner, url).await.map_err(|error| no_answer(url, &error))?;
    // A configured address overrides that of the membership.
    if let Some(configured) = inner.config.peers.get(&node)
        && configured != url
        && status.node == node
        && !self::status(inner, configured).await.is_ok_and(|other| other.boot == status.boot)
    {
        return Err(format!(
            "the --raft-peers of coordinator {} have {configured} for coordinator {node}: start the new one with an \
             unused --raft-node-id and an empty directory",
            inner.config.node
        ));
    }
    let lists_member = members.iter().any(|member| member.node != node && status.peers.contains(&member.node));
    match status.kind {
        _ if status.node != node => Err(format!("{url} is coordinator {}, and not {node}", status.node)),
        NodeStatusKind::Member { lineage: other, .. } if other != lineage => Err(format!(
            "{url} has the state of another cluster, or from before a recovery: start it with an empty directory, and \
             with --raft-peers that list the members"
        )),
        NodeStatusKind::Empty if !lists_member => {
            Err(format!("{url} has no member in its --raft-peers: list them there"))
        }
        NodeStatusKind::Member { .. } | NodeStatusKind::Empty => Ok(()),
    }
}

async fn record(
    inner: &RaftNode,
    raft: &RaftHandle,
    node: CoordinatorId,
    admission: Admission,
) -> Result<(), MembershipAnswer> {
    let state = inner.published.state.borrow().clone();
    if state.admission_of(node) == Some(admission) {
        return Ok(());
    }
    let command = ModelCommand { at_ms: inner.seams.clock.now_ms(), change: Change::Admission { node, admission } };
    changed(raft.client_write(Proposal(Arc::new(command))).await)
}

async fn add(
    inner: &RaftNode,
    raft: &RaftHandle,
    lineage: Lineage,
    node: CoordinatorId,
    url: String,
) -> Result<(), MembershipAnswer> {
    let metrics = raft.metrics();
    let members = list(inner, &metrics.borrow_watched().membership_config);
    check_newcomer(inner, &members, lineage, node, &url).await.map_err(MembershipAnswer::Refused)?;
    record(inner, raft, node, Admission::Added).await?;
    // A leader that lists the node among its peers may already have added it.
    if metrics.borrow_watched().membership_config.get_node(&node).is_none() {
        add_learner(raft, node, url).await?;
    }
    loop {
        let (votes, has_caught_up, is_changing) = {
            let metrics = metrics.borrow_watched();
            if !metrics.state.is_leader() {
                return Err(MembershipAnswer::NotLeader);
            }
            let committed = &metrics.committed_membership_config;
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&node).copied().flatten());
            (
                committed.get_joint_config().iter().all(|voters| voters.contains(&node)),
                matched.is_some_and(|matched| Some(matched.index) >= metrics.last_log_index),
                committed.log_id() != metrics.membership_config.log_id(),
            )
        };
        if votes {
            return Ok(());
        }
        // The leader promotes the nodes that it admits.
        if has_caught_up && !is_changing && !inner.admits(node) {
            changed(raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([node])), false).await)?;
        }
        sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}

async fn add_learner(raft: &RaftHandle, node: CoordinatorId, url: String) -> Result<(), MembershipAnswer> {
    changed(raft.add_learner(node, BasicNode { addr: url }, false).await)
}

/// Removes a node, unless a majority of the remaining voters is down.
async fn remove_for_good(
    inner: &RaftNode,
    raft: &RaftHandle,
    lineage: Lineage,
    node: CoordinatorId,
) -> Result<(), MembershipAnswer> {
    let _removal = inner.removal.lock().await;
    let members = list(inner, &raft.metrics().borrow_watched().membership_config);
    let remaining: Vec<&ClusterMember> = members.iter().filter(|member| member.votes && member.node != node).collect();
    let is_up = async |member: &&ClusterMember| {
        let is_member = |status: NodeStatus| {
            status.node == member.node
                && matches!(status.kind, NodeStatusKind::Member { lineage: own, .. } if own == lineage)
        };
        member.node == inner.config.node || status(inner, &member.url).await.is_ok_and(is_member)
    };
    let answers = join_all(remaining.iter().map(is_up)).await;
    let failing = inner.peer_client.replication_problems();
    let down = remaining.iter().zip(answers).filter(|(member, is_up)| !is_up || failing.contains_key(&member.node));
    let down: Vec<CoordinatorId> = down.map(|(member, _)| member.node).collect();
    if !down.is_empty() && 2 * down.len() >= remaining.len() {
        let names = down.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        return Err(MembershipAnswer::Refused(format!(
            "without coordinator {node}, only {} of {} would be up, which is no quorum: first start or remove those that \
             are down ({names})",
            remaining.len() - down.len(),
            remaining.len()
        )));
    }
    if node == inner.config.node && !remaining.is_empty() {
        // Only a leader that stays can record the removal.
        inner.transfer_leadership(raft, |voter| !down.contains(voter)).await;
        return Err(MembershipAnswer::NotLeader);
    }
    remove(raft, node).await?;
    record(inner, raft, node, Admission::Removed).await
}

async fn remove(raft: &RaftHandle, node: CoordinatorId) -> Result<(), MembershipAnswer> {
    let (votes, is_known, voters) = {
        let receiver = raft.metrics();
        let metrics = receiver.borrow_watched();
        let voters: BTreeSet<CoordinatorId> = metrics.membership_config.voter_ids().collect();
        (voters.contains(&node), metrics.membership_config.get_node(&node).is_some(), voters)
    };
    let nodes = BTreeSet::from([node]);
    if votes && voters.len() == 1 {
        return Err(MembershipAnswer::Refused(format!("coordinator {node} is the only voter")));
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
) -> Result<(), MembershipAnswer> {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(MembershipAnswer::NotLeader),
        Err(error) => Err(MembershipAnswer::Refused(error.to_string())),
    }
}
