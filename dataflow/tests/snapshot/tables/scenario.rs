//! Random records for three tables and a stream, with a reference model that recomputes the tables from all records so
//! far.

use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The event types of the three tables and of the lookup stream.
const TYPES: [&str; 4] = ["A", "B", "C", "E"];
/// The index of the lookup stream's type in `TYPES`.
pub const EVENT: usize = 3;

#[derive(Clone, Copy, Debug)]
pub struct Record {
    pub event_type: usize,
    /// In seconds.
    pub time: i64,
    pub k: i64,
    pub g: Option<i64>,
    pub v: Option<i64>,
    pub gone: bool,
    /// Whether the record deletes all rows of its table. Such a record has no key.
    pub clears: bool,
}

/// The rows of the three tables.
pub type Rows = [Vec<Record>; 3];

/// The table contents after a record or an expiry.
pub struct Step {
    /// The number of records received.
    pub records: usize,
    pub time: i64,
    pub rows: Rows,
}

pub struct Scenario {
    pub records: Vec<Record>,
    ttls: [Option<i64>; 3],
    /// `out_of_order` of the tables.
    pub delay: i64,
    is_declared: bool,
}

impl Scenario {
    pub fn new(below: &mut impl FnMut(u64) -> u64) -> Scenario {
        let mut below = |bound: i64| below(bound as u64) as i64;
        let keys = 2 + below(8);
        let disorder = 1 + below(3) * 4;
        let mut now = 100;
        let mut records = Vec::<Record>::new();
        let has_clears = below(2) == 0;
        for count in 0..20 + below(100) {
            now += below(3) / 2 + if below(40) == 0 { 15 } else { 0 };
            let [g, v] = [keys.min(4), 9].map(|bound| (below(7) > 0).then(|| below(bound)));
            let of = [0, 0, 1, 1, 2, EVENT, EVENT][below(7) as usize];
            let new = Record {
                event_type: of,
                time: now - below(disorder),
                k: below(keys),
                g,
                v,
                gone: below(5) == 0,
                clears: has_clears && of != EVENT && below(10) == 0,
            };
            records.push(if count > 0 && below(8) == 0 {
                records[(count - 1 - below(count.min(9))) as usize]
            } else {
                new
            });
        }
        Scenario {
            records,
            ttls: [(); 3].map(|()| (below(3) == 0).then(|| 3 + below(15))),
            delay: below(2) * (1 + below(5)),
            is_declared: below(2) == 0,
        }
    }

    /// The declarations of the tables `TA`, `TB` and `TC`.
    pub fn declarations(&self) -> String {
        let table = |(event, ttl): (&str, Option<i64>)| {
            let declared = if self.is_declared {
                format!("event {event} {{ k: int, g: int, v: int, gone: bool, clears: bool }}\n")
            } else {
                String::new()
            };
            let ttl = ttl.map(|ttl| format!(".ttl({ttl}s)")).unwrap_or_default();
            format!(
                "{declared}table T{event} = {event} .key(k) .delete_when(gone) .clear_when(clears) .watermark(out_of_order: {}s) {ttl}\n",
                self.delay
            )
        };
        TYPES.into_iter().zip(self.ttls).map(table).collect()
    }

    /// Renders the records as JSON lines. Lookup events carry their index as `n`.
    pub fn lines(&self) -> Vec<String> {
        let line = |(place, Record { event_type: of, time, k, g, v, gone, clears }): (usize, &Record)| {
            let k = (!clears).then_some(k);
            json!({"type": TYPES[*of], "ts": time * 1000, "k": k, "g": g, "v": v, "gone": gone, "clears": clears, "n": (*of == EVENT).then_some(place)}).to_string()
        };
        self.records.iter().enumerate().map(line).collect()
    }

    fn watermark(&self, records: usize) -> i64 {
        self.records[..records].iter().map(|record| record.time - self.delay).max().unwrap_or_default()
    }

    fn end(&self, record: &Record) -> Option<i64> {
        Some(record.time + (*self.ttls.get(record.event_type)?)?)
    }

    fn is_row_at(&self, record: &Record, time: i64) -> bool {
        !record.gone && self.end(record).is_none_or(|end| time < end)
    }

    /// Returns a table's row versions by key and time, after the first `records` records.
    fn versions(&self, table: usize, records: usize) -> BTreeMap<(i64, i64), Record> {
        let own: Vec<&Record> = self.records[..records].iter().filter(|record| record.event_type == table).collect();
        let mut versions = BTreeMap::new();
        for (place, &record) in own.iter().enumerate() {
            if !record.clears {
                versions.insert((record.k, record.time), *record);
                continue;
            }
            // A clear is a deletion of each key that has an earlier version, whenever that arrives.
            let earlier = own.iter().enumerate().filter(|(at, of)| !of.clears && (of.time, *at) < (record.time, place));
            versions.extend(earlier.map(|(_, of)| ((of.k, record.time), Record { k: of.k, gone: true, ..*record })));
        }
        versions
    }

    fn rows(&self, records: usize, watermark: i64) -> Rows {
        [0, 1, 2].map(|table| {
            let newest: BTreeMap<i64, Record> =
                self.versions(table, records).into_values().map(|record| (record.k, record)).collect();
            newest.into_values().filter(|record| self.is_row_at(record, watermark)).collect()
        })
    }

    /// Returns one step per record, preceded by one for each expiry time that its watermark passes.
    pub fn steps(&self) -> Vec<Step> {
        let ends: BTreeSet<i64> = self.records.iter().filter_map(|record| self.end(record)).collect();
        let mut steps = Vec::new();
        for (record, records) in self.records.iter().zip(1..) {
            let [before, after] = [records - 1, records].map(|records| self.watermark(records));
            steps.extend(ends.range(before + 1..after + 1).map(|&time| Step {
                records,
                time,
                rows: self.rows(records - 1, time),
            }));
            steps.push(Step { records, time: record.time, rows: self.rows(records, after) });
        }
        steps
    }

    /// Returns the number of records received when the event at `place` is looked up.
    pub fn seen_by(&self, place: usize) -> usize {
        let is_due = |records: &usize| self.delay == 0 || self.watermark(*records) > self.records[place].time;
        (place + 1..self.records.len()).find(is_due).unwrap_or(self.records.len())
    }

    /// Returns the row that the event at `place` finds for a key.
    pub fn look_up(&self, place: usize, table: usize, key: Option<i64>) -> Option<Record> {
        let time = self.records[place].time;
        let after = |records: usize| {
            let versions = self.versions(table, records).into_values().filter(|record| Some(record.k) == key);
            as_of(&versions.map(|record| (record.time, (!record.gone).then_some(record))).collect(), time)
        };
        // A row beyond the wait counts only if it arrived before the event. Otherwise it has ended the wait.
        let seen = self.seen_by(place);
        let found = after(seen);
        let found = if found.is_some_and(|row| row.time > time + self.delay) { after(seen - 1) } else { found };
        found.filter(|row| self.is_row_at(row, time))
    }
}

/// The last version that is not later than a time, else the first row.
pub fn as_of<R: Clone>(versions: &BTreeMap<i64, Option<R>>, time: i64) -> Option<R> {
    versions
        .range(..=time)
        .next_back()
        .map_or_else(|| versions.values().flatten().next().cloned(), |(_, row)| row.clone())
}
