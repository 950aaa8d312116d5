//! What lets a restore go ahead although it hears from too few holders: that they cannot have a newer acknowledged
//! checkpoint, or that a user has accepted its loss.

use crate::quorum::{ALONE_AFTER, MAJORITY_AFTER};
use parking_lot::Mutex;
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Allows for the time in which the leader's knowledge gets here.
const TRANSIT: Duration = Duration::from_millis(1500);

/// Clones share their state.
#[derive(Clone, Default)]
pub struct SilentHolders(Arc<Mutex<HolderEvidence>>);

#[derive(Default)]
struct HolderEvidence {
    /// When the workers that have just lost touch with the coordinators last had it.
    in_touch: BTreeMap<WorkerId, Instant>,
    accepted: BTreeMap<PipelineKey, EpochNumber>,
}

impl SilentHolders {
    pub fn record_in_touch(&self, ages_ms: BTreeMap<WorkerId, u64>) {
        let at = |(worker, ms)| Some((worker, Instant::now().checked_sub(Duration::from_millis(ms))?));
        self.0.lock().in_touch = ages_ms.into_iter().filter_map(at).collect();
    }

    /// Returns whether a worker was in touch so recently that all holders have what it has acknowledged without a commit.
    pub(crate) fn was_just_in_touch(&self, worker: &WorkerId) -> bool {
        self.0.lock().in_touch.get(worker).is_some_and(|at| at.elapsed() + ALONE_AFTER + TRANSIT < MAJORITY_AFTER)
    }

    /// Lets this placement, and no later one, resume from whichever checkpoint it finds.
    pub fn accept_gap(&self, pipeline: PipelineKey, epoch: EpochNumber) {
        self.0.lock().accepted.insert(pipeline, epoch);
    }

    pub fn is_gap_accepted(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> bool {
        self.0.lock().accepted.get(pipeline) == Some(&epoch)
    }
}
