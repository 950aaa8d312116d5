//! The latest events of a history, which show whether it has a live event. Pure.

use rarog_dataflow::state::time::FOREVER;
use std::collections::HashMap;
use std::sync::Arc;

/// At least this many of the latest records are compared. No checkpoint stores them.
pub const MAX_RECENT: usize = 200_000;

#[derive(Clone, Debug, PartialEq)]
pub struct RecentEvents {
    /// It has all events after this time.
    after: i64,
    /// By fingerprint, the events that no live one has matched yet.
    counts: Arc<HashMap<u64, u32>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Found,
    Missing,
    Unknown,
}

impl Default for RecentEvents {
    fn default() -> RecentEvents {
        RecentEvents::new(FOREVER, HashMap::new())
    }
}

impl RecentEvents {
    pub fn new(after: i64, counts: HashMap<u64, u32>) -> RecentEvents {
        RecentEvents { after, counts: Arc::new(counts) }
    }

    /// Looks for a live event. Each historical event matches at most one.
    pub fn take(&mut self, time: i64, hash: u64) -> Presence {
        if self.counts.get(&hash).is_some_and(|count| *count > 0) {
            Arc::make_mut(&mut self.counts).entry(hash).and_modify(|count| *count -= 1);
            Presence::Found
        } else if time > self.after {
            Presence::Missing
        } else {
            Presence::Unknown
        }
    }
}
