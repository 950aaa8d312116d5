//! Tests for deriving orders from the cluster state.

use super::*;
use rarog_model::spec::{ConnectorSpec, GroupSpec};
use rarog_model::state::{Capacity, ClientSession, MigrationReason, PipelineGroup, PipelineState, WorkerRecord};
use std::sync::Arc;

const PROCESS: Uuid = Uuid::from_u128(1);

fn key(name: &str) -> PipelineKey {
    PipelineKey::new(Uuid::from_u128(9), name, 0)
}

fn id(name: &str) -> WorkerId {
    WorkerId::new(name)
}

/// A state with these pipelines: name, worker, epoch.
fn state(pipelines: &[(&str, &str, EpochNumber)]) -> ClusterState {
    let mut state = ClusterState::default();
    let pipelines = pipelines.iter().map(|(name, worker, epoch)| {
        let placement = Placement {
            worker: id(worker),
            instance: PROCESS,
            epoch: *epoch,
            phase: Phase::Deploying,
            since_ms: 0,
            from: None,
            migration: None,
            note: None,
        };
        let pipeline = PipelineState {
            id: Uuid::nil(),
            replicas: 1,
            revision: 1,
            epoch: *epoch,
            placement: Some(placement),
            last_run: None,
            ..PipelineState::default()
        };
        (key(name), pipeline)
    });
    let spec = GroupSpec { name: "g".into(), pipelines: vec![], routes: vec![] };
    let facts = BTreeMap::new();
    let pipelines = pipelines.collect();
    let group =
        PipelineGroup { spec, number: 0, created_ms: 0, revision: 1, incarnation: 1, facts, pipelines, resource: None };
    state.groups.insert(Uuid::from_u128(9), Arc::new(group));
    state
}

fn pipeline<'a>(state: &'a mut ClusterState, name: &str) -> &'a mut PipelineState {
    let group = Arc::make_mut(state.groups.get_mut(&Uuid::from_u128(9)).expect("created above"));
    group.pipelines.get_mut(&key(name)).expect("created above")
}

fn placement<'a>(state: &'a mut ClusterState, name: &str) -> &'a mut Placement {
    pipeline(state, name).placement.as_mut().expect("created above")
}

fn migrate(state: &mut ClusterState, name: &str, status: MigrationStatus) -> Uuid {
    let migration = Migration {
        pipeline: key(name),
        source: Some(id("w")),
        target: id("v"),
        epoch: 2,
        with_state: true,
        reason: MigrationReason::Drain,
        status,
        started_ms: 0,
        ended_ms: None,
    };
    state.migrations.insert(Uuid::from_u128(5), migration);
    Uuid::from_u128(5)
}

fn held(name: &str, epoch: EpochNumber) -> HeldPlacement {
    HeldPlacement { pipeline: key(name), epoch, phase: Phase::Running, note: None }
}

fn steps(sync: &mut OrderSync, state: &ClusterState) -> Vec<OrderStep> {
    sync.steps(state, &id("w"), PROCESS)
}

#[test]
fn new_placements_are_sent_once() {
    let state = state(&[("a", "w", 1), ("b", "v", 1)]);
    let mut sync = OrderSync::default();
    assert_eq!(steps(&mut sync, &state), [OrderStep::Install(key("a"))]);
    assert_eq!(steps(&mut sync, &state), []);
}

#[test]
fn held_placements_are_diffed() {
    let state = state(&[("a", "w", 1), ("b", "v", 2), ("c", "w", 3)]);
    let mut sync = OrderSync::new(&[held("a", 1), held("b", 1), held("c", 2), held("d", 4)]);
    let expected = [
        OrderStep::Remove { pipeline: key("b"), epoch: 1 },
        OrderStep::Remove { pipeline: key("d"), epoch: 4 },
        OrderStep::Install(key("c")),
    ];
    assert_eq!(steps(&mut sync, &state), expected);
    assert_eq!(steps(&mut sync, &state), []);
}

#[test]
fn placements_of_other_instance_are_ignored() {
    let state = state(&[("a", "w", 1)]);
    assert_eq!(OrderSync::default().steps(&state, &id("w"), Uuid::from_u128(2)), []);
}

#[test]
fn migration_sends_release_and_failure_reinstalls() {
    let mut state = state(&[("a", "w", 1)]);
    let mut sync = OrderSync::new(&[held("a", 1)]);
    let migration = migrate(&mut state, "a", MigrationStatus::Pending);
    assert_eq!(steps(&mut sync, &state), [OrderStep::Release { pipeline: key("a"), migration }]);
    assert_eq!(steps(&mut sync, &state), []);
    migrate(&mut state, "a", MigrationStatus::Failed { reason: "no".into() });
    assert_eq!(steps(&mut sync, &state), [OrderStep::Install(key("a"))]);
}

#[test]
fn released_placement_is_kept_until_successor_runs() {
    let mut state = state(&[("a", "w", 1)]);
    let mut sync = OrderSync::new(&[held("a", 1)]);
    placement(&mut state, "a").phase = Phase::Released;
    assert_eq!(steps(&mut sync, &state), []);
    *placement(&mut state, "a") = Placement { worker: id("v"), epoch: 2, ..placement(&mut state, "a").clone() };
    let run = |worker, has_let_go| Some(LastRun { worker: id(worker), instance: PROCESS, epoch: 1, has_let_go });
    pipeline(&mut state, "a").last_run = run("w", true);
    assert_eq!(steps(&mut sync, &state), [], "it keeps the state until another placement takes records");
    pipeline(&mut state, "a").last_run = run("v", false);
    assert_eq!(steps(&mut sync, &state), [OrderStep::Remove { pipeline: key("a"), epoch: 1 }]);
}

/// Adds live workers and session tombstones to the state.
fn add_tombstones(state: &mut ClusterState, workers: &[&str], sessions: &[&str], moved: &[&str]) {
    for name in workers {
        let worker = WorkerRecord {
            address: String::new(),
            api_key: None,
            instance: PROCESS,
            protocol: rarog_model::protocol::PROTOCOL,
            capacity: Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 9 },
            status: WorkerStatus::Ready,
            reason: None,
            since_ms: 0,
            leaves: false,
            zone: None,
        };
        state.workers.insert(id(name), worker);
    }
    for session in sessions {
        let tombstone = Tombstone {
            connector: connector(),
            moved: moved.iter().map(ToString::to_string).collect(),
            pipeline: "p".into(),
            since_ms: 0,
        };
        state.tombstones.insert((*session).into(), tombstone);
    }
}

fn connector() -> ConnectorSpec {
    ConnectorSpec { name: "m".into(), connector_type: "mqtt".into(), params: BTreeMap::new(), description: None }
}

#[test]
fn moved_session_is_removed_once_pipeline_runs() {
    let mut state = state(&[("a", "w", 1)]);
    add_tombstones(&mut state, &["w"], &["c@old", "d@old"], &["in"]);
    let client = ClientSession { connector: connector(), filters: vec!["in".into()] };
    pipeline(&mut state, "a").clients.insert("c".into(), client);
    let mut sync = OrderSync::default();
    let mut due = |state: &ClusterState| sync.due_cleanups(state, &id("w"), 0).into_keys().collect::<Vec<_>>();
    assert_eq!(due(&state), ["d@old"]);
    placement(&mut state, "a").phase = Phase::Running;
    assert_eq!(due(&state), ["c@old"]);
}

#[test]
fn session_cleanups_rotate_among_live_workers() {
    let mut state = ClusterState::default();
    add_tombstones(&mut state, &["u", "v", "w"], &["c1", "c2", "c3", "c4"], &[]);
    state.workers.get_mut(&id("u")).expect("created above").status = WorkerStatus::Unhealthy;
    let mut syncs = ["u", "v", "w"].map(|name| (id(name), OrderSync::default()));
    let mut requested = |now_ms| {
        let [_, v, w] = syncs
            .each_mut()
            .map(|(id, sync)| sync.due_cleanups(&state, id, now_ms).into_keys().collect::<BTreeSet<_>>());
        (v, w)
    };
    let (v, w) = requested(0);
    assert_eq!(v.len() + w.len(), 4);
    assert!(v.is_disjoint(&w));
    assert_eq!(requested(CLEANUP_RETRY_MS - 1), (BTreeSet::new(), BTreeSet::new()));
    assert_eq!(requested(CLEANUP_RETRY_MS), (w, v), "the other one tries");
}
