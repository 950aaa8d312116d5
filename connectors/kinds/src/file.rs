//! The parameters and guarantees of the `file` and `stdin` connector kinds.

use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType};
use crate::shared::{FORMAT, LINE_SINK_GUARANTEES};
use std::ops::Range;

pub const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Returns the name of each `{name}` in a source's path, with its range. `${NAME}` is a variable.
pub fn path_fields(path: &str) -> impl Iterator<Item = (&str, Range<usize>)> {
    path.match_indices('{').filter_map(|(start, _)| {
        let (name, _) = path[start + 1..].split_once('}')?;
        let is_name = name.starts_with(|first: char| !first.is_ascii_digit())
            && name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_');
        (is_name && !path[..start].ends_with('$')).then_some((name, start..start + name.len() + 2))
    })
}

/// Replaces the fields in a source's path with wildcards.
pub fn path_glob(path: &str) -> String {
    let mut glob = String::new();
    let mut from = 0;
    for (_, field) in path_fields(path) {
        glob += &path[from..field.start];
        // `**` has another meaning.
        if !glob.ends_with('*') {
            glob.push('*');
        }
        from = path.len() - path[field.end..].trim_start_matches('*').len();
    }
    glob + &path[from..]
}

pub static FILE: KindDeclaration = KindDeclaration {
    name: "file",
    summary: "Reads or follows files, or appends to them.",
    parameters: &[
        Parameter {
            name: "path",
            takes: SettingType::Text,
            default: "",
            description: "Path of the file, relative to rarog's working directory. `.from`: a glob, unless a file has \
                exactly this name. There, `{name}` matches like `*` and becomes a field.",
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
        Parameter {
            name: "start",
            takes: SettingType::Text,
            default: "earliest",
            description: "`.from` with `follow: true`: `\"latest\"` skips the records that exist at the first start.",
        },
        FORMAT,
    ],
    one_of: &["path", "paths"],
    sink: &[Guarantee {
        when: &[],
        text: "with checkpoints exactly once, as the file is truncated to its checkpointed length; otherwise at least once",
    }],
    ..KindDeclaration::EMPTY
};

pub static STDIN: KindDeclaration = KindDeclaration {
    name: "stdin",
    summary: "Reads lines from standard input.",
    parameters: &[FORMAT],
    sink: LINE_SINK_GUARANTEES,
    ..KindDeclaration::EMPTY
};
