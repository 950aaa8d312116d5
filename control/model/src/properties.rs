//! Property tests: random commands must preserve the state's invariants, and reconciliation must converge from random
//! states.

use crate::apply::apply;
use crate::command::{Change, CommandOutcome, Deployment, ModelCommand, NewCheckpoint, Relocation};
use crate::fixture::{client, connector, group, id, pipeline, worker};
use crate::ids::{EpochNumber, PipelineKey, Uuid, WorkerId};
use crate::migrate::{command_from_v5, command_to_v5, state_from_v5, state_to_v5};
use crate::names::session;
use crate::observations::{Liveness, Observations};
use crate::protocol::{MONITORED, PREVIOUS_PROTOCOL, PROTOCOL};
use crate::reconcile::reconcile;
use crate::settings::StateSetting;
use crate::spec::{GroupSpec, PipelineSpec};
use crate::state::{
    Capacity, CheckpointId, ClientSession, ClusterState, MigrationReason, MigrationStatus, Phase, ProgramFacts,
    WorkerStatus,
};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Random choices that are turned into a change against the current state.
type RandomStep = [u8; 4];

const WORKERS: u8 = 4;

/// A sequence of applied commands, with the bookkeeping for invariant checks.
#[derive(Default)]
struct CommandHistory {
    state: ClusterState,
    commands: Vec<ModelCommand>,
    epochs: BTreeMap<PipelineKey, EpochNumber>,
    gone: BTreeSet<PipelineKey>,
    /// The newest protocol that each pipeline was placed on.
    protocols: BTreeMap<PipelineKey, u16>,
    /// The sessions that were recorded and not yet removed.
    clients: BTreeSet<String>,
    drawn: u128,
}

impl CommandHistory {
    fn after(steps: &[RandomStep]) -> CommandHistory {
        let mut history = CommandHistory::default();
        history.run(Change::Form { cluster: id(u128::MAX) });
        for step in steps {
            let change = history.change(*step);
            history.run(change);
        }
        history
    }

    fn draw(&mut self) -> Uuid {
        self.drawn += 1;
        id(self.drawn)
    }

    /// Applies a change and checks the invariants.
    fn run(&mut self, change: Change) -> CommandOutcome {
        let command = ModelCommand { at_ms: 1_000 + 10 * self.commands.len() as u64, change };
        let before = self.state.clone();
        let outcome = apply(&mut self.state, &command);
        if matches!(outcome, CommandOutcome::Refused(_) | CommandOutcome::Unchanged) {
            assert_eq!(
                self.state,
                ClusterState { version: before.version + 1, ..before.clone() },
                "{command:?}: {outcome:?}"
            );
        }
        self.follow_clients(&before, &command.change, &outcome);
        self.check_pipelines(&before);
        self.check_migrations();
        self.check_checkpoints(&before);
        self.commands.push(command);
        outcome
    }

    /// Checks that no session leaks: each belongs to a live pipeline or is a tombstone, never both.
    fn follow_clients(&mut self, before: &ClusterState, change: &Change, outcome: &CommandOutcome) {
        match change {
            Change::Clients { clients, .. } if *outcome == CommandOutcome::Applied => {
                self.clients.extend(names_of(clients))
            }
            Change::Buried { sessions } => {
                self.clients.retain(|id| !sessions.contains(id) || !before.tombstones.contains_key(id));
            }
            _ => {}
        }
        let pipelines = self.state.groups.values().flat_map(|group| group.pipelines.values());
        let live: BTreeSet<String> = pipelines.flat_map(|pipeline| names_of(&pipeline.clients)).collect();
        let dead: BTreeSet<String> = self.state.tombstones.keys().cloned().collect();
        assert!(live.is_disjoint(&dead), "{live:?} {dead:?}");
        assert_eq!(&live | &dead, self.clients);
    }

    fn check_pipelines(&mut self, before: &ClusterState) {
        let pipelines = self.state.groups.values().flat_map(|group| &group.pipelines);
        let now: BTreeSet<PipelineKey> = pipelines.clone().map(|(key, _)| key.clone()).collect();
        for (key, pipeline) in pipelines {
            assert!(!self.gone.contains(key), "{key} is back");
            let old = self.epochs.insert(key.clone(), pipeline.epoch).unwrap_or(0);
            assert!(pipeline.epoch >= old, "the epoch of {key} went from {old} to {}", pipeline.epoch);
            let Some(placement) = &pipeline.placement else { continue };
            assert_eq!(placement.epoch, pipeline.epoch, "{key}");
            let target = self.state.workers.get(&placement.worker).expect("a placement names a worker that is known");
            let previous = before.pipeline(key).and_then(|it| it.placement.as_ref());
            let is_new = pipeline.epoch > old && previous.is_none_or(|it| it.worker != placement.worker);
            let has_state = before.state_keeper(key) == Some(&placement.worker);
            assert!(!is_new || target.accepts_pipelines() || has_state, "{key} was placed on {target:?}");
            if pipeline.epoch > old && target.has_agent() {
                let earlier = self.protocols.insert(key.clone(), target.protocol);
                assert!(earlier <= Some(target.protocol), "{key} went back to an earlier release");
            }
        }
        self.gone.extend(self.epochs.keys().filter(|key| !now.contains(*key)).cloned());
    }

    fn check_migrations(&self) {
        let mut moving = BTreeSet::new();
        for (id, migration) in self.state.active_migrations() {
            assert!(moving.insert(&migration.pipeline), "two moves of {}", migration.pipeline);
            let pipeline = self.state.pipeline(&migration.pipeline).expect("a migrating pipeline exists");
            if migration.status == MigrationStatus::Pending {
                assert_eq!(migration.epoch, pipeline.epoch + 1);
            } else {
                let placement = pipeline.placement.as_ref().expect("a migrating pipeline is placed");
                assert_eq!((placement.migration, placement.epoch), (Some(id), migration.epoch));
            }
        }
    }

    /// Checks that checkpoints never regress, and that only existing pipelines have one.
    fn check_checkpoints(&self, before: &ClusterState) {
        for (key, checkpoint) in &self.state.checkpoints {
            let pipeline = self.state.pipeline(key).expect("a pipeline that is gone has no checkpoint");
            assert!(checkpoint.id.epoch <= pipeline.epoch, "{key}: {checkpoint:?} is of a placement to come");
            let old = before.checkpoints.get(key).map(|it| it.id);
            assert!(old.is_none_or(|old| old <= checkpoint.id), "{key}: {old:?} was newer than {checkpoint:?}");
        }
        let is_in_memory = |key: &PipelineKey| self.state.settings_of(key.group, &key.name).is_in_memory();
        let may_go = |key: &PipelineKey| self.state.pipeline(key).is_none() || is_in_memory(key);
        let mut gone = before.checkpoints.keys().filter(|key| !self.state.checkpoints.contains_key(*key));
        assert!(gone.all(may_go), "a checkpoint is gone and its pipeline is not");
    }

    /// Picks an existing or a nonexistent key.
    fn key(&self, choice: u8) -> PipelineKey {
        let keys: Vec<_> = self.state.pipelines_in_order().into_iter().map(|(key, _)| key.clone()).collect();
        let gone = || self.gone.iter().next().cloned().unwrap_or(PipelineKey::new(id(7), "nothing", 0));
        keys.get(usize::from(choice) % (keys.len() + 1)).cloned().unwrap_or_else(gone)
    }

    fn epoch(&self, key: &PipelineKey, choice: u8) -> EpochNumber {
        let newest = self.state.pipeline(key).map_or(0, |pipeline| pipeline.epoch);
        if choice.is_multiple_of(8) { newest.saturating_sub(1) } else { newest }
    }

    fn moves(&mut self, count: u8, a: u8, b: u8) -> Vec<Relocation> {
        let one = |number: u8| {
            let pipeline = self.key(a.wrapping_add(number));
            let seen = self.epoch(&pipeline, b);
            let to = (b != 255).then(|| worker(1 + u32::from(b.wrapping_add(number) % (WORKERS + 1))));
            let migration = (!b.is_multiple_of(3)).then(|| (self.draw(), MigrationReason::Failover));
            Relocation { pipeline, seen, to, migration }
        };
        (0..count).map(one).collect()
    }

    fn deployment(&mut self, rescales: bool, [a, b, c]: [u8; 3]) -> Change {
        let spec = spec(a, b, c);
        let stateful = ProgramFacts { stateful: c.is_multiple_of(2), connectors: [format!("mqtt_{}", c % 2)].into() };
        let facts = spec.pipelines.iter().map(|it| (it.name.clone(), stateful.clone())).collect();
        let mut deployment = Deployment::new(self.draw(), spec, facts);
        deployment.replace = rescales || c & 4 != 0;
        if rescales {
            deployment.rescaled = deployment.spec.pipelines.iter().map(|it| it.name.clone()).collect();
        } else if a & 32 != 0 {
            for pipeline in deployment.spec.pipelines.iter_mut().take(1) {
                pipeline.settings.state = StateSetting::Memory;
            }
            deployment.seen =
                Some(self.state.group_named(&deployment.spec.name).map_or(0, |(_, group)| group.revision));
        }
        deployment.into()
    }

    fn change(&mut self, [kind, a, b, c]: RandomStep) -> Change {
        let worker_a = worker(1 + u32::from(a % WORKERS));
        match kind % 22 {
            0..=2 => Change::Register {
                worker: worker_a,
                address: "http://w".into(),
                api_key: None,
                instance: id(u128::from(b % 3)),
                protocol: match c % 8 {
                    0 => MONITORED,
                    1 | 2 => PREVIOUS_PROTOCOL,
                    _ => PROTOCOL,
                },
                zone: None,
                capacity: Capacity {
                    cpu_cores: 1 + u32::from(c % 2),
                    pipelines_running: 0,
                    max_pipelines: u32::from(c / 8),
                },
            },
            3 => {
                let status =
                    [WorkerStatus::Ready, WorkerStatus::Unhealthy, WorkerStatus::Draining, WorkerStatus::Registering];
                let status = status[usize::from(b % 4)];
                let instance = id(u128::from(c % 3));
                let moves = self.moves(c % 4, b, c);
                Change::WorkerStatus { worker: worker_a, instance, status, reason: None, moves }
            }
            4 if b < 64 => Change::Deregister { worker: worker_a },
            4 if b < 96 => Change::Leave { worker: worker_a, instance: id(u128::from(c % 3)) },
            4..=7 => self.deployment(kind % 22 == 7, [a, b, c]),
            8 => match self.state.groups.keys().nth(usize::from(a % 4)).copied() {
                Some(group) if c < 64 => Change::Delete { group },
                _ => Change::Delete { group: id(0) },
            },
            9 => Change::Retire { pipelines: vec![self.key(a), self.key(b)] },
            10 => Change::Place { moves: self.moves(1 + c % 4, a, b) },
            11 => {
                let pipeline = self.key(a);
                let to = worker(1 + u32::from(b % WORKERS));
                let seen = self.epoch(&pipeline, c);
                let migration = self.draw();
                Change::Release { pipeline, seen, to, migration, reason: MigrationReason::Drain }
            }
            12 => {
                let migration = self.state.migrations.keys().nth(usize::from(a)).copied().unwrap_or(id(0));
                Change::FailMigration { migration, reason: "no more".into() }
            }
            13 | 14 => {
                let pipeline = self.key(a);
                let placed = self.state.pipeline(&pipeline).and_then(|it| it.placement.as_ref());
                let worker = placed.filter(|_| c >= 16).map_or(worker_a, |it| it.worker.clone());
                let reason = || "no broker".to_string();
                let phase = match b % 9 {
                    0 => Phase::Failed { reason: reason() },
                    1 => Phase::Degraded { reason: reason() },
                    2 => Phase::Released,
                    3 => Phase::Stranded { reason: reason() },
                    4 => Phase::Deploying,
                    5 => Phase::Standby,
                    6 => Phase::Restarting { reason: reason() },
                    _ => Phase::Running,
                };
                Change::Report { epoch: self.epoch(&pipeline, c), pipeline, worker, phase, note: None }
            }
            15 => {
                let pipeline = self.key(a);
                let names = (0..3).filter(|bit| b >> bit & 1 == 1);
                // One of two brokers.
                let mut client = client("in");
                client.connector.params.insert("port".into(), (b >> 3 & 1).to_string());
                let clients = names.map(|end| (format!("{pipeline}-{end}"), client.clone())).collect();
                Change::Clients { epoch: self.epoch(&pipeline, c), pipeline, clients }
            }
            16 => {
                let sessions = self.state.tombstones.keys().skip(usize::from(a % 4)).take(usize::from(b % 3));
                Change::Buried { sessions: sessions.cloned().collect() }
            }
            17 => {
                let mut spec = connector(&format!("mqtt_{}", a % 2));
                spec.params.insert("port".into(), (b % 3).to_string());
                Change::PutConnector { spec, replace: c & 1 == 1 }
            }
            18 => Change::RemoveConnector { name: format!("mqtt_{}", a % 2) },
            19 | 20 => {
                let checkpoints = [a, b].map(|choice| {
                    let pipeline = self.key(choice);
                    let id = CheckpointId { epoch: self.epoch(&pipeline, c), chunk: u64::from(b) };
                    NewCheckpoint { pipeline, id, copies: vec![worker_a.clone()], bytes: u64::from(c) }
                });
                let instance = id(u128::from(c % 3));
                Change::Checkpoints { worker: worker_a, instance, checkpoints: checkpoints.into() }
            }
            _ if a < 128 => Change::Rebalanced,
            _ => Change::ForgetMigrations { before_ms: u64::from(b) * 20 },
        }
    }
}

/// The names of the sessions of these clients.
fn names_of(clients: &BTreeMap<String, ClientSession>) -> impl Iterator<Item = String> {
    clients.iter().map(|(id, client)| session(id, &client.connector))
}

fn spec(a: u8, b: u8, c: u8) -> GroupSpec {
    let names = ["a", "b", "c"].into_iter().enumerate().filter(|(bit, _)| b >> bit & 1 == 1);
    let pipelines = names.map(|(bit, name)| PipelineSpec {
        source: format!("v{}", (c >> 3) % 2).into(),
        worker_affinity: (a & 16 != 0).then(|| worker(1 + bit as u32).to_string()),
        replicas: u16::from(b >> 4 & 3),
        partition_key: (a & 8 != 0).then(|| "k".into()),
        ..pipeline(name)
    });
    group(&format!("g{}", a % 3), pipelines.collect())
}

/// Builds observations from `seen`, with two bits per worker.
fn observed(state: &ClusterState, seen: u8) -> Observations {
    let verdict = |(at, id): (usize, &WorkerId)| {
        let verdict = match seen >> (2 * (at % 4)) & 3 {
            0 => Liveness::Unknown,
            1 => Liveness::Gone("silent".into()),
            _ => Liveness::Alive,
        };
        (id.clone(), verdict)
    };
    Observations { workers: state.workers.keys().enumerate().map(verdict).collect(), ..Observations::default() }
}

/// Like `observed`, but without unknown verdicts.
fn settled(state: &ClusterState, seen: u8) -> Observations {
    let mut observed = observed(state, seen);
    for it in observed.workers.values_mut().filter(|verdict| **verdict == Liveness::Unknown) {
        *it = Liveness::Alive;
    }
    observed
}

/// Applies a reconciliation pass, and asserts that a second one finds nothing to do.
fn pass(history: &mut CommandHistory, observed: &Observations) -> usize {
    let now_ms = 1_000 + 10 * history.commands.len() as u64;
    pass_at(history, observed, now_ms)
}

fn pass_at(history: &mut CommandHistory, observed: &Observations, now_ms: u64) -> usize {
    let state = history.state.clone();
    let changes = reconcile(&state, observed, now_ms, &mut || history.draw());
    for change in &changes {
        check_targets(&history.state, observed, change);
        let outcome = apply(&mut history.state, &ModelCommand { at_ms: now_ms, change: change.clone() });
        assert_eq!(outcome, CommandOutcome::Applied, "{change:?}");
    }
    let state = history.state.clone();
    assert_eq!(reconcile(&state, observed, now_ms, &mut || history.draw()), [], "after {changes:?}");
    changes.len()
}

/// Checks that targets are alive and accept pipelines, unless a draining worker gets its own pipeline back.
fn check_targets(state: &ClusterState, observed: &Observations, change: &Change) {
    let moves = match change {
        Change::Place { moves } | Change::WorkerStatus { moves, .. } => moves.clone(),
        Change::Release { pipeline, seen, to, .. } => {
            vec![Relocation { pipeline: pipeline.clone(), seen: *seen, to: Some(to.clone()), migration: None }]
        }
        _ => vec![],
    };
    for it in moves {
        let to = it.to.expect("the leader leaves nothing without a worker");
        let has_it =
            state.pipeline(&it.pipeline).and_then(|it| it.placement.as_ref()).is_some_and(|it| it.worker == to);
        assert!(observed.is_alive(&to), "{to} is not known to live: {change:?}");
        let has_state = state.state_keeper(&it.pipeline) == Some(&to);
        assert!(state.workers[&to].accepts_pipelines() || has_it || has_state, "{to} takes no pipelines: {change:?}");
    }
}

/// Simulates live workers, which release and run pipelines as ordered.
fn simulate_workers(state: &mut ClusterState, observed: &Observations, now_ms: u64) {
    let pipelines = state.pipelines_in_order().into_iter();
    let reports: Vec<Change> = pipelines
        .filter_map(|(key, pipeline)| {
            let placement = pipeline.placement.as_ref().filter(|it| observed.is_alive(&it.worker))?;
            let phase = if state.pending(key).is_some() { Phase::Released } else { Phase::Running };
            Some(Change::Report {
                pipeline: key.clone(),
                epoch: placement.epoch,
                worker: placement.worker.clone(),
                phase,
                note: None,
            })
        })
        .collect();
    for change in reports {
        apply(state, &ModelCommand { at_ms: now_ms, change });
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn commands_preserve_invariants(steps in vec(any::<RandomStep>(), 1..120)) {
        let history = CommandHistory::after(&steps);
        let mut again = ClusterState::default();
        for command in &history.commands {
            apply(&mut again, command);
        }
        prop_assert_eq!(&again, &history.state, "the same commands give another state");
    }

    #[test]
    fn state_and_commands_round_trip(steps in vec(any::<RandomStep>(), 1..80)) {
        let history = CommandHistory::after(&steps);
        let json = serde_json::to_string(&history.state).expect("it can be written");
        prop_assert_eq!(&serde_json::from_str::<ClusterState>(&json).expect("it was just written"), &history.state);
        let json = serde_json::to_string(&history.commands).expect("they can be written");
        prop_assert_eq!(&serde_json::from_str::<Vec<ModelCommand>>(&json).expect("they were just written"), &history.commands);
    }

    #[test]
    fn state_and_commands_round_trip_through_the_previous_release(steps in vec(any::<RandomStep>(), 1..80)) {
        let CommandHistory { mut state, commands, .. } = CommandHistory::after(&steps);
        for command in commands {
            let bytes = postcard::to_vec(&command_to_v5(&command).expect("it converts")).expect("it can be written");
            let old = postcard::from_bytes(&bytes).expect("it was just written");
            prop_assert_eq!(command_from_v5(old).expect("it converts"), command);
        }
        let converted = state_from_v5(&state_to_v5(&state).expect("it converts"));
        // No pipeline has run on this release while a coordinator of the previous one takes part.
        for pipeline in state.groups.values_mut().flat_map(|group| Arc::make_mut(group).pipelines.values_mut()) {
            pipeline.protocol = PREVIOUS_PROTOCOL;
        }
        prop_assert_eq!(converted, Ok(state));
    }

    #[test]
    fn reconcile_completes_in_one_pass(steps in vec(any::<RandomStep>(), 1..100), seen in vec(any::<u8>(), 1..6)) {
        let mut history = CommandHistory::after(&steps);
        for seen in seen {
            let observed = observed(&history.state, seen);
            pass(&mut history, &observed);
        }
    }

    #[test]
    fn reconcile_converges_with_everything_placed(steps in vec(any::<RandomStep>(), 1..100), seen in any::<u8>()) {
        let mut history = CommandHistory::after(&steps);
        let mut now_ms = 1_000 + 10 * history.commands.len() as u64;
        let mut last = 0;
        // With scarce capacity, each upgrade waits for another one's old pipelines, which retire after five seconds.
        for second in 0..90 {
            let observed = settled(&history.state, seen);
            if pass_at(&mut history, &observed, now_ms) > 0 {
                last = second;
            }
            simulate_workers(&mut history.state, &observed, now_ms);
            now_ms += 1_000;
        }
        prop_assert!(last < 60, "the last change came after {last} s");
        let observed = settled(&history.state, seen);
        prop_assert!(!history.state.migrations.values().any(|it| it.status == MigrationStatus::Pending));
        for (key, pipeline) in history.state.pipelines_in_order() {
            // A replica also waits for those whose state it inherits.
            let related = history.state.predecessors(key).into_iter().map(|(_, predecessor)| predecessor.protocol);
            let needed = related.fold(pipeline.protocol, u16::max);
            let room: u64 = history.state.workers.iter()
                .filter(|(id, worker)| worker.accepts_pipelines() && observed.is_alive(id) && worker.protocol >= needed)
                .map(|(id, worker)| u64::from(worker.capacity.max_pipelines).saturating_sub(history.state.placed_on(id).len() as u64))
                .sum();
            let worker = pipeline.placement.as_ref().map(|it| &it.worker);
            let is_lost = worker.is_none_or(|id| history.state.workers[id].status == WorkerStatus::Unhealthy);
            prop_assert!(!is_lost || room == 0, "{key} is left on {worker:?} with room for {room}");
        }
    }
}
