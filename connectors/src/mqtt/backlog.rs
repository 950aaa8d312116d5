//! Detects the end of the messages that a broker queued while a source was disconnected (ADR 17).
//!
//! MQTT does not mark that end. A broker with a backlog keeps its in-flight window full, so the backlog has ended once
//! the broker has left room in the window for [`SLACK`]. The size of the window is unknown, but it is at least the
//! highest number of unacknowledged messages so far.
//!
//! Pure: the caller reports messages and the passing of time.

use std::time::Duration;

/// The time between two samples of the window.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The total time for which the broker must leave room in its window.
const SLACK: Duration = Duration::from_millis(500);
/// The time that a broker may take to refill one slot of a full window.
const REFILL_PER_MESSAGE: Duration = Duration::from_millis(10);
/// This many messages in one sample may be a backlog that is still filling a large window.
const BURST_MESSAGES: u32 = 250;
/// The factor by which a sample with a burst is discounted.
const BURST_DIVISOR: u32 = 10;
/// A broker whose window has been full for this long may have queued messages.
const STALL: Duration = Duration::from_secs(2);
/// No broker has a smaller window.
pub(super) const MIN_WINDOW: usize = 8;

/// The backlog of one connection.
#[derive(Debug, Default)]
pub(super) struct BacklogWatch {
    unacknowledged: u32,
    /// The highest value of `unacknowledged`, now and at the previous sample.
    peak: u32,
    sampled_peak: u32,
    /// The number of messages since the previous sample.
    arrivals: u32,
    slack: Duration,
    /// Whether nothing gets through, so that room in the window says nothing.
    pub(super) is_link_stalled: bool,
    /// The number of messages that the source had received when the backlog ended.
    pub(super) end: Option<u64>,
}

impl BacklogWatch {
    pub(super) fn arrived(&mut self, needs_acknowledgement: bool) {
        self.arrivals = self.arrivals.saturating_add(1);
        self.unacknowledged = self.unacknowledged.saturating_add(needs_acknowledgement.into());
        self.peak = self.peak.max(self.unacknowledged);
    }

    pub(super) fn acknowledged(&mut self) {
        if self.unacknowledged == self.peak {
            self.slack = self.slack.saturating_sub(REFILL_PER_MESSAGE * self.peak);
        }
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
    }

    /// Begins another backlog if the window may have been full throughout a long `silence`. Returns whether it has.
    pub(super) fn begin_if_stalled(&mut self, silence: impl FnOnce() -> Duration) -> bool {
        let is_full = self.unacknowledged == self.peak && self.peak as usize >= MIN_WINDOW;
        let begins = self.end.is_some() && is_full && silence() >= STALL;
        if begins {
            self.begin();
        }
        begins
    }

    pub(super) fn begin(&mut self) {
        self.end = None;
        self.slack = Duration::ZERO;
        self.sampled_peak = self.peak;
        self.arrivals = 0;
    }

    /// Accounts for one [`SAMPLE_INTERVAL`] in which the source was subscribed and reading. `received` is the number of
    /// messages that it has received in total.
    pub(super) fn sample(&mut self, received: u64) {
        let has_grown = std::mem::replace(&mut self.sampled_peak, self.peak) < self.peak;
        let is_burst = std::mem::take(&mut self.arrivals) >= BURST_MESSAGES;
        if !self.is_link_stalled && (self.unacknowledged < self.peak.max(1) || has_grown) {
            self.slack += if is_burst { SAMPLE_INTERVAL / BURST_DIVISOR } else { SAMPLE_INTERVAL };
        }
        if self.slack >= SLACK {
            self.end.get_or_insert(received);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_full_window_starts_backlog() {
        let mut watch = BacklogWatch { end: Some(0), ..BacklogWatch::default() };
        for _ in 0..20 {
            watch.arrived(true);
        }
        watch.acknowledged();
        assert!(!watch.begin_if_stalled(|| STALL), "the broker has room");
        watch.arrived(true);
        assert!(!watch.begin_if_stalled(|| STALL / 2));
        assert!(watch.begin_if_stalled(|| STALL) && watch.end.is_none());
    }

    /// Simulates a broker with a window, a backlog and `live` new messages per sample. The client acknowledges
    /// everything at every `period`-th sample. Returns the sample at which the end is detected, and the queue length.
    fn detected(window: u32, backlog: u32, live: u32, period: u32) -> (u32, u32) {
        let mut watch = BacklogWatch::default();
        let mut queued = backlog;
        for sample in 1..100_000_u32 {
            if sample.is_multiple_of(period) {
                for _ in 0..watch.unacknowledged {
                    watch.acknowledged();
                }
            }
            queued += live;
            let sent = queued.min(window - watch.unacknowledged);
            for _ in 0..sent {
                watch.arrived(true);
            }
            queued -= sent;
            watch.sample(0);
            if watch.end.is_some() {
                return (sample, queued);
            }
        }
        panic!("the backlog never ends")
    }

    #[test]
    fn empty_backlog_ends_after_slack() {
        assert_eq!(detected(20, 0, 0, 1), (10, 0));
    }

    #[test]
    fn backlog_persists_while_window_is_full() {
        for (window, period) in [(1, 1), (1, 20), (20, 1), (20, 40), (100, 3)] {
            assert_eq!(detected(window, 1000, 0, period).1, 0, "window {window}, period {period}");
        }
    }

    #[test]
    fn backlog_ends_under_continuous_traffic() {
        for (live, period, most) in [(1, 1, 12), (15, 2, 12), (15, 20, 12), (1000, 2, 101)] {
            let (sample, queued) = detected(65_535, 5000, live, period);
            assert!(sample <= most && queued == 0, "{live} per sample: {sample} samples, {queued} queued");
        }
        assert_eq!(detected(20, 1000, 5, 2).1, 0);
    }
}
