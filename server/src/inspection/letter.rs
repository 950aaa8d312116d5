//! Builds the dead letters that are stored on disk.

use rarog_control::worker::letters::{Letter, ReasonCount};
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::limits::message_bytes;
use rarog_lang::value::text::write_time;
use rarog_runtime::output::dead_letters::{RecordOrigin, hex};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// Converts a dead record, without assigning an id or a timestamp.
pub fn from_record(record: &DeadRecord, place: &RecordOrigin) -> Letter {
    let raw = &record.raw[..record.raw.len().min(message_bytes())];
    let text = |text: &Option<Arc<str>>| text.as_ref().map(ToString::to_string);
    Letter {
        reason: record.reason.into(),
        detail: record.detail.clone(),
        connector: text(&place.connector),
        topic: text(&place.topic),
        partition: place.partition,
        position: record.position,
        stream: text(&record.stream),
        raw: String::from_utf8_lossy(raw).into_owned(),
        raw_hex: hex(raw),
        raw_bytes: (raw.len() < record.raw.len()).then_some(record.raw.len() as u64),
        output: if raw.len() == record.raw.len() { place.output.clone() } else { None },
        ..Letter::default()
    }
}

/// Returns the per-reason count for a single dead letter.
pub fn sum(letter: &Letter) -> ReasonCount {
    let first = letter.timestamp.clone();
    let last = letter.timestamp.clone();
    ReasonCount { reason: letter.reason.clone(), count: 1, first, last }
}

/// Assigns the current time and an id greater than `last_id`.
pub fn numbered(letter: Letter, last_id: u64) -> Letter {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let id = u64::try_from(now.as_micros()).unwrap_or(u64::MAX).max(last_id + 1);
    Letter { id, timestamp: moment(id), ..letter }
}

/// Formats an id, which is Unix time in microseconds, as RFC 3339.
fn moment(micros: u64) -> String {
    let mut text = String::new();
    write_time(&mut text, i64::try_from(micros).unwrap_or(i64::MAX).saturating_mul(1000));
    text
}
