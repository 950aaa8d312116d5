//! Summaries that a sequence can produce instead of matches. Its items read the results through [`Expr::Aggregate`].

use super::Expr;
use crate::value::Type;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SequenceSummary {
    Trends(Trends),
    Forecast(Forecast),
}

/// `.trend_aggregate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trends {
    /// The window size in ns.
    pub size: i64,
    pub slide: i64,
    /// The distinct arguments of the calls.
    pub measures: Vec<Vec<TrendArgument>>,
    /// The functions, each with the index of its measure, if it has one.
    pub calls: Vec<(TrendFn, u32)>,
}

impl Trends {
    /// Returns whether an item is the minimum or maximum of a measure.
    pub fn has_extremes(&self, measure: usize) -> bool {
        self.calls
            .iter()
            .any(|(function, of)| matches!(function, TrendFn::Min | TrendFn::Max) && *of as usize == measure)
    }
}

/// The value of a measure for the records of one input that a slot captures.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrendArgument {
    pub slot: u32,
    pub input: u32,
    /// Evaluated on the layout of that input.
    pub value: Expr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrendFn {
    Count,
    Log2,
    Events,
    Sum,
    PerTrend,
    Mean,
    Min,
    Max,
    WindowStart,
    WindowEnd,
}

impl TrendFn {
    pub const NAMES: [(&str, TrendFn); 11] = [
        ("count_trends", TrendFn::Count),
        ("log2_trends", TrendFn::Log2),
        ("count_events", TrendFn::Events),
        ("sum_trends", TrendFn::Sum),
        ("avg_trends", TrendFn::PerTrend),
        ("min_trends", TrendFn::Min),
        ("max_trends", TrendFn::Max),
        ("sum", TrendFn::Sum),
        ("avg", TrendFn::Mean),
        ("min", TrendFn::Min),
        ("max", TrendFn::Max),
    ];

    /// A count is a float if it is too large for an int.
    pub fn result_type(self) -> Type {
        match self {
            TrendFn::Count | TrendFn::Events | TrendFn::Min | TrendFn::Max => Type::Any,
            TrendFn::Log2 | TrendFn::Sum | TrendFn::PerTrend | TrendFn::Mean => Type::Float,
            TrendFn::WindowStart | TrendFn::WindowEnd => Type::Time,
        }
    }
}

/// `.forecast`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Forecast {
    /// The lowest probability that produces a record.
    pub confidence: f64,
    /// In ns; at most `within`.
    pub horizon: i64,
    pub warmup: u64,
    pub max_depth: u32,
    pub conformal: bool,
}

impl Forecast {
    /// The result fields. They are followed by an unnamed result: the slot that captured the event.
    pub const FIELDS: [(&str, Type); 10] = [
        ("stream", Type::Str),
        ("forecast_probability", Type::Float),
        ("forecast_lower", Type::Float),
        ("forecast_upper", Type::Float),
        ("forecast_confidence", Type::Float),
        ("forecast_time", Type::Int),
        ("forecast_expected_time", Type::Duration),
        ("forecast_state", Type::Str),
        ("forecast_context_depth", Type::Int),
        ("active_runs", Type::Int),
    ];
}

impl super::Sequence {
    pub fn trends(&self) -> Option<&Trends> {
        if let Some(SequenceSummary::Trends(trends)) = &self.summary { Some(trends) } else { None }
    }

    pub fn forecast(&self) -> Option<&Forecast> {
        if let Some(SequenceSummary::Forecast(forecast)) = &self.summary { Some(forecast) } else { None }
    }
}
