//! The `.evt` format (docs/connectors/formats.md): one event per line, written for people.
//!
//! ```text
//! # comment
//! BATCH 1500
//! @100ms SensorReading { sensor: "a", t: 21.5, note: dry and warm }
//! Login("u1", true)
//! {"event_type":"A","data":{"i":1}}
//! ```
//! Lines are translated to JSON lines and passed to the JSON decoder.

use super::JSON_DEPTH;
use super::decoder::InvalidRecord;
use super::lines::line_spans;
use super::translation::{TranslatedLine, Translation};
use crate::reason::Reason;
use rarog_columns::limits::message_bytes;
use rarog_plan::evt::{JsonEvent, LineContent, content, write_event};

/// Translates lines. `batch` is the offset in ns of the last preceding BATCH. `invalid` identifies lines that are not
/// UTF-8, and `declares_data` events that have a field `data`.
pub(super) fn translate(
    text: &str,
    mut batch: i64,
    invalid: impl Fn(usize) -> bool,
    declares_data: impl Fn(&str) -> bool,
) -> Translation {
    let mut to = Translation::with_capacity(text.len() * 2);
    for (index, span) in line_spans(text.as_bytes()).into_iter().enumerate() {
        let line = text[span.0..span.1].trim();
        let mut refuse = |reason, detail: &str| to.refused.push(InvalidRecord::new(index, span, reason, detail));
        if span.1 - span.0 > message_bytes() {
            refuse(Reason::TooLarge, "the line is longer than the limit");
            continue;
        }
        if invalid(span.0) {
            let reason = if line.starts_with('{') { Reason::BadJson } else { Reason::BadLine };
            refuse(reason, "not UTF-8");
            continue;
        }
        let (offset, event) = match content(line) {
            Some(LineContent::Nothing) => continue,
            Some(LineContent::Batch(offset)) => {
                batch = offset;
                continue;
            }
            Some(LineContent::Event(offset, event)) => (offset.or((batch > 0).then_some(batch)), event),
            None => {
                refuse(Reason::BadLine, "not an event, a BATCH or a comment");
                continue;
            }
        };
        let start = to.text.len();
        match write_event(&mut to.text, event, JSON_DEPTH) {
            Some(JsonEvent { too_deep: false }) => {
                if !event.starts_with('{') {
                    without_envelope(&mut to.text, start, &declares_data);
                }
                to.text.push('\n');
                to.lines.push(TranslatedLine { index, span, offset });
            }
            Some(JsonEvent { too_deep: true }) => {
                to.text.truncate(start);
                refuse(Reason::BadLine, "arrays nested deeper than 64, including the record");
            }
            None => {
                to.text.truncate(start);
                refuse(Reason::BadLine, "not an event: Type { key: value, … }, Type(value, …) or JSON");
            }
        }
    }
    to
}

/// Flattens the `data` wrapper if the event declares a field named `data`, which would conflict with it.
fn without_envelope(text: &mut String, start: usize, declares_data: impl Fn(&str) -> bool) {
    const TYPE: &str = "{\"event_type\":\"";
    const DATA: &str = "\",\"data\":{";
    let Some((event, fields)) = text[start..].strip_prefix(TYPE).and_then(|rest| rest.split_once(DATA)) else { return };
    if declares_data(event) {
        let fields = fields.strip_suffix('}').unwrap_or(fields);
        let separator = if fields == "}" { "" } else { "," };
        let flat = format!("{TYPE}{event}\"{separator}{fields}");
        text.truncate(start);
        *text += &flat;
    }
}

/// Returns the offset in ns of the last BATCH line, or `before` if there is none.
pub fn batch_offset_after(lines: &[u8], before: i64) -> i64 {
    // Most chunks have none, and a forward search detects that several times faster.
    if memchr::memmem::find(lines, b"BATCH").is_none() {
        return before;
    }
    let mut end = lines.len();
    while let Some(at) = memchr::memmem::rfind(&lines[..end], b"BATCH") {
        let start = memchr::memrchr(b'\n', &lines[..at]).map_or(0, |before| before + 1);
        let line_end = memchr::memchr(b'\n', &lines[at..]).map_or(lines.len(), |length| at + length);
        if let Ok(line) = std::str::from_utf8(&lines[start..line_end])
            && let Some(LineContent::Batch(offset)) = content(line.trim())
        {
            return offset;
        }
        end = start;
    }
    before
}

#[cfg(test)]
mod tests {
    use super::*;

    const NS_PER_MS: i64 = 1_000_000;

    fn json(line: &str) -> Option<String> {
        let to = translate(line, 0, |_| false, |event| event == "D");
        assert_eq!(to.lines.len() + to.refused.len(), 1, "{line}");
        to.refused.is_empty().then(|| to.text.trim_end().to_string())
    }

    fn data(fields: &str) -> Option<String> {
        let json = json(&format!("E {{ {fields} }}"))?;
        let inside = json.strip_prefix(r#"{"event_type":"E","data":"#)?.strip_suffix('}')?;
        Some(inside.to_string())
    }

    #[test]
    fn value_types_are_inferred() {
        for (fields, expected) in [
            ("", "{}"),
            ("a: 1, b: -2.50, c: 1e3", r#"{"a":1,"b":-2.50,"c":1e3}"#),
            ("a: true, b: false, c: null, d: nil", r#"{"a":true,"b":false,"c":null,"d":null}"#),
            (r#"a: "x, y }", "b c": 'it'"#, r#"{"a":"x, y }","b c":"it"}"#),
            (r#"a: "l\n\t\r\"\\\q""#, r#"{"a":"l\n\t\r\"\\q"}"#),
            ("a: dry and warm, b: 1.2.3, c: +x", r#"{"a":"dry and warm","b":"1.2.3","c":"+x"}"#),
            ("a: 007, b: 00.5, c: 0, d: +5, e: -0, f: 00", r#"{"a":7,"b":0.5,"c":0,"d":5,"e":-0,"f":0}"#),
            ("a: .5, b: 5., c: inf, d: 1e, e: 1_000", r#"{"a":".5","b":"5.","c":"inf","d":"1e","e":"1_000"}"#),
            ("a: [1, [x y, \"z\"], nil, []], b: 1", r#"{"a":[1,["x y","z"],null,[]],"b":1}"#),
            ("a: [1, 2] more, b: 1", r#"{"a":"[1, 2] more","b":1}"#),
            ("a: {p: 1, q: 2}, b: f(1, 2)", r#"{"a":"{p: 1, q: 2}","b":"f(1, 2)"}"#),
            ("a: \"x\" y, b: it's", r#"{"a":"\"x\" y","b":"it's"}"#),
            ("a: 1,", r#"{"a":1}"#),
            ("a:, b: é", r#"{"a":"","b":"é"}"#),
        ] {
            assert_eq!(data(fields).as_deref(), Some(expected), "{fields}");
        }
    }

    #[test]
    fn event_syntax_variants() {
        let a1 = Some(r#"{"event_type":"A","data":{"i":1}}"#.to_string());
        for line in [
            "A { i: 1 }",
            "A{i:1}",
            "  A { i: 1 } ;  ",
            "A { i: 1",
            "A { i: 1;",
            "@5 A { i: 1 }",
            "@5ms \t A { i: 1 }\r",
        ] {
            assert_eq!(json(line), a1, "{line}");
        }
        assert_eq!(
            json("A(1, x, [2])").as_deref(),
            Some(r#"{"event_type":"A","data":{"field_0":1,"field_1":"x","field_2":[2]}}"#)
        );
        assert_eq!(json("D { data: 5, a: 1 }").as_deref(), Some(r#"{"event_type":"D","data":5,"a":1}"#));
        assert_eq!(json("D { }").as_deref(), Some(r#"{"event_type":"D"}"#));
        assert_eq!(json("A()").as_deref(), Some(r#"{"event_type":"A","data":{}}"#));
        assert_eq!(json("A(1").as_deref(), Some(r#"{"event_type":"A","data":{"field_0":1}}"#));
        assert_eq!(json(r#"{"a":1};"#).as_deref(), Some(r#"{"a":1}"#));
    }

    #[test]
    fn malformed_lines_are_rejected() {
        for line in [
            "A",
            "A B { }",
            "1A { }",
            "A { x }",
            "A { : 1 }",
            "A { a: 1 } }",
            "A { a: 1 } x",
            "@5",
            "@5x A { }",
            "@1.5s A { }",
            "@-5 A { }",
            "BATCH",
            "BATCH x",
            "BATCH -1",
            "A [1]",
            "A { a: 1,, b: 2 }",
            "@99999999999999999 A { }",
            "A-b { }",
            "[1]",
            "\"x\"",
        ] {
            assert_eq!(json(line), None, "{line}");
        }
    }

    #[test]
    fn unclosed_arrays_are_parsed_once() {
        // Each bracket could open an array that contains the rest, until the line ends without closing it.
        let line = |count: usize| format!("E({}[1, 2", "[x}, ".repeat(count));
        let texts: String = (0..40).map(|number| format!(r#""field_{number}":"[x}}","#)).collect();
        let expected = format!(r#"{{"event_type":"E","data":{{{texts}"field_40":"[1, 2"}}}}"#);
        assert_eq!(json(&line(40)), Some(expected));
        assert_eq!(json(&line(100_000)), None, "exceeds the nesting limit");
    }

    #[test]
    fn offsets_come_from_prefix_or_batch() {
        let text = "A {}\n@7 A {}\n@0 A {}\n\n# x\n// y\nBATCH 1500\nA {}\n@2s A {}\n@1m A {}\nBATCH 0\nA {}\n";
        let to = translate(text, 3 * NS_PER_MS, |_| false, |_| false);
        let offsets: Vec<Option<i64>> = to.lines.iter().map(|line| Some(line.offset? / NS_PER_MS)).collect();
        assert_eq!(offsets, [Some(3), Some(7), Some(0), Some(1500), Some(2000), Some(60_000), None]);
        assert!(to.refused.is_empty());
    }

    #[test]
    fn batch_offset_uses_last_batch_line() {
        for (text, expected) in [
            ("", 9),
            ("A { }\n", 9),
            ("BATCH 5\nA { x: BATCH 7 }\nBATCHES { }\nBATCH x\n", 5 * NS_PER_MS),
            ("BATCH 5\n  BATCH 6 \r\n", 6 * NS_PER_MS),
            ("BATCH 5\nBATCH 0", 0),
        ] {
            assert_eq!(batch_offset_after(text.as_bytes(), 9), expected, "{text}");
        }
        let long = format!("BATCH 5\n# {}\n", "BATCH ".repeat(1 << 17));
        assert_eq!(batch_offset_after(long.as_bytes(), 9), 5 * NS_PER_MS, "each line is scanned once");
    }
}
