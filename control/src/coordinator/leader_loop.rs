//! The leader's reconciliation loop: compares the replicated state with observations, and submits the resulting
//! changes.
//!
//! ```text
//!   state, reports, time ──> reconcile ──> changes, one after the other ──> consensus ──> state …
//! ```
//! Invariants: the loop starts only after this node has applied all entries of earlier leaders. A change is committed
//! within this node's current term as leader or not at all. At most one change is in flight.

use super::failure_detector::FailureDetector;
use super::liveness_report::HealthSweep;
use super::replicated_state::ReplicatedState;
use rarog_api::seams::{Clock, Entropy};
use rarog_api::wire::FEW_PIPELINES;
use rarog_model::command::Change;
use rarog_model::ids::WorkerId;
use rarog_model::observations::Liveness;
use rarog_model::reconcile::reconcile;
use rarog_model::state::{ClusterState, WorkerStatus};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The interval between passes while a change or verdict is pending. Otherwise, liveness reports trigger the passes.
const TICK_MS: u64 = 50;

/// How long state changes are batched before a pass.
const GATHER_MS: u64 = 2;

/// The timeout of the read barrier at the start of a term.
const BARRIER_MS: u64 = 1_000;

const RETRY_DELAY_MS: u64 = 20;

/// The maximum delay between full passes while the state and verdicts are unchanged, and only timeouts can become due.
/// A pass visits every pipeline, so the delay is 1 ms per pipeline up to this limit.
const MAX_IDLE_MS: usize = 500;

/// A pass that produced no changes.
struct IdlePass {
    state: Arc<ClusterState>,
    workers: BTreeMap<WorkerId, Liveness>,
    /// Passes with the same inputs are skipped until this time.
    until: Instant,
}

/// The dependencies of the loop.
#[derive(Clone)]
pub struct LeaderLoop {
    /// The replicated state and leadership.
    pub consensus: Arc<dyn ReplicatedState>,
    pub detector: Arc<FailureDetector>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Generates migration IDs.
    pub entropy: Arc<dyn Entropy>,
}

/// Waits for a state change other than a checkpoint commit. Returns `None` if consensus has shut down.
async fn next_change(states: &mut watch::Receiver<Arc<ClusterState>>, known: &ClusterState) -> Option<()> {
    loop {
        states.changed().await.ok()?;
        if !states.borrow_and_update().eq_ignoring_checkpoints(known) {
            return Some(());
        }
    }
}

impl LeaderLoop {
    /// Runs until consensus shuts down.
    pub async fn run(&self) {
        let mut leading = self.consensus.watch_leader();
        loop {
            let term = match leading.wait_for(|now| now.is_self).await {
                Ok(now) => now.term,
                Err(_) => return,
            };
            self.detector.lead(term, Instant::now());
            if self.consensus.read(Duration::from_millis(BARRIER_MS)).await.is_none() {
                sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
                continue;
            }
            tracing::info!(term, "this coordinator is now the leader");
            self.lead(term).await;
            tracing::info!(term, "this coordinator is no longer the leader");
        }
    }

    /// Leads until the term has ended for this node.
    async fn lead(&self, term: u64) {
        let mut states = self.consensus.watch();
        let mut leading = self.consensus.watch_leader();
        let mut idle = None;
        while self.leads(term) {
            let state = states.borrow_and_update().clone();
            let is_settled = self.pass(&state, term, &mut idle).await;
            let wait = if is_settled { self.detector.longest_interval() } else { Duration::from_millis(TICK_MS) };
            tokio::select! {
                biased;
                changed = leading.changed() => if changed.is_err() { return },
                () = self.detector.wait_for_report() => {}
                changed = next_change(&mut states, &state) => match changed {
                    Some(()) => sleep(Duration::from_millis(GATHER_MS)).await,
                    None => return,
                },
                () = sleep(wait) => {}
            }
        }
    }

    /// Runs one reconciliation pass and commits its changes. `idle` holds the last pass if it changed nothing.
    ///
    /// Returns whether there was nothing to change and every worker has a verdict.
    async fn pass(&self, state: &Arc<ClusterState>, term: u64, idle: &mut Option<IdlePass>) -> bool {
        let began = Instant::now();
        let workers = self.detector.verdicts(state, began);
        let is_newly_lost = |id, verdict: &Liveness| {
            let known = state.workers.get(id).map(|worker| worker.status);
            matches!(verdict, Liveness::Gone(_)) && known != Some(WorkerStatus::Unhealthy)
        };
        let lost = workers.iter().filter(|(id, verdict)| is_newly_lost(*id, verdict)).count();
        self.detector.swept(HealthSweep { checked: workers.len(), lost, took_us: began.elapsed().as_micros() as u64 });
        let are_known = !workers.values().any(|verdict| *verdict == Liveness::Unknown);
        if idle.as_ref().is_some_and(|idle| {
            began < idle.until && idle.workers == workers && state.eq_ignoring_checkpoints(&idle.state)
        }) {
            return are_known;
        }
        let observed = self.detector.observations(workers, began);
        let mut draw = || {
            let bits = u128::from(self.entropy.next_u64()) << 64 | u128::from(self.entropy.next_u64());
            uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
        };
        let changes = reconcile(state, &observed, self.clock.now_ms(), &mut draw);
        let pipelines: usize = state.groups.values().map(|group| group.pipelines.len()).sum();
        let until = began + Duration::from_millis(pipelines.min(MAX_IDLE_MS) as u64);
        let is_idle = changes.is_empty() && pipelines > FEW_PIPELINES;
        *idle = is_idle.then(|| IdlePass { state: state.clone(), workers: observed.workers, until });
        let is_settled = are_known && changes.is_empty();
        for change in changes {
            if !self.leads(term) || !self.commit(change).await {
                break;
            }
        }
        is_settled
    }

    /// Commits a change on this node without waiting for a leader. Returns whether it succeeded.
    async fn commit(&self, change: Change) -> bool {
        log_change(&change);
        match self.consensus.submit(change, Duration::ZERO).await {
            Ok(outcome) => {
                tracing::debug!(?outcome, "decided");
                true
            }
            Err(error) => {
                tracing::info!(%error, "cannot commit a decision of this leader");
                sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
                false
            }
        }
    }

    fn leads(&self, term: u64) -> bool {
        let leading = self.consensus.watch_leader();
        let now = leading.borrow();
        now.is_self && now.term == term
    }
}

fn log_change(change: &Change) {
    match change {
        Change::WorkerStatus { worker, status, reason, moves, .. } => {
            let reason = reason.as_deref().unwrap_or_default();
            tracing::info!(%worker, ?status, moves = moves.len(), "worker {worker}: {status:?} {reason}");
        }
        Change::Place { moves } => tracing::info!(moves = moves.len(), "placing pipelines"),
        Change::Release { pipeline, to, reason, .. } => {
            tracing::info!(%pipeline, %to, ?reason, "migrating a pipeline with its state");
        }
        Change::FailMigration { migration, reason } => tracing::warn!(%migration, "a migration failed: {reason}"),
        other => tracing::debug!(?other, "decided by the leader"),
    }
}

#[cfg(test)]
#[path = "leader_loop_tests.rs"]
mod tests;
