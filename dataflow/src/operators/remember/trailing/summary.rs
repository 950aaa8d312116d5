//! The state from which a trailing aggregate gets its result. Values enter and leave in the order of their positions.

use super::block_queue::BlockQueue;
use super::exact_sum::{Addend, ExactSum};
use super::held_values::HeldValues;
use super::series::Series;
use crate::operators::aggregate::accumulator::{accumulate, extreme_class, number, pair, percentile, ranking_class};
use crate::operators::aggregate::ranked_counts::{OrderedValue, RankedCounts};
use crate::state::heap_size::{HeapSize, heap_size};
use rarog_columns::cpu::prefetch_all;
use rarog_plan::eval::ops::finite;
use rarog_plan::eval::order::{KeyValue, compare};
use rarog_plan::plan::{AggregateFn, TrailingRange};
use rarog_plan::value::Value;
use std::cmp::{Ordering, Reverse};
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;

/// A call's view of its key's records.
pub struct Covered<'t> {
    pub function: AggregateFn,
    /// Its range, if it has `carry: true`.
    pub carried_into: Option<TrailingRange>,
    pub series: &'t Series,
    pub times: &'t BlockQueue<i64>,
    /// The position after the current record.
    pub end: u64,
    /// The end of the range.
    pub now: i64,
}

impl Covered<'_> {
    #[inline]
    pub fn get(&self, position: u64) -> Value {
        self.series.get((self.end - 1 - position) as usize)
    }

    #[inline]
    pub fn time(&self, position: u64) -> i64 {
        self.times.get(self.times.len() - (self.end - position) as usize)
    }
}

pub enum CallSummary {
    /// The result is read from the series.
    None,
    /// The number of non-null values.
    Count(u64),
    Sum(Total),
    Moments(Box<PowerSums>),
    /// The positions of the values that no later one beats. The first is the result.
    Candidates(VecDeque<u64>),
    Distinct(HashMap<KeyValue, u64>),
    Quantile(Box<Quantile>),
    Held(Box<HeldValues>),
    Counts(Box<RankedCounts>),
    /// For `top_by`: the class, the value and the position of each record.
    Ranking(BTreeSet<(u8, Reverse<OrderedValue>, u64)>),
}

#[derive(Default)]
pub struct Total {
    count: i64,
    /// The number of floats.
    floats: i64,
    /// Ints and floats.
    sum: ExactSum,
}

#[derive(Default)]
pub struct PowerSums {
    count: i64,
    sum: ExactSum,
    squares: ExactSum,
}

/// Numbers with their positions, divided at the quantile.
#[derive(Default)]
pub struct Quantile {
    lower: BTreeSet<(i64, u64)>,
    upper: BTreeSet<(i64, u64)>,
}

/// Returns whether a trailing aggregate reads all covered values for each record.
pub fn reads_all_values(function: AggregateFn) -> bool {
    matches!(function, AggregateFn::Collect | AggregateFn::Ema(_))
}

/// Maps the bits of a float to an integer in the same order, and back.
fn sortable(bits: i64) -> i64 {
    bits ^ ((bits >> 63).cast_unsigned() >> 1).cast_signed()
}

impl Quantile {
    fn update(&mut self, number: f64, position: u64, enters: bool) {
        let element = (sortable(number.to_bits().cast_signed()), position);
        let is_lower = self.lower.last().is_some_and(|last| element <= *last);
        let half = if is_lower { &mut self.lower } else { &mut self.upper };
        _ = if enters { half.insert(element) } else { half.remove(&element) };
    }

    fn result(&mut self, q: f64) -> Value {
        let mut below = None;
        percentile(q, self.lower.len() + self.upper.len(), |index| {
            // The first index is the lower neighbor of the quantile, and the second is the same or the next.
            let wanted = *below.get_or_insert(index) + 1;
            while self.lower.len() > wanted {
                self.upper.extend(self.lower.pop_last());
            }
            while self.lower.len() < wanted {
                self.lower.extend(self.upper.pop_first());
            }
            let element = if index < wanted { self.lower.last() } else { self.upper.first() };
            f64::from_bits(element.map_or(0, |(bits, _)| sortable(*bits)).cast_unsigned())
        })
    }
}

/// What `min`, `max_by` or a similar function ranks a record by.
#[derive(Clone, Copy)]
struct Ranked<'v> {
    class: u8,
    by: &'v Value,
}

impl Ranked<'_> {
    /// Returns `None` if the function skips the argument.
    fn of(function: AggregateFn, argument: &Value) -> Option<Ranked<'_>> {
        let by = if function.ranks() { pair(argument)?.0 } else { argument };
        let class = match function {
            AggregateFn::Min | AggregateFn::Max => extreme_class(by)?,
            _ => ranking_class(by),
        };
        (*by != Value::Null).then_some(Ranked { class, by })
    }

    fn beats(self, earlier: Ranked, function: AggregateFn) -> bool {
        let order = match function {
            AggregateFn::Min | AggregateFn::MinBy => compare(self.by, earlier.by),
            AggregateFn::Max | AggregateFn::MaxBy => compare(earlier.by, self.by),
            function => return function == AggregateFn::LastWhere,
        };
        match self.class.cmp(&earlier.class).then(order) {
            Ordering::Equal => !function.ranks() && matches!((self.by, earlier.by), (Value::Int(_), Value::Float(_))),
            order => order.is_lt(),
        }
    }
}

heap_size!(Total { sum });
heap_size!(PowerSums { sum, squares });
heap_size!(Quantile { lower, upper });

impl HeapSize for CallSummary {
    fn heap_bytes(&self) -> usize {
        match self {
            CallSummary::None | CallSummary::Count(_) => 0,
            CallSummary::Sum(total) => total.heap_bytes(),
            CallSummary::Moments(sums) => sums.heap_bytes(),
            CallSummary::Candidates(candidates) => candidates.heap_bytes(),
            CallSummary::Distinct(counts) => counts.heap_bytes(),
            CallSummary::Quantile(quantile) => quantile.heap_bytes(),
            CallSummary::Held(held) => held.heap_bytes(),
            CallSummary::Counts(counts) => counts.heap_bytes(),
            CallSummary::Ranking(ranking) => 2 * ranking.len() * size_of::<(u8, Value, u64)>(),
        }
    }
}

impl CallSummary {
    #[inline]
    pub fn prefetch(&self) {
        match self {
            CallSummary::Sum(total) => total.sum.prefetch(),
            CallSummary::Moments(sums) => prefetch_all(&**sums),
            CallSummary::Held(held) => prefetch_all(&**held),
            CallSummary::Candidates(positions) => positions.back().into_iter().for_each(prefetch_all),
            _ => {}
        }
    }

    pub fn new(function: AggregateFn) -> CallSummary {
        use AggregateFn::*;
        match function {
            Count | First | Last | Collect | Ema(_) => CallSummary::None,
            TopK(_) => CallSummary::Counts(Box::default()),
            TopBy(_) => CallSummary::Ranking(BTreeSet::new()),
            TimeAvg | TimeIn | Integral(_) => CallSummary::Held(Box::default()),
            CountValues => CallSummary::Count(0),
            Sum | Avg => CallSummary::Sum(Total::default()),
            Variance | Stddev => CallSummary::Moments(Box::default()),
            Min | Max | MinBy | MaxBy | FirstWhere | LastWhere => CallSummary::Candidates(VecDeque::new()),
            CountDistinct | ApproxCountDistinct => CallSummary::Distinct(HashMap::new()),
            Percentile(_) => CallSummary::Quantile(Box::default()),
        }
    }

    #[inline]
    pub fn add(&mut self, values: &Covered, position: u64) {
        let CallSummary::Candidates(candidates) = self else { return self.update(values, position, 1) };
        let function = values.function;
        let value = values.get(position);
        let Some(new) = Ranked::of(function, &value) else { return };
        let is_beaten = |old: &u64| Ranked::of(function, &values.get(*old)).is_some_and(|old| new.beats(old, function));
        while candidates.back().is_some_and(is_beaten) {
            candidates.pop_back();
        }
        candidates.push_back(position);
    }

    #[inline]
    pub fn remove(&mut self, values: &Covered, position: u64) {
        match self {
            CallSummary::Candidates(candidates) if candidates.front() == Some(&position) => _ = candidates.pop_front(),
            _ => self.update(values, position, -1),
        }
    }

    #[inline]
    fn update(&mut self, values: &Covered, position: u64, sign: i64) {
        if matches!(self, CallSummary::None | CallSummary::Candidates(_)) {
            return;
        }
        let value = values.get(position);
        match (self, number(&value)) {
            _ if matches!(value, Value::Null) => {}
            (CallSummary::Count(count), _) => *count = count.wrapping_add_signed(sign),
            (CallSummary::Sum(total), Some(number)) => {
                let term =
                    if let Value::Int(int) = value { Addend::of_int(int.into()) } else { Addend::of_float(number) };
                total.sum.add(term, sign);
                total.count += sign;
                total.floats += sign * i64::from(matches!(value, Value::Float(_)));
            }
            (CallSummary::Moments(moments), Some(number)) => {
                let term = Addend::of_float(number);
                moments.sum.add(term, sign);
                moments.squares.add(term.squared(), sign);
                moments.count += sign;
            }
            (CallSummary::Distinct(counts), _) => match counts.entry(KeyValue(value)) {
                Entry::Vacant(entry) => _ = entry.insert(1),
                Entry::Occupied(entry) if sign < 0 && *entry.get() == 1 => _ = entry.remove(),
                Entry::Occupied(mut entry) => *entry.get_mut() = entry.get().wrapping_add_signed(sign),
            },
            (CallSummary::Quantile(quantile), Some(number)) => quantile.update(number, position, sign > 0),
            (CallSummary::Held(held), _) => held.update(values, position, sign),
            (CallSummary::Counts(counts), _) => counts.update(&value, sign),
            (CallSummary::Ranking(ranking), _) => {
                if let Some(Ranked { class, by }) = Ranked::of(values.function, &value) {
                    let element = (class, Reverse(OrderedValue(by.clone())), position);
                    _ = if sign > 0 { ranking.insert(element) } else { ranking.remove(&element) };
                }
            }
            _ => {}
        }
    }

    /// Returns the result over the values at these positions, which are those that it has.
    #[inline]
    pub fn result(&mut self, values: &Covered, covered: Range<u64>) -> Value {
        match (self, values.function) {
            (CallSummary::None, AggregateFn::Count) => Value::Int((covered.end - covered.start).cast_signed()),
            (CallSummary::None, _) => read(values, covered),
            (CallSummary::Count(count), _) => Value::Int(count.cast_signed()),
            (CallSummary::Sum(Total { count: 0, .. }), AggregateFn::Avg) => Value::Null,
            (CallSummary::Sum(total), AggregateFn::Avg) => finite(total.sum.divided_by(total.count as f64)),
            (CallSummary::Sum(Total { floats: 0, sum, .. }), _) => {
                i64::try_from(sum.as_int()).map_or(Value::Null, Value::Int)
            }
            (CallSummary::Sum(total), _) => finite(total.sum.divided_by(1.0)),
            (CallSummary::Moments(moments), _) if moments.count < 2 => Value::Null,
            (CallSummary::Moments(moments), function) => {
                let variance = moments.sum.variance(&moments.squares, moments.count.cast_unsigned());
                finite(if function == AggregateFn::Stddev { variance.sqrt() } else { variance })
            }
            (CallSummary::Candidates(candidates), function) => match candidates.front().map(|best| values.get(*best)) {
                Some(Value::Array(parts)) if !matches!(function, AggregateFn::Min | AggregateFn::Max) => {
                    parts.last().cloned().unwrap_or_default()
                }
                best => best.unwrap_or_default(),
            },
            (CallSummary::Distinct(counts), _) => Value::Int(counts.len() as i64),
            (CallSummary::Quantile(quantile), AggregateFn::Percentile(q)) => quantile.result(q),
            (CallSummary::Quantile(_), _) => unreachable!("only percentiles have a quantile"),
            (CallSummary::Held(held), _) => held.result(values, covered),
            (CallSummary::Counts(counts), AggregateFn::TopK(k)) => {
                counts.top(k).unwrap_or_else(|| read(values, covered))
            }
            (CallSummary::Ranking(ranking), AggregateFn::TopBy(k)) => {
                let best = ranking.iter().take(k.try_into().unwrap_or(usize::MAX));
                let shown = |(.., position): &(_, _, u64)| Some(pair(&values.get(*position))?.1.clone());
                Value::Array(best.filter_map(shown).collect::<Vec<_>>().into())
            }
            (CallSummary::Counts(_) | CallSummary::Ranking(_), _) => unreachable!("only rankings have these"),
        }
    }
}

/// Returns the result of a function that has no summary.
fn read(values: &Covered, mut covered: Range<u64>) -> Value {
    let get = |position: u64| values.get(position);
    match values.function {
        AggregateFn::First => covered.next().map(get).unwrap_or_default(),
        AggregateFn::Last => covered.next_back().map(get).unwrap_or_default(),
        function => accumulate(function, covered.map(get)).result(function, 0),
    }
}
