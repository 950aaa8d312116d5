//! Small test clusters, with short names and helpers that assert each command's outcome.

use crate::apply::apply;
use crate::command::{Change, CommandOutcome, CommandRefusal, Deployment, ModelCommand, Relocation};
use crate::ids::{PipelineKey, Uuid, WorkerId};
use crate::protocol::PROTOCOL;
use crate::spec::{ConnectorSpec, GroupSpec, PipelineSpec};
use crate::state::{Capacity, ClientSession, ClusterState, MigrationReason, Phase, Placement, WorkerStatus};
use std::collections::BTreeMap;

/// A cluster and its clock.
#[derive(Clone, Debug)]
pub struct Fixture {
    pub state: ClusterState,
    pub now_ms: u64,
    drawn: u128,
}

pub fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

pub fn worker(number: u32) -> WorkerId {
    WorkerId::new(&format!("worker-{number}"))
}

pub fn key(group: u128, name: &str, replica: u16) -> PipelineKey {
    PipelineKey::new(id(group), name, replica)
}

pub fn pipeline(name: &str) -> PipelineSpec {
    PipelineSpec::new(name, "v1")
}

pub fn group(name: &str, pipelines: Vec<PipelineSpec>) -> GroupSpec {
    GroupSpec { name: name.into(), pipelines, routes: vec![] }
}

pub fn connector(name: &str) -> ConnectorSpec {
    let params = [("host".to_string(), "broker".to_string())].into();
    ConnectorSpec { name: name.into(), connector_type: "mqtt".into(), params, description: None }
}

pub fn client(filter: &str) -> ClientSession {
    ClientSession { connector: connector("mqtt_1"), filters: vec![filter.into()] }
}

impl Fixture {
    /// Creates a formed cluster with the workers `worker-1` and so on. The instance of `worker-n` is `n`.
    pub fn with_workers(count: u32) -> Fixture {
        let mut fixture = Fixture { state: ClusterState::default(), now_ms: 1_000, drawn: 1 << 100 };
        fixture.done(Change::Protocol { protocol: PROTOCOL });
        fixture.done(Change::Form { cluster: id(u128::MAX) });
        for number in 1..=count {
            fixture.register(number, u128::from(number));
        }
        fixture
    }

    pub fn apply(&mut self, change: Change) -> CommandOutcome {
        apply(&mut self.state, &ModelCommand { at_ms: self.now_ms, change })
    }

    /// Applies a change and asserts that it is accepted.
    #[track_caller]
    pub fn done(&mut self, change: Change) -> CommandOutcome {
        let outcome = self.apply(change);
        assert!(!matches!(outcome, CommandOutcome::Refused(_)), "{outcome:?}");
        outcome
    }

    /// Applies a change and asserts that it is rejected without effect.
    #[track_caller]
    pub fn refused(&mut self, change: Change) -> CommandRefusal {
        let mut before = self.state.clone();
        match self.apply(change) {
            CommandOutcome::Refused(refusal) => {
                before.version += 1;
                assert_eq!(self.state, before);
                refusal
            }
            outcome => panic!("not refused: {outcome:?}"),
        }
    }

    pub fn draw(&mut self) -> Uuid {
        self.drawn += 1;
        id(self.drawn)
    }

    pub fn register(&mut self, number: u32, instance: u128) {
        self.register_with(number, instance, PROTOCOL);
    }

    pub fn register_with(&mut self, number: u32, instance: u128, protocol: u16) {
        self.done(Change::Register {
            worker: worker(number),
            address: format!("http://worker-{number}:9000"),
            api_key: None,
            instance: id(instance),
            protocol,
            capacity: Capacity { cpu_cores: 4, pipelines_running: 0, max_pipelines: 100 },
            zone: None,
        });
    }

    pub fn set_status(&mut self, number: u32, status: WorkerStatus) {
        let instance = self.state.workers[&worker(number)].instance;
        let change = Change::WorkerStatus { worker: worker(number), instance, status, reason: None, moves: vec![] };
        self.done(change);
    }

    /// Deploys a stateless group under this id.
    #[track_caller]
    pub fn deploy(&mut self, group: u128, spec: GroupSpec) {
        self.done(Deployment::new(id(group), spec, BTreeMap::new()).into());
    }

    /// Deploys `count` groups of one pipeline, `sensor_filter_1` and so on; the group of `sensor_filter_n` is `n`.
    pub fn deploy_filters(&mut self, count: u128) {
        for number in 1..=count {
            let name = format!("sensor_filter_{number}");
            self.deploy(number, group(&name, vec![pipeline(&name)]));
        }
    }

    pub fn filter(&self, number: u128) -> PipelineKey {
        key(number, &format!("sensor_filter_{number}"), 0)
    }

    #[track_caller]
    pub fn placement(&self, key: &PipelineKey) -> &Placement {
        let pipeline = self.state.pipeline(key).expect("it is deployed");
        pipeline.placement.as_ref().expect("it is placed")
    }

    /// Returns the worker name of each pipeline.
    pub fn workers_of(&self, keys: &[PipelineKey]) -> Vec<String> {
        keys.iter().map(|key| self.placement(key).worker.to_string()).collect()
    }

    /// Reports a phase from the pipeline's worker.
    #[track_caller]
    pub fn report(&mut self, key: &PipelineKey, phase: Phase) {
        let placement = self.placement(key);
        let epoch = placement.epoch;
        let worker = placement.worker.clone();
        self.done(Change::Report { pipeline: key.clone(), epoch, worker, phase, note: None });
    }

    /// Reports all placements as running.
    pub fn run_all(&mut self) {
        let mut pipelines = self.state.pipelines_in_order();
        pipelines.retain(|(_, pipeline)| pipeline.placement.is_some());
        let keys: Vec<_> = pipelines.into_iter().map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.report(&key, Phase::Running);
        }
    }

    pub fn move_to(&mut self, key: &PipelineKey, number: u32, reason: Option<MigrationReason>) -> Relocation {
        let migration = reason.map(|reason| (self.draw(), reason));
        let seen = self.state.pipeline(key).expect("it is deployed").epoch;
        Relocation { pipeline: key.clone(), seen, to: Some(worker(number)), migration }
    }
}
