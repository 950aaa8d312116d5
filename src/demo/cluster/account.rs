//! Tracks numbered readings to count expected, received and duplicate outputs, and gaps in delivery.
//!
//! This module is pure: times are arguments.

use std::time::Duration;

/// The number of pipelines, to which readings are assigned round-robin.
pub const PIPELINES: usize = 4;

/// The width of the time buckets in which outputs are counted.
pub const BUCKET: Duration = Duration::from_millis(20);

/// Delivery counts for one pipeline.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccountRow {
    /// Expected outputs.
    pub due: u64,
    /// Expected outputs that were received.
    pub received: u64,
    /// Duplicate outputs.
    pub repeated: u64,
    /// Received outputs per [`BUCKET`].
    pub buckets: Vec<u32>,
    last: Duration,
}

struct PublishedReading {
    at: Duration,
    is_received: bool,
}

/// A period in which an output was due but none arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OutputGap {
    pub length: Duration,
    pub pipeline: usize,
}

#[derive(Default)]
pub struct DeliveryAccount {
    readings: Vec<PublishedReading>,
    /// Indexed by pipeline.
    pub rows: [AccountRow; PIPELINES],
    /// Outputs that match no reading.
    pub spurious: u64,
    /// The longest gap after each fault.
    pub pauses: Vec<OutputGap>,
}

impl DeliveryAccount {
    /// Records a published reading and returns its number.
    pub fn publish(&mut self, at: Duration) -> u64 {
        let number = self.readings.len() as u64;
        self.readings.push(PublishedReading { at, is_received: false });
        self.rows[pipeline(number)].due += u64::from(is_hot(number));
        number
    }

    /// Records a received output.
    pub fn arrive(&mut self, number: Option<u64>, at: Duration) {
        let Some(number) = number.filter(|number| is_hot(*number)) else {
            self.spurious += 1;
            return;
        };
        let Some(reading) = self.readings.get_mut(number as usize) else {
            self.spurious += 1;
            return;
        };
        let row = &mut self.rows[pipeline(number)];
        if std::mem::replace(&mut reading.is_received, true) {
            row.repeated += 1;
            return;
        }
        row.received += 1;
        let bucket = bucket(at);
        row.buckets.resize(row.buckets.len().max(bucket + 1), 0);
        row.buckets[bucket] += 1;
        let length = at.saturating_sub(row.last.max(reading.at));
        row.last = at;
        if let Some(longest) = self.pauses.last_mut().filter(|longest| longest.length < length) {
            *longest = OutputGap { length, pipeline: pipeline(number) };
        }
    }

    /// Records a fault. Subsequent gaps are attributed to it.
    pub fn record_fault(&mut self) {
        self.pauses.push(OutputGap::default());
    }

    /// The number of expected outputs not yet received.
    pub fn in_flight(&self) -> u64 {
        self.rows.iter().map(|row| row.due - row.received).sum()
    }

    pub fn published(&self) -> u64 {
        self.readings.len() as u64
    }
}

/// Returns the index of the bucket that contains `at`.
pub fn bucket(at: Duration) -> usize {
    (at.as_nanos() / BUCKET.as_nanos()) as usize
}

/// The pipeline that a reading goes to.
pub fn pipeline(number: u64) -> usize {
    (number % PIPELINES as u64) as usize
}

/// Returns whether a reading is above the threshold. This holds for one in each pair of a pipeline's readings, in an
/// irregular order.
pub fn is_hot(number: u64) -> bool {
    number.count_ones().is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Readings 0, 3, 5 and 6 are hot; 0 goes to the first pipeline, 5 to the second.
    fn account() -> DeliveryAccount {
        let mut account = DeliveryAccount::default();
        for at in 0..8 {
            account.publish(ms(at));
        }
        account
    }

    #[test]
    fn counts_missing_duplicate_and_spurious_outputs() {
        let mut account = account();
        assert_eq!(account.in_flight(), 4);
        for (number, at) in
            [(Some(0), 10), (Some(5), 120), (Some(5), 130), (Some(1), 140), (Some(77), 150), (None, 160)]
        {
            account.arrive(number, ms(at));
        }
        assert_eq!((account.in_flight(), account.spurious, account.published()), (2, 3, 8));
        let row = &account.rows[1];
        assert_eq!(
            (row.due, row.received, row.repeated, row.buckets.as_slice()),
            (1, 1, 1, &[0, 0, 0, 0, 0, 0, 1][..])
        );
    }

    #[test]
    fn gap_starts_when_output_is_due() {
        let mut account = account();
        account.arrive(Some(0), ms(50));
        account.record_fault();
        account.arrive(Some(3), ms(203));
        account.arrive(Some(5), ms(25));
        account.record_fault();
        assert_eq!(account.pauses, [OutputGap { length: ms(200), pipeline: 3 }, OutputGap::default()]);
    }

    #[test]
    fn load_is_balanced_across_pipelines() {
        let mut account = DeliveryAccount::default();
        for at in 0..800 {
            account.publish(ms(at));
        }
        assert!(account.rows.iter().all(|row| row.due.abs_diff(100) < 3), "{:?}", account.rows);
    }
}
