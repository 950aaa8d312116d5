//! Estimates the size of a state from an incremental snapshot, which writes the changed entries and a rotating sample
//! of the others. Unwritten entries are extrapolated from that sample only, because frequently changed entries can be
//! much larger.

/// Describes the next entries as a sample of a larger set.
#[derive(Clone, Copy, Debug, Default)]
pub struct EntrySample {
    /// Number of following entries in the sample. Entries after them are not extrapolated.
    pub entries: usize,
    /// Number of slots that were scanned to find them, including empty ones.
    pub scanned: usize,
    /// Total number of slots that the sample represents, including the scanned ones.
    pub all: usize,
}

impl EntrySample {
    /// Describes the following `written` entries as a sample of `all` entries.
    pub fn of_all(written: usize, all: usize) -> EntrySample {
        EntrySample { entries: usize::MAX, scanned: written, all }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SizeEstimate {
    sample: EntrySample,
    sample_bytes: usize,
    /// The size of the sample's largest entry, and its entry count.
    largest: usize,
    entries: usize,
    /// The bytes of earlier samples and of entries that are not extrapolated.
    others: u64,
}

impl SizeEstimate {
    /// Starts a new sample.
    pub fn begin(&mut self, sample: EntrySample) {
        *self = SizeEstimate { sample, others: self.bytes(), ..SizeEstimate::default() };
    }

    /// Records the size of the next entry.
    pub fn add(&mut self, bytes: usize) {
        if self.sample.entries == 0 {
            self.others += bytes as u64;
            return;
        }
        self.sample.entries -= 1;
        self.sample_bytes += bytes;
        self.entries += 1;
        self.largest = self.largest.max(bytes);
    }

    /// Returns the estimated size of all entries, written or not. The largest entry of a sample is not extrapolated, so
    /// that a single large key cannot inflate the estimate and stop the pipeline.
    pub fn bytes(&self) -> u64 {
        let EntrySample { scanned: looked_at, all, .. } = self.sample;
        let alone = if self.entries > 1 && all > looked_at { 1 } else { 0 };
        let like_others = self.sample_bytes - alone * self.largest;
        let places = looked_at.saturating_sub(alone).max(1);
        let estimate = like_others as u128 * (all - alone.min(all)) as u128 / places as u128;
        self.others + (alone * self.largest) as u64 + estimate as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_entries_are_not_extrapolated() {
        let mut estimate = SizeEstimate::default();
        // Ten of a thousand slots are rewritten, and two of those are empty. A hundred other keys have changed.
        estimate.begin(EntrySample { entries: 8, scanned: 10, all: 1000 });
        for _ in 0..8 {
            estimate.add(50);
        }
        for _ in 0..100 {
            estimate.add(10_000);
        }
        let sampled = 50 + 7 * 50 * 999 / 9;
        assert_eq!(estimate.bytes(), sampled + 1_000_000);
        // 30 of 300 records are written as one entry.
        estimate.begin(EntrySample::of_all(30, 300));
        estimate.add(600);
        assert_eq!(estimate.bytes(), sampled + 1_000_000 + 6_000);
        estimate.begin(EntrySample::of_all(0, 0));
        assert_eq!(estimate.bytes(), sampled + 1_000_000 + 6_000);
    }

    #[test]
    fn largest_entry_is_not_extrapolated() {
        let mut estimate = SizeEstimate::default();
        estimate.begin(EntrySample { entries: 256, scanned: 256, all: 20_000 });
        estimate.add(2_000_000);
        for _ in 0..255 {
            estimate.add(100);
        }
        assert_eq!(estimate.bytes(), 2_000_000 + 100 * 19_999);
    }
}
