//! CloudEvents. In binary mode, the headers carry the attributes, and the body is the data.
//!
//! ```text
//! ce-type: Temperature          {"specversion":"1.0","type":"Temperature",
//! ce-source: /hall         ─►    "source":"/hall","data":{"celsius":66}}
//! {"celsius":66}
//! ```
//! Invariant: an event becomes the same objects in binary and in structured mode.

use super::body::{BodyError, decompress, form_to_json, message_limit_bytes, split, to_utf8, with_defaults};
use super::request::BODY_LIMIT_BYTES;
use bytes::Bytes;
use data_encoding::{BASE64, BASE64_NOPAD};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap};
use percent_encoding::percent_decode;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The prefix of attribute headers.
const PREFIX: &str = "ce-";
const VERSION: &str = "specversion";
const TYPE: &str = "type";
const DATA_TYPE: &str = "datacontenttype";
const DATA: &str = "data";
const DATA_BASE64: &str = "data_base64";
/// The maximum size of an event's objects, which repeat its attributes, as a multiple of its own.
const MAX_EXPANSION_FACTOR: usize = 64;

/// Returns whether the program declares or reads a field in an event type. A type that it does not know stands for any.
pub type FieldUse<'u> = &'u dyn Fn(&str, &str) -> bool;

/// The members for data that the program declares or reads in an event.
#[derive(Clone, Copy)]
struct DataUse {
    data: bool,
    base64: bool,
}

impl DataUse {
    fn of(event: &str, uses: FieldUse<'_>) -> DataUse {
        DataUse { data: uses(event, DATA), base64: uses(event, DATA_BASE64) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MediaKind {
    Json,
    Text,
    Binary,
    /// There is no content type, or the default of many clients.
    Unstated,
}

impl MediaKind {
    fn of(content_type: &str) -> MediaKind {
        let name = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        match name.rsplit(['/', '+']).next().unwrap_or_default() {
            "json" | "x-ndjson" => MediaKind::Json,
            "" | "x-www-form-urlencoded" => MediaKind::Unstated,
            "xml" => MediaKind::Text,
            _ if name.starts_with("text/") => MediaKind::Text,
            _ => MediaKind::Binary,
        }
    }
}

enum EventData {
    Absent,
    /// Each holds the fields of an event.
    Objects(Vec<Bytes>),
    /// One value, serialized as JSON. Plain text becomes a string.
    Value(String),
    Binary(Bytes),
}

impl EventData {
    /// Objects are recognized whatever the content type says, unless the program asks for the data as a whole.
    fn parse(bytes: Bytes, content_type: &str, uses: DataUse) -> Result<EventData, BodyError> {
        if bytes.is_empty() {
            return Ok(EventData::Absent);
        }
        let kind = MediaKind::of(content_type);
        let json = form_to_json(to_utf8(bytes.clone()), Some(content_type.as_bytes()));
        let first = json.trim_ascii_start().first();
        if !(uses.data && (kind == MediaKind::Text || first == Some(&b'['))) {
            match split(&json) {
                Ok(objects) => return Ok(EventData::Objects(objects)),
                Err(BodyError::Bad(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let must_be_json = kind == MediaKind::Json || kind == MediaKind::Unstated && matches!(first, Some(b'{' | b'['));
        match (serde_json::from_slice::<&RawValue>(&json), str::from_utf8(&bytes)) {
            (Ok(value), _) if matches!(kind, MediaKind::Json | MediaKind::Unstated) => {
                Ok(EventData::Value(value.get().into()))
            }
            (Err(error), _) if must_be_json => Err(BodyError::Bad(format!("the event's data is not JSON: {error}"))),
            (_, Ok(text)) if kind != MediaKind::Binary => Ok(EventData::Value(Value::from(text).to_string())),
            _ => Ok(EventData::Binary(bytes.clone())),
        }
    }

    /// Returns the objects of an event with this data. `bytes` is the data as it was sent.
    fn enveloped(self, attributes: &impl Serialize, bytes: &[u8], uses: DataUse) -> Result<Vec<Bytes>, BodyError> {
        let mut head = serde_json::to_vec(attributes).expect("its keys are strings");
        head.pop();
        let limit = MAX_EXPANSION_FACTOR * (head.len() + bytes.len());
        let is_opaque = matches!(self, EventData::Binary(_)) && !uses.data;
        if is_opaque || uses.base64 && !bytes.is_empty() {
            head.extend(format!(",\"{DATA_BASE64}\":\"{}\"", BASE64.encode(bytes)).bytes());
        }
        let values: Vec<Bytes> = match self {
            EventData::Objects(objects) => objects,
            EventData::Value(json) => vec![json.into()],
            EventData::Binary(data) if !is_opaque => {
                vec![serde_json::to_vec(&data[..]).expect("it has numbers").into()]
            }
            EventData::Absent | EventData::Binary(_) => return Ok(vec![[&head[..], b"}"].concat().into()]),
        };
        if values.iter().any(|value| value.len() > message_limit_bytes()) {
            return Err(BodyError::TooLarge);
        }
        if values.len() * head.len() > limit {
            return Err(BodyError::TooLargeWithAttributes);
        }
        Ok(values.iter().map(|value| [&head[..], b",\"data\":", &value[..], b"}"].concat().into()).collect())
    }
}

fn content_type(headers: &HeaderMap) -> Option<String> {
    headers.get(CONTENT_TYPE).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}

fn mentions_version(json: &[u8]) -> bool {
    str::from_utf8(json).is_ok_and(|json| json.contains(VERSION))
}

/// A request in structured mode may repeat its attributes as headers.
pub(super) fn is_binary(headers: &HeaderMap, body: &[u8]) -> bool {
    let is_structured = |name: String| name.to_ascii_lowercase().starts_with("application/cloudevents");
    headers.contains_key("ce-type") && !(content_type(headers).is_some_and(is_structured) && mentions_version(body))
}

pub(super) fn is_empty_batch(headers: &HeaderMap, body: &[u8]) -> bool {
    content_type(headers).is_some_and(|name| name.to_ascii_lowercase().starts_with("application/cloudevents-batch"))
        && serde_json::from_slice::<[u8; 0]>(body).is_ok()
}

/// Returns the objects of a request in binary mode. Objects in its data get the `defaults` that they lack.
pub(super) fn of_binary(
    headers: &HeaderMap,
    body: Bytes,
    defaults: &BTreeMap<String, String>,
    uses: FieldUse<'_>,
) -> Result<Vec<Bytes>, BodyError> {
    let mut attributes: BTreeMap<&str, String> = BTreeMap::new();
    for (name, value) in headers {
        if let Some(name) = name.as_str().strip_prefix(PREFIX).filter(|name| ![DATA, DATA_BASE64].contains(name)) {
            attributes.insert(name, percent_decode(&unquoted(value.as_bytes())).decode_utf8_lossy().into());
        }
    }
    let content_type = content_type(headers).or_else(|| attributes.remove(DATA_TYPE));
    attributes.extend(content_type.clone().map(|name| (DATA_TYPE, name)));
    let content_type = content_type.unwrap_or_default();
    let uses = DataUse::of(attributes.get(TYPE).map_or("", String::as_str), uses);
    let is_compressed = headers.contains_key(CONTENT_ENCODING);
    let bytes = match decompress(body.clone(), BODY_LIMIT_BYTES) {
        plain if is_compressed || MediaKind::of(&content_type) == MediaKind::Json => plain?,
        Ok(plain) if plain != body && split(&plain).is_ok() => plain,
        _ => body,
    };
    let data = match EventData::parse(bytes.clone(), &content_type, uses)? {
        EventData::Objects(objects) => EventData::Objects(with_defaults(objects, defaults)?),
        other => other,
    };
    data.enveloped(&attributes, &bytes, uses)
}

/// Removes the quotes and escapes of a header value that is one quoted string (RFC 7230, 3.2.6).
fn unquoted(value: &[u8]) -> Vec<u8> {
    let Some(inside) = value.strip_prefix(b"\"") else { return value.into() };
    let mut text = Vec::new();
    let mut rest = inside.iter();
    while let Some(&byte) = rest.next() {
        match byte {
            b'"' if rest.as_slice().is_empty() => return text,
            b'"' => break,
            b'\\' => text.extend(rest.next()),
            _ => text.push(byte),
        }
    }
    value.into()
}

/// Decodes the data of the objects that are events in structured mode.
pub(super) fn of_structured(objects: Vec<Bytes>, uses: FieldUse<'_>) -> Result<Vec<Bytes>, BodyError> {
    let mut events = Vec::with_capacity(objects.len());
    for object in objects {
        match with_decoded_data(&object, uses) {
            Some(decoded) => events.extend(decoded?),
            None => events.push(object),
        }
    }
    Ok(events)
}

/// Returns `None` if the object is not an event, or needs no change.
fn with_decoded_data(object: &[u8], uses: FieldUse<'_>) -> Option<Result<Vec<Bytes>, BodyError>> {
    if !mentions_version(object) {
        return None;
    }
    let mut attributes: BTreeMap<String, &RawValue> = serde_json::from_slice(object).ok()?;
    attributes.get(VERSION)?;
    let text = |json: &RawValue| serde_json::from_str::<String>(json.get()).ok();
    let content_type = attributes.get(DATA_TYPE).and_then(|json| text(json)).unwrap_or_default();
    let uses = DataUse::of(&attributes.get(TYPE).and_then(|json| text(json)).unwrap_or_default(), uses);
    let encoded = attributes.remove(DATA_BASE64).and_then(text);
    let Some(data) = attributes.remove(DATA).filter(|data| data.get() != "null") else {
        let decoded = from_base64(&encoded?).and_then(|bytes| {
            EventData::parse(bytes.clone(), &content_type, uses)?.enveloped(&attributes, &bytes, uses)
        });
        // A program that reads `data_base64` can decode it by itself.
        return if decoded.is_err() && uses.base64 { None } else { Some(decoded) };
    };
    let bytes = match text(data) {
        Some(text) if !content_type.is_empty() && MediaKind::of(&content_type) != MediaKind::Json => Bytes::from(text),
        None if data.get().starts_with('[') => Bytes::from(data.get().to_owned()),
        _ => return None,
    };
    let objects = EventData::parse(bytes.clone(), &content_type, uses).ok()?;
    matches!(objects, EventData::Objects(_)).then(|| objects.enveloped(&attributes, &bytes, uses))
}

fn from_base64(text: &str) -> Result<Bytes, BodyError> {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b'=' && !byte.is_ascii_whitespace()).collect();
    let bytes = BASE64_NOPAD.decode(&digits);
    bytes.map(Bytes::from).map_err(|error| BodyError::Bad(format!("{DATA_BASE64} is not Base64: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::json_objects;
    use hyper::header::{HeaderName, HeaderValue};
    use rarog_testkit::assert_fails;
    use serde_json::json;

    fn objects(
        headers: &[(&'static str, &'static str)],
        body: &[u8],
        fields: &[&str],
    ) -> Result<Vec<Value>, BodyError> {
        let headers =
            headers.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let objects = json_objects(&headers.collect(), body.to_vec().into(), &|event, name| {
            event == "T" && fields.contains(&name)
        })?;
        Ok(objects.iter().map(|object| serde_json::from_slice(object).expect("it is JSON")).collect())
    }

    #[test]
    fn headers_become_envelope_attributes() {
        for (header, source) in [
            ("/caf%C3%A9 \"1\" 100%", "/café \"1\" 100%"),
            ("\"/a b\"", "/a b"),
            (r#""a \"b\" \\ %2541""#, "a \"b\" \\ %41"),
            ("%22a%22", "\"a\""),
            ("\"a\" \"b\"", "\"a\" \"b\""),
            ("\"", "\""),
        ] {
            let found = objects(&[("ce-type", "T"), ("ce-source", header), ("host", "h")], b"{\"a\": 1}", &[]);
            assert_eq!(found, Ok(vec![json!({"source": source, "type": "T", "data": {"a": 1}})]));
        }
        assert_eq!(objects(&[("host", "h")], b"{\"a\": 1}", &[]), Ok(vec![json!({"a": 1})]));
    }

    #[test]
    fn all_modes_give_the_same_objects() {
        const JSON: &str = "application/json";
        let pair = br#"[{"a":1},{"a":2}]"#;
        for (content_type, body, field, expected) in [
            (JSON, &br#"{"a":1}"#[..], "a", json!([{"data": {"a": 1}}])),
            ("application/x+json; charset=utf-8", b"7", "data", json!([{"data": 7}])),
            (JSON, b"\"on\"", "data", json!([{"data": "on"}])),
            (JSON, b"", "a", json!([{}])),
            (JSON, b"[1,{}]", "a", json!([{"data": [1, {}]}])),
            (JSON, b"[]", "a", json!([{"data": []}])),
            (JSON, pair, "a", json!([{"data": {"a": 1}}, {"data": {"a": 2}}])),
            (JSON, pair, "data", json!([{"data": [{"a": 1}, {"a": 2}]}])),
            ("text/plain", b"7", "data", json!([{"data": "7"}])),
            ("text/plain", b"x^2", "data", json!([{"data": "x^2"}])),
            ("text/plain", br#"{"a":1}"#, "a", json!([{"data": {"a": 1}}])),
            ("text/plain", br#"{"a":1}"#, "data", json!([{"data": r#"{"a":1}"#}])),
            ("application/xml", b"<a/>", "data", json!([{"data": "<a/>"}])),
            ("application/octet-stream", b"\xff\0", "data", json!([{"data": [255, 0]}])),
            ("application/octet-stream", b"\xff\0", "a", json!([{"data_base64": "/wA="}])),
        ] {
            let event = |members: &Value| {
                let mut event = json!({"specversion": "1.0", "type": "T", "datacontenttype": content_type});
                for (name, value) in members.as_object().expect("it is an object") {
                    event[name] = value.clone();
                }
                event
            };
            let expected: Vec<Value> = expected.as_array().expect("it is an array").iter().map(event).collect();
            let binary = [("ce-specversion", "1.0"), ("ce-type", "T"), ("content-type", content_type)];
            assert_eq!(objects(&binary, body, &[field]).as_ref(), Ok(&expected));
            let inline = match MediaKind::of(content_type) {
                MediaKind::Json => serde_json::from_slice(body).ok(),
                _ => str::from_utf8(body).ok().map(Value::from),
            };
            let forms = [json!({"data_base64": BASE64.encode(body)})].into_iter();
            for form in forms.chain(inline.map(|data: Value| json!({"data": data}))) {
                let headers = [("content-type", "application/cloudevents+json"), ("ce-type", "T")];
                assert_eq!(objects(&headers, event(&form).to_string().as_bytes(), &[field]).as_ref(), Ok(&expected));
                let batch = json!([event(&form), event(&form)]).to_string();
                assert_eq!(objects(&[], batch.as_bytes(), &[field]), Ok([&expected[..], &expected[..]].concat()));
            }
        }
    }

    #[test]
    fn invalid_data_is_refused() {
        let structured = |member: &str, fields: &[&str]| {
            objects(&[], format!(r#"{{"specversion":"1.0","type":"T",{member}}}"#).as_bytes(), fields)
        };
        assert_fails(objects(&[("ce-type", "T")], b"{\"a\":", &[]), "not JSON");
        assert_fails(structured(r#""data_base64":"eyJhIjo=""#, &[]), "not JSON");
        assert_fails(structured(r#""data_base64":"?""#, &[]), "not Base64");
        assert_eq!(structured(r#""data_base64":"?""#, &[DATA_BASE64]).map(|events| events.len()), Ok(1));
        let many = format!(r#""subject":"{}","data":[{}{{}}]"#, "x".repeat(1000), "{},".repeat(1000));
        assert_fails(structured(&many, &[]), "separate events");
    }
}
