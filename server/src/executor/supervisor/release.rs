//! Hands over the state of a pipeline that moves.

use super::stages::Stage;
use super::{GRACE, POLL_INTERVAL, PipelineSupervisor, SupervisorCommand, abort, close, failure, lost_member};
use crate::executor::open::OpenPipeline;
use crate::executor::tasks::run_blocking;
use crate::executor::{ExecutorShared, phase};
use rarog_control::agent::executor::{ExecutorEvent, ReleasedState, STILL_VERIFYING};
use rarog_model::state::{CheckpointId, Phase};
use rarog_runtime::checkpoint::{FinalCheckpoint, self_contained};
use rarog_runtime::pipeline::distributed::MemberError;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a release waits for the check of the last checkpoint, before it is refused until that has ended.
const VERIFY_LIMIT: Duration = Duration::from_secs(1);

/// How long the result of that check counts.
const VERIFIED_FOR: Duration = Duration::from_secs(10);

/// The outcome of a release.
pub(super) enum ReleaseEnd {
    /// The pipeline runs as before.
    StillRunning,
    /// The pipeline closed, with its failure if any.
    Closed(Option<MemberError>),
}

/// Returns why a pipeline cannot be released now.
fn release_blocker(open: &OpenPipeline, stage: Stage) -> Option<String> {
    let ends = open.pipeline.needed_ends();
    let is_busy = open.pipeline.unconfirmed() > 0 || phase::has_connected_source(&ends);
    match phase::phase(&ends, &Phase::Running, Duration::ZERO) {
        Phase::Degraded { reason } if is_busy && stage != Stage::Ended => Some(reason),
        _ if stage == Stage::Ended && open.pipeline.state().is_none() => Some("all its inputs have ended".into()),
        _ => None,
    }
}

impl PipelineSupervisor {
    /// Drains and stops the pipeline, then reports its state. The release is refused if a connection needed for
    /// draining is down, if the inputs have ended without a checkpoint, or until the last checkpoint is verified.
    ///
    /// Once it has begun, it waits as long as it takes: giving up would lose the state.
    pub(super) async fn release(&self, shared: &ExecutorShared, open: &Arc<OpenPipeline>, stage: Stage) -> ReleaseEnd {
        let verified = match release_blocker(open, stage) {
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
            if stage != Stage::Ended {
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
    async fn verify_checkpoint(&self, shared: &ExecutorShared) -> Result<bool, String> {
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

    fn report_released(&self, shared: &ExecutorShared, state: Result<ReleasedState, String>) {
        shared.emit(ExecutorEvent::Released { pipeline: self.pipeline.clone(), epoch: self.epoch, state });
    }
}
