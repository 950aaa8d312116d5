//! Rebalances pipelines after workers join, with the fewest moves after which no move would lower the higher of two
//! loads.
//!
//! Only running pipelines that are not migrating are moved. A pipeline with an affinity stays on that worker, or moves
//! there once it is eligible. Of the others, those with the highest input rate move first. Secondaries move
//! last, by a restart of their pipeline.

use crate::command::Change;
use crate::ids::{PipelineKey, WorkerId};
use crate::placement::{Load, Occupancy};
use crate::reconcile::ReconcilePass;
use crate::state::{MigrationReason, Phase, PipelineState, Placement};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The delay between a join and the rebalance, so that workers that start together are handled together.
pub const REBALANCE_DELAY_MS: u64 = 500;

/// The time after a join at which the rebalance gives up on pipelines that cannot move yet.
pub const REBALANCE_LIMIT_MS: u64 = 2_500;

pub(super) fn after_join(pass: &mut ReconcilePass<'_>) {
    let Some(since_ms) = pass.state.rebalance_since_ms else { return };
    if pass.now_ms < since_ms + REBALANCE_DELAY_MS {
        return;
    }
    spread(pass);
    if pass.now_ms >= since_ms + REBALANCE_LIMIT_MS || !has_deferred_moves(pass) {
        pass.issue(Change::Rebalanced);
    }
}

/// Issues the moves that are currently possible.
pub(super) fn spread(pass: &mut ReconcilePass<'_>) {
    let mut workers = BalancedWorkers::of(pass);
    let mut plan = workers.affinity_moves();
    while let Some((key, from, to)) = workers.next_move(BalancedWorkers::candidate) {
        workers.shift(&key, &from, &to);
        plan.push((key, to));
    }
    let mut secondaries = BTreeMap::new();
    while let Some((key, from, to)) = workers.next_move(BalancedWorkers::secondary_candidate) {
        workers.occupancy.secondaries.entry(from.clone()).or_default().remove(&key);
        workers.occupancy.secondaries.entry(to.clone()).or_default().insert(key.clone());
        let of_key = secondaries.entry(key).or_insert_with_key(|key| pass.state.secondaries_of(key).to_vec());
        of_key.retain(|worker| *worker != from);
        of_key.push(to);
    }
    pass.hand_over(&plan, MigrationReason::Rebalance);
    for (pipeline, workers) in secondaries {
        let seen = pass.state.pipeline(&pipeline).map_or(0, |it| it.epoch);
        pass.issue(Change::Secondaries { pipeline, seen, workers, restarts: true });
    }
}

/// Returns whether an overloaded worker has pipelines that cannot move yet because they are in transition.
fn has_deferred_moves(pass: &ReconcilePass<'_>) -> bool {
    let workers = BalancedWorkers::of(pass);
    let on_the_move = |key: &PipelineKey| !workers.movable.contains_key(key) && !workers.is_pinned(key);
    let loads = workers.loads();
    let is_high = |load: &Load| loads.iter().any(|(other, _)| load.is_relieved_by(*other));
    loads.iter().filter(|(load, _)| is_high(load)).any(|(_, id)| workers.occupancy.on(id).any(on_the_move))
}

/// The eligible workers and their pipelines.
struct BalancedWorkers<'p, 's> {
    pass: &'p ReconcilePass<'s>,
    fit: BTreeSet<WorkerId>,
    occupancy: Occupancy<'p>,
    /// The movable pipelines, which run on an eligible worker and have no pending move, with their deployment order.
    movable: BTreeMap<PipelineKey, usize>,
}

impl<'p, 's> BalancedWorkers<'p, 's> {
    fn of(pass: &'p ReconcilePass<'s>) -> BalancedWorkers<'p, 's> {
        let fit: BTreeSet<WorkerId> = pass.state.workers.keys().filter(|id| pass.is_eligible(id)).cloned().collect();
        let pending = pass.state.all_pending();
        let is_free = |key: &PipelineKey, pipeline: &PipelineState| {
            let placement = pipeline.placement.as_ref().filter(|it| fit.contains(&it.worker) && runs(it));
            placement.is_some() && !pending.contains_key(key)
        };
        let free = pass.state.pipelines_where(is_free).into_iter().enumerate();
        let free = free.map(|(at, (key, _))| (key.clone(), at)).collect();
        BalancedWorkers { pass, fit, occupancy: Occupancy::of(&pass.state), movable: free }
    }

    /// Plans moves to the workers that pipelines have an affinity for.
    fn affinity_moves(&mut self) -> Vec<(PipelineKey, WorkerId)> {
        let mut away: Vec<(usize, PipelineKey, WorkerId)> = self
            .movable
            .iter()
            .filter(|(key, _)| !self.is_pinned(key))
            .filter_map(|(key, at)| Some((*at, key.clone(), self.home(key)?)))
            .collect();
        away.sort();
        let mut plan = Vec::new();
        for (_, key, home) in away {
            let from = self.worker_of(&key).filter(|_| self.occupancy.has_room(&home));
            if let Some(from) = from.cloned() {
                self.shift(&key, &from, &home);
                plan.push((key, home));
            }
        }
        plan
    }

    /// Returns the next useful move, preferring the most loaded source and the least loaded target.
    fn next_move(
        &self,
        candidate: fn(&Self, &WorkerId, &WorkerId) -> Option<PipelineKey>,
    ) -> Option<(PipelineKey, WorkerId, WorkerId)> {
        let mut least_first = self.loads();
        least_first.sort();
        let mut most_first = least_first.clone();
        most_first.sort_by_key(|(load, id)| (Reverse(*load), *id));
        let pairs = most_first.into_iter().flat_map(|from| least_first.iter().map(move |to| (from, *to)));
        let mut useful = pairs.filter(|(from, to)| from.0.is_relieved_by(to.0));
        useful.find_map(|((_, from), (_, to))| Some((candidate(self, from, to)?, from.clone(), to.clone())))
    }

    fn loads(&self) -> Vec<(Load, &WorkerId)> {
        self.fit.iter().map(|id| (self.occupancy.load(id), id)).collect()
    }

    /// Picks the pipeline with the highest input rate, breaking ties by deployment order. Skips those that would end up
    /// with more replicas of the same pipeline than they have now. Nothing moves between releases, because a pipeline
    /// on an upgraded worker can no longer fail over to the others.
    fn candidate(&self, from: &WorkerId, to: &WorkerId) -> Option<PipelineKey> {
        let workers = &self.pass.state.workers;
        if workers.get(from)?.protocol != workers.get(to)?.protocol {
            return None;
        }
        let can_go = |key: &PipelineKey| {
            self.occupancy.has_room(to)
                && !self.occupancy.has_secondary(key, to)
                && self.pass.state.is_recent_enough(to, key)
                && !self.is_pinned(key)
                && self.occupancy.siblings(key, to) <= self.occupancy.siblings(key, from)
        };
        let free = self.occupancy.on(from).filter_map(|key| Some((key, self.movable.get(key)?)));
        let hottest = free.filter(|(key, _)| can_go(key)).max_by(|(a, a_at), (b, b_at)| {
            self.pass.observed.rate(a).total_cmp(&self.pass.observed.rate(b)).then_with(|| b_at.cmp(a_at))
        });
        hottest.map(|(key, _)| key.clone())
    }

    fn secondary_candidate(&self, from: &WorkerId, to: &WorkerId) -> Option<PipelineKey> {
        let can_go = |key: &&PipelineKey| {
            self.movable.contains_key(*key)
                && self.pass.state.may_be_secondary(to, key)
                && self.worker_of(key) != Some(to)
                && !self.occupancy.has_secondary(key, to)
        };
        self.occupancy.secondaries.get(from)?.iter().find(can_go).cloned()
    }

    /// Records a move. Each pipeline moves at most once.
    fn shift(&mut self, key: &PipelineKey, from: &WorkerId, to: &WorkerId) {
        self.occupancy.take(key, from);
        self.occupancy.put(key, to);
        self.movable.remove(key);
    }

    fn worker_of(&self, key: &PipelineKey) -> Option<&'p WorkerId> {
        self.pass.state.pipeline(key)?.placement.as_ref().map(|it| &it.worker)
    }

    /// The worker that a pipeline has an affinity for, if it could run there.
    fn home(&self, key: &PipelineKey) -> Option<WorkerId> {
        let affinity = self.pass.state.spec_of(key)?.worker_affinity.as_deref()?;
        self.fit.get(&WorkerId::new(affinity)).filter(|home| self.pass.state.is_recent_enough(home, key)).cloned()
    }

    fn is_pinned(&self, key: &PipelineKey) -> bool {
        self.home(key).is_some_and(|home| self.worker_of(key) == Some(&home))
    }
}

/// Returns whether the placement is running or degraded, and is not migrating.
fn runs(placement: &Placement) -> bool {
    matches!(placement.phase, Phase::Running | Phase::Degraded { .. }) && placement.from.is_none()
}
