//! Records that are no JSON lines, as JSON lines, which the one decoder for JSON takes from there.

use super::decoder::InvalidRecord;
use super::error::Reason;
use super::{CHUNK_BYTES, MESSAGE_BYTES};
use crate::text::TextSyntax;
use crate::text::json::{push_line, value_span};

/// Bytes that a chunk may have as JSON: with another record it is still within [`CHUNK_BYTES`].
const TRANSLATED_BYTES: usize = CHUNK_BYTES / 2;

/// A record, now a line of JSON.
pub(super) struct TranslatedLine {
    /// Its index among the records of the chunk.
    pub index: usize,
    /// Where it stood.
    pub span: (usize, usize),
    /// The event time that stands beside it, ns.
    pub offset: Option<i64>,
}

/// A chunk as JSON lines.
pub(super) struct Translation {
    pub text: String,
    /// By line of `text`.
    pub lines: Vec<TranslatedLine>,
    pub refused: Vec<InvalidRecord>,
}

impl Translation {
    pub fn with_capacity(bytes: usize) -> Translation {
        Translation { text: String::with_capacity(bytes), lines: Vec::new(), refused: Vec::new() }
    }
}

/// Where records stand, without what is between them and the next; empty ones left out.
pub(super) fn record_spans(text: &[u8], ends: &[u32], syntax: &TextSyntax) -> Vec<(usize, usize)> {
    let mut start = 0;
    let spans = ends.iter().map(|end| {
        let begin = std::mem::replace(&mut start, *end as usize);
        let record = &text[begin..start];
        let (from, behind) = match syntax {
            TextSyntax::Json => value_span(record),
            _ => (0, record.iter().rposition(|byte| !matches!(byte, b'\n' | b'\r')).map_or(0, |at| at + 1)),
        };
        (begin + from, begin + behind)
    });
    spans.filter(|(from, behind)| from < behind).collect()
}

/// Translates the records that stand at these places; `invalid` says which are not UTF-8.
pub(super) fn translate(
    text: &str,
    spans: &[(usize, usize)],
    syntax: &TextSyntax,
    invalid: impl Fn(usize) -> bool,
) -> Translation {
    let mut to = Translation::with_capacity(text.len() * 2);
    for (index, &span) in spans.iter().enumerate() {
        let record = &text[span.0..span.1];
        let mut refuse = |reason, detail: &str| to.refused.push(InvalidRecord::new(index, span, reason, detail));
        if record.len() > MESSAGE_BYTES || to.text.len() > TRANSLATED_BYTES {
            refuse(
                Reason::TooLarge,
                "the record that starts here exceeds 1 MiB; check for an unclosed bracket or quote",
            );
            continue;
        }
        if invalid(span.0) {
            let is_json = *syntax == TextSyntax::Json;
            refuse(if is_json { Reason::BadJson } else { Reason::BadLine }, "not UTF-8");
            continue;
        }
        match syntax {
            TextSyntax::Csv(layout) => match layout.append_row(&mut to.text, record) {
                Ok(true) => to.text.push('\n'),
                Ok(false) => continue,
                Err(error) => {
                    refuse(Reason::BadLine, &error.to_string());
                    continue;
                }
            },
            _ => push_line(&mut to.text, record),
        }
        to.lines.push(TranslatedLine { index, span, offset: None });
    }
    to
}
