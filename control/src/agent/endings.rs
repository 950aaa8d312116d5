//! Placements that are ending here, and requests for their states.
//!
//! Pure. Invariants: a placement that has not ended in time is cut, and cut again if that did not help. A state that is
//! not available yet is requested again, until the request is withdrawn.

use crate::model::ids::{EpochNumber, PipelineKey};
use crate::model::secret::Secret;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a pipeline may take to end gracefully before its connections are cut.
pub const STOP_LIMIT: Duration = Duration::from_secs(5);

/// How long until a state that could not be had is asked for again.
pub const ASK_AGAIN: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct EndingPlacements {
    /// Those that were told to stop.
    stopping: BTreeMap<PipelineKey, StoppingPlacement>,
    /// Requested states, by placement.
    releases: BTreeMap<(PipelineKey, EpochNumber), RequestedState>,
}

struct StoppingPlacement {
    epoch: EpochNumber,
    cut_at: Duration,
}

/// A state that was asked for.
#[derive(Clone, Debug)]
pub struct RequestedState {
    /// Who gets it; `None`: the next placement here.
    pub successor: Option<Successor>,
    /// When it is asked for again; `None`: it is on its way.
    pub again_at: Option<Duration>,
}

/// A worker that is to go on with a state.
#[derive(Clone, Debug)]
pub struct Successor {
    /// Where its REST interface is.
    pub url: String,
    /// The key that it asks for.
    pub api_key: Option<Secret>,
    /// Does it begin with the newest checkpoint?
    pub restores: bool,
}

impl EndingPlacements {
    /// A placement was told to stop and has until then.
    pub fn stop(&mut self, key: &PipelineKey, epoch: EpochNumber, cut_at: Duration) {
        self.stopping.insert(key.clone(), StoppingPlacement { epoch, cut_at });
    }

    /// A placement was told to end and to give its state to `successor`.
    pub fn release(&mut self, key: &PipelineKey, epoch: EpochNumber, successor: Option<Successor>) {
        self.releases.insert((key.clone(), epoch), RequestedState { successor, again_at: None });
    }

    /// Is anything of a pipeline ending?
    pub fn is_stopping(&self, key: &PipelineKey) -> bool {
        self.stopping.contains_key(key)
    }

    /// Is nothing ending?
    pub fn is_still(&self) -> bool {
        self.stopping.is_empty()
    }

    /// A placement has ended; was it waited for?
    pub fn has_stopped(&mut self, key: &PipelineKey, epoch: EpochNumber) -> bool {
        let is_it = self.stopping.get(key).is_some_and(|stopping| stopping.epoch == epoch);
        if is_it {
            self.stopping.remove(key);
            self.forget_release(key, epoch);
        }
        is_it
    }

    /// What was asked of a placement.
    pub fn asked(&self, key: &PipelineKey, epoch: EpochNumber) -> Option<&RequestedState> {
        self.releases.get(&(key.clone(), epoch))
    }

    /// The state of a placement is not wanted any more, or has come.
    pub fn forget_release(&mut self, key: &PipelineKey, epoch: EpochNumber) {
        self.releases.remove(&(key.clone(), epoch));
    }

    /// A placement is to stay: withdraws the request for its state, unless the engine is working on it.
    pub fn withdraw(&mut self, key: &PipelineKey, epoch: EpochNumber) {
        if self.asked(key, epoch).is_some_and(|release| release.again_at.is_some()) {
            self.forget_release(key, epoch);
        }
    }

    /// A state cannot be had now.
    pub fn ask_later(&mut self, key: &PipelineKey, epoch: EpochNumber, now: Duration) {
        self.ask_at(key, epoch, now + ASK_AGAIN);
    }

    /// A state is to be asked for then.
    pub fn ask_at(&mut self, key: &PipelineKey, epoch: EpochNumber, then: Duration) {
        if let Some(release) = self.releases.get_mut(&(key.clone(), epoch)) {
            release.again_at = Some(then);
        }
    }

    /// Those whose connections are to be cut now.
    pub fn overdue(&mut self, now: Duration) -> Vec<(PipelineKey, EpochNumber)> {
        let due = self.stopping.iter_mut().filter(|(_, stopping)| stopping.cut_at <= now);
        due.map(|(key, stopping)| {
            stopping.cut_at = now + STOP_LIMIT;
            (key.clone(), stopping.epoch)
        })
        .collect()
    }

    /// Those whose states are to be asked for again now.
    pub fn ask_again(&mut self, now: Duration) -> Vec<(PipelineKey, EpochNumber)> {
        let due = self.releases.iter_mut().filter(|(_, release)| release.again_at.is_some_and(|at| at <= now));
        due.map(|(placement, release)| {
            release.again_at = None;
            placement.clone()
        })
        .collect()
    }
}
