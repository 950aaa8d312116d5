//! The values of event time that stored state refers to.

use super::gaps::Gaps;

/// The watermark before any input.
pub const NEVER: i64 = i64::MIN;

/// The watermark at the end of input.
pub const FOREVER: i64 = i64::MAX;

/// How the times of a key's state move when its clock has been set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepBack {
    /// Times up to this one were right.
    pub kept: i64,
    /// By how many ns the later ones were ahead.
    pub error: i64,
}

impl StepBack {
    pub fn corrected(self, time: i64) -> i64 {
        if time <= self.kept || time == FOREVER { time } else { time.saturating_sub(self.error).max(self.kept) }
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
