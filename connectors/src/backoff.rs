//! How long to wait before the next attempt to connect: 50 ms doubling to 500 ms, with jitter.
//!
//! Pure: the caller supplies the random number and does the waiting. Invariant: every delay lies
//! between [`Backoff::SHORTEST`] and the longest one, by default [`Backoff::LONGEST`].

use std::time::Duration;

/// The delays between retries.
#[derive(Debug, Clone, Default)]
pub struct Backoff {
    attempts: u32,
    longest: Option<Duration>,
}

impl Backoff {
    pub const SHORTEST: Duration = Duration::from_millis(50);
    pub const LONGEST: Duration = Duration::from_millis(500);

    /// The limit for a server that answers, but with an error. It may count attempts.
    pub(crate) const LONGEST_AFTER_REFUSAL: Duration = Duration::from_secs(5);
    const LONGEST_RETRY_AFTER: Duration = Duration::from_hours(1);

    /// Extends a delay to the one that a server has asked for with `Retry-After`.
    pub(crate) fn honouring(delay: Duration, retry_after: Option<Duration>) -> Duration {
        delay.max(retry_after.unwrap_or_default().min(Self::LONGEST_RETRY_AFTER))
    }

    /// Creates a backoff with a longer limit than the default.
    pub(crate) fn up_to(longest: Duration) -> Backoff {
        Backoff { attempts: 0, longest: Some(longest) }
    }

    /// Returns the delay before the next attempt. `random` must be uniformly distributed.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let ceiling = (Self::SHORTEST * 2).saturating_mul(1 << self.attempts.min(8));
        let ceiling = ceiling.min(self.longest.unwrap_or(Self::LONGEST));
        self.attempts = self.attempts.saturating_add(1);
        let span = (ceiling - Self::SHORTEST).as_micros() as u64;
        Self::SHORTEST + Duration::from_micros(random % (span + 1))
    }

    /// Resets the delay after a successful attempt.
    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_within_bounds() {
        let mut backoff = Backoff::default();
        assert_eq!(backoff.next_delay(0), Backoff::SHORTEST);
        let longest = (0..20).map(|_| backoff.next_delay(450_000)).max();
        assert_eq!(longest, Some(Backoff::LONGEST));
        backoff.reset();
        assert!(backoff.next_delay(u64::MAX) <= Duration::from_millis(100));
    }
}
