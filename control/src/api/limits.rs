//! How much of everything a server takes, and how often. What only coordinators limit is in `coordinator/limits.rs`.
//!
//! Invariant: memory that strangers can make a server use is bounded by the numbers in these two files.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Bytes of a body.
pub const BODY_BYTES: usize = 1 << 20;

/// Bytes of the body of a batch of events.
pub const BATCH_BODY_BYTES: usize = 16 << 20;

/// Bytes of a pipeline's state that is exported or restored in a single request. Larger ones need a transfer.
pub const STATE_BYTES: usize = 40 << 20;

/// Bytes of the body that holds one, as base64.
pub const STATE_BODY_BYTES: usize = 56 << 20;

/// Bytes of one part of a transfer.
pub const TRANSFER_PART_BYTES: usize = 16 << 20;

/// How long a client or coordinator waits for a transfer to be exported or restored. The worker sets a shorter limit,
/// by the size of the state.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);

/// Bytes of a program.
pub const PROGRAM_BYTES: usize = 1 << 20;

/// Characters of a name.
pub const NAME_CHARS: usize = 128;

/// The names that [`check_name`] accepts, as a pattern for OpenAPI schemas.
pub const NAME_PATTERN: &str = "^[A-Za-z0-9_.-]{1,128}$";

/// Entries of a page of a list.
pub const PAGE_ENTRIES: usize = 1000;

/// Entries of a page if nobody says how many.
pub const PAGE_DEFAULT: usize = 50;

/// Connections of requests at the same time.
pub const CONNECTIONS: usize = 4096;

/// Time for a request's head to arrive; also how long a connection may be idle between requests.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for a request's body to arrive.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for a client to take a piece of an answer, or a frame.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a pipeline may take to give its state, or to go on with another one: less than its worker has to answer.
pub const STATE_TIMEOUT: Duration = Duration::from_secs(25);

/// After how long a client is told to come again, s.
pub const RETRY_AFTER_S: u64 = 1;

/// Addresses of which the rate is remembered.
pub const RATED_ADDRESSES: usize = 10_000;

/// What is wrong with a name of a worker, a group or a pipeline.
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.is_empty() || !name.chars().all(fits) {
        return Err(format!("{what} has an invalid name: use one or more of the characters A-Z a-z 0-9 _ . -"));
    }
    if name.len() > NAME_CHARS {
        return Err(format!("{what} has a name of {} characters; the limit is {NAME_CHARS}", name.len()));
    }
    Ok(())
}

/// How many changes an address may make: a bucket of tokens each, which fills at `per_second` up to twice that.
#[derive(Debug)]
pub struct RateLimit {
    per_second: u32,
    buckets: Mutex<BTreeMap<String, TokenBucket>>,
}

#[derive(Debug)]
struct TokenBucket {
    tokens: f64,
    filled: Instant,
}

impl RateLimit {
    /// Per second; 0: no limit.
    pub fn new(per_second: u32) -> RateLimit {
        RateLimit { per_second, buckets: Mutex::default() }
    }

    /// Takes a token of an address; `Err`: there is none, and after how many seconds there is one.
    pub fn take(&self, address: &str, now: Instant) -> Result<(), u64> {
        if self.per_second == 0 {
            return Ok(());
        }
        let rate = f64::from(self.per_second);
        let burst = 2.0 * f64::from(self.per_second);
        let mut buckets = self.buckets.lock();
        if buckets.len() >= RATED_ADDRESSES && !buckets.contains_key(address) {
            // A bucket that is full again says nothing. If all are in use, one is forgotten.
            buckets.retain(|_, bucket| bucket.now(now, rate, burst) < burst);
            if buckets.len() >= RATED_ADDRESSES {
                buckets.pop_first();
            }
        }
        let bucket = buckets.entry(address.into()).or_insert(TokenBucket { tokens: burst, filled: now });
        *bucket = TokenBucket { tokens: bucket.now(now, rate, burst), filled: now };
        if bucket.tokens < 1.0 {
            return Err((((1.0 - bucket.tokens) / rate).ceil() as u64).max(1));
        }
        bucket.tokens -= 1.0;
        Ok(())
    }
}

impl TokenBucket {
    fn now(&self, now: Instant, rate: f64, burst: f64) -> f64 {
        (self.tokens + now.saturating_duration_since(self.filled).as_secs_f64() * rate).min(burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_fills_again() {
        let limit = RateLimit::new(2);
        let start = Instant::now();
        assert!((0..4).all(|_| limit.take("a", start).is_ok()));
        assert_eq!(limit.take("a", start), Err(1));
        assert_eq!(limit.take("b", start), Ok(()), "others have their own");
        let later = start + Duration::from_millis(500);
        assert_eq!(limit.take("a", later), Ok(()));
        assert_eq!(limit.take("a", later), Err(1));
        let much_later = start + Duration::from_secs(100);
        assert_eq!((0..10).filter(|_| limit.take("a", much_later).is_ok()).count(), 4);
        assert!((0..100).all(|_| RateLimit::new(0).take("a", start).is_ok()), "0 is no limit");
    }

    #[test]
    fn addresses_are_forgotten() {
        let limit = RateLimit::new(1);
        let start = Instant::now();
        for address in 0..RATED_ADDRESSES + 5 {
            assert_eq!(limit.take(&address.to_string(), start), Ok(()));
        }
        assert!(limit.buckets.lock().len() <= RATED_ADDRESSES);
        assert_eq!(limit.take("new", start + Duration::from_secs(9)), Ok(()));
        assert_eq!(limit.buckets.lock().len(), 1);
    }
}
