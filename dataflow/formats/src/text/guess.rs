//! Detects the format of a text from its first bytes.
//!
//! Invariant: unrecognized input is either rejected with a reason, or read as lines that each report their own error.

use super::binary;
use crate::decode::csv::{self, CsvGuess, DecimalMark, WantedColumns, delimiter_name};
use crate::decode::json_document::JsonScanner;
use crate::decode::{TextForm, TextSyntax};
use crate::encoding::{TextDecoder, TextEncoding};
use std::sync::Arc;

/// A format specified by the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextFormat {
    /// JSON: a record per line, or one document.
    Json,
    /// Lines of `.evt`.
    Evt,
    /// Rows of CSV.
    Csv,
    /// Lines of any content, each a record.
    Lines,
}

/// The result of format detection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormGuess {
    /// UTF-8 lines that the decoder reads directly: JSON, or else `.evt`.
    Lines { json: bool },
    /// A format that must be split into records first.
    Form {
        form: TextForm,
        /// Byte offset of the first record.
        begin: u64,
        /// A description of the detected format, if it is worth reporting.
        taken: Option<String>,
        warning: Option<String>,
    },
    /// More bytes are needed.
    Open,
    /// The text is unreadable. Holds the reason and a suggested fix.
    Refused(String),
}

/// Detects the format of a text. `is_whole` means that no more bytes will be awaited, `format` is the specified format
/// if any, and `wanted` lists the columns to look for in a header.
pub fn guess(head: &[u8], is_whole: bool, format: Option<TextFormat>, wanted: &WantedColumns) -> FormGuess {
    if let Some(cause) = binary::known_format(head) {
        return FormGuess::Refused(cause.into());
    }
    // A byte order mark has up to three bytes, a character of UTF-16 up to four.
    if head.len() < 4 && !is_whole && !head.contains(&b'\n') {
        return FormGuess::Open;
    }
    let (encoding, mark) = TextEncoding::of(head);
    let mut decoder = TextDecoder::new(encoding);
    let mut text = Vec::new();
    decoder.push(&head[mark..], is_whole, &mut text);
    let encoding = decoder.encoding();
    let text = mask_invalid_utf8(text);
    if format != Some(TextFormat::Lines)
        && let Some(cause) = binary::unknown_format(&text, wanted.fields.is_empty())
    {
        return FormGuess::Refused(cause.into());
    }
    let is_utf16 = matches!(encoding, TextEncoding::Utf16Le | TextEncoding::Utf16Be);
    // JSON must be Unicode. Other bytes are reported per record.
    let unicode = if is_utf16 { encoding } else { TextEncoding::Utf8 };
    let form = |syntax| FormGuess::Form {
        form: TextForm { encoding: unicode, syntax },
        begin: mark as u64,
        taken: None,
        warning: None,
    };
    let is_json = text.lines().any(|line| line.trim_start().starts_with(['{', '[']));
    match format {
        Some(TextFormat::Evt) if is_utf16 || has_cr_line_breaks(&text) => form(TextSyntax::Evt),
        Some(TextFormat::Evt) => FormGuess::Lines { json: false },
        Some(TextFormat::Lines) if is_utf16 => form(TextSyntax::JsonLines),
        Some(TextFormat::Lines) => FormGuess::Lines { json: true },
        None if !is_json => match csv::guess(&text, is_whole, wanted) {
            Ok(None) => FormGuess::Open,
            Ok(Some(found)) if found.layout.columns.len() > 1 || !wanted.fields.is_empty() => {
                rows(found, &text, encoding, mark)
            }
            Ok(Some(_)) | Err(_) => json(&text, is_whole, is_utf16, form),
        },
        Some(TextFormat::Json) | None => json(&text, is_whole, is_utf16, form),
        Some(TextFormat::Csv) => match csv::guess(&text, is_whole, wanted) {
            Ok(None) => FormGuess::Open,
            Ok(Some(found)) => rows(found, &text, encoding, mark),
            Err(cause) => FormGuess::Refused(cause),
        },
    }
}

/// Replaces each invalid byte with `?`, which preserves offsets.
fn mask_invalid_utf8(text: Vec<u8>) -> String {
    let wrong = |text: &[u8]| {
        text.utf8_chunks().map(|chunk| chunk.valid().to_owned() + &"?".repeat(chunk.invalid().len())).collect()
    };
    String::from_utf8(text).unwrap_or_else(|error| wrong(error.as_bytes()))
}

/// Returns whether lines end with a bare carriage return.
fn has_cr_line_breaks(text: &str) -> bool {
    !text.contains('\n') && text.trim_end().contains('\r')
}

fn json(text: &str, is_whole: bool, is_utf16: bool, form: impl Fn(TextSyntax) -> FormGuess) -> FormGuess {
    // Ignore anything before the first record, such as a comment.
    let lines = text.split_inclusive('\n').scan(0, |end, line| {
        *end += line.len();
        Some(*end - line.len())
    });
    let first = lines.map(|start| text[start..].trim_start()).find(|rest| rest.starts_with(['{', '[']));
    match first.map(|rest| has_record_lines(rest, is_whole)) {
        Some(None) => FormGuess::Open,
        Some(Some(false)) => form(TextSyntax::Json),
        Some(Some(true)) | None if is_utf16 => form(TextSyntax::JsonLines),
        Some(Some(true)) | None => FormGuess::Lines { json: true },
    }
}

/// Returns whether the first value is a record on its own line, or `None` if the line is incomplete.
fn has_record_lines(text: &str, is_whole: bool) -> Option<bool> {
    if text.starts_with('[') {
        return Some(false);
    }
    let (line, has_end) = text.split_once('\n').map_or((text, is_whole), |(line, _)| (line, true));
    let line = line.trim_end();
    match JsonScanner::default().scan(line.as_bytes()) {
        // In JSON lines, nothing follows a record on its line.
        Some(end) if end < line.len() => Some(false),
        Some(_) => has_end.then_some(true),
        // Pretty-printed JSON breaks lines after these characters. Any other open line is a truncated record, reported
        // later.
        None => has_end.then(|| !line.ends_with(['{', '[', ','])),
    }
}

fn rows(found: CsvGuess, text: &str, encoding: TextEncoding, mark: usize) -> FormGuess {
    let CsvGuess { layout, begin, header_line, warning } = found;
    let mut taken = format!("{} between fields", delimiter_name(layout.delimiter));
    if layout.decimal_mark == DecimalMark::Comma {
        taken += ", decimal comma";
    }
    taken += match encoding {
        TextEncoding::Utf8 | TextEncoding::Ascii => "",
        TextEncoding::Utf16Le | TextEncoding::Utf16Be => ", UTF-16",
        TextEncoding::Windows1252 => ", cp1252",
    };
    match header_line {
        0 => taken += ", no header",
        1 => {}
        _ => taken += &format!(", header in line {header_line}"),
    }
    let begin = mark as u64 + encoding.width(&text.as_bytes()[..begin]);
    let form = TextForm { encoding, syntax: TextSyntax::Csv(Arc::new(layout)) };
    FormGuess::Form { form, begin, taken: Some(taken), warning }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Summarizes the detection result.
    fn shown(head: &[u8], is_whole: bool, format: Option<TextFormat>) -> String {
        match guess(head, is_whole, format, &WantedColumns::default()) {
            FormGuess::Lines { json } => if json { "json lines" } else { "evt lines" }.into(),
            FormGuess::Form { taken: Some(taken), begin, .. } => format!("{taken} from {begin}"),
            FormGuess::Form { form: TextForm { encoding, syntax }, begin, .. } => {
                format!("{syntax:?} {encoding:?} from {begin}")
            }
            FormGuess::Open => "open".into(),
            FormGuess::Refused(cause) => cause,
        }
    }

    #[test]
    fn detects_formats() {
        use TextFormat::{Csv, Evt, Json};
        for (head, format, expected) in [
            (&b"{\"a\":1}\n{\"a\":2}\n"[..], Some(Json), "json lines"),
            (b"{\"a\":1}", None, "json lines"),
            (b"\xef\xbb\xbf{\"a\":1}\r\n", None, "json lines"),
            (b"{\"a\":\"\xff\"}\n", Some(Json), "json lines"),
            (b"nonsense\n{\"a\":1\n{\"a\":2}\n", Some(Json), "json lines"),
            (b"// a, b\n{\"a\":1,\"b\":2}\n", None, "json lines"),
            (b"", None, "json lines"),
            (b"[{\"a\":1}]", Some(Json), "Json Utf8 from 0"),
            (b"{\"a\":1},\n{\"a\":2},\n", Some(Json), "Json Utf8 from 0"),
            (b"{\"a\":1}\r{\"a\":2}\r", Some(Json), "Json Utf8 from 0"),
            (b"{\n  \"a\":1\n}\n", None, "Json Utf8 from 0"),
            (b"{\"a\":[\n1]}\n", None, "Json Utf8 from 0"),
            (b"\xff\xfe{\0}\0\n\0", Some(Json), "JsonLines Utf16Le from 2"),
            (b"{\0}\0\n\0", None, "JsonLines Utf16Le from 0"),
            (b"A { }\n", Some(Evt), "evt lines"),
            (b"A { }\rA { }\r", Some(Evt), "Evt Utf8 from 0"),
            (b"a,b\n1,2\n", None, ", between fields from 4"),
            (b"a\tb\n1\t2\n", None, "a tab between fields from 4"),
            (b"Gr\xf6\xdfe;b\n1,5;2\n", Some(Csv), "; between fields, decimal comma, cp1252 from 8"),
            ("é;b\nü;\u{fffd}\n".as_bytes(), Some(Csv), "; between fields from 5"),
            (b"\xc3\xa9;b\xff\n\xc3\xbc;2\n", Some(Csv), "; between fields from 6"),
            (b"Report\n\na,b\n1,2\n", Some(Csv), ", between fields, header in line 3 from 12"),
            (b"Obj\x01\x04,a\n1,2\n", None, "it is an Avro container file, which can be read only as a file of events"),
            (&[&b"a.csv"[..], &[0; 252], b"ustar\0k,v\n1,2\n"].concat(), None, "it is a tar archive; unpack it"),
            (b"\x1f\x8b\x08\0", None, "it is compressed with gzip; unpack it with gunzip"),
        ] {
            assert_eq!(shown(head, true, format), expected, "{}", head.escape_ascii());
        }
    }

    #[test]
    fn binary_files_are_refused() {
        let floats: Vec<u8> = (0..99).flat_map(|count| (f64::from(count) / 2.0).to_le_bytes()).collect();
        let random = &mut rarog_testkit::Random(1);
        let noise: Vec<u8> = (0..2000).map(|_| random.below(256) as u8).collect();
        for (head, cause) in [
            (&b"\x80\x04\x95a,b\n1,2\n"[..], "pickle"),
            (b"Obj\0a,b\n1,2\n", "Avro"),
            (b"ORC\x11\0\0\n\x06\x12\x04,\x08\x03", "ORC"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"SQLite format 3\0", "database"),
            (b"PK\x03\x04", "spreadsheet"),
            (&floats, "binary file"),
            (&noise, "binary file"),
        ] {
            for format in [None, Some(TextFormat::Csv), Some(TextFormat::Json)] {
                assert!(shown(head, true, format).contains(cause), "{}", head.escape_ascii());
            }
        }
    }

    #[test]
    fn odd_text_is_not_binary() {
        for head in [
            &b"ORCID,b\n1,2\n"[..],
            b"a,b\nx\0\0,y\0\nz\0\0,u\0\n",
            b"a,b\n1,x\x01y\x02z\x03\n2,\x1b[0m\x01\n",
            b"a,b\n1,2\n\x01\x02\0\x03\x04\x05\n3,4\n\x1a",
            b"\x01\x02\x03\x04\n\x05\x06\n{\"a\":1}\n",
            b"\x96\xbc\x91\x4f,\x92\x6c\n\x82\xa0,1\n",
            b"\xff\xfe\x01\x04,\0\x02\x03\n\0\x05\x06,\0\x07\x04\n\0",
        ] {
            assert!(!shown(head, true, None).starts_with("it is"), "{}", head.escape_ascii());
        }
    }

    #[test]
    fn short_input_needs_more_bytes() {
        for (head, expected) in [
            (&b"{"[..], "open"),
            (b"{\"a\":1}", "open"),
            (b"{\"a\":1}\n", "json lines"),
            (b"{\"a\":1,", "open"),
            (b"[", "open"),
            (b"[{\"a", "Json Utf8 from 0"),
            (b"a,b\n1", "open"),
            (b"a,b\n1,2\n", ", between fields from 4"),
        ] {
            assert_eq!(shown(head, false, None), expected, "{}", head.escape_ascii());
        }
    }
}
