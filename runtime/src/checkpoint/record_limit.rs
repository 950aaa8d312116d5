//! The number of records after which a checkpoint is taken before its interval. The pipeline pauses while their changes are
//! serialized, so there must not be too many.
//!
//! Repeated changes to the same keys add no cost. The limit is therefore derived from the last pause, and grows while
//! pauses stay short.

use rarog_dataflow::run::SnapshotPause;
use std::time::Duration;

/// The initial limit. Most operators serialize this many changed keys, out of a million, within [`TARGET_PAUSE`].
const INITIAL_LIMIT: usize = 4_000;
/// The minimum limit. Below it, checkpoints would dominate the run time for any operator.
const MIN_LIMIT: usize = 1_000;
const TARGET_PAUSE: Duration = Duration::from_millis(3);
/// If most of the state was serialized within this time, the limit doubles, because more records may not lengthen the
/// pause.
const MAX_FULL_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct RecordLimit {
    limit: usize,
    /// Records since the last checkpoint began.
    since: usize,
    /// Records between the last two checkpoints.
    before: usize,
}

impl Default for RecordLimit {
    fn default() -> RecordLimit {
        RecordLimit { limit: INITIAL_LIMIT, since: 0, before: 0 }
    }
}

impl RecordLimit {
    /// Counts records and returns whether the limit is reached.
    pub fn add(&mut self, records: usize) -> bool {
        self.since += records;
        self.since >= self.limit
    }

    /// Records the start of a checkpoint.
    pub fn begin(&mut self) {
        self.before = std::mem::take(&mut self.since);
    }

    /// Adapts the limit to the pause of the checkpoint that began last.
    pub fn paused(&mut self, pause: SnapshotPause) {
        let records = self.before;
        // Too few records are not a representative sample.
        if records >= MIN_LIMIT / 2 {
            let limit = match pause {
                SnapshotPause { lasted, was_of_most: true } if lasted <= MAX_FULL_PAUSE => 2 * records as u128,
                SnapshotPause { lasted, .. } => records as u128 * TARGET_PAUSE.as_nanos() / lasted.as_nanos().max(1),
            };
            self.limit = usize::try_from(limit).unwrap_or(usize::MAX).max(MIN_LIMIT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit after `rounds` checkpoints that each pause for `pause_ns(records)`.
    fn limit_after(rounds: usize, pause_ns: impl Fn(usize) -> usize) -> usize {
        let mut limit = RecordLimit::default();
        for _ in 0..rounds {
            let mut records = 1000;
            while !limit.add(1000) && records < 20_000_000 {
                records += 1000;
            }
            limit.begin();
            limit.paused(SnapshotPause { lasted: Duration::from_nanos(pause_ns(records) as u64), was_of_most: false });
        }
        limit.limit
    }

    #[test]
    fn limit_adapts_to_pause() {
        assert!(limit_after(30, |_| 2_000_000) > 1_000_000, "the whole state serializes in 2 ms");
        assert_eq!(limit_after(30, |records| records * 100_000), MIN_LIMIT, "each record takes long");
        let bounded = limit_after(30, |records| records * 100);
        assert!(bounded.abs_diff(30_000) < 2000, "{bounded}");
    }

    #[test]
    fn limit_doubles_for_small_state() {
        let mut limit = RecordLimit::default();
        for (ms, was_of_most, next) in
            [(9, true, 2 * INITIAL_LIMIT), (9, false, INITIAL_LIMIT / 3), (12, true, INITIAL_LIMIT / 4)]
        {
            limit.add(INITIAL_LIMIT);
            limit.begin();
            limit.paused(SnapshotPause { lasted: Duration::from_millis(ms), was_of_most });
            assert_eq!(limit.limit, next, "{ms} ms, {was_of_most}");
        }
    }

    #[test]
    fn small_samples_are_ignored() {
        let mut limit = RecordLimit::default();
        assert!(!limit.add(10));
        limit.begin();
        limit.paused(SnapshotPause { lasted: Duration::from_nanos(10), was_of_most: true });
        assert!(!limit.add(INITIAL_LIMIT - 1) && limit.add(1));
    }
}
