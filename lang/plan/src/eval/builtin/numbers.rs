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
        (Builtin::Round, [number, Value::Int(places)]) => {
            Some(finite(DecimalRounding::new(*places).apply(float(number)?)))
        }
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

/// Rounds the shortest decimal representation of a float, with halves away from zero.
#[derive(Clone, Copy)]
pub struct DecimalRounding {
    places: i32,
    /// NaN if scaling would be inexact, so that `apply` falls back to the digits.
    power: f64,
}

impl DecimalRounding {
    pub fn new(places: i64) -> DecimalRounding {
        let places = places.clamp(-400, 400) as i32;
        DecimalRounding { places, power: if (0..=15).contains(&places) { 10f64.powi(places) } else { f64::NAN } }
    }

    #[inline]
    pub fn apply(self, x: f64) -> f64 {
        let scaled = x * self.power;
        let rounded = scaled.round();
        // The product is off by less than this, which matters only near a half.
        let error = scaled.abs() * 1e-15;
        if 0.5 - (scaled - rounded).abs() > error { rounded / self.power } else { self.by_digits(x).unwrap_or(x) }
    }

    /// Returns `None` if there are no digits to drop.
    #[cold]
    fn by_digits(self, x: f64) -> Option<f64> {
        let text = format!("{:e}", x.abs());
        let (mantissa, exponent) = text.split_once('e')?;
        let digits = mantissa.replace('.', "");
        let dropped = digits.len() as i32 - 1 - exponent.parse::<i32>().ok()? - self.places;
        let unit = 10_u128.saturating_pow(u32::try_from(dropped).ok()?);
        let kept = (digits.parse::<u128>().ok()? + unit / 2) / unit;
        Some(format!("{kept}e{}", -self.places).parse::<f64>().ok()?.copysign(x))
    }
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
