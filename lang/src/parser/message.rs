//! Syntax error messages and suggestions.

use crate::diagnostic::Diagnostic;
pub(crate) use crate::field_name::is_reserved;
use crate::lexer::{Token, TokenKind};
use crate::parser::expand::{DECLARATIONS, SOFT_DECLARATIONS};
use rarog_plan::edit_distance::edit_distance;

/// Builds the "expected …, found …" error (E0110).
pub(crate) fn expected(what: &str, token: &Token, text: &str) -> Diagnostic {
    let written = &text[token.start as usize..token.end as usize];
    let diagnostic =
        Diagnostic::new("E0110", token.span, format!("expected {what}, found {}", found(token.kind, written)));
    match foreign_syntax_hint(token.kind, written) {
        Some(help) => diagnostic.help(help),
        None => diagnostic,
    }
}

fn found(kind: TokenKind, written: &str) -> String {
    match kind {
        TokenKind::End => "the end of the file".into(),
        TokenKind::Str => "a string".into(),
        TokenKind::Template => "a text template".into(),
        TokenKind::QuotedName => "a name in backticks".into(),
        _ if written.len() > 40 => "a long word".into(),
        _ => format!("`{written}`"),
    }
}

/// Returns a hint for syntax borrowed from another language.
fn foreign_syntax_hint(kind: TokenKind, written: &str) -> Option<&'static str> {
    match kind {
        TokenKind::Eq => Some("== compares; bind a name with let, or an item with a colon"),
        TokenKind::Assign => Some("initialize a new name with =, and reassign a var with :="),
        TokenKind::AndAnd => Some("write and"),
        TokenKind::OrOr => Some("write or"),
        TokenKind::Semicolon => Some("statements end at the end of the line, without a semicolon"),
        TokenKind::Gt => Some("unequal is !="),
        TokenKind::Star => Some("to count records, write count() without an argument"),
        TokenKind::OpenBrace => {
            Some("write X+ as x for one or more, and constrain the number with .where(count(x) >= 3)")
        }
        TokenKind::QuotedName => Some("only field names can be in backticks"),
        TokenKind::Word => match written {
            "ms" | "s" | "sec" | "secs" | "second" | "seconds" | "m" | "min" | "mins" | "minute" | "minutes" | "h"
            | "hour" | "hours" | "d" | "day" | "days" => {
                Some("write a duration without a space: 500ms, 30s, 5m, 1h, 2d")
            }
            "between" => Some("write x >= a and x <= b"),
            "like" => Some("write x.contains(…), x.starts_with(…) or x.ends_with(…)"),
            "followedBy" | "followed_by" | "FOLLOWED" => Some("steps are joined by ->"),
            "AND" => Some("between conditions write and; AND joins the members of a pattern"),
            "OR" => Some("between conditions write or; OR joins the members of a pattern"),
            "NOT" => Some("before a condition write not; NOT negates a step of a pattern"),
            "not" => Some("put not and what it negates into brackets"),
            "else" | "then" => Some("the forms are if c then a else b, and if c: with statements"),
            _ => None,
        },
        _ => None,
    }
}

/// Maps declaration keywords from other languages to VPL.
const FOREIGN: &[(&str, &str)] = &[
    ("def", "fn"),
    ("func", "fn"),
    ("function", "fn"),
    ("struct", "type"),
    ("record", "event"),
    ("schema", "event"),
    ("source", "connector"),
    ("sink", "connector"),
    ("include", "import"),
    ("use", "import"),
    ("query", "stream"),
    ("select", "stream"),
];

/// Suggests a declaration keyword for a foreign or misspelled word.
pub(crate) fn suggest_declaration(word: &str) -> Option<&'static str> {
    let foreign = FOREIGN.iter().find(|(foreign, _)| foreign.eq_ignore_ascii_case(word)).map(|(_, own)| *own);
    foreign.or_else(|| nearest(word, DECLARATIONS)).or_else(|| nearest(word, SOFT_DECLARATIONS))
}

/// Returns the closest candidate within a small edit distance.
fn nearest<'a>(word: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let allowed = match word.len() {
        0..=2 => return None,
        3..=5 => 1,
        6..=20 => 2,
        _ => return None,
    };
    let chars = |text: &str| text.chars().collect::<Vec<_>>();
    let word = chars(word);
    let close = candidates.iter().map(|candidate| (edit_distance(&word, &chars(candidate)), *candidate));
    close.filter(|(distance, _)| *distance <= allowed).min().map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_misspelled_keywords() {
        let words = ["stream", "event", "pattern", "connector", "fn"];
        assert_eq!(nearest("strem", &words), Some("stream"));
        assert_eq!(nearest("Stream", &words), Some("stream"));
        assert_eq!(nearest("evnet", &words), Some("event"));
        assert_eq!(nearest("conector", &words), Some("connector"));
        assert_eq!(nearest("total", &words), None);
        assert_eq!(nearest("fx", &words), None);
    }
}
