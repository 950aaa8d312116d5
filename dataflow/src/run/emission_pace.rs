//! Limits the chunk size so that the records that functions emit do not exhaust memory.
//!
//! `.process` sends its results in slices, but some operators and sinks hold all those of a chunk at once. If a function with
//! unbounded output feeds one, chunks start with one record, and grow as long as its calls emit few.

use rarog_plan::plan::{NodeId, Op, Plan};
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
        let mut is_reached = vec![false; plan.nodes.len()];
        let mut is_limited = false;
        for (id, node) in (0..).zip(&plan.nodes) {
            let has_much = emits_much(&node.op) || node.inputs.iter().any(|input| is_reached[*input as usize]);
            is_reached[id as usize] = has_much;
            is_limited |= has_much && holds_chunks(plan, id);
        }
        let interval = |op: &Op| if let Op::Timer { interval, .. } = op { Some((*interval).max(1)) } else { None };
        EmissionPace {
            is_limited,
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

fn holds_chunks(plan: &Plan, node: NodeId) -> bool {
    match &plan.nodes[node as usize].op {
        _ if plan.key_clock(node).is_some() => true,
        Op::Table(_) | Op::View(_) | Op::Changes(_) | Op::Enrich(_) => true,
        // Whether a sink keeps its outputs until a checkpoint is known only once it is opened.
        Op::Send { connector, .. } => !matches!(&*plan.connectors[*connector as usize].kind, "file" | "console"),
        _ => false,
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
