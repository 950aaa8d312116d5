//! `.window`: time, count and session windows (docs/language/windows.md).

mod calendar;
pub(super) mod combiner;
mod continuity;
pub(super) mod count;
pub(super) mod grid;
pub(super) mod having;
mod input;
mod panes;
pub(super) mod released_filter;
pub(crate) mod rows;
pub(super) mod segment;
pub(crate) mod session;
mod session_ends;
pub(super) mod sliding;
pub(super) mod sliding_sets;
pub(super) mod time_release;
pub(super) mod tumbling;
