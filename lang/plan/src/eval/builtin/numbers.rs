//! Numeric functions, and `min` and `max` of arrays.

use crate::eval::ops::{binary, comparable, finite, truncated};
use crate::plan::{BinOp, Builtin};
use crate::value::Value;
use std::cmp::Ordering;

/// Evaluates a numeric function. `None` means null.
pub(super) fn call(function: Builtin, args: &[Value]) -> Option<Value> {
    match (function, args) {
        (Builtin::Abs, [Value::Int(int)]) => int.checked_abs().map(Value::Int),
        (Builtin::Abs, [Value::Float(float)]) => Some(Value::Float(float.abs())),
        (Builtin::Abs, [Value::Duration(ns)]) => ns.checked_abs().map(Value::Duration),
        (Builtin::Floor | Builtin::Ceil | Builtin::Round, [Value::Int(int)]) => Some(Value::Int(*int)),
        (Builtin::Floor, [Value::Float(float)]) => truncated(float.floor()).map(Value::Int),
        (Builtin::Ceil, [Value::Float(float)]) => truncated(float.ceil()).map(Value::Int),
        (Builtin::Round, [Value::Float(float)]) => truncated(float.round()).map(Value::Int),
        (Builtin::Round, [number, Value::Int(places)]) => round_to(float(number)?, *places),
        (Builtin::Pow, [base, exponent]) => Some(binary(BinOp::Pow, base, exponent)),
        (Builtin::Min, args) => extreme(args, Ordering::Less),
        (Builtin::Max, args) => extreme(args, Ordering::Greater),
        (Builtin::MinOf | Builtin::MaxOf, [Value::Array(items)]) => {
            let known: Vec<Value> = items.iter().filter(|item| **item != Value::Null).cloned().collect();
            extreme(&known, if function == Builtin::MinOf { Ordering::Less } else { Ordering::Greater })
        }
        (Builtin::Atan2, [y, x]) => Some(finite(float(y)?.atan2(float(x)?))),
        (Builtin::Clamp, [value, low, high]) => clamp(value, low, high),
        (_, [number]) => unary_float(function, float(number)?),
        _ => None,
    }
}

pub(super) fn float(value: &Value) -> Option<f64> {
    match value {
        Value::Int(int) => Some(*int as f64),
        Value::Float(float) => Some(*float),
        _ => None,
    }
}

fn unary_float(function: Builtin, x: f64) -> Option<Value> {
    let result = match function {
        Builtin::Sqrt => x.sqrt(),
        Builtin::Ln => x.ln(),
        Builtin::Log10 => x.log10(),
        Builtin::Exp => x.exp(),
        Builtin::Sin => x.sin(),
        Builtin::Cos => x.cos(),
        Builtin::Tan => x.tan(),
        Builtin::Asin => x.asin(),
        Builtin::Acos => x.acos(),
        Builtin::Atan => x.atan(),
        _ => return None,
    };
    Some(finite(result))
}

/// round(x·10^k)/10^k for k in 0..=15.
fn round_to(x: f64, places: i64) -> Option<Value> {
    let power = 10f64.powi(i32::try_from(places).ok().filter(|places| (0..=15).contains(places))?);
    Some(finite((x * power).round() / power))
}

/// Returns the first minimum or maximum. An int wins over an equal float.
fn extreme(args: &[Value], wanted: Ordering) -> Option<Value> {
    let (first, rest) = args.split_first()?;
    // Even a single argument must have an ordered type.
    comparable(first, first)?;
    let mut best = first;
    for value in rest {
        let order = comparable(value, best)?;
        if order == wanted || (order.is_eq() && matches!((value, best), (Value::Int(_), Value::Float(_)))) {
            best = value;
        }
    }
    Some(best.clone())
}

fn clamp(value: &Value, low: &Value, high: &Value) -> Option<Value> {
    let below = comparable(value, low)?;
    let above = comparable(value, high)?;
    Some(
        if below.is_lt() {
            low
        } else if above.is_gt() {
            high
        } else {
            value
        }
        .clone(),
    )
}
