//! Splits a request body into JSON objects. It accepts a single object, an array or JSON lines.
//!
//! A body that contains anything else is rejected as a whole. This module performs no I/O.

use super::request::BODY_LIMIT_BYTES;
use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Read;
use std::sync::atomic::{AtomicUsize, Ordering};

static MESSAGE_LIMIT_BYTES: AtomicUsize = AtomicUsize::new(1024 * 1024);

/// Returns the maximum size of one message, the same as for other sources.
pub fn message_limit_bytes() -> usize {
    MESSAGE_LIMIT_BYTES.load(Ordering::Relaxed)
}

/// Must be called before any source is opened.
pub fn set_message_limit_bytes(bytes: usize) {
    MESSAGE_LIMIT_BYTES.store(bytes, Ordering::Relaxed);
}

/// The UTF-8 BOM, which some editors and libraries prepend.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Why a body is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BodyError {
    /// The body is malformed.
    Bad(String),
    /// An object is over the limit.
    TooLarge,
    /// The decompressed body exceeds the size limit.
    DecompressedTooLarge,
    /// The objects exceed the size limit once they have the fields of the query.
    TooLargeWithQuery,
    /// The objects in the data of a CloudEvent would repeat its attributes too often.
    TooLargeWithAttributes,
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BodyError::Bad(why) => f.write_str(why),
            BodyError::DecompressedTooLarge => {
                write!(f, "the body is larger than {BODY_LIMIT_BYTES} bytes after decompression")
            }
            BodyError::TooLargeWithQuery => {
                write!(f, "the body is larger than {BODY_LIMIT_BYTES} bytes with the query in every object")
            }
            BodyError::TooLargeWithAttributes => {
                f.write_str("the event's data has too many objects to repeat its attributes; send separate events")
            }
            BodyError::TooLarge => {
                write!(f, "an object is larger than {} bytes (message_bytes)", message_limit_bytes())
            }
        }
    }
}

/// Converts a URL-encoded form such as `tempf=70.1&station=a+b` to JSON. Other bodies are returned unchanged.
pub(crate) fn form_to_json(body: Bytes, content_type: Option<&[u8]>) -> Bytes {
    let is_form =
        content_type.is_some_and(|of| of.to_ascii_lowercase().starts_with(b"application/x-www-form-urlencoded"));
    let first = body.iter().find(|byte| !byte.is_ascii_whitespace());
    // Some clients send the form content type by default, so check the body too.
    if !is_form || !first.is_some_and(|first| first.is_ascii_alphanumeric() || *first == b'_') || !body.contains(&b'=')
    {
        return body;
    }
    serde_json::to_vec(&form_fields(body.trim_ascii())).map_or(body.clone(), Bytes::from)
}

/// Parses a form or a query. Of repeated names, the last wins.
pub(crate) fn form_fields(form: &[u8]) -> BTreeMap<String, String> {
    url::form_urlencoded::parse(form).into_owned().collect()
}

/// Adds fields to the objects that lack them, both at the top and in their `data`.
pub(crate) fn with_defaults(objects: Vec<Bytes>, fields: &BTreeMap<String, String>) -> Result<Vec<Bytes>, BodyError> {
    if fields.is_empty() {
        return Ok(objects);
    }
    let mut total = 0;
    let complete = |object: Bytes| {
        let members = |json| serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).unwrap_or_default();
        let own = members(&object);
        let data = own.get("data").map(|data| members(data.get().as_bytes())).unwrap_or_default();
        let mut text = object[..object.len() - 1].to_vec();
        for (name, value) in fields.iter().filter(|(name, _)| !own.contains_key(*name) && !data.contains_key(*name)) {
            let separator = if text.trim_ascii_end() == b"{" { "" } else { "," };
            text.extend(format!("{separator}{}:{}", Value::from(&**name), Value::from(&**value)).bytes());
        }
        text.push(b'}');
        total += text.len();
        match text.len() {
            length if length > message_limit_bytes() => Err(BodyError::TooLarge),
            _ if total > BODY_LIMIT_BYTES => Err(BodyError::TooLargeWithQuery),
            _ => Ok(text.into()),
        }
    };
    objects.into_iter().map(complete).collect()
}

/// Converts UTF-16 with a BOM to UTF-8, and strips trailing NULs.
pub(crate) fn to_utf8(body: Bytes) -> Bytes {
    let of_wide = match &body[..] {
        [0xff, 0xfe, rest @ ..] => String::from_utf16le(rest).ok(),
        [0xfe, 0xff, rest @ ..] => String::from_utf16be(rest).ok(),
        _ => None,
    };
    let body = of_wide.map_or(body, Bytes::from);
    let length = body.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    body.slice(..length)
}

/// Decompresses gzip or deflate, regardless of the headers. No JSON starts with their magic bytes.
pub(crate) fn decompress(body: Bytes, limit_bytes: usize) -> Result<Bytes, BodyError> {
    let mut text = Vec::new();
    let limit = limit_bytes as u64 + 1;
    let read = match body[..] {
        [0x1f, 0x8b, ..] => MultiGzDecoder::new(&*body).take(limit).read_to_end(&mut text),
        // A form may begin with an x, too.
        [0x78, flags, ..] if (0x7800 | u16::from(flags)) % 31 == 0 => {
            ZlibDecoder::new(&*body).take(limit).read_to_end(&mut text)
        }
        _ => return Ok(body),
    };
    match read {
        Ok(length) if length > limit_bytes => Err(BodyError::DecompressedTooLarge),
        Ok(_) => Ok(text.into()),
        Err(error) => Err(BodyError::Bad(format!("cannot decompress the body: {error}"))),
    }
}

/// Returns the objects of a body in order, ignoring a leading BOM.
pub(crate) fn split(body: &Bytes) -> Result<Vec<Bytes>, BodyError> {
    let body = if body.starts_with(BYTE_ORDER_MARK) { &body.slice(BYTE_ORDER_MARK.len()..) } else { body };
    let bad = |error: serde_json::Error| BodyError::Bad(format!("the body is not JSON: {error}"));
    let is_array = body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[');
    let items: Vec<&RawValue> = if is_array {
        serde_json::from_slice(body).map_err(bad)?
    } else {
        serde_json::Deserializer::from_slice(body).into_iter().collect::<Result<_, _>>().map_err(bad)?
    };
    if items.is_empty() {
        return Err(BodyError::Bad(
            "there is no object in the body; send one, an array of them, or one per line".into(),
        ));
    }
    let object = |(index, item): (usize, &RawValue)| {
        let text = item.get();
        if !text.starts_with('{') {
            let hint = "a .from with format: \"text\" takes any text as the field value";
            return Err(BodyError::Bad(format!("item {} is not an object; {hint}", index + 1)));
        }
        if text.len() > message_limit_bytes() {
            return Err(BodyError::TooLarge);
        }
        Ok(body.slice_ref(text.as_bytes()))
    };
    items.into_iter().enumerate().map(object).collect()
}

/// The body as one message.
pub(crate) fn whole(body: Bytes) -> Result<Vec<Bytes>, BodyError> {
    if body.len() > message_limit_bytes() { Err(BodyError::TooLarge) } else { Ok(vec![body]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(body: &str) -> Result<Vec<String>, BodyError> {
        let objects = split(&Bytes::copy_from_slice(body.as_bytes()))?;
        Ok(objects.iter().map(|object| String::from_utf8_lossy(object).into_owned()).collect())
    }

    #[test]
    fn splits_objects_arrays_and_lines() {
        assert_eq!(texts(r#" {"a": 1} "#), Ok(vec![r#"{"a": 1}"#.into()]));
        assert_eq!(texts("\u{feff}{\"a\": 1}"), Ok(vec![r#"{"a": 1}"#.into()]));
        assert_eq!(texts(" [{}, {\"b\": [1]}]\n"), Ok(vec!["{}".into(), "{\"b\": [1]}".into()]));
        assert_eq!(
            texts("{\"a\":1}\n{\"a\":2}\r\n\n{\"a\":3}"),
            Ok([1, 2, 3].map(|n| format!("{{\"a\":{n}}}")).into())
        );
    }

    #[test]
    fn normalizes_utf16_nuls_and_forms() {
        let utf16 = "\u{feff}{\"é\":1}".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        assert_eq!(to_utf8(utf16.into()), "{\"é\":1}");
        assert_eq!(to_utf8("{}\0\0".into()), "{}");
        let form =
            |body: &'static str| form_to_json(body.into(), Some(b"Application/x-www-form-urlencoded; charset=utf-8"));
        assert_eq!(form("tempf=70.1&at=a+b%2B&x\n"), r#"{"at":"a b+","tempf":"70.1","x":""}"#);
        assert_eq!(form(" {\"a\":\"b=c\"}"), " {\"a\":\"b=c\"}");
        assert_eq!(form_to_json("a=1".into(), None), "a=1");
        assert_eq!(decompress("x=1".into(), BODY_LIMIT_BYTES), Ok("x=1".into()));
    }

    #[test]
    fn invalid_bodies_are_rejected() {
        for (body, why) in [
            ("", "no object"),
            ("[]", "no object"),
            ("{", "not JSON"),
            ("{\"a\":1}\n{", "not JSON"),
            ("[{}, 1]", "item 2 is not an object"),
            ("[{}] {}", "not JSON"),
            ("\"text\"", "item 1 is not an object"),
            ("{\"a\":1}x", "not JSON"),
        ] {
            let Err(BodyError::Bad(error)) = texts(body) else { panic!("{body} passes") };
            assert!(error.contains(why), "{body}: {error}");
        }
        let large = format!("{{\"a\":\"{}\"}}", "x".repeat(message_limit_bytes()));
        assert_eq!(texts(&large), Err(BodyError::TooLarge));
    }
}
