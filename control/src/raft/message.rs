//! Messages between coordinators: postcard-encoded bodies of POST requests under `/raft/v2`.
//!
//! Invariant: every message between members carries the cluster id and its count of forced recoveries. A node rejects
//! the message if either differs.

use super::types::{LogId, Proposal, TypeConfig, Vote};
use openraft::alias::SnapshotMetaOf;
use rarog_model::command::CommandOutcome;
use rarog_model::ids::{CoordinatorId, Uuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum message size, except for snapshots.
pub(super) const MESSAGE_LIMIT_BYTES: usize = 64 << 20;

/// The cluster id and its count of forced recoveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    pub(super) cluster: Uuid,
    pub(super) recoveries: u32,
}

/// A message between members.
#[derive(Serialize, Deserialize)]
pub(super) struct RaftRequest<T> {
    pub(super) lineage: Lineage,
    pub(super) from: CoordinatorId,
    pub(super) to: CoordinatorId,
    pub(super) message: T,
}

/// The response to a [`RaftRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RaftReply<T> {
    /// The request succeeded.
    Done(T),
    /// This node belongs to another cluster.
    Foreign(Lineage),
    /// The message was addressed to a different node id.
    OtherNode(CoordinatorId),
    /// This node has not joined yet or has stopped.
    NotReady,
}

/// Entries or a heartbeat.
#[derive(Serialize, Deserialize)]
pub(super) struct AppendRequest {
    pub(super) rpc: openraft::raft::AppendEntriesRequest<TypeConfig>,
    /// Time since the leader's last quorum acknowledgement.
    pub(super) quorum_age_ms: u64,
}

/// A whole snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct InstallRequest {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMetaOf<TypeConfig>,
    pub(super) state: bytes::Bytes,
}

/// The result of submitting a command to the presumed leader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SubmitAnswer {
    /// The command was committed at this index.
    Decided { outcome: CommandOutcome, index: u64 },
    /// The command was not accepted and can be retried on another node.
    NotTaken,
    /// The command may or may not be committed.
    Unknown,
}

/// A command and its timeout.
#[derive(Serialize, Deserialize)]
pub(super) struct SubmitRequest {
    pub(super) command: Proposal,
    pub(super) wait_ms: u64,
}

/// The response to a read-index request for a linearizable read.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ReadIndex {
    /// The read must wait until this entry is applied.
    At(Option<LogId>),
    /// This node is not the leader or cannot confirm its leadership.
    NotLeader,
}

/// A membership change request for the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum MembershipChange {
    /// A node without a log requests to join.
    Join {
        node: CoordinatorId,
        url: String,
    },
    /// Adds a voter.
    Add {
        node: CoordinatorId,
        url: String,
    },
    /// Adds a non-voting node.
    AddLearner {
        node: CoordinatorId,
        url: String,
    },
    Remove {
        node: CoordinatorId,
    },
    /// Replaces the set of voters.
    Voters {
        nodes: Vec<CoordinatorId>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum MembershipAnswer {
    /// The change was applied.
    Done(Lineage),
    NotLeader,
    /// The change was rejected, with a human-readable reason.
    Refused(String),
}

/// Sent to all peers by a node that has no cluster yet.
#[derive(Serialize, Deserialize)]
pub(super) struct StatusRequest {
    pub(super) from: CoordinatorId,
    pub(super) peers: Vec<CoordinatorId>,
}

/// Sent by a leader to a member that has no cluster, because all of that one's configured peers may have been replaced.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) leader: CoordinatorId,
    pub(super) url: String,
}

/// The response to a [`StatusRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeStatus {
    pub(super) node: CoordinatorId,
    /// A random id generated at process start.
    pub(super) boot: u64,
    /// The node's configured peers.
    pub(super) peers: Vec<CoordinatorId>,
    pub(super) kind: NodeStatusKind,
}

/// Whether a node belongs to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum NodeStatusKind {
    /// The node has neither log nor vote, but may be bound to a cluster being bootstrapped.
    Empty,
    /// The node is a member of a cluster, or is about to become one.
    Member {
        lineage: Lineage,
        /// Whether this node knows that the cluster has formed.
        is_formed: bool,
    },
}

/// Asks an empty node to take part in bootstrapping a cluster.
#[derive(Serialize, Deserialize)]
pub(super) struct FoundRequest {
    pub(super) cluster: Uuid,
    pub(super) initiator: CoordinatorId,
    /// The recipient's [`NodeStatus::boot`], so that a node that has since been wiped ignores a delayed request.
    pub(super) boot: u64,
}

pub(super) fn encode<T: Serialize>(message: &T) -> bytes::Bytes {
    postcard::to_vec(message).expect("messages hold nothing that cannot be encoded").into()
}

/// Decodes a message.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|error| format!("not a Raft message of this version: {error:?}"))
}
