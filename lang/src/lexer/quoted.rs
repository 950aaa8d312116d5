//! Scans and unescapes string literals, and scans names in backticks.

use std::ops::Range;

pub(super) const ESCAPES: &str = "the escapes are \\n \\t \\r \\0 \\\\ \\\" \\' \\u{hex}";

/// The result of [`scan`].
#[derive(Debug, PartialEq, Eq)]
pub struct QuotedText {
    /// One past the closing quote, or the end of the line.
    pub end: usize,
    /// Whether the closing quote was found.
    pub closed: bool,
    /// The byte ranges of invalid escapes.
    pub bad_escapes: Vec<Range<usize>>,
}

/// Returns whether `text` begins with a raw string, which has no escapes.
pub fn starts_raw(text: &[u8]) -> bool {
    matches!(text, [b'r', b'"' | b'\'', ..])
}

/// Scans the quoted or raw string at the start of `text`.
pub fn scan(text: &str) -> QuotedText {
    let bytes = text.as_bytes();
    let is_raw = starts_raw(bytes);
    let quote = bytes[usize::from(is_raw)];
    let mut found = QuotedText { end: 1 + usize::from(is_raw), closed: false, bad_escapes: Vec::new() };
    while let Some(&byte) = bytes.get(found.end) {
        match byte {
            b'\n' => break,
            b'\r' if bytes.get(found.end + 1) == Some(&b'\n') => break,
            b'\\' if !is_raw => match escape(&text[found.end..]) {
                Escape::Char(_, length) => found.end += length,
                Escape::Bad(length) => {
                    found.bad_escapes.push(found.end..found.end + length);
                    found.end += length;
                }
            },
            _ if byte == quote => {
                found.closed = true;
                found.end += 1;
                break;
            }
            _ => found.end += 1,
        }
    }
    found
}

/// Returns the length of the name in backticks at the start of `text`, or `None` if its line does not close it.
pub(super) fn name_length(text: &str) -> Option<usize> {
    let end = 1 + text[1..].find(['`', '\n'])?;
    text[end..].starts_with('`').then_some(end + 1)
}

/// Returns the value of a STR token, whose `text` includes the quotes. Invalid escapes are kept verbatim.
pub fn value(text: &str) -> String {
    if starts_raw(text.as_bytes()) {
        return text[2..(text.len() - 1).max(2)].into();
    }
    let inner = &text[1..text.len().saturating_sub(1).max(1)];
    let mut value = String::with_capacity(inner.len());
    let mut rest = inner;
    while let Some(at) = rest.find('\\') {
        value.push_str(&rest[..at]);
        rest = &rest[at..];
        let length = match escape(rest) {
            Escape::Char(char, length) => {
                value.push(char);
                length
            }
            Escape::Bad(length) => {
                value.push_str(&rest[..length]);
                length
            }
        };
        rest = &rest[length..];
    }
    value.push_str(rest);
    value
}

/// Parses the escape at the start of `text` into its character and length.
pub(super) fn unescape(text: &str) -> Option<(char, usize)> {
    match escape(text) {
        Escape::Char(char, length) => Some((char, length)),
        Escape::Bad(_) => None,
    }
}

enum Escape {
    /// A character and the escape's length.
    Char(char, usize),
    /// The length of an invalid escape.
    Bad(usize),
}

/// Reads the escape at the beginning of `text`, which begins with a backslash.
fn escape(text: &str) -> Escape {
    let Some(char) = text[1..].chars().next() else { return Escape::Bad(1) };
    let simple = match char {
        'n' => '\n',
        't' => '\t',
        'r' => '\r',
        '0' => '\0',
        '\\' | '"' | '\'' => char,
        'u' => return unicode(text),
        '\n' | '\r' => return Escape::Bad(1),
        _ => return Escape::Bad(1 + char.len_utf8()),
    };
    Escape::Char(simple, 2)
}

/// `\u{e9}`
fn unicode(text: &str) -> Escape {
    let bytes = text.as_bytes();
    if bytes.get(2) != Some(&b'{') {
        return Escape::Bad(2);
    }
    let digits = bytes[3..].iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
    let end = 3 + digits;
    if bytes.get(end) != Some(&b'}') {
        return Escape::Bad(end);
    }
    let code = u32::from_str_radix(&text[3..end], 16).ok();
    match code.and_then(char::from_u32) {
        Some(char) => Escape::Char(char, end + 1),
        None => Escape::Bad(end + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_stops_at_quote_or_line_end() {
        let none: &[(usize, usize)] = &[];
        let cases = [
            ("\"a'b\" x", 5, true, none),
            ("'it\\'s'", 7, true, none),
            ("\"abc\r\n\"", 4, false, none),
            ("\"a\\", 3, false, &[(2, 3)]),
            ("\"\\q\\u{}\\u{d800}\\u{zz}\"", 22, true, &[(1, 3), (3, 7), (7, 15), (15, 18)]),
        ];
        for (text, end, closed, bad) in cases {
            let found = scan(text);
            let escapes: Vec<_> = found.bad_escapes.iter().map(|range| (range.start, range.end)).collect();
            assert_eq!((found.end, found.closed, escapes.as_slice()), (end, closed, bad), "{text}");
        }
    }

    #[test]
    fn escapes_are_decoded() {
        assert_eq!(value(r#""a\n\t\r\0\\\"\'\u{e9}z""#), "a\n\t\r\0\\\"'éz");
        assert_eq!(value("''"), "");
    }
}
