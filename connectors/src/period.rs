//! A span of the past, which sources with a log can read again.

use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub since: SystemTime,
    /// Exclusive. `None` is the end that a source has when it is opened.
    pub until: Option<SystemTime>,
}

impl Period {
    /// Returns its times in ns since the Unix epoch.
    pub fn times(&self) -> RangeInclusive<i64> {
        let ns = |time: SystemTime| time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as i64);
        ns(self.since)..=self.until.map_or(i64::MAX, |until| ns(until) - 1)
    }
}
