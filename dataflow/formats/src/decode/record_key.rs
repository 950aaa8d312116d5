//! Extracts the partition key from JSON that has not become a row, with the same value that operators would see.

use crate::unpack::unpacked;
use rarog_columns::json::value::read_as;
use rarog_plan::plan::Plan;
use rarog_plan::value::written_time::TimeReader;
use rarog_plan::value::{Type, Value};
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;
use std::sync::Arc;

/// A partition key field. As in records, a value of the wrong type is null.
#[derive(Clone, Debug)]
pub struct RecordKey {
    field: Arc<str>,
    ty: Type,
    times: TimeReader,
}

impl RecordKey {
    pub fn new(field: &str, ty: Type) -> RecordKey {
        RecordKey { field: field.into(), ty, times: TimeReader::default() }
    }

    /// Creates the key for records of any event type of a plan.
    pub fn of_plan(plan: &Plan, field: &str) -> RecordKey {
        RecordKey::new(field, plan.type_of_field(field).unwrap_or(Type::Any))
    }

    /// Creates the key for records of one event type.
    pub fn of_event(plan: &Plan, event: &str, field: &str) -> RecordKey {
        let input = plan.inputs.iter().find(|input| *input.event == *event);
        let declared = input.and_then(|input| input.declared.iter().flatten().find(|(name, _)| **name == *field));
        let times = input.and_then(|input| TimeReader::try_from(input.times.clone()).ok()).unwrap_or_default();
        RecordKey { field: field.into(), ty: declared.map_or(Type::Any, |(_, ty)| ty.clone()), times }
    }

    /// Returns the key of a message, taken from its first record that has the field.
    pub fn of_message(&self, payload: &[u8]) -> Value {
        let Ok(text) = unpacked(payload) else { return Value::Null };
        let found = match text.trim_ascii_start().first() {
            Some(b'[') => {
                let elements = serde_json::from_slice::<Vec<&RawValue>>(&text).unwrap_or_default();
                elements.into_iter().find_map(|element| self.find(element.get().as_bytes(), true))
            }
            _ => self.find(&text, true),
        };
        found.map_or(Value::Null, |json| self.of_json(json.get()))
    }

    /// Returns the key for this JSON value of the field.
    fn of_json(&self, json: &str) -> Value {
        read_as(json, &self.ty, &self.times).unwrap_or_default()
    }

    /// Finds the field in the object's `data`, or else at the top level.
    fn find<'t>(&self, object: &'t [u8], search_data: bool) -> Option<&'t RawValue> {
        let mut json = serde_json::Deserializer::from_slice(object);
        let MemberSearch { beside, within, .. } =
            json.deserialize_map(MemberSearch { field: &self.field, beside: None, within: None }).ok()?;
        let within = within.filter(|_| search_data).and_then(|data| self.find(data.get().as_bytes(), false));
        within.or(beside)
    }
}

/// Searches for a member and for `data`. For duplicate keys, the last one wins.
struct MemberSearch<'f, 't> {
    field: &'f str,
    beside: Option<&'t RawValue>,
    within: Option<&'t RawValue>,
}

impl<'t> Visitor<'t> for MemberSearch<'_, 't> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            if name == self.field {
                self.beside = Some(map.next_value()?);
            } else if name == "data" {
                self.within = Some(map.next_value()?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use std::io::Write;

    #[test]
    fn keys_match_decoded_values() {
        let text = |text: &str| Value::Str(text.into());
        for (payload, any, string, int) in [
            (r#"{"event_type":"A","k":"x"}"#, text("x"), text("x"), Value::Null),
            (r#"{"event_type":"A","data":{"k":7,"l":[1]}}"#, Value::Int(7), text("7"), Value::Int(7)),
            (r#"{"data":{"k":7},"k":8}"#, Value::Int(7), text("7"), Value::Int(7)),
            (r#"{"data":{"l":7},"k":"08"}"#, text("08"), text("08"), Value::Int(8)),
            (r#"{"k":1,"k":2}"#, Value::Int(2), text("2"), Value::Int(2)),
            (r#"[{"l":1},{"k":3},{"k":4}]"#, Value::Int(3), text("3"), Value::Int(3)),
            (r#"{"data":[1],"l":{"k":1}}"#, Value::Null, Value::Null, Value::Null),
            ("[1]", Value::Null, Value::Null, Value::Null),
            ("no JSON", Value::Null, Value::Null, Value::Null),
            (r#"{"k":1"#, Value::Null, Value::Null, Value::Null),
        ] {
            let key = |ty| RecordKey::new("k", ty).of_message(payload.as_bytes());
            assert_eq!([key(Type::Any), key(Type::Str), key(Type::Int)], [any, string, int], "{payload}");
        }
    }

    #[test]
    fn extracts_keys_from_gzip() {
        let key = RecordKey::new("k", Type::Int);
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(br#"{"k":12}"#).expect("it is in memory");
        assert_eq!(key.of_message(&packed.finish().expect("it is in memory")), Value::Int(12));
    }
}
