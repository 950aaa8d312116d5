//! Decodes messages, and lines that are treated as messages, by splitting them into records in one shared buffer.
//!
//! ```text
//!  [{"v":1},{"v":2}] at plc/line7  ──>  {"v":1,"line":"line7"}  {"v":2,"line":"line7"}
//! ```

use super::connect::ConnectSchemas;
use super::decoder::InvalidRecord;
use super::envelope::BrokerEnvelope;
use super::error::DecodeError;
use super::lines::{LocatedObject, RecordValues, append_scanned, append_values, invalid, try_templates};
use super::notes::DecodeNotes;
use super::paths::Paths;
use super::payload;
use super::reading::{FormReading, TopicReading};
use super::row_builder::RowBuilder;
use super::scan::Scanner;
use super::tables::InputTables;
use super::transcode::Transcoding;
use super::typed::{TypedPlace, TypedRecords};
use crate::codec::{TypedRecord, names};
use crate::reason::Reason;
use rarog_plan::value::text::write_json_string;

/// Terminates each record. It is invalid anywhere in JSON, so no record can run into the next.
const TERMINATOR: u8 = 0;

/// A message as received.
#[derive(Clone, Copy, Debug)]
pub struct IncomingMessage<'m> {
    pub payload: &'m [u8],
    /// The decoding rules for its topic.
    pub reading: &'m TopicReading,
    pub envelope: Option<&'m dyn BrokerEnvelope>,
}

impl<'m> IncomingMessage<'m> {
    pub fn new(payload: &'m [u8], reading: &'m TopicReading) -> IncomingMessage<'m> {
        IncomingMessage { payload, reading, envelope: None }
    }
}

/// A message with its index and its explicit event time in ns.
pub(super) type IndexedMessage<'m> = (usize, IncomingMessage<'m>, Option<i64>);

/// The index of a message in its chunk, and the event time that came with it, if any.
#[derive(Clone, Copy)]
pub(super) struct MessagePlace {
    pub index: usize,
    pub offset: Option<i64>,
}

/// JSON objects and typed records that will be the records of one chunk.
#[derive(Debug, Default)]
pub(super) struct RecordBuffer<'m> {
    pub bytes: Vec<u8>,
    pub records: Vec<BufferedRecord<'m>>,
    /// Messages that could not be split, in order, each with the rejected part unless that is the whole message.
    pub refused: Vec<(InvalidRecord, Option<Vec<u8>>)>,
    pub notes: DecodeNotes,
    pub transcoding: Transcoding,
    pub typed: TypedRecords,
    pub connect_schemas: ConnectSchemas,
    /// The envelope of the message being added.
    pub envelope: Option<&'m dyn BrokerEnvelope>,
}

/// A record in the buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct BufferedRecord<'m> {
    pub span: (usize, usize),
    /// The index of the originating message or line.
    pub message: usize,
    pub reading: &'m FormReading,
    /// The explicit event time of a line, in ns.
    pub offset: Option<i64>,
    pub part: MessagePart,
    pub envelope: Option<&'m dyn BrokerEnvelope>,
    /// `None` if its span is a JSON object.
    pub typed: Option<TypedPlace>,
}

/// Which part of its message a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessagePart {
    Whole,
    /// An element of an array.
    Element,
    /// An element of the unnested array. Its own members start at this byte offset in the record.
    Each {
        own_begins: usize,
        /// Whether the element is an object, whose members are merged into the record.
        is_object: bool,
    },
}

impl BufferedRecord<'_> {
    /// Returns this record as a standalone message, or `None` if it is the whole message.
    pub fn part_of_message(&self, text: &str, typed: &TypedRecords) -> Option<Vec<u8>> {
        let part = self.part_as_json(text, typed)?;
        Some(if self.reading.codec.is_some() { super::transcode::marked(&part) } else { part })
    }

    fn part_as_json(&self, text: &str, typed: &TypedRecords) -> Option<Vec<u8>> {
        let (own_begins, is_object) = match self.part {
            MessagePart::Whole => return None,
            MessagePart::Element => return Some(typed.json(text, self.span.0..self.span.1).as_bytes().into()),
            MessagePart::Each { own_begins, is_object } => (own_begins, is_object),
        };
        let each = self.reading.form.each.as_deref().unwrap_or_default();
        let members = &text[self.span.0..self.span.1 - 1];
        let members = members.strip_suffix(&self.reading.fields).unwrap_or(members);
        let (around, own) = members.split_at(own_begins);
        let own = own.trim_matches(',');
        let separator = if around.len() > 1 { "," } else { "" };
        let element = if is_object {
            format!("{{{own}}}")
        } else {
            own.split_once(':').map_or_else(String::new, |(_, value)| value.into())
        };
        let mut name = String::new();
        write_json_string(&mut name, each);
        Some(format!("{around}{separator}{name}:[{element}]}}").into_bytes())
    }
}

impl<'m> RecordBuffer<'m> {
    pub fn with_capacity_for(messages: &[IndexedMessage<'m>]) -> RecordBuffer<'m> {
        let sizes = messages.iter().map(|(_, message, _)| message.payload.len() + 1);
        let (bytes, count) = sizes.fold((0, 0), |(bytes, count), size| (bytes + size, count + 1));
        RecordBuffer { bytes: Vec::with_capacity(bytes), records: Vec::with_capacity(count), ..RecordBuffer::default() }
    }

    /// Adds a message, or a line.
    pub fn add(&mut self, (index, message, offset): IndexedMessage<'m>) {
        self.transcoding.next_message();
        self.envelope = message.envelope;
        if let Some(reason) = message.envelope.and_then(BrokerEnvelope::rejection) {
            return self.refused.push((InvalidRecord::new(index, (0, 0), Reason::BadPayload, reason), None));
        }
        for reading in &message.reading.0 {
            payload::split_message(self, MessagePlace { index, offset }, message.payload, reading);
        }
    }

    /// Adds the text that `write` appends, plus the fields derived from the topic.
    pub fn push(
        &mut self,
        place: MessagePlace,
        reading: &'m FormReading,
        part: MessagePart,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let MessagePlace { index: message, offset } = place;
        let start = self.bytes.len();
        write(&mut self.bytes);
        if !reading.fields.is_empty() {
            add_members(&mut self.bytes, start, &reading.fields);
        }
        let span = (start, self.bytes.len());
        self.bytes.push(TERMINATOR);
        self.records.push(BufferedRecord {
            span,
            message,
            reading,
            offset,
            part,
            envelope: self.envelope,
            typed: None,
        });
    }

    /// Adds a typed record of this shape, which includes the fields derived from the topic.
    #[inline(always)]
    pub fn push_typed(
        &mut self,
        message: usize,
        reading: &'m FormReading,
        part: MessagePart,
        shape: u32,
        record: TypedRecord<'_>,
    ) {
        let start = self.bytes.len();
        let typed = Some(self.typed.push(shape, record, &reading.field_values, &mut self.bytes));
        let span = (start, self.bytes.len());
        self.records.push(BufferedRecord {
            span,
            message,
            reading,
            offset: None,
            part,
            envelope: self.envelope,
            typed,
        });
    }
}

/// Adds members to the object at `start`. Other values are left unchanged.
fn add_members(bytes: &mut Vec<u8>, start: usize, members: &str) {
    let end = start + bytes[start..].trim_ascii_end().len();
    if bytes[start..].trim_ascii_start().first() != Some(&b'{') || bytes[start..end].last() != Some(&b'}') {
        return;
    }
    bytes.truncate(end - 1);
    if bytes[start..].trim_ascii().len() > 1 {
        bytes.push(b',');
    }
    bytes.extend_from_slice(members.as_bytes());
    bytes.push(b'}');
}

/// The typed records of a chunk, and for each of their shapes the scanner's description.
pub(super) struct TypedEnds<'r> {
    records: &'r TypedRecords,
    ends: Vec<Option<u32>>,
}

impl<'r> TypedEnds<'r> {
    pub fn new(records: &'r TypedRecords, scanner: &mut Scanner) -> TypedEnds<'r> {
        scanner.typed.clear_if_crowded();
        TypedEnds { records, ends: vec![None; records.shapes.len()] }
    }

    #[inline(never)]
    fn append(
        &mut self,
        record: &BufferedRecord<'_>,
        place: TypedPlace,
        paths: &mut Paths,
        builder: &mut RowBuilder<'_>,
    ) -> Result<(), Box<DecodeError>> {
        let shape = place.shape as usize;
        let keys = || names(&self.records.shapes[shape].keys);
        let end = *self.ends[shape].get_or_insert_with(|| paths.end_of_names(keys(), builder.tables));
        let values = RecordValues { end, tokens: self.records.tokens(place), span: record.span, offset: record.offset };
        append_values(paths, values, record.reading.untyped, builder)
    }
}

/// Decodes every record. Returns the rejected records, and the message index of each accepted one.
pub(super) fn each_record<'m>(
    scanner: &mut Scanner,
    text: &str,
    buffer: &[BufferedRecord<'m>],
    typed: &mut TypedEnds<'_>,
    tables: &InputTables,
    builder: &mut RowBuilder<'m>,
) -> (Vec<InvalidRecord>, Vec<u32>) {
    let mut refused = Vec::new();
    let mut messages = Vec::with_capacity(buffer.len());
    for (index, record) in buffer.iter().enumerate() {
        let (start, end) = record.span;
        let untyped = record.reading.untyped;
        let offset = record.offset;
        builder.set_reading(record.reading);
        builder.set_envelope(record.envelope);
        if let Some(place) = record.typed {
            if let Err(decode_error) = typed.append(record, place, &mut scanner.typed, builder) {
                refused.push(InvalidRecord { index, span: record.span, decode_error });
            }
        } else if try_templates::<false>(scanner, start, Some(end), text.as_bytes(), offset, untyped, builder).is_none()
        {
            let scanned = scanner.record::<false>(&text.as_bytes()[start..], text.len(), tables);
            let taken = match scanned.filter(|scanned| scanned.after == end) {
                Some(scanned) => append_scanned::<false>(
                    scanner,
                    text,
                    LocatedObject { start, record: scanned },
                    tables,
                    untyped,
                    offset,
                    builder,
                ),
                None => Err(invalid::<false>(text.as_bytes(), start, end)),
            };
            if let Err(decode_error) = taken {
                refused.push(InvalidRecord { index, span: record.span, decode_error });
            }
        }
        if builder.records() > messages.len() {
            messages.push(record.message as u32);
        }
    }
    (refused, messages)
}
