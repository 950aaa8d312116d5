//! Serializes the undelivered outputs of a sink in a checkpoint.
//!
//! For each output, an attachment has the sequence number, the length-prefixed topic, id and payload, the send
//! options, the key count (0 or 1), the key, the header count, and the header names and values.

use bytes::Bytes;
use rarog_connectors::message::{Output, OutputMetadata, SendOptions};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A sink with undelivered outputs in the checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SinkManifest {
    /// Its client id; empty for outputs that no client has sent.
    pub client: String,
    pub connector: String,
    /// The number of its next output.
    pub next: u64,
    /// The member of a pipeline on several workers that sends them. The primary is 0.
    #[serde(default, skip_serializing_if = "is_primary")]
    pub member: u32,
    /// Whether the outputs come from a backup, and `client` is not one of this pipeline's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
    /// For an at-least-once sink, the operators that write to it. They identify it if it has no client id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writers: Vec<String>,
    /// The number of members, and the threads of each, among which the keys were divided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<(usize, usize)>,
    /// The outputs from this number on have never been sent. They wait for the other outputs to their connector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferred_from: Option<u64>,
}

fn is_primary(member: &u32) -> bool {
    *member == 0
}

/// The outputs of one sink.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SinkOutputs {
    pub sink: SinkManifest,
    /// In order. The tag of each is its sequence number.
    pub outputs: Vec<Output>,
}

impl SinkOutputs {
    /// Returns the number of outputs before the deferred ones.
    pub(crate) fn undeferred(&self) -> usize {
        self.outputs.partition_point(|output| self.sink.deferred_from.is_none_or(|from| output.tag < from))
    }
}

/// The wire format between workers. Restored outputs stay on the primary.
impl Serialize for SinkOutputs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let SinkManifest { client, connector, next, member, writers, layout, deferred_from, .. } = &self.sink;
        (client, connector, next, member, writers, layout, deferred_from, Bytes::from(bytes(&self.outputs)))
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SinkOutputs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SinkOutputs, D::Error> {
        let (client, connector, next, member, writers, layout, deferred_from, outputs) =
            <(_, _, _, _, _, _, _, Bytes)>::deserialize(deserializer)?;
        let outputs = read(&outputs).ok_or_else(|| D::Error::custom("malformed outputs"))?;
        Ok(SinkOutputs {
            sink: SinkManifest { client, connector, next, member, is_restored: false, writers, layout, deferred_from },
            outputs,
        })
    }
}

/// Serializes outputs as an attachment.
pub(crate) fn bytes(outputs: &[Output]) -> Vec<u8> {
    fn add<'p>(bytes: &mut Vec<u8>, number: u64, parts: impl IntoIterator<Item = &'p [u8]>) {
        bytes.extend_from_slice(&number.to_le_bytes());
        for part in parts {
            bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
            bytes.extend_from_slice(part);
        }
    }
    let mut bytes = Vec::new();
    for output in outputs {
        add(&mut bytes, output.tag, [output.topic.as_bytes(), output.rarog_id.as_bytes(), &output.payload]);
        bytes.extend(output.options.to_bytes());
        let OutputMetadata { key, headers, .. } = output.metadata();
        add(&mut bytes, key.is_some().into(), key.as_deref());
        add(
            &mut bytes,
            headers.len() as u64,
            headers.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]),
        );
    }
    bytes
}

/// Parses an attachment. Returns `None` if it is malformed.
pub(crate) fn read(mut bytes: &[u8]) -> Option<Vec<Output>> {
    let mut outputs: Vec<Output> = Vec::new();
    while !bytes.is_empty() {
        let tag = number(&mut bytes)?;
        let topic = str::from_utf8(part(&mut bytes)?).ok()?;
        // Most outputs share the previous output's topic.
        let before = outputs.last().map(|output| &output.topic).filter(|before| ***before == *topic);
        let topic = before.cloned().unwrap_or_else(|| topic.into());
        let rarog_id = str::from_utf8(part(&mut bytes)?).ok()?.into();
        let payload = Bytes::copy_from_slice(part(&mut bytes)?);
        let (options, after) = bytes.split_first_chunk::<2>()?;
        bytes = after;
        let metadata = Some(metadata(&mut bytes)?).filter(|of| *of != OutputMetadata::JSON).map(Box::new);
        outputs.push(Output { topic, payload, rarog_id, options: SendOptions::from_bytes(*options), tag, metadata });
    }
    Some(outputs)
}

fn metadata(bytes: &mut &[u8]) -> Option<OutputMetadata> {
    let key = if number(bytes)? > 0 { Some(Bytes::copy_from_slice(part(bytes)?)) } else { None };
    let count = number(bytes)?;
    let mut text = || str::from_utf8(part(bytes)?).ok();
    let headers = (0..count).map(|_| Some((text()?.into(), text()?.into()))).collect::<Option<_>>()?;
    Some(OutputMetadata { key, headers, ..OutputMetadata::JSON })
}

fn number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, after) = bytes.split_first_chunk::<8>()?;
    *bytes = after;
    Some(u64::from_le_bytes(*number))
}

fn part<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = usize::try_from(number(bytes)?).ok()?;
    let (part, after) = bytes.split_at_checked(length)?;
    *bytes = after;
    Some(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_round_trip() {
        let output = |tag: u64, topic: &str, payload: &'static [u8]| Output {
            topic: topic.into(),
            payload: Bytes::from_static(payload),
            rarog_id: "id".into(),
            options: SendOptions::from_bytes([u8::from(tag != 1), u8::from(tag == 2)]),
            tag,
            metadata: None,
        };
        let mut outputs = [output(1, "a", b"x"), output(2, "a", b""), output(u64::MAX, "b/\u{e9}", &[0xFF, 0])];
        for has_headers in [false, true] {
            if has_headers {
                let key = Some(Bytes::new());
                let headers = [("name".into(), "value".into())].into();
                outputs[1].metadata = Some(Box::new(OutputMetadata { key, headers, ..OutputMetadata::JSON }));
            }
            let written = bytes(&outputs);
            assert_eq!(read(&written).as_deref(), Some(&outputs[..]));
            let ends: Vec<_> = (0..=outputs.len()).map(|count| bytes(&outputs[..count]).len()).collect();
            for length in 0..written.len() {
                assert_eq!(read(&written[..length]).is_some(), ends.contains(&length), "cut at {length}");
            }
        }
    }
}
