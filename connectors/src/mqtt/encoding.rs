//! Encodes MQTT's QoS, retain flag and packet ids in the opaque types of [`crate::message`].
//!
//! Invariant: the encodings never change, because checkpoints store them and output ids are derived from them.

use super::ledger::DeliveryFingerprint;
use crate::message::{MessagePosition, ResumeState, SendOptions};

/// The quality of service of a subscription or a publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Qos {
    /// QoS 0: not acknowledged; messages in flight are lost when the connection closes.
    AtMostOnce,
    /// QoS 1: acknowledged; may be redelivered.
    #[default]
    AtLeastOnce,
}

/// The decoded [`SendOptions`] of an MQTT destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PublishOptions {
    pub qos: Qos,
    /// Whether the broker keeps the message for later subscribers.
    pub retain: bool,
}

impl From<PublishOptions> for SendOptions {
    fn from(PublishOptions { qos, retain }: PublishOptions) -> SendOptions {
        SendOptions::from_bytes([u8::from(qos == Qos::AtLeastOnce), u8::from(retain)])
    }
}

impl From<SendOptions> for PublishOptions {
    fn from(options: SendOptions) -> PublishOptions {
        let [qos, retain] = options.to_bytes();
        PublishOptions { qos: if qos == 0 { Qos::AtMostOnce } else { Qos::AtLeastOnce }, retain: retain != 0 }
    }
}

/// The decoded [`MessagePosition`] of a QoS 1 message. QoS 0 messages have no position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PacketPosition {
    pub packet_id: u16,
    /// The number of the connection that delivered the message.
    pub generation: u64,
}

impl From<PacketPosition> for MessagePosition {
    fn from(position: PacketPosition) -> MessagePosition {
        MessagePosition::new(position.packet_id.into(), position.generation)
    }
}

impl From<MessagePosition> for PacketPosition {
    fn from(position: MessagePosition) -> PacketPosition {
        PacketPosition { packet_id: position.id() as u16, generation: position.context() }
    }
}

/// Serializes the messages that the broker may redeliver: packet id and fingerprint of each, little-endian.
pub(super) fn serialize_seen(seen: &[DeliveryFingerprint]) -> ResumeState {
    let bytes = seen.iter().flat_map(|(id, fingerprint)| id.to_le_bytes().into_iter().chain(fingerprint.to_le_bytes()));
    ResumeState::from_bytes(bytes.collect())
}

pub(super) fn deserialize_seen(state: &ResumeState) -> Vec<DeliveryFingerprint> {
    let (entries, _) = state.as_bytes().as_chunks::<10>();
    let entry =
        |&[low, high, fingerprint @ ..]: &[u8; 10]| (u16::from_le_bytes([low, high]), u64::from_le_bytes(fingerprint));
    entries.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publish_options_keep_their_stored_encoding() {
        for (qos, retain, bytes) in [
            (Qos::AtMostOnce, false, [0, 0]),
            (Qos::AtMostOnce, true, [0, 1]),
            (Qos::AtLeastOnce, false, [1, 0]),
            (Qos::AtLeastOnce, true, [1, 1]),
        ] {
            let options = PublishOptions { qos, retain };
            assert_eq!(SendOptions::from(options).to_bytes(), bytes);
            assert_eq!(PublishOptions::from(SendOptions::from_bytes(bytes)), options);
        }
        assert_eq!(PublishOptions::from(SendOptions::default()), PublishOptions::default());
    }

    #[test]
    fn resume_state_keeps_its_stored_encoding() {
        let seen = [(0x0102, 0x0304), (u16::MAX, u64::MAX)];
        let state = serialize_seen(&seen);
        assert_eq!(state.as_bytes(), [[2, 1, 4, 3, 0, 0, 0, 0, 0, 0], [0xFF; 10]].concat());
        assert_eq!(deserialize_seen(&state), seen);
    }

    #[test]
    fn position_id_is_the_packet_id_on_every_connection() {
        for generation in [1, 2] {
            let position = PacketPosition { packet_id: 7, generation };
            assert_eq!(MessagePosition::from(position).id(), 7);
            assert_eq!(PacketPosition::from(MessagePosition::from(position)), position);
        }
    }
}
