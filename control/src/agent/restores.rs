//! How a placement gets the checkpoint that it begins with.

use super::copies::{CheckpointReplicator, FoundCheckpoint, RestoreSources, newest_checkpoint};
use super::engine::{
    CheckpointContent, CheckpointKeeper, CheckpointOutcome, Engine, PreparedPlacement, RedistributedContent,
};
use super::newest_epochs::OUTDATED_EPOCH;
use super::preparations::PreparedPlacements;
use crate::model::ids::{EpochNumber, PipelineKey};
use crate::model::state::CheckpointId;
use crate::wire::{CheckpointSource, InstallOrder, ReplicaCheckpoint};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;

/// How long until a checkpoint that could not be stored is stored again.
const AGAIN: Duration = Duration::from_millis(250);

/// How long until the engine is asked again for what it could not read.
const REFUSED_AGAIN: Duration = Duration::from_secs(5);

/// A placement that waits for its state.
#[derive(Debug)]
pub struct WaitingPlacement {
    pub order: Arc<InstallOrder>,
    pub source: StateSource,
    /// Gone when the placement does not wait any more.
    pub waiting: Weak<()>,
}

/// Where the state of a placement is.
#[derive(Debug)]
pub enum StateSource {
    /// In a checkpoint of its pipeline.
    Own(CheckpointSource),
    /// In those of the replicas before it.
    Replicas(Vec<ReplicaCheckpoint>),
}

/// What becomes of a request, in order.
#[derive(Debug)]
pub struct RestoreProgress {
    pub pipeline: PipelineKey,
    pub epoch: EpochNumber,
    pub news: RestoreNews,
}

/// See [`RestoreProgress`].
#[derive(Debug)]
pub enum RestoreNews {
    /// It takes long: why.
    Waits(String),
    /// The checkpoint, what was taken over of it before, and what is to be said of it.
    Found(Option<CheckpointContent>, Option<PreparedPlacement>, Option<String>),
}

/// Finds a checkpoint and tells of it, unless nobody waits for it any more.
pub async fn restore(
    request: WaitingPlacement,
    sources: &RestoreSources,
    prepared: &PreparedPlacements,
    engine: &dyn Engine,
    replicator: &CheckpointReplicator,
    told: &mpsc::Sender<RestoreProgress>,
) {
    let WaitingPlacement { order, source, waiting } = request;
    let mut source = match source {
        StateSource::Own(source) => source,
        StateSource::Replicas(replicas) => {
            return redistribute(&order, replicas, &waiting, sources, engine, replicator, told).await;
        }
    };
    let pipeline = order.pipeline.clone();
    let epoch = order.epoch;
    let prepared = prepared.take(&order);
    if source.copies.is_empty() {
        // The placement that has ended here stored it last, and perhaps not on this worker so far.
        let committed = replicator.committed(&pipeline).await;
        source.copies = committed.map(|committed| committed.copies).unwrap_or_default();
    }
    if source.copies.is_empty() {
        source.copies.push(sources.own_holder());
    }
    let is_wanted = || waiting.strong_count() > 0 && !told.is_closed();
    let progress = |news| RestoreProgress { pipeline: pipeline.clone(), epoch, news };
    // What cannot be said now is said the next time.
    let waits = |why| _ = told.try_send(progress(RestoreNews::Waits(why)));
    let found = newest_checkpoint(sources, &pipeline, epoch, &source, prepared.as_ref(), &is_wanted, &waits).await;
    // It may have been started from a backup in the meantime.
    let Some(FoundCheckpoint { id, content, note }) = found.filter(|_| is_wanted()) else { return };
    replicator.adopt(&pipeline, &source);
    // Input that a checkpoint covers is acknowledged when it comes again. So one that may not have been committed is, first.
    let own = CheckpointId { epoch, chunk: id.chunk };
    let is_sure = id <= source.id;
    if id.epoch > epoch || (!is_sure && !commit(replicator, &pipeline, own, &content, &is_wanted).await) {
        // Only coordinators that do not know of the newer placement accept this report.
        _ = told.send(progress(RestoreNews::Waits(OUTDATED_EPOCH.into()))).await;
        return;
    }
    // The agent loop has gone with the process.
    _ = told.send(progress(RestoreNews::Found(Some(content.clone()), prepared, note))).await;
    if is_sure && !order.is_in_memory {
        // The next checkpoints share parts of it, and those who are to store them from now on may not have it.
        sources.keep_segments(&content).await;
        _ = replicator.keep(&pipeline, own, content).await;
    }
}

/// Stores a checkpoint until it is committed; false if it is not wanted any more, or another placement is.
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
            // The order that says so is on its way.
            CheckpointOutcome::Overruled => return false,
            CheckpointOutcome::Failed(why) => {
                tracing::warn!(%pipeline, why, "cannot store the pipeline's checkpoint yet");
                sleep(AGAIN).await;
            }
        }
    }
    false
}

/// Puts together what a placement begins with out of the last checkpoints of the replicas before it, and has it committed: those are
/// not needed any more then.
async fn redistribute(
    order: &Arc<InstallOrder>,
    mut replicas: Vec<ReplicaCheckpoint>,
    waiting: &Weak<()>,
    sources: &RestoreSources,
    engine: &dyn Engine,
    replicator: &CheckpointReplicator,
    told: &mpsc::Sender<RestoreProgress>,
) {
    let pipeline = order.pipeline.clone();
    let epoch = order.epoch;
    let is_wanted = || waiting.strong_count() > 0 && !told.is_closed();
    let progress = |news| RestoreProgress { pipeline: pipeline.clone(), epoch, news };
    let is_stuck = Notify::new();
    let waits = |why| {
        _ = told.try_send(progress(RestoreNews::Waits(why)));
        is_stuck.notify_one();
    };
    let (redistributed, notes) = loop {
        // Each takes the memory of all these states, and once more of those that it divides. Fails only for a closed semaphore.
        let turn = sources.redistributing.acquire().await;
        let mut states = BTreeMap::new();
        let mut notes = Vec::new();
        let read = async {
            for ReplicaCheckpoint { pipeline: before, epoch, checkpoint } in &replicas {
                let found = newest_checkpoint(sources, before, *epoch, checkpoint, None, &is_wanted, &waits).await;
                let FoundCheckpoint { content, note, .. } = found?;
                notes.extend(note);
                states.insert(before.replica, content);
            }
            Some(())
        };
        let read = tokio::select! {
            all = read => Some(all),
            () = is_stuck.notified() => None,
        };
        let Some(all) = read else {
            // Others need not wait for a holder that is away, and those that can be read are read when it is back.
            drop(turn);
            replicas.rotate_left(states.len());
            sleep(AGAIN).await;
            if is_wanted() { continue } else { return }
        };
        if all.is_none() {
            return;
        }
        let redistributed = engine.redistribute(order.clone(), states).await;
        drop(turn);
        match redistributed {
            Ok(redistributed) => break (redistributed, notes),
            Err(refused) if is_wanted() => {
                waits(format!("cannot use the state of the previous replicas: {refused}"));
                sleep(REFUSED_AGAIN).await;
            }
            Err(_) => return,
        }
    };
    let (content, note) = match redistributed {
        None => (None, None),
        Some(RedistributedContent { chunk, content, note }) => {
            sources.keep_segments(&content).await;
            if !commit(replicator, &pipeline, CheckpointId { epoch, chunk }, &content, &is_wanted).await {
                return;
            }
            let notes: Vec<String> = notes.into_iter().chain(note).collect();
            (Some(content), (!notes.is_empty()).then(|| notes.join("; ")))
        }
    };
    // The agent loop has gone with the process.
    _ = told.send(progress(RestoreNews::Found(content, None, note))).await;
}
