//! Fixtures: an executor with its events, install orders, and a fake ownership check.

use rarog::cluster::executor::{ExecutorSettings, LiveExecutor};
use rarog_api::coordinator_rpc::OwnershipCheck;
use rarog_api::seams::Pending;
use rarog_api::wire::{InstallOrder, OwnershipVerdict};
use rarog_control::agent::executor::{Assignment, Executor, ExecutorEvent, Refused};
use rarog_copies::{CheckpointContent, CheckpointKeeper, CheckpointOutcome};
use rarog_lang::check::registered_connector;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use rarog_model::names::pipeline_id;
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::{CheckpointId, Phase};
use rarog_testkit::{Broker, Publisher, program};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A fake ownership check that knows the newest epoch and can be made unreachable.
pub struct Authority {
    newest: AtomicU64,
    reachable: AtomicBool,
}

impl Authority {
    /// Starts at epoch 1.
    pub fn new() -> Arc<Authority> {
        Arc::new(Authority { newest: AtomicU64::new(1), reachable: AtomicBool::new(true) })
    }

    /// Sets the newest epoch.
    pub fn set_epoch(&self, epoch: EpochNumber) {
        self.newest.store(epoch, Ordering::SeqCst);
    }

    pub fn set_reachable(&self, reached: bool) {
        self.reachable.store(reached, Ordering::SeqCst);
    }
}

impl OwnershipCheck for Authority {
    fn owner(&self, _: &PipelineKey, epoch: EpochNumber) -> Pending<'static, OwnershipVerdict> {
        let verdict = match (self.reachable.load(Ordering::SeqCst), epoch >= self.newest.load(Ordering::SeqCst)) {
            (false, _) => OwnershipVerdict::Unknown,
            (true, true) => OwnershipVerdict::Owner,
            (true, false) => OwnershipVerdict::Superseded,
        };
        Box::pin(async move { verdict })
    }
}

/// Counts checkpoint requests and never completes them.
#[derive(Default)]
pub struct SlowKeeper(AtomicU64);

impl SlowKeeper {
    /// Checkpoints so far.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

impl CheckpointKeeper for SlowKeeper {
    fn keep(&self, _: &PipelineKey, _: CheckpointId, _: CheckpointContent) -> Pending<'static, CheckpointOutcome> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Box::pin(std::future::pending())
    }
}

/// An executor and a receiver for its events.
pub struct Worker {
    pub executor: LiveExecutor,
    events: Mutex<Receiver<ExecutorEvent>>,
}

impl Worker {
    pub fn start() -> Worker {
        let executor = LiveExecutor::new(ExecutorSettings::default());
        let (sender, events) = channel();
        let sender = Mutex::new(sender);
        executor.listen(Box::new(move |event| _ = sender.lock().expect("no test panics within").send(event)));
        Worker { executor, events: Mutex::new(events) }
    }

    pub fn try_install(&self, order: &InstallOrder, authority: &Arc<Authority>) -> Result<(), Refused> {
        self.install_with(order, authority, None)
    }

    pub fn install_with(
        &self,
        order: &InstallOrder,
        authority: &Arc<Authority>,
        state: Option<Arc<[u8]>>,
    ) -> Result<(), Refused> {
        self.executor.install(Assignment {
            order: Arc::new(order.clone()),
            state: state.map(Into::into),
            prepared: None,
            ownership: authority.clone(),
            checkpoints: None,
        })
    }

    /// Installs a pipeline that may store checkpoints.
    pub fn install_keeping(&self, order: &InstallOrder, authority: &Arc<Authority>, keeper: &Arc<SlowKeeper>) {
        let installed = self.executor.install(Assignment {
            order: Arc::new(order.clone()),
            state: None,
            prepared: None,
            ownership: authority.clone(),
            checkpoints: Some(keeper.clone()),
        });
        installed.expect("the order is good");
    }

    pub fn install(&self, order: &InstallOrder, authority: &Arc<Authority>) {
        self.try_install(order, authority).expect("the order is good");
    }

    /// Returns the next event that matches `wanted`, skipping others.
    pub fn wait_for(&self, wanted: impl Fn(&ExecutorEvent) -> bool) -> ExecutorEvent {
        let events = self.events.lock().expect("no test panics within");
        let deadline = Instant::now() + TIMEOUT;
        let mut passed = Vec::new();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match events.recv_timeout(left) {
                Ok(event) if wanted(&event) => return event,
                Ok(event) => passed.push(event),
                Err(error) => panic!("{error}; there were {passed:?}"),
            }
        }
    }

    pub fn wait_for_phase(&self, order: &InstallOrder, what: &str, wanted: impl Fn(&Phase) -> bool) -> Phase {
        let is_its = |event: &ExecutorEvent| match event {
            ExecutorEvent::Phase { pipeline, epoch, phase } => {
                (pipeline, epoch) == (&order.pipeline, &order.epoch) && wanted(phase)
            }
            _ => false,
        };
        let ExecutorEvent::Phase { phase, .. } = self.wait_for(is_its) else { unreachable!("{what} was waited for") };
        phase
    }

    /// Waits until all pipelines are running, in any order.
    pub fn wait_until_running(&self, orders: &[InstallOrder]) {
        let mut waiting: Vec<&PipelineKey> = orders.iter().map(|order| &order.pipeline).collect();
        while !waiting.is_empty() {
            let is_one = |event: &ExecutorEvent| match event {
                ExecutorEvent::Phase { pipeline, phase, .. } => *phase == Phase::Running && waiting.contains(&pipeline),
                _ => false,
            };
            let ExecutorEvent::Phase { pipeline, .. } = self.wait_for(is_one) else {
                unreachable!("it was waited for")
            };
            waiting.retain(|key| **key != pipeline);
        }
    }

    pub fn wait_for_stop(&self, order: &InstallOrder) {
        let stopped = ExecutorEvent::Stopped { pipeline: order.pipeline.clone(), epoch: order.epoch };
        self.wait_for(|event| *event == stopped);
    }
}

/// The key of a pipeline.
pub fn key(number: u32) -> PipelineKey {
    PipelineKey::new(Uuid::from_u128(7), &format!("p{number}"), 0)
}

/// A program that forwards hot readings between two topics over the cluster's connector.
pub fn program(topic_in: &str, topic_out: &str) -> String {
    let text = program::seed("mqtt_1", 1, topic_in, topic_out);
    text.split_once('\n').expect("the connector has a line of its own").1.to_owned()
}

/// The standard filter program, as deployed.
pub fn seed_text(number: u32) -> String {
    program(&format!("e2e/input/{number}"), "e2e/output")
}

pub fn seed(broker: &Broker, number: u32, epoch: EpochNumber) -> InstallOrder {
    order(&seed_text(number), broker.port(), key(number), epoch)
}

/// Builds an install order for a program, as a coordinator would.
pub fn order(text: &str, port: u16, pipeline: PipelineKey, epoch: EpochNumber) -> InstallOrder {
    let params: BTreeMap<String, String> =
        [("host", "127.0.0.1"), ("port", &port.to_string())].map(|(name, text)| (name.into(), text.into())).into();
    let spec = ConnectorSpec { name: "mqtt_1".into(), connector_type: "mqtt".into(), params, description: None };
    let texts = spec.params.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    let connector = registered_connector(&[], "mqtt_1", "mqtt", texts).expect("it is a connector");
    let options =
        CompileOptions { name: "program".into(), cluster_connectors: &[connector], ..CompileOptions::default() };
    let compiled = compile(text, &options);
    let plan = compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics));
    let id = pipeline_id(Uuid::from_u128(1), &pipeline);
    InstallOrder {
        incarnation: pipeline.incarnation,
        group_name: "tests".into(),
        source: text.into(),
        connectors: [("mqtt_1".to_owned(), spec)].into(),
        ..InstallOrder::new(pipeline, epoch, id, Arc::new(plan))
    }
}

/// Publishes readings on a background thread.
pub fn publish(broker: &Broker, number: u32, count: u64, rate: f64) -> JoinHandle<u64> {
    let uri = broker.uri();
    std::thread::spawn(move || {
        let mut publisher = Publisher::connect(&uri, "load");
        let readings = (0..count).map(|seq| program::reading(seq).into_bytes());
        publisher.publish_paced(&format!("e2e/input/{number}"), 1, rate, readings);
        publisher.finish()
    })
}
