//! Exports the state of running pipelines, and restores backups into pipelines that run or wait for their state.

use super::checkpoints::{shared_content, stored_content};
use super::memory::{MemoryUse, RESUME_THRESHOLD};
use super::parts::ClusterParts;
use super::segments::SpooledSegments;
use super::supervisor::{POLL_INTERVAL, PipelineSupervisor, until_stored};
use super::{ExecutorShared, LiveExecutor, open};
use parking_lot::Mutex;
use rarog_api::seams::Pending;
use rarog_api::wire::InstallOrder;
use rarog_control::agent::Agent;
use rarog_control::agent::executor::Refused;
use rarog_control::worker::{PipelineStates, RestoreOptions, RestoreOutcome, RestoredOperators, UploadedSegments};
use rarog_copies::CheckpointContent;
use rarog_dataflow::manifest::StatefulProgram;
use rarog_dataflow::state::spill::SegmentSpool;
use rarog_model::ids::PipelineKey;
use rarog_model::state::Phase;
use rarog_runtime::checkpoint::migrate::replicas::Backup;
use rarog_runtime::checkpoint::{SharedContent, StateFit, copy_with_parts, self_contained};
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::restore::{PendingBackup, RestoreTarget, prepare_restore};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// How long a backup waits for the delivery of its exactly-once outputs.
const DELIVERY_WAIT: Duration = Duration::from_secs(3);
/// How long a backup waits for a pipeline to begin.
const START_WAIT: Duration = Duration::from_secs(1);

/// How many times a state is in memory while it is serialized and sent.
const COPIES_IN_MEMORY: u64 = 3;

const NOT_STARTED: &str = "it has not started yet";

/// The states of all pipelines on a worker.
pub struct WorkerStates {
    executor: Arc<ExecutorShared>,
    /// Tracks the pipelines that are waiting for their state and are not yet installed in the executor.
    agent: Weak<Agent>,
}

/// The pipeline that a backup is restored into.
#[derive(Clone)]
enum Recipient {
    Running(Arc<PipelineSupervisor>),
    Waiting(Arc<Agent>),
}

impl WorkerStates {
    pub fn new(executor: &LiveExecutor, agent: Option<&Arc<Agent>>) -> WorkerStates {
        WorkerStates { executor: executor.0.clone(), agent: agent.map(Arc::downgrade).unwrap_or_default() }
    }

    fn find(&self, pipeline: &PipelineKey) -> Result<(Recipient, Arc<InstallOrder>), Refused> {
        let cannot = |reason: &str| Refused::Cannot(reason.into());
        let failed = |reason: &str| cannot(&format!("it has failed, and must be deployed again first: {reason}"));
        if let Some(supervisor) = self.executor.supervisor(pipeline) {
            if let Phase::Failed { reason } = supervisor.phase() {
                return Err(failed(&reason));
            }
            let order = supervisor.open().and_then(|open| open.order.clone()).ok_or_else(|| cannot(NOT_STARTED))?;
            return Ok((Recipient::Running(supervisor), order));
        }
        let unknown = || Refused::Unknown(pipeline.clone());
        let agent = self.agent.upgrade().ok_or_else(unknown)?;
        let placed =
            agent.placed().into_iter().find(|placed| placed.order.pipeline == *pipeline).ok_or_else(unknown)?;
        match placed.phase {
            Phase::Degraded { .. } => Ok((Recipient::Waiting(agent), placed.order)),
            Phase::Failed { reason } => Err(failed(&reason)),
            _ => Err(cannot("it is starting or moving; try again")),
        }
    }
}

impl PipelineStates for WorkerStates {
    fn export(
        &self,
        pipeline: &PipelineKey,
        has_segments: bool,
    ) -> Pending<'static, Result<CheckpointContent, Refused>> {
        let found = self.find(pipeline);
        let executor = self.executor.clone();
        Box::pin(async move {
            let (recipient, order) = found?;
            export(executor, recipient, &order, has_segments).await.map(stored_content).map_err(Refused::Cannot)
        })
    }

    fn segment_upload(&self) -> Option<Arc<dyn UploadedSegments>> {
        let directory = self.executor.settings.spill.as_ref()?.directory().clone();
        Some(Arc::new(SpooledSegments(Mutex::new(SegmentSpool::new(directory)))))
    }

    fn restore(
        &self,
        pipeline: &PipelineKey,
        backup: CheckpointContent,
        options: RestoreOptions,
    ) -> Pending<'static, Result<RestoreOutcome, Refused>> {
        let found = self.find(pipeline);
        let executor = self.executor.clone();
        Box::pin(async move {
            let (recipient, order) = found?;
            restore(executor, recipient, order, backup, options).await.map_err(Refused::Cannot)
        })
    }
}

/// Returns how much more memory can be used without affecting pipelines.
pub(super) fn spare_bytes(executor: &ExecutorShared) -> u64 {
    let spare = |used: MemoryUse| ((used.limit as f64 * RESUME_THRESHOLD) as u64).saturating_sub(used.bytes);
    executor.memory.used().map_or(u64::MAX, spare)
}

/// Checks that there is enough memory to read this much spilled state into it.
fn check_fits(executor: &ExecutorShared, spilled_bytes: u64) -> Result<(), String> {
    let needed = spilled_bytes * COPIES_IN_MEMORY;
    let free = spare_bytes(executor);
    if needed <= free {
        return Ok(());
    }
    Err(format!(
        "reading its spilled state into memory needs {} MiB, and its worker has {} MiB to spare; raise \
          --max-memory",
        needed >> 20,
        free >> 20
    ))
}

async fn export(
    executor: Arc<ExecutorShared>,
    pipeline: Recipient,
    order: &InstallOrder,
    has_segments: bool,
) -> Result<SharedContent, String> {
    let Recipient::Running(supervisor) = pipeline else { return Err("it is waiting for its state".into()) };
    if order.replicas > 1 {
        return Err("replicas have no state".into());
    }
    let mut copy = without_delivered(snapshot(&executor, &supervisor).await?, &supervisor).await?;
    blocking(move || {
        if !has_segments {
            check_fits(&executor, copy.spilled.as_ref().map_or(0, |spilled| spilled.bytes))?;
            copy = self_contained(copy).map_err(|error| error.to_string())?.into();
        }
        Ok(copy)
    })
    .await
}

/// Takes a snapshot. No reference to the pipeline is held while waiting, because it may end meanwhile.
async fn snapshot(executor: &ExecutorShared, supervisor: &PipelineSupervisor) -> Result<SharedContent, String> {
    let after_end = || supervisor.pipeline()?.copy_after_end();
    let Some(mut snapshot) = supervisor.pipeline().ok_or(NOT_STARTED)?.snapshot() else {
        return after_end().ok_or_else(|| "all its inputs have ended".into());
    };
    let copy = match timeout(START_WAIT, &mut snapshot).await {
        Ok(copy) => copy,
        Err(_) => {
            let parts = ClusterParts::new(executor.peers.get(), &supervisor.pipeline);
            // A pipeline that has not begun to process chunks takes no snapshot.
            if let Some(state) = supervisor.open().and_then(|open| open.unchanged_state())
                && let Ok(copy) =
                    blocking(move || copy_with_parts(&state, &parts).map_err(|error| error.to_string())).await
            {
                return Ok(copy);
            }
            snapshot.await
        }
    };
    copy.ok().or_else(after_end).ok_or_else(|| "it stopped before its state was available".into())
}

/// Waits briefly until the outputs in a snapshot are delivered, and removes those that are.
async fn without_delivered(snapshot: SharedContent, supervisor: &PipelineSupervisor) -> Result<SharedContent, String> {
    let Some(pipeline) = supervisor.pipeline().filter(|pipeline| !pipeline.left_outputs().is_empty()) else {
        return Ok(snapshot);
    };
    // Another run of the pipeline has other outputs.
    let run = Arc::downgrade(&pipeline);
    drop(pipeline);
    let copy = snapshot.clone();
    let Some(mut backup) = blocking(move || PendingBackup::of(&copy).map_err(|error| error.to_string())).await? else {
        return Ok(snapshot);
    };
    drop(snapshot);
    let deadline = Instant::now() + DELIVERY_WAIT;
    let mut is_done = || {
        run.upgrade().is_none_or(|pipeline| {
            pipeline.store_state();
            backup.remove_delivered(&pipeline)
        })
    };
    while !is_done() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    blocking(move || Ok(backup.into_content())).await
}

async fn restore(
    executor: Arc<ExecutorShared>,
    recipient: Recipient,
    order: Arc<InstallOrder>,
    backup: CheckpointContent,
    options: RestoreOptions,
) -> Result<RestoreOutcome, String> {
    let of_task = (executor.clone(), order.clone());
    let running = match &recipient {
        Recipient::Running(supervisor) => Some(supervisor.pipeline().ok_or(NOT_STARTED)?),
        Recipient::Waiting(_) => None,
    };
    let prepared =
        blocking(move || prepare(&of_task.0, &of_task.1, running.as_deref(), shared_content(backup), options)).await;
    let (state, outcome) =
        prepared.map_err(|reason| format!("this checkpoint cannot be used, and nothing has changed: {reason}"))?;
    if options.dry_run {
        return Ok(outcome);
    }
    match recipient {
        Recipient::Running(supervisor) => {
            supervisor.restore(state).await.map_err(|_| "it has stopped in the meantime")??
        }
        Recipient::Waiting(agent) => {
            let has_segments = state.spilled.is_some();
            agent.start_from_backup(&order, stored_content(state)).await?;
            until_started(&executor, &order.pipeline, has_segments).await?;
        }
    }
    Ok(RestoreOutcome { restored: true, ..outcome })
}

/// Verifies a backup, and builds the state that the pipeline of an order gets from it.
fn prepare(
    executor: &ExecutorShared,
    order: &InstallOrder,
    running: Option<&LivePipeline>,
    file: SharedContent,
    RestoreOptions { force, .. }: RestoreOptions,
) -> Result<(SharedContent, RestoreOutcome), String> {
    let mut wiring = open::wiring(executor, order, &executor.settings.secrets(), None)?;
    for end in wiring.sinks.iter_mut().filter(|_| !order.is_in_memory) {
        end.setup.set_checkpointed();
    }
    let backup = Backup::read(&file.rest, file.spilled.as_ref(), &wiring.plan, order.partition_key.as_deref());
    drop(file);
    let Backup { checkpoint, mut warnings } = backup.map_err(|error| error.to_string())?;
    if order.is_in_memory {
        check_fits(executor, checkpoint.spilled_bytes())?;
    }
    let fit = StatefulProgram::of(&wiring.plan).fit(&checkpoint.manifest.operators);
    let lost = RestoreTarget::Lost { chunk: order.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.id.chunk) };
    let prepared = prepare_restore(checkpoint, &wiring, running.map_or(lost, RestoreTarget::Running));
    let prepared = prepared.map_err(|error| error.to_string())?;
    warnings.extend(prepared.warnings);
    if !force {
        check_fit(&fit)?;
    }
    let StateFit { kept, new, dropped, .. } = fit;
    Ok((
        prepared.state,
        RestoreOutcome { restored: false, operators: RestoredOperators { kept, new, dropped }, warnings },
    ))
}

/// Waits until a pipeline that was just installed is open and has stored its state.
async fn until_started(executor: &ExecutorShared, pipeline: &PipelineKey, has_segments: bool) -> Result<(), String> {
    let open = loop {
        let supervisor = executor.supervisor(pipeline).ok_or("it has stopped in the meantime")?;
        match (supervisor.phase(), supervisor.open().as_ref().map(Arc::downgrade)) {
            (Phase::Failed { reason }, _) => return Err(reason),
            (_, Some(open)) => break open,
            (_, None) => {}
        }
        sleep(POLL_INTERVAL).await;
    };
    until_stored(open, has_segments).await
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    spawn_blocking(work).await.unwrap_or_else(|_| Err("internal error while reading it".into()))
}

/// Rejects a checkpoint from a different pipeline, which would discard all of this one's state.
fn check_fit(fit: &StateFit) -> Result<(), String> {
    let StateFit { kept, new, dropped, .. } = fit;
    if !kept.is_empty() || (new.is_empty() && dropped.is_empty()) {
        return Ok(());
    }
    let list = |operators: &[String]| if operators.is_empty() { "none".into() } else { operators.join(", ") };
    Err(format!(
        "it has no state for the operators of this pipeline, so it probably belongs to another one; stateful \
         operators here: {}; in the checkpoint: {}; --force restores it anyway",
        list(new),
        list(dropped)
    ))
}
