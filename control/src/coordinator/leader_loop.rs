//! What a coordinator does while it leads: compare the replicated state with what is observed, and submit the changes that follow.
//!
//! ```text
//!   state, reports, time ──> reconcile ──> changes, one after the other ──> consensus ──> state …
//! ```
//! Invariants: nothing is decided before this node has applied everything that earlier leaders decided; a change is decided by this
//! node's own leadership of one term or not at all; there is never more than one change under way.

use super::failure_detector::FailureDetector;
use super::liveness_report::HealthSweep;
use super::replicated_state::ReplicatedState;
use crate::model::command::Change;
use crate::model::ids::WorkerId;
use crate::model::observations::{Liveness, Observations};
use crate::model::reconcile::reconcile;
use crate::model::state::{ClusterState, WorkerStatus};
use crate::seams::{Clock, Entropy};
use crate::wire::FEW_PIPELINES;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Time between looks while a change or a verdict is pending, ms. Otherwise the liveness reports set the pace.
const TICK_MS: u64 = 50;

/// Time for which changes of the state are gathered before they are looked at, ms.
const GATHER_MS: u64 = 2;

/// Time for the read with which a leader begins, ms.
const BARRIER_MS: u64 = 1_000;

/// Time after which something that failed is tried again, ms.
const AGAIN_MS: u64 = 20;

/// While neither the state nor a verdict changes, only time can make something due. That is looked for after a millisecond for each
/// pipeline, and after so many at the most: a look goes through all of them.
const CALM_MS: usize = 500;

/// A look from which nothing followed.
struct CalmPass {
    state: Arc<ClusterState>,
    workers: BTreeMap<WorkerId, Liveness>,
    /// So long it stands for others that would see the same.
    until: Instant,
}

/// What the loop works with.
#[derive(Clone)]
pub struct LeaderLoop {
    /// The replicated state, and who leads.
    pub consensus: Arc<dyn ReplicatedState>,
    /// What is seen.
    pub detector: Arc<FailureDetector>,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// Draws ids for migrations.
    pub entropy: Arc<dyn Entropy>,
}

/// Waits for a state in which something else was decided than checkpoints; `None`: there will be none.
async fn decided(states: &mut watch::Receiver<Arc<ClusterState>>, known: &ClusterState) -> Option<()> {
    loop {
        states.changed().await.ok()?;
        if !states.borrow_and_update().is_as_decided(known) {
            return Some(());
        }
    }
}

impl LeaderLoop {
    /// Runs until consensus is gone.
    pub async fn run(&self) {
        let mut leading = self.consensus.watch_leader();
        loop {
            let term = match leading.wait_for(|now| now.is_self).await {
                Ok(now) => now.term,
                Err(_) => return,
            };
            self.detector.lead(term, Instant::now());
            if self.consensus.read(Duration::from_millis(BARRIER_MS)).await.is_none() {
                sleep(Duration::from_millis(AGAIN_MS)).await;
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
        let mut calm = None;
        while self.leads(term) {
            let state = states.borrow_and_update().clone();
            let is_settled = self.pass(&state, term, &mut calm).await;
            let wait = if is_settled { self.detector.longest_interval() } else { Duration::from_millis(TICK_MS) };
            tokio::select! {
                biased;
                changed = leading.changed() => if changed.is_err() { return },
                () = self.detector.heard() => {}
                changed = decided(&mut states, &state) => match changed {
                    Some(()) => sleep(Duration::from_millis(GATHER_MS)).await,
                    None => return,
                },
                () = sleep(wait) => {}
            }
        }
    }

    /// Looks once, and has done what follows. `calm`: the last look, if nothing followed from it.
    ///
    /// Returns whether there was nothing to change and every worker has a verdict.
    async fn pass(&self, state: &Arc<ClusterState>, term: u64, calm: &mut Option<CalmPass>) -> bool {
        let began = Instant::now();
        let workers = self.detector.verdicts(state, began);
        let is_news = |id, verdict: &Liveness| {
            let known = state.workers.get(id).map(|worker| worker.status);
            matches!(verdict, Liveness::Gone(_)) && known != Some(WorkerStatus::Unhealthy)
        };
        let lost = workers.iter().filter(|(id, verdict)| is_news(*id, verdict)).count();
        self.detector.swept(HealthSweep { checked: workers.len(), lost, took_us: began.elapsed().as_micros() as u64 });
        let are_known = !workers.values().any(|verdict| *verdict == Liveness::Unknown);
        if calm
            .as_ref()
            .is_some_and(|calm| began < calm.until && calm.workers == workers && state.is_as_decided(&calm.state))
        {
            return are_known;
        }
        let observed = Observations { workers, rates: self.detector.rates(began) };
        let mut draw = || {
            let bits = u128::from(self.entropy.next_u64()) << 64 | u128::from(self.entropy.next_u64());
            uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
        };
        let changes = reconcile(state, &observed, self.clock.now_ms(), &mut draw);
        let pipelines: usize = state.groups.values().map(|group| group.pipelines.len()).sum();
        let until = began + Duration::from_millis(pipelines.min(CALM_MS) as u64);
        let is_calm = changes.is_empty() && pipelines > FEW_PIPELINES;
        *calm = is_calm.then(|| CalmPass { state: state.clone(), workers: observed.workers, until });
        let is_settled = are_known && changes.is_empty();
        for change in changes {
            if !self.leads(term) || !self.decide(change).await {
                break;
            }
        }
        is_settled
    }

    /// Has a change decided, at this node and now; false if it was not.
    async fn decide(&self, change: Change) -> bool {
        tell(&change);
        match self.consensus.submit(change, Duration::ZERO).await {
            Ok(outcome) => {
                tracing::debug!(?outcome, "decided");
                true
            }
            Err(error) => {
                tracing::info!(%error, "cannot commit a decision of this leader");
                sleep(Duration::from_millis(AGAIN_MS)).await;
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

/// Tells people what is decided.
fn tell(change: &Change) {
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
