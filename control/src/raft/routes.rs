//! The Raft HTTP routes: peer RPCs and admin endpoints.
//!
//! Invariant: a peer RPC is processed only if it carries the cluster key, is addressed to this node and cluster, and
//! this node is eligible to handle it.

use super::consensus::{Consensus, RaftNode};
use super::identity::CallKind;
use super::message::{
    self, AppendRequest, FoundRequest, InstallRequest, Invitation, MESSAGE_LIMIT_BYTES, MembershipAnswer,
    MembershipChange, NodeStatus, NodeStatusKind, RaftReply, RaftRequest, StatusRequest, SubmitRequest,
};
use super::net::SNAPSHOT_MS;
use super::snapshot::SNAPSHOT_LIMIT_BYTES;
use super::types::{RaftHandle, RaftSnapshot, TypeConfig};
use super::{RaftMetrics, removal};
use crate::migrate;
use axum::Json;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use rarog_api::auth::Access::{Open, Servers};
use rarog_api::auth::Role::Admin;
use rarog_api::auth::{KEY_HEADER, given_keys};
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, RawBody};
use rarog_api::types::{
    InitRequest, LearnerRequest, MembersChanged, MembershipOutcome, RecoverRequest, RecoveryReport, VotersRequest,
};
use rarog_api::{ApiRoute, RouteTable, get, post};
use rarog_model::ids::CoordinatorId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Allowance for the metadata in a snapshot message.
const SNAPSHOT_MARGIN_BYTES: usize = 1 << 20;

/// Maximum timeout for a forwarded command.
const SUBMIT_LIMIT_MS: u64 = 10_000;

type NodeState = State<Arc<RaftNode>>;
type MessageBody = RawBody<MESSAGE_LIMIT_BYTES>;
type SnapshotBody = RawBody<{ SNAPSHOT_LIMIT_BYTES + SNAPSHOT_MARGIN_BYTES }, { SNAPSHOT_MS / 1000 }>;

impl Consensus {
    /// Returns the routes to serve at this node's address.
    pub fn routes(&self) -> RouteTable {
        let keyed = from_fn_with_state(self.inner.clone(), check_key);
        let peer_routes =
            RouteTable::new(peer_routes(), self.inner.clone()).with_layer(|router| router.layer(keyed.clone()));
        let previous_routes = RouteTable::new(previous_routes(), self.inner.clone())
            .with_layer(|router| router.layer(from_fn_with_state(self.inner.clone(), check_upgrade)).layer(keyed));
        RouteTable::new(admin_routes(), self.inner.clone()).and(peer_routes).and(previous_routes)
    }
}

fn peer_routes() -> Vec<ApiRoute<Arc<RaftNode>>> {
    vec![
        post("/raft/v2/append", Servers, append),
        post("/raft/v2/vote", Servers, vote),
        post("/raft/v2/pre-vote", Servers, pre_vote),
        post("/raft/v2/transfer", Servers, transfer),
        post("/raft/v2/submit", Servers, submit),
        post("/raft/v2/read-index", Servers, read_index),
        post("/raft/v2/members", Servers, members),
        post("/raft/v2/status", Servers, status),
        post("/raft/v2/found", Servers, found),
        post("/raft/v2/invite", Servers, invite),
        post(removal::PATH, Servers, removed),
        post("/raft/v2/snapshot", Servers, snapshot),
    ]
}

/// The routes that coordinators of the previous release call during a rolling upgrade.
fn previous_routes() -> Vec<ApiRoute<Arc<RaftNode>>> {
    vec![
        post(migrate::raft::APPEND, Servers, async |State(inner): NodeState, RawBody(body): MessageBody| {
            let body = converted(&inner, migrate::raft::APPEND, body).await?;
            Ok::<_, ApiError>(append(State(inner), RawBody(body)).await)
        }),
        post(migrate::raft::SUBMIT, Servers, async |State(inner): NodeState, RawBody(body): MessageBody| {
            let body = converted(&inner, migrate::raft::SUBMIT, body).await?;
            Ok::<_, ApiError>(submit(State(inner), RawBody(body)).await)
        }),
        post(migrate::raft::SNAPSHOT, Servers, async |State(inner): NodeState, RawBody(body): SnapshotBody| {
            let body = converted(&inner, migrate::raft::SNAPSHOT, body).await?;
            Ok::<_, ApiError>(snapshot(State(inner), RawBody(body)).await)
        }),
        post("/raft/vote", Servers, vote),
        post("/raft/pre-vote", Servers, pre_vote),
        post("/raft/transfer", Servers, transfer),
        post("/raft/read-index", Servers, read_index),
        post("/raft/members", Servers, members),
        post("/raft/status", Servers, status),
        post("/raft/found", Servers, found),
        post("/raft/invite", Servers, invite),
        post("/raft/removed", Servers, removed),
    ]
}

async fn check_upgrade(State(inner): NodeState, request: Request, next: Next) -> Response {
    if inner.peer_client.releases().is_upgraded() {
        return ApiError::new(StatusCode::CONFLICT, "protocol", migrate::coordinators::UPGRADED).into_response();
    }
    next.run(request).await
}

/// Converts a request of the previous release, unless its sender says that it runs an earlier one.
async fn converted(inner: &RaftNode, path: &str, body: Bytes) -> Result<Bytes, ApiError> {
    let sender = migrate::raft::sender(&body).map_err(ApiError::bad_request)?;
    let member = inner.metrics().membership.into_iter().find(|member| member.node == sender);
    if let Some(url) = member.map(|member| member.url).or_else(|| inner.peer_client.url(sender, None))
        && let Err(refusal) = inner.peer_client.releases().probe(&url).await
    {
        inner.peer_client.set_problem_with(sender, Some(refusal.clone()));
        return Err(ApiError::new(StatusCode::CONFLICT, "protocol", refusal));
    }
    migrate::raft::request_from_v5(path, body).map_err(ApiError::bad_request)
}

fn admin_routes() -> Vec<ApiRoute<Arc<RaftNode>>> {
    vec![
        get("/raft/metrics", Open, metrics)
            .summary("Get the Raft state of this coordinator")
            .json_response::<RaftMetrics>(200),
        post("/raft/init", Admin, init)
            .summary("Check that the cluster has formed with these members; it forms automatically")
            .body::<InitRequest>()
            .json_response::<MembersChanged>(200),
        post("/raft/add-learner", Admin, add_learner)
            .summary("Add a non-voting coordinator")
            .body::<LearnerRequest>()
            .json_response::<MembersChanged>(200),
        post("/raft/change-membership", Admin, change_membership)
            .summary("Set the voting coordinators")
            .body::<VotersRequest>()
            .json_response::<MembersChanged>(200),
        post("/raft/recover", Admin, recover)
            .summary("Recover from this coordinator's state after a majority has lost its data")
            .body::<RecoverRequest>()
            .json_response::<RecoveryReport>(200)
            .errors(&[409]),
    ]
}

/// Returns the admin operations, for the OpenAPI document.
pub fn admin_operations() -> impl Iterator<Item = rarog_api::Operation> {
    admin_routes().into_iter().map(|route| route.call)
}

async fn check_key(State(inner): NodeState, headers: HeaderMap, request: Request, next: Next) -> Response {
    if !given_keys(&headers).any(|given| inner.config.keys.is_admin(given)) {
        let text = format!("requests between coordinators require the cluster's key in {KEY_HEADER}");
        return ApiError::new(StatusCode::UNAUTHORIZED, "401", text).into_response();
    }
    next.run(request).await
}

/// Handles a request that carries no cluster id.
async fn answer<T, R, F>(body: Bytes, act: impl FnOnce(T) -> F) -> Response
where
    T: DeserializeOwned,
    R: Serialize,
    F: Future<Output = R>,
{
    match message::decode(&body) {
        Ok(message) => message::encode(&act(message).await).into_response(),
        Err(reason) => ApiError::new(StatusCode::BAD_REQUEST, "400", reason).into_response(),
    }
}

/// Validates and handles an RPC from a member.
async fn member_call<T, R, F>(
    inner: &RaftNode,
    body: Bytes,
    call: CallKind,
    act: impl FnOnce(RaftHandle, T) -> F,
) -> Response
where
    T: DeserializeOwned,
    R: Serialize,
    F: Future<Output = RaftReply<R>>,
{
    answer(body, async |envelope: RaftRequest<T>| {
        let Some(raft) = inner.raft() else { return RaftReply::NotReady };
        if let Some(refused) = inner.identity.check(&envelope, call) {
            return refused;
        }
        act(raft, envelope.message).await
    })
    .await
}

/// Wraps openraft's response, or returns `NotReady` if it has stopped.
fn reply<T, E: std::fmt::Display>(result: Result<T, E>) -> RaftReply<T> {
    match result {
        Ok(answer) => RaftReply::Done(answer),
        Err(error) => {
            tracing::debug!(%error, "raft is not responding");
            RaftReply::NotReady
        }
    }
}

async fn append(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    member_call(&inner, body, CallKind::Lead, async |raft, append: AppendRequest| {
        let answer = raft.append_entries(append.rpc).await;
        if matches!(&answer, Ok(answer) if !matches!(answer, openraft::raft::AppendEntriesResponse::HigherVote(_))) {
            inner.record_leader_contact(Duration::from_millis(append.quorum_age_ms));
        }
        reply(answer)
    })
    .await
}

async fn vote(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    member_call(&inner, body, CallKind::Vote, async |raft, rpc: VoteRequest<TypeConfig>| reply(raft.vote(rpc).await))
        .await
}

async fn pre_vote(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    let act = async |raft: RaftHandle, rpc: VoteRequest<TypeConfig>| reply(raft.pre_vote(rpc).await);
    member_call(&inner, body, CallKind::PreVote, act).await
}

async fn snapshot(State(inner): NodeState, RawBody(body): SnapshotBody) -> Response {
    member_call(&inner, body, CallKind::Lead, async |raft, install: InstallRequest| {
        let snapshot = RaftSnapshot { meta: install.meta, snapshot: install.state };
        reply(raft.install_full_snapshot(install.vote, snapshot).await)
    })
    .await
}

async fn transfer(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    let act =
        async |raft: RaftHandle, rpc: TransferLeaderRequest<TypeConfig>| reply(raft.handle_transfer_leader(rpc).await);
    member_call(&inner, body, CallKind::Other, act).await
}

async fn submit(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    member_call(&inner, body, CallKind::Other, async |_, submit: SubmitRequest| {
        let wait = Duration::from_millis(submit.wait_ms.min(SUBMIT_LIMIT_MS));
        RaftReply::Done(inner.commit(submit.command, wait).await)
    })
    .await
}

async fn read_index(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    member_call(&inner, body, CallKind::Other, async |_, (): ()| RaftReply::Done(inner.confirm_leadership().await))
        .await
}

async fn members(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    let sender = message::decode(&body).ok().map(|envelope: RaftRequest<MembershipChange>| envelope.from);
    member_call(&inner, body, CallKind::Other, async |_, change: MembershipChange| {
        let answer: MembershipAnswer = match change {
            MembershipChange::Join { node, .. } if Some(node) == sender => {
                super::members::relay_join(&inner, change).await
            }
            _ => super::members::apply_on_leader(&inner, change).await,
        };
        RaftReply::Done(answer)
    })
    .await
}

async fn status(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    answer(body, async |_: StatusRequest| {
        let kind = match inner.identity.lineage() {
            Some(lineage) if inner.identity.is_member() => {
                let is_formed = inner.published.state.borrow().cluster.is_some();
                NodeStatusKind::Member { lineage, is_formed }
            }
            _ => NodeStatusKind::Empty,
        };
        let peers = inner.config.peers.keys().copied().collect();
        NodeStatus { node: inner.config.node, boot: inner.boot, peers, kind }
    })
    .await
}

async fn found(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    answer(body, async |found: FoundRequest| {
        if found.boot != inner.boot {
            return false;
        }
        inner.identity.bind(&found).unwrap_or_else(|error| {
            tracing::error!(node = inner.config.node, %error, "this node cannot found a cluster because of a disk error");
            false
        })
    })
    .await
}

async fn invite(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    answer(body, async |invitation: Invitation| inner.peer_client.set_invitation(invitation)).await
}

async fn removed(State(inner): NodeState, RawBody(body): MessageBody) -> Response {
    let act = async |_, node: CoordinatorId| RaftReply::Done(removal::is_known(&inner, node));
    member_call(&inner, body, CallKind::Other, act).await
}

async fn metrics(State(inner): NodeState) -> Response {
    Json(inner.metrics()).into_response()
}

async fn init(State(inner): NodeState, JsonBody(init): JsonBody<InitRequest>) -> Json<MembersChanged> {
    let known: Vec<CoordinatorId> = inner.metrics().membership.iter().map(|member| member.node).collect();
    if known.iter().eq(init.members.keys()) {
        return Json(MembersChanged { status: MembershipOutcome::Ok, error: None, members: None });
    }
    let text =
        "a cluster forms automatically once its coordinators can reach each other; to change it, add or remove members";
    Json(MembersChanged { status: MembershipOutcome::Error, error: Some(text.into()), members: Some(known) })
}

async fn add_learner(State(inner): NodeState, JsonBody(learner): JsonBody<LearnerRequest>) -> Json<MembersChanged> {
    changed(&inner, MembershipChange::AddLearner { node: learner.node_id, url: learner.addr }).await
}

async fn change_membership(State(inner): NodeState, JsonBody(change): JsonBody<VotersRequest>) -> Json<MembersChanged> {
    changed(&inner, MembershipChange::Voters { nodes: change.members }).await
}

/// Makes this node a cluster of one: see [`Consensus::recover_force`].
async fn recover(State(inner): NodeState, JsonBody(request): JsonBody<RecoverRequest>) -> Response {
    if !request.force {
        let text = "this makes this coordinator the only member of the cluster, using its local state: confirm with \
         {\"force\": true}";
        return ApiError::new(StatusCode::BAD_REQUEST, "invalid_operation", text).into_response();
    }
    match (Consensus { inner }).recover_force().await {
        Ok(done) => {
            let body =
                RecoveryReport { cluster: done.cluster, last_log_index: done.index, recoveries: done.recoveries };
            Json(body).into_response()
        }
        Err(error) => ApiError::new(StatusCode::CONFLICT, "recovery_failed", error.to_string()).into_response(),
    }
}

async fn changed(inner: &RaftNode, change: MembershipChange) -> Json<MembersChanged> {
    Json(match super::members::change(inner, change).await {
        Ok(()) => MembersChanged { status: MembershipOutcome::Ok, error: None, members: None },
        Err(error) => {
            MembersChanged { status: MembershipOutcome::Error, error: Some(error.to_string()), members: None }
        }
    })
}
