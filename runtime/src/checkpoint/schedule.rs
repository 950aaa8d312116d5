//! When the next checkpoint is due. Pure: the clock is an argument.

use std::time::{Duration, Instant};

/// Checkpoints take at most `1 / SHARE` of the run time.
const SHARE: u32 = 10;

/// An urgent checkpoint starts immediately if the last one took no longer than this.
const CHEAP: Duration = Duration::from_millis(10);
/// The same threshold when outputs are waiting. Any delay adds to their latency, so checkpoints may run back to back.
const CHEAP_FOR_OUTPUTS: Duration = Duration::from_millis(100);

/// A longer checkpoint counts in full only if the one before was as long: the process may have been suspended.
const PLAUSIBLE_COST: Duration = Duration::from_millis(500);

/// The cap on the interval after a failed checkpoint.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The urgency of the next checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointDemand {
    None,
    /// A source or a caller is waiting.
    Urgent,
    /// Outputs are sent only when it is stored.
    Outputs,
}

#[derive(Debug)]
pub struct CheckpointSchedule {
    /// `None` takes a checkpoint after every chunk.
    interval: Option<Duration>,
    min_interval: Duration,
    last: Instant,
    cost: Duration,
    /// How long the last checkpoint really took.
    measured_cost: Duration,
    in_progress: bool,
    /// Whether the last checkpoint could not be stored.
    has_failed: bool,
}

impl CheckpointSchedule {
    /// Without an interval, a checkpoint is due after every chunk.
    pub fn new(interval: Option<Duration>, now: Instant) -> CheckpointSchedule {
        CheckpointSchedule {
            interval,
            min_interval: Duration::ZERO,
            last: now,
            cost: Duration::ZERO,
            measured_cost: Duration::ZERO,
            in_progress: false,
            has_failed: false,
        }
    }

    pub fn with_min_interval(self, min_interval: Duration) -> CheckpointSchedule {
        CheckpointSchedule { min_interval, ..self }
    }

    /// The remainder of the minimum interval, which waiting outputs and sources do not override.
    pub fn throttled_for(&self, now: Instant) -> Duration {
        self.min_interval.saturating_sub(now.saturating_duration_since(self.last))
    }

    /// The time until the next checkpoint is due; `None` while one is in progress. Demand overrides the interval, unless
    /// the last checkpoint failed.
    pub fn due_in(&self, now: Instant, demand: CheckpointDemand) -> Option<Duration> {
        let Some(interval) = self.interval else { return Some(Duration::ZERO) };
        let wait = match demand {
            _ if self.has_failed => interval.min(RETRY_INTERVAL).max(self.cost * (SHARE - 1)),
            CheckpointDemand::Urgent => self.cost.saturating_sub(CHEAP) * (SHARE - 1),
            CheckpointDemand::Outputs if self.cost <= CHEAP_FOR_OUTPUTS => Duration::ZERO,
            CheckpointDemand::Outputs => self.cost,
            CheckpointDemand::None => interval.max(self.cost * (SHARE - 1)),
        };
        (!self.in_progress).then(|| wait.saturating_sub(now.saturating_duration_since(self.last)))
    }

    pub fn begin(&mut self) {
        self.in_progress = true;
    }

    /// Records the end of a checkpoint that took `cost`.
    pub fn done(&mut self, now: Instant, cost: Duration, has_failed: bool) {
        let cost = cost.min(std::mem::replace(&mut self.measured_cost, cost).max(PLAUSIBLE_COST));
        (self.last, self.cost, self.in_progress, self.has_failed) = (now, cost, false, has_failed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::machine::{CheckpointInput, CheckpointMachine};

    #[test]
    fn only_explicit_requests_override_the_minimum_interval() {
        let start = Instant::now();
        let minimum = Duration::from_secs(2);
        let schedule = CheckpointSchedule::new(Some(Duration::from_secs(1)), start).with_min_interval(minimum);
        let mut machine = CheckpointMachine::new("p", Some(schedule), None);
        machine.step(CheckpointInput::Hurry, start);
        assert_eq!((machine.due_in(start), machine.due_in(start + minimum)), (Some(minimum), Some(Duration::ZERO)));
        machine.step(CheckpointInput::Demand, start);
        assert_eq!(machine.due_in(start), Some(Duration::ZERO));
    }

    #[test]
    fn one_slow_checkpoint_delays_the_next_briefly() {
        let now = Instant::now();
        let slow = Duration::from_secs(68);
        let mut schedule = CheckpointSchedule::new(Some(Duration::from_secs(1)), now);
        for expected in [PLAUSIBLE_COST, slow] {
            schedule.done(now, slow, false);
            assert_eq!(schedule.due_in(now, CheckpointDemand::Outputs), Some(expected));
        }
    }

    #[test]
    fn paces_by_interval_cost_and_demand() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let ms = |ms: u64| Some(Duration::from_millis(ms));
        let mut pace = CheckpointSchedule::new(ms(100), start);
        let due_in = |pace: &CheckpointSchedule, now| pace.due_in(at(now), CheckpointDemand::None);
        let urgent_in = |pace: &CheckpointSchedule, now| pace.due_in(at(now), CheckpointDemand::Urgent);
        assert_eq!((due_in(&pace, 30), due_in(&pace, 150)), (ms(70), ms(0)));
        assert_eq!(urgent_in(&pace, 30), ms(0));
        pace.begin();
        assert_eq!((due_in(&pace, 400), urgent_in(&pace, 400)), (None, None));
        pace.done(at(200), Duration::from_millis(5), false);
        assert_eq!(due_in(&pace, 250), ms(50));
        pace.done(at(300), Duration::from_millis(50), false);
        assert_eq!((due_in(&pace, 300), urgent_in(&pace, 300)), (ms(450), ms(360)));
        assert_eq!(pace.due_in(at(300), CheckpointDemand::Outputs), ms(0));
        pace.done(at(400), CHEAP, false);
        assert_eq!((due_in(&pace, 400), urgent_in(&pace, 400)), (ms(100), ms(0)));
        pace.done(at(500), Duration::from_millis(300), false);
        assert_eq!(pace.due_in(at(600), CheckpointDemand::Outputs), ms(200));
        pace.done(at(700), Duration::ZERO, true);
        assert_eq!(urgent_in(&pace, 710), ms(90), "retries are delayed after a failure");
        assert_eq!(CheckpointSchedule::new(None, start).due_in(start, CheckpointDemand::None), ms(0));
    }
}
