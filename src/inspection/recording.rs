//! Records of a running pipeline as they came in, in a form that brings them in again: lines of `.evt` that hold their JSON.
//!
//! ```text
//!  sensors/oven  {"celsius":60}       ──>  @1767225600000 {"@topic":"sensors/oven","celsius":60}
//!  sensors/oven/state  on             ──>  @1767225600000 {"@topic":"sensors/oven/state","@payload":"on"}
//!  lines of a file, of a generator    ──>  as they are
//! ```
//! Invariant: a line gives the type, the fields and the event time that the record had; of times that only the arrival tells, the
//! milliseconds.

use rarog_connectors::message::Message;
use rarog_control::seams::Pending;
use rarog_control::worker::{LogItem, OutputWatch};
use rarog_dataflow::decode::Decoder;
use rarog_lang::eval::text::write_json_string;
use rarog_lang::plan::TABLE_MEMBER;
use rarog_runtime::intake::{LiveIntake, ObservedChunk, ObservedRecords};
use rarog_runtime::recording::table_lines;
use rarog_runtime::source::MessageEnvelope;
use rarog_runtime::wiring::tables::TableRoute;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::mpsc::Receiver;

/// Fields that tell a time if no field is declared to.
const TIMES: [&str; 3] = ["@timestamp", "timestamp", "ts"];
/// Characters that are shown of what is no record.
const SHOWN_CHARS: usize = 200;

struct Recorder {
    decoder: Arc<Decoder>,
    arrivals: Receiver<ObservedChunk>,
    at_hand: VecDeque<LogItem>,
    /// The rows that tables had.
    rows: Box<dyn Iterator<Item = String> + Send>,
}

/// Begins to record what comes in.
pub fn record(intake: &LiveIntake) -> Box<dyn OutputWatch> {
    Box::new(Recorder {
        decoder: intake.decoder().clone(),
        arrivals: intake.look_on(),
        at_hand: VecDeque::new(),
        rows: Box::new(std::iter::empty()),
    })
}

impl OutputWatch for Recorder {
    fn next(&mut self) -> Pending<'_, Option<LogItem>> {
        Box::pin(async {
            loop {
                if let Some(seen) =
                    self.rows.next().map(|row| LogItem::Line(row.into())).or_else(|| self.at_hand.pop_front())
                {
                    return Some(seen);
                }
                let ObservedChunk { missed, now, records } = self.arrivals.recv().await?;
                self.at_hand.extend((missed > 0).then_some(LogItem::Missed(missed)));
                match records {
                    ObservedRecords::Messages(messages) => {
                        let line = |message: &Message| LogItem::Line(line(message, now, &self.decoder).into());
                        self.at_hand.extend(messages.iter().map(line));
                    }
                    ObservedRecords::JsonLines(bytes) => {
                        let is_record = |line: &str| line.trim_start().starts_with('{');
                        let line = |line: &str| if is_record(line) { line.to_owned() } else { comment(line) };
                        self.at_hand.extend(lines(&bytes, line));
                    }
                    ObservedRecords::Rows(table, bytes) => {
                        self.at_hand.extend(lines(&bytes, |row| row_line(row, &table, now, &self.decoder)))
                    }
                    ObservedRecords::Tables(tables) => {
                        self.rows = Box::new(tables.into_iter().flat_map(|(name, rows)| table_lines(name, rows)))
                    }
                    ObservedRecords::EvtLines(bytes) => self.at_hand.extend(lines(&bytes, str::to_owned)),
                }
            }
        })
    }
}

/// Lines that are not empty.
fn lines(bytes: &[u8], line: impl Fn(&str) -> String) -> Vec<LogItem> {
    let text = String::from_utf8_lossy(bytes);
    text.lines().filter(|line| !line.trim().is_empty()).map(|text| LogItem::Line(line(text).into())).collect()
}

/// What stands in front of an object that came then: its time, unless it tells one.
fn arrival(object: Option<&serde_json::Map<String, Value>>, now: i64, decoder: &Decoder) -> String {
    let fields = object.and_then(|object| object.get("data")).and_then(Value::as_object);
    let is_time = |value: &Value| decoder.heeds_time(&value.to_string());
    let tells_time = |of: &serde_json::Map<String, Value>| TIMES.iter().any(|name| of.get(*name).is_some_and(is_time));
    match object.into_iter().chain(fields).any(tells_time) {
        true => String::new(),
        false => format!("@{} ", now / 1_000_000),
    }
}

/// The line of a row that was fetched for a table.
fn row_line(row: &str, TableRoute { name, event, .. }: &TableRoute, now: i64, decoder: &Decoder) -> String {
    let Ok(Value::Object(object)) = serde_json::from_str(row) else { return comment(row) };
    let timed = Some(&object).filter(|_| !decoder.is_by_arrival(event));
    let (arrival, separator) = (arrival(timed, now, decoder), if object.is_empty() { "" } else { "," });
    format!("{arrival}{{\"event_type\":\"{event}\",\"{TABLE_MEMBER}\":\"{name}\"{separator}{}", &row.trim()[1..])
}

/// The line of a message.
fn line(message: &Message, now: i64, decoder: &Decoder) -> String {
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
    match (object, std::str::from_utf8(payload)) {
        (Some(object), Ok(text)) => {
            // Line breaks between members mean nothing, and there are none elsewhere in JSON.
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

/// What is no record is left out, and can be seen.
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
    fn messages_with_a_null_timestamp_keep_their_arrival_time() {
        let program = "connector M = mqtt(host: \"h\")\ntable T = R .from(M, topic: \"x/+\", timestamp: null) .key(k)\n\
                       stream S = A .from(M, topic: \"a\") .emit(x)\n";
        let decoder = Decoder::new(&compile(program, &CompileOptions::default()).plan.expect("it is right"));
        assert_eq!(line(&message(br#"{"ts":5}"#), 7_000_000, &decoder), r#"@7 {"@topic":"x/oven","ts":5}"#);
    }

    #[test]
    fn lines_bring_in_what_came() {
        let now = 1_767_225_600_123_456_789;
        let program =
            "connector M = mqtt(host: \"h\")\nstream S = A .from(M, topic: \"a\", time_zone: \"UTC\") .emit(x)\n";
        let decoder = Decoder::new(&compile(program, &CompileOptions::default()).plan.expect("it is right"));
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
            (b"[1]", r#"@1767225600123 {"@topic":"x/oven","@payload":"[1]"}"#),
            (b"\xff\x00", r#"@1767225600123 {"@topic":"x/oven","@payload_hex":"ff00"}"#),
        ] {
            let message = message(payload);
            assert_eq!(line(&message, now, &decoder), expected);
        }
    }
}
