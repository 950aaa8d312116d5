//! JSON, bytes and their encodings: `parse_json` to `unpack`. Bytes are arrays of ints from 0 to 255.

use super::unpack::BinaryLayout;
use crate::eval::access::{array, map};
use crate::eval::effort::within_limit;
use crate::eval::nesting::{VALUE_ITEMS, is_bounded};
use crate::eval::ops::finite;
use crate::plan::Builtin;
use crate::value::Value;
use crate::value::json::write_json;
use data_encoding::{BASE64, BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};
use indexmap::IndexMap;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use std::borrow::Cow;

/// The maximum JSON nesting depth, the same as for payloads.
const JSON_DEPTH: usize = 64;

/// Evaluates an encoding function. `None` means null.
pub(super) fn call(function: Builtin, args: &[Value]) -> Option<Value> {
    let text = |text: String| Some(Value::Str(text.into()));
    match (function, args) {
        (Builtin::ParseJson, [Value::Str(json)]) => from_json(serde_json::from_str(json).ok()?, JSON_DEPTH),
        (Builtin::ToJson, [value]) if is_bounded(value) => {
            let mut json = String::new();
            write_json(&mut json, value);
            text(json)
        }
        (Builtin::FromBase64, [Value::Str(encoded)]) => {
            let encoded = encoded.trim_end_matches('=').as_bytes();
            from_bytes(BASE64_NOPAD.decode(encoded).or_else(|_| BASE64URL_NOPAD.decode(encoded)).ok()?)
        }
        (Builtin::FromHex, [Value::Str(encoded)]) => from_bytes(HEXLOWER_PERMISSIVE.decode(encoded.as_bytes()).ok()?),
        (Builtin::ToBase64, [value]) => text(BASE64.encode(&to_bytes(value)?)),
        (Builtin::ToHex, [value]) => text(HEXLOWER.encode(&to_bytes(value)?)),
        (Builtin::Sha256, [value]) => text(HEXLOWER.encode(&Sha256::digest(to_bytes(value)?))),
        (Builtin::Unpack, [value @ Value::Array(_), Value::Str(format)]) => {
            BinaryLayout::parse(format).ok()?.unpack(&to_bytes(value)?).map(array)
        }
        _ => None,
    }
}

/// Numbers are parsed by the standard library, which rounds correctly.
fn from_json(json: &RawValue, depth: usize) -> Option<Value> {
    let json = json.get();
    Some(match json.as_bytes().first()? {
        b'{' => {
            let members: IndexMap<String, &RawValue> = serde_json::from_str(json).ok()?;
            let depth = depth.checked_sub(1)?;
            map(members
                .into_iter()
                .map(|(key, value)| Some((key.into(), from_json(value, depth)?)))
                .collect::<Option<_>>()?)
        }
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            let depth = depth.checked_sub(1)?;
            array(items.into_iter().map(|item| from_json(item, depth)).collect::<Option<_>>()?)
        }
        b'"' => Value::Str(serde_json::from_str::<String>(json).ok()?.into()),
        b't' | b'f' => Value::Bool(json == "true"),
        b'n' => Value::Null,
        _ => json.parse().map(Value::Int).or_else(|_| json.parse().map(finite)).ok()?,
    })
}

fn from_bytes(bytes: Vec<u8>) -> Option<Value> {
    within_limit(bytes.len() <= VALUE_ITEMS)
        .then(|| array(bytes.into_iter().map(|byte| Value::Int(byte.into())).collect()))
}

fn to_bytes(value: &Value) -> Option<Cow<'_, [u8]>> {
    let byte = |item: &Value| if let Value::Int(int) = item { u8::try_from(*int).ok() } else { None };
    match value {
        Value::Str(text) => Some(text.as_bytes().into()),
        Value::Array(items) => items.iter().map(byte).collect::<Option<Vec<u8>>>().map(Cow::from),
        _ => None,
    }
}
