//! Connection events, common to both protocol versions.

use super::encoding::Qos;
use super::loss::ConnectionLoss;
use bytes::Bytes;
use rumqttc::v5;
use rumqttc::v5::mqttbytes::v5 as wire5;
use std::time::Duration;

const UNEXPECTED: &str = "the broker sent a packet that is only for servers or for QoS 2";

/// The contents of a successful CONNACK.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) session_present: bool,
    /// The session expiry, if the broker overrides it.
    pub(crate) session_expiry: Option<Duration>,
    /// The keep-alive interval, if the broker overrides it.
    pub(crate) keep_alive: Option<Duration>,
    pub(crate) limits: PublishLimits,
    /// The broker's limit on publishes in flight, if any.
    pub(crate) receive_maximum: Option<u16>,
    /// Whether the broker supports shared subscriptions. Unknown with MQTT 3.1.1.
    pub(crate) shared_subscriptions: Option<bool>,
    pub(crate) has_subscription_ids: bool,
}

/// The publish restrictions that a broker advertises.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PublishLimits {
    /// The maximum packet size.
    pub(crate) packet_bytes: Option<u32>,
    /// Whether QoS 1 is unsupported.
    pub(crate) only_qos_0: bool,
    /// Whether retained messages are unsupported.
    pub(crate) no_retain: bool,
}

/// An incoming PUBLISH.
#[derive(Debug)]
pub(crate) struct ReceivedMessage {
    pub(crate) topic: Bytes,
    pub(crate) payload: Bytes,
    pub(crate) packet_id: u16,
    pub(crate) dup: bool,
    pub(crate) retain: bool,
    pub(crate) qos: Qos,
    /// Whether it has a subscription identifier.
    pub(crate) is_tagged: bool,
    pub(crate) user_properties: Vec<(String, String)>,
}

/// A connection event.
#[derive(Debug)]
pub(crate) enum LinkEvent {
    Accepted(Accepted),
    Arrived(ReceivedMessage),
    /// A SUBACK, with the granted QoS of each filter or the reason for a rejection.
    Subscribed(Result<Vec<Qos>, SubscriptionRefused>),
    /// An UNSUBACK.
    Unsubscribed,
    /// A PUBACK, with the reason if the publish was rejected.
    PubAck {
        packet_id: u16,
        refusal: Option<String>,
        /// Whether the reason is a quota, which passes.
        is_over_quota: bool,
    },
    /// A packet was written to the socket.
    Written(SentPacket),
    /// A PINGRESP.
    Pong,
}

#[derive(Debug)]
pub(crate) enum SentPacket {
    /// A PUBLISH with its packet id, which is 0 for QoS 0.
    Publish(u16),
    /// The number of PUBACK packets in the batch.
    Acknowledgements(u64),
    Ping,
    Disconnect,
}

/// `established`: whether the broker has accepted the connection.
pub(crate) fn event5(packet: wire5::Packet, established: bool) -> Result<LinkEvent, ConnectionLoss> {
    use wire5::{ConnectReturnCode, Packet, PubAckReason, SubscribeReasonCode};
    Ok(match packet {
        Packet::Publish(publish) => LinkEvent::Arrived(ReceivedMessage {
            topic: publish.topic,
            payload: publish.payload,
            packet_id: publish.pkid,
            dup: publish.dup,
            retain: publish.retain,
            qos: qos_from_v5(publish.qos),
            is_tagged: publish
                .properties
                .as_ref()
                .is_some_and(|properties| !properties.subscription_identifiers.is_empty()),
            user_properties: publish.properties.map(|properties| properties.user_properties).unwrap_or_default(),
        }),
        Packet::PubAck(answer) => LinkEvent::PubAck {
            packet_id: answer.pkid,
            is_over_quota: answer.reason == PubAckReason::QuotaExceeded,
            refusal: match answer.reason {
                PubAckReason::Success | PubAckReason::NoMatchingSubscribers => None,
                reason => Some(format!("the broker refused the publish: {reason:?}")),
            },
        },
        Packet::SubAck(answer) => {
            let granted = answer.return_codes.iter().map(|code| match code {
                SubscribeReasonCode::Success(qos) => Ok(qos_from_v5(*qos)),
                refusal => Err(refused(refusal)),
            });
            LinkEvent::Subscribed(granted.collect())
        }
        Packet::UnsubAck(_) => LinkEvent::Unsubscribed,
        Packet::PingResp(_) => LinkEvent::Pong,
        Packet::ConnAck(answer) if answer.code == ConnectReturnCode::Success => LinkEvent::Accepted(accepted5(answer)),
        Packet::ConnAck(answer) => return Err(ConnectionLoss::refused_5(answer.code)),
        Packet::Disconnect(reason) => return Err(ConnectionLoss::disconnected(&reason, established)),
        _ => return Err(ConnectionLoss::other(UNEXPECTED)),
    })
}

pub(crate) fn event311(packet: rumqttc::Packet) -> Result<LinkEvent, ConnectionLoss> {
    use rumqttc::{ConnectReturnCode, Packet, SubscribeReasonCode};
    Ok(match packet {
        Packet::Publish(publish) => LinkEvent::Arrived(ReceivedMessage {
            topic: publish.topic.into(),
            payload: publish.payload,
            packet_id: publish.pkid,
            dup: publish.dup,
            retain: publish.retain,
            qos: qos_from_v311(publish.qos),
            is_tagged: false,
            user_properties: Vec::new(),
        }),
        Packet::PubAck(answer) => LinkEvent::PubAck { packet_id: answer.pkid, refusal: None, is_over_quota: false },
        Packet::SubAck(answer) => {
            let granted = answer.return_codes.iter().map(|code| match code {
                SubscribeReasonCode::Success(qos) => Ok(qos_from_v311(*qos)),
                refusal => Err(refused(refusal)),
            });
            LinkEvent::Subscribed(granted.collect())
        }
        Packet::UnsubAck(_) => LinkEvent::Unsubscribed,
        Packet::PingResp => LinkEvent::Pong,
        Packet::ConnAck(answer) if answer.code != ConnectReturnCode::Success => {
            return Err(ConnectionLoss::refused_311(answer.code));
        }
        Packet::ConnAck(answer) => LinkEvent::Accepted(Accepted {
            session_present: answer.session_present,
            session_expiry: None,
            keep_alive: None,
            limits: PublishLimits::default(),
            receive_maximum: None,
            shared_subscriptions: None,
            has_subscription_ids: false,
        }),
        _ => return Err(ConnectionLoss::other(UNEXPECTED)),
    })
}

fn accepted5(answer: wire5::ConnAck) -> Accepted {
    let session_present = answer.session_present;
    let Some(properties) = answer.properties else {
        return Accepted {
            session_present,
            session_expiry: None,
            keep_alive: None,
            limits: PublishLimits::default(),
            receive_maximum: None,
            shared_subscriptions: Some(true),
            has_subscription_ids: true,
        };
    };
    Accepted {
        session_present,
        session_expiry: properties.session_expiry_interval.map(|seconds| Duration::from_secs(seconds.into())),
        keep_alive: properties.server_keep_alive.map(|seconds| Duration::from_secs(seconds.into())),
        limits: PublishLimits {
            packet_bytes: properties.max_packet_size,
            only_qos_0: properties.max_qos == Some(0),
            no_retain: properties.retain_available == Some(0),
        },
        receive_maximum: properties.receive_max,
        shared_subscriptions: Some(properties.shared_subscription_available != Some(0)),
        has_subscription_ids: properties.subscription_identifiers_available != Some(0),
    }
}

/// The broker has refused a subscription with this reason code.
#[derive(Debug, thiserror::Error)]
#[error("the broker refused the subscription: {0}")]
pub(crate) struct SubscriptionRefused(String);

fn refused(code: &impl std::fmt::Debug) -> SubscriptionRefused {
    SubscriptionRefused(format!("{code:?}"))
}

fn qos_from_v5(qos: v5::mqttbytes::QoS) -> Qos {
    if qos == v5::mqttbytes::QoS::AtMostOnce { Qos::AtMostOnce } else { Qos::AtLeastOnce }
}

fn qos_from_v311(qos: rumqttc::QoS) -> Qos {
    if qos == rumqttc::QoS::AtMostOnce { Qos::AtMostOnce } else { Qos::AtLeastOnce }
}
