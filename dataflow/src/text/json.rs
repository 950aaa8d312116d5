//! JSON that is not one record per line: an array, indented objects, objects with commas between them.
//!
//! ```text
//! [
//!   {"type": "A",
//!    "i": 1},          ─►  {"type": "A",    "i": 1}
//!   {"type": "B"}          {"type": "B"}
//! ]
//! ```
//! Outside a value, commas and array brackets are separators, so each array element is a record. Scanning can therefore
//! resume at any record without earlier context.

use memchr::memchr2;

/// An incremental scanner for the end of a value.
#[derive(Clone, Debug, Default)]
pub(super) struct JsonScanner {
    /// Brackets that are open.
    depth: usize,
    place: JsonPlace,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum JsonPlace {
    /// Between values, or between the parts of one.
    #[default]
    Between,
    /// In a string.
    Text,
    /// After a backslash in a string.
    Escape,
    /// In an unquoted top-level token, such as a number.
    Bare,
}

impl JsonScanner {
    /// Continues scanning with the next bytes, and returns the offset at which the current value ends. The scanner is
    /// then between values.
    pub fn scan(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            match (self.place, byte) {
                (JsonPlace::Text, _) => {
                    at += memchr2(b'"', b'\\', &bytes[at..])?;
                    self.place = if bytes[at] == b'"' { JsonPlace::Between } else { JsonPlace::Escape };
                    if self.place == JsonPlace::Between && self.depth == 0 {
                        return Some(at + 1);
                    }
                }
                (JsonPlace::Escape, _) => self.place = JsonPlace::Text,
                (JsonPlace::Bare, b'\n' | b'\r' | b',' | b'[' | b']' | b'{') => {
                    self.place = JsonPlace::Between;
                    return Some(at);
                }
                (JsonPlace::Bare, _) => {}
                (JsonPlace::Between, b'"') => self.place = JsonPlace::Text,
                (JsonPlace::Between, b'{') => self.depth += 1,
                (JsonPlace::Between, b'[') if self.depth > 0 => self.depth += 1,
                (JsonPlace::Between, b'}' | b']') if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Some(at + 1);
                    }
                }
                (JsonPlace::Between, byte) if self.depth == 0 && !is_separator(byte) => self.place = JsonPlace::Bare,
                (JsonPlace::Between, _) => {}
            }
            at += 1;
        }
        None
    }
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b',' | b'[' | b']')
}

/// Returns the range of the value in a record. It is empty if there are only separators.
pub(crate) fn value_span(record: &[u8]) -> (usize, usize) {
    let start = record.iter().position(|byte| !is_separator(*byte)).unwrap_or(record.len());
    let end = record.iter().rposition(|byte| !byte.is_ascii_whitespace()).map_or(start, |at| at + 1);
    (start, end.max(start))
}

/// Appends a value as one line, replacing line breaks with spaces. A line break in a string is invalid JSON and stays
/// invalid.
pub(crate) fn push_line(line: &mut String, value: &str) {
    let mut in_text = false;
    let mut is_escaped = false;
    let mut from = 0;
    for (at, byte) in value.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = in_text,
            b'"' => in_text = !in_text,
            b'\n' | b'\r' => {
                line.push_str(&value[from..at]);
                line.push(if in_text { '\u{1}' } else { ' ' });
                from = at + 1;
            }
            _ => {}
        }
    }
    line.push_str(&value[from..]);
    line.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the values in a text, scanning `size` bytes at a time.
    fn values(text: &str, size: usize) -> Vec<String> {
        let mut scanner = JsonScanner::default();
        let mut values = Vec::new();
        let mut start = 0;
        let mut at = 0;
        for piece in text.as_bytes().chunks(size) {
            let behind = at + piece.len();
            while let Some(length) = scanner.scan(&text.as_bytes()[at..behind]) {
                at += length;
                values.push(start..at);
                start = at;
            }
            at = behind;
        }
        values.push(start..text.len());
        let shown = |span: std::ops::Range<usize>| {
            let record = &text[span];
            let (start, end) = value_span(record.as_bytes());
            let mut line = String::new();
            push_line(&mut line, &record[start..end]);
            line.trim_end().to_string()
        };
        values.into_iter().map(shown).filter(|value| !value.is_empty()).collect()
    }

    #[test]
    fn splits_top_level_values() {
        for (text, expected) in [
            ("[{\"a\":1},{\"a\":[2]}]", &["{\"a\":1}", "{\"a\":[2]}"][..]),
            ("[\n  {\n    \"a\": \"}\\\"]\"\n  }\n]\n", &["{     \"a\": \"}\\\"]\"   }"]),
            ("{\"a\":1}{\"b\":2}\r{\"c\":3},\n", &["{\"a\":1}", "{\"b\":2}", "{\"c\":3}"]),
            ("[[{}],[{}, 5]]", &["{}", "{}", "5"]),
            ("\"x, y\" 1.5\nnot json {}", &["\"x, y\"", "1.5", "not json ", "{}"]),
            ("[]", &[]),
            ("{\"a\":\"b\nc\"}", &["{\"a\":\"b\u{1}c\"}"]),
            ("{\"a\":1}}\n{\"b\":", &["{\"a\":1}", "}", "{\"b\":"]),
        ] {
            for size in 1..=text.len() {
                let expected: Vec<&str> = expected.iter().map(|value| value.trim_end()).collect();
                assert_eq!(values(text, size), expected, "{text:?} in pieces of {size}");
            }
        }
    }
}
