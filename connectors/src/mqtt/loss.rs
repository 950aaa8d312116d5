//! Why a connection was lost or not made, for people and for the watch over client ids.
//!
//! The client library says it in two sets of types, one for each version of the protocol, and wraps what sockets say.

use super::takeover::EndKind;
use crate::tls;
use rumqttc::v5::mqttbytes::v5::{ConnectReturnCode, DisconnectReasonCode};
use rumqttc::{StateError, v5};
use std::error::Error;

/// How the parameters of connectors name certificates.
const NAMES: tls::TlsSettingNames = tls::TlsSettingNames { ca: "ca_file", identity: "cert_file and key_file" };
const CLOSED: &str = "the broker closed the connection";
pub(super) const REFUSED: &str = "the broker refused the connection";
const USE_311: &str = "if the broker does not support MQTT 5 (NATS, RabbitMQ before 3.13), set protocol: \"3.1.1\"";

#[derive(Debug)]
pub(crate) struct ConnectionLoss {
    pub(crate) reason: String,
    pub(crate) kind: EndKind,
}

impl ConnectionLoss {
    pub(crate) fn other(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), kind: EndKind::Other }
    }

    /// Of a connection that speaks version 5; `established`: whether the broker had accepted it.
    pub(crate) fn of_5(error: &v5::ConnectionError, established: bool) -> Self {
        use v5::ConnectionError::{ConnectionRefused, MqttState};
        let loss = match error {
            MqttState(v5::StateError::ServerDisconnect { reason_code, reason_string }) => {
                let text = reason_string.as_deref().unwrap_or_default();
                let reason = format!("{CLOSED}: {reason_code:?} {text}").trim_end().to_owned();
                Self { reason, kind: if established { kind_of(*reason_code) } else { EndKind::Refused } }
            }
            MqttState(v5::StateError::ConnectionAborted) => Self::closed(established),
            // This error does not name its cause as one.
            MqttState(v5::StateError::Deserialization(error)) => Self::broken(error, established),
            ConnectionRefused(code) => Self::refused(code),
            other => Self::broken(other, established),
        };
        let may_be_version = match error {
            ConnectionRefused(code) => *code == ConnectReturnCode::UnsupportedProtocolVersion,
            MqttState(v5::StateError::ServerDisconnect { .. }) => false,
            // The CONNACK of MQTT 3.1.1 is too short to be parsed.
            MqttState(v5::StateError::Deserialization(cause)) if !matches!(cause, v5::mqttbytes::Error::Io(_)) => {
                !established
            }
            _ => loss.kind == EndKind::Refused,
        };
        if may_be_version { Self { reason: format!("{}; {USE_311}", loss.reason), ..loss } } else { loss }
    }

    /// Of a connection that speaks version 3.1.1.
    pub(crate) fn of_311(error: &rumqttc::ConnectionError, established: bool) -> Self {
        use rumqttc::ConnectionError::{ConnectionRefused, MqttState};
        match error {
            MqttState(StateError::ConnectionAborted) => Self::closed(established),
            ConnectionRefused(code) => Self::refused(code),
            other => Self::broken(other, established),
        }
    }

    fn refused(code: &impl std::fmt::Debug) -> Self {
        Self { reason: format!("{REFUSED}: {code:?}"), kind: EndKind::Refused }
    }

    /// The broker ended it without a word.
    fn closed(established: bool) -> Self {
        match established {
            true => Self { reason: format!("{CLOSED} without a reason"), kind: EndKind::Silent },
            false => Self {
                reason: format!(
                    "{CLOSED} before accepting it: it may expect TLS (tls), a client certificate (cert_file and \
                     key_file), or another protocol"
                ),
                kind: EndKind::Refused,
            },
        }
    }

    fn broken(error: &(dyn Error + 'static), established: bool) -> Self {
        if let Some(reason) = tls::failure(error, NAMES) {
            return Self::other(reason);
        }
        let text = error.to_string();
        // A reset is the peer's close as well, and so is the end of a TLS connection without a farewell.
        match ["reset by peer", "Broken pipe", "close_notify"].iter().any(|part| text.contains(part)) {
            true => Self::closed(established),
            false => Self::other(text),
        }
    }
}

/// What the reason of a DISCONNECT means for an established connection.
fn kind_of(reason: DisconnectReasonCode) -> EndKind {
    use DisconnectReasonCode::{
        ImplementationSpecificError, MalformedPacket, NotAuthorized, PacketTooLarge, PayloadFormatInvalid,
        ProtocolError, QoSNotSupported, RetainNotSupported, SessionTakenOver, TopicNameInvalid, UnspecifiedError,
    };
    match reason {
        SessionTakenOver => EndKind::TakenOver,
        UnspecifiedError
        | MalformedPacket
        | ProtocolError
        | ImplementationSpecificError
        | NotAuthorized
        | TopicNameInvalid
        | PacketTooLarge
        | PayloadFormatInvalid
        | RetainNotSupported
        | QoSNotSupported => EndKind::Objection,
        _ => EndKind::Other,
    }
}
