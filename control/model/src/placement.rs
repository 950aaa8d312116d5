//! Chooses the worker for a pipeline. Its affinity wins if that worker is eligible. Otherwise, workers are ranked by
//! the number of replicas of the same pipeline, then by load, then by name.
//!
//! Load is pipelines per processor, counting secondaries. It is computed from placements, because workers' own reports lag. A pending
//! migration counts as load on its target, and occupies capacity on its source until it completes. The same state
//! yields the same target on every coordinator. Invariant: a target is ready, has an agent and capacity,
//! runs no earlier release than the pipeline has run on, and passes the caller's filter.

use crate::ids::{PipelineKey, WorkerId};
use crate::state::ClusterState;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// The pipelines on each worker. A planner records each move here, so that later moves account for it.
#[derive(Debug)]
pub struct Occupancy<'a> {
    state: &'a ClusterState,
    on: BTreeMap<WorkerId, BTreeSet<PipelineKey>>,
    /// The pipelines with a pending migration away from each worker.
    leaving: BTreeMap<WorkerId, BTreeSet<PipelineKey>>,
    /// The pipelines that have a secondary on each worker. They do not count towards its limit.
    pub secondaries: BTreeMap<WorkerId, BTreeSet<PipelineKey>>,
}

impl ClusterState {
    pub fn secondaries_of(&self, key: &PipelineKey) -> &[WorkerId] {
        let secondaries = self.pipeline(key).and_then(|pipeline| pipeline.secondaries.as_ref());
        secondaries.map_or(&[], |secondaries| &secondaries.workers)
    }

    /// Returns whether a worker can join the primary of a pipeline, which requires the same release.
    pub fn may_be_secondary(&self, worker: &WorkerId, key: &PipelineKey) -> bool {
        let primary = self.pipeline(key).and_then(|pipeline| self.workers.get(&pipeline.placement.as_ref()?.worker));
        let both = self.workers.get(worker).zip(primary);
        both.is_some_and(|(worker, primary)| worker.accepts_pipelines() && worker.protocol == primary.protocol)
    }
}

impl<'a> Occupancy<'a> {
    pub fn of(state: &'a ClusterState) -> Occupancy<'a> {
        let mut occupancy =
            Occupancy { state, on: BTreeMap::new(), leaving: BTreeMap::new(), secondaries: BTreeMap::new() };
        let pending = state.all_pending();
        for (key, pipeline) in state.groups.values().flat_map(|group| &group.pipelines) {
            for worker in pipeline.secondaries.iter().flat_map(|secondaries| &secondaries.workers) {
                occupancy.secondaries.entry(worker.clone()).or_default().insert(key.clone());
            }
            let worker = pipeline.placement.as_ref().map(|it| &it.worker);
            let target = pending.get(key).map(|(_, migration)| &migration.target);
            if let (Some(worker), Some(_)) = (worker, target) {
                occupancy.leaving.entry(worker.clone()).or_default().insert(key.clone());
            }
            if let Some(worker) = target.or(worker) {
                occupancy.put(key, worker);
            }
        }
        occupancy
    }

    /// Returns the best worker for a pipeline, or `None` if no allowed one is eligible. The pipeline counts towards its
    /// current worker's load.
    pub fn target(&self, key: &PipelineKey, allowed: &dyn Fn(&WorkerId) -> bool) -> Option<WorkerId> {
        let workers = self.state.workers.iter();
        let fit = workers.filter(|(id, worker)| worker.accepts_pipelines() && self.has_room(id) && allowed(id));
        let candidates: Vec<_> = fit.filter(|(id, _)| self.state.is_recent_enough(id, key)).collect();
        let affinity = self.state.spec_of(key).and_then(|spec| spec.worker_affinity.as_deref());
        let wanted = candidates.iter().find(|(id, _)| affinity == Some(id.as_str()));
        let best = || candidates.iter().min_by_key(|(id, _)| (self.siblings(key, id), self.load(id), *id));
        wanted.or_else(best).map(|(id, _)| (*id).clone())
    }

    /// Returns the candidates for a pipeline's secondaries: the current ones, and then the others by load.
    pub fn rank_secondaries(&self, key: &PipelineKey) -> Vec<WorkerId> {
        let current = self.state.secondaries_of(key);
        let primary = self.state.pipeline(key).and_then(|it| it.placement.as_ref()).map(|it| &it.worker);
        let is_other =
            |id: &&WorkerId| Some(*id) != primary && !current.contains(id) && self.state.may_be_secondary(id, key);
        let mut others: Vec<&WorkerId> = self.state.workers.keys().filter(is_other).collect();
        others.sort_by_key(|id| self.load(id));
        current.iter().chain(others).cloned().collect()
    }

    pub fn has_secondary(&self, key: &PipelineKey, worker: &WorkerId) -> bool {
        self.secondaries.get(worker).is_some_and(|keys| keys.contains(key))
    }

    /// Adds a pipeline to a worker.
    pub fn put(&mut self, key: &PipelineKey, worker: &WorkerId) {
        self.on.entry(worker.clone()).or_default().insert(key.clone());
    }

    /// Removes a pipeline from a worker.
    pub fn take(&mut self, key: &PipelineKey, worker: &WorkerId) {
        for keys in [self.on.get_mut(worker), self.leaving.get_mut(worker)].into_iter().flatten() {
            keys.remove(key);
        }
    }

    /// The pipelines on a worker.
    pub fn on(&self, worker: &WorkerId) -> impl Iterator<Item = &PipelineKey> {
        self.on.get(worker).into_iter().flatten()
    }

    /// Returns the number of pipelines on a worker.
    pub fn count(&self, worker: &WorkerId) -> u64 {
        self.on.get(worker).map_or(0, |keys| keys.len() as u64)
    }

    pub fn load(&self, worker: &WorkerId) -> Load {
        let processors = self.state.workers.get(worker).map_or(1, |it| u64::from(it.capacity.cpu_cores.max(1)));
        let secondaries = self.secondaries.get(worker).map_or(0, |keys| keys.len() as u64);
        Load { pipelines: self.count(worker) + secondaries, processors }
    }

    /// Other replicas of the same pipeline on a worker.
    pub fn siblings(&self, key: &PipelineKey, worker: &WorkerId) -> usize {
        let replica = |replica| PipelineKey { replica, ..key.clone() };
        let keys = self.on.get(worker).map(|keys| keys.range(replica(0)..=replica(u16::MAX)));
        keys.map_or(0, |keys| keys.filter(|other| *other != key).count())
    }

    /// Returns whether a worker is below its pipeline limit.
    pub fn has_room(&self, worker: &WorkerId) -> bool {
        let most = self.state.workers.get(worker).map_or(0, |it| it.capacity.max_pipelines);
        let leaving = self.leaving.get(worker).map_or(0, |keys| keys.len() as u64);
        self.count(worker) + leaving < u64::from(most)
    }
}

/// Pipelines per processor, ordered by that ratio.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pipelines: u64,
    processors: u64,
}

impl Load {
    /// Returns whether moving one pipeline from `self` to `to` lowers the maximum of the two loads.
    pub fn is_relieved_by(self, to: Load) -> bool {
        Load { pipelines: to.pipelines + 1, ..to } < self
    }
}

impl Ord for Load {
    fn cmp(&self, other: &Load) -> Ordering {
        (self.pipelines * other.processors).cmp(&(other.pipelines * self.processors))
    }
}

impl PartialOrd for Load {
    fn partial_cmp(&self, other: &Load) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Load {
    fn eq(&self, other: &Load) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Load {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, group, key, pipeline, worker};
    use crate::spec::PipelineSpec;
    use crate::state::WorkerStatus;

    fn keys(name: &str, replicas: u16) -> Vec<PipelineKey> {
        (0..replicas).map(|replica| key(9, name, replica)).collect()
    }

    #[test]
    fn spreads_replicas_then_picks_least_loaded() {
        let mut fixture = Fixture::with_workers(3);
        fixture.deploy(1, group("x", vec![pipeline("x")]));
        let replicated = PipelineSpec { replicas: 4, partition_key: Some("k".into()), ..pipeline("a") };
        fixture.deploy(9, group("g", vec![replicated, pipeline("b")]));
        assert_eq!(fixture.workers_of(&keys("a", 4)), ["worker-2", "worker-3", "worker-1", "worker-2"]);
        assert_eq!(fixture.workers_of(&keys("b", 1)), ["worker-3"]);
    }

    #[test]
    fn affinity_applies_if_worker_is_eligible() {
        let mut fixture = Fixture::with_workers(3);
        let to = |name: &str, worker: &str| PipelineSpec { worker_affinity: Some(worker.into()), ..pipeline(name) };
        let all = vec![to("a", "worker-3"), to("b", "worker-3"), to("c", "nobody"), to("d", "worker-2")];
        fixture.set_status(2, WorkerStatus::Draining);
        fixture.deploy(9, group("g", all));
        let keys: Vec<_> = ["a", "b", "c", "d"].map(|name| key(9, name, 0)).into();
        assert_eq!(fixture.workers_of(&keys), ["worker-3", "worker-3", "worker-1", "worker-1"]);
    }

    #[test]
    fn load_is_per_core_and_capped() {
        let mut fixture = Fixture::with_workers(2);
        let capacity = &mut fixture.state.workers.get_mut(&worker(1)).expect("the entry exists").capacity;
        (capacity.cpu_cores, capacity.max_pipelines) = (12, 4);
        fixture.deploy_filters(6);
        let keys: Vec<_> = (1..=6).map(|n| fixture.filter(n)).collect();
        let expected = ["worker-1", "worker-2", "worker-1", "worker-1", "worker-1", "worker-2"];
        assert_eq!(fixture.workers_of(&keys), expected);
    }

    #[test]
    fn only_eligible_workers_are_targets() {
        let mut fixture = Fixture::with_workers(4);
        fixture.deploy(9, group("g", vec![]));
        fixture.set_status(1, WorkerStatus::Unhealthy);
        fixture.set_status(2, WorkerStatus::Draining);
        fixture.state.workers.get_mut(&worker(3)).expect("the entry exists").protocol = 0;
        let target = |fixture: &Fixture| Occupancy::of(&fixture.state).target(&key(9, "a", 0), &|_| true);
        assert_eq!(target(&fixture), Some(worker(4)));
        fixture.state.workers.get_mut(&worker(4)).expect("the entry exists").capacity.max_pipelines = 0;
        assert_eq!(target(&fixture), None);
    }
}
