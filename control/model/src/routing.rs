//! Which keyed replicas route each record after decoding, and which workers can run them (ADR 19).
//!
//! Replicas that 0.1.0 or 0.2.0 deployed route whole messages, and so do those deployed while a worker of these versions is in use.
//! Invariant: all replicas of an incarnation route in the same way for as long as it exists, on whichever worker they run.

use crate::ids::{PipelineKey, WorkerId};
use crate::protocol::{PARALLELISM_PROTOCOL, RECORD_ROUTING_PROTOCOL};
use crate::state::{ClusterState, WorkerRecord};

impl ClusterState {
    pub fn routes_records(&self, key: &PipelineKey) -> bool {
        self.record_routing.contains(key)
    }

    /// Returns whether a worker would route the input of a replica as the other replicas do, and among its workers and threads.
    pub fn supports_routing(&self, worker: &WorkerId, key: &PipelineKey) -> bool {
        let speaks = |protocol| self.workers.get(worker).is_some_and(|it| it.protocol >= protocol);
        let settings = self.settings_of(key.group, &key.name);
        (!self.routes_records(key) || speaks(RECORD_ROUTING_PROTOCOL))
            && (!(settings.parallelism.is_parallel() || settings.is_paused) || speaks(PARALLELISM_PROTOCOL))
    }

    pub fn worker_without_record_routing(&self) -> Option<&WorkerId> {
        self.worker_before(RECORD_ROUTING_PROTOCOL)
    }

    /// Returns a worker with an earlier protocol that new pipelines may need. Workers that are not ready count only if none is.
    pub fn worker_before(&self, protocol: u16) -> Option<&WorkerId> {
        let is_any_ready = self.workers.values().any(WorkerRecord::accepts_pipelines);
        let mut needed = self.workers.iter().filter(|(_, worker)| worker.accepts_pipelines() || !is_any_ready);
        needed.find(|(_, worker)| (1..protocol).contains(&worker.protocol)).map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Change, CommandRefusal, Relocation};
    use crate::fixture::{Fixture, group, id, key, pipeline, worker};
    use crate::spec::{GroupSpec, PipelineSpec};
    use crate::state::WorkerStatus;
    use std::collections::{BTreeMap, BTreeSet};

    fn keyed(pipelines: &[(&str, u16)]) -> GroupSpec {
        let spec = |&(name, replicas): &(&str, u16)| PipelineSpec {
            replicas,
            partition_key: Some("k".into()),
            ..pipeline(name)
        };
        group("g", pipelines.iter().map(spec).collect())
    }

    fn deploy(fixture: &mut Fixture, spec: GroupSpec) {
        let seen = fixture.state.group_named("g").map_or(0, |(_, group)| group.revision);
        let facts = BTreeMap::new();
        let settings = BTreeMap::new();
        let rescaled = BTreeSet::new();
        fixture.done(Change::DeployWithRecordRouting {
            id: id(1),
            spec,
            replace: true,
            facts,
            settings,
            rescaled,
            seen,
        });
    }

    #[test]
    fn routing_mode_changes_only_on_rescale() {
        let mut fixture = Fixture::with_workers(1);
        fixture.deploy(1, keyed(&[("old", 2)]));
        let routed = |fixture: &Fixture| -> Vec<String> {
            assert!(fixture.state.record_routing.iter().all(|key| fixture.state.divides_by_bins(key)));
            fixture.state.record_routing.iter().map(|key| key.name.to_string()).collect()
        };
        deploy(&mut fixture, keyed(&[("old", 2), ("new", 2), ("single", 1)]));
        assert_eq!(routed(&fixture), ["new", "new"]);
        assert!(!fixture.state.divides_by_bins(&key(1, "old", 0)));
        deploy(&mut fixture, keyed(&[("old", 3)]));
        assert_eq!(routed(&fixture), ["old", "old", "old"]);
    }

    #[test]
    fn record_routing_avoids_old_workers() {
        let mut fixture = Fixture::with_workers(2);
        fixture.state.workers.get_mut(&worker(2)).expect("it is registered").protocol = RECORD_ROUTING_PROTOCOL;
        assert_eq!(fixture.state.worker_without_record_routing(), Some(&worker(1)));
        fixture.set_status(1, WorkerStatus::Unhealthy);
        assert_eq!(fixture.state.worker_without_record_routing(), None);
        fixture.set_status(1, WorkerStatus::Ready);
        deploy(&mut fixture, keyed(&[("a", 2)]));
        for (_, replica) in fixture.state.pipelines_in_order() {
            assert_eq!(replica.placement.as_ref().map(|it| &it.worker), Some(&worker(2)));
        }
        let moves = vec![Relocation { pipeline: key(1, "a", 0), seen: 1, to: Some(worker(1)), migration: None }];
        assert_eq!(fixture.refused(Change::Place { moves }), CommandRefusal::NoTarget(worker(1)));
    }
}
