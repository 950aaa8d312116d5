//! Computes a worker's orders from the difference between its desired and its current placements.
//!
//! Pure. Invariant: a worker that has followed all orders holds exactly the placements that the state has for its process.

use rarog_api::wire::HeldPlacement;
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid, WorkerId};
use rarog_model::names;
use rarog_model::state::{
    ClusterState, LastRun, Migration, MigrationStatus, Phase, Placement, Tombstone, WorkerStatus,
};
use std::collections::{BTreeMap, BTreeSet};

/// The time after which a session removal is retried on the next worker.
pub const CLEANUP_RETRY_MS: u64 = 5_000;

/// An order to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderStep {
    /// Run the current placement of this pipeline.
    Install(PipelineKey),
    /// Stop and remove the pipeline.
    Remove {
        pipeline: PipelineKey,
        /// The epoch that the worker holds.
        epoch: EpochNumber,
    },
    /// Hand its state over.
    Release { pipeline: PipelineKey, migration: Uuid },
}

/// The placements that a worker instance holds or has been sent.
#[derive(Clone, Debug, Default)]
pub struct OrderSync {
    sent: BTreeMap<PipelineKey, SentPlacement>,
    /// For each session, the last attempt in which its removal was requested.
    cleanup_attempts: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SentPlacement {
    epoch: EpochNumber,
    /// The migration for which a release was sent.
    release: Option<Uuid>,
}

/// The desired state of one pipeline on the worker.
enum WantedPlacement {
    Run(EpochNumber),
    Release(EpochNumber, Uuid),
    /// The worker has released the pipeline, and keeps its state until another placement runs.
    Released,
}

impl OrderSync {
    /// Starts from the placements that the worker holds on connecting.
    pub fn new(held: &[HeldPlacement]) -> OrderSync {
        let sent = held.iter().map(|held| (held.pipeline.clone(), SentPlacement { epoch: held.epoch, release: None }));
        OrderSync { sent: sent.collect(), cleanup_attempts: BTreeMap::new() }
    }

    /// Returns the orders to send now, and marks them as sent.
    pub fn steps(&mut self, state: &ClusterState, worker: &WorkerId, instance: Uuid) -> Vec<OrderStep> {
        let wanted_placements = wanted_placements(state, worker, instance);
        let mut steps = Vec::new();
        self.sent.retain(|pipeline, sent| {
            let stays = wanted_placements.contains_key(pipeline);
            if !stays {
                steps.push(OrderStep::Remove { pipeline: pipeline.clone(), epoch: sent.epoch });
            }
            stays
        });
        for (pipeline, wanted) in wanted_placements {
            let sent = self.sent.get(pipeline).copied();
            match wanted {
                WantedPlacement::Released => {}
                WantedPlacement::Run(epoch) => {
                    let wanted = SentPlacement { epoch, release: None };
                    if sent != Some(wanted) {
                        steps.push(OrderStep::Install(pipeline.clone()));
                        self.sent.insert(pipeline.clone(), wanted);
                    }
                }
                WantedPlacement::Release(epoch, migration) => {
                    let wanted = SentPlacement { epoch, release: Some(migration) };
                    if sent.is_none_or(|sent| sent.epoch != epoch) {
                        steps.push(OrderStep::Install(pipeline.clone()));
                    }
                    if sent != Some(wanted) {
                        steps.push(OrderStep::Release { pipeline: pipeline.clone(), migration });
                        self.sent.insert(pipeline.clone(), wanted);
                    }
                }
            }
        }
        steps
    }

    /// Returns the session removals to send to this worker now, and marks them as sent. Each one rotates among the live
    /// workers.
    pub fn due_cleanups(
        &mut self,
        state: &ClusterState,
        worker: &WorkerId,
        now_ms: u64,
    ) -> BTreeMap<String, Tombstone> {
        self.cleanup_attempts.retain(|name, _| state.tombstones.contains_key(name));
        if state.tombstones.is_empty() {
            return BTreeMap::new();
        }
        let fit = |status| matches!(status, WorkerStatus::Ready | WorkerStatus::Draining);
        let live = state.workers.iter().filter(|(_, w)| w.has_agent() && fit(w.status)).map(|(id, _)| id);
        let live: Vec<&WorkerId> = live.collect();
        let Some(place) = live.iter().position(|id| *id == worker) else { return BTreeMap::new() };
        let inactive_clients = inactive_clients(state);
        let mut due = BTreeMap::new();
        for (name, tombstone) in &state.tombstones {
            if !tombstone.moved.is_empty() && inactive_clients.contains(names::client_of(name)) {
                continue;
            }
            let attempt = now_ms.saturating_sub(tombstone.since_ms) / CLEANUP_RETRY_MS;
            let turn = (u64::from(crc32fast::hash(name.as_bytes())) + attempt) % live.len() as u64;
            if turn == place as u64 && self.cleanup_attempts.get(name) != Some(&attempt) {
                self.cleanup_attempts.insert(name.clone(), attempt);
                due.insert(name.clone(), tombstone.clone());
            }
        }
        due
    }
}

/// Returns the client IDs of pipelines that are not running, and so may yet claim a session.
fn inactive_clients(state: &ClusterState) -> BTreeSet<&str> {
    if state.tombstones.values().all(|it| it.moved.is_empty()) {
        return BTreeSet::new();
    }
    let pipelines = state.groups.values().flat_map(|group| group.pipelines.values());
    let inactive_clients =
        pipelines.filter(|it| it.placement.as_ref().is_none_or(|placement| placement.phase != Phase::Running));
    inactive_clients.flat_map(|pipeline| pipeline.clients.keys()).map(String::as_str).collect()
}

fn wanted_placements<'a>(
    state: &'a ClusterState,
    worker: &WorkerId,
    instance: Uuid,
) -> BTreeMap<&'a PipelineKey, WantedPlacement> {
    let mut releases: BTreeMap<&PipelineKey, Uuid> = BTreeMap::new();
    for (id, migration) in &state.migrations {
        if is_pending(migration) && migration.source.as_ref() == Some(worker) {
            releases.insert(&migration.pipeline, *id);
        }
    }
    let pipelines = state.groups.values().flat_map(|group| &group.pipelines);
    let mut wanted_placements = BTreeMap::new();
    for (key, pipeline) in pipelines {
        let is_its = |placement: &&Placement| placement.worker == *worker && placement.instance == instance;
        let keeps = |run: &LastRun| run.has_let_go && run.worker == *worker && run.instance == instance;
        let wanted = match pipeline.placement.as_ref().filter(is_its).map(|it| (&it.phase, it.epoch, releases.get(key)))
        {
            Some((Phase::Released, ..)) => WantedPlacement::Released,
            Some((_, epoch, Some(migration))) => WantedPlacement::Release(epoch, *migration),
            Some((_, epoch, None)) => WantedPlacement::Run(epoch),
            None if pipeline.last_run.as_ref().is_some_and(keeps) => WantedPlacement::Released,
            None => continue,
        };
        wanted_placements.insert(key, wanted);
    }
    wanted_placements
}

fn is_pending(migration: &Migration) -> bool {
    migration.status == MigrationStatus::Pending
}

#[cfg(test)]
#[path = "order_sync_tests.rs"]
mod tests;
