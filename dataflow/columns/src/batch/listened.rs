//! Up to when a live run has listened to a source (ADR 59).

use super::{Chunk, IdleClock};
use serde::{Deserialize, Serialize};

/// Times are those of the wall clock, in ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listened {
    /// The messages from before this time can be lost, because no server has queued them.
    pub since: i64,
    /// All that was sent before this time is in earlier chunks. It is `i64::MAX` once the source has ended.
    pub until: i64,
    /// Whether the source is a file, and the run ends with its files.
    pub is_file: bool,
}

impl Default for Listened {
    fn default() -> Listened {
        Listened { since: i64::MIN, until: i64::MIN, is_file: false }
    }
}

impl Listened {
    /// Returns what holds for both.
    pub fn intersection(self, other: Listened) -> Listened {
        Listened {
            since: self.since.max(other.since),
            until: self.until.min(other.until),
            is_file: self.is_file && other.is_file,
        }
    }
}

impl Chunk {
    /// A recording of a program without per-key clocks does not state it. Fresh records and idleness show it then.
    pub fn listened(&self, source: u32) -> Listened {
        if let Some(stated) = &self.listening {
            return stated.get(source as usize).copied().unwrap_or_default();
        }
        let mark = self.idle.as_ref().and_then(|marks| marks.get(source as usize));
        let is_current = if source == self.source && !self.clocks.is_empty() {
            !self.has_waited
        } else {
            matches!(mark, Some(IdleClock::RunsOn(_) | IdleClock::AtWallClock(_)))
        };
        Listened { until: if is_current { self.now.unwrap_or(i64::MIN) } else { i64::MIN }, ..Listened::default() }
    }

    /// Returns the event time to which an embedded session has advanced all keys.
    pub fn advanced_to(&self) -> Option<i64> {
        if self.clocks.is_empty() { None } else { self.ticks }
    }
}
