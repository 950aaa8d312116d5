//! A span of the past, which sources with a log can read again.

use crate::partitions::PartitionId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// Its clones end at the same records, also while the sources grow.
#[derive(Clone, Debug)]
pub struct Period {
    pub since: SystemTime,
    /// Exclusive. `None` is the present: a log ends where it does when it is first opened.
    pub until: Option<SystemTime>,
    /// When the period was chosen.
    now: SystemTime,
    /// The end offsets, by server and partition.
    ends: Arc<Mutex<HashMap<(String, PartitionId), u64>>>,
}

impl Period {
    pub fn new(since: SystemTime, until: Option<SystemTime>, now: SystemTime) -> Period {
        Period { since, until, now, ends: Arc::default() }
    }

    /// Returns its times in ns since the Unix epoch.
    pub fn times(&self) -> RangeInclusive<i64> {
        let ns = |time: SystemTime| time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as i64);
        ns(self.since)..=ns(self.until.unwrap_or(self.now)) - 1
    }

    /// Returns the end of a partition, which is `found` unless another reader has been there first.
    pub(crate) fn end(&self, server: String, partition: PartitionId, found: u64) -> u64 {
        *self.ends.lock().entry((server, partition)).or_insert(found)
    }
}
