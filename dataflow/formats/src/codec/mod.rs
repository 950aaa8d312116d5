//! Payload formats other than JSON, text, CSV and hex. A format is one module and one entry in [`CODECS`].
//!
//! A decoder hands typed values to a [`DecodedPayload`], so that declarations, event time and limits work as for JSON
//! (docs/adr/0021-formats-hand-over-typed-values.md). Codecs know nothing about connectors.

#[cfg(feature = "avro")]
#[cfg_attr(not(feature = "protobuf"), expect(dead_code, reason = "only the registry resolves schemas"))]
mod avro;
mod bytes;
mod cbor;
mod decoded;
mod detect;
mod influx;
#[cfg(any(test, not(all(feature = "avro", feature = "protobuf"))))]
mod left_out;
pub(crate) mod logical;
mod msgpack;
#[cfg(feature = "protobuf")]
mod protobuf;
mod record_names;
#[cfg(all(feature = "avro", feature = "protobuf"))]
mod registered;
mod sparkplug;
mod typed_record;

#[cfg(feature = "arrow")]
pub(crate) use decoded::shortest_float;
pub(crate) use decoded::{DecodedPayload, Rejection};
pub use detect::{FormatDetector, is_like_protobuf};
pub(crate) use record_names::{NAMES_MEMBER, RecordNames};
#[cfg(all(feature = "avro", feature = "protobuf"))]
pub use registered::{RegisteredText, RegistrySchema};
pub(crate) use typed_record::{KEY_END, TypedRecord, names, write_member};

use data_encoding::BASE64;
use jiff::tz::TimeZone;
#[cfg(not(feature = "avro"))]
use left_out as avro;
#[cfg(not(feature = "protobuf"))]
use left_out as protobuf;
use rarog_plan::codec::{CodecInfo, CodecUse, Framing};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// All codecs, in the order in which [`FormatDetector`] tries them.
pub static CODECS: [&Codec; 7] =
    [&sparkplug::CODEC, &msgpack::CODEC, &cbor::CODEC, &influx::CODEC, &PROTOBUF, &AVRO, &bytes::CODEC];

// These formats are declared here because their modules are optional.
static AVRO: Codec = Codec {
    info: CodecInfo {
        writes: true,
        names_event_type: true,
        parameters: &["schema"],
        check: avro::check,
        fields: avro::fields,
        ..info("avro", Framing::Messages)
    },
    is_detectable: false,
    is_verbatim: true,
    decoder: avro::decoder,
    frame: None,
    encoder: Some(CodecEncoder { content_type: "application/avro", is_batchable: false, encode: avro::encode }),
};

static PROTOBUF: Codec = Codec {
    info: CodecInfo {
        parameters: &["schema", "message"],
        check: protobuf::check,
        fields: protobuf::fields,
        ..info("protobuf", Framing::Messages)
    },
    is_detectable: false,
    is_verbatim: false,
    decoder: protobuf::decoder,
    frame: None,
    encoder: None,
};

/// Returns the descriptions that the compiler needs.
pub fn infos() -> &'static [CodecInfo] {
    static INFOS: LazyLock<Vec<CodecInfo>> = LazyLock::new(|| CODECS.iter().map(|codec| codec.info).collect());
    &INFOS
}

/// Looks up a codec that the checker has accepted.
pub fn named(name: &str) -> &'static Codec {
    CODECS.iter().find(|codec| codec.info.name == name).expect("plans name only registered codecs")
}

/// Reads an Avro schema (`.avsc` or `.json`), a `.proto` file with its imports, or a descriptor set, and returns it as
/// a `data:` URL.
pub fn inline_schema(path: &Path) -> Result<String, String> {
    if !std::fs::metadata(path).map_err(|error| error.to_string())?.is_file() {
        return Err("it is not a regular file".into());
    }
    let bytes = if path.extension().is_some_and(|extension| extension == "avsc" || extension == "json") {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
        text.trim_start_matches('\u{feff}').into()
    } else {
        protobuf::descriptors(path)?
    };
    Ok(format!("data:;base64,{}", BASE64.encode(&bytes)))
}

fn schema_bytes(settings: &CodecUse) -> Result<Vec<u8>, &'static str> {
    let encoded = settings.schema.as_deref().and_then(|url| url.split_once(";base64,")).map(|(_, encoded)| encoded);
    encoded
        .and_then(|encoded| BASE64.decode(encoded.as_bytes()).ok())
        .ok_or("schema must be a path in quotes, or \"data:;base64,…\"")
}

/// Returns whether `member` is an envelope field, which every output has and a schema may omit.
#[cfg(any(feature = "avro", feature = "protobuf"))]
fn is_envelope(member: &str) -> bool {
    matches!(member, "event_type" | "timestamp")
}

/// A payload format.
#[derive(Debug)]
pub struct Codec {
    pub info: CodecInfo,
    /// Whether a payload that decodes without error is probably in this format.
    is_detectable: bool,
    /// Whether payloads are taken verbatim, even if they look compressed.
    pub(crate) is_verbatim: bool,
    /// Creates the decoder for parameters that [`CodecInfo::check`] has accepted.
    pub(crate) decoder: fn(&CodecUse) -> Arc<dyn PayloadDecoder>,
    /// Finds the end of the first payload in a stream. Required for [`Framing::SelfDelimiting`].
    frame: Option<fn(&[u8]) -> Frame>,
    pub(crate) encoder: Option<CodecEncoder>,
}

/// Describes a stateless, decode-only codec without parameters.
const fn info(name: &'static str, framing: Framing) -> CodecInfo {
    CodecInfo {
        name,
        writes: false,
        framing,
        names_event_type: false,
        is_stateful: false,
        has_times: false,
        parameters: &[],
        check: |_| Ok(()),
        fields: |_, _| None,
    }
}

impl Codec {
    /// Finds the end of the first payload in a stream.
    pub fn frame(&self, stream: &[u8]) -> Frame {
        self.frame.map_or(Frame::Invalid, |frame| frame(stream))
    }
}

/// The first payload in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The payload's length in bytes.
    Complete(usize),
    Incomplete,
    Invalid,
}

pub(crate) trait PayloadDecoder: Debug + Send + Sync {
    /// Appends the records of a payload. After an error, the caller discards them and rejects the whole payload.
    fn decode(&self, payload: &[u8], topic: Option<&str>, out: &mut DecodedPayload) -> Result<(), Rejection>;

    /// Saves the decoder's state to a checkpoint.
    fn save(&self, _state: &mut CodecState) {}

    fn restore(&self, _state: &CodecState) {}
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CodecEncoder {
    /// The media type.
    pub content_type: &'static str,
    /// Whether several payloads can be joined by line breaks and resent idempotently.
    pub is_batchable: bool,
    pub encode: fn(&CodecUse, &OutputValue<'_>, &mut Vec<u8>) -> Result<(), EncodeError>,
}

/// The contents of an output to encode.
pub(crate) struct OutputValue<'v> {
    pub event: &'v Arc<str>,
    /// The event time in ns.
    pub time: i64,
    /// The `body:`, or the fields of the record as a map.
    pub value: &'v Value,
    pub is_body: bool,
    /// The fields of the stream. Those that the record lacks are null.
    #[cfg_attr(not(feature = "avro"), expect(dead_code))]
    pub fields: &'v [Arc<str>],
    /// The zone of local times.
    #[cfg_attr(not(feature = "avro"), expect(dead_code))]
    pub time_zone: Option<&'v TimeZone>,
}

impl OutputValue<'_> {
    /// Returns the value that JSON would contain: a body, or the record after its event type and timestamp.
    fn flat(&self) -> Value {
        let (Value::Map(fields), false) = (self.value, self.is_body) else { return self.value.clone() };
        let envelope = [("event_type", Value::Str(self.event.clone())), ("timestamp", Value::Time(self.time))];
        let envelope = envelope.into_iter().filter(|(name, _)| !fields.contains_key(*name));
        let fields = fields.iter().map(|(name, value)| (name.clone(), value.clone()));
        Value::Map(Arc::new(envelope.map(|(name, value)| (name.into(), value)).chain(fields).collect()))
    }
}

/// A record cannot be expressed in a format. Its output becomes a dead letter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EncodeError(pub(crate) String);

/// The checkpointed state of stateful decoders.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CodecState {
    #[serde(default)]
    sparkplug: sparkplug::EdgeNodes,
}

impl CodecState {
    pub fn is_empty(&self) -> bool {
        self.sparkplug.is_empty()
    }
}

/// A message that a decoder asks its source to publish, at most once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub topic: String,
    pub payload: Vec<u8>,
}
