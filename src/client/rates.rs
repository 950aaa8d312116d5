//! Computes rates from two samples of cumulative counters, using the server's clock.

use crate::failure::Failure;
use std::cell::RefCell;
use std::thread;
use std::time::Duration;

/// Takes repeated samples and retains the previous one.
pub struct RateSampler<T> {
    every: Duration,
    before: RefCell<Option<T>>,
}

impl<T: Clone> RateSampler<T> {
    /// Creates a sampler that waits `every` between its first two samples.
    pub fn new(every: Duration) -> RateSampler<T> {
        RateSampler { every, before: RefCell::default() }
    }

    /// Takes a sample and returns the previous and the new one.
    pub fn next(&self, sample: impl Fn() -> Result<T, Failure>) -> Result<(T, T), Failure> {
        let before = match self.before.take() {
            Some(before) => before,
            None => {
                let first = sample()?;
                thread::sleep(self.every);
                first
            }
        };
        let now = sample()?;
        self.before.replace(Some(now.clone()));
        Ok((before, now))
    }
}

/// The increase of a counter. One that decreased was reset by a new placement, and counts from zero.
pub fn growth(before: u64, now: u64) -> f64 {
    now.checked_sub(before).unwrap_or(now) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_counter_counts_from_zero() {
        assert_eq!([growth(5, 7), growth(5, 3), growth(0, 0)], [2.0, 3.0, 0.0]);
    }
}
