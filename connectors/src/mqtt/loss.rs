//! Classifies connection failures for error messages and takeover detection.

use super::config::Protocol;
use super::takeover::EndKind;
use crate::tls;
use rumqttc::v5::mqttbytes::v5::{ConnectReturnCode, Disconnect, DisconnectReasonCode};
use std::error::Error;
use std::io;

/// The parameter names for TLS error messages.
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

    /// Classifies a socket error, or EOF if `error` is `None`. `established` is whether the broker had accepted the
    /// connection.
    pub(crate) fn from_socket(error: Option<&io::Error>, protocol: Protocol, established: bool) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        if let Some(reason) = error.and_then(|error| tls::failure(error, NAMES)) {
            return Self::other(reason);
        }
        // A reset, or a TLS EOF without close_notify, also counts as a close by the peer.
        match error.filter(|error| !matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)) {
            Some(error) => Self::other(format!("I/O: {error}")),
            None => Self::closed(established).with_version_hint(protocol == Protocol::V5 && !established),
        }
    }

    pub(crate) fn malformed(error: &dyn Error, protocol: Protocol, established: bool) -> Self {
        // The CONNACK of MQTT 3.1.1 is too short to be parsed as version 5.
        let hint = if established { "" } else { "; if the port is for WebSocket, use ws://" };
        Self::other(format!("cannot parse the broker's packet: {error}{hint}"))
            .with_version_hint(protocol == Protocol::V5 && !established)
    }

    pub(crate) fn disconnected(packet: &Disconnect, established: bool) -> Self {
        let text =
            packet.properties.as_ref().and_then(|properties| properties.reason_string.as_deref()).unwrap_or_default();
        let reason = format!("{CLOSED}: {:?} {text}", packet.reason_code).trim_end().to_owned();
        Self { reason, kind: if established { kind_of(packet.reason_code) } else { EndKind::Refused } }
    }

    pub(crate) fn refused_5(code: ConnectReturnCode) -> Self {
        use ConnectReturnCode::{BadUserNamePassword, NotAuthorized, UnsupportedProtocolVersion};
        Self::refused(&code, matches!(code, BadUserNamePassword | NotAuthorized))
            .with_version_hint(code == UnsupportedProtocolVersion)
    }

    pub(crate) fn refused_311(code: rumqttc::ConnectReturnCode) -> Self {
        use rumqttc::ConnectReturnCode::{BadUserNamePassword, NotAuthorized};
        Self::refused(&code, matches!(code, BadUserNamePassword | NotAuthorized))
    }

    fn with_version_hint(self, may_be: bool) -> Self {
        if may_be { Self { reason: format!("{}; {USE_311}", self.reason), ..self } } else { self }
    }

    fn refused(code: &impl std::fmt::Debug, is_login: bool) -> Self {
        let hint = if is_login { "; check username and password" } else { "" };
        Self { reason: format!("{REFUSED}: {code:?}{hint}"), kind: EndKind::Refused }
    }

    /// Describes a close without a DISCONNECT packet.
    fn closed(established: bool) -> Self {
        if established {
            Self { reason: format!("{CLOSED} without a reason"), kind: EndKind::Silent }
        } else {
            Self {
                reason: format!(
                    "{CLOSED} before accepting it: it may expect TLS on or off (tls), a client certificate (cert_file \
                     and key_file), or another protocol"
                ),
                kind: EndKind::Refused,
            }
        }
    }
}

/// Classifies the DISCONNECT reason of an established connection.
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
