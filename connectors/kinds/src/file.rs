//! The parameters and guarantees of the `file` and `stdin` connector kinds.

use crate::declaration::{KindDeclaration, Parameter, SettingType};
use crate::shared::{FORMAT, LINE_SINK_GUARANTEES};

pub static FILE: KindDeclaration = KindDeclaration {
    name: "file",
    summary: "Reads or follows files, or appends to them.",
    parameters: &[
        Parameter {
            name: "path",
            takes: SettingType::Text,
            default: "",
            description: "Path of the file, relative to rarog's working directory. `.from`: a glob, unless a file has \
                exactly this name.",
        },
        Parameter {
            name: "paths",
            takes: SettingType::Text,
            default: "",
            description: "`.to`: a path with fields in braces, instead of `path`: `\"out/{day}/{site}.csv\"`.",
        },
        Parameter {
            name: "follow",
            takes: SettingType::Flag,
            default: "false",
            description: "`.from`: keep reading as files grow, appear, or are rotated or truncated.",
        },
        FORMAT,
    ],
    one_of: &["path", "paths"],
    sink: LINE_SINK_GUARANTEES,
    ..KindDeclaration::EMPTY
};

pub static STDIN: KindDeclaration = KindDeclaration {
    name: "stdin",
    summary: "Reads lines from standard input.",
    parameters: &[FORMAT],
    sink: LINE_SINK_GUARANTEES,
    ..KindDeclaration::EMPTY
};
