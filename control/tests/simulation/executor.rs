//! An executor whose pipelines are models: see [`Placement`](crate::simulation::placement::Placement).

use crate::simulation::broker::Broker;
use crate::simulation::members;
use crate::simulation::net::Seeded;
use crate::simulation::placement::{Placement, PlacementOrder};
use crate::simulation::world::World;
use parking_lot::Mutex;
use rarog_api::seams::{BoxStream, Pending};
use rarog_api::wire::{InstallOrder, WorkerMetrics};
use rarog_control::agent::executor::{
    Assignment, Executor, ExecutorEvent, InjectedRecord, InjectionOutcome, Refused, StopMode,
};
use rarog_control::agent::newest_epochs::NewestEpochs;
use rarog_control::agent::peer_links::PeerLinks;
use rarog_copies::CopyStore;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::{ClientSession, Phase, Tombstone};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use tokio::sync::{mpsc, watch};

pub struct ModelExecutor(Arc<ExecutorShared>);

/// State shared between an executor and its placements.
pub struct ExecutorShared {
    pub worker: String,
    pub world: Arc<World>,
    pub broker: Arc<Broker>,
    pub rng: Seeded,
    /// This worker's checkpoint store.
    pub copies: CopyStore,
    hook: OnceLock<Box<dyn Fn(ExecutorEvent) + Send + Sync>>,
    peers: OnceLock<PeerLinks>,
    held: Mutex<HeldPlacements>,
}

#[derive(Default)]
struct HeldPlacements {
    placements: BTreeMap<PipelineKey, HeldPlacement>,
    newest: NewestEpochs,
    /// The final states of pipelines that stopped here. Read only by a planted defect.
    left: BTreeMap<PipelineKey, Vec<u8>>,
}

struct HeldPlacement {
    epoch: EpochNumber,
    phase: Phase,
    orders: mpsc::UnboundedSender<PlacementOrder>,
    gone: watch::Receiver<bool>,
}

impl ExecutorShared {
    pub fn note(&self, what: impl Display, pipeline: &PipelineKey, epoch: EpochNumber) {
        self.world.note(format_args!("{} {what} {} epoch {epoch}", self.worker, pipeline.name));
    }

    pub fn peers(&self) -> &PeerLinks {
        self.peers.get().expect("the agent has started")
    }

    pub fn emit(&self, event: ExecutorEvent) {
        if let Some(hook) = self.hook.get() {
            hook(event);
        }
    }

    pub fn set_phase(&self, pipeline: &PipelineKey, epoch: EpochNumber, phase: Phase) {
        let mut held = self.held.lock();
        let is_news = |known: &Phase| *known != phase && !matches!(known, Phase::Restarting { .. });
        if let Some(placement) = held.placements.get_mut(pipeline).filter(|it| it.epoch == epoch && is_news(&it.phase))
        {
            placement.phase = phase.clone();
            drop(held);
            self.emit(ExecutorEvent::Phase { pipeline: pipeline.clone(), epoch, phase });
        }
    }

    /// Removes a stopped placement, unless a successor has replaced it.
    pub fn forget(&self, pipeline: &PipelineKey, epoch: EpochNumber, left: Vec<u8>) {
        let mut held = self.held.lock();
        held.left.insert(pipeline.clone(), left);
        if held.placements.get(pipeline).is_some_and(|placement| placement.epoch == epoch) {
            held.placements.remove(pipeline);
        }
    }

    /// Returns the final state of an earlier placement on this worker.
    pub fn left(&self, pipeline: &PipelineKey) -> Option<Vec<u8>> {
        self.held.lock().left.get(pipeline).cloned()
    }
}

impl ModelExecutor {
    pub fn new(worker: &str, broker: Arc<Broker>, copies: CopyStore, seed: u64) -> ModelExecutor {
        let worker = worker.into();
        let world = broker.world.clone();
        let rng = Seeded::new(seed);
        let (hook, peers, held) = Default::default();
        ModelExecutor(Arc::new(ExecutorShared { worker, world, broker, rng, copies, hook, peers, held }))
    }

    fn order(&self, pipeline: &PipelineKey, epoch: EpochNumber, order: PlacementOrder) -> Result<(), Refused> {
        let HeldPlacements { placements, newest, .. } = &mut *self.0.held.lock();
        newest.admit(pipeline, epoch, |key| placements.contains_key(key))?;
        let placement = placements.get(pipeline).ok_or_else(|| Refused::Unknown(pipeline.clone()))?;
        placement.orders.send(order).map_err(|_| Refused::Unknown(pipeline.clone()))
    }
}

impl Executor for ModelExecutor {
    fn listen(&self, hook: Box<dyn Fn(ExecutorEvent) + Send + Sync>) {
        assert!(self.0.hook.set(hook).is_ok(), "it is called once");
    }

    fn join_cluster(&self, peers: PeerLinks) {
        self.0.peers.get_or_init(|| peers);
    }

    fn accept_link(&self, stream: BoxStream) {
        tokio::spawn(members::serve(self.0.clone(), stream));
    }

    fn clients(&self, order: &InstallOrder) -> Result<BTreeMap<String, ClientSession>, Refused> {
        let connector = order.connectors.values().next();
        let connector = connector.ok_or_else(|| Refused::Cannot("it names no connector".into()))?.clone();
        Ok(BTreeMap::from([(format!("client-{}", order.pipeline.name), ClientSession { connector, filters: vec![] })]))
    }

    fn install(&self, assignment: Assignment) -> Result<(), Refused> {
        let pipeline = assignment.order.pipeline.clone();
        let epoch = assignment.order.epoch;
        let HeldPlacements { placements, newest, .. } = &mut *self.0.held.lock();
        newest.admit(&pipeline, epoch, |key| placements.contains_key(key))?;
        let before = placements.get(&pipeline);
        if before.is_some_and(|before| before.epoch == epoch) {
            return Ok(());
        }
        let before = before.map(|before| {
            // It may already have stopped.
            _ = before.orders.send(PlacementOrder::Stop(StopMode::Now));
            before.gone.clone()
        });
        self.0.note("installs", &pipeline, epoch);
        let (orders, of_placement) = mpsc::unbounded_channel();
        let (gone_sender, gone) = watch::channel(false);
        let executor = self.0.clone();
        tokio::spawn(async move {
            if let Some(mut before) = before {
                // A dropped sender also means that the placement has stopped.
                _ = before.wait_for(|gone| *gone).await;
            }
            Placement::new(executor, assignment, of_placement).run_to_completion().await;
            gone_sender.send_replace(true);
        });
        placements.insert(pipeline, HeldPlacement { epoch, phase: Phase::Deploying, orders, gone });
        Ok(())
    }

    fn stop(&self, pipeline: &PipelineKey, epoch: EpochNumber, ending: StopMode) -> Result<(), Refused> {
        self.order(pipeline, epoch, PlacementOrder::Stop(ending))
    }

    fn release(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Result<(), Refused> {
        self.order(pipeline, epoch, PlacementOrder::Release)
    }

    fn remove_session(&self, session: &str, _: &Tombstone) {
        self.0.world.note(format_args!("{} buries {session}", self.0.worker));
        self.0.world.bury(session);
        self.0.emit(ExecutorEvent::SessionRemoved { session: session.into(), result: Ok(()) });
    }

    fn metrics(&self) -> WorkerMetrics {
        let pipelines_running = self.0.held.lock().placements.len() as u32;
        WorkerMetrics { pipelines_running, ..WorkerMetrics::default() }
    }

    fn phase(&self, pipeline: &PipelineKey) -> Option<Phase> {
        self.0.held.lock().placements.get(pipeline).map(|placement| placement.phase.clone())
    }

    fn inject(
        &self,
        pipeline: &PipelineKey,
        _: Vec<InjectedRecord>,
    ) -> Pending<'static, Result<InjectionOutcome, Refused>> {
        let refused = Refused::Unknown(pipeline.clone());
        Box::pin(async move { Err(refused) })
    }
}
