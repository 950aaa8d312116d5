//! The endpoint that lists the coordinators and their Raft roles.

use super::{RestContext, RestState};
use crate::raft::RaftMetrics;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use bytes::Bytes;
use futures_util::future::join_all;
use rarog_api::error::ApiError;
use rarog_api::extract::QueryParams;
use rarog_api::types::{ClusterMember, CoordinatorRole, CoordinatorView, ProbeOptions, RaftView};
use rarog_model::ids::CoordinatorId;
use rarog_model::protocol::PREVIOUS_PROTOCOL;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The timeout for probing another coordinator.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default, Deserialize)]
pub(super) struct ProbeReply {
    #[serde(default)]
    has_stale_keys: bool,
    certificate_seconds_left: Option<i64>,
}

/// The reply of each probed node, unless it is unreachable.
type ProbeReplies = BTreeMap<CoordinatorId, Option<ProbeReply>>;

async fn probed(rest: &RestContext, members: &[ClusterMember], own: CoordinatorId) -> ProbeReplies {
    let probe = async |member: &ClusterMember| {
        if member.node == own {
            return (own, Some(ProbeReply::default()));
        }
        let request = rest.http.request(&member.url, Method::GET, "/health/live", &[], Bytes::new(), PROBE_TIMEOUT);
        let reply = request.await.ok().filter(|reply| reply.status.is_success());
        (member.node, reply.map(|reply| serde_json::from_slice(&reply.body).unwrap_or_default()))
    };
    join_all(members.iter().map(probe)).await.into_iter().collect()
}

pub(super) async fn view(
    State(rest): RestState,
    QueryParams(options): QueryParams<ProbeOptions>,
) -> Result<Json<RaftView>, ApiError> {
    let raft = rest.consensus.raft_metrics();
    let answers = if options.probe { probed(&rest, &raft.membership, raft.id).await } else { BTreeMap::new() };
    Ok(Json(of(&rest, raft, &answers)))
}

pub(super) fn of(rest: &RestContext, raft: RaftMetrics, answers: &ProbeReplies) -> RaftView {
    let state = rest.state();
    let health = rest.monitor.health();
    let replication = (health.leader == raft.current_leader).then_some(&health.replication);
    let role = |member: &ClusterMember| match raft.current_leader {
        Some(leader) if leader == member.node => CoordinatorRole::Leader,
        Some(_) => CoordinatorRole::Follower,
        None => CoordinatorRole::Unknown,
    };
    let node = |member: &ClusterMember| {
        let is_current = member.node == raft.id;
        let lag = raft.peers.get(&member.node).map(|peer| peer.lag);
        let reply = answers.get(&member.node);
        let has_stale_keys = reply.and_then(Option::as_ref).is_some_and(|reply| reply.has_stale_keys);
        CoordinatorView {
            id: member.node,
            address: member.url.clone(),
            zone: state.coordinators.get(&member.node).and_then(|known| Some(known.zone.as_ref()?.name.to_string())),
            role: role(member),
            is_current,
            votes: member.votes,
            lag,
            answers: reply.map(Option::is_some),
            keys_problem: if is_current {
                rest.keys.reload_problem()
            } else {
                has_stale_keys.then(|| "see its log".into())
            },
            certificate_seconds_left: if is_current {
                rest.http.certificate_seconds_left()
            } else {
                reply.and_then(|reply| reply.as_ref()?.certificate_seconds_left)
            },
            clock_offset_seconds: health.wrong_clocks.coordinators.get(&member.node).copied(),
            replication_problem: replication.and_then(|problems| problems.get(&member.node)).cloned(),
        }
    };
    RaftView {
        awaits_upgrade: state.protocol == PREVIOUS_PROTOCOL,
        enabled: true,
        this_node_id: raft.id,
        leader_id: raft.current_leader,
        term: raft.current_term,
        commit_index: raft.committed,
        nodes: raft.membership.iter().map(node).collect(),
        problem: raft.problem,
    }
}
