//! The parameters and guarantees of the `postgres` and `database` connector kinds.

use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType};
use crate::shared::{CA_FILE, CERT_FILE, KEY_FILE, PASSWORD, PASSWORD_FILE, concurrency_parameter};

pub static POSTGRES: KindDeclaration = KindDeclaration {
    name: "postgres",
    summary: "Writes rows to PostgreSQL, or queries it for the row of a key or for all rows. Supports TLS.",
    parameters: &[
        Parameter::text(
            "url",
            "",
            "`postgres://user:password@host:5432/database?sslmode=require`; only the host is needed.",
        ),
        Parameter::text(
            "query",
            "",
            "`.enrich`: SQL with `$1` for the key. `.from` and `history:`: SQL that returns all rows.",
        ),
        Parameter::text(
            "table",
            "",
            "`name` or `schema.name`, case-sensitive: what `.to` writes to, or what is read instead of `query`.",
        ),
        Parameter {
            name: "key",
            takes: SettingType::Texts,
            default: "",
            description: "`.to`: the columns by which rows are upserted.",
        },
        Parameter {
            name: "create",
            takes: SettingType::Flag,
            default: "false",
            description: "`.to`: create the table if it does not exist.",
        },
        Parameter {
            name: "delivery",
            takes: SettingType::OneOf(&["exactly_once", "at_least_once"]),
            default: "",
            description: "`.to`: by default exactly once if the pipeline has checkpoints. `exactly_once` requires them.",
        },
        concurrency_parameter("8"),
        Parameter {
            name: "timeout",
            takes: SettingType::Duration,
            default: "1m",
            description: "Tables: fetch timeout, including the time to connect. Streams: the time to connect. `.to`: the timeout of a transaction.",
        },
        Parameter::text("username", "postgres", "User name. Overrides the one in the URL."),
        PASSWORD,
        PASSWORD_FILE,
        CA_FILE,
        CERT_FILE,
        KEY_FILE,
    ],
    one_of: &["url"],
    pair: Some(["cert_file", "key_file"]),
    sink: &[
        Guarantee {
            when: &[("delivery", "exactly_once")],
            text: "exactly once: the position is committed with the rows",
        },
        Guarantee {
            when: &[("delivery", "at_least_once")],
            text: "at least once; with key: a repeated row has no effect",
        },
        Guarantee {
            when: &[],
            text: "with checkpoints exactly once, as the position is committed with the rows; otherwise at least once",
        },
    ],
    ..KindDeclaration::EMPTY
};

/// Varpulis's name for `postgres`.
pub static DATABASE: KindDeclaration = KindDeclaration { name: "database", ..POSTGRES };
