//! The type configuration for openraft, private to the `raft` module.

use openraft::impls::leader_id_std;
use openraft::rt::deterministic_rng::DeterministicRng;
use rarog_model::command::{CommandOutcome, ModelCommand};
use rarog_model::ids::CoordinatorId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use std::fmt;
use std::sync::Arc;

openraft::declare_raft_types!(
    /// The application types for openraft.
    pub(super) TypeConfig:
        D = Proposal,
        R = AppliedOutcome,
        NodeId = u64,
        Node = openraft::BasicNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

/// The tokio runtime, with timeouts randomized from the seed of the task that started the node.
pub(super) type Runtime = DeterministicRng<openraft::TokioRuntime>;

/// A node.
pub(super) type RaftHandle = openraft::Raft<TypeConfig, super::machine::StateMachine>;

/// Position in the log.
pub(super) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(super) type RaftLogEntry = openraft::alias::EntryOf<TypeConfig>;
pub(super) type Vote = openraft::alias::VoteOf<TypeConfig>;
/// The members as of some position.
pub(super) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// A snapshot's last log id and membership.
pub(super) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// A whole snapshot; its data is [`super::snapshot`]'s encoding of the state.
pub(super) type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, bytes::Bytes>;
/// The members.
pub(super) type RaftMembership = openraft::Membership<CoordinatorId, openraft::BasicNode>;

/// A command in the log or in a message. It is JSON there, so that it can gain fields.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Proposal(pub(super) Arc<ModelCommand>);

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::to_string(&self.0).map_err(ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Proposal, D::Error> {
        serde_json::from_str(&String::deserialize(deserializer)?).map(Proposal).map_err(de::Error::custom)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {}", self.0.at_ms)
    }
}

/// The outcome of applying an entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AppliedOutcome(pub(super) CommandOutcome);
