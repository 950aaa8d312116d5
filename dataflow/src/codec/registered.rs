//! Schemas from a schema registry, which convert the body of a framed payload to and from JSON.

use super::avro::AvroSchema;
use super::protobuf::write_message;
use super::{DecodedPayload, Rejection, is_envelope};
use crate::decode::MESSAGE_BYTES;
use prost::Message;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde_json::{Map, Value};

const ROOT_FILE: &str = "registered.proto";

pub struct RegistrySchema(SchemaKind);

enum SchemaKind {
    Avro(AvroSchema),
    Protobuf(FileDescriptor),
    /// Payloads are JSON already, and are not validated.
    Json,
}

/// The files of a Protobuf schema, by name.
struct ProtoFiles(Vec<(String, String)>);

impl FileResolver for ProtoFiles {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match self.0.iter().find(|(known, _)| known == name) {
            Some((_, text)) => File::from_source(name, text),
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

impl RegistrySchema {
    pub const JSON: RegistrySchema = RegistrySchema(SchemaKind::Json);

    /// `references` are the names and texts of the schemas that it depends on.
    pub fn avro(text: &str, references: &[(String, String)]) -> Result<RegistrySchema, String> {
        Ok(RegistrySchema(SchemaKind::Avro(AvroSchema::parse(text, references.iter().map(|(_, text)| &**text))?)))
    }

    pub fn protobuf(text: &str, references: &[(String, String)]) -> Result<RegistrySchema, String> {
        let files = references.iter().cloned().chain([(ROOT_FILE.into(), text.into())]).collect();
        let mut compiler = protox::Compiler::with_file_resolver(ProtoFiles(files));
        compiler.open_file(ROOT_FILE).map_err(|error| format!("invalid Protobuf schema: {error}"))?;
        let file = compiler.descriptor_pool().get_file_by_name(ROOT_FILE).expect("it was just compiled");
        Ok(RegistrySchema(SchemaKind::Protobuf(file)))
    }

    /// Converts a body to a JSON object, or to the JSON of an Avro value that is not a record.
    pub fn to_json(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        let mut out = DecodedPayload::default();
        out.reset(MESSAGE_BYTES);
        let decoded = match &self.0 {
            SchemaKind::Json => return Ok(body.to_vec()),
            SchemaKind::Avro(schema) => schema.read(body, &mut out),
            SchemaKind::Protobuf(file) => {
                let mut rest = body;
                let descriptor =
                    message_type(file, &mut rest).ok_or("it has no message at the indexes of the payload")?;
                let message =
                    DynamicMessage::decode(descriptor, rest).map_err(|error| Rejection::invalid("protobuf", error));
                message.and_then(|message| write_message(&message, &mut out))
            }
        };
        decoded.map_err(|rejection| rejection.detail)?;
        Ok(out.records().next().unwrap_or_default().to_vec())
    }

    /// Encodes `json` and appends it as a body. Protobuf uses the schema's first message type.
    pub fn write_body(&self, json: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        match &self.0 {
            SchemaKind::Json => out.extend_from_slice(json),
            SchemaKind::Avro(schema) => schema.write(json, out)?,
            SchemaKind::Protobuf(file) => {
                let descriptor = file.messages().next().ok_or("it has no message")?;
                let mut members: Map<String, Value> =
                    serde_json::from_slice(json).map_err(|_| "the output is not an object")?;
                members.retain(|name, _| !is_envelope(name) || descriptor.get_field_by_name(name).is_some());
                let message = DynamicMessage::deserialize(descriptor, Value::Object(members))
                    .map_err(|error| error.to_string())?;
                out.push(0);
                out.extend(message.encode_to_vec());
            }
        }
        Ok(())
    }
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
