//! Translates records in other formats to JSON lines for the JSON decoder.

use super::CHUNK_BYTES;
use super::decoder::InvalidRecord;
use super::error::DecodeError;
use super::lines::line_spans;
use crate::decode::json_document::{push_line, value_span};
use crate::decode::{TextChunk, TextSyntax};
use crate::reason::Reason;
use data_encoding::HEXLOWER;
use rarog_columns::limits::{message_bytes, message_size};
use rarog_plan::value::text::write_json_string;
use std::ops::Range;

/// The size limit of a translated chunk. It leaves room for one more record within [`CHUNK_BYTES`].
const TRANSLATED_BYTES: usize = CHUNK_BYTES / 2;

/// A record that was translated to a JSON line.
pub(super) struct TranslatedLine {
    /// Its index among the records of the chunk.
    pub index: usize,
    /// Its byte range in the original input.
    pub span: (usize, usize),
    /// Its explicit event time, in ns.
    pub offset: Option<i64>,
}

/// A chunk as JSON lines.
pub(super) struct Translation {
    pub text: String,
    /// One entry per line of `text`.
    pub lines: Vec<TranslatedLine>,
    pub refused: Vec<InvalidRecord>,
    pub missing_cells: u64,
}

impl Translation {
    pub fn with_capacity(bytes: usize) -> Translation {
        Translation { text: String::with_capacity(bytes), lines: Vec::new(), refused: Vec::new(), missing_cells: 0 }
    }

    /// Adds a row of CSV or a JSON value, which is `None` if it is not UTF-8.
    pub fn push(&mut self, index: usize, span: (usize, usize), record: Option<&str>, syntax: &TextSyntax) {
        if span.1 - span.0 > message_bytes() || self.text.len() > TRANSLATED_BYTES {
            return self.refused.push(InvalidRecord { index, span, decode_error: oversized_record() });
        }
        let mut refuse = |reason, detail: &str| self.refused.push(InvalidRecord::new(index, span, reason, detail));
        match (syntax, record) {
            (TextSyntax::Json, None) => return refuse(Reason::BadJson, "not UTF-8"),
            (_, None) => return refuse(Reason::BadLine, "not UTF-8"),
            (TextSyntax::Csv(layout), Some(row)) => {
                match layout.append_counted(&mut self.text, row, &mut self.missing_cells) {
                    Ok(true) => self.text.push('\n'),
                    Ok(false) => return,
                    Err(error) => return refuse(Reason::BadLine, &error.to_string()),
                }
            }
            (_, Some(value)) => push_line(&mut self.text, value),
        }
        self.lines.push(TranslatedLine { index, span, offset: None });
    }

    /// Adds a record whose `value` is the line, with replacement characters for invalid UTF-8.
    pub fn push_verbatim(&mut self, index: usize, span: (usize, usize), line: &[u8]) {
        match verbatim_value(line) {
            Ok(Some(value)) => {
                self.text += "{\"value\":";
                write_json_string(&mut self.text, &String::from_utf8_lossy(&line[value]).replace("\r\n", "\n"));
                self.text += "}\n";
                self.lines.push(TranslatedLine { index, span, offset: None });
            }
            Ok(None) => {}
            Err(decode_error) => self.refused.push(InvalidRecord { index, span, decode_error }),
        }
    }

    /// Adds a line as it is, or any bytes as a recorded message.
    pub fn push_payload(&mut self, index: usize, span: (usize, usize), payload: &[u8], is_line: bool) {
        match str::from_utf8(payload) {
            Ok(line) if is_line => self.text += line,
            // The scanner recognizes a recorded message by `@payload`.
            _ => self.text += &format!("{{\"@payload\":null,\"@payload_hex\":\"{}\"}}", HEXLOWER.encode(payload)),
        }
        self.text.push('\n');
        self.lines.push(TranslatedLine { index, span, offset: None });
    }

    /// Adds the translation of a single record.
    pub fn append(&mut self, index: usize, span: (usize, usize), other: Translation) {
        self.text += &other.text;
        self.lines.extend(other.lines.into_iter().map(|line| TranslatedLine { index, span, ..line }));
        self.refused.extend(other.refused.into_iter().map(|refused| InvalidRecord { index, span, ..refused }));
    }
}

/// Returns the range of a line without a byte order mark and a carriage return, unless it is blank.
pub(super) fn verbatim_value(line: &[u8]) -> Result<Option<Range<usize>>, Box<DecodeError>> {
    let start = line.len() - line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).len();
    let value = start..line.len() - usize::from(line.ends_with(b"\r"));
    if value.len() > message_bytes() {
        return Err(Box::new(DecodeError::new(Reason::TooLarge, format!("the line exceeds {}", message_size()))));
    }
    Ok((!line[value.clone()].trim_ascii().is_empty()).then_some(value))
}

#[cold]
pub(super) fn oversized_record() -> Box<DecodeError> {
    let detail =
        format!("the record that starts here exceeds {}; check for an unclosed bracket or quote", message_size());
    Box::new(DecodeError::new(Reason::TooLarge, detail))
}

/// Returns the byte ranges of the non-empty records, excluding separators.
pub(super) fn record_spans(text: &[u8], ends: &[u32], syntax: &TextSyntax) -> Vec<(usize, usize)> {
    let mut spans = Vec::with_capacity(ends.len());
    let mut begin = 0;
    for &end in ends {
        let record = &text[begin..end as usize];
        let (from, stop) = match syntax {
            TextSyntax::Json => value_span(record),
            TextSyntax::Frames(_) => (0, record.len()),
            TextSyntax::Mixed(_) => (0, record.len() - 1),
            _ => (0, record.iter().rposition(|byte| !matches!(byte, b'\n' | b'\r')).map_or(0, |at| at + 1)),
        };
        if from < stop {
            spans.push((begin + from, begin + stop));
        }
        begin = end as usize;
    }
    spans
}

/// Returns the byte ranges of the records of a verbatim text, which are its lines unless they have been joined.
pub(super) fn verbatim_spans(part: &TextChunk) -> Vec<(usize, usize)> {
    if part.ends.is_empty() { line_spans(&part.text) } else { record_spans(&part.text, &part.ends, &part.syntax) }
}

/// Translates the records at these spans. `invalid` identifies those that are not UTF-8.
pub(super) fn translate(
    text: &str,
    spans: &[(usize, usize)],
    syntax: &TextSyntax,
    invalid: impl Fn(usize) -> bool,
) -> Translation {
    let mut to = Translation::with_capacity(text.len() * 2);
    for (index, &span) in spans.iter().enumerate() {
        to.push(index, span, if invalid(span.0) { None } else { Some(&text[span.0..span.1]) }, syntax);
    }
    to
}
