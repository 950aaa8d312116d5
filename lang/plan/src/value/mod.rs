//! Values of the language and their static types (docs/language/basics.md).

pub mod json;
pub mod text;
pub mod time;
pub mod written_time;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// An ordered map with string keys.
pub type Map = IndexMap<Arc<str>, Value>;

/// A value at run time. Floats are always finite: what would be NaN or infinite is `Null`.
///
/// `PartialEq` is representation equality (`Int(1) != Float(1.0)`); the language's `==` and its total order
/// are functions of the `eval` module.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Value {
    /// A missing or mistyped value, or the result of an undefined operation.
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    /// Always finite.
    Float(f64),
    Str(Arc<str>),
    /// Nanoseconds since the Unix epoch, UTC.
    Time(i64),
    /// Nanoseconds.
    Duration(i64),
    Array(Arc<Vec<Value>>),
    Map(Arc<Map>),
}

/// A static type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Type {
    /// Not statically known; each value has its own type at run time.
    #[default]
    Any,
    /// Only `null`.
    Null,
    Bool,
    Int,
    Float,
    Str,
    /// `timestamp`
    Time,
    Duration,
    /// `[T]`
    Array(Box<Type>),
    /// `{K: V}`; keys are always strings at run time.
    Map(Box<Type>, Box<Type>),
    /// A declared struct or event type: a map with at least these fields.
    Record(Arc<str>, Arc<Vec<(Arc<str>, Type)>>),
}

/// Returns `from..to`, or `from..=to` if `included`. Returns `None` unless both bounds are ints.
pub fn range(from: &Value, to: &Value, included: bool) -> Option<RangeInclusive<i64>> {
    let (Value::Int(from), Value::Int(to)) = (from, to) else { return None };
    Some(match to.checked_sub(i64::from(!included)) {
        Some(last) => *from..=last,
        // An exclusive bound of `i64::MIN` makes the range empty.
        None => RangeInclusive::new(1, 0),
    })
}
