//! `.remember`: every record of a key is kept, and `prev(e)` evaluates `e` again for the one before.

use super::{aggregate, key};
use crate::definitions::expr::{Ex, HeldCall, HeldFn, Over, Scope, holds};
use crate::definitions::program::Item;
use crate::definitions::record::Rec;
use crate::definitions::value::{SECOND, V, finite};
use std::ops::Range;

pub struct Remembering<'p> {
    items: &'p [Item],
    ttl: Option<i64>,
    /// The records with their remembered items, each with the event time at which it was processed.
    taken: Vec<(Rec, i128)>,
}

/// A record, and the earlier ones of its key.
struct History<'h>(&'h Rec, &'h [Rec]);

impl Scope for History<'_> {
    fn name(&self, name: &str) -> V {
        self.0.name(name)
    }

    fn time(&self, alias: Option<&str>) -> V {
        self.0.time(alias)
    }

    fn before(&self, value: &Ex) -> V {
        self.1.split_last().map_or(V::Null, |(last, earlier)| value.eval(&History(last, earlier)))
    }

    fn trailing(&self, call: &Ex, over: Over, has_current: bool) -> V {
        let records = [self.1, std::slice::from_ref(self.0)].concat();
        aggregate::call(call, &records[covered(&records, over, has_current)])
    }

    fn held(&self, call: &HeldCall) -> V {
        let records = [self.1, std::slice::from_ref(self.0)].concat();
        let covered = covered(&records, call.over, call.has_current);
        let now = time_of(&records, records.len() - 1);
        let start = match call.over {
            Over::Duration(ns) => now - ns,
            Over::Records(_) => time_of(&records, covered.start),
        };
        let mut level = None;
        // The value after each record, and the ns of the range until the next record.
        let mut periods = Vec::new();
        for index in if call.carries() { 0 } else { covered.start }..covered.end {
            let own = level_of(call, &records[index]);
            level = if call.has_gaps { own } else { own.or(level) };
            let until = if index + 1 < covered.end { time_of(&records, index + 1) } else { now };
            let length = until.max(start) - time_of(&records, index).max(start);
            periods.extend(level.map(|level| (level, length as f64)));
        }
        let area = aggregate::total(&periods.iter().map(|(level, length)| level * length).collect::<Vec<_>>());
        let known: f64 = periods.iter().map(|(_, length)| length).sum();
        match call.function {
            HeldFn::TimeAvg if known == 0.0 => level.map_or(V::Null, V::Float),
            HeldFn::TimeAvg => finite(area / known),
            HeldFn::TimeIn | HeldFn::Integral => finite(area / (3_600 * SECOND) as f64),
        }
    }
}

/// A record that is older than an earlier one counts as having its time.
fn time_of(records: &[Rec], index: usize) -> i64 {
    records[..=index].iter().map(|record| record.time).max().unwrap()
}

/// Returns the indices that a range covers for the last record.
fn covered(records: &[Rec], over: Over, has_current: bool) -> Range<usize> {
    let end = records.len() - usize::from(!has_current);
    let now = time_of(records, records.len() - 1);
    let start = match over {
        Over::Duration(ns) => (0..end).take_while(|index| time_of(records, *index) <= now - ns).count(),
        Over::Records(n) => end.saturating_sub(n),
    };
    start..end
}

/// Returns a record's own value. A condition is 1 or 0.
fn level_of(call: &HeldCall, record: &Rec) -> Option<f64> {
    match call.argument.eval(record) {
        _ if call.filter.as_ref().is_some_and(|filter| !holds(filter, record)) => None,
        V::Bool(flag) if call.function == HeldFn::TimeIn => Some(f64::from(flag)),
        value => value.number(),
    }
}

impl<'p> Remembering<'p> {
    pub fn new(items: &'p [Item], ttl: Option<i64>) -> Remembering<'p> {
        let duration = |item: &Item| match item.value.without_conversion() {
            Ex::Trailing(_, Over::Duration(ns), _) => Some(*ns),
            Ex::Held(call) => match call.over {
                Over::Duration(ns) if !call.carries() => Some(ns),
                _ => None,
            },
            _ => None,
        };
        let durations: Option<Vec<i64>> = items.iter().map(duration).collect();
        let ttl = durations.and_then(|all| all.into_iter().max()).into_iter().chain(ttl).min();
        Remembering { items, ttl, taken: Vec::new() }
    }

    /// Processes a record at watermark `w`.
    pub fn take(&mut self, mut record: Rec, w: i128) -> Rec {
        let key = key::of(&record);
        let now = w.max(record.time.into());
        let of_key = |(other, _): &&(Rec, i128)| key::same(&key::of(other), &key);
        let active = self.taken.iter().filter(of_key).map(|(_, time)| *time).max();
        if active.zip(self.ttl).is_some_and(|(active, ttl)| now - active >= ttl.into()) {
            self.taken.retain(|taken| !of_key(&taken));
        }
        let earlier: Vec<Rec> = self.taken.iter().filter(of_key).map(|(record, _)| record.clone()).collect();
        for item in self.items {
            let value = item.value.eval(&History(&record, &earlier));
            aggregate::set(&mut record.fields, &item.name, value);
        }
        self.taken.push((record.clone(), now));
        record
    }
}
