//! The consensus interface of the gateway and the leader loop, so that both can be tested without Raft.
//!
//! Invariants of every implementation: changes are applied in the same order everywhere. [`ReplicatedState::read`] is
//! linearizable: its result includes everything committed before the call.

use crate::raft::{Consensus, Leadership, SubmitError};
use rarog_api::seams::Pending;
use rarog_model::command::{Change, CommandOutcome};
use rarog_model::ids::CoordinatorId;
use rarog_model::state::ClusterState;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Read and write access to the replicated cluster state.
pub trait ReplicatedState: Send + Sync {
    /// Subscribes to the local state.
    fn watch(&self) -> watch::Receiver<Arc<ClusterState>>;
    /// Subscribes to leadership changes.
    fn watch_leader(&self) -> watch::Receiver<Leadership>;
    /// Commits a change through the leader.
    fn submit(&self, change: Change, timeout: Duration) -> Pending<'static, Result<CommandOutcome, SubmitError>>;
    /// Performs a linearizable read. Returns `None` on timeout.
    fn read(&self, timeout: Duration) -> Pending<'static, Option<Arc<ClusterState>>>;
    /// Returns whether a quorum has responded within `limit`.
    fn has_quorum_within(&self, limit: Duration) -> bool;
    /// Returns whether this coordinator knows that it has been removed from its cluster.
    fn is_removed(&self) -> bool {
        false
    }
    /// On the leader, returns why members do not accept its log.
    fn replication_problems(&self) -> BTreeMap<CoordinatorId, String> {
        BTreeMap::new()
    }
}

impl ReplicatedState for Consensus {
    fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        Consensus::watch(self)
    }

    fn watch_leader(&self) -> watch::Receiver<Leadership> {
        self.watch_leadership()
    }

    fn submit(&self, change: Change, timeout: Duration) -> Pending<'static, Result<CommandOutcome, SubmitError>> {
        let consensus = self.clone();
        Box::pin(async move { Consensus::submit(&consensus, change, timeout).await })
    }

    fn read(&self, timeout: Duration) -> Pending<'static, Option<Arc<ClusterState>>> {
        let consensus = self.clone();
        Box::pin(async move { Consensus::read(&consensus, timeout).await.ok() })
    }

    fn has_quorum_within(&self, limit: Duration) -> bool {
        Consensus::has_quorum_within(self, limit)
    }

    fn is_removed(&self) -> bool {
        Consensus::is_removed(self)
    }

    fn replication_problems(&self) -> BTreeMap<CoordinatorId, String> {
        Consensus::replication_problems(self)
    }
}
