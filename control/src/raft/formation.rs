//! Cluster formation: a node without a log either bootstraps a cluster with its peers or joins an existing one.
//!
//! ```text
//!   ask all peers ──┬── one is in a cluster ──> ask it to join: its leader removes this node from the voters, adds it
//!                   │                           as a learner, and promotes it once it has caught up
//!                   └── all are empty, or a majority is and the rest was not reached for 5 s
//!                         └── this node has the lowest id among them
//!                               1. generate a cluster id, ask the others to bind to it
//!                               2. with a majority of all listed bound: write the first members (all listed) into the log
//!                               3. start an election; Raft takes over
//! ```
//! One peer list cannot produce two clusters: a leader needs votes from a majority of all listed peers, a node that has
//! voted in one cluster is never bound to another, and a node that lost its stored vote takes part in a bootstrap only
//! if a majority appears to have lost theirs. Nodes bound to a cluster that never formed can be rebound. A founder
//! whose cluster never formed abandons it and joins the one that did.

use super::consensus::{RaftNode, RaftStartError};
use super::identity::NodeOrigin;
use super::members::CHANGE_MS;
use super::message::{
    FoundRequest, Lineage, MembershipAnswer, MembershipChange, NodeStatus, NodeStatusKind, StatusRequest,
};
use super::net::CallError;
use super::snapshot::SNAPSHOT;
use futures_util::future::join_all;
use openraft::BasicNode;
use rarog_model::ids::{CoordinatorId, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between polls of the peers.
const ROUND_MS: u64 = 100;

/// Timeout for a peer's response.
const RESPONSE_TIMEOUT_MS: u64 = 500;

/// How long an admitted node waits for contact from the leader before it repeats its join request.
const ADMITTED_MS: u64 = 10_000;

/// Bootstraps a single-node cluster.
pub(super) async fn bootstrap_single_node(inner: &RaftNode) -> Result<(), RaftStartError> {
    let cluster = random_cluster_id(inner);
    let failed = |reason: &dyn std::fmt::Display| RaftStartError::Raft(reason.to_string());
    let found = FoundRequest { cluster, initiator: inner.config.node, boot: inner.boot };
    inner.identity.bind(&found).map_err(|error| failed(&error))?;
    initialize(inner, cluster).await.map_err(|reason| failed(&reason))
}

/// Runs until this node is a member of a formed cluster.
pub(super) async fn run(inner: Arc<RaftNode>) {
    let mut closing = inner.closing.subscribe();
    let mut round = FormationRound { last_seen: BTreeMap::new(), began: Instant::now(), admitted: None };
    while !round.is_settled(&inner) {
        round.run_once(&inner).await;
        // Jitter desynchronizes nodes that started together.
        let jitter = inner.seams.entropy.next_u64() % (ROUND_MS / 2);
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            () = sleep(Duration::from_millis(ROUND_MS + jitter)) => {}
        }
    }
    inner.peer_client.set_problem(None);
}

/// State carried between polling rounds.
struct FormationRound {
    /// The time of each peer's last response.
    last_seen: BTreeMap<CoordinatorId, Instant>,
    began: Instant,
    /// When a leader admitted this node.
    admitted: Option<Instant>,
}

impl FormationRound {
    fn is_settled(&self, inner: &RaftNode) -> bool {
        let is_formed = inner.published.state.borrow().cluster.is_some();
        inner.identity.is_member() && (is_formed || inner.log.has_led())
    }

    async fn run_once(&mut self, inner: &RaftNode) {
        if inner.is_alone() {
            return;
        }
        let answers = poll_peers(inner).await;
        for node in answers.keys() {
            self.last_seen.insert(*node, Instant::now());
        }
        let clusters = formed(&answers);
        if clusters.len() > 1 {
            let names: Vec<String> = clusters.iter().map(|(node, of)| format!("{node} to {}", of.cluster)).collect();
            let problem = format!("the peers belong to different clusters: node {}", names.join(", node "));
            inner.peer_client.set_problem(Some(problem));
            return;
        }
        let own = inner.identity.lineage();
        match clusters.into_iter().next() {
            Some((_, cluster)) if own == Some(cluster) && inner.identity.origin() != NodeOrigin::Admitted => {}
            Some((_, cluster)) if inner.identity.is_member() && own != Some(cluster) => abandon(inner, cluster).await,
            Some((_, cluster)) if self.may_join() => self.join(inner, cluster, &answers).await,
            Some(_) => {}
            // Only this node can have been elected in its cluster, so peers that lost their binding can safely be
            // rebound.
            None if is_unelected_founder(inner) => {
                if let Some(own) = own {
                    bind(inner, own.cluster, &answers).await;
                }
            }
            None if inner.identity.is_member() || answers.values().any(NodeStatus::is_member) => {}
            None => self.bootstrap(inner, &answers).await,
        }
    }

    fn may_join(&self) -> bool {
        self.admitted.is_none_or(|admitted| admitted.elapsed() > Duration::from_millis(ADMITTED_MS))
    }

    /// Sends a join request.
    async fn join(&mut self, inner: &RaftNode, cluster: Lineage, answers: &BTreeMap<CoordinatorId, NodeStatus>) {
        let change = MembershipChange::Join { node: inner.config.node, url: inner.own_url() };
        let wait = Duration::from_millis(CHANGE_MS + RESPONSE_TIMEOUT_MS);
        for node in answers.iter().filter(|(_, peer)| peer.is_member()).map(|(node, _)| *node) {
            let Some(url) = inner.peer_client.contacts().remove(&node) else { continue };
            let call = inner.peer_client.call_in(cluster, node, &url, "/raft/v2/members", change.clone(), wait);
            match call.await {
                Ok(MembershipAnswer::Done(lineage)) => match inner.identity.admit(lineage) {
                    Ok(_) => {
                        tracing::info!(node = inner.config.node, cluster = %lineage.cluster, "admitted to a cluster");
                        self.admitted = Some(Instant::now());
                        return;
                    }
                    Err(error) => inner.peer_client.set_problem(Some(format!("disk error: {error}"))),
                },
                Ok(MembershipAnswer::NotLeader) => {}
                Ok(MembershipAnswer::Refused(reason)) => inner.peer_client.set_problem(Some(reason)),
                Err(error) => tracing::debug!(node = inner.config.node, %error, "a peer did not answer"),
            }
        }
    }

    /// Bootstraps a cluster once every peer has responded or timed out, if this node has the lowest id.
    async fn bootstrap(&mut self, inner: &RaftNode, answers: &BTreeMap<CoordinatorId, NodeStatus>) {
        let listed: BTreeSet<CoordinatorId> = inner.config.peers.keys().copied().collect();
        for peer in answers.values() {
            if !peer.peers.iter().eq(&listed) {
                let problem = format!(
                    "the lists of peers differ: node {} has {:?} and this one {:?}; no cluster forms",
                    peer.node, peer.peers, listed
                );
                inner.peer_client.set_problem(Some(problem));
                return;
            }
        }
        let is_absent = |node: &CoordinatorId| {
            let silent_since = self.last_seen.get(node).copied().unwrap_or(self.began);
            silent_since.elapsed() >= Duration::from_millis(inner.config.timings.absent_ms)
        };
        let is_here = |node: &CoordinatorId| *node == inner.config.node || answers.contains_key(node);
        let is_time = listed.iter().all(|node| is_here(node) || is_absent(node));
        let here: Vec<CoordinatorId> = listed.iter().copied().filter(is_here).collect();
        if !is_time || here.len() < majority(inner) || here.first() != Some(&inner.config.node) {
            return;
        }
        if let Err(reason) = try_bootstrap(inner, answers).await {
            tracing::warn!(node = inner.config.node, reason, "no cluster was founded yet");
        }
    }
}

/// Bootstraps a cluster with the peers that responded.
async fn try_bootstrap(inner: &RaftNode, answers: &BTreeMap<CoordinatorId, NodeStatus>) -> Result<(), String> {
    let cluster = random_cluster_id(inner);
    let initiator = inner.config.node;
    let own = FoundRequest { cluster, initiator, boot: inner.boot };
    if !inner.identity.bind(&own).map_err(|error| error.to_string())? {
        return Err("this node has become a member of another cluster".into());
    }
    let bound = 1 + bind(inner, cluster, answers).await;
    if bound < majority(inner) {
        return Err(format!("{bound} of {} nodes are bound to it", inner.config.peers.len()));
    }
    initialize(inner, cluster).await
}

/// Asks all non-member peers to bind to `cluster`. Returns how many did.
async fn bind(inner: &RaftNode, cluster: Uuid, answers: &BTreeMap<CoordinatorId, NodeStatus>) -> usize {
    let blank = answers.values().filter(|peer| !peer.is_member());
    let requests = blank.map(async |peer| {
        let Some(url) = inner.peer_client.url(peer.node, None) else { return false };
        let found = FoundRequest { cluster, initiator: inner.config.node, boot: peer.boot };
        let wait = Duration::from_millis(RESPONSE_TIMEOUT_MS);
        inner.peer_client.post(&url, "/raft/v2/found", &found, wait).await.unwrap_or(false)
    });
    join_all(requests).await.into_iter().filter(|bound| *bound).count()
}

/// Returns whether this node bootstrapped a cluster but was never elected in it.
fn is_unelected_founder(inner: &RaftNode) -> bool {
    inner.identity.is_member()
        && inner.identity.origin() == NodeOrigin::Founder(inner.config.node)
        && !inner.log.has_led()
}

/// Writes the initial membership to the log. From then on, this node cannot be rebound.
async fn initialize(inner: &RaftNode, cluster: Uuid) -> Result<(), String> {
    if !inner.identity.seal(cluster) {
        return Err("another node founded the cluster first".into());
    }
    let raft = inner.raft().ok_or("raft is not running")?;
    let mut members: BTreeMap<CoordinatorId, BasicNode> =
        inner.config.peers.iter().map(|(node, url)| (*node, BasicNode { addr: url.clone() })).collect();
    members.entry(inner.config.node).or_insert_with(|| BasicNode { addr: inner.own_url() });
    tracing::info!(node = inner.config.node, %cluster, members = ?members.keys(), "founding a cluster");
    raft.initialize(members).await.map_err(|error| error.to_string())
}

/// Abandons a cluster that never formed, because the same peers have formed another.
async fn abandon(inner: &RaftNode, formed: Lineage) {
    let own = inner.identity.lineage().map(|own| own.cluster.to_string()).unwrap_or_default();
    if inner.log.has_led() || inner.identity.origin() == NodeOrigin::Admitted {
        let problem = format!(
            "this node belongs to cluster {own}, and its peers to {}: one of them has a wrong list of peers or a wrong folder",
            formed.cluster
        );
        inner.peer_client.set_problem(Some(problem));
        return;
    }
    tracing::warn!(node = inner.config.node, %own, formed = %formed.cluster, "abandoning a cluster that has not formed");
    inner.halt().await;
    let result = async {
        inner.log.clear().await?;
        inner.seams.disk.remove(SNAPSHOT)?;
        inner.identity.forget()
    };
    match result.await {
        Ok(()) => {
            if let Err(error) = inner.launch().await {
                inner.peer_client.set_problem(Some(error.to_string()));
            }
        }
        Err(error) => inner.peer_client.set_problem(Some(format!("disk error: {error}"))),
    }
}

/// Returns the status of every peer that responds.
async fn poll_peers(inner: &RaftNode) -> BTreeMap<CoordinatorId, NodeStatus> {
    let inquiry = StatusRequest { from: inner.config.node, peers: inner.config.peers.keys().copied().collect() };
    let contacts = inner.peer_client.contacts();
    let requests = contacts.iter().map(async |(node, url)| {
        let wait = Duration::from_millis(RESPONSE_TIMEOUT_MS);
        let answer: Result<NodeStatus, _> = inner.peer_client.post(url, "/raft/v2/status", &inquiry, wait).await;
        match answer {
            Ok(status) if status.node == *node => {
                inner.peer_client.set_problem_with(*node, None);
                Some((*node, status))
            }
            Ok(status) => {
                let problem = format!("{url} is node {}, and not {node}: the lists of peers differ", status.node);
                inner.peer_client.set_problem_with(*node, Some(problem));
                None
            }
            Err(error) => {
                if matches!(error, CallError::Refused(_) | CallError::Unauthorized(_)) {
                    inner.peer_client.set_problem_with(*node, Some(error.to_string()));
                }
                None
            }
        }
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// The clusters that have formed, each with one of its nodes.
fn formed(answers: &BTreeMap<CoordinatorId, NodeStatus>) -> Vec<(CoordinatorId, Lineage)> {
    let mut clusters: Vec<(CoordinatorId, Lineage)> = Vec::new();
    for (node, peer) in answers {
        if let NodeStatusKind::Member { lineage, is_formed: true } = peer.kind
            && !clusters.iter().any(|(_, known)| known.cluster == lineage.cluster)
        {
            clusters.push((*node, lineage));
        }
    }
    clusters
}

impl NodeStatus {
    fn is_member(&self) -> bool {
        matches!(self.kind, NodeStatusKind::Member { .. })
    }
}

fn majority(inner: &RaftNode) -> usize {
    inner.config.peers.len() / 2 + 1
}

fn random_cluster_id(inner: &RaftNode) -> Uuid {
    let high = inner.seams.entropy.next_u64();
    let low = inner.seams.entropy.next_u64();
    uuid::Builder::from_random_bytes(((u128::from(high) << 64) | u128::from(low)).to_be_bytes()).into_uuid()
}
