//! Computes event time from what the intake states about sources (ADR 49).
//!
//! ```text
//!                  ┌─► StreamClock: one watermark ─────────┐
//!  chunk header ───┤                                       ├──► Progress ──► operator
//!                  └─► KeyClocks: a watermark for each key ┘
//! ```
//! Invariants: time depends only on the chunks and their order. An operator reads no header to learn it. A reader's
//! watermark does not pass a result before that has arrived.

mod context;
pub mod history;
mod jumps;
pub(crate) mod keys;
pub(crate) mod lagging;
mod outage_log;
mod producers;
mod progress;
mod stream;
mod tolerance;
mod watermark;

pub(crate) use context::ClockContext;
pub use context::{ClockMode, InputMode};
pub use jumps::ClockJumps;
pub use lagging::LaggingKeys;
pub(crate) use producers::Producers;
pub use progress::{EndOfHistory, LookupProgress, Progress, ProgressKey};
pub(crate) use stream::{Outages, SavedClock, StreamClock, stream_watermark};
pub(crate) use tolerance::ShownDisorder;
pub use watermark::{SavedWatermark, Watermark, WatermarkSpan};
