//! An `.aggregate` and its calls.

use super::{AggregateFn, Expr};
use serde::{Deserialize, Serialize};

/// The computation of an `.aggregate`. Its layout has the output columns in order: keys, items, `_partition`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aggregate {
    /// All calls of aggregate functions.
    pub calls: Vec<AggregateCall>,
    /// One expression per column of the node's layout, over [`Expr::Aggregate`], [`Expr::Key`], [`Expr::Partition`],
    /// [`Expr::WindowStart`], [`Expr::WindowEnd`], [`Expr::Revision`], [`Expr::EventTime`].
    pub items: Vec<Expr>,
}

impl Aggregate {
    /// Returns one call for each accumulator, and the accumulator of each call. Calls such as `sum(x)` and `avg(x)` share
    /// one. Checkpoints store accumulators in this order.
    pub fn accumulators(&self) -> (Vec<&AggregateCall>, Vec<usize>) {
        let mut first: Vec<&AggregateCall> = Vec::new();
        let mut indices = Vec::new();
        for call in &self.calls {
            let shares = |other: &&AggregateCall| {
                other.function.accumulator() == call.function.accumulator() && other.argument == call.argument
            };
            indices.push(first.iter().position(shares).unwrap_or_else(|| {
                first.push(call);
                first.len() - 1
            }));
        }
        (first, indices)
    }

    /// Returns whether a value carries over into later windows, as for `time_avg`.
    pub fn holds_values(&self) -> bool {
        self.holding_function().is_some()
    }

    /// Returns the name of the first function whose values carry over.
    pub fn holding_function(&self) -> Option<&'static str> {
        let call = self.calls.iter().find(|call| call.function.holds_values())?;
        Some(call.function.properties().names[0])
    }
}

/// A call of an aggregate function.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AggregateCall {
    pub function: AggregateFn,
    /// The argument, evaluated on the input layout. `None` for `count()`. It is null for records that fail `where:`.
    pub argument: Option<Expr>,
}

impl AggregateCall {
    /// The call that tracks a key's last activity in a window with `empty:`.
    pub const LATEST_TIME: AggregateCall =
        AggregateCall { function: AggregateFn::Max, argument: Some(Expr::EventTime) };
}
