//! Serializes and parses the packets of MQTT 5 and 3.1.1.
//!
//! rumqttc has separate types for each version; only this file, `events.rs` and `loss.rs` use them. With 3.1.1, the
//! features of version 5 are omitted: output ids, limits, expiry and reason codes.

use super::config::Protocol;
use super::encoding::{PublishOptions, Qos};
use super::events::{LinkEvent, event5, event311};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::{ECHO_PROPERTY, MAX_PACKET_BYTES};
use crate::message::ID_PROPERTY;
use crate::message::Output;
use bytes::{BufMut, BytesMut};
use rumqttc::v5::mqttbytes::{self as bytes5, v5 as wire5};
use std::io;

/// The protocol's maximum packet size. With 3.1.1 a client cannot request a lower limit, and an unread packet is
/// redelivered forever.
const LARGEST_PACKET_BYTES: usize = 268_435_455 + 5;
pub(super) const PING: [u8; 2] = [0xC0, 0];
const DISCONNECT: u8 = 0xE0;
const USER_PROPERTY: u8 = 0x26;

/// Whether a subscription requests retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retained {
    Wanted,
    /// Request them even if the session has already received them.
    Again,
    Unwanted,
}

#[derive(Clone)]
pub(super) struct SubscribeRequest {
    pub filters: Vec<(String, Qos)>,
    pub retained: Retained,
    /// Whether its messages are to carry a subscription identifier.
    pub is_tagged: bool,
}

/// A packet that is to be sent, without its packet id.
pub(super) enum Request {
    Subscribe(SubscribeRequest),
    Unsubscribe(String),
    Acknowledge(u16),
    /// An output, and the mark of its echo.
    Publish(Output, Option<String>),
    /// Unlike the pings of the keep-alive, it does not time out.
    Ping,
    Disconnect,
}

pub(super) struct PacketCodec {
    protocol: Protocol,
    /// The broker's maximum packet size.
    limit: u32,
    is_accepted: bool,
}

impl PacketCodec {
    pub(super) fn new(protocol: Protocol) -> PacketCodec {
        PacketCodec { protocol, limit: MAX_PACKET_BYTES, is_accepted: false }
    }

    /// Classifies a socket error or EOF.
    pub(super) fn loss(&self, error: Option<&io::Error>) -> ConnectionLoss {
        ConnectionLoss::from_socket(error, self.protocol, self.is_accepted)
    }

    /// Takes the first packet of the input, if it is complete.
    pub(super) fn parse(&mut self, input: &mut BytesMut) -> Result<Option<LinkEvent>, ConnectionLoss> {
        // A DISCONNECT may omit its properties and its reason (3.14.2), which rumqttc does not accept.
        match (self.protocol, &input[..]) {
            (Protocol::V5, [DISCONNECT, 0, ..]) => *input = [DISCONNECT, 2, 0, 0][..].into(),
            (Protocol::V5, [DISCONNECT, 1, reason, ..]) => *input = [DISCONNECT, 2, *reason, 0][..].into(),
            _ => {}
        }
        // rumqttc also reports missing bytes for a complete packet whose content is cut short, after consuming it.
        let length = input.len();
        let missing = match self.protocol {
            Protocol::V5 => match wire5::Packet::read(input, Some(MAX_PACKET_BYTES)) {
                Ok(packet) => return event5(packet, self.is_accepted).map(|event| Some(self.observe(event))),
                Err(bytes5::Error::InsufficientBytes(missing)) if input.len() == length => missing,
                Err(error) => return Err(ConnectionLoss::malformed(&error, self.protocol, self.is_accepted)),
            },
            Protocol::V311 => match rumqttc::Packet::read(input, LARGEST_PACKET_BYTES) {
                Ok(packet) => return event311(packet).map(|event| Some(self.observe(event))),
                Err(rumqttc::Error::InsufficientBytes(missing)) if input.len() == length => missing,
                Err(error) => return Err(ConnectionLoss::malformed(&error, self.protocol, self.is_accepted)),
            },
        };
        input.reserve(missing);
        Ok(None)
    }

    fn observe(&mut self, event: LinkEvent) -> LinkEvent {
        if let LinkEvent::Accepted(accepted) = &event {
            self.is_accepted = true;
            self.limit = self.limit.min(accepted.limits.packet_bytes.unwrap_or(u32::MAX));
        }
        event
    }

    pub(super) fn connect(&self, options: &ClientOptions, output: &mut BytesMut) -> Result<(), ConnectionLoss> {
        let ClientOptions { config, terms, .. } = options;
        let client_id = config.client_id.clone();
        let keep_alive = options.keep_alive().as_secs() as u16;
        let password = config.password_file.or(&config.password);
        let login = config.username.as_deref().map(|name| (name, password.as_deref().unwrap_or_default()));
        if self.protocol == Protocol::V311 {
            let login = login.map(|(name, password)| rumqttc::Login::new(name, password));
            let connect = rumqttc::Connect::new(client_id);
            let connect = rumqttc::Connect { keep_alive, clean_session: terms.clean_start, login, ..connect };
            return self.write311(&rumqttc::Packet::Connect(connect), output);
        }
        let properties = Some(wire5::ConnectProperties {
            session_expiry_interval: Some(u32::try_from(terms.expiry.as_secs()).unwrap_or(u32::MAX)),
            receive_maximum: Some(terms.receive_maximum.max(1)),
            max_packet_size: Some(MAX_PACKET_BYTES),
            ..wire5::ConnectProperties::new()
        });
        let connect = wire5::Connect { client_id, keep_alive, clean_start: terms.clean_start, properties };
        let login = login.map(|(name, password)| wire5::Login::new(name, password));
        self.write5(&wire5::Packet::Connect(connect, None, login), output)
    }

    pub(super) fn serialize(&self, request: &Request, pkid: u16, output: &mut BytesMut) -> Result<(), ConnectionLoss> {
        match (request, self.protocol) {
            (Request::Publish(message, mark), _) => return self.publish(message, mark.as_deref(), pkid, output),
            (Request::Acknowledge(packet_id), _) => output.put_u32(0x4002_0000 | u32::from(*packet_id)),
            (Request::Ping, _) => output.put_slice(&PING),
            (Request::Disconnect, _) => output.put_u16(0xE000),
            (Request::Subscribe(SubscribeRequest { filters, retained, is_tagged }), Protocol::V5) => {
                let properties =
                    is_tagged.then(|| wire5::SubscribeProperties { id: Some(1), user_properties: Vec::new() });
                let filters = filters.iter().map(|(topic, qos)| filter5(topic, *qos, *retained)).collect();
                self.write5(&wire5::Packet::Subscribe(wire5::Subscribe { pkid, filters, properties }), output)?;
            }
            (Request::Subscribe(SubscribeRequest { filters, .. }), Protocol::V311) => {
                let filters = filters.iter().map(|(topic, qos)| filter311(topic, *qos)).collect();
                self.write311(&rumqttc::Packet::Subscribe(rumqttc::Subscribe { pkid, filters }), output)?;
            }
            (Request::Unsubscribe(filter), Protocol::V5) => {
                let unsubscribe = wire5::Unsubscribe { pkid, ..wire5::Unsubscribe::new(filter, None) };
                self.write5(&wire5::Packet::Unsubscribe(unsubscribe), output)?;
            }
            (Request::Unsubscribe(filter), Protocol::V311) => {
                let unsubscribe = rumqttc::Unsubscribe { pkid, ..rumqttc::Unsubscribe::new(filter) };
                self.write311(&rumqttc::Packet::Unsubscribe(unsubscribe), output)?;
            }
        }
        Ok(())
    }

    /// Encodes a PUBLISH by hand, because rumqttc's packet type needs four allocations.
    fn publish(&self, message: &Output, mark: Option<&str>, id: u16, out: &mut BytesMut) -> Result<(), ConnectionLoss> {
        let PublishOptions { qos, retain } = message.options.into();
        let has_id = qos == Qos::AtLeastOnce;
        let has_properties = self.protocol == Protocol::V5;
        let rarog_id = Some(&*message.rarog_id).filter(|id| !id.is_empty());
        let properties = [(ID_PROPERTY, rarog_id), (ECHO_PROPERTY, mark)];
        let properties = properties.iter().filter_map(|(name, value)| Some((*name, value.filter(|_| has_properties)?)));
        let property_bytes = properties.clone().map(|(name, value)| 5 + name.len() + value.len()).sum();
        let length = 2 + message.topic.len() + if has_id { 2 } else { 0 } + message.payload.len();
        let length = length + if has_properties { varint_bytes(property_bytes) + property_bytes } else { 0 };
        let texts = properties.clone().map(|(_, value)| value).chain([&*message.topic]);
        if texts.map(str::len).any(|bytes| bytes > u16::MAX.into()) {
            return Err(ConnectionLoss::other("cannot send a topic or a property of more than 65535 bytes"));
        }
        let bytes = 1 + varint_bytes(length) + length;
        let limit = self.limit;
        if bytes > limit as usize {
            return Err(ConnectionLoss::other(format!("cannot send a packet of {bytes} bytes: the limit is {limit}")));
        }
        out.reserve(bytes);
        out.put_u8(0x30 | u8::from(has_id) << 1 | u8::from(retain));
        put_varint(out, length);
        put_text(out, &message.topic);
        if has_id {
            out.put_u16(id);
        }
        if has_properties {
            put_varint(out, property_bytes);
        }
        for (name, value) in properties {
            out.put_u8(USER_PROPERTY);
            put_text(out, name);
            put_text(out, value);
        }
        out.put_slice(&message.payload);
        Ok(())
    }

    fn write5(&self, packet: &wire5::Packet, output: &mut BytesMut) -> Result<(), ConnectionLoss> {
        packet.write(output, Some(self.limit)).map(drop).map_err(|error| ConnectionLoss::other(error.to_string()))
    }

    fn write311(&self, packet: &rumqttc::Packet, output: &mut BytesMut) -> Result<(), ConnectionLoss> {
        packet.write(output, self.limit as usize).map(drop).map_err(|error| ConnectionLoss::other(error.to_string()))
    }
}

fn varint_bytes(value: usize) -> usize {
    value.max(1).ilog2() as usize / 7 + 1
}

fn put_varint(output: &mut BytesMut, mut value: usize) {
    while value >= 0x80 {
        output.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    output.put_u8(value as u8);
}

fn put_text(output: &mut BytesMut, text: &str) {
    output.put_u16(text.len() as u16);
    output.put_slice(text.as_bytes());
}

fn filter5(topic: &str, qos: Qos, retained: Retained) -> wire5::Filter {
    let qos = if qos == Qos::AtMostOnce { bytes5::QoS::AtMostOnce } else { bytes5::QoS::AtLeastOnce };
    let retain_forward_rule = match retained {
        Retained::Wanted => wire5::RetainForwardRule::OnNewSubscribe,
        Retained::Again => wire5::RetainForwardRule::OnEverySubscribe,
        Retained::Unwanted => wire5::RetainForwardRule::Never,
    };
    wire5::Filter { retain_forward_rule, ..wire5::Filter::new(topic, qos) }
}

fn filter311(topic: &str, qos: Qos) -> rumqttc::SubscribeFilter {
    let qos = if qos == Qos::AtMostOnce { rumqttc::QoS::AtMostOnce } else { rumqttc::QoS::AtLeastOnce };
    rumqttc::SubscribeFilter::new(topic.to_owned(), qos)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    fn output(qos: Qos, retain: bool, rarog_id: &str, bytes: usize) -> Output {
        let options = PublishOptions { qos, retain }.into();
        let payload = vec![7; bytes].into();
        Output { topic: "a/b".into(), payload, rarog_id: rarog_id.into(), options, tag: 0, metadata: None }
    }

    #[test]
    fn publish_round_trips_at_length_boundaries() {
        let long_id = "x".repeat(120);
        let variants = [(Qos::AtMostOnce, true, "", None), (Qos::AtLeastOnce, false, &*long_id, Some("mark"))];
        for protocol in [Protocol::V5, Protocol::V311] {
            for (qos, retain, id, mark) in variants {
                for bytes in (0..140).chain(16_200..16_390).chain([2_097_152]) {
                    let sent = output(qos, retain, id, bytes);
                    let mut buffer = BytesMut::new();
                    let mut codec = PacketCodec::new(protocol);
                    let packet_id = 258 * u16::from(qos == Qos::AtLeastOnce);
                    codec.publish(&sent, mark, packet_id, &mut buffer).expect("it is small");
                    let Ok(Some(LinkEvent::Arrived(got))) = codec.parse(&mut buffer) else { panic!("{bytes} bytes") };
                    assert_eq!((got.qos, got.retain, got.packet_id), (qos, retain, packet_id));
                    assert!(got.topic == "a/b" && got.payload == sent.payload && buffer.is_empty());
                    let properties: Vec<_> = got.user_properties.iter().map(|(n, v)| (&**n, &**v)).collect();
                    let expected = mark.filter(|_| protocol == Protocol::V5);
                    let expected = expected.map(|mark| vec![(ID_PROPERTY, id), (ECHO_PROPERTY, mark)]);
                    assert_eq!(properties, expected.unwrap_or_default());
                }
            }
        }
    }

    #[test]
    fn oversized_publish_writes_nothing() {
        let codec = PacketCodec { limit: 20, ..PacketCodec::new(Protocol::V5) };
        let mut buffer = BytesMut::new();
        let written = codec.publish(&output(Qos::AtMostOnce, false, "", 13), None, 0, &mut buffer);
        assert_fails(written.map_err(|loss| loss.reason), "the limit is 20");
        assert!(buffer.is_empty());
        codec.publish(&output(Qos::AtMostOnce, false, "", 12), None, 0, &mut buffer).expect("it fits");
        assert_eq!(buffer.len(), 20);
    }
}
