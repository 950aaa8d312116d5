//! Global simulation state: the coordinators' published states, the trace and the invariant violations.

use parking_lot::Mutex;
use rarog_model::ids::{CoordinatorId, EpochNumber, PipelineKey};
use rarog_model::state::ClusterState;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct World {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    record: Vec<String>,
    /// Each running coordinator's latest state and leader.
    coordinators: BTreeMap<CoordinatorId, (Arc<ClusterState>, Option<CoordinatorId>)>,
    /// Each pipeline's highest epoch that was granted ownership.
    granted: BTreeMap<PipelineKey, EpochNumber>,
    /// The number of completed requests.
    answers: usize,
    /// Client ids whose sessions were removed.
    buried: BTreeSet<String>,
    violations: Vec<String>,
}

impl World {
    /// Adds a host's event to the trace, at the current time.
    pub fn note(&self, what: impl Display) {
        self.note_at(turmoil::sim_elapsed().expect("hosts run in a simulation"), what);
    }

    /// Adds an action of the test harness to the trace.
    pub fn note_at(&self, at: Duration, what: impl Display) {
        self.inner.lock().record.push(format!("{:>7} ms  {what}", at.as_millis()));
    }

    /// Returns the trace.
    pub fn record(&self) -> Vec<String> {
        self.inner.lock().record.clone()
    }

    /// Records an invariant violation.
    pub fn record_violation(&self, violation: String) {
        self.inner.lock().violations.push(violation);
    }

    pub fn violations(&self) -> Vec<String> {
        self.inner.lock().violations.clone()
    }

    /// Records a coordinator's published state.
    pub fn record_state(&self, node: CoordinatorId, state: Arc<ClusterState>, leader: Option<CoordinatorId>) {
        self.inner.lock().coordinators.insert(node, (state, leader));
    }

    /// A coordinator has crashed.
    pub fn crashed(&self, node: CoordinatorId) {
        self.inner.lock().coordinators.remove(&node);
    }

    /// Returns the state and leader of each running coordinator.
    pub fn coordinators(&self) -> BTreeMap<CoordinatorId, (Arc<ClusterState>, Option<CoordinatorId>)> {
        self.inner.lock().coordinators.clone()
    }

    /// Returns the pipeline's highest epoch that has been granted ownership.
    pub fn granted(&self, pipeline: &PipelineKey) -> EpochNumber {
        self.inner.lock().granted.get(pipeline).copied().unwrap_or(0)
    }

    /// Records an ownership grant. `before` is the highest epoch that had been granted when the check started.
    pub fn grant(&self, pipeline: &PipelineKey, epoch: EpochNumber, before: EpochNumber) {
        let mut inner = self.inner.lock();
        if epoch < before {
            inner.violations.push(format!("{pipeline}: epoch {epoch} was called the owner after {before} was"));
        }
        let newest = inner.granted.entry(pipeline.clone()).or_default();
        *newest = epoch.max(*newest);
    }

    /// Counts a completed request.
    pub fn answered(&self) {
        self.inner.lock().answers += 1;
    }

    /// How many requests were answered.
    pub fn answers(&self) -> usize {
        self.inner.lock().answers
    }

    /// Records the removal of a session.
    pub fn bury(&self, client: &str) {
        self.inner.lock().buried.insert(client.into());
    }

    /// How many sessions were removed.
    pub fn buried(&self) -> usize {
        self.inner.lock().buried.len()
    }
}
