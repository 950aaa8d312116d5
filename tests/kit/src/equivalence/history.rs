//! Which results a history mutes, by the tables in docs/language/history.md.

use super::Case;
use super::features::{Feature, Property};
use super::fleet::{Clocks, SECOND};
use super::input::{Record, RecordKind};
use std::ops::Range;

/// What the history of a stream, or of one of its keys, mutes.
#[derive(Clone, Copy, Debug)]
pub struct Muting {
    /// When active alarms are raised.
    pub end: i64,
    /// Windows and deadlines are muted up to this time.
    pub deadlines: i64,
}

impl Case {
    pub fn is_historical(&self, record: &Record) -> bool {
        record.id < self.history_ids
    }

    pub fn history_end(&self, topic: usize) -> Option<i64> {
        let history = self.records.iter().filter(|record| record.topic == topic && self.is_historical(record));
        history.map(Record::timestamp).max()
    }

    fn live_records(&self, topics: &[usize]) -> impl Iterator<Item = Record> {
        let is_live = move |record: &Record| record.kind == RecordKind::Valid && !self.is_historical(record);
        self.merged().into_iter().filter(is_live).filter(|record| topics.contains(&record.topic))
    }

    /// Returns the muting of a stream with a single watermark that reads these topics.
    pub fn muting(&self, topics: &[usize]) -> Muting {
        let end = topics.iter().filter_map(|topic| self.history_end(*topic)).fold(i64::MIN, i64::max);
        let is_after_its_history =
            |record: &Record| self.history_end(record.topic).is_some_and(|end| record.timestamp() > end);
        let later = self.live_records(topics).filter(is_after_its_history);
        Muting { end, deadlines: later.map(|record| record.timestamp()).fold(end, i64::min) }
    }

    /// Returns the muting of a key with its own clock.
    pub fn key_muting(&self, topics: &[usize], key: i64) -> Muting {
        let muting = self.muting(topics);
        let first = self.live_records(topics).find(|record| record.key == key).map(|record| record.timestamp());
        let Some(first) = first.filter(|first| *first < muting.deadlines) else { return muting };
        let idle = if first < muting.end - self.out_of_order { self.idle_of(topics[0]) } else { 0 };
        let is_own = |record: &&Record| record.key == key && topics.contains(&record.topic);
        let history = self.records.iter().filter(is_own).filter(|record| self.is_historical(record));
        let end = history.map(Record::timestamp).fold(first - self.out_of_order - idle, i64::max);
        Muting { end, deadlines: end }
    }

    /// Returns whether the results that a record causes are muted differently from the deadlines at its time.
    pub fn crosses(&self, record: &Record, muting: Muting) -> bool {
        record.kind == RecordKind::Valid && self.is_historical(record) != (record.timestamp() <= muting.deadlines)
    }

    /// Returns the period whose events are missing.
    pub fn gap(&self) -> Range<i64> {
        (0..self.topics.len()).filter_map(|topic| self.history_end(topic)).fold(self.start, i64::min)..self.start
    }

    /// Returns whether the time of each result around the end of the history shows if it is muted.
    pub fn has_evident_muting(&self) -> bool {
        let crossing = self.crossing_records();
        let hides_causes = self.stages.iter().any(|stage| hides_causes(stage.feature));
        !(self.raise_meets_boundary()
            || self.raises_tie_at_end()
            || self.changes_wait_at_end()
            || crossing.iter().any(|record| hides_causes || self.may_meet_deadline(record)))
    }

    fn crossing_records(&self) -> Vec<&Record> {
        let topics = self.event_topics();
        let shared = self.muting(&topics);
        let muting = |key| if self.clocks() == Clocks::Offset { self.key_muting(&topics, key) } else { shared };
        self.records.iter().filter(|record| self.crosses(record, muting(record.key))).collect()
    }

    /// All durations are whole seconds.
    fn may_meet_deadline(&self, record: &Record) -> bool {
        let fraction = |record: &Record| record.timestamp().rem_euclid(SECOND);
        let is_alike = |other: &Record| other.id != record.id && fraction(other) == fraction(record);
        fraction(record) == 0 || self.records.iter().any(is_alike)
    }

    /// The model raises active alarms a few nanoseconds after the end, which these readers could notice. A state window that the raise
    /// closes is both a window up to the end and a result of live input.
    fn raise_meets_boundary(&self) -> bool {
        const READERS: [&str; 10] =
            [".alarm(", "table ", "join(", "session", "within", "over:", "ttl", "max:", "time_avg", "while_same"];
        let mut readers = self.stages.iter().skip_while(|stage| !stage.feature.is_alarm()).skip(1);
        readers.any(|stage| READERS.iter().any(|text| stage.feature.has(text)))
    }

    /// `out_of_order` releases the last records together with the raises, and such ties are ordered by key. The model puts
    /// all raises last, which a reader of several keys could notice.
    fn raises_tie_at_end(&self) -> bool {
        let historical = || self.records.iter().filter(|record| self.is_historical(record));
        let end = historical().map(Record::timestamp).max();
        let mut readers = self.stages.iter().skip_while(|stage| !stage.feature.is_alarm()).skip(1);
        self.out_of_order > 0
            && historical().any(|record| Some(record.timestamp()) == end && record.value > 4)
            && readers.any(|stage| !stage.is_keyed && stage.feature.is(Property::Ordered))
    }

    /// Sinks then get earlier rows, followed by changes that are dated before the end.
    fn changes_wait_at_end(&self) -> bool {
        let waits = |feature: &Feature| feature.is(Property::Fires) || feature.is(Property::Sorts);
        let mut waiting = self.stages.iter().skip_while(|stage| !waits(stage.feature));
        let has_two_ends = self.fleet.is_some() && self.stages.iter().any(|stage| stage.feature.reads_other());
        // A session or an absence whose deadline is the end fires after it.
        let end = self.records.iter().filter(|record| self.is_historical(record)).map(|record| record.time).max();
        let mut deadlines = vec![self.stages[0].seconds * self.tick()];
        if self.stages[0].feature.has("session: 1s") {
            deadlines.push(self.tick());
        }
        let is_due_at_end = |record: &Record| deadlines.iter().any(|after| Some(record.time + after) == end);
        let has_deadline_at_end = self.fleet.is_some() && self.records.iter().any(is_due_at_end);
        (self.has_key_clocks() || self.out_of_order > 0 || has_two_ends || has_deadline_at_end)
            && waiting.any(|stage| stage.feature.emits_changes())
    }

    pub(super) fn history_is_well_formed(&self) -> bool {
        let ends: Vec<Option<i64>> = (0..self.topics.len()).map(|topic| self.history_end(topic)).collect();
        if self.history_ids == 0 {
            true
        } else if self.fleet.is_some() && !self.has_gap {
            ends[0].is_some()
        } else {
            ends.iter().all(|end| end.is_some() && *end == ends[0])
        }
    }
}

/// Returns whether the time of a result may differ from that of the record that causes it.
pub(super) fn hides_causes(feature: &Feature) -> bool {
    feature.is_alarm() || ["table ", ".window(2)", ".window(3,", "while_same"].iter().any(|text| feature.has(text))
}
