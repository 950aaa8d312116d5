//! Supervises one placement from opening to shutdown.
//!
//! ```text
//!  predecessor gone ──> open ──> watch ──> close or cut ──> Stopped
//!                         ├── fails ──> Failed, until it is told to stop
//!                         └── loses one of its workers ──> Restarting, until it is told to stop
//! ```
//! Each supervisor is a task that sleeps until something changes, and one thread runs all of them. Work that waits for
//! a broker or takes long is done on other threads. Invariant: [`EngineEvent::Stopped`] is sent once, when all
//! connections are gone.

use super::checkpoints::stored_content;
use super::members;
use super::monitor::{OVERDUE, SLOW_STEP, STALLED_SINK};
use super::open::{GatheredMembers, OpenPipeline, open};
use super::phase::{self, CONNECT_LIMIT};
use super::state_budget::{BudgetVerdict, StateBudget, StateSizes};
use super::{EngineShared, PIPELINES_LIMIT};
use crate::inspection::inject::{self, CausedAnswer};
use parking_lot::{Mutex, MutexGuard};
use rarog_connectors::connector::ConnectionState;
use rarog_control::agent::copies::Verification;
use rarog_control::agent::engine::{
    Assignment, EngineEvent, InjectedRecord, Refused, ReleasedState, STILL_VERIFYING, StopMode,
};
use rarog_control::model::ids::{EpochNumber, PipelineKey};
use rarog_control::model::redaction::without_url_secrets;
use rarog_control::model::state::{CheckpointId, Phase};
use rarog_control::overview::degraded_reason;
use rarog_control::wire::InstallOrder;
use rarog_control::worker::Letter;
use rarog_dataflow::rt::{RunError, ThreadOwner};
use rarog_dataflow::spill::NO_COPY;
use rarog_runtime::checkpoint::{FinalCheckpoint, SharedContent, self_contained};
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::distributed::MemberError;
use rarog_runtime::pipeline::options::ChangeHook;
use rarog_runtime::pipeline::resume::rebase_restored;
use rarog_runtime::run::status::EndpointStatus;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, Weak};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;

/// How long a pipeline may drain before it is aborted.
pub(super) const GRACE: Duration = Duration::from_secs(6);
/// How long a release waits for the check of the last checkpoint, before it is refused until that has ended.
const VERIFY_LIMIT: Duration = Duration::from_secs(1);
/// How long the result of that check counts.
const VERIFIED_FOR: Duration = Duration::from_secs(10);
/// The shortest time between two starts of a pipeline that keeps losing its workers.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval for conditions that send no notification, such as an awaited state that will never arrive.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The runtime for all supervisors: one worker thread and a blocking pool.
pub(super) static THREADS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let mut threads = Builder::new_multi_thread();
    // All pipelines may block on a broker simultaneously while stopping.
    threads.worker_threads(1).max_blocking_threads(PIPELINES_LIMIT).thread_name("supervisor").enable_time().build()
});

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

/// Spawns a background task on the supervisors' runtime.
pub(super) fn spawn_task(watch: impl Future<Output = ()> + Send + 'static) {
    // Without the runtime no pipeline can start either, and the error is reported there.
    if let Ok(threads) = THREADS.as_ref() {
        threads.spawn(watch);
    }
}

/// Starts supervising a placement once its predecessor has stopped.
pub(super) fn start(
    shared: Arc<EngineShared>,
    assignment: Assignment,
    before: Option<Arc<PipelineSupervisor>>,
) -> Result<Arc<PipelineSupervisor>, String> {
    let threads = THREADS.as_ref().map_err(|error| format!("cannot start a thread: {error}"))?;
    let InstallOrder { pipeline, epoch, max_state, ends_at, .. } = &*assignment.order;
    // A replica that stops at a marker must not pause before reaching it, because its successors are waiting for its
    // state.
    let max_state = max_state.filter(|_| ends_at.is_none());
    let supervisor = Arc::new(PipelineSupervisor::new(pipeline.clone(), *epoch, max_state));
    let of_task = supervisor.clone();
    threads.spawn(async move {
        if let Some(before) = before {
            before.wait_until_gone().await;
        }
        of_task.supervise(&shared, assignment).await;
    });
    Ok(supervisor)
}

/// Runs blocking or slow work on the blocking pool.
pub(super) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    join_blocking(spawn_blocking(work)).await
}

async fn join_blocking<T>(task: JoinHandle<T>) -> T {
    match task.await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        // The task is cancelled only when the process exits.
        Err(Err(_)) => pending().await,
    }
}

/// Awaits a future, returning `None` if it panics.
pub(super) async fn catch_panic<T>(work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let poll = poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(poll) => poll.map(Some),
        Err(_) => Poll::Ready(None),
    });
    poll.await
}

impl PipelineSupervisor {
    /// Creates the supervisor of a pipeline that is not open yet.
    pub(super) fn new(pipeline: PipelineKey, epoch: EpochNumber, max_state: Option<u64>) -> PipelineSupervisor {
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
    pub(super) fn notice_hook(self: &Arc<Self>) -> ChangeHook {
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
    pub(super) fn fail_for_worker(&self, shared: &EngineShared, reason: String) {
        if !matches!(self.phase(), Phase::Failed { .. }) {
            tracing::warn!(pipeline = %self.pipeline, reason, "stopping a pipeline to protect the worker");
            self.report_phase(shared, Phase::endangering(&reason));
            self.fail(reason);
        }
    }

    /// Returns for how long it has been opening, or one of its operators has been processing one chunk.
    pub fn step_age(&self) -> Option<Duration> {
        let opening = self.state.lock().opening;
        opening.map(|since| since.elapsed()).or_else(|| Some(self.pipeline()?.gauges().turn()?.1))
    }

    /// Returns whether a thread with this owner is opening or running the pipeline.
    pub fn is(&self, owner: ThreadOwner) -> bool {
        ThreadOwner::of(self) == owner || self.pipeline().is_some_and(|of| ThreadOwner::of(of.gauges()) == owner)
    }

    /// Sets how much memory a view may add within one step.
    pub fn limit_views(&self, step_bytes: u64) {
        if let Some(pipeline) = self.pipeline() {
            pipeline.gauges().view_limits.set(self.max_state, Some(step_bytes));
        }
    }

    /// Caps the state at its current size because the worker is short of memory. Returns `false` if the pipeline is
    /// already paused for that reason, so pausing has not helped.
    pub fn bound_state(&self, bytes: u64, reason: String) -> bool {
        let mut budget = self.budget();
        let is_new = !budget.is_paused() || !budget.is_bounded_by_worker();
        if is_new {
            budget.bound(Some((bytes / 10 * 9, reason)), self.max_state);
        }
        is_new
    }

    /// Lifts the cap after memory pressure has eased.
    pub fn unbound_state(&self) {
        let mut budget = self.budget();
        if budget.is_bounded_by_worker() {
            budget.bound(None, self.max_state);
        }
    }

    fn budget(&self) -> MutexGuard<'_, StateBudget> {
        self.budget.lock()
    }

    /// Enforces the state size limit. Returns the reason if the input is paused.
    fn enforce_state_limit(&self, pipeline: &LivePipeline) -> Option<String> {
        let mut budget = self.budget();
        let intake = pipeline.intake();
        // The state stops growing once the input has ended.
        if intake.has_ended() || (!budget.is_limited() && !budget.is_paused()) {
            return None;
        }
        let sizes = StateSizes::new(pipeline.plan(), &pipeline.gauges().read());
        let verdict = budget.check(&sizes, intake.is_by_arrival(), Instant::now());
        drop(budget);
        intake.set_paused(verdict != BudgetVerdict::Continue);
        match verdict {
            BudgetVerdict::Continue => None,
            BudgetVerdict::Pause(reason) => Some(reason),
            BudgetVerdict::Fail(reason) => {
                self.fail(reason);
                None
            }
        }
    }

    /// Checks for a long-running operator step, an oversized state, stalled sinks and overdue checkpoints.
    pub fn check_health(&self) {
        let open = self.open();
        let is_connected = |end: &EndpointStatus| end.state == ConnectionState::Connected;
        let trouble = open.as_ref().and_then(|open| {
            let overdue =
                || open.pipeline.overdue_checkpoint(OVERDUE).filter(|_| open.pipeline.ends().iter().all(is_connected));
            let of_state = self.enforce_state_limit(&open.pipeline);
            let of_others = || open.pipeline.trouble_of_secondaries();
            let holdup = || open.pipeline.holdup(SLOW_STEP);
            let of_sink = open.pipeline.stalled_sink(STALLED_SINK);
            let of_disk = open.pipeline.counters().spill.problem();
            of_disk
                .or_else(|| open.pipeline.long_turn(SLOW_STEP))
                .or(of_state)
                .or(of_sink)
                .or_else(|| open.pipeline.awaited_lookup(CONNECT_LIMIT))
                .or_else(of_others)
                .or_else(overdue)
                .or_else(holdup)
        });
        let mut state = self.state.lock();
        // Nothing else announces that a degraded pipeline has stopped or resumed reading.
        if state.trouble != trouble || matches!(state.phase, Phase::Degraded { .. }) {
            state.trouble = trouble;
            drop(state);
            self.notice();
        }
    }

    /// Returns `false` if the pipeline is running without trouble, and has read nothing since the last call.
    pub(super) fn is_active(&self) -> bool {
        let records = self.pipeline().map_or(0, |pipeline| pipeline.records());
        let is_in_step = self.step_age().is_some();
        let mut state = self.state.lock();
        let has_read = std::mem::replace(&mut state.records_seen, records) != records;
        has_read || is_in_step || state.trouble.is_some() || state.phase != Phase::Running
    }

    /// Stores the state again if its checkpoints have lost a segment.
    pub(super) fn repair_checkpoints(&self, shared: &EngineShared, is_lost: bool) {
        let Some(open) = self.open().filter(|open| open.order.as_ref().is_some_and(|order| !order.is_standalone()))
        else {
            return;
        };
        let is_leaving = self.state.lock().command.is_some();
        if open.pipeline.repair_chain(is_lost) && !is_leaving && self.phase() == Phase::Running {
            self.request_restart(shared, "its checkpoints had lost a segment, and were written again".into());
        }
    }

    /// Restarts a pipeline whose history has ended, so that all its workers read input.
    pub(super) fn divide_input(&self, shared: &EngineShared) {
        let can_divide = self.open().is_some_and(|open| open.pipeline.intake().can_divide_input());
        if can_divide && self.state.lock().command.is_none() && self.phase() == Phase::Running {
            self.request_restart(shared, "its history has ended, so all its workers can read input".into());
        }
    }

    pub(super) fn trouble(&self) -> Option<String> {
        self.state.lock().trouble.clone()
    }

    /// Takes the reason passed to [fail](Self::fail).
    pub(super) fn take_failure(&self) -> Option<String> {
        self.state.lock().failure.take()
    }

    pub(super) fn set_open(&self, open: Arc<OpenPipeline>) {
        *self.open.lock() = Some(open);
    }

    pub(super) async fn wait_until_gone(&self) {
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
    pub fn replay(&self, letters: Vec<Letter>, is_routed: bool) -> Result<CausedAnswer, Refused> {
        let Some(open) = self.open() else {
            return Err(Refused::Cannot("it has not started yet".into()));
        };
        inject::replay(&open.pipeline, &open.tap, letters, is_routed)
    }

    async fn supervise(self: &Arc<Self>, shared: &Arc<EngineShared>, assignment: Assignment) {
        let began = Instant::now();
        let failure = catch_panic(self.run(shared, assignment)).await;
        let failure = failure.unwrap_or_else(|| Some(MemberError::Failed("internal error in rarog".into())));
        if let Some(error) = failure {
            if let Some(pipeline) = self.pipeline() {
                // Abort whatever is in progress. Further errors are consequences of the first.
                let release = move || {
                    pipeline.abort();
                    if let Some(member) = pipeline.member() {
                        member.disconnect();
                    }
                    pipeline.tables().clear();
                };
                _ = catch_panic(run_blocking(release)).await;
            }
            self.state.lock().opening = None;
            match error {
                MemberError::Failed(reason) => self.report_phase(shared, Phase::Failed { reason }),
                MemberError::Interrupted(reason) => {
                    sleep(RESTART_INTERVAL.saturating_sub(began.elapsed())).await;
                    self.request_restart(shared, reason);
                }
            }
            while self.state.lock().command.is_none() {
                self.changed.notified().await;
            }
        }
        self.leave(shared);
        shared.emit(EngineEvent::Stopped { pipeline: self.pipeline.clone(), epoch: self.epoch });
    }

    /// Asks the coordinators for a new placement, which selects its workers again.
    fn request_restart(&self, shared: &EngineShared, reason: String) {
        tracing::warn!(pipeline = %self.pipeline, epoch = self.epoch, reason, "restarting a pipeline");
        self.report_phase(shared, Phase::Restarting { reason });
    }

    /// Removes this supervisor from the engine.
    pub(super) fn leave(self: &Arc<Self>, shared: &EngineShared) {
        self.retire(shared);
        shared.forget(self);
        self.gone.send_replace(true);
    }

    /// Drops the open pipeline and adds its record count to the engine's total.
    fn retire(&self, shared: &EngineShared) {
        if let Some(open) = self.open.lock().take() {
            let member = open.pipeline.member();
            if let Some(member) = &member {
                member.disconnect();
            }
            // The primary counts the records of all members.
            if member.is_none_or(|member| member.is_primary()) {
                shared.retired.fetch_add(open.pipeline.records(), Ordering::Relaxed);
            }
            open.tap.close();
            // Freeing large tables takes time.
            spawn_blocking(move || drop(open));
        }
    }

    /// Opens the pipeline and supervises it until it closes, reopening it for each restore. Returns its failure, if
    /// any.
    async fn run(self: &Arc<Self>, shared: &Arc<EngineShared>, mut assignment: Assignment) -> Option<MemberError> {
        let mut restored = None::<oneshot::Sender<Result<(), String>>>;
        loop {
            if self.state.lock().command == Some(SupervisorCommand::Stop(StopMode::Now)) {
                return None;
            }
            let open = match self.begin(shared, &assignment).await {
                Ok(open) => Arc::new(open),
                Err(reason) => return Some(reason),
            };
            self.set_open(open.clone());
            let has_segments = assignment.state.as_ref().is_some_and(|state| state.spilled.is_some());
            if assignment.state.take().is_some() && !assignment.order.is_in_memory {
                // The initial state may not be stored anywhere else.
                open.pipeline.store_state();
            }
            if let Some(done) = restored.take() {
                let stored = until_stored(Arc::downgrade(&open), has_segments);
                // The requester may have dropped the receiver.
                tokio::spawn(async move { _ = done.send(stored.await) });
            }
            match self.watch(shared, &open).await {
                WatchEnd::Closed(failure) => return failure,
                WatchEnd::Restores(PendingRestore { state, done }) => {
                    drop(open);
                    self.retire(shared);
                    (assignment.state, assignment.prepared, restored) = (Some(stored_content(state)), None, Some(done));
                }
            }
        }
    }

    /// Opens the pipeline. This is CPU-bound, so the number of concurrent opens is limited.
    async fn begin(
        self: &Arc<Self>,
        shared: &Arc<EngineShared>,
        assignment: &Assignment,
    ) -> Result<OpenPipeline, MemberError> {
        let members = self.gather(shared, &assignment.order).await;
        // Fails only for a closed semaphore.
        let _permit = shared.opening.acquire().await;
        self.state.lock().opening = Some(Instant::now());
        shared.alert.notify_one();
        let this = self.clone();
        let shared = shared.clone();
        let assignment = assignment.clone();
        let opened =
            run_blocking(move || ThreadOwner::of(&*this).run(|| open(&shared, &assignment, &this, members))).await;
        self.state.lock().opening = None;
        opened
    }

    /// Connects to its other workers. A placement that waits for a marker has none, and is replaced soon.
    async fn gather(self: &Arc<Self>, shared: &Arc<EngineShared>, order: &Arc<InstallOrder>) -> GatheredMembers {
        let has_others = order.parallelism.is_distributed() && !order.stands_by() && order.ends_at.is_none();
        let Some(peers) = shared.peers.get().filter(|_| has_others) else { return GatheredMembers::default() };
        let this = Arc::downgrade(self);
        let shared = Arc::downgrade(shared);
        let restart = move |reason| {
            if let Some((this, shared)) = this.upgrade().zip(shared.upgrade()) {
                this.request_restart(&shared, reason);
            }
        };
        // The runtime ends with the process.
        let Ok((links, membership)) = peers.runtime.spawn(members::gather(peers.clone(), order.clone(), restart)).await
        else {
            return GatheredMembers::default();
        };
        GatheredMembers { links, membership: Some(membership) }
    }

    /// Supervises a pipeline of a run until it has ended and closed. No other worker would take over its outputs, so it
    /// waits for them without a deadline, even after a failure.
    pub(super) async fn supervise_to_end(&self, shared: &Arc<EngineShared>, open: &Arc<OpenPipeline>) {
        let (sender, closing) = oneshot::channel();
        let threads = Handle::current();
        let pipeline = open.pipeline.clone();
        open.run.on_end(move || _ = sender.send(threads.spawn_blocking(move || pipeline.close(None))));
        let closed = async {
            if let Ok(closing) = closing.await {
                join_blocking(closing).await;
            }
        };
        tokio::select! {
            () = closed => {}
            _ = self.watch(shared, open) => {}
        }
        open.tap.close();
    }

    /// Supervises the open pipeline until it closes.
    async fn watch(&self, shared: &Arc<EngineShared>, open: &Arc<OpenPipeline>) -> WatchEnd {
        let began = Instant::now();
        let is_placed = open.order.is_some();
        let mut ended = false;
        let mut has_left_out = false;
        let mut awaits_parts = false;
        let failure = loop {
            // Every change sends a notification, except for the connect timeout.
            let is_connecting = !ended && (self.phase() == Phase::Deploying || has_left_out);
            let connects_until = is_connecting.then(|| CONNECT_LIMIT.saturating_sub(began.elapsed()));
            // Confirmation of the last output sends no notification, so poll.
            let polls = !ended && (open.ends_at_marker || open.drains_sessions || awaits_parts);
            let limit = connects_until.into_iter().chain(polls.then_some(POLL_INTERVAL)).min();
            match self.wait(limit, None).await {
                Some(SupervisorCommand::Stop(StopMode::Now)) => break abort(open).await,
                Some(SupervisorCommand::Stop(StopMode::Graceful)) => break self.finish(open).await,
                Some(SupervisorCommand::Release) => {
                    if let ReleaseEnd::Closed(failure) = self.release(shared, open, ended).await {
                        break failure;
                    }
                }
                None => {}
            }
            let restore = self.state.lock().restore.take();
            if let Some(PendingRestore { state, done }) = restore {
                _ = self.finish(open).await;
                let intake = open.pipeline.intake();
                let outputs = open.pipeline.left_outputs();
                match run_blocking(move || rebase_restored(&state, &intake, outputs)).await {
                    Ok(state) => return WatchEnd::Restores(PendingRestore { state, done }),
                    Err(error) => break Some(MemberError::Failed(error.to_string())),
                }
            }
            let requested = self.take_failure().map(MemberError::Failed);
            if requested.is_some() {
                _ = abort(open).await;
                break requested;
            }
            // The pipeline counts as started even if a table's server is unreachable, which is reported after the
            // connect timeout.
            let all = open.pipeline.ends();
            let ends = if began.elapsed() < CONNECT_LIMIT { open.pipeline.needed_ends() } else { all.clone() };
            has_left_out = ends.len() < all.len();
            if is_placed && phase::are_superseded(&ends) {
                break abort(open).await;
            }
            if !ended && open.ends_at_marker && open.pipeline.is_at_markers() {
                shared.emit(EngineEvent::AtMarker { pipeline: self.pipeline.clone(), epoch: self.epoch });
            }
            let result = open.run.ended().filter(|_| is_placed && !ended);
            // Closing would end the members before their last checkpoint is complete.
            awaits_parts = matches!(result, Some(Ok(()))) && open.pipeline.awaits_parts();
            if let Some(result) = result.filter(|_| !awaits_parts) {
                // A pipeline that has read all its input must not restart when one of its workers leaves.
                if let Some(membership) = &open.membership {
                    membership.stop_watching();
                }
                if let Some(failure) = failure(open, result.err()).await {
                    _ = abort(open).await;
                    break Some(failure);
                }
                // All inputs have ended, so the pipeline idles until it is stopped.
                close(open, Instant::now() + GRACE).await;
                if let Some(lost) = lost_member(open) {
                    break Some(lost);
                }
                ended = true;
                if open.pipeline.unconfirmed() == 0 {
                    self.report_phase(shared, Phase::Running);
                }
            }
            if !ended {
                self.report(shared, open, &ends, began.elapsed());
            }
        };
        WatchEnd::Closed(failure)
    }

    /// Reports the subscriptions and the phase of a pipeline that has been open for `age`.
    fn report(&self, shared: &EngineShared, open: &OpenPipeline, ends: &[EndpointStatus], age: Duration) {
        let subscribed = open.take_subscribed();
        // It is about to restart. By then it must have been running, or its last checkpoint would be refused.
        let is_draining = open.drains_sessions && subscribed.is_none() && self.phase() == Phase::Deploying;
        let of_ends = || phase::phase(ends, &self.phase(), age);
        let phase = match self.trouble().map_or_else(of_ends, |reason| Phase::Degraded { reason }) {
            Phase::Running if open.stands_by => Phase::Standby,
            Phase::Running if !open.pipeline.has_listed_alarms() => self.phase(),
            Phase::Running if is_draining && age < CONNECT_LIMIT => Phase::Deploying,
            Phase::Degraded { reason } => Phase::Degraded {
                reason: degraded_reason(&reason, open.pipeline.server_in(&reason), open.pipeline.input_note()),
            },
            phase => phase,
        };
        self.report_phase(shared, phase);
        if let Some(event) = subscribed {
            shared.emit(event);
        }
    }

    /// Stops the pipeline once it has drained or the grace period has expired.
    async fn finish(&self, open: &Arc<OpenPipeline>) -> Option<MemberError> {
        let deadline = Instant::now() + GRACE;
        open.pipeline.stop.request();
        while open.run.ended().is_none() {
            let command = self.state.lock().command;
            let left = deadline.saturating_duration_since(Instant::now());
            let is_urgent = command == Some(SupervisorCommand::Stop(StopMode::Now));
            if is_urgent || left.is_zero() || phase::are_superseded(&open.pipeline.ends()) {
                return abort(open).await;
            }
            self.wait(Some(left), command).await;
        }
        close(open, deadline).await;
        None
    }

    /// Drains and stops the pipeline, then reports its state. The release is refused if a connection needed for
    /// draining is down, if the inputs have ended without a checkpoint, or until the last checkpoint is verified.
    ///
    /// Once it has begun, it waits as long as it takes: giving up would lose the state.
    async fn release(&self, shared: &EngineShared, open: &Arc<OpenPipeline>, ended: bool) -> ReleaseEnd {
        let verified = match release_blocker(open, ended) {
            Some(reason) => Err(reason),
            None => self.verify_checkpoint(shared).await,
        };
        match verified {
            Ok(is_intact) => _ = open.pipeline.repair_chain(!is_intact),
            Err(reason) => {
                // A stop command may have arrived in the meantime.
                self.state.lock().command.take_if(|command| *command == SupervisorCommand::Release);
                self.report_released(shared, Err(reason));
                return ReleaseEnd::StillRunning;
            }
        }
        open.pipeline.keep_state();
        open.pipeline.stop.request();
        let began = Instant::now();
        let mut last = None;
        let state = loop {
            let requested = self.wait(Some(POLL_INTERVAL), Some(SupervisorCommand::Release)).await;
            let ends = open.pipeline.needed_ends();
            if matches!(requested, Some(SupervisorCommand::Stop(_))) || phase::are_superseded(&ends) {
                return ReleaseEnd::Closed(abort(open).await);
            }
            if !ended {
                self.report_phase(shared, phase::while_releasing(&ends, self.trouble(), began.elapsed()));
            }
            if let Some(state) = open.pipeline.state() {
                break match state {
                    FinalCheckpoint::Kept(state) => run_blocking(move || self_contained(state))
                        .await
                        .map(|state| ReleasedState::Carried(state[..].into()))
                        .map_err(|error| MemberError::Failed(error.to_string())),
                    FinalCheckpoint::Stored(chunk) => {
                        Ok(ReleasedState::Committed(CheckpointId { epoch: self.epoch, chunk }))
                    }
                };
            }
            let Some(result) = open.run.ended() else { continue };
            // The state comes a moment after the confirmation of the last output.
            let is_done = open.pipeline.unconfirmed() == 0 && !open.pipeline.is_storing();
            let is_late = is_done && last.get_or_insert_with(Instant::now).elapsed() > GRACE;
            if result.is_err() || is_late || lost_member(open).is_some() {
                let error = failure(open, result.err()).await.or_else(|| lost_member(open));
                break Err(error.unwrap_or_else(|| MemberError::Failed("its state was not kept".into())));
            }
        };
        match state {
            Err(MemberError::Interrupted(_)) => _ = abort(open).await,
            _ => close(open, Instant::now() + GRACE).await,
        }
        let failure = state.as_ref().err().cloned();
        self.report_released(shared, state.map_err(|error| error.to_string()));
        ReleaseEnd::Closed(failure)
    }

    /// Returns whether the last checkpoint is intact, or why that is unknown. A long check continues between calls.
    async fn verify_checkpoint(&self, shared: &EngineShared) -> Result<bool, String> {
        let Some(peers) = shared.peers.get() else { return Ok(true) };
        let earlier = self.state.lock().verification.take();
        let limit = if earlier.is_some() { Duration::ZERO } else { VERIFY_LIMIT };
        let mut task = earlier.unwrap_or_else(|| peers.checkpoints.verify(&self.pipeline));
        let Ok(joined) = tokio::time::timeout(limit, &mut task).await else {
            self.state.lock().verification = Some(task);
            return Err(STILL_VERIFYING.into());
        };
        match joined.unwrap_or_else(|error| Err(error.into())) {
            Ok((is_intact, at)) if at.elapsed() < VERIFIED_FOR => Ok(is_intact),
            Ok(_) => Err(STILL_VERIFYING.into()),
            Err(error) => Err(format!("its checkpoint cannot be verified: {error}")),
        }
    }

    fn report_released(&self, shared: &EngineShared, state: Result<ReleasedState, String>) {
        shared.emit(EngineEvent::Released { pipeline: self.pipeline.clone(), epoch: self.epoch, state });
    }

    /// Waits for a notification or a command other than `known`, with an optional timeout.
    pub(super) async fn wait(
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
    fn report_phase(&self, shared: &EngineShared, phase: Phase) {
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
        shared.emit(EngineEvent::Phase { pipeline: self.pipeline.clone(), epoch: self.epoch, phase });
    }
}

/// Waits until a restored state is durable. Without segments, which can take long, it gives up after the grace period.
pub(super) async fn until_stored(open: Weak<OpenPipeline>, has_segments: bool) -> Result<(), String> {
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
pub(super) async fn abort(open: &Arc<OpenPipeline>) -> Option<MemberError> {
    let open = open.clone();
    run_blocking(move || open.abort()).await;
    None
}

/// Closes a pipeline whose dataflow has ended.
pub(super) async fn close(open: &Arc<OpenPipeline>, deadline: Instant) {
    let pipeline = open.pipeline.clone();
    run_blocking(move || pipeline.close(Some(deadline))).await;
}

/// Why supervision of an open pipeline ended.
enum WatchEnd {
    /// The pipeline closed, with its failure if any.
    Closed(Option<MemberError>),
    /// The pipeline closed and must be reopened with another state.
    Restores(PendingRestore),
}

/// The outcome of a release.
enum ReleaseEnd {
    /// The pipeline runs as before.
    StillRunning,
    /// The pipeline closed, with its failure if any.
    Closed(Option<MemberError>),
}

/// Returns why a pipeline cannot be released now. `ended` means that all its inputs have ended.
fn release_blocker(open: &OpenPipeline, ended: bool) -> Option<String> {
    let ends = open.pipeline.needed_ends();
    let is_busy = open.pipeline.unconfirmed() > 0 || phase::has_connected_source(&ends);
    match phase::phase(&ends, &Phase::Running, Duration::ZERO) {
        Phase::Degraded { reason } if is_busy && !ended => Some(reason),
        _ if ended && open.pipeline.state().is_none() => Some("all its inputs have ended".into()),
        _ => None,
    }
}

/// Returns the pipeline's failure, if any, given its dataflow's error.
pub(super) async fn failure(open: &OpenPipeline, of_run: Option<RunError>) -> Option<MemberError> {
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
