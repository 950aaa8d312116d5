//! Statistics of the pauses during which operators serialize their state.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of recent pauses that quantiles are computed from.
const KEPT: usize = 1000;

#[derive(Debug, Default)]
pub struct CheckpointPauses {
    times: u64,
    sum: Duration,
    last: VecDeque<Duration>,
}

/// The count and sum of all pauses, and quantiles of the recent ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PauseSummary {
    pub times: u64,
    pub sum: Duration,
    pub median: Duration,
    pub p99: Duration,
}

impl CheckpointPauses {
    pub fn add(&mut self, pause: Duration) {
        (self.times, self.sum) = (self.times + 1, self.sum + pause);
        if self.last.len() == KEPT {
            self.last.pop_front();
        }
        self.last.push_back(pause);
    }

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
    fn quantiles_use_recent_pauses() {
        let mut pauses = CheckpointPauses::default();
        assert_eq!(pauses.summary(), PauseSummary::default());
        let ms = Duration::from_millis;
        pauses.add(ms(5000));
        assert_eq!((pauses.summary().median, pauses.summary().p99), (ms(5000), ms(5000)));
        for pause in 1..=1000 {
            pauses.add(ms(pause));
        }
        assert_eq!(pauses.summary(), PauseSummary { times: 1001, sum: ms(505_500), median: ms(500), p99: ms(990) });
    }
}
