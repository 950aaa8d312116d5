//! The outages of an operator's sources in event time, and what they mean for periods without events (ADR 57).

use serde::{Deserialize, Serialize};

/// Beyond this many periods, the two that are closest are merged.
const MAX_PERIODS: usize = 64;

/// In ns. Its ends are `i64::MAX` while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutagePeriod {
    pub start: i64,
    /// Events are lost up to this time, which is `start` if none are.
    pub lost_until: i64,
    /// Senders may have been cut off up to this time, which is at least `lost_until`.
    pub end: i64,
}

/// In order, and without overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutagePeriods(Vec<OutagePeriod>);

impl OutagePeriods {
    pub const NONE: OutagePeriods = OutagePeriods(Vec::new());

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the events of more than a tenth of a period are lost.
    #[inline]
    pub fn void(&self, start: i64, end: i64) -> bool {
        let lost = |of: &OutagePeriod| (i128::from(of.lost_until.min(end)) - i128::from(of.start.max(start))).max(0);
        !self.is_empty() && 10 * self.0.iter().map(lost).sum::<i128>() > (i128::from(end) - i128::from(start)).max(0)
    }

    /// Returns when a period is complete, if only the outages with losses interrupt it.
    #[inline]
    pub fn after_losses(&self, start: i64, length: i64) -> Option<i64> {
        self.deadline(start, length, |period| period.lost_until)
    }

    /// Returns when a period is complete, if all outages interrupt it.
    #[inline]
    pub fn after_all(&self, start: i64, length: i64) -> Option<i64> {
        self.deadline(start, length, |period| period.end)
    }

    /// The first interruption restarts a period. Later ones only pause it, so that it ends despite regular restarts.
    #[inline]
    fn deadline(&self, start: i64, length: i64, end_of: impl Fn(&OutagePeriod) -> i64) -> Option<i64> {
        let mut deadline = start.checked_add(length)?;
        let mut is_restarted = false;
        for period in self.0.iter().filter(|period| length > 0 && end_of(period) > period.start.max(start)) {
            if period.start >= deadline {
                break;
            }
            let left = if is_restarted { deadline - period.start } else { length };
            deadline = end_of(period).checked_add(left)?;
            is_restarted = true;
        }
        Some(deadline)
    }

    /// Adds the latest period. `horizon` is the longest period that will be asked about.
    pub fn push(&mut self, mut period: OutagePeriod, horizon: i64) {
        if let Some(last) = self.0.last_mut() {
            period.start = period.start.max(last.lost_until);
            period.end = period.end.max(last.end);
            last.end = last.end.min(period.start);
        }
        period.lost_until = period.lost_until.max(period.start);
        if period.start < period.end {
            self.0.push(period);
        }
        if self.0.len() > MAX_PERIODS {
            self.summarize(horizon);
        }
    }

    fn summarize(&mut self, horizon: i64) {
        let pauses: Vec<i64> = self.0.array_windows().map(|[one, next]| next.start.saturating_sub(one.end)).collect();
        // A period that is restarted just before its end takes twice its length.
        if pauses.iter().copied().fold(0, i64::saturating_add) / 2 > horizon {
            self.0.remove(0);
        } else if let Some(index) = (0..pauses.len() - 1).min_by_key(|index| pauses[*index]) {
            // The time between them still counts, only later.
            let later = self.0.remove(index + 1);
            self.0[index].lost_until += later.lost_until - later.start;
            self.0[index].end += later.end - later.start;
        }
    }

    /// Returns whether a period can end earlier with `other`.
    pub fn shrink_in(&self, other: &OutagePeriods) -> bool {
        !other.0.starts_with(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Random;

    fn lost(start: i64, end: i64) -> OutagePeriod {
        OutagePeriod { start, lost_until: end, end }
    }

    #[test]
    fn deadline_follows_a_full_period_of_listening_after_the_first_outage() {
        for seed in 0..500 {
            let random = &mut Random::scrambled(seed);
            let mut periods = OutagePeriods::default();
            let mut is_heard = [true; 600];
            let mut time = 0;
            for _ in 0..random.below(6) {
                let start = time + random.within(1..=30);
                time = start + random.within(1..=20);
                periods.push(lost(start, time), 100);
                is_heard[start as usize..time as usize].fill(false);
            }
            let start = random.below(150);
            let length = 1 + random.below(100);
            let first = (start..start + length).find(|time| !is_heard[*time]).unwrap_or(start);
            let last = (first..600).filter(|time| is_heard[*time]).nth(length - 1).expect("it ends");
            assert_eq!(periods.after_all(start as i64, length as i64), Some(last as i64 + 1), "seed {seed}");
            let missed = is_heard[start..start + length].iter().filter(|is_heard| !**is_heard).count();
            assert_eq!(periods.void(start as i64, (start + length) as i64), missed * 10 > length, "seed {seed}");
        }
    }

    #[test]
    fn silence_ends_despite_any_number_of_restarts() {
        const LENGTH: i64 = 100_000;
        let mut periods = OutagePeriods::default();
        let mut silent_since = 50;
        for now in (0..3_000_000).step_by(100) {
            periods.push(lost(now, now + 10), LENGTH);
            if periods.after_all(silent_since, LENGTH).is_some_and(|deadline| deadline <= now) {
                assert!(now - silent_since >= LENGTH * 105 / 100, "{silent_since} to {now}");
                silent_since = now + 50;
            }
            assert!(now - silent_since < LENGTH * 13 / 10, "{silent_since} to {now}");
        }
    }

    #[test]
    fn open_outage_has_no_deadline() {
        let mut periods = OutagePeriods::default();
        periods.push(lost(5, 7), 10);
        periods.push(OutagePeriod { start: 10, lost_until: 10, end: i64::MAX }, 10);
        assert_eq!([periods.after_all(0, 10), periods.after_losses(0, 10)], [None, Some(17)]);
    }
}
