//! Where a history ends on the clock of each key of a `.watermark(per:)`. Pure.

use rarog_dataflow::state::time::FOREVER;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Every checkpoint stores the keys until the live source has caught up.
pub const MAX_KEYS: usize = 100_000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct KeyEnd {
    time: i64,
    /// The time, hash and occurrence of each event within the tolerance before `time`.
    tail: BTreeSet<(i64, u64, u32)>,
    /// Whether a live event was after `time`.
    #[serde(default)]
    is_passed: bool,
}

impl KeyEnd {
    fn last_occurrence(&self, time: i64, hash: u64) -> Option<u32> {
        self.tail.range((time, hash, 0)..=(time, hash, u32::MAX)).next_back().map(|(.., occurrence)| *occurrence)
    }
}

/// How a live event relates to the history of its key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Coverage {
    /// It is too early to be compared.
    Earlier,
    Duplicate,
    New,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyEnds {
    /// By key hash.
    ends: BTreeMap<u64, KeyEnd>,
    tolerance: i64,
    /// The time of the first event of any key.
    start: i64,
    /// The latest end among the keys that were removed at the limit.
    pub(super) evicted: Option<i64>,
}

impl KeyEnds {
    pub fn new(tolerance: i64) -> KeyEnds {
        KeyEnds { ends: BTreeMap::new(), tolerance, start: FOREVER, evicted: None }
    }

    pub fn add(&mut self, key: u64, time: i64, hash: u64) {
        self.start = self.start.min(time);
        if Some(time) <= self.evicted {
            return;
        }
        let end = self.ends.entry(key).or_insert(KeyEnd { time, tail: BTreeSet::new(), is_passed: false });
        end.time = end.time.max(time);
        end.tail.insert((time, hash, end.last_occurrence(time, hash).map_or(0, |last| last + 1)));
        while end.tail.first().is_some_and(|(first, ..)| *first < end.time.saturating_sub(self.tolerance)) {
            end.tail.pop_first();
        }
        if self.ends.len() > MAX_KEYS {
            let mut times: Vec<i64> = self.ends.values().map(|end| end.time).collect();
            let evicted = *times.select_nth_unstable(MAX_KEYS / 10).1;
            self.ends.retain(|_, end| end.time > evicted);
            self.evicted = Some(evicted);
        }
    }

    /// Notes a live event. Returns whether its key has passed its end, if that is known.
    pub fn pass(&mut self, key: u64, time: i64) -> Option<bool> {
        let end = self.ends.get_mut(&key)?;
        end.is_passed |= time > end.time;
        Some(end.is_passed)
    }

    /// Compares a live event. Each historical event has at most one duplicate.
    pub fn take(&mut self, key: u64, time: i64, hash: u64) -> Coverage {
        let end = self.ends.get_mut(&key);
        let start = end.as_ref().map_or(self.start, |end| end.time.saturating_sub(self.tolerance));
        if time < start || Some(time) <= self.evicted {
            return Coverage::Earlier;
        }
        let taken =
            end.and_then(|end| end.last_occurrence(time, hash).map(|last| end.tail.remove(&(time, hash, last))));
        if taken.is_some() { Coverage::Duplicate } else { Coverage::New }
    }
}

#[cfg(test)]
mod tests {
    use super::Coverage::{Duplicate, Earlier, New};
    use super::*;

    #[test]
    fn each_key_has_its_own_tail() {
        let mut ends = KeyEnds::new(5);
        for time in [35, 40, 10, 40] {
            ends.add(1, time, 7);
        }
        let events = [(34, 7), (35, 7), (36, 7), (40, 8), (40, 7), (40, 7), (40, 7), (41, 7)];
        assert_eq!(
            events.map(|(time, hash)| ends.take(1, time, hash)),
            [Earlier, Duplicate, New, New, Duplicate, Duplicate, New, New]
        );
        assert_eq!([9, 10].map(|time| ends.take(2, time, 7)), [Earlier, New]);
    }

    #[test]
    fn events_of_evicted_keys_stay_covered() {
        let mut ends = KeyEnds::new(0);
        let keys = 0..3 * MAX_KEYS as u64 / 2;
        for key in keys.clone() {
            ends.add(key, key.cast_signed(), 0);
        }
        ends.add(5, 1, 0);
        assert!(ends.ends.len() <= MAX_KEYS);
        assert!(keys.clone().all(|key| ends.take(key, key.cast_signed(), 0) != New));
        assert!(keys.skip(MAX_KEYS).all(|key| ends.take(key, key.cast_signed() + 1, 0) == New));
    }
}
