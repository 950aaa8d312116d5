//! Follows an open pipeline until it closes.

use super::release::ReleaseEnd;
use super::{
    GRACE, POLL_INTERVAL, PendingRestore, PipelineSupervisor, SupervisorCommand, abort, close, failure, lost_member,
};
use crate::executor::ExecutorShared;
use crate::executor::open::OpenPipeline;
use crate::executor::phase::{self, CONNECT_LIMIT};
use crate::executor::tasks::{join_blocking, run_blocking};
use rarog_control::agent::executor::StopMode;
use rarog_control::overview::degraded_reason;
use rarog_dataflow::run::RunError;
use rarog_model::state::Phase;
use rarog_runtime::pipeline::distributed::MemberError;
use rarog_runtime::pipeline::resume::rebase_restored;
use rarog_runtime::run::status::EndpointStatus;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// What an open pipeline is doing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Running,
    /// It counts as started, although the server of a table is unreachable. That is reported after the connect timeout.
    AwaitingTables,
    /// Its inputs have ended. Closing would end the members before their last checkpoint is complete.
    AwaitingParts,
    /// It has closed after the end of its inputs, and idles until it is stopped.
    Ended,
}

/// Why supervision of an open pipeline ended.
pub(super) enum WatchEnd {
    /// The pipeline closed, with its failure if any.
    Closed(Option<MemberError>),
    /// The pipeline closed and must be reopened with another state.
    Restores(PendingRestore),
}

impl PipelineSupervisor {
    /// Supervises a pipeline of a run until it has ended and closed. No other worker would take over its outputs, so it
    /// waits for them without a deadline, even after a failure.
    pub(in crate::executor) async fn supervise_to_end(&self, shared: &Arc<ExecutorShared>, open: &Arc<OpenPipeline>) {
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
    pub(super) async fn watch(&self, shared: &Arc<ExecutorShared>, open: &Arc<OpenPipeline>) -> WatchEnd {
        let began = Instant::now();
        let mut stage = Stage::Running;
        let failure = loop {
            let limit = self.wait_limit(open, stage, began.elapsed());
            match self.wait(limit, None).await {
                Some(SupervisorCommand::Stop(StopMode::Now)) => break abort(open).await,
                Some(SupervisorCommand::Stop(StopMode::Graceful)) => break self.finish(open).await,
                Some(SupervisorCommand::Release) => {
                    if let ReleaseEnd::Closed(failure) = self.release(shared, open, stage).await {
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
            match self.advance(shared, open, stage, began).await {
                Continue(next) => stage = next,
                Break(failure) => break failure,
            }
        };
        WatchEnd::Closed(failure)
    }

    /// Returns how long to wait for a notification. None is sent for the connect timeout, nor for the last confirmation.
    fn wait_limit(&self, open: &OpenPipeline, stage: Stage, age: Duration) -> Option<Duration> {
        if stage == Stage::Ended {
            return None;
        }
        let is_connecting = stage == Stage::AwaitingTables || self.phase() == Phase::Deploying;
        let polls = stage == Stage::AwaitingParts || open.drains_sessions;
        let connects_until = is_connecting.then(|| CONNECT_LIMIT.saturating_sub(age));
        connects_until.into_iter().chain(polls.then_some(POLL_INTERVAL)).min()
    }

    /// Reports the state of the pipeline, and returns its next stage, or its failure if any once it has closed.
    async fn advance(
        &self,
        shared: &ExecutorShared,
        open: &Arc<OpenPipeline>,
        stage: Stage,
        began: Instant,
    ) -> ControlFlow<Option<MemberError>, Stage> {
        let is_placed = open.order.is_some();
        let all = open.pipeline.ends();
        let ends = if began.elapsed() < CONNECT_LIMIT { open.pipeline.needed_ends() } else { all.clone() };
        if is_placed && phase::are_superseded(&ends) {
            return Break(abort(open).await);
        }
        if stage == Stage::Ended {
            return Continue(Stage::Ended);
        }
        let next = match if is_placed { open.run.ended() } else { None } {
            Some(Ok(())) if open.pipeline.awaits_parts() => Stage::AwaitingParts,
            Some(result) => return self.end(shared, open, result).await,
            None if ends.len() < all.len() => Stage::AwaitingTables,
            None => Stage::Running,
        };
        self.report(shared, open, &ends, began.elapsed());
        Continue(next)
    }

    /// Closes a pipeline whose dataflow has ended.
    async fn end(
        &self,
        shared: &ExecutorShared,
        open: &Arc<OpenPipeline>,
        result: Result<(), RunError>,
    ) -> ControlFlow<Option<MemberError>, Stage> {
        // A pipeline that has read all its input must not restart when one of its workers leaves.
        if let Some(member_watch) = &open.member_watch {
            member_watch.stop_watching();
        }
        if let Some(failure) = failure(open, result.err()).await {
            _ = abort(open).await;
            return Break(Some(failure));
        }
        close(open, Instant::now() + GRACE).await;
        if let Some(lost) = lost_member(open) {
            return Break(Some(lost));
        }
        if open.pipeline.unconfirmed() == 0 {
            self.report_phase(shared, Phase::Running);
        }
        Continue(Stage::Ended)
    }

    /// Reports the subscriptions and the phase of a pipeline that has been open for `age`.
    fn report(&self, shared: &ExecutorShared, open: &OpenPipeline, ends: &[EndpointStatus], age: Duration) {
        let subscribed = open.take_subscribed();
        // It is about to restart. By then it must have been running, or its last checkpoint would be refused.
        let is_draining = open.drains_sessions && subscribed.is_none() && self.phase() == Phase::Deploying;
        let of_ends = || phase::phase(ends, &self.phase(), age);
        let phase = match self.trouble().map_or_else(of_ends, |reason| Phase::Degraded { reason }) {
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
}
