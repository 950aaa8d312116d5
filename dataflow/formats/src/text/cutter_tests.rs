//! Tests that records are independent of read sizes and chunk boundaries.

use super::*;
use crate::decode::csv::WantedColumns;
use crate::encoding::TextEncoding;
use crate::text::{FormGuess, TextFormat, guess};

/// Returns the records as the decoder gets them, with their offsets in the original.
fn records(bytes: &[u8], format: TextFormat, piece: usize, rows: Option<usize>) -> Vec<(u64, String)> {
    let FormGuess::Form { form, begin, .. } = guess(bytes, true, Some(format), &WantedColumns::default()) else {
        panic!("expected a detected format")
    };
    let mut cutter = TextCutter::new(&form, begin, rows);
    let mut records = Vec::new();
    let mut pieces = bytes[begin as usize..].chunks(piece);
    while !cutter.is_empty() {
        let position = cutter.position();
        let Some(chunk) = cutter.cut(false, || Some(b"old".to_vec())) else {
            match pieces.next() {
                Some(piece) => cutter.push(piece),
                None => cutter.end(),
            }
            continue;
        };
        assert_eq!((chunk.offset, chunk.end_offset), (position, cutter.position()));
        let mut start = 0;
        let mut places = chunk.offset_mapper();
        for end in &chunk.ends {
            let record = &chunk.text[start..*end as usize];
            let (from, behind) = match format {
                TextFormat::Json => value_span(record),
                _ => (0, String::from_utf8_lossy(record).trim_end_matches(['\n', '\r']).len()),
            };
            if from < behind {
                let text = String::from_utf8_lossy(&record[from..behind]).into_owned();
                records.push((places.original_offset((start + from) as u64), text));
            }
            start = *end as usize;
        }
        assert_eq!(start, chunk.text.len());
    }
    assert_eq!(cutter.position(), bytes.len() as u64);
    records
}

fn texts(records: &[(u64, String)]) -> Vec<&str> {
    records.iter().map(|(_, text)| &**text).collect()
}

#[test]
fn rows_are_independent_of_encoding_and_read_size() {
    let text = "Größe;Text\n1;\"a\nb\"\r\n2;ü\n\n3;\"x\"y\n4;\"z\n5;é\n6;\"one\ntwo\"\n7;end";
    let expected = ["1;\"a\nb\"", "2;ü", "3;\"x\"y", "4;\"z", "5;é", "6;\"one\ntwo\"", "7;end"];
    let units = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let cp1252: Vec<u8> = text.chars().map(|c| c as u8).collect();
    let utf16 = [&b"\xff\xfe"[..], &units(text)].concat();
    for bytes in [text.as_bytes(), &cp1252, &utf16] {
        let whole = records(bytes, TextFormat::Csv, bytes.len(), None);
        assert_eq!(texts(&whole), expected);
        // Each offset points to the record's start in the original.
        for (place, record) in &whole {
            let encoding = TextEncoding::of(bytes).0;
            let rest = &bytes[*place as usize..];
            let begins = if encoding == TextEncoding::Utf16Le {
                rest.starts_with(&units(record))
            } else {
                rest[0] == record.as_bytes()[0]
            };
            assert!(begins, "{record} at {place}");
        }
        for piece in 1..20 {
            for rows in [None, Some(1), Some(3)] {
                assert!(records(bytes, TextFormat::Csv, piece, rows) == whole, "pieces of {piece}, {rows:?} rows");
            }
        }
    }
}

#[test]
fn splits_json_documents_and_cr_lines() {
    let json = "[\n {\"a\":\n1}, {\"b\":\"ü\"}\n]\n";
    let cut = records(json.as_bytes(), TextFormat::Json, 3, None);
    assert_eq!(texts(&cut), ["{\"a\":\n1}", "{\"b\":\"ü\"}"]);
    let evt = records(b"A { i: 1 }\r# x\rB { }\r", TextFormat::Evt, 4, Some(1));
    assert_eq!(texts(&evt), ["A { i: 1 }", "# x", "B { }"]);
}

#[test]
fn oversized_record_is_truncated() {
    let inside = "lines of text\n".repeat(message_bytes() / 7);
    let long = "x".repeat(3 * message_bytes());
    for (text, format) in [
        (format!("a;b\n1;\"{inside}\"\n2;y\n"), TextFormat::Csv),
        (format!("a;b\n1;{long}\n2;y\n"), TextFormat::Csv),
        (format!("[{{\"a\":\"{long}\"}},\n{{\"b\":2}}]"), TextFormat::Json),
    ] {
        for piece in [64 * 1024, text.len()] {
            let cut = records(text.as_bytes(), format, piece, None);
            assert_eq!(cut.len(), 2, "{format:?}");
            // A record that arrives in one read is not truncated.
            let kept = if piece == text.len() { text.len() } else { message_bytes() + 2 * piece };
            assert!((message_bytes() + 1..kept).contains(&cut[0].1.len()), "{format:?}: {}", cut[0].1.len());
            assert!(text[cut[1].0 as usize..].starts_with(&cut[1].1) && cut[1].1.len() < 10);
        }
    }
}

#[test]
fn unclosed_quote_affects_one_line() {
    let row = "7;ordinary text\n";
    let text = format!("a;b\n1;\"opened\n{}", row.repeat(2 * message_bytes() / row.len()));
    for piece in [64 * 1024, text.len()] {
        let cut = records(text.as_bytes(), TextFormat::Csv, piece, None);
        assert_eq!((&*cut[0].1, cut.len()), ("1;\"opened", 1 + 2 * message_bytes() / row.len()));
        assert!(cut[1..].iter().all(|(_, record)| record == row.trim_end()));
    }
}

#[test]
fn offsets_resolve_in_any_order() {
    let form = TextForm { encoding: TextEncoding::Utf16Le, syntax: TextSyntax::JsonLines };
    let mut cutter = TextCutter::new(&form, 10, None);
    cutter.push(&"aé€😀b".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    cutter.end();
    let chunk = cutter.cut(false, || None).expect("it has ended");
    let mut places = chunk.offset_mapper();
    assert_eq!([0, 1, 3, 6, 10, 3, 11].map(|at| places.original_offset(at)), [10, 12, 14, 16, 20, 14, 22]);
}
