//! The leader's failure detector, which determines worker liveness from the reports of all coordinators.
//!
//! It is shared by the route that receives reports and the loop that acts on them. Invariant: all state is reset when a
//! new term begins.

use super::liveness_report::{ClusterHealth, HealthSweep, LivenessReport};
use super::rates::Rates;
use super::worker_liveness::{Deadlines, WorkerLiveness};
use parking_lot::Mutex;
use rarog_model::ids::{CoordinatorId, Uuid, WorkerId};
use rarog_model::observations::{Liveness, Observations};
use rarog_model::state::ClusterState;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The leader's failure detector for workers.
#[derive(Debug)]
pub struct FailureDetector {
    node: CoordinatorId,
    deadlines: Deadlines,
    inner: Mutex<DetectorState>,
    report_received: Notify,
}

#[derive(Debug)]
struct DetectorState {
    term: u64,
    liveness: WorkerLiveness,
    rates: Rates,
    sweep: HealthSweep,
    /// The processes that are known to have ended, and why.
    declared: BTreeMap<WorkerId, (Uuid, String)>,
}

impl DetectorState {
    fn new(term: u64, deadlines: Deadlines, now: Instant) -> DetectorState {
        let liveness = WorkerLiveness::new(deadlines, now);
        DetectorState {
            term,
            liveness,
            rates: Rates::default(),
            sweep: HealthSweep::default(),
            declared: BTreeMap::new(),
        }
    }
}

impl FailureDetector {
    pub fn new(node: CoordinatorId, deadlines: Deadlines, now: Instant) -> FailureDetector {
        let inner = Mutex::new(DetectorState::new(0, deadlines, now));
        FailureDetector { node, deadlines, inner, report_received: Notify::new() }
    }

    /// Records that this node leads in `term`. The state is reset only if the term is newer.
    pub fn lead(&self, term: u64, now: Instant) {
        let mut inner = self.inner.lock();
        if term > inner.term {
            *inner = DetectorState::new(term, self.deadlines, now);
        }
    }

    /// Records a report received in `term`, and returns the resulting cluster health.
    pub fn record_report(&self, report: LivenessReport, term: u64, now: Instant) -> ClusterHealth {
        self.lead(term, now);
        let mut inner = self.inner.lock();
        for contact in &report.contacts {
            inner.rates.record(&contact.metrics.pipelines, now);
        }
        let is_brief = report.is_brief;
        inner.liveness.record_report(report, now);
        let mut health = inner.liveness.health(self.node, inner.sweep, now);
        drop(inner);
        for worker in health.workers.values_mut().filter(|_| is_brief) {
            worker.metrics.abridge();
        }
        self.report_received.notify_one();
        health
    }

    /// Waits for the next report.
    pub async fn wait_for_report(&self) {
        self.report_received.notified().await;
    }

    /// Returns the longest interval between calls of [`FailureDetector::verdicts`] that is not mistaken for a process
    /// pause.
    pub fn longest_interval(&self) -> Duration {
        (self.deadlines.ping * 3 / 10).min(Duration::from_millis(300))
    }

    /// Returns the liveness of every worker.
    pub fn verdicts(&self, state: &ClusterState, now: Instant) -> BTreeMap<WorkerId, Liveness> {
        let mut inner = self.inner.lock();
        inner.liveness.tick(state, now);
        inner.declared.retain(|id, (instance, _)| state.workers.get(id).is_some_and(|of| of.instance == *instance));
        let verdict = |id| match inner.declared.get(id) {
            Some((_, reason)) => Liveness::Gone(reason.clone()),
            None => inner.liveness.verdict(id, state, now),
        };
        state.workers.keys().map(|id| (id.clone(), verdict(id))).collect()
    }

    /// Declares a process dead for the current term, regardless of its connections.
    pub fn declare_gone(&self, worker: WorkerId, instance: Uuid, reason: String) {
        self.inner.lock().declared.insert(worker, (instance, reason));
        self.report_received.notify_one();
    }

    /// Adds the rates, secondaries and checkpoints to the verdicts on workers.
    pub fn observations(&self, workers: BTreeMap<WorkerId, Liveness>, now: Instant) -> Observations {
        let DetectorState { rates, liveness, .. } = &mut *self.inner.lock();
        Observations {
            workers,
            rates: rates.per_second(now),
            secondaries: liveness.secondaries(),
            checkpoint_parts: liveness.checkpoint_parts(),
            checkpoint_bytes: liveness.checkpoint_bytes(),
        }
    }

    /// Records the result of a health sweep.
    pub fn swept(&self, sweep: HealthSweep) {
        self.inner.lock().sweep = sweep;
    }
}
