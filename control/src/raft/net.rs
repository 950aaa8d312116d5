//! The RPC client for other members, used by openraft and by this crate.
//!
//! Invariant: every call carries this node's cluster id. A response from another cluster is logged once, as an error
//! that names both clusters.

use super::identity::NodeIdentity;
use super::message::{self, AppendRequest, InstallRequest, Invitation, Lineage, RaftReply, RaftRequest};
use super::types::{RaftSnapshot, TypeConfig, Vote};
use crate::migrate::coordinators::PeerReleases;
use crate::migrate::raft::request_to_v5;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode, OptionalSend};
use parking_lot::Mutex;
use rarog_api::auth::{ApiKeys, key_headers};
use rarog_api::http_client::{HttpClient, HttpError, HttpResponse};
use rarog_api::seams::BoxStream;
use rarog_model::ids::CoordinatorId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for replicating entries to a peer.
const APPEND_MS: u64 = 2_000;

/// Timeout for installing a snapshot on a peer.
pub(super) const SNAPSHOT_MS: u64 = 60_000;

/// Delay before retrying an unreachable peer.
const BACKOFF_MS: u64 = 100;

/// A member is reported after it has not accepted the leader's log for this long.
const REPLICATION_LIMIT: Duration = Duration::from_secs(2);

/// A failure that has not recurred for this long is forgotten.
const FAILURE_LIFETIME: Duration = Duration::from_secs(3);

/// An error from a call to a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallError {
    /// A transport error.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The peer received the call and rejected it.
    #[error("{0}")]
    Refused(String),
    #[error("{0} refuses the API key of this coordinator (401): all coordinators need an admin key in common")]
    Unauthorized(String),
    #[error("node {0} at {1} has not joined the cluster yet")]
    NotJoined(CoordinatorId, String),
    /// The response was unusable, and the peer may have processed the call.
    #[error("{0}")]
    Garbled(String),
}

impl CallError {
    /// Returns whether the peer may have processed the call.
    pub(super) fn may_have_been_processed(&self) -> bool {
        match self {
            CallError::Http(error) => error.may_have_been_sent(),
            CallError::Refused(_) | CallError::Unauthorized(_) | CallError::NotJoined(..) => false,
            CallError::Garbled(_) => true,
        }
    }
}

/// A client for calling other members. Clones share their state.
#[derive(Clone)]
pub(super) struct PeerClient {
    shared: Arc<PeerClientState>,
}

struct PeerClientState {
    node: CoordinatorId,
    client: HttpClient,
    releases: PeerReleases,
    keys: ApiKeys,
    /// The URLs of the configured peers.
    peers: BTreeMap<CoordinatorId, String>,
    /// The latest one that this node has received.
    invitation: Mutex<Option<Invitation>>,
    identity: Arc<NodeIdentity>,
    /// The time of the last quorum acknowledgement, if this node is the leader.
    quorum_acked_at: Mutex<Option<Instant>>,
    /// Human-readable problems that prevent participation, keyed by the node concerned.
    problems: Mutex<BTreeMap<CoordinatorId, String>>,
    /// Unreachable members, with the time of the first failure and whether it has been logged.
    unreachable: Mutex<BTreeMap<CoordinatorId, (Instant, bool)>>,
    /// The members that have not answered the latest appends with success.
    appends: Mutex<BTreeMap<CoordinatorId, PendingAppends>>,
    /// The latest refusal of this node's keys.
    key_refusal: Mutex<Option<(Instant, String)>>,
}

struct PendingAppends {
    first: Instant,
    last: Instant,
    error: Option<String>,
}

impl PeerClient {
    pub(super) fn new(
        node: CoordinatorId,
        client: HttpClient,
        keys: ApiKeys,
        peers: BTreeMap<CoordinatorId, String>,
        identity: Arc<NodeIdentity>,
        releases: PeerReleases,
    ) -> PeerClient {
        let (quorum_acked_at, problems, unreachable, appends, key_refusal, invitation) = Default::default();
        PeerClient {
            shared: Arc::new(PeerClientState {
                node,
                client,
                releases,
                keys,
                appends,
                key_refusal,
                peers,
                invitation,
                identity,
                quorum_acked_at,
                problems,
                unreachable,
            }),
        }
    }

    /// Returns a node's configured URL, falling back to the one in the membership.
    pub(super) fn url(&self, node: CoordinatorId, known: Option<&BasicNode>) -> Option<String> {
        self.shared.peers.get(&node).cloned().or_else(|| known.map(|known| known.addr.clone()))
    }

    pub(super) fn releases(&self) -> &PeerReleases {
        &self.shared.releases
    }

    pub(super) fn set_invitation(&self, invitation: Invitation) {
        *self.shared.invitation.lock() = Some(invitation);
    }

    /// Returns the URLs of the nodes that may admit this one: its other configured peers, and a leader that has invited it.
    pub(super) fn contacts(&self) -> BTreeMap<CoordinatorId, String> {
        let invited = self.shared.invitation.lock().clone().map(|Invitation { leader, url }| (leader, url));
        invited.into_iter().chain(self.shared.peers.clone()).filter(|(node, _)| *node != self.shared.node).collect()
    }

    /// Records the time of the last quorum acknowledgement, or `None` if this node is not the leader.
    pub(super) fn set_quorum_acked_at(&self, acked_at: Option<Instant>) {
        *self.shared.quorum_acked_at.lock() = acked_at;
    }

    /// Returns the time since the last quorum acknowledgement, if this node is the leader.
    pub(super) fn quorum_age(&self) -> Option<Duration> {
        let acked_at = self.shared.quorum_acked_at.lock();
        acked_at.map(|acked_at| acked_at.elapsed())
    }

    /// Returns a problem that prevents this node from participating, if any.
    pub(super) fn problem(&self) -> Option<String> {
        // A leader reports the refusals of its members as theirs.
        let refusal = self.shared.key_refusal.lock().clone().filter(|_| self.quorum_age().is_none());
        let refusal = refusal.filter(|(at, _)| at.elapsed() < FAILURE_LIFETIME).map(|(_, reason)| reason);
        self.shared.problems.lock().values().next().cloned().or(refusal)
    }

    pub(super) fn replication_problems(&self) -> BTreeMap<CoordinatorId, String> {
        let appends = self.shared.appends.lock();
        let lasting = appends
            .iter()
            .filter(|(_, of)| of.last.elapsed() < FAILURE_LIFETIME && of.first.elapsed() > REPLICATION_LIMIT);
        lasting.map(|(node, of)| (*node, of.error.clone().unwrap_or_else(|| "it does not respond".into()))).collect()
    }

    /// Sends entries or a heartbeat. An append that times out is dropped, so it counts as failed until it succeeds.
    async fn append<R: DeserializeOwned>(
        &self,
        to: CoordinatorId,
        url: &str,
        append: AppendRequest,
    ) -> Result<R, CallError> {
        {
            let now = Instant::now();
            let mut appends = self.shared.appends.lock();
            appends.retain(|_, of| of.last.elapsed() < FAILURE_LIFETIME);
            appends.entry(to).or_insert(PendingAppends { first: now, last: now, error: None }).last = now;
        }
        let result = self.call(to, url, "/raft/v2/append", append, Duration::from_millis(APPEND_MS)).await;
        if let (Err(CallError::NotJoined(..)), Some(own_url)) = (&result, self.url(self.shared.node, None)) {
            let invitation = Invitation { leader: self.shared.node, url: own_url };
            // The next append repeats it.
            _ = self.post::<_, ()>(url, "/raft/v2/invite", &invitation, Duration::from_millis(APPEND_MS)).await;
        }
        let mut appends = self.shared.appends.lock();
        match &result {
            Ok(_) => _ = appends.remove(&to),
            Err(error) => _ = appends.entry(to).and_modify(|of| of.error = Some(error.to_string())),
        }
        result
    }

    /// Records a problem with this node, and logs it if it is new.
    pub(super) fn set_problem(&self, problem: Option<String>) {
        self.set_problem_with(self.shared.node, problem);
    }

    /// Records a problem with the node `with`, and logs it if it is new.
    pub(super) fn set_problem_with(&self, with: CoordinatorId, problem: Option<String>) {
        let mut problems = self.shared.problems.lock();
        if problems.get(&with) == problem.as_ref() {
            return;
        }
        match problem {
            Some(problem) => {
                tracing::error!(node = self.shared.node, "{problem}");
                problems.insert(with, problem);
            }
            None => {
                problems.remove(&with);
                tracing::info!(node = self.shared.node, with, "the reported problem is resolved");
            }
        }
    }

    /// Logs one line when a member has been unreachable for a while, and one when it answers again.
    fn track_reachability(&self, peer: CoordinatorId, error: Option<&CallError>) {
        const WARN_AFTER: Duration = Duration::from_secs(1);
        let mut unreachable = self.shared.unreachable.lock();
        let Some(error) = error else {
            if unreachable.remove(&peer).is_some_and(|(_, is_logged)| is_logged) {
                tracing::info!("coordinator {peer} is reachable again");
            }
            return;
        };
        let (since, is_logged) = unreachable.entry(peer).or_insert_with(|| (Instant::now(), false));
        if since.elapsed() >= WARN_AFTER && !std::mem::replace(is_logged, true) {
            tracing::warn!("coordinator {peer} is unreachable: {error}");
        }
    }

    /// Opens a raw connection to a node.
    pub(super) async fn open(&self, url: &str) -> Result<BoxStream, String> {
        self.shared.client.open(url).await
    }

    /// Sends a request that carries no cluster id.
    pub(super) async fn post<T: Serialize, R: DeserializeOwned>(
        &self,
        url: &str,
        path: &str,
        message: &T,
        timeout: Duration,
    ) -> Result<R, CallError> {
        let answer = self.send(url, path, message::encode(message), timeout).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            let error = CallError::Unauthorized(url.into());
            *self.shared.key_refusal.lock() = Some((Instant::now(), error.to_string()));
            return Err(error);
        }
        if answer.status != StatusCode::OK {
            let text = String::from_utf8_lossy(&answer.body);
            let reason = format!("{url}{path} responded with {}: {}", answer.status, text.trim());
            let is_refused = answer.status.is_client_error();
            return Err(if is_refused { CallError::Refused(reason) } else { CallError::Garbled(reason) });
        }
        message::decode(&answer.body).map_err(|reason| CallError::Garbled(format!("{url}{path}: {reason}")))
    }

    /// Sends a request in the format of the node's release.
    async fn send(&self, url: &str, path: &str, body: Bytes, timeout: Duration) -> Result<HttpResponse, CallError> {
        let PeerClientState { client, releases, keys, .. } = &*self.shared;
        let keys = keys.own();
        let headers = key_headers(&keys);
        if !releases.is_previous(url) {
            let answer = client.request(url, Method::POST, path, &headers, body.clone(), timeout).await?;
            if answer.status == StatusCode::OK {
                releases.record_current(url);
            }
            if answer.status != StatusCode::NOT_FOUND || !releases.probe(url).await.map_err(CallError::Refused)? {
                return Ok(answer);
            }
        }
        let (path, body) = request_to_v5(path, body).map_err(CallError::Refused)?;
        Ok(client.request(url, Method::POST, &path, &headers, body, timeout).await?)
    }

    /// Calls a member of this node's cluster.
    pub(super) async fn call<T: Serialize, R: DeserializeOwned>(
        &self,
        to: CoordinatorId,
        url: &str,
        path: &str,
        message: T,
        timeout: Duration,
    ) -> Result<R, CallError> {
        let Some(lineage) = self.shared.identity.lineage() else {
            return Err(CallError::Refused("this node has no cluster yet".into()));
        };
        self.call_in(lineage, to, url, path, message, timeout).await
    }

    /// A call to a member of a cluster, whether or not this node belongs to it.
    pub(super) async fn call_in<T: Serialize, R: DeserializeOwned>(
        &self,
        lineage: Lineage,
        to: CoordinatorId,
        url: &str,
        path: &str,
        message: T,
        timeout: Duration,
    ) -> Result<R, CallError> {
        let envelope = RaftRequest { lineage, from: self.shared.node, to, message };
        let reply = self.post(url, path, &envelope, timeout).await;
        self.track_reachability(
            to,
            reply.as_ref().err().filter(|error| matches!(error, CallError::Http(_) | CallError::Unauthorized(_))),
        );
        match reply? {
            RaftReply::Done(answer) => {
                self.set_problem_with(to, None);
                Ok(answer)
            }
            RaftReply::NotReady => Err(CallError::NotJoined(to, url.into())),
            RaftReply::OtherNode(other) => {
                Err(CallError::Refused(format!("{url} is node {other}, and not {to}: the lists of peers differ")))
            }
            RaftReply::Foreign(theirs) => {
                let problem = if theirs.cluster == lineage.cluster {
                    format!(
                        "node {to} at {url} was excluded when cluster {} was recovered by force: it can rejoin \
                         only without its old folder",
                        lineage.cluster
                    )
                } else {
                    format!(
                        "node {to} at {url} belongs to cluster {}, and this one to {}: one of them has a wrong list of \
                         peers or a wrong folder",
                        theirs.cluster, lineage.cluster
                    )
                };
                self.set_problem_with(to, Some(problem.clone()));
                Err(CallError::Refused(problem))
            }
        }
    }
}

/// The connection factory for openraft.
#[derive(Clone)]
pub(super) struct Network(pub(super) PeerClient);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: CoordinatorId, node: &BasicNode) -> PeerConnection {
        PeerConnection {
            peer_client: self.0.clone(),
            node: target,
            url: self.0.url(target, Some(node)).unwrap_or_default(),
        }
    }
}

/// Another member.
pub(super) struct PeerConnection {
    peer_client: PeerClient,
    node: CoordinatorId,
    url: String,
}

impl PeerConnection {
    async fn call<T: Serialize, R: DeserializeOwned>(
        &self,
        path: &str,
        message: T,
        timeout: Duration,
    ) -> Result<R, RPCError<TypeConfig>> {
        self.peer_client.call(self.node, &self.url, path, message, timeout).await.map_err(rpc_error)
    }
}

fn rpc_error(error: CallError) -> RPCError<TypeConfig> {
    match error {
        CallError::Http(HttpError::Unknown { .. }) => RPCError::Network(NetworkError::new(&AnyError::new(&error))),
        _ => RPCError::Unreachable(Unreachable::new(&AnyError::new(&error))),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        // Ignore openraft's timeout: it is meant for heartbeats, where openraft enforces it. Entries may take longer.
        let quorum_age = self.peer_client.quorum_age().unwrap_or(Duration::ZERO);
        let append = AppendRequest { rpc, quorum_age_ms: u64::try_from(quorum_age.as_millis()).unwrap_or(u64::MAX) };
        self.peer_client.append(self.node, &self.url, append).await.map_err(rpc_error)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call("/raft/v2/vote", rpc, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call("/raft/v2/pre-vote", rpc, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let install = InstallRequest { vote, meta: snapshot.meta, state: snapshot.snapshot };
        let sending = self.call("/raft/v2/snapshot", install, Duration::from_millis(SNAPSHOT_MS));
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            answer = sending => answer.map_err(StreamingError::from),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call("/raft/v2/transfer", request, option.hard_ttl().max(Duration::from_millis(APPEND_MS))).await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(BACKOFF_MS))))
    }
}
