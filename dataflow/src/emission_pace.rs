//! Limits the chunk size so that the records that functions emit do not exhaust memory.
//!
//! All results of a chunk are in memory at once. A function with unbounded output starts with one record per chunk, and
//! gets more as long as its calls emit few.

use rarog_plan::plan::{Op, Plan};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Records that functions may emit for one chunk, if a single call does not emit more.
const EMITTED_PER_CHUNK: usize = 16 * 1024;
/// Functions that emit at most this many records per call are not limited.
const SMALL_OUTPUT_RECORDS: u64 = 64;
/// The maximum number of records in a chunk, because the next calls may emit far more than the last ones.
const MAX_RECORDS: usize = 64;

#[derive(Debug, Default)]
pub struct EmissionPace {
    is_limited: bool,
    /// Shortest interval of a timer, ns.
    interval: Option<i64>,
    /// The decaying maximum of the records emitted per call.
    most: AtomicUsize,
}

impl EmissionPace {
    pub fn new(plan: &Plan) -> EmissionPace {
        let emitted = plan.max_emitted();
        let emits_much = |op: &Op| match op {
            Op::Process { function, .. } => {
                emitted.get(*function as usize).is_some_and(|most| most.is_none_or(|most| most > SMALL_OUTPUT_RECORDS))
            }
            _ => false,
        };
        let interval = |op: &Op| if let Op::Timer { interval, .. } = op { Some((*interval).max(1)) } else { None };
        EmissionPace {
            is_limited: plan.nodes.iter().any(|node| emits_much(&node.op)),
            interval: plan.nodes.iter().filter_map(|node| interval(&node.op)).min(),
            most: AtomicUsize::new(EMITTED_PER_CHUNK),
        }
    }

    /// Returns the maximum number of records and timer ticks in the next chunk, if there is a limit.
    pub fn records(&self) -> Option<usize> {
        let most = self.most.load(Ordering::Relaxed).max(1);
        self.is_limited.then(|| (EMITTED_PER_CHUNK / most).clamp(1, MAX_RECORDS))
    }

    /// Returns the shortest timer interval in ns, if there are timers.
    pub fn interval(&self) -> Option<i64> {
        self.interval
    }

    /// Reports the largest number of records that one call emitted in a chunk.
    pub fn emitted(&self, most: usize) {
        let before = self.most.load(Ordering::Relaxed);
        self.most.store(most.max(before - before.div_ceil(16)), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_ramps_up_and_resets_after_burst() {
        let pace = EmissionPace { is_limited: true, interval: None, most: AtomicUsize::new(EMITTED_PER_CHUNK) };
        assert_eq!(pace.records(), Some(1));
        for _ in 0..100 {
            pace.emitted(3);
        }
        assert_eq!(pace.records(), Some(MAX_RECORDS));
        pace.emitted(4096);
        assert_eq!(pace.records(), Some(4));
        pace.emitted(1_000_000);
        assert_eq!(pace.records(), Some(1));
        assert_eq!(EmissionPace::default().records(), None);
    }
}
