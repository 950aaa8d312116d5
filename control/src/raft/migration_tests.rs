//! Checks the frozen encodings of `migrate` against the live messages, and how a client treats earlier releases.

use super::identity::NodeIdentity;
use super::journal::Flush;
use super::log::RaftLog;
use super::message::{self, AppendRequest, InstallRequest, Lineage, RaftRequest, SubmitRequest};
use super::net::{CallError, PeerClient};
use super::snapshot;
use super::types::{LogId, Proposal, RaftLogEntry, RaftMembership, SnapshotMeta, StoredMembership, Vote};
use crate::migrate::coordinators::PeerReleases;
use crate::migrate::raft::{request_from_v5, request_to_v5, sender};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use openraft::{BasicNode, EntryPayload};
use rarog_api::http_client::HttpClient;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::real::TcpNet;
use rarog_model::command::{Deployment, ModelCommand};
use rarog_model::fixture::{Fixture, group, id, pipeline};
use rarog_model::protocol::{PREVIOUS_PROTOCOL, PROTOCOL};
use rarog_model::state::ClusterState;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(30);

fn sent(message: impl Serialize) -> Bytes {
    message::encode(&RaftRequest { lineage: Lineage { cluster: id(5), recoveries: 1 }, from: 2, to: 3, message })
}

#[test]
fn messages_round_trip_through_the_previous_release() {
    let deployment = Deployment { seen: Some(0), ..Deployment::new(id(1), group("g", vec![pipeline("p")]), [].into()) };
    let command = Proposal(Arc::new(ModelCommand { at_ms: 7, change: deployment.into() }));
    let nodes = BTreeMap::from([(2, BasicNode { addr: "http://a:1".into() })]);
    let members = RaftMembership::new(vec![[2].into()], nodes).expect("it has a voter");
    let payloads =
        [EntryPayload::Blank, EntryPayload::Normal(command.clone()), EntryPayload::Membership(members.clone())];
    let entries =
        (8..).zip(payloads).map(|(index, payload)| RaftLogEntry { log_id: LogId::new_term_index(3, index), payload });
    let vote = Vote::new_committed(3, 2);
    let last = Some(LogId::new_term_index(2, 7));
    let rpc = AppendEntriesRequest { vote, prev_log_id: last, entries: entries.collect(), leader_commit: last };
    let meta = SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, members) };
    let state = snapshot::encode(&Fixture::with_workers(2).state).expect("it is small");
    for (call, body) in [
        ("append", sent(AppendRequest { rpc, quorum_age_ms: 300 })),
        ("snapshot", sent(InstallRequest { vote, meta, state })),
        ("submit", sent(SubmitRequest { command, wait_ms: 2_000 })),
    ] {
        let (path, old) = request_to_v5(&format!("/raft/v2/{call}"), body.clone()).expect(call);
        assert_eq!((&path, sender(&old)), (&format!("/raft/{call}"), Ok(2)));
        assert!(!old.contains(&b'{'), "{call} still has JSON");
        assert_eq!(request_from_v5(&path, old), Ok(body), "{call}");
    }
}

/// Serves one route of an earlier release, and returns its URL.
async fn earlier_coordinator(version: &'static str) -> String {
    let routes = Router::new()
        .route("/health", get(async move || Json(json!({"version": version}))))
        .route("/raft/found", post(async || message::encode(&true)));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    url
}

#[tokio::test]
async fn only_the_previous_release_is_called_and_only_until_the_upgrade() {
    let state = watch::Sender::new(Arc::new(ClusterState { protocol: PREVIOUS_PROTOCOL, ..ClusterState::default() }));
    let disk = Arc::new(MemoryDisk::new());
    let log = RaftLog::open(disk.clone(), Flush::Inline).expect("it is empty");
    let identity = Arc::new(NodeIdentity::open(disk, log, 1).expect("it is empty"));
    let http = HttpClient::new(Arc::new(TcpNet));
    let releases = PeerReleases::new(http.clone(), state.subscribe());
    let client = PeerClient::new(1, http, Default::default(), BTreeMap::new(), identity, releases);
    let call = async |url: &str| client.post::<_, bool>(url, "/raft/v2/found", &(), TIMEOUT).await;
    let refusal = async |url: &str| match call(url).await {
        Err(CallError::Refused(reason)) => reason,
        other => panic!("{other:?}"),
    };

    let older = earlier_coordinator("0.4.0").await;
    let reason = refusal(&older).await;
    assert!(
        reason.starts_with(&format!("{older} runs rarog 0.4.0")) && reason.contains("stop all servers"),
        "{reason}"
    );

    let previous = earlier_coordinator("0.5.0").await;
    let long_ago = Instant::now() - Duration::from_secs(6);
    assert!(!client.releases().is_upgraded_or_absent(&previous, Instant::now()), "a new leader waits for it");
    assert!(client.releases().is_upgraded_or_absent(&previous, long_ago), "but not for long");
    assert_eq!(call(&previous).await, Ok(true));
    assert!(!client.releases().is_upgraded_or_absent(&previous, long_ago), "it holds up the upgrade while it answers");

    state.send_replace(Arc::new(ClusterState { protocol: PROTOCOL, ..ClusterState::default() }));
    let reason = refusal(&previous).await;
    assert!(reason.starts_with(&format!("{previous} runs rarog 0.5.0")) && reason.ends_with("upgrade it"), "{reason}");
}
