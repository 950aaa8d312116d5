//! The endpoints that add and remove coordinators.

use super::audit::AuditDetail;
use super::{RestContext, RestState, json_response};
use crate::coordinator::limits::{WRITE_TIMEOUT, check_address};
use crate::raft::MembershipError;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use rarog_api::CLUSTER_BASE;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams};
use rarog_api::types::{AddMemberRequest, ClusterMember, MemberList};
use rarog_model::ids::CoordinatorId;
use rarog_model::state::ClusterState;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> ApiError {
        let (status, code) = match error {
            MembershipError::NoLeader => (StatusCode::SERVICE_UNAVAILABLE, "no_leader"),
            MembershipError::OutcomeUnknown(_) => (StatusCode::SERVICE_UNAVAILABLE, "outcome_unknown"),
            MembershipError::Refused(_) => (StatusCode::CONFLICT, "conflict"),
        };
        ApiError::new(status, code, error.to_string())
    }
}

/// Lists the members, once this coordinator's membership, and the state that workers and clients learn it from, have the
/// change.
async fn changed(
    rest: &RestContext,
    subject: String,
    has_change: impl Fn(&ClusterState, &[ClusterMember]) -> bool,
) -> Response {
    let members = || rest.consensus.raft_metrics().membership;
    let is_known = || {
        let state = rest.consensus.watch().borrow().clone();
        has_change(&state, &members())
    };
    // The change is committed, and any leader records it.
    let deadline = Instant::now() + WRITE_TIMEOUT;
    while !is_known() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    AuditDetail::attach(subject, json_response(StatusCode::OK, MemberList { members: members() }))
}

pub(super) async fn add(
    State(rest): RestState,
    JsonBody(AddMemberRequest { address, id }): JsonBody<AddMemberRequest>,
) -> Result<Response, ApiError> {
    let url = address.trim().trim_end_matches('/');
    check_address(url).map_err(ApiError::bad_request)?;
    if !url.contains("://") {
        return Err(ApiError::bad_request("the address must begin with http:// or https://"));
    }
    let node = rest.consensus.add_member(id, url.into()).await?;
    let votes = |state: &ClusterState, members: &[ClusterMember]| {
        state.coordinator_url(node).is_some() && members.iter().any(|member| member.node == node && member.votes)
    };
    Ok(changed(&rest, format!("coordinator {node} at {url}"), votes).await)
}

pub(super) async fn remove(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if rest.consensus.read(WRITE_TIMEOUT).await.is_none() {
        return Err(MembershipError::NoLeader.into());
    }
    let raft = rest.consensus.raft_metrics();
    let Some(member) = raft.membership.iter().find(|member| id.parse() == Ok(member.node)) else {
        let message = format!("there is no coordinator {id}; `rarog members` lists them");
        return Err(ApiError::new(StatusCode::NOT_FOUND, "coordinator_not_found", message));
    };
    let node = member.node;
    if node == raft.id {
        let others = raft.membership.iter().filter(|other| other.votes && other.node != node);
        for other in others {
            if let Some(response) = forward_removal(&rest, node, &other.url, &headers).await {
                return response;
            }
        }
    }
    rest.consensus.remove_member(node).await?;
    let subject = format!("coordinator {node} at {}", member.url);
    let is_gone = |state: &ClusterState, members: &[ClusterMember]| {
        state.coordinator_url(node).is_none() && members.iter().all(|member| member.node != node)
    };
    Ok(changed(&rest, subject, is_gone).await)
}

/// A coordinator could neither confirm nor audit its own removal. Returns `None` if the other one is not ready.
async fn forward_removal(
    rest: &RestContext,
    node: CoordinatorId,
    url: &str,
    headers: &HeaderMap,
) -> Option<Result<Response, ApiError>> {
    let ready = rest.http.request(url, Method::GET, "/ready", &[], Bytes::new(), WRITE_TIMEOUT / 4).await;
    if !ready.is_ok_and(|answer| answer.status.is_success()) {
        return None;
    }
    let credentials = ["x-api-key", AUTHORIZATION.as_str()];
    let credentials: Vec<(&str, &str)> =
        credentials.into_iter().filter_map(|name| Some((name, headers.get(name)?.to_str().ok()?))).collect();
    let path = format!("{CLUSTER_BASE}/members/{node}");
    Some(match rest.http.request(url, Method::DELETE, &path, &credentials, Bytes::new(), FORWARD_TIMEOUT).await {
        Ok(answer) => {
            let mut response = (answer.status, [(CONTENT_TYPE, "application/json")], answer.body).into_response();
            response.extensions_mut().insert(AuditDetail::Unchanged);
            if let Some(list) = answer.headers.get(super::COORDINATORS_HEADER) {
                response.headers_mut().insert(super::COORDINATORS_HEADER, list.clone());
            }
            Ok(response)
        }
        Err(error) => Err(MembershipError::OutcomeUnknown(error.to_string()).into()),
    })
}
