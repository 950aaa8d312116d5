//! Tokens, which are the typed values of a record's fields in every format, and the validation of JSON values.
//!
//! Validation follows the JSON grammar exactly, with a nesting limit. In a buffer of lines, a line break ends the
//! record. In a buffer of messages, each is terminated by a byte that is invalid in JSON.

use super::number::{Number, number};
use super::string::{string, unescape};
use std::borrow::Cow;

/// Maximum nesting depth of a JSON document.
pub const JSON_DEPTH: u32 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonKind {
    /// `null`, and numbers outside the float range.
    Null,
    False,
    True,
    Int,
    Float,
    /// Text without escapes.
    Text,
    /// Text with escapes.
    Escaped,
    /// An array or object.
    Nested,
    /// A timestamp of a format with a schema.
    Time,
}

/// A JSON value: a number's bits and start offset, or the span of a string (without quotes) or nested value.
#[derive(Clone, Copy, Debug)]
pub struct JsonToken {
    bits: u64,
    /// [`NO_SOURCE`] if the value is not in the text as JSON.
    start: u32,
    pub kind: JsonKind,
}

const NO_SOURCE: u32 = u32::MAX;

impl JsonToken {
    pub const NONE: JsonToken = JsonToken { bits: 0, start: NO_SOURCE, kind: JsonKind::Null };

    #[inline(always)]
    fn new(kind: JsonKind, bits: u64) -> JsonToken {
        JsonToken { bits, start: NO_SOURCE, kind }
    }

    #[inline]
    pub fn of_bool(value: bool) -> JsonToken {
        JsonToken::new(if value { JsonKind::True } else { JsonKind::False }, 0)
    }

    #[inline]
    pub fn of_int(int: i64) -> JsonToken {
        JsonToken::new(JsonKind::Int, int as u64)
    }

    #[inline]
    pub fn of_float(float: f64) -> JsonToken {
        JsonToken::new(JsonKind::Float, float.to_bits())
    }

    #[inline]
    pub fn of_time(ns: i64) -> JsonToken {
        JsonToken::new(JsonKind::Time, ns as u64)
    }

    /// Creates a string that is in the text verbatim, without quotes or escapes.
    #[inline(always)]
    pub fn of_text(start: usize, length: usize) -> JsonToken {
        JsonToken::new(JsonKind::Text, start as u64 | (length as u64) << 32)
    }

    /// Parses the JSON number that `digits` starts with, and that is at `start` in the text.
    #[inline]
    pub fn of_digits(digits: &[u8], start: usize) -> JsonToken {
        number(digits).map_or(JsonToken::NONE, |(number, _)| JsonToken::from(number).at(start))
    }

    /// Sets the offset of a number's digits.
    #[inline(always)]
    pub fn at(self, start: usize) -> JsonToken {
        JsonToken { start: start as u32, ..self }
    }

    /// Returns the token for a copy of its text that is moved by `distance`, which wraps.
    #[inline(always)]
    pub fn moved(self, distance: u32) -> JsonToken {
        let start = self.source().map_or(NO_SOURCE, |start| start.wrapping_add(distance));
        let has_span = matches!(self.kind, JsonKind::Text | JsonKind::Escaped | JsonKind::Nested);
        let span = self.bits >> 32 << 32 | u64::from((self.bits as u32).wrapping_add(distance));
        JsonToken { bits: if has_span { span } else { self.bits }, start, kind: self.kind }
    }

    /// Returns the offset of the value, if the text has it as JSON.
    #[inline(always)]
    pub fn source(self) -> Option<u32> {
        (self.start != NO_SOURCE).then_some(self.start)
    }

    #[inline(always)]
    pub fn spanning(kind: JsonKind, start: usize, length: usize) -> JsonToken {
        JsonToken { bits: start as u64 | (length as u64) << 32, start: start as u32, kind }
    }

    /// Creates an integer token at this offset.
    #[inline(always)]
    pub fn int_at(int: i64, start: usize) -> JsonToken {
        JsonToken { bits: int as u64, start: start as u32, kind: JsonKind::Int }
    }

    /// Returns the JSON source of a token that was scanned from this text.
    #[inline]
    pub fn json(self, text: &str) -> &str {
        let (start, length) = self.span();
        let start = start as usize;
        let length = length as usize;
        match self.kind {
            JsonKind::Null | JsonKind::Time => "null",
            JsonKind::False => "false",
            JsonKind::True => "true",
            JsonKind::Int | JsonKind::Float => {
                let after = &text[self.start as usize..];
                number(after.as_bytes()).map_or("null", |(_, length)| &after[..length])
            }
            JsonKind::Text | JsonKind::Escaped => &text[start - 1..start + length + 1],
            JsonKind::Nested => &text[start..start + length],
        }
    }

    /// The int, if it is one.
    #[inline(always)]
    pub fn int(self) -> i64 {
        self.bits as i64
    }

    /// The float, if it is one.
    #[inline(always)]
    pub fn float(self) -> f64 {
        f64::from_bits(self.bits)
    }

    /// Start and length, if it has a span.
    #[inline(always)]
    pub fn span(self) -> (u32, u32) {
        (self.bits as u32, (self.bits >> 32) as u32)
    }

    #[inline(always)]
    pub fn is_text(self) -> bool {
        matches!(self.kind, JsonKind::Text | JsonKind::Escaped)
    }
}

impl From<Number> for JsonToken {
    #[inline(always)]
    fn from(number: Number) -> JsonToken {
        match number {
            Number::Int(int) => JsonToken::new(JsonKind::Int, int as u64),
            Number::Float(float) => JsonToken::new(JsonKind::Float, float.to_bits()),
            Number::Overflow => JsonToken::NONE,
        }
    }
}

/// The first byte; 0 at the end.
#[inline(always)]
pub fn first(rest: &[u8]) -> u8 {
    rest.first().copied().unwrap_or_default()
}

/// Skips `count` bytes.
#[inline(always)]
pub fn skip(rest: &[u8], count: usize) -> &[u8] {
    rest.get(count..).unwrap_or_default()
}

/// Skips leading whitespace, including line breaks unless they end the record.
#[inline(always)]
pub fn skip_whitespace<const LINES: bool>(mut rest: &[u8]) -> &[u8] {
    loop {
        match rest.split_first() {
            Some((b' ' | b'\t' | b'\r', after)) => rest = after,
            Some((b'\n', after)) if !LINES => rest = after,
            _ => return rest,
        }
    }
}

/// Scans the leading value at nesting level `depth`, and returns it with the remaining input. `rest` is a suffix of a
/// text of `total` bytes.
#[inline(always)]
pub fn value<const LINES: bool>(rest: &[u8], total: usize, depth: u32) -> Option<(JsonToken, &[u8])> {
    let (first, inside) = rest.split_first()?;
    match first {
        b'"' => {
            let (length, escaped) = string(inside)?;
            let kind = if escaped { JsonKind::Escaped } else { JsonKind::Text };
            Some((JsonToken::spanning(kind, total - inside.len(), length), skip(inside, length + 1)))
        }
        b'-' | b'0'..=b'9' => {
            let (number, length) = number(rest)?;
            Some((JsonToken::from(number).at(total - rest.len()), skip(rest, length)))
        }
        b't' => word(rest, b"true", JsonKind::True),
        b'f' => word(rest, b"false", JsonKind::False),
        b'n' => word(rest, b"null", JsonKind::Null),
        b'[' | b'{' => {
            let after = nested::<LINES>(rest, depth)?;
            Some((JsonToken::spanning(JsonKind::Nested, total - rest.len(), rest.len() - after.len()), after))
        }
        _ => None,
    }
}

#[inline(always)]
fn word<'t>(rest: &'t [u8], word: &[u8], kind: JsonKind) -> Option<(JsonToken, &'t [u8])> {
    Some((JsonToken::new(kind, 0), rest.strip_prefix(word)?))
}

/// Skips the leading array or object.
#[inline(never)]
fn nested<const LINES: bool>(mut rest: &[u8], depth: u32) -> Option<&[u8]> {
    // A stack with one bit per open bracket, innermost lowest. The bit is set for objects.
    let mut objects = 0_u64;
    let mut level = depth;
    loop {
        match first(rest) {
            open @ (b'[' | b'{') => {
                if level == JSON_DEPTH {
                    return None;
                }
                level += 1;
                let object = open == b'{';
                objects = objects << 1 | u64::from(object);
                rest = skip_whitespace::<LINES>(skip(rest, 1));
                if first(rest) != if object { b'}' } else { b']' } {
                    if object {
                        rest = key::<LINES>(rest)?;
                    }
                    continue;
                }
                (rest, level, objects) = (skip(rest, 1), level - 1, objects >> 1);
            }
            // A scalar, so neither the offset nor the depth matters.
            _ => rest = value::<LINES>(rest, rest.len(), level)?.1,
        }
        while level > depth {
            rest = skip_whitespace::<LINES>(rest);
            match (first(rest), objects & 1) {
                (b',', 0) => {
                    rest = skip_whitespace::<LINES>(skip(rest, 1));
                    break;
                }
                (b',', _) => {
                    rest = key::<LINES>(skip_whitespace::<LINES>(skip(rest, 1)))?;
                    break;
                }
                (b']', 0) | (b'}', 1) => (rest, level, objects) = (skip(rest, 1), level - 1, objects >> 1),
                _ => return None,
            }
        }
        if level == depth {
            return Some(rest);
        }
    }
}

/// The key of a member, as it is in the text.
pub struct MemberKey<'t> {
    name: &'t [u8],
    pub is_escaped: bool,
}

impl<'t> MemberKey<'t> {
    #[inline(always)]
    pub fn name(&self) -> Cow<'t, [u8]> {
        if self.is_escaped { Cow::Owned(MemberKey::unescaped(self.name)) } else { Cow::Borrowed(self.name) }
    }

    // With `&self`, callers in other crates would store every key on the stack.
    #[cold]
    fn unescaped(escaped: &[u8]) -> Vec<u8> {
        let mut name = String::new();
        unescape(&String::from_utf8_lossy(escaped), &mut name);
        name.into_bytes()
    }
}

/// Scans the leading object. `member` gets each key and the input from its value on, and returns the input after the value.
#[inline(always)]
pub fn members<'t, const LINES: bool>(
    rest: &'t [u8],
    mut member: impl FnMut(MemberKey<'t>, &'t [u8]) -> Option<&'t [u8]>,
) -> Option<&'t [u8]> {
    items::<LINES>(rest.strip_prefix(b"{")?, b'}', |rest| {
        let inside = rest.strip_prefix(b"\"")?;
        let (length, is_escaped) = string(inside)?;
        let colon = skip_whitespace::<LINES>(skip(inside, length + 1));
        member(MemberKey { name: &inside[..length], is_escaped }, skip_whitespace::<LINES>(colon.strip_prefix(b":")?))
    })
}

/// Scans the comma-separated items after an opening bracket, and the bracket `close`.
#[inline(always)]
pub fn items<'t, const LINES: bool>(
    inside: &'t [u8],
    close: u8,
    mut item: impl FnMut(&'t [u8]) -> Option<&'t [u8]>,
) -> Option<&'t [u8]> {
    let mut rest = skip_whitespace::<LINES>(inside);
    if first(rest) == close {
        return Some(skip(rest, 1));
    }
    loop {
        match skip_whitespace::<LINES>(item(rest)?).split_first()? {
            (b',', after) => rest = skip_whitespace::<LINES>(after),
            (last, after) => return (*last == close).then_some(after),
        }
    }
}

/// Skips the leading key, its colon and any whitespace.
fn key<const LINES: bool>(rest: &[u8]) -> Option<&[u8]> {
    let inside = rest.strip_prefix(b"\"")?;
    let (length, _) = string(inside)?;
    let colon = skip_whitespace::<LINES>(skip(inside, length + 1));
    Some(skip_whitespace::<LINES>(colon.strip_prefix(b":")?))
}

/// Skips the leading JSON value and the whitespace around it. Returns `None` if it is invalid.
pub fn document<const LINES: bool>(rest: &[u8]) -> Option<&[u8]> {
    let start = skip_whitespace::<LINES>(rest);
    let (_, after) = value::<LINES>(start, start.len(), 0)?;
    Some(skip_whitespace::<LINES>(after))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_document(text: &str) -> bool {
        document::<false>(text.as_bytes()) == Some(b"")
    }

    #[test]
    fn accepts_only_valid_json() {
        for text in [
            "1",
            " true ",
            "null",
            "[]",
            "{}",
            "[ ]",
            "{ }",
            "[1,2]",
            "[[],{}]",
            r#"{"a":{"b":[1,{"c":null}]},"d":"x"}"#,
            "\n[\n1\r,\t2 ]\n",
            "\"\\u00e9\"",
        ] {
            assert!(is_document(text), "{text}");
        }
        for text in [
            "",
            " ",
            "tru",
            "truex",
            "[1,]",
            "[,1]",
            "[1 2]",
            "{\"a\"}",
            "{\"a\":}",
            "{\"a\":1,}",
            "{a:1}",
            "[1}",
            "{\"a\":1]",
            "1 2",
            "[1]]",
            "'a'",
            "[\"a\nb\"]",
            "[1,\u{0}2]",
            "\u{feff}1",
        ] {
            assert!(!is_document(text), "{text}");
        }
    }

    #[test]
    fn nesting_limit() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert!(is_document(&nested(64)));
        assert!(!is_document(&nested(65)));
        let objects = "{\"a\":".repeat(64) + "1" + &"}".repeat(64);
        assert!(is_document(&objects));
        assert!(!is_document(&format!("[{objects}]")));
    }

    #[test]
    fn newline_ends_record_in_line_mode() {
        assert_eq!(document::<true>(b"[1,\n2]"), None);
        assert_eq!(document::<true>(b"[1]\n[2]"), Some(&b"\n[2]"[..]));
    }
}
