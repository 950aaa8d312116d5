//! Elements, slices, members and ranges (docs/language/basics.md).

use super::effort::within_limit;
use super::nesting::elements_fit;
use super::order::compare;
use crate::value::{Map, Value};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// The maximum length of a range that is converted to an array.
pub const RANGE_LEN: u64 = 100_000;

/// An array, or null if it would be too large.
pub fn array(items: Vec<Value>) -> Value {
    if elements_fit(items.iter()) { Value::Array(Arc::new(items)) } else { Value::Null }
}

/// A map, or null if it would be too large.
pub fn map(entries: Map) -> Value {
    if elements_fit(entries.values()) { Value::Map(Arc::new(entries)) } else { Value::Null }
}

/// Resolves an index into `len` elements. Negative indices count from the end.
pub fn position(index: i64, len: usize) -> Option<usize> {
    let len = len as i64;
    let position = if index < 0 { index.checked_add(len)? } else { index };
    (0..len).contains(&position).then_some(position as usize)
}

/// `a[i]`, `m["k"]`
pub fn index(value: &Value, index: &Value) -> Value {
    let found = match (value, index) {
        (Value::Array(items), Value::Int(index)) => position(*index, items.len()).map(|at| items[at].clone()),
        (Value::Str(text), Value::Int(index)) => character(text, *index),
        (Value::Map(map), Value::Str(key)) => map.get(key).cloned(),
        _ => None,
    };
    found.unwrap_or_default()
}

fn character(text: &str, index: i64) -> Option<Value> {
    let found = match usize::try_from(index) {
        Ok(index) => text.chars().nth(index),
        Err(_) => text.chars().nth_back(usize::try_from(index.unsigned_abs() - 1).ok()?),
    };
    found.map(|character| Value::Str(character.encode_utf8(&mut [0; 4]).to_string().into()))
}

/// `m.k`
pub fn member(value: &Value, key: &str) -> Value {
    match value {
        Value::Map(map) => map.get(key).cloned().unwrap_or_default(),
        _ => Value::Null,
    }
}

/// Evaluates `a[from:to]`. Omitted bounds default to the start and the end.
pub fn slice(value: &Value, from: Option<&Value>, to: Option<&Value>) -> Value {
    let sliced = match value {
        Value::Array(items) => slice_bounds(items.len(), from, to)
            .map(|bounds| Value::Array(Arc::new(items.get(bounds).unwrap_or_default().to_vec()))),
        Value::Str(text) => slice_text(text, from, to).map(|part| Value::Str(part.into())),
        _ => None,
    };
    sliced.unwrap_or_default()
}

/// Like [`slice`], and returns a part of `text`.
pub fn slice_text<'t>(text: &'t str, from: Option<&Value>, to: Option<&Value>) -> Option<&'t str> {
    let Range { start, end } = slice_bounds(text.chars().count(), from, to)?;
    Some(characters(text, start, end))
}

fn slice_bounds(len: usize, from: Option<&Value>, to: Option<&Value>) -> Option<Range<usize>> {
    let clamped = |bound: Option<&Value>, absent: usize| match bound {
        None => Some(absent),
        Some(Value::Int(at)) if *at < 0 => Some(at.saturating_add(len as i64).max(0) as usize),
        Some(Value::Int(at)) => Some((*at).min(len as i64) as usize),
        Some(_) => None,
    };
    Some(clamped(from, 0)?..clamped(to, len)?)
}

/// Returns the characters `from..to` of `text`.
pub fn characters(text: &str, from: usize, to: usize) -> &str {
    if from >= to {
        return &text[..0];
    }
    if text.as_bytes()[..to.min(text.len())].is_ascii() {
        return &text[from.min(text.len())..to.min(text.len())];
    }
    let mut starts = text.char_indices().map(|(start, _)| start).chain([text.len()]).skip(from);
    let start = starts.next().unwrap_or(text.len());
    let end = starts.nth(to - from - 1).unwrap_or(text.len());
    &text[start..end]
}

pub fn range_len(range: &RangeInclusive<i64>) -> u64 {
    if range.is_empty() { 0 } else { range.end().abs_diff(*range.start()).saturating_add(1) }
}

/// A range as an array; null if it has more than [`RANGE_LEN`] elements.
pub fn range_array(range: Option<RangeInclusive<i64>>) -> Value {
    match range {
        Some(range) if within_limit(range_len(&range) <= RANGE_LEN) => {
            Value::Array(Arc::new(range.map(Value::Int).collect()))
        }
        _ => Value::Null,
    }
}

/// Evaluates `value in from..to`, or `from..=to` if `included`. A range contains every number between its bounds.
pub fn range_contains(value: &Value, from: &Value, to: &Value, included: bool) -> Value {
    let is_number = |value: &Value| matches!(value, Value::Int(_) | Value::Float(_));
    if *value == Value::Null || !is_number(from) || !is_number(to) {
        return Value::Null;
    }
    let end = compare(value, to);
    Value::Bool(is_number(value) && compare(from, value).is_le() && (end.is_lt() || included && end.is_eq()))
}

/// Evaluates `set(c, index or key, x)`. Returns null if an array index is out of bounds. Updates `value` in place if it
/// is not shared.
pub fn set(value: Value, index: &Value, element: Value) -> Value {
    if !elements_fit([&element].into_iter()) {
        return Value::Null;
    }
    match (value, index) {
        (Value::Array(mut items), Value::Int(index)) => match position(*index, items.len()) {
            Some(at) => {
                Arc::make_mut(&mut items)[at] = element;
                Value::Array(items)
            }
            None => Value::Null,
        },
        (Value::Map(mut map), Value::Str(key)) => {
            Arc::make_mut(&mut map).insert(key.clone(), element);
            Value::Map(map)
        }
        _ => Value::Null,
    }
}

/// Removes duplicates, keeping the first occurrence of each value.
pub fn unique(items: &[Value]) -> Vec<Value> {
    let mut sorted: Vec<usize> = (0..items.len()).collect();
    sorted.sort_by(|a, b| compare(&items[*a], &items[*b]));
    // The sort is stable, so the first of each run of equals is the first occurrence.
    sorted.dedup_by(|later, first| compare(&items[*later], &items[*first]).is_eq());
    sorted.sort_unstable();
    sorted.into_iter().map(|at| items[at].clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eval::ops::contains;
    use crate::value::range;
    use proptest::prelude::*;

    fn text(text: &str) -> Value {
        Value::Str(text.into())
    }

    fn ints(items: impl IntoIterator<Item = i64>) -> Value {
        Value::Array(Arc::new(items.into_iter().map(Value::Int).collect()))
    }

    #[test]
    fn positive_and_negative_indices() {
        let items = ints([10, 20, 30]);
        for (at, expected) in [(0, Value::Int(10)), (2, Value::Int(30)), (-1, Value::Int(30)), (-3, Value::Int(10))] {
            assert_eq!(index(&items, &Value::Int(at)), expected);
        }
        for at in [3, -4, i64::MIN, i64::MAX] {
            assert_eq!(index(&items, &Value::Int(at)), Value::Null);
            assert_eq!(index(&text("abc"), &Value::Int(at)), Value::Null);
        }
        assert_eq!(index(&text("bébé"), &Value::Int(-1)), text("é"));
        assert_eq!(index(&text("bébé"), &Value::Int(1)), text("é"));
        assert_eq!(index(&items, &Value::Float(1.0)), Value::Null);
        assert_eq!(index(&Value::Int(5), &Value::Int(0)), Value::Null);
    }

    #[test]
    fn slices_clamp() {
        let items = ints([10, 20, 30]);
        let word = text("bébé");
        let of = |value: &Value, from: Option<i64>, to: Option<i64>| {
            slice(value, from.map(Value::Int).as_ref(), to.map(Value::Int).as_ref())
        };
        assert_eq!(of(&items, Some(1), Some(3)), ints([20, 30]));
        assert_eq!(of(&items, None, Some(-1)), ints([10, 20]));
        assert_eq!(of(&items, Some(-100), Some(100)), ints([10, 20, 30]));
        assert_eq!(of(&items, Some(2), Some(1)), ints([]));
        assert_eq!(of(&items, Some(i64::MAX), Some(i64::MIN)), ints([]));
        assert_eq!(of(&word, Some(1), Some(3)), text("éb"));
        assert_eq!(of(&word, Some(-2), None), text("bé"));
        assert_eq!(of(&word, Some(4), None), text(""));
        assert_eq!(slice(&items, Some(&Value::Null), None), Value::Null);
        assert_eq!(slice(&Value::Int(1), None, None), Value::Null);
    }

    #[test]
    fn exclusive_and_inclusive_ranges() {
        let of = |from, to, included| range_array(range(&Value::Int(from), &Value::Int(to), included));
        assert_eq!(of(1, 4, false), ints([1, 2, 3]));
        assert_eq!(of(1, 3, true), ints([1, 2, 3]));
        assert_eq!(of(3, 1, true), ints([]));
        assert_eq!(of(i64::MIN, i64::MIN, false), ints([]));
        assert_eq!(of(i64::MAX, i64::MAX, true), ints([i64::MAX]));
        assert_eq!(of(0, 100_000, false), ints(0..100_000));
        assert_eq!(of(0, 100_000, true), Value::Null);
        assert_eq!(of(i64::MIN, i64::MAX, true), Value::Null);
        assert_eq!(range_array(range(&Value::Float(1.0), &Value::Int(2), false)), Value::Null);
    }

    proptest! {
        #[test]
        fn ranges_contain_their_elements_and_the_numbers_between(from in -5_i64..5, to in -5_i64..5, included: bool, int in -6_i64..6) {
            let [from, to] = [from, to].map(Value::Int);
            let has = |value: Value, included| range_contains(&value, &from, &to, included);
            for value in [Value::Int(int), Value::Float(int as f64), Value::Null, text("1")] {
                prop_assert_eq!(has(value.clone(), included), contains(&value, &range_array(range(&from, &to, included))));
            }
            prop_assert_eq!(has(Value::Float(int as f64 + 0.5), included), has(Value::Int(int), false));
        }

        #[test]
        fn string_slices_use_char_indices(word in "[aé🙂]{0,6}", from in -8_i64..8, to in -8_i64..8) {
            let chars: Vec<char> = word.chars().collect();
            let at = |i: i64| (if i < 0 { i + chars.len() as i64 } else { i }).clamp(0, chars.len() as i64) as usize;
            let expected: String = (at(from)..at(to)).map(|i| chars[i]).collect();
            prop_assert_eq!(slice(&text(&word), Some(&Value::Int(from)), Some(&Value::Int(to))), text(&expected));
        }
    }
}
