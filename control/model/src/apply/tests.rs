//! One test per rule of `apply`.

use crate::command::{Change, CommandOutcome, CommandRefusal, Deployment, NewCheckpoint, Relocation};
use crate::fixture::{Fixture, client, connector, group, id, key, pipeline, worker};
use crate::ids::{PipelineKey, Uuid};
use crate::names::session;
use crate::settings::{PipelineSettings, StateSetting};
use crate::spec::{GroupSpec, PipelineSpec};
use crate::state::{CheckpointId, ClientSession, MigrationReason, MigrationStatus, Phase, ProgramFacts, WorkerStatus};
use std::collections::BTreeMap;
use std::time::Duration;

fn replace(fixture: &mut Fixture, spec: GroupSpec) -> CommandOutcome {
    fixture.apply(Deployment { replace: true, ..Deployment::new(id(99), spec, BTreeMap::new()) }.into())
}

fn replicated(name: &str, replicas: u16) -> PipelineSpec {
    PipelineSpec { replicas, partition_key: Some("k".into()), ..pipeline(name) }
}

fn record(fixture: &mut Fixture, key: &PipelineKey, clients: &[&str]) {
    let epoch = fixture.placement(key).epoch;
    let clients = clients.iter().map(|id| ((*id).to_string(), client("in"))).collect();
    fixture.done(Change::Clients { pipeline: key.clone(), epoch, clients });
}

fn tombstones(fixture: &Fixture) -> Vec<&str> {
    fixture.state.tombstones.keys().map(String::as_str).collect()
}

fn release(fixture: &mut Fixture, key: &PipelineKey, to: u32) -> Uuid {
    let migration = fixture.draw();
    let seen = fixture.state.pipeline(key).expect("it is deployed").epoch;
    let reason = MigrationReason::Manual;
    fixture.done(Change::Release { pipeline: key.clone(), seen, to: worker(to), migration, reason });
    migration
}

/// Deploys the stateful pipeline `a` with these settings.
fn deploy_with(fixture: &mut Fixture, settings: PipelineSettings, seen: u64) -> CommandOutcome {
    let facts = [("a".into(), ProgramFacts { stateful: true, ..ProgramFacts::default() })].into();
    let spec = group("g", vec![PipelineSpec { settings, ..pipeline("a") }]);
    fixture.apply(Deployment { replace: true, seen: Some(seen), ..Deployment::new(id(1), spec, facts) }.into())
}

#[test]
fn renewed_placements_supersede_lost_epochs() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy(1, group("g", vec![pipeline("a")]));
    fixture.run_all();
    let a = key(1, "a", 0);
    let mut complete = fixture.state.clone();
    for _ in 0..5 {
        crate::apply::placements::renew(&mut complete, 0, &a);
    }
    crate::apply::renew_placements(&mut fixture.state, 7);
    let placement = fixture.placement(&a);
    assert_eq!((&placement.phase, &placement.worker, placement.since_ms), (&Phase::Deploying, &worker(1), 7));
    assert!(placement.epoch > complete.pipeline(&a).expect("the entry exists").epoch);
}

#[test]
fn runtime_settings_renew_placement() {
    let mut fixture = Fixture::with_workers(1);
    let given = |state| PipelineSettings { state, ..PipelineSettings::default() };
    let a = key(1, "a", 0);
    deploy_with(&mut fixture, given(StateSetting::Memory), 0);
    for (settings, seen, epoch) in [
        (given(StateSetting::Memory), 1, 1),
        (given(StateSetting::Required), 1, 2),
        (given(StateSetting::Checkpointed), 2, 2),
        (PipelineSettings { checkpoint_interval: Some(Duration::from_secs(5)), ..Default::default() }, 3, 3),
    ] {
        let outcome = deploy_with(&mut fixture, settings, seen);
        assert!(matches!(outcome, CommandOutcome::Group { .. }), "{outcome:?}");
        assert_eq!(fixture.state.settings_of(id(1), "a"), settings);
        assert_eq!(fixture.placement(&a).epoch, epoch, "{settings:?}");
    }
    let again = PipelineSettings { checkpoint_interval: Some(Duration::from_secs(5)), ..Default::default() };
    assert_eq!(deploy_with(&mut fixture, again, 3), CommandOutcome::Group { id: id(1), existed: true });
    let late = deploy_with(&mut fixture, given(StateSetting::Memory), 3);
    assert_eq!(late, CommandOutcome::Refused(CommandRefusal::ChangedMeanwhile("g".into())));
    // A deployment without settings clears them.
    replace(&mut fixture, group("g", vec![pipeline("a")]));
    assert_eq!((fixture.placement(&a).epoch, fixture.state.settings_of(id(1), "a")), (4, PipelineSettings::default()));
}

#[test]
fn in_memory_run_discards_checkpoint() {
    let mut fixture = Fixture::with_workers(1);
    let a = key(1, "a", 0);
    deploy_with(&mut fixture, PipelineSettings::default(), 0);
    fixture.report(&a, Phase::Running);
    let stored = NewCheckpoint {
        pipeline: a.clone(),
        id: CheckpointId { epoch: 1, chunk: 7 },
        copies: vec![worker(1)],
        bytes: 9,
    };
    fixture.done(Change::Checkpoints { worker: worker(1), instance: id(1), checkpoints: vec![stored] });
    deploy_with(&mut fixture, PipelineSettings { state: StateSetting::Memory, ..Default::default() }, 1);
    assert!(fixture.state.checkpoints.contains_key(&a), "it begins with that");
    fixture.report(&a, Phase::Running);
    assert!(fixture.state.checkpoints.is_empty());
}

#[test]
fn final_checkpoint_requires_direct_local_successor() {
    for (through, is_overruled) in [(vec![], false), (vec![2, 1], true)] {
        let mut fixture = Fixture::with_workers(2);
        deploy_with(&mut fixture, PipelineSettings::default(), 0);
        let a = key(1, "a", 0);
        fixture.report(&a, Phase::Running);
        match through[..] {
            // Restart on the same worker.
            [] => crate::apply::placements::renew(&mut fixture.state, 0, &a),
            // Move to another worker and back.
            _ => {
                for number in &through {
                    let to = fixture.move_to(&a, *number, None);
                    fixture.done(Change::Place { moves: vec![to] });
                }
            }
        }
        assert_eq!(fixture.placement(&a).worker, worker(1));
        let id = CheckpointId { epoch: 1, chunk: 7 };
        let last = NewCheckpoint { pipeline: a.clone(), id, copies: vec![worker(1)], bytes: 9 };
        let commit =
            Change::Checkpoints { worker: worker(1), instance: id_of_first(&fixture), checkpoints: vec![last] };
        let overruled = if is_overruled { vec![a] } else { vec![] };
        assert_eq!(fixture.apply(commit), CommandOutcome::Checkpoints { overruled }, "by way of {through:?}");
    }
}

/// Returns the instance ID of the first worker.
fn id_of_first(fixture: &Fixture) -> Uuid {
    fixture.state.workers[&worker(1)].instance
}

#[test]
fn groups_are_spread_across_workers() {
    let mut fixture = Fixture::with_workers(4);
    fixture.deploy_filters(4);
    let keys: Vec<_> = (1..=4).map(|n| fixture.filter(n)).collect();
    assert_eq!(fixture.workers_of(&keys), ["worker-1", "worker-2", "worker-3", "worker-4"]);
}

#[test]
fn deploy_is_idempotent() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy(1, group("g", vec![pipeline("a")]));
    let before = fixture.state.groups.clone();
    let again = fixture.apply(Deployment::new(id(2), group("g", vec![pipeline("a")]), BTreeMap::new()).into());
    assert_eq!(again, CommandOutcome::Group { id: id(1), existed: true });
    assert_eq!(fixture.state.groups, before);
    let other = group("g", vec![pipeline("b")]);
    let change = Deployment::new(id(2), other, BTreeMap::new()).into();
    assert_eq!(fixture.refused(change), CommandRefusal::NameTaken("g".into()));
}

#[test]
fn invalid_groups_are_rejected() {
    let mut fixture = Fixture::with_workers(1);
    let mut refused = |pipelines: Vec<PipelineSpec>, facts: ProgramFacts| {
        let facts = [("a".into(), facts)].into();
        fixture.refused(Deployment::new(id(1), group("g", pipelines), facts).into())
    };
    let stateful = ProgramFacts { stateful: true, ..ProgramFacts::default() };
    let without_key = PipelineSpec { replicas: 2, ..pipeline("a") };
    assert!(refused(vec![without_key], stateful).to_string().contains("set a partition_key"));
    let none = PipelineSpec { replicas: 0, ..pipeline("a") };
    assert!(refused(vec![none], ProgramFacts::default()).to_string().contains("0 replicas"));
    assert!(refused(vec![pipeline("a"), pipeline("a")], ProgramFacts::default()).to_string().contains("named a"));
    let names = ProgramFacts { connectors: ["mqtt_1".to_string()].into(), ..ProgramFacts::default() };
    assert_eq!(refused(vec![pipeline("a")], names), CommandRefusal::UnknownConnector("mqtt_1".into()));
}

#[test]
fn program_update_keeps_incarnation_and_worker() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy(1, group("g", vec![pipeline("a"), pipeline("b")]));
    fixture.run_all();
    let changed = PipelineSpec { source: "v2".into(), ..pipeline("a") };
    assert_eq!(
        replace(&mut fixture, group("g", vec![changed, pipeline("b")])),
        CommandOutcome::Group { id: id(1), existed: false }
    );
    let a = key(1, "a", 0);
    let b = key(1, "b", 0);
    assert_eq!(fixture.workers_of(&[a.clone(), b.clone()]), ["worker-1", "worker-2"]);
    let phases = [fixture.placement(&a), fixture.placement(&b)].map(|it| (it.epoch, it.phase.clone()));
    assert_eq!(phases, [(2, Phase::Deploying), (1, Phase::Running)]);
    let revisions = [&a, &b].map(|key| fixture.state.pipeline(key).expect("the entry exists").revision);
    assert_eq!(revisions, [2, 1]);
}

#[test]
fn replica_change_creates_new_incarnation() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy(1, group("g", vec![replicated("a", 2)]));
    fixture.run_all();
    let old: Vec<_> = (0..2).map(|replica| key(1, "a", replica)).collect();
    record(&mut fixture, &old[0], &["old-src"]);
    replace(&mut fixture, group("g", vec![replicated("a", 3)]));
    let new: Vec<_> = (0..3).map(|replica| PipelineKey { incarnation: 2, ..key(1, "a", replica) }).collect();
    let group = &fixture.state.groups[&id(1)];
    assert_eq!(
        group.in_order().iter().map(|(key, _)| *key).collect::<Vec<_>>(),
        old.iter().chain(&new).collect::<Vec<_>>()
    );
    assert!(old.iter().all(|key| group.is_retiring(key)) && !new.iter().any(|key| group.is_retiring(key)));
    assert_eq!(group.pipelines[&old[0]].id, group.pipelines[&new[0]].id);
    assert!(new.iter().all(|key| group.pipelines[key].replicas == 3 && group.pipelines[key].placement.is_some()));
    assert!(matches!(fixture.refused(Change::Retire { pipelines: new }), CommandRefusal::Invalid(_)));
    fixture.done(Change::Retire { pipelines: old });
    assert_eq!(fixture.state.groups[&id(1)].pipelines.len(), 3);
    assert_eq!(tombstones(&fixture), ["old-src@broker"]);
}

#[test]
fn incarnations_are_not_reused() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy(1, group("g", vec![pipeline("a"), pipeline("b")]));
    record(&mut fixture, &key(1, "a", 0), &["a-src"]);
    replace(&mut fixture, group("g", vec![pipeline("b")]));
    assert_eq!(tombstones(&fixture), ["a-src@broker"]);
    replace(&mut fixture, group("g", vec![pipeline("a"), pipeline("b")]));
    let keys: Vec<_> = fixture.state.groups[&id(1)].in_order().iter().map(|(key, _)| (*key).clone()).collect();
    assert_eq!(keys, [PipelineKey { incarnation: 2, ..key(1, "a", 0) }, key(1, "b", 0)]);
}

#[test]
fn delete_creates_session_tombstones() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy(1, group("g", vec![pipeline("a")]));
    record(&mut fixture, &key(1, "a", 0), &["src", "out"]);
    fixture.done(Change::Delete { group: id(1) });
    assert!(fixture.state.groups.is_empty());
    assert_eq!(tombstones(&fixture), ["out@broker", "src@broker"]);
    assert_eq!(fixture.state.tombstones["src@broker"].pipeline, "g/a#0");
    fixture.done(Change::Buried { sessions: vec!["src@broker".into()] });
    assert_eq!(tombstones(&fixture), ["out@broker"]);
    assert_eq!(fixture.refused(Change::Delete { group: id(1) }), CommandRefusal::UnknownGroup(id(1)));
}

#[test]
fn tombstones_track_recorded_sessions() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy(1, group("g", vec![pipeline("a")]));
    let a = key(1, "a", 0);
    record(&mut fixture, &a, &["x", "y"]);
    record(&mut fixture, &a, &["y", "z"]);
    assert_eq!(tombstones(&fixture), ["x@broker"]);
    record(&mut fixture, &a, &["x"]);
    assert_eq!(tombstones(&fixture), ["y@broker", "z@broker"]);
    let old = Change::Clients { pipeline: a, epoch: 0, clients: BTreeMap::new() };
    assert_eq!(fixture.refused(old), CommandRefusal::OldEpoch { given: 0, newest: 1 });
}

#[test]
fn broker_change_leaves_tombstone() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy(1, group("g", vec![pipeline("a")]));
    let a = key(1, "a", 0);
    let at = |host: &str| {
        let mut client = client("in");
        client.connector.params.insert("host".into(), host.into());
        client
    };
    let clients = |host: &str| {
        let sink = ClientSession { filters: vec![], ..at(host) };
        [("src".to_string(), at(host)), ("out".to_string(), sink)].into()
    };
    let record = |fixture: &mut Fixture, host: &str| {
        fixture.done(Change::Clients { pipeline: a.clone(), epoch: 1, clients: clients(host) })
    };
    record(&mut fixture, "old");
    record(&mut fixture, "new");
    let name = session("src", &at("old").connector);
    assert_eq!(tombstones(&fixture), [name.as_str()], "a sink's session ends with its connection");
    assert_eq!(
        (&fixture.state.tombstones[&name].moved, &fixture.state.tombstones[&name].connector.params["host"]),
        (&vec!["in".to_string()], &"old".to_string())
    );
    record(&mut fixture, "old");
    assert_eq!(tombstones(&fixture), [session("src", &at("new").connector)], "it is in use again");
}

#[test]
fn stranded_pipeline_restarts_on_source() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(1);
    fixture.run_all();
    let a = fixture.filter(1);
    let migration = release(&mut fixture, &a, 2);
    fixture.report(&a, Phase::Stranded { reason: "it has 99 bytes".into() });
    let placement = fixture.placement(&a).clone();
    assert_eq!((placement.worker, placement.epoch, placement.phase), (worker(1), 2, Phase::Deploying));
    let failed = MigrationStatus::Failed { reason: "it has 99 bytes".into() };
    assert_eq!(fixture.state.migrations[&migration].status, failed);
    assert_eq!(fixture.state.state_keeper(&a), Some(&worker(1)));
    fixture.report(&a, Phase::Running);
    assert_eq!(fixture.state.state_keeper(&a), None, "what it kept is old");
}

#[test]
fn draining_state_holder_can_take_pipeline_back() {
    let mut fixture = Fixture::with_workers(3);
    fixture.deploy_filters(1);
    fixture.run_all();
    let a = fixture.filter(1);
    release(&mut fixture, &a, 2);
    fixture.report(&a, Phase::Released);
    fixture.set_status(1, WorkerStatus::Draining);
    let back = fixture.move_to(&a, 1, None);
    fixture.done(Change::Place { moves: vec![back] });
    fixture.report(&a, Phase::Running);
    let away = fixture.move_to(&a, 3, None);
    fixture.done(Change::Place { moves: vec![away] });
    let back = fixture.move_to(&a, 1, None);
    assert_eq!(fixture.refused(Change::Place { moves: vec![back] }), CommandRefusal::NoTarget(worker(1)));
}

#[test]
fn move_with_stale_epoch_is_rejected() {
    let mut fixture = Fixture::with_workers(3);
    fixture.deploy_filters(1);
    let a = fixture.filter(1);
    let first = fixture.move_to(&a, 2, Some(MigrationReason::Manual));
    let second = fixture.move_to(&a, 3, None);
    fixture.done(Change::Place { moves: vec![first] });
    let refusal = fixture.refused(Change::Place { moves: vec![second] });
    assert_eq!(refusal, CommandRefusal::OldEpoch { given: 1, newest: 2 });
    let placement = fixture.placement(&a);
    assert_eq!((placement.worker.clone(), placement.from.clone()), (worker(2), Some(worker(1))));
}

#[test]
fn rejected_move_does_not_block_others() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(2);
    let a = fixture.filter(1);
    let b = fixture.filter(2);
    let wrong = Relocation { seen: 7, ..fixture.move_to(&a, 2, None) };
    let right = fixture.move_to(&b, 1, None);
    assert_eq!(fixture.done(Change::Place { moves: vec![wrong, right] }), CommandOutcome::Applied);
    assert_eq!(fixture.workers_of(&[a, b]), ["worker-1", "worker-1"]);
}

#[test]
fn ineligible_targets_are_rejected() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(1);
    let a = fixture.filter(1);
    for status in [WorkerStatus::Unhealthy, WorkerStatus::Draining, WorkerStatus::Registering] {
        fixture.set_status(2, status);
        let to = fixture.move_to(&a, 2, None);
        assert_eq!(fixture.refused(Change::Place { moves: vec![to] }), CommandRefusal::NoTarget(worker(2)));
    }
    let nowhere = fixture.move_to(&a, 9, None);
    assert_eq!(fixture.refused(Change::Place { moves: vec![nowhere] }), CommandRefusal::UnknownWorker(worker(9)));
}

#[test]
fn worker_loss_and_failover_are_atomic() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(1);
    fixture.run_all();
    let a = fixture.filter(1);
    let moves = vec![fixture.move_to(&a, 2, Some(MigrationReason::Failover))];
    let status = WorkerStatus::Unhealthy;
    let reason = Some("socket closed".to_string());
    let lost = Change::WorkerStatus { worker: worker(1), instance: id(1), status, reason, moves };
    fixture.done(lost.clone());
    assert_eq!(fixture.state.workers[&worker(1)].status, WorkerStatus::Unhealthy);
    let placement = fixture.placement(&a).clone();
    assert_eq!((placement.worker, placement.epoch, placement.from), (worker(2), 2, Some(worker(1))));
    let migration = &fixture.state.migrations[&placement.migration.expect("it is a migration")];
    assert_eq!((&migration.source, &migration.status), (&Some(worker(1)), &MigrationStatus::InProgress));
    fixture.register(1, 77);
    assert_eq!(fixture.refused(lost), CommandRefusal::OtherInstance { known: id(77) });
}

#[test]
fn running_report_completes_migration() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(1);
    let a = fixture.filter(1);
    let to = fixture.move_to(&a, 2, Some(MigrationReason::Manual));
    fixture.done(Change::Place { moves: vec![to] });
    let stale = Change::Report { pipeline: a.clone(), epoch: 1, worker: worker(1), phase: Phase::Running, note: None };
    assert_eq!(fixture.refused(stale), CommandRefusal::OldEpoch { given: 1, newest: 2 });
    let stranger =
        Change::Report { pipeline: a.clone(), epoch: 2, worker: worker(1), phase: Phase::Running, note: None };
    assert!(matches!(fixture.refused(stranger), CommandRefusal::Invalid(_)));
    fixture.now_ms += 5;
    fixture.report(&a, Phase::Running);
    let placement = fixture.placement(&a).clone();
    assert_eq!((placement.from, placement.since_ms), (None, 1_005));
    let migration = &fixture.state.migrations[&placement.migration.expect("it is a migration")];
    assert_eq!((&migration.status, migration.ended_ms), (&MigrationStatus::Completed, Some(1_005)));
}

#[test]
fn released_report_moves_placement() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(1);
    fixture.run_all();
    let a = fixture.filter(1);
    let migration = release(&mut fixture, &a, 2);
    assert_eq!(fixture.workers_of(std::slice::from_ref(&a)), ["worker-1"]);
    assert_eq!(fixture.state.migrations[&migration].epoch, 2);
    fixture.report(&a, Phase::Released);
    let placement = fixture.placement(&a).clone();
    assert_eq!((placement.worker, placement.epoch, placement.migration), (worker(2), 2, Some(migration)));
    assert_eq!((placement.phase, placement.from), (Phase::Deploying, Some(worker(1))));
    assert!(fixture.state.migrations[&migration].with_state);
}

#[test]
fn migration_fails_if_target_is_lost() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(1);
    fixture.run_all();
    let a = fixture.filter(1);
    let migration = release(&mut fixture, &a, 2);
    fixture.set_status(2, WorkerStatus::Unhealthy);
    fixture.report(&a, Phase::Released);
    let placement = fixture.placement(&a);
    assert_eq!((&placement.worker, placement.epoch, &placement.phase), (&worker(1), 1, &Phase::Released));
    assert!(matches!(fixture.state.migrations[&migration].status, MigrationStatus::Failed { .. }));
    assert_eq!(
        fixture.refused(Change::FailMigration { migration, reason: String::new() }),
        CommandRefusal::UnknownMigration(migration)
    );
}

#[test]
fn migration_fails_with_the_reason_of_a_restart() {
    let mut fixture = Fixture::with_workers(2);
    fixture.deploy_filters(1);
    fixture.run_all();
    let a = fixture.filter(1);
    let migration = release(&mut fixture, &a, 2);
    fixture.report(&a, Phase::Restarting { reason: "a segment was lost".into() });
    let status = &fixture.state.migrations[&migration].status;
    assert!(matches!(status, MigrationStatus::Failed { reason } if reason.ends_with("a segment was lost")));
}

#[test]
fn newer_decision_aborts_migration() {
    let mut fixture = Fixture::with_workers(3);
    fixture.deploy_filters(1);
    fixture.run_all();
    let a = fixture.filter(1);
    let first = release(&mut fixture, &a, 2);
    let second = release(&mut fixture, &a, 3);
    assert!(matches!(fixture.state.migrations[&first].status, MigrationStatus::Failed { .. }));
    let to = fixture.move_to(&a, 2, None);
    fixture.done(Change::Place { moves: vec![to] });
    assert!(matches!(fixture.state.migrations[&second].status, MigrationStatus::Failed { .. }));
    fixture.now_ms += 10;
    assert_eq!(fixture.done(Change::ForgetMigrations { before_ms: 1_000 }), CommandOutcome::Unchanged);
    fixture.done(Change::ForgetMigrations { before_ms: 1_001 });
    assert!(fixture.state.migrations.is_empty());
}

#[test]
fn new_instance_does_not_inherit_placements() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy_filters(1);
    fixture.run_all();
    assert_eq!(fixture.state.rebalance_since_ms, None);
    fixture.now_ms = 2_000;
    fixture.register(1, 77);
    let placement = fixture.placement(&fixture.filter(1));
    assert_eq!((&placement.worker, placement.instance), (&worker(1), id(1)));
    assert_eq!(fixture.state.rebalance_since_ms, Some(2_000));
    assert_eq!(fixture.done(Change::Rebalanced), CommandOutcome::Applied);
    assert_eq!(fixture.done(Change::Rebalanced), CommandOutcome::Unchanged);
}

#[test]
fn drained_instance_cannot_reregister() {
    let mut fixture = Fixture::with_workers(1);
    fixture.deploy_filters(1);
    fixture.set_status(1, WorkerStatus::Draining);
    fixture.register(1, 1);
    assert_eq!(fixture.state.workers[&worker(1)].status, WorkerStatus::Draining);
    fixture.done(Change::Deregister { worker: worker(1) });
    let pipeline = fixture.state.pipeline(&fixture.filter(1)).expect("it is deployed");
    assert_eq!((&pipeline.placement, pipeline.epoch), (&None, 2));
    let call = |instance| Change::Register {
        worker: worker(1),
        address: String::new(),
        api_key: None,
        instance: id(instance),
        protocol: 1,
        capacity: crate::state::Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 1 },
        zone: None,
    };
    assert_eq!(fixture.refused(call(1)), CommandRefusal::Drained(worker(1)));
    fixture.done(call(2));
    assert!(fixture.state.drained.is_empty());
}

#[test]
fn connector_in_use_blocks_removal_and_renews_on_update() {
    let mut fixture = Fixture::with_workers(1);
    fixture.done(Change::PutConnector { spec: connector("mqtt_1"), replace: false });
    let again = Change::PutConnector { spec: connector("mqtt_1"), replace: false };
    assert_eq!(fixture.done(again), CommandOutcome::Unchanged);
    let facts = ProgramFacts { connectors: ["mqtt_1".to_string()].into(), ..ProgramFacts::default() };
    let spec = group("g", vec![pipeline("a"), pipeline("b")]);
    fixture.done(Deployment::new(id(1), spec, [("a".into(), facts)].into()).into());
    let by = vec!["g".to_string()];
    let remove = Change::RemoveConnector { name: "mqtt_1".into() };
    assert_eq!(fixture.refused(remove), CommandRefusal::InUse { connector: "mqtt_1".into(), by });
    let mut other = connector("mqtt_1");
    other.params.insert("host".into(), "elsewhere".into());
    let change = Change::PutConnector { spec: other.clone(), replace: false };
    assert_eq!(fixture.refused(change), CommandRefusal::NameTaken("mqtt_1".into()));
    fixture.done(Change::PutConnector { spec: other, replace: true });
    assert_eq!(fixture.state.connectors["mqtt_1"].revision, 2);
    assert_eq!([fixture.placement(&key(1, "a", 0)).epoch, fixture.placement(&key(1, "b", 0)).epoch], [2, 1]);
    fixture.done(Change::Delete { group: id(1) });
    fixture.done(Change::RemoveConnector { name: "mqtt_1".into() });
    let gone = Change::RemoveConnector { name: "mqtt_1".into() };
    assert_eq!(fixture.refused(gone), CommandRefusal::UnknownConnector("mqtt_1".into()));
}

#[test]
fn cluster_forms_once_and_tracks_coordinators() {
    let mut fixture = Fixture::with_workers(0);
    assert_eq!(fixture.done(Change::Form { cluster: id(u128::MAX) }), CommandOutcome::Unchanged);
    assert_eq!(fixture.refused(Change::Form { cluster: id(1) }), CommandRefusal::Formed(id(u128::MAX)));
    let at = |address: Option<&str>| Change::Coordinator { node: 2, address: address.map(str::to_string) };
    assert_eq!(fixture.done(at(Some("http://c2:9100"))), CommandOutcome::Applied);
    assert_eq!(fixture.done(at(Some("http://c2:9100"))), CommandOutcome::Unchanged);
    assert_eq!(fixture.done(at(None)), CommandOutcome::Applied);
    assert!(fixture.state.coordinators.is_empty());
}
