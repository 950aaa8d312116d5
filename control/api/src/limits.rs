//! Size, time and rate limits of all servers. Coordinator-specific limits are in `coordinator/limits.rs`.
//!
//! Invariant: the limits in these two files bound the memory that untrusted clients can make a server use.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum size of a request body.
pub const BODY_BYTES: usize = 1 << 20;

/// The maximum body size of an event batch.
pub const BATCH_BODY_BYTES: usize = 16 << 20;

/// The maximum number of events per batch.
pub const BATCH_EVENTS: usize = 200_000;

/// The maximum size of a state that is exported or restored in a single request. Larger ones need a transfer.
pub const STATE_BYTES: usize = 40 << 20;

/// The maximum size of a body that holds a state as base64.
pub const STATE_BODY_BYTES: usize = 56 << 20;

/// The size of one part of a transfer.
pub const TRANSFER_PART_BYTES: usize = 16 << 20;

/// How long a client or coordinator waits for a transfer to be exported or restored. The worker sets a shorter limit,
/// by the size of the state.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_hours(1);

/// The maximum size of a program.
pub const PROGRAM_BYTES: usize = 1 << 20;

/// The maximum length of a name.
pub const NAME_CHARS: usize = 128;

/// The maximum page size of a list.
pub const PAGE_ENTRIES: usize = 1000;

/// The default page size.
pub const PAGE_DEFAULT: usize = 50;

/// The maximum number of concurrent HTTP connections.
pub const CONNECTIONS: usize = 4096;

/// Time for a request's head to arrive; also how long a connection may be idle between requests.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for a request's body to arrive.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for a client to read part of a response, or a frame.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for exporting or restoring a pipeline's state. It is shorter than that of the request to its worker.
pub const STATE_TIMEOUT: Duration = Duration::from_secs(25);

/// The `Retry-After` value, in seconds.
pub const RETRY_AFTER_S: u64 = 1;

/// The maximum number of addresses that the rate limiter tracks.
pub const RATED_ADDRESSES: usize = 10_000;

/// Validates the name of a worker, group or pipeline.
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

/// Limits write requests with a token bucket per address. It refills at `per_second`, with a burst of twice that.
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
    /// A rate of 0 disables the limit.
    pub fn new(per_second: u32) -> RateLimit {
        RateLimit { per_second, buckets: Mutex::default() }
    }

    /// Takes a token for an address. If none is left, returns the seconds until the next one.
    pub fn take(&self, address: &str, now: Instant) -> Result<(), u64> {
        if self.per_second == 0 {
            return Ok(());
        }
        let rate = f64::from(self.per_second);
        let burst = 2.0 * f64::from(self.per_second);
        let mut buckets = self.buckets.lock();
        if buckets.len() >= RATED_ADDRESSES && !buckets.contains_key(address) {
            // A full bucket is equivalent to none. If all are in use, evict one.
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

/// The maximum drain timeout.
pub const DRAIN_TIMEOUT_MAX_S: u64 = 600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_refills() {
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
    fn tracked_addresses_are_bounded() {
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
