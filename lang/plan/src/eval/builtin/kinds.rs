//! Type conversions, type tests and null handling.

use crate::eval::ops::{finite, truncated};
use crate::plan::Builtin;
use crate::value::Value;
use crate::value::text::is_number;
use crate::value::time::readable_time;
use std::mem::take;

const NS_PER_MS: i64 = 1_000_000;

/// Evaluates a conversion or type test. `None` means null.
pub(super) fn call(function: Builtin, args: &mut [Value]) -> Option<Value> {
    match (function, args) {
        (Builtin::ToInt, [value]) => to_int(value).map(Value::Int),
        (Builtin::ToInt, [Value::Str(text), Value::Int(base @ 2..=36)]) => {
            from_digits(text, *base as u32).map(Value::Int)
        }
        (Builtin::ToFloat, [value]) => to_float(value),
        (Builtin::ToTimestamp, [Value::Int(ms)]) => ms.checked_mul(NS_PER_MS).map(Value::Time),
        (Builtin::ToTimestamp, [value @ Value::Str(_)]) => readable_time(value).map(Value::Time),
        (Builtin::Seconds, [Value::Duration(ns)]) => Some(Value::Float(*ns as f64 / 1e9)),
        (Builtin::Nanos, [Value::Duration(ns)]) => Some(Value::Int(*ns)),
        (Builtin::Millis, [Value::Duration(ns) | Value::Time(ns)]) => Some(Value::Int(*ns / NS_PER_MS)),
        (Builtin::Coalesce | Builtin::IfNull, args) => args.iter_mut().find(|arg| **arg != Value::Null).map(take),
        (Builtin::TypeOf, [value]) => Some(Value::Str(type_of(value).into())),
        (_, [value]) => type_test(function, value).map(Value::Bool),
        _ => None,
    }
}

/// Truncates floats, converts timestamps to epoch milliseconds, and parses optionally signed decimal strings.
fn to_int(value: &Value) -> Option<i64> {
    match value {
        Value::Int(int) => Some(*int),
        Value::Float(float) => truncated(*float),
        Value::Bool(bool) => Some(i64::from(*bool)),
        Value::Time(ns) => Some(*ns / NS_PER_MS),
        Value::Str(text) => text.parse().ok(),
        _ => None,
    }
}

fn from_digits(text: &str, base: u32) -> Option<i64> {
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let prefixed = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")).filter(|_| base == 16);
    match prefixed {
        Some(digits) if !digits.starts_with(['+', '-']) => i64::from_str_radix(&format!("{sign}{digits}"), base).ok(),
        _ => i64::from_str_radix(text, base).ok(),
    }
}

fn to_float(value: &Value) -> Option<Value> {
    match value {
        Value::Int(int) => Some(Value::Float(*int as f64)),
        Value::Float(float) => Some(Value::Float(*float)),
        Value::Bool(bool) => Some(Value::Float(f64::from(*bool))),
        Value::Str(text) if is_number(text) => text.parse().ok().map(finite),
        _ => None,
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int",
        Value::Float(_) => "float",
        Value::Str(_) => "string",
        Value::Time(_) => "timestamp",
        Value::Duration(_) => "duration",
        Value::Array(_) => "array",
        Value::Map(_) => "map",
    }
}

fn type_test(function: Builtin, value: &Value) -> Option<bool> {
    Some(match function {
        Builtin::IsNull => *value == Value::Null,
        Builtin::IsInt => matches!(value, Value::Int(_)),
        Builtin::IsFloat => matches!(value, Value::Float(_)),
        Builtin::IsString => matches!(value, Value::Str(_)),
        Builtin::IsBool => matches!(value, Value::Bool(_)),
        Builtin::IsArray => matches!(value, Value::Array(_)),
        Builtin::IsMap => matches!(value, Value::Map(_)),
        _ => return None,
    })
}
