//! The records of a chunk that had no timestamp, and got their arrival time.

use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Where a record has its event time from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Timestamp,
    Arrival,
}

/// Ascending runs of record indices. Most chunks have none, or one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UntimedRecords(Vec<Range<u32>>);

impl UntimedRecords {
    /// Adds a record after all others.
    #[inline]
    pub fn push(&mut self, record: u32) {
        match self.0.last_mut() {
            Some(run) if run.end == record => run.end += 1,
            _ => self.0.push(record..record + 1),
        }
    }

    /// Keeps those among the first `records`.
    pub fn truncate(&mut self, records: u32) {
        self.0.truncate(self.0.partition_point(|run| run.start < records));
        if let Some(run) = self.0.last_mut() {
            run.end = run.end.min(records);
        }
    }

    #[inline]
    pub fn contains(&self, record: u32) -> bool {
        self.0.get(self.0.partition_point(|run| run.end <= record)).is_some_and(|run| run.start <= record)
    }

    pub fn timing(&self, record: u32) -> Timing {
        if self.contains(record) { Timing::Arrival } else { Timing::Timestamp }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_the_records_that_were_pushed_and_kept() {
        let pushed = [0, 1, 4, 6, 7, 8];
        for kept in 0..10 {
            let mut untimed = UntimedRecords::default();
            for record in pushed {
                untimed.push(record);
            }
            untimed.truncate(kept);
            for record in 0..10 {
                assert_eq!(untimed.contains(record), record < kept && pushed.contains(&record), "{record} of {kept}");
            }
            assert_eq!(untimed.is_empty(), kept == 0);
        }
    }
}
