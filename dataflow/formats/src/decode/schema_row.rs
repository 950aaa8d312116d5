//! Gives records that have a schema their event type and their fields.
//!
//! In JSON, `event_type`, `type` and `data` are an envelope. In a schema they are often ordinary fields, and the record's
//! name is its type. Such a record is rewritten as a row, in which no name has a meaning:
//!
//! ```text
//! Payment {"id":1,"type":"CARD"}  ─►  {"event_type":"Payment","@row":true,"data":{"id":1,"type":"CARD"}}
//! ```

use super::reading::FormReading;
use super::tables::{NAMED, TIME_NAMES};
use crate::codec::{NAMES_MEMBER, RecordNames};
use rarog_columns::json::entries::entries;
use rarog_plan::plan::ROW_MEMBER;
use rarog_plan::value::text::write_json_string;
use std::borrow::Cow;

pub(super) fn has_names(payload: &[u8]) -> bool {
    payload.starts_with(NAMES_MEMBER.as_bytes())
}

/// Reverses `with_names`.
pub(super) fn without_names(json: &str) -> Option<(String, RecordNames<'_>)> {
    let (list, rest) = json.strip_prefix(NAMES_MEMBER)?.strip_prefix('"')?.split_once('"')?;
    Some((["{", rest.strip_prefix(',').unwrap_or(rest)].concat(), RecordNames { list, is_selected: true }))
}

impl<'n> RecordNames<'n> {
    /// Returns the event type that the name gives the record, if any.
    fn event(&self, reading: &FormReading) -> Option<&'n str> {
        let (own, others) = self.list.split_once(',').unwrap_or((self.list, ""));
        let is_other_read = || others.split(',').any(|other| reading.is_about(other));
        (reading.is_about(own) || self.is_selected && (reading.knows(own) || is_other_read())).then_some(own)
    }

    /// Returns whether a record without reserved keys needs no rewriting.
    pub(super) fn has_default_type(&self, reading: &FormReading) -> bool {
        !self.is_selected || self.event(reading).is_none_or(|event| reading.untyped_name() == Some(event))
    }
}

/// Rewrites a JSON object as a row, if its meaning would differ otherwise.
pub(super) fn as_row<'j>(json: &'j str, names: RecordNames<'_>, reading: &FormReading) -> Cow<'j, str> {
    let event = names.event(reading);
    let is_ordinary = |key: &str| event.is_some() || reading.declares(key);
    let is_type_key = |key: &str| matches!(key, "event_type" | "type");
    let fields: Vec<(&str, &str)> = entries(json).map(|(key, token)| (key, token.json(json))).collect();
    let data = fields.iter().find(|(key, value)| *key == "data" && value.starts_with('{'));
    let is_envelope = fields.iter().all(|(key, _)| is_type_key(key) || *key == "data" || TIME_NAMES.contains(key));
    let has_data_field = data.is_some() && !is_envelope;
    let has_type_field = fields.iter().any(|(key, _)| is_type_key(key) && is_ordinary(key));
    if !has_data_field && !has_type_field && names.has_default_type(reading) {
        return json.into();
    }
    let mut row = String::from("{");
    if let Some(event) = event {
        row += "\"event_type\":";
        write_json_string(&mut row, event);
        row.push(',');
    }
    // The members of `data` can be read by name where the record has no such field.
    let inner = data.into_iter().flat_map(|(_, data)| entries(data).map(|(key, token)| (key, token.json(data))));
    let inner = inner.filter(|(key, _)| TIME_NAMES.contains(key) || !NAMED[..NAMED.len() - 2].contains(key));
    let routing = fields.iter().copied().filter(|(key, _)| is_type_key(key) && !is_ordinary(key));
    for (key, value) in routing.chain(inner) {
        row += &format!("\"{key}\":{value},");
    }
    let object = match data {
        Some((_, data)) if is_envelope && !has_type_field && !reading.declares("data") => data,
        _ => json,
    };
    if let Some((key, time)) = fields.iter().find(|(key, _)| TIME_NAMES.contains(key)).filter(|_| object != json) {
        row += &format!("\"{key}\":{time},");
    }
    format!("{row}\"{ROW_MEMBER}\":true,\"data\":{object}}}").into()
}
