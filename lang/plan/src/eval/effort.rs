//! Cost accounting for traversals of nested collections.
//!
//! The cost is only known during a traversal, because a shared element counts each time it is visited. Traversals
//! therefore count the values they visit, and the evaluation is charged afterwards.

use std::cell::Cell;

thread_local! {
    /// The number of values that this thread has visited.
    static VISITED: Cell<u64> = const { Cell::new(0) };
}

/// Records visited values.
#[inline]
pub fn count(values: usize) {
    VISITED.set(VISITED.get().wrapping_add(values as u64));
}

/// More values than any evaluation may visit.
const UNAFFORDABLE: usize = 1 << 41;

/// Returns `fits`. A value that does not fit its limit costs more than any budget, which ends its evaluation.
#[inline]
pub fn within_limit(fits: bool) -> bool {
    if !fits {
        count(UNAFFORDABLE);
    }
    fits
}

/// Measures the number of values that an evaluation visits.
pub struct EffortMeter {
    seen: u64,
}

impl EffortMeter {
    /// Starts measuring from the current count.
    pub fn start() -> EffortMeter {
        EffortMeter { seen: VISITED.get() }
    }

    /// Returns whether a value has exceeded a limit since the last call.
    pub fn has_exceeded(&mut self) -> bool {
        self.spent() >= UNAFFORDABLE
    }

    /// Returns the number of values visited since the last call.
    #[inline]
    pub fn spent(&mut self) -> usize {
        let now = VISITED.get();
        now.wrapping_sub(std::mem::replace(&mut self.seen, now)) as usize
    }
}
