//! Splits message payloads into JSON objects. Text and bytes are wrapped in objects, and arrays yield their elements.
//!
//! Malformed payloads are passed through unchanged, so that the decoder reports the error.

use super::connect::may_have_schema;
use super::csv::number::is_code;
use super::csv::{self, CsvGuess, CsvLayout, RowScan, RowScanner, WantedColumns};
use super::decoder::InvalidRecord;
use super::messages::{MessagePart, MessagePlace, RecordBuffer};
use super::reading::FormReading;
use super::schema_row::has_names;
use super::tables::TIME_NAMES;
use super::tombstone;
use crate::reason::Reason;
use crate::unpack::unpacked;
use indexmap::IndexMap;
use rarog_columns::json::number::number;
use rarog_columns::limits::message_bytes;
use rarog_plan::plan::{MessageFormat, ROW_MEMBER, TABLE_MEMBER};
use rarog_plan::value::Type;
use rarog_plan::value::text::write_json_string;
use serde_json::value::RawValue;
use std::fmt::Write;
use std::sync::Arc;

/// The maximum total size of a message's records, as a multiple of the message size.
const MAX_EXPANSION_FACTOR: usize = 64;
/// The lower bound of that limit.
const MIN_EXPANDED_BYTES: usize = 64 * 1024;
/// The upper bound of that limit.
const MAX_EXPANDED_BYTES: usize = 16 << 20;

/// The members of an object, with raw values.
type Members<'t> = IndexMap<String, &'t RawValue>;

/// Adds the records of a message under one set of decoding rules.
pub(super) fn split_message<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
) {
    let is_plain = payload.len() <= message_bytes() && payload.first() == Some(&b'{') && payload.last() == Some(&b'}');
    let has_schema = || has_names(payload) || may_have_schema(payload) && reading.unwraps_connect();
    if matches!(reading.form.format, MessageFormat::Json) && reading.form.each.is_none() && is_plain && !has_schema() {
        return buffer.push(place, reading, MessagePart::Whole, |bytes| bytes.extend_from_slice(payload));
    }
    let before = (buffer.records.len(), buffer.bytes.len());
    if let Err((reason, detail)) = split_any(buffer, place, payload, reading) {
        buffer.records.truncate(before.0);
        buffer.bytes.truncate(before.1);
        buffer.typed.truncate(before.1);
        buffer.refused.push((InvalidRecord::new(place.index, (0, 0), reason, detail), None));
    }
}

pub(super) type SplitError = (Reason, String);

#[inline(never)]
fn split_any<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
) -> Result<(), SplitError> {
    if payload.len() > message_bytes() {
        return Err((Reason::TooLarge, format!("{} bytes; the limit is {}", payload.len(), message_bytes())));
    }
    let is_binary = || matches!(reading.form.format, MessageFormat::Hex) || reading.codec.is_some();
    let envelope = buffer.envelope;
    let key = || envelope.and_then(|envelope| envelope.key());
    if buffer.envelope.is_some_and(|envelope| envelope.is_tombstone()) {
        return tombstone::add(buffer, place, reading, key().unwrap_or_default());
    }
    // Where messages have keys, only a tombstone deletes.
    if reading.has_table
        && key().is_none()
        && (payload.is_empty() || !is_binary() && matches!(payload.trim_ascii(), b"" | b"null"))
    {
        tombstone::delete(buffer, place, reading, "");
        return Ok(());
    }
    if let Some(codec) = &reading.codec {
        return super::transcode::add(buffer, place, payload, reading, codec);
    }
    split_text(buffer, place, payload, reading)
}

#[inline(never)]
fn split_text<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
) -> Result<(), SplitError> {
    if reading.form.format == MessageFormat::Hex && (reading.topic.is_some() || payload.first() != Some(&b'{')) {
        let digits = |text: &mut String| {
            for byte in payload {
                _ = write!(text, "{byte:02x}");
            }
        };
        buffer.push(place, reading, MessagePart::Whole, |bytes| value_object(bytes, |text| quoted(text, digits)));
        return Ok(());
    }
    let payload = unpacked(payload).map_err(|detail| (Reason::TooLarge, detail))?;
    // JSON objects on lines without a topic are already records.
    let is_record = || reading.topic.is_none() && payload.trim_ascii_start().first() == Some(&b'{');
    match &reading.form.format {
        MessageFormat::Text if !is_record() => {
            let Ok(text) = std::str::from_utf8(&payload) else {
                return Err((Reason::BadText, "not UTF-8; format: \"hex\" accepts any bytes".into()));
            };
            buffer
                .push(place, reading, MessagePart::Whole, |bytes| value_object(bytes, |out| scalar(out, text.trim())));
            Ok(())
        }
        // No CSV row starts with a brace, but replayed records do.
        MessageFormat::Csv(names) if payload.trim_ascii_start().first() != Some(&b'{') => {
            rows(buffer, place, &payload, reading, names)
        }
        _ => objects(buffer, place, &payload, reading),
    }
}

/// Adds a record for each CSV row.
fn rows<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
    names: &[Arc<str>],
) -> Result<(), SplitError> {
    let Ok(text) = std::str::from_utf8(payload) else { return Err((Reason::BadText, "not UTF-8".into())) };
    let bad_line = |detail: String| (Reason::BadLine, detail);
    let decimal_mark = reading.decimal_mark;
    let CsvGuess { layout, mut begin, warning, .. } = if names.is_empty() {
        let wanted = WantedColumns { decimal_mark, ..WantedColumns::default() };
        let Some(found) = csv::guess(text, true, &wanted).map_err(bad_line)? else { return Ok(()) };
        found
    } else {
        let (layout, warning) = CsvLayout::of_rows_with_mark(names.iter().cloned(), text, decimal_mark);
        CsvGuess { layout, begin: 0, header_line: 0, warning }
    };
    // Comma-separated messages are written by devices, which use no thousands separators.
    if let Some(warning) = warning.filter(|_| layout.delimiter != b',') {
        buffer.transcoding.warn(warning);
    }
    let layout = layout.with_declared(&reading.declared_cells);
    let start = buffer.bytes.len();
    let is_only = |end: usize| begin == 0 && text[end..].trim().is_empty();
    let first_end = row_end(text, 0, layout.delimiter);
    let part = if is_only(first_end) { MessagePart::Whole } else { MessagePart::Element };
    while begin < text.len() {
        let end = row_end(text, begin, layout.delimiter);
        let mut json = String::new();
        if layout
            .append_counted(&mut json, &text[begin..end], &mut buffer.notes.missing_cells)
            .map_err(|error| bad_line(error.to_string()))?
        {
            buffer.push(place, reading, part, |bytes| bytes.extend_from_slice(json.as_bytes()));
        }
        within_limit(buffer, start, text)?;
        begin = end;
    }
    Ok(())
}

/// Returns the end of the row that starts at `begin`, including the line break.
fn row_end(text: &str, begin: usize, delimiter: u8) -> usize {
    match RowScanner::new(delimiter).scan(&text.as_bytes()[begin..]) {
        RowScan::End(length) => begin + length,
        RowScan::Misquoted(_) => text[begin..].find('\n').map_or(text.len(), |length| begin + length + 1),
        RowScan::Open => text.len(),
    }
}

/// `{"value":…}`
fn value_object(bytes: &mut Vec<u8>, write: impl FnOnce(&mut String)) {
    let mut text = String::from("{\"value\":");
    write(&mut text);
    text.push('}');
    bytes.extend_from_slice(text.as_bytes());
}

fn quoted(out: &mut String, write: impl FnOnce(&mut String)) {
    out.push('"');
    write(out);
    out.push('"');
}

/// Copies a JSON number, bool or string verbatim, and writes anything else as a string.
fn scalar(out: &mut String, text: &str) {
    let is_text = || text.starts_with('"') && serde_json::from_str::<String>(text).is_ok();
    let is_number = number(text.as_bytes()).is_some_and(|(_, length)| length == text.len()) && !is_code(text);
    if is_number || matches!(text, "true" | "false") || is_text() {
        out.push_str(text)
    } else {
        write_json_string(out, text)
    }
}

/// Adds an object, those in an array, or another array as the field `value`.
fn objects<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
) -> Result<(), SplitError> {
    let text = std::str::from_utf8(payload);
    if let Ok(text) = text
        && text.trim_ascii_start().starts_with('[')
        && let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(text)
    {
        let objects = elements.iter().filter(|element| element.get().starts_with('{')).count();
        let is_value = match reading.value_type() {
            Some(Type::Array(_)) => objects < elements.len(),
            Some(Type::Any) => objects == 0 && !elements.is_empty(),
            _ => false,
        };
        if is_value {
            return object(buffer, place, &format!("{{\"value\":{text}}}"), reading, MessagePart::Whole);
        }
        if objects > 0 || elements.is_empty() {
            let start = buffer.bytes.len();
            for element in elements {
                object(buffer, place, element.get(), reading, MessagePart::Element)?;
                within_limit(buffer, start, text)?;
            }
            return Ok(());
        }
    }
    match text {
        Ok(text) => super::transcode::add_json(buffer, place, text, reading)
            .unwrap_or_else(|| object(buffer, place, text, reading, MessagePart::Whole)),
        Err(_) => {
            buffer.push(place, reading, MessagePart::Whole, |bytes| bytes.extend_from_slice(payload));
            Ok(())
        }
    }
}

/// Adds one object, or one record per element of its `each:` array.
pub(super) fn object<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    text: &str,
    reading: &'m FormReading,
    part: MessagePart,
) -> Result<(), SplitError> {
    let push_unchanged = |buffer: &mut RecordBuffer<'m>| {
        buffer.push(place, reading, part, |bytes| bytes.extend_from_slice(text.as_bytes()));
    };
    let Some(each) = &reading.form.each else {
        push_unchanged(buffer);
        return Ok(());
    };
    // The decoder reports invalid JSON and non-objects.
    let rest;
    let Ok(mut outer) = serde_json::from_str::<Members<'_>>(text) else {
        push_unchanged(buffer);
        return Ok(());
    };
    let envelope = unwrap_row(&mut outer);
    let top = envelope.as_ref().unwrap_or(&outer);
    if top.contains_key(TABLE_MEMBER) && each.split('.').chain([&**each]).all(|name| !outer.contains_key(name)) {
        // It is a row or a command already.
        push_unchanged(buffer);
        return Ok(());
    }
    let string_member = |key: &str| top.get(key).and_then(|value| serde_json::from_str::<String>(value.get()).ok());
    let type_member = || string_member("type").filter(|_| !reading.untyped.type_is_field);
    let is_other = |event: String| !reading.reads_event(&event);
    let of_event = string_member("event_type");
    let of_type = type_member().filter(|event| !reading.knows(event));
    if of_event.or_else(|| type_member().filter(|_| of_type.is_none())).is_some_and(is_other) {
        push_unchanged(buffer);
        return Ok(());
    }
    if of_type.is_some() {
        // This `type` describes the message, not its elements.
        outer.shift_remove("type");
    }
    let has_member = |members: &Members<'_>, key: &str| members.contains_key(key);
    // A dotted name is a path into nested objects, unless a field has exactly that name.
    let path = |members: &Members<'_>| {
        if has_member(members, each) { vec![&**each] } else { each.split('.').collect::<Vec<&str>>() }
    };
    if !has_member(&outer, path(&outer)[0])
        && let Some(data) = outer.get("data").and_then(|data| serde_json::from_str::<Members<'_>>(data.get()).ok())
        && has_member(&data, path(&data)[0])
    {
        outer.shift_remove("data");
        outer.extend(data);
    }
    let path = path(&outer);
    let last = *path.last().expect("a path has parts");
    let array = match path[..] {
        [name] => outer.shift_remove(name),
        _ => match outer.get(path[0]).and_then(|value| without(value, &path[1..])) {
            Some((array, others)) => {
                rest = RawValue::from_string(others).expect("removing a member leaves valid JSON");
                outer.insert(path[0].into(), &rest);
                Some(array)
            }
            None => None,
        },
    };
    let elements = array.and_then(|array| serde_json::from_str::<Vec<&RawValue>>(array.get()).ok());
    let Some(elements) = elements else {
        let found = array.map_or_else(|| "nothing".into(), |array| array.get().chars().take(40).collect::<String>());
        return Err((Reason::NoArray, format!("each: {each} requires an array, but found {found} in {each}")));
    };
    let start = buffer.bytes.len();
    for element in elements {
        let (members_text, part) = element_members(&outer, element, last, reading);
        let (record, part) = match &envelope {
            Some(envelope) => {
                (format!("{},\"data\":{{{members_text}}}", members(envelope.iter())), MessagePart::Element)
            }
            None => (members_text, part),
        };
        buffer.push(place, reading, part, |bytes| {
            bytes.push(b'{');
            bytes.extend_from_slice(record.as_bytes());
            bytes.push(b'}');
        });
        within_limit(buffer, start, text)?;
    }
    Ok(())
}

/// Returns the members of the record for an element of the array `last`: those around the array, and then its own.
fn element_members(
    outer: &Members<'_>,
    element: &RawValue,
    last: &str,
    reading: &FormReading,
) -> (String, MessagePart) {
    let own = serde_json::from_str::<Members<'_>>(element.get()).ok();
    let has_time = own.as_ref().is_some_and(|own| TIME_NAMES.iter().any(|name| own.contains_key(*name)));
    // An element's own timestamp hides the message's, unless the event declares that field.
    let hides =
        |key: &str| has_time && TIME_NAMES.contains(&key) && !reading.declared_times.iter().any(|name| **name == *key);
    let shown = outer.iter().filter(|(key, _)| !hides(key) && own.as_ref().is_none_or(|own| !own.contains_key(*key)));
    let mut text = members(shown);
    let own_begins = text.len() + 1;
    let own_members = match &own {
        Some(own) => members(own.iter()),
        // A non-object element is available under the array's name and as `value`.
        None => {
            let names: &[&str] =
                if last == "value" || outer.contains_key("value") { &[last] } else { &[last, "value"] };
            let names: Vec<String> = names.iter().map(|name| (*name).into()).collect();
            members(names.iter().map(|name| (name, &element)))
        }
    };
    text += if text.is_empty() || own_members.is_empty() { "" } else { "," };
    text += &own_members;
    (text, MessagePart::Each { own_begins, is_object: own.is_some() })
}

/// Replaces an object that has [`ROW_MEMBER`] with the row in it, and returns the other members.
fn unwrap_row<'t>(object: &mut Members<'t>) -> Option<Members<'t>> {
    let data = *object.get("data").filter(|_| object.contains_key(ROW_MEMBER))?;
    let mut envelope = std::mem::replace(object, serde_json::from_str(data.get()).ok()?);
    envelope.shift_remove("data");
    Some(envelope)
}

/// Returns the value at `path`, and the object without it.
fn without<'t>(object: &'t RawValue, path: &[&str]) -> Option<(&'t RawValue, String)> {
    let mut own: Members<'t> = serde_json::from_str(object.get()).ok()?;
    let (first, rest) = path.split_first()?;
    if rest.is_empty() {
        let value = own.shift_remove(*first)?;
        return Some((value, format!("{{{}}}", members(own.iter()))));
    }
    let (value, others) = without(own.get(*first)?, rest)?;
    let others = RawValue::from_string(others).ok()?;
    let left = own.iter().map(|(key, value)| (key, if **key == **first { &*others } else { *value }));
    let left: Vec<(&String, &RawValue)> = left.collect();
    Some((value, format!("{{{}}}", members(left.iter().map(|(key, value)| (*key, value))))))
}

fn members<'t>(members: impl Iterator<Item = (&'t String, &'t &'t RawValue)>) -> String {
    let mut text = String::new();
    for (key, value) in members {
        text += if text.is_empty() { "" } else { "," };
        write_json_string(&mut text, key);
        text.push(':');
        text += value.get();
    }
    text
}

/// Each element repeats the members around the array, so a small message can expand a lot.
fn within_limit(buffer: &RecordBuffer<'_>, start: usize, message: &str) -> Result<(), SplitError> {
    let limit = size_limit(message.len());
    if buffer.bytes.len() - start > limit {
        Err((Reason::TooLarge, format!("its elements exceed {limit} bytes in total")))
    } else {
        Ok(())
    }
}

/// Returns the limit on the total size of a message's records.
pub(super) fn size_limit(bytes: usize) -> usize {
    (MAX_EXPANSION_FACTOR * bytes).clamp(MIN_EXPANDED_BYTES, MAX_EXPANDED_BYTES.max(2 * bytes))
}
