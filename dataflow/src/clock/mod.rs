//! Computes event time from what the intake states about sources (ADR 49).
//!
//! ```text
//!                  ┌─► StreamClock: one watermark ─────────┐
//!  chunk header ───┤                                       ├──► Progress ──► operator
//!                  └─► KeyTimes: a watermark for each key ─┘
//! ```
//! Invariants: time depends only on the chunks and their order. An operator reads no header to learn it. A reader's
//! watermark does not pass a result before that has arrived.

mod gaps;
pub mod history;
mod jumps;
pub(crate) mod keys;
mod producers;
mod progress;
mod stream;
mod watermark;

pub(crate) use gaps::RecordedGaps;
pub use gaps::{Gap, Gaps};
pub use jumps::ClockJumps;
pub(crate) use producers::Producers;
pub use progress::{EndOfHistory, LookupProgress, Progress, ProgressKey};
pub(crate) use stream::{RestoredClock, StreamClock, stream_watermark};
pub use watermark::{SavedWatermark, Watermark, WatermarkSpan};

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
