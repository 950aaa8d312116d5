//! The parameters and guarantees of the `websocket` connector kind.

use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType};
use crate::shared::{CA_FILE, CERT_FILE, HEADERS, KEY_FILE, PROXY, TOKEN_FILE};

pub static WEBSOCKET: KindDeclaration = KindDeclaration {
    name: "websocket",
    summary: "Connects to a WebSocket server, to receive messages or to send them. Supports TLS.",
    parameters: &[
        Parameter::text("url", "", "The server as `ws://host:port/path`, or `wss://` for TLS."),
        Parameter {
            name: "subscribe",
            takes: SettingType::Texts,
            default: "",
            description: "A text message, or several, to send first on every connection.",
        },
        Parameter::text("subprotocol", "", "The subprotocol that the server must accept."),
        HEADERS,
        Parameter::text("token", "", "Sent as `Authorization: Bearer …`."),
        TOKEN_FILE,
        Parameter {
            name: "keep_alive",
            takes: SettingType::Duration,
            default: "30s",
            description: "Interval between pings. A connection that is silent for two intervals is replaced. `0s` \
                disables both.",
        },
        Parameter::text(
            "heartbeat",
            "",
            "A text message to send regularly on every connection, for servers that ignore pings.",
        ),
        Parameter {
            name: "heartbeat_interval",
            takes: SettingType::Duration,
            default: "20s",
            description: "Interval between `heartbeat` messages.",
        },
        PROXY,
        CA_FILE,
        CERT_FILE,
        KEY_FILE,
    ],
    one_of: &["url"],
    pair: Some(["cert_file", "key_file"]),
    source: &[Guarantee {
        when: &[],
        text: "at most once: WebSocket has no acknowledgements, so messages are lost while there is no connection, and \
            in a crash",
    }],
    sink: &[Guarantee {
        when: &[],
        text: "at most once: WebSocket has no acknowledgements, so an output is confirmed once it is written to the \
            socket; it waits while there is no connection",
    }],
    ..KindDeclaration::EMPTY
};
