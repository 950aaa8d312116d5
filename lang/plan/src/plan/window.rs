//! Window bounds (docs/language/windows.md).

use super::Expr;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The bounds of a window. Times are in ns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Window {
    /// `[s, s + size)` for every multiple `s` of `slide`; tumbling: `slide == size`.
    Time { size: i64, slide: i64 },
    /// Sessions of records at most `gap` apart.
    Session { gap: i64 },
    /// The last `size` records. Fires first after `size` records, then after every `slide` records.
    Count {
        size: u64,
        /// Equal to `size` for a tumbling window.
        slide: u64,
    },
    /// Time windows aligned to a calendar period, a time zone or an offset.
    Calendar(Calendar),
    /// Sessions that also end `max` after their first record.
    LimitedSession { gap: i64, max: i64 },
    /// Consecutive records that have the same value, for at most `max`.
    WhileSame { value: Expr, max: Option<i64> },
}

impl Window {
    pub fn is_session(&self) -> bool {
        matches!(self, Window::Session { .. } | Window::LimitedSession { .. })
    }
}

/// The alignment of time windows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Calendar {
    /// Window length.
    pub period: Period,
    /// Shift of the window start in local time, in ns. Shorter than the period.
    pub offset: i64,
    /// A zone name or UTC offset accepted by [`crate::time_zone::find`]. `None` means UTC.
    pub time_zone: Option<Arc<str>>,
}

/// The length of a calendar window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Period {
    /// As in [`Window::Time`], in ns. In a named time zone, `size` is a multiple of `slide`.
    Time { size: i64, slide: i64 },
    /// Starts on Monday.
    Week,
    /// Starts on the first day of the month.
    Month,
    /// Starts on January 1.
    Year,
}

/// One day in ns.
pub const DAY: i64 = 86_400_000_000_000;

impl Period {
    /// Returns the size, the slide and the start of one window (since the epoch) in ns, or `None` if windows vary in
    /// length.
    pub fn even(self) -> Option<(i64, i64, i64)> {
        match self {
            Period::Time { size, slide } => Some((size, slide, 0)),
            // 5 January 1970 was a Monday.
            Period::Week => Some((7 * DAY, 7 * DAY, 4 * DAY)),
            Period::Month | Period::Year => None,
        }
    }

    /// Returns the minimum and maximum length in ns, ignoring changes of the zone's UTC offset.
    pub fn length(self) -> (i64, i64) {
        match self {
            Period::Time { size, .. } => (size, size),
            Period::Week => (7 * DAY, 7 * DAY),
            Period::Month => (28 * DAY, 31 * DAY),
            Period::Year => (365 * DAY, 366 * DAY),
        }
    }
}
