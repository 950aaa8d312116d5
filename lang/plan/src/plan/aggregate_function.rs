//! The aggregate functions and their [properties](AggregateFn::properties), which the checker, `explain` and plan
//! descriptions read. The dataflow crate implements the functions.

use crate::value::Type;
use serde::{Deserialize, Serialize};
use std::fmt::Display;

/// An aggregate function with its constant parameter, if any.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum AggregateFn {
    /// `count()`
    Count,
    /// `count(x)`
    CountValues,
    Sum,
    Avg,
    Min,
    Max,
    Variance,
    Stddev,
    First,
    Last,
    /// `ema(x, n)`
    Ema(f64),
    /// `count_distinct` and its synonyms.
    CountDistinct,
    Collect,
    /// `top_k(x, k)`
    TopK(u64),
    /// `percentile(x, q)` and its synonyms, with 0 ≤ q ≤ 1.
    Percentile(f64),
    /// `max_by(x, by)`. Like the next two, it has the argument `[by, x]`.
    MaxBy,
    MinBy,
    /// `top_by(x, by, k)`
    TopBy(u64),
    ApproxCountDistinct,
    /// `time_avg(x)`, with the argument `[event_time(), x]`, and `gaps:` as a third element if it is given.
    TimeAvg,
    /// `first(x, where: …)`. The argument is `[x]`, to distinguish a null `x` from a filtered record.
    FirstWhere,
    LastWhere,
    /// `time_in(condition)`. Like the next one, it has the argument of `time_avg`.
    TimeIn,
    /// `integral(x, per: d)`, with `d` in ns.
    Integral(i64),
}

/// The state that a call keeps for each group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum AccumulatorKind {
    /// `count()`, `count(x)`
    Count,
    /// `sum`, `avg`
    Sum,
    /// `min` (false), `max` (true)
    Extreme(bool),
    /// `variance`, `stddev`
    Moments,
    /// `first` (false), `last` (true)
    Edge(bool),
    /// `first` (false) or `last` (true) with `where:`.
    EdgeWhere(bool),
    /// `count_distinct`
    Distinct,
    /// `collect`, `top_k`
    Values,
    /// `ema`, `percentile`
    Numbers,
    /// The `k` pairs with the largest or smallest first element.
    Ranking { largest: bool, k: u64 },
    /// `approx_count_distinct`
    Sketch,
    /// `time_avg`, `integral`
    TimedNumbers,
    /// `time_in`
    TimedFlags,
}

impl AccumulatorKind {
    /// Returns whether each value holds until the next one.
    pub fn holds_values(self) -> bool {
        matches!(self, AccumulatorKind::TimedNumbers | AccumulatorKind::TimedFlags)
    }
}

/// The static properties of an aggregate function.
pub struct AggregateProperties<'f> {
    /// Its names. The first one is canonical.
    pub names: &'static [&'static str],
    /// The constant parameter that follows the value argument.
    pub parameter: Option<AggregateParameter<'f>>,
    /// The state that it keeps per group.
    pub memory: AggregateMemory,
    /// Whether it is rejected without a window.
    pub needs_window: bool,
    result: ResultType,
}

/// A constant parameter of an aggregate function.
#[derive(Clone, Copy)]
pub struct AggregateParameter<'f> {
    pub name: &'static str,
    /// The parameter's type, with a constructor for the function.
    pub kind: ParameterKind,
    pub optional: bool,
    pub value: &'f dyn Display,
}

/// The type of a constant parameter.
#[derive(Clone, Copy)]
pub enum ParameterKind {
    /// A positive integer.
    Count(fn(u64) -> AggregateFn),
    /// A fraction from 0 to 1.
    Fraction(fn(f64) -> AggregateFn),
    /// A positive duration, in ns.
    Duration(fn(i64) -> AggregateFn),
}

/// The state that an aggregate function keeps per group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AggregateMemory {
    /// Bounded, regardless of the number of records.
    Constant,
    /// Each value once.
    DistinctValues,
    /// All values.
    Values,
}

enum ResultType {
    Int,
    Float,
    Duration,
    /// The argument's type.
    Argument,
    /// An array of arguments.
    Arguments,
    /// Int for an int argument, and otherwise `Any`.
    Sum,
}

/// A name that programs can call, and its function. A constant parameter has its default value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AggregateName {
    pub name: &'static str,
    pub function: AggregateFn,
    /// Whether the name implies the constant, as in `p95`.
    pub is_shorthand: bool,
}

/// All callable functions, in the order in which diagnostics list them.
const FUNCTIONS: [AggregateFn; 21] = [
    AggregateFn::Count,
    AggregateFn::Sum,
    AggregateFn::Avg,
    AggregateFn::Min,
    AggregateFn::Max,
    AggregateFn::Variance,
    AggregateFn::Stddev,
    AggregateFn::First,
    AggregateFn::Last,
    AggregateFn::Ema(12.0),
    AggregateFn::CountDistinct,
    AggregateFn::Collect,
    AggregateFn::TopK(1),
    AggregateFn::Percentile(0.5),
    AggregateFn::MaxBy,
    AggregateFn::MinBy,
    AggregateFn::TopBy(1),
    AggregateFn::ApproxCountDistinct,
    AggregateFn::TimeAvg,
    AggregateFn::TimeIn,
    AggregateFn::Integral(1),
];

const SHORTHANDS: [(&str, AggregateFn); 4] = [
    ("median", AggregateFn::Percentile(0.5)),
    ("p50", AggregateFn::Percentile(0.5)),
    ("p95", AggregateFn::Percentile(0.95)),
    ("p99", AggregateFn::Percentile(0.99)),
];

impl AggregateFn {
    pub fn properties(&self) -> AggregateProperties<'_> {
        use AggregateMemory::{Constant, DistinctValues, Values};
        use ParameterKind::{Count, Fraction};
        use ResultType::{Argument, Arguments, Duration, Float, Int, Sum};
        let parameter = |name, kind, optional, value| Some(AggregateParameter { name, kind, optional, value });
        let (names, parameter, memory, needs_window, result): (&[&str], _, _, _, _) = match self {
            AggregateFn::Count | AggregateFn::CountValues => (&["count"], None, Constant, false, Int),
            AggregateFn::Sum => (&["sum"], None, Constant, false, Sum),
            AggregateFn::Avg => (&["avg"], None, Constant, false, Float),
            AggregateFn::Min => (&["min"], None, Constant, false, Argument),
            AggregateFn::Max => (&["max"], None, Constant, false, Argument),
            AggregateFn::Variance => (&["variance"], None, Constant, false, Float),
            AggregateFn::Stddev => (&["stddev"], None, Constant, false, Float),
            AggregateFn::First | AggregateFn::FirstWhere => (&["first"], None, Constant, false, Argument),
            AggregateFn::Last | AggregateFn::LastWhere => (&["last"], None, Constant, false, Argument),
            AggregateFn::Ema(n) => {
                let of = |n| AggregateFn::Ema(n as f64);
                (&["ema"], parameter("n", Count(of), true, n), Values, false, Float)
            }
            AggregateFn::CountDistinct => (&["count_distinct", "distinct_count"], None, DistinctValues, false, Int),
            AggregateFn::Collect => (&["collect"], None, Values, true, Arguments),
            AggregateFn::TopK(k) => {
                (&["top_k"], parameter("k", Count(AggregateFn::TopK), false, k), Values, true, Arguments)
            }
            AggregateFn::Percentile(q) => {
                (&["percentile"], parameter("q", Fraction(AggregateFn::Percentile), false, q), Values, true, Float)
            }
            AggregateFn::MaxBy => (&["max_by"], None, Constant, false, Argument),
            AggregateFn::MinBy => (&["min_by"], None, Constant, false, Argument),
            AggregateFn::TopBy(k) => {
                (&["top_by"], parameter("k", Count(AggregateFn::TopBy), false, k), Constant, false, Arguments)
            }
            AggregateFn::ApproxCountDistinct => (&["approx_count_distinct"], None, Constant, false, Int),
            AggregateFn::TimeAvg => (&["time_avg"], None, Values, true, Float),
            AggregateFn::TimeIn => (&["time_in"], None, Values, true, Duration),
            AggregateFn::Integral(per) => {
                let kind = ParameterKind::Duration(AggregateFn::Integral);
                (&["integral"], parameter("per", kind, false, per), Values, true, Float)
            }
        };
        AggregateProperties { names, parameter, memory, needs_window, result }
    }

    pub fn accumulator(self) -> AccumulatorKind {
        match self {
            AggregateFn::Count | AggregateFn::CountValues => AccumulatorKind::Count,
            AggregateFn::Sum | AggregateFn::Avg => AccumulatorKind::Sum,
            AggregateFn::Min | AggregateFn::Max => AccumulatorKind::Extreme(self == AggregateFn::Max),
            AggregateFn::Variance | AggregateFn::Stddev => AccumulatorKind::Moments,
            AggregateFn::First | AggregateFn::Last => AccumulatorKind::Edge(self == AggregateFn::Last),
            AggregateFn::FirstWhere => AccumulatorKind::EdgeWhere(false),
            AggregateFn::LastWhere => AccumulatorKind::EdgeWhere(true),
            AggregateFn::CountDistinct => AccumulatorKind::Distinct,
            AggregateFn::Collect | AggregateFn::TopK(_) => AccumulatorKind::Values,
            AggregateFn::Ema(_) | AggregateFn::Percentile(_) => AccumulatorKind::Numbers,
            AggregateFn::MaxBy => AccumulatorKind::Ranking { largest: true, k: 1 },
            AggregateFn::MinBy => AccumulatorKind::Ranking { largest: false, k: 1 },
            AggregateFn::TopBy(k) => AccumulatorKind::Ranking { largest: true, k },
            AggregateFn::ApproxCountDistinct => AccumulatorKind::Sketch,
            AggregateFn::TimeAvg | AggregateFn::Integral(_) => AccumulatorKind::TimedNumbers,
            AggregateFn::TimeIn => AccumulatorKind::TimedFlags,
        }
    }

    /// Returns whether it weights each value by the time for which it holds.
    pub fn holds_values(self) -> bool {
        self.accumulator().holds_values()
    }

    /// Returns whether it has a `by` argument.
    pub fn ranks(self) -> bool {
        matches!(self.accumulator(), AccumulatorKind::Ranking { .. })
    }

    /// All names that programs can call.
    pub fn names() -> impl Iterator<Item = AggregateName> {
        let names = |function: AggregateFn| {
            let name = move |name: &&'static str| AggregateName { name, function, is_shorthand: false };
            function.properties().names.iter().map(name)
        };
        let shorthand = |(name, function)| AggregateName { name, function, is_shorthand: true };
        FUNCTIONS.into_iter().flat_map(names).chain(SHORTHANDS.into_iter().map(shorthand))
    }

    /// Looks up a function by name.
    pub fn named(name: &str) -> Option<AggregateName> {
        AggregateFn::names().find(|known| known.name == name)
    }

    pub fn result_type(&self, argument: &Type) -> Type {
        match (self.properties().result, argument) {
            (ResultType::Int, _) | (ResultType::Sum, Type::Int) => Type::Int,
            (ResultType::Sum, _) => Type::Any,
            (ResultType::Float, _) => Type::Float,
            (ResultType::Duration, _) => Type::Duration,
            (ResultType::Argument, argument) => argument.clone(),
            (ResultType::Arguments, argument) => Type::Array(Box::new(argument.clone())),
        }
    }
}
