//! Where a live source meets its history: the events that both have, and those that neither may have. Pure.

use super::key_ends::{Coverage, KeyEnds};
use super::recent::{Presence, RecentEvents};
use rarog_dataflow::decode::Fingerprint;
use rarog_dataflow::state::time::{FOREVER, NEVER};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A unit has passed the end of the history when this many records in a row have, because a few clocks may be fast.
const PASSING_RECORDS: u32 = 1000;

/// Live events that were skipped, although the history was not seen to have them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedEvents {
    pub count: u64,
    pub first: i64,
    pub last: i64,
}

fn add_skipped(skipped: &mut Option<SkippedEvents>, time: i64) {
    let SkippedEvents { count, first, last } = skipped.unwrap_or(SkippedEvents { count: 0, first: time, last: time });
    *skipped = Some(SkippedEvents { count: count + 1, first: first.min(time), last: last.max(time) });
}

/// A unit is a partition, or with an empty name all input of a source that has none. Times are in ns.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LiveOverlap {
    /// The position name of the live source.
    pub name: String,
    /// The time of the last historical event.
    end: i64,
    tolerance: i64,
    /// How often the history has each event within the tolerance before its end, by fingerprint.
    tail: Arc<BTreeMap<u64, u32>>,
    /// Set if events have per-key clocks.
    pub(super) key_ends: Option<Arc<KeyEnds>>,
    /// Those before the tolerance. It is empty after a restart that does not scan the history.
    #[serde(skip)]
    pub(super) recent: RecentEvents,
    /// The highest time of each unit.
    highest: BTreeMap<String, i64>,
    /// By unit, the number of its latest records that were beyond the tolerance after the end.
    #[serde(default)]
    beyond: BTreeMap<String, u32>,
    /// Whether no more events are compared.
    pub is_over: bool,
    /// The skipped events that were in `tail`, and those that were earlier.
    pub duplicates: u64,
    pub earlier: u64,
    /// The earlier ones that the history lacks, and those that could not be compared.
    #[serde(default)]
    pub missing: Option<SkippedEvents>,
    #[serde(default)]
    pub unchecked: Option<SkippedEvents>,
    /// The events within the tolerance that were not in `tail`.
    unmatched: u64,
    /// The time of the first event after the end.
    pub live_start: Option<i64>,
    /// The units that may lack events after the end, until a time that is not known yet.
    incomplete: BTreeSet<String>,
    gap_end: Option<i64>,
    /// When an incomplete unit was found empty. Its next event may show that the gap ends earlier.
    empty_at: Option<i64>,
    is_gap_reported: bool,
}

impl LiveOverlap {
    pub fn new(name: String, end: i64, tolerance: i64, tail: Arc<BTreeMap<u64, u32>>) -> LiveOverlap {
        LiveOverlap { name, end, tolerance, tail, ..LiveOverlap::default() }
    }

    /// Adopts the events of a later scan, unless live events have been compared already.
    pub fn replace_tail(&mut self, fresh: LiveOverlap) {
        if self.highest.is_empty() && !self.is_over {
            self.tail = fresh.tail;
            self.key_ends = fresh.key_ends;
            self.tolerance = fresh.tolerance;
        }
        if !self.is_over {
            self.recent = fresh.recent;
        }
    }

    /// Returns the time from which live events may be missing in the history.
    pub fn start(&self) -> i64 {
        self.end.saturating_sub(self.tolerance)
    }

    fn has_left(&self, highest: i64) -> bool {
        highest > self.end.saturating_add(self.tolerance)
    }

    /// Returns whether [`LiveOverlap::skips`] has to see the events of a unit.
    pub fn compares(&self, unit: &str) -> bool {
        let sees_all = self.empty_at.is_some() || self.key_ends.is_some();
        !self.is_over && (sees_all || !self.has_passed(unit))
    }

    fn has_passed(&self, unit: &str) -> bool {
        self.beyond.get(unit).is_some_and(|records| *records >= PASSING_RECORDS)
    }

    fn count_beyond(&mut self, unit: &str, time: i64) {
        let is_beyond = self.has_left(time);
        match self.beyond.get_mut(unit) {
            Some(PASSING_RECORDS..) => {}
            Some(records) => *records = if is_beyond { *records + 1 } else { 0 },
            None => _ = self.beyond.insert(unit.into(), is_beyond.into()),
        }
    }

    /// Returns whether the history has covered the next event of a unit.
    pub fn skips(&mut self, unit: &str, Fingerprint { time, hash, key, .. }: Fingerprint) -> bool {
        let highest = self.highest.get(unit).copied().unwrap_or(NEVER);
        if time > highest {
            self.highest.insert(unit.into(), time);
        }
        self.count_beyond(unit, time);
        // A partition is complete from its first record on. A session may still lose messages from its queue.
        let is_first = !unit.is_empty() && self.incomplete.remove(unit);
        // A clock that is behind does not show where the gap ends.
        let empty_at = self.empty_at.take_if(|_| key.is_none() || time > self.end);
        self.gap_end = self.gap_end.max(is_first.then_some(time)).max(empty_at.map(|at| at.min(time)));
        self.live_start = self.live_start.or((time > self.end).then_some(time));
        let is_passed = key.zip(self.key_ends.as_mut()).and_then(|(key, ends)| Arc::make_mut(ends).pass(key, time));
        if time > self.end || key.is_none() && self.has_passed(unit) {
            return false;
        }
        if time < self.start() {
            let of_key = key.zip(self.key_ends.as_mut()).map(|(key, ends)| Arc::make_mut(ends).take(key, time, hash));
            match of_key.unwrap_or(Coverage::Earlier) {
                Coverage::Duplicate => self.duplicates += 1,
                Coverage::Earlier => {
                    // After the end, it is more likely to be late than to be repeated.
                    let is_in_order = highest <= self.end || is_passed == Some(false);
                    match self.recent.take(time, hash) {
                        Presence::Found => {}
                        Presence::Missing if is_in_order => add_skipped(&mut self.missing, time),
                        Presence::Unknown if is_in_order || !self.has_passed(unit) => {
                            add_skipped(&mut self.unchecked, time)
                        }
                        Presence::Missing | Presence::Unknown => return false,
                    }
                    self.earlier += 1;
                }
                Coverage::New => return false,
            }
            return true;
        }
        if self.tail.get(&hash).is_none_or(|count| *count == 0) {
            self.unmatched += 1;
            return false;
        }
        Arc::make_mut(&mut self.tail).entry(hash).and_modify(|count| *count -= 1);
        self.duplicates += 1;
        true
    }

    /// Returns whether the source reaches back into the history, but none of its events equals one there.
    pub fn never_matched(&self) -> bool {
        self.duplicates == 0 && self.earlier > 0 && self.unmatched > 0
    }

    pub fn add_incomplete(&mut self, unit: String) {
        self.incomplete.insert(unit);
    }

    /// Notes that the history and all waiting input have been read. Returns whether anything has changed.
    pub fn catch_up(&mut self, wall: i64) -> bool {
        if !std::mem::take(&mut self.incomplete).is_empty() {
            // A clock that is ahead must not hide the gap of the others.
            self.empty_at = Some(if self.key_ends.is_some() { wall.max(self.end + 1) } else { wall });
            return true;
        }
        let ends = !self.is_over && self.empty_at.is_none() && self.highest.values().any(|time| self.has_left(*time));
        if ends {
            self.is_over = true;
            self.tail = Arc::default();
            self.key_ends = None;
            self.recent = RecentEvents::default();
            self.highest.clear();
            self.beyond.clear();
        }
        ends
    }

    /// Returns the time until which events after the history may be missing.
    pub fn gap_end(&self) -> i64 {
        if self.incomplete.is_empty() { self.gap_end.max(self.empty_at).unwrap_or(NEVER) } else { FOREVER }
    }

    /// Returns the start and end of the gap once they are known, and only once.
    pub fn take_gap(&mut self) -> Option<(i64, i64)> {
        let gap_end = Some(self.gap_end()).filter(|time| (self.end + 1..FOREVER).contains(time))?;
        (!std::mem::replace(&mut self.is_gap_reported, true)).then_some((self.end, gap_end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlap() -> LiveOverlap {
        LiveOverlap::new("live".into(), 100, 10, Arc::new([(1, 2), (2, 1)].into()))
    }

    fn skips(overlap: &mut LiveOverlap, unit: &str, time: i64, hash: u64) -> bool {
        overlap.skips(unit, Fingerprint { record: 0, time, hash, key: None })
    }

    #[test]
    fn tail_is_a_multiset() {
        let mut overlap = overlap();
        let events = [(90, 1), (95, 3), (105, 0), (90, 1), (90, 1), (100, 2)];
        assert_eq!(
            events.map(|(time, hash)| skips(&mut overlap, "a", time, hash)),
            [true, false, false, true, false, true]
        );
        assert_eq!((overlap.duplicates, overlap.earlier), (3, 0));
    }

    #[test]
    fn earlier_events_that_the_history_lacks_are_reported_or_processed() {
        let mut overlap = LiveOverlap { recent: RecentEvents::new(50, [(7, 1), (8, 1)].into()), ..overlap() };
        let events = [("a", 89, 7), ("a", 89, 7), ("a", 5, 0), ("a", 111, 0), ("a", 89, 0), ("a", 88, 8), ("b", 60, 0)];
        assert_eq!(
            events.map(|(unit, time, hash)| skips(&mut overlap, unit, time, hash)),
            [true, true, true, false, false, true, true]
        );
        assert_eq!(overlap.missing, Some(SkippedEvents { count: 2, first: 60, last: 89 }));
        assert_eq!(overlap.unchecked, Some(SkippedEvents { count: 1, first: 5, last: 5 }));
    }

    #[test]
    fn fast_clock_does_not_end_the_overlap() {
        let mut overlap = overlap();
        assert!(!skips(&mut overlap, "a", 100, 0) && !overlap.catch_up(1000));
        for _ in 0..2 * PASSING_RECORDS {
            assert!(!skips(&mut overlap, "a", 500, 0) && skips(&mut overlap, "a", 5, 0));
        }
        for _ in 0..PASSING_RECORDS {
            assert!(overlap.compares("a") && !skips(&mut overlap, "a", 111, 0));
        }
        assert!(!skips(&mut overlap, "a", 5, 0));
        assert_eq!([overlap.compares("a"), overlap.compares("b")], [false, true]);
        assert!(overlap.catch_up(1000) && !overlap.compares("b"));
        assert_eq!((overlap.gap_end(), overlap.take_gap()), (NEVER, None));
    }

    #[test]
    fn gap_ends_with_the_first_record_of_each_partition() {
        let mut overlap = overlap();
        overlap.add_incomplete("a".into());
        overlap.add_incomplete("b".into());
        skips(&mut overlap, "a", 150, 0);
        assert_eq!((overlap.gap_end(), overlap.take_gap()), (FOREVER, None));
        skips(&mut overlap, "b", 80, 0);
        assert_eq!([overlap.take_gap(), overlap.take_gap()], [Some((100, 150)), None]);
    }

    #[test]
    fn gap_of_a_session_includes_its_queue() {
        let mut overlap = overlap();
        overlap.add_incomplete(String::new());
        skips(&mut overlap, "", 150, 0);
        assert_eq!(overlap.gap_end(), FOREVER);
        assert!(overlap.catch_up(1000) && overlap.gap_end() == 1000 && overlap.compares(""));
        skips(&mut overlap, "", 400, 0);
        assert_eq!(overlap.gap_end(), 400);
    }
}
