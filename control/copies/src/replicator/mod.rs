//! Replicates checkpoints to this and other workers' disks, or to an object store, and commits them.
//!
//! ```text
//!   keep ──> pending ──> one lane per holder: one batch in flight while the next accumulates
//!               │ a majority has it
//!               └──> commit: one command for all that are ready ──> waiters
//! ```
//! While coordinators are unavailable, it suffices that the holders of the last committed checkpoint store a new one:
//! all of them at first, and a majority that includes this worker if the outage persists.
//! A successor queries these holders, which fences later
//! writes. The commit follows when coordinators return.
//!
//! A majority has to span two zones while two have ready holders. A part counts as committed once it has one.
//!
//! When workers join or leave, the latest checkpoints of local pipelines are replicated to their new holders.
//!
//! Invariants: only a pipeline's newest checkpoint is pending, and the waiters of older ones receive its outcome. A
//! single task makes all decisions.

mod commit;
mod holders;
mod task;
mod transfer;
mod upkeep;

use crate::audit::{CopyHealth, CopyWatch};
use crate::checkpoint_copy::CheckpointContent;
use crate::keeper::{CheckpointKeeper, CheckpointOutcome};
use crate::parts;
use crate::quorum::ALONE_AFTER;
use crate::segment::SegmentSource;
use crate::sources::RestoreSources;
use crate::spilled_segments::ClusterSegments;
use parking_lot::Mutex;
use rarog_api::coordinator_rpc::CoordinatorRpc;
use rarog_api::seams::Pending;
use rarog_api::wire::CheckpointSource;
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use task::ReplicatorLoop;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use upkeep::verify;

/// A cloneable handle to the replication task.
#[derive(Clone)]
pub struct CheckpointReplicator {
    messages: mpsc::UnboundedSender<ReplicatorMessage>,
    /// The object store for checkpoints, if any.
    store: Option<WorkerId>,
    min_interval: Duration,
    sources: RestoreSources,
    runtime: Handle,
    health: Arc<Mutex<CopyHealth>>,
}

/// See [`CheckpointReplicator::verify`].
pub type Verification = tokio::task::JoinHandle<io::Result<(bool, Instant)>>;

/// The dependencies of the replication task.
pub struct ReplicatorParts {
    /// The available checkpoint holders, including this worker.
    pub sources: RestoreSources,
    /// Where checkpoints are committed.
    pub rpc: CoordinatorRpc,
}

enum ReplicatorMessage {
    Keep(PipelineKey, CheckpointId, CheckpointContent, oneshot::Sender<CheckpointOutcome>),
    /// A pipeline resumes on this worker from this checkpoint.
    Adopt(PipelineKey, CheckpointSource),
    /// Queries a pipeline's last committed checkpoint.
    Committed(PipelineKey, oneshot::Sender<Option<CheckpointSource>>),
}

impl CheckpointReplicator {
    /// Starts the task, which ends with the last clone.
    pub fn start(parts: ReplicatorParts) -> CheckpointReplicator {
        let (sender, messages) = mpsc::unbounded_channel();
        let store = parts.sources.objects.target.as_ref().map(|copies| copies.name().clone());
        let min_interval = parts.sources.objects.min_interval;
        let sources = parts.sources.clone();
        let task = ReplicatorLoop::new(parts, messages);
        let health = task.health.clone();
        tokio::spawn(task.run());
        CheckpointReplicator { messages: sender, store, min_interval, sources, runtime: Handle::current(), health }
    }

    /// See [`CopyHealth::unconfirmed`].
    pub fn unconfirmed(&self) -> Vec<(PipelineKey, WorkerId)> {
        self.health.lock().unconfirmed()
    }

    /// Returns whether input is acknowledged without commits.
    pub fn is_alone(&self) -> bool {
        self.health.lock().alone_since.is_some_and(|since| since.elapsed() >= ALONE_AFTER)
    }

    /// Returns the latest registration that [`Self::unconfirmed`] accounts for.
    pub fn peers_as_of_ms(&self) -> Option<u64> {
        self.health.lock().peers_as_of_ms
    }

    /// Returns the pipelines whose last checkpoints cannot be repaired, so that they must store all of their state again.
    pub fn lost(&self) -> BTreeSet<PipelineKey> {
        self.health.lock().all().filter(|(_, watch)| watch.0.lock().is_lost).map(|(key, _)| key.whole()).collect()
    }

    /// Starts to read all segments of a pipeline's last checkpoint, before the pipeline gives up its own state. The task
    /// returns whether they are intact, and when it has ended. The next checkpoint stores the others again.
    pub fn verify(&self, pipeline: &PipelineKey) -> Verification {
        let last = |(key, watch): (&PipelineKey, Arc<CopyWatch>)| Some((key.clone(), watch.0.lock().last.as_ref()?.id));
        let own: Vec<_> =
            self.health.lock().all().filter(|(key, _)| key.whole() == *pipeline).filter_map(last).collect();
        let sources = self.sources.clone();
        self.runtime.spawn(async move {
            let mut is_intact = true;
            for (key, id) in own {
                is_intact &= verify(&sources, &key, id).await?;
            }
            Ok((is_intact, Instant::now()))
        })
    }

    /// Records that a pipeline starts here from a checkpoint that other workers have stored.
    pub fn adopt(&self, pipeline: &PipelineKey, source: &CheckpointSource) {
        // The task outlives this handle.
        _ = self.messages.send(ReplicatorMessage::Adopt(pipeline.clone(), source.clone()));
    }

    /// Returns where the spilled segments of a pipeline or part can be read.
    pub fn segment_source(&self, pipeline: &PipelineKey) -> Arc<dyn SegmentSource> {
        ClusterSegments::source(&self.sources, pipeline, self.runtime.clone())
    }

    /// Called before a member reads or stores any part.
    pub fn begin_parts(&self, part: &PipelineKey, epoch: EpochNumber) {
        for copies in self.sources.objects.all() {
            copies.begin_parts(part, epoch);
        }
    }

    /// Reads a member's part of a checkpoint. The future can run on any Tokio runtime.
    pub async fn read_part(&self, part: PipelineKey, id: CheckpointId) -> Result<CheckpointContent, String> {
        let read = self.runtime.spawn(parts::read(self.sources.clone(), part, id));
        read.await.unwrap_or_else(|_| Err("the worker is stopping".into()))
    }

    /// Returns the last committed checkpoint of a local pipeline.
    pub async fn committed(&self, pipeline: &PipelineKey) -> Option<CheckpointSource> {
        let (reply, answer) = oneshot::channel();
        self.messages.send(ReplicatorMessage::Committed(pipeline.clone(), reply)).ok()?;
        answer.await.ok()?
    }
}

impl CheckpointKeeper for CheckpointReplicator {
    fn keep(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        content: CheckpointContent,
    ) -> Pending<'static, CheckpointOutcome> {
        let (waiting, outcome) = oneshot::channel();
        // If the task has exited, the reply sender is dropped, which reports a failure.
        _ = self.messages.send(ReplicatorMessage::Keep(pipeline.clone(), id, content, waiting));
        let ending = || CheckpointOutcome::Failed("the worker is stopping".into());
        Box::pin(async move { outcome.await.unwrap_or_else(|_| ending()) })
    }

    fn segments(&self, pipeline: &PipelineKey) -> Option<Arc<dyn SegmentSource>> {
        Some(self.segment_source(pipeline))
    }

    fn watch(&self, pipeline: &PipelineKey) -> Arc<CopyWatch> {
        self.health.lock().watch(pipeline)
    }

    fn error(&self, holder: &WorkerId) -> Option<String> {
        self.health.lock().errors.get(holder).cloned()
    }

    fn object_store(&self) -> Option<&WorkerId> {
        self.store.as_ref()
    }

    fn min_interval(&self) -> Duration {
        self.min_interval
    }
}
