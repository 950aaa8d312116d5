//! CloudEvents in binary mode: the request headers carry the attributes, and the body is the event's data.
//!
//! ```text
//! ce-type: Temperature          {"specversion":"1.0","type":"Temperature",
//! ce-source: /hall         ─►    "source":"/hall","data":{"celsius":66}}
//! {"celsius":66}
//! ```

use bytes::Bytes;
use hyper::header::HeaderMap;
use rarog_connector_kinds::url::percent_decode;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The prefix of attribute headers.
const PREFIX: &str = "ce-";

/// Wraps each object in a structured-mode envelope if the request has CloudEvents headers.
pub(crate) fn enveloped(headers: &HeaderMap, objects: Vec<Bytes>) -> Vec<Bytes> {
    if !headers.contains_key("ce-type") {
        return objects;
    }
    let attribute = |name: &str, value: &[u8]| Some((name.strip_prefix(PREFIX)?.to_string(), percent_decode(value)));
    let attributes: BTreeMap<String, String> =
        headers.iter().filter_map(|(name, value)| attribute(name.as_str(), value.as_bytes())).collect();
    objects.into_iter().map(|data| with_data(&attributes, &data).unwrap_or(data)).collect()
}

fn with_data(attributes: &BTreeMap<String, String>, data: &[u8]) -> Option<Bytes> {
    let data: &RawValue = serde_json::from_slice(data).ok()?;
    let mut text = serde_json::to_string(attributes).ok()?;
    text.truncate(text.len() - 1);
    text += ",\"data\":";
    text += data.get();
    text.push('}');
    Some(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    fn enveloped_one(headers: &[(&'static str, &'static str)], body: &'static str) -> String {
        let headers = headers
            .iter()
            .map(|(name, value)| (hyper::header::HeaderName::from_static(name), HeaderValue::from_static(value)));
        let objects = enveloped(&headers.collect(), vec![body.into()]);
        String::from_utf8_lossy(&objects[0]).into_owned()
    }

    #[test]
    fn headers_become_envelope_attributes() {
        let headers = [("ce-type", "T"), ("ce-source", "/caf%C3%A9 \"1\" 100%"), ("host", "h")];
        assert_eq!(
            enveloped_one(&headers, "{\"a\": 1}"),
            r#"{"source":"/café \"1\" 100%","type":"T","data":{"a": 1}}"#
        );
        assert_eq!(enveloped_one(&[("host", "h")], "{\"a\": 1}"), "{\"a\": 1}");
    }
}
