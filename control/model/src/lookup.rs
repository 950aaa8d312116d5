//! Shared read-only queries on the cluster state. Their results are never stored.

use crate::ids::{CoordinatorId, PipelineKey, Uuid, WorkerId};
use crate::settings::PipelineSettings;
use crate::spec::PipelineSpec;
use crate::state::{
    Admission, ClusterState, Migration, MigrationStatus, Phase, PipelineGroup, PipelineState, ProgramFacts,
    WorkerRecord, WorkerStatus,
};
use std::collections::BTreeMap;
use std::sync::Arc;

impl ClusterState {
    /// Returns the coordinators that are members.
    pub fn coordinator_urls(&self) -> impl Iterator<Item = (CoordinatorId, &str)> {
        self.coordinators.iter().filter_map(|(node, coordinator)| Some((*node, coordinator.url.as_deref()?)))
    }

    /// Returns `None` unless the coordinator is a member.
    pub fn coordinator_url(&self, node: CoordinatorId) -> Option<&str> {
        self.coordinators.get(&node)?.url.as_deref()
    }

    pub fn admission_of(&self, node: CoordinatorId) -> Option<Admission> {
        self.coordinators.get(&node)?.admission
    }

    /// Returns `false` if a worker runs an earlier release than a pipeline has run on, and so may not read its state.
    pub fn is_recent_enough(&self, worker: &WorkerId, key: &PipelineKey) -> bool {
        let both = self.workers.get(worker).zip(self.pipeline(key));
        both.is_none_or(|(worker, pipeline)| !worker.has_agent() || worker.protocol >= pipeline.protocol)
    }

    pub fn pipeline(&self, key: &PipelineKey) -> Option<&PipelineState> {
        self.groups.get(&key.group)?.pipelines.get(key)
    }

    /// All replicas of an incarnation.
    pub fn replicas(&self, first: &PipelineKey) -> Vec<(&PipelineKey, &PipelineState)> {
        let Some(group) = self.groups.get(&first.group) else { return Vec::new() };
        let last = PipelineKey { replica: u16::MAX, ..first.clone() };
        group.pipelines.range(first.clone()..=last).collect()
    }

    /// Mutable access to a pipeline, for `apply`.
    pub(super) fn pipeline_mut(&mut self, key: &PipelineKey) -> Option<&mut PipelineState> {
        Arc::make_mut(self.groups.get_mut(&key.group)?).pipelines.get_mut(key)
    }

    /// Returns the deployed spec of a pipeline.
    pub fn spec_of(&self, key: &PipelineKey) -> Option<&PipelineSpec> {
        self.groups.get(&key.group)?.spec.pipeline(&key.name)
    }

    /// Returns the settings of a pipeline, or the defaults.
    pub fn settings_of(&self, group: Uuid, name: &str) -> PipelineSettings {
        let spec = self.groups.get(&group).and_then(|group| group.spec.pipeline(name));
        spec.map(|spec| spec.settings).unwrap_or_default()
    }

    /// Returns the compiler's findings about a pipeline's program.
    pub fn facts_of(&self, key: &PipelineKey) -> Option<&ProgramFacts> {
        self.groups.get(&key.group)?.facts.get(&key.name)
    }

    /// Returns whether the pipeline keeps state between records.
    pub fn is_stateful(&self, key: &PipelineKey) -> bool {
        self.facts_of(key).is_some_and(|facts| facts.stateful)
    }

    /// Returns whether a planned migration must transfer state. A failed pipeline has none.
    pub fn has_state(&self, key: &PipelineKey) -> bool {
        let placement = self.pipeline(key).and_then(|pipeline| pipeline.placement.as_ref());
        self.is_stateful(key) && placement.is_some_and(|it| !matches!(it.phase, Phase::Failed { .. } | Phase::Standby))
    }

    /// Returns the worker that has released a pipeline and holds its state until another placement runs. It must
    /// support the agent protocol.
    pub fn state_keeper(&self, key: &PipelineKey) -> Option<&WorkerId> {
        let run = self.pipeline(key)?.last_run.as_ref().filter(|run| run.has_let_go)?;
        let is_same_agent = |worker: &&WorkerRecord| worker.instance == run.instance && worker.has_agent();
        let worker = self.workers.get(&run.worker).filter(is_same_agent)?;
        matches!(worker.status, WorkerStatus::Ready | WorkerStatus::Draining).then_some(&run.worker)
    }

    pub fn group_named(&self, name: &str) -> Option<(Uuid, &PipelineGroup)> {
        self.groups.iter().find(|(_, group)| group.spec.name == name).map(|(id, group)| (*id, &**group))
    }

    /// Returns whether two states differ at most in checkpoints, in which case no reconciliation is needed.
    pub fn eq_ignoring_checkpoints(&self, other: &ClusterState) -> bool {
        let same_group = |(a, b): (&Arc<PipelineGroup>, &Arc<PipelineGroup>)| Arc::ptr_eq(a, b);
        self.groups.len() == other.groups.len()
            && self.groups.values().zip(other.groups.values()).all(same_group)
            && (&self.workers, &self.connectors, &self.migrations, &self.tombstones, &self.coordinators)
                == (&other.workers, &other.connectors, &other.migrations, &other.tombstones, &other.coordinators)
            && (self.cluster, self.rebalance_since_ms, &self.drained, self.protocol)
                == (other.cluster, other.rebalance_since_ms, &other.drained, other.protocol)
    }

    /// All groups, in the order in which they were deployed.
    pub fn groups_in_order(&self) -> Vec<(Uuid, &PipelineGroup)> {
        let mut groups: Vec<_> = self.groups.iter().map(|(id, group)| (*id, &**group)).collect();
        groups.sort_by_key(|(_, group)| group.number);
        groups
    }

    /// All pipelines, in the order in which they are placed.
    pub fn pipelines_in_order(&self) -> Vec<(&PipelineKey, &PipelineState)> {
        self.pipelines_where(|_, _| true)
    }

    /// Returns the pipelines that satisfy `wanted`, in placement order.
    pub fn pipelines_where(
        &self,
        wanted: impl Fn(&PipelineKey, &PipelineState) -> bool,
    ) -> Vec<(&PipelineKey, &PipelineState)> {
        let groups = self.groups_in_order().into_iter();
        groups.flat_map(|(_, group)| group.in_order_where(&wanted)).collect()
    }

    /// Returns the pipelines placed on a worker, in placement order.
    pub fn placed_on(&self, worker: &WorkerId) -> Vec<(&PipelineKey, &PipelineState)> {
        self.pipelines_where(|_, pipeline| pipeline.placement.as_ref().is_some_and(|it| it.worker == *worker))
    }

    /// Returns a pipeline's pending migration, whose source has not yet handed over the state.
    pub fn pending(&self, key: &PipelineKey) -> Option<(Uuid, &Migration)> {
        let mut migrations = self.migrations.iter();
        let found = migrations.find(|(_, it)| it.pipeline == *key && it.status == MigrationStatus::Pending);
        found.map(|(id, migration)| (*id, migration))
    }

    /// Returns all pending migrations, by pipeline.
    pub fn all_pending(&self) -> BTreeMap<&PipelineKey, (Uuid, &Migration)> {
        let pending = self.migrations.iter().filter(|(_, it)| it.status == MigrationStatus::Pending);
        pending.map(|(id, migration)| (&migration.pipeline, (*id, migration))).collect()
    }

    /// Returns the migrations that are pending or in progress.
    pub fn active_migrations(&self) -> impl Iterator<Item = (Uuid, &Migration)> {
        self.migrations.iter().filter(|(_, it)| it.status.is_active()).map(|(id, migration)| (*id, migration))
    }

    /// Returns the names of the groups that use a connector.
    pub fn users_of(&self, connector: &str) -> Vec<String> {
        let groups = self.groups_in_order().into_iter();
        let users = groups.filter(|(_, group)| group.facts.values().any(|facts| facts.connectors.contains(connector)));
        users.map(|(_, group)| group.spec.name.clone()).collect()
    }
}

impl PipelineGroup {
    /// Returns the pipelines in placement order: by position in the spec, then by incarnation and replica.
    pub fn in_order(&self) -> Vec<(&PipelineKey, &PipelineState)> {
        self.in_order_where(&|_, _| true)
    }

    fn in_order_where(
        &self,
        wanted: &dyn Fn(&PipelineKey, &PipelineState) -> bool,
    ) -> Vec<(&PipelineKey, &PipelineState)> {
        let mut pipelines: Vec<_> = self.pipelines.iter().filter(|(key, pipeline)| wanted(key, pipeline)).collect();
        if pipelines.len() > 1 {
            let specs = self.spec.pipelines.iter().enumerate();
            let places: BTreeMap<&str, usize> = specs.map(|(at, spec)| (&*spec.name, at)).collect();
            pipelines.sort_by_cached_key(|(key, _)| places.get(&*key.name));
        }
        pipelines
    }

    /// The newest incarnation of a pipeline.
    pub fn incarnation_of(&self, name: &str) -> Option<u64> {
        self.pipelines.keys().filter(|key| *key.name == *name).map(|key| key.incarnation).max()
    }

    /// Returns whether a newer incarnation exists, which replaces this one once it runs.
    pub fn is_retiring(&self, key: &PipelineKey) -> bool {
        self.incarnation_of(&key.name).is_some_and(|newest| newest > key.incarnation)
    }
}

impl MigrationStatus {
    /// Returns whether the migration is pending or in progress.
    pub fn is_active(&self) -> bool {
        matches!(self, MigrationStatus::Pending | MigrationStatus::InProgress)
    }
}

/// The first replica of an incarnation of the same pipeline.
pub fn first(key: &PipelineKey, incarnation: u64) -> PipelineKey {
    PipelineKey { incarnation, replica: 0, ..key.clone() }
}
