//! Builds values from already validated JSON. For duplicate keys, the last one wins.

use super::marked::MarkedValue;
use super::number::{Number, number};
use super::rounding::long_numbers;
use super::string::{string, unescape};
use super::token;
use indexmap::IndexMap;
use rarog_plan::eval::convert::{convert, convert_lenient, without_zero_fraction};
use rarog_plan::value::written_time::{TimeProblem, TimeReader};
use rarog_plan::value::{Map, Type, Value};
use std::sync::Arc;

/// Parses a value. Invalid JSON yields an unspecified value, but never panics.
pub fn read(text: &str, times: &TimeReader) -> Value {
    ValueReader { text, pos: 0 }.value(times)
}

/// Parses a value as a declared type. Returns `None` on a type mismatch. Numeric strings are coerced to numbers, and
/// numbers in string fields keep all their digits.
#[cold]
pub fn read_as(text: &str, ty: &Type, times: &TimeReader) -> Option<Value> {
    if let Some(marked) = MarkedValue::parse(text) {
        return marked.value_as(ty, times);
    }
    let mut reader = ValueReader { text, pos: 0 };
    match (ty, reader.peek()) {
        (Type::Str, b'-' | b'0'..=b'9') => Some(Value::Str(reader.json().into())),
        (Type::Int, b'-' | b'0'..=b'9') => convert(ty, read(without_zero_fraction(reader.json()), times)),
        (Type::Time, b'-' | b'0'..=b'9' | b'"') => {
            let json = reader.json();
            // Many programs use their minimum or maximum timestamp to mean null.
            let is_none = || ["\"0001-01-01", "\"9999-12-31"].iter().any(|none| json.starts_with(none));
            let time = read_time(json, times).map(Value::Time).ok();
            time.or_else(|| (is_none() || is_open_end(json, times)).then_some(Value::Null))
        }
        (Type::Array(element), b'[') => {
            let items: Option<_> =
                reader.array(ValueReader::json).into_iter().map(|json| read_as(json, element, times)).collect();
            items.map(|items| Value::Array(Arc::new(items)))
        }
        (Type::Map(_, element), b'{') => read_entries(reader, |_, json| read_as(json, element, times)),
        (Type::Record(_, fields), b'{') => read_entries(reader, |name, json| read_field(name, json, fields, times)),
        _ => convert_lenient(ty, reader.value(times)),
    }
}

/// Parses a JSON number or string as a timestamp.
#[cold]
pub fn read_time(json: &str, times: &TimeReader) -> Result<i64, TimeProblem> {
    let mut reader = ValueReader { text: json, pos: 0 };
    match reader.peek() {
        b'"' => times.text(&reader.string()),
        b'-' | b'0'..=b'9' => times.number(reader.json()),
        _ => MarkedValue::parse(json).map_or(Err(TimeProblem::Kind), |marked| marked.time(times)),
    }
}

/// See [`TimeReader::is_open_end`].
#[cold]
pub fn is_open_end(json: &str, times: &TimeReader) -> bool {
    let json = MarkedValue::parse(json).map_or(json, |marked| marked.json);
    let mut reader = ValueReader { text: json, pos: 0 };
    if reader.peek() == b'"' { times.is_open_end(&reader.string()) } else { times.is_open_end(json) }
}

/// Returns whether this type contains timestamps.
pub(crate) fn holds_times(ty: &Type) -> bool {
    match ty {
        Type::Time => true,
        Type::Array(element) | Type::Map(_, element) => holds_times(element),
        Type::Record(_, fields) => fields.iter().any(|(_, ty)| holds_times(ty)),
        Type::Any | Type::Null | Type::Bool | Type::Int | Type::Float | Type::Str | Type::Duration => false,
    }
}

/// Parses a field as its declared type, if it has one. Returns `None` on a type mismatch.
fn read_field(name: &str, json: &str, declared: &[(Arc<str>, Type)], times: &TimeReader) -> Option<Value> {
    match declared.iter().find(|(field, _)| **field == *name) {
        Some((_, ty)) if holds_times(ty) || long_numbers(json.as_bytes()).next().is_some() => read_as(json, ty, times),
        Some((_, ty)) => convert(ty, read(json, times)).or_else(|| read_as(json, ty, times)),
        None => Some(read(json, times)),
    }
}

fn read_entries(mut reader: ValueReader<'_>, read: impl Fn(&str, &str) -> Option<Value>) -> Option<Value> {
    let entries = reader.object(ValueReader::json).into_iter();
    let map: Option<Map> = entries.map(|(name, json)| Some((name.clone(), read(&name, json)?))).collect();
    map.map(|map| Value::Map(Arc::new(map)))
}

/// Parses the fields of an object, coercing declared ones. A type mismatch yields null. With `in_data`, the fields are
/// nested in `data`, but declared ones may also be at the top level.
pub(crate) fn read_fields(text: &str, declared: Option<&DeclaredFields>, in_data: bool) -> Map {
    let mut fields = ValueReader { text, pos: 0 }.object(ValueReader::json);
    if let Some(data) = fields.get("data").filter(|data| in_data && data.starts_with('{')) {
        let mut inner = ValueReader { text: data, pos: 0 }.object(ValueReader::json);
        for (name, _) in declared.iter().flat_map(|declared| &declared.fields) {
            if let Some(outer) = fields.get(name).filter(|_| **name != *"data") {
                inner.entry(name.clone()).or_insert(outer);
            }
        }
        fields = inner;
    }
    let read = |(name, json): (Arc<str>, &str)| {
        let value = match declared {
            Some(DeclaredFields { fields, times }) => read_field(&name, json, fields, times).unwrap_or_default(),
            None => read(json, &TimeReader::default()),
        };
        (name, value)
    };
    fields.into_iter().map(read).collect()
}

struct ValueReader<'t> {
    text: &'t str,
    pos: usize,
}

impl<'t> ValueReader<'t> {
    fn peek(&mut self) -> u8 {
        let bytes = self.text.as_bytes();
        while let Some(b' ' | b'\n' | b'\t' | b'\r') = bytes.get(self.pos) {
            self.pos += 1;
        }
        bytes.get(self.pos).copied().unwrap_or_default()
    }

    fn value(&mut self, times: &TimeReader) -> Value {
        match self.peek() {
            b'"' => Value::Str(self.string()),
            b'{' => match MarkedValue::parse(&self.text[self.pos..]) {
                Some(marked) => {
                    self.json();
                    marked.value(times)
                }
                None => Value::Map(Arc::new(self.object(|reader| reader.value(times)))),
            },
            b'[' => Value::Array(Arc::new(self.array(|reader| reader.value(times)))),
            b't' => self.word(4, Value::Bool(true)),
            b'f' => self.word(5, Value::Bool(false)),
            b'n' => self.word(4, Value::Null),
            _ => self.number(),
        }
    }

    /// The text of the next value.
    fn json(&mut self) -> &'t str {
        self.peek();
        let rest = &self.text[self.pos..];
        let remaining =
            token::value::<false>(rest.as_bytes(), rest.len(), 0).map_or(0, |(_, remaining)| remaining.len());
        self.pos = self.text.len() - remaining;
        &rest[..rest.len() - remaining]
    }

    fn word(&mut self, length: usize, value: Value) -> Value {
        self.pos = self.text.len().min(self.pos + length);
        value
    }

    fn number(&mut self) -> Value {
        let Some((number, length)) = number(&self.text.as_bytes()[self.pos..]) else {
            self.pos = self.text.len();
            return Value::Null;
        };
        self.pos += length;
        match number {
            Number::Int(int) => Value::Int(int),
            Number::Float(float) => Value::Float(float),
            Number::Overflow => Value::Null,
        }
    }

    fn string(&mut self) -> Arc<str> {
        let start = self.pos + 1;
        let Some((length, escaped)) = string(&self.text.as_bytes()[start..]) else {
            self.pos = self.text.len();
            return "".into();
        };
        self.pos = start + length + 1;
        let inside = &self.text[start..start + length];
        if !escaped {
            return inside.into();
        }
        let mut out = String::with_capacity(inside.len());
        unescape(inside, &mut out);
        out.into()
    }

    fn close(&mut self) {
        self.pos = self.text.len().min(self.pos + 1);
    }

    fn array<T>(&mut self, read: impl Fn(&mut Self) -> T) -> Vec<T> {
        self.pos += 1;
        let mut items = Vec::new();
        while self.peek() != b']' && self.pos < self.text.len() {
            items.push(read(self));
            if self.peek() == b',' {
                self.pos += 1;
            }
        }
        self.close();
        items
    }

    fn object<T>(&mut self, read: impl Fn(&mut Self) -> T) -> IndexMap<Arc<str>, T> {
        self.peek();
        self.pos += 1;
        let mut map = IndexMap::new();
        while self.peek() == b'"' {
            let key = self.string();
            if self.peek() == b':' {
                self.pos += 1;
            }
            let value = read(self);
            map.insert(key, value);
            if self.peek() == b',' {
                self.pos += 1;
            }
        }
        self.close();
        map
    }
}

/// The declared fields of an event type. Empty for an undeclared type.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct DeclaredFields {
    pub fields: Vec<(Arc<str>, Type)>,
    /// Parses the fields declared `timestamp`.
    pub times: TimeReader,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_all_value_kinds() {
        let text =
            r#" { "a" : [ 1 , 2.0, -0.5e1, null,true , false], "b": "x\ny", "a\u0062": {}, "c": 1e999, "b": [] } "#;
        let map = read_fields(text, None, false);
        let keys: Vec<&str> = map.keys().map(|key| &**key).collect();
        assert_eq!(keys, ["a", "b", "ab", "c"]);
        let items =
            [Value::Int(1), Value::Float(2.0), Value::Float(-5.0), Value::Null, Value::Bool(true), Value::Bool(false)];
        assert_eq!(map["a"], Value::Array(Arc::new(items.to_vec())));
        assert_eq!(map["b"], Value::Array(Arc::new(vec![])));
        assert_eq!(map["ab"], Value::Map(Arc::new(Map::default())));
        assert_eq!(map["c"], Value::Null);
    }

    #[test]
    fn declared_types_coerce_values() {
        let by = Type::Map(Type::Str.into(), Type::Float.into());
        let fields = vec![
            ("n".into(), Type::Int),
            ("id".into(), Type::Str),
            ("ids".into(), Type::Array(Type::Str.into())),
            ("by".into(), by.clone()),
        ];
        let declared = DeclaredFields { fields, times: TimeReader::default() };
        let text =
            r#"{"n":"x","n":" 7 ","id":18446744073709551617,"ids":[1.50,"a"],"by":{"a":"x","a":"2"},"more":"3"}"#;
        let expected = r#"{"n":7,"id":"18446744073709551617","ids":["1.50","a"],"by":{"a":2.0},"more":"3"}"#;
        for (text, in_data) in [(text.to_owned(), false), (format!(r#"{{"n":1,"data": {text}}}"#), true)] {
            let record = Value::Map(Arc::new(read_fields(&text, Some(&declared), in_data)));
            assert_eq!(rarog_plan::value::text::to_text(&record), expected);
        }
        assert_eq!(read_as(r#"{"a":"x"}"#, &by, &declared.times), None);
    }

    #[test]
    fn broken_text_never_panics() {
        for text in ["", "{", "[", "[1", "{\"a\"", "{\"a\":", "\"", "-", "tru", "[}", "{]", "[,", "x"] {
            read(text, &TimeReader::default());
            read_as(text, &Type::Array(Type::Time.into()), &TimeReader::default());
            read_fields(text, None, true);
        }
    }
}
