//! Infers a schema from records: their fields, and a type for each that covers all observed values.
//!
//! Invariant: every observed record matches the inferred declaration.

use super::notation::FittingFormats;
use indexmap::IndexMap;
use rarog_plan::value::time::parse_rfc3339;
use serde_json::Value;
use std::time::SystemTime;

/// Maximum number of tracked fields.
const FIELDS_LIMIT: usize = 200;
/// Unix seconds from 2001 to 2100. Only numbers in this range, possibly in smaller units, can be timestamps.
const EPOCH_SECONDS: std::ops::Range<i64> = 1_000_000_000..4_102_444_800;
/// Words that mark a field name as a timestamp.
const TIME_NAMES: [&str; 4] = ["time", "date", "ts", "at"];

/// The fields of a set of records, in order of first appearance.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecordShape {
    fields: IndexMap<String, SeenValues>,
    /// Whether the field limit was exceeded.
    pub has_more: bool,
}

/// The kinds of values observed in a field.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SeenValues {
    is_bool: bool,
    is_int: bool,
    is_float: bool,
    /// An integer outside the `i64` range.
    is_long: bool,
    /// A string that is not an RFC 3339 timestamp.
    is_text: bool,
    /// An RFC 3339 timestamp.
    is_time: bool,
    /// A number that cannot be a timestamp.
    is_count: bool,
    is_nested: bool,
    /// The time formats that match all string values.
    formats: FittingFormats,
    /// The fields of nested objects.
    inside: Option<Box<RecordShape>>,
}

impl RecordShape {
    /// Adds a record.
    pub fn observe(&mut self, record: &IndexMap<String, Value>) {
        for (name, value) in record {
            self.observe_field(name, value, true);
        }
    }

    fn observe_field(&mut self, name: &str, value: &Value, recurse: bool) {
        if !self.fields.contains_key(name) && self.fields.len() >= FIELDS_LIMIT {
            self.has_more = true;
            return;
        }
        self.fields.entry(name.into()).or_default().observe(value, recurse);
    }

    /// Merges another shape into this one.
    pub fn join(&mut self, other: &RecordShape) {
        self.has_more |= other.has_more;
        for (name, seen) in &other.fields {
            if self.fields.contains_key(name) || self.fields.len() < FIELDS_LIMIT {
                self.fields.entry(name.clone()).or_default().join(seen);
            } else {
                self.has_more = true;
            }
        }
    }

    /// Returns the fields and their observed values.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &SeenValues)> {
        self.fields.iter().map(|(name, seen)| (&**name, seen))
    }

    /// Returns whether a field with this name was observed.
    pub fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    /// Returns whether at least half of the smaller shape's fields are also in the other.
    pub fn is_like(&self, other: &RecordShape) -> bool {
        let common = self.fields.keys().filter(|name| other.has(name)).count();
        common * 2 >= self.fields.len().min(other.fields.len())
    }
}

impl SeenValues {
    fn observe(&mut self, value: &Value, recurse: bool) {
        match value {
            Value::Null => {}
            Value::Bool(_) => self.is_bool = true,
            Value::Number(number) => match (number.as_i64(), number.as_f64().unwrap_or_default()) {
                (Some(int), _) => {
                    self.is_int = true;
                    self.is_count |=
                        [1, 1000, 1_000_000, 1_000_000_000].iter().all(|unit| !EPOCH_SECONDS.contains(&(int / unit)));
                }
                (None, float) if float.fract() == 0.0 && float.abs() >= i64::MAX as f64 => {
                    (self.is_long, self.is_count) = (true, true);
                }
                (None, float) => {
                    self.is_float = true;
                    self.is_count |= !EPOCH_SECONDS.contains(&(float as i64));
                }
            },
            Value::String(text) if parse_rfc3339(text.as_bytes()).is_some() => self.is_time = true,
            Value::String(text) => {
                self.is_text = true;
                self.formats.observe(text, SystemTime::now());
            }
            Value::Array(_) => self.is_nested = true,
            Value::Object(object) => {
                self.is_nested = true;
                if recurse {
                    let inside = self.inside.get_or_insert_default();
                    for (name, value) in object {
                        inside.observe_field(name, value, false);
                    }
                }
            }
        }
    }

    fn join(&mut self, other: &SeenValues) {
        self.is_bool |= other.is_bool;
        self.is_int |= other.is_int;
        self.is_float |= other.is_float;
        self.is_long |= other.is_long;
        self.formats.join(other.formats);
        self.is_text |= other.is_text;
        self.is_time |= other.is_time;
        self.is_count |= other.is_count;
        self.is_nested |= other.is_nested;
        if let Some(inside) = &other.inside {
            self.inside.get_or_insert_default().join(inside);
        }
    }

    /// Returns the VPL type to declare for the field `name`.
    pub fn declared(&self, name: &str) -> &'static str {
        let is_number = self.is_int || self.is_float || self.is_long;
        let is_epoch = is_number && !self.is_count && is_time_name(name);
        match (self.is_nested, self.is_bool, is_number, self.is_text || self.is_time) {
            (false, true, false, false) => "bool",
            (false, false, true, false) if is_epoch => "timestamp",
            // A string preserves all digits.
            (false, false, true, false) if self.is_long => "str",
            (false, false, true, false) => {
                if self.is_float {
                    "float"
                } else {
                    "int"
                }
            }
            (false, false, false, true) => {
                if self.is_text {
                    "str"
                } else {
                    "timestamp"
                }
            }
            _ => "any",
        }
    }

    /// Returns the `.from` parameters needed to parse the string values as timestamps, if any.
    pub fn time_parameters(&self, name: &str, is_live: bool) -> Option<String> {
        let is_text = self.is_text && !self.is_time && self.declared(name) == "str";
        self.formats.parameters(is_live).filter(|_| is_text)
    }

    /// Returns whether all values were numbers other than timestamps.
    pub fn is_measured(&self, name: &str) -> bool {
        matches!(self.declared(name), "int" | "float")
    }

    /// Returns the shape of the nested objects, if there were any.
    pub fn inside(&self) -> Option<&RecordShape> {
        self.inside.as_deref()
    }
}

/// Returns whether a field name suggests a timestamp.
fn is_time_name(name: &str) -> bool {
    let mut words = name.split(|c: char| !c.is_alphanumeric()).map(str::to_lowercase);
    words.any(|word| TIME_NAMES.iter().any(|time| word == *time || time.len() > 2 && word.ends_with(time)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(records: &[&str]) -> RecordShape {
        let mut shape = RecordShape::default();
        for record in records {
            shape.observe(&serde_json::from_str(record).expect("an object"));
        }
        shape
    }

    fn declared(records: &[&str]) -> Vec<String> {
        shape(records).fields().map(|(name, seen)| format!("{name}: {}", seen.declared(name))).collect()
    }

    #[test]
    fn inferred_type_covers_all_values() {
        let records = [
            r#"{"z":1,"a":1,"text":"x","on":true,"at":"2026-01-01T08:00:00Z","ts":1767225600000,"n":null,"m":1}"#,
            r#"{"z":2,"a":1.5,"text":"2026-01-01T08:00:00Z","on":null,"ts":1767225600001,"n":{"x":1},"m":"one","l":[1]}"#,
        ];
        let expected = [
            "z: int",
            "a: float",
            "text: str",
            "on: bool",
            "at: timestamp",
            "ts: timestamp",
            "n: any",
            "m: any",
            "l: any",
        ];
        assert_eq!(declared(&records), expected);
        let mut joined = shape(&records[..1]);
        joined.join(&shape(&records[1..]));
        assert_eq!(joined, shape(&records));
        for (record, expected) in [
            (r#"{"watts":1767225600000}"#, "watts: int"),
            (r#"{"time":1767225600}"#, "time: timestamp"),
            (r#"{"time":1767225600.25}"#, "time: timestamp"),
            (r#"{"volume":1767225600.25}"#, "volume: float"),
            (r#"{"time":0}"#, "time: int"),
            (r#"{"updatedTime":1767225600000}"#, "updatedTime: timestamp"),
            (r#"{"parts":1767225600000}"#, "parts: int"),
            (r#"{"id":18446744073709551615}"#, "id: str"),
            (r#"{"id":-123456789012345678901234567890}"#, "id: str"),
            (r#"{"x":null}"#, "x: any"),
        ] {
            assert_eq!(declared(&[record]), [expected]);
        }
    }

    #[test]
    fn fields_are_limited() {
        let record = (0..500).map(|n| format!("\"f{n}\":{n}")).collect::<Vec<_>>().join(",");
        let shape = shape(&[&format!("{{{record}}}")]);
        assert!(shape.fields().count() == FIELDS_LIMIT && shape.has_more);
    }
}
