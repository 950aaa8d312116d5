//! Tracks numbered readings to count expected, received and duplicate outputs, and gaps in delivery.
//!
//! This module is pure: times are arguments.

use std::time::Duration;

/// The number of pipelines, to which readings are assigned round-robin.
pub const PIPELINES: usize = 4;

/// The width of the time buckets in which outputs are counted.
pub const BEAT: Duration = Duration::from_millis(20);

/// Delivery counts for one pipeline.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccountRow {
    /// Expected outputs.
    pub due: u64,
    /// Expected outputs that were received.
    pub came: u64,
    /// Duplicate outputs.
    pub repeated: u64,
    /// Received outputs per [`BUCKET`].
    pub beats: Vec<u32>,
    last: Duration,
}

struct PublishedReading {
    at: Duration,
    has_come: bool,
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
    pub invented: u64,
    /// The longest gap after each fault.
    pub pauses: Vec<OutputGap>,
}

impl DeliveryAccount {
    /// Records a published reading and returns its number.
    pub fn publish(&mut self, at: Duration) -> u64 {
        let number = self.readings.len() as u64;
        self.readings.push(PublishedReading { at, has_come: false });
        self.rows[pipeline(number)].due += u64::from(is_hot(number));
        number
    }

    /// Records a received output.
    pub fn arrive(&mut self, number: Option<u64>, at: Duration) {
        let Some(number) = number.filter(|number| is_hot(*number)) else {
            self.invented += 1;
            return;
        };
        let Some(reading) = self.readings.get_mut(number as usize) else {
            self.invented += 1;
            return;
        };
        let row = &mut self.rows[pipeline(number)];
        if std::mem::replace(&mut reading.has_come, true) {
            row.repeated += 1;
            return;
        }
        row.came += 1;
        let beat = beat(at);
        row.beats.resize(row.beats.len().max(beat + 1), 0);
        row.beats[beat] += 1;
        let length = at.saturating_sub(row.last.max(reading.at));
        row.last = at;
        if let Some(longest) = self.pauses.last_mut().filter(|longest| longest.length < length) {
            *longest = OutputGap { length, pipeline: pipeline(number) };
        }
    }

    /// Records a fault. Subsequent gaps are attributed to it.
    pub fn strike(&mut self) {
        self.pauses.push(OutputGap::default());
    }

    /// The number of expected outputs not yet received.
    pub fn under_way(&self) -> u64 {
        self.rows.iter().map(|row| row.due - row.came).sum()
    }

    pub fn published(&self) -> u64 {
        self.readings.len() as u64
    }
}

/// Returns the index of the bucket that contains `at`.
pub fn beat(at: Duration) -> usize {
    (at.as_nanos() / BEAT.as_nanos()) as usize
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
        assert_eq!(account.under_way(), 4);
        for (number, at) in
            [(Some(0), 10), (Some(5), 120), (Some(5), 130), (Some(1), 140), (Some(77), 150), (None, 160)]
        {
            account.arrive(number, ms(at));
        }
        assert_eq!((account.under_way(), account.invented, account.published()), (2, 3, 8));
        let row = &account.rows[1];
        assert_eq!((row.due, row.came, row.repeated, row.beats.as_slice()), (1, 1, 1, &[0, 0, 0, 0, 0, 0, 1][..]));
    }

    #[test]
    fn gap_starts_when_output_is_due() {
        let mut account = account();
        account.arrive(Some(0), ms(50));
        account.strike();
        account.arrive(Some(3), ms(203));
        account.arrive(Some(5), ms(25));
        account.strike();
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
