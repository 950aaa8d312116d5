//! Raft membership of coordinators.

use rarog_model::ids::{CoordinatorId, Uuid};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Query parameters of the coordinator list.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct ProbeOptions {
    /// Check whether each coordinator is reachable.
    #[serde(default)]
    pub probe: bool,
}

/// The coordinators of a cluster, as one of them sees them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Coordinators")]
pub struct RaftView {
    /// Always true.
    pub enabled: bool,
    pub this_node_id: CoordinatorId,
    pub leader_id: Option<CoordinatorId>,
    pub term: u64,
    pub commit_index: Option<u64>,
    pub nodes: Vec<CoordinatorView>,
    /// Whether a coordinator may still run the previous release.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_upgrade: bool,
    /// What prevents this coordinator from participating in Raft.
    pub problem: Option<String>,
}

/// A member of the Raft group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Coordinator")]
pub struct CoordinatorView {
    pub id: CoordinatorId,
    pub address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    pub role: CoordinatorRole,
    /// Whether it served this request.
    pub is_current: bool,
    /// False for a learner.
    pub votes: bool,
    /// Number of log entries it is missing. Only the leader reports this.
    pub lag: Option<u64>,
    /// Whether it is reachable; null without `probe`.
    pub answers: Option<bool>,
    /// Why it does not accept the leader's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_problem: Option<String>,
    /// Why it cannot reload its API keys. Of the other coordinators, only with `probe`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_problem: Option<String>,
    /// The time until the first of its certificates expires. Of the other coordinators, only with `probe`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_seconds_left: Option<i64>,
    /// How far its wall clock is ahead of those of the other servers, if they differ by more than 10 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_offset_seconds: Option<i64>,
}

/// The Raft role of a coordinator; `unknown` while there is no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CoordinatorRole {
    Leader,
    Follower,
    Unknown,
}

impl fmt::Display for CoordinatorRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Adds a coordinator that is running.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "NewMember")]
pub struct AddMemberRequest {
    /// Its URL.
    pub address: String,
    /// The node id that it must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<CoordinatorId>,
}

/// The coordinators after a change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberList {
    pub members: Vec<ClusterMember>,
}

/// The expected members of the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(rename = "Members")]
pub struct InitRequest {
    /// URLs by node id.
    #[schemars(with = "BTreeMap<String, String>")]
    pub members: BTreeMap<CoordinatorId, String>,
}

/// Adds a non-voting coordinator.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(rename = "Learner")]
pub struct LearnerRequest {
    pub node_id: CoordinatorId,
    /// The coordinator's URL.
    pub addr: String,
}

/// Sets the voting coordinators.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(rename = "Voters")]
pub struct VotersRequest {
    pub members: Vec<CoordinatorId>,
}

/// The result of a membership change.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct MembersChanged {
    pub status: MembershipOutcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The actual members, if they differ from the expected ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<CoordinatorId>>,
}

/// Whether a membership change succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MembershipOutcome {
    Ok,
    Error,
}

/// Makes this coordinator a single-node cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Recover")]
pub struct RecoverRequest {
    /// Must be true, to confirm that changes known only to the lost coordinators are discarded.
    #[serde(default)]
    pub force: bool,
}

/// The result of a forced recovery.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Recovered")]
pub struct RecoveryReport {
    pub cluster: Uuid,
    /// Index of the last log entry that was kept.
    pub last_log_index: u64,
    /// Number of forced recoveries of this cluster so far.
    pub recoveries: u32,
}

/// A member of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterMember {
    pub node: CoordinatorId,
    pub url: String,
    /// False while it is catching up, joining or leaving.
    pub votes: bool,
}
