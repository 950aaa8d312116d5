//! A fleet: each key is a device that reports at its own rate, by its own clock.
//!
//! Topic 0 has the readings. `$OTHER` and the commands each have a topic if a stage reads them. The records are in the order in which
//! they are sent, and those of different topics have different times.

use super::features::Property;
use super::input::Record;
use super::{Case, FIRST_EVENT};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub const SECOND: i64 = 1_000;
pub const MINUTE: i64 = 60 * SECOND;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;

/// This key and the next report after all devices have stopped.
pub const FIRST_WITNESS: i64 = 8;
/// All windows and deadlines have passed this many ticks after the last record.
pub const HORIZON_TICKS: i64 = 200;
/// The longest interval between the readings of a device, if any clock is faulty.
pub const BUSY_TICKS: i64 = 2;
/// The times after the first tick at which all devices report, if their clocks differ. This shows their offsets.
pub(super) const ROLL_CALLS: [i64; 2] = [0, 100];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fleet {
    /// The unit of all durations and intervals: a second, a minute or an hour.
    pub tick: i64,
    pub watermark: Watermark,
    pub clocks: Clocks,
    pub command_topic: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Watermark {
    Single,
    PerKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Clocks {
    /// All are right, and the input is ordered.
    Shared,
    /// All are right, and readings are delayed by less than half of `out_of_order`.
    Disordered,
    /// Each has a constant offset.
    Offset,
    /// The same, except for one. All devices keep reporting.
    Faulty(ClockFault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockFault {
    pub key: i64,
    pub at: i64,
    pub kind: ClockFaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockFaultKind {
    /// One timestamp is this far ahead.
    Outlier(i64),
    /// All later timestamps are this far ahead.
    Step(i64),
    /// The device is offline for this long, and then sends what it has measured.
    Backlog(i64),
}

impl ClockFault {
    /// Returns the time from which the device has a constant offset again.
    pub fn end(&self) -> i64 {
        match self.kind {
            ClockFaultKind::Outlier(_) | ClockFaultKind::Step(_) => self.at,
            ClockFaultKind::Backlog(duration) => self.at + duration,
        }
    }
}

impl Case {
    pub fn tick(&self) -> i64 {
        self.fleet.map_or(SECOND, |fleet| fleet.tick)
    }

    pub fn has_key_clocks(&self) -> bool {
        self.fleet.is_some_and(|fleet| fleet.watermark == Watermark::PerKey)
    }

    pub fn clocks(&self) -> Clocks {
        self.fleet.map_or(Clocks::Shared, |fleet| fleet.clocks)
    }

    pub fn clock_fault(&self) -> Option<ClockFault> {
        match self.clocks() {
            Clocks::Faulty(fault) => Some(fault),
            _ => None,
        }
    }

    pub fn command_topic(&self) -> Option<usize> {
        self.fleet?.command_topic
    }

    /// Returns the topics without commands.
    pub fn event_topics(&self) -> Vec<usize> {
        (0..self.topics.len()).filter(|topic| self.command_topic() != Some(*topic)).collect()
    }

    pub fn keys(&self) -> BTreeSet<i64> {
        self.records.iter().map(|record| record.key).collect()
    }

    pub fn readings(&self, key: i64) -> Vec<Record> {
        self.records.iter().filter(|record| record.topic == 0 && record.key == key).copied().collect()
    }

    pub(super) fn first_tick(&self) -> i64 {
        FIRST_EVENT.max(self.tick())
    }

    pub fn with_single_watermark(&self) -> Case {
        Case { fleet: self.fleet.map(|fleet| Fleet { watermark: Watermark::Single, ..fleet }), ..self.clone() }
    }

    pub fn with_only_key(&self, key: i64) -> Case {
        Case { records: self.records.iter().filter(|record| record.key == key).copied().collect(), ..self.clone() }
    }

    /// Appends the records of two more devices, which show that time passes until everything has fired.
    pub fn with_witnesses(&self) -> Case {
        let mut case = self.clone();
        let first_id = self.records.iter().map(|record| record.id + 1).max().unwrap_or(0);
        let mut ids = first_id..;
        // Their clocks may be ahead, so they must cover the whole silence of each key.
        let last_readings = self.keys().into_iter().filter_map(|key| self.readings(key).pop());
        let silence = last_readings.map(|record| self.end() - record.time).max().unwrap_or(0);
        let last_ticks = (silence / self.tick() + HORIZON_TICKS).unsigned_abs().next_power_of_two();
        // The end of a file advances no key beyond the highest timestamp.
        let skew = self.keys().into_iter().filter_map(|key| Some(self.readings(key).first()?.skew)).fold(0, i64::max);
        for ticks in (0..=last_ticks.ilog2()).map(|power| 1 << power) {
            for topic in self.event_topics() {
                for (key, id) in [FIRST_WITNESS, FIRST_WITNESS + 1].into_iter().zip(&mut ids) {
                    let time = self.end() + ticks * self.tick() + topic as i64;
                    case.records.push(Record { id, skew, ..Record::new(topic, time, key, 0) });
                }
            }
        }
        case
    }

    pub(super) fn fleet_is_well_formed(&self) -> bool {
        let Some(fleet) = self.fleet else { return true };
        let has_clock = self.stages.iter().any(|stage| stage.feature.is(Property::Fires));
        let has_readings = self.keys().into_iter().all(|key| !self.readings(key).is_empty());
        let shows_clocks = match fleet.clocks {
            Clocks::Shared | Clocks::Disordered => true,
            Clocks::Offset => self.has_roll_calls(),
            Clocks::Faulty(_) => self.has_roll_calls() && self.all_keep_reporting(),
        };
        has_clock && has_readings && shows_clocks
    }

    fn has_roll_calls(&self) -> bool {
        let is_roll_call = |record: &&Record| record.time < self.first_tick() + self.tick();
        let count = self.records.iter().filter(is_roll_call).count();
        count == ROLL_CALLS.len() * self.keys().len() * self.event_topics().len()
    }

    /// Shrinking may only cut off the end.
    fn all_keep_reporting(&self) -> bool {
        self.records.iter().enumerate().all(|(index, record)| record.id == index)
    }
}
