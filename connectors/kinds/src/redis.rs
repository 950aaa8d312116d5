//! The parameters and guarantees of the `redis` connector kind.

use crate::declaration::{KindDeclaration, Parameter};
use crate::shared::{CA_FILE, CERT_FILE, KEY_FILE, PASSWORD, PASSWORD_FILE, concurrency_parameter};

pub static REDIS: KindDeclaration = KindDeclaration {
    name: "redis",
    summary: "Queries Redis for the hash or JSON value of a key. Supports TLS.",
    parameters: &[
        Parameter::text(
            "url",
            "",
            "`redis://user:password@host:6379/0`, or `rediss://` for TLS; only the host is needed.",
        ),
        Parameter::text("key_prefix", "", "Prepended verbatim to each key: `\"user:\"`."),
        concurrency_parameter("16"),
        Parameter::text("username", "", "User name. Overrides the one in the URL."),
        PASSWORD,
        PASSWORD_FILE,
        CA_FILE,
        CERT_FILE,
        KEY_FILE,
    ],
    one_of: &["url"],
    pair: Some(["cert_file", "key_file"]),
    ..KindDeclaration::EMPTY
};
