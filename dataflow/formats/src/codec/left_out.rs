//! Replaces a codec whose cargo feature is off. Programs that name the format still compile and run on JSON events.
//! A payload in the format becomes a dead letter.

use super::{DecodedPayload, PayloadDecoder, Rejection, schema_bytes};
use crate::reason::Reason;
use rarog_plan::codec::{CodecUse, SchemaField};
use std::sync::Arc;

fn missing_feature(format: &str) -> String {
    format!("this build lacks the {format} format; enable the cargo feature `{format}`")
}

#[derive(Debug)]
struct LeftOutDecoder(Arc<str>);

impl PayloadDecoder for LeftOutDecoder {
    fn decode(&self, _: &[u8], _: Option<&str>, _: &mut DecodedPayload) -> Result<(), Rejection> {
        Err(Rejection { reason: Reason::BadPayload, detail: missing_feature(&self.0) })
    }
}

pub(super) fn check(settings: &CodecUse) -> Result<(), String> {
    schema_bytes(settings).map(drop).map_err(String::from)
}

pub(super) fn fields(_: &CodecUse, _: &str) -> Option<Vec<SchemaField>> {
    None
}

pub(super) fn decoder(settings: &CodecUse) -> Arc<dyn PayloadDecoder> {
    Arc::new(LeftOutDecoder(settings.name.clone()))
}

#[cfg(not(feature = "avro"))]
pub(super) fn encode(
    settings: &CodecUse,
    _: &super::OutputValue<'_>,
    _: &mut Vec<u8>,
) -> Result<(), super::EncodeError> {
    Err(super::EncodeError(missing_feature(&settings.name)))
}

#[cfg(not(feature = "protobuf"))]
pub(super) fn descriptors(_: &std::path::Path) -> Result<Vec<u8>, String> {
    Err(missing_feature("protobuf"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_names_the_feature() {
        let settings =
            CodecUse { name: "avro".into(), schema: Some("data:;base64,e30=".into()), ..CodecUse::default() };
        // Checks the signatures even in a build with all features.
        let info = rarog_plan::codec::CodecInfo { check, fields, ..crate::codec::AVRO.info };
        assert_eq!((info.check)(&settings), Ok(()));
        assert!((info.fields)(&settings, "E").is_none());
        let rejection = decoder(&settings).decode(b"x", None, &mut DecodedPayload::default()).unwrap_err();
        assert_eq!(rejection.detail, "this build lacks the avro format; enable the cargo feature `avro`");
    }
}
