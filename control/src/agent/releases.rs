//! How a placement releases its pipeline: it stops, and hands its state to the successor.
//!
//! ```text
//!   Release ─────> executor.release ──state──> kept here, and sent to the successor, unless that begins with the last
//!                       │                    checkpoint ──> Released
//!                       │ not now                                      └── not taken ──> Stranded: it runs here again
//!                       └──> retried                                                     under a higher epoch
//!   newer order ─> executor.release ──state──> kept here for it
//! ```

use super::assignments::Assignments;
use super::endings::{RequestedState, Successor};
use super::executor::{ReleasedState, STILL_VERIFYING, StopMode};
use super::handover::Handover;
use super::preparations::{PREPARATION_LIMIT, PlannedMove};
use super::tracked_assignment::{AssignmentStage, TrackedAssignment, keeps_state};
use rarog_api::wire::InstallOrder;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::Phase;
use std::time::Duration;

/// The graceful stop timeout when a newer placement of the pipeline is waiting to start here.
const REPLACE_LIMIT: Duration = Duration::from_secs(2);

/// The stop timeout when the newer placement inherits the state.
const REPLACE_WITH_STATE_LIMIT: Duration = Duration::from_secs(10);

impl Assignments {
    /// Stops the running placement in favor of a newer one on this worker, which inherits its state.
    pub(super) fn replace(&mut self, order: &InstallOrder, now: Duration) {
        let key = &order.pipeline;
        let Some(old) = self.assignments.get(key) else { return };
        let epoch = old.order.epoch;
        let is_newest = order.last_run.as_ref().is_none_or(|run| run.epoch <= epoch);
        let inherits_state = is_newest && (keeps_state(order) || keeps_state(&old.order));
        if inherits_state && self.executor.release(key, epoch).is_ok() {
            self.endings.release(key, epoch, None);
            self.endings.stop(key, epoch, now + REPLACE_WITH_STATE_LIMIT);
        } else if self.executor.stop(key, epoch, StopMode::Graceful).is_ok() {
            self.endings.forget_release(key, epoch);
            self.endings.stop(key, epoch, now + REPLACE_LIMIT);
        }
    }

    /// Handles an order to move a pipeline to another worker. If the executor does not run it yet, the state request is
    /// deferred.
    pub(super) fn release(&mut self, key: &PipelineKey, epoch: EpochNumber, successor: Successor, now: Duration) {
        let Some(assignment) = self.assignments.get(key).filter(|assignment| assignment.order.epoch == epoch) else {
            return;
        };
        match assignment.stage {
            AssignmentStage::Unconfirmed | AssignmentStage::HandingOver | AssignmentStage::Failed => return,
            AssignmentStage::Queued
            | AssignmentStage::Recording { .. }
            | AssignmentStage::Restoring(_)
            | AssignmentStage::Installed => {}
        }
        let is_same =
            |release: &RequestedState| release.successor.as_ref().is_some_and(|known| known.url == successor.url);
        if self
            .endings
            .pending_release(key, epoch)
            .is_some_and(|release| release.retry_at.is_some() && is_same(release))
        {
            return;
        }
        let is_prepared = assignment.stage == AssignmentStage::Installed;
        if is_prepared && keeps_state(&assignment.order) && !assignment.order.is_in_memory {
            self.moves.push(PlannedMove { order: assignment.order.clone(), successor: successor.clone() });
            self.endings.release(key, epoch, Some(successor));
            return self.endings.schedule_release(key, epoch, now + PREPARATION_LIMIT);
        }
        // If a release is under way already, its state goes to the newest successor.
        self.endings.release(key, epoch, Some(successor));
        self.request_release(key, epoch, now);
    }

    /// Handles the result of preparing a successor. If it is unreachable, the pipeline keeps running and the
    /// coordinators decide what to do.
    pub fn prepared(&mut self, planned: PlannedMove, result: Result<(), String>, now: Duration) {
        let key = &planned.order.pipeline;
        let epoch = planned.order.epoch;
        let is_current = |release: &RequestedState| {
            release.retry_at.is_some() && release.successor.as_ref().is_some_and(|it| it.url == planned.successor.url)
        };
        if !self.endings.pending_release(key, epoch).is_some_and(is_current) {
            return;
        }
        match result {
            Ok(()) => {
                self.endings.schedule_release(key, epoch, now);
                self.retry_releases(now);
            }
            Err(why) => tracing::warn!(pipeline = %key, why, "{} is not responding", planned.successor.url),
        }
    }

    /// Requests the state of a placement from the executor.
    fn request_release(&mut self, key: &PipelineKey, epoch: EpochNumber, now: Duration) {
        if self.executor.release(key, epoch).is_ok() {
            return;
        }
        match self
            .assignments
            .get(key)
            .filter(|assignment| assignment.order.epoch == epoch)
            .map(|assignment| &assignment.stage)
        {
            Some(AssignmentStage::Queued | AssignmentStage::Recording { .. } | AssignmentStage::Restoring(_)) => {
                self.endings.retry_later(key, epoch, now)
            }
            _ => self.endings.forget_release(key, epoch),
        }
    }

    /// Handles the executor's result of a release.
    pub(super) fn released(
        &mut self,
        key: &PipelineKey,
        epoch: EpochNumber,
        state: Result<ReleasedState, String>,
        now: Duration,
        now_ms: u64,
    ) {
        let Some(release) = self.endings.pending_release(key, epoch).cloned() else { return };
        let state = match state {
            Ok(state) => state,
            Err(why) => {
                tracing::debug!(pipeline = %key, why, "cannot release the pipeline yet");
                if why == STILL_VERIFYING && self.assignments.get(key).is_some_and(|newest| newest.order.epoch > epoch)
                {
                    self.endings.stop(key, epoch, now + REPLACE_WITH_STATE_LIMIT);
                }
                return self.endings.retry_later(key, epoch, now);
            }
        };
        self.endings.forget_release(key, epoch);
        match &state {
            ReleasedState::Carried(state) => self.states.keep(key.clone(), epoch, state.clone()),
            ReleasedState::Committed(id) => _ = self.committed.insert(key.clone(), *id),
        }
        let is_newest = |assignment: &&mut TrackedAssignment| assignment.order.epoch == epoch;
        if let Some(assignment) = self.assignments.get_mut(key).filter(is_newest) {
            assignment.stage = AssignmentStage::HandingOver;
        }
        let Some(successor) = release.successor else {
            // A newer placement starts here.
            return self.handed_over(key, epoch, Ok(()), now_ms);
        };
        match state {
            ReleasedState::Carried(state) => {
                self.handovers.push(Handover { pipeline: key.clone(), epoch, successor, state });
            }
            ReleasedState::Committed(_) => self.handed_over(key, epoch, Ok(()), now_ms),
        }
    }

    /// Retries the state requests that are due.
    pub(super) fn retry_releases(&mut self, now: Duration) {
        for (key, epoch) in self.endings.take_due_releases(now) {
            self.request_release(&key, epoch, now);
        }
    }

    /// Handles the result of sending a state to the successor.
    pub fn handed_over(&mut self, key: &PipelineKey, epoch: EpochNumber, result: Result<(), String>, now_ms: u64) {
        let waits = |assignment: &TrackedAssignment| {
            assignment.order.epoch == epoch
                && assignment.stage == AssignmentStage::HandingOver
                && !is_release_reported(assignment)
        };
        match result {
            _ if !self.assignments.get(key).is_some_and(waits) => {}
            Ok(()) => self.set_phase(key, Phase::Released, now_ms),
            Err(reason) => self.strand(key, &format!("its state could not be handed over: {reason}"), now_ms),
        }
    }

    /// Reports that the successor did not take the state of a released pipeline, so that the pipeline runs here again.
    /// If the successor has the state already, the coordinators decide.
    pub(super) fn strand(&mut self, key: &PipelineKey, reason: &str, now_ms: u64) {
        if self.assignments.get(key).is_some_and(|assignment| !is_release_reported(assignment)) {
            tracing::warn!(pipeline = %key, reason, "the pipeline resumes on this worker");
            self.set_phase(key, Phase::Stranded { reason: reason.into() }, now_ms);
        }
    }
}

/// Returns whether the outcome of a release was reported to the coordinators.
fn is_release_reported(assignment: &TrackedAssignment) -> bool {
    matches!(assignment.phase, Phase::Released | Phase::Stranded { .. })
}
