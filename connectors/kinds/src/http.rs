//! The parameters and guarantees of the `http` connector kind.

use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType, TopicSyntax};
use crate::shared::{CA_FILE, CERT_FILE, HEADERS, KEY_FILE, PROXY, TOKEN_FILE, concurrency_parameter};

/// The default listen address, which other hosts cannot reach.
pub const DEFAULT_HOST: &str = "127.0.0.1";

/// The default path of a `.from`.
pub const DEFAULT_PATH: &str = "/";

pub static HTTP: KindDeclaration = KindDeclaration {
    name: "http",
    summary: "Posts records to a server and accepts records that clients post. Outgoing requests can use TLS.",
    parameters: &[
        Parameter::text(
            "url",
            "",
            "The URL that outputs are posted to, that `.enrich` queries, or that a table is fetched from.",
        ),
        Parameter::text("base_url", "", "Alias of `url`."),
        Parameter::text("method", "POST", "`.to`: `POST`, `PUT` or `PATCH`. `.enrich`: `GET` (default) or `POST`."),
        HEADERS,
        Parameter::text(
            "token",
            "",
            "Sent as `Authorization: Bearer …`. When rarog listens, requests must include it.",
        ),
        TOKEN_FILE,
        Parameter {
            name: "timeout",
            takes: SettingType::Duration,
            default: "10s",
            description: "`.to`: request timeout, including the time to connect. Tables: the same, by default 1m.",
        },
        Parameter::text(
            "host",
            DEFAULT_HOST,
            "`.from`: the address to listen on; `0.0.0.0` accepts connections from other machines.",
        ),
        Parameter {
            name: "port",
            takes: SettingType::Integer { min: 1, max: u16::MAX as i64 },
            default: "",
            description: "`.from`: the port to listen on. Sources with the same port share a server.",
        },
        Parameter::text(
            "format",
            "json",
            "`.from`: the [format](formats.md) of the request body. Only the `format:` of a `.to` applies to outputs.",
        ),
        Parameter::text(
            "path",
            DEFAULT_PATH,
            "`.from`: the path that events are posted to; `{field}` captures a segment. `.to` and fetched tables: appended to `url`, with an optional query. `.to` substitutes `{field}`.",
        ),
        Parameter {
            name: "query",
            takes: SettingType::Texts,
            default: "",
            description: "`.from`: the query parameters that become fields, unless the body has them.",
        },
        Parameter {
            name: "allow_get",
            takes: SettingType::Flag,
            default: "false",
            description: "`.from`: a GET request is an event, too. See [Links](#links).",
        },
        Parameter {
            name: "cors_origins",
            takes: SettingType::Texts,
            default: "",
            description: "The origins whose web pages may send events, such as `https://app.example`, or `*` for all.",
        },
        Parameter {
            description: "Maximum number of concurrent requests, each on its own connection. For `.to` the default is 16.",
            ..concurrency_parameter("64")
        },
        Parameter {
            name: "ordered",
            takes: SettingType::Flag,
            default: "true",
            description: "`.to`: send the outputs of one partition key, or of streams without keys, one after the other.",
        },
        Parameter {
            name: "batch",
            takes: SettingType::OneOf(&["lines", "array"]),
            default: "",
            description: "`.to`: waiting outputs share a request, as lines or as a JSON array. See [Batches](#batches).",
        },
        Parameter {
            name: "linger",
            takes: SettingType::Duration,
            default: "0s",
            description: "`.to`: how long an output waits for others to join its batch, up to 1m.",
        },
        Parameter {
            name: "compression",
            takes: SettingType::OneOf(&["gzip", "none"]),
            default: "none",
            description: "`.to`: the compression of request bodies.",
        },
        Parameter::text(
            "id_field",
            "",
            "`.to`: adds the output id to a JSON object under this name, or to a CSV row as its last column.",
        ),
        PROXY,
        CA_FILE,
        CERT_FILE,
        KEY_FILE,
    ],
    one_of: &[],
    pair: Some(["cert_file", "key_file"]),
    shown: None,
    topic: Some("path"),
    topic_syntax: TopicSyntax::Path,
    source: &[],
    sink: &[Guarantee {
        when: &[],
        text: "at least once: retried until the server responds; a duplicate has the same rarog-id",
    }],
};
