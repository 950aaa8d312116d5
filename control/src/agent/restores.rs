//! Fetches the checkpoint that a placement starts from.

use super::executor::Executor;
use super::merges::merge;
use super::newest_epochs::OUTDATED_EPOCH;
use super::preparations::PreparedPlacements;
use rarog_api::wire::{CheckpointSource, InstallOrder, ReplicaMerge};
use rarog_copies::{
    CheckpointContent, CheckpointKeeper, CheckpointOutcome, CheckpointQuery, CheckpointReplicator, FoundCheckpoint,
    PreparedPlacement, RestoreSources, newest_checkpoint,
};
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;

/// The delay before a failed checkpoint write is retried.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A placement that waits for its state.
#[derive(Debug)]
pub struct WaitingPlacement {
    pub order: Arc<InstallOrder>,
    pub source: StateSource,
    /// Can no longer be upgraded once the placement stops waiting.
    pub waiting: Weak<()>,
}

/// The source of a placement's state.
#[derive(Debug)]
pub enum StateSource {
    /// A checkpoint of the same pipeline.
    Own(CheckpointSource),
    /// The checkpoints of the keyed replicas that it replaces. The first of them is the pipeline's own.
    Replicas(ReplicaMerge, Option<CheckpointSource>),
}

/// A progress update of a restore. Updates arrive in order.
#[derive(Debug)]
pub struct RestoreProgress {
    pub pipeline: PipelineKey,
    pub epoch: EpochNumber,
    pub update: RestoreUpdate,
}

/// See [`RestoreProgress`].
#[derive(Debug)]
pub enum RestoreUpdate {
    /// The restore is delayed for the given reason.
    Delayed(String),
    /// The checkpoint, its preloaded part, and a note for the user.
    Found(Option<CheckpointContent>, Option<PreparedPlacement>, Option<String>),
}

/// Fetches a checkpoint and reports it, unless the placement has stopped waiting.
pub async fn restore(
    request: WaitingPlacement,
    sources: &RestoreSources,
    prepared: &PreparedPlacements,
    executor: &dyn Executor,
    replicator: &CheckpointReplicator,
    updates: &mpsc::Sender<RestoreProgress>,
) {
    let WaitingPlacement { order, source, waiting } = request;
    let pipeline = order.pipeline.clone();
    let epoch = order.epoch;
    let is_wanted = || waiting.strong_count() > 0 && !updates.is_closed();
    let progress = |news| RestoreProgress { pipeline: pipeline.clone(), epoch, update: news };
    // A dropped update is repeated on the next attempt.
    let waits = |reason| _ = updates.try_send(progress(RestoreUpdate::Delayed(reason)));
    let mut source = match source {
        StateSource::Own(source) => source,
        StateSource::Replicas(replicas, Some(source)) if source.id.epoch >= replicas.epoch => source,
        StateSource::Replicas(replicas, first) => {
            let Some((state, note)) = merge(&order, &replicas, first, sources, executor, &is_wanted, &waits).await
            else {
                return;
            };
            if let Some((chunk, content)) = &state {
                sources.keep_segments(content).await;
                if !commit(replicator, &pipeline, CheckpointId { epoch, chunk: *chunk }, content, &is_wanted).await {
                    return;
                }
            }
            _ = updates.send(progress(RestoreUpdate::Found(state.map(|(_, content)| content), None, note))).await;
            return;
        }
    };
    let prepared = prepared.take(&order);
    if source.copies.is_empty() {
        // The previous placement on this worker wrote the checkpoint, but the local copy may not be stored yet.
        let committed = replicator.committed(&pipeline).await;
        source.copies = committed.map(|committed| committed.copies).unwrap_or_default();
    }
    if source.copies.is_empty() {
        source.copies.push(sources.own_holder());
    }
    let query = CheckpointQuery { pipeline: &pipeline, epoch, known: &source, resumed_by: Some((&pipeline, epoch)) };
    let found = newest_checkpoint(sources, query, prepared.as_ref(), &is_wanted, &waits).await;
    // It may have been started from a backup in the meantime.
    let Some(FoundCheckpoint { id, content, note }) = found.filter(|_| is_wanted()) else { return };
    replicator.adopt(&pipeline, &source);
    // Redelivered input that the checkpoint covers gets acknowledged, so commit a possibly uncommitted checkpoint
    // first.
    let own = CheckpointId { epoch, chunk: id.chunk };
    let is_committed = id <= source.id;
    if id.epoch > epoch || (!is_committed && !commit(replicator, &pipeline, own, &content, &is_wanted).await) {
        // Only coordinators that do not know of the newer placement accept this report.
        _ = updates.send(progress(RestoreUpdate::Delayed(OUTDATED_EPOCH.into()))).await;
        return;
    }
    // Fails only if the process is shutting down.
    _ = updates.send(progress(RestoreUpdate::Found(Some(content.clone()), prepared, note))).await;
    if is_committed && !order.is_in_memory {
        // Later checkpoints share its segments, and the new holders may not have them.
        sources.keep_segments(&content).await;
        _ = replicator.keep(&pipeline, own, content).await;
    }
}

/// Retries storing a checkpoint until it is committed. Returns `false` if the placement is cancelled or superseded.
async fn commit(
    replicator: &CheckpointReplicator,
    pipeline: &PipelineKey,
    id: CheckpointId,
    content: &CheckpointContent,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> bool {
    while is_wanted() {
        match replicator.keep(pipeline, id, content.clone()).await {
            CheckpointOutcome::Committed => return true,
            // The coordinator will send the corresponding order.
            CheckpointOutcome::Overruled => return false,
            CheckpointOutcome::Failed(why) => {
                tracing::warn!(%pipeline, why, "cannot store the pipeline's checkpoint yet");
                sleep(RETRY_DELAY).await;
            }
        }
    }
    false
}
