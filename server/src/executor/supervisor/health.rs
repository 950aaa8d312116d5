//! Checks a pipeline's progress and memory, at the request of the monitor.

use super::PipelineSupervisor;
use crate::executor::ExecutorShared;
use crate::executor::monitor::{OVERDUE, SLOW_STEP, STALLED_SINK};
use crate::executor::phase::CONNECT_LIMIT;
use crate::executor::state_budget::{BudgetVerdict, StateBudget, StateSizes};
use parking_lot::MutexGuard;
use rarog_connectors::connector::ConnectionState;
use rarog_model::state::Phase;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::run::status::EndpointStatus;
use std::time::{Duration, Instant};

impl PipelineSupervisor {
    /// Returns for how long it has been opening, or one of its operators has been processing one chunk.
    pub fn step_age(&self) -> Option<Duration> {
        let opening = self.state.lock().opening;
        opening.map(|since| since.elapsed()).or_else(|| Some(self.pipeline()?.gauges().turn()?.1))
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
            let of_disk = open.pipeline.env().spill.problem();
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
    pub(in crate::executor) fn is_active(&self) -> bool {
        let records = self.pipeline().map_or(0, |pipeline| pipeline.records());
        let is_in_step = self.step_age().is_some();
        let mut state = self.state.lock();
        let has_read = std::mem::replace(&mut state.records_seen, records) != records;
        has_read || is_in_step || state.trouble.is_some() || state.phase != Phase::Running
    }

    /// Stores the state again if its checkpoints have lost a segment.
    pub(in crate::executor) fn repair_checkpoints(&self, shared: &ExecutorShared, is_lost: bool) {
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
    pub(in crate::executor) fn divide_input(&self, shared: &ExecutorShared) {
        let can_divide = self.open().is_some_and(|open| open.pipeline.intake().can_divide_input());
        if can_divide && self.state.lock().command.is_none() && self.phase() == Phase::Running {
            self.request_restart(shared, "its history has ended, so all its workers can read input".into());
        }
    }
}
