//! Adds the records of a message that a codec decodes, or that has a schema.

use super::decoder::InvalidRecord;
use super::messages::{MessagePart, MessagePlace, RecordBuffer};
use super::payload::{SplitError, object, size_limit};
use super::reading::{ActiveCodec, FormReading};
use super::schema_row::{as_row, without_names};
use super::tables::TIME_NAMES;
use crate::codec::{DecodedPayload, RecordNames, Rejection};
use crate::reason::Reason;
use crate::unpack::{decompressed, may_be_compressed};
use rarog_columns::json::entries::entries;
use rarog_columns::json::token::document;
use std::sync::Arc;

/// Starts the dead letter of one record out of several. It is JSON, so a replay must bypass the codec.
const MARK: &str = "{\"@decoded\":true,";

/// The payload that was decoded last.
#[derive(Debug, Default)]
pub(super) struct Transcoding {
    /// `None` until it is needed, and while it is in use.
    pub payload: Option<Box<DecodedPayload>>,
    /// The address of the decoder that has already decoded the current message. It must not see the message twice.
    decoded_by: Option<usize>,
}

impl Transcoding {
    pub fn next_message(&mut self) {
        self.decoded_by = None;
    }

    /// Adds a warning that is logged once in a run.
    pub fn warn(&mut self, text: String) {
        self.payload.get_or_insert_default().warnings.push(text);
    }
}

pub(super) fn marked(object: &[u8]) -> Vec<u8> {
    [MARK.as_bytes(), object.get(1..).unwrap_or_default()].concat()
}

#[inline(always)]
pub(super) fn add<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
    active: &ActiveCodec,
) -> Result<(), SplitError> {
    if (reading.topic.is_none() || payload.first() == Some(&b'{'))
        && let Some(result) = add_decoded(buffer, place, payload, reading, active)
    {
        return result;
    }
    let decoder = Some(Arc::as_ptr(&active.decoder).addr());
    let is_decoded = std::mem::replace(&mut buffer.transcoding.decoded_by, decoder) == decoder;
    let mut decoded = buffer.transcoding.payload.take().unwrap_or_default();
    let mut result = Ok(());
    if !is_decoded {
        result = decode(buffer, place.index, payload, reading.topic.as_deref(), active, &mut decoded);
    }
    let result = result.and_then(|()| add_records(buffer, place, &decoded, reading));
    buffer.transcoding.payload = Some(decoded);
    result
}

/// Adds a payload that has been decoded before: a dead letter, or an object on a line without a topic.
#[inline(never)]
fn add_decoded<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
    active: &ActiveCodec,
) -> Option<Result<(), SplitError>> {
    let unmarked = payload.strip_prefix(MARK.as_bytes()).filter(|_| !active.codec.is_verbatim);
    let members =
        unmarked.or_else(|| payload.trim_ascii_start().strip_prefix(b"{").filter(|_| reading.topic.is_none()))?;
    Some(object(buffer, place, &format!("{{{}", str::from_utf8(members).ok()?), reading, MessagePart::Whole))
}

/// Adds a JSON message that has a schema, from a registry or from Kafka Connect. Returns `None` if it has none.
pub(super) fn add_json<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    text: &str,
    reading: &'m FormReading,
) -> Option<Result<(), SplitError>> {
    if let Some((json, names)) = without_names(text) {
        let is_plain = names.has_default_type(reading) && !json.contains("type\":") && !json.contains("\"data\":");
        let is_valid = || document::<false>(json.as_bytes()) == Some(b"");
        let row = if is_plain || !is_valid() { json.as_str().into() } else { as_row(&json, names, reading) };
        return Some(object(buffer, place, &row, reading, MessagePart::Whole));
    }
    if !reading.unwraps_connect() {
        return None;
    }
    let mut decoded = buffer.transcoding.payload.take().unwrap_or_default();
    buffer.transcoding.decoded_by = None;
    decoded.reset(size_limit(text.len()));
    let result = buffer.connect_schemas.decode(text, &mut decoded).map(|result| match result {
        Ok(()) => add_records(buffer, place, &decoded, reading),
        Err(Rejection { reason, detail }) => Err((reason, detail)),
    });
    buffer.transcoding.payload = Some(decoded);
    result
}

#[inline(always)]
fn decode(
    buffer: &mut RecordBuffer<'_>,
    index: usize,
    payload: &[u8],
    topic: Option<&str>,
    active: &ActiveCodec,
    out: &mut DecodedPayload,
) -> Result<(), SplitError> {
    let payload = if active.codec.is_verbatim || !may_be_compressed(payload) {
        payload.into()
    } else {
        out.reset(0);
        decompressed(payload).map_err(|detail| (Reason::TooLarge, detail))?
    };
    out.reset(size_limit(payload.len()));
    if let Err(Rejection { reason, detail }) = active.decoder.decode(&payload, topic, out) {
        out.reset(0);
        return Err((reason, detail));
    }
    if !out.rejected.is_empty() {
        let refused =
            |(Rejection { reason, detail }, part)| (InvalidRecord::new(index, (0, 0), reason, detail), Some(part));
        buffer.refused.extend(out.rejected.drain(..).map(refused));
    }
    Ok(())
}

#[inline(always)]
fn add_records<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    decoded: &DecodedPayload,
    reading: &'m FormReading,
) -> Result<(), SplitError> {
    let MessagePlace { index, offset } = place;
    let has_rejected_part = buffer.refused.last().is_some_and(|(refused, _)| refused.index == index);
    let part =
        if decoded.records().len() == 1 && !has_rejected_part { MessagePart::Whole } else { MessagePart::Element };
    let names = decoded.names();
    let is_typed = reading.form.each.is_none() && names.is_none_or(|names| names.has_default_type(reading));
    for record in decoded.records() {
        if is_typed && offset.is_none() {
            let shape = buffer.typed.shape(record.keys, &reading.field_values);
            let is_flat = || names.is_none() && !record.has_nested_data() && !reading.has_event_type_field();
            if !buffer.typed.shapes[shape as usize].has_reserved_key || is_flat() {
                buffer.push_typed(index, reading, part, shape, record);
                continue;
            }
        }
        add_as_json(buffer, place, &record.json(), names, reading, part)?;
    }
    Ok(())
}

#[inline(never)]
fn add_as_json<'m>(
    buffer: &mut RecordBuffer<'m>,
    MessagePlace { index, offset }: MessagePlace,
    json: &str,
    names: Option<RecordNames<'_>>,
    reading: &'m FormReading,
    part: MessagePart,
) -> Result<(), SplitError> {
    let names = names.or(reading.has_event_type_field().then_some(RecordNames { list: "", is_selected: false }));
    let record = &*names.map_or(json.into(), |names| as_row(json, names, reading));
    // A recording gives every binary message its arrival time, which must not replace the time in the payload.
    let has_time = || !reading.by_arrival && entries(json).any(|(name, _)| TIME_NAMES.contains(&name));
    object(buffer, MessagePlace { index, offset: offset.filter(|_| !has_time()) }, record, reading, part)
}
