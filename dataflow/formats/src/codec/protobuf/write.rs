//! JSON to Protocol Buffers. It takes the canonical JSON mapping, and the forms in which values are read.

use super::CONFLUENT_DECIMAL;
use crate::codec::is_envelope;
use data_encoding::BASE64;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use rarog_plan::value::time::parse_duration;
use serde_json::{Map, Value, json};

pub(in crate::codec) fn write_json(
    descriptor: MessageDescriptor,
    json: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let mut members: Map<String, Value> = serde_json::from_slice(json).map_err(|_| "the output is not an object")?;
    members.retain(|name, _| !is_envelope(name) || descriptor.get_field_by_name(name).is_some());
    let mut value = Value::Object(members);
    normalize_message(&descriptor, &mut value);
    out.extend(DynamicMessage::deserialize(descriptor, value).map_err(|error| error.to_string())?.encode_to_vec());
    Ok(())
}

fn bytes_of(value: &Value) -> Option<Vec<u8>> {
    value.as_array()?.iter().map(|byte| u8::try_from(byte.as_u64()?).ok()).collect()
}

/// Converts to the canonical mapping. Values that do not fit are left for the deserializer to report.
fn normalize_message(descriptor: &MessageDescriptor, value: &mut Value) {
    let converted = match descriptor.full_name() {
        "google.protobuf.Duration" => value.as_str().and_then(parse_duration).map(|ns| {
            let size = ns.unsigned_abs();
            json!(format!("{}{}.{:09}s", if ns < 0 { "-" } else { "" }, size / 1_000_000_000, size % 1_000_000_000))
        }),
        "google.protobuf.BytesValue" => bytes_of(value).map(|bytes| BASE64.encode(&bytes).into()),
        "google.protobuf.Any" => canonical_any(descriptor, value),
        CONFLUENT_DECIMAL if !value.is_object() => decimal(value),
        _ if descriptor.package_name() == super::WELL_KNOWN => None,
        _ => {
            for (name, member) in value.as_object_mut().into_iter().flatten() {
                if let Some(field) =
                    descriptor.get_field_by_name(name).or_else(|| descriptor.get_field_by_json_name(name))
                {
                    normalize_field(&field, member);
                }
            }
            None
        }
    };
    if let Some(converted) = converted {
        *value = converted;
    }
}

fn normalize_field(field: &FieldDescriptor, value: &mut Value) {
    match (field.kind(), value) {
        (Kind::Message(entry), Value::Object(map)) if field.is_map() => {
            for value in map.values_mut() {
                normalize_value(&entry.map_entry_value_field().kind(), value);
            }
        }
        (kind, Value::Array(items)) if field.is_list() => {
            for item in items {
                normalize_value(&kind, item);
            }
        }
        (kind, value) => normalize_value(&kind, value),
    }
}

fn normalize_value(kind: &Kind, value: &mut Value) {
    match kind {
        Kind::Message(descriptor) => normalize_message(descriptor, value),
        Kind::Bytes => {
            if let Some(bytes) = bytes_of(value) {
                *value = BASE64.encode(&bytes).into();
            }
        }
        _ => {}
    }
}

/// An `Any` is read as `type_url`, `value` and the fields of its message, of which one may replace `value`.
fn canonical_any(descriptor: &MessageDescriptor, value: &Value) -> Option<Value> {
    let url = value["type_url"].as_str()?;
    let inner = descriptor.parent_pool().get_message_by_name(url.rsplit('/').next()?)?;
    let mut members = value.as_object()?.clone();
    members.retain(|name, _| inner.get_field_by_name(name).is_some());
    let mut message = Value::Object(members);
    if inner.package_name() == super::WELL_KNOWN {
        let own = value.get("value").filter(|_| inner.get_field_by_name("value").is_some()).cloned();
        let decoded =
            || serde_json::to_value(DynamicMessage::decode(inner.clone(), &bytes_of(&value["value"])?[..]).ok()?).ok();
        message = json!({ "value": own.or_else(decoded)? });
        normalize_message(&inner, &mut message["value"]);
    } else {
        normalize_message(&inner, &mut message);
    }
    message["@type"] = url.into();
    Some(message)
}

fn decimal(value: &Value) -> Option<Value> {
    let text = value.as_number().map(ToString::to_string).or_else(|| value.as_str().map(Into::into))?;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((&text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let unscaled: i128 = format!("{whole}{fraction}").parse().ok()?;
    let unused = (unscaled ^ unscaled >> 127).leading_zeros().saturating_sub(1) as usize / 8;
    let scale = fraction.len() as i64 - i64::from(exponent.parse::<i16>().ok()?);
    let precision = unscaled.unsigned_abs().checked_ilog10().map_or(1, |log| log + 1);
    Some(json!({ "value": BASE64.encode(&unscaled.to_be_bytes()[unused..]), "precision": precision, "scale": scale }))
}
