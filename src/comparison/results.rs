//! Pairs the results of two programs by their causes, as they arrive.
//!
//! Invariant: the counts and examples do not depend on how the two programs take turns.

use rarog_api::types::{ChangedFields, ResultExample, StreamComparison};
use rarog_dataflow::batch::RecordCause;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The number of examples of each kind, per stream.
const EXAMPLES: usize = 3;
const EXAMPLE_CHARS: usize = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    Before,
    Now,
}

impl Version {
    pub fn other(self) -> Version {
        if self == Version::Before { Version::Now } else { Version::Before }
    }
}

pub struct EncodedResult<'r> {
    pub event: &'r Arc<str>,
    pub cause: RecordCause,
    pub time: i64,
    /// JSON.
    pub line: &'r str,
}

#[derive(Debug, Default)]
pub struct ResultPairs {
    streams: BTreeMap<Arc<str>, StreamPairs>,
    /// By version, the number of results without a partner.
    unpaired: [usize; 2],
}

#[derive(Debug, Default)]
struct StreamPairs {
    counts: [u64; 2],
    unpaired: HashMap<RecordCause, UnpairedResult>,
    changes: HashMap<Vec<String>, u64>,
    changed: EarliestExamples,
}

#[derive(Debug)]
struct UnpairedResult {
    version: Version,
    time: i64,
    line: Box<str>,
}

impl ResultPairs {
    /// Lists a stream even if it has no results.
    pub fn expect(&mut self, event: &Arc<str>) {
        self.streams.entry(event.clone()).or_default();
    }

    pub fn unpaired(&self, version: Version) -> usize {
        self.unpaired[version as usize]
    }

    pub fn add(&mut self, version: Version, EncodedResult { event, mut cause, time, line }: EncodedResult) {
        let stream = self.streams.entry(event.clone()).or_default();
        stream.counts[version as usize] += 1;
        let partner = loop {
            match stream.unpaired.entry(cause) {
                Entry::Vacant(entry) => {
                    entry.insert(UnpairedResult { version, time, line: line.into() });
                    return self.unpaired[version as usize] += 1;
                }
                Entry::Occupied(entry) if entry.get().version != version => break entry.remove(),
                // Several streams can emit one event type.
                Entry::Occupied(_) => cause = RecordCause::of(cause.halves()),
            }
        };
        self.unpaired[partner.version as usize] -= 1;
        let (before, now) = if version == Version::Now { (&*partner.line, line) } else { (line, &*partner.line) };
        let fields = changed_fields(before, now);
        if !fields.is_empty() {
            *stream.changes.entry(fields).or_default() += 1;
            stream.changed.add(time.min(partner.time), Some(before), Some(now));
        }
    }

    pub fn finish(self) -> Vec<StreamComparison> {
        self.streams.into_iter().map(|(event, stream)| stream.finish(&event)).collect()
    }
}

impl StreamPairs {
    /// Equal results are the same, even if their causes differ.
    fn finish(self, event: &str) -> StreamComparison {
        let [before, now] = self.counts;
        let changed = self.changes.values().sum();
        let mut surplus: HashMap<(i64, &str), i64> = HashMap::with_capacity(self.unpaired.len());
        for UnpairedResult { version, time, line } in self.unpaired.values() {
            *surplus.entry((*time, line)).or_default() += if *version == Version::Now { 1 } else { -1 };
        }
        let mut counts = [0, 0];
        let mut examples: [EarliestExamples; 2] = Default::default();
        for ((time, line), surplus) in surplus.into_iter().filter(|(_, surplus)| *surplus != 0) {
            let is_new = surplus > 0;
            counts[usize::from(is_new)] += surplus.unsigned_abs();
            examples[usize::from(is_new)].add(time, (!is_new).then_some(line), is_new.then_some(line));
        }
        let [gone, new] = counts;
        let [of_gone, of_new] = examples;
        let examples = [of_new, of_gone, self.changed].into_iter().flat_map(|of| of.0).map(|(_, example)| example);
        let mut changes =
            Vec::from_iter(self.changes.into_iter().map(|(fields, count)| ChangedFields { fields, count }));
        changes.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.fields.cmp(&b.fields)));
        let same = now - new - changed;
        StreamComparison {
            stream: event.into(),
            before,
            now,
            same,
            new,
            gone,
            changed,
            changes,
            examples: examples.collect(),
        }
    }
}

#[derive(Debug, Default)]
struct EarliestExamples(BTreeSet<(i64, ResultExample)>);

impl EarliestExamples {
    fn add(&mut self, time: i64, before: Option<&str>, now: Option<&str>) {
        if self.0.len() == EXAMPLES && self.0.last().is_some_and(|(latest, _)| *latest < time) {
            return;
        }
        let shortened = |line: &str| match line.char_indices().nth(EXAMPLE_CHARS) {
            Some((end, _)) => format!("{}…", &line[..end]),
            None => line.into(),
        };
        self.0.insert((time, ResultExample { before: before.map(shortened), now: now.map(shortened) }));
        if self.0.len() > EXAMPLES {
            self.0.pop_last();
        }
    }
}

#[derive(Deserialize)]
struct ResultFields<'l> {
    #[serde(borrow)]
    timestamp: &'l RawValue,
    #[serde(borrow)]
    data: BTreeMap<FieldName<'l>, &'l RawValue>,
    #[serde(borrow, alias = "payload_hex", alias = "payload_error")]
    payload: Option<&'l RawValue>,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct FieldName<'l>(#[serde(borrow)] Cow<'l, str>);

/// The order of fields does not matter.
fn changed_fields(before: &str, now: &str) -> Vec<String> {
    if before == now {
        return Vec::new();
    }
    let [Ok(before), Ok(now)] = [before, now].map(serde_json::from_str::<ResultFields>) else {
        return vec!["data".into()];
    };
    let differs =
        |before: Option<&RawValue>, now: Option<&RawValue>| before.map(RawValue::get) != now.map(RawValue::get);
    let names = before.data.keys().chain(now.data.keys().filter(|name| !before.data.contains_key(name)));
    let data = names.filter(|name| differs(before.data.get(name).copied(), now.data.get(name).copied()));
    let time = differs(Some(before.timestamp), Some(now.timestamp)).then_some("timestamp");
    let payload = differs(before.payload, now.payload).then_some("payload");
    time.into_iter().chain(data.map(|name| &*name.0)).chain(payload).map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_do_not_depend_on_the_order_of_arrival() {
        let before = [(1, 1, r#""a":1,"b":2"#), (2, 2, r#""a":1"#), (3, 3, r#""a":3"#), (4, 4, r#""a":4"#), (5, 5, "")];
        let now =
            [(1, 1, r#""b":2,"a":1"#), (2, 9, r#""a":1"#), (3, 3, r#""a":7,"\"":0"#), (7, 4, r#""a":4"#), (8, 8, "")];
        let mut all =
            Vec::from_iter(before.map(|of| (Version::Before, of)).into_iter().chain(now.map(|of| (Version::Now, of))));
        let mut reports = Vec::new();
        for _ in 0..all.len() {
            all.rotate_left(1);
            let mut pairs = ResultPairs::default();
            for (version, (cause, time, data)) in &all {
                let line = &format!(r#"{{"timestamp":{time},"data":{{{data}}}}}"#);
                pairs
                    .add(*version, EncodedResult { event: &"S".into(), cause: RecordCause(*cause), time: *time, line });
            }
            reports.extend(pairs.finish());
        }
        reports.dedup();
        let [report] = &reports[..] else { panic!("{reports:?}") };
        let expected = "5 before, 5 now: 1 new, 1 gone, 1 changed in a and \", 1 changed in timestamp";
        assert_eq!((report.summary().as_str(), report.same, report.examples.len()), (expected, 2, 4));
    }
}
