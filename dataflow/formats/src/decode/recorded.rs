//! Lines that are decoded as messages, because they name a topic or need splitting.
//!
//! ```text
//! {"@topic":"tele/kitchen/SENSOR","@retained":true,"temperature":21.5}     a JSON object payload
//! {"@topic":"esphome/kitchen/state","@payload":"21.5"}                     anything else
//! {"@path":"logs/web1.log","@payload":"{\"value\":\"started\"}"}           a record of a glob's file
//! ```

use super::envelope::{BrokerEnvelope, RecordedEnvelope};
use super::messages::IncomingMessage;
use super::reading::{TopicReading, TopicReadings};
use crate::decode::{DeadRecord, SourceFile};
use indexmap::IndexMap;
use rarog_plan::value::text::write_json_string;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

/// The metadata keys of a recorded message. They are not fields.
const KEYS: [&str; 4] = ["@topic", "@retained", "@payload", "@payload_hex"];
const ENVELOPE: &str = "@envelope";
const PATH: &str = "@path";

/// Lines parsed as messages.
pub(super) struct RecordedLines<'t> {
    /// The payload and rules index of each line, or `None` for a blank line.
    lines: Vec<Option<(Cow<'t, [u8]>, usize)>>,
    /// The rules for index 0, which is for lines without a topic, a path or a given event type.
    own: &'t TopicReading,
    /// The rules for index 1 and up.
    readings: Vec<TopicReading>,
    /// Keyed by line index.
    envelopes: HashMap<usize, RecordedEnvelope>,
}

impl<'t> RecordedLines<'t> {
    /// `file` returns the file of a line.
    pub fn new<'f>(
        lines: impl Iterator<Item = &'t [u8]>,
        file: impl Fn(usize) -> Option<&'f SourceFile>,
        own: &'t TopicReading,
        readings: &TopicReadings,
    ) -> RecordedLines<'t> {
        let mut recorded = RecordedLines { lines: Vec::new(), own, readings: Vec::new(), envelopes: HashMap::new() };
        let mut known: HashMap<(Arc<str>, bool), usize> = HashMap::default();
        let mut files: hashbrown::HashMap<[Option<Arc<str>>; 2], usize, foldhash::fast::RandomState> =
            Default::default();
        let reads_paths = own.reads_paths();
        for (index, line) in lines.enumerate() {
            let mut of_file = |named: Option<Arc<str>>| {
                let event = file(index).and_then(|file| file.event.clone());
                let path = if reads_paths { named.or_else(|| file(index)?.path().cloned()) } else { None };
                if event.is_none() && path.is_none() {
                    return 0;
                }
                *files.entry([event, path]).or_insert_with_key(|[event, path]| {
                    recorded.readings.push(file_reading(event.as_deref(), path.as_ref(), own, readings));
                    recorded.readings.len()
                })
            };
            let line = match RecordedMessage::parse(line) {
                _ if line.trim_ascii().is_empty() => None,
                None => Some((Cow::Borrowed(line), of_file(None))),
                Some(RecordedMessage { topic: None, payload, path: named, .. }) => {
                    Some((Cow::Owned(payload), of_file(named)))
                }
                Some(RecordedMessage { topic: Some(topic), retained, payload, envelope, .. }) => {
                    recorded.envelopes.extend(envelope.map(|envelope| (recorded.lines.len(), envelope)));
                    let place = *known.entry((topic.clone(), retained)).or_insert_with(|| {
                        recorded.readings.push(readings.of_recorded(&topic, retained));
                        recorded.readings.len()
                    });
                    Some((Cow::Owned(payload), place))
                }
            };
            recorded.lines.push(line);
        }
        recorded
    }

    /// Returns the messages with their line indices.
    pub fn messages(&self) -> impl Iterator<Item = (usize, IncomingMessage<'_>)> {
        self.lines.iter().enumerate().filter_map(move |(index, line)| {
            let (payload, place) = line.as_ref()?;
            let reading = place.checked_sub(1).map_or(self.own, |place| &self.readings[place]);
            let envelope = self.envelopes.get(&index).map(|envelope| envelope as &dyn BrokerEnvelope);
            Some((index, IncomingMessage { payload, reading, envelope }))
        })
    }
}

/// Returns the rules for the lines of a file that has an event type, a path or both.
fn file_reading(
    event: Option<&str>,
    path: Option<&Arc<str>>,
    own: &TopicReading,
    readings: &TopicReadings,
) -> TopicReading {
    let reading = event.map_or_else(|| TopicReading(own.0.clone()), |event| readings.of_event_file(event));
    match path {
        Some(path) if reading.reads_paths() => reading.of_file(path),
        _ => reading,
    }
}

/// A record of a text in any format; see [`Decoder::translate`](super::Decoder::translate).
pub enum TranslatedRecord {
    /// `offset` is the line's explicit event time, in ns.
    Line {
        bytes: Vec<u8>,
        offset: Option<i64>,
    },
    Rejected(DeadRecord),
}

/// A message parsed from a line of a recording.
#[derive(Default)]
pub struct RecordedMessage {
    pub topic: Option<Arc<str>>,
    pub retained: bool,
    /// The file that the record was in.
    pub path: Option<Arc<str>>,
    pub payload: Vec<u8>,
    pub envelope: Option<RecordedEnvelope>,
}

impl RecordedMessage {
    /// Returns `None` if the line is an ordinary record.
    pub fn parse(line: &[u8]) -> Option<RecordedMessage> {
        let may_be_key =
            |at: usize| [&b"@topic"[..], b"@payload", b"\\u00"].iter().any(|key| line[at..].starts_with(key));
        if !memchr::memchr2_iter(b'@', b'\\', line).any(may_be_key) {
            return None;
        }
        let mut members: IndexMap<String, &RawValue> = serde_json::from_slice(line).ok()?;
        let mut take = |key: &str| members.shift_remove(key).map(RawValue::get);
        let text = |json: Option<&str>| json.and_then(|json| serde_json::from_str::<String>(json).ok());
        let [topic, retained, payload, hex] = KEYS.map(&mut take);
        let envelope = members.get(ENVELOPE).and_then(|json| serde_json::from_str(json.get()).ok());
        members.retain(|key, _| envelope.is_none() || key != ENVELOPE);
        let topic = text(topic);
        let payload = text(payload).map(String::into_bytes).or_else(|| bytes(&text(hex)?));
        if topic.is_none() && payload.is_none() {
            return None;
        }
        let path = text(members.get(PATH).map(|json| json.get())).filter(|_| payload.is_some()).map(Arc::from);
        let payload = payload.unwrap_or_else(|| {
            let mut object = String::from("{");
            for (key, value) in &members {
                object += if object.len() > 1 { "," } else { "" };
                write_json_string(&mut object, key);
                object.push(':');
                object += value.get();
            }
            object.push('}');
            object.into_bytes()
        });
        Some(RecordedMessage {
            topic: topic.map(Arc::from),
            retained: retained == Some("true"),
            path,
            payload,
            envelope,
        })
    }
}

/// Returns a line that also names its file, unless it has a topic.
pub(super) fn with_path(line: &str, path: Option<&Arc<str>>) -> String {
    let recorded = RecordedMessage::parse(line.as_bytes());
    let Some(path) = path.filter(|_| recorded.as_ref().is_none_or(|of| of.topic.is_none() && of.path.is_none())) else {
        return line.into();
    };
    let mut json = format!("{{\"{PATH}\":");
    write_json_string(&mut json, path);
    if recorded.is_some() {
        return json + "," + &line.trim_start()[1..];
    }
    json += ",\"@payload\":";
    write_json_string(&mut json, line);
    json + "}"
}

/// Decodes a hexadecimal string.
fn bytes(hex: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()
}
