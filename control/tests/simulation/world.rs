//! What a simulation knows beside its hosts: the states that coordinators show, the record of all that happened, and what of it must
//! not have.

use parking_lot::Mutex;
use rarog_control::model::ids::{CoordinatorId, EpochNumber, PipelineKey};
use rarog_control::model::state::ClusterState;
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
    /// By coordinator that runs, its newest state and who leads.
    coordinators: BTreeMap<CoordinatorId, (Arc<ClusterState>, Option<CoordinatorId>)>,
    /// By pipeline, the newest placement that was told that it is the owner.
    granted: BTreeMap<PipelineKey, EpochNumber>,
    /// Requests that were answered.
    answers: usize,
    /// Client ids whose sessions were removed.
    buried: BTreeSet<String>,
    /// What must not have happened.
    wrongs: Vec<String>,
}

impl World {
    /// Notes something that happened now, on some host.
    pub fn note(&self, what: impl Display) {
        self.note_at(turmoil::sim_elapsed().expect("hosts run in a simulation"), what);
    }

    /// Notes something that was done from outside.
    pub fn note_at(&self, at: Duration, what: impl Display) {
        self.inner.lock().record.push(format!("{:>7} ms  {what}", at.as_millis()));
    }

    /// Everything that happened, in order.
    pub fn record(&self) -> Vec<String> {
        self.inner.lock().record.clone()
    }

    /// Something has happened that must not.
    pub fn judge(&self, wrong: String) {
        self.inner.lock().wrongs.push(wrong);
    }

    /// What must not have happened.
    pub fn wrongs(&self) -> Vec<String> {
        self.inner.lock().wrongs.clone()
    }

    /// A coordinator shows this.
    pub fn shows(&self, node: CoordinatorId, state: Arc<ClusterState>, leader: Option<CoordinatorId>) {
        self.inner.lock().coordinators.insert(node, (state, leader));
    }

    /// A coordinator has crashed.
    pub fn crashed(&self, node: CoordinatorId) {
        self.inner.lock().coordinators.remove(&node);
    }

    /// What the coordinators that run show.
    pub fn coordinators(&self) -> BTreeMap<CoordinatorId, (Arc<ClusterState>, Option<CoordinatorId>)> {
        self.inner.lock().coordinators.clone()
    }

    /// The newest placement of a pipeline that was told so far that it is the owner.
    pub fn granted(&self, pipeline: &PipelineKey) -> EpochNumber {
        self.inner.lock().granted.get(pipeline).copied().unwrap_or(0)
    }

    /// A placement was told that it is the owner; when it asked, `before` had been told so.
    pub fn grant(&self, pipeline: &PipelineKey, epoch: EpochNumber, before: EpochNumber) {
        let mut inner = self.inner.lock();
        if epoch < before {
            inner.wrongs.push(format!("{pipeline}: epoch {epoch} was called the owner after {before} was"));
        }
        let newest = inner.granted.entry(pipeline.clone()).or_default();
        *newest = epoch.max(*newest);
    }

    /// A request was answered.
    pub fn answered(&self) {
        self.inner.lock().answers += 1;
    }

    /// How many requests were answered.
    pub fn answers(&self) -> usize {
        self.inner.lock().answers
    }

    /// A session is removed.
    pub fn bury(&self, client: &str) {
        self.inner.lock().buried.insert(client.into());
    }

    /// How many sessions were removed.
    pub fn buried(&self) -> usize {
        self.inner.lock().buried.len()
    }
}
