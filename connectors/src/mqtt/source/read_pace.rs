//! Batches the reads of a steady stream of messages, each of which would otherwise cost a wake-up and a system call.

use std::time::{Duration, Instant};

/// The timer rounds it up to between one and two milliseconds.
pub(super) const READ_PAUSE: Duration = Duration::from_millis(1);
/// Below this many unacknowledged messages, a pause could delay the broker's next ones.
const OPEN_MESSAGES: usize = 256;
/// The average gap between messages below which reads are batched.
const MESSAGE_GAP: Duration = Duration::from_micros(400);
/// A larger read is efficient already, and more may be waiting.
const FULL_READ_BYTES: usize = 4 << 10;
const FULL_READ_MESSAGES: u32 = 64;

#[derive(Default)]
pub(super) struct ReadPace {
    last_read: Option<Instant>,
    messages: u32,
    bytes: usize,
}

impl ReadPace {
    pub fn arrived(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes;
    }

    pub fn has_arrivals(&self) -> bool {
        self.messages > 0
    }

    /// Ends a read, and returns whether to pause before the next. `open` messages are unacknowledged.
    pub fn should_pause(&mut self, open: usize, now: Instant) -> bool {
        let read = std::mem::replace(self, ReadPace { last_read: Some(now), ..ReadPace::default() });
        let is_frequent = read.last_read.is_some_and(|last| now - last < MESSAGE_GAP * read.messages);
        is_frequent && open >= OPEN_MESSAGES && read.messages < FULL_READ_MESSAGES && read.bytes < FULL_READ_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_frequent_reads_with_late_acks_pause() {
        for (gap_micros, messages, bytes, open, pauses) in [
            (100, 1, 100, 1000, true),
            (2000, 20, 100, 1000, true),
            (1000, 1, 100, 1000, false),
            (100, 1, 100, 20, false),
            (100, 1, 10_000, 1000, false),
            (100, 100, 1, 1000, false),
        ] {
            let start = Instant::now();
            let mut pace = ReadPace::default();
            pace.arrived(bytes);
            assert!(!pace.should_pause(open, start));
            for _ in 0..messages {
                pace.arrived(bytes);
            }
            assert_eq!(pace.should_pause(open, start + Duration::from_micros(gap_micros)), pauses);
        }
    }
}
