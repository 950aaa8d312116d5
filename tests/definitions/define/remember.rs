//! `.remember`: every record of a key is kept, and `prev(e)` evaluates `e` again for the one before.

use super::{aggregate, key};
use crate::definitions::expr::{Ex, Over, Scope};
use crate::definitions::program::Item;
use crate::definitions::record::Rec;
use crate::definitions::value::V;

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
        let mut records = [self.1, std::slice::from_ref(self.0)].concat();
        let newest = |count: usize| records[..count].iter().map(|record| record.time).max().unwrap();
        let end = records.len() - usize::from(!has_current);
        let start = match over {
            Over::Duration(ns) => (0..end).take_while(|at| newest(at + 1) <= newest(records.len()) - ns).count(),
            Over::Records(n) => end.saturating_sub(n),
        };
        records.truncate(end);
        aggregate::call(call, &records[start..])
    }
}

impl<'p> Remembering<'p> {
    pub fn new(items: &'p [Item], ttl: Option<i64>) -> Remembering<'p> {
        let duration = |item: &Item| match item.value {
            Ex::Trailing(_, Over::Duration(ns), _) => Some(ns),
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
