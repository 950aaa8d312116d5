//! A simple reference decoder based on `serde_json::Value`.
//!
//! Documented differences from serde_json: numbers outside the float range are null, and integers outside i64 are
//! floats.

use super::plans::TestInput;
use rarog_columns::json::token::JSON_DEPTH;
use rarog_plan::eval::convert::convert_lenient;
use rarog_plan::value::text::to_text;
use rarog_plan::value::written_time::TimeReader;
use rarog_plan::value::{Map, Type, Value};
use serde_json::Value as Json;
use std::sync::Arc;

/// The result of decoding a line.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// A dead letter.
    Dead(&'static str),
    /// A record that no stream reads, with its timestamp if it has one.
    Unread(Option<i64>),
    /// A row: the input, the timestamp if any, the columns and the whole record.
    Row(usize, Option<i64>, Vec<Value>, Map),
}

/// Converts a JSON value to a VPL value.
pub fn value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(bool) => Value::Bool(*bool),
        Json::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(int), _) => Value::Int(int),
            (None, float) => float.map_or(Value::Null, Value::Float),
        },
        Json::String(text) => Value::Str(text.as_str().into()),
        Json::Array(items) => Value::Array(Arc::new(items.iter().map(value).collect())),
        Json::Object(map) => Value::Map(Arc::new(fields(map))),
    }
}

fn fields(map: &serde_json::Map<String, Json>) -> Map {
    map.iter().map(|(key, json)| (Arc::from(key.as_str()), value(json))).collect()
}

fn depth(json: &Json) -> u32 {
    match json {
        Json::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Json::Object(map) => 1 + map.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Parses a document. Returns `None` if it is invalid.
pub fn parse(line: &[u8]) -> Option<Json> {
    serde_json::from_slice(line).ok().filter(|json| depth(json) <= JSON_DEPTH)
}

/// The time fields that apply if the program declares none.
const DEFAULT_TIME_FIELDS: [&str; 3] = ["@timestamp", "timestamp", "ts"];

/// Decodes a line for these inputs.
pub fn outcome(line: &[u8], inputs: &[TestInput], topic: Option<&str>) -> Outcome {
    let Some(json) = parse(line) else { return Outcome::Dead("bad_json") };
    let Json::Object(object) = json else { return Outcome::Dead("not_object") };
    let text = |key: &str| object.get(key).and_then(Json::as_str);
    let (event, type_key) = match (text("event_type"), text("type"), topic) {
        (Some(event), ..) => (event.to_string(), Some("event_type")),
        (None, Some(event), _) => (event.to_string(), Some("type")),
        (None, None, Some(topic)) => (topic.to_string(), None),
        (None, None, None) => return Outcome::Dead("no_type"),
    };
    let all = fields(&object);
    let input = inputs.iter().position(|input| input.event == event);
    let declares = |name: &str| {
        let declared = input.and_then(|index| inputs[index].declared.as_ref());
        declared.is_some_and(|fields| fields.iter().any(|(field, _)| *field == name))
    };
    // The key that holds the event type is a field only if the event declares `type`.
    let mut outer = all.clone();
    if let Some(key) = type_key.filter(|key| *key != "type" || !declares(key)) {
        outer.shift_remove(key);
    }
    let (mut record, mut beside) = match all.get("data") {
        Some(Value::Map(data)) if !declares("data") => {
            outer.shift_remove("data");
            ((**data).clone(), outer)
        }
        Some(Value::Map(data)) => (outer, (**data).clone()),
        _ => (outer, Map::default()),
    };
    if !declares("data") {
        let more: Vec<_> =
            beside.iter().filter(|(name, _)| declares(name)).map(|(a, b)| (a.clone(), b.clone())).collect();
        for (name, value) in more {
            record.entry(name).or_insert(value);
        }
    }
    let times = input.map(|input| inputs[input].times.clone()).unwrap_or_default();
    let times = TimeReader::try_from(times).expect("the notation is right");
    let inner = if let Some(Value::Map(data)) = all.get("data") { data } else { &all };
    let default_time = {
        let mut usual = [inner, &all].into_iter().flat_map(|map| DEFAULT_TIME_FIELDS.map(|key| map.get(key))).flatten();
        usual.find_map(|value| time(value, &times))
    };
    let Some(index) = input else { return Outcome::Unread(default_time) };
    let of = &inputs[index];
    let declared = of.time_field.and_then(|field| {
        let first = field.split('.').next()?;
        let is_in_record = record.contains_key(field) || record.contains_key(first);
        field_at(if is_in_record { &record } else { &beside }, field)
    });
    let declared = declared.filter(|value| **value != Value::Null);
    let time = match declared.map(|value| time(value, &times)) {
        Some(Some(time)) => Some(time),
        Some(None) => return Outcome::Dead("bad_event_time"),
        None if default_time.is_none() && of.timed && of.read && expects_timestamp(&[inner, &all], of) => {
            return Outcome::Dead("bad_event_time");
        }
        None => default_time,
    };
    for (name, ty) in of.declared.iter().flatten() {
        if let Some(value) = record.get_mut(*name).or_else(|| beside.get_mut(*name)) {
            match coerce(ty, std::mem::take(value), &times) {
                Some(converted) => *value = converted,
                None => return Outcome::Dead("bad_field"),
            }
        }
    }
    if !of.read {
        return Outcome::Unread(time);
    }
    let field = |name: &&str| record.get(*name).or_else(|| beside.get(*name)).cloned().unwrap_or_default();
    let columns = of.columns.iter().map(field).collect();
    Outcome::Row(index, time, columns, record)
}

/// Parses a value as a timestamp. Floats have lost precision; see [`alike`].
fn time(value: &Value, times: &TimeReader) -> Option<i64> {
    match value {
        Value::Int(int) => times.number(&int.to_string()).ok(),
        Value::Float(float) => times.number(&float.to_string()).ok(),
        Value::Str(text) => times.text(text).ok(),
        _ => None,
    }
}

/// Returns whether the first default time field is present and not declared with another type.
fn expects_timestamp(maps: &[&Map; 2], of: &TestInput) -> bool {
    let fields = maps.iter().flat_map(|map| DEFAULT_TIME_FIELDS.map(|key| (key, map.get(key).unwrap_or(&Value::Null))));
    let first = fields.into_iter().find(|(_, value)| **value != Value::Null);
    let is_declared = |key: &str| of.declared.iter().flatten().any(|(name, ty)| *name == key && *ty != Type::Time);
    first.is_some_and(|(key, _)| !is_declared(key))
}

/// Returns the field with this name, or else resolves the name as a path.
fn field_at<'r>(record: &'r Map, path: &str) -> Option<&'r Value> {
    let inner = || match record.get(path.split_once('.')?.0)? {
        Value::Map(inner) => field_at(inner, path.split_once('.')?.1),
        _ => None,
    };
    record.get(path).or_else(inner)
}

/// Coerces a value to a declared type.
fn coerce(ty: &Type, value: Value, times: &TimeReader) -> Option<Value> {
    match (ty, value) {
        (Type::Time, value) if value != Value::Null => time(&value, times).map(Value::Time),
        (Type::Str, number @ (Value::Int(_) | Value::Float(_))) => Some(Value::Str(to_text(&number).into())),
        (Type::Array(element), Value::Array(items)) => {
            let items: Option<_> = items.iter().map(|item| coerce(element, item.clone(), times)).collect();
            items.map(|items| Value::Array(Arc::new(items)))
        }
        (Type::Map(..) | Type::Record(..), Value::Map(map)) => {
            let entry = |(key, value): (&Arc<str>, &Value)| {
                let ty = match ty {
                    Type::Map(_, element) => Some(&**element),
                    Type::Record(_, fields) => fields.iter().find(|(field, _)| field == key).map(|(_, ty)| ty),
                    _ => None,
                };
                Some((key.clone(), ty.map_or_else(|| Some(value.clone()), |ty| coerce(ty, value.clone(), times))?))
            };
            let map: Option<Map> = map.iter().map(entry).collect();
            map.map(|map| Value::Map(Arc::new(map)))
        }
        (ty, value) => convert_lenient(ty, value),
    }
}

/// Equal but for the last bit of floats, which serde_json does not always round to nearest.
pub fn alike(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => a == b || (a - b).abs() <= 1e-15 * a.abs(),
        (Value::Time(a), Value::Time(b)) => times_alike(*a, *b),
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b.iter()).all(|(a, b)| alike(a, b)),
        (Value::Map(a), Value::Map(b)) => maps_alike(a, b),
        // A number in a string field keeps its exact digits, which the reference has lost.
        (Value::Str(a), Value::Str(b)) => {
            let float = |text: &str| text.parse().map(Value::Float);
            a == b || float(a).is_ok_and(|a| float(b).is_ok_and(|b| alike(&a, &b)))
        }
        (a, b) => a == b,
    }
}

/// Compares timestamps, allowing for float rounding in fractional ones. In a long number, that can reach the next whole ns.
pub fn times_alike(a: i64, b: i64) -> bool {
    let rounding = 1e-15 * a.unsigned_abs() as f64;
    a == b || rounding >= 1e-3 && a.abs_diff(b) as f64 <= rounding.ceil()
}

/// The same fields, in whatever order.
pub fn maps_alike(a: &Map, b: &Map) -> bool {
    a.len() == b.len() && a.iter().all(|(key, value)| b.get(key).is_some_and(|other| alike(value, other)))
}

/// Declared types that the random tests use.
pub fn types() -> Vec<Type> {
    let point = Type::Record("P".into(), Arc::new(vec![("a".into(), Type::Float), ("c".into(), Type::Int)]));
    let inner = Type::Record("R".into(), Arc::new(vec![("at".into(), Type::Time), ("c".into(), Type::Int)]));
    vec![
        Type::Any,
        Type::Bool,
        Type::Int,
        Type::Float,
        Type::Str,
        Type::Time,
        Type::Duration,
        Type::Array(Type::Float.into()),
        Type::Array(Type::Any.into()),
        Type::Map(Type::Str.into(), Type::Int.into()),
        Type::Record(
            "Q".into(),
            Arc::new(vec![("a".into(), Type::Str), ("b".into(), inner), ("ts".into(), Type::Float)]),
        ),
        Type::Map(Type::Str.into(), Type::Array(point.clone().into()).into()),
        point,
    ]
}
