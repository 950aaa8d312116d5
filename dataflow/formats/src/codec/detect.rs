//! Guesses the format of payloads, for `rarog look`.

use super::{CODECS, Codec, DecodedPayload, Frame, PayloadDecoder};
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use rarog_columns::limits::message_bytes;
use rarog_plan::codec::{CodecUse, Framing};
use std::sync::Arc;

/// Tries the codecs that need no parameters.
pub struct FormatDetector {
    decoders: Vec<(&'static Codec, Arc<dyn PayloadDecoder>)>,
}

impl Default for FormatDetector {
    fn default() -> FormatDetector {
        let detectable = CODECS.iter().filter(|codec| codec.is_detectable);
        FormatDetector { decoders: detectable.map(|codec| (*codec, (codec.decoder)(&CodecUse::default()))).collect() }
    }
}

impl FormatDetector {
    /// Returns the codec of a payload, and its records as JSON.
    pub fn decode(&self, topic: &str, payload: &[u8]) -> Option<(&'static Codec, Vec<Vec<u8>>)> {
        let payload = crate::unpack::decompressed(payload).ok()?;
        self.decoders.iter().find_map(|(codec, decoder)| {
            let out = decoded(&**decoder, topic, &payload)?;
            // Only stateful codecs check the topic, so a successful decode identifies them.
            (codec.info.is_stateful || is_plausible(&out))
                .then(|| (*codec, out.records().map(|record| record.json().into()).collect()))
        })
    }

    /// Returns the codec of a file that starts with `head`.
    pub fn detect_stream(&self, head: &[u8]) -> Option<&'static Codec> {
        let fits = |(codec, decoder): &&(&Codec, Arc<dyn PayloadDecoder>)| {
            let length = match (codec.info.framing, codec.frame(head)) {
                (Framing::Lines, _) => memchr::memrchr(b'\n', head).unwrap_or(head.len()),
                (_, Frame::Complete(length)) => length,
                _ => return false,
            };
            decoded(&**decoder, "", &head[..length]).is_some_and(|out| is_plausible(&out))
        };
        self.decoders.iter().find(fits).map(|(codec, _)| *codec)
    }
}

fn decoded(decoder: &dyn PayloadDecoder, topic: &str, payload: &[u8]) -> Option<DecodedPayload> {
    let mut out = DecodedPayload::default();
    out.reset(16 * message_bytes());
    decoder.decode(payload, Some(topic), &mut out).ok().map(|()| out)
}

fn is_plausible(out: &DecodedPayload) -> bool {
    !out.is_wrapped && out.records().filter(|record| !record.tokens.is_empty()).count() > out.rejected.len()
}

/// Returns whether a payload consists of well-formed protobuf fields.
pub fn is_like_protobuf(mut payload: &[u8]) -> bool {
    while let Ok((tag, wire_type)) = decode_key(&mut payload) {
        if wire_type == WireType::StartGroup
            || skip_field(wire_type, tag, &mut payload, DecodeContext::default()).is_err()
        {
            return false;
        }
        if payload.is_empty() {
            return true;
        }
    }
    false
}
