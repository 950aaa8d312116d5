//! Reconciliation: computes the commands that bring the state in line with the leader's observations.
//!
//! ```text
//!   workers     gone: unhealthy, and its pipelines moved, in one command; back: ready
//!   merging     keyed replicas of earlier releases become one pipeline
//!   retiring    old incarnations end when the new ones are running
//!   migrations  aborted if the target is lost or the handover times out; back to the source
//!   orphans     pipelines without a living worker get one, as soon as there is one
//!   draining    moved away; the worker is deregistered when nothing is left
//!   rebalance   to newcomers, once
//! ```
//! Each command is applied to a copy of the state when it is issued, and dropped if it is rejected. Later rules
//! therefore see earlier decisions, and a pass never contradicts itself. The rules repeat until a fixed point, because
//! one may free capacity for another. Invariants: the same input yields the same commands, and once they are applied,
//! the same observations yield no more.

mod draining;
mod merging;
mod migrations;
mod orphans;
mod rebalance;
mod retiring;
#[cfg(test)]
mod tests;
mod workers;

use crate::apply::apply;
use crate::command::{Change, CommandOutcome, ModelCommand, Relocation};
use crate::ids::{PipelineKey, Uuid, WorkerId};
use crate::observations::Observations;
use crate::state::{ClusterState, MigrationReason, Secondaries};
use std::borrow::Cow;
use std::collections::BTreeMap;

pub use migrations::{ARRIVAL_LIMIT_MS, RELEASE_LIMIT_MS, RETENTION_MS};
pub use rebalance::{REBALANCE_DELAY_MS, REBALANCE_LIMIT_MS};
pub use retiring::RETIRE_AFTER_MS;

/// The maximum number of rounds per pass.
const ROUND_LIMIT_COUNT: usize = 16;

/// Returns the leader's next commands, in order. `draw` generates migration IDs.
pub fn reconcile(
    state: &ClusterState,
    observed: &Observations,
    now_ms: u64,
    draw: &mut dyn FnMut() -> Uuid,
) -> Vec<Change> {
    let mut pass = ReconcilePass::new(state, observed, now_ms, draw);
    for (key, Secondaries { epoch, workers }) in &observed.secondaries {
        let known = state.pipeline(key).and_then(|pipeline| pipeline.secondaries.as_ref());
        if known.is_some_and(|known| known.epoch == *epoch && known.workers != *workers) {
            pass.issue(Change::Secondaries {
                pipeline: key.clone(),
                seen: *epoch,
                workers: workers.clone(),
                restarts: false,
            });
        }
    }
    for _ in 0..ROUND_LIMIT_COUNT {
        let decided = pass.changes.len();
        workers::update_statuses(&mut pass);
        merging::merge(&mut pass);
        retiring::retire(&mut pass);
        migrations::settle(&mut pass);
        orphans::place(&mut pass);
        draining::drain(&mut pass);
        rebalance::after_join(&mut pass);
        migrations::forget(&mut pass);
        if pass.changes.len() == decided {
            break;
        }
    }
    pass.changes
}

/// Returns the commands for a user-requested rebalance across the ready workers.
pub fn rebalance(
    state: &ClusterState,
    rates: BTreeMap<PipelineKey, f64>,
    now_ms: u64,
    draw: &mut dyn FnMut() -> Uuid,
) -> Vec<Change> {
    let observed = Observations::all_alive(state, rates);
    let mut pass = ReconcilePass::new(state, &observed, now_ms, draw);
    rebalance::spread(&mut pass);
    pass.changes
}

/// One pass: the observations, the changes issued so far, and the resulting state.
struct ReconcilePass<'a> {
    state: Cow<'a, ClusterState>,
    observed: &'a Observations,
    now_ms: u64,
    draw: &'a mut dyn FnMut() -> Uuid,
    changes: Vec<Change>,
}

impl<'a> ReconcilePass<'a> {
    fn new(
        state: &'a ClusterState,
        observed: &'a Observations,
        now_ms: u64,
        draw: &'a mut dyn FnMut() -> Uuid,
    ) -> ReconcilePass<'a> {
        ReconcilePass { state: Cow::Borrowed(state), observed, now_ms, draw, changes: vec![] }
    }

    /// Issues a change, unless it is rejected or a no-op. Those only bump the version, which no rule reads.
    fn issue(&mut self, change: Change) {
        let command = ModelCommand { at_ms: self.now_ms, change };
        if apply(self.state.to_mut(), &command) == CommandOutcome::Applied {
            self.changes.push(command.change);
        }
    }

    /// Returns whether a worker accepts pipelines and is known to be alive.
    fn is_eligible(&self, worker: &WorkerId) -> bool {
        self.state.workers.get(worker).is_some_and(|it| it.accepts_pipelines()) && self.observed.is_alive(worker)
    }

    /// Builds a move, which is recorded as a migration if `reason` is given.
    fn step(&mut self, key: &PipelineKey, to: &WorkerId, reason: Option<MigrationReason>) -> Relocation {
        let seen = self.state.pipeline(key).map_or(0, |pipeline| pipeline.epoch);
        let migration = reason.map(|reason| ((self.draw)(), reason));
        Relocation { pipeline: key.clone(), seen, to: Some(to.clone()), migration }
    }

    /// Issues planned migrations, with a state handover for stateful pipelines that have not failed.
    fn hand_over(&mut self, plan: &[(PipelineKey, WorkerId)], reason: MigrationReason) {
        let mut moves = Vec::new();
        for (key, to) in plan {
            let it = self.step(key, to, Some(reason));
            match it.migration {
                Some((migration, reason)) if self.state.has_state(key) => {
                    let pipeline = key.clone();
                    let seen = it.seen;
                    let to = to.clone();
                    self.issue(Change::Release { pipeline, seen, to, migration, reason });
                }
                _ => moves.push(it),
            }
        }
        if !moves.is_empty() {
            self.issue(Change::Place { moves });
        }
    }
}
