//! A fake executor that only records calls, for tests and simulations of the control plane.
//!
//! As in the real executor, a pipeline "runs" once the ownership check has confirmed it. Invariant: [`FakeExecutor::log`]
//! lists all actions in order.

use super::executor::{
    Assignment, Executor, ExecutorEvent, InjectedRecord, InjectionOutcome, Refused, ReleasedState, StopMode,
};
use super::newest_epochs::NewestEpochs;
use parking_lot::Mutex;
use rarog_api::seams::Pending;
use rarog_api::wire::{InstallOrder, OwnershipVerdict, PipelineMetrics, WorkerMetrics};
use rarog_copies::CheckpointContent;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::{ClientSession, Phase, Tombstone};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The delay before an inconclusive ownership check is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An entry in the executor's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutorRecord {
    Installed(PipelineKey, EpochNumber),
    /// The placement passed the ownership check and runs.
    Runs(PipelineKey, EpochNumber),
    /// The placement has stopped.
    Gone(PipelineKey, EpochNumber),
}

/// Clones share the same executor.
#[derive(Clone, Default)]
pub struct FakeExecutor(Arc<Mutex<FakeExecutorState>>);

#[derive(Default)]
struct FakeExecutorState {
    hook: Option<Arc<dyn Fn(ExecutorEvent) + Send + Sync>>,
    running: BTreeMap<PipelineKey, EpochNumber>,
    newest: NewestEpochs,
    log: Vec<ExecutorRecord>,
    clients: BTreeMap<String, ClientSession>,
    delay: Duration,
    metrics_delay: Duration,
    /// The epoch and initial state of each installed placement.
    states: Vec<(EpochNumber, Option<Vec<u8>>)>,
    refuses_releases: bool,
}

impl FakeExecutor {
    /// Makes each collection of metrics block for this long.
    pub fn set_metrics_delay(&self, delay: Duration) {
        self.0.lock().metrics_delay = delay;
    }

    /// Creates an executor whose pipelines take `delay` to start.
    pub fn with_delay(delay: Duration) -> FakeExecutor {
        let executor = FakeExecutor::default();
        executor.0.lock().delay = delay;
        executor
    }

    /// Sets the broker sessions that are reported for every pipeline.
    pub fn set_clients(&self, clients: BTreeMap<String, ClientSession>) {
        self.0.lock().clients = clients;
    }

    /// Returns all actions so far.
    pub fn log(&self) -> Vec<ExecutorRecord> {
        self.0.lock().log.clone()
    }

    /// Returns the epoch and initial state of each installed placement, in order.
    pub fn states(&self) -> Vec<(EpochNumber, Option<Vec<u8>>)> {
        self.0.lock().states.clone()
    }

    /// Returns the state that every placement of a pipeline releases.
    pub fn state_of(pipeline: &PipelineKey) -> Arc<[u8]> {
        Arc::from(pipeline.to_string().into_bytes())
    }

    /// Sets whether releases fail.
    pub fn refuse_releases(&self, refuse: bool) {
        self.0.lock().refuses_releases = refuse;
    }

    /// Returns the installed epoch of each pipeline.
    pub fn running(&self) -> BTreeMap<PipelineKey, EpochNumber> {
        self.0.lock().running.clone()
    }

    pub fn emit(&self, event: ExecutorEvent) {
        let hook = self.0.lock().hook.clone();
        if let Some(hook) = hook {
            hook(event);
        }
    }

    fn has(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> bool {
        self.0.lock().running.get(pipeline) == Some(&epoch)
    }

    fn end(&self, pipeline: &PipelineKey, epoch: EpochNumber) {
        let mut inner = self.0.lock();
        if inner.running.get(pipeline) == Some(&epoch) {
            inner.running.remove(pipeline);
            inner.log.push(ExecutorRecord::Gone(pipeline.clone(), epoch));
        }
    }

    async fn begin(self, assignment: Assignment, delay: Duration) {
        let pipeline = assignment.order.pipeline.clone();
        let epoch = assignment.order.epoch;
        tokio::time::sleep(delay).await;
        while self.has(&pipeline, epoch) {
            match assignment.ownership.owner(&pipeline, epoch).await {
                OwnershipVerdict::Owner if self.has(&pipeline, epoch) => {
                    self.0.lock().log.push(ExecutorRecord::Runs(pipeline.clone(), epoch));
                    return self.emit(ExecutorEvent::Phase { pipeline, epoch, phase: Phase::Running });
                }
                OwnershipVerdict::Owner => return,
                OwnershipVerdict::Superseded => {
                    self.end(&pipeline, epoch);
                    return self.emit(ExecutorEvent::Stopped { pipeline, epoch });
                }
                OwnershipVerdict::Unknown => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }
}

impl Executor for FakeExecutor {
    fn listen(&self, hook: Box<dyn Fn(ExecutorEvent) + Send + Sync>) {
        self.0.lock().hook = Some(Arc::from(hook));
    }

    fn clients(&self, _: &InstallOrder) -> Result<BTreeMap<String, ClientSession>, Refused> {
        Ok(self.0.lock().clients.clone())
    }

    fn install(&self, assignment: Assignment) -> Result<(), Refused> {
        let pipeline = assignment.order.pipeline.clone();
        let given = assignment.order.epoch;
        let mut inner = self.0.lock();
        inner.newest.admit(&pipeline, given, |_| true)?;
        match inner.running.insert(pipeline.clone(), given) {
            Some(same) if same == given => return Ok(()),
            Some(older) => inner.log.push(ExecutorRecord::Gone(pipeline.clone(), older)),
            None => {}
        }
        inner.log.push(ExecutorRecord::Installed(pipeline, given));
        inner.states.push((given, assignment.state.as_ref().map(CheckpointContent::whole)));
        let delay = inner.delay;
        drop(inner);
        tokio::spawn(self.clone().begin(assignment, delay));
        Ok(())
    }

    fn stop(&self, pipeline: &PipelineKey, epoch: EpochNumber, _: StopMode) -> Result<(), Refused> {
        let known = self.0.lock().running.get(pipeline).copied().filter(|known| *known <= epoch);
        let Some(known) = known else { return Err(Refused::Unknown(pipeline.clone())) };
        self.end(pipeline, known);
        self.emit(ExecutorEvent::Stopped { pipeline: pipeline.clone(), epoch: known });
        Ok(())
    }

    fn release(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Result<(), Refused> {
        if !self.has(pipeline, epoch) {
            return Err(Refused::Unknown(pipeline.clone()));
        }
        let released = |state| ExecutorEvent::Released { pipeline: pipeline.clone(), epoch, state };
        if self.0.lock().refuses_releases {
            self.emit(released(Err("its broker is away".into())));
            return Ok(());
        }
        self.end(pipeline, epoch);
        self.emit(released(Ok(ReleasedState::Carried(FakeExecutor::state_of(pipeline)))));
        self.emit(ExecutorEvent::Stopped { pipeline: pipeline.clone(), epoch });
        Ok(())
    }

    fn remove_session(&self, session: &str, _: &Tombstone) {
        self.emit(ExecutorEvent::SessionRemoved { session: session.into(), result: Ok(()) });
    }

    fn metrics(&self) -> WorkerMetrics {
        let delay = self.0.lock().metrics_delay;
        std::thread::sleep(delay);
        let running = self.running();
        WorkerMetrics {
            events_processed: 0,
            pipelines_running: running.len() as u32,
            pipelines: running.keys().cloned().map(PipelineMetrics::new).collect(),
            ..WorkerMetrics::default()
        }
    }

    fn phase(&self, pipeline: &PipelineKey) -> Option<Phase> {
        self.0.lock().running.contains_key(pipeline).then_some(Phase::Running)
    }

    fn inject(
        &self,
        _: &PipelineKey,
        events: Vec<InjectedRecord>,
    ) -> Pending<'static, Result<InjectionOutcome, Refused>> {
        Box::pin(std::future::ready(Ok(InjectionOutcome { outputs: events, refused: Vec::new() })))
    }
}
