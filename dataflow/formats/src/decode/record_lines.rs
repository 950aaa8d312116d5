//! Finds the bytes and the position of each record that was decoded from a text.

use super::DecodedChunk;
use super::lines::line_spans;
use super::text_chunk::{TextChunk, TextSyntax};
use super::translation::{record_spans, verbatim_spans};
use rarog_columns::key_hash::hash_bytes;
use std::collections::HashSet;
use std::sync::OnceLock;

/// A line is whatever the text is cut into, such as a row of CSV. The lines are found when a record is first asked for.
pub struct RecordLines {
    part: TextChunk,
    records: usize,
    /// The line of each record, if some may have several.
    of_records: Option<Vec<u32>>,
    /// The lines that are dead letters.
    dead: HashSet<u64>,
    lines: OnceLock<Vec<Line>>,
}

#[derive(Clone, Copy)]
struct Line {
    index: usize,
    span: (usize, usize),
    /// Its offset in the original.
    offset: u64,
}

impl RecordLines {
    pub fn new(part: TextChunk, decoded: &mut DecodedChunk) -> RecordLines {
        RecordLines {
            part,
            records: decoded.chunk.clocks.len(),
            of_records: decoded.notes.lines.take(),
            dead: decoded.dead.iter().map(|dead| dead.index).collect(),
            lines: OnceLock::new(),
        }
    }

    /// Returns the line of each record.
    fn find_lines(&self) -> Vec<Line> {
        let part = &self.part;
        let spans = match part.syntax {
            TextSyntax::JsonLines | TextSyntax::Evt | TextSyntax::Columns(_) => line_spans(&part.text),
            TextSyntax::Verbatim => verbatim_spans(part),
            _ => record_spans(&part.text, &part.ends, &part.syntax),
        };
        let mut originals = part.offset_mapper();
        let line = |(index, span): (usize, (usize, usize))| Line {
            index,
            span,
            offset: originals.original_offset(span.0 as u64),
        };
        let mut lines = Vec::from_iter(spans.into_iter().enumerate().map(line));
        if let Some(of_records) = &self.of_records {
            return of_records.iter().filter_map(|index| lines.get(*index as usize).copied()).collect();
        }
        lines.retain(|line| !self.dead.contains(&(line.index as u64)));
        // Each format skips empty lines, and most skip blank ones.
        for is_skipped in [<[u8]>::is_empty, |bytes: &[u8]| bytes.trim_ascii().is_empty()] {
            if lines.len() > self.records {
                lines.retain(|line| !is_skipped(&part.text[line.span.0..line.span.1]));
            }
        }
        lines
    }

    /// Returns the id of a record's file, the offset of its line, a hash of that line, and its index in the line.
    pub fn identity(&self, record: usize) -> Option<[u64; 4]> {
        let lines = self.lines.get_or_init(|| self.find_lines());
        debug_assert_eq!(lines.len(), self.records, "each record has a line");
        let Line { index, span, offset } = *lines.get(record)?;
        let (file, offset, syntax) = match &self.part.syntax {
            TextSyntax::Mixed(sources) => {
                (sources[index].file.id, sources[index].position, &sources[index].file.syntax)
            }
            syntax => (0, offset, syntax),
        };
        let bytes = match syntax {
            TextSyntax::Columns(batch) => hash_bytes(batch.json_line((offset - batch.first_row) as usize).as_bytes()),
            _ => hash_bytes(&self.part.text[span.0..span.1]),
        };
        let earlier =
            if self.of_records.is_some() { record - lines.partition_point(|line| line.index < index) } else { 0 };
        Some([file, offset, bytes, earlier as u64])
    }
}
