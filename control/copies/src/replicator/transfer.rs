//! Sends checkpoints to their holders, and handles the answers.

use super::task::{PendingCheckpoint, ReplicatorLoop, ReplicatorStep};
use crate::audit::REPAIR_GRACE;
use crate::checkpoint_copy::CheckpointCopy;
use crate::copy_client::CopyHolder;
use crate::copy_store::CopyVerdict;
use crate::keeper::CheckpointOutcome;
use crate::store_lanes::{LaneKey, OutgoingCheckpoint, StoreAnswer, store};
use rarog_model::ids::{PipelineKey, WorkerId};
use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

const RETRY_DELAY: Duration = Duration::from_millis(250);

impl ReplicatorLoop {
    /// Sets the holders of a pipeline's pending checkpoint, and queues it for them.
    pub(super) fn send_to(&mut self, key: &PipelineKey, copies: Vec<WorkerId>) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        let is_large = !pending.checkpoint.segments.is_empty();
        for worker in &copies {
            if pending.sent.insert(worker.clone()) {
                let lane = self.lanes.entry((worker.clone(), is_large)).or_default();
                lane.add(pending.checkpoint.clone());
            }
        }
        if self.parts.sources.objects.target.is_none()
            && let Some(watch) = self.health.lock().get(key)
        {
            let mut watched = watch.0.lock();
            for holder in &copies {
                if !watched.known.contains(holder) && !pending.stored.contains(holder) {
                    // Without segments, a copy arrives in one request.
                    let is_small =
                        CheckpointCopy::decode(&pending.checkpoint.encoded).is_ok_and(|copy| copy.segments.is_empty());
                    watched.suspect(holder, if is_small { REPAIR_GRACE } else { Duration::ZERO });
                }
            }
        }
        pending.copies = copies;
    }

    /// Returns the holders that may have the segments shared with earlier checkpoints, this worker first.
    fn segment_sources(&self, batch: &[Arc<OutgoingCheckpoint>], target: &WorkerId) -> Vec<CopyHolder> {
        let known = |checkpoint: &Arc<OutgoingCheckpoint>| self.committed.get(&checkpoint.pipeline);
        if batch.iter().any(|checkpoint| checkpoint.pipeline.is_part()) {
            return self.parts.sources.all_holders();
        }
        let workers: BTreeSet<&WorkerId> = batch.iter().filter_map(known).flat_map(|known| &known.copies).collect();
        let elsewhere = workers.into_iter().filter(|worker| **worker != self.parts.sources.worker);
        let all = std::iter::once(&self.parts.sources.worker).chain(elsewhere).filter(|worker| *worker != target);
        all.filter_map(|worker| self.parts.sources.holder(worker)).collect()
    }

    pub(super) fn start_lanes(&mut self) {
        let now = Instant::now();
        let due = self.lanes.iter().filter(|(_, lane)| lane.is_due(now));
        let due: Vec<LaneKey> = due.map(|(key, _)| key.clone()).collect();
        for key in due {
            let holder = self.parts.sources.holder(&key.0);
            let Some(lane) = self.lanes.get_mut(&key) else { continue };
            let Some(holder) = holder else {
                // The worker has left. If it returns, it receives the checkpoints pending at that time.
                if lane.clear() {
                    self.lanes.remove(&key);
                }
                let unstored = self.pending.values_mut().filter(|pending| !pending.stored.contains(&key.0));
                for pending in unstored {
                    pending.sent.remove(&key.0);
                }
                continue;
            };
            let batches: Vec<_> =
                std::iter::repeat_with(|| lane.take_batch(key.1)).take_while(|batch| !batch.is_empty()).collect();
            for batch in batches {
                let holder = holder.clone();
                let others = key.1.then(|| self.segment_sources(&batch, &key.0));
                let key = key.clone();
                self.work.push(Box::pin(async move {
                    let result = store(&holder, others.as_deref(), &batch).await;
                    ReplicatorStep::Stored(key, batch, result)
                }));
            }
        }
    }

    pub(super) fn stored(
        &mut self,
        key: &LaneKey,
        batch: Vec<Arc<OutgoingCheckpoint>>,
        result: Result<StoreAnswer, String>,
    ) {
        let Some(lane) = self.lanes.get_mut(key) else { return };
        lane.end(&batch, result.is_ok());
        lane.retry_at = None;
        let (verdicts, trouble) = match result {
            Ok(StoreAnswer { verdicts, error: trouble }) => (Some(verdicts), trouble),
            Err(why) => (None, Some(why)),
        };
        // The messages of one outage differ in times, names and request ids.
        match (self.health.lock().errors.entry(key.0.clone()), trouble) {
            (Entry::Vacant(entry), Some(why)) => {
                tracing::warn!(worker = %key.0, why, "this worker or store currently cannot store checkpoints");
                entry.insert(why);
            }
            (Entry::Occupied(entry), None) => _ = entry.remove(),
            _ => {}
        }
        let Some(verdicts) = verdicts else {
            lane.retry_at = Some(Instant::now() + RETRY_DELAY);
            for checkpoint in batch {
                lane.requeue(checkpoint);
            }
            return;
        };
        for (checkpoint, verdict) in batch.into_iter().zip(verdicts) {
            let is_same = |pending: &&mut PendingCheckpoint| pending.checkpoint.id == checkpoint.id;
            let pending = self.pending.get_mut(&checkpoint.pipeline).filter(is_same);
            let is_last = self.committed.get(&checkpoint.pipeline).is_some_and(|last| last.id == checkpoint.id);
            match verdict {
                CopyVerdict::Stored => {
                    if let Some(pending) = pending {
                        pending.stored.insert(key.0.clone());
                    }
                    self.note_copy(&checkpoint, &key.0);
                }
                CopyVerdict::Overruled if pending.is_some() => {
                    self.finish(&checkpoint.pipeline, &CheckpointOutcome::Overruled);
                }
                CopyVerdict::Overruled => {}
                CopyVerdict::Failed(why) if checkpoint.is_lost.load(Ordering::Relaxed) => {
                    if pending.is_some() {
                        self.finish(&checkpoint.pipeline, &CheckpointOutcome::Failed(why));
                    } else if is_last {
                        self.watched(&checkpoint.pipeline, |copies| copies.is_lost = true);
                    }
                }
                // Retry even if a majority has the checkpoint, because later ones need these segments too.
                CopyVerdict::Lacks(_) if !key.1 => {
                    self.lanes.entry((key.0.clone(), true)).or_default().requeue(checkpoint);
                }
                CopyVerdict::Lacks(_) | CopyVerdict::Failed(_) if pending.is_some() || is_last => {
                    let lane = self.lanes.entry(key.clone()).or_default();
                    lane.retry_at = Some(Instant::now() + RETRY_DELAY);
                    lane.requeue(checkpoint);
                }
                CopyVerdict::Lacks(_) | CopyVerdict::Failed(_) => {}
            }
        }
    }

    /// Records that a worker has stored a checkpoint, possibly after the commit.
    fn note_copy(&mut self, checkpoint: &OutgoingCheckpoint, worker: &WorkerId) {
        let key = &checkpoint.pipeline;
        self.watched(key, |copies| copies.confirm(worker));
        let is_last = self.committed.get(key).is_some_and(|committed| committed.id == checkpoint.id);
        if let Some(lacking) = self.lacking.get_mut(key).filter(|_| is_last) {
            lacking.remove(worker);
            if lacking.is_empty() {
                self.lacking.remove(key);
            }
        }
    }
}
