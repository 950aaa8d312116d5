//! The parameters and guarantees of the `tcp` connector kind.

use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType};

/// The default listen address, which other hosts cannot reach.
pub const DEFAULT_HOST: &str = "127.0.0.1";

pub static TCP: KindDeclaration = KindDeclaration {
    name: "tcp",
    summary: "Receives JSON lines from clients, and sends JSON lines to a server.",
    parameters: &[
        Parameter {
            name: "host",
            takes: SettingType::Text,
            default: DEFAULT_HOST,
            description: "`.from`: the address to listen on. `.to`: the server.",
        },
        Parameter {
            name: "port",
            takes: SettingType::Integer { min: 1, max: u16::MAX as i64 },
            default: "",
            description: "`.from`: the port to listen on. `.to`: the port of the server.",
        },
    ],
    one_of: &["port"],
    shown: Some("port"),
    source: &[Guarantee {
        when: &[],
        text: "at most once: in-flight data is lost when rarog stops or the connection closes",
    }],
    sink: &[Guarantee {
        when: &[],
        text: "at most once: an output is confirmed once it is written to the socket, and waits while there is no connection",
    }],
    ..KindDeclaration::EMPTY
};
