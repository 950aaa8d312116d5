//! Depth and size limits for collections, which bound the cost of formatting, comparing and dropping a value. A value
//! that exceeds them becomes null, and ends its evaluation.

use super::effort::{count, within_limit};
use crate::value::Value;

/// The maximum nesting of arrays and maps. It leaves room for a literal (128 levels) around a payload (64 levels).
pub const VALUE_DEPTH: usize = 256;
/// The maximum number of nested values. A shared value counts once per occurrence.
pub const VALUE_ITEMS: usize = 16_000_000;
/// The number of string bytes that count as one value.
const ITEM_BYTES: usize = 16;
/// The maximum length of a computed string.
pub const TEXT_BYTES: usize = 256 << 20;

/// Returns whether a collection of these elements is within the limits.
pub fn elements_fit<'v>(mut elements: impl Iterator<Item = &'v Value>) -> bool {
    let mut left = VALUE_ITEMS;
    let fits = elements.all(|element| take(element, VALUE_DEPTH - 1, &mut left));
    count(VALUE_ITEMS - left);
    within_limit(fits)
}

/// Returns whether a value is within the limits. One that was built incrementally may not be.
pub fn is_bounded(value: &Value) -> bool {
    match value {
        Value::Array(items) => elements_fit(items.iter()),
        Value::Map(map) => elements_fit(map.values()),
        _ => true,
    }
}

/// The value, or null if it has become too large.
pub fn bounded(value: Value) -> Value {
    if is_bounded(&value) { value } else { Value::Null }
}

fn take(value: &Value, depth: usize, left: &mut usize) -> bool {
    let own = if let Value::Str(text) = value { 1 + text.len() / ITEM_BYTES } else { 1 };
    let Some(rest) = left.checked_sub(own) else {
        *left = 0;
        return false;
    };
    *left = rest;
    match value {
        Value::Array(items) => depth > 0 && items.iter().all(|item| take(item, depth - 1, left)),
        Value::Map(map) => depth > 0 && map.values().all(|item| take(item, depth - 1, left)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn wrapped(mut value: Value, times: usize, copies: usize) -> Value {
        for _ in 0..times {
            value = Value::Array(Arc::new(vec![value; copies]));
        }
        value
    }

    #[test]
    fn bounded_accepts_maximum_depth() {
        let deepest = wrapped(Value::Null, VALUE_DEPTH, 1);
        assert!(matches!(&deepest, Value::Array(items) if elements_fit(items.iter())));
        assert_eq!(bounded(deepest.clone()), deepest);
        assert_eq!(bounded(wrapped(Value::Null, VALUE_DEPTH + 1, 1)), Value::Null);
    }

    #[test]
    fn depth_and_size_are_limited() {
        assert!(elements_fit([wrapped(Value::Null, VALUE_DEPTH - 1, 1)].iter()));
        assert!(!elements_fit([wrapped(Value::Null, VALUE_DEPTH, 1)].iter()));
        let value = wrapped(Value::Null, 10, 2);
        assert!(take(&value, VALUE_DEPTH, &mut 2047));
        assert!(!take(&value, VALUE_DEPTH, &mut 2046));
        // Shared elements count once per occurrence, so the budget runs out early.
        assert!(!take(&wrapped(Value::Null, 200, 2), VALUE_DEPTH, &mut 1_000));
    }
}
