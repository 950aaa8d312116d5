//! Requests from a worker to its coordinator: ownership checks and checkpoint commits.
//!
//! Invariant: each request completes once, with the coordinator's response, or with none on a disconnect, without a
//! connection, or on a timeout.

use crate::seams::Pending;
use crate::wire::{OwnershipVerdict, ToAgent, ToCoordinator};
use parking_lot::Mutex;
use rarog_model::command::NewCheckpoint;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The timeout of an ownership check.
const OWNER_TIMEOUT: Duration = Duration::from_millis(1200);

/// The timeout of a checkpoint commit.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(2500);

/// Sends requests and tracks the pending ones. Clones share state.
#[derive(Clone, Default)]
pub struct CoordinatorRpc(Arc<Mutex<PendingRpcs>>);

#[derive(Default)]
struct PendingRpcs {
    to_coordinator: Option<mpsc::Sender<ToCoordinator>>,
    next: u64,
    open: BTreeMap<u64, oneshot::Sender<ToAgent>>,
}

impl CoordinatorRpc {
    /// Switches to a new connection, and fails the pending requests.
    pub fn connect(&self, to_coordinator: Option<mpsc::Sender<ToCoordinator>>) {
        let mut inner = self.0.lock();
        inner.to_coordinator = to_coordinator;
        inner.open.clear();
    }

    /// Disconnects if `to_coordinator` is the current connection.
    pub fn disconnect(&self, to_coordinator: &mpsc::Sender<ToCoordinator>) {
        let is_current = self.0.lock().to_coordinator.as_ref().is_some_and(|known| known.same_channel(to_coordinator));
        if is_current {
            self.connect(None);
        }
    }

    /// Completes a pending request.
    pub fn complete(&self, request: u64, answer: ToAgent) {
        if let Some(reply) = self.0.lock().open.remove(&request) {
            // The caller may have timed out.
            _ = reply.send(answer);
        }
    }

    /// Commits checkpoints, and returns the pipelines that were rejected as superseded. `None` means that the outcome
    /// is unknown.
    pub async fn commit(&self, checkpoints: Vec<NewCheckpoint>) -> Option<Vec<PipelineKey>> {
        let build_request = |request| ToCoordinator::Checkpoints { request, checkpoints };
        match self.call(build_request, COMMIT_TIMEOUT).await? {
            ToAgent::Committed { overruled, .. } => overruled,
            _ => None,
        }
    }

    /// Returns the checkpoints of these pipelines that this worker is known not to need.
    pub async fn unneeded(&self, pipelines: Vec<PipelineKey>) -> UnneededCopies {
        if pipelines.is_empty() {
            return UnneededCopies::default();
        }
        match self.call(|request| ToCoordinator::Copies { request, pipelines }, COMMIT_TIMEOUT).await {
            Some(ToAgent::Gone { pipelines: gone, outdated, committed, .. }) => {
                UnneededCopies { gone, outdated, committed }
            }
            _ => UnneededCopies::default(),
        }
    }

    async fn call(&self, build_request: impl FnOnce(u64) -> ToCoordinator, limit: Duration) -> Option<ToAgent> {
        let (request, answer) = {
            let mut inner = self.0.lock();
            let request = inner.next;
            inner.next += 1;
            let sender = inner.to_coordinator.clone()?;
            sender.try_send(build_request(request)).ok()?;
            let (reply, answer) = oneshot::channel();
            inner.open.insert(request, reply);
            (request, answer)
        };
        let answered = timeout(limit, answer).await;
        self.0.lock().open.remove(&request);
        answered.ok()?.ok()
    }
}

impl OwnershipCheck for CoordinatorRpc {
    fn owner(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Pending<'static, OwnershipVerdict> {
        let rpc = self.clone();
        let pipeline = pipeline.clone();
        Box::pin(async move {
            let build_request = |request| ToCoordinator::Owner { request, pipeline, epoch };
            match rpc.call(build_request, OWNER_TIMEOUT).await {
                Some(ToAgent::Owned { verdict, .. }) => verdict,
                _ => OwnershipVerdict::Unknown,
            }
        })
    }
}

/// Checks whether a placement is the newest one of its pipeline.
pub trait OwnershipCheck: Send + Sync {
    /// Queries a coordinator, which performs a linearizable read. Returns [`OwnershipVerdict::Unknown`] if there is no
    /// result within about a second; the caller should then retry.
    fn owner(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Pending<'static, OwnershipVerdict>;
}

/// Checkpoints that can be deleted.
#[derive(Debug, Default)]
pub struct UnneededCopies {
    /// Permanently removed pipelines, whose checkpoints can all be deleted.
    pub gone: Vec<PipelineKey>,
    /// Per pipeline, the newest deletable checkpoint. Other workers hold copies of it.
    pub outdated: Vec<(PipelineKey, CheckpointId)>,
    /// The last committed checkpoint of each remaining pipeline.
    pub committed: BTreeMap<PipelineKey, CheckpointId>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[tokio::test(start_paused = true)]
    async fn request_completes_once_or_is_unknown() {
        let rpc = CoordinatorRpc::default();
        let key = PipelineKey::new(Uuid::nil(), "p", 0);
        assert_eq!(rpc.owner(&key, 1).await, OwnershipVerdict::Unknown, "not connected");
        let (sender, mut receiver) = mpsc::channel(8);
        rpc.connect(Some(sender));
        let asked = tokio::spawn(rpc.owner(&key, 1));
        let Some(ToCoordinator::Owner { request, .. }) = receiver.recv().await else { panic!("it asks") };
        rpc.complete(request, ToAgent::Owned { request, verdict: OwnershipVerdict::Superseded });
        rpc.complete(request, ToAgent::Owned { request, verdict: OwnershipVerdict::Owner });
        assert_eq!(asked.await.expect("it ends"), OwnershipVerdict::Superseded);
        assert_eq!(rpc.owner(&key, 1).await, OwnershipVerdict::Unknown, "no response");
        let asked = tokio::spawn(rpc.owner(&key, 1));
        while !matches!(receiver.recv().await, Some(ToCoordinator::Owner { request, .. }) if request == 2) {}
        rpc.connect(None);
        assert_eq!(asked.await.expect("it ends"), OwnershipVerdict::Unknown, "the socket is gone");
    }
}
