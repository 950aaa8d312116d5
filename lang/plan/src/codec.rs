//! Describes the payload formats that the caller of the compiler implements. JSON, text, CSV and hex are built in.

use crate::value::Type;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub struct SchemaField {
    pub name: String,
    /// The type of its values in an event that does not declare it. Members are `any`.
    pub ty: Type,
}

/// Describes a codec to the checker.
#[derive(Clone, Copy, Debug)]
pub struct CodecInfo {
    /// The value of `format:` that selects it.
    pub name: &'static str,
    /// Whether `.to` can use it. `.from` can use all codecs.
    pub writes: bool,
    pub framing: Framing,
    /// Whether payloads determine their event type as JSON does. If not, they have the type of their `.from`.
    pub names_event_type: bool,
    /// Whether decoding a message depends on earlier messages.
    pub is_stateful: bool,
    /// Whether its records have an event time that needs no declaration.
    pub has_times: bool,
    /// The parameters of `.from` and `.to` that it takes.
    pub parameters: &'static [&'static str],
    /// Validates the parameters of a `.from`.
    pub check: fn(&CodecUse) -> Result<(), String>,
    /// Returns the fields that a schema gives to records of an event type, if it limits them.
    pub fields: fn(&CodecUse, &str) -> Option<Vec<SchemaField>>,
}

/// How a byte stream is split into payloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    Lines,
    /// Each payload encodes its own length.
    SelfDelimiting,
    /// It cannot be split, so the transport must deliver messages.
    Messages,
}

/// A codec with the parameters of one `.from` or `.to`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CodecUse {
    pub name: Arc<str>,
    /// See [`CodecInfo::is_stateful`].
    pub is_stateful: bool,
    /// A `data:` URL.
    pub schema: Option<Arc<str>>,
    /// The name of a message type in the schema.
    pub message: Option<Arc<str>>,
    /// Whether to ask senders to resend state that the decoder has missed.
    pub rebirth: bool,
    pub measurement: Option<Measurement>,
    pub tags: Vec<Arc<str>>,
    /// The integer fields that are written as unsigned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsigned: Vec<Arc<str>>,
}

/// The `measurement:` of a `.to`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Measurement {
    Constant(Arc<str>),
    Field(Arc<str>),
}
