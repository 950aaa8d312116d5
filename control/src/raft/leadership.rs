//! Background tasks that track the current leader and, on the leader, reconcile cluster membership.
//!
//! Invariant: every step is idempotent, so a new leader can finish the work of a failed one.

use super::consensus::{Leadership, RaftNode};
use super::members;
use super::types::{Proposal, RaftHandle, TypeConfig};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{ChangeMembers, Instant as _, RaftMetrics, ServerState};
use rarog_model::command::{Change, ModelCommand};
use rarog_model::ids::CoordinatorId;
use rarog_model::protocol::PROTOCOL;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Interval at which leadership is rechecked even if nothing has changed.
const POLL_INTERVAL_MS: u64 = 50;

/// Maximum sleep while the metrics are unchanged.
const IDLE_MS: u64 = 5_000;

/// Interval between membership reconciliations on the leader.
const RECONCILE_INTERVAL_MS: u64 = 200;

/// Timeout for one reconciliation step.
const STEP_MS: u64 = 5_000;

/// How long a committed joint configuration is left to the call that began the change.
const JOINT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum lag, in entries, at which a learner is promoted to voter.
const PROMOTE_LAG: u64 = 100;

/// Log size that triggers a snapshot regardless of the entry count.
const LOG_LIMIT_BYTES: usize = 64 << 20;

/// Keeps [`RaftNode::leadership`] up to date, and runs Raft's timers.
pub(super) async fn watch_leadership(inner: Arc<RaftNode>) {
    let mut closing = inner.closing.subscribe();
    let mut applied = inner.published.applied.subscribe();
    loop {
        let Some(raft) = inner.raft() else {
            announce(&inner, Leadership::default());
            inner.peer_client.set_quorum_acked_at(None);
            tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => return,
                () = sleep(Duration::from_millis(POLL_INTERVAL_MS)) => continue,
            }
        };
        let mut metrics = raft.metrics();
        let mut heartbeat_due = Instant::now();
        loop {
            let duty = {
                let metrics = metrics.borrow_watched();
                update_leadership(&inner, &metrics);
                TimerDuty::of(&inner, &metrics)
            };
            raft.runtime_config().tick(duty == TimerDuty::Tick);
            let now = Instant::now();
            let interval = Duration::from_millis(inner.config.timings.heartbeat_ms);
            if duty == TimerDuty::SendHeartbeats && heartbeat_due <= now {
                heartbeat_due = now + interval;
                // The metrics show it if Raft has failed.
                _ = timeout(interval, raft.trigger().heartbeat()).await;
            }
            let next = match duty {
                TimerDuty::Tick => now + Duration::from_millis(POLL_INTERVAL_MS),
                TimerDuty::SendHeartbeats => heartbeat_due,
                TimerDuty::IdleUntil(until) => until,
            };
            let has_ended = tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => {
                    announce(&inner, Leadership::default());
                    return;
                }
                changed = metrics.changed() => changed.is_err(),
                changed = applied.changed() => changed.is_err(),
                () = sleep_until(next) => inner.raft().is_none(),
            };
            if has_ended {
                sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
                break;
            }
        }
    }
}

/// Raft's ticks drive heartbeats and elections, about a hundred times a second. They are enabled only while an election can be due.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimerDuty {
    Tick,
    SendHeartbeats,
    IdleUntil(Instant),
}

impl TimerDuty {
    fn of(inner: &RaftNode, metrics: &RaftMetrics<TypeConfig>) -> TimerDuty {
        let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
        let is_alone = memberships.iter().all(|members| members.nodes().map(|(id, _)| *id).eq([metrics.id]));
        let now = Instant::now();
        let election_timeout = Duration::from_millis(inner.config.timings.election_min_ms);
        let earliest_election = inner.contact().map(|(contact, _)| contact + election_timeout).filter(|at| *at > now);
        match metrics.state {
            _ if metrics.running_state.is_err() => TimerDuty::Tick,
            ServerState::Leader if is_alone => TimerDuty::IdleUntil(now + Duration::from_millis(IDLE_MS)),
            ServerState::Leader => TimerDuty::SendHeartbeats,
            ServerState::Follower if inner.leadership.borrow().leader.is_some() => {
                earliest_election.map_or(TimerDuty::Tick, TimerDuty::IdleUntil)
            }
            _ => TimerDuty::Tick,
        }
    }
}

/// Derives the current leader from the metrics and publishes it.
fn update_leadership(inner: &RaftNode, metrics: &RaftMetrics<TypeConfig>) {
    if let Err(fatal) = &metrics.running_state {
        inner.peer_client.set_quorum_acked_at(None);
        announce(inner, Leadership { term: metrics.current_term, ..Leadership::default() });
        if !matches!(fatal, Fatal::Stopped) {
            let reason =
                format!("this coordinator no longer participates in the cluster until it is restarted: {fatal}");
            inner.peer_client.set_problem(Some(reason.clone()));
            inner.fatal_error.send_if_modified(|known| known.replace(reason).is_none());
        }
        return;
    }
    let leads = metrics.state.is_leader();
    let is_only_voter = metrics.membership_config.voter_ids().eq([metrics.id]);
    let acked_at = match metrics.last_quorum_acked {
        _ if !leads => None,
        // A single voter is its own majority, so the quorum age stays zero until the next poll.
        _ if is_only_voter => Some(Instant::now() + Duration::from_millis(IDLE_MS)),
        Some(acked) => Some(Instant::now() - acked.elapsed()),
        // It was elected a moment ago, by a majority.
        None => Some(Instant::now() - inner.peer_client.quorum_age().unwrap_or_default()),
    };
    inner.peer_client.set_quorum_acked_at(acked_at);
    let stale = Duration::from_millis(inner.config.timings.election_max_ms * 2);
    let age = match inner.peer_client.quorum_age() {
        Some(age) => Some(age),
        None => inner.contact().map(|(contact, _)| contact.elapsed()),
    };
    let leader = metrics.current_leader.filter(|_| age.is_some_and(|age| age <= stale));
    let url = leader.and_then(|leader| inner.peer_client.url(leader, metrics.membership_config.get_node(&leader)));
    let applied = *inner.published.applied.borrow();
    let is_caught_up = applied.is_some_and(|applied| *applied.leader_id == metrics.current_term);
    let is_self = leads && leader.is_some() && is_caught_up;
    announce(inner, Leadership { term: metrics.current_term, leader, url, is_self });
}

fn announce(inner: &RaftNode, now: Leadership) {
    inner.leadership.send_if_modified(|known| {
        let is_new = *known != now;
        *known = now;
        is_new
    });
}

/// Reconciles the membership while this node is the leader.
pub(super) async fn lead(inner: Arc<RaftNode>) {
    let mut closing = inner.closing.subscribe();
    let mut leadership = inner.leadership.subscribe();
    let mut joint = None;
    let mut term = (0, Instant::now());
    loop {
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            leads = leadership.wait_for(|now| now.is_self) => if leads.is_err() { return },
        }
        let Some(raft) = inner.raft() else {
            sleep(Duration::from_millis(RECONCILE_INTERVAL_MS)).await;
            continue;
        };
        let mut receiver = raft.metrics();
        let metrics = receiver.borrow_and_update().clone();
        if term.0 != metrics.current_term {
            term = (metrics.current_term, Instant::now());
        }
        let step = async {
            finish_change(&raft, &metrics, &mut joint).await;
            reconcile(&inner, &raft, &metrics, term.1).await;
        };
        if timeout(Duration::from_millis(STEP_MS), step).await.is_err() {
            tracing::warn!(node = inner.config.node, "cannot update the membership: no quorum is responding");
        }
        drop(raft);
        sleep(Duration::from_millis(RECONCILE_INTERVAL_MS)).await;
        _ = timeout(Duration::from_millis(IDLE_MS), receiver.changed()).await;
    }
}

/// Takes the second step of a change of voters whose caller has not, because it was interrupted or was another leader.
/// `joint` has the log index of the committed joint configuration, and when it was first seen.
async fn finish_change(raft: &RaftHandle, metrics: &RaftMetrics<TypeConfig>, joint: &mut Option<(u64, Instant)>) {
    let config = &metrics.membership_config;
    let is_joint =
        config.get_joint_config().len() > 1 && config.log_id() == metrics.committed_membership_config.log_id();
    let index = if is_joint { config.log_id().as_ref().map(|id| id.index) } else { None };
    joint.take_if(|(known, _)| Some(*known) != index);
    let Some(index) = index else { return };
    if joint.get_or_insert((index, Instant::now())).1.elapsed() < JOINT_TIMEOUT {
        return;
    }
    tracing::info!(node = metrics.id, "completing an interrupted change of members");
    // A change without voters leads to the later of the two configurations.
    if let Err(error) = raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await {
        tracing::warn!(node = metrics.id, %error, "cannot complete the change of members");
    }
}

/// Runs one reconciliation step: records membership changes, promotes learners and triggers snapshots.
async fn reconcile(inner: &RaftNode, raft: &RaftHandle, metrics: &RaftMetrics<TypeConfig>, leading_since: Instant) {
    for change in pending_changes(inner, metrics, leading_since) {
        let command = ModelCommand { at_ms: inner.seams.clock.now_ms(), change };
        if let Err(error) = raft.client_write(Proposal(Arc::new(command))).await {
            tracing::debug!(node = metrics.id, %error, "deferring a change to the cluster's own configuration");
            return;
        }
    }
    let ready = ready_learners(inner, metrics);
    if !ready.is_empty() {
        tracing::info!(node = metrics.id, ?ready, "promoting coordinators that have caught up to voters");
        if let Err(error) = raft.change_membership(ChangeMembers::AddVoterIds(ready), false).await {
            tracing::warn!(node = metrics.id, %error, "cannot promote coordinators to voters");
        }
    }
    if inner.log.bytes_after(metrics.snapshot.as_ref()) > LOG_LIMIT_BYTES
        && let Err(error) = raft.trigger().snapshot().await
    {
        tracing::warn!(node = metrics.id, %error, "cannot trigger a snapshot");
    }
}

/// Returns the changes that bring the protocol, the cluster id and the coordinator list in the state up to date.
fn pending_changes(inner: &RaftNode, metrics: &RaftMetrics<TypeConfig>, leading_since: Instant) -> Vec<Change> {
    let state = inner.published.state.borrow().clone();
    let members = members::list(inner, &metrics.membership_config);
    let mut changes = Vec::new();
    if state.protocol < PROTOCOL {
        let releases = inner.peer_client.releases();
        let mut others = members.iter().filter(|member| member.node != metrics.id);
        if state.cluster.is_none() || others.all(|member| releases.is_upgraded_or_absent(&member.url, leading_since)) {
            changes.push(Change::Protocol { protocol: PROTOCOL });
        }
    }
    if state.cluster.is_none()
        && let Some(lineage) = inner.identity.lineage()
    {
        changes.push(Change::Form { cluster: lineage.cluster });
    }
    for member in &members {
        if state.coordinator_url(member.node) != Some(&member.url) {
            changes.push(Change::Coordinator { node: member.node, address: Some(member.url.clone()) });
        }
    }
    for (node, _) in state.coordinator_urls() {
        if !members.iter().any(|member| member.node == node) {
            changes.push(Change::Coordinator { node, address: None });
        }
    }
    changes
}

/// Returns the learners that are meant to vote and have nearly caught up.
fn ready_learners(inner: &RaftNode, metrics: &RaftMetrics<TypeConfig>) -> BTreeSet<CoordinatorId> {
    let matched = metrics.replication.as_ref();
    let has_caught_up = |node: &CoordinatorId| {
        let position = matched.and_then(|matched| matched.get(node).copied().flatten());
        position.is_some_and(|position| position.index + PROMOTE_LAG >= metrics.last_log_index.unwrap_or(0))
    };
    let learners = metrics.membership_config.membership().learner_ids();
    learners.filter(|node| inner.admits(*node) && has_caught_up(node)).collect()
}
