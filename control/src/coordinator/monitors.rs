//! The interfaces through which the REST API reads consensus status and worker health.
//!
//! Both are traits, so that the API can be tested without a network or clock.

use super::gateway::WorkerGateway;
use super::liveness_report::ClusterHealth;
use super::replicated_state::ReplicatedState;
use crate::raft::{Consensus, MembershipError, RaftMetrics};
use rarog_api::seams::Pending;
use rarog_api::wire::WorkerMetrics;
use rarog_model::ids::{CoordinatorId, WorkerId};
use std::sync::Arc;

/// The replicated state and the status of Raft.
pub trait ConsensusMonitor: ReplicatedState {
    /// Returns the local Raft metrics.
    fn raft_metrics(&self) -> RaftMetrics;

    /// Returns the fatal error that stopped this coordinator's Raft node, if any.
    fn given_up(&self) -> Option<String>;

    /// Adds the coordinator at a URL, which must have the id if one is given. Returns its id.
    fn add_member(
        &self,
        node: Option<CoordinatorId>,
        url: String,
    ) -> Pending<'_, Result<CoordinatorId, MembershipError>>;

    fn remove_member(&self, node: CoordinatorId) -> Pending<'_, Result<(), MembershipError>>;
}

impl ConsensusMonitor for Consensus {
    fn raft_metrics(&self) -> RaftMetrics {
        self.metrics()
    }

    fn given_up(&self) -> Option<String> {
        Consensus::fatal_error(self)
    }

    fn add_member(
        &self,
        node: Option<CoordinatorId>,
        url: String,
    ) -> Pending<'_, Result<CoordinatorId, MembershipError>> {
        Box::pin(async move {
            let node = node.unwrap_or(self.identify(&url).await?);
            Consensus::add_member(self, node, &url).await.map(|()| node)
        })
    }

    fn remove_member(&self, node: CoordinatorId) -> Pending<'_, Result<(), MembershipError>> {
        Box::pin(Consensus::remove_member(self, node))
    }
}

/// Provides worker health.
pub trait WorkerMonitor: Send + Sync {
    /// Returns this coordinator's copy of the leader's view.
    fn health(&self) -> Arc<ClusterHealth>;

    /// Returns the number of live worker sockets on this coordinator.
    fn live_sockets(&self) -> usize;

    /// Records a heartbeat or registration received over REST.
    fn heartbeat(&self, worker: &WorkerId, metrics: WorkerMetrics);
}

impl WorkerMonitor for WorkerGateway {
    fn health(&self) -> Arc<ClusterHealth> {
        WorkerGateway::health(self)
    }

    fn live_sockets(&self) -> usize {
        WorkerGateway::live_sockets(self)
    }

    fn heartbeat(&self, worker: &WorkerId, metrics: WorkerMetrics) {
        WorkerGateway::heartbeat(self, worker, metrics);
    }
}
