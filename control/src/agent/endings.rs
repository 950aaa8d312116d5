//! Tracks stopping placements and requests for their states.
//!
//! This module is pure. Invariants: a placement that does not stop in time is aborted, repeatedly if necessary. A state
//! request is retried until it succeeds or is withdrawn.

use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::secret::Secret;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a graceful stop may take before the pipeline's connections are closed.
pub const STOP_LIMIT: Duration = Duration::from_secs(5);

/// The delay before a failed state request is retried.
pub const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct EndingPlacements {
    /// The placements with a pending stop.
    stopping: BTreeMap<PipelineKey, StoppingPlacement>,
    /// Requested states, by placement.
    releases: BTreeMap<(PipelineKey, EpochNumber), RequestedState>,
}

struct StoppingPlacement {
    epoch: EpochNumber,
    cut_at: Duration,
}

/// A pending state request.
#[derive(Clone, Debug)]
pub struct RequestedState {
    /// The recipient, or `None` for the next placement on this worker.
    pub successor: Option<Successor>,
    /// When to retry, or `None` while the request is in progress.
    pub retry_at: Option<Duration>,
}

/// A worker that will resume from a state.
#[derive(Clone, Debug)]
pub struct Successor {
    /// The base URL of its REST API.
    pub url: String,
    /// The API key that it requires.
    pub api_key: Option<Secret>,
}

impl EndingPlacements {
    /// Records a stop request with the deadline `cut_at`.
    pub fn stop(&mut self, key: &PipelineKey, epoch: EpochNumber, cut_at: Duration) {
        self.stopping.insert(key.clone(), StoppingPlacement { epoch, cut_at });
    }

    /// Records a request to stop a placement and hand its state to `successor`.
    pub fn release(&mut self, key: &PipelineKey, epoch: EpochNumber, successor: Option<Successor>) {
        self.releases.insert((key.clone(), epoch), RequestedState { successor, retry_at: None });
    }

    pub fn is_stopping(&self, key: &PipelineKey) -> bool {
        self.stopping.contains_key(key)
    }

    /// Returns whether no placement is stopping.
    pub fn is_quiescent(&self) -> bool {
        self.stopping.is_empty()
    }

    /// Records that a placement has stopped. Returns whether the stop was requested.
    pub fn has_stopped(&mut self, key: &PipelineKey, epoch: EpochNumber) -> bool {
        let was_requested = self.stopping.get(key).is_some_and(|stopping| stopping.epoch == epoch);
        if was_requested {
            self.stopping.remove(key);
            self.forget_release(key, epoch);
        }
        was_requested
    }

    /// Returns the pending state request of a placement.
    pub fn pending_release(&self, key: &PipelineKey, epoch: EpochNumber) -> Option<&RequestedState> {
        self.releases.get(&(key.clone(), epoch))
    }

    /// Removes a state request that was cancelled or fulfilled.
    pub fn forget_release(&mut self, key: &PipelineKey, epoch: EpochNumber) {
        self.releases.remove(&(key.clone(), epoch));
    }

    /// Withdraws the state request of a placement that keeps running, unless the executor is working on it.
    pub fn withdraw(&mut self, key: &PipelineKey, epoch: EpochNumber) {
        if self.pending_release(key, epoch).is_some_and(|release| release.retry_at.is_some()) {
            self.forget_release(key, epoch);
        }
    }

    /// Schedules a retry for a state that is currently unavailable.
    pub fn retry_later(&mut self, key: &PipelineKey, epoch: EpochNumber, now: Duration) {
        self.schedule_release(key, epoch, now + RELEASE_RETRY_DELAY);
    }

    /// Schedules a state request for the time `then`.
    pub fn schedule_release(&mut self, key: &PipelineKey, epoch: EpochNumber, then: Duration) {
        if let Some(release) = self.releases.get_mut(&(key.clone(), epoch)) {
            release.retry_at = Some(then);
        }
    }

    /// Returns the placements that have missed their stop deadline, and renews it.
    pub fn overdue(&mut self, now: Duration) -> Vec<(PipelineKey, EpochNumber)> {
        let due = self.stopping.iter_mut().filter(|(_, stopping)| stopping.cut_at <= now);
        due.map(|(key, stopping)| {
            stopping.cut_at = now + STOP_LIMIT;
            (key.clone(), stopping.epoch)
        })
        .collect()
    }

    /// Takes the state requests that are due.
    pub fn take_due_releases(&mut self, now: Duration) -> Vec<(PipelineKey, EpochNumber)> {
        let due = self.releases.iter_mut().filter(|(_, release)| release.retry_at.is_some_and(|at| at <= now));
        due.map(|(placement, release)| {
            release.retry_at = None;
            placement.clone()
        })
        .collect()
    }
}
