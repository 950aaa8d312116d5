//! The executor of a worker or a live run: executes orders with this process's dataflow and connectors.
//!
//! ```text
//!  install ──> PipelineSupervisor ──> LivePipeline ──────> brokers
//!  stop    ──────^   │ checks its connections │
//!                    └─> ExecutorEvent::Phase   └── permit <── OwnershipCheck
//! ```
//! In addition to the invariants of [`rarog_control::agent::executor`]: a supervisor starts only after its predecessor
//! for the same pipeline has stopped; hooks are never called under a lock; an idle pipeline has no thread and causes no
//! wakeups.

mod aborts;
mod checkpoints;
pub(crate) mod dead_letters;
mod inspect;
mod letters;
mod local;
mod members;
pub mod memory;
mod meters;
mod monitor;
mod open;
mod order;
mod ownership_permit;
mod parts;
mod phase;
mod segments;
mod session_remover;
mod state_budget;
mod states;
mod supervisor;
mod tasks;

pub use aborts::delay_aborts;
pub use dead_letters::DeadLetterFolders;
pub use local::{LocalOrder, SupervisedPipeline};
pub use states::WorkerStates;

use crate::inspection::logs::Logs;
use crate::inspection::tap::Caused;
use members::Secondaries;
use memory::MemoryLimit;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rarog_api::auth::ApiKeys;
use rarog_api::seams::{BoxStream, Pending};
use rarog_api::types::ConnectorTest;
use rarog_api::wire::{InstallOrder, WorkerMetrics};
use rarog_connectors::access::AccessPolicy;
use rarog_control::agent::executor::{
    Assignment, Executor, ExecutorEvent, InjectedRecord, InjectionOutcome, MergedState, Refused, StopMode,
};
use rarog_control::agent::newest_epochs::NewestEpochs;
use rarog_control::agent::peer_links::PeerLinks;
use rarog_copies::{CheckpointContent, PreparedPlacement};
use rarog_dataflow::observe::trace::RetentionBudget;
use rarog_dataflow::state::spill::SpillPool;
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::{ClientSession, Phase, Tombstone};
use rarog_runtime::run::threads::ThreadPool;
use rarog_runtime::support::secrets::Secrets;
use session_remover::SessionRemover;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};
use supervisor::{PipelineSupervisor, SupervisorCommand};
use tokio::sync::{Notify, Semaphore};

/// Maximum number of pipelines. Each of their connections uses a file descriptor.
const PIPELINES_LIMIT: usize = 1024;
/// How long dropping the executor waits for its pipelines to stop.
const DROP_LIMIT: Duration = Duration::from_secs(8);

/// The default budget for retained input.
const WHY_BYTES: u64 = 512 << 20;

#[derive(Clone, Default)]
pub struct ExecutorSettings {
    /// The dead-letter store. With `None`, dead letters are only counted and sampled in the log.
    pub dead_letters: Option<Arc<DeadLetterFolders>>,
    /// The directory of secret files that programs may refer to. With `None`, such references are rejected.
    pub secrets_dir: Option<PathBuf>,
    /// Where standalone pipelines record their topic filters.
    pub filter_folder: Option<PathBuf>,
    /// The process's memory limit in bytes. `None` uses the system's limit.
    pub max_memory: Option<u64>,
    /// The memory budget of keyed state. With `None`, all state stays in memory.
    pub spill: Option<Arc<SpillPool>>,
    /// Bytes for the retained input of all pipelines; `None`: a share of the memory limit.
    pub why_memory: Option<u64>,
    /// The files, hosts and ports that programs may access.
    pub policy: AccessPolicy,
    /// The worker's keys, whose problems it reports.
    pub keys: Option<ApiKeys>,
    /// Heartbeats report when its certificates expire.
    pub net: Option<Arc<dyn rarog_api::seams::Net>>,
}

impl ExecutorSettings {
    fn retention_budget(&self) -> Option<Arc<RetentionBudget>> {
        let limit = MemoryLimit::of_process(self.max_memory).bytes();
        let bytes = self.why_memory.unwrap_or(WHY_BYTES.min(limit / 10));
        (bytes > 0).then(|| Arc::new(RetentionBudget::new(usize::try_from(bytes).unwrap_or(usize::MAX))))
    }

    /// Returns the secrets available to programs. They are reread on every open.
    fn secrets(&self) -> Secrets {
        Secrets::of_worker(self.secrets_dir.clone())
    }
}

pub struct LiveExecutor(Arc<ExecutorShared>);

/// The callback for executor events.
type Hook = Box<dyn Fn(ExecutorEvent) + Send + Sync>;

/// State shared by the executor's threads.
struct ExecutorShared {
    settings: ExecutorSettings,
    workers: ThreadPool,
    hook: OnceLock<Hook>,
    /// Set if the worker belongs to a cluster.
    peers: OnceLock<PeerLinks>,
    held: Mutex<HeldPipelines>,
    /// Notified when the last pipeline has stopped.
    emptied: Condvar,
    /// Limits how many pipelines open concurrently.
    opening: Semaphore,
    logs: Logs,
    retention: Option<Arc<RetentionBudget>>,
    session_remover: SessionRemover,
    /// Held while preloading the state of an incoming pipeline.
    preparing: tokio::sync::Mutex<()>,
    /// The number of records processed by pipelines that have since stopped.
    retired: AtomicU64,
    memory: MemoryLimit,
    /// Notified when a pipeline starts to open.
    alert: Arc<Notify>,
    disk_problem: Mutex<Option<String>>,
}

/// The running pipelines and the epochs seen so far.
#[derive(Default)]
struct HeldPipelines {
    supervisors: BTreeMap<PipelineKey, Arc<PipelineSupervisor>>,
    /// The newest epoch of each pipeline, including stopped ones.
    newest: NewestEpochs,
    secondaries: Secondaries,
}

impl HeldPipelines {
    /// Returns the supervisors of placements and of secondaries.
    fn all(&self) -> Vec<Arc<PipelineSupervisor>> {
        self.supervisors.values().chain(self.secondaries.running.values()).cloned().collect()
    }

    fn is_empty(&self) -> bool {
        self.supervisors.is_empty() && self.secondaries.running.is_empty()
    }

    /// Rejects orders with a stale epoch.
    fn admit(&mut self, pipeline: &PipelineKey, given: EpochNumber) -> Result<(), Refused> {
        self.newest.admit(pipeline, given, |key| self.supervisors.contains_key(key)).map(|_| ())
    }
}

impl ExecutorShared {
    fn held(&self) -> MutexGuard<'_, HeldPipelines> {
        self.held.lock()
    }

    /// Returns the name of this worker in its cluster.
    fn worker(&self) -> Option<&WorkerId> {
        self.peers.get().map(|peers| &peers.worker)
    }

    /// Reports an event to the hook.
    fn emit(&self, event: ExecutorEvent) {
        if let Some(hook) = self.hook.get() {
            hook(event);
        }
    }

    fn supervisor(&self, pipeline: &PipelineKey) -> Option<Arc<PipelineSupervisor>> {
        self.held().supervisors.get(pipeline).cloned()
    }

    /// Unregisters a finished supervisor, unless a successor has replaced it.
    fn forget(&self, supervisor: &Arc<PipelineSupervisor>) {
        let mut held = self.held();
        if held.supervisors.get(&supervisor.pipeline).is_some_and(|other| Arc::ptr_eq(other, supervisor)) {
            held.supervisors.remove(&supervisor.pipeline);
            self.logs.forget(&supervisor.pipeline);
        }
        held.secondaries.running.retain(|_, other| !Arc::ptr_eq(other, supervisor));
        if held.is_empty() {
            self.emptied.notify_all();
        }
    }
}

impl LiveExecutor {
    /// An executor without pipelines.
    pub fn new(settings: ExecutorSettings) -> LiveExecutor {
        let memory = MemoryLimit::of_process(settings.max_memory);
        memory.limit_buffers();
        let executor = LiveExecutor::unmonitored(settings, memory);
        executor.start_monitor();
        executor
    }

    fn unmonitored(settings: ExecutorSettings, memory: MemoryLimit) -> LiveExecutor {
        LiveExecutor(Arc::new(ExecutorShared {
            retention: settings.retention_budget(),
            settings,
            workers: ThreadPool::new(),
            hook: OnceLock::new(),
            peers: OnceLock::new(),
            held: Mutex::default(),
            emptied: Condvar::new(),
            opening: Semaphore::new(thread::available_parallelism().map_or(1, usize::from)),
            logs: Logs::default(),
            session_remover: SessionRemover::default(),
            preparing: tokio::sync::Mutex::default(),
            retired: AtomicU64::new(0),
            memory,
            alert: Arc::default(),
            disk_problem: Mutex::default(),
        }))
    }

    pub(crate) fn start_monitor(&self) {
        tasks::spawn_task(monitor::watch(Arc::downgrade(&self.0), self.0.alert.clone()));
    }

    /// Returns how much memory may be used before pipelines are affected.
    pub fn spare_bytes(&self) -> u64 {
        states::spare_bytes(&self.0)
    }

    /// Sets what the worker reports about its disk.
    pub fn set_disk_problem(&self, problem: Option<String>) {
        let before = std::mem::replace(&mut *self.0.disk_problem.lock(), problem.clone());
        match (before, problem) {
            (None, Some(error)) => tracing::warn!(error, "cannot write to the disk"),
            (Some(_), None) => tracing::info!("the disk is writable again"),
            _ => {}
        }
    }

    /// Stops all pipelines immediately and waits for them until `deadline`. Any that are still busy are logged and left
    /// to exit with the process.
    pub fn shutdown(&self, deadline: Instant) {
        let supervisors = self.0.held().all();
        for supervisor in &supervisors {
            supervisor.order(SupervisorCommand::Stop(StopMode::Now));
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let is_running = |held: &mut HeldPipelines| !held.is_empty();
        let mut held = self.0.held();
        self.0.emptied.wait_while_for(&mut held, is_running, left);
        let secondaries = std::mem::take(&mut held.secondaries.running);
        for pipeline in std::mem::take(&mut held.supervisors).into_keys().chain(secondaries.into_keys()) {
            tracing::warn!(%pipeline, "pipeline {} is still busy: it stops when the process exits", pipeline.name);
        }
    }

    fn order(&self, pipeline: &PipelineKey, epoch: EpochNumber, command: SupervisorCommand) -> Result<(), Refused> {
        let mut held = self.0.held();
        held.admit(pipeline, epoch)?;
        let supervisor = held.supervisors.get(pipeline).ok_or_else(|| Refused::Unknown(pipeline.clone()))?;
        supervisor.order(command);
        Ok(())
    }
}

impl Executor for LiveExecutor {
    fn listen(&self, hook: Box<dyn Fn(ExecutorEvent) + Send + Sync>) {
        // Only the first hook is kept.
        _ = self.0.hook.set(hook);
    }

    fn join_cluster(&self, peers: PeerLinks) {
        self.0.peers.get_or_init(|| peers);
    }

    fn accept_link(&self, stream: BoxStream) {
        if let Some(peers) = self.0.peers.get() {
            peers.runtime.spawn(members::accept(self.0.clone(), peers.clone(), stream));
        }
    }

    fn secondaries(&self) -> usize {
        self.0.held().secondaries.running.len()
    }

    fn clients(&self, order: &InstallOrder) -> Result<BTreeMap<String, ClientSession>, Refused> {
        order::clients(order, &self.0.settings)
    }

    fn prepare(
        &self,
        order: Arc<InstallOrder>,
        state: CheckpointContent,
    ) -> Pending<'static, Result<Option<PreparedPlacement>, Refused>> {
        let shared = self.0.clone();
        Box::pin(async move {
            // Prepare one state at a time, so that running pipelines have priority.
            let _guard = shared.preparing.lock().await;
            let of_task = shared.clone();
            let prepared = tokio::task::spawn_blocking(move || open::prepare(&of_task, order, state)).await;
            let broken = |_| Err("internal error while reading it".into());
            prepared.unwrap_or_else(broken).map_err(Refused::Cannot)
        })
    }

    fn merge(
        &self,
        order: Arc<InstallOrder>,
        states: BTreeMap<u16, CheckpointContent>,
    ) -> Pending<'static, Result<Option<MergedState>, Refused>> {
        Box::pin(async move {
            let merged = tokio::task::spawn_blocking(move || open::merge(&order, states)).await;
            let broken = |_| Err("internal error while merging it".into());
            merged.unwrap_or_else(broken).map_err(Refused::Cannot)
        })
    }

    fn install(&self, assignment: Assignment) -> Result<(), Refused> {
        let pipeline = assignment.order.pipeline.clone();
        let epoch = assignment.order.epoch;
        let mut held = self.0.held();
        held.admit(&pipeline, epoch)?;
        let before = held.supervisors.get(&pipeline).cloned();
        if before.as_ref().is_some_and(|before| before.epoch == epoch) {
            return Ok(());
        }
        if before.is_none() && held.supervisors.len() >= PIPELINES_LIMIT {
            return Err(Refused::Cannot(format!("this worker runs {PIPELINES_LIMIT} pipelines, which is its limit")));
        }
        if let Some(before) = &before {
            before.order(SupervisorCommand::Stop(StopMode::Now));
        }
        let supervisor = supervisor::start(self.0.clone(), assignment, before);
        held.supervisors.insert(pipeline, supervisor.map_err(Refused::Cannot)?);
        Ok(())
    }

    fn stop(&self, pipeline: &PipelineKey, epoch: EpochNumber, ending: StopMode) -> Result<(), Refused> {
        self.order(pipeline, epoch, SupervisorCommand::Stop(ending))
    }

    fn release(&self, pipeline: &PipelineKey, epoch: EpochNumber) -> Result<(), Refused> {
        self.order(pipeline, epoch, SupervisorCommand::Release)
    }

    fn remove_session(&self, session: &str, tombstone: &Tombstone) {
        session_remover::remove(&self.0, session, tombstone);
    }

    fn test_connector(&self, spec: ConnectorSpec) -> Pending<'static, Result<ConnectorTest, Refused>> {
        let shared = self.0.clone();
        let test = move || {
            crate::connector_test::test(&order::connector(&spec)?, &shared.settings.secrets(), &shared.settings.policy)
        };
        Box::pin(async move {
            let broken = |_| Err("internal error while testing it".into());
            tokio::task::spawn_blocking(test).await.unwrap_or_else(broken).map_err(Refused::Cannot)
        })
    }

    fn certificate_seconds_left(&self) -> Option<i64> {
        self.0.settings.net.as_ref()?.certificate_seconds_left()
    }

    fn metrics(&self) -> WorkerMetrics {
        meters::read(&self.0)
    }

    fn disk_problem(&self) -> Option<String> {
        self.0.disk_problem.lock().clone()
    }

    fn phase(&self, pipeline: &PipelineKey) -> Option<Phase> {
        self.0.supervisor(pipeline).map(|supervisor| supervisor.phase())
    }

    fn inject(
        &self,
        pipeline: &PipelineKey,
        events: Vec<InjectedRecord>,
    ) -> Pending<'static, Result<InjectionOutcome, Refused>> {
        let supervisor = self.0.supervisor(pipeline).ok_or_else(|| Refused::Unknown(pipeline.clone()));
        // Hold no reference to the pipeline while waiting, since it may stop in the meantime.
        let answer = supervisor.and_then(|supervisor| supervisor.inject(events));
        Box::pin(async move {
            let Caused { outputs, refused, .. } = answer?.wait().await?;
            Ok(InjectionOutcome { outputs, refused })
        })
    }
}

impl Drop for LiveExecutor {
    fn drop(&mut self) {
        self.shutdown(Instant::now() + DROP_LIMIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[test]
    fn shutdown_abandons_busy_pipelines() {
        let executor = LiveExecutor::new(ExecutorSettings::default());
        let pipeline = PipelineKey::new(Uuid::nil(), "busy", 0);
        // This supervisor is never started, so it never finishes.
        let busy = Arc::new(PipelineSupervisor::new(pipeline.clone(), 1, None));
        executor.0.held().supervisors.insert(pipeline, busy);
        executor.shutdown(Instant::now());
        assert!(executor.0.held().supervisors.is_empty(), "it is not waited for again");
    }
}
