//! Outputs in a checkpoint: those of a sink that a later run is to deliver.
//!
//! An attachment has for each output its number, and topic, id and payload with their lengths before them; then its
//! send options.

use crate::checkpoint::manifest::SinkManifest;
use bytes::Bytes;
use rarog_connectors::message::{Output, SendOptions};

/// The outputs of one sink.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SinkOutputs {
    pub sink: SinkManifest,
    /// In order. The tag of each is its sequence number.
    pub outputs: Vec<Output>,
}

/// Serializes outputs as an attachment.
pub fn bytes(outputs: &[Output]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for Output { topic, payload, rarog_id, options, tag, .. } in outputs {
        bytes.extend_from_slice(&tag.to_le_bytes());
        for part in [topic.as_bytes(), rarog_id.as_bytes(), payload] {
            bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
            bytes.extend_from_slice(part);
        }
        bytes.extend(options.to_bytes());
    }
    bytes
}

/// Parses an attachment. Returns `None` if it is malformed.
pub fn read(mut bytes: &[u8]) -> Option<Vec<Output>> {
    let mut outputs: Vec<Output> = Vec::new();
    while !bytes.is_empty() {
        let tag = number(&mut bytes)?;
        let topic = str::from_utf8(part(&mut bytes)?).ok()?;
        // Most have the topic of the one before.
        let before = outputs.last().map(|output| &output.topic).filter(|before| ***before == *topic);
        let topic = before.cloned().unwrap_or_else(|| topic.into());
        let rarog_id = str::from_utf8(part(&mut bytes)?).ok()?.into();
        let payload = Bytes::copy_from_slice(part(&mut bytes)?);
        let (options, after) = bytes.split_first_chunk::<2>()?;
        outputs.push(Output {
            topic,
            payload,
            rarog_id,
            options: SendOptions::from_bytes(*options),
            tag,
            metadata: None,
        });
        bytes = after;
    }
    Some(outputs)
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
    fn outputs_are_read_as_they_were_written() {
        let output = |tag: u64, topic: &str, payload: &'static [u8]| Output {
            topic: topic.into(),
            payload: Bytes::from_static(payload),
            rarog_id: "id".into(),
            options: SendOptions::from_bytes([u8::from(tag != 1), u8::from(tag == 2)]),
            tag,
            metadata: None,
        };
        let outputs = [output(1, "a", b"x"), output(2, "a", b""), output(u64::MAX, "b/\u{e9}", &[0xFF, 0])];
        let written = bytes(&outputs);
        assert_eq!(read(&written).as_deref(), Some(&outputs[..]));
        let ends: Vec<usize> = (0..=outputs.len()).map(|count| bytes(&outputs[..count]).len()).collect();
        for length in 0..written.len() {
            assert_eq!(read(&written[..length]).is_some(), ends.contains(&length), "cut at {length}");
        }
    }
}
