//! Conversion of a value to a declared type (docs/language/basics.md): incoming fields, annotated variables,
//! parameters, results.

use super::ops::{finite, truncated};
use crate::value::text::is_number;
use crate::value::time::{parse_duration, parse_interval, readable_time};
use crate::value::{Map, Type, Value};
use std::sync::Arc;

/// Converts a value to `ty`, or returns `None` on a type mismatch. Null is valid for every type.
pub fn convert(ty: &Type, value: Value) -> Option<Value> {
    match (ty, value) {
        (Type::Any, value) => Some(value),
        (_, Value::Null) => Some(Value::Null),
        (Type::Bool, value @ Value::Bool(_))
        | (Type::Int, value @ Value::Int(_))
        | (Type::Float, value @ Value::Float(_))
        | (Type::Str, value @ Value::Str(_))
        | (Type::Duration, value @ Value::Duration(_)) => Some(value),
        (Type::Float, Value::Int(int)) => Some(Value::Float(int as f64)),
        (Type::Int, Value::Float(float)) => integral(float).map(Value::Int),
        (Type::Time, value) => readable_time(&value).map(Value::Time),
        (Type::Duration, Value::Str(text)) => parse_duration(&text).map(Value::Duration),
        (Type::Array(element), Value::Array(items)) => convert_array(element, items),
        (Type::Map(_, element), Value::Map(map)) => convert_map(map, |_| Some(element)),
        (Type::Record(_, fields), Value::Map(map)) => {
            convert_map(map, |name| fields.iter().find(|(field, _)| **field == *name).map(|(_, ty)| ty))
        }
        _ => None,
    }
}

/// Like [`convert`], but lenient for input data: accepts numeric strings, intervals, and `"ON"`, `"false"` or 0 for a bool.
pub fn convert_lenient(ty: &Type, value: Value) -> Option<Value> {
    match (ty, &value) {
        (Type::Int, Value::Str(text)) => convert(ty, parse_number(without_zero_fraction(text.trim()))?),
        (Type::Float, Value::Str(text)) => convert(ty, parse_number(text.trim())?),
        (Type::Duration, Value::Str(text)) => {
            parse_duration(text).or_else(|| parse_interval(text)).map(Value::Duration)
        }
        (Type::Bool, Value::Str(text)) => {
            let is = |words: [&str; 4]| words.iter().any(|word| text.trim().eq_ignore_ascii_case(word));
            // Databases export booleans as `t` and `f`.
            let on = is(["true", "on", "1", "t"]);
            let off = is(["false", "off", "0", "f"]);
            (on || off).then_some(Value::Bool(on))
        }
        (Type::Bool, Value::Int(int @ (0 | 1))) => Some(Value::Bool(*int == 1)),
        (Type::Bool, Value::Float(float)) if [0.0, 1.0].contains(float) => Some(Value::Bool(*float == 1.0)),
        _ => convert(ty, value),
    }
}

/// Turns `12.00` into `12`, which is exact as an int even if it is not as a float.
pub fn without_zero_fraction(number: &str) -> &str {
    let is_zero = |digits: &str| !digits.is_empty() && digits.bytes().all(|digit| digit == b'0');
    number.split_once('.').filter(|(_, fraction)| is_zero(fraction)).map_or(number, |(whole, _)| whole)
}

fn parse_number(text: &str) -> Option<Value> {
    let int = || text.parse().ok().map(Value::Int);
    if is_number(text) { int().or_else(|| text.parse().ok().map(finite)) } else { None }
}

/// An integral float as an int.
pub fn integral(float: f64) -> Option<i64> {
    if float.trunc() == float { truncated(float) } else { None }
}

fn convert_array(element: &Type, mut items: Arc<Vec<Value>>) -> Option<Value> {
    if !items.iter().all(|item| has_type(element, item)) {
        for item in Arc::make_mut(&mut items) {
            *item = convert(element, std::mem::take(item))?;
        }
    }
    Some(Value::Array(items))
}

fn convert_map<'t>(mut map: Arc<Map>, ty: impl Fn(&str) -> Option<&'t Type>) -> Option<Value> {
    if !map.iter().all(|(key, value)| ty(key).is_none_or(|ty| has_type(ty, value))) {
        for (key, value) in Arc::make_mut(&mut map) {
            if let Some(ty) = ty(key) {
                *value = convert(ty, std::mem::take(value))?;
            }
        }
    }
    Some(Value::Map(map))
}

/// Returns whether conversion is a no-op, so that a shared collection need not be copied. Only scalars are inspected.
fn has_type(ty: &Type, value: &Value) -> bool {
    matches!(
        (ty, value),
        (Type::Any, _)
            | (_, Value::Null)
            | (Type::Bool, Value::Bool(_))
            | (Type::Int, Value::Int(_))
            | (Type::Float, Value::Float(_))
            | (Type::Str, Value::Str(_))
            | (Type::Time, Value::Time(_))
            | (Type::Duration, Value::Duration(_))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn array(items: &[Value]) -> Value {
        Value::Array(Arc::new(items.to_vec()))
    }

    fn map(entries: &[(&str, Value)]) -> Value {
        Value::Map(Arc::new(entries.iter().map(|(key, value)| (Arc::from(*key), value.clone())).collect()))
    }

    #[test]
    fn scalar_conversions() {
        use Value::{Bool, Duration, Float, Int, Null, Time};
        let text = |text: &str| Value::Str(text.into());
        for (ty, value, expected) in [
            (Type::Any, Int(1), Some(Int(1))),
            (Type::Int, Null, Some(Null)),
            (Type::Float, Int(2), Some(Float(2.0))),
            (Type::Float, text("2"), None),
            (Type::Int, Float(3.0), Some(Int(3))),
            (Type::Int, Float(-0.0), Some(Int(0))),
            (Type::Int, Float(2.5), None),
            (Type::Int, Float(9_223_372_036_854_775_808.0), None),
            (Type::Int, Float(-9_223_372_036_854_775_808.0), Some(Int(i64::MIN))),
            (Type::Int, text("3"), None),
            (Type::Int, Bool(true), None),
            (Type::Bool, Bool(true), Some(Bool(true))),
            (Type::Bool, Int(1), None),
            (Type::Str, text("x"), Some(text("x"))),
            (Type::Str, Int(1), None),
            (Type::Time, Time(5), Some(Time(5))),
            (Type::Time, Int(1_500), Some(Time(1_500_000_000))),
            (Type::Time, text("1970-01-01T00:00:01Z"), Some(Time(1_000_000_000))),
            (Type::Time, text("yesterday"), None),
            (Type::Time, Float(1.0), None),
            (Type::Duration, text("5s"), Some(Duration(5_000_000_000))),
            (Type::Duration, text("5"), None),
            (Type::Duration, Int(5), None),
            (Type::Duration, Time(5), None),
            (Type::Null, Int(5), None),
        ] {
            assert_eq!(convert(&ty, value.clone()), expected, "{ty:?} {value:?}");
        }
    }

    #[test]
    fn lenient_conversions() {
        use Value::{Bool, Float, Int, Null};
        let text = |text: &str| Value::Str(text.into());
        for (ty, value, expected) in [
            (Type::Float, text("317.39"), Some(Float(317.39))),
            (Type::Float, text(" 5 "), Some(Float(5.0))),
            (Type::Float, text("-1e2"), Some(Float(-100.0))),
            (Type::Float, text("1e999"), Some(Null)),
            (Type::Float, text("1,5"), None),
            (Type::Float, text("NaN"), None),
            (Type::Float, text(""), None),
            (Type::Int, text("9223372036854775807"), Some(Int(i64::MAX))),
            (Type::Int, text("9223372036854775808"), None),
            (Type::Int, text("+3.0"), Some(Int(3))),
            (Type::Int, text("2.5"), None),
            (Type::Bool, text("ON"), Some(Bool(true))),
            (Type::Bool, text("False"), Some(Bool(false))),
            (Type::Bool, text("0"), Some(Bool(false))),
            (Type::Bool, text("open"), None),
            (Type::Bool, Int(1), Some(Bool(true))),
            (Type::Bool, Int(2), None),
            (Type::Str, text("x"), Some(text("x"))),
            (Type::Float, Int(2), Some(Float(2.0))),
            (Type::Float, Null, Some(Null)),
        ] {
            assert_eq!(convert_lenient(&ty, value.clone()), expected, "{ty:?} {value:?}");
        }
    }

    #[test]
    fn nested_conversions() {
        let floats = Type::Array(Type::Float.into());
        let mixed = array(&[Value::Int(1), Value::Null, Value::Float(0.5)]);
        assert_eq!(convert(&floats, mixed), Some(array(&[Value::Float(1.0), Value::Null, Value::Float(0.5)])));
        assert_eq!(convert(&floats, array(&[Value::Int(1), Value::Bool(true)])), None);
        assert_eq!(convert(&floats, Value::Float(1.0)), None);
        let nested = Type::Map(Type::Str.into(), floats.clone().into());
        let value = map(&[("a", array(&[Value::Int(1)])), ("b", array(&[]))]);
        assert_eq!(convert(&nested, value), Some(map(&[("a", array(&[Value::Float(1.0)])), ("b", array(&[]))])));
        assert_eq!(convert(&nested, map(&[("a", Value::Int(1))])), None);
    }

    #[test]
    fn struct_conversion_keeps_extra_fields() {
        let fields = vec![("x".into(), Type::Float), ("n".into(), Type::Int)];
        let point = Type::Record("Point".into(), Arc::new(fields));
        let value = map(&[("more", Value::Bool(true)), ("x", Value::Int(1))]);
        assert_eq!(convert(&point, value), Some(map(&[("more", Value::Bool(true)), ("x", Value::Float(1.0))])));
        assert_eq!(convert(&point, map(&[("n", Value::Float(0.5))])), None);
        assert_eq!(convert(&point, map(&[])), Some(map(&[])));
    }

    #[test]
    fn noop_conversion_does_not_copy() {
        let items = Arc::new(vec![Value::Int(1), Value::Null]);
        let Some(Value::Array(same)) = convert(&Type::Array(Type::Int.into()), Value::Array(items.clone())) else {
            panic!()
        };
        assert!(Arc::ptr_eq(&items, &same));
    }
}
