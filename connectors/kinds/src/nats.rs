//! The parameters and guarantees of the `nats` connector kind.

use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType, TopicSyntax};
use crate::shared::{CA_FILE, CERT_FILE, GROUP_ID, KEY_FILE, OUT_OF_RANGE, PASSWORD, PASSWORD_FILE, START};

pub static NATS: KindDeclaration = KindDeclaration {
    name: "nats",
    summary: "Subscribes and publishes to NATS subjects, with or without JetStream. Supports TLS.",
    parameters: &[
        Parameter {
            name: "servers",
            takes: SettingType::Texts,
            default: "",
            description: "Servers as `nats://host:port`, in a list or separated by commas.",
        },
        Parameter::text(
            "url",
            "",
            "`nats://user:password@host:4222/subject`, or `tls://` to require TLS; only the host is needed.",
        ),
        Parameter::text(
            "topic",
            "",
            "`.from`: a subject, with `*`, `>` and `{name}`. `.to`: a subject, with `{field}` for values.",
        ),
        Parameter::text(
            "queue_group",
            "",
            "`.from` without JetStream: the queue group whose subscribers share the messages.",
        ),
        Parameter {
            name: "jetstream",
            takes: SettingType::Flag,
            default: "false",
            description: "Read from and write to the streams that store the subjects.",
        },
        Parameter::text(
            "stream",
            "the one that stores the subject",
            "`.from` with JetStream: the stream to read, such as a mirror.",
        ),
        Parameter::text("domain", "", "The JetStream domain of the streams, if it is not that of the server."),
        GROUP_ID,
        START,
        OUT_OF_RANGE,
        Parameter {
            name: "headers",
            takes: SettingType::Any,
            default: "",
            description: "Only in `.to`: a map of message headers to expressions.",
        },
        Parameter {
            name: "delivery",
            takes: SettingType::OneOf(&["at_least_once", "exactly_once"]),
            default: "at_least_once",
            description: "`.to` with JetStream: `exactly_once` publishes outputs after their checkpoint.",
        },
        Parameter::text("username", "", "User name. Overrides the one in the URL."),
        PASSWORD,
        PASSWORD_FILE,
        Parameter::text("token", "", "Token, instead of a user."),
        Parameter::text("token_file", "", "File that contains the token, instead of `token`."),
        Parameter::text("credentials_file", "", "File with a user's JWT and seed, as `nsc` writes it."),
        Parameter {
            name: "tls",
            takes: SettingType::Flag,
            default: "false",
            description: "Require TLS. Implied by the certificate parameters, and used anyway if the server asks for it.",
        },
        CA_FILE,
        CERT_FILE,
        KEY_FILE,
    ],
    one_of: &["servers", "url"],
    pair: Some(["cert_file", "key_file"]),
    shown: Some("topic"),
    topic: Some("topic"),
    topic_syntax: TopicSyntax::Nats,
    source: &[
        Guarantee {
            when: &[("jetstream", "true")],
            text: "with checkpoints, each message enters the state exactly once, as they hold the sequence; otherwise at least once from the last acknowledgement",
        },
        Guarantee {
            when: &[],
            text: "at most once: messages are lost while rarog is not connected; jetstream: true keeps them",
        },
    ],
    sink: &[
        Guarantee {
            when: &[("jetstream", "true"), ("delivery", "exactly_once")],
            text: "exactly once if a restart takes less than the stream's duplicate window; otherwise at least once",
        },
        Guarantee {
            when: &[("jetstream", "true")],
            text: "at least once; within its duplicate window, the stream drops an output that is repeated identically",
        },
        Guarantee { when: &[], text: "at most once: an output is confirmed once it is written to the socket" },
    ],
};
