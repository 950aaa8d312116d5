//! The parameters and guarantees of the `mqtt` connector kind.

use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType, TopicSyntax};

/// The default topic of a `.from`.
pub const DEFAULT_TOPIC: &str = "varpulis/events/#";

/// The values of `delivery`.
pub const AT_LEAST_ONCE: &str = "at_least_once";

pub const EXACTLY_ONCE: &str = "exactly_once";

pub static MQTT: KindDeclaration = KindDeclaration {
    name: "mqtt",
    summary: "Subscribes and publishes to topics of an MQTT broker. Supports MQTT 5, MQTT 3.1.1, TLS and WebSocket.",
    parameters: &[
        Parameter::text("host", "", "Host name or address of the broker. Separate several with commas."),
        Parameter::text(
            "url",
            "",
            "The broker as `mqtt://host:port`, or `mqtts://` for TLS. `ws://host:port/path` and `wss://` use [WebSocket](#mqtt-over-websocket).",
        ),
        Parameter {
            name: "brokers",
            takes: SettingType::Texts,
            default: "",
            description: "Several brokers, which are tried in turn. They must share their sessions.",
        },
        Parameter { name: "servers", takes: SettingType::Texts, default: "", description: "Alias of `brokers`." },
        Parameter {
            name: "port",
            takes: SettingType::Integer { min: 1, max: u16::MAX as i64 },
            default: "1883, with TLS 8883",
            description: "Port for addresses without one. The default of `ws://` is 80, and that of `wss://` 443.",
        },
        Parameter::text("client_id", "", "Prefix of the client ids, which are derived from the pipeline's name."),
        Parameter::text(
            "session",
            "",
            "The whole client id with which it subscribes, to continue an existing session.",
        ),
        Parameter::text("username", "", "User name at the broker."),
        Parameter::text("password", "", "Password of that user."),
        Parameter::text("password_file", "", "File that contains the password, instead of `password`."),
        Parameter {
            name: "qos",
            takes: SettingType::Integer { min: 0, max: 2 },
            default: "1",
            description: "0: at most once, faster. 1: at least once. 2 is treated as 1.",
        },
        Parameter::text(
            "topic",
            DEFAULT_TOPIC,
            "`.from`: the topic filter to subscribe to. `.to`: the [topic to publish to](#topics-of-outputs), by default `<connector>-output`.",
        ),
        Parameter {
            name: "retain",
            takes: SettingType::Flag,
            default: "false",
            description: "`.to`: the broker retains the last output of a topic for later subscribers.",
        },
        Parameter {
            name: "delivery",
            takes: SettingType::OneOf(&[AT_LEAST_ONCE, EXACTLY_ONCE]),
            default: AT_LEAST_ONCE,
            description: "`.to`: whether outputs may be duplicated after a failure. \
                [`exactly_once`](#exactly-once-over-mqtt) needs checkpoints.",
        },
        Parameter {
            name: "client_id_mode",
            takes: SettingType::Any,
            default: "",
            description: "Accepted for compatibility with Varpulis and ignored: client ids are always stable.",
        },
        Parameter {
            name: "session_expiry",
            takes: SettingType::Duration,
            default: "7d; 1h in a run without checkpoints",
            description: "How long the broker keeps the session and its messages while the pipeline is not connected.",
        },
        Parameter {
            name: "protocol",
            takes: SettingType::OneOf(&["5", "3.1.1", "5.0"]),
            default: "5",
            description: "MQTT protocol version.",
        },
        Parameter {
            name: "tls",
            takes: SettingType::Flag,
            default: "true with `mqtts://`, `wss://` or a certificate",
            description: "Encrypts connections.",
        },
        Parameter::text("ca_file", "system certificates", "CA certificates for verifying the broker, as PEM."),
        Parameter::text("cert_file", "", "Client certificate, as PEM; needs `key_file`."),
        Parameter::text("key_file", "", "Private key of `cert_file`, as unencrypted PEM."),
        Parameter {
            name: "keep_alive",
            takes: SettingType::Duration,
            default: "30s",
            description: "Interval between pings, at least 5s.",
        },
    ],
    one_of: &["host", "url", "brokers", "servers"],
    pair: Some(["cert_file", "key_file"]),
    shown: Some("topic"),
    topic: Some("topic"),
    topic_syntax: TopicSyntax::Mqtt,
    source: &[
        Guarantee {
            when: &[("qos", "0")],
            text: "QoS 0: undelivered messages are lost, including those published while the pipeline is down",
        },
        Guarantee {
            when: &[("protocol", "3.1.1")],
            text: "QoS 1, persistent session: the broker keeps unacknowledged messages, and sends retained messages at each start",
        },
        Guarantee { when: &[], text: "QoS 1, persistent session: the broker keeps unacknowledged messages" },
    ],
    sink: &[
        Guarantee {
            when: &[("delivery", EXACTLY_ONCE)],
            text: "QoS 1, checkpoints, and a check with the broker after a disconnect: exactly once, as long as the \
                broker keeps its sessions",
        },
        Guarantee { when: &[("qos", "0")], text: "QoS 0: at most once; an output lost in transit is not resent" },
        Guarantee {
            when: &[("protocol", "3.1.1")],
            text: "QoS 1: at least once; duplicates cannot be detected, because protocol 3.1.1 cannot carry a rarog-id",
        },
        Guarantee {
            when: &[],
            text: "QoS 1: at least once; a duplicate carries the same rarog-id, so consumers can drop it",
        },
    ],
};
