//! Decodes a buffer of JSON lines.

use super::JSON_DEPTH;
use super::decoder::InvalidRecord;
use super::error::DecodeError;
use super::paths::Paths;
use super::reading::UntypedRecord;
use super::row_builder::{RowBuilder, ScannedRecord, decode_error};
use super::scan::{ScannedObject, Scanner};
use super::tables::InputTables;
use super::template::TemplateMatch;
use crate::reason::Reason;
use rarog_columns::json::token::{JsonToken, document, first, skip_whitespace};
use rarog_columns::limits::message_bytes;

/// Some lines are messages that must be split first.
pub(super) struct HasMessages;

/// A scanned record and the byte offset at which it starts.
#[derive(Clone, Copy)]
pub(super) struct LocatedObject {
    pub start: usize,
    pub record: ScannedObject,
}

/// Decodes every line and returns the rejected ones. `offset` returns the explicit event time of a line, and `after_line`
/// gets the start of the next one.
pub(super) fn each_line(
    scanner: &mut Scanner,
    text: &str,
    untyped: UntypedRecord,
    offset: impl Fn(usize) -> Option<i64>,
    mut after_line: impl FnMut(usize, &RowBuilder<'_>),
    builder: &mut RowBuilder<'_>,
) -> Result<Vec<InvalidRecord>, HasMessages> {
    let tables = builder.tables;
    let bytes = text.as_bytes();
    let mut refused = Vec::new();
    let mut start = 0;
    let mut index = 0;
    while start < bytes.len() {
        if let Some(after) = try_templates::<true>(scanner, start, None, bytes, offset(index), untyped, builder) {
            (start, index) = (after + 1, index + 1);
            after_line(start, builder);
            continue;
        }
        let scanned = scanner.record::<true>(&bytes[start..], bytes.len(), tables);
        let next = match scanned.filter(|record| record.after >= bytes.len() || bytes[record.after] == b'\n') {
            Some(record) => {
                let end = scanner.paths.end(record.end);
                if end.recorded || end.is_connect && tables.unwraps_connect(untyped) {
                    return Err(HasMessages);
                }
                let taken = append_scanned::<true>(
                    scanner,
                    text,
                    LocatedObject { start, record },
                    tables,
                    untyped,
                    offset(index),
                    builder,
                );
                if let Err(decode_error) = taken {
                    refused.push(InvalidRecord { index, span: (start, end_of_line(bytes, start)), decode_error });
                }
                record.after
            }
            None => {
                let end = end_of_line(bytes, start);
                if bytes[start..end].trim_ascii_start().starts_with(b"[") {
                    return Err(HasMessages);
                }
                if bytes[start..end].iter().any(|byte| !matches!(byte, b' ' | b'\t' | b'\r')) {
                    let decode_error = invalid::<true>(bytes, start, end);
                    refused.push(InvalidRecord { index, span: (start, end), decode_error });
                }
                end
            }
        };
        (start, index) = (next + 1, index + 1);
        after_line(start, builder);
    }
    Ok(refused)
}

/// Returns the half-open byte range of each line.
pub(super) fn line_spans(bytes: &[u8]) -> Vec<(usize, usize)> {
    let mut spans = Vec::new();
    let mut start = 0;
    while start < bytes.len() {
        let end = end_of_line(bytes, start);
        spans.push((start, end));
        start = end + 1;
    }
    spans
}

/// Returns the offset of the next line break from `start`, or the length of `bytes`.
pub(super) fn end_of_line(bytes: &[u8], start: usize) -> usize {
    memchr::memchr(b'\n', &bytes[start..]).map_or(bytes.len(), |length| start + length)
}

/// Decodes the record at `start` if it matches a template. Returns the end offset of its line or message, which must
/// equal `end` if that is given.
#[inline(always)]
pub(super) fn try_templates<const LINES: bool>(
    scanner: &mut Scanner,
    start: usize,
    end: Option<usize>,
    bytes: &[u8],
    offset: Option<i64>,
    untyped: UntypedRecord,
    builder: &mut RowBuilder<'_>,
) -> Option<usize> {
    let rest = &bytes[start..];
    let instructions = builder.tables.instructions;
    for rank in scanner.order.tries() {
        let template = &scanner.templates[scanner.order.at(rank)];
        let input = template.recipe.input;
        // The template may have been learned under the rules of another source.
        let applies = match template.recipe.type_key {
            0 => untyped.input == Some(input),
            type_key => input.is_some() || type_key == 1 || !untyped.type_is_field,
        };
        if !applies {
            continue;
        }
        let Some(begun) = template.begin(rest) else { continue };
        let (columns, texts) = builder.columns(input);
        let tokens = &mut scanner.tokens;
        let followed = instructions.run(
            #[inline(always)]
            move || template.read::<LINES>(begun, bytes.len(), tokens, columns, texts),
        );
        if let Some(TemplateMatch { suffix: behind, time }) = followed {
            let after = if LINES && first(behind) == b'\n' { behind } else { skip_whitespace::<LINES>(behind) };
            let closed = bytes.len() - behind.len();
            let stop = bytes.len() - after.len();
            let ends = end.map_or(after.is_empty() || after[0] == b'\n', |end| stop == end);
            let recipe = &template.recipe;
            let tokens = &scanner.tokens;
            let record = ScannedRecord { recipe, tokens, span: (start, closed), offset, parsed_time: time };
            if ends && (!LINES || stop - start <= message_bytes()) && builder.append_matched(record, template.rest) {
                scanner.order.promote(rank);
                return Some(stop);
            }
        }
        // No match: roll back. The scanner is the fallback.
        builder.roll_back(input);
    }
    None
}

/// Appends a scanned record. Message sizes were already checked, before topic fields were added.
///
/// Not inlined, which keeps the common template path fast.
#[inline(never)]
pub(super) fn append_scanned<const LINES: bool>(
    scanner: &mut Scanner,
    text: &str,
    object: LocatedObject,
    tables: &InputTables,
    untyped: UntypedRecord,
    offset: Option<i64>,
    builder: &mut RowBuilder<'_>,
) -> Result<(), Box<DecodeError>> {
    let LocatedObject { start, record } = object;
    if LINES && record.after - start > message_bytes() {
        return Err(too_large(record.after - start));
    }
    let values = RecordValues { end: record.end, tokens: &scanner.tokens, span: (start, record.closed), offset };
    append_values(&mut scanner.paths, values, untyped, builder)?;
    scanner.template(record.end, text, tables);
    Ok(())
}

/// The values of a record in any format, in the order of the keys of `end`.
pub(super) struct RecordValues<'r> {
    pub end: u32,
    pub tokens: &'r [JsonToken],
    /// The half-open byte range in the chunk's text.
    pub span: (usize, usize),
    /// The explicit event time in ns.
    pub offset: Option<i64>,
}

/// Finds the event type of a record, and appends it.
#[inline(always)]
pub(super) fn append_values(
    paths: &mut Paths,
    values: RecordValues<'_>,
    untyped: UntypedRecord,
    builder: &mut RowBuilder<'_>,
) -> Result<(), Box<DecodeError>> {
    let RecordValues { end, tokens, span, offset } = values;
    let tables = builder.tables;
    let (input, type_key) = paths.end(end).input(tokens, &builder.texts, untyped, tables).ok_or_else(no_type)?;
    let recipe = paths.recipe(end, input, type_key, tables);
    let record = ScannedRecord { recipe, tokens, span, offset, parsed_time: None };
    builder.append_plain(record).map_or_else(|| builder.append(record), Ok)
}

#[cold]
fn no_type() -> Box<DecodeError> {
    let detail = "neither event_type nor type is a string, and the program reads several event types; choose one with run --event, or with --input TYPE=FILE";
    decode_error(Reason::NoType, detail)
}

#[cold]
fn too_large(bytes: usize) -> Box<DecodeError> {
    decode_error(Reason::TooLarge, format!("{bytes} bytes; the limit is {}", message_bytes()))
}

/// Returns the error for a line or message that the scanner rejected.
#[cold]
pub(super) fn invalid<const LINES: bool>(bytes: &[u8], start: usize, end: usize) -> Box<DecodeError> {
    if end - start > message_bytes() {
        return too_large(end - start);
    }
    if document::<LINES>(&bytes[start..]).map(|behind| bytes.len() - behind.len()) == Some(end) {
        let detail = match first(&bytes[start..]) {
            b'[' => "an array, not an object; an event that declares value: [any] receives it in that field",
            _ => {
                "a single value, not an object; format: \"text\" reads it as the field value. If it is an element of a \
                 message, declare value: [any] to receive the whole array"
            }
        };
        return decode_error(Reason::NotObject, detail);
    }
    decode_error(Reason::BadJson, json_error_message(&bytes[start..end]))
}

/// Describes why a document is invalid JSON.
fn json_error_message(bytes: &[u8]) -> String {
    if depth(bytes) > JSON_DEPTH as usize {
        return format!("nested deeper than {JSON_DEPTH}");
    }
    // Check the structure first. The second parse also validates string escapes.
    if let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(bytes) {
        let before = bytes[..error.column().saturating_sub(1).min(bytes.len())].trim_ascii_end();
        let closes = bytes.get(error.column().saturating_sub(1)).is_some_and(|byte| matches!(byte, b'}' | b']'));
        return if closes && before.ends_with(b",") {
            format!("a trailing comma before column {}", error.column())
        } else {
            error.to_string()
        };
    }
    match serde_json::from_slice::<serde_json::Value>(bytes) {
        Err(error) => format!("a \\u escape that is not a valid character, such as half of a surrogate pair: {error}"),
        Ok(_) => "not a JSON document on one line".into(),
    }
}

/// Returns the maximum nesting depth, ignoring brackets in strings.
fn depth(bytes: &[u8]) -> usize {
    let mut open = 0_usize;
    let mut deepest = 0;
    let mut rest = bytes.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'"' => {
                while let Some(byte) = rest.next().filter(|byte| **byte != b'"') {
                    if *byte == b'\\' {
                        rest.next();
                    }
                }
            }
            b'[' | b'{' => {
                open += 1;
                deepest = deepest.max(open);
            }
            b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}
