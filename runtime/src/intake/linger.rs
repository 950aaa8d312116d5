//! Delays the next chunk while small ones follow each other closely. A client that waits for each answer is not delayed.

use std::time::{Duration, Instant};

/// At a high rate, messages are collected for this long.
const LINGER: Duration = Duration::from_micros(200);
/// If acknowledgements wait for checkpoints anyway, messages are collected for this long above `BUSY_MESSAGES` per
/// `RATE_PERIOD`.
const BUSY_LINGER: Duration = Duration::from_millis(2);
const RATE_PERIOD: Duration = Duration::from_millis(20);
const BUSY_MESSAGES: usize = 50;
/// A chunk with this many messages gains nothing from more.
const MANY_MESSAGES: usize = 256;

#[derive(Default)]
pub(super) struct Linger {
    last_cut: Option<Instant>,
    until: Option<Instant>,
    /// The start of the current [`RATE_PERIOD`], and its messages so far.
    period: Option<(Instant, usize)>,
    is_busy: bool,
}

impl Linger {
    /// If no sender waits for acknowledgements, `sources` is the number of endpoints that take turns.
    pub fn cut(&mut self, messages: usize, sources: Option<usize>, now: Instant) {
        let is_close = self.last_cut.replace(now).is_some_and(|last| now.saturating_duration_since(last) < 3 * LINGER);
        let (began, count) = self.period.get_or_insert((now, 0));
        let age = now.saturating_duration_since(*began);
        if age >= RATE_PERIOD {
            self.is_busy = *count >= BUSY_MESSAGES && age < 2 * RATE_PERIOD;
            (*began, *count) = (now, 0);
        }
        *count += messages;
        let of_busy = sources.filter(|_| self.is_busy).map(|sources| LINGER.max(BUSY_LINGER / sources.max(1) as u32));
        let delay = of_busy.or(is_close.then_some(LINGER)).filter(|_| (2..MANY_MESSAGES).contains(&messages));
        self.until = delay.map(|delay| now + delay);
    }

    pub fn remaining(&self, now: Instant) -> Option<Duration> {
        self.until?.checked_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_chunks_at_a_high_rate_linger() {
        for (gap, messages, lingers) in [(1, 2, true), (1, 1, false), (1, MANY_MESSAGES, false), (5, 2, false)] {
            let mut linger = Linger::default();
            let start = Instant::now();
            linger.cut(2, None, start);
            assert_eq!(linger.remaining(start), None);
            linger.cut(messages, None, start + gap * LINGER);
            assert_eq!(linger.remaining(start + gap * LINGER), lingers.then_some(LINGER));
            assert_eq!(linger.remaining(start + (gap + 2) * LINGER), None);
        }
    }

    #[test]
    fn long_linger_needs_sustained_rate_and_slack() {
        let cases = [
            (5_000, 2, Some(1), Some(BUSY_LINGER)),
            (5_000, 2, Some(4), Some(BUSY_LINGER / 4)),
            (5_000, 2, None, Some(LINGER)),
            (5_000, 1, Some(1), None),
            (1_000, 2, Some(1), None),
        ];
        for (per_second, messages, sources, expected) in cases {
            let mut linger = Linger::default();
            let mut now = Instant::now();
            for _ in 0..per_second / 10 {
                now += Duration::from_secs(1) / per_second;
                linger.cut(messages, sources, now);
            }
            assert_eq!(linger.remaining(now), expected);
            now += 2 * RATE_PERIOD;
            linger.cut(messages, sources, now);
            assert_eq!(linger.remaining(now), None);
        }
    }
}
