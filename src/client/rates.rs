//! From counters that grow to what happens per second: two looks, and the time between them by the clock of who counts.

use crate::failure::Failure;
use serde_json::Value;
use std::cell::RefCell;
use std::thread;
use std::time::Duration;

/// Looks again and again, and keeps the look before.
pub struct RateSampler {
    every: Duration,
    before: RefCell<Option<Value>>,
}

impl RateSampler {
    /// With so much time between the first two.
    pub fn new(every: Duration) -> RateSampler {
        RateSampler { every, before: RefCell::default() }
    }

    /// The look before and this one.
    pub fn next(&self, look: impl Fn() -> Result<Value, Failure>) -> Result<(Value, Value), Failure> {
        let before = match self.before.take() {
            Some(before) => before,
            None => {
                let first = look()?;
                thread::sleep(self.every);
                first
            }
        };
        let now = look()?;
        self.before.replace(Some(now.clone()));
        Ok((before, now))
    }
}

/// How much a counter has grown from one object to another. One that went back belongs to a new placement, and counts from zero.
pub fn growth(before: &Value, now: &Value, counter: &str) -> f64 {
    let (before, now) = (before[counter].as_u64().unwrap_or(0), now[counter].as_u64().unwrap_or(0));
    now.checked_sub(before).unwrap_or(now) as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_counter_that_went_back_counts_from_zero() {
        let of = |n: u64| json!({"n": n});
        assert_eq!(
            [growth(&of(5), &of(7), "n"), growth(&of(5), &of(3), "n"), growth(&of(5), &of(7), "m")],
            [2.0, 3.0, 0.0]
        );
    }
}
