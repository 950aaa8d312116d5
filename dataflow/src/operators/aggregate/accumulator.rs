//! Accumulators for aggregate functions (docs/language/functions.md). Accumulators of the same call can be merged,
//! however the input was split. Order-dependent ones store (event time, arrival) with their values.

use super::held;
use super::numbers::{Compensated, Moments, Sum};
use super::sketch::Sketch;
use crate::column::{Column, Prim};
use crate::state::heap_size::{HeapSize, without_heap};
use crate::state::key::{KeyColumns, KeyTable, SavedKey};
use crate::state::sparse::SlotMapping;
use rarog_columns::cpu::{prefetch, prefetch_all};
use rarog_columns::key_hash::hash_value;
use rarog_plan::eval::ops::finite;
use rarog_plan::eval::order::{KeyValue, compare};
use rarog_plan::plan::{AccumulatorKind, AggregateFn};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::mem::discriminant;
use std::ops::Range;

/// Order of a record inside a window: event time (0 where only arrival counts), then arrival.
pub type Rank = (i64, u64, u64);

/// The minimum or maximum of each kind: number, string, timestamp, and duration or bool.
pub type Best = [Option<Value>; 4];

/// States of one call for all groups, by slot.
pub enum Accumulators {
    /// The number of records or non-null values.
    Count(Vec<u64>),
    Sum(Vec<Sum>),
    /// Greatest (true) or least.
    Extreme(bool, Vec<Best>),
    Moments(Vec<Moments>),
    /// Last (true) or first.
    Edge(bool, Vec<Option<(Rank, Value)>>),
    /// Distinct values.
    Distinct(Vec<KeyTable>),
    /// All values, or those that this kind selects. A ranking is kept in order.
    Values(AccumulatorKind, Vec<Vec<(Rank, Value)>>),
    Sketch(Vec<Sketch>),
}

without_heap!(Sum, Moments);

impl HeapSize for Accumulators {
    fn heap_bytes(&self) -> usize {
        match self {
            Accumulators::Count(all) => all.heap_bytes(),
            Accumulators::Sum(all) => all.heap_bytes(),
            Accumulators::Extreme(_, all) => all.heap_bytes(),
            Accumulators::Moments(all) => all.heap_bytes(),
            Accumulators::Edge(_, all) => all.heap_bytes(),
            Accumulators::Distinct(all) => all.heap_bytes(),
            Accumulators::Values(_, all) => all.heap_bytes(),
            Accumulators::Sketch(all) => all.heap_bytes(),
        }
    }
}

pub fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Int(int) => Some(*int as f64),
        Value::Float(float) => Some(*float),
        _ => None,
    }
}

/// The argument of a call over a batch.
pub enum Argument {
    /// `count()` has none.
    None,
    Column(Column),
    /// Its values as keys, for `count_distinct`.
    Keys(KeyColumns, Column),
    /// Each value in an array of its own, or null for a record that does not count.
    Wrapped(Column),
    /// For each row, the partial aggregate of the rows that were combined into it.
    Partial(Accumulators),
}

impl Argument {
    /// Prepares the values of an argument for a kind of state.
    pub fn new(kind: AccumulatorKind, column: Column) -> Argument {
        match kind {
            AccumulatorKind::Distinct => {
                let rows = column.len();
                Argument::Keys(KeyColumns::new(vec![column.clone()], rows), column)
            }
            AccumulatorKind::EdgeWhere(_) => Argument::Wrapped(column),
            _ => Argument::Column(column),
        }
    }
}

/// The serialized form of an accumulator. Checkpoints store the variant index, so new variants must come last.
#[derive(Serialize, Deserialize)]
pub enum SavedAccumulator<'s> {
    /// [`Accumulators::Count`]
    Count(u64),
    /// [`Accumulators::Sum`]
    Sum(Sum),
    /// [`Accumulators::Extreme`]
    Extreme(Cow<'s, Best>),
    /// [`Accumulators::Moments`]
    Moments(Moments),
    /// [`Accumulators::Edge`]
    Edge(Cow<'s, Option<(Rank, Value)>>),
    /// [`Accumulators::Distinct`]
    Distinct(Vec<SavedKey>),
    /// [`Accumulators::Values`]
    Values(Cow<'s, [(Rank, Value)]>),
    /// [`Accumulators::Sketch`]
    Sketch(Cow<'s, Sketch>),
}

#[inline]
fn valid<T>(prim: &Prim<T>, row: usize) -> bool {
    prim.valid.as_ref().is_none_or(|valid| valid[row])
}

impl Accumulators {
    pub fn new(kind: AccumulatorKind) -> Accumulators {
        match kind {
            AccumulatorKind::Count => Accumulators::Count(Vec::new()),
            AccumulatorKind::Sum => Accumulators::Sum(Vec::new()),
            AccumulatorKind::Extreme(max) => Accumulators::Extreme(max, Vec::new()),
            AccumulatorKind::Moments => Accumulators::Moments(Vec::new()),
            AccumulatorKind::Edge(last) | AccumulatorKind::EdgeWhere(last) => Accumulators::Edge(last, Vec::new()),
            AccumulatorKind::Distinct => Accumulators::Distinct(Vec::new()),
            AccumulatorKind::Sketch => Accumulators::Sketch(Vec::new()),
            AccumulatorKind::Values
            | AccumulatorKind::Numbers
            | AccumulatorKind::Ranking { .. }
            | AccumulatorKind::TimedNumbers
            | AccumulatorKind::TimedFlags => Accumulators::Values(kind, Vec::new()),
        }
    }

    /// Makes room for `slots` groups.
    pub fn grow(&mut self, slots: usize) {
        match self {
            Accumulators::Count(all) => resize(all, slots, 0),
            Accumulators::Sum(all) => resize(all, slots, Sum::default()),
            Accumulators::Extreme(_, all) => resize(all, slots, Best::default()),
            Accumulators::Moments(all) => resize(all, slots, Moments::default()),
            Accumulators::Edge(_, all) => resize(all, slots, None),
            Accumulators::Distinct(all) => all.resize_with(slots, KeyTable::default),
            Accumulators::Values(_, all) => resize(all, slots, Vec::new()),
            Accumulators::Sketch(all) => resize(all, slots, Sketch::default()),
        }
    }

    /// Resets a group's accumulator.
    pub fn reset(&mut self, slot: usize) {
        match self {
            Accumulators::Count(all) => all[slot] = 0,
            Accumulators::Sum(all) => all[slot] = Sum::default(),
            Accumulators::Extreme(_, all) => all[slot] = Best::default(),
            Accumulators::Moments(all) => all[slot] = Moments::default(),
            Accumulators::Edge(_, all) => all[slot] = None,
            Accumulators::Distinct(all) => all[slot] = KeyTable::default(),
            Accumulators::Values(_, all) => all[slot] = Vec::new(),
            Accumulators::Sketch(all) => all[slot] = Sketch::default(),
        }
    }

    /// Drops the unused slots.
    pub fn compact(&mut self, moved: &SlotMapping) {
        match self {
            Accumulators::Count(all) => moved.keep(all),
            Accumulators::Sum(all) => moved.keep(all),
            Accumulators::Extreme(_, all) => moved.keep(all),
            Accumulators::Moments(all) => moved.keep(all),
            Accumulators::Edge(_, all) => moved.keep(all),
            Accumulators::Distinct(all) => moved.keep(all),
            Accumulators::Values(_, all) => moved.keep(all),
            Accumulators::Sketch(all) => moved.keep(all),
        }
    }

    /// Estimates the memory of one group.
    pub fn bytes_of(&self, slot: usize) -> usize {
        fn bytes<T: HeapSize>(state: &T) -> usize {
            size_of::<T>() + state.heap_bytes()
        }
        match self {
            Accumulators::Count(all) => bytes(&all[slot]),
            Accumulators::Sum(all) => bytes(&all[slot]),
            Accumulators::Extreme(_, all) => bytes(&all[slot]),
            Accumulators::Moments(all) => bytes(&all[slot]),
            Accumulators::Edge(_, all) => bytes(&all[slot]),
            Accumulators::Distinct(all) => bytes(&all[slot]),
            Accumulators::Values(_, all) => bytes(&all[slot]),
            Accumulators::Sketch(all) => bytes(&all[slot]),
        }
    }

    /// Returns a group's accumulator for serialization.
    pub fn saved(&self, slot: usize) -> SavedAccumulator<'_> {
        match self {
            Accumulators::Count(all) => SavedAccumulator::Count(all[slot]),
            Accumulators::Sum(all) => SavedAccumulator::Sum(all[slot]),
            Accumulators::Extreme(_, all) => SavedAccumulator::Extreme(Cow::Borrowed(&all[slot])),
            Accumulators::Moments(all) => SavedAccumulator::Moments(all[slot]),
            Accumulators::Edge(_, all) => SavedAccumulator::Edge(Cow::Borrowed(&all[slot])),
            Accumulators::Distinct(all) => {
                let table = &all[slot];
                SavedAccumulator::Distinct(table.used().into_iter().map(|key| table.saved(key)).collect())
            }
            Accumulators::Values(_, all) => SavedAccumulator::Values(Cow::Borrowed(&all[slot])),
            Accumulators::Sketch(all) => SavedAccumulator::Sketch(Cow::Borrowed(&all[slot])),
        }
    }

    /// Restores a group's accumulator. Returns false if it is of another kind.
    pub fn restore(&mut self, slot: usize, saved: SavedAccumulator<'_>) -> bool {
        match (self, saved) {
            (Accumulators::Count(all), SavedAccumulator::Count(count)) => all[slot] = count,
            (Accumulators::Sum(all), SavedAccumulator::Sum(sum)) => all[slot] = sum,
            (Accumulators::Extreme(_, all), SavedAccumulator::Extreme(best)) => all[slot] = best.into_owned(),
            (Accumulators::Moments(all), SavedAccumulator::Moments(moments)) => all[slot] = moments,
            (Accumulators::Edge(_, all), SavedAccumulator::Edge(edge)) => all[slot] = edge.into_owned(),
            (Accumulators::Distinct(all), SavedAccumulator::Distinct(keys)) => {
                all[slot] = KeyTable::default();
                for key in keys {
                    all[slot].restore(key);
                }
            }
            // The order of a ranking is not part of its format.
            (Accumulators::Values(AccumulatorKind::Ranking { largest, k }, all), SavedAccumulator::Values(values)) => {
                all[slot].clear();
                for pair in values.into_owned() {
                    rank_pair(*largest, *k, &mut all[slot], pair);
                }
            }
            (Accumulators::Values(_, all), SavedAccumulator::Values(values)) => all[slot] = values.into_owned(),
            (Accumulators::Sketch(all), SavedAccumulator::Sketch(sketch)) => all[slot] = sketch.into_owned(),
            // No wildcard, so that a new variant causes a compile error here.
            (
                Accumulators::Count(_)
                | Accumulators::Sum(_)
                | Accumulators::Extreme(..)
                | Accumulators::Moments(_)
                | Accumulators::Edge(..)
                | Accumulators::Distinct(_)
                | Accumulators::Sketch(_)
                | Accumulators::Values(..),
                _,
            ) => return false,
        }
        true
    }

    /// Adds rows `first..first + slots.len()`, the i-th to group `slots[i]`.
    pub fn add_rows(&mut self, slots: &[u32], first: usize, argument: &Argument, rank: &impl Fn(usize) -> Rank) {
        match (&mut *self, argument) {
            (Accumulators::Count(all), Argument::None) => {
                for &slot in slots {
                    all[slot as usize] += 1;
                }
            }
            (Accumulators::Sum(all), Argument::Column(Column::Float(floats))) => {
                for (offset, &slot) in slots.iter().enumerate() {
                    if valid(floats, first + offset) {
                        all[slot as usize].add_float(floats.values[first + offset]);
                    }
                }
            }
            (Accumulators::Sum(all), Argument::Column(Column::Int(ints))) => {
                for (offset, &slot) in slots.iter().enumerate() {
                    if valid(ints, first + offset) {
                        all[slot as usize].add_int(ints.values[first + offset]);
                    }
                }
            }
            (Accumulators::Edge(last, all), Argument::Column(column)) => {
                for slot in slots {
                    prefetch_all(&all[*slot as usize]);
                }
                for (row, &slot) in (first..).zip(slots) {
                    edge(*last, &mut all[slot as usize], |into| column.read_into(row, into), rank(row));
                }
            }
            (Accumulators::Extreme(max, all), Argument::Column(Column::Float(floats))) if floats.valid.is_none() => {
                for slot in slots {
                    prefetch(&all[*slot as usize]);
                }
                let values = slots.iter().zip(&floats.values[first..]);
                for (slot, float) in values {
                    extreme_float(*max, &mut all[*slot as usize], *float);
                }
            }
            (Accumulators::Extreme(max, all), Argument::Column(Column::Int(ints))) if ints.valid.is_none() => {
                for slot in slots {
                    prefetch(&all[*slot as usize]);
                }
                let values = slots.iter().zip(&ints.values[first..]);
                for (slot, int) in values {
                    extreme_int(*max, &mut all[*slot as usize], *int);
                }
            }
            _ => {
                for (row, slot) in (first..).zip(slots) {
                    self.add(*slot as usize, argument, row, rank(row));
                }
            }
        }
    }

    #[inline]
    pub fn prefetch(&self, slot: usize) {
        match self {
            Accumulators::Count(all) => prefetch(&all[slot]),
            Accumulators::Sum(all) => prefetch_all(&all[slot]),
            Accumulators::Extreme(_, all) => prefetch_all(&all[slot]),
            Accumulators::Moments(all) => prefetch_all(&all[slot]),
            Accumulators::Edge(_, all) => prefetch_all(&all[slot]),
            Accumulators::Distinct(_) | Accumulators::Values(..) | Accumulators::Sketch(_) => {}
        }
    }

    /// Adds rows in bulk to the only group. Returns false, without changes, if there is no fast path.
    pub fn add_all(&mut self, rows: Range<usize>, argument: &Argument) -> bool {
        match (self, argument) {
            (Accumulators::Count(all), Argument::None) => all[0] += rows.len() as u64,
            (Accumulators::Sum(all), Argument::Column(Column::Float(floats))) if floats.valid.is_none() => {
                let mut sum = all[0];
                for float in &floats.values[rows] {
                    sum.add_float(*float);
                }
                all[0] = sum;
            }
            _ => return false,
        }
        true
    }

    /// Adds one row.
    #[inline(always)]
    pub fn add(&mut self, slot: usize, argument: &Argument, row: usize, rank: Rank) {
        match (self, argument) {
            (Accumulators::Count(all), Argument::None) => all[slot] += 1,
            (_, Argument::None) => {}
            (state, Argument::Partial(partial)) => state.merge(slot, partial, row),
            (Accumulators::Distinct(all), Argument::Keys(keys, column)) => {
                if column.get(row) != Value::Null {
                    all[slot].slot(keys, row);
                }
            }
            (Accumulators::Extreme(max, all), Argument::Column(Column::Float(floats))) => {
                if valid(floats, row) {
                    extreme_float(*max, &mut all[slot], floats.values[row]);
                }
            }
            (Accumulators::Extreme(max, all), Argument::Column(Column::Int(ints))) => {
                if valid(ints, row) {
                    extreme_int(*max, &mut all[slot], ints.values[row]);
                }
            }
            (Accumulators::Sum(all), Argument::Column(Column::Float(floats))) if valid(floats, row) => {
                all[slot].add_float(floats.values[row]);
            }
            (Accumulators::Sum(all), Argument::Column(Column::Int(ints))) if valid(ints, row) => {
                all[slot].add_int(ints.values[row]);
            }
            (Accumulators::Edge(last, all), Argument::Column(column)) => {
                edge(*last, &mut all[slot], |into| column.read_into(row, into), rank);
            }
            (state, Argument::Wrapped(column)) => {
                if let Value::Array(wrapped) = column.get(row) {
                    state.add_value(slot, wrapped[0].clone(), rank);
                }
            }
            (state, Argument::Column(column) | Argument::Keys(_, column)) => {
                state.add_value(slot, column.get(row), rank);
            }
        }
    }

    #[inline(never)]
    fn add_value(&mut self, slot: usize, value: Value, rank: Rank) {
        match self {
            Accumulators::Edge(last, all) => edge(*last, &mut all[slot], |into| *into = value, rank),
            _ if value == Value::Null => {}
            Accumulators::Count(all) => all[slot] += 1,
            Accumulators::Sum(all) => match value {
                Value::Int(int) => all[slot].add_int(int),
                Value::Float(float) => all[slot].add_float(float),
                _ => {}
            },
            Accumulators::Extreme(max, all) => extreme(*max, &mut all[slot], value),
            Accumulators::Moments(all) => {
                if let Some(number) = number(&value) {
                    all[slot].add(number);
                }
            }
            Accumulators::Values(kind, all) => match (*kind, pair(&value)) {
                (AccumulatorKind::Ranking { largest, k }, Some((by, _))) if *by != Value::Null => {
                    rank_pair(largest, k, &mut all[slot], (rank, value));
                }
                (kind, Some((Value::Time(time), _))) if kind.holds_values() => {
                    let rank = (*time, rank.1, rank.2);
                    all[slot].extend(held::stored(kind, value).map(|held| (rank, held)));
                }
                (AccumulatorKind::Values, _) => all[slot].push((rank, value)),
                (AccumulatorKind::Numbers, _) if number(&value).is_some() => all[slot].push((rank, value)),
                _ => {}
            },
            Accumulators::Sketch(all) => all[slot].add(hash_value(&value)),
            Accumulators::Distinct(_) => unreachable!("distinct values come as keys"),
        }
    }

    /// Merges a group from other accumulators of the same call.
    pub fn merge(&mut self, slot: usize, other: &Accumulators, from: usize) {
        debug_assert_eq!(discriminant(self), discriminant(other), "states of one call have one form");
        match self {
            Accumulators::Count(all) => {
                if let Accumulators::Count(more) = other {
                    all[slot] += more[from];
                }
            }
            Accumulators::Sum(all) => {
                if let Accumulators::Sum(more) = other {
                    all[slot].merge(&more[from]);
                }
            }
            Accumulators::Extreme(max, all) => {
                if let Accumulators::Extreme(_, more) = other {
                    more[from].iter().flatten().for_each(|value| extreme(*max, &mut all[slot], value.clone()));
                }
            }
            Accumulators::Moments(all) => {
                if let Accumulators::Moments(more) = other {
                    all[slot].merge(&more[from]);
                }
            }
            Accumulators::Edge(last, all) => {
                if let Accumulators::Edge(_, more) = other
                    && let Some((rank, value)) = &more[from]
                {
                    edge(*last, &mut all[slot], |into| into.clone_from(value), *rank);
                }
            }
            Accumulators::Distinct(all) => {
                if let Accumulators::Distinct(more) = other {
                    for key in 0..more[from].slots() {
                        all[slot].slot_of(&more[from], key);
                    }
                }
            }
            Accumulators::Values(kind, all) => match (*kind, other) {
                (AccumulatorKind::Ranking { largest, k }, Accumulators::Values(_, more)) => {
                    for pair in &more[from] {
                        rank_pair(largest, k, &mut all[slot], pair.clone());
                    }
                }
                (_, Accumulators::Values(_, more)) => all[slot].extend(more[from].iter().cloned()),
                _ => {}
            },
            Accumulators::Sketch(all) => {
                if let Accumulators::Sketch(more) = other {
                    all[slot].merge(&more[from]);
                }
            }
        }
    }

    /// Returns the times and values of a group whose values hold, in order.
    pub fn timed_values(&self, slot: usize) -> impl DoubleEndedIterator<Item = (i64, &Value)> {
        let mut ordered = match self {
            Accumulators::Values(kind, all) if kind.holds_values() => Vec::from_iter(&all[slot]),
            _ => Vec::new(),
        };
        ordered.sort_by_key(|(rank, _)| *rank);
        ordered.into_iter().map(|(rank, value)| (rank.0, value))
    }

    /// If values hold, sets a group to those of another group that hold at `time`. Returns whether there are any.
    pub fn hold(&mut self, slot: usize, other: &Accumulators, from: usize, time: i64) -> bool {
        let Accumulators::Values(kind, all) = self else { return false };
        if !kind.holds_values() {
            return false;
        }
        let kept = held::in_force(other.timed_values(from).filter(|(since, _)| *since <= time));
        // They precede the values of the same time that the next window has itself.
        all[slot] = kept.iter().map(|(since, value)| ((*since, 0, 0), (*value).clone())).collect();
        kept.iter().any(|(_, value)| held::has_value(value))
    }

    /// The value of a function over a group.
    pub fn result(&self, function: AggregateFn, slot: usize) -> Value {
        match (self, function) {
            (Accumulators::Count(all), _) => Value::Int(all[slot] as i64),
            (Accumulators::Sum(all), AggregateFn::Avg) => all[slot].mean(),
            (Accumulators::Sum(all), _) => all[slot].value(),
            (Accumulators::Extreme(_, all), _) => all[slot].iter().flatten().next().cloned().unwrap_or_default(),
            (Accumulators::Moments(all), function) => all[slot].variance(function == AggregateFn::Stddev),
            (Accumulators::Edge(_, all), _) => all[slot].as_ref().map_or(Value::Null, |(_, value)| value.clone()),
            (Accumulators::Distinct(all), _) => Value::Int(all[slot].len() as i64),
            (Accumulators::Sketch(all), _) => Value::Int(all[slot].estimate()),
            (Accumulators::Values(AccumulatorKind::Ranking { .. }, all), function) => {
                ranked(function, all[slot].iter().filter_map(|(_, value)| Some(pair(value)?.1.clone())))
            }
            (Accumulators::Values(_, all), function) => from_values(function, &all[slot]),
        }
    }
}

/// The value of a function other than `count_distinct` over these values, in this order.
pub fn aggregate_of(function: AggregateFn, values: impl Iterator<Item = Value>) -> Value {
    accumulate(function, values).result(function, 0)
}

/// Adds these values, in this order, to the only group of new accumulators.
pub fn accumulate(function: AggregateFn, values: impl Iterator<Item = Value>) -> Accumulators {
    let mut state = Accumulators::new(function.accumulator());
    state.grow(1);
    for (value, place) in values.zip(0..) {
        state.add_value(0, value, (0, place, 0));
    }
    state
}

/// Returns the two elements of an argument such as `[by, x]`.
pub fn pair(value: &Value) -> Option<(&Value, &Value)> {
    let Value::Array(parts) = value else { return None };
    parts.first().zip(parts.get(1))
}

/// Inserts a pair into a ranking of at most `k`. Among equals, the earlier record comes first.
fn rank_pair(largest: bool, k: u64, ranking: &mut Vec<(Rank, Value)>, new: (Rank, Value)) {
    let precedes = |(rank, value): &(Rank, Value)| {
        let order = pair(value).zip(pair(&new.1)).map_or(Ordering::Equal, |((old, _), (new, _))| {
            let by_value = if largest { compare(new, old) } else { compare(old, new) };
            ranking_class(old).cmp(&ranking_class(new)).then(by_value)
        });
        order.then(rank.cmp(&new.0)).is_le()
    };
    let place = ranking.partition_point(precedes);
    if (place as u64) < k {
        ranking.truncate(usize::try_from(k - 1).unwrap_or(usize::MAX));
        ranking.insert(place, new);
    }
}

/// The value of `max_by`, `min_by` or `top_by`, given the values of its ranking.
pub fn ranked(function: AggregateFn, mut values: impl Iterator<Item = Value>) -> Value {
    if let AggregateFn::TopBy(_) = function { array(values) } else { values.next().unwrap_or_default() }
}

#[inline]
fn edge(last: bool, edge: &mut Option<(Rank, Value)>, read: impl FnOnce(&mut Value), rank: Rank) {
    if edge.as_ref().is_none_or(|(at, _)| if last { rank >= *at } else { rank < *at }) {
        let (at, value) = edge.get_or_insert_default();
        *at = rank;
        read(value);
    }
}

#[inline]
fn extreme_float(max: bool, best: &mut Best, float: f64) {
    match &mut best[0] {
        Some(Value::Float(current)) => {
            if if max { float > *current } else { float < *current } {
                *current = float;
            }
        }
        _ => extreme(max, best, Value::Float(float)),
    }
}

#[inline]
fn extreme_int(max: bool, best: &mut Best, int: i64) {
    match &mut best[0] {
        Some(Value::Int(current)) => {
            if if max { int > *current } else { int < *current } {
                *current = int;
            }
        }
        _ => extreme(max, best, Value::Int(int)),
    }
}

/// Returns the kind of a value for `min` and `max`, which use the lowest kind that occurs.
pub fn extreme_class(value: &Value) -> Option<u8> {
    match value {
        Value::Int(_) | Value::Float(_) => Some(0),
        Value::Str(_) => Some(1),
        Value::Time(_) => Some(2),
        Value::Duration(_) | Value::Bool(_) => Some(3),
        _ => None,
    }
}

/// Like [`extreme_class`] for `max_by`, `min_by` and `top_by`, which rank all other values last.
pub fn ranking_class(value: &Value) -> u8 {
    extreme_class(value).unwrap_or(u8::MAX)
}

fn extreme(max: bool, best: &mut Best, value: Value) {
    let Some(slot) = extreme_class(&value).map(usize::from) else { return };
    let better = best[slot].as_ref().is_none_or(|current| match compare(&value, current) {
        Ordering::Less => !max,
        Ordering::Greater => max,
        Ordering::Equal => matches!((&value, current), (Value::Int(_), Value::Float(_))),
    });
    if better {
        best[slot] = Some(value);
    }
}

fn from_values(function: AggregateFn, values: &[(Rank, Value)]) -> Value {
    if let AggregateFn::Percentile(q) = function {
        let mut numbers: Vec<f64> = values.iter().filter_map(|(_, value)| number(value)).collect();
        return percentile(q, numbers.len(), |index| *numbers.select_nth_unstable_by(index, f64::total_cmp).1);
    }
    let mut ordered: Vec<&(Rank, Value)> = values.iter().collect();
    ordered.sort_by_key(|(rank, _)| *rank);
    let numbers = || ordered.iter().filter_map(|(_, value)| number(value));
    match function {
        AggregateFn::Collect => array(ordered.iter().map(|(_, value)| value.clone())),
        AggregateFn::Ema(n) => ema(n, numbers()),
        AggregateFn::TopK(k) => top_k(k, &ordered),
        // These functions do not store their input values.
        AggregateFn::Count | AggregateFn::CountValues | AggregateFn::CountDistinct => Value::Null,
        AggregateFn::Sum | AggregateFn::Avg | AggregateFn::Variance | AggregateFn::Stddev => Value::Null,
        AggregateFn::Min | AggregateFn::Max | AggregateFn::First | AggregateFn::Last => Value::Null,
        AggregateFn::FirstWhere | AggregateFn::LastWhere | AggregateFn::ApproxCountDistinct => Value::Null,
        // These results are computed elsewhere.
        AggregateFn::MaxBy | AggregateFn::MinBy | AggregateFn::TopBy(_) => Value::Null,
        AggregateFn::TimeAvg | AggregateFn::TimeIn | AggregateFn::Integral(_) | AggregateFn::Percentile(_) => {
            Value::Null
        }
    }
}

fn array(values: impl Iterator<Item = Value>) -> Value {
    Value::Array(values.collect::<Vec<_>>().into())
}

fn ema(n: f64, numbers: impl Iterator<Item = f64>) -> Value {
    let k = 2.0 / (n + 1.0);
    let folded = numbers.fold(None, |mean: Option<f64>, x| Some(mean.map_or(x, |mean| x * k + mean * (1.0 - k))));
    folded.map_or(Value::Null, finite)
}

fn top_k(k: u64, ordered: &[&(Rank, Value)]) -> Value {
    let mut counts: HashMap<KeyValue, (u64, Value)> = HashMap::new();
    for (_, value) in ordered {
        counts.entry(KeyValue(value.clone())).or_insert_with(|| (0, value.clone())).0 += 1;
    }
    let mut ranked: Vec<(u64, Value)> = counts.into_values().collect();
    ranked.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| compare(&a.1, &b.1)));
    ranked.truncate(usize::try_from(k).unwrap_or(usize::MAX));
    array(ranked.into_iter().map(|(_, value)| value))
}

/// Interpolates a percentile of `count` numbers. `nth` returns the number at an index in ascending order.
pub fn percentile(q: f64, count: usize, mut nth: impl FnMut(usize) -> f64) -> Value {
    let Some(last) = count.checked_sub(1) else { return Value::Null };
    let at = q * last as f64;
    let index = at.floor() as usize;
    let low = nth(index);
    let high = nth((index + 1).min(last));
    // Use weights, because the difference of two finite floats can overflow.
    let share = at - index as f64;
    let mut mean = Compensated::default();
    mean.add(low * (1.0 - share));
    mean.add(high * share);
    finite(if low == high { low } else { mean.value() })
}

/// Resizes without spare capacity if there is one slot, because many keys each have a single group.
fn resize<T: Clone>(all: &mut Vec<T>, slots: usize, state: T) {
    if slots == 1 {
        all.reserve_exact(1);
    }
    all.resize(slots, state);
}
