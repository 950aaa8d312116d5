//! Serializes the input records of a running pipeline as replayable `.evt` lines that contain their JSON.
//!
//! ```text
//!  sensors/oven  {"celsius":60}       ──>  @1767225600000 {"@topic":"sensors/oven","celsius":60}
//!  sensors/oven/state  on             ──>  @1767225600000 {"@topic":"sensors/oven/state","@payload":"on"}
//!  lines from a file or generator     ──>  unchanged
//! ```
//! Invariant: a line preserves the record's type, fields and event time. Arrival times have millisecond precision.

use super::format::{REJECTED, RejectedRecord, TextTime, tagged};
use crate::recording::observers::{ObservedChunk, ObservedRecords};
use crate::source::MessageEnvelope;
use crate::wiring::tables::TableRoute;
use rarog_connectors::message::Message;
use rarog_dataflow::decode::{Decoder, RecordedBytes, TextChunk, TextSyntax, TranslatedRecord};
use rarog_dataflow::limits::message_bytes;
use rarog_plan::plan::{MessageFormat, Plan, TABLE_MEMBER};
use rarog_plan::value::text::write_json_string;
use serde_json::Value;

/// The default timestamp fields, used if none is declared.
const TIMESTAMP_FIELDS: [&str; 3] = ["@timestamp", "timestamp", "ts"];
/// The maximum number of characters shown of an invalid record.
const SHOWN_CHARS: usize = 200;

/// Members of a payload that would be mistaken for those of its line.
const RESERVED: [&str; 5] = ["@topic", "@retained", "@payload", "@payload_hex", "@envelope"];

/// Turns the records of a chunk into lines, and notes in its header how to decode them. Plain lines need no header.
pub fn render(chunk: &mut ObservedChunk, plan: &Plan, decoder: &Decoder, is_plain: bool) {
    let (Some((records, now)), Some(header)) = (chunk.records.take(), &mut chunk.header) else { return };
    let is_evt = |part: &TextChunk| part.syntax == TextSyntax::Evt;
    chunk.lines = match records {
        ObservedRecords::Messages(messages) => {
            let not_json: Vec<_> =
                plan.subscriptions.iter().filter(|of| of.form.format != MessageFormat::Json).collect();
            let of_message = |message: &Message| {
                let mut patterns = not_json.iter().map(|of| of.topic.as_ref());
                let is_verbatim = !is_plain && patterns.any(|of| of.is_none_or(|of| of.matches(&message.topic)));
                line(message, now, decoder, is_verbatim)
            };
            messages.iter().map(of_message).collect()
        }
        ObservedRecords::Text { part, .. } if is_plain && is_evt(&part) => plain_lines(&part.text, str::to_owned),
        ObservedRecords::Text { part, .. } if is_plain => plain_lines(&decoder.json_lines(&part), object_line),
        ObservedRecords::MixedText { parts, order } => {
            header.text = Some(TextTime::After(0));
            let mut parts: Vec<_> = parts.iter().map(|part| decoder.translate(part, 0).into_iter()).collect();
            let records = order.iter().filter_map(|part| parts[*part as usize].next());
            let line = |record| match record {
                TranslatedRecord::Line { bytes, .. } if is_plain => plain_lines(&bytes, object_line).pop(),
                TranslatedRecord::Rejected(_) if is_plain => None,
                record => text_line(record),
            };
            records.filter_map(line).collect()
        }
        ObservedRecords::Rows(table, part) if is_plain => {
            plain_lines(&decoder.json_lines(&part), |row| row_line(row, &table, now, decoder))
        }
        ObservedRecords::Text { part, batch, previous } => {
            header.text = Some(match previous {
                None => TextTime::At(now),
                Some(_) if is_evt(&part) => TextTime::At(0),
                Some(previous) => TextTime::After(previous.time()),
            });
            decoder.translate(&part, batch).into_iter().filter_map(text_line).collect()
        }
        ObservedRecords::Rows(table, part) => {
            header.text = Some(TextTime::At(if is_evt(&part) { 0 } else { now }));
            header.table = Some(table.name);
            decoder.translate(&part, 0).into_iter().filter_map(text_line).collect()
        }
        ObservedRecords::Command(table, line) => {
            header.text = Some(TextTime::At(now));
            header.table = Some(table.name);
            vec![line.trim_end().into()]
        }
    };
}

fn object_line(line: &str) -> String {
    if line.trim_start().starts_with('{') { line.to_owned() } else { comment(line) }
}

fn plain_lines(bytes: &[u8], line: impl Fn(&str) -> String) -> Vec<String> {
    String::from_utf8_lossy(bytes).lines().filter(|line| !line.trim().is_empty()).map(line).collect()
}

/// Returns the line for a text record. Anything other than a JSON object is quoted.
fn text_line(record: TranslatedRecord) -> Option<String> {
    let (bytes, offset) = match record {
        TranslatedRecord::Line { bytes, offset } => (bytes, offset),
        TranslatedRecord::Rejected(dead) => {
            let raw = RecordedBytes::new(&dead.raw);
            return Some(tagged(REJECTED, &RejectedRecord { reason: dead.reason.into(), detail: dead.detail, raw }));
        }
    };
    match (str::from_utf8(bytes.strip_suffix(b"\r").unwrap_or(&bytes)), offset) {
        (Ok(""), _) => None,
        (Ok(json), Some(offset)) => Some(format!("@{} {}", offset / 1_000_000, json.replace('\r', " "))),
        (Ok(json), None) if json.starts_with('{') && json.ends_with('}') && !json.contains('\r') => Some(json.into()),
        _ => Some(tagged("", &RecordedBytes::new(&bytes))),
    }
}

/// Returns the arrival time prefix for an object, or an empty string if it has its own timestamp.
fn arrival(object: Option<&serde_json::Map<String, Value>>, now: i64, decoder: &Decoder) -> String {
    let fields = object.and_then(|object| object.get("data")).and_then(Value::as_object);
    let is_time = |value: &Value| decoder.uses_timestamp(&value.to_string());
    let has_timestamp =
        |of: &serde_json::Map<String, Value>| TIMESTAMP_FIELDS.iter().any(|name| of.get(*name).is_some_and(is_time));
    if object.into_iter().chain(fields).any(has_timestamp) { String::new() } else { format!("@{} ", now / 1_000_000) }
}

/// Formats a fetched table row.
fn row_line(row: &str, TableRoute { name, event, .. }: &TableRoute, now: i64, decoder: &Decoder) -> String {
    let Ok(Value::Object(object)) = serde_json::from_str(row) else { return comment(row) };
    let timed = if decoder.is_by_arrival(event) { None } else { Some(&object) };
    let arrival = arrival(timed, now, decoder);
    let separator = if object.is_empty() { "" } else { "," };
    format!("{arrival}{{\"event_type\":\"{event}\",\"{TABLE_MEMBER}\":\"{name}\"{separator}{}", &row.trim()[1..])
}

/// Formats a message. `is_verbatim` preserves the whitespace of a JSON object.
fn line(message: &Message, now: i64, decoder: &Decoder, is_verbatim: bool) -> String {
    let Message { topic, payload, is_snapshot, .. } = message;
    let object = match serde_json::from_slice(payload) {
        Ok(Value::Object(object)) => Some(object),
        _ => None,
    };
    let envelope = MessageEnvelope(message).recorded();
    let now = envelope.as_ref().and_then(|envelope| envelope.time_ns).unwrap_or(now);
    let mut line = arrival(object.as_ref().filter(|_| !decoder.readings().is_by_arrival(topic)), now, decoder);
    line += "{\"@topic\":";
    write_json_string(&mut line, topic);
    line += if *is_snapshot { ",\"@retained\":true" } else { "" };
    if let Some(envelope) = envelope {
        line += &format!(",\"@envelope\":{}", serde_json::json!(envelope));
    }
    let is_verbatim = is_verbatim || payload.len() > message_bytes();
    let object = object.filter(|object| !is_verbatim && !RESERVED.iter().any(|name| object.contains_key(*name)));
    match (object, std::str::from_utf8(payload)) {
        (Some(object), Ok(text)) => {
            // JSON has line breaks only between tokens, where they are insignificant.
            let text = text.trim().replace(['\n', '\r'], " ");
            line += if object.is_empty() { "" } else { "," };
            line += text[1..].trim_start();
        }
        (_, Ok(text)) => {
            line += ",\"@payload\":";
            write_json_string(&mut line, text);
            line.push('}');
        }
        (_, Err(_)) => {
            let digits: String = payload.iter().map(|byte| format!("{byte:02x}")).collect();
            line += &format!(",\"@payload_hex\":\"{digits}\"}}");
        }
    }
    line
}

/// Formats an invalid record as a comment, so that it is skipped but stays visible.
fn comment(text: &str) -> String {
    let text: String = text.chars().take(SHOWN_CHARS).collect();
    format!("# no record: {}", text.escape_debug())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_lang::compile::{CompileOptions, compile};

    fn message(payload: &'static [u8]) -> Message {
        Message::new("x/oven".into(), payload.into())
    }

    #[test]
    fn null_timestamp_keeps_arrival_time() {
        let program = "connector M = mqtt(host: \"h\")\ntable T = R .from(M, topic: \"x/+\", timestamp: null) .key(k)\n\
                       stream S = A .from(M, topic: \"a\") .emit(x)\n";
        let decoder = Decoder::new(&compile(program, &CompileOptions::default()).plan.expect("the input is valid"));
        assert_eq!(line(&message(br#"{"ts":5}"#), 7_000_000, &decoder, false), r#"@7 {"@topic":"x/oven","ts":5}"#);
    }

    #[test]
    fn lines_preserve_messages() {
        let now = 1_767_225_600_123_456_789;
        let program =
            "connector M = mqtt(host: \"h\")\nstream S = A .from(M, topic: \"a\", time_zone: \"UTC\") .emit(x)\n";
        let decoder = Decoder::new(&compile(program, &CompileOptions::default()).plan.expect("the input is valid"));
        for (payload, expected) in [
            (&br#"{"celsius":60}"#[..], r#"@1767225600123 {"@topic":"x/oven","celsius":60}"#),
            (b"{}", r#"@1767225600123 {"@topic":"x/oven"}"#),
            (br#"{"type":"A","ts":5}"#, r#"{"@topic":"x/oven","type":"A","ts":5}"#),
            (br#"{"type":"A","ts":"soon"}"#, r#"@1767225600123 {"@topic":"x/oven","type":"A","ts":"soon"}"#),
            (br#"{"ts":"2026-01-01 00:00"}"#, r#"{"@topic":"x/oven","ts":"2026-01-01 00:00"}"#),
            (br#"{"ts":null}"#, r#"@1767225600123 {"@topic":"x/oven","ts":null}"#),
            (
                br#"{"type":"A","data":{"timestamp":"2026-01-01T00:00:00Z"}}"#,
                r#"{"@topic":"x/oven","type":"A","data":{"timestamp":"2026-01-01T00:00:00Z"}}"#,
            ),
            (b"{\n  \"x\": 1\n}\n", r#"@1767225600123 {"@topic":"x/oven","x": 1 }"#),
            (b"hello\n", r#"@1767225600123 {"@topic":"x/oven","@payload":"hello\n"}"#),
            (br#"{"@topic":1}"#, r#"@1767225600123 {"@topic":"x/oven","@payload":"{\"@topic\":1}"}"#),
            (b"[1]", r#"@1767225600123 {"@topic":"x/oven","@payload":"[1]"}"#),
            (b"\xff\x00", r#"@1767225600123 {"@topic":"x/oven","@payload_hex":"ff00"}"#),
        ] {
            let message = message(payload);
            assert_eq!(line(&message, now, &decoder, false), expected);
        }
    }
}
