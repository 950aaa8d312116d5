//! Equality, order and keys of values (docs/language/basics.md).
//!
//! Total order: null < bool < number < str < timestamp < duration < array < map. Numbers compare by exact value, so 1
//! and 1.0 are the same key, and `i64::MAX` differs from the nearest float.

use super::effort::count;
use crate::value::{Map, Value};
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

/// 2^63, the smallest float above `i64::MAX`.
const TWO_POW_63: f64 = 9_223_372_036_854_775_808.0;

/// Compares an int with a finite float by exact value.
pub fn compare_int_float(int: i64, float: f64) -> Ordering {
    if float >= TWO_POW_63 {
        return Ordering::Less;
    }
    if float < -TWO_POW_63 {
        return Ordering::Greater;
    }
    let whole = float.trunc();
    int.cmp(&(whole as i64)).then_with(|| 0.0.partial_cmp(&(float - whole)).unwrap_or(Ordering::Equal))
}

const TEXT_RANK: u8 = 3;

fn rank(value: &Value) -> u8 {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 1,
        Value::Int(_) | Value::Float(_) => 2,
        Value::Str(_) => TEXT_RANK,
        Value::Time(_) => 4,
        Value::Duration(_) => 5,
        Value::Array(_) => 6,
        Value::Map(_) => 7,
    }
}

/// The total order.
pub fn compare(a: &Value, b: &Value) -> Ordering {
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Int(a), Value::Int(b)) => a.cmp(b),
        (Value::Int(a), Value::Float(b)) => compare_int_float(*a, *b),
        (Value::Float(a), Value::Int(b)) => compare_int_float(*b, *a).reverse(),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
        (Value::Str(a), Value::Str(b)) => a.as_bytes().cmp(b.as_bytes()),
        (Value::Time(a), Value::Time(b)) | (Value::Duration(a), Value::Duration(b)) => a.cmp(b),
        (Value::Array(a), Value::Array(b)) => {
            let element = |(a, b)| {
                count(1);
                compare(a, b)
            };
            let differing = a.iter().zip(b.iter()).map(element).find(|order| order.is_ne());
            differing.unwrap_or_else(|| a.len().cmp(&b.len()))
        }
        (Value::Map(a), Value::Map(b)) => compare_maps(a, b),
        _ => rank(a).cmp(&rank(b)),
    }
}

/// Compares maps by their sorted entries, ignoring insertion order.
fn compare_maps(a: &Map, b: &Map) -> Ordering {
    count(a.len() + b.len());
    let a = sorted(a);
    let b = sorted(b);
    let entry = |((ka, va), (kb, vb)): (&(&str, &Value), &(&str, &Value))| ka.cmp(kb).then_with(|| compare(va, vb));
    let differing = a.iter().zip(&b).map(entry).find(|order| order.is_ne());
    differing.unwrap_or_else(|| a.len().cmp(&b.len()))
}

fn sorted(map: &Map) -> Vec<(&str, &Value)> {
    let mut entries: Vec<(&str, &Value)> = map.iter().map(|(key, value)| (&**key, value)).collect();
    entries.sort_by_key(|(key, _)| *key);
    entries
}

/// Returns whether two values are equal as keys.
pub fn same_key(a: &Value, b: &Value) -> bool {
    compare(a, b).is_eq()
}

/// Hashes a value consistently with [`same_key`].
///
/// Checkpoints store the result, so the calls must not change. It uses only `write`, `write_u8` and `write_u64`: what
/// [`Hash`] writes depends on the platform and the Rust version.
pub fn hash_key(value: &Value, state: &mut impl Hasher) {
    state.write_u8(rank(value));
    match value {
        Value::Null => {}
        Value::Bool(bool) => state.write_u8((*bool).into()),
        Value::Int(int) | Value::Time(int) | Value::Duration(int) => state.write_u64(int.cast_unsigned()),
        Value::Float(float) if float.trunc() == *float && (-TWO_POW_63..TWO_POW_63).contains(float) => {
            state.write_u64((*float as i64).cast_unsigned());
        }
        Value::Float(float) => state.write_u64(float.to_bits()),
        Value::Str(text) => state.write(text.as_bytes()),
        Value::Array(items) => {
            state.write_u64(items.len() as u64);
            for item in items.iter() {
                hash_key(item, state);
            }
        }
        Value::Map(map) => {
            state.write_u64(map.len() as u64);
            for (key, value) in sorted(map) {
                state.write(key.as_bytes());
                state.write_u8(0xff);
                hash_key(value, state);
            }
        }
    }
}

/// Like [`hash_key`], for the bytes of a [`Value::Str`].
#[inline]
pub fn hash_text_key(text: &[u8], state: &mut impl Hasher) {
    state.write_u8(TEXT_RANK);
    state.write(text);
}

/// Wraps a value for use as a hash map key.
#[derive(Clone, Debug)]
pub struct KeyValue(pub Value);

impl PartialEq for KeyValue {
    fn eq(&self, other: &Self) -> bool {
        same_key(&self.0, &other.0)
    }
}

impl Eq for KeyValue {}

impl Hash for KeyValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        hash_key(&self.0, state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::DefaultHasher;
    use std::sync::Arc;

    fn hash(value: &Value) -> u64 {
        let mut hasher = DefaultHasher::new();
        hash_key(value, &mut hasher);
        hasher.finish()
    }

    #[test]
    fn numbers_compare_by_exact_value() {
        let big = i64::MAX;
        assert_eq!(compare_int_float(big, big as f64), Ordering::Less);
        assert_eq!(compare_int_float(i64::MIN, i64::MIN as f64), Ordering::Equal);
        assert_eq!(compare_int_float(2, 2.5), Ordering::Less);
        assert_eq!(compare_int_float(-2, -2.5), Ordering::Greater);
        assert_eq!(compare_int_float(9_007_199_254_740_993, 9_007_199_254_740_992.0), Ordering::Greater);
    }

    #[test]
    fn equal_int_and_float_are_same_key() {
        assert!(same_key(&Value::Int(1), &Value::Float(1.0)));
        assert_eq!(hash(&Value::Int(1)), hash(&Value::Float(1.0)));
        assert_eq!(hash(&Value::Int(0)), hash(&Value::Float(-0.0)));
        assert!(!same_key(&Value::Int(1), &Value::Str("1".into())));
        assert!(same_key(&Value::Null, &Value::Null));
    }

    #[test]
    fn map_equality_ignores_entry_order() {
        let map = |pairs: &[(&str, i64)]| {
            Value::Map(Arc::new(pairs.iter().map(|(k, v)| (Arc::from(*k), Value::Int(*v))).collect()))
        };
        let a = map(&[("v", 1), ("k", 2)]);
        let b = map(&[("k", 2), ("v", 1)]);
        assert!(same_key(&a, &b));
        assert_eq!(hash(&a), hash(&b));
        assert!(!same_key(&a, &map(&[("k", 2)])));
    }

    #[test]
    fn kinds_are_ordered() {
        let kinds = [
            Value::Null,
            Value::Bool(true),
            Value::Float(-1.5),
            Value::Str("".into()),
            Value::Time(0),
            Value::Duration(0),
            Value::Array(Arc::default()),
            Value::Map(Arc::default()),
        ];
        assert!(kinds.is_sorted_by(|a, b| compare(a, b).is_lt()));
    }
}
