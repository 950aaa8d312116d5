//! Opens a pipeline, reopens it for each restore, and lets go of it.

use super::stages::WatchEnd;
use super::{PendingRestore, PipelineSupervisor, SupervisorCommand, until_stored};
use crate::executor::checkpoints::stored_content;
use crate::executor::open::{GatheredMembers, OpenPipeline, open};
use crate::executor::tasks::{catch_panic, run_blocking};
use crate::executor::{ExecutorShared, members};
use rarog_api::wire::InstallOrder;
use rarog_control::agent::executor::{Assignment, ExecutorEvent, StopMode};
use rarog_dataflow::observe::thread_owner::ThreadOwner;
use rarog_model::state::Phase;
use rarog_runtime::pipeline::distributed::MemberError;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The shortest time between two starts of a pipeline that keeps losing its workers.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);

impl PipelineSupervisor {
    pub(super) async fn supervise(self: &Arc<Self>, shared: &Arc<ExecutorShared>, assignment: Assignment) {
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
        shared.emit(ExecutorEvent::Stopped { pipeline: self.pipeline.clone(), epoch: self.epoch });
    }

    /// Removes this supervisor from the executor.
    pub(in crate::executor) fn leave(self: &Arc<Self>, shared: &ExecutorShared) {
        self.retire(shared);
        shared.forget(self);
        self.gone.send_replace(true);
    }

    /// Drops the open pipeline and adds its record count to the executor's total.
    fn retire(&self, shared: &ExecutorShared) {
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
    pub(super) async fn run(
        self: &Arc<Self>,
        shared: &Arc<ExecutorShared>,
        mut assignment: Assignment,
    ) -> Option<MemberError> {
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
        shared: &Arc<ExecutorShared>,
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

    /// Connects to its other workers.
    async fn gather(self: &Arc<Self>, shared: &Arc<ExecutorShared>, order: &Arc<InstallOrder>) -> GatheredMembers {
        let (Some(peers), true) = (shared.peers.get(), order.parallelism.is_distributed()) else {
            return GatheredMembers::default();
        };
        let this = Arc::downgrade(self);
        let shared = Arc::downgrade(shared);
        let restart = move |reason| {
            if let Some((this, shared)) = this.upgrade().zip(shared.upgrade()) {
                this.request_restart(&shared, reason);
            }
        };
        // The runtime ends with the process.
        let Ok((links, member_watch)) =
            peers.runtime.spawn(members::gather(peers.clone(), order.clone(), restart)).await
        else {
            return GatheredMembers::default();
        };
        GatheredMembers { links, member_watch: Some(member_watch) }
    }
}
