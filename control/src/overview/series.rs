//! A time series of the last hour's activity. The step size grows with the time span covered.
//!
//! Invariant: there are at most [`STEPS`] steps, so memory use is bounded.

use super::HISTORY_MS;
use rarog_api::types::{Activity, History, Moment};
use std::collections::VecDeque;

const SHORTEST_MS: u64 = 2_000;
const LONGEST_MS: u64 = 16_000;
const STEPS: usize = (HISTORY_MS / LONGEST_MS) as usize;

#[derive(Debug)]
pub(super) struct Series {
    step_ms: u64,
    /// The index of the first step, counted from the Unix epoch.
    first: u64,
    steps: VecDeque<SeriesStep>,
    /// The total over all steps.
    dead_letters: u64,
}

/// Sums over the observations of one step.
#[derive(Clone, Copy, Debug, Default)]
struct SeriesStep {
    observations: u32,
    events_in: f32,
    events_out: f32,
    cpu: f32,
    lag_ms: Option<f32>,
    dead_letters: u32,
}

impl SeriesStep {
    fn add(&mut self, more: SeriesStep) {
        self.observations = self.observations.saturating_add(more.observations);
        self.events_in += more.events_in;
        self.events_out += more.events_out;
        self.cpu += more.cpu;
        self.lag_ms = self.lag_ms.into_iter().chain(more.lag_ms).reduce(f32::max);
        self.dead_letters = self.dead_letters.saturating_add(more.dead_letters);
    }
}

impl Series {
    /// Creates a series that starts at the given Unix time.
    pub fn new(now_ms: u64) -> Series {
        Series { step_ms: SHORTEST_MS, first: now_ms / SHORTEST_MS, steps: VecDeque::new(), dead_letters: 0 }
    }

    /// Records an observation and the number of dead letters since the previous one.
    pub fn add(&mut self, now_ms: u64, activity: Option<&Activity>, dead_letters: u64) {
        let step = self.step_at(now_ms);
        let before = step.dead_letters;
        let dead_letters = u32::try_from(dead_letters).unwrap_or(u32::MAX);
        step.add(activity.map_or(SeriesStep { dead_letters, ..SeriesStep::default() }, |of| SeriesStep {
            observations: 1,
            events_in: of.events_in_per_second as f32,
            events_out: of.events_out_per_second as f32,
            cpu: of.cpu as f32,
            lag_ms: of.busy_lag_ms().map(|lag| lag.max(0) as f32),
            dead_letters,
        }));
        self.dead_letters += u64::from(step.dead_letters - before);
    }

    /// Records the same activity at each of these times.
    pub fn fill(&mut self, times_ms: &[u64], activity: Option<&Activity>) {
        for at_ms in times_ms {
            self.add(*at_ms, activity, 0);
        }
    }

    /// Returns the step for `now_ms`, filling any gap with empty steps. After a small backward clock jump, this is the
    /// last step. A jump longer than the history resets the series.
    fn step_at(&mut self, now_ms: u64) -> &mut SeriesStep {
        let end_ms = (self.first + self.steps.len() as u64) * self.step_ms;
        if now_ms > end_ms + HISTORY_MS || now_ms + 4 * LONGEST_MS < end_ms {
            *self = Series::new(now_ms);
        }
        while self.steps.is_empty() || self.first + (self.steps.len() as u64) <= now_ms / self.step_ms {
            match self.steps.len() {
                STEPS if self.step_ms < LONGEST_MS => self.halve(),
                STEPS => {
                    self.dead_letters -= self.steps.pop_front().map_or(0, |step| step.dead_letters.into());
                    self.first += 1;
                }
                _ => self.steps.push_back(SeriesStep::default()),
            }
        }
        self.steps.back_mut().expect("the loop adds a step")
    }

    /// Merges adjacent pairs of steps.
    fn halve(&mut self) {
        let steps = std::mem::take(&mut self.steps);
        let first = self.first;
        (self.first, self.step_ms) = (first / 2, self.step_ms * 2);
        for (number, step) in (first..).zip(steps) {
            match self.steps.back_mut() {
                Some(last) if number % 2 == 1 => last.add(step),
                _ => self.steps.push_back(step),
            }
        }
        self.dead_letters = self.steps.iter().map(|step| u64::from(step.dead_letters)).sum();
    }

    /// Returns the total over all steps.
    pub fn dead_letters(&self) -> u64 {
        self.dead_letters
    }

    /// All steps, without a timeline.
    pub fn history(&self, until: Moment) -> History {
        let column = |of: fn(&SeriesStep) -> Option<f32>| self.steps.iter().map(of).collect();
        fn mean(sum: f32, step: &SeriesStep) -> Option<f32> {
            (step.observations > 0).then(|| sum / step.observations as f32)
        }
        History {
            from: Moment(self.first * self.step_ms),
            until,
            step_ms: self.step_ms,
            events_in_per_second: column(|step| mean(step.events_in, step)),
            events_out_per_second: column(|step| mean(step.events_out, step)),
            cpu: column(|step| mean(step.cpu, step)),
            lag_ms: column(|step| step.lag_ms),
            dead_letters: column(|step| {
                (step.observations > 0 || step.dead_letters > 0).then_some(step.dead_letters as f32)
            }),
            timeline: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_003_000;

    fn activity(events_in_per_second: f64) -> Activity {
        Activity { events_in_per_second, lag_ms: Some(events_in_per_second as i64), ..Activity::default() }
    }

    #[test]
    fn steps_coarsen_and_expire_after_an_hour() {
        let mut series = Series::new(START_MS);
        for second in 0..3 * 3600 {
            let now_ms = START_MS + second * 1000;
            series.add(now_ms, Some(&activity(second as f64)), 1);
            if ![10, 460, 1000, 3000, 10_000].contains(&second) {
                continue;
            }
            let history = series.history(Moment(now_ms));
            let steps = history.events_in_per_second.len() as u64;
            assert!(steps <= STEPS as u64 && history.from.0 + steps * history.step_ms > now_ms, "{second}");
            assert!(history.from.0 <= START_MS.max(now_ms - HISTORY_MS + LONGEST_MS), "{second}");
            // The second step is complete, and each observed value equals its own timestamp.
            let begins = (history.from.0 + history.step_ms - START_MS) as f32 / 1e3;
            let seconds = history.step_ms as f32 / 1e3;
            assert_eq!(history.events_in_per_second[1], Some(begins + (seconds - 1.0) / 2.0), "{second}");
            assert_eq!((history.lag_ms[1], history.dead_letters[1]), (Some(begins + seconds - 1.0), Some(seconds)));
            assert_eq!(series.dead_letters() as f32, history.dead_letters.iter().flatten().sum::<f32>());
        }
        assert!((3584..=3600).contains(&series.dead_letters()), "{}", series.dead_letters());
    }

    #[test]
    fn handles_gaps_and_clock_jumps() {
        let mut series = Series::new(START_MS);
        series.add(START_MS, Some(&activity(1.0)), 0);
        series.add(START_MS + 2000, None, 0);
        series.add(START_MS + 6000, Some(&activity(2.0)), 5);
        series.add(START_MS + 1000, Some(&activity(4.0)), 0);
        assert_eq!(series.history(Moment(0)).events_in_per_second, [Some(1.0), None, None, Some(3.0)]);
        for leap in [START_MS + 400 * HISTORY_MS, 5000] {
            series.add(leap, Some(&activity(7.0)), 0);
            assert_eq!((series.history(Moment(0)).events_in_per_second, series.dead_letters()), (vec![Some(7.0)], 0));
        }
    }
}
