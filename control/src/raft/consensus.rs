//! The coordinator's handle to its Raft node.
//!
//! Invariant: clones share one node, which stops participating after [`Consensus::shutdown`].

use super::identity::{IdentityError, NodeIdentity};
use super::journal::{Flush, JournalError};
use super::log::RaftLog;
use super::machine::{PublishedState, StateMachine};
use super::net::{Network, PeerClient};
use super::types::{LogId, RaftHandle, Runtime};
use super::{failure_detector, formation, leadership, removal};
use crate::migrate::coordinators::PeerReleases;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use rarog_api::auth::ApiKeys;
use rarog_api::http_client::HttpClient;
use rarog_api::seams::Seams;
use rarog_model::ids::{CoordinatorId, Uuid};
use rarog_model::state::{Admission, ClusterState, ZoneOrigin};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Timeout for the leadership transfer at shutdown.
const TRANSFER_MS: u64 = 1_000;

/// The interval between attempts to record the zone.
const ZONE_INTERVAL: Duration = Duration::from_millis(250);

/// Configuration of a Raft node.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    pub node: CoordinatorId,
    /// The URLs (`http://host:port`) of all coordinators by id, including this one. Without other peers, the node forms
    /// a single-node cluster.
    pub peers: BTreeMap<CoordinatorId, String>,
    /// Coordinators authenticate each other with admin keys.
    pub keys: ApiKeys,
    pub timings: Timings,
    /// How the log is flushed to disk.
    pub flush: Flush,
}

/// Raft timeouts and snapshot thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Lower bound of the election timeout, inclusive.
    pub election_min_ms: u64,
    /// Upper bound of the election timeout, exclusive.
    pub election_max_ms: u64,
    /// How long a peer may be unreachable before a new cluster forms without it.
    pub absent_ms: u64,
    /// Commands after which the log is replaced by a snapshot.
    pub snapshot_every: u64,
    /// Number of entries retained before a snapshot, for followers that lag slightly.
    pub keep_entries: u64,
}

impl Default for Timings {
    fn default() -> Timings {
        Timings {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            absent_ms: 5_000,
            snapshot_every: 5_000,
            keep_entries: 1_000,
        }
    }
}

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RaftStartError {
    /// The peers do not include the node.
    #[error(
        "coordinator {node} is not among its peers {peers:?}: list it, with the address at which the others reach it"
    )]
    NotListed { node: CoordinatorId, peers: Vec<CoordinatorId> },
    /// The timeouts are invalid.
    #[error("invalid Raft timeouts: {0}")]
    Timings(String),
    /// The log or the snapshot cannot be read.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The identity file is unreadable or belongs to another node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// There is no state to recover.
    #[error("there is no state in {0}: a cluster can be recovered only where its state is")]
    NothingToRecover(String),
    /// A removed node would split its cluster if it was recovered.
    #[error("{}; they have a leader, so they need no recovery", removal::ADVICE)]
    Removed,
    /// Any other Raft error.
    #[error("raft cannot start: {0}")]
    Raft(String),
}

/// This node's view of the current leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// The leader, if one is known and was in contact recently.
    pub leader: Option<CoordinatorId>,
    pub url: Option<String>,
    /// Whether this node is the leader and has applied all entries committed in earlier terms.
    pub is_self: bool,
}

/// The Raft state of one coordinator.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RaftMetrics {
    /// This node.
    pub id: CoordinatorId,
    /// `Leader`, `Follower`, `Candidate`, `Learner` or `Shutdown`.
    pub state: String,
    pub current_term: u64,
    /// The leader, if one is known and was in contact recently.
    pub current_leader: Option<CoordinatorId>,
    /// Index of the last applied entry.
    pub last_applied: Option<u64>,
    /// Index of the last entry.
    pub last_log_index: Option<u64>,
    /// Index of the last committed entry.
    pub committed: Option<u64>,
    /// Index of the last entry in the snapshot.
    pub snapshot: Option<u64>,
    pub membership: Vec<rarog_api::types::ClusterMember>,
    /// On the leader, the replication progress of the other members by node id.
    #[schemars(with = "BTreeMap<String, PeerLag>")]
    pub peers: BTreeMap<CoordinatorId, PeerLag>,
    pub cluster: Option<Uuid>,
    /// What prevents this node from participating.
    pub problem: Option<String>,
}

/// The replication progress of a member, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct PeerLag {
    /// Index of its last replicated entry.
    pub matched: Option<u64>,
    /// Number of entries it is missing.
    pub lag: u64,
}

/// A running Raft node: submits changes, serves reads and reports the current leader.
#[derive(Clone)]
pub struct Consensus {
    pub(super) inner: Arc<RaftNode>,
}

/// State shared by the node's tasks.
pub(super) struct RaftNode {
    pub(super) config: RaftConfig,
    pub(super) seams: Seams,
    /// A random id of this process.
    pub(super) boot: u64,
    pub(super) peer_client: PeerClient,
    pub(super) identity: Arc<NodeIdentity>,
    pub(super) log: RaftLog,
    pub(super) published: Arc<PublishedState>,
    pub(super) leadership: watch::Sender<Leadership>,
    /// Whether shutdown was requested.
    pub(super) closing: watch::Sender<bool>,
    /// The fatal error that stopped the node, if any.
    pub(super) fatal_error: watch::Sender<Option<String>>,
    raft: Mutex<Option<RaftHandle>>,
    /// The time of the last contact with a leader, and the age of that leader's last quorum acknowledgement at the
    /// time.
    contact: Mutex<Option<(Instant, Duration)>>,
    /// Whether the failure detector has an open connection to the leader.
    pub(super) watches_leader: AtomicBool,
    /// Held by the leader from the check of a removal until it is committed.
    pub(super) removal: tokio::sync::Mutex<()>,
    /// Whether a member has said that this node has been removed.
    pub(super) is_removed: AtomicBool,
}

impl Consensus {
    /// Starts a node from its persisted state. Returns before it has joined a cluster, unless it is the only node. The
    /// caller must serve [`Consensus::routes`] at the node's advertised URL.
    pub async fn start(config: RaftConfig, seams: Seams) -> Result<Consensus, RaftStartError> {
        if !config.peers.is_empty() && !config.peers.contains_key(&config.node) {
            let peers = config.peers.keys().copied().collect();
            return Err(RaftStartError::NotListed { node: config.node, peers });
        }
        let log = RaftLog::open(seams.disk.clone(), config.flush)?;
        let identity = Arc::new(NodeIdentity::open(seams.disk.clone(), log.clone(), config.node)?);
        let client = HttpClient::new(seams.net.clone());
        let published = Arc::<PublishedState>::default();
        let releases = PeerReleases::new(client.clone(), published.state.subscribe());
        let peer_client =
            PeerClient::new(config.node, client, config.keys.clone(), config.peers.clone(), identity.clone(), releases);
        let inner = Arc::new(RaftNode {
            boot: seams.entropy.next_u64(),
            config,
            seams,
            peer_client,
            identity,
            log,
            published,
            leadership: watch::Sender::new(Leadership::default()),
            closing: watch::Sender::new(false),
            fatal_error: watch::Sender::new(None),
            raft: Mutex::default(),
            contact: Mutex::default(),
            watches_leader: AtomicBool::new(false),
            removal: Default::default(),
            is_removed: AtomicBool::new(false),
        });
        inner.launch().await?;
        if inner.is_alone() && !inner.identity.is_member() {
            formation::bootstrap_single_node(&inner).await?;
        }
        tokio::spawn(leadership::watch_leadership(inner.clone()));
        tokio::spawn(leadership::lead(inner.clone()));
        tokio::spawn(failure_detector::watch(inner.clone()));
        tokio::spawn(formation::run(inner.clone()));
        tokio::spawn(removal::watch(inner.clone()));
        Ok(Consensus { inner })
    }

    /// This node's id.
    pub fn node(&self) -> CoordinatorId {
        self.inner.config.node
    }

    /// The cluster, once this node is in one.
    pub fn cluster(&self) -> Option<Uuid> {
        Some(self.inner.identity.lineage()?.cluster)
    }

    /// Returns the local copy of the state, which may be stale.
    pub fn state(&self) -> Arc<ClusterState> {
        self.inner.published.state.borrow().clone()
    }

    /// Subscribes to state changes.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.inner.published.state.subscribe()
    }

    /// Returns this node's view of the current leader.
    pub fn leadership(&self) -> Leadership {
        self.inner.leadership.borrow().clone()
    }

    /// Returns whether this node has an open connection to the leader, which lets it detect the leader's exit
    /// immediately.
    pub fn watches_leader(&self) -> bool {
        self.inner.watches_leader.load(Relaxed)
    }

    /// Subscribes to leadership changes.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Returns whether this node was in contact with a quorum within `limit`, either as the leader or through the
    /// leader.
    pub fn has_quorum_within(&self, limit: Duration) -> bool {
        if let Some(age) = self.inner.peer_client.quorum_age() {
            return age <= limit;
        }
        self.inner.contact().is_some_and(|(last_contact, before)| last_contact.elapsed() + before <= limit)
    }

    /// Returns whether this node knows that it has been removed from its cluster.
    pub fn is_removed(&self) -> bool {
        self.inner.is_removed.load(Relaxed)
    }

    /// On the leader, returns why members do not accept its log.
    pub fn replication_problems(&self) -> BTreeMap<CoordinatorId, String> {
        self.inner.peer_client.replication_problems()
    }

    /// Returns the fatal error (a disk failure) that stopped this node, if any. Recovery requires a restart.
    pub fn fatal_error(&self) -> Option<String> {
        self.inner.fatal_error.borrow().clone()
    }

    /// Waits for a fatal error and returns it.
    pub async fn wait_for_fatal_error(&self) -> String {
        let mut fatal_error = self.inner.fatal_error.subscribe();
        let reason = fatal_error.wait_for(Option::is_some).await.expect("its sender lives as long as this node");
        reason.clone().unwrap_or_default()
    }

    pub fn metrics(&self) -> RaftMetrics {
        self.inner.metrics()
    }

    /// Transfers leadership if this node is the leader, then stops Raft.
    pub async fn shutdown(&self) {
        if let Some(raft) = self.inner.raft() {
            self.inner.transfer_leadership(&raft, |_| true).await;
        }
        self.inner.closing.send_replace(true);
        self.inner.halt().await;
    }

    /// Keeps what `origin` says about this coordinator's zone in the state. Never returns.
    pub async fn keep_zone(&self, name: Option<&str>, origin: ZoneOrigin) {
        let mut states = self.watch();
        loop {
            let change = states.borrow_and_update().coordinator_zone_change(self.node(), name, origin);
            if let Some(change) = change {
                // It is submitted again if it is still needed.
                _ = self.submit(change, ZONE_INTERVAL).await;
            }
            tokio::time::sleep(ZONE_INTERVAL).await;
            _ = states.wait_for(|state| state.coordinator_zone_change(self.node(), name, origin).is_some()).await;
        }
    }
}

impl RaftNode {
    /// Transfers leadership to the most up-to-date of the eligible voters. Waits for that to complete.
    pub(super) async fn transfer_leadership(&self, raft: &RaftHandle, is_eligible: impl Fn(&CoordinatorId) -> bool) {
        let metrics = raft.metrics().borrow_watched().clone();
        let voters: Vec<CoordinatorId> = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id).collect();
        let matched = metrics.replication.unwrap_or_default();
        let target = voters.into_iter().filter(is_eligible).max_by_key(|id| matched.get(id).copied().flatten());
        let Some(target) = target else { return };
        if !metrics.state.is_leader() || raft.trigger().transfer_leader(target).await.is_err() {
            return;
        }
        let mut leadership = self.leadership.subscribe();
        let is_done = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != metrics.id));
        if tokio::time::timeout(Duration::from_millis(TRANSFER_MS), is_done).await.is_err() {
            tracing::warn!(node = metrics.id, target, "the leadership transfer timed out");
        }
    }

    /// Returns whether a node may join, and vote once it has caught up.
    pub(super) fn admits(&self, node: CoordinatorId) -> bool {
        match self.published.state.borrow().admission_of(node) {
            Some(admission) => admission == Admission::Added,
            None => self.config.peers.contains_key(&node),
        }
    }

    /// Returns whether this node has no other peers and should therefore bootstrap a single-node cluster.
    pub(super) fn is_alone(&self) -> bool {
        self.config.peers.len() <= 1
    }

    /// This node's advertised URL.
    pub(super) fn own_url(&self) -> String {
        self.config.peers.get(&self.config.node).cloned().unwrap_or_default()
    }

    /// The running node.
    pub(super) fn raft(&self) -> Option<RaftHandle> {
        self.raft.lock().clone()
    }

    /// Starts Raft from the persisted state.
    pub(super) async fn launch(&self) -> Result<(), RaftStartError> {
        let config = self.raft_config().map_err(RaftStartError::Timings)?;
        let machine = StateMachine::new(self.seams.disk.clone(), self.config.flush, self.published.clone())?;
        let network = Network(self.peer_client.clone());
        let starting = RaftHandle::new(self.config.node, Arc::new(config), network, self.log.clone(), machine);
        let raft = Runtime::scope(self.seams.entropy.next_u64(), starting).await;
        *self.raft.lock() = Some(raft.map_err(|error| RaftStartError::Raft(error.to_string()))?);
        Ok(())
    }

    /// Stops Raft and leaves its files unchanged.
    pub(super) async fn halt(&self) {
        let raft = self.raft.lock().take();
        if let Some(raft) = raft
            && let Err(error) = raft.shutdown().await
        {
            tracing::warn!(node = self.config.node, %error, "raft did not shut down cleanly");
        }
    }

    fn raft_config(&self) -> Result<Config, String> {
        let timings = self.config.timings;
        let config = Config {
            cluster_name: "rarog".into(),
            heartbeat_interval: timings.heartbeat_ms,
            election_timeout_min: timings.election_min_ms,
            election_timeout_max: timings.election_max_ms,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(timings.snapshot_every),
            max_in_snapshot_log_to_keep: timings.keep_entries,
            replication_lag_threshold: timings.snapshot_every,
            enable_pre_vote: Some(true),
            // A restarted leader must be re-elected, because its state is rebuilt from the log.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        config.validate().map_err(|error| error.to_string())
    }

    pub(super) fn record_leader_contact(&self, quorum_age: Duration) {
        *self.contact.lock() = Some((Instant::now(), quorum_age));
    }

    /// Returns the time of the last contact with a leader, and the age of that leader's last quorum acknowledgement at
    /// the time.
    pub(super) fn contact(&self) -> Option<(Instant, Duration)> {
        *self.contact.lock()
    }

    pub(super) fn metrics(&self) -> RaftMetrics {
        let leadership = self.leadership.borrow().clone();
        let mut report = RaftMetrics {
            id: self.config.node,
            state: "Shutdown".into(),
            current_term: leadership.term,
            current_leader: leadership.leader,
            last_applied: None,
            last_log_index: None,
            committed: None,
            snapshot: None,
            membership: Vec::new(),
            peers: BTreeMap::new(),
            cluster: self.identity.lineage().map(|lineage| lineage.cluster),
            problem: if self.is_removed.load(Relaxed) {
                Some(removal::ADVICE.into())
            } else {
                self.peer_client.problem()
            },
        };
        let Some(raft) = self.raft() else { return report };
        let receiver = raft.metrics();
        let metrics = receiver.borrow_watched();
        let index = |position: &Option<LogId>| position.as_ref().map(|position| position.index);
        report.state = format!("{:?}", metrics.state);
        report.current_term = metrics.current_term;
        report.last_applied = index(&metrics.last_applied);
        report.last_log_index = metrics.last_log_index;
        report.committed = index(&metrics.local_committed);
        report.snapshot = index(&metrics.snapshot);
        report.membership = super::members::list(self, &metrics.committed_membership_config);
        let last = metrics.last_log_index.map_or(0, |last| last + 1);
        for (peer, matched) in metrics.replication.iter().flatten().filter(|(peer, _)| **peer != metrics.id) {
            let matched = index(matched);
            let lag = last.saturating_sub(matched.map_or(0, |matched| matched + 1));
            report.peers.insert(*peer, PeerLag { matched, lag });
        }
        report
    }
}
