//! Splits text templates such as `f"{room} is {t} °C"` into literal parts and expressions.

use super::quoted;
use crate::limits::NESTING_LEVELS;
use std::ops::Range;

/// A part of a template.
#[derive(Debug, PartialEq, Eq)]
pub enum TemplateSegment {
    /// Literal text, with escapes and doubled braces resolved.
    Text(String),
    /// The byte range of an expression, without its braces.
    Expr(Range<usize>),
}

/// A malformed template.
#[derive(Debug, PartialEq, Eq)]
pub struct TemplateError {
    /// The offset of the offending ASCII character.
    pub at: usize,
    pub code: &'static str,
    pub message: &'static str,
    pub help: &'static str,
}

const BRACES: &str = "put an expression in braces, or write {{ and }} for literal braces";

/// Returns whether `text` starts with a template.
pub fn starts(text: &str) -> bool {
    matches!(text.as_bytes(), [b'f', b'"' | b'\'', ..])
}

/// Splits the template at the start of `text`, and returns its length.
pub fn scan(text: &str) -> Result<(Vec<TemplateSegment>, usize), TemplateError> {
    scan_nested(text, 0)
}

fn scan_nested(text: &str, depth: u32) -> Result<(Vec<TemplateSegment>, usize), TemplateError> {
    let quote = char::from(text.as_bytes()[1]);
    let mut segments = Vec::new();
    let mut literal = String::new();
    let mut at = 2;
    loop {
        let error = |code, message, help| Err(TemplateError { at, code, message, help });
        let rest = &text[at..];
        let (char, length) = match rest.chars().next() {
            None | Some('\n') => {
                let help = "end it with its opening quote on the same line; \\n stands for a line break";
                return Err(TemplateError { at: 1, code: "E0102", message: "unterminated string", help });
            }
            Some('\\') => match quoted::unescape(rest) {
                Some(escaped) => escaped,
                None => return error("E0106", "unknown escape", quoted::ESCAPES),
            },
            Some('{') if rest.starts_with("{{") => ('{', 2),
            Some('}') if rest.starts_with("}}") => ('}', 2),
            Some('}') => return error("E0113", "this } closes no expression", BRACES),
            Some('{') => {
                let Some(length) = expression_length(&rest[1..], depth) else {
                    return error("E0113", "this { is not closed", BRACES);
                };
                if rest[1..=length].trim().is_empty() {
                    return error("E0113", "there is no expression in these braces", BRACES);
                }
                segments.extend((!literal.is_empty()).then(|| TemplateSegment::Text(std::mem::take(&mut literal))));
                segments.push(TemplateSegment::Expr(at + 1..at + 1 + length));
                at += length + 2;
                continue;
            }
            Some(char) if char == quote => {
                segments.extend((!literal.is_empty()).then_some(TemplateSegment::Text(literal)));
                return Ok((segments, at + 1));
            }
            Some(char) => (char, char.len_utf8()),
        };
        literal.push(char);
        at += length;
    }
}

/// Returns the offset of the `}` that ends an expression. Braces in maps, strings and names do not end it.
fn expression_length(text: &str, depth: u32) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut open = 0_usize;
    let mut at = 0;
    loop {
        at += match *bytes.get(at)? {
            b'\n' => return None,
            b'}' if open == 0 => return Some(at),
            brace @ (b'{' | b'}') => {
                open = if brace == b'{' { open + 1 } else { open - 1 };
                1
            }
            b'"' | b'\'' => Some(quoted::scan(&text[at..])).filter(|string| string.closed)?.end,
            b'`' => quoted::name_length(&text[at..])?,
            b'r' if quoted::starts_raw(&bytes[at..]) => {
                Some(quoted::scan(&text[at..])).filter(|string| string.closed)?.end
            }
            b'f' if starts(&text[at..]) && depth == NESTING_LEVELS => return None,
            b'f' if starts(&text[at..]) => scan_nested(&text[at..], depth + 1).ok()?.1,
            // Skip the whole word, so that a final `f` does not start a template.
            _ => bytes[at..].iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count().max(1),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments(text: &str) -> Vec<String> {
        let (segments, length) = scan(text).expect("it is a template");
        assert_eq!(length, text.len());
        let shown = |segment| match segment {
            TemplateSegment::Text(text) => text,
            TemplateSegment::Expr(range) => format!("<{}>", &text[range]),
        };
        segments.into_iter().map(shown).collect()
    }

    #[test]
    fn templates_split_into_text_and_expressions() {
        assert_eq!(segments(r#"f"{room} is {round(t, 1)} °C""#), ["<room>", " is ", "<round(t, 1)>", " °C"]);
        assert_eq!(segments(r#"f'{{"v":{v}}}\u{e9}\n'"#), [r#"{"v":"#, "<v>", "}é\n"]);
        assert_eq!(segments(r#"f"{a ?? "}"}{ {k: f"{b}"}.k }""#), [r#"<a ?? "}">"#, r#"< {k: f"{b}"}.k >"#]);
        assert!(segments(r#"f"""#).is_empty());
    }

    #[test]
    fn malformed_template_error_offsets() {
        let deep = r#"f"{"#.repeat(100_000);
        let cases = [(r#"f"a}""#, 3, "E0113"), (r#"f"a{b""#, 3, "E0113"), (r#"f"{ }""#, 2, "E0113")];
        for (text, at, code) in cases.into_iter().chain([(r#"f"\q""#, 2, "E0106"), ("f\"a\n\"", 1, "E0102")]) {
            assert_eq!(scan(text).map_err(|error| (error.at, error.code)), Err((at, code)), "{text}");
        }
        assert_eq!(scan(&deep).map_err(|error| error.code), Err("E0113"));
    }
}
