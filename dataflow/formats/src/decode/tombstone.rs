//! Tombstones: messages without a value, which delete the table row with their key.

use super::messages::{MessagePart, MessagePlace, RecordBuffer};
use super::payload::SplitError;
use super::reading::FormReading;
use crate::reason::Reason;
use rarog_columns::json::number::number;
use rarog_plan::plan::{CHANGE_MEMBER, TABLE_MEMBER, TableCommand};
use rarog_plan::value::Type;
use rarog_plan::value::text::write_json_string;
use serde::de::IgnoredAny;

/// Adds a deletion with these further members, each preceded by a comma.
pub(super) fn delete<'m>(buffer: &mut RecordBuffer<'m>, place: MessagePlace, reading: &'m FormReading, members: &str) {
    let deletion =
        format!("{{\"{TABLE_MEMBER}\":\"\",\"{CHANGE_MEMBER}\":\"{}\"{members}}}", TableCommand::Delete.name());
    buffer.push(place, reading, MessagePart::Whole, |bytes| bytes.extend_from_slice(deletion.as_bytes()));
}

/// A key that is a JSON object provides its members. Any other is the value of the table's only key field.
pub(super) fn add<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    reading: &'m FormReading,
    key: &[u8],
) -> Result<(), SplitError> {
    if !reading.has_table {
        let topic = reading.topic.as_deref().unwrap_or_default();
        buffer.transcoding.warn(format!("{topic} has tombstones, which streams skip; only tables use them"));
        return Ok(());
    }
    let payload = str::from_utf8(key).ok().and_then(super::connect::parts).map(|(_, payload)| payload);
    let unquoted = payload.and_then(|payload| serde_json::from_str::<String>(payload).ok());
    let key = unquoted.as_deref().or(payload).map_or(key, str::as_bytes);
    let text =
        str::from_utf8(key).ok().filter(|text| !text.contains(|char: char| char.is_control() && !char.is_whitespace()));
    let object = text.filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
    if let Some(members) =
        object.and_then(|text| text.trim().strip_prefix('{')?.strip_suffix('}')).filter(|of| !of.trim().is_empty())
    {
        delete(buffer, place, reading, &format!(",{members}"));
        return Ok(());
    }
    if reading.table_keys.is_empty() {
        return Err((
            Reason::BadField,
            "the table has several key fields, so a tombstone needs a key that is a JSON object".into(),
        ));
    }
    for (name, ty) in &reading.table_keys {
        let values = key_values(key, text, ty);
        if values.is_empty() {
            return Err((Reason::BadField, format!("the key of a tombstone is not a value for {name}")));
        }
        for value in values {
            let mut member = String::from(",");
            write_json_string(&mut member, name);
            delete(buffer, place, reading, &format!("{member}:{value}"));
        }
    }
    Ok(())
}

/// Returns the JSON values that a key can stand for in a field of this type.
fn key_values(key: &[u8], text: Option<&str>, ty: &Type) -> Vec<String> {
    let Some(text) = text else {
        // Java's serializers for numbers.
        let int =
            key.try_into().map(i64::from_be_bytes).or_else(|_| key.try_into().map(|of| i32::from_be_bytes(of).into()));
        return int.iter().filter(|_| matches!(ty, Type::Int | Type::Any)).map(i64::to_string).collect();
    };
    let mut quoted = String::new();
    write_json_string(&mut quoted, text);
    match (ty, number(key).is_some_and(|(_, length)| length == key.len())) {
        (Type::Int | Type::Float, true) => vec![text.into()],
        (Type::Any, true) => vec![text.into(), quoted],
        _ => vec![quoted],
    }
}
