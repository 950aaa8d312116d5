//! Commits the checkpoints that enough holders have stored.

use super::task::{PendingCheckpoint, ReplicatorLoop, ReplicatorStep, TICK};
use crate::keeper::CheckpointOutcome;
use crate::quorum::{ALONE_AFTER, MAJORITY_AFTER};
use rarog_api::wire::CheckpointSource;
use rarog_model::command::NewCheckpoint;
use rarog_model::ids::{PipelineKey, WorkerId};
use std::collections::BTreeSet;
use tokio::time::Instant;

impl ReplicatorLoop {
    pub(super) fn finish(&mut self, key: &PipelineKey, outcome: &CheckpointOutcome) {
        self.lacking.remove(key);
        if *outcome == CheckpointOutcome::Overruled {
            self.committed.remove(key);
        }
        if let Some(mut pending) = self.pending.remove(key) {
            if *outcome == CheckpointOutcome::Committed {
                self.watched(key, |copies| {
                    copies.last = Some(pending.checkpoint.without_bytes());
                    copies.unconfirmed.retain(|holder, _| pending.copies.contains(holder));
                    copies.known.retain(|holder| pending.copies.contains(holder));
                    copies.is_lost = false;
                });
            }
            pending.notify(outcome);
            let lacking = pending.copies.into_iter().filter(|worker| !pending.stored.contains(worker));
            let lacking: BTreeSet<WorkerId> = lacking.collect();
            if *outcome == CheckpointOutcome::Committed && !lacking.is_empty() {
                self.lacking.insert(key.clone(), lacking);
            }
        }
    }

    pub(super) fn finish_parts(&mut self) {
        let parts = self.pending.iter().filter(|(key, pending)| key.is_part() && pending.is_stored(&self.zones));
        let stored: Vec<_> = parts
            .map(|(key, it)| (key.clone(), CheckpointSource { id: it.checkpoint.id, copies: it.copies.clone() }))
            .collect();
        for (key, source) in stored {
            self.finish(&key, &CheckpointOutcome::Committed);
            self.committed.insert(key, source);
        }
    }

    /// Commits the checkpoints that a majority has stored.
    pub(super) fn commit(&mut self) {
        if self.is_committing || self.commit_at > Instant::now() {
            return;
        }
        let ready = self.pending.values().filter(|pending| pending.is_stored(&self.zones));
        let new = |pending: &PendingCheckpoint| NewCheckpoint {
            pipeline: pending.checkpoint.pipeline.clone(),
            id: pending.checkpoint.id,
            copies: pending.copies.clone(),
            bytes: pending.checkpoint.bytes,
        };
        let checkpoints: Vec<NewCheckpoint> = ready.map(new).collect();
        if checkpoints.is_empty() {
            return;
        }
        self.is_committing = true;
        for NewCheckpoint { pipeline, copies, .. } in &checkpoints {
            self.unanswered.entry(pipeline.clone()).or_default().insert(copies.clone());
        }
        let rpc = self.parts.rpc.clone();
        self.work.push(Box::pin(async move {
            let source = |checkpoint: &NewCheckpoint| {
                let NewCheckpoint { pipeline, id, copies, .. } = checkpoint;
                (pipeline.clone(), CheckpointSource { id: *id, copies: copies.clone() })
            };
            let sources = checkpoints.iter().map(source).collect();
            ReplicatorStep::Committed(sources, rpc.commit(checkpoints).await)
        }));
    }

    pub(super) fn handle_commit_result(
        &mut self,
        checkpoints: Vec<(PipelineKey, CheckpointSource)>,
        overruled: Option<Vec<PipelineKey>>,
    ) {
        self.is_committing = false;
        let Some(overruled) = overruled else {
            self.health.lock().alone_since.get_or_insert_with(Instant::now);
            self.commit_at = Instant::now() + TICK;
            return;
        };
        self.health.lock().alone_since = None;
        for (key, source) in checkpoints {
            self.unanswered.remove(&key);
            if overruled.contains(&key) {
                // The rejection does not apply to a later placement that may have started here since.
                let pending = self.pending.get(&key).map(|pending| pending.checkpoint.id);
                let known = pending.into_iter().chain(self.committed.get(&key).map(|committed| committed.id));
                if known.into_iter().all(|known| known.epoch <= source.id.epoch) {
                    self.finish(&key, &CheckpointOutcome::Overruled);
                }
                continue;
            }
            let is_same = self.pending.get(&key).is_some_and(|pending| pending.checkpoint.id == source.id);
            if self.committed.get(&key).is_none_or(|known| known.id <= source.id) {
                self.committed.insert(key.clone(), source);
            }
            if is_same {
                self.finish(&key, &CheckpointOutcome::Committed);
            }
        }
    }

    /// During a coordinator outage, reports checkpoints as committed once the holders that a successor would query have
    /// them. The actual commit follows later.
    pub(super) fn confirm_without_coordinator(&mut self) {
        let alone_since = self.health.lock().alone_since;
        let own = self.parts.sources.own_holder();
        let Some(alone) = alone_since.map(|since| since.elapsed()).filter(|alone| *alone >= ALONE_AFTER) else {
            return;
        };
        let mut selected = Vec::new();
        for (key, pending) in self.pending.iter_mut().filter(|(key, _)| !key.is_part()) {
            let Some(CheckpointSource { id, copies: committed }) = self.committed.get(key) else { continue };
            // Without a quorum, a successor asks only about the worker that has made the last commit.
            let is_writer = id.epoch == pending.checkpoint.id.epoch && pending.stored.contains(&own);
            let sets: Vec<&Vec<WorkerId>> = self.unanswered.get(key).into_iter().flatten().chain([committed]).collect();
            let has_enough_of = |workers: &&Vec<WorkerId>| {
                if alone < MAJORITY_AFTER || !is_writer {
                    workers.iter().all(|worker| pending.stored.contains(worker))
                } else {
                    // No coordinator says that a zone is down.
                    let failing = &self.health.lock().errors;
                    pending.has_majority_of(workers, &self.zones, |worker| !failing.contains_key(worker))
                }
            };
            if sets.iter().all(has_enough_of) {
                pending.notify(&CheckpointOutcome::Committed);
            } else if sets.iter().copied().flatten().any(|worker| !pending.copies.contains(worker)) {
                let all: BTreeSet<WorkerId> = sets.into_iter().flatten().chain(&pending.copies).cloned().collect();
                let mut all: Vec<WorkerId> = all.into_iter().collect();
                all.sort_by_key(|worker| *worker != own);
                selected.push((key.clone(), all));
            }
        }
        for (key, copies) in selected {
            self.send_to(&key, copies);
        }
    }
}
