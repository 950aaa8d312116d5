//! Parameters and guarantees that several kinds have.

use crate::declaration::{Guarantee, Parameter, SettingType};

/// The `format` parameter of line-based connectors.
pub(crate) const FORMAT: Parameter = Parameter {
    name: "format",
    takes: SettingType::Text,
    default: "detected from the file's extension or content",
    description: "`.from`: `jsonl`, `csv`, `evt` or a [payload format](formats.md). Only the `format:` of a `.to` \
        applies to outputs.",
};

/// The delivery guarantee of file and stream sinks.
pub(crate) const LINE_SINK_GUARANTEES: &[Guarantee] = &[Guarantee {
    when: &[],
    text: "at least once: after a crash, the outputs of unacknowledged input are written again",
}];

pub(crate) const GROUP_ID: Parameter = Parameter::text(
    "group_id",
    "rarog-PIPELINE-CONNECTOR",
    "`.from`: the name under which the server stores how far the pipeline has read.",
);

pub(crate) const START: Parameter = Parameter {
    name: "start",
    takes: SettingType::Any,
    default: "latest",
    description: "`.from`: where to start without a stored position: `\"latest\"`, `\"earliest\"` or a timestamp.",
};

pub(crate) const OUT_OF_RANGE: Parameter = Parameter {
    name: "out_of_range",
    takes: SettingType::OneOf(&["fail", "earliest"]),
    default: "fail",
    description: "`.from`: what to do if the server no longer has the stored position.",
};

pub(crate) const PASSWORD: Parameter = Parameter::text("password", "", "Password. Overrides the one in the URL.");

pub(crate) const PASSWORD_FILE: Parameter =
    Parameter::text("password_file", "", "File that contains the password, instead of `password`.");

pub(crate) const TOKEN_FILE: Parameter =
    Parameter::text("token_file", "", "File that contains the token, instead of `token`.");

pub(crate) const HEADERS: Parameter = Parameter {
    name: "headers",
    takes: SettingType::Any,
    default: "",
    description: "Additional request headers, as a map: `{ \"X-Team\": \"red\" }`. Registered connectors \
        use lines of `Name: value`.",
};

pub(crate) const PROXY: Parameter = Parameter::text(
    "proxy",
    "",
    "The URL of a proxy for outgoing requests, or `env` to use `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.",
);

pub(crate) const CA_FILE: Parameter =
    Parameter::text("ca_file", "system certificates", "CA certificates for verifying the server, as PEM.");

pub(crate) const CERT_FILE: Parameter =
    Parameter::text("cert_file", "", "Client certificate, as PEM; needs `key_file`.");

pub(crate) const KEY_FILE: Parameter =
    Parameter::text("key_file", "", "Private key of `cert_file`, as unencrypted PEM.");

/// Declares the `concurrency` parameter with a default.
pub(crate) const fn concurrency_parameter(default: &'static str) -> Parameter {
    Parameter {
        name: "concurrency",
        takes: SettingType::Integer { min: 1, max: 1024 },
        default,
        description: "`.enrich`: maximum number of concurrent requests, each on its own connection.",
    }
}
