//! The values of event time that stored state refers to.

use super::gaps::Gaps;

/// The watermark before any input.
pub const NEVER: i64 = i64::MIN;

/// The watermark at the end of input.
pub const FOREVER: i64 = i64::MAX;

/// By how many ns the clock of a key has been set forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStep(pub i64);

impl ClockStep {
    pub fn corrected(self, time: i64) -> i64 {
        if time == NEVER || time == FOREVER { time } else { time.saturating_add(self.0) }
    }
}

/// The time that an operator had when its state was saved.
#[derive(Clone)]
pub(crate) struct RestoredClock {
    pub watermark: i64,
    /// The time up to which a sequence or join had taken its records.
    pub records: i64,
    pub gaps: Gaps,
}

impl RestoredClock {
    pub const TIMELESS: &'static RestoredClock = &RestoredClock { watermark: NEVER, records: NEVER, gaps: Gaps::EMPTY };
}
