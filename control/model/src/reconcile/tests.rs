//! One test per rule of `reconcile`. Each pass also asserts that a repeated pass changes nothing.

use crate::command::{CommandRefusal, Deployment, NewCheckpoint};
use crate::fixture::{Fixture, client, group, id, key, pipeline, worker};
use crate::names::client_of;
use crate::observations::Liveness;
use crate::protocol::{PREVIOUS_PROTOCOL, PROTOCOL};
use crate::reconcile::*;
use crate::spec::PipelineSpec;
use crate::state::{CheckpointId, MigrationStatus, Phase, Placement, ProgramFacts, WorkerStatus};

/// A fixture with its observations.
struct Cluster {
    fixture: Fixture,
    observed: Observations,
}

impl Cluster {
    /// Creates live workers and `groups` running single-pipeline groups.
    fn of(workers: u32, groups: u128) -> Cluster {
        let mut fixture = Fixture::with_workers(workers);
        fixture.deploy_filters(groups);
        fixture.run_all();
        Cluster::seen(fixture)
    }

    fn seen(fixture: Fixture) -> Cluster {
        let observed = Observations::all_alive(&fixture.state, BTreeMap::new());
        Cluster { fixture, observed }
    }

    /// One pipeline that keeps state and runs on `worker-1`.
    fn stateful(workers: u32) -> (Cluster, PipelineKey) {
        let mut fixture = Fixture::with_workers(workers);
        let facts = ProgramFacts { stateful: true, ..ProgramFacts::default() };
        let spec = group("g", vec![pipeline("a")]);
        fixture.done(Deployment::new(id(1), spec, [("a".into(), facts)].into()).into());
        fixture.run_all();
        (Cluster::seen(fixture), key(1, "a", 0))
    }

    fn see(&mut self, number: u32, verdict: Liveness) {
        self.observed.workers.insert(worker(number), verdict);
    }

    fn lose(&mut self, number: u32) {
        self.see(number, Liveness::Gone("socket closed".into()));
    }

    fn join(&mut self, number: u32, instance: u128) {
        self.fixture.register(number, instance);
        self.see(number, Liveness::Alive);
    }

    /// Runs and applies one pass.
    #[track_caller]
    fn pass(&mut self) -> Vec<Change> {
        let changes = self.decide();
        for change in &changes {
            self.fixture.done(change.clone());
        }
        assert_eq!(self.decide(), [], "reconcile is not idempotent");
        changes
    }

    fn decide(&mut self) -> Vec<Change> {
        let state = self.fixture.state.clone();
        let now_ms = self.fixture.now_ms;
        reconcile(&state, &self.observed, now_ms, &mut || self.fixture.draw())
    }

    fn filters(&self, count: u128) -> Vec<String> {
        let keys: Vec<_> = (1..=count).map(|number| self.fixture.filter(number)).collect();
        self.fixture.workers_of(&keys)
    }

    fn status(&self, number: u32) -> WorkerStatus {
        self.fixture.state.workers[&worker(number)].status
    }

    fn migrations(&self) -> Vec<(MigrationReason, MigrationStatus)> {
        self.fixture.state.migrations.values().map(|it| (it.reason, it.status.clone())).collect()
    }
}

#[test]
fn healthy_or_unknown_workers_cause_no_changes() {
    let mut cluster = Cluster::of(3, 3);
    assert_eq!(cluster.pass(), []);
    for number in 1..=3 {
        cluster.see(number, Liveness::Unknown);
    }
    assert_eq!(cluster.pass(), []);
}

#[test]
fn worker_loss_is_one_command() {
    let mut cluster = Cluster::of(4, 8);
    cluster.lose(2);
    let changes = cluster.pass();
    let [Change::WorkerStatus { worker: lost, status: WorkerStatus::Unhealthy, reason, moves, .. }] = &changes[..]
    else {
        panic!("{changes:?}");
    };
    assert_eq!((lost, reason.as_deref(), moves.len()), (&worker(2), Some("socket closed"), 2));
    assert_eq!(cluster.filters(6)[1..6], ["worker-1", "worker-3", "worker-4", "worker-1", "worker-3"]);
    assert_eq!(cluster.migrations(), vec![(MigrationReason::Failover, MigrationStatus::InProgress); 2]);
}

#[test]
fn failover_skips_other_lost_workers() {
    let mut cluster = Cluster::of(3, 3);
    cluster.lose(1);
    cluster.lose(2);
    assert_eq!(cluster.pass().len(), 2);
    assert_eq!(cluster.filters(3), ["worker-3"; 3]);
}

#[test]
fn placement_is_kept_without_failover_target() {
    let mut cluster = Cluster::of(1, 1);
    cluster.lose(1);
    cluster.pass();
    assert_eq!((cluster.status(1), cluster.filters(1)), (WorkerStatus::Unhealthy, vec!["worker-1".to_string()]));
    cluster.see(1, Liveness::Alive);
    cluster.pass();
    let placement = cluster.fixture.placement(&cluster.fixture.filter(1));
    assert_eq!((placement.epoch, cluster.status(1)), (1, WorkerStatus::Ready));
}

#[test]
fn orphans_move_to_first_live_worker() {
    let mut cluster = Cluster::of(1, 2);
    cluster.lose(1);
    cluster.pass();
    cluster.fixture.register(2, 2);
    assert_eq!(cluster.pass(), [], "it is registered, and not seen");
    cluster.see(2, Liveness::Alive);
    cluster.pass();
    assert_eq!(cluster.filters(2), ["worker-2", "worker-2"]);
}

#[test]
fn unplaced_groups_are_placed_on_join() {
    let mut cluster = Cluster::seen(Fixture::with_workers(0));
    cluster.fixture.deploy_filters(2);
    assert_eq!(cluster.pass(), []);
    cluster.join(1, 1);
    cluster.pass();
    assert_eq!(cluster.filters(2), ["worker-1", "worker-1"]);
    assert!(cluster.fixture.state.migrations.is_empty());
}

#[test]
fn restarted_worker_gets_its_pipelines_back() {
    let mut cluster = Cluster::of(2, 2);
    cluster.fixture.register(1, 77);
    cluster.see(1, Liveness::Unknown);
    assert_eq!(cluster.pass(), [], "it will be seen in a moment");
    let mut gone = Cluster { fixture: cluster.fixture.clone(), observed: cluster.observed.clone() };
    cluster.see(1, Liveness::Alive);
    cluster.pass();
    assert_eq!(cluster.filters(2), ["worker-1", "worker-2"]);
    let placement = cluster.fixture.placement(&cluster.fixture.filter(1));
    assert_eq!((placement.epoch, placement.instance, &placement.migration), (2, id(77), &None));

    gone.lose(1);
    gone.pass();
    assert_eq!(gone.filters(2), ["worker-2", "worker-2"]);
}

#[test]
fn join_moves_hottest_pipeline() {
    let mut cluster = Cluster::of(3, 6);
    cluster.observed.rates.insert(cluster.fixture.filter(4), 10.0);
    cluster.join(4, 4);
    assert_eq!(cluster.pass(), [], "others may start with it");
    cluster.fixture.now_ms += REBALANCE_DELAY_MS;
    let changes = cluster.pass();
    assert!(matches!(&changes[..], [Change::Place { moves }, Change::Rebalanced] if moves.len() == 1), "{changes:?}");
    assert_eq!(cluster.filters(6), ["worker-1", "worker-2", "worker-3", "worker-4", "worker-2", "worker-3"]);
    assert_eq!(cluster.migrations(), [(MigrationReason::Rebalance, MigrationStatus::InProgress)]);
    assert_eq!(cluster.fixture.state.rebalance_since_ms, None);
}

#[test]
fn rebalance_leaves_pipelines_with_their_release() {
    let mut cluster = Cluster::of(0, 0);
    cluster.fixture.register_with(1, 1, PREVIOUS_PROTOCOL);
    cluster.see(1, Liveness::Alive);
    cluster.fixture.deploy_filters(4);
    cluster.fixture.run_all();
    cluster.join(2, 2);
    cluster.fixture.now_ms += REBALANCE_DELAY_MS;
    assert_eq!(cluster.pass(), [Change::Rebalanced]);
}

#[test]
fn rebalance_waits_for_migrating_pipelines() {
    let mut cluster = Cluster::of(2, 4);
    cluster.lose(2);
    cluster.pass();
    cluster.join(2, 22);
    cluster.fixture.now_ms += REBALANCE_DELAY_MS;
    let changes = cluster.pass();
    assert!(matches!(&changes[..], [Change::Place { moves }, Change::Rebalanced] if moves.len() == 2), "{changes:?}");

    let mut cluster = Cluster::of(2, 2);
    cluster.lose(2);
    cluster.pass();
    let first = cluster.fixture.filter(1);
    cluster.fixture.done(Change::Delete { group: first.group });
    cluster.fixture.deploy_filters(1);
    cluster.join(2, 22);
    cluster.fixture.now_ms += REBALANCE_DELAY_MS;
    assert_eq!(cluster.pass(), [], "neither takes records so far");
    cluster.fixture.run_all();
    let changes = cluster.pass();
    assert!(matches!(&changes[..], [Change::Place { .. }, Change::Rebalanced]), "{changes:?}");
}

#[test]
fn rebalance_gives_up_after_timeout() {
    let mut cluster = Cluster::seen(Fixture::with_workers(1));
    cluster.fixture.deploy_filters(2);
    cluster.join(2, 2);
    cluster.fixture.now_ms += REBALANCE_LIMIT_MS - 1;
    assert_eq!(cluster.pass(), []);
    cluster.fixture.now_ms += 1;
    assert_eq!(cluster.pass(), [Change::Rebalanced]);
}

#[test]
fn rebalance_respects_affinity() {
    let mut fixture = Fixture::with_workers(1);
    let to = |name: &str, number| PipelineSpec { worker_affinity: Some(worker(number).to_string()), ..pipeline(name) };
    fixture.deploy(1, group("g", vec![to("a", 1), to("b", 1), to("c", 1), to("d", 2), pipeline("e")]));
    fixture.run_all();
    let mut cluster = Cluster::seen(fixture);
    cluster.join(2, 2);
    cluster.fixture.now_ms += REBALANCE_DELAY_MS;
    cluster.pass();
    let keys = ["a", "b", "c", "d", "e"].map(|name| key(1, name, 0));
    assert_eq!(cluster.fixture.workers_of(&keys), ["worker-1", "worker-1", "worker-1", "worker-2", "worker-2"]);
}

#[test]
fn drain_hands_over_state() {
    let (mut cluster, a) = Cluster::stateful(2);
    cluster.fixture.set_status(1, WorkerStatus::Draining);
    assert!(matches!(&cluster.pass()[..], [Change::Release { to, .. }] if *to == worker(2)));
    assert_eq!(cluster.fixture.workers_of(std::slice::from_ref(&a)), ["worker-1"]);
    cluster.fixture.report(&a, Phase::Released);
    assert_eq!(cluster.pass(), [], "it is waited for");
    cluster.fixture.report(&a, Phase::Running);
    assert_eq!(cluster.pass(), [Change::Deregister { worker: worker(1) }]);
    assert_eq!(cluster.migrations(), [(MigrationReason::Drain, MigrationStatus::Completed)]);
}

#[test]
fn drain_waits_for_successors_until_timeout() {
    let mut cluster = Cluster::of(2, 2);
    cluster.fixture.set_status(1, WorkerStatus::Draining);
    assert!(matches!(&cluster.pass()[..], [Change::Place { moves }] if moves.len() == 1));
    let mut late = Cluster { fixture: cluster.fixture.clone(), observed: cluster.observed.clone() };
    cluster.fixture.run_all();
    assert_eq!(cluster.pass(), [Change::Deregister { worker: worker(1) }]);
    late.fixture.now_ms += 5_000;
    assert_eq!(late.pass(), [Change::Deregister { worker: worker(1) }]);
}

#[test]
fn drain_waits_until_parts_are_superseded() {
    let (mut cluster, a) = Cluster::stateful(2);
    let commit = |cluster: &mut Cluster, chunk| {
        let stored =
            NewCheckpoint { pipeline: a.clone(), id: CheckpointId { epoch: 1, chunk }, copies: vec![], bytes: 0 };
        cluster.fixture.done(Change::Checkpoints { worker: worker(1), instance: id(1), checkpoints: vec![stored] });
    };
    commit(&mut cluster, 7);
    cluster.observed.checkpoint_parts.insert(worker(2), vec![(a.clone(), CheckpointId { epoch: 1, chunk: 7 })]);
    cluster.fixture.set_status(2, WorkerStatus::Draining);
    cluster.fixture.now_ms += 60_000;
    assert_eq!(cluster.pass(), []);
    commit(&mut cluster, 8);
    assert_eq!(cluster.pass(), [], "it may not have reported its newest part");
    cluster.fixture.now_ms += 60_000;
    assert_eq!(cluster.pass(), [Change::Deregister { worker: worker(2) }]);
}

#[test]
fn drain_distrusts_a_report_from_before_a_restart() {
    let (mut cluster, a) = Cluster::stateful(2);
    let stored =
        NewCheckpoint { pipeline: a.clone(), id: CheckpointId { epoch: 1, chunk: 9 }, copies: vec![], bytes: 0 };
    cluster.fixture.done(Change::Checkpoints { worker: worker(1), instance: id(1), checkpoints: vec![stored] });
    cluster.observed.checkpoint_parts.insert(worker(2), vec![(a, CheckpointId { epoch: 0, chunk: 7 })]);
    cluster.fixture.set_status(2, WorkerStatus::Draining);
    assert_eq!(cluster.pass(), []);
    cluster.fixture.now_ms += 60_000;
    assert_eq!(cluster.pass(), [Change::Deregister { worker: worker(2) }]);
}

#[test]
fn drain_without_target_keeps_worker() {
    let mut cluster = Cluster::of(1, 1);
    cluster.fixture.set_status(1, WorkerStatus::Draining);
    assert_eq!(cluster.pass(), []);
    cluster.lose(1);
    cluster.pass();
    assert_eq!(cluster.status(1), WorkerStatus::Unhealthy);
}

#[test]
fn worker_lost_during_drain_fails_over() {
    let (mut cluster, a) = Cluster::stateful(3);
    cluster.fixture.set_status(1, WorkerStatus::Draining);
    cluster.pass();
    cluster.lose(1);
    cluster.pass();
    assert_eq!(cluster.fixture.placement(&a).epoch, 2);
    assert_eq!(cluster.status(1), WorkerStatus::Unhealthy);
    let reasons: Vec<_> =
        cluster.migrations().into_iter().map(|(reason, status)| (reason, status.is_active())).collect();
    assert_eq!(reasons, [(MigrationReason::Drain, false), (MigrationReason::Failover, true)]);
}

/// A planned move of `a` from `worker-1` to `worker-2`.
fn release(cluster: &mut Cluster, a: &PipelineKey) {
    let migration = cluster.fixture.draw();
    let seen = 1;
    let pipeline = a.clone();
    let reason = MigrationReason::Manual;
    cluster.fixture.done(Change::Release { pipeline, seen, to: worker(2), migration, reason });
}

#[test]
fn migration_aborts_if_target_dies_before_handover() {
    let (mut cluster, a) = Cluster::stateful(2);
    release(&mut cluster, &a);
    cluster.lose(2);
    let changes = cluster.pass();
    assert!(matches!(&changes[..], [Change::WorkerStatus { .. }, Change::FailMigration { .. }]), "{changes:?}");
    assert_eq!(cluster.fixture.placement(&a).epoch, 1, "the source keeps running");
    cluster.fixture.report(&a, Phase::Released);
    cluster.pass();
    let placement = cluster.fixture.placement(&a);
    assert_eq!((&placement.worker, placement.epoch, &placement.phase), (&worker(1), 2, &Phase::Deploying));
}

#[test]
fn migration_rolls_back_if_target_dies_or_times_out() {
    for dies in [true, false] {
        let (mut cluster, a) = Cluster::stateful(3);
        release(&mut cluster, &a);
        cluster.fixture.report(&a, Phase::Released);
        assert_eq!(cluster.pass(), []);
        if dies {
            cluster.lose(2);
        } else {
            cluster.fixture.now_ms += ARRIVAL_LIMIT_MS + 1;
        }
        cluster.pass();
        let placement = cluster.fixture.placement(&a);
        assert_eq!((&placement.worker, placement.epoch), (&worker(1), 3));
        assert!(matches!(&cluster.migrations()[0].1, MigrationStatus::Failed { .. }));
    }
}

#[test]
fn migration_rolls_back_to_draining_source() {
    for dies in [true, false] {
        let (mut cluster, a) = Cluster::stateful(3);
        cluster.fixture.set_status(1, WorkerStatus::Draining);
        assert!(matches!(&cluster.pass()[..], [Change::Release { to, .. }] if *to == worker(2)));
        cluster.fixture.report(&a, Phase::Released);
        cluster.fixture.now_ms += 10_000;
        assert_eq!(cluster.pass(), [], "the source stays as long as its state may be needed");
        if dies {
            cluster.lose(2);
        } else {
            cluster.fixture.report(&a, Phase::Failed { reason: "its state did not come".into() });
        }
        cluster.pass();
        let placement = cluster.fixture.placement(&a);
        assert_eq!((&placement.worker, placement.epoch), (&worker(1), 3));
        // The drain then retries with an eligible worker.
        cluster.fixture.now_ms += draining::DRAIN_RETRY_MS;
        cluster.fixture.report(&a, Phase::Running);
        assert!(matches!(&cluster.pass()[..], [Change::Release { .. }]));
    }
}

#[test]
fn leaving_worker_hands_over_and_stays_registered() {
    let (mut cluster, a) = Cluster::stateful(2);
    let instance = cluster.fixture.state.workers[&worker(1)].instance;
    cluster.fixture.done(Change::Leave { worker: worker(1), instance });
    assert!(matches!(&cluster.pass()[..], [Change::Release { .. }]));
    cluster.fixture.report(&a, Phase::Released);
    cluster.fixture.report(&a, Phase::Running);
    assert_eq!((cluster.pass(), cluster.status(1)), (vec![], WorkerStatus::Draining));
    cluster.lose(1);
    cluster.pass();
    assert_eq!((cluster.status(1), cluster.fixture.placement(&a).epoch), (WorkerStatus::Unhealthy, 2));
    cluster.join(1, 77);
    assert_eq!(cluster.status(1), WorkerStatus::Ready);
}

#[test]
fn failing_pipeline_does_not_migrate_forever() {
    let (mut cluster, a) = Cluster::stateful(2);
    let failed = || Phase::Failed { reason: "no such file".into() };
    cluster.fixture.set_status(1, WorkerStatus::Draining);
    cluster.pass();
    cluster.fixture.report(&a, Phase::Released);
    for place in [2, 1, 2] {
        assert_eq!(cluster.fixture.placement(&a).worker, worker(place));
        cluster.fixture.report(&a, failed());
        cluster.pass();
        cluster.fixture.now_ms += draining::DRAIN_RETRY_MS;
        cluster.pass();
    }
    assert_eq!(cluster.pass(), []);
    assert_eq!(cluster.fixture.placement(&a).phase, failed());
    assert!(!cluster.fixture.state.workers.contains_key(&worker(1)), "it is drained");
}

#[test]
fn failed_handover_is_retried_after_delay() {
    let (mut cluster, a) = Cluster::stateful(2);
    cluster.fixture.set_status(1, WorkerStatus::Draining);
    cluster.pass();
    cluster.fixture.report(&a, Phase::Stranded { reason: "it is too large".into() });
    cluster.fixture.report(&a, Phase::Running);
    assert_eq!(cluster.pass(), []);
    cluster.fixture.now_ms += draining::DRAIN_RETRY_MS;
    assert!(matches!(&cluster.pass()[..], [Change::Release { .. }]));
}

#[test]
fn state_on_dead_source_is_not_awaited() {
    let (mut cluster, a) = Cluster::stateful(3);
    release(&mut cluster, &a);
    cluster.fixture.report(&a, Phase::Released);
    cluster.lose(1);
    cluster.pass();
    assert_eq!(cluster.fixture.placement(&a).worker, worker(2), "the target has it");
    cluster.lose(2);
    cluster.pass();
    assert_eq!((&cluster.fixture.placement(&a).worker, cluster.fixture.state.state_keeper(&a)), (&worker(3), None));
}

#[test]
fn migration_rolls_back_if_pipeline_fails_on_target() {
    let mut cluster = Cluster::of(2, 1);
    let a = cluster.fixture.filter(1);
    let to = cluster.fixture.move_to(&a, 2, Some(MigrationReason::Manual));
    cluster.fixture.done(Change::Place { moves: vec![to] });
    cluster.fixture.report(&a, Phase::Failed { reason: "no such file".into() });
    cluster.pass();
    assert_eq!((cluster.filters(1), cluster.fixture.placement(&a).epoch), (vec!["worker-1".to_string()], 3));
}

#[test]
fn handover_timeout_keeps_source_placement() {
    let (mut cluster, a) = Cluster::stateful(2);
    release(&mut cluster, &a);
    cluster.fixture.now_ms += RELEASE_LIMIT_MS + 1;
    assert!(matches!(&cluster.pass()[..], [Change::FailMigration { .. }]));
    assert_eq!(cluster.fixture.placement(&a).epoch, 1);
}

#[test]
fn old_incarnation_retires_after_delay() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy(1, group("g", vec![pipeline("a")]));
    fixture.run_all();
    let spec = group("g", vec![PipelineSpec { replicas: 2, ..pipeline("a") }]);
    fixture.done(Deployment { replace: true, ..Deployment::new(id(9), spec, BTreeMap::new()) }.into());
    let mut cluster = Cluster::seen(fixture);
    cluster.fixture.now_ms += RETIRE_AFTER_MS;
    assert_eq!(cluster.pass(), []);
    cluster.fixture.run_all();
    cluster.fixture.now_ms += RETIRE_AFTER_MS - 1;
    assert_eq!(cluster.pass(), []);
    cluster.fixture.now_ms += 1;
    assert_eq!(cluster.pass(), [Change::Retire { pipelines: vec![key(1, "a", 0)] }]);
}

/// Deploys `a` with keyed replicas and a state handover, as 0.5.0 does.
fn rescale(cluster: &mut Cluster, replicas: u16) {
    let spec = group("g", vec![PipelineSpec { replicas, partition_key: Some("k".into()), ..pipeline("a") }]);
    let facts = [("a".into(), ProgramFacts { stateful: true, ..ProgramFacts::default() })].into();
    cluster.fixture.done(
        Deployment { replace: true, rescaled: ["a".into()].into(), ..Deployment::new(id(1), spec, facts) }.into(),
    );
}

fn of_incarnation(incarnation: u64, replica: u16) -> PipelineKey {
    PipelineKey { incarnation, ..key(1, "a", replica) }
}

/// Returns a stateful pipeline with two keyed replicas, each with a session and a checkpoint.
fn keyed_replicas(workers: u32) -> Cluster {
    let mut cluster = Cluster::of(workers, 0);
    rescale(&mut cluster, 2);
    cluster.fixture.run_all();
    for key in [0, 1].map(|replica| key(1, "a", replica)) {
        let clients = [(format!("client-{}", key.replica), client("in"))].into();
        cluster.fixture.done(Change::Clients { pipeline: key.clone(), epoch: 1, clients });
        commit(&mut cluster, &key);
    }
    cluster
}

fn commit(cluster: &mut Cluster, key: &PipelineKey) {
    let Placement { worker, instance, epoch, .. } = cluster.fixture.placement(key).clone();
    let id = CheckpointId { epoch, chunk: 1 };
    let checkpoints = vec![NewCheckpoint { pipeline: key.clone(), id, copies: vec![worker.clone()], bytes: 1 }];
    cluster.fixture.done(Change::Checkpoints { worker, instance, checkpoints });
}

fn keys(cluster: &Cluster) -> Vec<PipelineKey> {
    cluster.fixture.state.pipelines_in_order().into_iter().map(|(key, _)| key.clone()).collect()
}

#[test]
fn keyed_replicas_become_one_pipeline_on_workers() {
    let mut cluster = keyed_replicas(2);
    let [first, second] = [0, 1].map(|replica| key(1, "a", replica));
    cluster.pass();
    let state = &cluster.fixture.state;
    assert_eq!((keys(&cluster), state.secondaries_of(&first).len()), (vec![first.clone()], 1));
    let spec = state.spec_of(&first).expect("it is deployed");
    assert_eq!((spec.replicas, spec.settings.parallelism.workers), (1, 2));
    let removed: Vec<_> = state.tombstones.keys().map(|session| client_of(session)).collect();
    assert_eq!(removed, ["client-1"], "the first replica's session is continued");
    let merge = state.pending_merge(&first).expect("it has no state of its own");
    assert_eq!((merge.replicas, &*merge.partition_key), (2, "k"));
    assert!(state.is_being_merged(&second));

    cluster.fixture.report(&first, Phase::Running);
    assert!(cluster.fixture.state.is_being_merged(&second), "a restart needs its checkpoint");
    commit(&mut cluster, &first);
    assert!(!cluster.fixture.state.is_being_merged(&second) && cluster.fixture.state.pending_merge(&first).is_none());
}

#[test]
fn merge_waits_for_all_coordinators_and_one_worker() {
    let mut cluster = keyed_replicas(2);
    cluster.fixture.state.protocol = PREVIOUS_PROTOCOL;
    assert_eq!(cluster.pass(), []);
    cluster.fixture.state.protocol = PROTOCOL;
    for worker in cluster.fixture.state.workers.values_mut() {
        worker.protocol = PREVIOUS_PROTOCOL;
    }
    assert_eq!(cluster.pass(), []);
    cluster.join(3, 3);
    cluster.pass();
    assert_eq!(cluster.fixture.workers_of(&keys(&cluster)), ["worker-3"]);
}

#[test]
fn unfinished_handover_resumes_from_the_replicas_that_have_all_keys() {
    for (started, incarnation, replicas) in [(0, 1, 2), (2, 1, 2), (3, 2, 3)] {
        let mut cluster = keyed_replicas(3);
        rescale(&mut cluster, 3);
        for replica in 0..started {
            let pipeline = of_incarnation(2, replica);
            let moves = vec![Relocation { pipeline: pipeline.clone(), seen: 0, to: Some(worker(1)), migration: None }];
            cluster.fixture.done(Change::Place { moves });
            commit(&mut cluster, &pipeline);
        }
        cluster.pass();
        let key = of_incarnation(incarnation, 0);
        let state = &cluster.fixture.state;
        assert_eq!(state.pending_merge(&key).map(|merge| merge.replicas), Some(replicas), "{started} have started");
        assert_eq!((state.secondaries_of(&key).len(), keys(&cluster)), (2, vec![key]));
    }
}

#[test]
fn unstarted_rescale_is_replaced_or_reverted() {
    let (mut cluster, old) = Cluster::stateful(3);
    cluster.fixture.state.protocol = PREVIOUS_PROTOCOL;
    rescale(&mut cluster, 2);
    cluster.fixture.report(&old, Phase::Running);
    cluster.pass();
    let incarnations = |cluster: &Cluster| -> Vec<u64> {
        cluster.fixture.state.pipelines_in_order().iter().map(|(key, _)| key.incarnation).collect()
    };
    rescale(&mut cluster, 3);
    assert_eq!(incarnations(&cluster), [1, 3, 3, 3]);
    assert_eq!(cluster.fixture.state.predecessors(&of_incarnation(3, 0))[0].0, &old);
    rescale(&mut cluster, 1);
    assert_eq!(
        (incarnations(&cluster), cluster.fixture.placement(&old).epoch),
        (vec![1], 4),
        "the rescale is reverted"
    );
}

#[test]
fn pipeline_waits_rather_than_return_to_an_earlier_release() {
    let mut cluster = Cluster::of(1, 1);
    cluster.fixture.register_with(2, 2, PREVIOUS_PROTOCOL);
    cluster.see(2, Liveness::Alive);
    let step = cluster.fixture.move_to(&cluster.fixture.filter(1), 2, None);
    assert_eq!(cluster.fixture.refused(Change::Place { moves: vec![step] }), CommandRefusal::EarlierRelease(worker(2)));
    cluster.lose(1);
    cluster.pass();
    assert_eq!(cluster.filters(1), ["worker-1"]);
    cluster.fixture.register(2, 22);
    cluster.pass();
    assert_eq!(cluster.filters(1), ["worker-2"]);
}

#[test]
fn monitored_workers_get_no_pipelines() {
    let mut cluster = Cluster::of(1, 1);
    let worker_2 = |protocol| Change::Register {
        worker: worker(2),
        address: String::new(),
        api_key: None,
        instance: id(2),
        protocol,
        capacity: crate::state::Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 9 },
        zone: None,
    };
    cluster.fixture.done(worker_2(0));
    assert_eq!(cluster.status(2), WorkerStatus::Registering);
    cluster.see(2, Liveness::Alive);
    cluster.pass();
    assert_eq!(cluster.status(2), WorkerStatus::Ready);
    cluster.lose(1);
    cluster.pass();
    assert_eq!(cluster.filters(1), ["worker-1"]);
}

#[test]
fn old_migrations_are_pruned() {
    let mut cluster = Cluster::of(2, 1);
    cluster.lose(1);
    cluster.pass();
    cluster.fixture.run_all();
    cluster.fixture.now_ms += RETENTION_MS;
    assert_eq!(cluster.pass(), []);
    cluster.fixture.now_ms += 1;
    assert_eq!(cluster.pass().len(), 1);
    assert!(cluster.fixture.state.migrations.is_empty());
}

#[test]
fn manual_rebalance_spreads_pipelines() {
    let mut cluster = Cluster::of(2, 4);
    cluster.lose(2);
    cluster.pass();
    cluster.fixture.run_all();
    cluster.see(2, Liveness::Alive);
    cluster.pass();
    assert_eq!(cluster.filters(4), ["worker-1"; 4], "one that is back has not joined");
    let state = cluster.fixture.state.clone();
    let changes = rebalance(&state, BTreeMap::new(), 0, &mut || cluster.fixture.draw());
    assert!(matches!(&changes[..], [Change::Place { moves }] if moves.len() == 2), "{changes:?}");
}

#[test]
fn pipeline_that_killed_worker_is_not_failed_over() {
    let mut cluster = Cluster::of(1, 3);
    let [killer, failed] = [1, 2].map(|number| cluster.fixture.filter(number));
    cluster.fixture.report(&killer, Phase::endangering("no memory"));
    cluster.fixture.report(&failed, Phase::Failed { reason: "no memory".into() });
    assert_eq!(cluster.fixture.state.fatal_failure(&killer), None, "its worker is still alive");
    cluster.join(2, 2);
    cluster.lose(1);
    cluster.pass();
    assert_eq!(cluster.filters(3), ["worker-1", "worker-2", "worker-2"]);
    // Neither a restart of its worker nor a shutdown starts it again.
    cluster.join(1, 100);
    cluster.pass();
    cluster.fixture.done(Change::Leave { worker: worker(1), instance: id(100) });
    cluster.pass();
    assert_eq!(cluster.fixture.state.fatal_failure(&killer), Some("no memory"));
    let moves = vec![cluster.fixture.move_to(&killer, 2, Some(MigrationReason::Manual))];
    cluster.fixture.done(Change::Place { moves });
    assert_eq!(cluster.fixture.placement(&killer).phase, Phase::Deploying);
}
