//! The leader's unreplicated observations of worker liveness and pipeline load, which are the second input of
//! `reconcile`.

use crate::ids::{PipelineKey, WorkerId};
use crate::state::{CheckpointId, ClusterState, Secondaries};
use std::collections::BTreeMap;

/// The liveness of a worker's registered instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Liveness {
    Alive,
    /// The worker is dead, with a human-readable reason.
    Gone(String),
    /// Not yet determined. Existing placements stay, and no new ones are made on the worker.
    Unknown,
}

/// A snapshot of worker liveness and load.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    /// A missing worker counts as [`Liveness::Unknown`].
    pub workers: BTreeMap<WorkerId, Liveness>,
    /// Recent input rates in records per second. A missing pipeline had no input.
    pub rates: BTreeMap<PipelineKey, f64>,
    /// The workers that pipelines report to run on.
    pub secondaries: BTreeMap<PipelineKey, Secondaries>,
    /// The parts of checkpoints that each worker has stored as a member of a pipeline.
    pub checkpoint_parts: BTreeMap<WorkerId, Vec<(PipelineKey, CheckpointId)>>,
    /// The size of each pipeline's last checkpoint.
    pub checkpoint_bytes: BTreeMap<PipelineKey, u64>,
}

impl Observations {
    /// Assumes that all registered workers are alive, for user-requested rebalances.
    pub fn all_alive(state: &ClusterState, rates: BTreeMap<PipelineKey, f64>) -> Observations {
        let workers = state.workers.keys().map(|id| (id.clone(), Liveness::Alive)).collect();
        Observations { workers, rates, ..Observations::default() }
    }

    pub fn is_alive(&self, worker: &WorkerId) -> bool {
        self.workers.get(worker) == Some(&Liveness::Alive)
    }

    /// Returns the reason if a worker is dead.
    pub fn why_gone(&self, worker: &WorkerId) -> Option<&str> {
        match self.workers.get(worker) {
            Some(Liveness::Gone(why)) => Some(why),
            _ => None,
        }
    }

    /// Returns a pipeline's recent input rate, in records per second.
    pub fn rate(&self, pipeline: &PipelineKey) -> f64 {
        self.rates.get(pipeline).copied().unwrap_or(0.0)
    }
}
