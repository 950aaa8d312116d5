//! Adds the records of a message that a codec decodes.

use super::decoder::InvalidRecord;
use super::entries::entries;
use super::error::Reason;
use super::messages::{MessagePart, MessagePlace, RecordBuffer};
use super::payload::{SplitError, object, size_limit};
use super::reading::{ActiveCodec, FormReading};
use super::tables::TIME_NAMES;
use super::unpack::decompressed;
use crate::codec::{DecodedPayload, PayloadDecoder, Rejection};
use std::sync::Arc;

/// Starts the dead letter of one record out of several. It is JSON, so a replay must bypass the codec.
const MARK: &str = "{\"@decoded\":true,";

/// The payload that was decoded last.
#[derive(Debug, Default)]
pub(super) struct Transcoding {
    pub payload: DecodedPayload,
    /// The decoder that has already decoded the current message. It must not see the message twice.
    decoded_by: Option<Arc<dyn PayloadDecoder>>,
}

impl Transcoding {
    pub fn next_message(&mut self) {
        self.decoded_by = None;
    }
}

pub(super) fn marked(object: &[u8]) -> Vec<u8> {
    [MARK.as_bytes(), object.get(1..).unwrap_or_default()].concat()
}

pub(super) fn add<'m>(
    buffer: &mut RecordBuffer<'m>,
    place: MessagePlace,
    payload: &[u8],
    reading: &'m FormReading,
    active: &ActiveCodec,
) -> Result<(), SplitError> {
    // A line without a topic that is an object has been decoded before.
    let unmarked = payload.strip_prefix(MARK.as_bytes()).filter(|_| !active.codec.is_verbatim);
    let members =
        unmarked.or_else(|| payload.trim_ascii_start().strip_prefix(b"{").filter(|_| reading.topic.is_none()));
    if let Some(members) = members.and_then(|members| str::from_utf8(members).ok()) {
        return object(buffer, place, &format!("{{{members}"), reading, MessagePart::Whole);
    }
    let mut transcoding = std::mem::take(&mut buffer.transcoding);
    let is_decoded = transcoding.decoded_by.as_ref().is_some_and(|by| Arc::ptr_eq(by, &active.decoder));
    let mut result = Ok(());
    if !is_decoded {
        transcoding.decoded_by = Some(active.decoder.clone());
        result = decode(buffer, place.index, payload, reading.topic.as_deref(), active, &mut transcoding.payload);
    }
    let result = result.and_then(|()| add_records(buffer, place, &transcoding.payload, reading));
    buffer.transcoding = transcoding;
    result
}

fn decode(
    buffer: &mut RecordBuffer<'_>,
    index: usize,
    payload: &[u8],
    topic: Option<&str>,
    active: &ActiveCodec,
    out: &mut DecodedPayload,
) -> Result<(), SplitError> {
    out.reset(0);
    let payload = if active.codec.is_verbatim {
        payload.into()
    } else {
        decompressed(payload).map_err(|detail| (Reason::TooLarge, detail))?
    };
    out.reset(size_limit(payload.len()));
    if let Err(Rejection { reason, detail }) = active.decoder.decode(&payload, topic, out) {
        out.reset(0);
        return Err((reason, detail));
    }
    for (Rejection { reason, detail }, part) in out.rejected.drain(..) {
        buffer.refused.push((InvalidRecord::new(index, (0, 0), reason, detail), Some(part)));
    }
    Ok(())
}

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
    for record in decoded.records() {
        if offset.is_none() && reading.form.each.is_none() {
            buffer.push(MessagePlace { index, offset: None }, reading, part, |bytes| bytes.extend_from_slice(record));
            continue;
        }
        let record = str::from_utf8(record).expect("codecs write JSON");
        // A recording gives every binary message its arrival time, which must not replace the time in the payload.
        let has_time = || !reading.by_arrival && entries(record).any(|(name, _)| TIME_NAMES.contains(&name));
        object(buffer, MessagePlace { index, offset: offset.filter(|_| !has_time()) }, record, reading, part)?;
    }
    Ok(())
}
