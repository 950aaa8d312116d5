//! Values that hold until the next one, for `time_avg`, `time_in` and `integral`.
//!
//! A group stores each value with its time. If the value has [operands](held_operands), it stores the whole argument
//! instead, because only the order of all records shows which operands are in force for one that lacks some.

use super::accumulator::number;
use super::numbers::Compensated;
use crate::operators::row_expr::{RowEvaluator, RowExpr};
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::eval::ops::finite;
use rarog_plan::plan::{AccumulatorKind, AggregateCall, AggregateFn, HELD_PREFIX, held_operands};
use rarog_plan::value::Value;
use std::ops::Range;

/// Computes a value from its operands.
pub struct HeldExpr {
    kind: AccumulatorKind,
    value: RowExpr,
}

/// The parts of an argument after [`HELD_PREFIX`].
struct OperandRecord<'v>(&'v [Value]);

impl RecordAccess for OperandRecord<'_> {
    fn column(&self, operand: u32) -> Value {
        self.0[2 * operand as usize].clone()
    }
}

impl HeldExpr {
    /// Returns `None` unless the call holds a value that has operands.
    pub fn of(call: &AggregateCall) -> Option<HeldExpr> {
        let value = RowExpr::of(&call.value_of_operands()?);
        Some(HeldExpr { kind: call.function.accumulator(), value })
    }

    /// Takes the operands that an argument lacks from the completed one before it, and computes its value again.
    pub fn complete(&self, argument: Value, earlier: &Value, evaluator: &mut RowEvaluator) -> Value {
        let Value::Array(parts) = &argument else { return argument };
        if held_operands(&argument).all(|operand| operand.is_some()) {
            return argument;
        }
        let mut parts = parts.to_vec();
        let places = parts[HELD_PREFIX..].as_chunks_mut().0.iter_mut();
        for (place, operands) in places.zip(held_operands(&argument).zip(held_operands(earlier))) {
            if let (None, Some(held)) = operands {
                *place = [held.clone(), Value::Bool(true)];
            }
        }
        parts[1] = self.value.eval(evaluator, &OperandRecord(&parts[HELD_PREFIX..]));
        Value::Array(parts.into())
    }
}

pub fn states_operand(argument: &Value) -> bool {
    held_operands(argument).any(|operand| operand.is_some())
}

/// Returns what a group stores of an argument.
pub fn stored(kind: AccumulatorKind, argument: Value) -> Option<Value> {
    if states_operand(&argument) { Some(argument) } else { kind.held_value(&argument) }
}

/// Returns those of the stored values that are in force after all of them, in their order.
///
/// The null that ends a value is kept too, so that a late record from before it does not hold.
pub fn in_force<'v>(ordered: impl DoubleEndedIterator<Item = (i64, &'v Value)>) -> Vec<(i64, &'v Value)> {
    let mut kept: Vec<(i64, &Value)> = Vec::new();
    let mut is_known = Vec::new();
    for (time, value) in ordered.rev() {
        let operands = held_operands(value);
        is_known.resize(is_known.len().max(operands.len()), false);
        let mut is_needed = kept.is_empty();
        for (is_known, operand) in is_known.iter_mut().zip(operands) {
            is_needed |= operand.is_some() && !std::mem::replace(is_known, true);
        }
        if is_needed {
            kept.push((time, value));
        }
        if !is_known.contains(&false) {
            break;
        }
    }
    kept.reverse();
    kept
}

/// Returns whether a stored value, or one of its operands, is not null.
pub fn has_value(stored: &Value) -> bool {
    level(stored).is_some() || held_operands(stored).flatten().any(|operand| *operand != Value::Null)
}

/// The value of a function over the stored values of a window.
pub fn of_window<'v>(
    function: AggregateFn,
    expr: Option<&HeldExpr>,
    ordered: impl Iterator<Item = (i64, &'v Value)>,
    window: Range<i64>,
    evaluator: &mut RowEvaluator,
) -> Value {
    let mut earlier = Value::Null;
    let mut levels = ordered.map(|(time, value)| {
        let level = match expr {
            Some(expr) if states_operand(value) => {
                earlier = expr.complete(value.clone(), &earlier, evaluator);
                expr.kind.held_value(&earlier).as_ref().and_then(level)
            }
            _ => level(value),
        };
        (time.min(window.end).max(window.start), level)
    });
    let mut sum = Compensated::default();
    let mut total = 0;
    let mut last = None;
    let mut next = levels.next();
    while let Some((start, level)) = next {
        next = levels.next();
        last = level;
        let Some(level) = level else { continue };
        let length = next.map_or(window.end, |(time, _)| time).abs_diff(start);
        sum.add(level * length as f64);
        total += length;
    }
    time_weighted(function, total, last, |divisor| sum.value() / divisor)
}

/// Returns the number that a held value stands for, or `None` if its time does not count.
pub fn level(held: &Value) -> Option<f64> {
    if *held == Value::Bool(true) { Some(1.0) } else { number(held) }
}

/// The value of a function that holds values, given the ns that count and the last [`level`]. `area_over` divides the
/// sum of each level times its ns.
pub fn time_weighted(function: AggregateFn, length: u64, last: Option<f64>, area_over: impl Fn(f64) -> f64) -> Value {
    match function {
        AggregateFn::TimeIn => i64::try_from(length).map_or(Value::Null, Value::Duration),
        AggregateFn::Integral(per) => finite(area_over(per as f64)),
        _ if length == 0 => last.map_or(Value::Null, finite),
        _ => finite(area_over(length as f64)),
    }
}
