//! W0105: a string in single quotes has escapes, but looks like a Windows path. Varpulis reads such strings as raw.

use super::problems::Problems;
use crate::diagnostic::Diagnostic;
use crate::lexer::{OriginMap, TokenKind, lex};
use crate::render::SourceText;
use regex::Regex;
use std::sync::LazyLock;

/// Matches the text between the quotes, in which each escaped backslash has become a slash.
const PATH: &str = r"(?x-u)
      ( (^|[\s=\x22]) [A-Za-z]: | %\w+% | ^/ ) (?u:[^\\\s]*) \\[0nrt]\w   # after a drive, variable or server
    | \\[0nrt][\w-]+ \.[A-Za-z]\w{1,3}\b                                  # a file name with an extension
    | ^( \\[0nrt][a-z0-9][\w-]* )+ /?$                                    # nothing but separators and names
    | \\( r[a-z] | (temp|tmp|tasks)\b )                                   # improbable as an escape
";

pub(super) fn warn_on_windows_paths(sources: &[SourceText], problems: &mut Problems) {
    static PATHS: LazyLock<Regex> = LazyLock::new(|| Regex::new(PATH).expect("the pattern is valid"));
    for (file, SourceText { text, .. }) in (0..).zip(sources).filter(|(_, source)| source.text.contains('\\')) {
        let tokens = lex(text, &OriginMap::identity(file, text.len() as u32), &mut Vec::new()).tokens;
        for token in tokens.iter().filter(|token| token.kind == TokenKind::Str) {
            let written = &text[token.start as usize..token.end as usize];
            let Some(inner) = written.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) else { continue };
            if inner.contains('\\') && PATHS.is_match(&inner.replace(r"\\", "/")) {
                let message = "this string looks like a Windows path, but its backslashes start escapes";
                let help = format!("write {}, or use double quotes if the escapes are intended", raw_string(inner));
                problems.report(Diagnostic::new("W0105", token.span, message).help(help));
            }
        }
    }
}

/// Two backslashes are one separator, except before a server.
fn raw_string(path: &str) -> String {
    let (server, rest) = path.strip_prefix(r"\\").map_or(("", path), |rest| (r"\\", rest.trim_start_matches('\\')));
    let path = rest.replace(r"\'", "'").replace(r"\\", r"\");
    let quote = if path.contains('\'') { '"' } else { '\'' };
    format!("r{quote}{server}{path}{quote}")
}
