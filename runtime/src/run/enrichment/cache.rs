//! A TTL cache for lookup results. All entries have the same TTL, so both expiry and eviction are FIFO.

use rarog_plan::limits::CACHED_RESPONSES;
use rarog_plan::value::Map;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum total JSON size of the cached keys and results.
const CACHED_BYTES: usize = 64 << 20;

/// Pure: the clock is an argument.
#[derive(Default)]
pub struct AnswerCache {
    ttl: Duration,
    answers: HashMap<Arc<str>, Arc<Map>>,
    /// The key, insertion time and size of each entry, oldest first.
    order: VecDeque<(Arc<str>, Instant, usize)>,
    bytes: usize,
}

impl AnswerCache {
    pub fn new(ttl: Duration) -> AnswerCache {
        AnswerCache { ttl, ..AnswerCache::default() }
    }

    /// Returns the cached result for a key, unless it has expired.
    pub fn get(&mut self, key: &str, now: Instant) -> Option<Arc<Map>> {
        self.evict(now);
        self.answers.get(key).cloned()
    }

    /// Inserts a result with its size. The key must not be cached already.
    pub fn insert(&mut self, key: Arc<str>, fields: Arc<Map>, bytes: usize, now: Instant) {
        self.bytes += key.len() + bytes;
        self.order.push_back((key.clone(), now, key.len() + bytes));
        self.answers.insert(key, fields);
        self.evict(now);
    }

    fn evict(&mut self, now: Instant) {
        while let Some((key, inserted, bytes)) = self.order.front()
            && (now.saturating_duration_since(*inserted) >= self.ttl
                || self.order.len() > CACHED_RESPONSES
                || self.bytes > CACHED_BYTES)
        {
            self.answers.remove(key);
            self.bytes -= bytes;
            self.order.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_by_count_size_and_age() {
        let mut cache = AnswerCache::new(Duration::from_secs(5));
        let now = Instant::now();
        for key in 0..=CACHED_RESPONSES {
            cache.insert(key.to_string().into(), Arc::default(), 2, now);
        }
        assert_eq!(["0", "1"].map(|key| cache.get(key, now).is_some()), [false, true]);
        cache.insert("large".into(), Arc::default(), CACHED_BYTES - 5, now);
        assert_eq!(cache.answers.len(), 1);
        assert_eq!([4, 5].map(|age| cache.get("large", now + Duration::from_secs(age)).is_some()), [true, false]);
    }
}
