//! For how long a pipeline has stood still while its operators wrote their states down.

use std::collections::VecDeque;
use std::time::Duration;

/// Pauses whose quantiles are known.
const KEPT: usize = 1000;

#[derive(Debug, Default)]
pub struct CheckpointPauses {
    times: u64,
    sum: Duration,
    last: VecDeque<Duration>,
}

/// What is known of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PauseSummary {
    pub times: u64,
    /// How long in all.
    pub sum: Duration,
    /// Half of the last ones were no longer.
    pub median: Duration,
    /// Of the last ones 99 in 100 were no longer.
    pub p99: Duration,
}

impl CheckpointPauses {
    /// There was another one.
    pub fn add(&mut self, pause: Duration) {
        (self.times, self.sum) = (self.times + 1, self.sum + pause);
        if self.last.len() == KEPT {
            self.last.pop_front();
        }
        self.last.push_back(pause);
    }

    /// What is known so far.
    pub fn summary(&self) -> PauseSummary {
        let mut last: Vec<Duration> = self.last.iter().copied().collect();
        last.sort_unstable();
        let of =
            |percent: usize| last.get((last.len() * percent).div_ceil(100).max(1) - 1).copied().unwrap_or_default();
        PauseSummary { times: self.times, sum: self.sum, median: of(50), p99: of(99) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_last_ones() {
        let mut pauses = CheckpointPauses::default();
        assert_eq!(pauses.summary(), PauseSummary::default());
        let ms = Duration::from_millis;
        pauses.add(ms(5000));
        assert_eq!((pauses.summary().median, pauses.summary().p99), (ms(5000), ms(5000)));
        (1..=1000).for_each(|pause| pauses.add(ms(pause)));
        assert_eq!(pauses.summary(), PauseSummary { times: 1001, sum: ms(505_500), median: ms(500), p99: ms(990) });
    }
}
