//! The records of a case, and their merge by event time. It shares no code with the engine's merge.

use super::{Case, Connector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

pub(super) const TEN_YEARS: i64 = 3_650 * 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordKind {
    Valid,
    /// A row that exists before the first start. MQTT retains it.
    InitialRow,
    FutureRow,
    /// A record that becomes a dead letter.
    Invalid,
    /// A record of a type that no stream reads. It only moves the clock, and shows disorder.
    Unread,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub topic: usize,
    pub partition: usize,
    /// When the record is sent.
    pub time: i64,
    /// How far its timestamp is ahead of `time`.
    pub skew: i64,
    pub key: i64,
    pub value: i64,
    pub id: usize,
    pub kind: RecordKind,
}

impl Record {
    /// Returns a valid record in the first partition, with the id 0.
    pub fn new(topic: usize, time: i64, key: i64, value: i64) -> Record {
        Record { topic, partition: 0, time, skew: 0, key, value, id: 0, kind: RecordKind::Valid }
    }

    pub fn timestamp(&self) -> i64 {
        self.time + self.skew
    }

    /// Serializes the record as JSON. It has a timestamp if `origin` is given, in ms since the Unix epoch.
    pub fn payload(&self, origin: Option<i64>) -> String {
        let Record { topic, key, value, id, .. } = self;
        let time = self.timestamp() + if self.kind == RecordKind::FutureRow { TEN_YEARS } else { 0 };
        let timestamp = origin.map(|origin| format!(r#","ts":{}"#, origin + time)).unwrap_or_default();
        match self.kind {
            RecordKind::Invalid => format!(r#"{{"event_type":"E{topic}","k":"none","id":{id}}}"#),
            RecordKind::Unread => format!(r#"{{"event_type":"Unread","id":{id}{timestamp}}}"#),
            _ => format!(r#"{{"event_type":"E{topic}","k":{key},"v":{value},"id":{id}{timestamp}}}"#),
        }
    }

    pub fn usable_time(&self) -> Option<i64> {
        matches!(self.kind, RecordKind::Valid | RecordKind::InitialRow | RecordKind::Unread).then_some(self.time)
    }
}

/// Identifies a unit, and orders equal times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UnitRank {
    has_events: bool,
    topic: usize,
    partition: usize,
}

impl Case {
    /// Returns the unit of a record if each topic is read on its own.
    pub(super) fn split_unit(&self, record: &Record) -> UnitRank {
        UnitRank { has_events: !self.topics[record.topic].is_table, topic: record.topic, partition: record.partition }
    }

    fn unit(&self, record: &Record) -> UnitRank {
        let mut unit = self.split_unit(record);
        for (index, topic) in self.topics.iter().enumerate() {
            if topic.connector == self.topics[record.topic].connector && self.connector_of(index) == Connector::Mqtt {
                unit.has_events |= !topic.is_table;
                unit.topic = unit.topic.min(index);
            }
        }
        // A topic that shares no operator does not decide when its session takes its turn among connectors.
        if self.connector_of(record.topic) == Connector::Mqtt && self.is_side_topic(record.topic) {
            unit.partition = 1 + record.topic;
        }
        unit
    }

    /// Returns the case with each file in time order. A record without a time stays behind the one before it.
    pub fn with_sorted_files(&self) -> Case {
        let mut last_times = BTreeMap::new();
        let mut records = Vec::new();
        for record in &self.records {
            let last = last_times.entry(self.unit(record)).or_insert(0);
            *last = record.usable_time().unwrap_or(*last);
            records.push(((self.connector_of(record.topic) == Connector::Files).then_some(*last), *record));
        }
        records.sort_by_key(|(time, _)| *time);
        Case { records: records.into_iter().map(|(_, record)| record).collect(), ..self.clone() }
    }

    /// Returns the input of the reference run. Records are published in this order too.
    pub fn merged(&self) -> Vec<Record> {
        if self.fleet.is_some() {
            return self.records.clone();
        }
        let mut units: BTreeMap<UnitRank, VecDeque<Record>> = BTreeMap::new();
        for record in &self.records {
            units.entry(self.unit(record)).or_default().push_back(*record);
        }
        let earliest =
            || units.values_mut().filter(|unit| !unit.is_empty()).min_by_key(|unit| unit[0].usable_time())?.pop_front();
        let mut merged: Vec<Record> = std::iter::from_fn(earliest).collect();
        merged.sort_by_key(|record| (record.kind != RecordKind::InitialRow, record.id >= self.history_ids));
        merged
    }
}
