//! Reads the lines of a text as records with the field `value`, which points into the text.

use super::decoder::InvalidRecord;
use super::lines::{RecordValues, append_values};
use super::paths::Paths;
use super::reading::UntypedRecord;
use super::row_builder::RowBuilder;
use super::translation::verbatim_value;
use memchr::memchr;
use rarog_columns::batch::whole::RecordText;
use rarog_columns::json::token::JsonToken;
use rarog_plan::value::text::write_json_string;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// Returns the text of the records at these spans, unless it is not UTF-8 or one has a line break to normalize.
pub(super) fn plain_text<'t>(text: &'t [u8], spans: &[(usize, usize)]) -> Option<&'t str> {
    let has_inner_return =
        |&(start, end): &(usize, usize)| memchr(b'\r', &text[start..end.max(start + 1) - 1]).is_some();
    if memchr(b'\r', text).is_some() && spans.iter().any(has_inner_return) {
        return None;
    }
    simdutf8::basic::from_utf8(text).ok()
}

/// Appends the lines at these spans, and returns the rejected ones. `after_line` gets the index of each.
pub(super) fn append_lines(
    paths: &mut Paths,
    spans: &[(usize, usize)],
    untyped: UntypedRecord,
    mut after_line: impl FnMut(usize, &RowBuilder<'_>),
    builder: &mut RowBuilder<'_>,
) -> Vec<InvalidRecord> {
    paths.clear_if_crowded();
    let end = paths.end_of_names([&b"value"[..]].into_iter(), builder.tables);
    let text = builder.texts.text.as_bytes();
    let mut refused = Vec::new();
    for (index, &span) in spans.iter().enumerate() {
        let appended = verbatim_value(&text[span.0..span.1]).and_then(|value| {
            let Some(value) = value else { return Ok(()) };
            let tokens = &[JsonToken::of_text(span.0 + value.start, value.len())];
            append_values(paths, RecordValues { end, tokens, span, offset: None }, untyped, builder)
        });
        if let Err(decode_error) = appended {
            refused.push(InvalidRecord { index, span, decode_error });
        }
        after_line(index, builder);
    }
    refused
}

/// The lines of a chunk.
#[derive(Debug)]
pub(super) struct LinesChunk(pub Arc<str>);

impl RecordText for LinesChunk {
    fn json(&self, span: Range<usize>) -> Cow<'_, str> {
        let line = &self.0[span];
        let mut json = String::from("{\"value\":");
        write_json_string(&mut json, &line[verbatim_value(line.as_bytes()).ok().flatten().unwrap_or_default()]);
        (json + "}").into()
    }

    fn size(&self) -> usize {
        self.0.len()
    }
}
