//! Supervises one placement from opening to shutdown.
//!
//! ```text
//!  predecessor gone ──> open ──> watch ──> close or cut ──> Stopped
//!                         ├── fails ──> Failed, until it is told to stop
//!                         └── loses one of its workers ──> Restarting, until it is told to stop
//! ```
//! Each supervisor is a task that sleeps until something changes, and one thread runs all of them. Work that waits for
//! a broker or takes long is done on other threads. Invariant: [`ExecutorEvent::Stopped`] is sent once, when all
//! connections are gone.

mod health;
mod lifecycle;
mod release;
mod stages;

use crate::executor::ExecutorShared;
use crate::executor::open::OpenPipeline;
use crate::executor::state_budget::StateBudget;
use crate::executor::tasks::{THREADS, run_blocking};
use crate::inspection::inject::{self, CausedAnswer};
use parking_lot::Mutex;
use rarog_api::wire::InstallOrder;
use rarog_control::agent::executor::{Assignment, ExecutorEvent, InjectedRecord, Refused, StopMode};
use rarog_control::worker::Letter;
use rarog_copies::Verification;
use rarog_dataflow::observe::thread_owner::ThreadOwner;
use rarog_dataflow::run::RunError;
use rarog_dataflow::state::spill::NO_COPY;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::redaction::without_url_secrets;
use rarog_model::state::Phase;
use rarog_runtime::checkpoint::SharedContent;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::distributed::MemberError;
use rarog_runtime::pipeline::options::ChangeHook;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::sleep;

/// How long a pipeline may drain before it is aborted.
pub(in crate::executor) const GRACE: Duration = Duration::from_secs(6);
/// The poll interval for conditions that send no notification, such as an awaited state that will never arrive.
pub(in crate::executor) const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SupervisorCommand {
    Stop(StopMode),
    /// Stop gracefully and keep the state for handover.
    Release,
}

pub struct PipelineSupervisor {
    pub pipeline: PipelineKey,
    pub epoch: EpochNumber,
    state: Mutex<SupervisorState>,
    /// Notified on a command, a status change or a pending restore.
    changed: Notify,
    open: Mutex<Option<Arc<OpenPipeline>>>,
    /// The state size limit from the install order.
    pub max_state: Option<u64>,
    budget: Mutex<StateBudget>,
    gone: watch::Sender<bool>,
}

/// A state to restore, and the channel that reports completion.
struct PendingRestore {
    state: SharedContent,
    done: oneshot::Sender<Result<(), String>>,
}

struct SupervisorState {
    command: Option<SupervisorCommand>,
    /// A connection has changed, or the dataflow has ended.
    noticed: bool,
    phase: Phase,
    restore: Option<PendingRestore>,
    /// The reason for a requested failure.
    failure: Option<String>,
    /// Why the pipeline is degraded even though its connections are up.
    trouble: Option<String>,
    /// When opening began. Opening includes restoring the state.
    opening: Option<Instant>,
    /// The check of the last checkpoint, if a release was refused because of it.
    verification: Option<Verification>,
    /// The number of records at the last call of `is_active`.
    records_seen: u64,
}

/// Starts supervising a placement once its predecessor has stopped.
pub(in crate::executor) fn start(
    shared: Arc<ExecutorShared>,
    assignment: Assignment,
    before: Option<Arc<PipelineSupervisor>>,
) -> Result<Arc<PipelineSupervisor>, String> {
    let threads = THREADS.as_ref().map_err(|error| format!("cannot start a thread: {error}"))?;
    let InstallOrder { pipeline, epoch, max_state, .. } = &*assignment.order;
    let supervisor = Arc::new(PipelineSupervisor::new(pipeline.clone(), *epoch, *max_state));
    let of_task = supervisor.clone();
    threads.spawn(async move {
        if let Some(before) = before {
            before.wait_until_gone().await;
        }
        of_task.supervise(&shared, assignment).await;
    });
    Ok(supervisor)
}

impl PipelineSupervisor {
    /// Creates the supervisor of a pipeline that is not open yet.
    pub(in crate::executor) fn new(
        pipeline: PipelineKey,
        epoch: EpochNumber,
        max_state: Option<u64>,
    ) -> PipelineSupervisor {
        let state = SupervisorState {
            command: None,
            noticed: false,
            phase: Phase::Deploying,
            restore: None,
            failure: None,
            trouble: None,
            opening: None,
            verification: None,
            records_seen: 0,
        };
        PipelineSupervisor {
            pipeline,
            epoch,
            state: Mutex::new(state),
            changed: Notify::new(),
            open: Mutex::default(),
            max_state,
            budget: Mutex::new(StateBudget::new(max_state)),
            gone: watch::Sender::new(false),
        }
    }

    /// Sends a command. A more urgent pending command takes precedence.
    pub fn order(&self, command: SupervisorCommand) {
        let mut state = self.state.lock();
        let is_less = command == SupervisorCommand::Release && state.command.is_some();
        if state.command != Some(SupervisorCommand::Stop(StopMode::Now)) && !is_less {
            state.command = Some(command);
        }
        drop(state);
        self.changed.notify_one();
        if let (SupervisorCommand::Stop(StopMode::Now), Some(pipeline)) = (command, self.pipeline()) {
            // The pipeline may be blocked on a broker.
            pipeline.give_up();
        }
    }

    /// Wakes the supervisor after a connection has changed or the dataflow has ended.
    pub fn notice(&self) {
        self.state.lock().noticed = true;
        self.changed.notify_one();
    }

    /// Returns a callback for [notice](Self::notice) that does not keep the supervisor alive.
    pub(in crate::executor) fn notice_hook(self: &Arc<Self>) -> ChangeHook {
        let this = Arc::downgrade(self);
        Arc::new(move || {
            if let Some(this) = this.upgrade() {
                this.notice();
            }
        })
    }

    /// Fails the pipeline with `reason`.
    pub fn fail(&self, reason: String) {
        self.state.lock().failure = Some(reason);
        self.notice();
    }

    /// Ends a pipeline that threatens to kill the worker. That is reported first, because the worker may not survive until
    /// the pipeline is gone.
    pub(in crate::executor) fn fail_for_worker(&self, shared: &ExecutorShared, reason: String) {
        if !matches!(self.phase(), Phase::Failed { .. }) {
            tracing::warn!(pipeline = %self.pipeline, reason, "stopping a pipeline to protect the worker");
            self.report_phase(shared, Phase::endangering(&reason));
            self.fail(reason);
        }
    }

    /// Returns whether a thread with this owner is opening or running the pipeline.
    pub fn is(&self, owner: ThreadOwner) -> bool {
        ThreadOwner::of(self) == owner || self.pipeline().is_some_and(|of| ThreadOwner::of(of.gauges()) == owner)
    }

    pub(in crate::executor) fn trouble(&self) -> Option<String> {
        self.state.lock().trouble.clone()
    }

    /// Takes the reason passed to [fail](Self::fail).
    pub(in crate::executor) fn take_failure(&self) -> Option<String> {
        self.state.lock().failure.take()
    }

    pub(in crate::executor) fn set_open(&self, open: Arc<OpenPipeline>) {
        *self.open.lock() = Some(open);
    }

    pub(in crate::executor) async fn wait_until_gone(&self) {
        // The sender is set to `true` before it is dropped.
        _ = self.gone.subscribe().wait_for(|gone| *gone).await;
    }

    /// The last reported phase.
    pub fn phase(&self) -> Phase {
        self.state.lock().phase.clone()
    }

    /// Returns the open pipeline with its resources, or `None` if it is not open.
    pub fn open(&self) -> Option<Arc<OpenPipeline>> {
        self.open.lock().clone()
    }

    /// The pipeline, once it is open.
    pub fn pipeline(&self) -> Option<Arc<LivePipeline>> {
        self.open().map(|open| open.pipeline.clone())
    }

    /// Stops the pipeline gracefully and reopens it with `state`. The receiver completes once it is open.
    pub fn restore(&self, state: SharedContent) -> oneshot::Receiver<Result<(), String>> {
        let (done, answer) = oneshot::channel();
        self.state.lock().restore = Some(PendingRestore { state, done });
        self.notice();
        answer
    }

    /// Injects events into the pipeline.
    pub fn inject(&self, events: Vec<InjectedRecord>) -> Result<CausedAnswer, Refused> {
        let Some(open) = self.open() else {
            return Err(Refused::Cannot("it has not started yet".into()));
        };
        if let Phase::Degraded { reason } = self.phase()
            && !open.pipeline.intake().takes_input()
        {
            return Err(Refused::Cannot(format!("it is degraded: {reason}")));
        }
        inject::inject(&open.pipeline, &open.tap, events)
    }

    /// Replays dead letters into the pipeline.
    pub fn replay(&self, letters: Vec<Letter>) -> Result<CausedAnswer, Refused> {
        let Some(open) = self.open() else {
            return Err(Refused::Cannot("it has not started yet".into()));
        };
        inject::replay(&open.pipeline, &open.tap, letters)
    }

    /// Asks the coordinators for a new placement, which selects its workers again.
    fn request_restart(&self, shared: &ExecutorShared, reason: String) {
        tracing::warn!(pipeline = %self.pipeline, epoch = self.epoch, reason, "restarting a pipeline");
        self.report_phase(shared, Phase::Restarting { reason });
    }

    /// Waits for a notification or a command other than `known`, with an optional timeout.
    pub(in crate::executor) async fn wait(
        &self,
        limit: Option<Duration>,
        known: Option<SupervisorCommand>,
    ) -> Option<SupervisorCommand> {
        let is_changed = {
            let state = self.state.lock();
            state.command != known || state.noticed
        };
        if !is_changed {
            let changed = self.changed.notified();
            match limit {
                // The state is rechecked after both a timeout and a notification.
                Some(limit) => _ = tokio::time::timeout(limit, changed).await,
                None => changed.await,
            }
        }
        let mut state = self.state.lock();
        state.noticed = false;
        state.command
    }

    /// Reports the phase if it has changed.
    fn report_phase(&self, shared: &ExecutorShared, phase: Phase) {
        let phase = match phase {
            Phase::Failed { reason } => Phase::Failed { reason: without_url_secrets(&reason) },
            Phase::Degraded { reason } => Phase::Degraded { reason: without_url_secrets(&reason) },
            other => other,
        };
        {
            let mut state = self.state.lock();
            let is_final = match state.phase {
                Phase::Failed { .. } | Phase::Restarting { .. } => !matches!(phase, Phase::Failed { .. }),
                _ => false,
            };
            if state.phase == phase || is_final {
                return;
            }
            state.phase = phase.clone();
        }
        shared.emit(ExecutorEvent::Phase { pipeline: self.pipeline.clone(), epoch: self.epoch, phase });
    }
}

/// Waits until a restored state is durable. Without segments, which can take long, it gives up after the grace period.
pub(in crate::executor) async fn until_stored(open: Weak<OpenPipeline>, has_segments: bool) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match open.upgrade().map(|open| open.pipeline.is_state_stored()) {
            Some(false) if has_segments || began.elapsed() < GRACE => sleep(POLL_INTERVAL).await,
            None if has_segments => return Err("it has stopped before its state was stored; restore it again".into()),
            _ => return Ok(()),
        }
    }
}

/// Stops a pipeline immediately. This does not count as a failure.
pub(in crate::executor) async fn abort(open: &Arc<OpenPipeline>) -> Option<MemberError> {
    let open = open.clone();
    run_blocking(move || open.abort()).await;
    None
}

/// Closes a pipeline whose dataflow has ended.
pub(in crate::executor) async fn close(open: &Arc<OpenPipeline>, deadline: Instant) {
    let pipeline = open.pipeline.clone();
    run_blocking(move || pipeline.close(Some(deadline))).await;
}

/// Returns the pipeline's failure, if any, given its dataflow's error.
pub(in crate::executor) async fn failure(open: &OpenPipeline, of_run: Option<RunError>) -> Option<MemberError> {
    if let Some(error) = open.pipeline.failure() {
        return Some(MemberError::Failed(error.to_string()));
    }
    let error = match (of_run?, open.pipeline.member().cloned()) {
        (error, Some(member)) => run_blocking(move || member.explain(&error)).await,
        (error, None) => MemberError::Failed(error.to_string()),
    };
    let can_restart = open.order.as_ref().is_some_and(|order| !order.is_standalone());
    Some(match error {
        // The last checkpoint does not need the damaged file.
        MemberError::Failed(reason) if can_restart && reason.contains(NO_COPY) => MemberError::Interrupted(reason),
        error => error,
    })
}

/// Returns the failure of another worker of the pipeline.
fn lost_member(open: &OpenPipeline) -> Option<MemberError> {
    open.pipeline.member()?.error()
}
