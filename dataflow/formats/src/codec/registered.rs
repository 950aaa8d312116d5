//! Schemas from a schema registry, which convert the body of a framed payload to and from JSON.

use super::avro::{AvroSchema, WriteOptions};
use super::protobuf::{compile_texts, write_json, write_message};
use super::{DecodedPayload, Rejection};
use crate::codec::record_names::with_names;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor};
use rarog_columns::json::value::read;
use rarog_columns::limits::message_bytes;
use rarog_plan::time_zone;
use rarog_plan::value::text::to_text;
use rarog_plan::value::written_time::TimeReader;

/// The text of a schema.
#[derive(Clone, Copy)]
pub struct RegisteredText<'t> {
    pub text: &'t str,
    /// The names and texts of the schemas that it depends on.
    pub references: &'t [(String, String)],
}

pub struct RegistrySchema(SchemaKind);

enum SchemaKind {
    Avro(AvroSchema),
    Protobuf(FileDescriptor),
    /// Payloads are JSON already, and are not validated.
    Json,
}

impl RegistrySchema {
    pub const JSON: RegistrySchema = RegistrySchema(SchemaKind::Json);

    /// `latest` is a later version, whose defaults and aliases apply. It is ignored if it is invalid.
    pub fn avro(own: RegisteredText<'_>, latest: Option<RegisteredText<'_>>) -> Result<RegistrySchema, String> {
        let parse = |of: RegisteredText<'_>| AvroSchema::parse(of.text, of.references.iter().map(|(_, text)| &**text));
        let mut schema = parse(own)?;
        if let Some(Ok(latest)) = latest.map(parse) {
            schema.evolve(&latest);
        }
        Ok(RegistrySchema(SchemaKind::Avro(schema)))
    }

    pub fn protobuf(own: RegisteredText<'_>) -> Result<RegistrySchema, String> {
        Ok(RegistrySchema(SchemaKind::Protobuf(compile_texts(own.text, own.references)?)))
    }

    /// Converts a body to a JSON object that keeps the name of its record and its logical types. A key keeps neither.
    pub fn to_json(&self, body: &[u8], is_key: bool) -> Result<Vec<u8>, String> {
        let mut out = DecodedPayload::default();
        out.reset(message_bytes());
        let decoded = match &self.0 {
            SchemaKind::Json => return Ok(body.to_vec()),
            SchemaKind::Avro(schema) => schema.read(body, true, &mut out),
            SchemaKind::Protobuf(file) => {
                let mut rest = body;
                let descriptor =
                    message_type(file, &mut rest).ok_or("it has no message at the indexes of the payload")?;
                out.name_record(descriptor.name(), true);
                let message =
                    DynamicMessage::decode(descriptor, rest).map_err(|error| Rejection::invalid("protobuf", error));
                message.and_then(|message| write_message(&message, &mut out))
            }
        };
        decoded.map_err(|rejection| rejection.detail)?;
        Ok(json_of(&out, is_key))
    }

    /// Converts the first of several Avro values, and returns it with its length.
    pub fn first_to_json(&self, values: &[u8]) -> Result<(Vec<u8>, usize), String> {
        let SchemaKind::Avro(schema) = &self.0 else { return Err("the schema is not Avro".into()) };
        let mut out = DecodedPayload::default();
        // Checkpoints have positions in this text, so its length cannot change.
        out.has_plain_counts = true;
        // The decoder rejects a large record, and the ones after it can still be read.
        out.reset(64 * message_bytes());
        let length = schema.read_first(values, true, &mut out).map_err(|rejection| rejection.detail)?;
        Ok((json_of(&out, false), length))
    }

    /// Encodes `json` and appends it as a body. Protobuf uses the schema's first message type. `has_field` returns whether
    /// the stream has a field, and `zone` applies to dates and local times.
    pub fn write_body(
        &self,
        json: &[u8],
        has_field: &dyn Fn(&str) -> bool,
        zone: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        match &self.0 {
            SchemaKind::Json => out.extend_from_slice(json),
            SchemaKind::Avro(schema) => {
                schema.write(
                    json,
                    WriteOptions { has_field, time_zone: zone.and_then(time_zone::find).as_ref() },
                    out,
                )?;
            }
            SchemaKind::Protobuf(file) => {
                out.push(0);
                write_json(file.messages().next().ok_or("it has no message")?, json, out)?;
            }
        }
        Ok(())
    }
}

fn json_of(out: &DecodedPayload, is_key: bool) -> Vec<u8> {
    let json = out.records().next().map(|record| record.json()).unwrap_or_default();
    let json = match out.names() {
        _ if is_key && json.contains(rarog_columns::json::marked::MARK) => {
            to_text(&read(&json, &TimeReader::default()))
        }
        Some(names) if !is_key => with_names(&json, names.list),
        _ => json,
    };
    json.into()
}

/// Reads the path to a message type: a count and as many indexes, all zigzag varints. An empty path means the first.
fn message_type(file: &FileDescriptor, rest: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || {
        prost::encoding::decode_varint(rest).ok().filter(|zigzag| zigzag & 1 == 0).map(|zigzag| (zigzag >> 1) as usize)
    };
    let count = next()?;
    let first = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    // The entry types of maps are not in the schema's text, and so have no index.
    (1..count).try_fold(first, |outer, _| outer.child_messages().filter(|child| !child.is_map_entry()).nth(next()?))
}
