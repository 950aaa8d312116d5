//! Selects the holders of checkpoints, and again when workers join or leave.

use super::task::{ReplicatorLoop, ReplicatorStep, SETTLED};
use crate::checkpoint_copy::CheckpointCopy;
use crate::quorum::COPIES;
use crate::store_lanes::OutgoingCheckpoint;
use crate::zones;
use bytes::Bytes;
use rarog_api::wire::{CheckpointSource, PeerWorker};
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::time::Duration;
use tokio::time::Instant;

impl ReplicatorLoop {
    /// Selects the holders of a pipeline's checkpoints: the object store if there is one, otherwise this worker and the
    /// top-ranked peers of different zones, by rendezvous hashing. The neighbors of a member come first, so that all hold
    /// equally many parts.
    pub(super) fn select_holders(&self, pipeline: &PipelineKey) -> Vec<WorkerId> {
        if let Some(copies) = &self.parts.sources.objects.target {
            return vec![copies.name().clone()];
        }
        let peers = self.parts.sources.peers.borrow();
        let whole = pipeline.whole();
        let neighbors = self.neighbors.get(pipeline).map_or(&[][..], Vec::as_slice);
        let rank = |peer: &PeerWorker| {
            let place = neighbors.iter().position(|worker| *worker == peer.worker).unwrap_or(usize::MAX);
            (place, crc32fast::hash(format!("{whole} {}", peer.worker).as_bytes()))
        };
        let mut others: Vec<&PeerWorker> = peers.iter().filter(|peer| peer.stays).collect();
        others.sort_by_cached_key(|peer| (rank(peer), peer.worker.clone()));
        let others = zones::select(others, COPIES - 1);
        std::iter::once(self.parts.sources.worker.clone()).chain(others).collect()
    }

    /// Stops counting the copies of workers that have just registered, whose disks may be empty.
    fn suspect_new_peers(&mut self) {
        let peers = self.parts.sources.peers.borrow().iter().map(|peer| (peer.worker.clone(), peer.since_ms)).collect();
        let before = std::mem::replace(&mut self.registered, peers);
        for (key, committed) in &self.committed {
            let holders = [self.select_holders(key), committed.copies.clone()].concat();
            self.watched(key, |copies| {
                copies.unconfirmed.retain(|holder, _| holders.contains(holder));
                for holder in &holders {
                    if self.registered.get(holder).is_some_and(|since| before.get(holder) != Some(since)) {
                        copies.known.remove(holder);
                        copies.suspect(holder, Duration::ZERO);
                    }
                }
            });
        }
        let latest = self.registered.values().copied().max().unwrap_or(0);
        let mut health = self.health.lock();
        health.peers_as_of_ms = health.peers_as_of_ms.max(Some(latest));
    }

    /// Reselects holders after the set of workers has changed.
    pub(super) fn reselect_holders(&mut self) {
        self.zones.update(&self.parts.sources.peers.borrow());
        self.suspect_new_peers();
        self.audit_at = Instant::now();
        // Delay, because a restarting worker returns soon.
        self.rereplicate_at = Some(Instant::now() + SETTLED);
        let keys: Vec<PipelineKey> = self.pending.keys().cloned().collect();
        for key in keys {
            let copies = self.select_holders(&key);
            self.send_to(&key, copies);
        }
        self.rereplicate_where(|source, chosen, _| source.copies.len() < chosen.len());
    }

    /// Replicates the latest checkpoints to holders that lack them, once the set of workers is stable.
    pub(super) fn rereplicate(&mut self) {
        if self.rereplicate_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.rereplicate_at = None;
        self.rereplicate_where(|source, chosen, is_lacking| is_lacking || source.copies != chosen);
    }

    /// Re-replicates the latest checkpoints that satisfy `needs_it`. It receives the previous holders, the new holders,
    /// and whether any holder lacks a copy.
    fn rereplicate_where(&mut self, needs_it: impl Fn(&CheckpointSource, &[WorkerId], bool) -> bool) {
        let is_selected = |(key, source): &(&PipelineKey, &CheckpointSource)| {
            !self.pending.contains_key(*key)
                && needs_it(source, &self.select_holders(key), self.lacking.contains_key(*key))
        };
        let selected: Vec<_> =
            self.committed.iter().filter(is_selected).map(|(key, it)| (key.clone(), it.id)).collect();
        for (pipeline, id) in selected {
            let store = self.parts.sources.store.clone();
            self.work.push(Box::pin(async move {
                let read = store.read(pipeline.clone(), id).await.ok().flatten();
                // Do not propagate a corrupt local copy.
                let read = read.filter(|bytes| CheckpointCopy::decode(bytes).is_ok());
                ReplicatorStep::Read(pipeline, id, read)
            }));
        }
    }

    /// Replicates a local checkpoint to its other holders.
    pub(super) fn share(&mut self, pipeline: PipelineKey, id: CheckpointId, encoded: Option<Bytes>) {
        let is_newest = self.committed.get(&pipeline).is_some_and(|committed| committed.id == id);
        let (Some(encoded), true) = (encoded, is_newest && !self.pending.contains_key(&pipeline)) else { return };
        let bytes = encoded.len() as u64;
        let spilled = self.watched(&pipeline, |copies| copies.last.as_ref()?.spilled.clone()).flatten();
        self.send(
            OutgoingCheckpoint { pipeline, id, encoded, segments: Vec::new(), spilled, is_lost: false.into(), bytes },
            Vec::new(),
        );
    }
}
