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
pub(crate) struct JsonScanner {
    /// Brackets that are open.
    depth: usize,
    state: JsonScanState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum JsonScanState {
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
            match (self.state, byte) {
                (JsonScanState::Text, _) => {
                    at += memchr2(b'"', b'\\', &bytes[at..])?;
                    self.state = if bytes[at] == b'"' { JsonScanState::Between } else { JsonScanState::Escape };
                    if self.state == JsonScanState::Between && self.depth == 0 {
                        return Some(at + 1);
                    }
                }
                (JsonScanState::Escape, _) => self.state = JsonScanState::Text,
                (JsonScanState::Bare, b'\n' | b'\r' | b',' | b'[' | b']' | b'{') => {
                    self.state = JsonScanState::Between;
                    return Some(at);
                }
                (JsonScanState::Bare, _) => {}
                (JsonScanState::Between, b'"') => self.state = JsonScanState::Text,
                (JsonScanState::Between, b'{') => self.depth += 1,
                (JsonScanState::Between, b'[') if self.depth > 0 => self.depth += 1,
                (JsonScanState::Between, b'}' | b']') if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Some(at + 1);
                    }
                }
                (JsonScanState::Between, byte) if self.depth == 0 && !is_separator(byte) => {
                    self.state = JsonScanState::Bare
                }
                (JsonScanState::Between, _) => {}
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
            b'\n' | b'\r' => {
                line.push_str(&value[from..at]);
                line.push(if in_text { '\u{1}' } else { ' ' });
                from = at + 1;
                is_escaped = false;
            }
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = in_text,
            b'"' => in_text = !in_text,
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
            let limit = at + piece.len();
            while let Some(length) = scanner.scan(&text.as_bytes()[at..limit]) {
                at += length;
                values.push(start..at);
                start = at;
            }
            at = limit;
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
            ("{\"a\":\"b\\\n\"\n}", &["{\"a\":\"b\\\u{1}\" }"]),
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
