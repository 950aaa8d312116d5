//! Checks and repairs the stored copies, and deletes those that are obsolete.

use super::task::{GC_INTERVAL, ReplicatorLoop, ReplicatorStep};
use crate::audit::{AUDIT_INTERVAL, REPAIR_GRACE, SCRUB_BYTES};
use crate::copy_client::CopyHolder;
use crate::objects::ObjectCopies;
use crate::segment::ReadFailure;
use crate::sources::RestoreSources;
use crate::store_lanes::OutgoingCheckpoint;
use rarog_api::coordinator_rpc::CoordinatorRpc;
use rarog_api::wire::CheckpointSource;
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

/// Returns whether the nearest copy of a checkpoint is intact.
pub(super) async fn verify(sources: &RestoreSources, pipeline: &PipelineKey, id: CheckpointId) -> io::Result<bool> {
    if let Some(objects) = &sources.objects.target {
        return objects.verify(pipeline, id).await;
    }
    let damaged = sources.store.verify(pipeline.clone(), id).await?;
    for holder in sources.all_holders().iter().filter(|holder| matches!(holder, CopyHolder::Remote(..))) {
        for segment in &damaged {
            // A holder notices its own damage as it reads, and then no longer counts towards a majority.
            if let Err(ReadFailure::Unreachable(_)) = holder.read_segment(pipeline, *segment, None).await {
                break;
            }
        }
    }
    Ok(damaged.is_empty())
}

/// Deletes the objects of removed pipelines and members from an object store.
async fn forget_gone(rpc: &CoordinatorRpc, copies: &ObjectCopies) -> io::Result<()> {
    let keys = copies.pipelines().await?;
    let pipelines: BTreeSet<PipelineKey> = keys.iter().map(PipelineKey::whole).collect();
    let unneeded = rpc.unneeded(pipelines.into_iter().collect()).await;
    let (gone, left): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| unneeded.gone.contains(&key.whole()));
    copies.forget(&gone).await?;
    for part in left.iter().filter(|key| key.is_part()) {
        if let Some(committed) = unneeded.committed.get(&part.whole()) {
            copies.forget_superseded(part, *committed).await?;
        }
    }
    Ok(())
}

impl ReplicatorLoop {
    /// Periodically queries the coordinator for obsolete copies and deletes them.
    pub(super) fn collect_garbage(&mut self) {
        if self.gc_at > Instant::now() {
            return;
        }
        self.gc_at = Instant::now() + GC_INTERVAL;
        self.forget_deleted_parts();
        let rpc = self.parts.rpc.clone();
        let sources = self.parts.sources.clone();
        tokio::spawn(async move {
            let unneeded = rpc.unneeded(sources.store.pipelines()).await;
            if let Err(error) = sources.store.remove_unneeded(unneeded).await {
                tracing::error!(%error, "cannot remove obsolete checkpoints");
            }
            for copies in sources.objects.all() {
                if let Err(error) = forget_gone(&rpc, copies).await {
                    tracing::warn!(store = %copies.name(), %error, "cannot remove the checkpoints of deleted pipelines yet");
                }
            }
        });
    }

    pub(super) fn scrub(&mut self) {
        if self.scrub_at.take_if(|at| *at <= Instant::now()).is_none() {
            return;
        }
        let store = self.parts.sources.store.clone();
        self.work.push(Box::pin(async move {
            if let Err(error) = store.scrub(SCRUB_BYTES).await {
                tracing::error!(%error, "cannot list the stored checkpoints");
            }
            ReplicatorStep::Scrubbed
        }));
    }

    pub(super) fn audit(&mut self) {
        if self.audit_at > Instant::now() {
            return;
        }
        self.audit_at = Instant::now() + AUDIT_INTERVAL;
        let mut questions: BTreeMap<WorkerId, Vec<(PipelineKey, CheckpointId)>> = BTreeMap::new();
        for (key, _) in self.health.lock().all().filter(|(_, watch)| watch.0.lock().last.is_some()) {
            let Some(CheckpointSource { id, copies }) = self.committed.get(key) else { continue };
            for holder in copies.iter().filter(|holder| !self.audited.contains(holder)) {
                questions.entry(holder.clone()).or_default().push((key.clone(), *id));
            }
        }
        for (name, copies) in questions {
            let Some(holder) = self.parts.sources.holder(&name) else { continue };
            self.audited.insert(name.clone());
            self.work.push(Box::pin(async move {
                let answers = holder.confirm(&copies).await.unwrap_or_else(|_| vec![false; copies.len()]);
                ReplicatorStep::Audited(name, copies.into_iter().map(|(key, _)| key).zip(answers).collect())
            }));
        }
    }

    /// Stores the checkpoints again that a holder has not confirmed.
    pub(super) fn repair(&mut self, holder: &WorkerId, answers: Vec<(PipelineKey, bool)>) {
        self.audited.remove(holder);
        for (key, has_copy) in answers {
            let Some(committed) = self.committed.get(&key).filter(|last| last.copies.contains(holder)) else {
                continue;
            };
            let missing = self.watched(&key, |copies| {
                if has_copy {
                    copies.confirm(holder);
                    return None;
                }
                copies.suspect(holder, REPAIR_GRACE);
                copies.last.as_ref().filter(|last| last.id == committed.id).map(OutgoingCheckpoint::without_bytes)
            });
            if let Some(checkpoint) = missing.flatten() {
                self.lanes.entry((holder.clone(), true)).or_default().requeue(Arc::new(checkpoint));
            }
        }
    }

    /// Stops replicating the parts that this worker no longer has.
    fn forget_deleted_parts(&mut self) {
        let is_deleted = |part: &&PipelineKey| {
            !self.parts.sources.store.has(part) && self.pending.get(*part).is_none_or(|it| it.waiting.is_empty())
        };
        let deleted: Vec<_> = self.neighbors.keys().filter(is_deleted).cloned().collect();
        for part in deleted {
            self.neighbors.remove(&part);
            self.pending.remove(&part);
            self.committed.remove(&part);
            self.lacking.remove(&part);
        }
    }
}
