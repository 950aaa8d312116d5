//! The model of a stream: its source and its operators in program order.

use super::aggregate;
use super::join::Joined;
use super::key;
use super::origin::Origin;
use super::remember::Remembering;
use super::sequence::Matching;
use super::window::{InsertOutcome, Windowed};
use crate::definitions::expr::{Ex, holds};
use crate::definitions::program::{Input, Item, Op, Source, Stream};
use crate::definitions::record::{Output, Rec};
use crate::definitions::value::{SECOND, V};
use std::rc::Rc;

/// A running stream.
pub struct Chain<'p> {
    front: Front<'p>,
    stages: Vec<Stage<'p>>,
    /// Outputs since the last drain.
    pub outputs: Vec<Output>,
    /// Late records since the last drain.
    pub late: Vec<Rec>,
    /// The watermark that applies to the current records.
    before: i128,
    /// Whether the current records were fired by the watermark.
    is_firing: bool,
    /// The watermark up to which it has fired.
    pub fired_up_to: i128,
    /// Whether a record has arrived behind the watermark.
    pub has_stragglers: bool,
}

enum Front<'p> {
    Pass,
    Merge(&'p [Input]),
    Join(Joined<'p>),
    Sequence(Box<Matching<'p>>),
}

enum Stage<'p> {
    Where(&'p Ex),
    /// Replaces the fields, and emits the record if an event type is given.
    Project(&'p [Item], Option<String>),
    /// Produces one record per item list for each input record.
    Process(&'p [Vec<Item>]),
    /// Emits records unchanged with this event type.
    Output(&'p str),
    /// Names and values of keys.
    Keys(&'p [Item]),
    Window(Windowed),
    /// The records that wait for the watermark.
    Reorder(Vec<Rec>),
    Remember(Remembering<'p>),
    /// Aggregates each release of the preceding window or, if `running`, all records so far.
    Aggregate {
        items: &'p [Item],
        running: Option<Vec<Rec>>,
    },
    Distinct {
        by: &'p [Ex],
        within: Option<i64>,
        per_release: bool,
        passed: Vec<Passed>,
    },
    Limit {
        count: usize,
        /// The keys of the records that have passed.
        passed: Vec<Vec<V>>,
    },
}

/// A record that passed `distinct`.
struct Passed {
    release: Option<u64>,
    values: Vec<V>,
    time: i64,
}

impl<'p> Chain<'p> {
    pub fn new(stream: &'p Stream, origin: Origin, is_delayed: bool) -> Chain<'p> {
        let front = match &stream.source {
            Source::One(_) | Source::Late(_) => Front::Pass,
            Source::Merge(inputs) => Front::Merge(inputs),
            Source::Join(join) => Front::Join(Joined::new(join)),
            Source::Sequence(sequence) => Front::Sequence(Box::new(Matching::new(sequence))),
        };
        let outputs = Vec::new();
        let late = Vec::new();
        let stages = stages(stream, origin, is_delayed);
        Chain {
            front,
            stages,
            outputs,
            late,
            before: super::BEFORE,
            is_firing: false,
            fired_up_to: super::BEFORE,
            has_stragglers: false,
        }
    }

    /// Returns whether the work limit was exceeded, in which case the results are incomplete.
    pub fn is_over_budget(&self) -> bool {
        matches!(&self.front, Front::Join(join) if join.is_over_budget())
    }

    /// Leaves the absences that last beyond `time` undecided.
    pub fn end_input_at(&mut self, time: i128) {
        if let Front::Sequence(sequence) = &mut self.front {
            sequence.known_until = time;
        }
    }

    /// Processes a record and returns the last stage's output.
    pub fn take(&mut self, from: &str, record: Rec) -> Vec<Rec> {
        self.take_all([(from.into(), record)], false)
    }

    /// Processes records with the same cause, each paired with its source's name.
    pub fn take_all(&mut self, records: impl IntoIterator<Item = (String, Rec)>, are_fired: bool) -> Vec<Rec> {
        let w = self.fired_up_to;
        (self.before, self.is_firing) = (w, are_fired);
        let passed = records.into_iter().filter_map(|(from, record)| self.enter(&from, record, w)).collect();
        for_downstream(self.run_stages(passed, 0, w))
    }

    /// Feeds a record to the source stage. Returns it if it passes straight through.
    fn enter(&mut self, from: &str, record: Rec, w: i128) -> Option<Rec> {
        self.has_stragglers |= i128::from(record.time) < w;
        match &mut self.front {
            Front::Pass => Some(record),
            Front::Merge(inputs) => {
                let enters = |input: &&Input| {
                    input.of == from && input.condition.as_ref().is_none_or(|condition| holds(condition, &record))
                };
                let names = inputs.iter().filter(enters).flat_map(|input| [input.of.clone(), input.name.clone()]);
                let merged_as = Vec::from_iter(names);
                (!merged_as.is_empty()).then_some(Rec { merged_as, ..record })
            }
            Front::Join(join) if i128::from(record.time) < w => {
                if join.accepts(from, &record) {
                    self.late.push(record);
                }
                None
            }
            Front::Sequence(_) if i128::from(record.time) < w => {
                self.late.push(record);
                None
            }
            Front::Join(join) => {
                join.take(from, record);
                None
            }
            Front::Sequence(sequence) => {
                sequence.take(from, record);
                None
            }
        }
    }

    /// Advances the watermark to `w` and returns the last stage's output.
    pub fn fire(&mut self, w: i128) -> Vec<Rec> {
        let before = std::mem::replace(&mut self.fired_up_to, w);
        (self.before, self.is_firing) = (before, true);
        let matched = match &mut self.front {
            Front::Pass | Front::Merge(_) => Vec::new(),
            Front::Join(join) => join.fire(before, w),
            Front::Sequence(sequence) => sequence.fire(w),
        };
        // Join and sequence results are checked against the previous watermark, so they are not late.
        let mut results = self.run_stages(matched, 0, before);
        for index in 0..self.stages.len() {
            if let Stage::Reorder(waiting) = &mut self.stages[index] {
                let mut released: Vec<Rec> = waiting.extract_if(.., |record| i128::from(record.time) <= w).collect();
                released.sort_by_key(|record| record.time);
                results.extend(self.run_stages(released, index + 1, before));
            } else if let Stage::Window(window) = &mut self.stages[index] {
                let released = window.fire(w);
                results.extend(self.run_stages(released, index + 1, w));
            }
        }
        for_downstream(results)
    }

    fn run_stages(&mut self, mut records: Vec<Rec>, first: usize, w: i128) -> Vec<Rec> {
        for index in first..self.stages.len() {
            let is_output = matches!(self.stages[index], Stage::Project(_, Some(_)) | Stage::Output(_));
            if is_output && records.len() > 1 {
                // Process each record to the end before starting the next.
                return records.into_iter().flat_map(|record| self.run_stages(vec![record], index, w)).collect();
            }
            records = match &mut self.stages[index] {
                Stage::Where(condition) => records.into_iter().filter(|record| holds(condition, record)).collect(),
                Stage::Project(items, event) => {
                    let made: Vec<Rec> = records.iter().map(|record| project(items, record)).collect();
                    if let Some(event) = event {
                        self.outputs.extend(made.iter().map(|record| output(event, record)));
                    }
                    made
                }
                Stage::Process(emits) => {
                    let emitted = |record: &Rec| emits.iter().map(|items| project(items, record)).collect::<Vec<_>>();
                    records.iter().flat_map(emitted).collect()
                }
                Stage::Output(event) => {
                    self.outputs.extend(records.iter().map(|record| output(event, record)));
                    records
                }
                Stage::Keys(items) => records.into_iter().map(|record| keyed(items, record)).collect(),
                Stage::Window(window) => {
                    let mut released = Vec::new();
                    for record in records {
                        match window.take(record, w) {
                            InsertOutcome::Late(record) => self.late.push(record),
                            InsertOutcome::Released(content) => released.extend(content),
                        }
                    }
                    if self.is_firing {
                        released.sort_by_key(|record| record.bounds.map(|(_, end)| end));
                    }
                    released
                }
                Stage::Reorder(waiting) => {
                    self.late.extend(records.extract_if(.., |record| i128::from(record.time) < w));
                    waiting.extend(records);
                    Vec::new()
                }
                Stage::Remember(state) => records.into_iter().map(|record| state.take(record, self.before)).collect(),
                Stage::Aggregate { items, running: None } => aggregate_releases(items, records),
                Stage::Aggregate { items, running: Some(all) } => {
                    records.into_iter().map(|record| aggregate_running(items, all, record)).collect()
                }
                Stage::Distinct { by, within, per_release, passed } => {
                    if let (Some(within), false) = (*within, *per_release) {
                        // Entries are retained for another `within`, and at least a minute.
                        let remembered = within + within.max(60 * SECOND);
                        passed.retain(|before| self.before < i128::from(before.time + remembered));
                    }
                    records.retain(|record| is_new(by, *within, *per_release, passed, record));
                    records
                }
                Stage::Limit { count, passed } => {
                    records.retain(|record| {
                        let key = key::of(record);
                        let passes = passed.iter().filter(|other| key::same(other, &key)).count() < *count;
                        passed.extend(passes.then_some(key));
                        passes
                    });
                    records
                }
            };
        }
        records
    }
}

fn stages(stream: &Stream, mut origin: Origin, is_delayed: bool) -> Vec<Stage<'_>> {
    let mut stages = Vec::new();
    let mut windowed = false;
    for op in &stream.ops {
        let is_ordered = stages.iter().any(|stage| matches!(stage, Stage::Window(_) | Stage::Reorder(_)));
        if matches!(op, Op::Remember(..)) && is_delayed && !is_ordered {
            stages.push(Stage::Reorder(Vec::new()));
        }
        stages.push(match op {
            Op::Remember(items, ttl) => Stage::Remember(Remembering::new(items, *ttl)),
            Op::Where(condition, _) => Stage::Where(condition),
            Op::Select(items) => Stage::Project(items, None),
            Op::Emit(event, items) => Stage::Project(items, Some(event.as_ref().unwrap_or(&stream.name).clone())),
            Op::Process(emits) => Stage::Process(emits),
            Op::PartitionBy(keys) => Stage::Keys(keys),
            Op::Window(window) => {
                windowed = true;
                let aggregated = stream.ops.iter().any(|op| matches!(op, Op::Aggregate(_)));
                Stage::Window(Windowed::new(*window, stream.allowed_lateness(), aggregated, origin))
            }
            Op::Aggregate(items) => {
                let running = (!windowed).then(Vec::new);
                windowed = false;
                Stage::Aggregate { items, running }
            }
            Op::Distinct(by, within) => {
                Stage::Distinct { by, within: *within, per_release: windowed, passed: Vec::new() }
            }
            Op::Limit(count) => Stage::Limit { count: *count, passed: Vec::new() },
            Op::OutOfOrder(_) | Op::AllowedLateness(_) => continue,
        });
        origin = origin.after(op, matches!(stages.last(), Some(Stage::Aggregate { running: Some(_), .. })));
    }
    let is = |wanted: fn(&Op) -> bool| stream.ops.iter().any(wanted);
    if is(|op| matches!(op, Op::Process(_))) && !is(|op| matches!(op, Op::Emit(..))) {
        stages.push(Stage::Output(&stream.name));
    }
    stages
}

/// Keeps only what downstream streams see: time, fields and the window result flag.
fn for_downstream(results: Vec<Rec>) -> Vec<Rec> {
    let passed = |Rec { time, fields, is_result, .. }| Rec { time, fields, is_result, ..Rec::default() };
    results.into_iter().map(passed).collect()
}

fn output(event: &str, record: &Rec) -> Output {
    Output { event: event.into(), record: record.clone() }
}

fn project(items: &[Item], record: &Rec) -> Rec {
    let mut fields = Vec::new();
    aggregate::push_items(&mut fields, items, record);
    if record.revision > 0 {
        aggregate::set(&mut fields, "_revision", V::Int(record.revision));
    }
    Rec { fields, parts: Rc::default(), ..record.clone() }
}

fn keyed(items: &[Item], record: Rec) -> Rec {
    let keys = items.iter().map(|item| (item.name.clone(), item.value.eval(&record))).collect();
    Rec { keys, ..record }
}

/// One result per release and key.
fn aggregate_releases(items: &[Item], records: Vec<Rec>) -> Vec<Rec> {
    let releases = records.chunk_by(|a, b| a.release == b.release);
    let of_release = |release: &[Rec]| {
        let groups = key::group(release.to_vec(), key::of);
        let (_, end) = release[0].bounds.expect("a window released it");
        groups.into_iter().map(|(_, group)| aggregate::result(items, &group, end)).collect::<Vec<_>>()
    };
    releases.flat_map(of_release).collect()
}

/// Aggregates all records of the key so far. The key keeps its first representation.
fn aggregate_running(items: &[Item], all: &mut Vec<Rec>, record: Rec) -> Rec {
    let key = key::of(&record);
    let time = record.time;
    all.push(record);
    let of_key: Vec<Rec> = all.iter().filter(|other| key::same(&key::of(other), &key)).cloned().collect();
    aggregate::result(items, &of_key, time)
}

fn is_new(by: &[Ex], within: Option<i64>, per_release: bool, passed: &mut Vec<Passed>, record: &Rec) -> bool {
    let mut values = if by.is_empty() { whole(record) } else { by.iter().map(|ex| ex.eval(record)).collect() };
    values.extend(key::of(record));
    let release = if per_release { record.release } else { None };
    let repeats = |before: &Passed| {
        before.release == release
            && before.values.len() == values.len()
            && key::same(&before.values, &values)
            // Duplicates are dropped until `within` after the record that passed.
            && within.is_none_or(|within| record.time < before.time + within)
    };
    if passed.iter().any(repeats) {
        return false;
    }
    passed.push(Passed { release, values, time: record.time });
    true
}

/// Flattens a record into names and values, sorted by name and without nulls.
fn whole(record: &Rec) -> Vec<V> {
    let mut fields: Vec<&(String, V)> = record.fields.iter().filter(|(_, value)| !matches!(value, V::Null)).collect();
    fields.sort_by(|a, b| a.0.cmp(&b.0));
    fields.into_iter().flat_map(|(name, value)| [V::Str(name.clone()), value.clone()]).collect()
}
