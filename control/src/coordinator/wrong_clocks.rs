//! Finds the servers whose wall clocks differ from those of the others.

use rarog_model::ids::{CoordinatorId, WorkerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Well above the delay of a report, and well below the default of `--max-ahead`.
const TOLERANCE_SECONDS: i64 = 10;

/// By how many seconds each wrong clock is ahead of the median.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WrongClocks {
    pub workers: BTreeMap<WorkerId, i64>,
    pub coordinators: BTreeMap<CoordinatorId, i64>,
}

impl WrongClocks {
    /// Compares what the clocks show at one instant, as Unix time in ms.
    pub fn among(workers: Vec<(WorkerId, u64)>, coordinators: Vec<(CoordinatorId, u64)>) -> WrongClocks {
        let mut times: Vec<u64> = workers.iter().map(|of| of.1).chain(coordinators.iter().map(|of| of.1)).collect();
        times.sort_unstable();
        let Some(&median) = times.get(times.len() / 2) else { return WrongClocks::default() };
        WrongClocks { workers: far_from(median, workers), coordinators: far_from(median, coordinators) }
    }
}

fn far_from<K: Ord>(median: u64, clocks: Vec<(K, u64)>) -> BTreeMap<K, i64> {
    let offsets = clocks.into_iter().map(|(server, ms)| (server, ((ms as f64 - median as f64) / 1e3).round() as i64));
    offsets.filter(|(_, seconds)| seconds.abs() > TOLERANCE_SECONDS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_minority_even_if_it_leads() {
        let workers =
            [("a", 1_000_000), ("b", 1_003_000), ("c", 8_200_000)].map(|(name, ms)| (WorkerId::new(name), ms));
        let wrong = WrongClocks::among(workers.into(), vec![(1, 910_000), (2, 999_000)]);
        assert_eq!(wrong.workers, BTreeMap::from([(WorkerId::new("c"), 7200)]));
        assert_eq!(wrong.coordinators, BTreeMap::from([(1, -90)]));
        assert_eq!(WrongClocks::among(Vec::new(), Vec::new()), WrongClocks::default());
    }
}
